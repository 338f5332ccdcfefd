//! What headquarters keeps for each machine, and machines that are copies of each other.

use super::deployments::{machine, manifest, runs};
use peat_test_kit::fleet::pair;
use peat_test_kit::headquarters::Headquarters;
use peat_test_kit::wait_for;
use serde_json::json;
use std::fs;
use std::time::UNIX_EPOCH;

#[tokio::test(flavor = "multi_thread")]
async fn each_machine_gets_its_own_values_and_a_new_one_restarts_only_that_machine() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let [aurora, boreas] = ["aurora", "boreas"].map(|name| machine(name, &edge, &headquarters));
    for name in ["aurora", "boreas"] {
        headquarters.sees("fleet", name).await;
    }
    let env = json!({ "URL": "${machine.name}:${machine.port}", "TOKEN": "${machine.token}" });
    let manifest = json!({ "id": "web", "revision": "r1", "container": { "image": "web", "env": env } });
    fs::write(headquarters.path("token"), "hunter2\"\r\n").unwrap();
    headquarters.run("machine set aurora port=1 --secret=token=token").await.unwrap();
    let refusal = headquarters.deploy(&manifest, "--to=*").await.unwrap_err();
    assert!(refusal.contains("boreas has no value for port"), "{refusal}");
    headquarters.run("machine set boreas port=2 token=other").await.unwrap();
    headquarters.deploy(&manifest, "--to=* --soak=0s --wait").await.unwrap();
    assert_eq!(json!(aurora.env("web")), json!({ "URL": "aurora:1", "TOKEN": "hunter2\"" }));
    let listed = headquarters.run("machine get").await.unwrap();
    assert!(listed.contains("aurora - - port=1 token") && !listed.contains("hunter2"), "{listed}");
    assert!(!hub.get("desired", "aurora:.record").await.to_string().contains("hunter2"));

    assert!(headquarters.run("machine set aurora port-").await.unwrap_err().contains("it has no value for port"));
    let exposed = json!({ "id": "app", "container": { "image": "web", "args": ["--token=${machine.token}"] } });
    assert!(headquarters.deploy(&exposed, "--to=aurora").await.unwrap_err().contains("has token as a secret"));
    headquarters.run("machine set aurora port=1 unused=1").await.unwrap();
    headquarters.run("machine set boreas port=3").await.unwrap();
    wait_for("the new value", async || {
        Some(json!(boreas.env("web"))).filter(|env| env["URL"] != "boreas:3").map_or(Ok(()), Err)
    })
    .await;
    headquarters.run("rollout status web").await.unwrap();
    assert_eq!([aurora.deployed().len(), boreas.deployed().len()], [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn labels_of_a_record_select_a_machine_and_outlast_its_document() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let mut aurora = machine("aurora", &edge, &headquarters);
    headquarters.run("machine set aurora --label=ring=canary").await.unwrap();
    headquarters.deploy(&manifest("r1"), "--to=ring=canary --soak=0s --wait").await.unwrap();
    let refusal = headquarters.run("machine set aurora --label=ring=cnaary").await.unwrap_err();
    assert!(refusal.contains("leaves the deployment web"), "{refusal}");

    edge.delete("desired", "aurora:.record").await;
    aurora.restart().await;
    headquarters.run("order restart web --to=label:ring=canary --wait").await.unwrap();
    assert!(!aurora.steps().contains(&"remove web".to_owned()));
    headquarters.run("machine set aurora --label=ring=late --allow-removal").await.unwrap();
    runs(&aurora, None).await;
    headquarters.run("machine delete aurora").await.unwrap();
    assert!(headquarters.run("machine get aurora").await.unwrap_err().contains("has no record"));
    wait_for("the label to go", async || {
        Some(hub.get("platforms", "aurora").await).filter(|it| it["labels"]["ring"] == "late").map_or(Ok(()), Err)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn update_waits_for_the_window_and_an_undo_does_not() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let mut aurora = machine("aurora", &edge, &headquarters);
    let set_window = async |hours_ahead: u64| {
        let hour = (UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 + hours_ahead) % 24;
        let window = format!("--window={hour:02}:00-{:02}:00", (hour + 2) % 24);
        headquarters.run(&format!("machine set aurora {window}")).await.unwrap();
        edge.wait_for("desired", "aurora:.record", hub.get("desired", "aurora:.record").await).await;
    };
    set_window(12).await;
    headquarters.deploy(&manifest("r1"), "--to=aurora --soak=0s --wait").await.unwrap();
    headquarters.deploy(&manifest("r2"), "--soak=0s").await.unwrap();
    headquarters.sees("deployment describe web", "blocked it waits for its window").await;
    aurora.restart().await;
    for verb in ["restart", "stop", "start"] {
        headquarters.run(&format!("order {verb} web --to=aurora --wait")).await.unwrap();
    }
    assert!(!aurora.deployed().contains(&"deploy web r2".to_owned()));
    set_window(0).await;
    headquarters.run("rollout status web").await.unwrap();
    runs(&aurora, Some("r2")).await;
    set_window(12).await;
    headquarters.run("rollout undo web --wait").await.unwrap();
    runs(&aurora, Some("r1")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_that_refuses_its_window_holds_updates_and_says_so() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let aurora = machine("aurora", &edge, &headquarters);
    headquarters.deploy(&manifest("r1"), "--to=aurora --soak=0s --wait").await.unwrap();
    headquarters.run("issuer-key other.key").await.unwrap();
    headquarters.run("machine set aurora --window=01:00-02:00 --key=other.key").await.unwrap();
    edge.wait_for("desired", "aurora:.record", hub.get("desired", "aurora:.record").await).await;
    headquarters.deploy(&manifest("r2"), "--soak=0s").await.unwrap();
    headquarters.sees("deployment describe web", "blocked it has refused its new window").await;
    headquarters.run("machine set aurora --window=none --replace").await.unwrap();
    runs(&aurora, Some("r2")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clones_are_reported_and_pass_no_wave() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let mut original = machine("aurora", &edge, &headquarters);
    let mut copy = machine("other", &hub, &headquarters);
    tokio::join!(original.beat_as_usual(), copy.beat_as_usual());
    copy.become_copy_of(&original).await;
    headquarters.sees("fleet aurora", "aurora cloned").await;
    wait_for("both to report it", async || {
        let reports = [hub.get("platforms", "aurora").await, edge.get("platforms", "aurora").await];
        if reports.iter().all(|report| report["has_clone"] == true) { Ok(()) } else { Err(json!(reports)) }
    })
    .await;
    headquarters.deploy(&manifest("r1"), "--to=aurora --soak=1h").await.unwrap();
    headquarters.sees("deployment describe web", "waiting in wave 1 of 3: 1 unverified").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_without_the_packages_is_shown_as_unable_to_upgrade_itself() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let _aurora = machine("aurora", &edge, &headquarters);
    let manifest = json!({ "id": "peat-system", "system": { "node_settings": { "log-level": "debug" } } });
    headquarters.deploy(&manifest, "--to=aurora").await.unwrap();
    headquarters.sees("deployment describe peat-system", "excluded it cannot upgrade itself").await;
}

//! Which machines belong to a deployment, and what happens when one moves to another.

use super::deployments::{machine, manifest, runs};
use peat_test_kit::fleet::pair;
use peat_test_kit::headquarters::Headquarters;
use serde_json::json;
use std::time::UNIX_EPOCH;

#[tokio::test(flavor = "multi_thread")]
async fn move_to_another_deployment_is_an_update_that_waits_for_the_window() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let mut aurora = machine("aurora", &edge, &headquarters);
    let hour = (UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 + 12) % 24;
    headquarters.run(&format!("machine set aurora --window={hour:02}:00-{hour:02}:30")).await.unwrap();
    headquarters.deploy(&manifest("r1"), "--name=stable --to=env=test --soak=0s --wait").await.unwrap();

    // Both the record and the other deployment reach it only after an outage. Their revisions have the same name.
    edge.set_sync(false).await;
    let other = json!({ "id": "web", "revision": "r1", "container": { "image": "web:next", "env": { "NEXT": "1" } } });
    headquarters.deploy(&other, "--name=canary --to=env=canary --soak=0s").await.unwrap();
    headquarters.run("machine set aurora --label=env=canary").await.unwrap();
    edge.set_sync(true).await;
    headquarters.sees("deployment describe canary", "blocked it waits for its window").await;
    headquarters.run("machine set aurora --window=none").await.unwrap();
    headquarters.run("rollout status canary").await.unwrap();
    assert_eq!(json!(aurora.env("web")), json!({ "NEXT": "1" }));

    // Its own label moves it while it is offline.
    headquarters.run("machine set aurora --label=env- --allow-removal").await.unwrap();
    runs(&aurora, Some("r1")).await;
    edge.set_sync(false).await;
    aurora.relabel("canary").await;
    edge.wait_for("command_results", "aurora:desired/web", json!({ "state": "PENDING" })).await;
    assert!(!aurora.steps().contains(&"remove web".to_owned()), "{:?}", aurora.steps());

    aurora.relabel("neither").await;
    edge.set_sync(true).await;
    runs(&aurora, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn selector_can_require_two_labels_and_earlier_agents_see_only_the_first() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let [aurora, boreas] = ["aurora", "boreas"].map(|name| machine(name, &edge, &headquarters));
    headquarters.run("machine set aurora --label=region=north").await.unwrap();
    headquarters.sees("fleet", "boreas").await;
    headquarters.deploy(&manifest("r1"), "--to=env=test,region=north --soak=0s --wait").await.unwrap();
    assert_eq!([aurora.container("web").is_some(), boreas.container("web").is_some()], [true, false]);
    let assignment = hub.get("desired", "aurora:web").await;
    let payload: serde_json::Value = serde_json::from_str(assignment["payload_json"].as_str().unwrap()).unwrap();
    assert_eq!(payload["deployment"]["selector"], json!(["label:env=test"]));

    let said = headquarters.run("machine set aurora --label=region=south --allow-removal").await.unwrap();
    assert!(said.contains("this will remove web on aurora"), "{said}");
    runs(&aurora, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_that_only_claims_a_label_gets_nothing_from_a_deployment_for_recorded_ones() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let [mut aurora, _boreas] = ["aurora", "boreas"].map(|name| machine(name, &edge, &headquarters));
    headquarters.run("machine set aurora --label=env=test").await.unwrap();
    headquarters.sees("fleet", "boreas").await;
    let said = headquarters.deploy(&manifest("r1"), "--to=env=test --dry-run").await.unwrap();
    assert!(said.contains("boreas web install") && said.contains("add --recorded-only"), "{said}");
    headquarters.deploy(&manifest("r1"), "--to=env=test --to=* --recorded-only --soak=0s --wait").await.unwrap();
    let said = headquarters.deploy(&manifest("r2"), "--wait").await.unwrap();
    assert!(said.contains("1 excluded, 1 healthy") && !said.contains("--recorded-only"), "{said}");
    assert_eq!(hub.get("desired", "boreas:web").await, json!(null));

    aurora.stop().await;
    let _impostor = machine("aurora", &edge, &headquarters);
    headquarters.sees("deployment describe web", "excluded its key has changed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn named_machine_with_a_new_key_degrades_the_rollout_and_does_not_block_the_others() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let [aurora, mut boreas] = ["aurora", "boreas"].map(|name| machine(name, &edge, &headquarters));
    headquarters.sees("fleet", "boreas").await;
    headquarters.deploy(&manifest("r1"), "--to=aurora,boreas --soak=0s --wait").await.unwrap();
    boreas.stop().await;
    let replaced = machine("boreas", &edge, &headquarters);
    headquarters.sees("fleet boreas", "new_key").await;

    for revision in ["r1", "r2"] {
        let refusal = headquarters.deploy(&manifest(revision), "--wait").await.unwrap_err();
        assert!(refusal.contains("degraded: 1 excluded, 1 healthy; boreas: its key has changed"), "{refusal}");
        assert_eq!(aurora.container("web"), Some((revision.to_owned(), true)));
    }
    headquarters.deploy(&manifest("r2"), "--max-failures=1 --wait").await.unwrap();
    assert_eq!(replaced.container("web"), None);

    headquarters.run("forget boreas").await.unwrap();
    headquarters.sees("deployment get web", "complete - 2 healthy").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn update_for_which_a_machine_lacks_memory_degrades_the_rollout() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let _machines = ["aurora", "boreas"].map(|name| machine(name, &edge, &headquarters));
    for name in ["aurora", "boreas"] {
        headquarters.sees("fleet", name).await;
    }
    let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap();
    let kibibytes: u64 = meminfo.split_whitespace().nth(1).unwrap().parse().unwrap();
    let large = |id: &str, revision: &str| {
        let container = json!({ "image": revision, "resources": { "memory_bytes": (kibibytes << 10) / 100 * 60 } });
        json!({ "id": id, "revision": revision, "container": container })
    };
    headquarters.deploy(&large("db", "r1"), "--to=boreas --soak=0s --wait").await.unwrap();
    headquarters.deploy(&manifest("r1"), "--to=aurora,boreas --soak=0s --wait").await.unwrap();

    let refusal = headquarters.deploy(&large("web", "r2"), "--wait").await.unwrap_err();
    assert!(refusal.contains("degraded: 1 blocked, 1 healthy; boreas: no room"), "{refusal}");
}

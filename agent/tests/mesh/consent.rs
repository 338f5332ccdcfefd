//! Each way to restart or remove a workload says so, and asks first on a terminal.

use super::deployments::{machine, manifest, runs};
use peat_test_kit::fleet::pair;
use peat_test_kit::headquarters::Headquarters;
use serde_json::json;
use std::time::UNIX_EPOCH;

#[tokio::test(flavor = "multi_thread")]
async fn nothing_changes_until_the_person_agrees() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let aurora = machine("aurora", &edge, &headquarters);
    headquarters.sees("fleet", "aurora").await;
    headquarters.run("machine set aurora --label=ring=a").await.unwrap();
    headquarters.deploy(&manifest("r1"), "--to=ring=a --soak=0s --wait").await.unwrap();
    std::fs::write(headquarters.path("r2.json"), manifest("r2").to_string()).unwrap();

    for (command, effect, revision) in [
        ("deploy -f r2.json --wait", "update web from r1 to r2", Some("r2")),
        ("rollout undo web --wait", "update web from r2 to r1", Some("r1")),
        ("machine set aurora --label=ring=b --allow-removal", "remove web", None),
        ("machine set aurora --label=ring=a", "", Some("r1")),
        ("deployment delete web", "remove web", None),
    ] {
        if !effect.is_empty() {
            let documents =
                async || [hub.get("desired", "peat.deployment:web").await, hub.get("desired", "aurora:.record").await];
            let before = documents().await;
            let (is_done, said) = headquarters.answer(command, "").await;
            assert!(!is_done && said.contains(&format!("this will {effect} on aurora")), "{command}: {said}");
            assert_eq!(documents().await, before, "{command}");
        }
        let (is_done, said) = headquarters.answer(command, "y").await;
        assert!(is_done && said.contains("Go on?") != effect.is_empty(), "{command}: {said}");
        runs(&aurora, revision).await;
        if revision.is_some() {
            headquarters.sees("deployment describe web", "complete: 1 healthy").await;
        } else {
            headquarters.sees("fleet --output=json", r#""workloads":[]"#).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_of_a_record_knows_own_labels_unfinished_rollouts_and_waiting_updates() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    // Each has the label `env=test` of its own.
    let [aurora, _boreas] = ["aurora", "boreas"].map(|name| machine(name, &edge, &headquarters));
    headquarters.sees("fleet", "aurora").await;
    headquarters.run("machine set boreas --label=env=new").await.unwrap();
    headquarters.sees("fleet env=new", "boreas").await;
    headquarters.deploy(&manifest("r1"), "--to=env=test --soak=0s --wait").await.unwrap();
    headquarters.run("machine set aurora --label=env=test").await.unwrap();
    assert!(!headquarters.run("machine delete aurora").await.unwrap().contains("this will"));

    headquarters.deploy(&manifest("r2"), "--name=new --to=env=new --waves=1 --soak=1h").await.unwrap();
    headquarters.sees("deployment describe new", "1 soaking").await;
    let said = headquarters.run("machine set aurora --label=env=new").await.unwrap();
    assert!(said.contains("this will update web from r1 to r2 on aurora"), "{said}");
    headquarters.sees("fleet env=new", "aurora").await;
    headquarters.deploy(&manifest("r2"), "--name=new --soak=0s --wait").await.unwrap();
    runs(&aurora, Some("r2")).await;
    let said = headquarters.run("machine set aurora --label=env-").await.unwrap();
    assert!(said.contains("this will update web from r2 to r1 on aurora"), "{said}");
    runs(&aurora, Some("r1")).await;

    let hour = (UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 + 12) % 24;
    headquarters.run(&format!("machine set aurora --window={hour:02}:00-{hour:02}:30")).await.unwrap();
    edge.wait_for("desired", "aurora:.record", hub.get("desired", "aurora:.record").await).await;
    headquarters.deploy(&manifest("r3"), "--waves=1").await.unwrap();
    headquarters.sees("deployment describe web", "it waits for its window").await;
    let said = headquarters.run("machine set aurora --window=none").await.unwrap();
    assert!(said.contains("this will update web from r1 to r3 on aurora"), "{said}");
    runs(&aurora, Some("r3")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn change_of_another_deployment_does_not_repeat_a_revision_that_has_failed() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let [aurora, boreas] = ["aurora", "boreas"].map(|name| machine(name, &edge, &headquarters));
    headquarters.sees("fleet", "boreas").await;
    headquarters.deploy(&manifest("r1"), "--name=other --to=boreas --soak=0s --wait").await.unwrap();
    headquarters.deploy(&manifest("r2"), "--to=aurora --waves=1 --soak=1h").await.unwrap();
    headquarters.sees("deployment describe web", "1 soaking").await;
    aurora.make_unhealthy("web");
    headquarters.sees("deployment describe web", "halted").await;
    let refusal = headquarters.run("rollout status web").await.unwrap_err();
    assert!(refusal.contains("deployment delete web") && !refusal.contains("undo"), "{refusal}");

    let assignment = hub.get("desired", "aurora:web").await;
    headquarters.run("deployment delete other --wait").await.unwrap();
    runs(&boreas, None).await;
    assert_eq!(hub.get("desired", "aurora:web").await, assignment);
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_name_only_the_machines_that_they_change_and_those_that_an_undo_leaves() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let _machines = ["aurora", "boreas"].map(|name| machine(name, &edge, &headquarters));
    headquarters.sees("fleet", "boreas").await;
    headquarters.run("machine set aurora --label=env=test port=1").await.unwrap();
    headquarters.deploy(&manifest("r1"), "--to=env=test --recorded-only --soak=0s --wait").await.unwrap();
    assert!(headquarters.deploy(&manifest("r1"), "--to=aurora --dry-run").await.unwrap().contains("no machine would"));

    let mut with_value = manifest("r2");
    with_value["container"]["devices"] = json!(["/dev/tty${machine.port}"]);
    headquarters.deploy(&with_value, "--to=aurora --wait").await.unwrap();
    headquarters.deploy(&manifest("r3"), "--wait").await.unwrap();
    headquarters.run("machine set aurora port-").await.unwrap();
    let said = headquarters.run("rollout undo web").await.unwrap();
    assert!(said.contains("keeps its revision, because aurora has no value for port"), "{said}");
}

//! Headquarters is restored from a backup, and its machines hold only their own documents.

use super::deployments::{machine, manifest, runs};
use peat_test_kit::fleet::Node;
use peat_test_kit::headquarters::Headquarters;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn machines_keep_what_is_newer_until_a_person_decides() {
    let mut hub = Node::alone();
    let edge = hub.neighbour_holding("*:aurora,*:boreas,*:all");
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let [aurora, boreas] = ["aurora", "boreas"].map(|name| machine(name, &edge, &headquarters));
    headquarters.sees("fleet", "boreas").await;
    for revision in ["r1", "bad"] {
        headquarters.deploy(&manifest(revision), "--to=aurora,boreas --soak=0s --wait").await.unwrap();
    }
    hub.back_up(&headquarters.path("backup"));
    headquarters.run("rollout undo web --wait").await.unwrap();
    headquarters
        .deploy(&json!({ "id": "db", "container": { "image": "db" } }), "--to=aurora --soak=0s --wait")
        .await
        .unwrap();

    hub.restore(&headquarters.path("backup"));
    headquarters
        .sees("deployment describe web", "boreas - overridden a later change of web has given it revision r1")
        .await;
    headquarters.sees("deployment get", "the deployment db is missing here").await;
    assert!(headquarters.run("rollout status web").await.unwrap_err().contains("web is outdated"));
    assert!(headquarters.run("rollout pause web").await.unwrap_err().contains("stands still already"));

    // A machine that waits for its wave does not get the revision that had completed in the backup.
    headquarters.deploy(&manifest("r3"), "--waves=aurora --soak=1h").await.unwrap();
    headquarters.sees("deployment get web", "1 soaking, 1 waiting").await;
    runs(&aurora, Some("r3")).await;
    assert_eq!(boreas.deployed(), ["deploy web r1", "deploy web bad", "deploy web r1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_machine_refuses_what_a_reverted_controller_has_assigned_meanwhile() {
    let mut hub = Node::alone();
    let edge = hub.neighbour_holding("*:aurora,*:all");
    let mut headquarters = Headquarters::new(&hub).await;
    let aurora = machine("aurora", &edge, &headquarters);
    headquarters.sees("fleet", "aurora").await;
    headquarters.deploy(&manifest("r1"), "--to=aurora --soak=0s").await.unwrap();
    hub.back_up(&headquarters.path("backup"));
    headquarters.start_controller();
    headquarters.run("rollout status web").await.unwrap();
    headquarters.deploy(&manifest("r2"), "--wait").await.unwrap();

    edge.set_sync(false).await;
    hub.revert(&headquarters.path("backup"));
    hub.wait_for("desired", "aurora:web", json!({})).await;
    headquarters.sees("deployment get web", "1 sent").await;
    edge.set_sync(true).await;
    headquarters.sees("deployment describe web", "it has followed a later change of web than headquarters has").await;
    assert_eq!(aurora.deployed(), ["deploy web r1", "deploy web r2"]);

    let said = headquarters.run("rollout resume web --wait").await.unwrap();
    assert!(said.contains("this will update web from r2 to r1 on aurora"), "{said}");
    runs(&aurora, Some("r1")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_deployment_does_not_return_while_no_machine_knows_of_the_delete() {
    let mut hub = Node::alone();
    let edge = hub.neighbour_holding("*:aurora,*:all");
    let mut headquarters = Headquarters::new(&hub).await;
    let aurora = machine("aurora", &edge, &headquarters);
    headquarters.sees("fleet", "aurora").await;
    headquarters.deploy(&manifest("r1"), "--to=aurora --soak=0s").await.unwrap();
    hub.back_up(&headquarters.path("backup"));
    headquarters.run("deployment delete web").await.unwrap();

    hub.restore(&headquarters.path("backup"));
    headquarters.start_controller();
    headquarters.sees("deployment get web", "outdated").await;
    // The controller works, and a new deployment is not held.
    let db = json!({ "id": "db", "revision": "d1", "container": { "image": "db" } });
    headquarters.deploy(&db, "--to=aurora --soak=0s --wait").await.unwrap();
    assert!(headquarters.run("rollout status web").await.unwrap_err().contains("web is outdated"));
    assert_eq!(aurora.deployed(), ["deploy db d1"]);

    headquarters.run("rollout resume web --wait").await.unwrap();
    runs(&aurora, Some("r1")).await;
}

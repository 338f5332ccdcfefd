//! Headquarters is restored from a backup, and its machines hold only their own documents.

use super::deployments::{machine, manifest, runs};
use super::machine::Machine;
use peat_test_kit::fleet::Node;
use peat_test_kit::headquarters::Headquarters;
use serde_json::json;
use tempfile::NamedTempFile;

/// The policy of a hub whose sites may not write `desired`, so that their assignments do not return after a restore.
const SITES: &str = "desired write nobody\ndesired read *\n* both *\n";
/// The policy of a mesh in which they do return.
const OPEN: &str = "* both *\n";

/// Headquarters with a running controller, and the machine `aurora`.
struct Fleet {
    hub: Node,
    headquarters: Headquarters,
    aurora: Machine,
    edge: Node,
    _policy: NamedTempFile,
}

impl Fleet {
    async fn start(policy: &str) -> Self {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, policy).unwrap();
        let hub = Node::with_access_policy(file.path());
        let edge = hub.neighbour_holding("*:aurora,*:boreas,*:all");
        let mut headquarters = Headquarters::new(&hub).await;
        headquarters.start_controller();
        let aurora = machine("aurora", &edge, &headquarters);
        headquarters.sees("fleet", "aurora").await;
        Self { hub, headquarters, aurora, edge, _policy: file }
    }

    fn back_up(&self) {
        self.hub.back_up(&self.headquarters.path("backup"));
    }

    fn restore(&mut self) {
        self.hub.restore(&self.headquarters.path("backup"));
    }

    /// Restores a backup in which `web` is deleted, while `aurora` runs `r2` of a later deployment with that name.
    async fn restore_deletion(&mut self) {
        self.headquarters.deploy(&manifest("r1"), "--to=aurora --soak=0s --wait").await.unwrap();
        self.headquarters.run("deployment delete web --wait").await.unwrap();
        self.back_up();
        self.headquarters.deploy(&manifest("r2"), "--to=aurora --soak=0s --wait").await.unwrap();
        self.restore();
        self.headquarters.sees("deployment get", "outdated - 1 overridden").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_deletion_is_outdated_and_can_be_repeated() {
    for policy in [SITES, OPEN] {
        let mut fleet = Fleet::start(policy).await;
        fleet.restore_deletion().await;
        let refusal = fleet.headquarters.run("rollout resume web").await.unwrap_err();
        assert!(refusal.contains("run `peat-agent deployment delete web`"), "{refusal}");
        assert_eq!(fleet.aurora.container("web"), Some(("r2".to_owned(), true)));

        let said = fleet.headquarters.run("deployment delete web --wait").await.unwrap();
        assert!(said.contains("this will remove web on aurora"), "{said}");
        runs(&fleet.aurora, None).await;
        assert!(fleet.headquarters.run("deployment delete web").await.unwrap_err().contains("web was deleted"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_deletion_gives_way_to_a_deploy_without_a_restart() {
    let mut fleet = Fleet::start(SITES).await;
    fleet.restore_deletion().await;
    fleet.headquarters.sees("deployment get", "the workload web was deployed after the backup").await;
    let steps = fleet.aurora.steps();

    // The deletion in the backup is no consent to remove the workload from a machine that --to leaves out.
    let _boreas = machine("boreas", &fleet.edge, &fleet.headquarters);
    let said = fleet.headquarters.deploy(&manifest("r2"), "--to=boreas --soak=0s --wait").await.unwrap();
    assert!(said.contains("aurora: --to no longer selects it"), "{said}");
    fleet.headquarters.deploy(&manifest("r2"), "--to=aurora,boreas --wait").await.unwrap();
    fleet.headquarters.sees("deployment get", "complete - 2 healthy").await;
    assert_eq!(fleet.aurora.steps(), steps);
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_deletion_is_outdated_if_a_machine_refuses_its_late_removal() {
    let mut fleet = Fleet::start(SITES).await;
    fleet.headquarters.deploy(&manifest("r1"), "--to=aurora --soak=0s --wait").await.unwrap();
    fleet.headquarters.stop_controller();
    fleet.headquarters.run("deployment delete web").await.unwrap();
    fleet.back_up();
    fleet.headquarters.start_controller();
    fleet.headquarters.deploy(&manifest("r2"), "--to=aurora --soak=0s --wait").await.unwrap();

    fleet.edge.set_sync(false).await;
    fleet.restore();
    fleet.headquarters.start_controller();
    peat_test_kit::wait_for("the removal", async || {
        let assignment = fleet.hub.get("desired", "aurora:web").await.to_string();
        if assignment.contains("deleted") { Ok(()) } else { Err(assignment) }
    })
    .await;
    fleet.edge.set_sync(true).await;
    fleet.headquarters.sees("deployment get", "outdated - 1 overridden").await;
    assert_eq!(fleet.aurora.container("web"), Some(("r2".to_owned(), true)));
    fleet.headquarters.run("deployment delete web --wait").await.unwrap();
    runs(&fleet.aurora, None).await;
}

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

#[tokio::test(flavor = "multi_thread")]
async fn site_with_values_from_after_the_backup_keeps_them_and_its_deployment_is_outdated() {
    let mut fleet = Fleet::start(SITES).await;
    let mut web = manifest("r1");
    web["container"]["env"] = json!({ "TOKEN": "${machine.token}" });
    fleet.headquarters.run("machine set aurora token=first").await.unwrap();
    fleet.headquarters.deploy(&web, "--to=aurora --soak=0s --wait").await.unwrap();
    fleet.back_up();
    for (decision, token) in [("machine set aurora token=second", "second"), ("rollout resume web", "first")] {
        fleet.headquarters.run("machine set aurora token=lost").await.unwrap();
        fleet.headquarters.run("rollout status web").await.unwrap();
        let result = fleet.edge.get("command_results", "aurora:desired/web").await;
        fleet.restore();
        let generation = json!({ "generation": result["generation"] });
        fleet.hub.wait_for("command_results", "aurora:desired/web", generation).await;

        let refusal = fleet.headquarters.deploy(&web, "--wait --timeout=20s").await.unwrap_err();
        assert!(refusal.contains("outdated: 1 overridden; aurora: it has followed a change after"), "{refusal}");
        assert_eq!(fleet.aurora.env("web")["TOKEN"], "lost");
        fleet.headquarters.run(decision).await.unwrap();
        assert!(fleet.headquarters.run("rollout status web").await.unwrap().ends_with("complete: 1 healthy\n"));
        assert_eq!(fleet.aurora.env("web")["TOKEN"], token);
    }
}

//! Orders through a mesh of real nodes, for real agents with a Docker each.

use crate::docker::registry::{Fault, Registry};
use peat_cluster::{or_skip, packages};
use peat_proto::agent::persys::agent::v1::ActualState;
use peat_test_kit::agent::{Machine, SERVE};
use peat_test_kit::fleet::{Node, pair};
use peat_test_kit::headquarters::Headquarters;
use peat_test_kit::{postgres, wait_for};
use serde_json::json;

async fn beside(node: &Node, name: &str) -> Option<Machine> {
    Machine::start(name, &["--compose-enabled=false", "--node-api", &node.url()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn order_of_a_dead_hub_runs_once_on_the_far_side() {
    let (mut hub, near_node) = pair();
    let mut far_node = near_node.neighbour();
    far_node.kill();
    let (Some(near), Some(mut far)) = tokio::join!(beside(&near_node, "near"), beside(&far_node, "far")) else {
        return;
    };
    hub.order("far", "workload.apply", "web", &far.container("web", SERVE)).await;
    near_node.wait_for("commands", "web", json!({ "target_id": "far" })).await;
    hub.kill();

    far_node.restart();
    near_node.wait_for("command_results", "far:web", json!({ "state": "COMPLETED" })).await;
    far_node.restart();
    far.restart().await;
    hub.restart();
    hub.wait_for("commands", "web", json!({ "status": 3 })).await;
    // The agent reads this order after it has read the first one again.
    hub.order("far", "workload.apply", "db", &far.container("db", SERVE)).await;
    far.wait_until("db", |_| far.starts().len() > 1).await;
    far.wait_for("web", "r1", ActualState::Running).await;
    assert_eq!(far.starts(), ["web", "db"]);
    assert_eq!(near.run("docker", &["ps", "--all", "--quiet"]).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn prefetch_pulls_the_image_and_runs_nothing() {
    let (hub, edge) = pair();
    let Some(machine) = beside(&edge, "aurora").await else { return };
    let image = Registry::start(&machine.docker.sandbox, Fault::None).image;
    hub.order("aurora", "image.prefetch", "web", &json!({ "container": { "image": image } })).await;
    hub.wait_for("command_results", "aurora:web", json!({ "state": "COMPLETED" })).await;
    assert_ne!(machine.run("docker", &["images", "--quiet", &image]).await, "");
    assert_eq!(machine.status("web").await, None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_rollout_of_a_database_and_its_application_survives_a_restart_of_headquarters() {
    let (mut hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    let (url, issuers) = (edge.url(), headquarters.path("issuers").display().to_string());
    let Some(compose) = or_skip(packages::compose().await) else { return };
    let flags = ["--node-api", &url, "--mesh-issuers", &issuers, "--compose-binary", &compose];
    let start = async |name| {
        let machine = Machine::start(name, &flags).await?;
        postgres::import(&machine.docker).await.map(|()| machine)
    };
    let (Some(a), Some(b), Some(c)) = tokio::join!(start("a1"), start("b1"), start("c1")) else { return };
    headquarters.start_controller();
    let deploy = async |headquarters: &Headquarters, version: &str, flags: &str| {
        postgres::write_project(&headquarters.path("project"), version);
        let compose = json!({ "file": "project/compose.yaml", "stable_seconds": 2, "deadline_seconds": 150 });
        headquarters.deploy(&json!({ "id": "app", "revision": version, "compose": compose }), flags).await.unwrap()
    };
    let starts = async |machine: &Machine| {
        machine.run("docker", &["exec", "app-app-1", "sh", "-c", postgres::LIST_STARTS]).await.trim().replace('\n', " ")
    };
    deploy(&headquarters, "1", "--to=* --waves=100% --soak=1s --wait --timeout=200s").await;
    deploy(&headquarters, "2", "--waves=1").await;
    headquarters.sees("rollout status", "1 installing, 2 waiting").await;
    headquarters.stop_controller();
    hub.kill();
    edge.wait_for("deployments", "a1:app", json!({ "version": "2", "health": "soaked" })).await;
    assert_eq!([starts(&a).await, starts(&b).await], ["1 2", "1"]);
    hub.restart();
    hub.count("desired").await;
    headquarters.start_controller();
    assert!(headquarters.run("rollout status app --timeout=200s").await.unwrap().ends_with("complete: 3 healthy\n"));

    // One machine leaves the group, and finds its database again when it returns.
    deploy(&headquarters, "2", "--to=a1,b1 --allow-removal").await;
    let is_removed = async || c.status("app").await.map_or(Ok(()), |status| Err(status.message));
    wait_for("the removal", is_removed).await;
    assert_eq!(c.run("docker", &["ps", "--all", "--quiet"]).await, "");
    deploy(&headquarters, "2", "--to=* --wait --timeout=200s").await;
    assert_eq!([starts(&b).await, starts(&c).await], ["1 2", "1 2 2"]);
}

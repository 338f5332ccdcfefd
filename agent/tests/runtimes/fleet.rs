//! Orders through a mesh of real nodes, for real agents with a Docker each.

use crate::docker::registry::{Fault, Registry};
use peat_proto::agent::persys::agent::v1::ActualState;
use peat_test_kit::agent::{Machine, SERVE};
use peat_test_kit::fleet::{Node, pair};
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

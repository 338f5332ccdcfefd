//! Orders through a mesh of real nodes, for real agents with a Docker each.

use crate::docker::registry::{Fault, Registry};
use crate::node::{Node, pair};
use crate::process::{Machine, SERVE};
use peat_agent::mesh::issue::command;
use peat_proto::agent::persys::agent::v1::ActualState;
use serde_json::{Value, json};

/// Writes an order for revision `r1` of a workload at a node. The command has the id of the workload.
pub async fn order(node: &Node, target: &str, command_type: &str, id: &str, spec: &Value) {
    let workload = serde_json::from_value(json!({ "id": id, "revision_id": "r1", "spec": spec })).unwrap();
    let mut command = command(target, command_type, &workload, None);
    command.id = id.to_owned();
    node.put("commands", id, &command.document()).await;
}

async fn beside(node: &Node, name: &str) -> Option<Machine> {
    Machine::start(name, &["--compose-enabled=false", "--node-api", &node.url()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn order_of_a_dead_hub_runs_once_on_the_far_side() {
    let Some((mut hub, near_node)) = pair("order of a dead hub") else { return };
    let mut far_node = near_node.neighbour();
    far_node.kill();
    let (Some(near), Some(mut far)) = tokio::join!(beside(&near_node, "near"), beside(&far_node, "far")) else {
        return;
    };
    order(&hub, "far", "workload.apply", "web", &far.container("web", SERVE)).await;
    near_node.wait_for("commands", "web", json!({ "target_id": "far" })).await;
    hub.kill();

    far_node.restart();
    near_node.wait_for("command_results", "far:web", json!({ "state": "COMPLETED" })).await;
    far_node.restart();
    far.restart().await;
    hub.restart();
    hub.wait_for("commands", "web", json!({ "status": 3 })).await;
    // The agent reads this order after it has read the first one again.
    order(&hub, "far", "workload.apply", "db", &far.container("db", SERVE)).await;
    far.wait_until("db", |_| far.starts().len() > 1).await;
    far.wait_for("web", "r1", ActualState::Running).await;
    assert_eq!(far.starts(), ["web", "db"]);
    assert_eq!(near.run("docker", &["ps", "--all", "--quiet"]).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn prefetch_pulls_the_image_and_runs_nothing() {
    let Some((hub, edge)) = pair("prefetch") else { return };
    let Some(machine) = beside(&edge, "aurora").await else { return };
    let image = Registry::start(&machine.docker.sandbox, Fault::None).image;
    order(&hub, "aurora", "image.prefetch", "web", &json!({ "container": { "image": image } })).await;
    hub.wait_for("command_results", "aurora:web", json!({ "state": "COMPLETED" })).await;
    assert_ne!(machine.run("docker", &["images", "--quiet", &image]).await, "");
    assert_eq!(machine.status("web").await, None);
}

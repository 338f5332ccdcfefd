//! Orders and reports between a hub and an agent, each beside a real node.
#![allow(clippy::unwrap_used, clippy::unwrap_in_result, clippy::print_stdout, reason = "a test suite")]

mod administrators;
mod consent;
mod deployments;
mod fields;
mod histories;
mod machine;
mod members;
mod older_sidecar;
mod records;
mod restored;
mod sender;
mod sequences;

use machine::{AGENT, Machine};
use peat_agent::mesh::issue::{Issuer, command};
use peat_proto::agent::persys::agent::v1::ApplyWorkloadRequest;
use peat_test_kit::fleet::{Node, pair};
use peat_test_kit::wait_for;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::time::{Duration, SystemTime};

fn payload(generation: u64, revision: &str) -> Value {
    json!({
        "workload_id": "web",
        "generation": generation,
        "revision_id": revision,
        "spec": { "container": { "image": format!("web:{revision}"), "env": { "TOKEN": "s3cret" } } },
    })
}

/// A document of `commands` for the agent.
fn order(command_type: &str, payload: &Value) -> Value {
    json!({
        "target_id": AGENT,
        "command_type": command_type,
        "status": 1,
        "created_at": 1_800_000_000,
        "expires_at": 0,
        "payload_json": payload.to_string(),
    })
}

fn apply(generation: u64, revision: &str) -> Value {
    order("workload.apply", &payload(generation, revision))
}

/// Waits until a node has this result of a command.
async fn result(node: &Node, id: &str, state: &str) -> String {
    let result = node.wait_for("command_results", &format!("{AGENT}:{id}"), json!({ "state": state })).await;
    result["reason"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn command_takes_effect_once_whatever_restarts() {
    const ROUNDS: u64 = 6;
    let (mut hub, mut edge) = pair();
    let mut machine = Machine::start(edge.options());
    for round in 1..=ROUNDS {
        let (id, command) = (round.to_string(), apply(round, &format!("r{round}")));
        hub.put("commands", &id, &command).await;
        match round % 3 {
            0 => hub.restart(),
            1 => edge.restart(),
            _ => machine.restart().await,
        }
        // The sender repeats itself.
        hub.put("commands", &id, &command).await;
        result(&hub, &id, "COMPLETED").await;
        hub.wait_for("commands", &id, json!({ "status": 3 })).await;
    }
    machine.restart().await;
    edge.restart();
    hub.put("commands", "1", &apply(ROUNDS + 1, "other")).await;
    assert!(result(&hub, "1", "FAILED").await.starts_with("id reused"));
    let expected: Vec<_> = (1..=ROUNDS).map(|round| format!("deploy web r{round}")).collect();
    assert_eq!(machine.deployed(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn newest_command_holds_in_any_sequence() {
    let (hub, edge) = pair();
    let machine = Machine::start(edge.options());
    // Two hubs order different specs, and the older order arrives last.
    edge.put("commands", "second", &apply(2, "r2")).await;
    result(&hub, "second", "COMPLETED").await;
    hub.put("commands", "first", &apply(1, "r1")).await;
    assert!(result(&hub, "first", "CANCELLED").await.starts_with("superseded"));

    hub.put("commands", "delete", &order("workload.delete", &json!({ "workload_id": "web", "generation": 4 }))).await;
    result(&hub, "delete", "COMPLETED").await;
    hub.put("commands", "replay", &apply(2, "r2")).await;
    assert!(result(&hub, "replay", "CANCELLED").await.starts_with("superseded"));
    hub.wait_for("deployments", "aurora:web", json!({ "status": "deleted", "version": "r2" })).await;

    let mut late = apply(5, "r5");
    late["expires_at"] = 1.into();
    hub.put("commands", "late", &late).await;
    assert!(result(&hub, "late", "FAILED").await.starts_with("expired"));
    assert_eq!(machine.steps(), ["deploy web r2", "start web", "remove web"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn order_expires_by_the_time_of_the_node_and_not_while_that_is_in_doubt() {
    let Some(mut edge) = Node::with_clock("-2d").await else { return };
    let machine = Machine::start(edge.options());
    let expired_days_ago = |days: u64| {
        let mut order = apply(days, &format!("r{days}"));
        order["expires_at"] = (SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() - days * 86_400).into();
        order
    };
    edge.put("commands", "in-time", &expired_days_ago(1)).await;
    result(&edge, "in-time", "COMPLETED").await;
    wait_for("a heartbeat with the time of the node", async || {
        let seen = edge.get("platforms", AGENT).await["last_seen"].as_u64().unwrap_or_default();
        let age = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs().abs_diff(seen);
        if age.abs_diff(2 * 86_400) < 3600 { Ok(()) } else { Err(age) }
    })
    .await;

    edge.set_clock("-4d");
    edge.restart();
    edge.put("commands", "late", &expired_days_ago(5)).await;
    assert!(result(&edge, "late", "PENDING").await.contains("confirm the clock"));
    edge.set_clock("+0");
    let _peer = edge.neighbour();
    assert!(result(&edge, "late", "FAILED").await.starts_with("expired"));
    assert_eq!(machine.deployed(), ["deploy web r1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn newest_command_of_two_sides_holds_after_a_partition() {
    let (hub, edge) = pair();
    let machine = Machine::start(edge.options());
    hub.wait_for("platforms", AGENT, json!({ "hub_reachable": true })).await;
    edge.set_sync(false).await;
    hub.put("commands", "east", &apply(3, "r3")).await;
    edge.put("commands", "west", &apply(2, "r2")).await;
    result(&edge, "west", "COMPLETED").await;
    edge.set_sync(true).await;
    assert_eq!([result(&hub, "west", "COMPLETED").await, result(&hub, "east", "COMPLETED").await], ["", ""]);
    assert_eq!(machine.steps(), ["deploy web r2", "start web", "deploy web r3", "start web"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_newest_of_10_000_old_commands_is_executed() {
    const COUNT: usize = 10_000;
    const FINISHED: usize = 9_000;
    let (_, edge) = pair();
    let command = |number| {
        let mut command = apply(number as u64, &format!("r{number}"));
        if number <= FINISHED {
            command["status"] = 3.into();
        }
        (format!("{number:05}"), command)
    };
    edge.put_all("commands", &(1..=COUNT).map(command).collect::<Vec<_>>()).await;
    let machine = Machine::start(edge.options());
    result(&edge, "10000", "COMPLETED").await;
    let count = async || match edge.count("command_results").await {
        count if count == COUNT - FINISHED => Ok(()),
        count => Err(count),
    };
    wait_for("a result for each that was open", count).await;
    assert_eq!(machine.steps(), ["deploy web r10000", "start web"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_order_deletes_what_is_desired() {
    let (hub, edge) = pair();
    let mut machine = Machine::start(edge.options());
    hub.put("desired", "aurora:web", &payload(1, "r1")).await;
    hub.put("desired", "other:db", &payload(1, "r1")).await;
    let running = hub.wait_for("deployments", "aurora:web", json!({ "status": "running", "version": "r1" })).await;
    assert!(!running.to_string().contains("s3cret"), "{running}");
    result(&hub, "desired/web", "COMPLETED").await;

    hub.delete("desired", "aurora:web").await;
    hub.wait_for("command_results", "aurora:desired/web", json!({ "state": null })).await;
    machine.restart().await;
    hub.put("commands", "stop", &order("workload.stop", &json!({ "workload_id": "web", "generation": 2 }))).await;
    result(&hub, "stop", "COMPLETED").await;

    hub.put("desired", "aurora:web", &json!({ "deleted": true, "generation": 3 })).await;
    hub.wait_for("deployments", "aurora:web", json!({ "status": "deleted" })).await;
    assert_eq!(machine.steps(), ["deploy web r1", "start web", "stop web", "remove web"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn command_waits_for_the_document_with_its_spec() {
    let (hub, edge) = pair();
    let machine = Machine::start(edge.options());
    let spec = json!({ "container": { "image": "busybox" } });
    let mut payload = payload(1, "r1");
    payload.as_object_mut().unwrap().remove("spec");
    let sha256 = hex::encode(Sha256::digest(spec.to_string()));
    payload["spec_ref"] = json!({ "collection": "specs", "doc": "web", "sha256": sha256 });
    hub.put("specs", "web", &json!({ "container": { "image": "earlier" } })).await;
    hub.put("commands", "one", &order("workload.apply", &payload)).await;
    assert_eq!(result(&hub, "one", "PENDING").await, "waits for the document specs/web");
    assert_eq!(machine.steps(), [""; 0]);
    hub.put("specs", "web", &spec).await;
    result(&hub, "one", "COMPLETED").await;
    assert_eq!(machine.steps(), ["deploy web r1", "start web"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn signed_orders_are_followed_and_others_refused() {
    let (hub, edge) = pair();
    let folder = tempfile::tempdir().unwrap();
    let [harbour, pilot] = ["harbour", "pilot"].map(|name| Issuer::generate(name).unwrap());
    let file = folder.path().join("issuers");
    std::fs::write(&file, format!("{} workload.apply\n", harbour.line())).unwrap();
    let machine = Machine::with_issuers(edge.options(), Some(file.clone()));
    let send = async |issuer: Option<&Issuer>, command_type: &str| {
        let workload: ApplyWorkloadRequest = serde_json::from_value(json!({
            "id": "web", "revision_id": "r1", "spec": { "container": { "image": "busybox" } },
        }))
        .unwrap();
        let mut command = command(AGENT, command_type, &workload, Some(Duration::from_secs(3600)), 0);
        if let Some(issuer) = issuer {
            issuer.sign(&mut command).unwrap();
        }
        hub.put("commands", &command.id, &command.document()).await;
        command.id
    };
    for (issuer, command_type, reason) in [
        (None, "workload.apply", "issuer: missing"),
        (Some(&pilot), "workload.apply", "issuer: \"pilot\" is not in"),
        (Some(&harbour), "workload.delete", "issuer: \"harbour\" may not order workload.delete"),
    ] {
        let refused = result(&hub, &send(issuer, command_type).await, "FAILED").await;
        assert!(refused.starts_with(reason), "{refused}");
    }
    assert_eq!(machine.steps(), [""; 0]);
    result(&hub, &send(Some(&harbour), "workload.apply").await, "COMPLETED").await;
    assert_eq!(machine.steps(), ["deploy web r1", "start web"]);

    std::fs::write(&file, format!("{}\n{}\n", harbour.line(), pilot.line())).unwrap();
    let deleted = async || {
        let id = send(Some(&pilot), "workload.delete").await;
        let result = hub.wait_for("commands", &id, json!({ "status": 3 }));
        tokio::time::timeout(Duration::from_secs(1), result).await.map(drop)
    };
    wait_for("the new issuer", deleted).await;
    assert_eq!(machine.steps(), ["deploy web r1", "start web", "remove web"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeat_shows_the_machine_and_its_maintenance() {
    let (hub, mut edge) = pair();
    let machine = Machine::start(edge.options());
    hub.put("commands", "apply", &apply(1, "r1")).await;
    result(&hub, "apply", "COMPLETED").await;
    let workloads = json!({ "running": 1, "pending": 0, "failed": 0, "stopped": 0 });
    let first = hub.wait_for("platforms", AGENT, json!({ "hub_reachable": true, "workloads": workloads })).await;
    assert!(first.to_string().len() <= 1024, "{first}");

    for (command_type, is_drained) in [("node.drain", true), ("node.undrain", false)] {
        let mut order = order(command_type, &json!({ "generation": if is_drained { 1 } else { 2 } }));
        order["target_id"] = "label:env=test".into();
        hub.put("commands", command_type, &order).await;
        result(&hub, command_type, "COMPLETED").await;
        hub.wait_for("platforms", AGENT, json!({ "drained": is_drained })).await;
        assert_eq!(hub.get("commands", command_type).await["status"], 1, "it may be for other agents too");
    }
    let steps = async || match machine.steps() {
        steps if steps == ["deploy web r1", "start web", "stop web", "start web"] => Ok(()),
        steps => Err(steps.join(", ")),
    };
    wait_for("the workload to run again", steps).await;

    // While the node is away, the agent goes on and reports its latest state later.
    edge.restart();
    let restarted = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let beats = async || {
        let document = hub.get("platforms", AGENT).await;
        let is_new =
            document["last_seen"].as_u64() > Some(restarted) && document["seq"].as_u64() > first["seq"].as_u64();
        if is_new { Ok(()) } else { Err(document) }
    };
    wait_for("a heartbeat after the restart", beats).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn order_whose_aliases_would_fill_the_memory_is_refused() {
    let (_, edge) = pair();
    let mut payload = payload(1, "r1");
    let yaml = format!("x-text: &a {}\nx-list: [{}]\nservices: {{}}", "x".repeat(300_000), "*a,".repeat(20_000));
    payload["spec"] = json!({ "compose": { "compose_yaml": yaml } });
    edge.put("commands", "large", &order("workload.apply", &payload)).await;
    let _machine = Machine::start(edge.options());
    assert!(result(&edge, "large", "FAILED").await.starts_with("compose.compose_yaml: it has more than 4 MiB"));
}

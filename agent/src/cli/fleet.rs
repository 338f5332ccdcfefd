//! `peat-agent fleet`: the machines of a mesh and their workloads, as the local node knows them.

use super::args::FleetArgs;
use super::output::{age, now, one_line, print, table, warn};
use super::{CommandError, node};
use crate::mesh::fleet::{self, Machine};
use peat_agent_core::command::is_target;
use peat_agent_core::record::CommandState;
use serde_json::json;

pub(super) async fn show(args: FleetArgs) -> Result<(), CommandError> {
    let client = node::client(args.mesh.node)?;
    let mut machines = fleet::read(&client).await?;
    if fleet::is_partial(&client).await? {
        warn("the node is a partial replica, so machines may be missing: see `peat-node status`");
    }
    if client.lacks_documents().await.unwrap_or_default() {
        warn("the node has not finished its initial sync, so machines may be missing: see `peat-node first-sync`");
    }
    machines.retain(|id, it| args.targets.is_empty() || args.targets.iter().any(|to| is_target(to, id, &it.labels)));
    if machines.is_empty() && !args.targets.is_empty() {
        return Err(CommandError::Failed(format!("the node knows no agent for {}", args.targets.join(", "))));
    }
    for target in args.targets.iter().filter(|to| !machines.iter().any(|(id, it)| is_target(to, id, &it.labels))) {
        warn(format_args!("the node knows no agent for {target}"));
    }
    let described = machines.values().map(|machine| {
        let mut described = json!(machine);
        described["status"] = status(machine).into();
        described
    });
    print(args.mesh.output, &json!({ "machines": Vec::from_iter(described) }), |_| {
        let head = ["MACHINE", "STATUS", "SEEN", "WORKLOAD", "STATE", "REVISION", "MESSAGE"];
        table(head, &machines.values().flat_map(rows).collect::<Vec<_>>())
    })
}

fn status(machine: &Machine) -> &'static str {
    match () {
        () if machine.is_away(now()) => "away",
        () if machine.drained => "drained",
        () if machine.runtimes.values().any(|health| health != "healthy") => "degraded",
        () => "ready",
    }
}

/// A row for each workload, and one for the newest order if that has failed or waits.
fn rows(machine: &Machine) -> Vec<[String; 7]> {
    let row = |workload: &str, state: &str, revision: &str, message: &str| {
        [&machine.agent_id, status(machine), &age(machine.last_seen), workload, state, revision, message].map(one_line)
    };
    let workloads = machine.workloads.iter().map(|workload| {
        let (state, message) = match workload.reason.as_str() {
            "running" => (&workload.state, ""),
            "rolled_back" | "restarting" | "unhealthy" | "paused" => (&workload.reason, workload.message.as_str()),
            _ => (&workload.state, workload.message.as_str()),
        };
        row(&workload.id, state, if workload.revision.is_empty() { "-" } else { &workload.revision }, message)
    });
    let mut rows: Vec<_> = workloads.collect();
    let is_shown = |reason: &String| machine.workloads.iter().any(|workload| workload.message == *reason);
    match machine.last_order.as_ref().filter(|order| !is_shown(&order.reason)).map(|it| (it.state, &it.reason)) {
        Some((CommandState::Failed, reason)) => rows.push(row("-", "order_failed", "-", reason)),
        Some((CommandState::Pending, reason)) => rows.push(row("-", "order_waits", "-", reason)),
        _ if rows.is_empty() => rows.push(row("-", "-", "-", "")),
        _ => {}
    }
    rows
}

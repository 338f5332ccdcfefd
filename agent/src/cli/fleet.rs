//! `peat-agent fleet` and `forget`: the machines of a mesh and their workloads, as the local node knows them.

use super::args::FleetArgs;
use super::deployment_args::ForgetArgs;
use super::mesh_args::targets;
use super::output::{age, now, one_line, print, table, warn};
use super::{CommandError, node};
use crate::mesh::documents;
use crate::mesh::key_file::KeyFile;
use peat_agent_core::command::is_target;
use peat_agent_core::fleet::clones;
use peat_agent_core::fleet::reconcile::new_key;
use peat_agent_core::fleet::report::{DEPLOYMENTS, Heartbeat, OrderResult, PLATFORMS, RESULTS, Report};
use peat_agent_core::fleet::view::{Identity, Machine, Reported};
use peat_agent_core::record::CommandState;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeSet;

/// A machine as it is shown.
#[derive(Serialize)]
struct Shown<'a> {
    #[serde(flatten)]
    heartbeat: &'a Heartbeat,
    status: &'static str,
    signed: bool,
    workloads: Vec<Workload>,
    last_order: Option<&'a OrderResult>,
}

#[derive(Serialize)]
struct Workload {
    #[serde(flatten)]
    report: Report,
    /// The revision of its assignment, or else of an order that it has not finished.
    desired: String,
}

pub(super) async fn show(args: FleetArgs) -> Result<(), CommandError> {
    let client = node::client(args.mesh.node)?;
    let trust = KeyFile::trust(KeyFile::of(None, args.known_agents.as_ref()).as_ref()).map_err(CommandError::usage)?;
    let view = documents::read(&client, None).await?;
    if documents::is_partial(&client).await? {
        warn("the node is a partial replica or lacks documents, so machines may be missing: see `peat-node status`");
    }
    if client.lacks_documents().await.unwrap_or_default() {
        warn("the node has not finished its initial sync, so machines may be missing: see `peat-node first-sync`");
    }
    let is_wanted = |agent, it: &Heartbeat| args.targets.iter().any(|to| selects(to, agent, it));
    let machines: Vec<_> =
        view.reporting().filter(|(id, _, it)| args.targets.is_empty() || is_wanted(id, it)).collect();
    if machines.is_empty() && !args.targets.is_empty() {
        // A machine may well have the labels of a selector that `deploy` refuses.
        if let Some(reason) = args.targets.iter().find_map(|target| targets(target).err()) {
            return Err(CommandError::Failed(reason.to_owned()));
        }
        return Err(CommandError::Failed(format!("the node knows no agent for {}", args.targets.join(", "))));
    }
    for target in args.targets.iter().filter(|to| !machines.iter().any(|(id, _, it)| selects(to, id, it))) {
        warn(format_args!("the node knows no agent for {target}"));
    }
    let unsigned = machines.iter().filter(|(_, machine, _)| machine.identity(None) == Identity::Unsigned);
    let unsigned: Vec<_> = unsigned.map(|(agent, ..)| one_line(agent)).collect();
    if !unsigned.is_empty() {
        warn(format_args!("anybody may have written the reports of {}: upgrade the agent there", unsigned.join(", ")));
    }
    for (agent, ..) in machines.iter().filter(|(.., heartbeat)| heartbeat.has_clone) {
        warn(format_args!("{}: {}", one_line(agent), clones::ADVICE));
    }
    let shown =
        machines.iter().map(|(id, it, heartbeat)| Shown::new(id, it, heartbeat, it.identity(trust.keys.get(*id))));
    let shown: Vec<_> = shown.collect();
    print(args.mesh.output, &json!({ "machines": shown }), |_| {
        let head = ["MACHINE", "STATUS", "SEEN", "WORKLOAD", "STATE", "REVISION", "DESIRED", "MESSAGE"];
        table(head, &machines.iter().zip(&shown).flat_map(|((agent, ..), it)| it.rows(agent)).collect::<Vec<_>>())
    })
}

/// `a=b` is a label. It also matches a machine of that name, as it always has.
fn selects(target: &str, agent: &str, heartbeat: &Heartbeat) -> bool {
    let as_for_deploy = targets(target).unwrap_or_default();
    let mut readings = as_for_deploy.iter().map(String::as_str).chain([target]);
    readings.any(|reading| is_target(reading, agent, &heartbeat.labels))
}

impl<'a> Shown<'a> {
    fn new(agent: &str, machine: &'a Machine, heartbeat: &'a Heartbeat, identity: Identity) -> Self {
        let status = match identity {
            Identity::Forged => "unverified",
            Identity::Changed => "new_key",
            _ => heartbeat.status(now()),
        };
        let assigned = machine.assignments.iter().filter(|(_, (assignment, _))| !assignment.deleted);
        let ids: BTreeSet<_> = machine.workloads().into_iter().chain(assigned.map(|(id, _)| id)).collect();
        let last_order = if identity != Identity::Changed { machine.last_result() } else { None };
        let signed = matches!(identity, Identity::Known | Identity::New);
        Self {
            heartbeat,
            status,
            signed,
            workloads: ids.into_iter().map(|id| shown_workload(agent, machine, identity, id)).collect(),
            last_order,
        }
    }

    /// A row for each workload and each runtime that is down, and one for the newest order if that has failed or waits.
    fn rows(&self, agent: &str) -> Vec<[String; 8]> {
        let seen = age(self.heartbeat.last_seen);
        let row = |[workload, state, revision, desired]: [&str; 4], message: &str| {
            let [workload, state, revision, desired] = [workload, state, revision, desired].map(or_dash);
            [agent, self.status, &seen, workload, state, revision, desired, message].map(one_line)
        };
        let workloads = self.workloads.iter().map(|Workload { report, desired }| {
            let (state, message) = match report.reason.as_str() {
                "running" => (&report.state, ""),
                "rolled_back" | "restarting" | "unhealthy" | "paused" => (&report.reason, report.message.as_str()),
                _ => (&report.state, report.message.as_str()),
            };
            row([&report.id, state, &report.revision, desired], message)
        });
        let mut rows: Vec<_> = workloads.collect();
        for (runtime, _) in self.heartbeat.runtimes.iter().filter(|(_, health)| *health != "healthy") {
            let (program, flag) = match runtime.as_str() {
                "compose" => ("Compose", "compose-enabled"),
                "vm" => ("libvirt", "vm-enabled"),
                "system" => ("systemd", ""),
                _ => ("Docker", "docker-enabled"),
            };
            let or_off = if flag.is_empty() { String::new() } else { format!(", or set `{flag}: false` there") };
            let advice = format!("{program} does not answer: start it{or_off}");
            rows.push(row(["", "runtime_down", "", ""], &advice));
        }
        let is_shown = |reason: &String| self.workloads.iter().any(|workload| workload.report.message == *reason);
        match self.last_order.filter(|order| !is_shown(&order.reason)).map(|it| (it.state, &it.reason)) {
            Some((CommandState::Failed, reason)) => rows.push(row(["", "order_failed", "", ""], reason)),
            Some((CommandState::Pending, reason)) => rows.push(row(["", "order_waits", "", ""], reason)),
            _ if rows.is_empty() => rows.push(row([""; 4], "")),
            _ => {}
        }
        rows
    }
}

/// One workload of a machine. The machine's report is not shown if its signature is missing or from a new key.
fn shown_workload(agent: &str, machine: &Machine, identity: Identity, id: &String) -> Workload {
    let unknown = |state: &str, message: &str| Report::unknown(id, state, message);
    let report = match (identity, machine.reported(id)) {
        (Identity::Forged, _) => unknown("unverified", "the machine has not signed its report"),
        (Identity::Changed, _) => unknown("unverified", &new_key(agent)),
        (_, Reported::Current(report)) => report.clone(),
        (_, Reported::Outdated) => unknown("outdated", "its present report has not arrived"),
        (_, Reported::Absent) => unknown("absent", ""),
    };
    let desired = match machine.assignments.get(id) {
        Some((it, _)) if it.deleted && it.generation >= report.generation => "none".to_owned(),
        Some((it, _)) if !it.deleted => it.revision_id.clone(),
        _ => report.target_revision.clone(),
    };
    Workload { report, desired }
}

const fn or_dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}

/// Deletes the reports and the recorded key of a machine. Its assignments stay, in case it returns.
pub(super) async fn forget(args: ForgetArgs) -> Result<(), CommandError> {
    let client = node::client(args.mesh.node)?;
    let agent = &args.agent;
    let view = documents::read(&client, None).await?;
    let file = KeyFile::of(None, args.known_agents.as_ref());
    let trust = KeyFile::trust(file.as_ref()).map_err(CommandError::usage)?;
    let machine = view.machines.get(agent);
    let heartbeat = machine.and_then(|machine| machine.heartbeat.as_ref());
    if heartbeat.is_none() && !trust.keys.contains_key(agent) {
        return Err(CommandError::Failed(format!("the node knows no agent {agent:?}; `peat-agent fleet` lists them")));
    }
    let is_online = heartbeat.is_some_and(|heartbeat| !heartbeat.is_away(now()));
    let is_replaced = is_online && machine.is_some_and(|it| it.identity(trust.keys.get(agent)) == Identity::Changed);
    if !is_replaced {
        let mut edits = vec![documents::delete(PLATFORMS, agent.clone())];
        for collection in [DEPLOYMENTS, RESULTS] {
            let add = |id: &str, _: &str| edits.push(documents::delete(collection, id.to_owned()));
            documents::for_each(&client, collection, &format!("{agent}:"), add).await?;
        }
        documents::write(&client, edits).await?;
    }
    file.map(|file| file.remove(agent)).transpose().map_err(CommandError::usage)?;
    print(args.mesh.output, &json!({ "agent_id": agent, "removed": !is_replaced }), |_| match () {
        () if is_replaced => format!("forgot the earlier key of {agent}; the one that it reports now is trusted"),
        () if is_online => format!("removed {agent}; it was online just now, and returns if its agent still runs"),
        () => format!("removed {agent}"),
    })
}

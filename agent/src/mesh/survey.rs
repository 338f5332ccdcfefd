//! What the sender of an order can see in the mesh: the agents that it reaches, and the generations that it must outrank.

use super::documents::for_each;
use crate::clock::now;
use peat_agent_core::command::{COMMANDS, Command, DESIRED, is_group, is_target};
use peat_agent_core::fleet::assignment::Assignment;
use peat_agent_core::fleet::report::{AGENT_TYPE, DEPLOYMENTS, Heartbeat, PLATFORMS, Report};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::CommandState;
use peat_client::{CallError, Client};
use std::collections::BTreeMap;

/// The mesh, as far as it concerns some targets.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The agents that have ever reported.
    machines: BTreeMap<String, Heartbeat>,
    /// The highest generation for each workload, and under `None` for the machine.
    generations: BTreeMap<Option<WorkloadId>, u64>,
    /// The revision of the latest apply for each workload, and its generation.
    revisions: BTreeMap<String, (u64, String)>,
    /// The applies for a group: the workload and the id of each.
    group_applies: Vec<(String, String)>,
}

impl Survey {
    /// Reads the reports of agents and the orders that may still be on their way.
    pub(crate) async fn read(client: &Client, targets: &[String]) -> Result<Self, CallError> {
        let mut survey = Self::default();
        for_each(client, PLATFORMS, "", |agent, json| {
            let machine: Heartbeat = serde_json::from_str(json).unwrap_or_default();
            // Other programs report platforms too, such as a UDS Remote Agent.
            if machine.platform_type.is_empty() || machine.platform_type == AGENT_TYPE {
                survey.machines.insert(agent.to_owned(), machine);
            }
        })
        .await?;
        for_each(client, DEPLOYMENTS, "", |id, json| {
            if let Some((agent, workload)) = id.split_once(':').filter(|(agent, _)| overlaps(agent, targets)) {
                let report: Report = serde_json::from_str(json).unwrap_or_default();
                survey.add(WorkloadId::parse(workload).ok(), report.generation);
                survey.add_revision(targets, agent, workload, (report.spec_generation(), report.ordered_revision()));
            }
        })
        .await?;
        for collection in [COMMANDS, DESIRED] {
            for_each(client, collection, "", |id, json| {
                if let Some(command) = Command::read(collection, id, json).filter(|command| may_reach(command, targets))
                {
                    survey.add(command.workload_id(), command.generation());
                    let payload: Assignment = serde_json::from_str(&command.payload).unwrap_or_default();
                    let workload = if command.command_type == "workload.apply" { command.workload_id() } else { None };
                    let revision = (command.generation(), payload.revision_id.as_str());
                    let is_for_group =
                        collection == COMMANDS && is_group(&command.target) && targets.contains(&command.target);
                    if is_for_group && let Some(workload) = workload.as_ref() {
                        survey.group_applies.push((workload.to_string(), command.id.clone()));
                    }
                    workload.inspect(|it| survey.add_revision(targets, &command.target, it.as_str(), revision));
                }
            })
            .await?;
        }
        Ok(survey)
    }

    /// The known agents that a target selects, by name. Those that are away come last.
    pub(crate) fn agents(&self, target: &str) -> Vec<String> {
        let mut selected: Vec<_> = self.machines.iter().filter(|(id, it)| is_target(target, id, &it.labels)).collect();
        selected.sort_by_cached_key(|(_, machine)| machine.is_away(now().seconds()));
        selected.into_iter().map(|(id, _)| id.clone()).collect()
    }

    /// The ids of the orders that apply a workload to one of the groups among the targets.
    pub(crate) fn group_applies<'a>(&'a self, workload: &'a str) -> impl Iterator<Item = &'a String> {
        self.group_applies.iter().filter(move |(other, _)| other == workload).map(|(_, id)| id)
    }

    /// The public key that an agent reports for sealed specs, or nothing.
    pub(crate) fn seal_key(&self, agent: &str) -> &str {
        self.machines.get(agent).map_or("", |machine| &machine.seal_key)
    }

    /// The highest generation for a workload, or for the machine if `workload` is empty.
    pub(crate) fn generation(&self, workload: &str) -> u64 {
        self.generations.get(&WorkloadId::parse(workload).ok()).copied().unwrap_or_default()
    }

    /// The heartbeat of an agent, if it is signed.
    pub(crate) fn signer(&self, agent: &str) -> Option<&Heartbeat> {
        self.machines.get(agent).filter(|heartbeat| heartbeat.is_signed_by(agent))
    }

    /// The revision that was ordered last for a workload, on any of the targets.
    pub(crate) fn newest_revision(&self, workload: &str) -> Option<&str> {
        self.revisions.get(workload).map(|(_, revision)| revision.as_str())
    }

    fn add_revision(&mut self, targets: &[String], of: &str, workload: &str, (generation, revision): (u64, &str)) {
        let is_newer = self.revisions.get(workload).is_none_or(|(newest, _)| *newest < generation);
        if !revision.is_empty() && is_newer && self.shares_a_machine(of, targets) {
            self.revisions.insert(workload.to_owned(), (generation, revision.to_owned()));
        }
    }

    /// Whether a known machine is selected both by `other` and by one of `targets`.
    fn shares_a_machine(&self, other: &str, targets: &[String]) -> bool {
        self.machines.iter().any(|(agent, it)| {
            is_target(other, agent, &it.labels) && targets.iter().any(|target| is_target(target, agent, &it.labels))
        })
    }

    fn add(&mut self, workload: Option<WorkloadId>, generation: u64) {
        let highest = self.generations.entry(workload).or_default();
        *highest = generation.max(*highest);
    }
}

/// Whether `other` and `targets` may have an agent in common. A group always may, because an agent that has not
/// reported yet may have any label.
fn overlaps(other: &str, targets: &[String]) -> bool {
    is_group(other) || targets.iter().any(|it| it == other || is_group(it))
}

/// Whether an order may reach an agent of `targets`, so that a new order needs a higher generation.
fn may_reach(command: &Command, targets: &[String]) -> bool {
    command.is_for_agents() && overlaps(&command.target, targets) && command.status != CommandState::Failed as i64
}

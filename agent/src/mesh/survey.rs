//! What the sender of an order can see in the mesh: the agents that it reaches, and the generations that it must outrank.

use super::fleet::{Deployment, Machine, for_each};
use super::outbox::{DEPLOYMENTS, PLATFORMS};
use crate::clock::now;
use peat_agent_core::command::{COMMANDS, Command, DESIRED, is_target};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::CommandState;
use peat_client::{CallError, Client};
use std::collections::BTreeMap;

/// The mesh, as far as it concerns some targets.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The agents that have ever reported.
    machines: BTreeMap<String, Machine>,
    /// The highest generation for each workload, and under `None` for the machine.
    generations: BTreeMap<Option<WorkloadId>, u64>,
}

/// Whether a target may select more than one agent.
pub(crate) fn is_group(target: &str) -> bool {
    target == "*" || target.starts_with("label:")
}

impl Survey {
    /// Reads the reports of agents and the orders that may still be on their way.
    pub(crate) async fn read(client: &Client, targets: &[String]) -> Result<Self, CallError> {
        let mut survey = Self::default();
        for_each(client, PLATFORMS, |agent, json| {
            let machine: Machine = serde_json::from_str(json).unwrap_or_default();
            if machine.may_be_agent() {
                survey.machines.insert(agent.to_owned(), machine);
            }
        })
        .await?;
        // An agent that has not reported yet may have any label.
        let overlaps = |other: &str| is_group(other) || targets.iter().any(|it| it == other || is_group(it));
        let report = |json: &str| serde_json::from_str::<Deployment>(json).unwrap_or_default();
        for_each(client, DEPLOYMENTS, |id, json| {
            if let Some((_, workload)) = id.split_once(':').filter(|(agent, _)| overlaps(agent)) {
                survey.add(WorkloadId::parse(workload).ok(), report(json).generation);
            }
        })
        .await?;
        for collection in [COMMANDS, DESIRED] {
            for_each(client, collection, |id, json| {
                let counts = |command: &Command| {
                    command.is_for_agents()
                        && overlaps(&command.target)
                        && command.status != CommandState::Failed as i64
                };
                if let Some(command) = Command::read(collection, id, json).filter(counts) {
                    survey.add(command.workload_id(), command.generation());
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

    /// The public key that an agent reports for sealed specs, or nothing.
    pub(crate) fn seal_key(&self, agent: &str) -> &str {
        self.machines.get(agent).map_or("", |machine| &machine.seal_key)
    }

    /// The highest generation for a workload, or for the machine if `workload` is empty.
    pub(crate) fn generation(&self, workload: &str) -> u64 {
        self.generations.get(&WorkloadId::parse(workload).ok()).copied().unwrap_or_default()
    }

    fn add(&mut self, workload: Option<WorkloadId>, generation: u64) {
        let highest = self.generations.entry(workload).or_default();
        *highest = generation.max(*highest);
    }
}

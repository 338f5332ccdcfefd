//! The containers of one workload, which differ in their names.

use super::labels;
use crate::runtime::client::{Client, name_of};
use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use peat_agent_core::failure::Failure;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::Instance;

/// A container of this agent, as Docker lists it.
#[derive(Debug, Clone)]
pub(super) struct Container {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) workload: WorkloadId,
    pub(super) state: ContainerSummaryStateEnum,
    /// Such as `Up 5 minutes (healthy)`. It changes with every start, exit and change of health.
    pub(super) status: String,
}

impl Container {
    /// The containers of one workload or of all, also those that do not run.
    pub(super) async fn list(client: &Client, node: &str, workload: Option<&WorkloadId>) -> Result<Vec<Self>, Failure> {
        Ok(client.containers(labels::own(node, workload)).await?.into_iter().filter_map(Self::new).collect())
    }

    /// Returns `None` if its label is not a valid workload id.
    fn new(summary: ContainerSummary) -> Option<Self> {
        let workload = WorkloadId::parse(summary.labels.as_ref()?.get(labels::WORKLOAD)?).ok()?;
        let name = name_of(&summary);
        let state = summary.state?;
        let status = summary.status.unwrap_or_default();
        Some(Self { id: summary.id?, name, workload, state, status })
    }

    /// Whether it has processes.
    pub(super) const fn is_running(&self) -> bool {
        use ContainerSummaryStateEnum::{PAUSED, RESTARTING, RUNNING, STOPPING};
        matches!(self.state, RUNNING | PAUSED | RESTARTING | STOPPING)
    }
}

/// The containers of a workload. There is more than one only during an update, and after one that was interrupted.
#[derive(Debug, Default)]
pub(super) struct Containers {
    /// Its name is the id, unless somebody renamed it.
    pub(super) current: Option<Container>,
    /// The one that an update replaces.
    pub(super) previous: Option<Container>,
    /// The one that an update has created and not started yet.
    pub(super) next: Option<Container>,
}

/// The name of the container that an update replaces. No id has upper-case letters, so that no workload has this name.
pub(super) fn previous_name(id: &WorkloadId) -> String {
    format!("{id}.Previous")
}

/// The name of a container until everything is ready for its start.
pub(super) fn next_name(id: &WorkloadId) -> String {
    format!("{id}.Next")
}

impl Containers {
    /// Finds the containers of a workload.
    pub(super) async fn find(client: &Client, node: &str, id: &WorkloadId) -> Result<Self, Failure> {
        let mut found = Self::default();
        Container::list(client, node, Some(id)).await?.into_iter().for_each(|container| found.add(container));
        Ok(found)
    }

    /// Adds a container of this workload.
    pub(super) fn add(&mut self, container: Container) {
        let id = &container.workload;
        let name = &container.name;
        let has_own_name = name == id.as_str();
        let place = match name {
            name if *name == previous_name(id) => &mut self.previous,
            name if *name == next_name(id) => &mut self.next,
            _ => &mut self.current,
        };
        if place.is_none() || has_own_name {
            *place = Some(container);
        }
    }

    /// The container that represents the workload.
    pub(super) fn instance(&self) -> Option<&Container> {
        self.all().next()
    }

    /// All of them.
    pub(super) fn all(&self) -> impl Iterator<Item = &Container> {
        [&self.current, &self.previous, &self.next].into_iter().flatten()
    }

    /// Marks the instance as drifted if the container names show a rename or an interrupted update.
    pub(super) fn with_drift(&self, mut instance: Instance) -> Instance {
        match self {
            Self { current: Some(container), previous: None, next: None } => {
                if container.name != container.workload.as_str() {
                    instance.drift = format!("renamed to {}", container.name);
                }
            }
            _ => instance.drift = "an update was interrupted".to_owned(),
        }
        instance
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::docker::instance::instance;
    use bollard::models::ContainerInspectResponse;

    fn found(names: &[&str]) -> Containers {
        let mut found = Containers::default();
        for name in names {
            let (workload, status) = (WorkloadId::parse("web").unwrap(), String::new());
            let state = ContainerSummaryStateEnum::RUNNING;
            found.add(Container { id: String::new(), name: (*name).to_owned(), workload, state, status });
        }
        found
    }

    #[test]
    fn container_with_the_id_as_name_stands_for_the_workload() {
        for names in [["web.Next", "web", "copy"], ["copy", "web.Previous", "web"], ["web", "copy", "web.Next"]] {
            assert_eq!(found(&names).instance().unwrap().name, "web", "{names:?}");
        }
        assert_eq!(found(&["web.Next", "web.Previous"]).instance().unwrap().name, "web.Previous");
        assert!(found(&[]).instance().is_none());
    }

    #[test]
    fn names_tell_of_interrupted_updates_and_of_renames() {
        let drift = |names| found(names).with_drift(instance(&ContainerInspectResponse::default())).drift;
        assert_eq!(drift(&["web"]), "");
        assert_eq!(drift(&["copy"]), "renamed to copy");
        for names in [&["web.Next"][..], &["web", "web.Next"], &["web.Previous"], &["web", "web.Previous"]] {
            assert_eq!(drift(names), "an update was interrupted", "{names:?}");
        }
    }
}

//! The latest actions of the agent, as `ListActions` returns them.

use super::lock;
use crate::store::{MAX_ACTIONS, Store};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::{Desired, Time};
use peat_proto::agent::persys::agent::v1::AgentAction;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

pub(super) const PENDING: &str = "pending";
pub(super) const RUNNING: &str = "running";
const COMPLETED: &str = "completed";
const FAILED: &str = "failed";

/// The type of the actions that repair a workload.
pub(super) const RECONCILE: &str = "reconcile";

/// The type of the action that follows an order.
pub(super) const fn order_type(desired: Desired) -> &'static str {
    match desired {
        Desired::Running | Desired::Stopped => "apply_workload",
        Desired::Deleted => "delete_workload",
    }
}

/// By number, which is also the id of the task.
#[derive(Debug)]
pub(super) struct Actions(Mutex<BTreeMap<u64, AgentAction>>);

impl Actions {
    pub(super) const fn new(actions: BTreeMap<u64, AgentAction>) -> Self {
        Self(Mutex::new(actions))
    }

    /// The action that the last process did not finish for each of these workloads. All other unfinished ones end.
    pub(super) fn resume(&self, store: &Store, ids: &BTreeSet<WorkloadId>, now: Time) -> BTreeMap<WorkloadId, u64> {
        let unfinished: Vec<(u64, String)> = {
            let actions = lock(&self.0);
            let unfinished = actions.iter().filter(|(_, action)| action.ended_at == 0);
            unfinished.map(|(number, action)| (*number, action.workload_id.clone())).collect()
        };
        let mut latest = BTreeMap::new();
        for (number, id) in unfinished {
            let id = ids.iter().find(|known| known.as_str() == id);
            let ended = id.map_or(Some(number), |id| latest.insert(id.clone(), number));
            if let Some(number) = ended {
                self.end(store, number, Err("the agent was ended before it noted the result".to_owned()), now);
            }
        }
        latest
    }

    pub(super) fn all(&self) -> Vec<AgentAction> {
        lock(&self.0).values().cloned().collect()
    }

    pub(super) fn get(&self, number: u64) -> Option<AgentAction> {
        lock(&self.0).get(&number).cloned()
    }

    /// Adds an action, and returns its number.
    pub(super) fn add(&self, store: &Store, id: &WorkloadId, action_type: &str, now: Time) -> u64 {
        let mut actions = lock(&self.0);
        let number = actions.last_key_value().map_or(1, |(last, _)| last + 1);
        let action = AgentAction {
            task_id: number.to_string(),
            workload_id: id.to_string(),
            action_type: action_type.to_owned(),
            status: PENDING.to_owned(),
            created_at: now.seconds(),
            ..AgentAction::default()
        };
        actions.insert(number, action.clone());
        if actions.len() > MAX_ACTIONS {
            actions.pop_first();
        }
        store.write_later(move |tables| tables.put_action(number, &action));
        number
    }

    /// Notes that the first step of an action begins.
    pub(super) fn begin(&self, store: &Store, number: u64, now: Time) {
        self.update(store, number, |action| {
            action.status = RUNNING.to_owned();
            action.started_at = now.seconds();
        });
    }

    /// Notes the end of an action, and why it failed.
    pub(super) fn end(&self, store: &Store, number: u64, result: Result<(), String>, now: Time) {
        self.update(store, number, |action| {
            action.status = if result.is_ok() { COMPLETED } else { FAILED }.to_owned();
            action.error = result.err().unwrap_or_default();
            action.ended_at = now.seconds();
        });
    }

    fn update(&self, store: &Store, number: u64, change: impl FnOnce(&mut AgentAction)) {
        // An action that is not there was replaced by 10,000 later ones.
        let mut actions = lock(&self.0);
        let Some(action) = actions.get_mut(&number) else { return };
        change(action);
        let action = action.clone();
        store.write_later(move |tables| tables.put_action(number, &action));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_latest_10_000_actions_survive_a_restart() {
        let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let path = folder.path().join("state.db");
        let store = Store::open(&path).unwrap();
        let (actions, id, now) = (Actions::new(BTreeMap::new()), WorkloadId::parse("web").unwrap(), Time(1000));
        for number in 1..=12_000 {
            assert_eq!(actions.add(&store, &id, RECONCILE, now), number);
            actions.end(&store, number, Ok(()), now);
            if number % 1000 == 0 {
                // The queue has room for some thousand changes.
                store.write(|_| (), |()| {}).await.unwrap();
            }
        }
        store.close().await;
        let loaded = Store::open(&path).unwrap().take_loaded().actions;
        assert_eq!((loaded.len(), loaded.keys().next(), loaded.keys().last()), (10_000, Some(&2001), Some(&12_000)));
        assert_eq!(loaded.into_values().collect::<Vec<_>>(), actions.all());
    }
}

//! The history that `ListActions` returns: one action for each order or repair of a workload.

use super::lock;
use crate::store::{MAX_ACTIONS, Store};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::{Desired, Time};
use peat_proto::agent::persys::agent::v1::AgentAction;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

const PENDING: &str = "pending";
const RUNNING: &str = "running";
const COMPLETED: &str = "completed";
const FAILED: &str = "failed";

/// The type of the actions that repair a workload.
pub(super) const RECONCILE: &str = "reconcile";

/// The type of an order's action.
pub(super) const fn action_type(desired: Desired) -> &'static str {
    match desired {
        Desired::Running | Desired::Stopped => "apply_workload",
        Desired::Deleted => "delete_workload",
    }
}

/// The actions by number, which the API calls `task_id`.
#[derive(Debug)]
pub(super) struct Actions(pub(super) Mutex<BTreeMap<u64, AgentAction>>);

impl Actions {
    pub(super) const fn new(actions: BTreeMap<u64, AgentAction>) -> Self {
        Self(Mutex::new(actions))
    }

    /// After a restart, returns the latest unfinished action of each of these workloads, and fails all other unfinished ones.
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
                self.end(store, number, Some("the agent exited before it recorded the result"), now);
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

    /// Marks an action as running.
    pub(super) fn begin(&self, store: &Store, number: u64, now: Time) {
        self.update(store, number, |action| {
            action.status = RUNNING.to_owned();
            action.started_at = now.seconds();
        });
    }

    /// Marks an action as completed, or as failed with this error.
    pub(super) fn end(&self, store: &Store, number: u64, error: Option<&str>, now: Time) {
        self.update(store, number, |action| {
            action.status = if error.is_none() { COMPLETED } else { FAILED }.to_owned();
            action.error = error.unwrap_or_default().to_owned();
            action.ended_at = now.seconds();
        });
    }

    fn update(&self, store: &Store, number: u64, change: impl FnOnce(&mut AgentAction)) {
        // The action may have been dropped from the history.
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
            actions.end(&store, number, None, now);
            if number % 1000 == 0 {
                // Drain the store's bounded queue.
                store.write(|_| (), |()| {}).await.unwrap();
            }
        }
        store.close().await;
        let loaded = Store::open(&path).unwrap().take_loaded().actions;
        assert_eq!((loaded.len(), loaded.keys().next(), loaded.keys().last()), (10_000, Some(&2001), Some(&12_000)));
        assert_eq!(loaded.into_values().collect::<Vec<_>>(), actions.all());
    }
}

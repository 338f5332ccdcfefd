//! The in-memory state of one workload: its record, its latest observation, and the step in progress.

use super::lock;
use crate::clock::now;
use crate::runtime::Usage;
use peat_agent_core::instance::{Instance, InstanceState, Observed};
use peat_agent_core::plan::Step;
use peat_agent_core::record::{Record, Time};
use peat_agent_core::spec::Kind;
use peat_agent_core::status::Observation;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// Shared by the manager, the workload's reconciler and the runtime's supervisor.
#[derive(Debug)]
pub(super) struct Workload {
    pub(super) state: Mutex<State>,
    wake: Notify,
}

#[derive(Debug)]
pub(super) struct State {
    /// The record of the latest order.
    pub(super) record: Arc<Record>,
    pub(super) observation: Observation,
    /// The step in progress. It stays here until the next observation.
    pub(super) current_step: Option<CurrentStep>,
    /// The progress of that step's image pull.
    pub(super) progress: Option<String>,
    pub(super) usage: Option<(Usage, Time)>,
    /// The number of its unfinished entry in the action log, which `peat-agent actions` shows.
    pub(super) action: Option<u64>,
    /// Whether the latest order's `CommandRecord` is marked as finished in the state file.
    pub(super) is_command_finished: bool,
    /// The instance in the runtime's latest list. None if the observation has changed since, so that list is outdated.
    listed: Option<Observed>,
}

/// A step, and the order that it is executed for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CurrentStep {
    pub(super) step: Step,
    /// The [`Record::updated_at`] of the order.
    pub(super) ordered_at: Time,
    /// Whether it has ended with a failure.
    pub(super) has_failed: bool,
}

impl Workload {
    pub(super) fn new(record: Arc<Record>, action: Option<u64>) -> Self {
        let state = State {
            record,
            observation: Observation::default(),
            current_step: None,
            progress: None,
            usage: None,
            action,
            is_command_finished: false,
            listed: None,
        };
        Self { state: Mutex::new(state), wake: Notify::new() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(super) fn record(&self) -> Arc<Record> {
        Arc::clone(&self.state().record)
    }

    /// Triggers a reconcile pass.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Waits for [`Self::wake`]. An earlier call is not lost.
    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Waits until a newer order replaces this record.
    pub(super) async fn superseded(&self, record: &Record) {
        while self.record().updated_at == record.updated_at {
            self.woken().await;
        }
    }

    /// Records an observation. Returns whether it differs from the previous one.
    pub(super) fn set_observed(&self, observed: Observed) -> bool {
        let State { observation, listed, .. } = &mut *self.state();
        let before = observation.clone();
        observation.update(observed, now());
        listed.take_if(|_| observation.latest != before.latest);
        observation.latest != before.latest || observation.outage != before.outage
    }

    pub(super) fn is_running(&self) -> bool {
        let state = self.state();
        match &state.observation.latest {
            // Maintenance does not stop Peat itself, so nobody waits for that.
            _ if state.record.intent.spec.kind() == Kind::System => false,
            Observed::Present(instance) => {
                !matches!(instance.state, InstanceState::Exited { .. } | InstanceState::Removing)
            }
            Observed::Absent | Observed::Unknown { .. } => false,
        }
    }

    /// Wakes the reconciler if the instance has changed since the previous list.
    pub(super) fn set_listed(&self, mut instance: Option<Instance>) {
        if let Some(instance) = &mut instance {
            instance.record = None;
        }
        let listed = Some(instance.map_or(Observed::Absent, Observed::Present));
        if std::mem::replace(&mut self.state().listed, listed.clone()) != listed {
            self.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use peat_agent_core::id::WorkloadId;
    use peat_agent_core::record::{Desired, Intent};
    use peat_agent_core::spec::Spec;

    #[test]
    fn a_list_reveals_an_instance_that_came_and_went_since_the_last_one() {
        let (revision, spec) = ("r1".to_owned(), Spec::Container(Default::default()));
        let intent = Intent { desired: Desired::Running, revision, generation: 1, spec };
        let workload = Workload::new(Arc::new(Record::new(WorkloadId::parse("web").unwrap(), intent, now())), None);
        let is_woken_by_list = || {
            workload.set_listed(None);
            workload.woken().now_or_never().is_some()
        };
        assert_eq!([is_woken_by_list(), is_woken_by_list()], [true, false]);
        let (revision, hash, drift, started_at, health_check_period, details, record) = Default::default();
        let instance = Instance {
            revision,
            hash,
            state: InstanceState::Running,
            drift,
            started_at,
            health_check_period,
            details,
            record,
        };
        workload.set_observed(Observed::Present(instance));
        assert!(is_woken_by_list());
    }
}

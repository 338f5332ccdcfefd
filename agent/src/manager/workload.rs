//! The in-memory state of one workload: its record, its latest observation, and the step in progress.

use super::lock;
use crate::clock::now;
use crate::runtime::Usage;
use peat_agent_core::instance::{Instance, InstanceState, Observed};
use peat_agent_core::plan::Step;
use peat_agent_core::record::{Record, Time};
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
    /// The instance in the runtime's latest list. Used only to detect changes.
    listed: Option<Instance>,
}

/// A step, and the order that it is executed for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CurrentStep {
    pub(super) step: Step,
    /// The [`Record::updated_at`] of the order.
    pub(super) ordered_at: Time,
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
        let observation = &mut self.state().observation;
        let before = observation.clone();
        observation.update(observed, now());
        observation.latest != before.latest || observation.outage != before.outage
    }

    pub(super) fn is_running(&self) -> bool {
        match &self.state().observation.latest {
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
        let mut state = self.state();
        if state.listed != instance {
            state.listed = instance;
            drop(state);
            self.wake();
        }
    }
}

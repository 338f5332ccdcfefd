//! What the agent knows about one workload: the latest order, and what its runtime reported last.

use super::clock::now;
use super::lock;
use crate::runtime::Usage;
use peat_agent_core::instance::{Instance, InstanceState, Observed};
use peat_agent_core::plan::Step;
use peat_agent_core::record::{Record, Time};
use peat_agent_core::status::Observation;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// A workload with a task that keeps it as ordered.
#[derive(Debug)]
pub(super) struct Workload {
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Debug)]
pub(super) struct State {
    /// The latest stored order.
    pub(super) record: Arc<Record>,
    pub(super) observation: Observation,
    /// The step that the task is making, or has made since the observation.
    pub(super) activity: Option<Activity>,
    /// How far that step is with pulling images.
    pub(super) progress: Option<String>,
    pub(super) usage: Option<(Usage, Time)>,
    /// The number of the action that is not finished.
    pub(super) action: Option<u64>,
    /// Whether the latest order has succeeded or failed, and its command has that result.
    pub(super) has_result: bool,
    /// What the latest list of the runtime had. It may have fewer details than an observation.
    listed: Option<Instance>,
}

/// A step for an order.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Activity {
    pub(super) step: Step,
    /// Identifies the order.
    pub(super) ordered_at: Time,
}

impl Workload {
    pub(super) fn new(record: Arc<Record>, action: Option<u64>) -> Self {
        let state = State {
            record,
            observation: Observation::default(),
            activity: None,
            progress: None,
            usage: None,
            action,
            has_result: false,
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

    /// Lets the task look at the order and the runtime again.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Returns after a call of [`Self::wake`], also if it was made before.
    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Returns when a newer order than this one is stored.
    pub(super) async fn replaced(&self, record: &Record) {
        while self.record().updated_at == record.updated_at {
            self.woken().await;
        }
    }

    /// Takes the result of another look at the runtime. Returns whether it is news.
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

    /// Wakes the task if the runtime lists the workload in another way than the last time.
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

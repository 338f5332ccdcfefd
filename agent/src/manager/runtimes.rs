//! A runtime as the manager uses it: with its health, and with permits that limit concurrent calls.

use super::lock;
use crate::runtime::Runtime;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::Observed;
use peat_agent_core::plan::Step;
use peat_agent_core::record::Record;
use peat_agent_core::spec::Kind;
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, Semaphore};

/// The most workloads that are observed at a time.
const MAX_OBSERVATIONS: usize = 8;

#[derive(Debug)]
pub(super) struct RuntimeHandle {
    pub(super) kind: Kind,
    pub(super) driver: Arc<dyn Runtime>,
    pub(super) health: Mutex<Result<(), Failure>>,
    /// Asks the supervisor to list all instances now, because something may have changed without an event.
    pub(super) relist: Notify,
    observe_permits: Semaphore,
    start_permits: Semaphore,
    /// Separate from `start_permits`, because a stop can take long but uses few resources.
    stop_permits: Semaphore,
}

impl RuntimeHandle {
    pub(super) fn new(kind: Kind, driver: Arc<dyn Runtime>) -> Arc<Self> {
        // A step of compose or libvirt runs a process that keeps a processor busy, but most of a trial is waiting.
        let steps = match kind {
            Kind::Container => 8,
            Kind::Compose => 4,
            Kind::Vm => 2,
            Kind::System => 1,
        };
        Arc::new(Self {
            kind,
            driver,
            health: Mutex::new(Err(Failure::new(Cause::Unreachable, "it was not asked yet"))),
            relist: Notify::new(),
            observe_permits: Semaphore::new(MAX_OBSERVATIONS),
            start_permits: Semaphore::new(steps),
            stop_permits: Semaphore::new(steps),
        })
    }

    pub(super) fn health(&self) -> Result<(), Failure> {
        lock(&self.health).clone()
    }

    /// Returns whether the health has changed.
    pub(super) fn set_health(&self, health: Result<(), Failure>) -> bool {
        std::mem::replace(&mut *lock(&self.health), health.clone()) != health
    }

    pub(super) async fn observe(&self, id: &WorkloadId) -> Observed {
        if let Err(failure) = self.health() {
            return Observed::Unknown { reason: failure.message };
        }
        let _permit = self.observe_permits.acquire().await;
        match self.driver.observe(id).await {
            Ok(instance) => instance.map_or(Observed::Absent, Observed::Present),
            Err(failure) => {
                self.relist.notify_one();
                Observed::Unknown { reason: failure.message }
            }
        }
    }

    /// The permits of which [`Self::execute`] needs one.
    pub(super) const fn permits(&self, step: &Step) -> &Semaphore {
        if matches!(step, Step::Deploy { .. } | Step::Start { .. } | Step::Restore { .. }) {
            &self.start_permits
        } else {
            &self.stop_permits
        }
    }

    pub(super) async fn execute(&self, step: &Step, record: &Record) -> Result<(), Failure> {
        match step {
            Step::Deploy { .. } => self.driver.deploy(record).await,
            Step::Start { .. } | Step::Restore { is_missing: false } => self.driver.start(&record.id).await,
            Step::Restore { is_missing: true } => match record.fallback() {
                Some(fallback) => self.driver.deploy(&fallback).await,
                None => Ok(()),
            },
            Step::Stop => self.driver.stop(&record.id).await,
            Step::Remove => self.driver.remove(&record.id, record.data()).await,
            Step::Wait(_) | Step::Tombstone => Ok(()),
        }
    }
}

//! The task that watches one runtime: it tracks the runtime's health, and wakes the reconcilers of changed workloads.

use super::Manager;
use super::adopt::Adopter;
use super::runtimes::RuntimeHandle;
use crate::clock::{jitter, now};
use futures::StreamExt as _;
use peat_agent_core::failure::Failure;
use peat_agent_core::instance::Observed;
use peat_backoff::{Backoff, scale_between, with_jitter};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

const RECONNECT: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));

/// How often the usage of the workloads is measured.
const USAGE_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Supervisor {
    pub(super) manager: Arc<Manager>,
    pub(super) runtime: Arc<RuntimeHandle>,
    pub(super) resync: Duration,
}

impl Supervisor {
    /// Never returns. For `is_state_lost`, see [`Adopter::is_state_lost`].
    pub(super) async fn run(self, is_state_lost: bool) {
        let watch = async {
            let mut adopter = Adopter { is_state_lost, orphans: [].into() };
            let mut backoff = RECONNECT;
            loop {
                let started = Instant::now();
                if let Err(failure) = self.watch(&mut adopter).await {
                    self.set_down(failure);
                }
                backoff.reset_if_stable(started.elapsed());
                sleep(with_jitter(backoff.next_delay(), jitter())).await;
            }
        };
        tokio::join!(watch, self.measure_usage());
    }

    /// Watches the runtime until it fails or its stream of events ends.
    async fn watch(&self, adopter: &mut Adopter) -> Result<(), Failure> {
        let Self { manager, runtime, resync } = self;
        let kind = self.runtime.kind;
        runtime.driver.ping().await?;
        // Subscribe before listing, so that no change between the two is missed.
        let mut events = runtime.driver.watch().await?;
        self.list(adopter).await?;
        if runtime.set_health(Ok(())) {
            info!(runtime = %kind, "the runtime answers");
            manager.notify_change();
        }
        for workload in manager.workloads() {
            let record = workload.record();
            if record.intent.spec.kind() == kind || record.former_kinds.contains(&kind) {
                workload.wake();
            }
        }
        let mut timer = pin!(sleep(jittered(*resync)));
        loop {
            tokio::select! {
                event = events.next() => match event {
                    Some(id) => {
                        if let Some(workload) = manager.workload(&id) {
                            workload.wake();
                        }
                    }
                    None => return Ok(()),
                },
                () = runtime.relist.notified() => self.list(adopter).await?,
                () = &mut timer => {
                    self.list(adopter).await?;
                    timer.set(sleep(jittered(*resync)));
                }
            }
        }
    }

    /// Lists all instances, and wakes the reconcilers of those that have changed. Unknown instances go to the adopter.
    async fn list(&self, adopter: &mut Adopter) -> Result<(), Failure> {
        let mut instances = self.runtime.driver.list().await?;
        for workload in self.manager.workloads() {
            let record = workload.record();
            if record.intent.spec.kind() == self.runtime.kind {
                workload.set_listed(instances.remove(&record.id));
            } else if record.former_kinds.contains(&self.runtime.kind) {
                instances.remove(&record.id);
            }
        }
        if adopter.is_state_lost || !instances.is_empty() {
            adopter.adopt(&self.manager, &self.runtime, instances).await;
        }
        Ok(())
    }

    fn set_down(&self, failure: Failure) {
        let kind = self.runtime.kind;
        let reason = failure.message.clone();
        if self.runtime.set_health(Err(failure)) {
            warn!(runtime = %kind, reason, "the runtime does not answer; its workloads are left as they are");
            self.manager.notify_change();
        }
        for workload in self.manager.workloads() {
            if workload.record().intent.spec.kind() == kind
                && workload.set_observed(Observed::Unknown { reason: reason.clone() })
            {
                self.manager.notify_change();
            }
        }
    }

    async fn measure_usage(&self) {
        loop {
            if self.runtime.health().is_ok()
                && let Ok(mut usages) = self.runtime.driver.usage().await
            {
                for workload in self.manager.workloads() {
                    let mut state = workload.state();
                    if state.record.intent.spec.kind() == self.runtime.kind {
                        state.usage = usages.remove(&state.record.id).map(|usage| (usage, now()));
                    }
                }
            }
            sleep(USAGE_INTERVAL).await;
        }
    }
}

/// Up to a tenth more or less than `interval`, so that the runtimes are not all listed at the same time.
fn jittered(interval: Duration) -> Duration {
    scale_between(interval, 0.9, 1.1, (jitter() % 1000) as f64 / 1000.0)
}

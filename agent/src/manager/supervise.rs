//! Watches the runtimes: whether they answer, and which of their workloads have changed.

use super::clock::{jitter, now};
use super::runtimes::Supervised;
use super::shared::Shared;
use futures::StreamExt as _;
use peat_agent_core::failure::Failure;
use peat_agent_core::instance::Observed;
use peat_agent_core::spec::Kind;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// Time until a runtime that does not answer is asked again. It doubles each time.
const MIN_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(4);

/// How often the usage of the workloads is measured.
const USAGE_INTERVAL: Duration = Duration::from_secs(30);

impl Shared {
    /// Follows a runtime for ever. `is_lost`: it may have workloads that a lost state file had.
    pub(super) async fn supervise(self: Arc<Self>, kind: Kind, mut is_lost: bool) {
        let Some(runtime) = self.runtimes.get(&kind) else { return };
        let mut delay = MIN_DELAY;
        loop {
            let started = Instant::now();
            if let Err(failure) = self.follow_runtime(kind, runtime, &mut is_lost).await {
                self.set_down(kind, runtime, failure);
            }
            if started.elapsed() > MAX_DELAY {
                delay = MIN_DELAY;
            }
            sleep(delay).await;
            delay = (delay * 2).min(MAX_DELAY);
        }
    }

    /// Wakes the tasks of workloads that change, until the runtime does not answer or its events end.
    async fn follow_runtime(
        self: &Arc<Self>,
        kind: Kind,
        runtime: &Supervised,
        is_lost: &mut bool,
    ) -> Result<(), Failure> {
        runtime.runtime.ping().await?;
        // Before the list, so that no change between the two is missed.
        let mut events = runtime.runtime.watch().await?;
        self.list(kind, runtime, is_lost).await?;
        if runtime.set_health(Ok(())) {
            info!(runtime = %kind, "the runtime answers");
            self.changed();
        }
        for workload in self.all() {
            let record = workload.record();
            if record.intent.spec.kind() == kind || record.former_kinds.contains(&kind) {
                workload.wake();
            }
        }
        let mut timer = pin!(sleep(with_jitter(self.resync)));
        loop {
            tokio::select! {
                event = events.next() => match event {
                    Some(id) => self.workload(&id).iter().for_each(|workload| workload.wake()),
                    None => return Ok(()),
                },
                () = runtime.check.notified() => self.list(kind, runtime, is_lost).await?,
                () = &mut timer => {
                    self.list(kind, runtime, is_lost).await?;
                    timer.set(sleep(with_jitter(self.resync)));
                }
            }
        }
    }

    /// Wakes the tasks of all workloads that the runtime lists differently than the last time.
    async fn list(self: &Arc<Self>, kind: Kind, runtime: &Supervised, is_lost: &mut bool) -> Result<(), Failure> {
        let mut instances = runtime.runtime.list().await?;
        for workload in self.all() {
            let record = workload.record();
            if record.intent.spec.kind() == kind {
                workload.set_listed(instances.remove(&record.id));
            } else if record.former_kinds.contains(&kind) {
                instances.remove(&record.id);
            }
        }
        if *is_lost || !instances.is_empty() {
            self.adopt(kind, runtime, instances, is_lost).await;
        }
        Ok(())
    }

    fn set_down(&self, kind: Kind, runtime: &Supervised, failure: Failure) {
        let reason = failure.message;
        if runtime.set_health(Err(reason.clone())) {
            warn!(runtime = %kind, reason, "the runtime does not answer; its workloads are left as they are");
            self.changed();
        }
        for workload in self.all() {
            if workload.record().intent.spec.kind() == kind
                && workload.set_observed(Observed::Unknown { reason: reason.clone() })
            {
                self.changed();
            }
        }
    }

    /// Measures for ever what the workloads of a runtime use.
    pub(super) async fn measure(self: Arc<Self>, kind: Kind) {
        let Some(runtime) = self.runtimes.get(&kind) else { return };
        loop {
            if runtime.health().is_ok()
                && let Ok(mut usages) = runtime.runtime.usage().await
            {
                for workload in self.all() {
                    let mut state = workload.state();
                    if state.record.intent.spec.kind() == kind {
                        state.usage = usages.remove(&state.record.id).map(|usage| (usage, now()));
                    }
                }
            }
            sleep(USAGE_INTERVAL).await;
        }
    }
}

/// This time, or up to a tenth more or less, so that the runtimes are not asked at the same time.
fn with_jitter(time: Duration) -> Duration {
    time.mul_f64(0.9 + (jitter() % 1000) as f64 / 5000.0)
}

//! Replaces a virtual machine in such a way that the previous revision can run again.

use super::{Vm, changes, files, health};
use crate::runtime::{Runtime as _, last_output};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::InstanceState;
use peat_agent_core::record::{Desired, Record, Time};
use peat_agent_core::spec::{self, Spec};
use peat_agent_core::status::stability::{Condition, History, Rule, Verdict};
use tokio::time::{Instant, sleep};
use tracing::warn;

/// The file in a workload's folder with the label of the previous revision. It exists until the update has ended.
pub(super) const PREVIOUS: &str = "previous.record";

fn spec_of(record: &Record) -> Option<&spec::Vm> {
    if let Spec::Vm(vm) = &record.intent.spec { Some(vm) } else { None }
}

impl Vm {
    /// See [`Runtime::deploy`](crate::runtime::Runtime::deploy).
    pub(super) async fn update(&self, record: &Record) -> Result<(), Failure> {
        let id = &record.id;
        let domains = self.inventory.domains("--state").await?;
        let domain = domains.iter().find(|domain| domain.workload.as_ref() == Some(id));
        let marker = self.folder(id).join(PREVIOUS);
        let interrupted = tokio::fs::read_to_string(&marker).await.ok().and_then(|label| self.open_label(id, &label));
        let was_active = interrupted.is_some() || domain.is_some_and(|domain| domain.statistics.is_active());
        let old = interrupted.or_else(|| self.record(id, &domain?.definition)).filter(|old| old.hash != record.hash);
        let before = old.as_ref().and_then(spec_of);
        let should_run = record.intent.desired == Desired::Running;
        let attempt = async {
            if let Some(((old, before), vm)) = old.as_ref().zip(before).zip(spec_of(record)) {
                changes::check(before, vm, &self.folder(id)).await?;
                files::create_folder(&self.folder(id)).await?;
                // An undo must also work on a full disk.
                if let Err(failure) = files::write(&marker, &self.label(old).await?).await {
                    warn!(workload = %id, %failure, "if this update is interrupted, it has no way back");
                }
            }
            self.install(record, before, &domains).await?;
            // The status judges a first revision.
            if old.is_some() && should_run { self.await_stable(record).await } else { Ok(()) }
        };
        let Err(mut failure) = attempt.await else {
            files::remove(&marker).await?;
            self.config.mesh.deployed(record).await;
            return Ok(());
        };
        if let Some(mut old) = old
            && should_run
            && (was_active || record.is_update)
        {
            old.intent.desired = Desired::Running;
            let now = self.inventory.domains("--state").await?;
            let run = now.iter().find(|it| it.workload.as_ref() == Some(id)).map(|it| &it.statistics.run);
            let was_disturbed = failure.cause == Cause::Crashed || run != domain.map(|it| &it.statistics.run);
            if let Err(other) = self.install(&old, None, &now).await {
                failure.message += &format!("; the previous revision does not run: {other}");
                return Err(failure);
            }
            // Each further attempt would shut down the guest that works.
            failure.is_final = was_disturbed;
            self.config.mesh.keep_files(record, Some(&old.intent)).await;
        }
        files::remove(&marker).await?;
        Err(failure)
    }

    /// Waits until a guest has passed its health check for the stable time, as a container must.
    async fn await_stable(&self, record: &Record) -> Result<(), Failure> {
        let Some(check) = spec_of(record).and_then(|vm| vm.health.as_ref()) else { return Ok(()) };
        let rule = Rule::new(check.stability, self.config.health_check_period);
        let started = Instant::now();
        let mut history = None;
        let mut reason = String::new();
        loop {
            let now = Time(started.elapsed().as_millis().try_into().unwrap_or(u64::MAX));
            // A restart of libvirt says nothing about the guest.
            if let Ok(instance) = self.observe(&record.id).await {
                let is_up = |state: &InstanceState| !matches!(state, InstanceState::Exited { .. });
                let Some(instance) = instance.filter(|instance| is_up(&instance.state)) else {
                    return Err(self.crash(&record.id, "the new guest has ended").await);
                };
                reason = instance.details.get(health::REASON).map_or(reason, |reason| format!(": {reason}"));
                let is_well = instance.state == InstanceState::Running;
                let condition = if is_well { Condition::Well } else { Condition::Starting };
                let observed = History::after(history, condition, Time(0), now);
                history = Some(observed);
                match observed.verdict(&rule, now) {
                    Verdict::Stable => return Ok(()),
                    Verdict::Open => {}
                    Verdict::Missed => {
                        let message = format!("the new guest did not become healthy before its deadline{reason}");
                        return Err(self.crash(&record.id, &message).await);
                    }
                }
            }
            sleep(health::INTERVAL).await;
        }
    }

    async fn crash(&self, id: &WorkloadId, message: &str) -> Failure {
        Failure { output: last_output(|options| self.logs(id, options)).await, ..Failure::new(Cause::Crashed, message) }
    }
}

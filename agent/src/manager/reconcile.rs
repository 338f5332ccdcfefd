//! The reconcile loop of one workload: observe the runtime, plan a step, execute it, record the result.
//!
//! The *record* of a workload has its latest order and the history of attempts. Its *instance* is what a runtime has
//! created for it, such as a container. Each order gives the record a higher `updated_at`. The reconciler copies that
//! value as `ordered_at`, and compares it later to detect a newer order.

use super::actions::RECONCILE;
use super::runtimes::RuntimeHandle;
use super::workload::{CurrentStep, Workload};
use super::{Manager, lock, status};
use crate::clock::{jitter, now};
use crate::store::Tables;
use futures::FutureExt as _;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::Observed;
use peat_agent_core::plan::{Step, is_current, plan, start_time_to_remember};
use peat_agent_core::record::{CommandState, Desired, Record, Refresh, Time};
use peat_agent_core::secrets::without_output;
use peat_agent_core::spec::{Kind, Spec};
use peat_agent_core::status::{has_converged, has_given_up};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{info, warn};

/// Milliseconds until the next pass after a failed observation or a failed write of a tombstone.
const RETRY_DELAY: u64 = 5000;

/// How long a call of the runtime may go on after a newer order has arrived.
const CALL_GRACE: Duration = Duration::from_secs(3);

/// The pause after an interrupted call, in which its requests in flight can finish.
const IN_FLIGHT_GRACE: Duration = Duration::from_secs(1);

/// When the next pass runs.
enum Requeue {
    Now,
    /// When the task is woken, or at this time if that is earlier.
    Later(Option<Time>),
    /// The workload is deleted.
    Never,
}

/// The task that brings one workload to its desired state.
pub(super) struct Reconciler {
    manager: Arc<Manager>,
    workload: Arc<Workload>,
}

impl Reconciler {
    pub(super) fn spawn(manager: &Arc<Manager>, workload: Arc<Workload>) {
        let name = format!("reconcile {}", workload.record().id);
        manager.spawn(name, Self { manager: Arc::clone(manager), workload }.run());
    }

    async fn run(self) {
        while !self.manager.stop.is_cancelled() {
            let until = match self.reconcile().await {
                Requeue::Now => continue,
                Requeue::Later(until) => until,
                Requeue::Never => return,
            };
            let delay = until.map(|time| Duration::from_millis(time.0.saturating_sub(now().0)));
            tokio::select! {
                () = self.workload.woken() => {}
                // The status can change with the time alone, so the tasks that watch it are notified.
                () = sleep(delay.unwrap_or_default()), if delay.is_some() => self.manager.notify_change(),
                () = self.manager.stop.cancelled() => {}
            }
        }
    }

    /// One pass, which executes at most one step.
    async fn reconcile(&self) -> Requeue {
        let record = self.workload.record();
        // If the workload has changed its type, first remove its instance from the former runtime.
        let former_kind = record.former_kinds.first().copied();
        let kind = former_kind.unwrap_or_else(|| record.intent.spec.kind());
        let runtime = match self.manager.runtime(kind, Cause::Unreachable) {
            Ok(runtime) => runtime,
            Err(_) if former_kind.is_some() => return self.clear_former_kind(&record, kind).await,
            Err(disabled) => {
                self.record_observation(Observed::Unknown { reason: disabled.message });
                return Requeue::Later(None);
            }
        };
        let observed = runtime.observe(&record.id).await;
        let previous = self.record_observation(observed.clone());
        if matches!(observed, Observed::Unknown { .. }) {
            return Requeue::Later(Some(now().plus(RETRY_DELAY)));
        }

        // A workload must not run while the machine is drained for maintenance, or while it is evicted for filling the
        // disk. Both change only `target`, a copy of the record. The stored order stays, and applies again afterwards.
        let must_not_run = self.manager.drains(&record) || self.manager.evicts(&record);
        let mut target = Record::clone(&record);
        if former_kind.is_some() {
            target.intent.desired = Desired::Deleted;
        } else if must_not_run {
            target.intent.desired = Desired::Stopped;
        }
        // An instance counts as stable once it has stayed up for some time, and as failed if it is not stable by a
        // deadline. `verdict_at` is the time at which one of the two happens. The runtime sends no event then, so the
        // next pass must run at that time at the latest.
        let verdict_at = self.workload.state().observation.track(&target, now());
        match plan(&target, &observed, now()) {
            Step::Tombstone if former_kind.is_some() => self.clear_former_kind(&record, kind).await,
            Step::Tombstone => self.tombstone(&record, runtime).await,
            // This step waits while the workload must not run. The runtime executes a step with `record`, whose desired
            // state may be running, so it could start the instance.
            Step::Deploy { .. } if must_not_run => Requeue::Later(None),
            Step::Wait(until) => {
                // The agent may have been killed before it could record that the update succeeded.
                if record.is_update && matches!(&observed, Observed::Present(instance) if is_current(&record, instance))
                {
                    self.update(&record, |record| record.is_update = false).await;
                }
                if !must_not_run {
                    self.finish_order();
                }
                Requeue::Later(until.into_iter().chain(verdict_at).min())
            }
            step => {
                let current_step = CurrentStep { step, ordered_at: record.updated_at, has_failed: false };
                if let Some(run) = start_time_to_remember(&record, &observed, &current_step.step) {
                    // Before the agent starts a container that runs to completion, it stores the time of the previous
                    // start. If the agent crashes and then finds a different start time, it knows that the container
                    // has run. The next pass executes the step.
                    self.update(&record, move |record| record.attempts.previous_started_at = Some(run.clone())).await;
                } else if previous.as_ref() == Some(&current_step) {
                    // The step succeeded without any effect. Count that as a failure, or the loop would spin.
                    let failure = Failure::new(Cause::Internal, "the runtime reports success, and nothing has changed");
                    self.record_attempt(&record, &current_step.step, Err(failure)).await;
                } else {
                    self.execute(&record, runtime, current_step).await;
                }
                Requeue::Now
            }
        }
    }

    /// Stores the state that the runtime reports. Returns the step that was executed since the previous observation.
    fn record_observation(&self, observed: Observed) -> Option<CurrentStep> {
        let has_changed = self.workload.set_observed(observed);
        let previous = self.workload.state().current_step.take();
        if has_changed || previous.is_some() {
            self.manager.notify_change();
        }
        previous
    }

    /// Pulls images if the step needs them, and calls the runtime. A semaphore limits the number of concurrent calls.
    async fn execute(&self, record: &Record, runtime: &RuntimeHandle, current_step: CurrentStep) {
        let step = current_step.step.clone();
        self.begin_action(record, current_step);
        let pull_then_acquire = async {
            if matches!(step, Step::Deploy { .. }) {
                runtime.driver.prepare(record, &|text| self.workload.state().progress = Some(text)).await?;
                self.workload.state().progress = None;
            }
            Ok::<_, Failure>(runtime.permits(&step).acquire().await)
        };
        // Up to here the instance is untouched, so a newer order or a shutdown can end the step at once.
        let permit = tokio::select! {
            permit = pull_then_acquire => permit,
            () = self.workload.superseded(record) => return,
            () = self.manager.stop.cancelled() => return,
        };
        // The runtime may wait minutes for a health check after it has started an instance, so a newer order may
        // interrupt the call. That is safe, because the runtimes resume an interrupted call as they do after a crash. A
        // virtual machine without a health check has no such wait, and is not interrupted.
        let may_wait = !matches!(&record.intent.spec, Spec::Vm(vm) if vm.health.is_none());
        let is_interruptible = may_wait && !matches!(step, Step::Stop | Step::Remove);
        let interrupted = self.workload.superseded(record).then(|()| sleep(CALL_GRACE));
        let result = match permit {
            Ok(_permit) => tokio::select! {
                result = runtime.execute(&step, record) => result,
                () = interrupted, if is_interruptible => return sleep(IN_FLIGHT_GRACE).await,
            },
            // If an ordered pull fails, the workload goes on with the images that the machine already has.
            Err(failure) if record.refresh == Some(Refresh::Pull) && failure.cause != Cause::Unreachable => {
                self.end_action(Some(&failure.message));
                return self.update(record, move |record| record.abandon_pull(&failure, now())).await;
            }
            Err(failure) => Err(failure),
        };
        if let Err(Failure { cause: Cause::Unreachable | Cause::Timeout, .. }) = &result {
            // The call may have changed something without an event, so all instances are listed again.
            runtime.relist.notify_one();
        }
        self.record_attempt(record, &step, result).await;
    }

    /// Stores the result of a step, which sets the back-off for the next one.
    async fn record_attempt(&self, record: &Record, step: &Step, result: Result<(), Failure>) {
        if let Err(failure) = result.clone()
            && failure.is_final
        {
            // A *final* failure is one that must not be retried. `update` below shows a change in the workload's status
            // before it stores the change, so a final failure is stored here first. Otherwise a restart of the agent
            // could deploy a revision again that it has already reported as failed.
            let last = move |record: &mut Record| record.attempts.last = Some(failure.clone());
            self.store(record, last).await;
        }
        if let Err(failure) = &result {
            warn!(workload = %record.id, cause = %failure.cause, "{}", without_output(&failure.message));
            self.end_action(Some(&failure.message));
            // On a busy machine, the back-off may be over before the next pass, which then plans the same step. This
            // flag makes that pass repeat the step, and not mistake it for a success without effect.
            if let Some(current_step) = &mut self.workload.state().current_step {
                current_step.has_failed = true;
            }
        }
        let step = step.clone();
        let now = now();
        let jitter = jitter();
        self.update(record, move |record| record.finish(&step, result.clone(), now, jitter)).await;
    }

    /// Records that the runtime of a former type has no instance of the workload any more.
    async fn clear_former_kind(&self, record: &Record, kind: Kind) -> Requeue {
        self.update(record, move |record| _ = record.former_kinds.remove(&kind)).await;
        Requeue::Now
    }

    /// Removes leftover volumes, and replaces the record with a tombstone unless a newer order is stored.
    async fn tombstone(&self, record: &Record, runtime: &RuntimeHandle) -> Requeue {
        if let Err(failure) = runtime.driver.remove_leftovers(record).await {
            self.record_attempt(record, &Step::Remove, Err(failure)).await;
            return Requeue::Later(Some(self.workload.record().attempts.retry_at));
        }
        let id = record.id.clone();
        let ordered_at = record.updated_at;
        let generation = record.intent.generation;
        let write = move |tables: &mut Tables<'_>| write_tombstone(tables, &id, ordered_at, generation);
        let manager = Arc::clone(&self.manager);
        let id = record.id.clone();
        // This runs on the store's thread, so the next order for this id finds no workload and starts a new task.
        let on_commit = move |result: &_| forget_if_deleted(&manager, &id, result);
        match self.manager.store.write(write, on_commit).await {
            Ok(Ok(true)) => {
                self.end_action(None);
                self.manager.notify_change();
                info!(workload = %record.id, "deleted");
                Requeue::Never
            }
            Ok(Ok(false)) => Requeue::Now,
            Ok(Err(_)) | Err(_) => Requeue::Later(Some(now().plus(RETRY_DELAY))),
        }
    }

    /// Changes a record in memory and in the store, unless a newer order has replaced it.
    async fn update(&self, record: &Record, change: impl Fn(&mut Record) + Send + 'static) {
        let ordered_at = record.updated_at;
        {
            let mut state = self.workload.state();
            let mut record = Record::clone(&state.record);
            change(&mut record);
            if record.updated_at != ordered_at || record == *state.record {
                return;
            }
            state.record = Arc::new(record);
        }
        self.manager.notify_change();
        self.store(record, change).await;
    }

    /// Changes a record only in the store, unless a newer order has replaced it.
    async fn store(&self, record: &Record, change: impl Fn(&mut Record) + Send + 'static) {
        let id = record.id.clone();
        let ordered_at = record.updated_at;
        let write = move |tables: &mut Tables<'_>| write_change(tables, &id, ordered_at, &change);
        // The error is ignored, because the agent must keep its workloads running even if it cannot write. A failed
        // write only loses the history of attempts at the next restart.
        let _ = self.manager.store.write(write, |_| {}).await;
    }

    /// Marks the workload's *action* as running. An action is an entry in the history that the RPC `ListActions`
    /// returns. Usually an order has created the action. A step without an order, such as a restart after a crash, gets
    /// a new one.
    fn begin_action(&self, record: &Record, current_step: CurrentStep) {
        let Manager { actions, store, .. } = &*self.manager;
        let mut state = self.workload.state();
        let action = *state.action.get_or_insert_with(|| actions.add(store, &record.id, RECONCILE, now()));
        state.current_step = Some(current_step);
        state.progress = None;
        drop(state);
        actions.begin(store, action, now());
        self.manager.notify_change();
    }

    fn end_action(&self, error: Option<&str>) {
        if let Some(action) = self.workload.state().action.take() {
            self.manager.actions.end(&self.manager.store, action, error, now());
        }
    }

    /// Ends the action and the command of the latest order, once the workload has converged or failed.
    fn finish_order(&self) {
        let status = status::of(&self.manager, &self.workload);
        let (state, error) = if has_converged(&status) {
            (CommandState::Completed, None)
        } else if has_given_up(&status) {
            (CommandState::Failed, Some(status.message))
        } else {
            return;
        };
        self.end_action(error.as_deref());
        if !std::mem::replace(&mut self.workload.state().is_command_finished, true) {
            let id = self.workload.record().id.clone();
            let reason = error.unwrap_or_default();
            self.manager.store.write_later(move |tables| tables.finish_command(&id, state, &reason, now()));
        }
    }
}

/// Changes a stored record, unless a newer order than that of `ordered_at` has replaced it.
fn write_change(
    tables: &mut Tables<'_>,
    id: &WorkloadId,
    ordered_at: Time,
    change: impl Fn(&mut Record),
) -> Result<(), redb::Error> {
    if let Some(mut record) = tables.record(id)?.filter(|record| record.updated_at == ordered_at) {
        change(&mut record);
        tables.put_record(&record)?;
        tables.request_sync();
    }
    Ok(())
}

/// Forgets a workload, but only once the store has its tombstone.
fn forget_if_deleted(manager: &Manager, id: &WorkloadId, result: &Result<bool, redb::Error>) {
    if matches!(result, Ok(true)) {
        lock(&manager.workloads).remove(id);
    }
}

/// Stores the tombstone of a workload. Returns false if a newer order than that of `ordered_at` is stored.
fn write_tombstone(
    tables: &mut Tables<'_>,
    id: &WorkloadId,
    ordered_at: Time,
    generation: u64,
) -> Result<bool, redb::Error> {
    let stored = tables.record(id)?;
    if stored.as_ref().is_some_and(|stored| stored.updated_at != ordered_at) {
        return Ok(false);
    }
    tables.finish_command(id, CommandState::Completed, "", now())?;
    tables.put_tombstone(id, stored.map_or(generation, |stored| stored.intent.generation), now())?;
    tables.request_sync();
    Ok(true)
}

//! The task of each workload: compares the order with what the runtime reports, and makes the next step.

use super::actions::{RECONCILE, order_type};
use super::clock::{jitter, now};
use super::lock;
use super::runtimes::Supervised;
use super::shared::Shared;
use super::status::is_done;
use super::workload::{Activity, Workload};
use crate::runtime::Runtime;
use crate::store::{CommandState, Tables};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::Observed;
use peat_agent_core::plan::{Step, plan, run_to_store};
use peat_agent_core::record::{Desired, Record, Time};
use peat_agent_core::spec::Kind;
use peat_proto::agent::persys::agent::v1::ActualState;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{info, warn};

/// Milliseconds until a runtime is asked again about a workload whose state it could not tell.
const LOOK_AGAIN: u64 = 5000;

/// What the task of a workload does next.
enum Next {
    /// It looks at the order and the runtime again.
    Look,
    /// The same, but only when it is woken or at this time.
    Wait(Option<Time>),
    /// It ends, because the workload is deleted.
    End,
}

impl Shared {
    /// Lets the task of a workload follow a stored record. A new workload gets a task.
    pub(super) fn follow(self: &Arc<Self>, record: Record, is_new_order: bool) {
        let id = record.id.clone();
        let record = Arc::new(record);
        let (workload, is_new) = match lock(&self.workloads).entry(id.clone()) {
            Entry::Occupied(entry) => (Arc::clone(entry.get()), false),
            Entry::Vacant(entry) => {
                let workload = Workload::new(Arc::clone(&record), None);
                // Until the first look, its state is "pending" rather than "unknown".
                workload.set_observed(Observed::Absent);
                (Arc::clone(entry.insert(Arc::new(workload))), true)
            }
        };
        let mut state = workload.state();
        if is_new_order {
            let action = self.actions.add(&self.store, &id, order_type(record.intent.desired), now());
            if let Some(replaced) = state.action.replace(action) {
                self.actions.end(&self.store, replaced, Err("replaced by a newer order".to_owned()), now());
            }
        }
        state.record = record;
        state.has_result = false;
        drop(state);
        if is_new {
            self.start(workload);
        } else {
            workload.wake();
        }
        self.changed();
    }

    /// Starts the task of a workload.
    pub(super) fn start(self: &Arc<Self>, workload: Arc<Workload>) {
        let shared = Arc::clone(self);
        let keep = async move { shared.abort.run_until_cancelled(shared.keep(&workload)).await };
        self.tasks.spawn_on(keep, &self.handle);
    }

    async fn keep(self: &Arc<Self>, workload: &Workload) {
        while !self.stop.is_cancelled() {
            let until = match self.advance(workload).await {
                Next::Look => continue,
                Next::Wait(until) => until,
                Next::End => return,
            };
            let timer = async {
                match until {
                    Some(time) => sleep(Duration::from_millis(time.0.saturating_sub(now().0))).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = workload.woken() => {}
                () = timer => {}
                () = self.stop.cancelled() => {}
            }
        }
    }

    /// Makes at most one step, after a new observation.
    async fn advance(self: &Arc<Self>, workload: &Workload) -> Next {
        let record = workload.record();
        // What the workload was before it got another type goes first.
        let former = record.former_kinds.first().copied();
        let kind = former.unwrap_or_else(|| record.intent.spec.kind());
        let Some(runtime) = self.runtimes.get(&kind) else {
            if former.is_some() {
                return self.end_former(workload, &record, kind).await;
            }
            let reason = format!("{kind} workloads are disabled on this agent");
            self.set_observed(workload, Observed::Unknown { reason });
            return Next::Wait(None);
        };
        let observed = observe(runtime, &record.id).await;
        let last = self.set_observed(workload, observed.clone());
        if matches!(observed, Observed::Unknown { .. }) {
            return Next::Wait(Some(now().plus(LOOK_AGAIN)));
        }

        let is_drained = self.is_drained.load(Ordering::Relaxed) && record.intent.desired == Desired::Running;
        let mut planned = Record::clone(&record);
        if former.is_some() {
            planned.intent.desired = Desired::Deleted;
        } else if is_drained {
            planned.intent.desired = Desired::Stopped;
        }
        match plan(&planned, &observed, now()) {
            Step::Forget => match former {
                Some(kind) => self.end_former(workload, &record, kind).await,
                None => match runtime.runtime.remove_leftovers(&record).await {
                    Ok(()) => self.forget(workload, &record).await,
                    Err(failure) => {
                        self.note(workload, &record, &Step::Remove, Err(failure)).await;
                        Next::Wait(Some(workload.record().attempts.retry_at))
                    }
                },
            },
            Step::Deploy(_) if is_drained => Next::Wait(None),
            Step::Wait(until) => {
                if !is_drained {
                    self.settle(workload);
                }
                Next::Wait(until)
            }
            step => {
                if let Some(run) = run_to_store(&record, &observed, &step) {
                    let store = move |record: &mut Record| record.attempts.run_before_start = Some(run.clone());
                    self.update(workload, &record, store).await;
                    return Next::Look;
                }
                let activity = Activity { step, ordered_at: record.updated_at };
                // It would be repeated at full speed.
                if last.as_ref() == Some(&activity) {
                    let failure = Failure::new(Cause::Internal, "the runtime reports success, and nothing has changed");
                    self.note(workload, &record, &activity.step, Err(failure)).await;
                } else {
                    self.make(workload, &record, runtime, activity).await;
                }
                Next::Look
            }
        }
    }

    /// Takes what the runtime reports. Returns the step that was made before.
    fn set_observed(&self, workload: &Workload, observed: Observed) -> Option<Activity> {
        let is_news = workload.set_observed(observed);
        let last = workload.state().activity.take();
        if is_news || last.is_some() {
            self.changed();
        }
        last
    }

    async fn make(&self, workload: &Workload, record: &Record, runtime: &Supervised, activity: Activity) {
        let step = activity.step.clone();
        self.begin(workload, &record.id, activity);
        let ready = async {
            if matches!(step, Step::Deploy(_)) {
                runtime.runtime.prepare(record, &|text| workload.state().progress = Some(text)).await?;
                workload.state().progress = None;
            }
            let turns = if matches!(step, Step::Deploy(_) | Step::Start(_)) { &runtime.starts } else { &runtime.stops };
            Ok(turns.acquire().await)
        };
        // A newer order ends the wait, but no step that has begun.
        let result = tokio::select! {
            turn = ready => match turn {
                Ok(_turn) => call(&step, &*runtime.runtime, record).await,
                Err(failure) => Err(failure),
            },
            () = workload.replaced(record) => return,
            () = self.stop.cancelled() => return,
        };
        if let Err(Failure { cause: Cause::Unreachable | Cause::Timeout, .. }) = &result {
            runtime.check.notify_one();
        }
        self.note(workload, record, &step, result).await;
    }

    /// Stores the result of a step, which decides when the next one is due.
    async fn note(&self, workload: &Workload, record: &Record, step: &Step, result: Result<(), Failure>) {
        let mut attempts = record.attempts.clone();
        match result {
            Ok(()) => attempts.succeeded(step, now(), jitter()),
            Err(failure) => {
                warn!(workload = %record.id, cause = %failure.cause, "{failure}");
                self.end_action(workload, Err(failure.message.clone()));
                attempts.failed(failure, now(), jitter());
            }
        }
        self.update(workload, record, move |record| record.attempts = attempts.clone()).await;
    }

    /// Notes that nothing is left of the workload at the runtime of a type that it had before.
    async fn end_former(&self, workload: &Workload, record: &Record, kind: Kind) -> Next {
        self.update(workload, record, move |record| _ = record.former_kinds.remove(&kind)).await;
        Next::Look
    }

    /// Deletes the record of a workload that is gone, unless there is a newer order.
    async fn forget(self: &Arc<Self>, workload: &Workload, record: &Record) -> Next {
        let (id, ordered_at, generation) = (record.id.clone(), record.updated_at, record.intent.generation);
        let bury = move |tables: &mut Tables<'_>| -> Result<bool, redb::Error> {
            let stored = tables.record(&id)?;
            if stored.as_ref().is_some_and(|stored| stored.updated_at != ordered_at) {
                return Ok(false);
            }
            tables.finish_command(&id, CommandState::Completed, "", now())?;
            tables.bury(&id, stored.map_or(generation, |stored| stored.intent.generation), now())?;
            tables.sync();
            Ok(true)
        };
        let (shared, id) = (Arc::clone(self), record.id.clone());
        // Before the next order, which needs a task of its own.
        let remove = move |result: &Result<bool, redb::Error>| {
            if matches!(result, Ok(true)) {
                lock(&shared.workloads).remove(&id);
            }
        };
        match self.store.write(bury, remove).await {
            Ok(Ok(true)) => {
                self.end_action(workload, Ok(()));
                self.changed();
                info!(workload = %record.id, "deleted");
                Next::End
            }
            Ok(Ok(false)) => Next::Look,
            Ok(Err(_)) | Err(_) => Next::Wait(Some(now().plus(LOOK_AGAIN))),
        }
    }

    /// Changes the record of an order in memory and in the store, unless a newer order has replaced it.
    async fn update(&self, workload: &Workload, order: &Record, change: impl Fn(&mut Record) + Send + 'static) {
        let (id, ordered_at) = (order.id.clone(), order.updated_at);
        {
            let mut state = workload.state();
            let mut record = Record::clone(&state.record);
            change(&mut record);
            if record.updated_at != ordered_at || record == *state.record {
                return;
            }
            state.record = Arc::new(record);
        }
        self.changed();
        let store = move |tables: &mut Tables<'_>| -> Result<(), redb::Error> {
            if let Some(mut record) = tables.record(&id)?.filter(|record| record.updated_at == ordered_at) {
                change(&mut record);
                tables.put_record(&record)?;
                tables.sync();
            }
            Ok(())
        };
        // Without it the agent only forgets what it has tried.
        let _ = self.store.write(store, |_| {}).await;
    }

    /// Notes that the agent works on a workload, be it for an order or to repair it.
    fn begin(&self, workload: &Workload, id: &WorkloadId, activity: Activity) {
        let mut state = workload.state();
        let action = *state.action.get_or_insert_with(|| self.actions.add(&self.store, id, RECONCILE, now()));
        (state.activity, state.progress) = (Some(activity), None);
        drop(state);
        self.actions.begin(&self.store, action, now());
        self.changed();
    }

    fn end_action(&self, workload: &Workload, result: Result<(), String>) {
        if let Some(action) = workload.state().action.take() {
            self.actions.end(&self.store, action, result, now());
        }
    }

    /// Stores the result of the latest order, once there is one.
    fn settle(&self, workload: &Workload) {
        let status = self.status(workload);
        let (state, result) = if is_done(&status) {
            (CommandState::Completed, Ok(()))
        } else if status.actual_state == ActualState::Failed {
            (CommandState::Failed, Err(status.message.clone()))
        } else {
            return;
        };
        self.end_action(workload, result);
        if !std::mem::replace(&mut workload.state().has_result, true) {
            let id = workload.record().id.clone();
            let reason = if state == CommandState::Failed { status.message } else { String::new() };
            self.store.write_later(move |tables| tables.finish_command(&id, state, &reason, now()));
        }
    }
}

async fn observe(runtime: &Supervised, id: &WorkloadId) -> Observed {
    if let Err(reason) = runtime.health() {
        return Observed::Unknown { reason };
    }
    let _turn = runtime.looks.acquire().await;
    match runtime.runtime.observe(id).await {
        Ok(instance) => instance.map_or(Observed::Absent, Observed::Present),
        Err(failure) => {
            runtime.check.notify_one();
            Observed::Unknown { reason: failure.message }
        }
    }
}

async fn call(step: &Step, runtime: &dyn Runtime, record: &Record) -> Result<(), Failure> {
    match step {
        Step::Deploy(_) => runtime.deploy(record).await,
        Step::Start(_) => runtime.start(&record.id).await,
        Step::Stop => runtime.stop(&record.id).await,
        Step::Remove => runtime.remove(&record.id).await,
        Step::Wait(_) | Step::Forget => Ok(()),
    }
}

//! Accepts orders, and owns the tasks that reconcile the workloads and watch the runtimes.

mod actions;
mod adopt;
mod liveness;
mod order;
mod reconcile;
pub mod reserve;
mod runtimes;
mod status;
mod supervise;
mod workload;

pub use liveness::Stuck;
pub use peat_agent_core::order::{Action, Order, Outcome, Refusal};

use crate::clock::now;
use crate::machine::{Disk, Memory};
use crate::runtime::{LogOptions, LogStream, Runtime};
use crate::store::{Store, StoreError, Tables};
use actions::{Actions, action_type};
use futures::FutureExt as _;
use peat_agent_core::admission::Capacity;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::Observed;
use peat_agent_core::order::Decision;
use peat_agent_core::record::{CommandRecord, Desired, Intent, Record, Refresh, Time};
use peat_agent_core::spec::{Kind, MeshFile, Spec};
use peat_agent_core::status::has_failed;
use peat_proto::agent::persys::agent::v1 as proto;
use reconcile::Reconciler;
use runtimes::RuntimeHandle;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use supervise::Supervisor;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use workload::Workload;

/// How long steps in progress may delay shutdown. The next start repeats an unfinished step.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The runtimes that are enabled.
pub type Runtimes = BTreeMap<Kind, Arc<dyn Runtime>>;

/// The settings of the manager.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// How often all instances are listed, in case a runtime's event was missed.
    pub resync: Duration,
    /// The share of the machine's memory that the limits of all running workloads may add up to.
    pub memory_percent: u64,
    /// See [`Capacity::disk_reserve`].
    pub disk_reserve: u64,
}

impl From<Duration> for Config {
    /// The default limits with this `resync`.
    fn from(resync: Duration) -> Self {
        Self { resync, memory_percent: 80, disk_reserve: 5 << 30 }
    }
}

/// The workloads of one machine.
#[derive(Debug)]
pub struct Manager {
    store: Store,
    capacity: Capacity,
    runtimes: BTreeMap<Kind, Arc<RuntimeHandle>>,
    workloads: Mutex<BTreeMap<WorkloadId, Arc<Workload>>>,
    actions: Actions,
    is_drained: AtomicBool,
    /// The workloads that are stopped for filling the disk, each with the time of its order. A later order starts it.
    evicted: Mutex<BTreeMap<WorkloadId, Time>>,
    changes: watch::Sender<u64>,
    tasks: TaskTracker,
    /// Lets the store's thread spawn tasks.
    handle: Handle,
    /// The name of the first task that panicked.
    dead_task: OnceLock<String>,
    /// Ends tasks before their next step.
    stop: CancellationToken,
    /// Ends tasks in the middle of a step.
    abort: CancellationToken,
}

impl Manager {
    /// Starts to reconcile the workloads of `store`. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// None so far, since [`Store::open`] has read everything.
    pub fn start(mut store: Store, runtimes: Runtimes, config: impl Into<Config>) -> Result<Arc<Self>, StoreError> {
        let Config { resync, memory_percent, disk_reserve } = config.into();
        let state = store.take_loaded();
        let actions = Actions::new(state.actions);
        let ids = state.records.iter().map(|record| record.id.clone()).collect();
        let unfinished = actions.resume(&store, &ids, now());
        let workloads = state.records.into_iter().map(|record| {
            let action = unfinished.get(&record.id).copied();
            (record.id.clone(), Arc::new(Workload::new(Arc::new(record), action)))
        });
        // If the size of the memory is unknown, there is no limit.
        let memory_bytes = Memory::read().map_or(u64::MAX, |memory| memory.total) / 100 * memory_percent;
        let manager = Arc::new(Self {
            capacity: Capacity { memory_bytes, disk_reserve, folder: store.folder().to_owned() },
            store,
            runtimes: runtimes.into_iter().map(|(kind, runtime)| (kind, RuntimeHandle::new(kind, runtime))).collect(),
            workloads: Mutex::new(workloads.collect()),
            actions,
            is_drained: AtomicBool::new(state.is_drained),
            evicted: Mutex::default(),
            changes: watch::channel(0).0,
            tasks: TaskTracker::new(),
            handle: Handle::current(),
            dead_task: OnceLock::new(),
            stop: CancellationToken::new(),
            abort: CancellationToken::new(),
        });
        for workload in manager.workloads() {
            Reconciler::spawn(&manager, workload);
        }
        for (kind, runtime) in &manager.runtimes {
            let supervisor = Supervisor { manager: Arc::clone(&manager), runtime: Arc::clone(runtime), resync };
            let run = supervisor.run(state.lost.contains(kind));
            manager.spawn(format!("supervise {kind}"), manager.stop.clone().run_until_cancelled_owned(run));
        }
        Ok(manager)
    }

    /// Stores an order and the command that carried it in one transaction, and wakes the workload's reconciler.
    ///
    /// # Errors
    /// [`Refusal`]
    pub async fn order(self: &Arc<Self>, order: Order, command: Option<CommandRecord>) -> Result<Outcome, Refusal> {
        if let Some(kind) = order.spec.as_ref().map(Spec::kind).filter(|kind| !self.runtimes.contains_key(kind)) {
            return Err(Refusal::Disabled(kind));
        }
        let status = self.status(&order.id);
        let has_failed = status.as_ref().is_some_and(has_failed);
        let deletes_unknown = order.desired == Desired::Deleted && status.is_none();
        let manager = Arc::clone(self);
        let write = move |tables: &mut Tables<'_>| order::write(tables, order, command, &manager.capacity, has_failed);
        let manager = Arc::clone(self);
        let decision = self
            .store
            .write(write, move |decision| manager.on_order_committed(decision))
            .await?
            .map_err(StoreError::from)??;
        if deletes_unknown {
            // A runtime may have an orphaned instance with this id.
            self.runtimes.values().for_each(|runtime| runtime.relist.notify_one());
        }
        Ok(decision.outcome)
    }

    /// Passes the record of an order to its reconciler, but only once the store has it.
    fn on_order_committed(self: &Arc<Self>, decision: &Result<Result<Decision, Refusal>, redb::Error>) {
        if let Ok(Ok(Decision { outcome, record: Some(record), .. })) = decision {
            self.hand_to_reconciler(record.clone(), *outcome == Outcome::Changed);
        }
    }

    /// Pulls the images of a spec without changing any workload. With a `revision`, it pulls only those that the
    /// machine lacks, and they stay only until another one is fetched.
    ///
    /// # Errors
    /// A pull fails, the disk is short of space, or the runtime is disabled or refuses the spec.
    pub async fn prefetch(&self, id: WorkloadId, revision: String, spec: Spec) -> Result<(), Failure> {
        let runtime = self.runtime(spec.kind(), Cause::InvalidSpec)?;
        if self.is_short_of_space() {
            return Err(Failure::new(Cause::NoSpace, "no room: the disk has less free space than new orders need"));
        }
        let refresh = revision.is_empty().then_some(Refresh::Pull);
        let intent = Intent { desired: Desired::Stopped, revision, generation: 0, spec };
        runtime.driver.prepare(&Record { refresh, ..Record::new(id, intent, now()) }, &drop).await
    }

    /// See [`Runtime::put_file`].
    ///
    /// # Errors
    /// Compose projects are disabled, or the file cannot be written.
    pub async fn put_file(&self, id: &WorkloadId, file: &MeshFile, offset: u64, data: &[u8]) -> Result<u64, Failure> {
        self.runtime(Kind::Compose, Cause::InvalidSpec)?.driver.put_file(id, file, offset, data).await
    }

    /// The status of a workload, from memory.
    pub fn status(&self, id: &WorkloadId) -> Option<proto::WorkloadStatus> {
        self.workload(id).map(|workload| status::of(self, &workload))
    }

    /// The statuses of all workloads, or of those of one type, from memory.
    pub fn statuses(&self, kind: Option<Kind>) -> Vec<proto::WorkloadStatus> {
        let is_wanted = |workload: &Arc<Workload>| kind.is_none_or(|kind| workload.record().intent.spec.kind() == kind);
        self.workloads().into_iter().filter(is_wanted).map(|workload| status::of(self, &workload)).collect()
    }

    /// The record of a workload, from memory.
    pub(crate) fn record(&self, id: &WorkloadId) -> Option<Arc<Record>> {
        self.workload(id).map(|workload| workload.record())
    }

    /// The records of all workloads, from memory.
    pub(crate) fn records(&self) -> Vec<Arc<Record>> {
        self.workloads().iter().map(|workload| workload.record()).collect()
    }

    /// Whether new orders wait for disk space.
    pub(crate) fn is_short_of_space(&self) -> bool {
        Disk::of(self.folder())
            .is_some_and(|Disk { used, total }| self.capacity.check_disk(total - used, total).is_err())
    }

    /// The folder of the state file.
    pub(crate) fn folder(&self) -> &std::path::Path {
        self.store.folder()
    }

    /// The latest actions, the oldest first.
    pub fn actions(&self) -> Vec<proto::AgentAction> {
        self.actions.all()
    }

    /// The health of each enabled runtime.
    pub fn runtimes(&self) -> BTreeMap<Kind, Result<(), Failure>> {
        self.runtimes.iter().map(|(kind, runtime)| (*kind, runtime.health())).collect()
    }

    /// Checks within two seconds that the agent itself is not stuck. Runtimes that are down or slow and a full disk pass
    /// the check, because a restart would not help.
    ///
    /// # Errors
    /// [`Stuck`]
    pub async fn check_liveness(&self) -> Result<(), Stuck> {
        liveness::check(self).await
    }

    /// A number that grows with each change of a status.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Starts or ends maintenance. Returns the number of workloads that still run.
    ///
    /// # Errors
    /// It cannot be stored.
    pub async fn set_drained(self: &Arc<Self>, drained: bool) -> Result<u32, StoreError> {
        let write = move |tables: &mut Tables<'_>| {
            tables.request_sync();
            tables.set_drained(drained)
        };
        let manager = Arc::clone(self);
        self.store.write(write, move |result| manager.on_drain_committed(drained, result)).await??;
        let running = self.workloads().iter().filter(|workload| workload.is_running()).count();
        Ok(running.try_into().unwrap_or(u32::MAX))
    }

    /// Starts or ends maintenance in memory, but only once the store has the change.
    fn on_drain_committed(&self, drained: bool, result: &Result<(), redb::Error>) {
        if result.is_ok() {
            self.is_drained.store(drained, Ordering::Relaxed);
            self.workloads().iter().for_each(|workload| workload.wake());
            self.notify_change();
        }
    }

    /// Whether the machine is in maintenance.
    pub fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::Relaxed)
    }

    /// Whether maintenance keeps a workload from running. Peat itself goes on.
    fn drains(&self, Record { intent, .. }: &Record) -> bool {
        self.is_drained() && intent.desired == Desired::Running && intent.spec.kind() != Kind::System
    }

    /// Whether a workload is kept from running because it fills the disk.
    fn evicts(&self, record: &Record) -> bool {
        record.intent.desired == Desired::Running && lock(&self.evicted).get(&record.id) == Some(&record.updated_at)
    }

    /// The output of a workload, or `None` if there is no such workload.
    ///
    /// # Errors
    /// The runtime has no log or does not answer.
    pub async fn logs(&self, id: &WorkloadId, options: LogOptions) -> Result<Option<LogStream>, Failure> {
        let Some(workload) = self.workload(id) else { return Ok(None) };
        let runtime = self.runtime(workload.record().intent.spec.kind(), Cause::Unreachable)?;
        runtime.driver.logs(id, options).await.map(Some)
    }

    /// Ends all tasks and closes the store. The workloads keep running.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        if timeout(STOP_TIMEOUT, self.tasks.wait()).await.is_err() {
            self.abort.cancel();
            self.tasks.wait().await;
        }
        self.store.close().await;
    }

    /// Runs a task that [`Self::stop`] waits for, or aborts. If it panics, the liveness check fails from then on.
    pub(crate) fn spawn(self: &Arc<Self>, name: String, task: impl Future<Output: Send> + Send + 'static) {
        let manager = Arc::clone(self);
        let task = async move {
            if AssertUnwindSafe(task).catch_unwind().await.is_err() {
                manager.dead_task.get_or_init(|| name);
            }
        };
        self.tasks.spawn_on(self.abort.clone().run_until_cancelled_owned(task), &self.handle);
    }

    /// Hands a committed record to the reconciler of its workload, and starts a reconciler for a new workload.
    fn hand_to_reconciler(self: &Arc<Self>, record: Record, is_new_order: bool) {
        let record = Arc::new(record);
        let (workload, is_new) = match lock(&self.workloads).entry(record.id.clone()) {
            Entry::Occupied(entry) => (Arc::clone(entry.get()), false),
            Entry::Vacant(entry) => {
                let workload = Workload::new(Arc::clone(&record), None);
                // Until the first observation, report it as pending rather than unknown.
                workload.set_observed(Observed::Absent);
                (Arc::clone(entry.insert(Arc::new(workload))), true)
            }
        };
        let mut state = workload.state();
        if is_new_order {
            let action = self.actions.add(&self.store, &record.id, action_type(record.intent.desired), now());
            if let Some(replaced) = state.action.replace(action) {
                self.actions.end(&self.store, replaced, Some("replaced by a newer order"), now());
            }
        }
        state.record = record;
        state.is_command_finished = false;
        drop(state);
        if is_new {
            Reconciler::spawn(self, workload)
        } else {
            workload.wake()
        }
        self.notify_change();
    }

    /// The runtime for a type of workload, or a failure with this cause if it is disabled.
    fn runtime(&self, kind: Kind, cause: Cause) -> Result<&Arc<RuntimeHandle>, Failure> {
        self.runtimes.get(&kind).ok_or_else(|| Failure::new(cause, Refusal::Disabled(kind).to_string()))
    }

    fn workload(&self, id: &WorkloadId) -> Option<Arc<Workload>> {
        lock(&self.workloads).get(id).cloned()
    }

    fn workloads(&self) -> Vec<Arc<Workload>> {
        lock(&self.workloads).values().cloned().collect()
    }

    fn notify_change(&self) {
        self.changes.send_modify(|count| *count += 1);
    }
}

/// Ignores poisoning: the liveness check reports the panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

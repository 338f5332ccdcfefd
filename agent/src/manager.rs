//! Takes orders, and keeps every workload as it was ordered.
//!
//! An order is checked and stored in one transaction. The task of its workload then compares it with what the runtime
//! reports, and makes one step after another. A task for each runtime wakes the tasks of workloads that have changed.

mod actions;
mod admission;
mod adopt;
mod clock;
mod keep;
mod order;
mod runtimes;
mod shared;
mod status;
mod supervise;
mod workload;

use crate::machine::Memory;
use crate::runtime::{LogOptions, LogStream, Runtime};
use crate::store::{CommandRecord, Store, StoreError, Tables};
use actions::Actions;
use admission::Capacity;
use clock::now;
use order::{Decision, decide};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::{Desired, Intent, Record};
use peat_agent_core::spec::{Kind, Spec};
use peat_proto::agent::persys::agent::v1 as proto;
use runtimes::Supervised;
use shared::Shared;
use status::has_failed;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use workload::Workload;

/// Time for steps that have begun when the agent stops. The next start repeats what was not finished.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The runtimes that are enabled.
pub type Runtimes = BTreeMap<Kind, Arc<dyn Runtime>>;

/// What a caller wants for a workload.
#[derive(Debug, Clone)]
pub struct Order {
    /// Which workload.
    pub id: WorkloadId,
    /// Whether it shall run.
    pub desired: Desired,
    /// The caller's name for the spec; not used for a delete.
    pub revision: String,
    /// Orders of the mesh have one. None: newer than every order before.
    pub generation: Option<u64>,
    /// None: the stored spec stays, as for a start, a stop and a delete.
    pub spec: Option<Spec>,
}

/// What became of an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Stored durably.
    Stored,
    /// The same order was stored before.
    Unchanged,
}

/// Why an order was not taken. The stored one still holds.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// A newer order is stored.
    #[error("stale: a newer order for {0} is stored")]
    Stale(WorkloadId),
    /// The revision is stored with another spec.
    #[error("revision reused: {id} already has revision {revision:?} with another spec; choose a new revision_id")]
    RevisionReused {
        /// Which workload.
        id: WorkloadId,
        /// The revision.
        revision: String,
    },
    /// The id of the command belongs to another one.
    #[error("id reused: another command had the id {0:?}; choose a new one")]
    CommandReused(String),
    /// There is no such workload to start or stop.
    #[error("not found: {0}")]
    NotFound(WorkloadId),
    /// The machine has too little memory or disk space. The text says which.
    #[error("{0}")]
    Capacity(String),
    /// The runtime for this type is disabled.
    #[error("{0} workloads are disabled on this agent")]
    Disabled(Kind),
    /// The order could not be stored.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// How the manager works.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// How often the runtimes are asked for all workloads, beside their events.
    pub resync: Duration,
    /// Part of the machine's memory that the limits of all running workloads may add up to.
    pub memory_percent: u64,
    /// Bytes that new workloads must leave free on the state file's disk, but never more than a tenth of it.
    pub disk_reserve: u64,
}

impl From<Duration> for Config {
    /// The default limits with this `resync`.
    fn from(resync: Duration) -> Self {
        Self { resync, memory_percent: 80, disk_reserve: 5 << 30 }
    }
}

/// Keeps the workloads of one machine as they were ordered.
#[derive(Debug)]
pub struct Manager {
    shared: Arc<Shared>,
}

impl Manager {
    /// Starts to keep the workloads of `store`. Must be called within a Tokio runtime. `config`: a [`Config`], or only its
    /// `resync`.
    ///
    /// # Errors
    /// None so far, since [`Store::open`] has read everything.
    pub fn start(mut store: Store, runtimes: Runtimes, config: impl Into<Config>) -> Result<Arc<Self>, StoreError> {
        let config = config.into();
        let state = store.take_loaded();
        let actions = Actions::new(state.actions);
        let ids = state.records.iter().map(|record| record.id.clone()).collect();
        let unfinished = actions.resume(&store, &ids, now());
        let workloads = state.records.into_iter().map(|record| {
            let action = unfinished.get(&record.id).copied();
            (record.id.clone(), Arc::new(Workload::new(Arc::new(record), action)))
        });
        // Without an answer of the kernel there is no limit.
        let memory = Memory::read().map_or(u64::MAX, |memory| memory.total);
        let capacity = Capacity {
            memory_bytes: memory / 100 * config.memory_percent,
            disk_reserve: config.disk_reserve,
            folder: store.folder().to_owned(),
        };
        let shared = Arc::new(Shared {
            store,
            capacity,
            resync: config.resync,
            runtimes: runtimes.into_iter().map(|(kind, runtime)| (kind, Supervised::new(kind, runtime))).collect(),
            workloads: Mutex::new(workloads.collect()),
            actions,
            is_drained: AtomicBool::new(state.is_drained),
            changes: watch::channel(0).0,
            tasks: TaskTracker::new(),
            handle: Handle::current(),
            stop: CancellationToken::new(),
            abort: CancellationToken::new(),
        });
        for workload in shared.all() {
            shared.start(workload);
        }
        for kind in shared.runtimes.keys().copied() {
            let is_lost = state.lost.contains(&kind);
            let (supervise, measure) =
                (Arc::clone(&shared).supervise(kind, is_lost), Arc::clone(&shared).measure(kind));
            let both = async { tokio::join!(supervise, measure) };
            shared.tasks.spawn(shared.stop.clone().run_until_cancelled_owned(both));
        }
        Ok(Arc::new(Self { shared }))
    }

    /// Stores an order, and `command` with it in one transaction, so that both or none take effect.
    ///
    /// # Errors
    /// [`Refusal`]
    pub async fn order(&self, order: Order, command: Option<CommandRecord>) -> Result<Outcome, Refusal> {
        let kind = order.spec.as_ref().map(Spec::kind);
        if let Some(kind) = kind.filter(|kind| !self.shared.runtimes.contains_key(kind)) {
            return Err(Refusal::Disabled(kind));
        }
        let has_failed = self.status(&order.id).as_ref().is_some_and(has_failed);
        let is_unknown_delete = order.desired == Desired::Deleted && self.shared.workload(&order.id).is_none();
        let shared = Arc::clone(&self.shared);
        let decide = move |tables: &mut Tables<'_>| decide(tables, order, command, &shared.capacity, has_failed, now());
        let shared = Arc::clone(&self.shared);
        let follow = move |decision: &Result<Decision, Refusal>| {
            if let Ok(Decision { outcome, record: Some(record) }) = decision {
                shared.follow(record.clone(), *outcome == Outcome::Stored);
            }
        };
        let decision = self.shared.store.write(decide, follow).await??;
        if is_unknown_delete {
            // A runtime may have an instance of which nothing is stored.
            self.shared.runtimes.values().for_each(|runtime| runtime.check.notify_one());
        }
        Ok(decision.outcome)
    }

    /// Pulls the images of a spec, and changes no workload.
    ///
    /// # Errors
    /// A pull fails, or the runtime is disabled or refuses the spec.
    pub async fn prefetch(&self, id: WorkloadId, spec: Spec) -> Result<(), Failure> {
        let Some(runtime) = self.shared.runtimes.get(&spec.kind()) else {
            return Err(Failure::new(Cause::InvalidSpec, Refusal::Disabled(spec.kind()).to_string()));
        };
        let intent = Intent { desired: Desired::Stopped, revision: String::new(), generation: 0, spec };
        runtime.runtime.prepare(&Record::new(id, intent, now()), &drop).await
    }

    /// The state of a workload, from memory.
    pub fn status(&self, id: &WorkloadId) -> Option<proto::WorkloadStatus> {
        self.shared.workload(id).map(|workload| self.shared.status(&workload))
    }

    /// The states of all workloads of a type, or of all, from memory.
    pub fn statuses(&self, kind: Option<Kind>) -> Vec<proto::WorkloadStatus> {
        let workloads = self.shared.all().into_iter();
        let is_wanted = |workload: &Arc<Workload>| kind.is_none_or(|kind| workload.record().intent.spec.kind() == kind);
        workloads.filter(is_wanted).map(|workload| self.shared.status(&workload)).collect()
    }

    /// The latest actions, the oldest first.
    pub fn actions(&self) -> Vec<proto::AgentAction> {
        self.shared.actions.all()
    }

    /// The enabled runtimes, each with the reason why it does not answer.
    pub fn runtimes(&self) -> BTreeMap<Kind, Result<(), String>> {
        self.shared.runtimes.iter().map(|(kind, runtime)| (*kind, runtime.health())).collect()
    }

    /// A number that grows with each change of a status.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.shared.changes.subscribe()
    }

    /// Starts or ends maintenance. Returns the number of workloads that still run.
    ///
    /// # Errors
    /// It cannot be stored.
    pub async fn set_drained(&self, drained: bool) -> Result<u32, StoreError> {
        let set = move |tables: &mut Tables<'_>| {
            tables.sync();
            tables.set_drained(drained)
        };
        let shared = Arc::clone(&self.shared);
        let follow = move |result: &Result<(), redb::Error>| {
            if result.is_ok() {
                shared.is_drained.store(drained, Ordering::Relaxed);
                shared.all().iter().for_each(|workload| workload.wake());
                shared.changed();
            }
        };
        self.shared.store.write(set, follow).await??;
        let running = self.shared.all().iter().filter(|workload| workload.is_running()).count();
        Ok(running.try_into().unwrap_or(u32::MAX))
    }

    /// Whether the machine is in maintenance.
    pub fn is_drained(&self) -> bool {
        self.shared.is_drained.load(Ordering::Relaxed)
    }

    /// The output of a workload. None: there is no such workload.
    ///
    /// # Errors
    /// The runtime has no log or does not answer.
    pub async fn logs(&self, id: &WorkloadId, options: LogOptions) -> Result<Option<LogStream>, Failure> {
        let Some(workload) = self.shared.workload(id) else { return Ok(None) };
        let kind = workload.record().intent.spec.kind();
        let Some(runtime) = self.shared.runtimes.get(&kind) else {
            return Err(Failure::new(Cause::Unreachable, Refusal::Disabled(kind).to_string()));
        };
        runtime.runtime.logs(id, options).await.map(Some)
    }

    /// Ends all tasks and closes the store. The workloads go on running.
    pub async fn stop(&self) {
        let shared = &self.shared;
        shared.stop.cancel();
        shared.tasks.close();
        if timeout(STOP_TIMEOUT, shared.tasks.wait()).await.is_err() {
            shared.abort.cancel();
            shared.tasks.wait().await;
        }
        shared.store.close().await;
    }
}

/// A thread that panicked leaves the data as valid as any other.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

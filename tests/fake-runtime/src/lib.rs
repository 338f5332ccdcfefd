//! A runtime in memory. It outlives the managers that use it, and fails as a test demands.
#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    clippy::new_without_default,
    missing_docs,
    reason = "a test harness"
)]

use futures::StreamExt as _;
use futures::stream::BoxStream;
use peat_agent::runtime::{LogOptions, LogStream, OnProgress, Runtime, Usage};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::instance::{Instance, InstanceState};
use peat_agent_core::record::{Data, Desired, Record};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};
use tokio::sync::{broadcast, watch};
use tokio_stream::wrappers::BroadcastStream;

/// How the daemon behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Up,
    /// Nobody listens.
    Down,
    /// It accepts calls and never answers: each ends at its deadline.
    Hangs,
}

/// Deadline of a call to a daemon that hangs.
const DEADLINE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone)]
pub struct Made {
    pub record: Record,
    pub state: InstanceState,
    /// Changes with each instance.
    pub number: usize,
    started_at: i64,
}

/// What the daemon has, and what happened.
#[derive(Debug, Default)]
pub struct World {
    pub instances: BTreeMap<WorkloadId, Made>,
    /// Steps with an effect, such as `deploy web r1`.
    pub steps: Vec<String>,
    /// Images that cannot be pulled, with the cause.
    pub missing: BTreeMap<String, Cause>,
    /// Whether instances are gone as soon as they are made.
    pub is_forgetful: bool,
}

#[derive(Debug)]
struct Daemon {
    world: Mutex<World>,
    mode: watch::Sender<Mode>,
    /// Pulls wait as long as this is set.
    has_stalled_pulls: watch::Sender<bool>,
    events: broadcast::Sender<WorkloadId>,
    calls: AtomicUsize,
}

#[derive(Debug, Clone)]
pub struct Fake(Arc<Daemon>);

impl Fake {
    pub fn new() -> Self {
        let daemon = Daemon {
            world: Mutex::default(),
            mode: watch::channel(Mode::Up).0,
            has_stalled_pulls: watch::channel(false).0,
            events: broadcast::channel(4096).0,
            calls: AtomicUsize::new(0),
        };
        Self(Arc::new(daemon))
    }

    pub fn world(&self) -> MutexGuard<'_, World> {
        self.0.world.lock().unwrap()
    }

    pub fn set_mode(&self, mode: Mode) {
        self.0.mode.send_replace(mode);
    }

    pub fn stall_pulls(&self, has_stalled_pulls: bool) {
        self.0.has_stalled_pulls.send_replace(has_stalled_pulls);
    }

    /// The number of calls so far.
    pub fn calls(&self) -> usize {
        self.0.calls.load(Ordering::SeqCst)
    }

    /// What somebody else does to an instance.
    pub fn change(&self, id: &WorkloadId, change: impl FnOnce(&mut World)) {
        change(&mut self.world());
        let _ = self.0.events.send(id.clone());
    }

    /// Takes a call and makes its change, unless the daemon is away.
    async fn call<T>(&self, change: impl FnOnce(&mut World) -> T) -> Result<T, Failure> {
        self.0.calls.fetch_add(1, Ordering::SeqCst);
        // Others run before and after the change.
        tokio::task::yield_now().await;
        let mode = *self.0.mode.borrow();
        match mode {
            Mode::Up => {}
            Mode::Down => return Err(Failure::new(Cause::Unreachable, "connection refused")),
            Mode::Hangs => {
                tokio::time::sleep(DEADLINE).await;
                return Err(Failure::new(Cause::Timeout, "no answer"));
            }
        }
        let result = change(&mut self.world());
        tokio::task::yield_now().await;
        Ok(result)
    }

    async fn step(&self, id: &WorkloadId, change: impl FnOnce(&mut World)) -> Result<(), Failure> {
        self.call(change).await?;
        let _ = self.0.events.send(id.clone());
        Ok(())
    }
}

fn seconds() -> i64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs().cast_signed()
}

fn image(record: &Record) -> String {
    match &record.intent.spec {
        peat_agent_core::spec::Spec::Container(container) => container.image.clone(),
        _ => String::new(),
    }
}

fn instance(made: &Made) -> Instance {
    // As a runtime keeps it: whether it was stopped on purpose, but nothing of later orders.
    Instance {
        revision: made.record.intent.revision.clone(),
        hash: Some(made.record.hash.clone()),
        state: made.state.clone(),
        drift: String::new(),
        health_check_period: Default::default(),
        started_at: made.started_at,
        details: [("container.id".to_owned(), made.number.to_string())].into(),
        record: Some(Box::new(made.record.clone())),
    }
}

impl World {
    fn start(&mut self, id: &WorkloadId) {
        let Some(made) = self.instances.get_mut(id) else { return };
        made.record.intent.desired = Desired::Running;
        if made.state != InstanceState::Running {
            made.state = InstanceState::Running;
            made.started_at = seconds();
            self.steps.push(format!("start {id}"));
        }
    }

    pub fn exit(&mut self, id: &WorkloadId, code: i64) {
        let made = self.instances.get_mut(id).unwrap();
        made.state = InstanceState::Exited { code, reason: String::new(), restarts: 0 };
    }
}

#[async_trait::async_trait]
impl Runtime for Fake {
    async fn ping(&self) -> Result<(), Failure> {
        self.call(|_| ()).await
    }

    async fn list(&self) -> Result<BTreeMap<WorkloadId, Instance>, Failure> {
        self.call(|world| world.instances.iter().map(|(id, made)| (id.clone(), instance(made))).collect()).await
    }

    async fn observe(&self, id: &WorkloadId) -> Result<Option<Instance>, Failure> {
        self.call(|world| world.instances.get(id).map(instance)).await
    }

    async fn prepare(&self, record: &Record, progress: OnProgress<'_>) -> Result<(), Failure> {
        progress(format!("pulling {}", image(record)));
        let mut stalled = self.0.has_stalled_pulls.subscribe();
        let _ = stalled.wait_for(|is_stalled| !is_stalled).await;
        match self.call(|world| world.missing.get(&image(record)).copied()).await? {
            Some(cause) => Err(Failure::new(cause, "the image cannot be pulled")),
            None => Ok(()),
        }
    }

    async fn deploy(&self, record: &Record) -> Result<(), Failure> {
        self.step(&record.id, |world| {
            let number = world.steps.len();
            let is_current = |made: &Made| made.record.hash == record.hash;
            if !world.instances.get(&record.id).is_some_and(is_current) {
                world.steps.push(format!("deploy {} {}", record.id, record.intent.revision));
                let state = InstanceState::Exited { code: 0, reason: String::new(), restarts: 0 };
                let made = Made { record: record.clone(), state, number, started_at: 0 };
                world.instances.insert(record.id.clone(), made);
            }
            if record.intent.desired == Desired::Running {
                world.start(&record.id);
            }
            if world.is_forgetful {
                world.instances.clear();
            }
        })
        .await
    }

    async fn start(&self, id: &WorkloadId) -> Result<(), Failure> {
        self.step(id, |world| world.start(id)).await
    }

    async fn stop(&self, id: &WorkloadId) -> Result<(), Failure> {
        self.step(id, |world| {
            world.steps.push(format!("stop {id}"));
            if let Some(made) = world.instances.get_mut(id) {
                made.record.intent.desired = Desired::Stopped;
                made.state = InstanceState::Exited { code: 137, reason: String::new(), restarts: 0 };
            }
        })
        .await
    }

    async fn remove(&self, id: &WorkloadId, _data: Data) -> Result<(), Failure> {
        self.step(id, |world| {
            world.steps.push(format!("remove {id}"));
            world.instances.remove(id);
        })
        .await
    }

    async fn watch(&self) -> Result<BoxStream<'static, WorkloadId>, Failure> {
        self.call(|_| ()).await?;
        let events = BroadcastStream::new(self.0.events.subscribe()).filter_map(|event| std::future::ready(event.ok()));
        let mut mode = self.0.mode.subscribe();
        // A daemon that hangs keeps its connections.
        let end = async move { _ = mode.wait_for(|mode| *mode == Mode::Down).await };
        Ok(events.take_until(end).boxed())
    }

    async fn logs(&self, _id: &WorkloadId, _options: LogOptions) -> Result<LogStream, Failure> {
        Err(Failure::new(Cause::Internal, "there are no logs"))
    }

    async fn usage(&self) -> Result<BTreeMap<WorkloadId, Usage>, Failure> {
        self.call(|world| world.instances.keys().map(|id| (id.clone(), Usage::default())).collect()).await
    }
}

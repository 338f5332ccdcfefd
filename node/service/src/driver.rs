//! The driver: the thread that runs the engine and applies its outputs.
//!
//! The *engine* holds the logic of documents and sync, and does no I/O. Its outputs are *rows* (the stored form of
//! documents), *frames* (messages to connected peers, its *neighbours*) and answers to callers. It keeps its own
//! records, such as its index of keys, in a part of the store called the *ledger*.
//!
//! [`Driver::apply`] owns the order of effects: **persist, then send, then answer**. Many waiting messages are handled
//! before the next commit (group commit), so one `fdatasync` serves many callers. The thread waits for messages and for
//! the disk, never for a peer.
//!
//! # One turn
//! 1. [`Driver::receive`] waits for a message or a deadline.
//! 2. [`inbox`] chooses the messages of the turn: calls of applications first, then frames and events of peers.
//! 3. [`Driver::run_turn`] passes them to the engine, which collects rows, frames and answers in [`Outputs`].
//! 4. [`Driver::apply`] commits the rows through [`storage`], sends the frames, and answers the callers.
//!
//! # The path of a sync
//! 1. After the commit, [`Network::execute`] queues each frame for its connection (`node/transport/src/lib.rs`).
//! 2. The connection's task (`node/transport/src/session.rs`) writes the frame to a QUIC stream, and reports
//!    [`Input::Sent`], so that the engine makes further frames (`node/transport/src/streams.rs`).
//! 3. On the peer, `streams.rs` reads the frame and queues it for the peer's driver as [`Message::Frame`].
//! 4. That driver runs a turn, so it too commits the documents before it acknowledges or forwards them.

mod health;
mod inbox;
mod kernel_clock;
mod metrics;
mod notices;
mod partitions;
mod storage;
mod uptime;

pub use health::{CommitState, DriverHealth};
pub use metrics::DriverMetrics;

use crate::budget::{Budget, Level};
use crate::changes::{ReadView, RecentChanges};
use crate::indexes::Indexes;
use crate::quota::{QuotaLimits, Quotas};
use arc_swap::ArcSwapOption;
use inbox::{Inbox, MAX_BATCH, Turn};
use kernel_clock::KernelClock;
use peat_node_core::docs::row;
use peat_node_core::event::{CloseReason, Condition, Edit, Reply, RequestError};
use peat_node_core::ids::{Key, RequestId, is_reserved};
use peat_node_core::{Config, DISCARD_RECORD, Input, MeshEngine, NetworkAction, Now, Outputs, ReadError};
use peat_node_messages::{Message, Network, NodeView, Request, changes_view};
use peat_node_telemetry::traces::SpanTimer;
use peat_store::{Seq, Store, StoreError};
use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use storage::Storage;
pub(crate) use storage::StoreLedger;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{info, warn};
use uptime::Uptime;

/// Capacity of the driver's queue. When it is full, callers and connections wait, and so do their peers: nothing is
/// lost.
pub const QUEUE_CAPACITY: usize = 1024;

/// The maximum number of quarantined documents in a `NodeView`. A document is *quarantined* if this node knows of a
/// version that it could not store.
const MAX_LISTED_QUARANTINED: usize = 100;

/// Longest wait for messages while the engine has a deadline. The timer of the wait stops while the machine is
/// suspended, but the engine's clock runs on. This limit bounds how late the driver notices a deadline after a resume.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Greatest age of the published *view* while messages keep coming. The view is a snapshot of the node's state for
/// readers that must not wait for the driver. An idle driver publishes at once.
const MAX_VIEW_AGE: Duration = Duration::from_millis(100);

/// The parts of a driver.
pub struct Setup<N> {
    /// The engine's configuration.
    pub config: Config,
    /// How much applications may store.
    pub quotas: QuotaLimits,
    /// The disk budget.
    pub budget: Arc<Budget>,
    /// The store.
    pub store: Arc<dyn Store>,
    /// Its indexes.
    pub indexes: Arc<Indexes>,
    /// Connections to peers.
    pub network: N,
    /// The queue; its senders are with the transport and the node's handle.
    pub messages: mpsc::Receiver<Message>,
    /// Where the driver publishes its view of the node.
    pub view: Arc<ArcSwapOption<NodeView>>,
    /// Metrics.
    pub metrics: Arc<DriverMetrics>,
}

impl<N> std::fmt::Debug for Setup<N> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Setup").field("config", &self.config).finish_non_exhaustive()
    }
}

/// A running driver.
#[derive(Debug)]
pub struct Running {
    /// The highest committed sequence number.
    pub committed: watch::Receiver<Seq>,
    /// The latest changes up to that number.
    pub recent: Arc<RecentChanges>,
    /// Which of the stored documents applications see. The permissions of a site can hide some.
    pub read_view: watch::Receiver<Arc<ReadView>>,
    /// Resolves when the thread has ended, also by a panic.
    pub ended: oneshot::Receiver<()>,
}

/// Why the driver could not start.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The rows could not be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The ledger could not be read.
    #[error(transparent)]
    Ledger(#[from] peat_node_core::ReadError),
    /// The system refused the thread or its timer.
    #[error("start the driver's thread")]
    Thread(#[from] io::Error),
}

/// Starts the driver's thread, and returns once the engine has loaded its ledger.
///
/// # Errors
/// [`DriverError`]; then no thread is left.
pub async fn start<N: Network>(setup: Setup<N>) -> Result<Running, DriverError> {
    let (ready, started) = oneshot::channel();
    let (end, ended) = oneshot::channel::<()>();
    std::thread::Builder::new().name("driver".to_owned()).spawn(move || {
        // This sender is dropped after the driver, even in a panic, and that resolves `Running::ended`.
        let _end = end;
        match Driver::load(setup) {
            Ok(driver) => {
                let changes = (
                    driver.storage.committed.subscribe(),
                    Arc::clone(&driver.storage.recent),
                    driver.read_view.subscribe(),
                );
                if ready.send(Ok(changes)).is_ok() {
                    driver.run();
                }
            }
            Err(error) => drop(ready.send(Err(error))),
        }
    })?;
    let (committed, recent, read_view) = started.await.map_err(|_| io::Error::other("the thread exited at once"))??;
    Ok(Running { committed, recent, read_view, ended })
}

/// The counters on which a `ReadView` depends. A `ReadView` says which of the stored documents applications see, so the
/// driver publishes a new one when a counter changes.
#[derive(PartialEq, Eq)]
struct ReadViewSource {
    visibility_changes: u64,
    quarantine_changes: u64,
    lost_documents: usize,
}

struct Driver<N> {
    engine: MeshEngine,
    storage: Storage,
    network: N,
    quotas: Quotas,
    budget: Arc<Budget>,
    queue: mpsc::Receiver<Message>,
    inbox: Inbox,
    /// Callers that wait for an answer.
    callers: HashMap<RequestId, oneshot::Sender<Result<Reply, RequestError>>>,
    next_request: u64,
    view: Arc<ArcSwapOption<NodeView>>,
    read_view: watch::Sender<Arc<ReadView>>,
    /// The state from which `read_view` was last published.
    read_view_source: Option<ReadViewSource>,
    view_published: Instant,
    is_view_stale: bool,
    has_warned_of_earlier_release: bool,
    uptime: Uptime,
    kernel_clock: RefCell<KernelClock>,
    /// Lets this synchronous thread wait for the asynchronous queue with a timeout.
    runtime: tokio::runtime::Runtime,
    metrics: Arc<DriverMetrics>,
}

impl<N: Network> Driver<N> {
    fn load(setup: Setup<N>) -> Result<Self, DriverError> {
        let Setup { mut config, quotas, budget, store, indexes, network, messages: queue, view, metrics } = setup;
        let storage = Storage::new(store, indexes, Arc::clone(&metrics))?;
        let loading = Uptime::start();
        storage.load()?;
        if let Some(clock) = &mut config.clock_checkpoint {
            // The checkpoint carries the node's time over from the previous process. The engine takes it as the time of
            // its own start, so the driver adds the time that loading the store has taken.
            clock.advance(loading.elapsed());
        }
        let now = Instant::now();
        let mut quotas = Quotas::new(quotas, MAX_BATCH, now, Arc::clone(metrics.quotas()));
        quotas.update(storage.store.usage(), now);
        let mut driver = Self {
            engine: MeshEngine::new(config, Rc::new(StoreLedger(Arc::clone(&storage.store)))),
            storage,
            network,
            quotas,
            budget,
            queue,
            inbox: Inbox::default(),
            callers: HashMap::new(),
            next_request: 0,
            view,
            read_view: watch::Sender::default(),
            read_view_source: None,
            view_published: now,
            is_view_stale: true,
            has_warned_of_earlier_release: false,
            uptime: Uptime::start(),
            kernel_clock: RefCell::new(KernelClock::new()),
            runtime: tokio::runtime::Builder::new_current_thread().enable_time().build()?,
            metrics,
        };
        let now = driver.now();
        driver.storage.restore(&mut driver.engine, now)?;
        driver.publish_read_view();
        driver.publish_view();
        info!(rows = driver.engine.stats().rows, "the store is open");
        Ok(driver)
    }

    fn run(mut self) {
        while self.receive() {
            self.metrics.health().begin_turn();
            // Before a peer drops its own copies of documents, it asks this node to confirm them. The engine answers
            // from memory, and would not notice a damaged disk. So the driver defers such a frame while another thread
            // checks the store for damage. After the check, the frame returns to the inbox here.
            for frame in self.storage.verified_frames() {
                self.inbox.push(Message::Event(frame));
            }
            let must_stop = self.run_turn();
            if must_stop {
                return self.storage.store.close();
            }
            self.storage.probe_if_due(&mut self.engine);
            self.count_partitions();
            self.metrics.health().end_turn(self.callers.len());
        }
    }

    /// Waits for messages, but only until the engine has a deadline, the view must be published, or the store needs
    /// attention. Returns false once all senders are gone.
    fn receive(&mut self) -> bool {
        if !self.inbox.is_empty() {
            return true;
        }
        let next_deadline = self.next_deadline();
        // Each turn visits every peer, so a node with many peers gathers their messages until `earliest`.
        let earliest = Instant::now() + inbox::gathering_time(self.peer_count());
        let mut until = next_deadline.map(|deadline| deadline.max(earliest));
        loop {
            let received = self.runtime.block_on(async {
                let receive = self.queue.recv();
                match until {
                    Some(until) => tokio::time::timeout_at(until.into(), receive).await.ok(),
                    None => Some(receive.await),
                }
            });
            match received {
                Some(Some(message)) => self.inbox.push(message),
                // All senders are gone. The messages that have arrived still get a turn.
                Some(None) => return !self.inbox.is_empty(),
                // The wait has timed out.
                None => return true,
            }
            if Instant::now() >= earliest || !self.inbox.may_wait() {
                return true;
            }
            until = Some(earliest);
        }
    }

    /// When the driver must run a turn even if no message arrives.
    fn next_deadline(&self) -> Option<Instant> {
        let engine = self.engine.deadline().map(|at| self.uptime.instant(at).min(Instant::now() + MAX_WAIT));
        let view = self.is_view_stale.then(|| self.view_published + self.view_age());
        let storage = self.storage.next_probe();
        [engine, view, storage].into_iter().flatten().min()
    }

    fn fill_inbox(&mut self) {
        self.inbox.fill(|| self.queue.try_recv().ok());
    }

    /// Returns the next message of the turn, or `None` if the turn must end.
    fn next_message(&mut self, turn: &mut Turn, began: Instant) -> Option<Message> {
        // A call that arrives during the work for peers overtakes the rest of that work.
        if turn.works_for_peers() && !self.inbox.is_empty() {
            self.fill_inbox();
        }
        self.inbox.next(turn, began.elapsed(), self.engine.is_batch_full())
    }

    /// Handles the messages of one turn and applies the outputs. Returns whether the driver must stop.
    fn run_turn(&mut self) -> bool {
        let span = SpanTimer::start(None);
        let mut outputs = Outputs::default();
        // Received frames count against the transport's receive budget until the turn ends.
        let mut frame_memory = Vec::new();
        let mut view_requests = Vec::new();
        let mut must_stop = false;
        let mut must_publish = false;
        let mut has_input = false;
        let has_many_peers = self.peer_count() > inbox::FEW_PEERS;
        self.quotas.update(self.storage.store.usage(), Instant::now());
        self.update_disk_use(&mut outputs);
        self.fill_inbox();
        let began = Instant::now();
        let mut turn = Turn::default();
        while let Some(message) = self.next_message(&mut turn, began) {
            let input = match message {
                Message::Request { request, answer } => match self.refusal(&request, &outputs) {
                    // Nothing has to be durable before this answer.
                    Some(refusal) => {
                        let _ = answer.send(Err(refusal));
                        continue;
                    }
                    None => self.accept(request, answer),
                },
                Message::Event(input) => input,
                // While commits fail, the documents in a frame could not be stored.
                Message::Frame { input, .. } if self.storage.drops_frame(&input) => continue,
                // `run` puts a deferred frame back into the inbox once the store is checked for damage.
                Message::Frame { input, .. } if self.storage.defers_frame(&input) => continue,
                Message::Frame { input, memory } => {
                    frame_memory.push(memory);
                    input
                }
                // The driver answers only after the commit. So the transport can request a view as a barrier: the
                // answer shows that all earlier frames are durable.
                Message::View(answer) => {
                    view_requests.push(answer);
                    must_publish = true;
                    continue;
                }
                Message::Stop => {
                    must_stop = true;
                    continue;
                }
            };
            must_publish |= must_publish_at_once(&input, has_many_peers);
            has_input = true;
            self.engine.handle(self.now(), input, &self.storage.rows(), &mut outputs);
        }
        // The engine runs its timers with every input, so only a turn without input needs a tick. `has_input` is tested
        // first to save the cost of `deadline`, which visits all neighbours.
        if !has_input && self.engine.deadline().is_some_and(|at| at <= self.uptime.elapsed()) {
            self.engine.handle(self.now(), Input::Tick, &self.storage.rows(), &mut outputs);
        }
        // This reports damaged rows to the engine as lost. It precedes the flush, so that the frames of this turn
        // already request them from neighbours.
        self.storage.quarantine_damaged(&outputs.writes, &mut self.engine);
        let flushed = self.engine.flush(self.now(), &self.storage.rows(), &mut outputs);
        self.is_view_stale = true;
        let written = outputs.writes.len();
        let sent = outputs.actions.len();
        self.apply(outputs, flushed, must_publish);
        if !frame_memory.is_empty()
            && let Some(span) = span
        {
            span.end_turn(frame_memory.len(), written, sent);
        }
        for answer in view_requests {
            // The caller may be gone.
            let _ = self.view.load_full().map(|view| answer.send(view));
        }
        must_stop
    }

    /// Copies the use of the disk budget into the quotas. Notifies the engine when the budget is exhausted or has space
    /// again, so that peers stop or resume sending documents.
    fn update_disk_use(&mut self, outputs: &mut Outputs) {
        self.storage.indexes.make_room(&self.budget);
        let before = std::mem::replace(&mut self.quotas.disk, self.budget.disk_use());
        let is_full = self.quotas.disk.level == Level::Exhausted;
        if is_full != (before.level == Level::Exhausted) {
            self.engine.handle(self.now(), Input::DiskFull(is_full), &self.storage.rows(), outputs);
        }
    }

    /// Reports to the engine the size of each site's *partition*, which is the set of documents that belong to the
    /// site. The engine needs the sizes to enforce the budgets of sites.
    fn count_partitions(&mut self) {
        let Storage { store, partitions, .. } = &mut self.storage;
        for site in self.engine.take_new_sites() {
            partitions.add(site);
        }
        partitions.read_slice(&**store);
        self.engine.set_disk_space(self.budget.disk_space(store.usage()));
        for (site, stored) in partitions.take_changed() {
            self.engine.set_partition_size(site, stored);
        }
    }

    /// Publishes which documents applications see, if that may have changed.
    fn publish_read_view(&mut self) {
        let source = Some(ReadViewSource {
            visibility_changes: self.engine.visibility_changes(),
            quarantine_changes: self.engine.quarantine_changes(),
            lost_documents: self.storage.store.losses().documents.len(),
        });
        if source == self.read_view_source {
            return;
        }
        // Clients watch for changes by following the store's change log. When the engine *discards* a row that this
        // site or pod may not read or write, that log gets no entry, so the clients would miss the removal. The engine
        // therefore changes a number in the ledger. When that number changes, the node ends all watches, and the
        // clients read the documents again.
        let discards = match self.storage.store.ledger_record(DISCARD_RECORD) {
            Ok(record) => record.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_be_bytes),
            // The number cannot be read. A random one counts as a change, which is safer than missing a discarded row.
            Err(_) => rand::random(),
        };
        self.read_view_source = source;
        let visibility = self.engine.visibility().clone();
        let has_quarantined = self.engine.has_quarantine_records();
        self.read_view.send_replace(Arc::new(ReadView { visibility, discards, has_quarantined }));
    }

    /// Persists, then sends, then answers. So neither a peer nor a caller learns of a write that a crash could undo.
    ///
    /// `flushed` is the result of [`MeshEngine::flush`]. With `must_publish`, the driver publishes a new view even if
    /// the last one is younger than [`MAX_VIEW_AGE`].
    fn apply(&mut self, mut outputs: Outputs, flushed: Result<(), ReadError>, must_publish: bool) {
        self.metrics.health().set_pending_calls(self.callers.len());
        let has_failed = !self.persist(&mut outputs, flushed);
        self.publish_read_view();

        for action in outputs.actions {
            self.warn_of_earlier_release(&action);
            self.network.execute(action);
        }

        // The driver publishes the view before it answers. So a caller that has connected a peer, and then requests the
        // node's status, sees that peer.
        if must_publish || has_failed || self.view_published.elapsed() >= self.view_age() {
            self.publish_view();
        }
        for (request, answer) in outputs.answers {
            self.answer(request, answer);
        }
    }

    /// Commits the rows of the turn, and returns whether that has succeeded.
    ///
    /// After a failure `outputs` has no frames, and an error in place of each answer that depended on the commit.
    fn persist(&mut self, outputs: &mut Outputs, flushed: Result<(), ReadError>) -> bool {
        let has_writes = !outputs.writes.is_empty();
        let began = Instant::now();
        if let Err(error) = flushed {
            // The engine has dropped the batch already.
            let now = self.now();
            self.storage.on_ledger_failure(&error, &mut self.engine, now, outputs);
            return false;
        }
        let writes = std::mem::take(&mut outputs.writes);
        if let Err(failure) = self.storage.commit(writes, &outputs.ledger, &mut self.engine) {
            self.engine.abort(outputs, &failure);
            return false;
        }
        if has_writes {
            self.inbox.commit_time = began.elapsed();
            self.budget.set_footprint(self.storage.store.footprint());
            self.quotas.update(self.storage.store.usage(), Instant::now());
        }
        true
    }

    /// Logs the first connection that the engine closes because the peer's release is too old.
    fn warn_of_earlier_release(&mut self, action: &NetworkAction) {
        if let NetworkAction::Close { peer, reason: CloseReason::EarlierRelease, .. } = action
            && !self.has_warned_of_earlier_release
        {
            self.has_warned_of_earlier_release = true;
            warn!(peer = %peer.short(), "a peer runs an earlier release, which cannot sync with a node that has --hold: upgrade it");
        }
    }

    /// Refuses a write if the store could not be reopened after a failed commit, if disk damage has destroyed the
    /// document that the edit needs, or if a quota is exceeded. Documents that this turn has written count as stored.
    fn refusal(&mut self, request: &Request, outputs: &Outputs) -> Option<RequestError> {
        match request {
            Request::Write { key, edit, options } => self.refusal_of_edit(key, edit, options.condition, outputs),
            Request::WriteAll { edits } => edits.iter().enumerate().find_map(|(index, it)| {
                let cause = self.refusal_of_edit(&it.key, &it.edit, it.options.condition, outputs)?;
                Some(RequestError::InEdit { index, cause: Box::new(cause) })
            }),
            Request::Discard { .. } => self.storage.closed().cloned(),
            Request::Unsent { .. }
            | Request::Await { .. }
            | Request::Conflicts { .. }
            | Request::Connect { .. }
            | Request::Disconnect { .. }
            | Request::Sync { .. } => None,
        }
    }

    fn refusal_of_edit(
        &mut self,
        key: &Key,
        edit: &Edit,
        condition: Condition,
        outputs: &Outputs,
    ) -> Option<RequestError> {
        if let Some(closed) = self.storage.closed() {
            return Some(closed.clone());
        }
        let store = &self.storage.store;
        // A put without a condition is allowed, because that is how a user restores a lost document. So are writes to
        // reserved collections: the node makes those itself, and needs no earlier state for them.
        let needs_document = condition != Condition::Always || !matches!(edit, Edit::Put(_) | Edit::Encrypt(_));
        if needs_document
            && !is_reserved(key.collection())
            && !outputs.writes.contains_key(key)
            && store.losses().documents.contains(key)
        {
            return Some(RequestError::Lost(key.clone()));
        }
        let exists = || document_exists(key, outputs, &**store);
        self.quotas.admit(key, edit, exists).err().map(|exceeded| RequestError::Quota(exceeded.to_string()))
    }

    /// Registers the caller, and returns the request as the engine gets it.
    fn accept(&mut self, request: Request, answer: oneshot::Sender<Result<Reply, RequestError>>) -> Input {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.callers.insert(id, answer);
        match request {
            Request::Write { key, edit, options } => Input::Write { request: id, key, edit, options },
            Request::WriteAll { edits } => Input::WriteAll { request: id, edits },
            Request::Unsent { query } => Input::ListUnsent { request: id, query },
            Request::Discard { rows } => Input::Discard { request: id, rows },
            Request::Conflicts { key } => Input::ReadConflicts { request: id, key },
            Request::Await { key, concern, limit } => Input::AwaitConcern { request: id, key, concern, limit },
            Request::Connect { peer, addresses } => Input::Connect { request: id, peer, addresses },
            Request::Disconnect { peer } => Input::Disconnect { request: id, peer },
            Request::Sync { active } => Input::Sync { request: id, active },
        }
    }

    fn answer(&mut self, request: RequestId, answer: Result<Reply, RequestError>) {
        if let Some(caller) = self.callers.remove(&request) {
            // The caller may be gone.
            let _ = caller.send(answer);
        }
    }

    /// How old the published view may be. A view lists every peer, so a node with many peers publishes less often.
    fn view_age(&self) -> Duration {
        MAX_VIEW_AGE.max(MAX_VIEW_AGE * self.peer_count() / inbox::FEW_PEERS)
    }

    fn peer_count(&self) -> u32 {
        self.view.load().as_ref().map_or(0, |view| view.peers.len() as u32)
    }

    fn publish_view(&mut self) {
        let published = Instant::now();
        self.view_published = published;
        self.is_view_stale = false;
        let clock = self.engine.clock(self.uptime.elapsed());
        let peers = self.engine.peers();
        let stats = self.engine.stats();
        let copies = self.engine.copies();
        let quarantined: Vec<_> = self.engine.quarantined().take(MAX_LISTED_QUARANTINED).collect();
        let before = self.view.load_full();
        notices::log_changes(&before.as_ref().map(|view| view.stats).unwrap_or_default(), &stats);
        notices::log_quarantine(before.as_ref().map_or(&[], |view| &view.quarantined), &quarantined);
        let started = self.uptime.instant(Duration::ZERO);
        self.view.store(Some(Arc::new(NodeView { peers, stats, copies, quarantined, started, clock, published })));
    }

    fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let uptime = self.uptime.elapsed();
        Now { wall, uptime, is_synchronised: self.kernel_clock.borrow_mut().is_synchronised(wall, uptime) }
    }
}

/// Whether the driver publishes its view at the end of a turn with this input, however recent the last view is.
///
/// A view lists every peer, so a node with many peers cannot afford a new one whenever one of them comes or goes.
fn must_publish_at_once(input: &Input, has_many_peers: bool) -> bool {
    match input {
        Input::Connected { .. } | Input::Disconnected { .. } if has_many_peers => false,
        _ => changes_view(input),
    }
}

/// Whether `key` has a live document, in the writes of this turn or else in the store. The quota of documents refuses
/// only new ones.
fn document_exists(key: &Key, outputs: &Outputs, store: &dyn Store) -> bool {
    if let Some(write) = outputs.writes.get(key) {
        return is_live(&write.row);
    }
    match store.read(key) {
        Ok(row) => row.is_some_and(|row| is_live(&row.bytes)),
        // The write passes the quota, so that the engine reports the real error.
        Err(_) => true,
    }
}

fn is_live(row: &[u8]) -> bool {
    matches!(row::live_and_size(row), Some((true, _)))
}

#[cfg(test)]
mod tests;

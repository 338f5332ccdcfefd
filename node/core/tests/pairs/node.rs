//! A core with an in-memory store, and a lossless connection between two of them.

use bytes::Bytes;
use peat_node_core::access::{AccessPolicy, Origin};
use peat_node_core::capability::{Capabilities, Capability};
use peat_node_core::docs::Document;
use peat_node_core::docs::compaction::CompactionLimits;
use peat_node_core::docs::format::FormatChoice;
use peat_node_core::docs::full::Conflict;
use peat_node_core::docs::row::{Revision, RowView, State, Version};
use peat_node_core::event::{
    Condition, Direction, Edit, LedgerChanges, Priority, Reply, RequestError, StorageFault, Write, WriteConcern,
    WriteOptions,
};
use peat_node_core::hold::Hold;
use peat_node_core::ids::{Collection, ConnId, Key, PeerId, RequestId};
use peat_node_core::link::Link;
use peat_node_core::memory::MemoryBudget;
use peat_node_core::rows::{MemoryRows, Unreadable};
use peat_node_core::sync::frame::{Frame, VERSION_4};
use peat_node_core::wall_clock::ClockCheckpoint;
use peat_node_core::{Config, DrainFor, Input, MeshEngine, NetworkAction, Now, Outputs, Replication, Stats, Verdict};
use peat_node_core::{quarantine, transactions};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

type Answers = Vec<(RequestId, Result<Reply, RequestError>)>;

/// The only connection there is.
const CONN: ConnId = ConnId(1);

pub(crate) struct TestNode {
    pub(crate) me: PeerId,
    core: MeshEngine,
    disk: MemoryRows,
    uptime: Duration,
    /// How far its clock is ahead.
    pub(crate) ahead: Duration,
    /// How far its clock is behind.
    pub(crate) behind: Duration,
    /// Whether its kernel reports a time server.
    pub(crate) is_synchronised: bool,
    /// Whether its clock was never set, and shows the time since it booted in 1970.
    pub(crate) is_unset: bool,
    requests: u64,
    /// Actions on the network that wait to be performed.
    out: Vec<NetworkAction>,
    /// Bytes of frames sent.
    pub(crate) sent: usize,
    /// Version of the protocol with the peer.
    pub(crate) version: u16,
    /// Whether it compares plain expiries too, as `26ef62f5` does.
    pub(crate) compares_plain_expiries: bool,
    /// Whether it lacks the capability of document format 2, as `753cf511` does.
    pub(crate) knows_only_format_1: bool,
    /// Whether it lacks [`Capability::Receipts`] and all later ones.
    pub(crate) predates_receipts: bool,
    /// Those of its next process.
    format: FormatChoice,
    memory: MemoryBudget,
    /// The link to the peer.
    pub(crate) link: Link,
    /// Where its peer takes it to be, and whether its disk ends with its pod.
    pub(crate) origin: Origin,
    pub(crate) is_ephemeral: bool,
    /// What its next process holds.
    hold: Hold,
    /// How many processes it has had.
    processes: u8,
    /// Writes that changed what readers see.
    pub(crate) events: usize,
    /// Committed changes of the ledger.
    pub(crate) ledger_writes: usize,
    /// Counter for the edits of a test.
    pub(crate) edits: usize,
    /// Whether its next process keeps only two unconfirmed keys in memory, and sweeps two rows in a batch.
    pub(crate) acts_as_large_store: bool,
    /// Batches that a failed read of the ledger has ended.
    pub(crate) dropped_batches: usize,
    /// How many batches are dropped before it loads the ledger again.
    pub(crate) batches_before_reload: usize,
    /// Replies received while nodes exchanged frames, or time passed.
    pub(crate) replies: Vec<Reply>,
}

/// Wall time at uptime zero.
const NOON: Duration = Duration::from_secs(1_800_000_000);
/// How long tombstones are replicated before they are collected.
pub(crate) const TOMBSTONE_TTL: Duration = Duration::from_secs(3600);

/// The key of a document of `ships`, or of `collection/id`.
pub(crate) fn key(id: &str) -> Key {
    let (collection, id) = id.split_once('/').unwrap_or(("ships", id));
    Key::new(&Collection::parse(collection).unwrap(), id).unwrap()
}

/// The settings of a new process of node `me`; `number` makes its actor and seed unique.
fn config(me: PeerId, number: u8) -> Config {
    Config::new(me, [number; 16], [number; 32], 24 << 20, TOMBSTONE_TTL)
}

impl TestNode {
    /// A node that compacts a history of eight changes, until it restarts.
    pub(crate) fn compacting(number: u8) -> Self {
        let node = Self::new(number);
        let compaction = CompactionLimits { changes: 8, settle: Duration::ZERO, ..CompactionLimits::default() };
        Self { core: MeshEngine::new(Config { compaction, ..config(node.me, number) }, node.disk.ledger()), ..node }
    }

    /// A new process of this node on a copy of its store. `number` makes its actor unique.
    pub(crate) fn backup(&self, number: u8) -> Self {
        let mut copy = Self { me: self.me, disk: self.disk.clone(), uptime: self.uptime, ..Self::new(number) };
        copy.start(number);
        copy
    }

    /// The writes of a document that lost.
    pub(crate) fn conflicts(&mut self, id: &str) -> Vec<Conflict> {
        match self.handle_batch(vec![Input::ReadConflicts { request: RequestId(0), key: key(id) }]).pop() {
            Some((_, Ok(Reply::Conflicts(conflicts)))) => conflicts,
            other => panic!("{other:?}"),
        }
    }

    /// Lets time pass until a second after the clock of each of `nodes`.
    pub(crate) fn tick(nodes: &mut [Self]) {
        let uptime = nodes.iter().map(|node| node.uptime).max().unwrap() + Duration::from_secs(1);
        nodes.iter_mut().for_each(|node| node.uptime = uptime);
    }

    pub(crate) fn new(number: u8) -> Self {
        let me = PeerId([number; 32]);
        let disk = MemoryRows::default();
        let core = MeshEngine::new(config(me, number), disk.ledger());
        let (version, replies, ahead, is_unset) = (VERSION_4, Vec::new(), Duration::ZERO, false);
        let (uptime, out) = (Duration::ZERO, Vec::new());
        let (requests, sent, events, edits) = (0, 0, 0, 0);
        Self {
            me,
            core,
            disk,
            uptime,
            ahead,
            behind: Duration::ZERO,
            is_synchronised: false,
            is_unset,
            requests,
            out,
            sent,
            version,
            compares_plain_expiries: false,
            knows_only_format_1: false,
            predates_receipts: false,
            format: FormatChoice::New,
            link: Link::FAST,
            origin: Origin::OwnSite,
            is_ephemeral: false,
            hold: Hold::ALL,
            memory: MemoryBudget::UNLIMITED,
            processes: 0,
            events,
            ledger_writes: 0,
            edits,
            acts_as_large_store: false,
            dropped_batches: 0,
            batches_before_reload: 0,
            replies,
        }
    }

    /// A node that has not had its first sync.
    pub(crate) fn empty(number: u8) -> Self {
        let mut node = Self::new(number);
        node.restart();
        node
    }

    /// Restarts the process with this choice of the document format.
    pub(crate) fn set_format(&mut self, format: FormatChoice) {
        self.format = format;
        self.restart();
    }

    /// Whether the history of a document has format 2.
    pub(crate) fn has_format_2(&self, id: &str) -> bool {
        RowView::parse(&self.disk.rows[&key(id)]).unwrap().layout.has_format_2
    }

    /// Restarts the process with a memory limit.
    pub(crate) fn limit_memory(&mut self, mebibytes: usize) {
        self.limit_memory_to_bytes(mebibytes << 20);
    }

    pub(crate) fn limit_memory_to_bytes(&mut self, limit: usize) {
        self.memory = MemoryBudget { limit };
        self.restart();
    }

    /// The ids of the documents in quarantine.
    pub(crate) fn oversized(&self) -> Vec<String> {
        self.core.quarantined().map(|(key, _)| key.doc_id().to_owned()).collect()
    }

    /// Runs `work` as under an earlier release, which leaves the quarantine's record of `id` as it is. Then restarts.
    pub(crate) fn ignoring_quarantine_of(&mut self, id: &str, work: impl FnOnce(&mut Self)) {
        let name = quarantine::record_name(key(id).as_bytes());
        let mut record = LedgerChanges::default();
        record.set(&name, self.disk.ledger().record(&name).unwrap().as_deref());
        work(self);
        self.disk.commit_ledger(&record);
        self.restart();
    }

    /// Whether readers of its store find that it lacks a version of the document.
    pub(crate) fn lacks(&self, id: &str) -> bool {
        self.disk.ledger().record(&quarantine::record_name(key(id).as_bytes())).unwrap().is_some()
    }

    /// Restarts the process with the same store, so that it holds `entries`.
    pub(crate) fn hold(&mut self, entries: &str) {
        self.hold = Hold::parse(entries.split_whitespace()).unwrap();
        self.requests += 1;
        self.start(self.me.0[0].wrapping_add(self.requests as u8).wrapping_mul(37));
    }

    /// The documents on its disk, with tombstones, as `collection/id`.
    pub(crate) fn keys(&self) -> Vec<String> {
        self.disk.rows.keys().map(|key| format!("{key:?}")).collect()
    }

    pub(crate) fn stats(&self) -> Stats {
        self.core.stats()
    }

    pub(crate) fn is_up_to_date(&self) -> bool {
        self.core.peers().iter().any(|peer| peer.is_up_to_date)
    }

    /// For the calls of a driver that are no inputs.
    pub(crate) const fn engine(&mut self) -> &mut MeshEngine {
        &mut self.core
    }

    pub(crate) fn tell(&mut self, input: Input) {
        self.handle(vec![input]);
    }

    /// Takes the waiting frames, and reports them as sent.
    pub(crate) fn flight(&mut self) -> Vec<Frame> {
        let mut own = Vec::new();
        let frames = self.post(&mut own).into_iter().map(|input| match input {
            Input::Frame { frame, .. } => Frame::decode(frame).unwrap(),
            other => panic!("a frame, not {other:?}"),
        });
        let frames = frames.collect();
        self.handle(own);
        frames
    }

    fn now(&self) -> Now {
        let start = if self.is_unset { Duration::ZERO } else { NOON + self.ahead - self.behind };
        Now { wall: start + self.uptime, uptime: self.uptime, is_synchronised: self.is_synchronised }
    }

    /// Handles inputs as one batch, commits it and returns the answers. Frames wait in `out`.
    pub(crate) fn handle_batch(&mut self, inputs: Vec<Input>) -> Answers {
        self.uptime += Duration::from_millis(1);
        let now = self.now();
        let mut outputs = Outputs::default();
        inputs.into_iter().for_each(|input| self.core.handle(now, input, &self.disk, &mut outputs));
        if self.core.flush(now, &self.disk, &mut outputs).is_err() {
            self.dropped_batches += 1;
            if self.dropped_batches > self.batches_before_reload {
                self.core.reload(&mut self.disk.loader(), now, &mut outputs).unwrap();
            }
        }
        self.events += outputs.writes.values().filter(|write| write.visible).count();
        self.disk.commit(outputs.writes);
        self.disk.commit_ledger(&outputs.ledger);
        self.ledger_writes += outputs.ledger.iter().count();
        self.out.extend(outputs.actions);
        outputs.answers
    }

    fn handle(&mut self, inputs: Vec<Input>) {
        let answers = self.handle_batch(inputs);
        self.replies.extend(answers.into_iter().map(|(_, answer)| answer.unwrap()));
    }

    /// Waits for a write concern.
    pub(crate) fn wait_for(&mut self, id: &str, concern: WriteConcern, limit: Duration) {
        self.requests += 1;
        let request = RequestId(self.requests);
        self.handle(vec![Input::AwaitConcern { request, key: key(id), concern, limit }]);
    }

    pub(crate) fn advance(&mut self, time: Duration) {
        self.uptime += time;
        self.handle(vec![Input::Tick]);
    }

    /// A turn of the driver without any input.
    pub(crate) fn wake_after(&mut self, time: Duration) {
        self.uptime += time;
        self.handle(Vec::new());
    }

    /// Handles these frames, but the commit fails.
    pub(crate) fn fail_to_store(&mut self, frames: Vec<Frame>, peer: PeerId) {
        let mut written = self.lose_batch(frames, peer).into_keys().collect();
        self.core.revert(&mut written, &self.disk);
    }

    /// The same, and the store cannot be read either. Returns the keys of the batch.
    pub(crate) fn fail_to_store_and_read(&mut self, frames: Vec<Frame>, peer: PeerId) -> BTreeSet<Key> {
        let mut written = self.lose_batch(frames, peer).into_keys().collect();
        self.core.revert(&mut written, &Unreadable);
        written
    }

    /// Handles these frames, and the commit fails. The disk has kept its rows, but shows them only after a
    /// [reopening](Self::reopen_store).
    pub(crate) fn store_late(&mut self, frames: Vec<Frame>, peer: PeerId) -> BTreeMap<Key, Write> {
        let writes = self.lose_batch(frames, peer);
        self.report_outcomes(writes.keys().cloned().collect());
        writes
    }

    pub(crate) fn reopen_store(&mut self, late: BTreeMap<Key, Write>) {
        let keys = late.keys().cloned().collect();
        self.disk.commit(late);
        self.report_outcomes(keys);
    }

    /// The store can be read again: reports the outcome of these keys.
    pub(crate) fn report_outcomes(&mut self, mut keys: BTreeSet<Key>) {
        self.core.revert(&mut keys, &self.disk);
        assert!(keys.is_empty());
    }

    /// Time passes without any input.
    pub(crate) fn skip_time(&mut self, time: Duration) {
        self.uptime += time;
    }

    /// Handles these frames and due work, but does not store the batch. Returns its rows.
    fn lose_batch(&mut self, frames: Vec<Frame>, peer: PeerId) -> BTreeMap<Key, Write> {
        let now = self.now();
        let mut outputs = Outputs::default();
        self.core.handle(now, Input::Tick, &self.disk, &mut outputs);
        for frame in frames {
            let input = Input::Frame { conn: CONN, peer, frame: frame.encode() };
            self.core.handle(now, input, &self.disk, &mut outputs);
        }
        self.core.flush(now, &self.disk, &mut outputs).unwrap();
        self.core.revert_ledger();
        outputs.writes
    }

    /// The waiting frames as inputs of the peer. Adds the reports that they were sent to `own`.
    fn post(&mut self, own: &mut Vec<Input>) -> Vec<Input> {
        let mut theirs = Vec::new();
        for output in self.out.drain(..) {
            if let NetworkAction::Send { conn, peer, priority, frame } = output {
                self.sent += frame.len();
                own.push(Input::Sent { conn, peer, priority, bytes: frame.len() });
                theirs.push(Input::Frame { conn, peer: self.me, frame });
            }
        }
        theirs
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.core.stats().connected_peers > 0
    }

    pub(crate) fn write(
        &mut self,
        id: &str,
        edit: Edit,
        terms: impl Into<WriteOptions>,
    ) -> Result<Option<Version>, RequestError> {
        self.requests += 1;
        let request = RequestId(self.requests);
        let answers = self.handle_batch(vec![Input::Write { request, key: key(id), edit, options: terms.into() }]);
        match answers.into_iter().next().unwrap() {
            (_, Ok(Reply::Written(version))) => Ok(version),
            (_, Ok(other)) => panic!("a write is answered by its version, not {other:?}"),
            (_, Err(error)) => Err(error),
        }
    }

    pub(crate) fn put(&mut self, id: &str, json: &str) {
        self.write(id, Edit::Put(Document::parse(json).unwrap()), Condition::Always).unwrap();
    }

    pub(crate) fn merge(&mut self, id: &str, patch: &str) {
        let patch = Document::parse(patch).unwrap();
        let options = WriteOptions { asserts: true, ..WriteOptions::default() };
        self.write(id, Edit::Merge { patch, limit: usize::MAX }, options).unwrap();
    }

    /// From now on it makes no corrections, and replaces policies whole.
    pub(crate) const fn merge_as_released(&mut self) {
        self.core.merge_as_released();
    }

    pub(crate) fn read(&self, id: &str) -> Option<String> {
        let row = self.disk.rows.get(&key(id))?;
        RowView::parse(row).unwrap().text().map(str::to_owned)
    }

    /// Whether the document is marked because an atomic write of it has arrived only in part.
    pub(crate) fn is_incomplete(&self, id: &str) -> bool {
        [None, Some(&key(id))].into_iter().all(|key| {
            let record = self.disk.ledger().record(&transactions::record_name(key)).unwrap();
            record.is_some_and(|value| transactions::is_incomplete(key, &value))
        })
    }

    /// How many records of its ledger are about transactions.
    pub(crate) fn transaction_records(&self) -> usize {
        let mut count = 0;
        let mut visit = |_: &[u8], _: &[u8]| {
            count += 1;
            std::ops::ControlFlow::Continue(())
        };
        self.disk.ledger().records(b"A", b"F", &mut visit).unwrap();
        count
    }

    /// Lets time pass, and collects the tombstones that are due then.
    pub(crate) fn collect_after(&mut self, time: Duration) {
        self.uptime += time;
        let deleted = |row: &[u8]| RowView::parse(row).unwrap().state == State::Deleted;
        let keys = self.disk.rows.iter().filter(|(_, row)| deleted(row)).map(|(key, _)| key.clone()).collect();
        self.handle_batch(vec![Input::Expire { keys }]);
    }

    /// Deletes a document if it has expired.
    pub(crate) fn expire_if_due(&mut self, id: &str) {
        self.handle_batch(vec![Input::Expire { keys: vec![key(id)] }]);
    }

    /// The state of a stored document, and the bytes of its history.
    pub(crate) fn stored(&self, id: &str) -> (State, usize) {
        let history = self.disk.history.iter().filter(|((of, _), _)| *of == key(id));
        (RowView::parse(&self.disk.rows[&key(id)]).unwrap().state, history.map(|(_, record)| record.len()).sum())
    }

    /// What decides between this document and that of another node.
    pub(crate) fn revision(&self, id: &str) -> Revision {
        RowView::parse(&self.disk.rows[&key(id)]).unwrap().revision
    }

    /// How often the history of a document was compacted.
    pub(crate) fn compaction(&self, id: &str) -> u32 {
        match self.revision(id) {
            Revision::Full { lifecycle, .. } => {
                lifecycle.generation.compaction.map_or(0, |compaction| compaction.number.get())
            }
            Revision::Latest { .. } => panic!("a full document"),
        }
    }

    /// Changes the access policy.
    pub(crate) fn set_policy(&mut self, policy: AccessPolicy) {
        self.handle_batch(vec![Input::AccessPolicy(policy)]);
    }

    /// Documents rejected because the peer may not write them.
    pub(crate) fn rejected(&self) -> u64 {
        self.core.stats().docs_refused
    }

    /// Documents received with timestamps too far ahead.
    pub(crate) fn timestamps_ahead(&self) -> u64 {
        self.core.stats().timestamps_ahead
    }

    /// The process shuts down soon.
    pub(crate) fn shut_down(&mut self) {
        self.handle_batch(vec![Input::Shutdown]);
    }

    /// A caller starts or stops waiting until peers have everything.
    pub(crate) fn await_peers(&mut self, begins: bool) {
        self.handle_batch(vec![Input::AwaitPeers { begins }]);
    }

    /// Restarts the process with the same store.
    pub(crate) fn restart(&mut self) {
        self.start(self.me.0[0] + 100);
    }

    /// The machine is off for `downtime`, and starts with the clock that is set now.
    pub(crate) fn reboot(&mut self, downtime: Duration) {
        let clock = self.clock().map(ClockCheckpoint::after_reboot);
        self.uptime += downtime;
        self.requests += 1;
        self.start_from(self.me.0[0].wrapping_add(self.requests as u8).wrapping_mul(37), clock);
    }

    /// A new process on the same store after `downtime`, with this in place of its checkpoint.
    pub(crate) fn restart_with_clock(&mut self, downtime: Duration, clock: Option<ClockCheckpoint>) {
        self.uptime += downtime;
        self.start_from(self.me.0[0] + 100, clock);
    }

    /// None until the engine has read the clock.
    pub(crate) fn clock(&self) -> Option<ClockCheckpoint> {
        (self.stats().clock_changes > 0).then(|| self.core.clock(self.uptime))
    }

    /// How far the clock of its peer is ahead, in seconds.
    pub(crate) fn offset_of_peer(&self) -> Option<i64> {
        self.core.peers().first()?.clock_offset
    }

    fn start(&mut self, number: u8) {
        self.start_from(number, self.clock());
    }

    fn start_from(&mut self, number: u8, clock_checkpoint: Option<ClockCheckpoint>) {
        let mut config = Config {
            clock_checkpoint,
            hold: self.hold.clone(),
            memory: self.memory,
            format: self.format,
            ..config(self.me, number)
        };
        self.processes = self.processes.wrapping_add(1);
        config.actor[14] = config.actor[14].wrapping_add(self.processes);
        self.core = MeshEngine::new(config, self.disk.ledger());
        if self.acts_as_large_store {
            self.core.limit_unconfirmed(2, 2);
        }
        let now = self.now();
        self.core.restore(&mut self.disk.loader(), now).unwrap();
        self.out.clear();
    }

    /// The time until its next deadline.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.core.deadline().map(|at| at.saturating_sub(self.uptime))
    }

    /// Number of replicated rows.
    pub(crate) fn replicated_rows(&self) -> usize {
        self.core.stats().rows
    }

    /// The shell found the row damaged and quarantined it.
    pub(crate) fn lose_row(&mut self, id: &str) {
        let key = key(id);
        self.disk.rows.remove(&key);
        self.disk.is_ledger_current = false;
        self.disk.history.retain(|(of, _), _| *of != key);
        self.core.rows_lost(&[key]);
    }

    /// How often the disk of its only peer counts as having lost data.
    pub(crate) fn disk_losses_of_peer(&self) -> Option<u32> {
        self.core.peers().first()?.disk_losses
    }

    /// How many records of its ledger it has read.
    pub(crate) fn ledger_reads(&self) -> usize {
        self.disk.ledger_reads()
    }

    /// Makes one read of its ledger fail, after so many that succeed.
    pub(crate) fn fail_ledger_read_after(&self, reads: usize) {
        self.disk.fail_ledger_read_after(reads);
    }

    /// Loads the ledger again, as the driver does after a failed read. Returns whether it could.
    pub(crate) fn reload_ledger(&mut self) -> bool {
        let now = self.now();
        self.core.reload(&mut self.disk.loader(), now, &mut Outputs::default()).is_ok()
    }

    /// A process of an earlier release has written to the store, and the node restarts.
    pub(crate) fn lose_ledger(&mut self) {
        self.disk.is_ledger_current = false;
        self.restart();
    }

    /// Puts a document while the ledger cannot be read, and then does what the driver does. Returns whether the put
    /// was acknowledged.
    pub(crate) fn put_without_ledger(&mut self, id: &str, json: &str) -> bool {
        let now = self.now();
        let mut outputs = Outputs::default();
        let edit = Edit::Put(Document::parse(json).unwrap());
        let input = Input::Write { request: RequestId(0), key: key(id), edit, options: Condition::Always.into() };
        self.disk.set_ledger_unreadable(true);
        self.core.handle(now, input, &self.disk, &mut outputs);
        assert!(self.core.flush(now, &self.disk, &mut outputs).is_err());
        assert!(self.core.reload(&mut self.disk.loader(), now, &mut outputs).is_err());
        self.disk.set_ledger_unreadable(false);
        self.core.reload(&mut self.disk.loader(), now, &mut outputs).unwrap();
        outputs.answers.remove(0).1.is_ok()
    }

    /// Loses the history records but not the row, and restarts.
    pub(crate) fn lose_history(&mut self, id: &str) {
        self.disk.history.retain(|(of, _), _| *of != key(id));
        self.restart();
    }

    /// Connects to `peer`, from this side only.
    pub(crate) fn connect(&mut self, peer: &Self) {
        self.handle(vec![self.connected(peer, Direction::Out, self.version)]);
    }

    fn connected(&self, peer: &Self, direction: Direction, version: u16) -> Input {
        let mut numbers = if version >= VERSION_4 { Capabilities::own(false).numbers() } else { Vec::new() };
        if self.compares_plain_expiries || peer.compares_plain_expiries {
            numbers.retain(|number| *number != Capability::PlainExpiries as u8);
        }
        if peer.knows_only_format_1 {
            numbers.retain(|number| *number != Capability::Format2 as u8);
        }
        if self.predates_receipts || peer.predates_receipts {
            numbers.retain(|number| *number < Capability::Receipts as u8);
        }
        let capabilities = Capabilities::from_numbers(&numbers);
        Input::Connected {
            conn: CONN,
            peer: peer.me,
            direction,
            version,
            capabilities: capabilities
                .with(Capability::Partial, !peer.hold.is_all())
                .with(Capability::Ephemeral, peer.is_ephemeral),
            link: self.link,
            origin: peer.origin.clone(),
        }
    }

    /// Reports that `bytes` have been sent to `peer`.
    pub(crate) fn sent_to(&mut self, peer: &Self, bytes: usize) {
        self.handle(vec![Input::Sent { conn: CONN, peer: peer.me, priority: Priority::Normal, bytes }]);
    }

    /// Receives `frame` from `peer`.
    pub(crate) fn receive(&mut self, peer: &Self, frame: Frame) {
        self.receive_bytes(peer, frame.encode());
    }

    /// Receives the bytes of a frame from `peer`.
    pub(crate) fn receive_bytes(&mut self, peer: &Self, frame: Bytes) {
        self.handle(vec![Input::Frame { conn: CONN, peer: peer.me, frame }]);
    }

    /// The number of unknown and of undecodable frames.
    pub(crate) fn undecoded_frames(&self) -> (u64, u64) {
        let stats = self.core.stats();
        (stats.frames_unknown, stats.frames_malformed)
    }

    /// Takes the waiting frames, without those that name commits.
    pub(crate) fn take_frames(&mut self) -> Vec<Frame> {
        let frame = |output| match output {
            NetworkAction::Send { frame, .. } if Frame::names_commit(&frame) => None,
            NetworkAction::Send { frame, .. } => Some(Frame::decode(frame).unwrap()),
            NetworkAction::Dial { .. } | NetworkAction::Close { .. } => None,
        };
        self.out.drain(..).filter_map(frame).collect()
    }

    /// Documents that wait to be sent.
    pub(crate) fn backlog(&self) -> usize {
        self.core.stats().backlog
    }

    /// Peers that have not acknowledged everything, while a caller waits for that.
    pub(crate) fn unacknowledged(&self) -> usize {
        self.core.peers().iter().filter(|view| view.unacknowledged > 0).count()
    }

    /// The keys that its questions to peers keep in memory.
    pub(crate) fn awaited_keys(&self) -> usize {
        self.core.awaited_keys()
    }

    /// The verdict for a client, while a caller waits.
    pub(crate) fn verdict(&mut self) -> Verdict {
        self.core.copies().unwrap().verdict(DrainFor::Client, true)
    }

    /// Reports that commits fail, or succeed again.
    pub(crate) fn set_disk_fault(&mut self, fault: Option<StorageFault>) {
        self.core.set_disk_fault(fault);
        self.advance(Duration::ZERO);
    }

    /// Whether there are local writes that no peer is known to have.
    pub(crate) fn has_unreplicated_write(&self) -> bool {
        self.replication() == Replication::Unreplicated
    }

    /// Whether a peer has everything.
    pub(crate) fn replication(&self) -> Replication {
        self.core.stats().replication
    }

    /// Peers that announced their shutdown.
    pub(crate) fn leaving(&self) -> usize {
        self.core.peers().iter().filter(|view| view.is_leaving).count()
    }

    /// Documents received since the process started, whether new or not.
    pub(crate) fn received(&self) -> u64 {
        self.core.stats().docs_received
    }

    /// Disconnects.
    pub(crate) fn disconnect(&mut self) {
        self.close(false);
    }

    /// The transport reports that the link has failed.
    pub(crate) fn lose_link(&mut self) {
        self.close(true);
    }

    fn close(&mut self, is_lost: bool) {
        let peers: Vec<PeerId> = self.core.peers().into_iter().map(|view| view.peer).collect();
        let closed = |peer| Input::Disconnected { conn: CONN, peer, is_lost };
        self.handle_batch(peers.into_iter().map(closed).collect());
        self.out.clear();
    }

    pub(crate) fn digest(&self) -> u128 {
        self.core.stats().digest
    }
}

/// Incompressible text.
pub(crate) fn noise(seed: u64, bytes: usize) -> String {
    let numbers = std::iter::successors(Some(seed + 1), |x| Some(x.wrapping_mul(6_364_136_223_846_793_005) + 1));
    numbers.take(bytes / 16).map(|x| format!("{:016x}", x ^ x >> 29)).collect()
}

/// Connects two nodes until both are silent and equal.
pub(crate) fn sync(a: &mut TestNode, b: &mut TestNode) {
    assert!(exchange(a, b, 10_000), "not equal after ten thousand turns");
}

/// Connects two nodes until they are equal, then disconnects them.
pub(crate) fn sync_once(a: &mut TestNode, b: &mut TestNode) {
    sync(a, b);
    part(a, b);
}

/// Ends the connection of two nodes.
pub(crate) fn part(a: &mut TestNode, b: &mut TestNode) {
    a.disconnect();
    b.disconnect();
}

/// Connects two nodes for at most `turns` rounds. Returns whether they became silent and equal.
pub(crate) fn exchange(a: &mut TestNode, b: &mut TestNode, turns: usize) -> bool {
    let version = a.version.min(b.version);
    let mut to_a = Vec::from_iter((!a.is_connected()).then(|| a.connected(b, Direction::Out, version)));
    let mut to_b = Vec::from_iter((!b.is_connected()).then(|| b.connected(a, Direction::In, version)));
    for _ in 0..turns {
        a.handle(std::mem::take(&mut to_a));
        b.handle(std::mem::take(&mut to_b));
        let (from_a, from_b) = (a.post(&mut to_a), b.post(&mut to_b));
        to_a.extend(from_b);
        to_b.extend(from_a);
        if to_a.is_empty() && to_b.is_empty() && a.digest() == b.digest() {
            return true;
        }
    }
    false
}

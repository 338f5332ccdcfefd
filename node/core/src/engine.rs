//! The mesh engine: [`MeshEngine::handle`] takes one [`Input`], and [`MeshEngine::flush`] turns what neighbours lack into
//! frames. The driver then persists, sends and answers.

mod access;
mod broadcast;
mod clock;
mod concerns;
mod disk;
mod drain;
mod first_sync;
mod flush;
mod format;
mod hub;
#[cfg(feature = "sim")]
mod inspect;
mod leftovers;
mod load;
mod lost_rights;
mod memory;
mod neighbours;
mod quarantine;
mod receive;
mod site_budgets;
mod stats;
mod unconfirmed;
mod writes;

use crate::base::ids::{ConnId, Key, PeerId, RequestId};
use crate::base::memory::MemoryBudget;
use crate::base::timestamp::Now;
use crate::base::wall_clock::{ClockCheckpoint, WallClock};
use crate::connection::capability::Capability;
use crate::custody::{Custody, EarlierCounts};
use crate::docs::Kinds;
use crate::docs::compaction::CompactionLimits;
use crate::docs::format::FormatChoice;
use crate::event::{
    CloseReason, DialFailure, Input, NetworkAction, Outputs, Priority, Reply, RequestError, depends_on_commit,
};
use crate::neighbour::local::{Counters, Local};
use crate::neighbour::{Neighbour, PeerConnection};
use crate::peers::PeerTable;
use crate::peers::peer_table::Admission;
use crate::policies::access::{AccessPolicy, Border};
use crate::policies::hold::Hold;
use crate::policies::site_budget::SiteBudgets;
use crate::replica::batch::PendingRows;
use crate::replica::{Replica, Settings};
use crate::storage::ledger::Ledger;
use crate::storage::rows::{Rows, StoredLedger};
use crate::sync::absent::Absent;
use crate::sync::broadcast::FirstSenders;
use crate::sync::newest::Newest;
use crate::sync::send_queue::{Classes, SendQueue};
use crate::sync::transactions::Transactions;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub use crate::peers::{PeerState, PeerView};
pub use first_sync::FirstSync;
pub use lost_rights::DISCARD_RECORD;
pub use stats::Stats;

/// The settings of a node.
#[derive(Debug, Clone)]
pub struct Config {
    /// The id of this node.
    pub me: PeerId,
    /// Automerge actor: fresh random bytes for each process, so that a restored or cloned store never uses a sequence
    /// number of an actor twice.
    pub actor: [u8; 16],
    /// Seed of all random choices.
    pub seed: [u8; 32],
    /// Whether synchronisation is switched on at start.
    pub sync_active: bool,
    /// Memory for loaded documents.
    pub cache_bytes: usize,
    /// The memory of the node.
    pub memory: MemoryBudget,
    /// How long tombstones are replicated if no policy sets a time.
    pub tombstone_ttl: Duration,
    /// The last [`MeshEngine::clock`] of the previous process, advanced to the start of this one.
    pub clock_checkpoint: Option<ClockCheckpoint>,
    /// Equal on nodes that read the same wall clock. None: unknown.
    pub machine: Option<NonZeroU32>,
    /// What the previous process has left about receipts, besides the ledger in the store.
    pub earlier: EarlierCounts,
    /// How far the previous process was with the first sync. An empty store has not begun it.
    pub first_sync: FirstSync,
    /// When histories are compacted.
    pub compaction: CompactionLimits,
    /// The access policy.
    pub access_policy: AccessPolicy,
    /// How new documents merge, by collection.
    pub kinds: Kinds,
    /// Whether it uses document format 2.
    pub format: FormatChoice,
    /// Whether this node pays by the byte.
    pub is_metered: bool,
    /// What this node holds.
    pub hold: Hold,
    /// Whether the data directory ends with the pod. Other nodes do not hand their rows over to such a node.
    pub is_ephemeral: bool,
    /// Whether an operator manages this node. Its neighbours in the cluster are then mostly pods without a volume.
    pub has_operator: bool,
    /// Whether the disk may have the content of files. Until the first [`Input::Files`], none of it counts as safe.
    pub has_content: bool,
}

impl Config {
    /// The settings of a first start, with synchronisation on and the default limits, access policy and kinds.
    pub fn new(me: PeerId, actor: [u8; 16], seed: [u8; 32], cache_bytes: usize, tombstone_ttl: Duration) -> Self {
        Self {
            me,
            actor,
            seed,
            sync_active: true,
            cache_bytes,
            memory: MemoryBudget::UNLIMITED,
            tombstone_ttl,
            clock_checkpoint: None,
            machine: None,
            earlier: EarlierCounts::default(),
            first_sync: FirstSync::Done,
            compaction: CompactionLimits::default(),
            access_policy: AccessPolicy::default(),
            kinds: Kinds::default(),
            format: FormatChoice::New,
            is_metered: false,
            hold: Hold::ALL,
            is_ephemeral: false,
            has_operator: false,
            has_content: false,
        }
    }
}

/// Most documents in [`MeshEngine::written_alone`]. The comparison of roots finds the others.
const MAX_WRITTEN_ALONE: usize = 1 << 16;

/// A node of the mesh, without I/O.
#[derive(Debug)]
pub struct MeshEngine {
    local: Local,
    ledger: Ledger,
    peers: PeerTable,
    neighbours: BTreeMap<PeerId, Neighbour>,
    sync_active: bool,
    /// Callers that wait until peers have everything.
    draining_callers: usize,
    access_policy: AccessPolicy,
    hold: Arc<Hold>,
    has_operator: bool,
    /// Neighbours whose connections the next flush closes: see [`CloseReason::RowsLost`].
    to_reconnect: BTreeSet<PeerId>,
    /// What the previous process knew about receipts. Only [`MeshEngine::restore`] reads it.
    earlier: EarlierCounts,
    /// Uptime before which the unsent writes are not searched again for a refused one.
    next_review: Duration,
    hub: hub::State,
    lost_rights: lost_rights::State,
    /// The changes of the wall clock on which the engine has acted.
    clock_changes: u64,
    /// Documents written while there was no neighbour. The next peer that connects gets them without asking.
    written_alone: SendQueue,
    first_sync: first_sync::State,
    absent: Absent,
    classes: Classes,
    first_senders: FirstSenders,
}

impl MeshEngine {
    /// A node without documents or peers, until it is [restored](MeshEngine::restore).
    pub fn new(config: Config, store: Rc<dyn StoredLedger>) -> Self {
        let Config {
            me,
            actor,
            seed,
            sync_active,
            cache_bytes,
            memory,
            tombstone_ttl,
            clock_checkpoint,
            machine,
            earlier,
            first_sync,
            compaction,
            access_policy,
            kinds,
            format,
            is_metered,
            hold,
            is_ephemeral,
            has_operator,
            has_content,
        } = config;
        let ledger = Ledger::new(store);
        let clock = WallClock::new(machine, clock_checkpoint);
        let settings = Settings { me, actor, cache_bytes, memory, tombstone_ttl, clock, compaction, kinds, format };
        let first_sync = first_sync::State::new(first_sync);
        let run = u32::from_be_bytes([actor[12], actor[13], actor[14], actor[15]]);
        let local = Local {
            me,
            replica: Replica::new(settings, ledger.clone()),
            custody: Custody::new(run, has_content, ledger.clone(), memory.listed_keys()),
            transactions: Transactions::new(ledger.clone()),
            border: Border::default(),
            site_budgets: SiteBudgets::default(),
            stage: first_sync.committed,
            is_leaving: false,
            disk_fault: None,
            newest: Newest::default(),
            is_disk_full: false,
            is_ephemeral,
            has_disk_failed: false,
            uptime: Duration::ZERO,
            rng: ChaCha8Rng::from_seed(seed),
            counters: Counters::default(),
        };
        Self {
            local,
            ledger,
            peers: PeerTable::new(me).metered(is_metered).partial(!hold.is_all()),
            neighbours: BTreeMap::new(),
            sync_active,
            draining_callers: 0,
            access_policy,
            hold: Arc::new(hold),
            has_operator,
            to_reconnect: BTreeSet::new(),
            earlier,
            next_review: Duration::ZERO,
            hub: hub::State::default(),
            lost_rights: lost_rights::State::default(),
            clock_changes: 0,
            written_alone: SendQueue::default(),
            first_sync,
            absent: Absent::default(),
            classes: Classes::default(),
            first_senders: FirstSenders::default(),
        }
    }

    /// What this node holds.
    pub fn hold(&self) -> &Hold {
        &self.hold
    }

    /// The rows of these documents were damaged and are gone. Gets them again from the neighbours.
    pub fn rows_lost(&mut self, keys: &[Key]) {
        for key in keys {
            self.local.replica.discard(key);
            self.neighbours.values_mut().for_each(|neighbour| neighbour.on_row_lost(key));
            for (peer, neighbour) in &self.neighbours {
                if neighbour.names_commits() || neighbour.flow().receives_only(key) {
                    self.to_reconnect.insert(*peer);
                }
            }
        }
        if !keys.is_empty() {
            self.local.custody.record_damage();
            self.count_leftovers();
        }
    }

    /// Handles an event, and adds to `outputs` what the driver must do.
    pub fn handle(&mut self, now: Now, input: Input, rows: &dyn Rows, outputs: &mut Outputs) {
        let Now { uptime, .. } = now;
        let batch = &mut PendingRows { rows, outputs };
        self.set_time(now);
        self.review_format();
        self.local.replica.expire_due(batch);
        match input {
            Input::Tick => {}
            // Without its ledger, the engine cannot tell a new document from a stored one.
            Input::Frame { .. } | Input::Expire { .. } | Input::CollectEarly { .. } if self.ledger.has_failed() => {}
            Input::AwaitPeers { begins } => {
                self.draining_callers =
                    if begins { self.draining_callers + 1 } else { self.draining_callers.saturating_sub(1) };
                let is_awaited = self.draining_callers > 0;
                self.neighbours.values_mut().for_each(|neighbour| neighbour.set_awaited(is_awaited));
            }
            Input::Shutdown => {
                self.local.is_leaving = true;
                self.neighbours.values_mut().for_each(Neighbour::announce_shutdown);
            }
            Input::Write { request, key, edit, options } => {
                let answer = self.write(&key, &edit, options, batch);
                batch.outputs.answers.push((request, answer));
            }
            Input::WriteAll { request, edits } => {
                let answer = self.write_all(&edits, batch);
                batch.outputs.answers.push((request, answer));
            }
            Input::ListUnsent { request, query } => {
                batch.outputs.answers.push((request, Ok(Reply::Unsent(self.list_unsent(&query)))));
            }
            Input::Discard { request, rows } => {
                let count = self.discard_refused(&rows, batch);
                batch.outputs.answers.push((request, Ok(Reply::Discarded(count))));
            }
            Input::AwaitConcern { request, key, .. } | Input::ReadConflicts { request, key }
                if !self.hold.has(&key) =>
            {
                batch.outputs.answers.push((request, Err(RequestError::not_held(&key))));
            }
            Input::AwaitConcern { request, key, concern, limit } => {
                self.on_await(request, key, concern, uptime.saturating_add(limit), uptime, batch.outputs);
            }
            Input::ReadConflicts { request, key } => {
                let conflicts = self.local.replica.conflicts(&key, batch);
                batch.outputs.answers.push((request, conflicts.map(Reply::Conflicts).map_err(writes::refusal)));
            }
            Input::Expire { keys } => {
                // A later `Expire` repeats documents that cannot be read now. A leftover tombstone must reach a holder.
                for key in &keys {
                    if !self.hold.has(key) && !leftovers::is_live(key, batch) {
                        continue;
                    }
                    self.local.replica.expire(key, batch).unwrap_or_default();
                    if self.local.replica.is_collected(key) {
                        self.local.record_collection(key);
                    }
                }
            }
            Input::CollectEarly { keys } => keys.iter().for_each(|key| self.collect_early(key, batch)),
            Input::DiskFull(is_full) => self.set_full(is_full),
            Input::Files(report) => self.on_files(report),
            // Anybody can announce a peer, so its handshake counts for more.
            Input::PeerIsPartial { peer, .. } if self.neighbours.contains_key(&peer) => {}
            Input::PeerIsPartial { peer, is_partial } => self.peers.set_partial(peer, is_partial),
            Input::AddCandidate { source, peer, addresses } => {
                self.peers.add_candidate(source, peer, addresses, uptime)
            }
            Input::RemoveCandidate { source, peer } => {
                let has_left = self.local.custody.is_leaving(&peer);
                self.peers.remove_candidate(source, peer, has_left, &mut batch.outputs.answers);
            }
            Input::Connect { request, peer, addresses } => {
                self.peers.connect(request, peer, addresses, uptime, &mut batch.outputs.answers);
            }
            Input::Disconnect { request, peer } => self.on_disconnect(request, peer, batch.outputs),
            Input::Revoke { peers } => {
                for (peer, conn) in self.peers.revoke(peers, &mut batch.outputs.answers) {
                    self.detach(peer, conn, CloseReason::Revoked, batch.outputs);
                }
            }
            Input::Reinstate { peers } => self.peers.reinstate(&peers),
            Input::DialFailed { peer, failure } => {
                self.peers.dial_failed(peer, failure, uptime, &mut self.local.rng, &mut batch.outputs.answers);
            }
            Input::HandshakeWasted { peer } => self.peers.handshake_wasted(peer),
            Input::ExpectPeers(are_expected) => self.first_sync.expects_peers = are_expected,
            Input::NetworkChanged => self.peers.network_changed(uptime),
            Input::LinkMeasured { conn, peer, link } => self.on_link(conn, peer, link, uptime),
            // Earlier releases do not know `--hold`, and would assume that this node has every document.
            Input::Connected { conn, peer, capabilities, .. }
                if !self.hold.is_all() && !capabilities.has(Capability::Terms) =>
            {
                let reason = "it runs an earlier release, which cannot sync with a node that has --hold: upgrade it";
                let failure = DialFailure::Refused(reason.to_owned());
                self.peers.dial_failed(peer, failure, uptime, &mut self.local.rng, &mut batch.outputs.answers);
                batch.outputs.actions.push(NetworkAction::Close { conn, peer, reason: CloseReason::EarlierRelease });
            }
            Input::Connected { conn, peer, direction, version, capabilities, link, origin } => {
                match self.peers.on_connected(conn, peer, direction, uptime, &mut batch.outputs.answers) {
                    Admission::Rejected(reason) => {
                        batch.outputs.actions.push(NetworkAction::Close { conn, peer, reason });
                    }
                    Admission::Accepted { replaces } => {
                        if let Some(conn) = replaces {
                            let reason = CloseReason::Duplicate;
                            batch.outputs.actions.push(NetworkAction::Close { conn, peer, reason });
                        }
                        self.peers.remember_link(peer, &link);
                        self.peers.set_partial(peer, capabilities.has(Capability::Partial));
                        if !capabilities.has(Capability::Format2) {
                            self.hold_back_format();
                        }
                        self.keep_unfinished(peer, uptime);
                        let unfinished = self.absent.take(&peer, uptime);
                        let most_queued = self.local.replica.budget().queued_documents();
                        let connection = PeerConnection::new(peer, conn, origin, version, capabilities, link);
                        self.attach(peer, Neighbour::new(connection, unfinished, most_queued));
                    }
                }
            }
            Input::Disconnected { conn, peer, is_lost } => {
                if self.peers.on_disconnected(conn, peer, is_lost, uptime, &mut self.local.rng) {
                    self.keep_unfinished(peer, uptime);
                }
            }
            Input::Frame { conn, peer, frame } => self.receive(conn, peer, frame, batch),
            Input::Sent { conn, peer, priority, bytes } => self.release_window(conn, peer, priority, bytes),
            Input::AccessPolicy(policy) => {
                self.access_policy = policy;
                self.apply_permissions();
            }
            Input::Border(border) => self.set_border(Border { pod: self.local.border.pod.clone(), ..border }),
            Input::PodRights(pod) if pod == self.local.border.pod => {}
            Input::PodRights(pod) => self.set_border(Border { pod, ..self.local.border.clone() }),
            Input::Sync { request, active } => {
                self.switch_sync(active, uptime);
                batch.outputs.answers.push((request, Ok(Reply::Done)));
            }
        }
        self.handle_concern_timers(uptime, outputs);
        outputs.actions.extend(self.peers.due(uptime));
    }

    fn on_disconnect(&mut self, request: RequestId, peer: PeerId, outputs: &mut Outputs) {
        let closed = self.peers.ban(peer, &mut outputs.answers);
        if let Ok(Some(conn)) = closed {
            self.detach(peer, conn, CloseReason::Requested, outputs);
        }
        outputs.answers.push((request, closed.map(|_| Reply::Done)));
    }

    /// The commit of a batch with these keys failed: reverts them to their stored state. Leaves those in `keys` whose
    /// stored state cannot be read yet.
    pub fn revert(&mut self, keys: &mut BTreeSet<Key>, rows: &dyn Rows) {
        self.local.transactions.revert(keys);
        keys.retain(|key| {
            let replica = &mut self.local.replica;
            let before = replica.index.version(key);
            let is_reverted = replica.revert(key, rows);
            let is_unchanged = before.is_some() && replica.index.version(key) == before;
            if !is_unchanged && replica.has_row(key) && !replica.is_dispensable(key) {
                // Custody's record is for the state that was in memory. The stored one may even be newer: a reopened
                // store can show rows of a batch that seemed lost.
                self.local.record_unconfirmed(key);
            }
            self.neighbours.values_mut().for_each(|neighbour| neighbour.on_row_reverted(key));
            self.absent.queues().for_each(|queue| queue.restart_transfer(key));
            !is_reverted
        });
        self.local.stage = self.first_sync.committed;
        self.count_leftovers();
        // A disk that fails is not given one batch of leftovers after the other.
        if self.local.custody.cancel_handoff() {
            self.neighbours.values_mut().for_each(Neighbour::restart_acks);
        }
        self.neighbours.values_mut().for_each(|neighbour| neighbour.on_commit_failed(&self.local));
    }

    /// The commit of `outputs` has failed: leaves in them what the driver must still do.
    ///
    /// Frames are dropped, because they may describe rows that were not stored. Neighbours get what they miss at the next
    /// comparison. Dials and closes stay, and callers whose answers depend on the commit get `failure`.
    pub fn abort(&mut self, outputs: &mut Outputs, failure: &RequestError) {
        self.revert_ledger();
        for neighbour in self.neighbours.values_mut() {
            neighbour.on_commit_failed(&self.local);
        }
        outputs.actions.retain(|action| {
            let NetworkAction::Send { conn, peer, priority, frame } = action else { return true };
            self.release_window(*conn, *peer, *priority, frame.len());
            false
        });
        let dependent = outputs.answers.iter_mut().filter(|(_, answer)| depends_on_commit(answer));
        dependent.for_each(|(_, answer)| *answer = Err(failure.clone()));
    }

    /// The changes of the ledger in the last batch were not stored. A later batch repeats them.
    pub fn revert_ledger(&mut self) {
        self.ledger.revert_batch();
        self.local.custody.on_unsaved();
    }

    /// The same if the driver has left them out for lack of space. No batch is made only to repeat them.
    pub fn postpone_ledger(&mut self) {
        self.ledger.revert_batch();
    }

    /// Releases `bytes` of a neighbour's window, because frames of [`NetworkAction::Send`] were sent or dropped.
    fn release_window(&mut self, conn: ConnId, peer: PeerId, priority: Priority, bytes: usize) {
        if let Some(neighbour) = self.neighbours.get_mut(&peer).filter(|neighbour| neighbour.conn() == conn) {
            neighbour.release_window(priority, bytes);
        }
    }

    /// Uptime at which [`Input::Tick`] is due.
    pub fn deadline(&self) -> Option<Duration> {
        if self.ledger.has_failed() {
            return self.peers.deadline().into_iter().chain(self.local.custody.concerns().deadline()).min();
        }
        let neighbours = self.neighbours.values().map(Neighbour::deadline);
        let sync = if self.sync_active {
            neighbours
                .chain(self.first_sync_deadline())
                .chain(self.hub.deadline())
                .chain(self.lost_rights.deadline())
                .min()
        } else {
            None
        };
        let expiry = self.local.replica.next_expiry();
        let correction = self.local.replica.next_correction();
        let has_work = self.local.custody.handoff().has_released()
            || self.local.custody.has_sweeps()
            || self.local.site_budgets.has_changes()
            || self.local.transactions.has_completed();
        let work = has_work.then_some(self.local.uptime);
        let ledger = if self.local.disk_fault.is_none() { self.local.custody.ledger_deadline() } else { None };
        let concerns = self.local.custody.concerns().deadline();
        let quarantine = self.local.replica.quarantine_deadline();
        [self.peers.deadline(), sync, concerns, expiry, correction, work, ledger, quarantine]
            .into_iter()
            .flatten()
            .min()
    }

    /// Every peer, connected or not.
    pub fn peers(&self) -> Vec<PeerView> {
        let views = self.peers.views().map(|view| {
            let is_leaving = self.local.custody.is_leaving(&view.peer);
            let Some(neighbour) = self.neighbours.get(&view.peer) else {
                let queue = self.absent.queue(&view.peer);
                let (backlog, backlog_bytes) = queue.map_or((0, 0), |queue| (queue.len(), queue.unsent_piece_bytes()));
                return PeerView { backlog, backlog_bytes, is_leaving, ..view };
            };
            neighbour.describe(&self.local, PeerView { is_leaving, ..view })
        });
        views.collect()
    }

    /// Whether any source names `peer` as a dial candidate.
    pub fn is_candidate(&self, peer: &PeerId) -> bool {
        self.peers.is_candidate(peer)
    }
}

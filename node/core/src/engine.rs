//! The mesh engine: [`MeshEngine::handle`] takes one [`Input`], and [`MeshEngine::flush`] turns what neighbours lack into
//! frames. The driver then persists, sends and answers.
//!
//! The state is divided into parts, which are the fields of [`MeshEngine`]. The steps that concern several parts are
//! methods of the engine. Read `writes` and `flush` first, and then `broadcast` and `receive`.

// The parts.
mod broadcast;
mod clock;
mod first_sync;
mod hidden;
mod hub;
mod neighbours;
mod unconfirmed;

// The steps.
mod access;
mod connections;
mod drain;
mod flush;
mod format;
#[cfg(feature = "sim")]
mod inspect;
mod leftovers;
mod load;
mod lost_rights;
mod receive;
mod resources;
mod stats;
mod writes;

use crate::base::ids::{Key, PeerId};
use crate::base::memory::MemoryBudget;
use crate::base::timestamp::Now;
use crate::base::wall_clock::{ClockCheckpoint, WallClock};
use crate::connection::capability::Capability;
use crate::custody::{Custody, EarlierCounts};
use crate::docs::Kinds;
use crate::docs::compaction::CompactionLimits;
use crate::docs::format::FormatChoice;
use crate::event::{CloseReason, Input, NetworkAction, Outputs, Reply, RequestError};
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
use crate::sync::newest::Newest;
use crate::sync::transactions::Transactions;
use broadcast::Broadcast;
use clock::ClockFollower;
use first_sync::FirstSyncTracker;
use hidden::HiddenDocuments;
use hub::HubReports;
use neighbours::Neighbours;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use unconfirmed::UnconfirmedReview;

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

/// A node of the mesh, without I/O.
#[derive(Debug)]
pub struct MeshEngine {
    // This node.
    local: Local,
    ledger: Ledger,
    clock: ClockFollower,
    first_sync: FirstSyncTracker,
    /// What the previous process knew about receipts. Only [`MeshEngine::restore`] reads it.
    earlier: EarlierCounts,

    // Which documents it holds, shows and shares.
    hold: Arc<Hold>,
    access_policy: AccessPolicy,
    hidden: HiddenDocuments,

    // Its peers.
    peers: PeerTable,
    neighbours: Neighbours,
    /// Neighbours whose connections the next flush closes: see [`CloseReason::RowsLost`].
    to_reconnect: BTreeSet<PeerId>,
    broadcast: Broadcast,
    review: UnconfirmedReview,
    hub_reports: HubReports,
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
        let first_sync = FirstSyncTracker::new(first_sync);
        let run = u32::from_be_bytes([actor[12], actor[13], actor[14], actor[15]]);
        let local = Local {
            me,
            replica: Replica::new(settings, ledger.clone()),
            custody: Custody::new(run, has_content, ledger.clone(), memory.listed_keys()),
            transactions: Transactions::new(ledger.clone()),
            border: Border::default(),
            site_budgets: SiteBudgets::default(),
            stage: first_sync.committed(),
            is_leaving: false,
            disk_fault: None,
            newest: Newest::default(),
            is_disk_full: false,
            is_ephemeral,
            has_operator,
            has_disk_failed: false,
            uptime: Duration::ZERO,
            rng: ChaCha8Rng::from_seed(seed),
            counters: Counters::default(),
        };
        Self {
            local,
            ledger,
            clock: ClockFollower::default(),
            first_sync,
            earlier,
            peers: PeerTable::new(me).metered(is_metered).partial(!hold.is_all()),
            hold: Arc::new(hold),
            access_policy,
            hidden: HiddenDocuments::default(),
            neighbours: Neighbours::new(sync_active),
            to_reconnect: BTreeSet::new(),
            broadcast: Broadcast::default(),
            review: UnconfirmedReview::default(),
            hub_reports: HubReports::default(),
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
            for (peer, neighbour) in self.neighbours.iter() {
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
        self.clock.set_time(now, &mut self.local, &mut self.neighbours);
        self.review_format();
        // Due documents expire first, so that the input finds them expired.
        self.local.replica.expire_due(batch);
        match input {
            Input::Tick => {}
            // Without its ledger, the engine cannot tell a new document from a stored one.
            Input::Frame { .. } | Input::Expire { .. } | Input::CollectEarly { .. } if self.ledger.has_failed() => {}
            Input::AwaitPeers { begins } => self.neighbours.count_draining_caller(begins),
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
                batch
                    .outputs
                    .answers
                    .push((request, conflicts.map(Reply::Conflicts).map_err(writes::to_request_error)));
            }
            Input::Expire { keys } => keys.iter().for_each(|key| self.expire(key, batch)),
            Input::CollectEarly { keys } => keys.iter().for_each(|key| self.collect_early(key, batch)),
            Input::DiskFull(is_full) => self.set_full(is_full),
            Input::Files(report) => self.on_files(report),
            // Anybody can announce a peer, so its handshake counts for more.
            Input::PeerIsPartial { peer, .. } if self.neighbours.contains(&peer) => {}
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
            Input::ExpectPeers(are_expected) => self.first_sync.expect_peers(are_expected),
            Input::NetworkChanged => self.peers.network_changed(uptime),
            Input::LinkMeasured { conn, peer, link } => self.on_link(conn, peer, link, uptime),
            Input::Connected { conn, peer, capabilities, .. }
                if !self.hold.is_all() && !capabilities.has(Capability::Terms) =>
            {
                self.refuse_earlier_release(conn, peer, batch.outputs);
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
                        self.accept(peer, PeerConnection::new(peer, conn, origin, version, capabilities, link));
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
                if !active {
                    self.broadcast.on_sync_off();
                }
                self.neighbours.switch_sync(active, uptime);
                batch.outputs.answers.push((request, Ok(Reply::Done)));
            }
        }
        self.handle_concern_timers(uptime, outputs);
        outputs.actions.extend(self.peers.due(uptime));
    }

    /// Expires the document of `key`, or collects its tombstone, if that is due.
    fn expire(&mut self, key: &Key, batch: &mut PendingRows<'_>) {
        if !self.hold.has(key) && !leftovers::is_live(key, batch) {
            // A leftover tombstone must reach a holder first.
            return;
        }
        // If the row cannot be read now, a later `Input::Expire` names it again.
        self.local.replica.expire(key, batch).unwrap_or_default();
        if self.local.replica.is_collected(key) {
            self.local.record_collection(key);
        }
    }

    /// Uptime at which [`Input::Tick`] is due.
    pub fn deadline(&self) -> Option<Duration> {
        if self.ledger.has_failed() {
            // No batch does any other work until the ledger is reloaded, so other timers would stay due.
            return self.peers.deadline().into_iter().chain(self.local.custody.concerns().deadline()).min();
        }
        let neighbours = self.neighbours.values().map(Neighbour::deadline);
        let sync = if self.neighbours.is_sync_active() {
            neighbours
                .chain(self.first_sync.deadline(&self.neighbours))
                .chain(self.hub_reports.deadline())
                .chain(self.hidden.deadline())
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
        let quarantine = self.local.replica.quarantine.deadline();
        [self.peers.deadline(), sync, concerns, expiry, correction, work, ledger, quarantine]
            .into_iter()
            .flatten()
            .min()
    }
}

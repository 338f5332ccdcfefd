//! Custody: which rows of this node are stored on another disk.
//!
//! Only a receipt proves a copy. It holds while the disk of its peer has the commit that the peer has named last.
//! Sending, silence and an empty send queue prove nothing. The unsent count, write
//! concerns, handoff and the verdict of a drain all follow from receipts, and no other module judges a copy. This module
//! knows no frames: `neighbour/confirm.rs` turns the answers of neighbours into receipts.
//!
//! Custody keeps one entry for each unconfirmed write and each waiting caller, never one for each row and peer.
//! - `waiting` has those entries in the ledger, and `sweep` changes many of them.
//! - `save` and `restore` let the next process continue the counts.
//! - `disks` remembers the last commit of each peer, and voids the receipts of a disk that has lost it. It counts those
//!   losses, so that receipts for the content of files end with them too.
//! - `hub` counts what the hub of a site lacks.

mod concerns;
mod cover;
mod disks;
mod files;
mod handoff;
mod hub;
mod only_copy;
mod records;
mod restore;
mod save;
mod sweep;
mod unconfirmed;
mod verdict;
mod waiting;

pub(crate) use cover::Answers;
pub(crate) use disks::Findings;
pub use only_copy::unsent_version;
pub use restore::EarlierCounts;
pub(crate) use sweep::{Proof, Receipt, RowFilter};
pub(crate) use unconfirmed::Unconfirmed;
pub use verdict::{Copies, DrainFor, Pending, Verdict};

use crate::base::ids::{ConnId, Key, PeerId, RequestId};
use crate::event::{FileReport, Outputs, WriteConcern};
use crate::policies::hold::Hold;
use crate::replica::Replica;
use crate::storage::disk_history::DiskHistory;
use crate::storage::ledger::Ledger;
use crate::sync::flow::Flow;
use crate::sync::scope::Scope;
use crate::sync::unsent::{Mark, Obstacle};
use concerns::Concerns;
use disks::{Doubt, PeerDisks};
use files::Files;
use handoff::Handoff;
use hub::HubCount;
use save::Saved;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use sweep::{Recount, Sweep, Work};
use unconfirmed::Notes;
use waiting::{Count, Waiting, WaitingRows};

/// What the receipts of a connected peer are worth.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnectedPeer {
    pub(crate) conn: ConnId,
    /// Whether the peer is the hub of this site.
    pub(crate) is_hub: bool,
    /// Whether its disk may end with its pod, and that of this node does not.
    pub(crate) is_weaker: bool,
    /// Whether its disk outlasts its pod.
    pub(crate) has_volume: bool,
    /// Whether it names its commits. An earlier release does not.
    pub(crate) names_commits: bool,
}

/// What a peer has shown on its present connection.
#[derive(Debug)]
struct Connection {
    peer: ConnectedPeer,
    history: Option<DiskHistory>,
    /// A hash of the terms of both sides, which decide what the peer can confirm. None until they are known.
    terms: Option<u64>,
    /// The rows that flow to it, and that a comparison therefore finds. None: all.
    sent: Option<Scope>,
    /// What it holds, if it has leftovers too. It shows those to hand them over, and then drops them.
    keeps_only: Option<Arc<Hold>>,
    /// Whether it has had every document, so that a shutdown need not wait.
    has_had_documents: bool,
    /// The last mark at which it had every row, collected deletes too. Its copy stands in for other receipts.
    complete_at: Option<Mark>,
}

/// Whether one peer had every row of this node. It may shorten a shutdown, and never permits a deletion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Replication {
    /// A peer that stays had everything. Ends with a local write, or when a peer announces its shutdown.
    #[default]
    Replicated,
    /// A peer has announced its shutdown since, possibly that one. Ends when another has everything, or with a local
    /// write.
    PeerLeaving,
    /// There is a write that no such peer is known to have. Ends when a peer has everything.
    Unreplicated,
}

/// What this node knows about the copies of its rows.
#[derive(Debug)]
pub(crate) struct Custody {
    mark: Mark,
    /// The commits of this node.
    history: DiskHistory,
    waiting: WaitingRows,
    /// By [`Count`].
    notes: [Notes; 3],
    sweeps: VecDeque<Sweep>,
    page_rows: usize,
    /// None unless this node belongs to a site.
    hub: Option<HubCount>,
    replication: Replication,
    connected: BTreeMap<PeerId, Connection>,
    disks: PeerDisks,
    /// The connected peers that may lack rows that they have confirmed.
    doubts: BTreeMap<PeerId, Doubt>,
    /// Peers that announced their shutdown and have not reconnected since.
    leaving: BTreeSet<PeerId>,
    concerns: Concerns,
    handoff: Handoff,
    files: Files,
    ledger: Ledger,
    saved: Saved,
    /// The row for which the last drain found no copy. The next search begins with it.
    uncovered: Option<Key>,
}

impl Custody {
    /// `run`: random for each process. `has_content`: see [`Config`](crate::Config).
    pub(crate) fn new(run: u32, has_content: bool, ledger: Ledger, most_listed: usize) -> Self {
        Self {
            mark: 0,
            history: DiskHistory::new(run),
            waiting: WaitingRows::new(ledger.clone(), most_listed),
            notes: Default::default(),
            sweeps: VecDeque::new(),
            page_rows: sweep::PAGE_ROWS,
            hub: None,
            replication: Replication::default(),
            connected: BTreeMap::new(),
            disks: PeerDisks::default(),
            doubts: BTreeMap::new(),
            leaving: BTreeSet::new(),
            concerns: Concerns::default(),
            handoff: Handoff::default(),
            files: Files::new(has_content),
            ledger,
            saved: Saved::default(),
            uncovered: None,
        }
    }

    pub(crate) const fn history(&self) -> &DiskHistory {
        &self.history
    }

    /// Writes that no peer has confirmed.
    pub(crate) const fn unsent(&self) -> Unconfirmed<'_> {
        self.unconfirmed(Count::Unsent)
    }

    const fn unconfirmed(&self, count: Count) -> Unconfirmed<'_> {
        Unconfirmed { rows: &self.waiting, count, notes: &self.notes[count as usize] }
    }

    pub(crate) const fn concerns(&self) -> &Concerns {
        &self.concerns
    }

    /// The rows that lack a receipt, of a lasting disk or of the hub. They are read when they are needed.
    pub(crate) fn unconfirmed_keys(&self) -> impl Iterator<Item = Key> + use<> {
        self.waiting.keys()
    }

    /// Names a write that every neighbour refuses, and one that the hub does.
    pub(crate) fn set_refused(&mut self, by_all: Option<(Key, Obstacle)>, by_hub: Option<(Key, Obstacle)>) {
        self.notes[Count::Unsent as usize].refused = by_all;
        self.notes[Count::NotAtHub as usize].refused = by_hub;
    }

    /// A caller waits for receipts of `key` until `deadline`. Returns whether it needs any.
    pub(crate) fn add_concern(
        &mut self,
        request: RequestId,
        key: &Key,
        concern: WriteConcern,
        deadline: Duration,
        uptime: Duration,
        outputs: &mut Outputs,
    ) -> bool {
        let mark = self.next_mark();
        self.concerns.add(request, (key, mark), concern, (uptime, deadline), outputs)
    }

    /// Answers callers whose deadline has passed. Returns whether it is time to repeat the requests of the others.
    pub(crate) fn handle_timers(&mut self, uptime: Duration, outputs: &mut Outputs) -> bool {
        self.concerns.handle_timers(uptime, outputs)
    }

    pub(crate) fn record_files(&mut self, report: &FileReport) {
        self.files.apply(report);
    }

    /// Rows of this node were damaged, so its own receipts are void.
    pub(crate) fn record_damage(&mut self) {
        self.history.start_over();
    }

    /// The present mark.
    pub(crate) const fn mark(&self) -> Mark {
        self.mark
    }

    /// A new mark, for a change or a question.
    pub(crate) const fn next_mark(&mut self) -> Mark {
        self.mark += 1;
        self.mark
    }

    pub(crate) const fn replication(&self) -> Replication {
        self.replication
    }

    /// `key` was written at this wall time, and this node may have the only copy.
    pub(crate) fn record_write(&mut self, key: &Key, written: Duration) {
        let mark = self.next_mark();
        self.waiting.add(Count::Unsent, key, written, mark);
    }

    /// The tombstone of `key` was collected. If it is an expiry, a comparison of deletes that began earlier may lack it.
    pub(crate) fn record_collection(&mut self, key: &Key) {
        let mark = self.next_mark();
        self.waiting.update(key, |waiting| waiting.renew(mark));
    }

    /// There is nothing left to deliver of `key`.
    pub(crate) fn forget(&mut self, key: &Key) {
        self.files.remove(key);
        self.waiting.update(key, |waiting| *waiting = Waiting::default());
    }

    /// Applies a receipt for many rows.
    pub(crate) fn accept(&mut self, receipt: Receipt, replica: &Replica) {
        if !self.is_leaving(&receipt.peer) && Count::ALL.into_iter().any(|count| !self.unconfirmed(count).is_empty()) {
            self.sweep(Work::Confirm(receipt), replica);
        }
    }

    /// The disk of `peer` has `key` as it was at the mark `as_of`. `is_leftover`: whether this node holds it no longer,
    /// and the peer may write it here, so that it can come back.
    pub(crate) fn accept_key(
        &mut self,
        peer: PeerId,
        key: &Key,
        as_of: Mark,
        is_leftover: bool,
        outputs: &mut Outputs,
    ) {
        let Some(connected) = self.confirm(&peer, key, as_of) else { return };
        self.concerns.acknowledged(peer, connected.has_volume, key, as_of, outputs);
        if is_leftover && self.is_lasting(&peer) && self.files.is_safe(key, |conn| self.lasts(conn)) {
            self.handoff.release(key, as_of);
        }
    }

    /// Applies a receipt to the counts. Returns None if it is worth nothing.
    fn confirm(&mut self, peer: &PeerId, key: &Key, as_of: Mark) -> Option<ConnectedPeer> {
        let connection = self.connected.get(peer)?;
        // The disk of a peer that shuts down may go with it.
        if self.is_leaving(peer) || connection.keeps_only.as_ref().is_some_and(|hold| !hold.has(key)) {
            return None;
        }
        let connected = connection.peer;
        if self.ledger.is_full() {
            return Some(connected);
        }
        let mut is_relied_on = false;
        let mut is_sent = true;
        self.waiting.update(key, |waiting| {
            if connected.is_weaker {
                waiting.confirm_in_pod(as_of);
            } else {
                is_relied_on |= waiting.confirm(Count::OnlyInPods, as_of);
                is_relied_on |= waiting.confirm(Count::Unsent, as_of);
            }
            // A peer also confirms rows that it gets only from other nodes. Its terms do not say which those are.
            is_sent = !is_relied_on || connection.sent.as_ref().is_none_or(|sent| sent.has(key));
            if connected.is_hub {
                is_relied_on |= waiting.confirm(Count::NotAtHub, as_of);
            }
        });
        if is_relied_on {
            self.disks.on_receipt(*peer, if is_sent { connection.terms } else { None });
        }
        Some(connected)
    }

    /// The receipts of `peer` cover every row that it can be asked about, and it may have all of them. `has_deletes`:
    /// whether those include the collected deletes. An earlier release cannot be asked about them.
    pub(crate) fn record_complete_copy(&mut self, peer: &PeerId, has_deletes: bool) {
        if self.is_leaving(peer) || !self.unsent().is_empty() {
            return;
        }
        self.replication = Replication::Replicated;
        if let Some(connection) = self.connected.get_mut(peer) {
            connection.has_had_documents = true;
            if has_deletes {
                connection.complete_at = Some(self.mark);
            }
            // Its copy stands in for the receipts of a peer that loses its disk.
            if !connection.peer.is_weaker {
                self.disks.on_receipt(*peer, connection.terms);
            }
        }
    }

    /// There is a row that no peer with everything is known to have.
    pub(crate) const fn void_complete_copy(&mut self) {
        self.replication = Replication::Unreplicated;
    }

    /// The peer that had everything may be one that shuts down.
    pub(crate) fn doubt_complete_copy(&mut self) {
        if self.replication == Replication::Replicated {
            self.replication = Replication::PeerLeaving;
        }
    }

    pub(crate) fn is_leaving(&self, peer: &PeerId) -> bool {
        self.leaving.contains(peer)
    }

    /// `peer` announces its shutdown. Forgets earlier peers unless they are `known`. Returns whether that is news.
    pub(crate) fn record_leaving(&mut self, peer: PeerId, known: impl Fn(&PeerId) -> bool) -> bool {
        self.leaving.retain(known);
        self.leaving.insert(peer)
    }

    /// Whether this node may give up a copy because `peer` has one: the peer is connected and stays, and its disk lasts
    /// as long as that of this node.
    pub(crate) fn is_lasting(&self, peer: &PeerId) -> bool {
        self.connected.get(peer).is_some_and(|connected| !connected.peer.is_weaker) && !self.is_leaving(peer)
    }

    fn lasts(&self, conn: ConnId) -> bool {
        self.connected.iter().any(|(peer, connected)| connected.peer.conn == conn && self.is_lasting(peer))
    }

    pub(crate) fn has_several_peers(&self) -> bool {
        self.connected.len() > 1
    }

    /// `peer` has a new connection.
    pub(crate) fn connect(&mut self, peer: PeerId, connected: ConnectedPeer) {
        self.leaving.remove(&peer);
        self.connected.insert(
            peer,
            Connection {
                peer: connected,
                history: None,
                terms: None,
                sent: None,
                keeps_only: None,
                has_had_documents: false,
                complete_at: None,
            },
        );
        if !connected.names_commits {
            self.on_unnamed_disk(peer);
        }
    }

    /// A restricted pod has a new connection. It may be unable to pass a row on, so its receipts are worth nothing.
    pub(crate) fn connect_restricted(&mut self, peer: &PeerId) {
        self.leaving.remove(peer);
    }

    /// The terms of the connection to `peer` now have this hash, and this `flow`.
    pub(crate) fn set_terms(&mut self, peer: &PeerId, terms: u64, flow: &Flow) {
        self.cancel_receipts(|receipt| receipt.peer == *peer);
        if let Some(connection) = self.connected.get_mut(peer) {
            connection.terms = Some(terms);
            connection.sent = flow.sent().cloned();
            connection.keeps_only = flow.theirs().has_leftovers.then(|| Arc::clone(&flow.theirs().hold));
        }
        if flow.theirs().has_leftovers && self.is_hub(peer) {
            self.on_leftovers_of_hub(*peer, terms);
        }
    }

    /// The connection to `peer` has ended. A doubt about it must be [resolved](Custody::resolve_doubt) before.
    pub(crate) fn disconnect(&mut self, peer: &PeerId, replica: &Replica) {
        let Some(connection) = self.connected.remove(peer) else { return };
        self.cancel_receipts(|receipt| receipt.peer == *peer);
        self.disks.on_disconnect(peer, self.mark);
        if connection.peer.is_hub {
            self.announce_losses_of_hub();
        } else if connection.peer.is_weaker {
            // None of its receipts outlasts the connection.
            self.disks.remove(peer);
        }
        if connection.peer.is_weaker {
            self.void_receipts_of_pods(replica);
        }
        // The complete copy may have ended with that pod.
        let has_other_copy = self.staying().any(|other| other.has_had_documents);
        if !connection.peer.has_volume && connection.has_had_documents && !has_other_copy {
            self.doubt_complete_copy();
        }
    }

    /// A pod may have had the only other copies. Those that are still there confirm the rows again.
    fn void_receipts_of_pods(&mut self, replica: &Replica) {
        match self.last_complete_copy() {
            _ if self.waiting.len(Count::OnlyInPods) == 0 => {}
            // Pods come and go all the time. What another peer had already needs no new receipt.
            Some(complete_at) => self.sweep(Work::VoidPods(complete_at), replica),
            None => self.waiting.void_pods(),
        }
    }

    /// The receipts for these rows are void. `is_loss`: see [`Recount`].
    fn recount(&mut self, count: Count, rows: RowFilter, is_loss: bool, replica: &Replica) {
        let recount = Recount { count, rows, is_loss, since: replica.clock().time(), mark: self.next_mark() };
        self.sweep(Work::Recount(recount), replica);
    }

    /// The last mark at which a connected peer that stays had every row.
    fn last_complete_copy(&self) -> Option<Mark> {
        self.staying().filter_map(|connection| connection.complete_at).max()
    }

    fn staying(&self) -> impl Iterator<Item = &Connection> {
        self.connected.iter().filter(|(peer, _)| !self.is_leaving(peer)).map(|(_, connection)| connection)
    }

    /// See [`FileReport::undescribed`].
    pub(crate) const fn undescribed_files(&self) -> usize {
        self.files.undescribed()
    }

    /// How many files have no copy that lasts, if that is known, and whether a neighbour will fetch them.
    pub(crate) fn files_without_copy(&self, replica: &Replica) -> (Option<usize>, bool) {
        (self.files.without_copy(replica.files(), |conn| self.lasts(conn)), self.files.has_keeper())
    }
}

/// What only the simulator may see or change.
#[cfg(feature = "sim")]
impl Custody {
    pub(crate) const fn set_limits(&mut self, most_listed: usize, page_rows: usize) {
        self.waiting.most_listed = most_listed;
        self.page_rows = page_rows;
    }

    /// Whether `key` counts as unsent, or as not at the hub.
    pub(crate) fn counts(&self, key: &Key, is_for_hub: bool, replica: &Replica) -> bool {
        let count = if is_for_hub { Count::NotAtHub } else { Count::Unsent };
        self.waiting.has(count, key) || self.will_count(count, key, replica)
    }
}

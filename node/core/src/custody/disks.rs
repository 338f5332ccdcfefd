//! The disks of peers, and what happens to their receipts when they lose commits.
//!
//! A peer names its last commit before each frame, and its [history](DiskHistory) on each connection. If the history
//! lacks the commit that this node remembers, the disk was emptied, restored or damaged. The comparison of the two nodes
//! then finds the rows that it lacks. If the comparison cannot finish, every row that the peer may have confirmed counts.

use super::Custody;
use super::sweep::RowFilter;
use super::waiting::Count;
use crate::base::ids::{Key, PeerId};
use crate::policies::access::{Border, Visibility};
use crate::replica::Replica;
use crate::storage::disk_history::{Commit, DiskHistory};
use crate::sync::flow::Flow;
use crate::sync::scope::Scope;
use crate::sync::unsent::Mark;
use std::collections::{BTreeMap, BTreeSet};

/// Most disks that a node remembers.
const MAX_DISKS: usize = 1 << 14;

/// The terms under which a disk has confirmed rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ConfirmedUnder {
    #[default]
    Nothing,
    /// Always those with this hash.
    Terms(u64),
    /// Different or unknown ones, so it may have confirmed any row.
    AnyTerms,
}

/// What this node remembers of the disk of one peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct PeerDisk {
    /// All its receipts hold while it has this commit. None: it was empty, or `is_unnamed`.
    pub(super) last_commit: Option<Commit>,
    /// Whether it may have given receipts without naming a commit, because one of the two nodes ran an earlier release.
    pub(super) is_unnamed: bool,
    pub(super) confirmed_under: ConfirmedUnder,
    /// How often it has lost commits, or this node has lost the record that would show that.
    pub(super) losses: u32,
    /// The mark at which its last connection to this process ended.
    pub(super) parted_at: Mark,
}

impl PeerDisk {
    /// The disk may have confirmed anything, at an unknown commit. A loss would go unnoticed, so this counts as one.
    pub(super) const fn distrust(&mut self) {
        *self = Self {
            last_commit: None,
            is_unnamed: true,
            confirmed_under: ConfirmedUnder::AnyTerms,
            losses: self.losses.wrapping_add(1),
            parted_at: 0,
        };
    }
}

#[derive(Debug, Default)]
pub(super) struct PeerDisks {
    known: BTreeMap<PeerId, PeerDisk>,
    /// The peers whose records in the ledger are outdated.
    changed: BTreeSet<PeerId>,
}

impl PeerDisks {
    pub(super) fn get(&self, peer: &PeerId) -> Option<PeerDisk> {
        self.known.get(peer).copied()
    }

    /// Adds a disk as the ledger has it.
    pub(super) fn restore(&mut self, peer: PeerId, disk: PeerDisk) {
        self.known.insert(peer, disk);
    }

    pub(super) fn update(&mut self, peer: PeerId, change: impl FnOnce(&mut PeerDisk)) {
        if self.known.len() >= MAX_DISKS
            && !self.known.contains_key(&peer)
            && let Some((&first, _)) = self.known.first_key_value()
        {
            self.remove(&first);
        }
        let disk = self.known.entry(peer).or_default();
        let before = *disk;
        change(disk);
        if *disk != before {
            self.mark_changed(peer);
        }
    }

    pub(super) fn remove(&mut self, peer: &PeerId) {
        if self.known.remove(peer).is_some() {
            self.mark_changed(*peer);
        }
    }

    pub(super) fn mark_changed(&mut self, peer: PeerId) {
        self.changed.insert(peer);
    }

    pub(super) fn mark_all_changed(&mut self) {
        self.changed.extend(self.known.keys());
    }

    /// Whether so many records are outdated that they should not wait for a write.
    pub(super) fn has_many_changes(&self) -> bool {
        self.changed.len() >= MAX_DISKS
    }

    pub(super) fn take_changed(&mut self) -> BTreeSet<PeerId> {
        std::mem::take(&mut self.changed)
    }

    pub(super) fn on_receipt(&mut self, peer: PeerId, terms: Option<u64>) {
        let present = terms.map_or(ConfirmedUnder::AnyTerms, ConfirmedUnder::Terms);
        self.update(peer, |disk| {
            if disk.confirmed_under == ConfirmedUnder::Nothing {
                disk.confirmed_under = present;
            } else if disk.confirmed_under != present {
                disk.confirmed_under = ConfirmedUnder::AnyTerms;
            }
        });
    }

    pub(super) fn on_disconnect(&mut self, peer: &PeerId, mark: Mark) {
        if let Some(disk) = self.known.get_mut(peer) {
            disk.parted_at = mark;
        }
    }
}

/// Why a connected peer may lack rows that it has confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    /// Nothing shows whether it has the same disk. Only the rows that it is found to lack count again.
    Unnamed,
    /// It has lost commits.
    WentBack,
}

/// What the comparison with a peer in doubt has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Findings {
    /// Every row that flows to the peer, and that it lacked.
    Complete,
    /// Perhaps not all of them, and it will find no more.
    Incomplete,
}

impl Custody {
    /// `peer` names the commits of its disk.
    pub(crate) fn on_disk_history(&mut self, peer: PeerId, history: DiskHistory) {
        let Some(connection) = self.connected.get_mut(&peer) else { return };
        if connection.history.is_some() {
            // Each stream begins with it. It has only grown, because a node that loses rows closes its connections.
            self.on_commit_number(peer, history.present().number);
            return;
        }
        let disk = self.disks.get(&peer).unwrap_or_default();
        if disk.last_commit.is_some_and(|commit| !history.contains(commit)) {
            self.doubts.insert(peer, Doubt::WentBack);
            self.disks.update(peer, |disk| disk.losses = disk.losses.wrapping_add(1));
        } else if disk.is_unnamed || connection.peer.is_hub {
            // A hub may have given receipts to siblings, for commits that this node does not know.
            self.doubts.entry(peer).or_insert(Doubt::Unnamed);
        }
        self.disks.update(peer, |disk| disk.last_commit = history.last_commit());
        connection.history = Some(history);
    }

    /// The following frames of `peer` may confirm the rows of its commits up to `number`.
    pub(crate) fn on_commit_number(&mut self, peer: PeerId, number: u64) {
        if let Some(connection) = self.connected.get_mut(&peer)
            && let Some(history) = &mut connection.history
        {
            history.advance_to(number);
            self.disks.update(peer, |disk| disk.last_commit = history.last_commit());
        }
    }

    /// `peer` connects, and runs an earlier release.
    pub(super) fn on_unnamed_disk(&mut self, peer: PeerId) {
        if self.disks.get(&peer).is_some() || self.is_hub(&peer) {
            self.doubts.insert(peer, Doubt::Unnamed);
        }
        self.disks.update(peer, |disk| {
            disk.last_commit = None;
            disk.is_unnamed = true;
        });
    }

    /// `peer` has not had its first sync. If nothing names its disk, that is the sign of a new one.
    pub(crate) fn on_new_store(&mut self, peer: &PeerId) {
        if let Some(doubt) = self.doubts.get_mut(peer) {
            *doubt = Doubt::WentBack;
        }
    }

    /// The hub `peer` hands over rows, which it may have confirmed to siblings. Its new history shows that only to a node
    /// that knows one of its earlier commits.
    pub(super) fn on_leftovers_of_hub(&mut self, peer: PeerId, terms: u64) {
        if self.disks.get(&peer).unwrap_or_default().confirmed_under != ConfirmedUnder::Nothing {
            // This node knows a commit, and a further handoff begins another history.
            return;
        }
        self.doubts.insert(peer, Doubt::WentBack);
        // The hub names its leftovers until its process ends. Later connections must not count the rows again.
        self.disks.on_receipt(peer, Some(terms));
    }

    /// The process of `peer`, and its last number, if it has named them on its present connection.
    #[cfg(feature = "sim")]
    pub(crate) fn named_by(&self, peer: &PeerId) -> Option<Commit> {
        Some(self.connected.get(peer)?.history.as_ref()?.present())
    }

    /// See [`PeerView::disk_losses`](crate::PeerView::disk_losses).
    pub(crate) fn disk_losses(&self, peer: &PeerId) -> Option<u32> {
        Some(self.disks.get(peer)?.losses)
    }

    pub(crate) fn peers_in_doubt(&self) -> Vec<PeerId> {
        self.doubts.keys().copied().collect()
    }

    /// Whether `peer` has lost commits, and not all rows that it lacks are counted yet.
    pub(crate) fn has_gone_back(&self, peer: &PeerId) -> bool {
        self.doubts.get(peer) == Some(&Doubt::WentBack)
    }

    /// `peer` has shown that it lacks the present state of these rows.
    pub(crate) fn on_missing_rows(&mut self, peer: &PeerId, keys: &[Key], replica: &Replica) {
        let now = replica.clock().time();
        if self.is_hub(peer) {
            self.on_missing_at_hub(keys, now);
        }
        // Any other peer was only offline, and other disks have confirmed the rows.
        if !self.doubts.contains_key(peer) || !self.relies_on(peer) {
            return;
        }
        // An earlier receipt that is still being applied would remove them from the count.
        self.cancel_receipts(|receipt| receipt.peer == *peer);
        for key in keys {
            if !self.unsent().has(key) {
                self.record_write(key, now);
            }
        }
        if !self.unsent().is_empty() {
            self.void_complete_copy();
        }
    }

    /// Ends the doubt about `peer`, by counting the rows that it may lack although the comparison has not found them.
    pub(crate) fn resolve_doubt(
        &mut self,
        peer: &PeerId,
        findings: Findings,
        flow: &Flow,
        replica: &Replica,
        border: &Border,
    ) {
        let Some(&doubt) = self.doubts.get(peer) else { return };
        let relies_on_it = self.relies_on(peer);
        self.doubts.remove(peer);
        let Some(connection) = self.connected.get(peer) else { return };
        let connected = connection.peer;
        let has_same_terms = match self.disks.get(peer).unwrap_or_default().confirmed_under {
            ConfirmedUnder::Nothing => true,
            ConfirmedUnder::Terms(terms) => Some(terms) == connection.terms,
            ConfirmedUnder::AnyTerms => false,
        };
        // A hub that has lacked some confirmed rows may lack others.
        let went_back = doubt == Doubt::WentBack || (connected.is_hub && self.has_hub_lost_rows());
        if connected.names_commits && (went_back || findings == Findings::Complete) {
            self.disks.update(*peer, |disk| disk.is_unnamed = false);
        }
        if !went_back {
            return;
        }
        let is_incomplete = findings == Findings::Incomplete;
        if !is_incomplete && flow.is_all() {
            return;
        }

        let sent = flow.sent().cloned();
        if relies_on_it && (is_incomplete || !has_same_terms) {
            let sent = sent.clone();
            let rows = RowFilter::new(move |key, _| may_lack(key, sent.as_ref(), is_incomplete, has_same_terms));
            self.recount(Count::Unsent, rows, false, replica);
        }
        if connected.is_hub && self.hub.is_some() {
            let confirmable = flow.confirmable_there().cloned();
            let border = border.clone();
            let visibility = Visibility::of(&border);
            let rows = RowFilter::new(move |key, _| {
                let is_unverified = if confirmable.as_ref().is_none_or(|confirmable| confirmable.has(key)) {
                    // A hub should also have the rows that this site may only read.
                    is_incomplete
                } else {
                    // A sibling may have had the receipt, under any terms. Hidden rows wait only to be discarded.
                    visibility.shows(key)
                };
                (may_lack(key, sent.as_ref(), is_incomplete, has_same_terms) || is_unverified)
                    && border.sends(key.collection())
            });
            self.recount(Count::NotAtHub, rows, true, replica);
        }
    }

    /// Whether the disk of `peer` may have lost the only lasting copy of some rows.
    pub(super) fn relies_on(&self, peer: &PeerId) -> bool {
        let Some(disk) = self.disks.get(peer) else { return false };
        let is_weaker = self.connected.get(peer).is_some_and(|connection| connection.peer.is_weaker);
        // The receipts of a pod have ended with its last connection, unless it had a volume then.
        if is_weaker && (disk.is_unnamed || disk.confirmed_under == ConfirmedUnder::Nothing) {
            return false;
        }
        if !disk.is_unnamed && !self.has_gone_back(peer) {
            // It has all that it has confirmed to this node.
            return false;
        }
        let has_other_copy = self.connected.iter().any(|(other, connection)| {
            other != peer && self.is_lasting(other) && connection.complete_at >= Some(disk.parted_at)
        });
        !has_other_copy
    }

    pub(super) fn is_hub(&self, peer: &PeerId) -> bool {
        self.connected.get(peer).is_some_and(|connection| connection.peer.is_hub)
    }
}

/// Whether a peer whose disk went back may lack the row `key`, although the comparison has not found that. `sent`: the
/// rows that flow to the peer, or None for all.
fn may_lack(key: &Key, sent: Option<&Scope>, is_incomplete: bool, has_same_terms: bool) -> bool {
    // No comparison includes a row that the peer could confirm only under its earlier terms.
    if sent.is_none_or(|sent| sent.has(key)) { is_incomplete } else { !has_same_terms }
}

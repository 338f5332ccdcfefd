//! When custody needs a commit, and the records that it adds to each, so that a crash changes no count.
//!
//! A write and its record are in one batch. A receipt is committed with the next batch, or after [`RECEIPT_DELAY`]. So
//! after a crash, a count can include the writes that were confirmed in that last moment, and it lacks none.

use super::records::{self, Header, HubHeader};
use super::{Custody, Doubt};
use crate::base::ids::PeerId;
use crate::event::Outputs;
use crate::storage::disk_history::Commit;
use crate::storage::ledger::Table;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long receipts wait for a batch with rows, which saves a wait for the disk.
const RECEIPT_DELAY: Duration = Duration::from_secs(1);

/// So many changed records do not wait.
const MAX_DELAYED: usize = 1 << 12;

/// What the store has of custody's own records.
#[derive(Debug, Default)]
pub(super) struct Saved {
    /// None: nothing, or it is not known.
    pub(super) header: Option<Header>,
    pub(super) commit: Option<Commit>,
    /// The uptime at which the changed records are committed by themselves.
    due: Option<Duration>,
    /// The peers whose records are in the last batch.
    last_peers: BTreeSet<PeerId>,
}

impl Custody {
    /// Numbers the commit of this batch. Call it before the frames of the batch are made, because they name it.
    pub(crate) fn number_commit(&mut self, outputs: &Outputs) {
        if !outputs.writes.is_empty() {
            self.history.advance_to(self.history.present().number + 1);
        }
    }

    /// The uptime at which the ledger needs a commit, even if no row does.
    pub(crate) fn ledger_deadline(&self) -> Option<Duration> {
        let number = self.history.present().number;
        if number == 0 {
            // There has never been a row.
            return None;
        }
        let Saved { header, commit, due, .. } = &self.saved;
        let is_outdated = self.waiting.has_grown
            || self.ledger.pending() >= MAX_DELAYED
            || commit.is_none_or(|stored| stored.number != number)
            || *header != Some(self.header())
            || self.disks.has_many_changes();
        if is_outdated { Some(Duration::ZERO) } else { *due }
    }

    /// Ends a batch. Returns whether the ledger needs a commit now. `is_leaving`: whether the process ends soon.
    pub(crate) fn is_ledger_due(&mut self, uptime: Duration, is_leaving: bool) -> bool {
        if self.ledger.pending() == 0 {
            self.saved.due = None;
        } else if is_leaving {
            self.saved.due = Some(uptime);
        } else {
            self.saved.due.get_or_insert(uptime + RECEIPT_DELAY);
        }
        self.ledger_deadline().is_some_and(|due| due <= uptime)
    }

    /// Adds the outdated records to the ledger, before a batch is committed.
    pub(crate) fn save(&mut self) {
        self.waiting.save();
        self.saved.due = None;
        // No receipt is stored before the commit that it names.
        self.saved.last_peers = self.disks.take_changed();
        for peer in &self.saved.last_peers {
            self.ledger.set(Table::Peers, &peer.0, self.disks.get(peer).map(records::encode_disk).as_deref());
        }
        let header = self.header();
        if self.saved.header.as_ref() != Some(&header) {
            self.ledger.set(Table::Header, &[], Some(&header.encode()));
            self.saved.header = Some(header);
        }
        let commit = self.history.present();
        if self.saved.commit.is_none_or(|stored| stored.run != commit.run) {
            self.ledger.set(Table::History, &[], Some(&self.history.encode()));
        }
        self.ledger.set(Table::Commit, &[], Some(&commit.number.to_be_bytes()));
        self.saved.commit = Some(commit);
    }

    /// The records of the last batch may not be stored.
    pub(crate) fn on_unsaved(&mut self) {
        for peer in std::mem::take(&mut self.saved).last_peers {
            self.disks.mark_changed(peer);
        }
    }

    fn header(&self) -> Header {
        let mut may_lack_rows = self.recounts().next().is_some();
        let mut has_hub_lost_rows = self.has_hub_lost_rows();
        // If this process ends, so does the comparison that finds the rows which a peer has lost.
        for (peer, doubt) in &self.doubts {
            if self.is_hub(peer) && (*doubt == Doubt::WentBack || has_hub_lost_rows) {
                has_hub_lost_rows = true;
                may_lack_rows = true;
            } else if *doubt == Doubt::WentBack && self.relies_on(peer) {
                may_lack_rows = true;
            }
        }
        let hub = self.hub.as_ref().map(|hub| HubHeader {
            collections: hub.collections,
            has_lost_rows: has_hub_lost_rows,
            losses: hub.losses.clone(),
        });
        Header { may_lack_rows, hub }
    }
}

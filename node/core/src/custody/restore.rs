//! Reads the ledger at the start of a process.
//!
//! A store has no valid ledger after an upgrade, a restore or a repair. Then all rows count, except those for which the
//! checkpoint of an earlier release shows a receipt.

use super::Custody;
use super::disks::PeerDisk;
use super::hub::HubCount;
use super::records::{self, Header};
use super::sweep::{RowFilter, Work};
use super::waiting::{Count, WaitingRows};
use crate::base::ids::PeerId;
use crate::replica::Replica;
use crate::storage::disk_history::DiskHistory;
use crate::storage::ledger::Table;
use crate::storage::rows::RowSummary;
use crate::sync::digest::Digest;
use std::num::NonZeroU64;
use std::time::Duration;

/// What the previous process has left outside of the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EarlierCounts {
    /// [`Stats::digest`](crate::Stats::digest) at a time when a peer had all rows.
    pub replicated_digest: Option<Digest>,
    /// The peers that it has met. They may have given receipts.
    pub peers: Vec<PeerId>,
    /// Only from a release without a ledger: the wall time before which all writes had a receipt.
    pub unsent_since: Option<Duration>,
    /// The same for receipts of the hub, if the node belonged to a site.
    pub not_at_hub_since: Option<Duration>,
    /// A hash of the collections for which that time holds. None: all of them.
    pub sent_collections: Option<NonZeroU64>,
}

/// What a valid ledger has besides the rows that wait.
pub(crate) struct StoredCustody {
    header: Header,
    history: DiskHistory,
}

/// The start of a process.
impl Custody {
    /// None unless the ledger has these records in a known format.
    pub(crate) fn stored(&self) -> Option<StoredCustody> {
        let header = self.ledger.get(Table::Header, &[], |value| Some(Header::decode(value)))??;
        let mut history = self.ledger.get(Table::History, &[], |value| Some(DiskHistory::decode(value)))??;
        let number = self.ledger.get(Table::Commit, &[], |value| Some(value.try_into().ok()))??;
        history.advance_to(u64::from_be_bytes(number));
        Some(StoredCustody { header, history })
    }

    /// Continues the counts of the previous process.
    pub(crate) fn continue_from(&mut self, stored: StoredCustody, replica: &Replica) {
        let StoredCustody { header, mut history } = stored;
        let run = self.history.present().run;
        self.saved.commit = Some(history.present());
        history.begin_run(run);
        self.history = history;
        if let Some(stored) = &header.hub {
            let hub = self.hub.insert(HubCount { collections: stored.collections, losses: stored.losses.clone() });
            if stored.has_lost_rows {
                hub.add_own_loss(run);
            }
        }
        self.load_peers(true);
        self.load_waiting(replica);
        if header.may_lack_rows {
            self.recount_all(replica);
        }
        self.saved.header = Some(header);
    }

    fn load_waiting(&mut self, replica: &Replica) {
        self.waiting.load();
        self.advance_sweeps(replica);
        let as_of = self.mark;
        for count in [Count::Unsent, Count::NotAtHub] {
            if count == Count::NotAtHub && self.hub.is_none() {
                self.sweep(Work::Forget { count, rows: RowFilter::all(), as_of }, replica);
            } else if self.waiting.len(count) <= self.waiting.most_listed {
                // The write has failed. Among many rows, the next receipt removes such a one.
                let rows = RowFilter::new(|key, replica| !replica.has_row(key));
                self.sweep(Work::Forget { count, rows, as_of }, replica);
            }
        }
    }

    /// No receipt counts.
    pub(crate) fn recount_all(&mut self, replica: &Replica) {
        self.recount(Count::Unsent, RowFilter::all(), false, replica);
        if self.hub.is_some() {
            self.recount(Count::NotAtHub, RowFilter::all(), false, replica);
        }
    }

    /// If the ledger is not `valid`, each peer in it may have confirmed anything.
    pub(crate) fn load_peers(&mut self, is_valid: bool) {
        for record in self.ledger.scan(Table::Peers, &[], None) {
            let Ok(peer) = record.name.try_into().map(PeerId) else { continue };
            let disk = records::decode_disk(&record.value);
            self.disks.restore(peer, disk.unwrap_or_default());
            if !is_valid || disk.is_none() {
                self.disks.update(peer, PeerDisk::distrust);
            }
        }
    }

    /// The store has rows, and no valid ledger.
    pub(crate) fn begin_ledger(&mut self, earlier: &EarlierCounts) {
        self.history.start_over();
        if earlier.not_at_hub_since.is_some() {
            self.hub = Some(HubCount { collections: earlier.sent_collections, ..HubCount::default() });
        }
        for peer in &earlier.peers {
            self.disks.update(*peer, PeerDisk::distrust);
        }
    }

    /// Counts a row of such a store, unless it was last written before the times of `earlier`.
    pub(crate) fn count_stored(&mut self, row: &RowSummary, earlier: &EarlierCounts) {
        if row.written >= earlier.unsent_since.unwrap_or_default() {
            self.waiting.add(Count::Unsent, &row.key, row.written, 0);
        }
        if row.written >= earlier.not_at_hub_since.unwrap_or_default() && self.hub.is_some() {
            self.waiting.add(Count::NotAtHub, &row.key, row.written, 0);
        }
    }

    /// All rows of such a store are counted.
    pub(crate) fn end_count(&mut self, earlier: &EarlierCounts, replica: &Replica) {
        if earlier.replicated_digest == Some(replica.index.root()) && earlier.unsent_since.is_some() {
            // The time of an earlier release is coarser than its digest, which says nothing about collected deletes.
            let rows = RowFilter::new(|key, replica| replica.index.has(key));
            self.sweep(Work::Forget { count: Count::Unsent, rows, as_of: 0 }, replica);
        }
    }

    /// The counts are loaded or built.
    pub(crate) fn restore_replication(&mut self, earlier: &EarlierCounts, replica: &Replica) {
        let had_complete_copy = earlier.replicated_digest == Some(replica.index.root());
        let is_replicated = replica.is_empty() || (had_complete_copy && self.unsent().is_empty());
        if !is_replicated {
            self.void_complete_copy();
        }
    }
}

/// The recovery from a failed read of the ledger.
impl Custody {
    /// Forgets all that follows from the records.
    pub(crate) fn unload(&mut self) {
        self.waiting = WaitingRows::new(self.ledger.clone(), self.waiting.most_listed);
        self.notes = Default::default();
        self.sweeps.clear();
        self.saved = Default::default();
        self.disks.mark_all_changed();
        self.void_complete_copy();
    }

    /// Loads the records again. The store may lack the news that some receipts are void, so none counts.
    pub(crate) fn reload(&mut self, replica: &Replica) {
        self.load_waiting(replica);
        self.recount_all(replica);
    }
}

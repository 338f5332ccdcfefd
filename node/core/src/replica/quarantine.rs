//! The quarantine: documents that the node knows of and cannot hold.
//!
//! Nothing of such a version is stored or acknowledged, so it stays unsent at its writer. The node keeps two things:
//!
//! - A [`Missing`] record in the ledger, until the row has or replaces that version. Calls fail because of it.
//! - A [`Refusal`] in memory, so that it does not request the version again. A new process tries once more, because it
//!   may have another limit.

use super::expiry::LastWrite;
use super::{Replica, ReplicaError};
use crate::base::ids::{Key, PeerId};
use crate::base::timestamp::Timestamp;
use crate::docs::Kind;
use crate::docs::row::{Revision, RowView, Version};
use crate::policies::hold::Hold;
use crate::replica::batch::PendingRows;
use crate::storage::ledger::{Ledger, Table};
use crate::storage::quarantine::{Cause, Missing};
use crate::sync::digest::{Deletes, Index};
use crate::sync::frame::Payload;
use std::collections::BTreeMap;
use std::time::Duration;

/// Most refusals in memory. Another one replaces the first, whose peer then sends the document again.
const MAX_REFUSALS: usize = 1 << 12;

/// The search for expired records reads so many at a time, with a short pause in between and a long one at the end.
const SEARCHED_RECORDS: usize = 256;
const SEARCH_PAUSE: Duration = Duration::from_millis(100);
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);

/// What the quarantine needs of a version that a peer has sent. The merge consumes the payload.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    source: PeerId,
    version: Version,
    last: LastWrite,
    is_live: bool,
    kind: Kind,
    compactions: u32,
}

impl Arrival {
    pub(crate) fn new(source: PeerId, version: Version, payload: &Payload) -> Self {
        let (kind, compaction) = match payload {
            Payload::Changes { lifecycle, .. } => (Kind::Full, lifecycle.generation.compaction),
            Payload::Value { .. } => (Kind::Latest, None),
        };
        let compactions = compaction.map_or(0, |compaction| compaction.number.get());
        Self { source, version, last: payload.into(), is_live: payload.is_live(), kind, compactions }
    }
}

/// A version that this process could not merge, or could not load from its own store.
#[derive(Debug, Clone, Copy)]
struct Refusal {
    version: Version,
    written: Timestamp,
    cause: Cause,
    /// Whether the ledger has a record for the document too.
    has_record: bool,
}

/// The records and the refusals.
#[derive(Debug)]
pub(crate) struct Quarantine {
    refusals: BTreeMap<Key, Refusal>,
    ledger: Ledger,
    /// The number of records. While it is 0, nothing reads their table.
    records: usize,
    /// Whether records have changed in this batch, and how many batches have changed some.
    is_unsaved: bool,
    changes: u64,
    /// The records that this batch and the last one have removed. They return if the commit of their rows fails.
    removed: BTreeMap<Key, Missing>,
    last_removed: BTreeMap<Key, Missing>,
    /// The uptime of the next step of the search for expired records, and the last key that it has read.
    search_due: Duration,
    searched: Option<Key>,
}

impl Quarantine {
    pub(super) const fn new(ledger: Ledger) -> Self {
        Self {
            refusals: BTreeMap::new(),
            ledger,
            records: 0,
            is_unsaved: false,
            changes: 0,
            removed: BTreeMap::new(),
            last_removed: BTreeMap::new(),
            search_due: Duration::ZERO,
            searched: None,
        }
    }

    /// The number of documents.
    pub(super) fn len(&self) -> usize {
        self.records + self.refusals.values().filter(|refusal| !refusal.has_record).count()
    }

    /// The version of `key` that the node knows of and lacks.
    pub(crate) fn missing(&self, key: &Key) -> Option<Missing> {
        if self.records == 0 {
            return None;
        }
        self.ledger.get(Table::Quarantine, key.as_bytes(), Missing::decode)
    }

    pub(super) fn set_missing(&mut self, key: &Key, missing: Option<Missing>) {
        let before = self.missing(key);
        if before == missing {
            return;
        }
        self.ledger.set(Table::Quarantine, key.as_bytes(), missing.as_ref().map(Missing::encode).as_deref());
        self.records = self.records + usize::from(missing.is_some()) - usize::from(before.is_some());
        self.is_unsaved = true;
        if let (Some(before), None) = (before, missing) {
            self.removed.insert(key.clone(), before);
        }
        if let Some(refusal) = self.refusals.get_mut(key) {
            refusal.has_record = missing.is_some();
        }
    }

    fn records_after(&self, after: Option<&Key>) -> impl Iterator<Item = (Key, Missing)> + use<> {
        let ledger = self.ledger.clone();
        let records = self.ledger.scan_keys(Table::Quarantine, after, |_| None);
        records.filter_map(move |(key, value)| Some((key, ledger.decoded(Missing::decode(&value))?)))
    }

    /// This process cannot work on a `version` of `key` that was `written` then.
    pub(super) fn refuse(&mut self, key: &Key, version: Version, written: Timestamp, cause: Cause) {
        if self.refusals.len() >= MAX_REFUSALS && !self.refusals.contains_key(key) {
            self.refusals.pop_first();
        }
        let has_record = self.missing(key).is_some();
        self.refusals.insert(key.clone(), Refusal { version, written, cause, has_record });
    }

    /// A state of `key` that was `written` then is here, so an earlier one is worth another try.
    pub(super) fn release(&mut self, key: &Key, written: Timestamp) {
        if self.refusals.get(key).is_some_and(|refusal| refusal.written <= written) {
            self.refusals.remove(key);
        }
    }

    /// The stored `version` of `key` could be loaded.
    pub(super) fn on_loaded(&mut self, key: &Key, version: Version) {
        if self.refusals.get(key).is_some_and(|refusal| refusal.version == version) {
            self.refusals.remove(key);
        }
    }

    /// `key` has a new row.
    pub(super) fn on_saved(&mut self, key: &Key, row: &Revision, is_live: bool) {
        match self.missing(key) {
            Some(missing) if missing.is_settled_by(row, is_live) => {
                self.set_missing(key, None);
                self.release(key, missing.written);
            }
            Some(missing) => self.set_missing(key, Some(Missing { own_version: Some(row.version()), ..missing })),
            None => {}
        }
        if !is_live {
            self.release(key, row.newest());
        }
    }

    /// A commit has failed, and `key` has the `stored` row again.
    pub(super) fn revert(&mut self, key: &Key, stored: Option<&[u8]>) {
        let Some(missing) = self.last_removed.remove(key) else { return };
        let row = stored.and_then(|row| RowView::parse(row).ok());
        if !row.is_some_and(|row| missing.is_settled_by(&row.revision, row.is_live())) {
            self.set_missing(key, Some(missing));
        }
    }
}

/// The ledger.
impl Quarantine {
    /// Counts the records in the ledger, and drops those that no longer apply.
    fn load(&mut self, hold: &Hold, index: &Index, deletes: &Deletes) {
        let records_before = self.records;
        *self = Self { changes: self.changes + 1, ..Self::new(self.ledger.clone()) };
        for (key, missing) in self.records_after(None) {
            self.records += 1;
            if !hold.has(&key) || may_have_merged(&key, &missing, index, deletes) {
                self.set_missing(&key, None);
            }
        }
        if self.ledger.has_failed() {
            // Readers look for records only while there are any, and would take a quarantined document for absent.
            self.records = self.records.max(records_before);
        }
    }

    /// The changes of the ledger go into a commit.
    pub(crate) fn on_commit(&mut self) {
        self.changes += u64::from(std::mem::take(&mut self.is_unsaved));
        self.last_removed = std::mem::take(&mut self.removed);
    }

    /// The next records of the search for expired ones. Empty if no step is due.
    fn next_records(&mut self, uptime: Duration) -> Vec<(Key, Missing)> {
        if self.deadline().is_none_or(|due| uptime < due) {
            return Vec::new();
        }
        let records: Vec<_> = self.records_after(self.searched.as_ref()).take(SEARCHED_RECORDS).collect();
        // A page that is not full is the last one.
        self.searched = records.get(SEARCHED_RECORDS - 1).map(|(key, _)| key.clone());
        let pause = if self.searched.is_some() { SEARCH_PAUSE } else { SEARCH_INTERVAL };
        self.search_due = uptime + pause;
        records
    }
}

/// Questions.
impl Quarantine {
    pub(crate) const fn has_missing(&self) -> bool {
        self.records > 0
    }

    /// Whether the ledger needs a commit, so that readers see the records.
    pub(crate) const fn is_unsaved(&self) -> bool {
        self.is_unsaved
    }

    /// Grows with each commit that changes records.
    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    /// The uptime at which [`Replica::expire_quarantined`] has work.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.has_missing().then_some(self.search_due)
    }

    /// Whether this process has refused a version of `key` for its format.
    pub(crate) fn has_refused_format(&self, key: &Key) -> bool {
        self.refusals.get(key).is_some_and(|refusal| refusal.cause == Cause::Format)
    }

    /// The documents of which this process has refused a version.
    pub(crate) fn refused_keys(&self) -> impl Iterator<Item = &Key> {
        self.refusals.keys()
    }

    /// All documents in quarantine, first those that readers lack.
    pub(crate) fn documents(&self) -> impl Iterator<Item = (Key, Cause)> {
        let records = self.has_missing().then(|| self.records_after(None)).into_iter().flatten();
        let others = self.refusals.iter().filter(|(_, refusal)| !refusal.has_record);
        records.map(|(key, missing)| (key, missing.cause)).chain(others.map(|(key, it)| (key.clone(), it.cause)))
    }
}

/// Whether an earlier release may have taken the missing version, after a rollback.
///
/// If this errs, the next comparison with the peer quarantines the document again. The opposite error would last.
fn may_have_merged(key: &Key, missing: &Missing, index: &Index, deletes: &Deletes) -> bool {
    match index.get(key) {
        Some(row) if Some(row.version) == missing.own_version => false,
        Some(row) => row.version == missing.version || row.written > missing.written.wall(),
        None => deletes.binding().get(key) >= Some(missing.written),
    }
}

/// The steps that also need the rows, the policies or the memory budget.
impl Replica {
    /// A version of a peer could not be merged.
    pub(crate) fn quarantine(
        &mut self,
        key: &Key,
        arrival: Arrival,
        cause: Cause,
        batch: &PendingRows<'_>,
    ) -> Result<(), ReplicaError> {
        let Arrival { source, version, last, is_live, kind, compactions } = arrival;
        self.quarantine.refuse(key, version, last.newest, cause);
        // A delete takes effect without its history, so readers lack nothing.
        if !is_live || self.is_due_on_arrival(key, last, batch) {
            return Ok(());
        }
        let own_version = self.index.version(key);
        let missing =
            Missing { version, source, written: last.newest, ttl: last.ttl, kind, compactions, own_version, cause };
        if let Some(row) = self.row(key, batch)? {
            let row = RowView::parse(&row)?;
            if missing.is_settled_by(&row.revision, row.is_live()) {
                return Ok(());
            }
        }
        if !self.quarantine.missing(key).is_some_and(|known| is_behind(&missing, &known)) {
            self.quarantine.set_missing(key, Some(missing));
        }
        Ok(())
    }

    /// A version of a peer was merged without gaps. Ends the quarantine if that had the missing changes.
    ///
    /// A later timestamp does not prove that: a third node may have edited the version from before them.
    pub(crate) fn on_arrival_merged(&mut self, key: &Key, arrival: Arrival) {
        let Some(missing) = self.quarantine.missing(key) else { return };
        let equals_source = arrival.source == missing.source && self.index.version(key) == Some(arrival.version);
        // A history only grows, until it is compacted. So it fits only after that, or once the cause is gone.
        let may_fit = arrival.compactions > missing.compactions || !self.still_applies(missing.cause);
        let is_successor = arrival.is_live && arrival.last.newest >= missing.written && may_fit;
        if arrival.version == missing.version || equals_source || is_successor {
            self.quarantine.set_missing(key, None);
        }
    }

    /// Makes the next local write later than a missing version, unless that is far ahead of the clock.
    pub(crate) fn write_after(&mut self, missing: &Missing) {
        self.timestamps.observe(missing.written, self.clock.time());
    }

    /// See [`Quarantine::load`].
    pub(crate) fn load_quarantine(&mut self, hold: &Hold) {
        self.quarantine.load(hold, &self.index, &self.deletes);
    }

    /// Continues the search for missing versions that have expired. Peers do not report most expiries.
    pub(crate) fn expire_quarantined(&mut self, batch: &PendingRows<'_>) {
        for (key, missing) in self.quarantine.next_records(self.uptime) {
            if self.is_due_on_arrival(&key, LastWrite { newest: missing.written, ttl: missing.ttl }, batch) {
                self.quarantine.set_missing(&key, None);
                self.quarantine.release(&key, missing.written);
            }
        }
    }

    /// The version of `key` that this process has refused, unless the cause has gone since.
    pub(crate) fn refused_version(&self, key: &Key) -> Option<Version> {
        let refusal = self.quarantine.refusals.get(key)?;
        self.still_applies(refusal.cause).then_some(refusal.version)
    }

    /// Whether the node would refuse a version again that it has refused for this `cause`.
    const fn still_applies(&self, cause: Cause) -> bool {
        match cause {
            Cause::Memory(excess) => self.memory.check_fits(excess.needed).is_err(),
            Cause::Format => !self.format.takes(),
            // This release has not tried.
            Cause::Unknown => false,
        }
    }
}

/// Whether the `new` version must not replace the record of the `known` one: another peer may be behind the one that
/// the record names.
fn is_behind(new: &Missing, known: &Missing) -> bool {
    known.source != new.source && known.written > new.written
}

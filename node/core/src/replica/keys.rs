//! Keeps the index, the deletes and the deadlines in step with the rows, and loads them from the ledger.

use super::Replica;
use super::counts::RowCounts;
use super::deadlines::Deadlines;
use super::expiry::RETRY_AFTER;
use crate::base::ids::{Key, POLICY_COLLECTION};
use crate::base::timestamp::{Now, Timestamp};
use crate::docs::leb128::{put, take};
use crate::docs::row::{Revision, State};
use crate::policies::hold::Hold;
use crate::storage::ledger::Table;
use crate::storage::rows::{ReadError, RowSummary, Rows};
use crate::sync::digest::{Deletes, Index, Indexed};
use crate::sync::scope::Scope;
use std::time::Duration;

/// The format of the tables of rows, deletes and deadlines.
const FORMAT: u64 = 3;

/// What the next process knows about all rows without a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Summary {
    counts: RowCounts,
    /// The highest timestamp that is not far ahead.
    newest: Timestamp,
    earliest_deadline: Option<Duration>,
}

impl Summary {
    /// The format and the fields, as LEB128. The deadline is in milliseconds, and is left out if there is none.
    fn encode(self) -> Vec<u8> {
        let mut value = Vec::new();
        put(&mut value, FORMAT);
        self.counts.encode(&mut value);
        put(&mut value, self.newest.0);
        if let Some(deadline) = self.earliest_deadline {
            put(&mut value, deadline.as_millis() as u64);
        }
        value
    }

    fn decode(mut value: &[u8]) -> Option<Self> {
        let input = &mut value;
        if take(input)? != FORMAT {
            return None;
        }
        Some(Self {
            counts: RowCounts::decode(input)?,
            newest: Timestamp(take(input)?),
            earliest_deadline: take(input).map(Duration::from_millis),
        })
    }
}

/// Changes.
impl Replica {
    /// Records a row that is no collected tombstone.
    pub(super) fn set_row(&mut self, key: &Key, revision: &Revision, is_live: bool) {
        let indexed = Indexed {
            version: revision.version(),
            written: revision.newest().wall(),
            is_tombstone: !is_live,
            deadline: revision.deadline(is_live),
        };
        self.set_entries(key, Some(indexed), if is_live { None } else { Some(revision.newest()) });
    }

    /// Records that `key` has no row.
    pub(super) fn remove_row(&mut self, key: &Key) {
        self.set_entries(key, None, None);
    }

    /// Records that the tombstone of `key` is collected.
    pub(super) fn remove_from_index(&mut self, key: &Key) {
        let before = self.index.set(key, None);
        self.on_indexed(key, before, None);
    }

    fn set_entries(&mut self, key: &Key, indexed: Option<Indexed>, deleted: Option<Timestamp>) {
        let before = self.index.set(key, indexed);
        self.on_indexed(key, before, indexed);
        // An edit of a live document reads no record of the deletes.
        if deleted.is_some() || before.is_none_or(|before| before.is_tombstone) {
            self.deletes.set(key, deleted);
        }
    }

    fn on_indexed(&mut self, key: &Key, before: Option<Indexed>, after: Option<Indexed>) {
        self.expiry.deadlines.replace(key, before.and_then(|it| it.deadline), after.and_then(|it| it.deadline));
        self.counts.replace(key, before, after);
    }

    /// How many files are described.
    pub(crate) const fn files(&self) -> usize {
        self.counts.files()
    }

    /// Forgets a document whose row was damaged and is gone from the store.
    pub(crate) fn discard(&mut self, key: &Key) {
        self.uncache(key);
        self.renew_actor();
        self.remove_row(key);
        self.unreadable.remove(key);
    }

    /// Reverts `key` to its stored state after a failed commit. Returns false if that cannot be read.
    pub(crate) fn revert(&mut self, key: &Key, rows: &dyn Rows) -> bool {
        self.redating.revert(key, self.uptime);
        let stored = rows.read(key);
        self.quarantine.revert(key, stored.as_ref().ok().and_then(Option::as_deref));
        self.reload(key, stored)
    }

    /// Makes all that the replica knows of `key` agree with its `stored` row. Returns false if that could not be read.
    pub(super) fn reload(&mut self, key: &Key, stored: Result<Option<Vec<u8>>, ReadError>) -> bool {
        self.uncache(key);
        let Ok(stored) = stored else {
            // The row gets a version that no other node has. So it is not acknowledged, neighbours are asked for the
            // document, and the next write does not create it again.
            let version = self.me.0.first_chunk().copied().unwrap_or_default();
            self.set_entries(key, Some(Indexed::of_version(version)), None);
            self.unreadable.insert(key.clone());
            return false;
        };
        self.unreadable.remove(key);
        let Some(row) = stored.and_then(|row| RowSummary::read(key.clone(), &row).ok()) else {
            self.remove_row(key);
            return true;
        };
        self.set_entries(key, indexed(&row), deleted(&row));
        // An expired document may have been part of the failed batch. A failing disk must not be retried without a pause.
        if row.deadline.is_some_and(|deadline| deadline <= self.expiry.now) {
            self.expiry.deadlines.pause_until(self.expiry.now + RETRY_AFTER);
        }
        true
    }

    /// Adds the outdated records to the ledger, before a batch is committed.
    pub(crate) fn save_keys(&mut self) {
        self.index.save();
        self.deletes.save();
        let summary = Summary {
            counts: self.counts,
            newest: self.timestamps.last(),
            earliest_deadline: self.expiry.deadlines.earliest(),
        };
        // The index has versions for the unreadable rows that are not theirs, so the next process must build it again.
        let value = if self.unreadable.is_empty() { Some(summary.encode()) } else { None };
        self.ledger.set(Table::Summary, &[], value.as_deref());
    }
}

fn indexed(row: &RowSummary) -> Option<Indexed> {
    (row.state != State::Collected).then_some(Indexed {
        version: row.version,
        written: row.newest.wall(),
        is_tombstone: row.state == State::Deleted,
        deadline: row.deadline,
    })
}

fn deleted(row: &RowSummary) -> Option<Timestamp> {
    (row.state != State::Live).then_some(row.newest)
}

/// Questions.
impl Replica {
    /// Whether only the set of deletes has `key`, because its tombstone is collected.
    pub(crate) fn is_collected(&self, key: &Key) -> bool {
        self.deletes.has(key) && !self.index.has(key)
    }

    /// Whether the row of `key` is a collected [plain expiry](Timestamp::is_plain_expiry). No other disk needs it.
    pub(crate) fn is_dispensable(&self, key: &Key) -> bool {
        self.deletes.has_plain_expiry(key) && !self.index.has(key)
    }

    /// Whether `key` has a row, or a collected tombstone.
    pub(crate) fn has_row(&self, key: &Key) -> bool {
        self.index.has(key) || self.deletes.has(key)
    }

    /// The keys behind `after` in their order, of all rows that are not [dispensable](Replica::is_dispensable).
    pub(crate) fn keys(&self, after: Option<&Key>) -> impl Iterator<Item = Key> + use<> {
        merged(self.index.keys(after), self.deletes.binding().keys(after))
    }

    /// How many of those keys `hold` does not have.
    pub(crate) fn rows_outside(&self, hold: &Hold) -> usize {
        merged(self.index.keys_outside(hold), self.deletes.binding().keys_outside(hold)).count()
    }

    /// The number of all those keys, or up to twice as much.
    pub(crate) fn most_rows(&self) -> usize {
        self.index.len() + self.deletes.binding().len()
    }

    /// How many tombstones are not collected.
    pub(crate) const fn tombstones(&self) -> usize {
        self.counts.tombstones()
    }

    /// Whether there is no document and no delete.
    pub(crate) fn is_empty(&self) -> bool {
        self.index.is_empty() && self.deletes.len() == 0
    }
}

/// The keys of two ascending lists, each once.
fn merged(first: impl Iterator<Item = Key>, second: impl Iterator<Item = Key>) -> impl Iterator<Item = Key> {
    let mut first = first.peekable();
    let mut second = second.peekable();
    std::iter::from_fn(move || {
        let key = first.peek().into_iter().chain(second.peek()).min()?.clone();
        first.next_if_eq(&key);
        second.next_if_eq(&key);
        Some(key)
    })
}

/// The start of a process, and the recovery from a failed read.
impl Replica {
    /// None if the ledger has no valid tables of keys.
    pub(crate) fn stored_summary(&self) -> Option<Summary> {
        self.ledger.get(Table::Summary, &[], |value| Some(Summary::decode(value))).flatten()
    }

    /// Replaces all that is known about keys: by the tables of this summary, or by nothing.
    pub(crate) fn load_keys(&mut self, summary: Option<Summary>) {
        let budget = self.memory.budget();
        self.index = Index::new(self.ledger.clone(), budget.index_cache());
        self.deletes = Deletes::new(self.ledger.clone(), budget.deletes_cache());
        self.expiry.deadlines = Deadlines::new(self.ledger.clone(), summary.and_then(|it| it.earliest_deadline));
        self.counts = summary.map(|summary| summary.counts).unwrap_or_default();
        self.unreadable.clear();
        self.redating.revert_batch();
        if summary.is_some() {
            self.index.load();
            self.deletes.load();
        }
    }

    /// Adds a row while the tables are built.
    pub(crate) fn add_stored(&mut self, row: &RowSummary) {
        if let Some(indexed) = indexed(row) {
            self.index.add(&row.key, indexed);
            self.on_indexed(&row.key, None, Some(indexed));
        }
        if let Some(deleted) = deleted(row) {
            self.deletes.add(&row.key, deleted);
        }
    }

    /// Has the policies of all collections read again.
    pub(crate) fn reload_policies(&mut self) {
        let policies = Scope::of_collections([POLICY_COLLECTION].into());
        for (key, _) in self.index.members_in(policies) {
            self.uncache(&key);
        }
    }

    /// Reads the clock for the first time. Returns how far the time has gone back since the checkpoint.
    pub(crate) fn start_clock(&mut self, recent: &[RowSummary], summary: Option<Summary>, now: Now) -> Duration {
        // The rows that were stored last may have come from a peer, and be older than others.
        let has_other_rows = recent.len() < self.index.len();
        let newest = if has_other_rows { summary.map(|summary| summary.newest) } else { None };
        self.clock.restore(recent.iter().map(|row| row.written).chain(newest.map(Timestamp::wall)), now.wall);
        let expected = self.clock.time();
        self.set_time(now);
        for timestamp in recent.iter().map(|row| row.newest).chain(summary.map(|summary| summary.newest)) {
            self.timestamps.observe(timestamp, self.clock.time());
        }
        expected.saturating_sub(self.clock.time())
    }
}

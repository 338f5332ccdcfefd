//! Marks the documents of an atomic write until all of its edits have arrived. See ADR 45.
//!
//! Documents travel one by one, so a node sends the list of a transaction's edits ahead of the first of them. The ledger
//! keeps these lists, and which of their edits are missing. A document is *incomplete* while one of its transactions
//! has a missing edit.

mod records;

use crate::base::ids::Key;
use crate::base::timestamp::Timestamp;
use crate::policies::hold::Hold;
use crate::storage::ledger::{Ledger, Table, behind};
use crate::sync::frame::{EditId, MAX_EDITS, Transaction};
use records::{Member, Progress, Totals};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Most edits that a document lists beside its last one. That is about as many as its history has.
const MAX_EARLIER: u64 = 1024;

/// The same if each write replaces the document. Nothing shows which of them a peer has, so each connection sends all.
const MAX_EARLIER_REPLACED: u64 = 15;

/// A batch takes no further transactions of peers once it has so many changes of the ledger.
const MAX_PENDING: usize = 1 << 18;

/// A node takes none while so many edits are missing, because lists without their documents count towards no budget.
const MAX_MISSING: u64 = 1 << 18;

/// The name of the record in the ledger that says whether `key` is incomplete, or without one whether any document is.
pub fn record_name(key: Option<&Key>) -> Vec<u8> {
    Table::Members.name(key.map_or(&[], Key::as_bytes))
}

/// Reads the `value` of that record.
pub fn is_incomplete(key: Option<&Key>, value: &[u8]) -> bool {
    match key {
        Some(_) => Member::decode(value).is_none_or(|member| member.incomplete > 0),
        None => Totals::decode(value).is_none_or(|totals| totals.incomplete > 0),
    }
}

/// The transactions that a node knows.
#[derive(Debug)]
pub(crate) struct Transactions {
    ledger: Ledger,
    /// None until the first transaction, so that a mesh without any pays nothing.
    totals: Option<Totals>,
    saved_totals: Option<Totals>,
    /// The uptime since which some edit has been missing.
    missing_since: Duration,
    /// That of the last local transaction.
    last_id: Option<u64>,
    /// The edits that have arrived in this batch, and in the last one, whose commit may fail.
    arrived: Vec<(Key, EditId)>,
    uncommitted: Vec<(Key, EditId)>,
    /// Documents that have become complete, until the change feed reports them.
    completed: BTreeMap<Key, Completed>,
}

/// How a document has become complete.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Completed {
    /// The highest place of its edit in these transactions.
    pub(crate) place: usize,
    /// False after local ones.
    pub(crate) was_incomplete: bool,
}

impl Transactions {
    pub(crate) const fn new(ledger: Ledger) -> Self {
        Self {
            ledger,
            totals: None,
            saved_totals: None,
            missing_since: Duration::ZERO,
            last_id: None,
            arrived: Vec::new(),
            uncommitted: Vec::new(),
            completed: BTreeMap::new(),
        }
    }

    /// Forgets all that the ledger lacks.
    pub(crate) fn load(&mut self) {
        let totals = self.ledger.get(Table::Members, &[], Totals::decode);
        *self = Self { totals, saved_totals: totals, ..Self::new(self.ledger.clone()) };
    }

    pub(crate) const fn is_unused(&self) -> bool {
        self.totals.is_none()
    }

    /// The uptime since which some edit has been missing, if one is.
    pub(crate) fn missing_since(&self) -> Option<Duration> {
        self.totals.is_some_and(|totals| totals.missing > 0).then_some(self.missing_since)
    }

    /// The documents that have become complete since the last call.
    pub(crate) fn take_completed(&mut self) -> BTreeMap<Key, Completed> {
        std::mem::take(&mut self.completed)
    }

    pub(crate) fn has_completed(&self) -> bool {
        !self.completed.is_empty()
    }

    /// Adds the totals to the ledger.
    pub(crate) fn end_batch(&mut self) {
        if self.totals != self.saved_totals
            && let Some(totals) = self.totals
        {
            totals.save(&self.ledger);
            self.saved_totals = self.totals;
        }
        self.uncommitted = std::mem::take(&mut self.arrived);
    }

    /// The rows of `keys` were not committed. The ledger repeats its changes anyway.
    pub(crate) fn revert(&mut self, keys: &BTreeSet<Key>) {
        for (key, edit) in std::mem::take(&mut self.uncommitted) {
            if keys.contains(&key) {
                self.set_missing(&key, edit, true);
            }
        }
    }
}

/// New transactions. `is_replaced`: whether each write of a document replaces all of it.
impl Transactions {
    /// Adds a local one. `random` is called for the first id of this process.
    pub(crate) fn add_own(
        &mut self,
        edits: Vec<(Key, Timestamp)>,
        random: impl FnOnce() -> u64,
        is_replaced: impl Fn(&Key) -> bool,
    ) {
        let id = self.last_id.map_or_else(random, |last| last.wrapping_add(1));
        self.last_id = Some(id);
        self.totals.get_or_insert_default();
        let count = edits.len() as u64;
        let transaction = Transaction { id, edits, awaited: Vec::new() };
        records::save_transaction(&self.ledger, &transaction);
        Progress { missing: 0, listed: count }.save(&self.ledger, id);
        for (place, (key, timestamp)) in transaction.edits.into_iter().enumerate() {
            self.list(&key, EditId { timestamp, transaction: id }, is_replaced(&key));
            self.complete(key, place, false);
        }
    }

    /// Adds one of a peer, or those of its edits that other peers could not name. Returns the new edits of documents that
    /// this node holds, which count as missing. It only passes the others on.
    pub(crate) fn add_received(
        &mut self,
        Transaction { id, mut edits, mut awaited }: Transaction,
        uptime: Duration,
        hold: &Hold,
        is_replaced: impl Fn(&Key) -> bool,
    ) -> Vec<(Key, Timestamp)> {
        let missing = self.totals.map_or(0, |totals| totals.missing);
        if self.ledger.pending() > MAX_PENDING || missing >= MAX_MISSING || self.ledger.is_full() {
            return Vec::new();
        }
        let mut transaction = self.get(id).unwrap_or_else(|| Transaction { id, ..Transaction::default() });
        let mut keys: BTreeSet<Key> = transaction.edits.iter().map(|(key, _)| key.clone()).collect();
        edits.retain(|(key, timestamp)| *timestamp <= Timestamp::MAX && keys.insert(key.clone()));
        let is_relevant = keys.iter().any(|key| hold.has(key));
        // This peer may write them.
        let replaced: Vec<_> = transaction.awaited.extract_if(.., |(key, _)| keys.contains(key)).collect();
        keys.extend(transaction.awaited.iter().map(|(key, _)| key.clone()));
        awaited.retain(|(key, timestamp)| *timestamp <= Timestamp::MAX && keys.insert(key.clone()));
        if edits.is_empty() && awaited.is_empty() || !is_relevant || !(2..=MAX_EDITS).contains(&keys.len()) {
            return Vec::new();
        }
        if self.missing_since().is_none() {
            self.missing_since = uptime;
        }
        for (key, timestamp) in replaced {
            self.set_missing(&key, EditId { timestamp, transaction: id }, false);
        }
        let mut progress = Progress::load(&self.ledger, id).unwrap_or_default();
        if progress.is_incomplete() {
            self.mark(id, false);
        }
        transaction.edits.extend_from_slice(&edits);
        transaction.awaited.extend_from_slice(&awaited);
        records::save_transaction(&self.ledger, &transaction);
        edits.retain(|(key, _)| hold.has(key));
        let new: Vec<_> = edits.iter().cloned().chain(awaited.into_iter().filter(|(key, _)| hold.has(key))).collect();
        progress.missing += new.len() as u64;
        progress.listed += edits.len() as u64;
        progress.save(&self.ledger, id);
        self.totals.get_or_insert_default().missing += new.len() as u64;
        if progress.is_incomplete() {
            self.mark(id, true);
        }
        for (key, timestamp) in &new {
            let edit = EditId { timestamp: *timestamp, transaction: id };
            self.change(key, |member, ledger| member.missing.add(ledger, Table::MissingEdits, key, edit));
        }
        // Last, because this may forget the transaction.
        for (key, timestamp) in &edits {
            self.list(key, EditId { timestamp: *timestamp, transaction: id }, is_replaced(key));
        }
        new
    }

    /// Adds an edit to those of its document, and drops the earliest ones that are too many.
    fn list(&mut self, key: &Key, edit: EditId, is_replaced: bool) {
        let dropped = self.change(key, |member, ledger| {
            let displaced = member.last.map(|last| last.min(edit));
            member.last = member.last.max(Some(edit));
            if let Some(displaced) = displaced {
                member.earlier.add(ledger, Table::EarlierEdits, key, displaced);
            }
            drop_earlier(member, ledger, key, if is_replaced { MAX_EARLIER_REPLACED } else { MAX_EARLIER })
        });
        dropped.into_iter().for_each(|edit| self.release(edit.transaction));
    }

    /// The document is gone for good.
    pub(crate) fn forget(&mut self, key: &Key) {
        if self.is_unused() {
            return;
        }
        let dropped = self.change(key, |member, ledger| {
            let mut dropped = drop_earlier(member, ledger, key, 0);
            dropped.extend(member.last.take());
            dropped
        });
        dropped.into_iter().for_each(|edit| self.release(edit.transaction));
    }

    /// A document no longer lists its edit of this transaction.
    fn release(&mut self, id: u64) {
        let Some(mut progress) = Progress::load(&self.ledger, id) else { return };
        progress.listed = progress.listed.saturating_sub(1);
        progress.save(&self.ledger, id);
        if progress.listed > 0 {
            return;
        }
        if progress.missing > 0 {
            for (key, timestamp) in self.get(id).unwrap_or_default().all_edits() {
                self.set_missing(key, EditId { timestamp: *timestamp, transaction: id }, false);
            }
        }
        records::remove_transaction(&self.ledger, id);
    }
}

/// Missing edits.
impl Transactions {
    /// Those of `key` from the time `since` on, and its defaults, which any write replaces.
    pub(crate) fn missing(&self, key: &Key, since: Timestamp) -> Vec<EditId> {
        if self.missing_since().is_none() {
            return Vec::new();
        }
        let missing = Member::load(&self.ledger, key).missing;
        let from = |time| missing.since(&self.ledger, Table::MissingEdits, key, time);
        let mut edits = Vec::new();
        if missing.first <= Timestamp::DEFAULT && Timestamp::DEFAULT < since {
            edits.extend(from(Timestamp::DEFAULT).take_while(|edit| edit.timestamp == Timestamp::DEFAULT));
        }
        edits.extend(from(since));
        edits
    }

    /// Those of all documents, behind one of them.
    pub(crate) fn all_missing(&self, after: Option<&(Key, EditId)>) -> impl Iterator<Item = (Key, EditId)> + use<> {
        let first = after.map(|(key, edit)| behind(&records::edit_name(key, *edit))).unwrap_or_default();
        let ledger = self.ledger.clone();
        self.ledger.scan(Table::MissingEdits, &first, None).filter_map(move |record| {
            let (key, edit) = ledger.decoded(records::split_edit_name(&record.name))?;
            Some((ledger.key(key)?, edit))
        })
    }

    /// Whether this node knows the transaction, and has its edit of `key`.
    pub(crate) fn has(&self, key: &Key, edit: EditId) -> bool {
        Progress::load(&self.ledger, edit.transaction).is_some()
            && !Member::load(&self.ledger, key).missing.has(&self.ledger, Table::MissingEdits, key, edit)
    }

    /// The row of `key` has this edit, or one that replaces it. Returns whether it was missing.
    pub(crate) fn on_arrival(&mut self, key: &Key, edit: EditId) -> bool {
        let was_missing = self.set_missing(key, edit, false);
        if was_missing {
            self.arrived.push((key.clone(), edit));
        }
        was_missing
    }

    /// Returns whether that is a change.
    fn set_missing(&mut self, key: &Key, edit: EditId, is_missing: bool) -> bool {
        let Some(mut progress) = Progress::load(&self.ledger, edit.transaction) else { return false };
        let is_changed = self.change(key, |Member { missing, .. }, ledger| {
            if !is_missing {
                return missing.remove(ledger, Table::MissingEdits, key, edit);
            }
            let is_new = !missing.has(ledger, Table::MissingEdits, key, edit);
            if is_new {
                missing.add(ledger, Table::MissingEdits, key, edit);
            }
            is_new
        });
        if !is_changed {
            return false;
        }
        let was_incomplete = progress.is_incomplete();
        step(&mut progress.missing, is_missing);
        step(&mut self.totals.get_or_insert_default().missing, is_missing);
        progress.save(&self.ledger, edit.transaction);
        if progress.is_incomplete() != was_incomplete {
            self.mark(edit.transaction, !was_incomplete);
        }
        true
    }

    /// The transaction has become incomplete, or is so no longer.
    fn mark(&mut self, id: u64, is_incomplete: bool) {
        step(&mut self.totals.get_or_insert_default().incomplete, is_incomplete);
        for (place, (key, _)) in self.get(id).into_iter().flat_map(|transaction| transaction.edits).enumerate() {
            let others = self.change(&key, |member, _| step(&mut member.incomplete, is_incomplete));
            if others == 0 || self.completed.contains_key(&key) {
                self.complete(key, place, true);
            }
        }
    }

    fn complete(&mut self, key: Key, place: usize, was_incomplete: bool) {
        let completed = self.completed.entry(key).or_default();
        completed.place = completed.place.max(place);
        completed.was_incomplete |= was_incomplete;
    }
}

/// The records.
impl Transactions {
    pub(crate) fn get(&self, id: u64) -> Option<Transaction> {
        records::load_transaction(&self.ledger, id)
    }

    /// The last edit that a transaction has made of `key`.
    pub(crate) fn last_edit(&self, key: &Key) -> Option<EditId> {
        Member::load(&self.ledger, key).last
    }

    /// The edits before that one, from the time `since` on.
    pub(crate) fn earlier_edits(&self, key: &Key, since: Timestamp) -> Vec<EditId> {
        Member::load(&self.ledger, key).earlier.since(&self.ledger, Table::EarlierEdits, key, since).collect()
    }

    fn change<T>(&self, key: &Key, change: impl FnOnce(&mut Member, &Ledger) -> T) -> T {
        let before = Member::load(&self.ledger, key);
        let mut member = before;
        let result = change(&mut member, &self.ledger);
        if member != before {
            member.save(&self.ledger, key);
        }
        result
    }
}

/// Removes and returns the earliest edits of a document, so that it lists at most so many beside its last one.
fn drop_earlier(member: &mut Member, ledger: &Ledger, key: &Key, most: u64) -> Vec<EditId> {
    let surplus = usize::try_from(member.earlier.count.saturating_sub(most)).unwrap_or(usize::MAX);
    let dropped: Vec<EditId> =
        member.earlier.since(ledger, Table::EarlierEdits, key, Timestamp::default()).take(surplus).collect();
    for edit in &dropped {
        member.earlier.remove(ledger, Table::EarlierEdits, key, *edit);
        member.earlier.first = edit.timestamp;
    }
    dropped
}

/// Counts up or down, and returns the result.
const fn step(count: &mut u64, is_up: bool) -> u64 {
    *count = if is_up { *count + 1 } else { count.saturating_sub(1) };
    *count
}

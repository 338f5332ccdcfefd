//! Sends the lists of [transactions](crate::transactions) ahead of their documents, and notices when their edits arrive.
//!
//! A row mostly shows that it has an edit, by its timestamp. After a compaction it may not. So while an edit stays
//! missing, this node asks its neighbours, which answer with a revision that has it.

use super::Neighbour;
use super::transaction_state::Question;
use crate::base::ids::Key;
use crate::base::timestamp::Timestamp;
use crate::connection::capability::Capability;
use crate::docs::Kind;
use crate::docs::chunk;
use crate::docs::lifecycle::Lifecycle;
use crate::docs::row::{Revision, Version};
use crate::event::Priority;
use crate::neighbour::local::Local;
use crate::replica::batch::PendingRows;
use crate::replica::{Containment, Replica};
use crate::sync::frame::{EditId, Frame, MAX_EDITS, Payload, Transaction};
use crate::sync::send_queue::Since;
use std::collections::{BTreeMap, BTreeSet};

/// Most bytes of lists that go ahead of one document. The others go ahead of their other documents.
const MAX_BYTES_AHEAD: usize = 256 << 10;

/// Sending.
impl Neighbour {
    /// Takes the next document from the queue. Those of one transaction leave together, in the order of their edits.
    pub(super) fn next_document(&mut self, priority: Priority, local: &Local) -> Option<(Key, Since)> {
        if let Some(companion) = self.next_companion(priority) {
            return Some(companion);
        }
        let (key, since) = self.queue.next(priority)?;
        if local.transactions.is_unused() || self.queue.is_empty() {
            return Some((key, since));
        }
        let last = local.transactions.last_edit(&key).map(|edit| edit.transaction);
        let unsent = last.filter(|id| self.transactions.is_unsent(*id, priority));
        let Some(transaction) = unsent.and_then(|id| local.transactions.get(id)) else { return Some((key, since)) };
        self.queue.set(&key, since);
        let keys = transaction.edits.into_iter().map(|(key, _)| key).filter(|key| self.queue.priority(key) == priority);
        self.transactions.set_companions(keys.chain([key]).collect(), priority);
        self.next_companion(priority)
    }

    fn next_companion(&mut self, priority: Priority) -> Option<(Key, Since)> {
        while let Some(key) = self.transactions.take_companion(priority) {
            if let Some(since) = self.queue.take(&key) {
                return Some((key, since));
            }
        }
        None
    }

    /// Queues the transactions that `payload` may have edits of, unless the peer has got them. Returns their bytes.
    pub(super) fn queue_transactions(
        &mut self,
        local: &Local,
        (key, since): (&Key, &Since),
        payload: &Payload,
        priority: Priority,
    ) -> usize {
        if local.transactions.is_unused() || !self.connection.has(Capability::Transactions) {
            return 0;
        }
        let Some(last) = local.transactions.last_edit(key) else { return 0 };
        let is_whole = *since == Since::Start || payload.kind() == Kind::Latest;
        let earliest = if is_whole { Timestamp::default() } else { earliest_edit(payload) };
        let mut edits = Vec::new();
        if last.timestamp > earliest && payload.is_live() {
            edits = local.transactions.earlier_edits(key, earliest);
        }
        // The timestamp of a delete may have been corrected since.
        if last.timestamp >= earliest || !payload.is_live() {
            edits.push(last);
        }
        let mut bytes = 0;
        for edit in edits.into_iter().rev() {
            if bytes < MAX_BYTES_AHEAD
                && self.transactions.is_unsent(edit.transaction, priority)
                && let Some(mut transaction) = local.transactions.get(edit.transaction)
            {
                for edits in [&mut transaction.edits, &mut transaction.awaited] {
                    edits.retain(|(key, _)| self.flow().ours().permissions.at(key.collection(), key.partition()).read);
                }
                bytes += transaction.bytes();
                self.transactions.queue(transaction, priority, self.most_queued);
            }
        }
        bytes
    }

    /// Whether it is time to ask the peer about missing edits.
    pub(super) fn must_ask_for_edits(&self, local: &Local) -> bool {
        local.transactions.missing_since().is_some_and(|since| {
            self.connection.has(Capability::Transactions)
                && self.transactions.next_question(since, self.connection.link()) <= local.uptime
        })
    }

    /// Asks about the next missing edits, after a look at their rows.
    pub(super) fn edits_wanted_frame(&mut self, local: &mut Local, batch: &PendingRows<'_>) -> Option<Frame> {
        let mut question: BTreeMap<Key, Vec<EditId>> = BTreeMap::new();
        let mut bytes = 0;
        let mut end = None;
        for (count, (key, edit)) in local.transactions.all_missing(self.transactions.asked_until()).enumerate() {
            if !self.flow().ours().hold.has(&key) {
                // An earlier process held it.
                local.transactions.on_arrival(&key, edit);
            } else if self.flow().receives(&key) {
                // The answer has a revision of each document.
                bytes += size_of::<EditId>() + if question.contains_key(&key) { 0 } else { 100 + key.as_bytes().len() };
                question.entry(key.clone()).or_default().push(edit);
            }
            if count + 1 == MAX_EDITS || bytes >= self.connection.frame_bytes() {
                end = Some((key, edit));
                break;
            }
        }
        self.transactions.on_asked(end, local.uptime);
        for (key, edits) in &mut question {
            *edits = find_in_row(local, key, std::mem::take(edits), batch);
        }
        question.retain(|_, edits| !edits.is_empty());
        (!question.is_empty()).then(|| Frame::EditsWanted(question.into_iter().collect()))
    }

    /// Answers the peer's question, for the edits that this node has.
    pub(super) fn edits_found_frame(&mut self, local: &Local, batch: &PendingRows<'_>) -> Option<Frame> {
        let mut found = Vec::new();
        for (key, mut edits) in self.transactions.take_question() {
            edits.retain(|edit| self.flow().sends(&key) && local.transactions.has(&key, *edit));
            if !edits.is_empty()
                && let Ok(revision) = local.replica.stored_revision(&key, batch)
            {
                found.push((key, revision, edits));
            }
        }
        (!found.is_empty()).then_some(Frame::EditsFound(found))
    }
}

/// Receiving.
impl Neighbour {
    /// The peer will send documents of these transactions.
    pub(super) fn on_transactions(&mut self, local: &mut Local, theirs: Vec<Transaction>, batch: &PendingRows<'_>) {
        let mut new: BTreeMap<Key, Vec<EditId>> = BTreeMap::new();
        let hold = &self.connection.flow().ours().hold;
        for transaction in theirs {
            let id = transaction.id;
            let is_replaced = |key: &Key| local.replica.is_replaced_whole(key, batch);
            for (key, timestamp) in local.transactions.add_received(transaction, local.uptime, hold, is_replaced) {
                new.entry(key).or_default().push(EditId { timestamp, transaction: id });
            }
        }
        if !new.is_empty() {
            self.transactions.on_news(local.uptime);
        }
        for (key, edits) in new {
            find_in_row(local, &key, edits, batch);
        }
    }

    pub(super) fn on_edits_wanted(&mut self, mut question: Question) {
        let mut count = 0;
        question.retain(|(_, edits)| {
            count += edits.len().max(1);
            count <= MAX_EDITS
        });
        self.transactions.on_question(question);
    }

    /// The peer has these edits in these revisions. So has this node, if its rows contain those.
    pub(super) fn on_edits_found(
        &mut self,
        local: &mut Local,
        found: Vec<(Key, Option<Revision>, Vec<EditId>)>,
        batch: &PendingRows<'_>,
    ) {
        for (key, theirs, edits) in found.into_iter().take(MAX_EDITS) {
            if !is_up_to_date(&mut local.replica, &key, theirs.as_ref(), batch) {
                continue;
            }
            for edit in edits.into_iter().take(MAX_EDITS) {
                if local.transactions.on_arrival(&key, edit) {
                    self.transactions.on_useful_answer(local.uptime);
                }
            }
        }
    }
}

/// The missing edits of a document that a payload may bring.
pub(super) struct Expected {
    /// The payload has a change with their timestamp.
    carried: Vec<EditId>,
    others: Vec<EditId>,
}

impl Expected {
    /// Call it before the merge.
    pub(super) fn of(local: &Local, key: &Key, version: Version, payload: &Payload) -> Option<Self> {
        local.transactions.missing_since()?;
        let (since, timestamps) = match payload {
            // It has no change. Of other documents, a peer may have the timestamps without the changes.
            Payload::Changes { lifecycle, changes } if changes.is_empty() && is_empty_document(*lifecycle, version) => {
                (lifecycle.newest(), BTreeSet::from([lifecycle.newest()]))
            }
            Payload::Changes { changes, .. } if payload.is_live() => {
                (earliest_edit(payload), changes.iter().filter_map(|change| chunk::timestamp(change)).collect())
            }
            // It replaces all earlier edits.
            Payload::Changes { .. } | Payload::Value { .. } => (Timestamp::default(), BTreeSet::new()),
        };
        let missing = local.transactions.missing(key, since).into_iter();
        let (carried, others) = missing.partition(|edit| timestamps.contains(&edit.timestamp));
        Some(Self { carried, others })
    }

    /// `is_equal`: the row is now that of the peer, so it has all of the payload.
    pub(super) fn on_merged(mut self, local: &mut Local, key: &Key, is_equal: bool, batch: &PendingRows<'_>) {
        for edit in self.carried {
            if is_equal {
                local.transactions.on_arrival(key, edit);
            } else {
                self.others.push(edit);
            }
        }
        find_in_row(local, key, self.others, batch);
    }
}

fn is_empty_document(lifecycle: Lifecycle, version: Version) -> bool {
    lifecycle.is_live() && Revision::Full { heads: Vec::new(), lifecycle }.version() == version
}

/// Records the arrival of those `edits` that the row of `key` shows, and returns the others.
fn find_in_row(local: &mut Local, key: &Key, mut edits: Vec<EditId>, batch: &PendingRows<'_>) -> Vec<EditId> {
    let timestamps = edits.iter().map(|edit| edit.timestamp).collect();
    // After a failed read, the next question looks again.
    let found = local.replica.writes_among(key, timestamps, batch).unwrap_or_default();
    for edit in edits.extract_if(.., |edit| found.contains(&edit.timestamp)) {
        local.transactions.on_arrival(key, edit);
    }
    edits
}

/// Whether nothing of the peer's row is still to come.
fn is_up_to_date(replica: &mut Replica, key: &Key, theirs: Option<&Revision>, batch: &PendingRows<'_>) -> bool {
    let Some(theirs) = theirs else { return true };
    if theirs.newest().is_expiry() && !replica.index.has(key) {
        // A node that lacks the document may never get its expiry.
        return true;
    }
    replica.containment(key, theirs, batch).is_ok_and(|containment| containment != Containment::Lacks)
}

/// No edit that `payload` brings is earlier.
fn earliest_edit(payload: &Payload) -> Timestamp {
    match payload {
        Payload::Changes { lifecycle, changes } => {
            let timestamps = changes.iter().map(|change| chunk::timestamp(change).unwrap_or_default());
            timestamps.fold(lifecycle.newest(), Timestamp::min)
        }
        Payload::Value { timestamp, .. } => *timestamp,
    }
}

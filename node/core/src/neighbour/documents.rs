//! Answers requests for documents, and merges their content.
//!
//! - The *revision* of a row says which writes it contains: its Automerge heads, if any, and its timestamps. Its
//!   *version* is a hash of the revision.
//! - Each compaction or recreation of a document starts a new *generation* of its history.
//! - A tombstone is *collected* when garbage collection has dropped its history and removed it from the hash tree.
//! - An *expiry* is the tombstone that a node writes when a document's lifetime ends. It is *premature* if the document
//!   is not yet due by the clock and the policy of this node.
//! - A version is *quarantined* if this node knows of it, but could not store it.
//! - A merge has *gaps* if the received changes build on others that this node lacks.

use super::content::payload_size;
use super::transactions::Expected;
use super::{Event, Neighbour, full_disk};
use crate::base::ids::{Key, is_deferred};
use crate::docs::row::{Revision, Version};
use crate::event::Outputs;
use crate::neighbour::local::{Local, Sender};
use crate::policies::site_budget::Stored;
use crate::replica::batch::PendingRows;
use crate::replica::{Arrival, Merged, ReplicaError, rank};
use crate::storage::quarantine::Cause;
use crate::sync::frame::{Payload, PushMode};
use crate::sync::send_queue::Since;

/// What follows from a request for a document.
struct Exchange {
    /// The changes to send, if any.
    send: Option<Since>,
    /// Whether to request the peer's state in return.
    request: bool,
}

impl Exchange {
    const NOTHING: Self = Self { send: None, request: false };
    const SEND_ALL: Self = Self { send: Some(Since::Start), request: false };
    const REQUEST: Self = Self { send: None, request: true };
}

impl Neighbour {
    /// A neighbour requests documents, each with the revision that it has, if any.
    pub(super) fn on_wants(
        &mut self,
        local: &mut Local,
        wants: Vec<(Key, Option<Revision>)>,
        batch: &PendingRows<'_>,
    ) -> Option<Event> {
        // `collect` reuses the allocation of `wants`.
        let queued = wants.into_iter().filter_map(|(key, theirs)| match self.on_want(local, &key, theirs, batch) {
            Ok(true) => Some(key),
            Ok(false) => None,
            Err(_) => {
                local.counters.merges_failed += 1;
                None
            }
        });
        Event::lacks(queued.collect())
    }

    /// Decides what to send for one request, and whether to request the document in return. Returns whether content was
    /// queued.
    fn on_want(
        &mut self,
        local: &mut Local,
        key: &Key,
        theirs: Option<Revision>,
        batch: &PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        let ours = local.replica.revision(key, batch)?;
        let is_on_its_way = self.is_on_its_way(key, local.replica.index.version(key), theirs.as_ref(), local.uptime);
        let has_asked = self.recent.take_asked(key);
        let is_asked_about = self.confirmation.questions().awaits_ack(key) || local.custody.concerns().has(key);
        // A version that this node has quarantined would only be refused again.
        let is_quarantined =
            local.replica.refused_version(key).is_some_and(|it| theirs.as_ref().map(Revision::version) == Some(it));
        let mut exchange = match (ours, theirs) {
            // This node waits for an acknowledgement of a collected tombstone, so it must first send that tombstone.
            (None, _) if is_asked_about && local.replica.is_collected(key) => Exchange::SEND_ALL,
            (None, None) => Exchange::NOTHING,
            (None, Some(_)) => Exchange::REQUEST,
            (Some(_), None) => Exchange::SEND_ALL,
            (Some(ours), Some(theirs)) => {
                // A node that shuts down accepts no documents. While its disk or memory is full, the peer holds most
                // changes back. A request would then be in vain. Worse, a peer that cannot merge either would answer it
                // with a request, and the two would ask each other without end.
                let is_in_vain =
                    local.is_leaving || full_disk::is_request_in_vain(self.local_fault(local), key, &ours, &theirs);
                let may_ask_first = !has_asked && self.flow().receives(key) && !is_in_vain;
                let exchange = compare_revisions(local, key, &ours, theirs, may_ask_first, batch)?;
                Exchange { request: exchange.request && !is_in_vain, ..exchange }
            }
        };
        if is_on_its_way {
            // The peer made its request before the document arrived, so this node does not send it again.
            exchange.send = None;
        }
        if exchange.request && !is_quarantined {
            if exchange.send.is_some() && self.connection.link().is_thin() {
                // On a slow or metered link, the request follows the content. The peer then knows all changes of this
                // node, and sends only its own.
                self.wants.add_after_content(key);
            } else {
                self.wants.add(key, self.connection.flow());
            }
        }
        let Some(since) = exchange.send else { return Ok(false) };
        self.enqueue_exactly(key, since);
        Ok(true)
    }

    /// A neighbour sent content of documents, each with the version of its row.
    pub(super) fn on_docs(
        &mut self,
        local: &mut Local,
        docs: Vec<(Key, Version, Payload)>,
        batch: &mut PendingRows<'_>,
        events: &mut Vec<Event>,
    ) {
        for (key, version, payload) in docs {
            // The payload may bring edits that an incomplete atomic write waits for.
            let expected = Expected::of(local, &key, version, &payload);
            // *Deferred* documents are the backlog of a message queue, which can stay on its writer's disk. A node that
            // runs short of disk space asks the peer to hold them back.
            if payload.is_live() && is_deferred(&key) {
                self.on_deferred(local, payload_size(&payload));
            }
            // Frames may have been under way when the disk filled, so each document is checked again.
            if let Some(payload) = full_disk::admit(self.lacks_space_for(local, &key), payload) {
                self.store_and_charge(local, &key, version, payload, batch, events);
            }
            if let Some(expected) = expected {
                expected.on_merged(local, &key, local.replica.index.version(&key) == Some(version), batch);
            }
            // Sender and receiver each add up the versions that crossed the link, and a receipt compares the two sums.
            // So every document that has arrived is counted, even if it was not stored.
            if self.connection.has_receipts() {
                let is_stored = local.replica.index.version(&key) == Some(version);
                self.replies.on_content(&key, &version, is_stored);
            }
        }
        self.take_deferred_if_space_is_ample(local);
    }

    /// Handles one document, and charges the growth of its row to the budget of the peer's site.
    fn store_and_charge(
        &mut self,
        local: &mut Local,
        key: &Key,
        version: Version,
        payload: Payload,
        batch: &mut PendingRows<'_>,
        events: &mut Vec<Event>,
    ) {
        let before = self.charged_size(local, key, batch);
        // One document that fails must not hold up the others of its frame. The next comparison finds it again.
        if self.on_doc(local, key, version, payload, batch, events).is_err() {
            local.counters.merges_failed += 1;
        }
        if let Some(site) = self.site()
            && let Some(before) = before
            && let Some(after) = self.charged_size(local, key, batch)
        {
            local.site_budgets.charge(site, key, before, after);
        }
    }

    /// The stored size of the row of `key`. Returns `None` unless the peer's site has a budget here.
    fn charged_size(&self, local: &Local, key: &Key, batch: &PendingRows<'_>) -> Option<Stored> {
        if !local.site_budgets.has(self.site()?) {
            return None;
        }
        let row = if local.replica.index.has(key) { batch.read(key).ok()? } else { None };
        Some(row.map(|row| Stored::of_row(key, &row)).unwrap_or_default())
    }

    /// Merges one document, unless it is here already, has expired, or must be requested again.
    fn on_doc(
        &mut self,
        local: &mut Local,
        key: &Key,
        version: Version,
        payload: Payload,
        batch: &mut PendingRows<'_>,
        events: &mut Vec<Event>,
    ) -> Result<(), ReplicaError> {
        local.counters.docs_received += 1;
        self.recent.take_asked(key);
        if local.replica.index.version(key) == Some(version) {
            // A change can arrive over several links. Most of the duplicates end here.
            events.push(Event::Content { key: key.clone(), version, changed: None, author: None });
        } else if payload.is_live()
            && self.may_be_behind(local)
            && local.replica.is_due_on_arrival(key, &payload, batch)
        {
            // This node would expire the document at once. But the peer's clock may be behind, which would make the
            // document look older than it is. So this node stores neither the document nor its expiry. After an expiry,
            // the next local write would recreate the document, and remove the fields that the peer still has.
            if let Some(catch_up) = self.first_sync.catch_up_mut() {
                catch_up.on_document(key);
            }
        } else if local.replica.memory.is_batch_overfull() || lacks_content(local, key, version, &payload, batch)? {
            // The batch has no memory left for it, or its changes are missing. This node requests it instead.
            self.wants.add(key, self.connection.flow());
        } else {
            self.merge_or_quarantine(local, key, version, payload, batch, events)?;
        }
        // The peer has sent exactly the version that is stored here, which proves that the peer has a copy of it.
        if local.replica.index.version(key) == Some(version) {
            self.on_equal_version(local, key, batch.outputs);
        }
        Ok(())
    }

    /// Merges content, unless that would take too much memory, or it has a format that this node does not take.
    fn merge_or_quarantine(
        &mut self,
        local: &mut Local,
        key: &Key,
        version: Version,
        payload: Payload,
        batch: &mut PendingRows<'_>,
        events: &mut Vec<Event>,
    ) -> Result<(), ReplicaError> {
        let arrival = Arrival::new(self.connection.peer(), version, &payload);
        let tombstone = match payload {
            Payload::Changes { lifecycle, .. } if !lifecycle.is_live() => Some(lifecycle),
            Payload::Changes { .. } | Payload::Value { .. } => None,
        };
        let cause = match self.merge(local, key, version, payload, batch, events) {
            Err(ReplicaError::Memory(excess)) => Cause::Memory(excess),
            Err(ReplicaError::Format) => Cause::Format,
            merged => return merged,
        };
        local.replica.quarantine(key, arrival, cause, batch)?;
        // The first sync must not wait for a document that this node cannot take.
        if let Some(catch_up) = self.first_sync.catch_up_mut() {
            catch_up.on_document(key);
        }
        // The history of this deleted document cannot be stored, but the delete needs only its timestamps. Without the
        // history, the row here differs from the peer's, and the two hash trees would never become equal. So both nodes
        // collect the tombstone early, which removes it from their trees.
        if let Some(lifecycle) = tombstone {
            self.merge(local, key, version, Payload::Changes { lifecycle, changes: Vec::new() }, batch, events)?;
            if local.replica.collect_early(key, batch)?.is_some() {
                local.record_collection(key);
                self.report_collected(key, version);
            }
        }
        Ok(())
    }

    /// Merges content of another version than the one here, and queues what either side still lacks.
    fn merge(
        &mut self,
        local: &mut Local,
        key: &Key,
        version: Version,
        payload: Payload,
        batch: &mut PendingRows<'_>,
        events: &mut Vec<Event>,
    ) -> Result<(), ReplicaError> {
        // Finding the author may require decompressing the changes. That is worthwhile only if this node can forward
        // them to another peer.
        let mut author = if local.custody.has_several_peers() { payload.author() } else { None };
        let arrival = Arrival::new(self.connection.peer(), version, &payload);
        let merged = local.replica.merge(key, payload, batch)?;
        if !merged.gaps {
            local.replica.on_arrival_merged(key, arrival);
        }
        self.record_merged(local, key, version, &merged);
        if merged.changed.is_some() {
            self.record_change(local, key, version, batch);
        }
        if author.is_some() && local.replica.index.version(key) != Some(version) {
            // The author of a change normally gets only an announcement of it. But the merged row is not as the author
            // wrote it, so the author may lack some of it, and is treated like any other neighbour.
            author = None;
        }
        events.push(Event::Content { key: key.clone(), version, changed: merged.changed.clone(), author });

        // If the tombstone is collected here, the peer must collect it too, or the two hash trees would stay different.
        if let Some(ours) = local.replica.collected_version(key, batch)
            && (ours == version || merged.is_nothing_new())
        {
            self.report_collected(key, version);
        }
        // With gaps, the changes build on others that are missing here. The request names the heads that this node has.
        let peer_has_more = self.wants.on_merged(key, version, merged.gaps);
        if peer_has_more {
            self.wants.add(key, self.connection.flow());
        } else if let Some(catch_up) = self.first_sync.catch_up_mut() {
            catch_up.on_document(key);
        }
        // The broadcast skips the sender, so any changes that the sender lacks after the merge are queued here.
        if merged.sender_behind {
            self.enqueue(key, Since::Start);
            if self.flow().sends(key) {
                events.push(Event::Lacks(vec![key.clone()]));
            }
        } else if let Some(correction) = merged.corrected {
            self.enqueue(key, correction);
        }
        Ok(())
    }

    /// Remembers that the peer's `version` was merged, so that this node can acknowledge it later. The record is needed
    /// only if the stored row does not show that it includes that version.
    fn record_merged(&mut self, local: &Local, key: &Key, version: Version, merged: &Merged) {
        // A peer normally receives this node's newer state, and stops asking about its own version. It never receives
        // that state if the document replicates only from the peer to this node, or if the peer shuts down. Without the
        // record, such a peer would ask for an acknowledgement for ever.
        if !self.flow().receives_only(key) && !local.custody.is_leaving(&self.connection.peer()) {
            return;
        }
        // The stored row does not show that the peer's version was merged if that version was older, or if only a
        // collected tombstone is left here.
        let is_collected = merged.changed.is_none() && local.replica.index.version(key).is_none();
        let is_hidden = merged.sender_behind || is_collected;
        // This node must not acknowledge a history of which it has only a part. A merge without gaps normally shows
        // that the history is complete. The exception is a cached history of an older generation. It also has changes
        // from other neighbours, and those may have closed the gaps. No record is needed then: `Replica::containment`
        // looks up the peer's heads in that cache.
        let is_complete = !merged.gaps && !local.replica.has_older(key);
        if is_hidden && is_complete {
            self.replies.mark_merged(key, version);
        } else {
            self.replies.unmark_merged(key);
        }
    }

    /// The row of `key` has changed by the merge of the peer's `version`.
    pub(super) fn record_change(&self, local: &mut Local, key: &Key, version: Version, batch: &PendingRows<'_>) {
        let is_hub_with_row = self.is_hub() && local.replica.index.version(key) == Some(version);
        let sender = Sender { peer: self.connection.peer(), covers: self.covers(), is_hub_with_row };
        local.record_change(key, Some(sender), batch);
    }

    /// A neighbour announced versions of documents.
    pub(super) fn on_announce(&mut self, local: &mut Local, theirs: Vec<(Key, Version)>, outputs: &mut Outputs) {
        self.push.answer_delay = self.connection.link().answer_delay();
        for (key, announced) in theirs {
            let ours = local.replica.index.version(&key);
            if ours == Some(announced) {
                self.on_equal_version(local, &key, outputs);
            } else {
                // The content is probably on its way over an eager link, so it is requested only after a timeout.
                self.push.expect(key, announced, ours, local.uptime);
            }
        }
    }

    /// Requests announced changes that have not arrived. The eager links, which push content, have failed to deliver
    /// them in time, so this link becomes eager.
    pub(super) fn request_overdue(&mut self, local: &Local) {
        for (key, announced) in self.push.handle_timers(local.uptime) {
            if announced.is_missing(local.replica.index.version(&key)) {
                self.wants.add(&key, self.connection.flow());
                self.push.request_mode(PushMode::Eager);
            }
        }
    }

    /// Whether the peer pushes its changes with their content.
    pub(crate) fn sends_content(&self) -> bool {
        self.push.receives_eagerly()
    }

    pub(crate) fn request_lazy_push(&mut self) {
        self.push.request_mode(PushMode::Lazy);
    }

    /// A neighbour has garbage-collected these tombstones. This node collects them too, or the two hash trees would
    /// stay different.
    pub(super) fn on_collected(
        &mut self,
        local: &mut Local,
        theirs: Vec<(Key, Version)>,
        is_early: bool,
        batch: &mut PendingRows<'_>,
    ) {
        // While commits fail, this one would fail too. The node would then revert the row, ask the peer to acknowledge
        // it, and get this frame again, as fast as the link allows. A later comparison names the tombstones again.
        if local.disk_fault.is_some() {
            return;
        }
        for (key, version) in theirs {
            if self.is_leftover(&key) && local.replica.deletes.has_plain_expiry(&key) {
                // This node does not collect an expiry that it no longer replicates. It counts such a row until a peer
                // confirms it, and then drops the row. But it never asks peers about a collected expiry, because that
                // needs no other copy. So a collected row would stay in the count for ever.
                continue;
            }
            // After a failed read, the next comparison names the tombstone again.
            local.replica.collect_with_peer(&key, version, is_early, batch).unwrap_or_default();
            if local.replica.collected_version(&key, batch) == Some(version) {
                local.record_collection(&key);
                self.on_equal_version(local, &key, batch.outputs);
            }
        }
    }
}

/// Decides what to exchange of a document that both nodes have. `may_ask_first`: whether this node may ask for the
/// peer's changes before it sends its own.
fn compare_revisions(
    local: &mut Local,
    key: &Key,
    ours: &Revision,
    theirs: Revision,
    may_ask_first: bool,
    batch: &PendingRows<'_>,
) -> Result<Exchange, ReplicaError> {
    if *ours == theirs {
        return Ok(Exchange::NOTHING);
    }
    // If one side has expired the document prematurely and the other still has it, the document wins.
    if local.replica.is_overridden_expiry(key, ours, &theirs, batch)? {
        return Ok(Exchange::REQUEST);
    }
    if local.replica.is_overridden_expiry(key, &theirs, ours, batch)? {
        return Ok(Exchange::SEND_ALL);
    }
    match (ours, theirs) {
        (Revision::Full { lifecycle: ours, .. }, Revision::Full { heads, lifecycle: theirs }) => {
            let is_newer_there = theirs.join(*ours) != *ours;
            if ours.generation != theirs.generation {
                // The peer's heads belong to another history.
                return Ok(Exchange { send: Some(Since::Start), request: is_newer_there });
            }
            let lacks_changes = !local.replica.knows(key, &heads, batch)?;
            if lacks_changes && may_ask_first {
                // The peer is ahead, or both have changes of their own. Unknown heads do not show which changes the
                // peer lacks, so this node requests the peer's changes first. If the peer answers with another request,
                // it does not know this node's heads either, and this node then sends everything.
                return Ok(Exchange::REQUEST);
            }
            Ok(Exchange { send: Some(Since::Heads(heads)), request: is_newer_there || lacks_changes })
        }
        // One of the two rows wins as a whole.
        (_, theirs) if rank(ours) > rank(&theirs) => Ok(Exchange::SEND_ALL),
        // The peer stores the expiry of this node's version, yet requests the document. So the expiry is premature by
        // the peer's clock and policy, although not by this node's. This node sends the document, because the two would
        // otherwise answer each other's requests with requests forever.
        (_, theirs) if !may_ask_first && theirs.newest() == ours.newest().expired() => Ok(Exchange::SEND_ALL),
        (_, _) => Ok(Exchange::REQUEST),
    }
}

/// Whether a payload has only the new timestamps of a live document, and this node lacks the changes that belong to
/// them. Merging the timestamps alone would make the older content here look newly written. An empty document is the
/// exception: it has no changes, which its version shows.
fn lacks_content(
    local: &Local,
    key: &Key,
    version: Version,
    payload: &Payload,
    batch: &PendingRows<'_>,
) -> Result<bool, ReplicaError> {
    let Payload::Changes { lifecycle, changes } = payload else { return Ok(false) };
    if !changes.is_empty() || !lifecycle.is_live() {
        return Ok(false);
    }
    let empty = Revision::Full { heads: Vec::new(), lifecycle: *lifecycle };
    if empty.version() == version {
        return Ok(false);
    }
    Ok(match local.replica.revision(key, batch)? {
        Some(Revision::Full { lifecycle: ours, .. }) => ours.generation < lifecycle.generation,
        Some(Revision::Latest { .. }) | None => true,
    })
}

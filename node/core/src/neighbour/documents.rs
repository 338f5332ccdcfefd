//! Answers requests for documents, and merges their content.

use super::Event;
use super::Neighbour;
use crate::batch::PendingRows;
use crate::docs::author::Author;
use crate::docs::row::{Revision, Version};
use crate::event::Outputs;
use crate::ids::Key;
use crate::local::Local;
use crate::local::Sender;
use crate::replica::{Merged, ReplicaError, rank};
use crate::sync::frame::{Payload, PushMode};
use crate::sync::send_queue::Since;
use std::time::Duration;

impl Neighbour {
    /// A neighbour requests a document. `theirs`: the revision that it has, if any. Returns whether content was
    /// queued for it.
    pub(super) fn on_want(
        &mut self,
        local: &mut Local,
        key: &Key,
        theirs: Option<Revision>,
        batch: &PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        let ours = local.replica.revision(key, batch)?;
        let is_on_its_way = self.is_on_its_way(key, local.replica.index.version(key), theirs.as_ref(), local.uptime);
        let (has_asked, can_ask) = (self.recent.take_asked(key), self.flow.receives(key) && !local.is_leaving);
        let is_asked_about = self.one_way.awaits_ack(key) || local.custody.concerns.has(key);
        let (send, request) = match (ours, theirs) {
            (None, _) if is_asked_about && local.replica.is_collected(key) => (Some(Since::Start), false),
            (None, theirs) => (None, theirs.is_some()),
            (Some(_), None) => (Some(Since::Start), false),
            (Some(ours), Some(theirs)) if ours == theirs => (None, false),
            // A premature expiry on one side gives way to the document on the other.
            (Some(ours), Some(theirs)) if local.replica.gives_way(key, &ours, &theirs, batch)? => (None, true),
            (Some(ours), Some(theirs)) if local.replica.gives_way(key, &theirs, &ours, batch)? => {
                (Some(Since::Start), false)
            }
            (Some(ours), Some(theirs)) => match (&ours, theirs) {
                (Revision::Full { lifecycle, .. }, Revision::Full { heads, lifecycle: theirs }) => {
                    let same_history = lifecycle.generation == theirs.generation;
                    let is_newer = theirs.join(*lifecycle) != *lifecycle;
                    let since = if same_history { Since::Heads(heads.clone()) } else { Since::Start };
                    let lacks_changes = same_history && !local.replica.knows(key, &heads, batch)?;
                    // The peer is ahead, or both have changes of their own. Unknown heads say nothing about what it
                    // lacks, so it is asked first. If it asks back, it cannot tell either, and gets everything.
                    let asks_first = lacks_changes && can_ask && !has_asked;
                    ((!asks_first).then_some(since), is_newer || lacks_changes)
                }
                (_, theirs) => {
                    let is_newer = rank(&ours) > rank(&theirs);
                    (is_newer.then_some(Since::Start), !is_newer)
                }
            },
        };
        let send = send.filter(|_| !is_on_its_way);
        if request && send.is_some() && self.link.is_thin() {
            self.requests_after_content.insert(key.clone());
        } else if request {
            self.request(key);
        }
        let Some(since) = send else { return Ok(false) };
        self.enqueue_exactly(key, since);
        Ok(true)
    }

    /// A neighbour sent content of a document. `version`: that of its row.
    pub(super) fn on_doc(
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
            events.push(Event::Content { key: key.clone(), version, changed: None, author: None });
        } else if Self::lacks_content(local, key, version, &payload, batch)? {
            self.request(key);
        } else {
            // Reading the author may inflate the changes, and is of use only if they go on to another peer.
            let author = local.custody.has_several_peers().then(|| payload.author()).flatten();
            let merged = local.replica.merge(key, payload, batch)?;
            let peer_has_more = self.record_merged(local, key, version, &merged);
            if merged.changed.is_some() {
                self.record_change(local, key, version, batch);
            }
            let author = author.filter(|_| local.replica.index.version(key) == Some(version));
            events.push(Event::Content { key: key.clone(), version, changed: merged.changed.clone(), author });
            // The index has no collected tombstones, and the store has them.
            let is_collected = local
                .replica
                .collected_version(key, batch)
                .is_some_and(|ours| ours == version || merged.is_nothing_new());
            if is_collected {
                self.report_collected(key, version);
            }
            if peer_has_more {
                self.request(key);
            } else if let Some(catch_up) = &mut self.first_sync.catch_up {
                catch_up.on_document(key);
            }
            if let Some(since) = merged.sender_behind.then_some(Since::Start).or(merged.corrected) {
                self.enqueue(key, since);
            }
            if merged.sender_behind && self.flow.sends(key) {
                events.extend(Event::lacks(vec![key.clone()]));
            }
        }
        if local.replica.index.version(key) == Some(version) {
            // Most echoes of a change that arrives by several links end here.
            self.on_equal_version(local, key, batch.outputs);
        }
        Ok(())
    }

    /// Whether a payload has only the new timestamps of a live document, and the changes to which they belong are
    /// missing here. They must not be merged alone: an earlier history would then count as written at that time. An
    /// empty document has no changes, which its version shows.
    fn lacks_content(
        local: &Local,
        key: &Key,
        version: Version,
        payload: &Payload,
        batch: &PendingRows<'_>,
    ) -> Result<bool, ReplicaError> {
        let Payload::Changes { lifecycle, changes } = payload else { return Ok(false) };
        let empty = || Revision::Full { heads: Vec::new(), lifecycle: *lifecycle }.version();
        if !changes.is_empty() || !lifecycle.is_live() || empty() == version {
            return Ok(false);
        }
        Ok(match local.replica.revision(key, batch)? {
            Some(Revision::Full { lifecycle: ours, .. }) => ours.generation < lifecycle.generation,
            Some(Revision::Latest { .. }) | None => true,
        })
    }

    /// Records that content of `key` was merged. Returns whether the peer has more of this version.
    ///
    /// A peer that only sends this document, or that shuts down, asks later whether its version is stored here. If the
    /// stored row cannot prove that, this node remembers the version in memory.
    fn record_merged(&mut self, local: &Local, key: &Key, version: Version, merged: &Merged) -> bool {
        let is_unknown = merged.changed.is_none() && local.replica.index.version(key).is_none();
        let has_older = local.replica.has_older(key);
        // A peer that shuts down learns of no more deletes. It would repeat its request for ever.
        let is_leaving = local.custody.is_leaving(&self.peer);
        let is_repeated = self.repeats_gaps(key, version, merged.gaps);
        if self.flow.receives_only(key) || is_leaving {
            // The peer's version was older, or only a collected tombstone is left here.
            let is_hidden = merged.sender_behind || is_unknown;
            // A part must not be acknowledged as the whole. If other neighbours sent the same older generation, a part
            // may come without gaps: then `containment` looks up the heads in the cached history.
            let is_complete = !(merged.gaps || has_older);
            if is_hidden && is_complete {
                self.one_way.mark_merged(key, version);
            } else {
                self.one_way.unmark_merged(key);
            }
        }
        merged.gaps && !is_repeated
    }

    /// A neighbour announced versions of documents.
    pub(super) fn on_announce(&mut self, local: &mut Local, theirs: Vec<(Key, Version)>, outputs: &mut Outputs) {
        self.push.answer_delay = self.link.answer_delay();
        let mut equal = Vec::new();
        for (key, announced) in theirs {
            let ours = local.replica.index.version(&key);
            if ours == Some(announced) {
                equal.push(key);
            } else {
                self.push.expect(key, announced, ours, local.uptime);
            }
        }
        equal.iter().for_each(|key| self.on_equal_version(local, key, outputs));
    }

    /// Requests announced changes that have not arrived. The link that announced them is the better one, and becomes
    /// eager.
    pub(super) fn request_overdue(&mut self, local: &Local) {
        for (key, announced) in self.push.handle_timers(local.uptime) {
            if announced.is_missing(local.replica.index.version(&key)) {
                self.request(&key);
                self.push.request_mode(PushMode::Eager);
            }
        }
    }

    /// The row of `key` has changed by the merge of the peer's `version`.
    pub(super) fn record_change(&self, local: &mut Local, key: &Key, version: Version, batch: &PendingRows<'_>) {
        let is_hub_with_row = self.is_hub() && local.replica.index.version(key) == Some(version);
        local.record_change(key, Some(Sender { peer: self.peer, covers: self.covers(), is_hub_with_row }), batch);
    }

    /// Queues a change with its content or as an announcement. A peer that wrote it gets the announcement.
    pub(crate) fn push_change(&mut self, key: &Key, since: &Since, author: Option<Author>, uptime: Duration) {
        let is_author = author.is_some_and(|author| self.peer.0.starts_with(&author));
        if self.push.is_eager() && !is_author || self.queue.contains(key) {
            self.enqueue(key, since.clone());
        } else {
            self.announce_later(key, uptime);
        }
    }

    /// Whether changes are pushed to the peer with their content.
    pub(crate) fn gets_content(&self) -> bool {
        self.push.is_eager()
    }

    /// Whether the peer pushes its changes with their content.
    pub(crate) fn sends_content(&self) -> bool {
        self.push.receives_eagerly()
    }

    pub(crate) fn request_lazy_push(&mut self) {
        self.push.request_mode(PushMode::Lazy);
    }
}

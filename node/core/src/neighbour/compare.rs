//! Finds what differs between this node and a neighbour: by the hash tree, by samples, and for a first sync.
//!
//! Nodes push each change to their neighbours, but a push can be lost, or a neighbour can be offline. A *comparison*
//! finds those documents.
//!
//! A *bucket* is a node of the hash tree: all keys whose hashes are in one range. Its *digest* is a hash of those rows.
//!
//! 1. A timer opens the comparison, and this node sends the root of its hash tree.
//! 2. If the peer has the same root, it has every shared row, and the comparison ends.
//! 3. Otherwise the two exchange the digests of the children of each bucket that differs, level by level.
//! 4. For a small bucket, a node lists the keys and versions instead. The other sends what the list lacks, and requests
//!    what differs.
//!
//! The *terms* of a node state which documents it replicates, and what its neighbour may read and write there. The
//! terms of both give the *flow*: the documents that are replicated in each direction. The hash trees cover only the
//! *shared* rows, which flow both ways. In its *first sync*, a new node fetches the documents that the mesh has
//! already. Its *stage* says how far it is with that. A bucket is *open* until the new node knows that it has all of
//! the peer's rows in that bucket.

use super::first_sync::StageReport;
use super::pending::Signal;
use super::{Event, Neighbour};
use crate::base::ids::Key;
use crate::connection::capability::Capability;
use crate::event::StorageFault;
use crate::neighbour::local::Local;
use crate::replica::batch::PendingRows;
use crate::sync::digest::{Bucket, Digest, FAN_OUT, VersionPrefix, tree_order, version_prefix};
use crate::sync::frame::{Frame, Stage, fingerprint};
use crate::sync::newest::{STEP, Sampled};
use crate::sync::send_queue::Since;
use std::collections::BTreeMap;
use std::time::Duration;

/// The comparison of shared rows by the hash tree.
impl Neighbour {
    /// The root digest of what is shared with the peer.
    pub(crate) fn shared_root(&self, local: &Local) -> Digest {
        // Until the peer's terms have come, the flow is only a guess. The root of a partial flow requires reading its
        // keys, which is not worthwhile for a guess.
        if self.connection.awaits_terms() && !self.flow().is_all() {
            return 0;
        }
        local.replica.index.view(self.flow().shared()).root()
    }

    /// Opens a comparison if its timer has ended. The same timer repeats the reports that the peer never acknowledges,
    /// in case one was lost.
    pub(super) fn open_comparison(&mut self, local: &mut Local) {
        if local.uptime < self.comparison.deadline() {
            return;
        }
        self.take_deferred_if_space_is_ample(local);
        let is_deferred_refused = self.refuses_deferred || self.status.refuses_deferred();
        // While one side holds documents back, the roots cannot become equal, so `on_due` backs off exponentially.
        let must_differ = self.is_a_disk_full(local) || self.connection.is_rationed() || is_deferred_refused;
        self.comparison.on_due(must_differ, &self.connection, local);
        let root = self.shared_root(local);
        // If the root of an earlier comparison still waits to be sent, it stays pending, whatever is decided here.
        if self.comparison.decide_to_open(root, self.wants.is_due(), &self.queue, &self.connection, local.uptime) {
            self.pending.queue(Signal::Root);
        }
        if self.connection.awaits_terms() {
            // `KnownTerms` shows the peer that its terms have not arrived, so it repeats them.
            self.pending.queue(Signal::KnownTerms);
        }
        self.repeat_clock(local);
        // The last report of this node's disk state may have been dropped, so it is repeated. On a thin (slow or
        // metered) link, only a fault is worth repeating.
        let has_had_fault = local.has_disk_failed || self.pending.has_reported_fault();
        if has_had_fault && (self.local_fault(local).is_some() || !self.connection.link().is_thin()) {
            self.report_disk(local);
        }
        self.ask_about_overdue(local);
        // The *hub*, the cluster that this site has joined, may have lost changes in a restore from a backup. No
        // comparison finds those in documents that the site may only read, so a separate *audit* looks for them.
        self.confirmation.advance_audit(self.is_ready_for_questions());
    }

    fn is_a_disk_full(&self, local: &Local) -> bool {
        self.status.is_full() || self.local_fault(local).is_some_and(StorageFault::is_full)
    }

    /// Compares at once if a disk was full, and both have space now.
    pub(super) fn resume_unless_full(&mut self, local: &Local) {
        if !self.is_a_disk_full(local) {
            self.comparison.on_space(local.uptime);
        }
    }

    /// Makes the frame with the root digest of the shared rows. Returns `None` if no root is pending, or if queued
    /// documents must be sent first.
    pub(super) fn root_frame(&mut self, local: &Local) -> Option<Frame> {
        let is_pending = self.pending.has(Signal::Root);
        self.comparison.count_documents_first(is_pending, &self.queue, self.connection.link());
        if !is_pending || self.comparison.waits_for_documents() {
            return None;
        }
        self.pending.remove(Signal::Root);
        let mut root = self.shared_root(local);
        self.comparison.on_root_sent(root, local.uptime);
        // A peer may leave an equal root unanswered, but a node in its first sync needs an answer. So that node sends a
        // wrong root on purpose until it has all of the peer's shared rows.
        if let Some(catch_up) = self.first_sync.catch_up() {
            root = catch_up.root_to_send(root);
        }
        let flow = self.flow();
        Some(if flow.is_all() { Frame::Root(root) } else { Frame::PartialRoot(fingerprint(flow.theirs()), root) })
    }

    /// Handles the peer's root digest. `known` is the fingerprint of this node's terms as the peer knows them.
    pub(super) fn on_root(&mut self, local: &mut Local, known: u64, theirs: Digest) {
        if !self.connection.can_compare() {
            return;
        }
        self.check_known_terms(known);
        if self.pending.has(Signal::Terms) {
            // The terms decide which rows are shared. Until the peer has the present terms, its root may cover another
            // set of rows, so comparing the roots would show nothing.
            return;
        }
        if self.shared_root(local) == theirs {
            self.on_equal_roots(local);
            return;
        }
        if self.waits_for_sample(local) {
            self.comparison.compare_again();
            return;
        }
        // On a thin link, a second comparison would repeat the frames of the one that is under way.
        if self.connection.link().is_thin() && self.is_comparing() {
            return;
        }
        self.comparison.on_difference(Bucket::ROOT, local.replica.index.view(self.connection.flow().shared()));
    }

    /// The peer has shown that it has exactly the shared rows of the index.
    fn on_equal_roots(&mut self, local: &mut Local) {
        let is_first = !self.comparison.was_equal();
        self.comparison.on_equal_roots();
        self.take_deferred(local);
        // The peer does not know that the roots are equal unless this node replies, so it replies the first time.
        if is_first && self.connection.has(Capability::FirstSync) {
            self.pending.queue(Signal::Root);
        }
        if let Some(catch_up) = self.first_sync.catch_up_mut() {
            catch_up.on_equal_roots();
        }
        self.receipts.on_equal_roots(is_first, self.connection.link());
        self.accept_shared_rows(local);
    }

    /// The peer sent the digests of the children of some buckets.
    pub(super) fn on_children(&mut self, local: &Local, buckets: &[(Bucket, [u64; FAN_OUT])]) {
        if !self.connection.can_compare() {
            return;
        }
        let shared = local.replica.index.view(self.connection.flow().shared());
        let mut has_difference = false;
        let mut has_root = false;
        for (bucket, theirs) in buckets {
            has_root |= *bucket == Bucket::ROOT;
            let ours = shared.children(*bucket);
            let are_equal: [bool; FAN_OUT] = std::array::from_fn(|child| ours[child] == theirs[child]);
            for (child, is_equal) in bucket.children().zip(are_equal) {
                if !is_equal {
                    has_difference = true;
                    self.comparison.on_difference(child, shared);
                }
            }
            if let Some(catch_up) = self.first_sync.catch_up_mut() {
                catch_up.on_children(*bucket, are_equal, local.uptime);
            }
        }
        if has_root && !has_difference {
            // The roots differed only by documents that were on their way. The peer learns that the trees are equal
            // only from this node's next root. On a thin link the next comparison is minutes away, so this node sends
            // its root now.
            let is_news = self.comparison.on_equal_children();
            if is_news && self.connection.link().is_thin() {
                self.pending.queue(Signal::Root);
            }
        }
    }

    /// Handles the peer's list of its rows in a bucket, in the key range `(after, upto]`. Sends the rows that the list
    /// lacks, and requests those that differ.
    pub(super) fn on_keys(
        &mut self,
        local: &Local,
        bucket: Bucket,
        after: Option<&Key>,
        upto: Option<&Key>,
        theirs: &[(Key, VersionPrefix)],
    ) -> Vec<Event> {
        let listed: BTreeMap<&Key, VersionPrefix> = theirs.iter().map(|(key, version)| (key, *version)).collect();
        let events = self.queue_unlisted(local, bucket, after, upto, &listed);
        let differing = self.request_differing(local, listed);
        if let Some(catch_up) = self.first_sync.catch_up_mut() {
            catch_up.on_keys(bucket, (after, upto), differing.into_iter(), local.uptime);
        }
        events
    }

    /// Queues the rows of a bucket, in the key range `(after, upto]`, that the peer has not `listed`.
    fn queue_unlisted(
        &mut self,
        local: &Local,
        bucket: Bucket,
        after: Option<&Key>,
        upto: Option<&Key>,
        listed: &BTreeMap<&Key, VersionPrefix>,
    ) -> Vec<Event> {
        let index = &local.replica.index;
        let scope = self.flow().shared().cloned();
        let shared = index.view(scope.as_ref());
        if after.is_none() {
            // This frame begins a new list of the bucket. It supersedes the unsent differences that an earlier list
            // revealed.
            self.comparison.unqueued.forget(bucket);
        }
        // The list covers the whole bucket, and this node has many times more rows in it. So the peer lacks nearly all
        // of them.
        let is_bulk =
            after.is_none() && upto.is_none() && shared.count(bucket) > listed.len() * 8 + self.most_queued / 8;
        let mut events = Vec::new();
        let mut missing = Vec::new();
        for (visited, key) in shared.keys(bucket, after).enumerate() {
            if upto.is_some_and(|upto| tree_order(&key) > tree_order(upto)) {
                break;
            }
            if is_bulk && self.queue.len() >= self.most_queued {
                // The queue is full. The rest of the bucket is remembered by its first key, and queued later.
                let has_preferred = self.enqueue_preferred(local, bucket, &key);
                self.comparison.unqueued.add_rest(
                    bucket,
                    key,
                    shared.count(bucket).saturating_sub(visited),
                    has_preferred,
                );
                events.push(Event::LacksMost);
                break;
            }
            // The peer has refused an *oversized* document for lack of memory, so this node does not send it again. It
            // keeps asking for an acknowledgement, and the peer requests the document once it has the memory.
            if listed.contains_key(&key) || self.confirmation.is_oversized(&key) {
                continue;
            }
            let ours = if self.recent.has_sent(&key) { index.version(&key) } else { None };
            if !self.is_on_its_way(&key, ours, None, local.uptime) {
                if self.queue.len() < self.most_queued || self.queue.is_preferred(&key) {
                    self.enqueue(&key, Since::Start);
                } else {
                    self.comparison.unqueued.add(bucket, &key);
                }
                missing.push(key);
            }
        }
        Event::lacks(missing).into_iter().chain(events).collect()
    }

    /// Requests the `listed` rows that are missing here or have another version, and returns their keys.
    ///
    /// A version does not show which side is ahead. The request has the revision of this node, and the peer decides.
    fn request_differing<'a>(&mut self, local: &Local, listed: BTreeMap<&'a Key, VersionPrefix>) -> Vec<&'a Key> {
        let mut differing = Vec::new();
        for (key, theirs) in listed {
            let ours = local.replica.index.version(key).as_ref().map(version_prefix);
            let quarantined = local.replica.refused_version(key).as_ref().map(version_prefix);
            // This node does not request an oversized document. The peer cannot merge this node's version, so the two
            // versions would still differ afterwards, and every comparison would fetch the peer's version again.
            if ours != Some(theirs) && quarantined != Some(theirs) && !self.confirmation.is_oversized(key) {
                self.wants.add(key, self.connection.flow());
                differing.push(key);
            }
        }
        differing
    }

    /// Queues the *preferred* documents (those of urgent or high priority) of a bucket, from `first` on. Returns false
    /// if there are too many to check them all.
    fn enqueue_preferred(&mut self, local: &Local, bucket: Bucket, first: &Key) -> bool {
        let mut preferred = local.replica.index.members_in(self.queue.preferred_collections());
        for (key, _) in preferred.by_ref().take(self.most_queued) {
            if bucket.contains(&key) && tree_order(&key) >= tree_order(first) && self.flow().shares(&key) {
                self.enqueue(&key, Since::Start);
            }
        }
        preferred.next().is_none()
    }

    /// Removes from the peer's list the tombstones that this node has garbage-collected, and so dropped from its hash
    /// tree. This node does not request them. It reports them to the peer, which collects them too, so that the two
    /// trees become equal.
    pub(super) fn remove_collected(
        &mut self,
        local: &Local,
        theirs: &mut Vec<(Key, VersionPrefix)>,
        batch: &PendingRows<'_>,
    ) {
        theirs.retain(|(key, theirs)| match local.replica.collected_version(key, batch) {
            Some(ours) if version_prefix(&ours) == *theirs => {
                self.report_collected(key, ours);
                false
            }
            Some(_) | None => true,
        });
    }
}

/// Before the first comparison on a costly link, the two nodes exchange samples of their newest rows to estimate when
/// they [lost contact](crate::sync::newest) ("parted"). Each then sends what it has written since, which takes fewer
/// bytes than finding those rows by a comparison.
impl Neighbour {
    /// Prepares the exchange of samples on a new connection.
    pub(super) fn open_parting(&mut self, local: &Local) {
        self.parting.on_connected(local.newest.position());
        // Documents that are queued already show that the two nodes have diverged, so the exchange begins at once. The
        // queue is rarely all that the peer lacks, because other documents were on their way when the link failed.
        if !self.queue.is_empty() && self.can_estimate_parting(local) {
            self.parting.begin();
        }
    }

    fn can_estimate_parting(&self, local: &Local) -> bool {
        self.connection.link().is_costly() && self.connection.has(Capability::Newest) && local.stage == Stage::Done
    }

    /// Begins the exchange of samples if that is worthwhile, after the roots were found to differ. Returns whether the
    /// comparison waits for that exchange.
    fn waits_for_sample(&mut self, local: &Local) -> bool {
        // A new peer has not parted from this node: it lacks everything.
        let has_parted = !self.comparison.was_equal() && self.stage() == Some(Stage::Done);
        if has_parted && self.can_estimate_parting(local) {
            self.parting.begin();
        }
        self.parting.skips_root()
    }

    /// Handles the peer's sample, or the peer's answer to this node's sample. After the answer, this node queues what
    /// it has written since the two parted.
    pub(super) fn on_sample(&mut self, local: &mut Local, rows: &[Sampled]) -> Option<Event> {
        if !self.connection.can_compare() {
            return None;
        }
        let estimate = self.parting.on_frame(rows, &mut local.newest, self.connection.flow())?;
        if estimate.has_skipped_root {
            self.pending.queue(Signal::Root);
        }
        let parted = estimate.parted?;
        let mut keys = local.newest.after(parted, estimate.connected, |key| self.flow().shares(key));
        for key in &keys {
            let is_on_its_way = self.recent.has_sent(key) || self.queue.contains(key);
            if local.replica.index.version(key).is_some() && !is_on_its_way {
                self.enqueue(key, Since::Time(parted));
                // The time is only an estimate, so a comparison must follow.
                self.pending.queue(Signal::Root);
            }
        }
        self.comparison.compare_after_documents();
        // `Event::Lacks` can make rows count as unconfirmed again, so it should list only rows that the peer lacks. A
        // sample has gaps, so the estimate may be too early. The peer may therefore have the oldest `1 / STEP` of these
        // rows, and the event leaves those out.
        keys.truncate(keys.len() - keys.len() / STEP);
        keys.retain(|key| !local.replica.is_dispensable(key));
        Event::lacks(keys)
    }
}

/// The first sync of either node.
impl Neighbour {
    /// The stage of the peer's first sync. Returns `None` until the peer has reported it.
    pub(crate) const fn stage(&self) -> Option<Stage> {
        self.first_sync.their_stage(&self.connection)
    }

    /// Whether this node has everything that the peer had at the start of the peer's present stage. The check starts
    /// over with each stage, because a peer in its own first sync may have received more documents.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.first_sync.has_caught_up(&self.connection, self.wants.is_due())
    }

    /// Whether this node had everything of the peer at some time.
    pub(crate) const fn had_caught_up(&self) -> bool {
        self.first_sync.had_caught_up()
    }

    /// Whether the peer has begun to send the documents of this node's first sync, and has not finished.
    pub(crate) const fn is_sending_first_sync(&self) -> bool {
        self.first_sync.has_heard() && !self.had_caught_up()
    }

    /// Advances this node's first sync with the peer, and queues the requests that are due. Returns whether the peer
    /// has finished its own first sync and replicates everything that this node does. `bulk` is the uptime at which new
    /// documents last arrived in bulk.
    pub(crate) fn advance_first_sync(&mut self, bulk: Duration, uptime: Duration) -> bool {
        if !self.had_caught_up() && self.has_caught_up() {
            self.first_sync.on_caught_up();
            if !self.comparison.was_equal() {
                // During its first sync this node has sent wrong roots on purpose (see `root_frame`), so the peer has
                // not seen the true one yet.
                self.pending.queue(Signal::Root);
            }
        }
        // The peer offers its deletes only after the documents are compared. This node has all shared documents now, so
        // it asks the peer to begin with the deletes.
        if self.connection.has_receipts() && self.first_sync.lacks_only_inbound() {
            self.deletes.prompt();
        }
        if self.first_sync_deadline(bulk).is_some_and(|deadline| deadline <= uptime) {
            self.ask_about_open_buckets(uptime);
        }
        self.first_sync.has_heard() && self.covers() && self.stage() == Some(Stage::Done)
    }

    /// Begins a round of questions about the open buckets.
    fn ask_about_open_buckets(&mut self, uptime: Duration) {
        let Some(catch_up) = self.first_sync.catch_up_mut() else { return };
        let buckets = catch_up.ask(uptime);
        self.first_sync.on_round();
        if !self.connection.can_compare() {
            self.comparison.drop_digests();
            self.pending.remove(Signal::Root);
        } else if let Some(buckets) = buckets {
            self.comparison.queue_digests(buckets);
        } else {
            self.pending.queue(Signal::Root);
        }
    }

    /// When [`Neighbour::advance_first_sync`] must next ask the peer about open buckets.
    pub(crate) fn first_sync_deadline(&self, bulk: Duration) -> Option<Duration> {
        Some(self.first_sync.catch_up()?.deadline(self.connection.link(), bulk))
    }

    /// This node has had its first sync.
    pub(crate) fn end_first_sync(&mut self) {
        self.first_sync.end();
    }

    /// Whether this node must send the peer a report. The report has the `stage` of this node's first sync, and says
    /// whether this node has sent the one-way collections and deletes that the peer's first sync waits for.
    pub(super) fn is_stage_report_due(&self, stage: Stage) -> bool {
        self.first_sync.is_report_due(self.stage_report(stage), &self.connection)
    }

    /// The frame with the report on the first sync, if one is due.
    pub(super) fn stage_report_frame(&mut self, stage: Stage) -> Option<Frame> {
        if !self.is_stage_report_due(stage) {
            return None;
        }
        Some(self.first_sync.report_frame(self.stage_report(stage)))
    }

    fn stage_report(&self, stage: Stage) -> StageReport {
        StageReport { stage, has_sent_one_way: self.has_sent_one_way() }
    }

    /// Whether the peer has received what the comparison of shared rows does not cover: the collections that flow only
    /// from this node to the peer, and the deletes.
    fn has_sent_one_way(&self) -> bool {
        let has_outbound = !self.flow().outbound().is_empty();
        if has_outbound && !self.confirmation.questions().has_finished_first_pass() {
            return false;
        }
        if self.connection.has_receipts() {
            self.deletes.questions().has_finished_first_pass()
        } else {
            // A peer of an earlier release is not sent the deletes. It waits for this report only if a collection flows
            // one way.
            has_outbound
        }
    }
}

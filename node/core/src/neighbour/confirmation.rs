//! The questions by which this node learns what a neighbour has stored: which are open, and which are due.
//!
//! A write concern, a drain, and a collection that flows one way need the peer to acknowledge what it has stored. A
//! *probe* asks about a bucket: see [`crate::sync::one_way`]. A request for an acknowledgement asks about one document.
//!
//! That request follows the content of its document at the same priority, and contains the local state. A neighbour that
//! has stored at least that state acknowledges it at once. Any other requests the content, after which the request is
//! repeated, or refuses it. Frames leave only after the rows of their batch are on disk, so an acknowledgement means
//! durable. Unanswered questions are repeated.

mod audit;
mod refusals;

use super::connection::PeerConnection;
use super::{MAX_BUCKETS, MAX_LISTED, MAX_REQUESTS, heads_size};
use crate::base::ids::Key;
use crate::connection::link::Link;
use crate::event::Priority;
use crate::neighbour::local::Local;
use crate::replica::batch::PendingRows;
use crate::sync::ack_requests::AckRequests;
use crate::sync::digest::{Bucket, DEPTH, Index, IndexView};
use crate::sync::flow::Flow;
use crate::sync::frame::{Frame, ProbeOutcome};
use crate::sync::one_way::OneWay;
use crate::sync::scope::Scope;
use crate::sync::send_queue::{SendQueue, Since};
use crate::sync::unsent::{Mark, Obstacle};
use audit::Audit;
use refusals::Unlisted;
use std::collections::BTreeSet;
use std::time::Duration;

/// The questions to one neighbour about documents.
#[derive(Debug, Default)]
pub(super) struct Confirmation {
    /// Most refusals that are listed. Twice as many changes may await an acknowledgement.
    most_keys: usize,
    /// What is known about further refusals.
    unlisted: Option<Unlisted>,
    /// Documents that the peer has refused for lack of memory. Unlike the refusal, this outlasts a further question.
    oversized: BTreeSet<Key>,
    /// The buckets and documents that the peer has not answered for, and those that it has refused.
    questions: OneWay,
    /// The requests for acknowledgements that have not left yet.
    requests: AckRequests,
    /// Whether a caller waits until the peer has everything.
    is_awaited: bool,
    /// Whether every document is yet to be asked about, because the peer cannot be probed.
    must_list_all: bool,
    /// Uptime before which the requests of write concerns are not repeated.
    next_repeat: Duration,
    audit: Audit,
}

/// What the answers to some probes have shown.
#[derive(Debug, Default)]
pub(super) struct ProbeFindings {
    /// Rows that the peer has. They are listed only while this node has leftovers.
    pub(super) stored: Vec<Key>,
    /// Rows that flow to the peer, and that it lacks.
    pub(super) missing: Vec<Key>,
}

/// What is asked, and what is open.
impl Confirmation {
    pub(super) fn new(most_keys: usize) -> Self {
        Self { most_keys, ..Self::default() }
    }

    #[inline]
    pub(super) const fn questions(&self) -> &OneWay {
        &self.questions
    }

    pub(super) const fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Whether the peer is asked to acknowledge everything: what was sent to it says nothing about frames lost with an
    /// earlier connection. A peer that holds less than this node is not asked.
    pub(super) const fn must_ack_everything(&self, connection: &PeerConnection) -> bool {
        self.is_awaited && connection.covers()
    }

    /// Whether probes are about all rows that the peer can confirm, and not only those that flow to it alone.
    fn probes_all(&self, connection: &PeerConnection) -> bool {
        self.must_ack_everything(connection) || self.audit == Audit::Running
    }

    /// The rows that probes are about; none: everything.
    pub(super) fn scope<'a>(&self, connection: &'a PeerConnection) -> Option<&'a Scope> {
        let flow = connection.flow();
        if self.probes_all(connection) { flow.confirmable_there() } else { Some(flow.probed_there()) }
    }

    /// How many questions have no answer. A list of all documents that is yet to be made counts as one, so that the
    /// peer does not seem to have answered everything.
    pub(super) fn open_count(&self) -> usize {
        self.questions.pending_count() + usize::from(self.must_list_all)
    }

    #[inline]
    pub(super) const fn must_list_all(&self) -> bool {
        self.must_list_all
    }

    #[inline]
    pub(super) fn has_ack_requests(&self) -> bool {
        !self.requests.is_empty()
    }
}

/// What makes a question necessary.
impl Confirmation {
    /// A caller starts or stops waiting until the peer has everything. A [restart](Self::restart) must follow.
    pub(super) const fn set_awaited(&mut self, is_awaited: bool) {
        self.is_awaited = is_awaited;
    }

    /// Starts over, as if the peer had acknowledged nothing.
    pub(super) fn restart(&mut self, connection: &PeerConnection) {
        self.must_list_all = self.must_ack_everything(connection) && !connection.can_probe_all();
        let has_rows_to_probe = self.scope(connection).is_none_or(|scope| !scope.is_empty());
        self.questions.restart(has_rows_to_probe && !self.must_list_all);
        self.unlisted = None;
    }

    /// Drops the requests about documents that may not be sent any more.
    pub(super) fn on_new_flow(&mut self, flow: &Flow) {
        self.requests.retain(|key| flow.sends(key));
    }

    /// Sync was switched off.
    pub(super) fn on_pause(&mut self) {
        self.requests.retain(|_| false);
    }

    /// The peer lacks the present state of `key`, which flows to it. It must acknowledge that state if a caller waits,
    /// or if it does not replicate the document back: such a collection is not compared by digests.
    pub(super) fn on_change(&mut self, key: &Key, connection: &PeerConnection) {
        if !self.must_ack_everything(connection) && !connection.flow().sends_only(key) {
            return;
        }
        // The queue for a full peer empties at once, so its limit does not bound these.
        if self.questions.pending_keys() < 2 * self.most_keys || self.questions.awaits_ack(key) {
            self.questions.require_ack(key);
        } else {
            self.on_change_skipped(key, connection);
        }
    }

    /// The peer lacks a change that is not queued, so earlier answers about buckets do not show that it has everything.
    pub(super) fn on_change_skipped(&mut self, key: &Key, connection: &PeerConnection) {
        if self.must_ack_everything(connection) && !connection.can_probe_all() {
            self.must_list_all = true;
        } else if self.scope(connection).is_none_or(|scope| scope.has(key)) {
            self.questions.retry_bucket_later(Bucket::ROOT);
        }
    }

    /// `key` may have left the send queue, so its acknowledgement can be requested.
    pub(super) fn on_dequeued(&mut self, key: &Key, queue: &SendQueue) {
        self.requests.release(key, || queue.priority(key));
    }

    /// The present state of `key` has left at `mark`. A receipt for it is an acknowledgement.
    pub(super) fn on_content_sent(&mut self, key: &Key, mark: Mark) {
        self.questions.content_sent(key, mark);
    }

    /// The peer cannot read the format of `key` as it is at `mark`. If it were asked, it would request it again and again.
    pub(super) fn on_withheld(&mut self, key: &Key, mark: Mark) {
        self.questions.require_ack(key);
        self.questions.ack_requested(key, mark);
        self.questions.refuse(key, mark, Obstacle::EarlierRelease);
    }

    /// Whether to request the acknowledgement of `key` directly after its content, because a caller waits for it.
    pub(super) fn needs_ack_at_once(&self, key: &Key) -> bool {
        self.is_awaited && self.questions.needs_ack_at_once(key)
    }

    /// Asks the peer to acknowledge `key` once its present state has been sent, if the peer supports that.
    pub(super) fn request_ack(&mut self, key: &Key, connection: &PeerConnection, queue: &SendQueue) {
        if connection.supports_version_2() && connection.flow().may_ask(key) {
            self.requests.add(key.clone(), queue.priority(key));
        }
    }

    /// Asks the peer about `key` until it acknowledges or refuses it.
    pub(super) fn ask_about(&mut self, key: &Key, connection: &PeerConnection, queue: &SendQueue) {
        if connection.flow().confirms(key) {
            self.ask_at_least_once(key, connection, queue);
        }
    }

    /// Like [`Self::ask_about`], but also for a leftover that may not flow. An earlier release cannot refuse that, so it
    /// is asked only once.
    pub(super) fn ask_at_least_once(&mut self, key: &Key, connection: &PeerConnection, queue: &SendQueue) {
        if connection.flow().confirms(key) {
            self.questions.require_ack(key);
        }
        self.request_ack(key, connection, queue);
    }

    /// Asks about every document that flows to the peer.
    pub(super) fn list_all(&mut self, index: &Index, connection: &PeerConnection, queue: &SendQueue) {
        self.must_list_all = false;
        for key in index.view(connection.flow().sent()).keys(Bucket::ROOT, None) {
            self.ask_about(&key, connection, queue);
        }
    }

    /// Asks about the documents for which a write concern lacks the peer's receipt, unless an answer may be on its way.
    pub(super) fn request_concerns(&mut self, local: &Local, connection: &PeerConnection, queue: &SendQueue) {
        if local.uptime < self.next_repeat {
            return;
        }
        for key in local.custody.concerns().missing_at(&connection.peer()) {
            self.request_ack(key, connection, queue);
        }
    }

    /// Repeats the questions that have had no answer for too long. `is_busy`: more frames are on their way.
    pub(super) fn handle_timers(
        &mut self,
        uptime: Duration,
        is_busy: bool,
        must_limit_repeats: bool,
        link: &Link,
        queue: &SendQueue,
    ) {
        // A peer whose disk fails would request every document again.
        let most = if must_limit_repeats { 1 } else { usize::MAX };
        self.questions.answer_delay = link.answer_delay();
        for key in self.questions.handle_timers(uptime, is_busy, self.is_awaited).take(most) {
            self.requests.add(key.clone(), queue.priority(key));
        }
    }
}

/// The frames with questions.
impl Confirmation {
    /// Takes the requests for acknowledgements whose documents have left, as many as fit into a frame.
    pub(super) fn ack_request_frame(
        &mut self,
        priority: Priority,
        connection: &PeerConnection,
        queue: &SendQueue,
        local: &mut Local,
        batch: &PendingRows<'_>,
    ) -> Option<Frame> {
        let number = local.custody.next_mark();
        let mut requests = Vec::new();
        let mut size = 0;
        for _ in 0..MAX_REQUESTS {
            if size >= connection.frame_bytes() {
                break;
            }
            let Some(key) = self.requests.next(priority, |key| queue.contains(key)) else { break };
            let is_open = local.custody.concerns().has(&key) || self.questions.awaits_ack(&key);
            // Nothing waits for the answer any more. A leftover that may not flow is asked about without being open.
            if !is_open && connection.flow().sends(&key) {
                continue;
            }
            let is_collected = local.replica.is_collected(&key);
            if is_collected && !connection.has_receipts() && !self.questions.needs_ack_at_once(&key) {
                // It was asked several times. An earlier release does not acknowledge a tombstone that it has collected.
                self.questions.ack_requested(&key, number);
                self.questions.refuse(&key, number, Obstacle::EarlierRelease);
                continue;
            }
            if connection.withholds(&key, &local.replica, batch) {
                self.on_withheld(&key, number);
                continue;
            }
            let is_gone = !is_collected && local.replica.index.version(&key).is_none();
            let stored = if is_gone { Ok(None) } else { local.replica.stored_revision(&key, batch) };
            match stored {
                Ok(Some(revision)) => {
                    self.next_repeat = local.uptime + connection.link().answer_delay();
                    self.questions.ack_requested(&key, number);
                    size += key.as_bytes().len() + heads_size(&revision);
                    requests.push((key, number, revision));
                }
                // There is no row, so nothing is left to deliver.
                Ok(None) => {
                    self.questions.forget(&key);
                    local.custody.forget(&key);
                }
                // The request is repeated later.
                Err(_) => {}
            }
        }
        if requests.is_empty() { None } else { Some(Frame::AckRequest(requests)) }
    }

    /// Takes the next buckets to ask about.
    pub(super) fn probe_frame(
        &mut self,
        index: &Index,
        connection: &PeerConnection,
        queue: &SendQueue,
    ) -> Option<Frame> {
        let probes_all = self.probes_all(connection);
        // While content is on its way, the digests differ for a known reason.
        if probes_all && !queue.is_empty() {
            return None;
        }
        let scope = self.scope(connection);
        let view = index.view(scope);
        let probes = self.questions.take_probes(MAX_BUCKETS, |bucket| view.short_digest(bucket));
        // If everything is shared, a plain probe is about all rows too, and earlier releases understand it.
        if probes_all && scope.is_some() { Some(Frame::ProbeAll(probes)) } else { Some(Frame::Probe(probes)) }
    }
}

/// What the peer has answered or shown.
impl Confirmation {
    /// The peer has stored `key` as it was at the mark `number`.
    pub(super) fn on_ack(&mut self, key: &Key, number: Mark) {
        self.questions.acknowledged(key, number);
    }

    /// The peer has the present version of `key`.
    pub(super) fn on_equal_version(&mut self, key: &Key) {
        self.questions.forget(key);
    }

    /// The peer has the present version of all documents for which `is_stored` holds.
    pub(super) fn on_equal_rows(&mut self, is_stored: impl Fn(&Key) -> bool) {
        self.questions.forget_all(is_stored);
    }

    /// The peer answers for buckets that it was asked about. Queues the next questions, and the rows that it lacks.
    pub(super) fn on_probe_results(
        &mut self,
        results: Vec<(Bucket, u64, ProbeOutcome)>,
        connection: &PeerConnection,
        queue: &mut SendQueue,
        local: &Local,
    ) -> ProbeFindings {
        let view = local.replica.index.view(self.scope(connection));
        let mut findings = ProbeFindings::default();
        for (bucket, digest, outcome) in results {
            if !self.questions.probe_answered(bucket, digest) {
                continue;
            }
            let is_busy = queue.len().max(self.questions.pending_keys()) >= self.most_keys;
            let is_large = bucket.level < DEPTH && view.count(bucket) > self.most_keys / 2;
            match outcome {
                // Its keys would not fit into memory now.
                ProbeOutcome::Differs | ProbeOutcome::Empty if is_busy => self.questions.retry_bucket_later(bucket),
                ProbeOutcome::Empty if is_large => self.probe_children(bucket, view),
                ProbeOutcome::Same => {
                    // Only a handoff needs a receipt for each row.
                    if local.custody.handoff().count() > 0 {
                        findings.stored.extend(view.keys(bucket, None));
                    }
                }
                ProbeOutcome::Differs if view.is_listable(bucket, MAX_LISTED) => {
                    self.ask_about_each(bucket, view, connection, queue);
                }
                ProbeOutcome::Differs => self.probe_children(bucket, view),
                ProbeOutcome::Empty => {
                    let first = findings.missing.len();
                    findings.missing.extend(view.keys(bucket, None).filter(|key| connection.flow().sends(key)));
                    if local.custody.is_leaving(&connection.peer()) {
                        // A node that shuts down accepts no documents.
                        self.questions.retry_bucket_later(bucket);
                    } else {
                        self.fill_bucket(bucket, &findings.missing[first..], view, connection, queue);
                    }
                }
            }
        }
        findings
    }

    fn probe_children(&mut self, bucket: Bucket, view: IndexView<'_>) {
        for child in bucket.children() {
            if view.count(child) > 0 {
                self.questions.probe_bucket(child);
            }
        }
    }

    /// The peer has no row of `bucket`. `missing`: those that flow to it.
    fn fill_bucket(
        &mut self,
        bucket: Bucket,
        missing: &[Key],
        view: IndexView<'_>,
        connection: &PeerConnection,
        queue: &mut SendQueue,
    ) {
        if !self.probes_all(connection) {
            for key in missing {
                self.on_change(key, connection);
                queue.add(key, Since::Start);
            }
        } else if self.questions.mark_filled(bucket) {
            // One more probe after all documents costs less than an acknowledgement for each.
            for key in missing {
                queue.add(key, Since::Start);
            }
            self.questions.probe_bucket(bucket);
        } else {
            // The bucket is empty although everything was sent: the peer may know deletes that are forgotten here.
            self.ask_about_each(bucket, view, connection, queue);
        }
    }

    fn ask_about_each(&mut self, bucket: Bucket, view: IndexView<'_>, connection: &PeerConnection, queue: &SendQueue) {
        for key in view.keys(bucket, None) {
            self.ask_at_least_once(&key, connection, queue);
        }
    }
}

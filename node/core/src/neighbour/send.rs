//! Makes frames of everything that is pending for a neighbour.
//!
//! [`Work`] lists the kinds of frames, and [`Neighbour::is_due`] says which of them are pending. A flush uses that
//! function both to decide whether it has anything to do and to choose its frames.
//!
//! Small frames that find differences come first, then requests, then content. Urgent documents have a stream of their
//! own. Each stream has a *window*, a limit on the bytes that may wait in the transport. The node makes no frames while
//! the window is full, and continues when the transport has sent some.
//!
//! A *comparison* finds differences by the hash trees of the two nodes (`compare.rs`). A *question* asks the peer
//! whether it has stored something (`confirm.rs`). A *receipt* confirms many documents at once, and an
//! *acknowledgement* a single one. Garbage-collected tombstones are not in the hash tree of documents, so the nodes
//! compare these *deletes* separately (`deletes.rs`).

use super::Neighbour;
use super::pending::Signal;
use crate::event::{NetworkAction, Outputs, Priority};
use crate::neighbour::local::Local;
use crate::replica::batch::PendingRows;
use crate::sync::frame::{Frame, fingerprint};
use crate::sync::pieces::Assembly;
use std::time::Duration;

/// The maximum number of announcements, or garbage-collected tombstones, in one frame.
const MAX_ANNOUNCED: usize = 1024;
/// Usual size in bytes of one announcement or tombstone.
const ANNOUNCED_BYTES: usize = 40;

/// A kind of work for a flush. All but [`Work::ListAll`] make a frame.
///
/// A new kind must be added to [`Neighbour::is_due`] and [`Neighbour::make_frame`], or it does not compile. If it is
/// missing from [`Work::any`], the compiler reports that it is never constructed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    /// Announces that this node shuts down.
    Leave,
    /// Reports that this node does not write document format 2, which earlier releases cannot read.
    FormatHeldBack,
    /// Reports the time of this node.
    Clock,
    /// States this node's *terms*: which documents it replicates, and what the peer may read and write here.
    Terms,
    /// Sends a fingerprint of the peer's terms as this node knows them. The peer repeats them if they are outdated.
    KnownTerms,
    /// Reports how far this node is with its first sync.
    FirstSync,
    /// Reports that this node's disk is full or fails, or works again.
    Disk,
    /// Lists rows that this node has removed because its site lacks the permission for them.
    Discarded,
    /// Reports to a node of the same site which writes have not reached the *hub*, the cluster that the site has
    /// joined.
    HubReport,
    /// Answers a `ReceiptRequest`, and so confirms the documents that arrived between that request and the one before.
    Receipt,
    /// Answers an `AckRequest` for documents that this node will not store.
    Refusal,
    /// Lists some of the newest rows, from which the two nodes estimate when they lost contact. Each node then sends
    /// what it has written since.
    Sample,
    /// Asks the peer to push either the content of changes or only announcements.
    PushMode,
    /// Reports how much of a large document has arrived, so that the peer continues there.
    PiecesReceived,
    /// Opens a comparison with the root digest of the hash tree.
    Root,
    /// Lists tombstones that this node has garbage-collected.
    Collected,
    /// Sends the digests one level below a bucket of the hash tree that differs.
    Children,
    /// Lists the keys and versions in a small bucket that differs.
    Keys,
    /// Requests documents.
    Want,
    /// Asks the peer to confirm at once all documents that were sent since the last such request.
    ReceiptRequest,
    /// Queues a request for the acknowledgement of every document.
    ListAll,
    /// Confirms single documents that the peer has asked about.
    Ack,
    /// Asks whether the peer has stored single documents.
    AckRequest,
    /// Answers a `Probe`.
    ProbeResult,
    /// Asks whether the peer has stored whole buckets of the hash tree.
    Probe,
    /// Sends documents, or a piece of a large one.
    Content,
    /// Lists the versions of changed documents, without their content.
    Announce,
    /// Answers `EditsWanted`.
    EditsFound,
    /// Asks about edits of atomic writes that have not arrived here.
    EditsWanted,
    /// Answers `ProbeDeletes` and `Deletes`.
    DeletesResult,
    /// Asks the peer to begin its own `ProbeDeletes`.
    DeletesPrompt,
    /// Asks whether the peer has stored whole buckets of deletes.
    ProbeDeletes,
    /// Sends the garbage-collected tombstones of buckets that differ.
    Deletes,
}

impl Work {
    /// Visits the kinds of a stream in their order, until `visit` returns true. Returns whether it did. The normal
    /// stream has all kinds.
    ///
    /// Every flush does this for every neighbour. Unlike a loop over an array, these calls compile to plain checks of
    /// the fields, once `visit` and [`Neighbour::is_due`] are inlined.
    fn any(stream: Priority, mut visit: impl FnMut(Self) -> bool) -> bool {
        if stream == Priority::Urgent {
            return visit(Self::Ack) || visit(Self::AckRequest) || visit(Self::Content);
        }
        // `Leave` precedes every answer to a question. The peer takes an answer as proof of a lasting copy, so it must
        // first learn that this node shuts down.
        visit(Self::Leave)
            // A new peer starts to write format 2 when its first sync ends, unless it has received `FormatHeldBack`
            // from some node. So this frame precedes those that can end that sync.
            || visit(Self::FormatHeldBack)
            // `Clock` precedes the documents, because a peer with a wrong clock may need this node's time to correct
            // the timestamps of its own documents. Urgent documents do not wait for this frame.
            || visit(Self::Clock)
            || visit(Self::Terms)
            || visit(Self::KnownTerms)
            || visit(Self::FirstSync)
            || visit(Self::Disk)
            // `Discarded` precedes the requests and the comparison, which would bring the discarded rows back from the
            // peer.
            || visit(Self::Discarded)
            || visit(Self::HubReport)
            || visit(Self::Receipt)
            || visit(Self::Refusal)
            // `Sample` precedes the comparison, which would need more bytes to find the same documents.
            || visit(Self::Sample)
            || visit(Self::PushMode)
            || visit(Self::PiecesReceived)
            || visit(Self::Root)
            || visit(Self::Collected)
            || visit(Self::Children)
            || visit(Self::Keys)
            || visit(Self::Want)
            || visit(Self::ReceiptRequest)
            || visit(Self::ListAll)
            || visit(Self::Ack)
            || visit(Self::AckRequest)
            || visit(Self::ProbeResult)
            || visit(Self::Probe)
            || visit(Self::Content)
            || visit(Self::Announce)
            // These two ask and answer about missing edits of transactions. They follow the documents, which usually
            // bring those edits.
            || visit(Self::EditsFound)
            || visit(Self::EditsWanted)
            // The deletes follow the documents, because the comparison of documents finds recent deletes too.
            || visit(Self::DeletesResult)
            || visit(Self::DeletesPrompt)
            || visit(Self::ProbeDeletes)
            || visit(Self::Deletes)
    }

    /// Whether this work must wait for the peer's `Terms`, which state the documents that it replicates and permits.
    #[inline]
    const fn needs_terms(self) -> bool {
        !matches!(self, Self::Leave | Self::FormatHeldBack | Self::Clock | Self::Terms | Self::KnownTerms)
    }

    /// Whether `make_frame` must run for this kind even if it is not due, because it also updates some state:
    /// - `FirstSync` cancels `ProbeDeletes` if this node has no delete to ask about.
    /// - `Root` counts the queued documents, because a comparison may have to wait until they are sent.
    /// - `AckRequest` advances the `Mark`, a logical clock that shows whether a change came before or after a question.
    /// - `Content` starts a new round in the queue, which takes documents of each priority in a fixed ratio.
    /// - `Announce` extends the time for which recently announced changes count as part of the peer's backlog.
    #[inline]
    const fn always_runs(self) -> bool {
        matches!(self, Self::FirstSync | Self::Root | Self::AckRequest | Self::Content | Self::Announce)
    }
}

impl Neighbour {
    /// Handles the timers, and makes frames of what the peer lacks, as far as the windows allow.
    pub(crate) fn flush(&mut self, local: &mut Local, batch: &mut PendingRows<'_>) {
        if !self.has_work(local) {
            return;
        }
        self.request_overdue(local);
        self.send_pending(local, batch);
        // The node postpones repeated questions and new comparisons while documents are queued. Under constant writes,
        // the queue has documents at the start of every flush, so these two steps run only after the content has been
        // sent.
        self.repeat_questions(local.uptime);
        self.open_comparison(local);
        self.send_pending(local, batch);
    }

    /// Notifies the peer once that the sync of this node is off.
    pub(crate) fn flush_paused(&mut self, local: &Local, outputs: &mut Outputs) {
        if let Some(frame) = self.first_sync.pause_frame(&self.connection) {
            self.send(Priority::Normal, &frame, local, outputs);
        }
    }

    /// The uptime at which the next timer of this neighbour expires.
    pub(crate) fn deadline(&self) -> Duration {
        // While no `ReceiptRequest` can be sent, its timer is ignored. It would only wake the node again and again.
        let can_request = self.has_room(Priority::Normal) && !self.connection.awaits_terms();
        let mut deadline = self.comparison.deadline();
        deadline = earlier(deadline, self.push.deadline());
        deadline = earlier(deadline, self.confirmation.questions().deadline());
        deadline = earlier(deadline, self.deletes.questions().deadline());
        earlier(deadline, self.receipts.deadline(can_request))
    }

    /// Whether a flush has anything to do for this peer: some work is due, a timer has ended, or one must start.
    fn has_work(&self, local: &Local) -> bool {
        let is_any_due = Work::any(
            Priority::Normal,
            #[inline(always)]
            |work| self.is_due(work, local),
        );
        is_any_due
            || self.deadline() <= local.uptime
            || self.confirmation.questions().needs_timer()
            || self.deletes.questions().needs_timer()
    }

    /// Makes all pending frames that fit into the windows.
    fn send_pending(&mut self, local: &mut Local, batch: &mut PendingRows<'_>) {
        for priority in [Priority::Urgent, Priority::Normal] {
            while let Some(frame) = self.next_frame(priority, local, batch) {
                if let Some(transactions) = self.transactions.take_queued() {
                    self.send(priority, &transactions, local, batch.outputs);
                }
                self.send(priority, &frame, local, batch.outputs);
            }
        }
    }

    fn send(&mut self, priority: Priority, frame: &Frame, local: &Local, outputs: &mut Outputs) {
        // The peer may count almost any frame as proof that this node stores a document: even an announcement shows
        // which version is here. So this node first sends the number of its last commit. If its disk later loses that
        // commit, the peer knows that the proof is void.
        if self.names_commits()
            && let Some(name) = self.streams.name_commit(priority, local.custody.history())
        {
            self.write(priority, &name, outputs);
        }
        self.write(priority, frame, outputs);
    }

    fn write(&mut self, priority: Priority, frame: &Frame, outputs: &mut Outputs) {
        let frame = frame.encode();
        self.streams.use_window(priority, frame.len());
        outputs.actions.push(NetworkAction::Send { conn: self.conn(), peer: self.connection.peer(), priority, frame });
    }

    fn has_room(&self, priority: Priority) -> bool {
        self.streams.has_room(priority, self.connection.link())
    }

    /// The first frame that is due on a stream and can leave now.
    fn next_frame(&mut self, priority: Priority, local: &mut Local, batch: &PendingRows<'_>) -> Option<Frame> {
        if !self.has_room(priority) {
            return None;
        }
        let mut frame = None;
        Work::any(
            priority,
            #[inline(always)]
            |work| {
                if self.should_run(work, local) {
                    frame = self.make_frame(work, priority, local, batch);
                }
                frame.is_some()
            },
        );
        frame
    }

    #[inline(always)]
    fn should_run(&self, work: Work, local: &Local) -> bool {
        if self.connection.awaits_terms() && work.needs_terms() {
            return false;
        }
        work.always_runs() || self.is_due(work, local)
    }

    /// Whether work of this kind is pending, on either stream. It may still have to wait.
    #[inline(always)]
    fn is_due(&self, work: Work, local: &Local) -> bool {
        match work {
            Work::Leave => self.pending.has(Signal::Leave),
            Work::FormatHeldBack => self.pending.has(Signal::FormatHeldBack),
            Work::Clock => self.pending.has(Signal::Clock),
            Work::Terms => self.pending.has(Signal::Terms),
            Work::KnownTerms => self.pending.has(Signal::KnownTerms),
            Work::FirstSync => self.is_stage_report_due(local.stage),
            Work::Disk => self.pending.has_disk_report(),
            Work::Discarded => self.pending.has_discarded(),
            Work::HubReport => self.pending.has_hub_report(),
            Work::Receipt => self.replies.has_receipt(),
            Work::Refusal => self.replies.has_refusals(),
            Work::Sample => self.parting.is_due(),
            Work::PushMode => self.push.has_mode_request(),
            Work::PiecesReceived => self.assemblies.iter().any(Assembly::must_report),
            Work::Root => self.pending.has(Signal::Root),
            Work::Collected => self.pending.has_collected(),
            Work::Children => self.comparison.has_digests(),
            Work::Keys => self.comparison.has_key_lists(),
            Work::Want => self.wants.is_due(),
            Work::ReceiptRequest => self.receipts.is_request_due(local.uptime),
            Work::ListAll => self.confirmation.must_list_all(),
            Work::Ack => self.replies.has_acks(),
            Work::AckRequest => self.confirmation.has_ack_requests(),
            Work::ProbeResult => self.replies.has_probe_results(),
            Work::Probe => self.confirmation.questions().has_probes(),
            Work::Content => !self.queue.is_empty() || !self.comparison.unqueued.is_empty(),
            Work::Announce => self.push.has_announcements(),
            Work::EditsFound => self.transactions.has_question(),
            Work::EditsWanted => self.must_ask_for_edits(local),
            Work::DeletesResult => self.replies.has_deletes_results(),
            Work::DeletesPrompt => self.deletes.is_prompt_due(),
            Work::ProbeDeletes => self.deletes.questions().has_probes(),
            Work::Deletes => self.deletes.has_tombstones(),
        }
    }

    /// Does work that [is due](Self::is_due), or that [always runs](Work::always_runs). Returns None if it has
    /// no frame for this stream now.
    fn make_frame(
        &mut self,
        work: Work,
        priority: Priority,
        local: &mut Local,
        batch: &PendingRows<'_>,
    ) -> Option<Frame> {
        let connection = &self.connection;
        match work {
            Work::Leave => {
                self.pending.remove(Signal::Leave);
                Some(Frame::Leave)
            }
            Work::FormatHeldBack => {
                self.pending.remove(Signal::FormatHeldBack);
                Some(Frame::FormatHeldBack)
            }
            Work::Clock => Some(self.clock_frame(local)),
            Work::Terms => {
                self.pending.remove(Signal::Terms);
                let terms = connection.flow().ours().clone();
                // Earlier releases cannot decode `Frame::Terms`. So this node sends the older `Frame::Permissions`
                // whenever that frame can express the terms.
                Some(if terms.are_plain() { Frame::Permissions(terms.permissions) } else { Frame::Terms(terms) })
            }
            Work::KnownTerms => {
                self.pending.remove(Signal::KnownTerms);
                Some(Frame::KnownPermissions(fingerprint(connection.flow().theirs())))
            }
            Work::FirstSync => {
                // The probes end before the report is made, because the report says whether the peer has all deletes.
                self.end_needless_delete_probes(local);
                self.stage_report_frame(local.stage)
            }
            Work::Disk => self.pending.disk_frame(),
            Work::Discarded => {
                let most = self.max_announced();
                Some(self.pending.discarded_frame(most))
            }
            Work::HubReport => self.pending.hub_frame(),
            Work::Receipt => self.replies.receipt_frame(),
            Work::Refusal => Some(self.replies.refusal_frame()),
            Work::Sample => Some(self.parting.frame(&mut local.newest, connection.flow())),
            Work::PushMode => self.push.take_mode_request().map(Frame::SetPushMode),
            Work::PiecesReceived => self.assemblies.iter_mut().find_map(Assembly::take_report),
            Work::Root => self.root_frame(local),
            Work::Collected => {
                let most = self.max_announced();
                Some(self.pending.collected_frame(most, connection.has_receipts(), &mut local.replica, batch))
            }
            Work::Children | Work::Keys if self.comparison.waits_for_documents() => None,
            Work::Children => {
                let shared = local.replica.index.view(connection.flow().shared());
                Some(self.comparison.children_frame(shared, self.first_sync.catch_up(), connection.frame_bytes()))
            }
            Work::Keys => {
                let shared = local.replica.index.view(connection.flow().shared());
                self.comparison.keys_frame(shared, connection.frame_bytes())
            }
            Work::Want => {
                // When the traffic budget of a metered link runs low, only documents of higher priority may cross it.
                if connection.is_rationed() {
                    self.wants.retain(|key| self.queue.passes(key, connection.allowance()));
                }
                self.wants.is_due().then(|| self.wants.frame(connection, &mut self.recent, &local.replica, batch))
            }
            Work::ReceiptRequest => Some(self.receipt_request_frame(local)),
            Work::ListAll => {
                self.confirmation.list_all(&local.replica.index, connection, &self.queue);
                None
            }
            Work::Ack => self.replies.ack_frame(priority),
            Work::AckRequest => self.confirmation.ack_request_frame(priority, connection, &self.queue, local, batch),
            Work::ProbeResult => Some(self.replies.probe_result_frame()),
            Work::Probe => self.confirmation.probe_frame(&local.replica.index, connection, &self.queue),
            Work::Content => self.content_frame(priority, local, batch),
            Work::Announce => self.announce_frame(local),
            Work::EditsFound => self.edits_found_frame(local, batch),
            Work::EditsWanted => self.edits_wanted_frame(local, batch),
            Work::DeletesResult => Some(self.replies.deletes_result_frame()),
            Work::DeletesPrompt => Some(self.deletes.prompt_frame()),
            Work::ProbeDeletes | Work::Deletes if !self.may_probe_deletes(local.uptime) => None,
            Work::ProbeDeletes => self.probe_deletes_frame(local),
            Work::Deletes => self.tombstones_frame(local, batch),
        }
    }

    /// The maximum number of announcements, or garbage-collected tombstones, in one frame on this link.
    fn max_announced(&self) -> usize {
        MAX_ANNOUNCED.min(self.connection.frame_bytes() / ANNOUNCED_BYTES)
    }

    fn announce_frame(&mut self, local: &Local) -> Option<Frame> {
        let mut rows = Vec::new();
        for key in self.push.take_announced(self.max_announced(), local.uptime) {
            if !self.queue.passes(&key, self.connection.allowance()) {
                self.comparison.on_changes_skipped();
                continue;
            }
            // The row may have left the index since the change.
            if let Some(version) = local.replica.index.version(&key) {
                rows.push((key, version));
            }
        }
        if rows.is_empty() { None } else { Some(Frame::Announce(rows)) }
    }
}

/// The earlier of a deadline and a timer that may not be running.
fn earlier(deadline: Duration, timer: Option<Duration>) -> Duration {
    match timer {
        Some(timer) if timer < deadline => timer,
        Some(_) | None => deadline,
    }
}

//! How a connection begins and ends, and what the events of the node mean for it.

use super::pending::Signal;
use super::{Event, Neighbour};
use crate::base::ids::Key;
use crate::connection::capability::Capability;
use crate::connection::link::Link;
use crate::docs::row::Version;
use crate::event::Priority;
use crate::event::StorageFault;
use crate::neighbour::local::Local;
use crate::peers::PeerView;
use crate::sync::absent::Unfinished;
use crate::sync::broadcast::PushState;
use crate::sync::frame::{HubReport, Stage, fingerprint};
use crate::sync::recent::Recent;
use crate::sync::send_queue::{Classes, SendQueue, Since};
use crate::sync::terms::Terms;
use crate::sync::unsent::Obstacle;
use std::time::Duration;

/// The connection.
impl Neighbour {
    /// Begins the exchange. What was in flight on an earlier connection is found again by comparing roots.
    ///
    /// `written_alone`: documents that no peer was sent. Those that flow to this one are taken.
    pub(crate) fn open(
        &mut self,
        local: &mut Local,
        terms: Terms,
        is_awaited: bool,
        written_alone: Option<&mut SendQueue>,
    ) {
        self.comparison.schedule(&self.connection, local);
        self.set_our_terms(terms);
        // On a fast link the root is sent before pending documents, so that both sides find at once what they lack.
        if local.me < self.connection.peer() && self.connection.can_compare() {
            self.pending.queue(Signal::Root);
        }
        if local.stage != Stage::Done {
            self.first_sync.begin(local.uptime);
        }
        self.confirmation.set_awaited(is_awaited);
        self.restart_acks();
        if local.is_leaving {
            self.announce_shutdown();
        }
        if !local.replica.format.is_ready() {
            self.hold_back_format();
        }
        self.request_concerns(local);
        self.deletes.wait_until(local.uptime + self.connection.link().comparison_interval());
        if self.local_fault(local).is_some() {
            self.report_disk(local);
        }
        // Queued at once, so that callers that wait for the peer see what it lacks.
        if let Some(written_alone) = written_alone {
            written_alone.retain(|key| !local.replica.is_dispensable(key));
            self.take_over(written_alone);
        }
        self.open_parting(local);
        self.prepare_flow(local);
    }

    /// Notifies the peer that this node does not write document format 2.
    pub(crate) const fn hold_back_format(&mut self) {
        if self.connection.has(Capability::Format2) {
            self.pending.queue(Signal::FormatHeldBack);
        }
    }

    /// Moves the documents that flow to the peer into its queue.
    fn take_over(&mut self, written_alone: &mut SendQueue) {
        // So many would cross the first comparison, and be sent twice. That finds them by itself.
        let is_long = written_alone.len() >= super::comparison::LONG_BACKLOG;
        for (key, since) in written_alone.take_documents() {
            if !self.flow().sends(&key) {
                written_alone.add(&key, since);
            } else if self.connection.link().is_costly() {
                self.enqueue(&key, since);
            } else if !is_long {
                // On a fast link the whole document costs less than a request for what the peer lacks.
                self.enqueue(&key, Since::Start);
            }
        }
    }

    /// Returns what is worth keeping for the next connection.
    pub(crate) fn close(self) -> Option<Unfinished> {
        let flow = self.connection.flow();
        // Only a peer with a part is limited to its scope. The access policy applies when the peer returns.
        let scope = if flow.is_plain() { None } else { flow.sent().cloned() };
        let unfinished = Unfinished { queue: self.queue, assemblies: self.assemblies, scope };
        // On a fast link, finding the documents again costs little. Only pieces are worth keeping there.
        let is_worth_keeping = self.connection.link().is_thin() || unfinished.piece_bytes() > 0;
        is_worth_keeping.then_some(unfinished)
    }

    /// The transport has measured the link again.
    pub(crate) fn set_link(&mut self, link: Link, uptime: Duration) {
        self.connection.set_link(link);
        self.comparison.on_link(&link, uptime);
    }

    /// Frames of this many bytes were sent or dropped.
    pub(crate) const fn release_window(&mut self, priority: Priority, bytes: usize) {
        self.streams.release_window(priority, bytes);
    }

    /// Adds the state of the connection to what the peer table shows.
    pub(crate) fn describe(&self, local: &Local, view: PeerView) -> PeerView {
        PeerView {
            backlog: self.backlog(local.uptime),
            backlog_bytes: self.queue.unsent_piece_bytes(),
            unacknowledged: self.unacknowledged(),
            disk_losses: local.custody.disk_losses(&self.connection.peer()),
            lacks_memory: self.lacks_memory(),
            is_lasting: local.custody.is_lasting(&self.connection.peer()) && self.obstacle() != Some(Obstacle::SyncOff),
            is_up_to_date: self.is_up_to_date(local),
            disk_fault: self.status.disk_fault(),
            budget: self.site().and_then(|site| local.site_budgets.use_of(site)),
            clock_offset: self.clock_offset(local),
            complete_receipts: self.receipts.complete_count(),
            access: if self.connection.awaits_terms() { None } else { Some(self.flow().access()) },
            ..view
        }
    }

    /// One of the questions that the peer has not answered.
    #[cfg(feature = "sim")]
    pub(crate) fn first_pending(&self) -> Option<String> {
        self.confirmation.questions().first_pending().or_else(|| self.deletes.questions().first_pending())
    }

    /// How many documents it has refused or has not answered for, as far as they are listed.
    #[cfg(feature = "sim")]
    pub(crate) fn awaited_count(&self) -> usize {
        self.confirmation.questions().awaited().count()
    }
}

/// The exchange of [`Terms`].
impl Neighbour {
    /// Sets the terms of this node. Returns whether that changes anything.
    pub(crate) fn set_our_terms(&mut self, terms: Terms) -> bool {
        if !self.connection.set_our_terms(terms) {
            return false;
        }
        if self.connection.supports_version_3() {
            self.pending.queue(Signal::Terms);
        }
        self.apply_flow();
        true
    }

    /// The peer sent its terms.
    pub(super) fn on_terms(&mut self, local: &mut Local, terms: Terms) -> Option<Event> {
        if !self.connection.set_their_terms(terms) {
            return None;
        }
        self.apply_flow();
        // It may be the peer that had everything, and is about to drop some of that.
        if self.flow().theirs().has_leftovers {
            local.custody.void_complete_copy();
        }
        self.on_new_flow(local);
        Some(Event::NewFlow)
    }

    /// The peer takes the terms with this fingerprint for those of this node. If they are outdated, it gets the present
    /// ones.
    pub(super) fn check_known_terms(&mut self, known: u64) {
        if self.connection.supports_version_3() && known != fingerprint(self.flow().ours()) {
            self.pending.queue(Signal::Terms);
        }
    }

    /// Drops what may not flow any more. What flows newly is found by comparisons.
    fn apply_flow(&mut self) {
        let flow = self.connection.flow();
        self.queue.retain(|key| flow.sends(key));
        self.push.retain(|key| flow.sends(key), |key| flow.receives(key));
        self.pending.on_new_flow(flow);
        self.wants.on_new_flow(flow);
        self.replies.on_new_flow(flow);
        self.confirmation.on_new_flow(flow);
        self.comparison.restart();
        self.restart_acks();
    }

    /// Other documents flow now. Opens a comparison immediately, on the side that opens most of them.
    pub(crate) fn on_new_flow(&mut self, local: &mut Local) {
        self.first_sync.restart(local.uptime);
        if local.me < self.connection.peer() {
            self.comparison.schedule_now(local.uptime);
        }
        self.prepare_flow(local);
    }

    /// Applies the terms of both sides, once they are known.
    fn prepare_flow(&mut self, local: &mut Local) {
        if !self.connection.awaits_terms() {
            let terms = fingerprint(self.flow().ours()).rotate_left(1) ^ fingerprint(self.flow().theirs());
            local.custody.set_terms(&self.connection.peer(), terms, self.flow());
            self.offer_unsent(local);
        }
    }
}

/// The events of this node.
impl Neighbour {
    /// Sorts pending documents by these priorities.
    pub(crate) fn set_classes(&mut self, classes: &Classes) {
        self.queue.set_classes(classes);
    }

    /// The priority of a collection has changed. Documents that a budget has held back may pass now.
    pub(crate) fn on_new_classes(&mut self, classes: &Classes, local: &Local) {
        self.set_classes(classes);
        if self.connection.is_rationed() {
            self.comparison.compare_again();
            self.comparison.schedule_now(local.uptime);
        }
    }

    /// Sync was switched off. Drops everything pending, which the next comparison of roots finds again.
    pub(crate) fn pause(&mut self) {
        self.queue.retain(|_| false);
        self.push = PushState::new();
        self.recent = Recent::default();
        self.pending.on_pause();
        self.wants.on_pause();
        self.replies.on_pause();
        self.confirmation.on_pause();
        self.comparison.restart();
        self.restart_acks();
    }

    /// Sync was switched on.
    pub(crate) fn resume(&mut self, uptime: Duration) {
        self.comparison.schedule_now(uptime);
        self.status.on_frames_dropped();
        self.first_sync.restart(uptime);
    }

    /// Queues the announcement of the shutdown, if the peer supports it.
    pub(crate) fn announce_shutdown(&mut self) {
        if self.connection.supports_version_3() {
            self.pending.queue(Signal::Leave);
        }
        self.replies.on_shutdown();
    }

    /// The row of `key` was damaged and is gone.
    pub(crate) fn on_row_lost(&mut self, key: &Key) {
        self.replies.on_row_lost(key);
        self.wants.add_if_visible(key, self.connection.flow());
    }

    /// The row of `key` was discarded. A sibling does the same before it learns that the row is missing here, or it
    /// would send that again.
    pub(crate) fn on_row_discarded(&mut self, key: &Key, version: Version, is_source: bool) {
        let is_of_site = self.is_sibling() || self.is_restricted_pod();
        if is_of_site && self.connection.has(Capability::Discarded) && self.flow().sends(key) && !is_source {
            self.pending.queue_discarded(key, version);
        }
        self.queue.remove(key);
        self.push.forget(key);
        self.on_row_lost(key);
    }

    /// Whether the peer has yet to be notified of discarded rows.
    pub(crate) fn has_discards(&self) -> bool {
        self.pending.has_discarded()
    }

    /// The row of `key` was reverted. A lost row must not be acknowledged, and the pieces under way may be of it.
    pub(crate) fn on_row_reverted(&mut self, key: &Key) {
        self.replies.on_row_reverted(key);
        if self.flow().sends(key) {
            self.confirmation.on_change(key, &self.connection);
        }
        self.queue.restart_transfer(key);
    }

    /// The frames of a batch were dropped, in both directions.
    pub(crate) fn on_commit_failed(&mut self, local: &Local) {
        self.first_sync.restart(local.uptime);
        self.status.on_frames_dropped();
        self.streams.on_frames_dropped();
        self.transactions.on_frames_dropped();
        self.pending.queue(Signal::Clock);
        self.recent = Recent::default();
        self.comparison.compare_again();
        if local.is_leaving {
            self.announce_shutdown();
        }
    }

    /// The local disk is full, fails, or works again. Or the same holds for the budget of the peer's site.
    pub(crate) fn on_local_disk_change(&mut self, local: &Local) {
        self.report_disk(local);
        self.comparison.on_local_disk_change();
        self.resume_unless_full(local);
    }

    /// Queues the state of the local disk, if the peer supports that.
    pub(super) fn report_disk(&mut self, local: &Local) {
        if self.connection.has_receipts() {
            self.pending.queue_disk_report(match self.local_fault(local) {
                // An earlier release pauses for a full disk too.
                Some(StorageFault::MemoryFull) if !self.connection.has(Capability::Memory) => {
                    Some(StorageFault::DiskFull)
                }
                Some(StorageFault::OverBudget) if !self.connection.has(Capability::Budget) => {
                    Some(StorageFault::DiskFull)
                }
                state => state,
            });
        }
    }

    pub(crate) fn report_hub(&mut self, mut report: HubReport) {
        report.unsent.obstacle = self.connection.known_obstacle(report.unsent.obstacle);
        self.pending.queue_hub_report(report);
    }

    /// Queues the report that this version of a tombstone is collected here. The peer follows, or the two hash trees
    /// would stay different.
    pub(crate) fn report_collected(&mut self, key: &Key, version: Version) {
        if self.connection.supports_version_2() && self.flow().sends(key) {
            self.pending.queue_collected(key, version);
        }
    }
}

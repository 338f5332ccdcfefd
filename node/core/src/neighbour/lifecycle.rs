//! How a connection begins and ends, and what the events of the node mean for it.

use super::Neighbour;
use crate::event::Priority;
use crate::ids::Key;
use crate::local::Local;
use crate::peers::PeerView;
use crate::sync::absent::Unfinished;
use crate::sync::broadcast::PushState;
use crate::sync::catch_up::CatchUp;
use crate::sync::frame::Stage;
use crate::sync::recent::Recent;
use crate::sync::send_queue::{Classes, SendQueue, Since};
use crate::sync::terms::Terms;
use std::time::Duration;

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
        self.schedule_comparison(local);
        self.set_our_terms(terms);
        // On a fast link the root is sent before pending documents, so that both sides find at once what they lack.
        self.must_send_root = local.me < self.peer && self.can_compare();
        self.first_sync.catch_up = (local.stage != Stage::Done).then(|| CatchUp::new(local.uptime));
        self.is_awaited = is_awaited;
        self.restart_acks();
        if local.is_leaving {
            self.announce_shutdown();
        }
        self.request_concerns(local);
        self.deletes.begins = local.uptime + self.link.comparison_interval();
        if local.disk_state().is_some() {
            self.report_disk(local.disk_state());
        }
        // Queued at once, so that callers that wait for the peer see what it lacks.
        if let Some(written_alone) = written_alone {
            for (key, since) in written_alone.take_documents() {
                if self.flow.sends(&key) {
                    // On a fast link the whole document costs less than a request for what the peer lacks.
                    self.enqueue(&key, if self.link.is_costly() { since } else { Since::Start });
                } else {
                    written_alone.add(&key, since);
                }
            }
        }
        self.open_parting(local);
        self.prepare_flow(local);
    }

    /// Returns what is worth keeping for the next connection. On a fast link, finding it again costs little.
    pub(crate) fn close(self) -> Option<Unfinished> {
        let scope = self.flow.sent().filter(|_| !self.flow.is_plain()).cloned();
        let unfinished = Unfinished { queue: self.queue, assemblies: self.assemblies, scope };
        (self.link.is_thin() || unfinished.piece_bytes() > 0).then_some(unfinished)
    }

    /// Adds the state of the connection to what the peer table shows.
    pub(crate) fn describe(&self, local: &Local, view: PeerView) -> PeerView {
        PeerView {
            backlog: self.backlog(local.uptime),
            backlog_bytes: self.queue.unsent_piece_bytes(),
            unacknowledged: self.unacknowledged(),
            is_lasting: local.custody.is_lasting(&self.peer),
            is_up_to_date: self.is_up_to_date(local),
            disk_fault: self.disk_fault(),
            complete_receipts: self.complete_receipts(),
            access: (!self.awaits_terms).then(|| self.flow.access()),
            ..view
        }
    }

    /// Sorts pending documents by these priorities.
    pub(crate) fn set_classes(&mut self, classes: &Classes) {
        self.queue.set_classes(classes);
    }

    /// Frames of this many bytes were sent or dropped.
    pub(crate) const fn release_window(&mut self, priority: Priority, bytes: usize) {
        let in_flight = &mut self.in_flight[priority as usize];
        *in_flight = in_flight.saturating_sub(bytes);
    }

    /// Sync was switched on.
    pub(crate) fn resume(&mut self, uptime: Duration) {
        self.next_root = uptime;
        self.forget_disk();
        self.restart_first_sync(uptime);
    }

    /// Sync was switched off. Drops everything pending, which the next comparison of roots finds again.
    pub(crate) fn pause(&mut self) {
        self.queue.retain(|_| false);
        self.was_equal = false;
        self.recent = Recent::default();
        self.compare_again();
        self.requests.clear();
        self.digests.clear();
        self.key_lists.clear();
        self.ack_requests.retain(|_| false);
        self.acks = Default::default();
        self.collected.clear();
        self.push = PushState::new();
        self.drop_answers();
        self.restart_acks();
    }

    /// The row of `key` was damaged and is gone.
    pub(crate) fn on_row_lost(&mut self, key: &Key) {
        self.one_way.unmark_merged(key);
        self.drop_answers();
        self.request_visible(key);
    }

    /// The row of `key` was reverted. A lost row must not be acknowledged, and the pieces under way may be of it.
    pub(crate) fn on_row_reverted(&mut self, key: &Key) {
        self.invalidate_acks(key);
        self.queue.restart_transfer(key);
    }

    /// The frames of a batch were dropped, in both directions.
    pub(crate) fn on_commit_failed(&mut self, local: &Local) {
        self.restart_first_sync(local.uptime);
        self.forget_disk();
        self.recent = Recent::default();
        self.compare_again();
        if local.is_leaving {
            self.announce_shutdown();
        }
    }

    /// One of the questions that the peer has not answered.
    #[cfg(feature = "sim")]
    pub(crate) fn first_pending(&self) -> Option<String> {
        self.one_way.first_pending().or_else(|| self.deletes.probes.first_pending())
    }
}

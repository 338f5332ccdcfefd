//! The part of one neighbour in the first sync of this node, and that of this node in the neighbour's.

use super::connection::PeerConnection;
use crate::connection::capability::Capability;
use crate::sync::catch_up::CatchUp;
use crate::sync::frame::{Frame, Stage};
use std::time::Duration;

/// What two neighbours know of each other's first sync.
#[derive(Debug, Default)]
pub(super) struct FirstSyncProgress {
    /// None once this node has had its first sync.
    catch_up: Option<CatchUp>,
    /// Whether this node had everything of the peer at some time. It checks again when the peer's stage changes.
    had_caught_up: bool,
    /// Whether the peer has sent any frame. It does not while its sync is off.
    has_heard: bool,
    /// Whether this node has said that its own sync is off.
    has_reported_pause: bool,
    /// None until the peer has named it.
    theirs: Option<Stage>,
    /// Whether the peer has said that this node has its deletes, and the collections that flow to it only.
    has_inbound: bool,
    /// The last report that this node sent to the peer.
    reported: Option<StageReport>,
    /// Whether the next report asks the peer for its own.
    must_ask: bool,
}

/// What this node says in a [`Frame::FirstSync`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StageReport {
    pub(super) stage: Stage,
    pub(super) has_sent_one_way: bool,
}

/// The first sync of this node.
impl FirstSyncProgress {
    /// The connection begins while this node has not had its first sync.
    pub(super) fn begin(&mut self, uptime: Duration) {
        self.catch_up = Some(CatchUp::new(uptime));
    }

    /// This node has had its first sync.
    pub(super) fn end(&mut self) {
        self.catch_up = None;
    }

    /// Forgets what was proved, and what was reported to the peer.
    pub(super) fn restart(&mut self, uptime: Duration) {
        self.restart_catch_up(uptime);
        self.had_caught_up = false;
        self.has_inbound = false;
        self.has_reported_pause = false;
        self.reported = None;
        self.must_ask = true;
    }

    fn restart_catch_up(&mut self, uptime: Duration) {
        if let Some(catch_up) = &mut self.catch_up {
            *catch_up = CatchUp::new(uptime);
        }
    }

    pub(super) const fn catch_up(&self) -> Option<&CatchUp> {
        self.catch_up.as_ref()
    }

    pub(super) const fn catch_up_mut(&mut self) -> Option<&mut CatchUp> {
        self.catch_up.as_mut()
    }

    pub(super) const fn has_heard(&self) -> bool {
        self.has_heard
    }

    pub(super) const fn had_caught_up(&self) -> bool {
        self.had_caught_up
    }

    /// The stage of the peer. Earlier releases have no first sync.
    pub(super) const fn their_stage(&self, connection: &PeerConnection) -> Option<Stage> {
        if connection.has(Capability::FirstSync) { self.theirs } else { Some(Stage::Done) }
    }

    /// Whether this node has everything that the peer had when it reached its present stage. `has_wants`: whether
    /// requests for documents wait to be sent.
    pub(super) fn has_caught_up(&self, connection: &PeerConnection, has_wants: bool) -> bool {
        if !self.has_shared_rows() || self.their_stage(connection).is_none() {
            return false;
        }
        if connection.flow().inbound().is_empty() && !connection.has_receipts() {
            // No collection flows one way, and the peer does not send its collected deletes.
            true
        } else if connection.has(Capability::FirstSync) {
            self.has_inbound
        } else {
            // An earlier release does not say when it has sent the collections that flow one way. It must suffice
            // that a round of questions has found nothing to request.
            !has_wants
        }
    }

    /// Whether the shared documents are here, and the peer has not said that the rest is.
    pub(super) fn lacks_only_inbound(&self) -> bool {
        self.has_shared_rows() && !self.has_inbound
    }

    fn has_shared_rows(&self) -> bool {
        self.catch_up.as_ref().is_some_and(CatchUp::is_complete)
    }

    pub(super) const fn on_any_frame(&mut self) {
        self.has_heard = true;
    }

    pub(super) const fn on_caught_up(&mut self) {
        self.had_caught_up = true;
    }

    /// A round of questions begins. It includes the question for the peer's report.
    pub(super) const fn on_round(&mut self) {
        self.must_ask = true;
    }
}

/// The reports of both sides.
impl FirstSyncProgress {
    /// The peer has sent [`Frame::FirstSync`].
    pub(super) fn on_report(&mut self, report: StageReport, asks: bool, uptime: Duration) {
        if self.theirs != Some(report.stage) {
            self.theirs = Some(report.stage);
            // The peer may have got documents since the check.
            self.restart_catch_up(uptime);
        }
        self.has_inbound = report.has_sent_one_way;
        if asks {
            self.reported = None;
        }
    }

    /// Whether the peer needs `report`.
    pub(super) fn is_report_due(&self, report: StageReport, connection: &PeerConnection) -> bool {
        if !connection.has(Capability::FirstSync) {
            return false;
        }
        let Some(reported) = self.reported else { return true };
        if self.must_ask {
            return true;
        }
        if self.theirs == Some(Stage::Done) {
            // The peer waits for nothing. But only a peer that knows of this store notices if it is lost or replaced
            // by an older one.
            return report.stage == Stage::Done && reported.stage != Stage::Done;
        }
        report != reported
    }

    pub(super) fn report_frame(&mut self, report: StageReport) -> Frame {
        let StageReport { stage, has_sent_one_way } = report;
        let asks = self.must_ask && stage != Stage::Done;
        self.must_ask = false;
        self.reported = Some(report);
        Frame::FirstSync { stage, has_sent_one_way, asks }
    }

    /// The notice that the sync of this node is off. It is sent once.
    pub(super) const fn pause_frame(&mut self, connection: &PeerConnection) -> Option<Frame> {
        if !connection.has(Capability::FirstSync) || self.has_reported_pause {
            return None;
        }
        self.has_reported_pause = true;
        Some(Frame::Paused)
    }
}

//! Exchanges reports about the clocks. While both are right, each side sends one for each connection.

use super::Neighbour;
use super::pending::Signal;
use crate::base::timestamp::{is_later, is_unset};
use crate::base::wall_clock::{ClockReport, agree};
use crate::connection::capability::Capability;
use crate::neighbour::local::Local;
use crate::policies::access::Origin;
use crate::sync::frame::Frame;
use std::time::Duration;

/// How long the report of a neighbour may take on a fast link.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// A report, and the uptime at which it was sent or received.
#[derive(Debug, Clone, Copy)]
struct Dated {
    report: ClockReport,
    at: Duration,
}

impl Dated {
    /// What the report would say at `uptime`.
    fn advanced_to(self, uptime: Duration) -> ClockReport {
        let passed = uptime.saturating_sub(self.at);
        ClockReport { time: self.report.time + passed, wall: self.report.wall + passed, ..self.report }
    }
}

/// The last report in each direction.
#[derive(Debug, Default)]
pub(super) struct ClockReports {
    ours: Option<Dated>,
    theirs: Option<Dated>,
}

impl Neighbour {
    pub(super) fn clock_frame(&mut self, local: &Local) -> Frame {
        self.pending.remove(Signal::Clock);
        let report = local.replica.clock().report();
        self.clocks.ours = Some(Dated { report, at: local.uptime });
        if self.connection.has(Capability::ClockReport) {
            Frame::ClockReport(report)
        } else {
            // An earlier release without a clock adopts this time, and reports it back as its own.
            let certain =
                report.time.saturating_sub(local.replica.clock().checkpoint().gaps().jumped_since(Duration::ZERO));
            Frame::Clock(u64::try_from(certain.as_millis()).unwrap_or(u64::MAX))
        }
    }

    pub(super) fn on_clock_report(&mut self, local: &Local, theirs: ClockReport) {
        self.clocks.theirs = Some(Dated { report: theirs, at: local.uptime });
        // The peer may have dropped the first report. Neither condition holds on both sides, so answers get no answer.
        let ours = local.replica.clock().report();
        if (theirs.has_doubts && !ours.has_doubts) || (is_unset(theirs.time) && is_later(ours.time, theirs.time)) {
            self.pending.queue(Signal::Clock);
        }
    }

    /// A comparison is due. A node in doubt asks for the report that it lacks, by sending its own.
    pub(super) fn repeat_clock(&mut self, local: &Local) {
        let ours = local.replica.clock().report();
        if is_unset(ours.time) || (ours.has_doubts && self.clocks.theirs.is_none()) {
            self.pending.queue(Signal::Clock);
        }
    }

    /// The judgement of this node's clock has changed. That a right clock was confirmed matters only to a peer in doubt,
    /// or ahead.
    pub(crate) fn on_clock_change(&mut self, local: &Local) {
        let Some(sent) = self.clocks.ours.map(|sent| sent.advanced_to(local.uptime)) else { return };
        let ours = local.replica.clock().report();
        let has_jumped = !agree(ours.wall, sent.wall);
        let is_peer_in_doubt = self.clocks.theirs.is_some_and(|theirs| theirs.report.has_doubts);
        let is_peer_ahead =
            self.clocks.theirs.is_some_and(|theirs| is_later(theirs.advanced_to(local.uptime).time, ours.time));
        let corrects_peer = is_peer_ahead && ours.has_time_server && !sent.has_time_server;
        if has_jumped || ours.has_doubts || sent.has_doubts || is_peer_in_doubt || corrects_peer {
            self.pending.queue(Signal::Clock);
        }
    }

    /// Has the clock of this node compare itself with the peer's last report.
    pub(crate) fn compare_clocks(&self, local: &mut Local) {
        let Some(mut theirs) = self.clocks.theirs.map(|theirs| theirs.advanced_to(local.uptime)) else { return };
        if !self.is_hub() && *self.origin() != Origin::OwnSite {
            // Another site counts as one clock, whatever it claims. It must not expire the documents of all.
            theirs.is_confirmed = false;
            theirs.has_time_server = false;
        }
        local.replica.compare_clock(&theirs, self.may_be_ephemeral(local.has_operator));
    }

    /// Whether the peer has been sent frames for a while, and its report is still missing.
    pub(crate) fn is_clock_overdue(&self, uptime: Duration) -> bool {
        let delay = REPORT_DELAY + self.connection.link().answer_delay();
        self.clocks.theirs.is_none() && self.clocks.ours.is_some_and(|ours| ours.at + delay <= uptime)
    }

    /// Whether the peer's documents may be younger than their dates.
    pub(super) fn may_be_behind(&self, local: &Local) -> bool {
        let Some(theirs) = self.clocks.theirs.map(|theirs| theirs.advanced_to(local.uptime)) else { return false };
        let ours = local.replica.clock().report();
        // A peer with a later time keeps a document that is due here only if it doubts the age, as after a dispute.
        (theirs.has_doubts && !theirs.is_confirmed) || !agree(ours.time, theirs.time)
    }

    /// See [`PeerView::clock_offset`](crate::PeerView::clock_offset).
    pub(super) fn clock_offset(&self, local: &Local) -> Option<i64> {
        let theirs = self.clocks.theirs?.advanced_to(local.uptime).wall;
        let ours = local.replica.clock().wall();
        let seconds = i64::try_from(theirs.abs_diff(ours).as_secs()).ok()?;
        Some(if theirs < ours { -seconds } else { seconds })
    }
}

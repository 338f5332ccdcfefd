//! When a node reports the connection to the hub, and the writes that have not crossed it, to its operator.
//!
//! The operator writes each changed report into the PeatMesh, so the node limits their rate.

use peat_proto::membership::{HubLink, UnsentReason};
use std::time::Duration;
use tokio::time::Instant;

/// Pause after the first report. It doubles with each further change, and shrinks again while nothing changes.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// Longest pause. An unchanged report is repeated after it, because that of another pod may have replaced it.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The reports of one session with the operator.
#[derive(Debug, Default)]
pub(super) struct HubLinkReports {
    /// The last report, and when it was sent.
    last: Option<(HubLink, Instant)>,
    /// How long after it a change waits, unless it is urgent.
    pause: Duration,
}

impl HubLinkReports {
    /// Returns `link` if a report is due. It is None while another node connects the site.
    pub(super) fn next(&mut self, link: Option<HubLink>, now: Instant) -> Option<HubLink> {
        let Some(link) = link else {
            *self = Self::default();
            return None;
        };
        self.pause = match &self.last {
            None => MIN_PAUSE,
            Some((last, at)) if *last == link && now < *at + MAX_PAUSE => return None,
            Some((last, _)) if *last == link => MIN_PAUSE.max(self.pause / 4),
            Some((last, _)) if is_urgent(last, &link) => self.pause,
            Some((_, at)) if now >= *at + self.pause => MAX_PAUSE.min(self.pause * 2),
            Some(_) => return None,
        };
        self.last = Some((link.clone(), now));
        Some(link)
    }
}

/// Whether the connection has changed, or the last report hides that writes are blocked.
fn is_urgent(last: &HubLink, link: &HubLink) -> bool {
    let is_blocked = |link: &HubLink| {
        link.not_at_hub.map(|writes| !matches!(writes.reason(), UnsentReason::Unspecified | UnsentReason::InTransit))
    };
    (last.connected, last.refused, &last.reason) != (link.connected, link.refused, &link.reason)
        || is_blocked(last) != is_blocked(link) && is_blocked(last) != Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::not_at_hub;
    use peat_node_core::{Obstacle, UnsentWrites};

    /// The seconds at which a node reports during ten minutes, if it looks every other second.
    fn reports(state_at: impl Fn(u64) -> (u64, Obstacle)) -> Vec<u64> {
        let (mut reports, start) = (HubLinkReports::default(), Instant::now());
        let is_reported = |second: &u64| {
            let (documents, obstacle) = state_at(*second);
            let unsent = UnsentWrites { documents: documents.try_into().unwrap(), oldest: None, obstacle };
            let link = HubLink { connected: true, not_at_hub: Some(not_at_hub(unsent)), ..HubLink::default() };
            reports.next(Some(link), start + Duration::from_secs(*second)).is_some()
        };
        (0..600).step_by(2).filter(is_reported).collect()
    }

    #[test]
    fn steady_writes_are_reported_once_a_minute() {
        for obstacle in [Obstacle::InTransit, Obstacle::Offline] {
            let seconds = reports(|second| (second + 1, obstacle));
            assert_eq!(seconds, [0, 2, 4, 8, 16, 32, 64, 124, 184, 244, 304, 364, 424, 484, 544]);
        }
    }

    #[test]
    fn refusal_is_reported_at_once_and_its_end_within_a_minute() {
        let seconds = reports(|second| match second {
            ..200 => (second, Obstacle::InTransit),
            200..210 => (1, Obstacle::Policy),
            210.. => (0, Obstacle::InTransit),
        });
        assert_eq!(seconds[8..12], [184, 200, 260, 320]);
    }

    #[test]
    fn fault_that_comes_and_goes_is_reported_twice_a_minute() {
        let seconds =
            reports(|second| (second, if second % 4 == 0 { Obstacle::InTransit } else { Obstacle::DiskFull }));
        assert!(seconds.iter().filter(|second| **second >= 120).count() <= 16, "{seconds:?}");
    }
}

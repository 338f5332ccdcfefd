//! When a node reports the connection to the hub, and the writes that have not crossed it, to its operator.
//!
//! The operator writes each changed report into the PeatMesh, so the node limits their rate.

use crate::throttle::{Change, Report};
use peat_proto::membership::{HubLink, UnsentReason};
use std::time::Duration;

impl Report for HubLink {
    const MAX_PAUSE: Duration = Duration::from_secs(60);

    /// The report of another pod may have replaced this one.
    const IS_REPEATED: bool = true;

    fn change_from(&self, last: &Self) -> Change {
        if is_urgent(last, self) { Change::Urgent } else { Change::State }
    }
}

/// Whether the connection has changed, or the last report hides that writes are blocked.
fn is_urgent(last: &HubLink, link: &HubLink) -> bool {
    if last.connected != link.connected || last.refused != link.refused || last.reason != link.reason {
        return true;
    }
    let was_blocked = are_writes_blocked(last);
    was_blocked != Some(true) && was_blocked != are_writes_blocked(link)
}

/// Whether writes wait for another reason than their transit. None if the report does not mention writes.
fn are_writes_blocked(link: &HubLink) -> Option<bool> {
    let writes = link.not_at_hub?;
    Some(!matches!(writes.reason(), UnsentReason::Unspecified | UnsentReason::InTransit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::not_at_hub;
    use crate::throttle::Throttle;
    use peat_node_core::{Obstacle, UnsentWrites};
    use tokio::time::Instant;

    /// The seconds at which a node reports during ten minutes, if it looks every other second.
    fn reports(state_at: impl Fn(u64) -> (u64, Obstacle)) -> Vec<u64> {
        let (mut reports, start) = (Throttle::default(), Instant::now());
        let is_reported = |second: &u64| {
            let (documents, obstacle) = state_at(*second);
            let unsent = UnsentWrites { documents: documents.try_into().unwrap(), oldest: None, obstacle };
            let link = HubLink { connected: true, not_at_hub: Some(not_at_hub(unsent)), ..HubLink::default() };
            reports.is_due(&link, start + Duration::from_secs(*second))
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

//! What a site reports to its hub about its health, and when. A site whose health stays the same sends nothing.

use super::routes::Findings;
use crate::health;
use crate::throttle::{Change, Report};
use peat_cli::recent;
use peat_node_service::handle::NodeHandle;
use peat_proto::membership::{LoggedError, NotAtHub, SiteHealth, UnsentReason};
use std::time::{Duration, UNIX_EPOCH};

/// Writes in transit are left out until they are this old. Receipts on a metered link take up to five minutes.
const USUAL_TRANSIT: Duration = Duration::from_secs(600);

/// The present health. None until the engine has noticed the connection to the hub.
pub(super) fn observe(node: &NodeHandle, addresses: &Findings, is_member: bool) -> Option<SiteHealth> {
    let stats = node.view()?.stats;
    // A member reports to its cluster, which knows what the hub lacks of the whole site.
    let writes = health::not_at_hub(if is_member { stats.unsent } else { stats.not_at_hub? });
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let is_recent = writes.oldest.is_none_or(|oldest| now.saturating_sub(oldest) < USUAL_TRANSIT.as_secs());
    let writes = match writes.reason() {
        UnsentReason::Offline => return None,
        UnsentReason::InTransit if is_recent => NotAtHub::default(),
        _ => writes,
    };
    Some(SiteHealth {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        not_at_hub: Some(writes),
        disk: health::disk_pressure(node.disk_use().level).into(),
        memory: health::memory_pressure(node).into(),
        damaged: health::is_damaged(node),
        document_format: health::document_format(node),
        reached_addresses: addresses.reached.clone(),
        silent_addresses: addresses.silent.clone(),
        last_errors: recent::errors().into_iter().map(to_wire).collect(),
    })
}

fn to_wire(recent::LoggedError { time, message }: recent::LoggedError) -> LoggedError {
    LoggedError { time: time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs(), message }
}

impl Report for SiteHealth {
    const MAX_PAUSE: Duration = Duration::from_secs(600);
    const IS_REPEATED: bool = false;

    fn change_from(&self, last: &Self) -> Change {
        if without_counts(last) == without_counts(self) { Change::Counts } else { Change::State }
    }
}

fn without_counts(health: &SiteHealth) -> SiteHealth {
    let not_at_hub = health.not_at_hub.map(|writes| NotAtHub { reason: writes.reason, ..NotAtHub::default() });
    SiteHealth { not_at_hub, ..health.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::throttle::Throttle;
    use tokio::time::Instant;

    /// The seconds at which a site reports during three hours.
    fn reports(state_at: impl Fn(u64) -> (u64, bool)) -> Vec<u64> {
        let (mut reports, start) = (Throttle::default(), Instant::now());
        let is_reported = |second: &u64| {
            let (documents, damaged) = state_at(*second);
            let not_at_hub = Some(NotAtHub { documents, ..NotAtHub::default() });
            let health = SiteHealth { not_at_hub, damaged, ..SiteHealth::default() };
            reports.is_due(&health, start + Duration::from_secs(*second))
        };
        (0..3 * 3600).filter(is_reported).collect()
    }

    #[test]
    fn quiet_site_spends_under_2_kb_an_hour_although_an_error_repeats() {
        use peat_federation::Message as _;
        // The frame on the stream, a packet and its acknowledgement, with the headers of IPv6.
        const OVERHEAD: usize = 12 + 3 + 2 * (48 + 40);
        let (mut reports, start) = (Throttle::default(), Instant::now());
        let mut bytes = 0;
        for second in 0..24 * 3600 {
            let error = LoggedError { time: 1_800_000_000 + second / 3600 * 3600, message: "x".repeat(160) };
            let health = SiteHealth {
                version: "0.1.0".to_owned(),
                not_at_hub: Some(NotAtHub::default()),
                reached_addresses: vec!["gateway-0.harbour.example.org:31204".to_owned(); 2],
                last_errors: vec![error; 3],
                ..SiteHealth::default()
            };
            if reports.is_due(&health, start + Duration::from_secs(second)) {
                bytes += health.encoded_len() + OVERHEAD;
            }
        }
        assert!((500..2000).contains(&(bytes / 24)), "{} bytes an hour", bytes / 24);
    }

    #[test]
    fn fault_is_reported_at_once_and_anything_else_six_times_an_hour() {
        assert_eq!(reports(|_| (0, false)), [0]);
        assert_eq!(reports(|second| (second, second >= 700))[..4], [0, 600, 700, 1300]);
        let flapping = reports(|second| (0, second % 10 < 5));
        assert!(flapping.iter().filter(|second| **second >= 3600).count() <= 12, "{flapping:?}");
    }
}

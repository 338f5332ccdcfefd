//! The time that the hub has signed for this site.
//!
//! A site whose clock is far ahead would take all certificates for expired, and could never learn the time. An earlier
//! time admits old keys, so only a new answer of the hub itself counts.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

#[derive(Debug, Default)]
pub struct HubTime(Mutex<Option<SignedTime>>);

#[derive(Debug, Clone, Copy)]
struct SignedTime {
    /// Since the Unix epoch.
    time: Duration,
    /// This machine's clocks when it came.
    uptime: Instant,
    wall: SystemTime,
}

impl SignedTime {
    /// The clock may be set back, and the uptime stands still while the machine sleeps. So the longer interval counts.
    fn at(self, uptime: Instant, wall: SystemTime) -> Duration {
        let by_clock = wall.duration_since(self.wall).unwrap_or_default();
        self.time.saturating_add(uptime.duration_since(self.uptime).max(by_clock))
    }
}

impl HubTime {
    /// The hub has just named this time.
    pub fn set(&self, time: Duration) {
        let signed = SignedTime { time, uptime: Instant::now(), wall: SystemTime::now() };
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(signed);
    }

    /// The time of the node, unless that of the hub is earlier.
    pub(super) fn limit(&self, node: Duration) -> Duration {
        let signed = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        signed.map_or(node, |signed| node.min(signed.at(Instant::now(), SystemTime::now())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_on_through_a_sleep_and_a_correction_of_the_clock() {
        let secs = Duration::from_secs;
        let signed = SignedTime { time: secs(1000), uptime: Instant::now(), wall: SystemTime::now() };
        assert_eq!(signed.at(signed.uptime + secs(5), signed.wall + secs(500)), secs(1500));
        assert_eq!(signed.at(signed.uptime + secs(5), signed.wall - secs(500)), secs(1005));
    }
}

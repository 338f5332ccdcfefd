//! The time that the hub has signed for this site.
//!
//! A site whose clock is far ahead would take all certificates for expired, and could never learn the time. An earlier
//! time admits old keys, so only a new answer of the hub itself counts.

use peat_federation::Key;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

#[derive(Debug, Default)]
pub struct HubTime(Mutex<Option<SignedTime>>);

#[derive(Debug, Clone)]
struct SignedTime {
    /// The first key of that hub.
    hub: Key,
    /// Since the Unix epoch.
    time: Duration,
    /// This machine's clocks when it came.
    uptime: Instant,
    wall: SystemTime,
}

impl SignedTime {
    /// The clock may be set back, and the uptime stands still while the machine sleeps. So the longer interval counts.
    fn at(&self, uptime: Instant, wall: SystemTime) -> Duration {
        let by_clock = wall.duration_since(self.wall).unwrap_or_default();
        self.time.saturating_add(uptime.duration_since(self.uptime).max(by_clock))
    }
}

impl HubTime {
    /// The hub with this first key has just signed this time.
    pub fn set(&self, hub: Key, time: Duration) {
        *self.lock() = Some(SignedTime { hub, time, uptime: Instant::now(), wall: SystemTime::now() });
    }

    /// Lets the time of the node decide again.
    pub fn forget(&self) {
        *self.lock() = None;
    }

    /// The time of the node, unless that of `hub` is earlier.
    pub(super) fn limit(&self, hub: &Key, node: Duration) -> Duration {
        match &*self.lock() {
            Some(signed) if signed.hub == *hub => node.min(signed.at(Instant::now(), SystemTime::now())),
            Some(_) | None => node,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<SignedTime>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_counts_only_for_its_hub_and_until_it_is_forgotten() {
        let hub_time = HubTime::default();
        let node = Duration::from_secs(1 << 30);
        hub_time.set(vec![1], Duration::ZERO);
        assert!(hub_time.limit(&vec![1], node) < node);
        assert_eq!(hub_time.limit(&vec![2], node), node);
        hub_time.forget();
        assert_eq!(hub_time.limit(&vec![1], node), node);
    }

    #[test]
    fn time_goes_on_through_a_sleep_and_a_correction_of_the_clock() {
        let secs = Duration::from_secs;
        let signed =
            SignedTime { hub: Key::default(), time: secs(1000), uptime: Instant::now(), wall: SystemTime::now() };
        assert_eq!(signed.at(signed.uptime + secs(5), signed.wall + secs(500)), secs(1500));
        assert_eq!(signed.at(signed.uptime + secs(5), signed.wall - secs(500)), secs(1005));
    }
}

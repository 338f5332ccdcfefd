//! Delays and timeouts of dial attempts.
//!
//! Full jitter over a window that doubles ("Exponential Backoff And Jitter", AWS Architecture Blog, 2015). But a link
//! that was just lost is mostly back in a moment, so its peer is dialled again almost without a pause.

use rand::Rng;
use std::time::Duration;

/// Backoff window of the first retry.
const FIRST_WINDOW: Duration = Duration::from_secs(1);
/// Largest backoff window: a peer that returns after hours is dialled within this time.
const MAX_WINDOW: Duration = Duration::from_secs(10);
/// Shortest delay.
const MIN_DELAY: Duration = Duration::from_millis(100);

/// How long a peer counts as recently lost.
const RECENT: Duration = Duration::from_secs(60);
/// Backoff window during that time.
const RECENT_WINDOW: Duration = Duration::from_millis(200);

/// Timeout of a dial.
const TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout of a dial to a recently lost peer. QUIC repeats the first packet of a dial after 0.3, 0.9 and 2.1 s, so with
/// short dials in a row a healed link waits for no more than 0.6 s.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of short dials, in about 15 seconds, after which every third one is longer.
const SHORT_DIALS: u32 = 12;
/// Timeout of these longer dials, for links on which an answer now takes more than a second.
const MEDIUM_TIMEOUT: Duration = Duration::from_millis(3_500);

/// Dial failures of one peer since its last stable connection.
#[derive(Debug, Clone, Default)]
pub struct Backoff {
    failures: u32,
    /// Uptime until which the peer counts as recently lost.
    recent_until: Duration,
}

impl Backoff {
    /// Records a failure and returns the delay before the next dial.
    pub fn record_failure(&mut self, uptime: Duration, rng: &mut impl Rng) -> Duration {
        let window = if self.is_recently_lost(uptime) {
            RECENT_WINDOW
        } else {
            FIRST_WINDOW.saturating_mul(1 << self.failures.min(16)).min(MAX_WINDOW)
        };
        self.failures = self.failures.saturating_add(1);
        rng.random_range(MIN_DELAY..=window)
    }

    /// Timeout of a dial that starts now.
    pub fn dial_timeout(&self, uptime: Duration) -> Duration {
        if !self.is_recently_lost(uptime) {
            TIMEOUT
        } else if self.failures > SHORT_DIALS && self.failures % 3 == 2 {
            MEDIUM_TIMEOUT
        } else {
            SHORT_TIMEOUT
        }
    }

    /// Failures in a row.
    pub const fn failures(&self) -> u32 {
        self.failures
    }

    /// A stable connection was lost. Forgets earlier failures.
    pub fn record_loss(&mut self, uptime: Duration) {
        *self = Self { failures: 0, recent_until: uptime + RECENT };
    }

    /// The peer is reachable and rejects this node: there is no hurry.
    pub const fn record_refusal(&mut self) {
        self.recent_until = Duration::ZERO;
    }

    fn is_recently_lost(&self, uptime: Duration) -> bool {
        uptime < self.recent_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use rand_chacha::ChaCha8Rng;

    const T0: Duration = Duration::from_secs(100);

    #[test]
    fn delays_start_small_and_stay_below_the_cap() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut backoff = Backoff::default();
        assert!(backoff.record_failure(T0, &mut rng) <= FIRST_WINDOW);
        let later: Vec<_> = (0..200).map(|_| backoff.record_failure(T0, &mut rng)).collect();
        assert!(later.iter().all(|delay| (MIN_DELAY..=MAX_WINDOW).contains(delay)));
        assert!(later.iter().any(|delay| *delay > MAX_WINDOW / 2), "delays must use the whole window");
        backoff.record_loss(T0);
        assert!(backoff.record_failure(T0 + RECENT, &mut rng) <= FIRST_WINDOW * 2);
    }

    #[test]
    fn recently_lost_peer_is_dialled_without_pause_unless_it_refuses() {
        let mut rng = ChaCha8Rng::seed_from_u64(2);
        let mut backoff = Backoff::default();
        backoff.record_loss(T0);
        let (mut now, mut long) = (T0, 0);
        while now < T0 + RECENT {
            let (dial_timeout, delay) = (backoff.dial_timeout(now), backoff.record_failure(now, &mut rng));
            assert!(delay <= RECENT_WINDOW && dial_timeout <= MEDIUM_TIMEOUT, "{delay:?}");
            long += u32::from(dial_timeout == MEDIUM_TIMEOUT);
            now += dial_timeout + delay;
        }
        assert!(long > 0, "some dials must be long enough for slow links");
        assert_eq!(long, (backoff.failures() - SHORT_DIALS) / 3);
        assert_eq!(backoff.dial_timeout(now), TIMEOUT);
        assert!((0..50).any(|_| backoff.record_failure(now, &mut rng) > MAX_WINDOW / 2));
        backoff.record_loss(now);
        backoff.record_refusal();
        assert_eq!(backoff.dial_timeout(now), TIMEOUT);
    }
}

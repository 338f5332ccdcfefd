//! Delays and timeouts of dial attempts.
//!
//! Full jitter over a window that doubles ("Exponential Backoff And Jitter", AWS Architecture Blog, 2015). But a link
//! that was just lost is mostly back in a moment, so its peer is dialled again almost without a pause. A peer that has been
//! silent for minutes is asked once in each dial, and about 20 kB an hour are spent on that.

use crate::event::Address;
use peat_backoff::Backoff;
use rand::Rng;
use std::time::Duration;

/// Backoff window of the first retry.
const FIRST_WINDOW: Duration = Duration::from_secs(1);
/// Largest backoff window before dials become quiet.
const MAX_WINDOW: Duration = Duration::from_secs(10);
/// Shortest delay.
const MIN_DELAY: Duration = Duration::from_millis(100);

/// How long a peer counts as recently lost.
const RECENT: Duration = Duration::from_secs(60);
/// Backoff window during that time.
const RECENT_WINDOW: Duration = Duration::from_millis(200);

/// Timeout of a dial.
pub const TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout of every fourth dial, for links on which an answer takes longer than it ever did.
const LONG_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout of a dial to a recently lost peer. A dial asks again after half a second, so with short dials in a row a healed
/// link waits for no more than 0.7 s.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of short dials, in about 15 seconds, after which every third one is longer.
const SHORT_DIALS: u32 = 12;
/// Timeout of these longer dials, for links on which an answer now takes more than a second.
const MEDIUM_TIMEOUT: Duration = Duration::from_millis(3_500);

/// Dials become quiet when a peer has not answered for this long.
const QUIET_AFTER: Duration = Duration::from_secs(9 * 60);
/// Quiet dials are interrupted for this long if there is a reason to expect an answer.
const AWAKE: Duration = Duration::from_secs(30);
/// Timeout of a quiet dial. A caller may wait for its end.
const QUIET_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest delay between quiet dials of a peer with one address.
const QUIET_DELAY: Duration = Duration::from_secs(16);
/// Longest delay between any dials: a peer that returns is found within five minutes.
const MAX_QUIET_DELAY: Duration = Duration::from_secs(270);

/// The longest delay between quiet dials. It grows with their price: an echo through the relay has larger headers.
pub(super) fn quiet_delay(addresses: &[Address], is_metered: bool) -> Duration {
    let price: u32 = addresses.iter().map(|address| if address.contains("://") { 3 } else { 1 }).sum();
    QUIET_DELAY.saturating_mul(price * if is_metered { 6 } else { 1 }).min(MAX_QUIET_DELAY)
}

/// Dial failures of one peer since its last stable connection.
#[derive(Debug, Clone, Default)]
pub struct DialSchedule {
    failures: u32,
    /// Uptime until which the peer counts as recently lost.
    recent_until: Duration,
    /// Handshakes wasted since the last connection, and whether the last dial was one of them.
    wasted: u32,
    was_wasted: bool,
    /// Uptime from which dials are quiet. None while the peer answers.
    quiet_from: Option<Duration>,
    /// [`Link::answer_delay`](crate::link::Link::answer_delay) of the last connection.
    pub(super) answer_delay: Duration,
}

impl DialSchedule {
    /// Records a failure and returns the delay before the next dial, which is about `quiet_delay` if dials are quiet.
    pub fn record_failure(&mut self, uptime: Duration, quiet_delay: Duration, rng: &mut impl Rng) -> Duration {
        self.quiet_from.get_or_insert(uptime + QUIET_AFTER);
        let window = if self.is_recently_lost(uptime) {
            RECENT_WINDOW
        } else {
            Backoff::new(FIRST_WINDOW, MAX_WINDOW).delay_after(self.failures)
        };
        self.failures = self.failures.saturating_add(1);
        if std::mem::take(&mut self.was_wasted) {
            let delay = Backoff::new(MAX_WINDOW / 2, MAX_QUIET_DELAY).delay_after(self.wasted);
            return rng.random_range(delay * 3 / 4..=delay);
        }
        rng.random_range(if self.is_quiet(uptime) { quiet_delay * 3 / 4..=quiet_delay } else { MIN_DELAY..=window })
    }

    /// Timeout of a dial that starts now.
    pub fn dial_timeout(&self, uptime: Duration) -> Duration {
        let timeout = if self.is_recently_lost(uptime) {
            if self.failures > SHORT_DIALS && self.failures % 3 == 2 { MEDIUM_TIMEOUT } else { SHORT_TIMEOUT }
        } else if self.failures % 4 == 3 {
            LONG_TIMEOUT
        } else if self.is_quiet(uptime) {
            QUIET_TIMEOUT
        } else {
            TIMEOUT
        };
        timeout.max(self.answer_delay)
    }

    /// Whether the peer has been silent for so long that a dial asks only once.
    pub fn is_quiet(&self, uptime: Duration) -> bool {
        self.quiet_from.is_some_and(|from| from <= uptime)
    }

    /// There is a reason to expect an answer. Returns whether dials were quiet.
    pub fn wake(&mut self, uptime: Duration) -> bool {
        let was_quiet = self.is_quiet(uptime);
        self.quiet_from = self.quiet_from.map(|from| from.max(uptime + AWAKE));
        was_quiet
    }

    /// The peer is connected.
    pub const fn record_answer(&mut self) {
        self.quiet_from = None;
        self.wasted = 0;
        self.was_wasted = false;
    }

    /// The dial in progress has paid for a handshake on a thin link, in vain. That costs as much as a hundred questions.
    pub const fn record_waste(&mut self) {
        self.wasted = self.wasted.saturating_add(1);
        self.was_wasted = true;
    }

    /// Failures in a row.
    pub const fn failures(&self) -> u32 {
        self.failures
    }

    /// A stable connection was lost. Forgets earlier failures.
    pub fn record_loss(&mut self, uptime: Duration) {
        self.failures = 0;
        self.recent_until = uptime + RECENT;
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
        let mut backoff = DialSchedule::default();
        assert!(backoff.record_failure(T0, QUIET_DELAY, &mut rng) <= FIRST_WINDOW);
        let later: Vec<_> = (0..200).map(|_| backoff.record_failure(T0, QUIET_DELAY, &mut rng)).collect();
        assert!(later.iter().all(|delay| (MIN_DELAY..=MAX_WINDOW).contains(delay)));
        assert!(later.iter().any(|delay| *delay > MAX_WINDOW / 2), "delays must use the whole window");
        backoff.record_loss(T0);
        assert!(backoff.record_failure(T0 + RECENT, QUIET_DELAY, &mut rng) <= FIRST_WINDOW * 2);
    }

    #[test]
    fn recently_lost_peer_is_dialled_without_pause_unless_it_refuses() {
        let mut rng = ChaCha8Rng::seed_from_u64(2);
        let mut backoff = DialSchedule::default();
        backoff.record_loss(T0);
        let (mut now, mut long) = (T0, 0);
        while now < T0 + RECENT {
            let (dial_timeout, delay) = (backoff.dial_timeout(now), backoff.record_failure(now, QUIET_DELAY, &mut rng));
            assert!(delay <= RECENT_WINDOW && dial_timeout <= MEDIUM_TIMEOUT, "{delay:?}");
            long += u32::from(dial_timeout == MEDIUM_TIMEOUT);
            now += dial_timeout + delay;
        }
        assert!(long > 0, "some dials must be long enough for slow links");
        assert_eq!(long, (backoff.failures() - SHORT_DIALS) / 3);
        assert!(backoff.dial_timeout(now) >= TIMEOUT);
        assert!((0..50).any(|_| backoff.record_failure(now, QUIET_DELAY, &mut rng) > MAX_WINDOW / 2));
        backoff.record_loss(now);
        backoff.record_refusal();
        assert_eq!(backoff.dial_timeout(now), TIMEOUT);
    }

    #[test]
    fn long_silent_peer_is_dialled_rarely_but_within_five_minutes_and_at_once_for_a_reason() {
        let mut rng = ChaCha8Rng::seed_from_u64(3);
        let (mut backoff, later) = (DialSchedule::default(), T0 + QUIET_AFTER);
        backoff.record_failure(T0, QUIET_DELAY, &mut rng);
        assert!(!backoff.is_quiet(T0 + RECENT) && backoff.is_quiet(later));
        let dearest = quiet_delay(&["https://relay".to_owned(), "ferry:7".to_owned()], true);
        for _ in 0..20 {
            let period = backoff.dial_timeout(later) + backoff.record_failure(later, dearest, &mut rng);
            assert!((200..300).contains(&period.as_secs()), "{period:?}");
        }
        assert!(backoff.wake(later) && backoff.record_failure(later, dearest, &mut rng) <= MAX_WINDOW);
    }

    #[test]
    fn wasted_handshakes_soon_become_rare() {
        let (mut backoff, mut rng) = (DialSchedule::default(), ChaCha8Rng::seed_from_u64(4));
        let mut waste = |_| {
            backoff.record_waste();
            backoff.record_failure(T0, QUIET_DELAY, &mut rng).as_secs()
        };
        let delays = [(); 8].map(&mut waste);
        assert!(delays[0] <= 10 && delays[5..].iter().all(|delay| (200..=270).contains(delay)), "{delays:?}");
        assert!(backoff.record_failure(T0, QUIET_DELAY, &mut rng) <= MAX_WINDOW, "silence costs little");
    }

    #[test]
    fn dials_wait_as_long_as_the_last_link_needs() {
        let mut backoff = DialSchedule { answer_delay: Duration::from_secs(20), ..DialSchedule::default() };
        backoff.record_loss(T0);
        assert_eq!(backoff.dial_timeout(T0), Duration::from_secs(20));
    }
}

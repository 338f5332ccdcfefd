//! Exponential backoff, for every retry of Peat. It has no clock and no randomness, so the cores can use it.

use std::time::Duration;

/// The delays between attempts. They double from `initial` up to `max`.
///
/// A caller either lets it count the failures, with [`Self::next_delay`], or keeps the count itself and calls
/// [`Self::delay_after`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    /// Consecutive failures so far.
    failures: u32,
}

impl Backoff {
    /// A backoff without failures.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, failures: 0 }
    }

    /// The delay that follows an attempt, if `earlier_failures` attempts had failed before it.
    pub fn delay_after(&self, earlier_failures: u32) -> Duration {
        self.initial.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(self.max)
    }

    /// The delay that [`Self::next_delay`] will return.
    pub fn delay(&self) -> Duration {
        self.delay_after(self.failures)
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay();
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// Starts over, after a success.
    pub const fn reset(&mut self) {
        self.failures = 0;
    }

    /// Starts over if a connection has `lasted` longer than the longest delay. Returns whether it has.
    ///
    /// A connection that fails right after it is made is no success: its retries would never slow down.
    pub fn reset_if_stable(&mut self, lasted: Duration) -> bool {
        let is_stable = lasted > self.max;
        if is_stable {
            self.reset();
        }
        is_stable
    }
}

/// Shortens `delay` by up to half, so that clients that have failed together retry at different times. `random` is any
/// random number.
pub fn with_jitter(delay: Duration, random: u64) -> Duration {
    let half = u64::try_from(delay.as_millis() / 2).unwrap_or(u64::MAX);
    delay.saturating_sub(Duration::from_millis(random.checked_rem(half).unwrap_or(0)))
}

/// Multiplies `delay` by a factor between `first` and `last`, for jitter in another range than [`with_jitter`] has.
///
/// `random`, uniform in `0.0..1.0`, chooses the factor: 0 gives `first`, and 1 gives `last`.
pub fn scale_between(delay: Duration, first: f64, last: f64, random: f64) -> Duration {
    delay.mul_f64(first + (last - first) * random.clamp(0.0, 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_limit_until_a_connection_is_stable() {
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(1));
        let delays = [0, 0, 0, 0, 499].map(|random| with_jitter(backoff.next_delay(), random).as_millis());
        assert_eq!(delays, [250, 500, 1000, 1000, 501]);
        assert_eq!([1, 2].map(|seconds| backoff.reset_if_stable(Duration::from_secs(seconds))), [false, true]);
        assert_eq!(backoff.next_delay().as_millis(), 250);
        assert_eq!(backoff.delay_after(u32::MAX).as_millis(), 1000);
    }

    #[test]
    fn scaling_stays_between_its_factors() {
        let scaled = |first, last, random| scale_between(Duration::from_secs(8), first, last, random).as_secs();
        assert_eq!([-1.0, 0.0, 0.5, 1.0, 2.0].map(|random| scaled(0.5, 1.5, random)), [4, 4, 8, 12, 12]);
        assert_eq!([0.0, 0.5, 1.0].map(|random| scaled(1.0, 0.5, random)), [8, 6, 4]);
    }

    #[test]
    fn jitter_keeps_more_than_half_of_any_delay() {
        for millis in [0, 1, 2, 3, 1000, u64::MAX] {
            let delay = Duration::from_millis(millis);
            for random in [0, 1, 499, 500, u64::MAX] {
                assert!((delay / 2..=delay).contains(&with_jitter(delay, random)), "{millis} {random}");
            }
        }
    }
}

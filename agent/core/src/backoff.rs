//! Exponential back-off with jitter, for every retry of the agent.

use std::time::Duration;

/// The delays between attempts. They double from `min` to `max`, and jitter shortens each by up to half.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    /// The first delay in milliseconds, at least 2.
    pub min: u64,
    /// The longest delay in milliseconds.
    pub max: u64,
    /// Consecutive failures so far.
    pub failures: u32,
}

impl Backoff {
    /// Counts a failure, and returns the delay before the next attempt. `jitter` is any random number.
    pub fn next_delay(&mut self, jitter: u64) -> Duration {
        let delay = self.min.saturating_mul(2_u64.saturating_pow(self.failures)).min(self.max);
        self.failures = self.failures.saturating_add(1);
        Duration::from_millis(delay - jitter % (delay / 2))
    }

    /// Starts over if a connection has outlasted the longest delay. Returns whether it has.
    pub fn reset_if_stable(&mut self, uptime: Duration) -> bool {
        let is_stable = uptime > Duration::from_millis(self.max);
        if is_stable {
            self.failures = 0;
        }
        is_stable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_limit_until_a_connection_is_stable() {
        let mut backoff = Backoff { min: 250, max: 1000, failures: 0 };
        assert_eq!([0, 0, 0, 0, 499].map(|jitter| backoff.next_delay(jitter).as_millis()), [250, 500, 1000, 1000, 501]);
        assert_eq!([1, 2].map(|seconds| backoff.reset_if_stable(Duration::from_secs(seconds))), [false, true]);
        assert_eq!(backoff.next_delay(0).as_millis(), 250);
        assert_eq!(Backoff { failures: u32::MAX, ..backoff }.next_delay(0).as_millis(), 1000);
    }
}

//! How the time between SIGTERM and SIGKILL is divided.

use std::time::Duration;

/// How long running calls may delay the shutdown. `grace`: the time between SIGTERM and SIGKILL.
pub(crate) fn calls_timeout(grace: Duration) -> Duration {
    grace / 6
}

/// How long a drain may delay the shutdown. The rest is for calls, for closing connections and for the last commit.
pub(crate) fn drain_timeout(grace: Duration) -> Duration {
    grace * 8 / 15
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_leave_two_seconds_of_the_grace_period() {
        assert_eq!(drain_timeout(Duration::from_secs(30)), Duration::from_secs(16));
        for grace in [10, 30].map(Duration::from_secs) {
            assert!(calls_timeout(grace) + drain_timeout(grace) + Duration::from_secs(2) < grace);
        }
    }
}

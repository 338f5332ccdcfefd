//! Uptime of the engine, time in suspend included.
//!
//! [`Instant`] stops while the machine sleeps, but documents expire meanwhile. So uptimes come from `CLOCK_BOOTTIME`
//! (clock_gettime(2)).

use nix::time::{ClockId, clock_gettime};
use std::time::{Duration, Instant};

/// The moment from which uptimes count.
#[derive(Debug, Clone, Copy)]
pub(super) struct Uptime {
    /// Since the boot of the machine.
    started: Duration,
}

impl Uptime {
    pub(super) fn start() -> Self {
        Self { started: since_boot() }
    }

    pub(super) fn elapsed(self) -> Duration {
        since_boot().saturating_sub(self.started)
    }

    /// The instant of an uptime, past or future, if the machine does not sleep until then.
    pub(super) fn instant(self, uptime: Duration) -> Instant {
        let now = Instant::now();
        let elapsed = self.elapsed();
        match uptime.checked_sub(elapsed) {
            Some(left) => now + left,
            None => now.checked_sub(elapsed.saturating_sub(uptime)).unwrap_or(now),
        }
    }
}

fn since_boot() -> Duration {
    // Linux has had this clock since 2.6.39, and reading it needs no privilege.
    #[cfg(target_os = "linux")]
    let clock = ClockId::CLOCK_BOOTTIME;
    // On macOS, this one goes on while the machine sleeps.
    #[cfg(target_os = "macos")]
    let clock = ClockId::CLOCK_MONOTONIC;
    clock_gettime(clock).map_or(Duration::ZERO, Duration::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uptime_includes_sleep_of_the_machine() {
        let (second, hours) = (Duration::from_secs(1), Duration::from_secs(8 * 3600));
        let awake = Uptime::start();
        // As if eight hours had passed that no `Instant` counts.
        let slept = Uptime { started: awake.started.saturating_sub(hours) };
        let hours = awake.started - slept.started;
        assert!(slept.elapsed() >= hours && slept.elapsed() < hours + 60 * second);
        assert!(slept.instant(hours) <= Instant::now());
        assert!(slept.instant(hours + 60 * second) > Instant::now());
        assert!(awake.instant(Duration::ZERO) <= Instant::now());
    }
}

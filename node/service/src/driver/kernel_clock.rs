//! Asks the kernel whether a time server keeps the wall clock (adjtimex(2)).

use std::time::Duration;

/// The age at which an answer is renewed. The call takes a lock in the kernel, so it is not made for each input.
const MAX_AGE: Duration = Duration::from_secs(5);

/// An answer holds only for the clock that it was about: one that differs by more has been set since.
const TOLERANCE: Duration = Duration::from_secs(2);

/// The kernel's bound on the error grows to this when no time server answers. `timedatectl` uses the same test, because
/// some daemons leave the flag `STA_UNSYNC` set.
#[cfg(target_os = "linux")]
const UNSYNCHRONISED_MICROS: std::ffi::c_long = 16_000_000;

/// A systemd unit sets this variable if its filter of system calls permits the call.
const PERMITTED: &str = "ADJTIMEX_PERMITTED";

#[derive(Debug)]
pub(super) struct KernelClock {
    may_ask: bool,
    last: Option<Answer>,
}

#[derive(Debug, Clone, Copy)]
struct Answer {
    wall: Duration,
    uptime: Duration,
    is_synchronised: bool,
}

impl KernelClock {
    pub(super) fn new() -> Self {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        Self { may_ask: may_ask(&status, |name| std::env::var_os(name).is_some()), last: None }
    }

    /// Whether a time server keeps the clock that showed `wall` at `uptime`.
    pub(super) fn is_synchronised(&mut self, wall: Duration, uptime: Duration) -> bool {
        if let Some(last) = self.last {
            let age = uptime.saturating_sub(last.uptime);
            if age < MAX_AGE && (last.wall + age).abs_diff(wall) < TOLERANCE {
                return last.is_synchronised;
            }
        }
        let is_synchronised = self.may_ask && synchronised_time().is_some_and(|time| time.abs_diff(wall) < TOLERANCE);
        self.last = Some(Answer { wall, uptime, is_synchronised });
        is_synchronised
    }
}

/// systemd kills a service for a call outside its `SystemCallFilter`, and the units of earlier releases forbid this
/// one. The filters of container runtimes at most let it fail.
fn may_ask(process_status: &str, has_variable: impl Fn(&str) -> bool) -> bool {
    let has_no_filter = process_status.lines().any(|line| line.split_whitespace().eq(["Seccomp:", "0"]));
    let is_service = has_variable("INVOCATION_ID");
    has_no_filter || !is_service || has_variable(PERMITTED)
}

/// The kernel's time in whole seconds, if a time server keeps it.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "neither nix nor rustix has adjtimex")]
fn synchronised_time() -> Option<Duration> {
    use nix::libc;
    // SAFETY: `timex` has only integers, so zeroes are valid. With `modes` at 0, the call only fills it in.
    let (result, state) = unsafe {
        let mut state: libc::timex = std::mem::zeroed();
        (libc::adjtimex(&raw mut state), state)
    };
    if result < 0 || state.maxerror >= UNSYNCHRONISED_MICROS {
        return None;
    }
    u64::try_from(state.time.tv_sec).ok().map(Duration::from_secs)
}

/// Other systems are not asked, so their clock is trusted no more than that of a peer.
#[cfg(not(target_os = "linux"))]
const fn synchronised_time() -> Option<Duration> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_with_a_filter_asks_only_if_its_unit_permits_it() {
        for (status, variables, expected) in [
            ("Seccomp:\t0\n", &["INVOCATION_ID"][..], true),
            ("Seccomp:\t2\n", &[], true),
            ("Seccomp:\t2\n", &["INVOCATION_ID"], false),
            ("", &["INVOCATION_ID"], false),
            ("Seccomp:\t2\n", &["INVOCATION_ID", PERMITTED], true),
        ] {
            assert_eq!(may_ask(status, |name| variables.contains(&name)), expected, "{status} {variables:?}");
        }
    }

    #[test]
    fn answer_does_not_hold_for_a_clock_that_was_set_since() {
        let at = Duration::from_secs;
        let last = Some(Answer { wall: at(1000), uptime: at(0), is_synchronised: true });
        let mut clock = KernelClock { last, ..KernelClock::new() };
        assert!(clock.is_synchronised(at(1001), at(1)));
        assert!(!clock.is_synchronised(at(9000), at(2)));
    }
}

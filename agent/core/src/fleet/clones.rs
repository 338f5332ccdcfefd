//! Finds out whether another machine has the name and the key of this one, as a copy of its disk does.

use super::report::Heartbeat;
use std::time::Duration;

/// How long a clone is reported after its last heartbeat. While both are online, that comes every ten seconds.
const REPORT_TIME: Duration = Duration::from_secs(660);

/// What to do about it.
pub const ADVICE: &str = "several machines have this name and key: run `peat-agent init --name NAME` on each copy";

/// Follows the heartbeats that replace those of this agent. Times are those of a monotonic clock.
#[derive(Debug, Default)]
pub struct Clones {
    last: Option<Heartbeat>,
    seen_at: Option<Duration>,
}

impl Clones {
    /// Another process has signed a heartbeat with this agent's key.
    ///
    /// One such heartbeat proves nothing: it may be from before a restart. A second one of that process does.
    pub fn observe(&mut self, other: Heartbeat, now: Duration) {
        if self.last.as_ref().is_some_and(|last| last.run_id == other.run_id && last.sig != other.sig) {
            self.seen_at = Some(now);
        }
        self.last = Some(other);
    }

    /// Whether to report a clone.
    pub fn exist(&self, now: Duration) -> bool {
        self.seen_at.is_some_and(|seen_at| now.saturating_sub(seen_at) < REPORT_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_that_goes_on_writing_is_a_clone() {
        let mut clones = Clones::default();
        let seen = [("a", "1"), ("a", "1"), ("b", "2"), ("b", "3")].map(|(run_id, sig)| {
            clones.observe(Heartbeat { run_id: run_id.into(), sig: sig.into(), ..Default::default() }, Duration::ZERO);
            clones.exist(Duration::ZERO)
        });
        assert_eq!((seen, clones.exist(REPORT_TIME)), ([false, false, false, true], false));
    }
}

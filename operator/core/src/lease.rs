//! Decides which replica of the operator leads, by a Lease and the rules of client-go.
//!
//! The clocks of replicas may differ. So a replica does not use the times in the Lease: it measures for how long it has
//! seen the Lease unchanged.

use std::time::Duration;

use k8s_openapi::{api::coordination::v1::LeaseSpec, apimachinery::pkg::apis::meta::v1::MicroTime};

/// How long the Lease must stay unchanged before another replica takes it.
pub const LEASE_DURATION: Duration = Duration::from_secs(15);
/// How long a replica leads after it began its last successful renewal. The difference to [`LEASE_DURATION`] is the
/// time for its requests to end before another replica leads.
pub const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// Time between two attempts to take or renew the Lease.
pub const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// A replica that takes part in the election.
#[derive(Debug, Clone)]
pub struct Candidate {
    identity: String,
    /// The Lease as last read, and when this replica first read it.
    observed: Option<(LeaseSpec, Duration)>,
}

impl Candidate {
    /// `identity`: different for every running replica.
    pub fn new(identity: String) -> Self {
        Self { identity, observed: None }
    }

    /// Returns the Lease with which this replica leads, or `None` while another one does.
    ///
    /// `stored`: the current Lease. `elapsed`: time since any fixed moment, by the monotonic clock of this replica.
    /// `now`: for display in the Lease only.
    pub fn claim(&mut self, stored: &LeaseSpec, elapsed: Duration, now: MicroTime) -> Option<LeaseSpec> {
        let unchanged_since = match &self.observed {
            Some((observed, since)) if observed == stored => *since,
            _ => elapsed,
        };
        self.observed = Some((stored.clone(), unchanged_since));
        let is_held = stored.holder_identity.as_ref().is_some_and(|holder| !holder.is_empty());
        let is_own = self.holds(stored);
        if is_held && !is_own && elapsed.saturating_sub(unchanged_since) < duration(stored) {
            return None;
        }
        let transitions = stored.lease_transitions.unwrap_or(0);
        Some(LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(LEASE_DURATION.as_secs()).ok(),
            acquire_time: match &stored.acquire_time {
                Some(time) if is_own => Some(time.clone()),
                Some(_) | None => Some(now.clone()),
            },
            renew_time: Some(now),
            lease_transitions: Some(if is_own { transitions } else { transitions.saturating_add(1) }),
            ..stored.clone()
        })
    }

    /// Returns the Lease without a holder, so that another replica can take it at once. `None` if this one does not
    /// hold it.
    pub fn release(&self, stored: &LeaseSpec) -> Option<LeaseSpec> {
        self.holds(stored).then(|| LeaseSpec { lease_transitions: stored.lease_transitions, ..LeaseSpec::default() })
    }

    fn holds(&self, stored: &LeaseSpec) -> bool {
        stored.holder_identity.as_ref() == Some(&self.identity)
    }
}

/// The duration that the holder has set.
fn duration(lease: &LeaseSpec) -> Duration {
    let seconds = lease.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    seconds.map_or(LEASE_DURATION, Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clocks of replicas differ by hours.
    fn clock(hour: u32) -> MicroTime {
        serde_json::from_value(format!("2026-01-01T{hour:02}:00:00.000000Z").into()).unwrap()
    }

    fn after(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn lease_is_taken_over_after_its_duration_without_a_renewal() {
        let (mut first, mut second) = (Candidate::new("a".into()), Candidate::new("b".into()));
        let taken = first.claim(&LeaseSpec::default(), after(0), clock(1)).unwrap();
        assert_eq!((taken.holder_identity.as_deref(), taken.lease_transitions), (Some("a"), Some(1)));
        assert_eq!(second.claim(&taken, after(100), clock(20)), None);
        let renewed = first.claim(&taken, after(9), clock(2)).unwrap();
        assert_eq!((&renewed.acquire_time, renewed.lease_transitions), (&taken.acquire_time, Some(1)));
        assert_eq!(second.claim(&renewed, after(110), clock(20)), None);
        assert_eq!(second.claim(&renewed, after(124), clock(20)), None);
        let stolen = second.claim(&renewed, after(125), clock(20)).unwrap();
        assert_eq!((stolen.holder_identity.as_deref(), stolen.lease_transitions), (Some("b"), Some(2)));
        assert_eq!(first.claim(&stolen, after(30), clock(3)), None);
    }

    #[test]
    fn leader_stops_before_another_replica_leads() {
        let (mut first, mut second) = (Candidate::new("a".into()), Candidate::new("b".into()));
        // The second replica polls at any moment, and the only renewal is the first one.
        for delay in 0..RETRY_PERIOD.as_secs() {
            let lease = first.claim(&LeaseSpec::default(), after(0), clock(1)).unwrap();
            let mut polls = (0..).map(|n| after(delay) + RETRY_PERIOD * n);
            let taken = polls.find(|at| second.claim(&lease, *at, clock(1)).is_some()).unwrap();
            assert!(taken >= RENEW_DEADLINE + after(5) && taken <= LEASE_DURATION + 2 * RETRY_PERIOD, "{taken:?}");
            second = Candidate::new("b".into());
        }
    }

    #[test]
    fn released_lease_is_taken_at_once() {
        let (mut first, mut second) = (Candidate::new("a".into()), Candidate::new("b".into()));
        let taken = first.claim(&LeaseSpec::default(), after(0), clock(1)).unwrap();
        assert_eq!(second.claim(&taken, after(1), clock(1)), None);
        assert_eq!(second.release(&taken), None);
        let released = first.release(&taken).unwrap();
        assert_eq!(second.claim(&released, after(2), clock(1)).unwrap().lease_transitions, Some(2));
    }

    #[test]
    fn restarted_replica_with_the_same_identity_leads_again_at_once() {
        let taken = Candidate::new("a".into()).claim(&LeaseSpec::default(), after(0), clock(1)).unwrap();
        assert!(Candidate::new("a".into()).claim(&taken, after(0), clock(1)).is_some());
    }
}

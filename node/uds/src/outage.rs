//! Decides which failures of the agent are logged.

use super::client::{AgentError, Endpoint};
use std::collections::BTreeSet;

/// The categories of errors at each endpoint since its last successful poll.
#[derive(Debug, Default)]
pub(super) struct Outage(BTreeSet<(Endpoint, &'static str)>);

impl Outage {
    /// Records a failed poll. Returns whether to log it: the first error of its category at this endpoint or, if the
    /// error affects all endpoints, at any.
    pub(super) fn record_failure(&mut self, endpoint: Endpoint, error: &AgentError) -> bool {
        let category = error.category();
        let affects_all = error.affects_all_endpoints();
        let is_logged = self.0.iter().any(|(failed, known)| *known == category && (*failed == endpoint || affects_all));
        self.0.insert((endpoint, category));
        !is_logged
    }

    /// Records a successful poll. Returns whether it ended the outage.
    pub(super) fn record_success(&mut self, endpoint: Endpoint) -> bool {
        let before = self.0.len();
        self.0.retain(|(failed, _)| *failed != endpoint);
        self.0.is_empty() && before > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use AgentError::{Timeout, TooLarge};
    use Endpoint::{Deployed, Pulled, Status};

    #[test]
    fn outage_of_the_agent_is_logged_once_and_its_end_once() {
        let mut outage = Outage::default();
        assert!(!outage.record_success(Status), "there was no failure");
        let mut logged = 0;
        for _ in 0..60 {
            for endpoint in [Status, Deployed, Pulled] {
                logged += u32::from(outage.record_failure(endpoint, &Timeout));
            }
        }
        assert_eq!(logged, 1);
        let ended = [Pulled, Status, Deployed, Status].map(|endpoint| outage.record_success(endpoint));
        assert_eq!(ended, [false, false, true, false]);
    }

    #[test]
    fn each_endpoint_and_each_new_cause_is_logged_once() {
        let mut outage = Outage::default();
        assert!(outage.record_failure(Deployed, &TooLarge) && outage.record_failure(Pulled, &TooLarge));
        assert!(!outage.record_success(Status), "the others still fail");
        assert!(outage.record_failure(Pulled, &Timeout) && !outage.record_failure(Pulled, &TooLarge));
        assert!(!outage.record_success(Deployed) && outage.record_success(Pulled));
        assert!(outage.record_failure(Deployed, &TooLarge), "a new outage");
    }
}

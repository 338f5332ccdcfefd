//! Metrics of agent sync. All label values are from fixed lists.

use super::client::{AgentError, Endpoint};
use super::documents::Flaw;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct PollLabels {
    endpoint: &'static str,
    outcome: &'static str,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct EndpointLabels {
    endpoint: &'static str,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct FlawLabels {
    flaw: &'static str,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct WriteLabels {
    outcome: &'static str,
}

/// Metrics of agent sync.
#[derive(Debug, Default)]
pub struct AgentSyncMetrics {
    polls: Family<PollLabels, Counter>,
    age: Family<EndpointLabels, Gauge>,
    flaws: Family<FlawLabels, Counter>,
    writes: Family<WriteLabels, Counter>,
    changed_externally: Counter,
    answered: Mutex<BTreeMap<Endpoint, Instant>>,
}

impl AgentSyncMetrics {
    /// Adds the metrics to the node's registry.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("agent_polls", "Requests to the agent, by outcome", self.polls.clone());
        let help = "Age of the last successful answer of the agent; absent before the first";
        registry.register("agent_answer_age_seconds", help, self.age.clone());
        let help = "Flawed entries in answers of the agent, counted in every poll";
        registry.register("agent_entries_flawed", help, self.flaws.clone());
        let help = "Writes of agent sync, by outcome";
        registry.register("agent_writes", help, self.writes.clone());
        let help = "Documents of agent sync that somebody else changed or added";
        registry.register("agent_foreign_changes", help, self.changed_externally.clone());
    }

    /// Updates the ages of the last answers.
    pub fn refresh(&self, now: Instant) {
        for (endpoint, answered) in self.answered().iter() {
            let age = now.saturating_duration_since(*answered).as_secs();
            let gauge = self.age.get_or_create(&EndpointLabels { endpoint: endpoint.name() });
            gauge.set(i64::try_from(age).unwrap_or(i64::MAX));
        }
    }

    pub(super) fn poll_succeeded(&self, endpoint: Endpoint, flaws: &[Flaw]) {
        self.count_poll(endpoint, "good");
        self.answered().insert(endpoint, Instant::now());
        for flaw in flaws {
            self.flaws.get_or_create(&FlawLabels { flaw: flaw.name() }).inc();
        }
    }

    pub(super) fn poll_failed(&self, endpoint: Endpoint, error: &AgentError) {
        self.count_poll(endpoint, error.category());
    }

    fn count_poll(&self, endpoint: Endpoint, outcome: &'static str) {
        self.polls.get_or_create(&PollLabels { endpoint: endpoint.name(), outcome }).inc();
    }

    pub(super) fn written(&self, outcome: &'static str) {
        self.writes.get_or_create(&WriteLabels { outcome }).inc();
    }

    pub(super) fn changed_externally(&self, documents: usize) {
        self.changed_externally.inc_by(documents as u64);
    }

    fn answered(&self) -> MutexGuard<'_, BTreeMap<Endpoint, Instant>> {
        self.answered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

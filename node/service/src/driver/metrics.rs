//! Metrics of the driver and of the quotas that it enforces.

use super::health::{CommitState, DriverHealth};
use crate::quota::QuotaMetrics;
use peat_node_core::docs::row::{self, RowView, State};
use peat_node_core::event::Write;
use peat_node_core::ids::Key;
use peat_node_messages::Message;
use peat_node_telemetry::labels::Reason;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::mpsc::WeakSender;

/// Counters and gauges of the driver.
#[derive(Debug)]
pub struct DriverMetrics {
    health: DriverHealth,
    quotas: Arc<QuotaMetrics>,
    /// The driver's queue; none before there is a driver.
    messages: OnceLock<WeakSender<Message>>,
    commits: Histogram,
    commit_failures: Family<Reason, Counter>,
    rows_written: Counter,
    documents_expired: Counter,
    deletes_collected: Counter,
    inputs_waiting: Gauge,
    calls_waiting: Gauge,
    turn: Gauge,
    commits_failing: Gauge,
}

impl Default for DriverMetrics {
    fn default() -> Self {
        Self {
            health: DriverHealth::default(),
            quotas: Arc::default(),
            messages: OnceLock::new(),
            commits: Histogram::new(exponential_buckets(0.000_1, 2.0, 14)),
            commit_failures: Family::default(),
            rows_written: Counter::default(),
            documents_expired: Counter::default(),
            deletes_collected: Counter::default(),
            inputs_waiting: Gauge::default(),
            calls_waiting: Gauge::default(),
            turn: Gauge::default(),
            commits_failing: Gauge::default(),
        }
    }
}

impl DriverMetrics {
    /// Adds the metrics to the node's registry.
    pub fn register(&self, registry: &mut Registry) {
        for (name, help, counter) in [
            ("rows_written", "Rows written durably", &self.rows_written),
            ("documents_expired", "Documents that expired, here or first on a peer", &self.documents_expired),
            ("deletes_collected", "Tombstones that were garbage-collected", &self.deletes_collected),
        ] {
            registry.register(name, help, counter.clone());
        }
        for (name, help, gauge) in [
            ("driver_inputs_waiting", "Calls, frames and events in the driver's queue", &self.inputs_waiting),
            ("calls_waiting", "Accepted calls that wait for the disk or for peers", &self.calls_waiting),
            ("driver_turn_seconds", "Duration of the driver's current turn; 0 between turns", &self.turn),
            ("commits_failing", "1 from a failed commit until one succeeds", &self.commits_failing),
        ] {
            registry.register(name, help, gauge.clone());
        }
        registry.register("commit_failures", "Failed commits by reason", self.commit_failures.clone());
        registry.register_with_unit("commit", "Duration of commits", Unit::Seconds, self.commits.clone());
        self.quotas.register(registry);
    }

    /// Sets the gauges to their present values.
    pub fn refresh(&self) {
        if let Some(messages) = self.messages.get().and_then(WeakSender::upgrade) {
            self.inputs_waiting.set((messages.max_capacity() - messages.capacity()) as i64);
        }
        self.calls_waiting.set(self.health.pending_calls() as i64);
        self.turn.set(self.health.turn().map_or(0, |turn| turn.as_secs() as i64));
        self.commits_failing.set((self.health.last_commit() != CommitState::Durable).into());
        self.quotas.refresh(Instant::now());
    }

    /// The health of the driver.
    pub fn health(&self) -> &DriverHealth {
        &self.health
    }

    /// Sets the driver's queue, whose length is read at each scrape. This does not keep it open.
    pub fn watch_inputs(&self, messages: WeakSender<Message>) {
        // A second driver is a programming error; the first one stays.
        let _ = self.messages.set(messages);
    }

    pub(super) fn quotas(&self) -> &Arc<QuotaMetrics> {
        &self.quotas
    }

    /// Counts a durable batch, and the expired documents and collected tombstones in it.
    pub(super) fn committed(&self, writes: &BTreeMap<Key, Write>, duration: Duration) {
        self.commits.observe(duration.as_secs_f64());
        self.rows_written.inc_by(writes.len() as u64);
        // Most rows are live, and `live_and_size` sees that without parsing them.
        let deleted =
            writes.values().filter(|write| row::live_and_size(&write.row).is_some_and(|(is_live, _)| !is_live));
        for view in deleted.filter_map(|write| RowView::parse(&write.row).ok()) {
            match view.state {
                State::Deleted if view.revision.newest().is_expiry() => self.documents_expired.inc(),
                State::Collected => self.deletes_collected.inc(),
                State::Deleted | State::Live => continue,
            };
        }
    }

    /// Counts a failed commit by the category of its error.
    pub(crate) fn commit_failed(&self, category: &'static str) {
        self.commit_failures.get_or_create(&Reason { reason: category }).inc();
    }
}

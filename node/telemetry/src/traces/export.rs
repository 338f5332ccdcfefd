//! Export of spans: bounds how many wait for the collector, and counts what happens to each.

use crate::labels::Outcome;
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::SpanData;
use peat_node_messages::RadioSilence;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tracing::{info, warn};

/// Most spans that wait for the collector. Further ones are dropped.
pub(super) const QUEUE: usize = 2048;

/// Outcome: the collector accepted the span.
const TAKEN: &str = "taken";
/// Outcome: the collector did not accept it in time, or the queue was full.
const DROPPED: &str = "dropped";
/// Outcome: not created, because of the limit on spans a second.
const SKIPPED: &str = "skipped";

/// Metrics of spans.
#[derive(Debug, Default)]
pub struct SpanMetrics {
    spans: Family<Outcome, Counter>,
    queued: AtomicUsize,
}

impl SpanMetrics {
    /// Adds the metrics to the node's registry.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("spans", "Spans of traces by outcome", self.spans.clone());
    }

    /// Reserves a place in the queue. If it is full, the span counts as dropped.
    pub(super) fn enqueue(&self) -> bool {
        let more = |queued| (queued < QUEUE).then_some(queued + 1);
        let has_place = self.queued.fetch_update(Ordering::AcqRel, Ordering::Acquire, more).is_ok();
        if !has_place {
            self.count(DROPPED, 1);
        }
        has_place
    }

    pub(super) fn skipped(&self) {
        self.count(SKIPPED, 1);
    }

    fn exported(&self, spans: usize, is_accepted: bool) {
        self.queued.fetch_sub(spans, Ordering::AcqRel);
        self.count(if is_accepted { TAKEN } else { DROPPED }, spans);
    }

    fn count(&self, outcome: &'static str, spans: usize) {
        self.spans.get_or_create(&Outcome { outcome }).inc_by(spans as u64);
    }
}

/// The OTLP exporter, with metrics and a log line when the collector stops or starts accepting spans.
#[derive(Debug)]
pub(super) struct MeteredExporter {
    exporter: SpanExporter,
    metrics: Arc<SpanMetrics>,
    is_failing: AtomicBool,
    silence: RadioSilence,
}

impl MeteredExporter {
    pub(super) fn new(exporter: SpanExporter, metrics: Arc<SpanMetrics>, silence: RadioSilence) -> Self {
        Self { exporter, metrics, is_failing: AtomicBool::new(false), silence }
    }
}

impl opentelemetry_sdk::trace::SpanExporter for MeteredExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        let Some(_sending) = self.silence.may_send() else {
            self.metrics.exported(spans, false);
            return Ok(());
        };
        let result = self.exporter.export(batch).await;
        self.metrics.exported(spans, result.is_ok());
        // One line for an outage: there is an attempt every second.
        match (&result, self.is_failing.swap(result.is_err(), Ordering::AcqRel)) {
            (Err(error), false) => warn!(%error, "the collector takes no traces: they are dropped until it does"),
            (Ok(()), true) => info!("the collector takes traces again"),
            (Ok(()), false) | (Err(_), true) => {}
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text::encode;

    #[test]
    fn queue_is_bounded_and_each_span_is_counted_once() {
        let metrics = SpanMetrics::default();
        let queued = (0..QUEUE + 10).filter(|_| metrics.enqueue()).count();
        metrics.exported(500, false);
        metrics.exported(12, true);
        assert_eq!([queued, (0..QUEUE).filter(|_| metrics.enqueue()).count()], [QUEUE, 512]);
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        let dropped = format!("spans_total{{outcome=\"dropped\"}} {}\n", 10 + 500 + QUEUE - 512);
        assert!(text.contains(&dropped) && text.contains("{outcome=\"taken\"} 12\n"), "{text}");
    }
}

//! Metrics and trace spans of API calls.

use super::access::AccessMetrics;
use http::HeaderMap;
use peat_node_telemetry::traces::SpanTimer;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use std::sync::Arc;
use std::time::Instant;

/// The code of a call that was dropped before its end, because the caller went away.
const CANCELED: &str = "canceled";

/// Method names come from the compiled services, never from a caller.
#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct CallLabels {
    method: &'static str,
    code: &'static str,
}

/// Metrics of the API. Clones share their values.
#[derive(Debug, Clone)]
pub struct ApiMetrics {
    calls: Family<CallLabels, Counter>,
    seconds: Histogram,
    streams: Gauge,
    connections: Gauge,
    exposed: Gauge,
    unreadable: Counter,
    access: AccessMetrics,
}

impl Default for ApiMetrics {
    fn default() -> Self {
        Self {
            calls: Family::default(),
            // From 50 us to about 1.6 s.
            seconds: Histogram::new(exponential_buckets(0.000_05, 2.0, 16)),
            streams: Gauge::default(),
            connections: Gauge::default(),
            exposed: Gauge::default(),
            unreadable: Counter::default(),
            access: AccessMetrics::default(),
        }
    }
}

impl ApiMetrics {
    /// Adds the metrics to the node's registry.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("api_calls", "Finished calls, by method and code", self.calls.clone());
        let help = "Time from the arrival of a unary call to its response";
        registry.register_with_unit("api_call", help, Unit::Seconds, self.seconds.clone());
        registry.register("api_streams", "Open streams", self.streams.clone());
        registry.register("api_connections", "Open connections", self.connections.clone());
        let help = "1 while the API listens beyond loopback without authentication";
        registry.register("api_exposed", help, self.exposed.clone());
        let help = "Documents omitted from responses: damaged ones, and encrypted ones where fields are needed";
        registry.register("documents_unreadable", help, self.unreadable.clone());
        self.access.register(registry);
    }

    pub(super) const fn access(&self) -> &AccessMetrics {
        &self.access
    }

    pub(super) fn set_exposed(&self, is_exposed: bool) {
        self.exposed.set(is_exposed.into());
    }

    /// Counts a connection as open until the value is dropped.
    pub(super) fn connection(&self) -> OpenConnection {
        self.connections.inc();
        OpenConnection(self.connections.clone())
    }

    /// Counts a document that was omitted from a response because it cannot be read.
    pub(super) fn count_unreadable(&self) {
        self.unreadable.inc();
    }

    /// Starts to record a unary call.
    pub(super) fn unary_call(self: &Arc<Self>, method: &'static str, headers: &HeaderMap) -> CallRecorder {
        self.record(method, headers, Some(Instant::now()))
    }

    /// Starts to record a streaming call.
    pub(super) fn streaming_call(self: &Arc<Self>, method: &'static str, headers: &HeaderMap) -> CallRecorder {
        self.streams.inc();
        self.record(method, headers, None)
    }

    fn record(self: &Arc<Self>, method: &'static str, headers: &HeaderMap, start: Option<Instant>) -> CallRecorder {
        CallRecorder { metrics: Arc::clone(self), method, code: None, start, span: SpanTimer::start(Some(headers)) }
    }
}

/// An open connection.
pub(super) struct OpenConnection(Gauge);

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Records a call when it is dropped, so that calls count whose caller went away.
pub(super) struct CallRecorder {
    metrics: Arc<ApiMetrics>,
    method: &'static str,
    code: Option<&'static str>,
    /// `None` for a stream: its duration says nothing.
    start: Option<Instant>,
    span: Option<SpanTimer>,
}

impl CallRecorder {
    /// Sets the code of the call. Later codes are ignored.
    pub(super) fn finish(&mut self, code: &'static str) {
        self.code.get_or_insert(code);
    }
}

impl Drop for CallRecorder {
    fn drop(&mut self) {
        let Self { metrics, method, code, start, span } = self;
        let code = code.unwrap_or(CANCELED);
        metrics.calls.get_or_create(&CallLabels { method, code }).inc();
        if let Some(span) = span.take() {
            span.end_call(method, code);
        }
        match start {
            Some(start) => metrics.seconds.observe(start.elapsed().as_secs_f64()),
            None => {
                metrics.streams.dec();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text::encode;

    #[test]
    fn dropped_calls_count_as_canceled() {
        let metrics = Arc::new(ApiMetrics::default());
        let mut registry = Registry::with_prefix("peat_node");
        metrics.register(&mut registry);
        let headers = HeaderMap::new();
        metrics.unary_call("/s/Put", &headers).finish("ok");
        drop(metrics.unary_call("/s/Put", &headers));
        let open = metrics.streaming_call("/s/Watch", &headers);
        metrics.count_unreadable();
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for line in [
            r#"peat_node_api_calls_total{method="/s/Put",code="ok"} 1"#,
            r#"peat_node_api_calls_total{method="/s/Put",code="canceled"} 1"#,
            "peat_node_api_call_seconds_count 2",
            "peat_node_api_streams 1",
            "peat_node_documents_unreadable_total 1",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        drop(open);
        assert_eq!(metrics.streams.get(), 0);
    }
}

//! Traces by OTLP over gRPC: a span for each API call and each turn of the driver with frames of peers.
//!
//! Off unless a collector is configured. The cost is bounded: the node creates a limited number of spans a second, and
//! drops those that the collector does not accept in time. Spans have names, codes, counts and times, never content of
//! callers. There is no TLS, since a collector runs beside the node or in its cluster. See
//! <https://opentelemetry.io/docs/specs/otlp/>.

mod export;

pub use export::SpanMetrics;

use connectrpc::ErrorCode;
use export::{MeteredExporter, QUEUE};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use opentelemetry::propagation::{Extractor, TextMapPropagator as _};
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanKind, Status, TraceContextExt as _, Tracer as _, TracerProvider as _,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, Sampler, SdkTracer, SdkTracerProvider};
use peat_node_core::ids::PeerId;
use peat_node_messages::RadioSilence;
use std::borrow::Cow;
use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};
use tonic::transport::Endpoint;

/// Most spans created in one second.
const MAX_PER_SECOND: u64 = 200;

/// Spans in one message: well below what collectors accept at once.
const BATCH: usize = 512;

/// Longest time a span waits for others of its batch.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// Timeout of a connection to the collector, and of a batch.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout of the last batches when the node shuts down.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// gRPC codes that are the server's fault.
const SERVER_ERRORS: [&str; 6] =
    ["unknown", "deadline_exceeded", "unimplemented", "internal", "unavailable", "data_loss"];

/// The address of the collector, or an `OTEL_*` variable, is invalid.
#[derive(Debug, thiserror::Error)]
#[error("send traces to {endpoint}")]
pub struct TraceError {
    endpoint: String,
    source: Box<dyn Error + Send + Sync>,
}

/// One for the process. Empty while traces are off.
static TRACES: OnceLock<Traces> = OnceLock::new();

struct Traces {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    metrics: Arc<SpanMetrics>,
    started: Instant,
    rate: RateLimit,
}

/// Starts sending spans of `node` to the collector at `endpoint`. Needs a Tokio runtime for the connection. Spans are
/// dropped during the `silence`.
///
/// # Errors
/// [`TraceError`]. A collector that cannot be reached is not an error.
pub fn start(
    endpoint: &str,
    node: &PeerId,
    metrics: &Arc<SpanMetrics>,
    silence: RadioSilence,
) -> Result<(), TraceError> {
    let exporter = exporter(endpoint).map_err(|source| TraceError { endpoint: endpoint.to_owned(), source })?;
    let batches = BatchConfigBuilder::default()
        .with_max_queue_size(QUEUE)
        .with_max_export_batch_size(BATCH)
        .with_scheduled_delay(BATCH_DELAY)
        .build();
    let resource = Resource::builder_empty().with_service_name("peat-node").with_attributes([
        KeyValue::new("service.instance.id", node.to_string()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
    ]);
    let exporter = MeteredExporter::new(exporter, Arc::clone(metrics), silence);
    let provider = SdkTracerProvider::builder()
        .with_resource(resource.build())
        // Sampling is decided before a span is built.
        .with_sampler(Sampler::AlwaysOn)
        .with_span_processor(BatchSpanProcessor::builder(exporter).with_batch_config(batches).build())
        .build();
    // A second node in the same process uses the collector of the first.
    let _ = TRACES.set(Traces {
        tracer: provider.tracer("peat-node"),
        provider,
        metrics: Arc::clone(metrics),
        started: Instant::now(),
        rate: RateLimit::default(),
    });
    Ok(())
}

fn exporter(endpoint: &str) -> Result<SpanExporter, Box<dyn Error + Send + Sync>> {
    // The exporter's own channel has no connect timeout.
    let endpoint = Endpoint::from_shared(endpoint.to_owned())?;
    let channel = endpoint.connect_timeout(EXPORT_TIMEOUT).timeout(EXPORT_TIMEOUT).connect_lazy();
    Ok(SpanExporter::builder().with_tonic().with_channel(channel).with_timeout(EXPORT_TIMEOUT).build()?)
}

/// Sends the waiting spans, for at most [`FLUSH_TIMEOUT`].
pub async fn flush() {
    if let Some(traces) = TRACES.get() {
        // Spans that the collector does not accept are lost, as at any other time.
        let _ = tokio::task::spawn_blocking(|| traces.provider.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
    }
}

/// A span that has started. It is built only when it ends, so one that is dropped costs nothing.
#[derive(Debug)]
pub struct SpanTimer {
    started: SystemTime,
    timer: Instant,
    parent: Context,
    /// Whether the caller speaks gRPC or gRPC-Web, not Connect.
    is_grpc: bool,
}

impl SpanTimer {
    /// Starts a span. None if traces are off, or if the caller's own trace, named in the `headers` of its request, is
    /// not sampled.
    pub fn start(headers: Option<&HeaderMap>) -> Option<Self> {
        TRACES.get()?;
        let parent = headers.map(|headers| TraceContextPropagator::new().extract(&Headers(headers)));
        let parent = parent.unwrap_or_default();
        let is_sampled = {
            let span = parent.span();
            !span.span_context().is_valid() || span.span_context().is_sampled()
        };
        let content_type = headers.and_then(|headers| headers.get(CONTENT_TYPE)).map(HeaderValue::as_bytes);
        let is_grpc = content_type.is_some_and(|value| value.starts_with(b"application/grpc"));
        is_sampled.then(|| Self { started: SystemTime::now(), timer: Instant::now(), parent, is_grpc })
    }

    /// Ends the span of an API call of `procedure` (`/package.Service/Method`), which returned `code`.
    pub fn end_call(self, procedure: &'static str, code: &'static str) {
        let attributes = call_attributes(self.is_grpc, procedure, code);
        // The conventions leave the status unset if a gRPC caller is at fault, but not if a Connect caller is.
        let is_error = if self.is_grpc { SERVER_ERRORS.contains(&code) } else { code != "ok" };
        let status = if is_error { Status::Error { description: Cow::Borrowed(code) } } else { Status::Unset };
        self.end(procedure, SpanKind::Server, attributes, status);
    }

    /// Ends the span of a driver turn that handled `frames` of peers, wrote `written` documents and sent `sent` frames.
    pub fn end_turn(self, frames: usize, written: usize, sent: usize) {
        let count = |name, count| KeyValue::new(name, i64::try_from(count).unwrap_or(i64::MAX));
        let attributes = vec![count("peat.frames", frames), count("peat.written", written), count("peat.sent", sent)];
        self.end("sync", SpanKind::Internal, attributes, Status::Unset);
    }

    fn end(self, name: &'static str, kind: SpanKind, attributes: Vec<KeyValue>, status: Status) {
        let Some(Traces { tracer, metrics, started, rate, .. }) = TRACES.get() else { return };
        if !rate.allows(started.elapsed().as_secs()) {
            return metrics.skipped();
        }
        if !metrics.enqueue() {
            return;
        }
        let builder = SpanBuilder::from_name(name).with_kind(kind).with_start_time(self.started);
        let mut span = tracer.build_with_context(builder.with_attributes(attributes), &self.parent);
        span.set_status(status);
        // Not the wall clock, which may have been set since.
        span.end_with_timestamp(self.started + self.timer.elapsed());
    }
}

/// Attributes of a call by the semantic conventions for RPC, v1.38, which differ for gRPC and Connect:
/// <https://github.com/open-telemetry/semantic-conventions/tree/v1.38.0/docs/rpc>. `rpc.response.status_code` is the
/// name that v1.39 gave to the codes of both. `rpc.status` is our own.
fn call_attributes(is_grpc: bool, procedure: &'static str, code: &'static str) -> Vec<KeyValue> {
    let (service, method) = procedure.trim_start_matches('/').split_once('/').unwrap_or(("", procedure));
    let error: Option<ErrorCode> = code.parse().ok();
    // Connect spells it with one l.
    let name = if error == Some(ErrorCode::Canceled) { "cancelled" } else { code };
    let name = if is_grpc || error.is_none() { name.to_ascii_uppercase() } else { name.to_owned() };
    let specific = if is_grpc {
        let number = error.map_or(0, |error| error.grpc_code());
        Some(KeyValue::new("rpc.grpc.status_code", i64::from(number)))
    } else {
        error.map(|_| KeyValue::new("rpc.connect_rpc.error_code", name.clone()))
    };
    let common = [
        KeyValue::new("rpc.system", if is_grpc { "grpc" } else { "connect_rpc" }),
        KeyValue::new("rpc.service", service),
        KeyValue::new("rpc.method", method),
        KeyValue::new("rpc.response.status_code", name),
        KeyValue::new("rpc.status", code),
    ];
    common.into_iter().chain(specific).collect()
}

/// Allows [`MAX_PER_SECOND`] spans in each second. The low 16 bits count the spans, the others are the second.
#[derive(Default)]
struct RateLimit(AtomicU64);

impl RateLimit {
    fn allows(&self, second: u64) -> bool {
        self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, |was| count_one_more(was, second)).is_ok()
    }
}

/// The next state of a [`RateLimit`], or None if this `second` is used up. The low 16 bits count, and the others have
/// the second, so that one atomic update changes both.
fn count_one_more(was: u64, second: u64) -> Option<u64> {
    const COUNT: u64 = (1 << 16) - 1;
    match (was >> 16 == second, was & COUNT) {
        (true, MAX_PER_SECOND..) => None,
        (true, _) => Some(was + 1),
        (false, _) => Some(second << 16 | 1),
    }
}

/// Gives the propagator `traceparent` only: `tracestate` may have any length, and the node does not need it.
struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        if key != "traceparent" {
            return None;
        }
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        vec!["traceparent"]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_have_the_attributes_of_their_protocol() {
        let attributes = |is_grpc, code| {
            let attributes = call_attributes(is_grpc, "/peat.node.v1.Node/List", code);
            let texts = attributes.iter().map(|attribute| format!("{}={}", attribute.key, attribute.value));
            texts.filter(|text| !text.starts_with("rpc.status=")).collect::<Vec<_>>().join(" ")
        };
        let of = |system| format!("rpc.system={system} rpc.service=peat.node.v1.Node rpc.method=List");
        for (is_grpc, code, expected) in [
            (true, "ok", "rpc.response.status_code=OK rpc.grpc.status_code=0"),
            (true, "not_found", "rpc.response.status_code=NOT_FOUND rpc.grpc.status_code=5"),
            (true, "canceled", "rpc.response.status_code=CANCELLED rpc.grpc.status_code=1"),
            (false, "ok", "rpc.response.status_code=OK"),
            (false, "canceled", "rpc.response.status_code=cancelled rpc.connect_rpc.error_code=cancelled"),
        ] {
            let system = if is_grpc { "grpc" } else { "connect_rpc" };
            assert_eq!(attributes(is_grpc, code), format!("{} {expected}", of(system)));
        }
    }

    #[test]
    fn rate_limit_starts_anew_each_second() {
        let rate = RateLimit::default();
        let allowed = |second| (0..1000).filter(|_| rate.allows(second)).count() as u64;
        assert_eq!(
            [allowed(0), allowed(0), allowed(1), allowed(7)],
            [MAX_PER_SECOND, 0, MAX_PER_SECOND, MAX_PER_SECOND]
        );
    }
}

//! Prometheus remote write 1.0 and OTLP/HTTP. The bodies of requests cross as they are.

mod body;
pub(crate) mod forwarder;
pub(crate) mod listener;

use crate::config::telemetry::Protocol;

/// The headers that cross. Credentials and tenants never do: those come from the hub's settings.
const HEADERS: [&str; 3] = ["content-type", "content-encoding", "x-prometheus-remote-write-version"];

const fn paths(protocol: Protocol) -> &'static [&'static str] {
    match protocol {
        Protocol::RemoteWrite => &["/api/v1/write"],
        Protocol::Otlp => &["/v1/metrics", "/v1/logs", "/v1/traces"],
    }
}

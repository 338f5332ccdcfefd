//! Metrics of authentication and of the files that it uses. Every label value comes from an enum.

use super::caller::Refusal;
use peat_node_telemetry::labels::Reason;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::time::Duration;

/// The kinds of access files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileKind {
    /// Certificate and key of the API.
    Certificate,
    /// Authorities of client certificates.
    ClientCa,
    /// Bearer tokens.
    Tokens,
}

impl FileKind {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::ClientCa => "client_ca",
            Self::Tokens => "tokens",
        }
    }
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct StaleLabels {
    files: &'static str,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ReloadLabels {
    files: &'static str,
    outcome: &'static str,
}

/// Metrics of API access. Clones share their values.
#[derive(Debug, Clone, Default)]
pub(crate) struct AccessMetrics {
    refusals: Family<Reason, Counter>,
    reloads: Family<ReloadLabels, Counter>,
    stale: Family<StaleLabels, Gauge>,
    certificate_expiry: Gauge,
}

impl AccessMetrics {
    /// Adds the metrics to a registry.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Calls and connections that were refused, by reason";
        registry.register("api_refusals", help, self.refusals.clone());
        let help = "Changes of access files, by whether the new content could be used";
        registry.register("api_access_reloads", help, self.reloads.clone());
        let help = "1 while access files have content that cannot be used, so that the old content stays in use";
        registry.register("api_access_stale", help, self.stale.clone());
        let help = "Expiry of the certificate of the API in seconds since the Unix epoch, 0 without a certificate";
        registry.register("api_certificate_not_after_seconds", help, self.certificate_expiry.clone());
    }

    pub(super) fn count_refusal(&self, reason: Refusal) {
        self.refusals.get_or_create(&Reason { reason: reason.name() }).inc();
    }

    pub(super) fn count_reload(&self, kind: FileKind, is_used: bool) {
        let outcome = if is_used { "used" } else { "refused" };
        self.reloads.get_or_create(&ReloadLabels { files: kind.name(), outcome }).inc();
    }

    pub(super) fn set_stale(&self, kind: FileKind, is_stale: bool) {
        self.stale.get_or_create(&StaleLabels { files: kind.name() }).set(is_stale.into());
    }

    /// `not_after`: since the Unix epoch.
    pub(super) fn set_certificate_expiry(&self, not_after: Duration) {
        self.certificate_expiry.set(i64::try_from(not_after.as_secs()).unwrap_or(i64::MAX));
    }
}

//! Quotas: how much an application may store, and how fast it may write.
//!
//! A node refuses puts with a reason long before its disk is full. A quota never refuses deletes, reads, collection
//! policies or documents of peers: nodes that took different documents would not converge.
//!
//! The limit on documents is exact. Bytes are counted when they are stored, so one commit may exceed their limit. The
//! store counts as it writes, so nothing is scanned for this.

use crate::budget::{DiskUse, Level};
use peat_cli::output::size;
use peat_node_core::event::Edit;
use peat_node_core::ids::{Key, is_reserved, releases_space};
use peat_store::Usage;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tracing::warn;

/// The node warns from this share of a limit on.
const WARN_PERCENT: u64 = 80;

/// It warns again only after usage was below this share.
const REARM_PERCENT: u64 = 60;

const SECOND: Duration = Duration::from_secs(1);

/// The configured quotas. None: no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QuotaLimits {
    /// Bytes of live documents and their histories.
    pub bytes: Option<u64>,
    /// Live documents.
    pub documents: Option<u64>,
    /// Puts a second, and the size of a burst after an idle second.
    pub put_rate: Option<u64>,
}

/// A put that exceeds a quota.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuotaExceeded {
    /// See [`QuotaLimits::bytes`].
    #[error("--quota-bytes: {used} of {limit} bytes are used: delete documents, or raise the quota")]
    Bytes { used: u64, limit: u64 },
    /// See [`QuotaLimits::documents`].
    #[error("--quota-documents: {used} of {limit} documents are stored: delete some, or raise the quota")]
    Documents { used: u64, limit: u64 },
    /// See [`QuotaLimits::put_rate`].
    #[error("--quota-put-rate: more than {limit} puts a second: try again in a second, or raise the quota")]
    PutRate { limit: u64 },
    /// See [`crate::budget`].
    #[error(
        "the disk is full: {} of its budget of {} are used. Delete documents or files, which frees space within a \
         minute, or enlarge the volume (spec.sidecar.storage.sizeLimit, spec.persistence.size, or --disk-limit-bytes). \
         Files that were put here give way once a neighbour with `--files all` is connected. If another program has \
         filled the file system, deletes fail too until you free some of its space",
        size(*used),
        size(*limit)
    )]
    Disk { used: u64, limit: u64 },
}

impl QuotaExceeded {
    const fn quota(self) -> Quota {
        match self {
            Self::Bytes { .. } => Quota::Bytes,
            Self::Documents { .. } => Quota::Documents,
            Self::PutRate { .. } => Quota::PutRate,
            Self::Disk { .. } => Quota::Disk,
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Quota {
    Bytes,
    Documents,
    PutRate,
    Disk,
}

impl Quota {
    const CONFIGURED: [Self; 3] = [Self::Bytes, Self::Documents, Self::PutRate];

    /// The name in flags and labels.
    const fn name(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::Documents => "documents",
            Self::PutRate => "put-rate",
            Self::Disk => "disk",
        }
    }
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Label {
    quota: &'static str,
}

/// Metrics of quotas.
#[derive(Debug, Default)]
pub struct QuotaMetrics {
    used: Family<Label, Gauge>,
    limit: Family<Label, Gauge>,
    near: Family<Label, Gauge>,
    refused: Family<Label, Counter>,
    /// Here and not in [`Quotas`], since a scrape may come while no driver turn updates the rate.
    puts: Mutex<Option<TokenBucket>>,
}

impl QuotaMetrics {
    /// Updates the gauges of the put rate. Returns the puts of the last second and their limit, if there is one.
    pub(crate) fn refresh(&self, now: Instant) -> Option<(u64, u64)> {
        let (used, limit) = self.puts().as_mut().map(|puts| {
            puts.refill(now);
            (puts.rate(), puts.size as u64)
        })?;
        self.set_used(Quota::PutRate, used, limit);
        Some((used, limit))
    }

    fn set_used(&self, quota: Quota, used: u64, limit: u64) {
        set(&self.used, quota, used);
        set(&self.near, quota, is_over(WARN_PERCENT, used, limit).into());
    }

    fn puts(&self) -> MutexGuard<'_, Option<TokenBucket>> {
        self.puts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the metrics to the node's registry.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Stored bytes and documents, and puts in the last second if their rate is limited";
        registry.register("quota_used", help, self.used.clone());
        registry.register("quota_limit", "Configured limit of each quota", self.limit.clone());
        registry.register("quota_near", "1 while at least 80 % of a quota is used", self.near.clone());
        registry.register(
            "quota_refused",
            "Puts refused because they exceed a quota or the disk budget",
            self.refused.clone(),
        );
    }
}

/// A token bucket for puts. It also counts the puts of the last second: at a steady rate the bucket stays nearly full,
/// however close that rate is to the limit.
#[derive(Debug)]
struct TokenBucket {
    size: f64,
    tokens: f64,
    refilled: Instant,
    /// Start of the current second.
    second: Instant,
    /// Puts in the current second.
    current: u64,
    /// Puts in the second before.
    previous: u64,
}

impl TokenBucket {
    const fn new(rate: u64, now: Instant) -> Self {
        Self { size: rate as f64, tokens: rate as f64, refilled: now, second: now, current: 0, previous: 0 }
    }

    fn refill(&mut self, now: Instant) {
        let since = now.saturating_duration_since(self.second);
        if since >= SECOND {
            self.previous = if since < 2 * SECOND { self.current } else { 0 };
            self.current = 0;
            self.second = now - Duration::from_nanos(since.subsec_nanos().into());
        }
        let gained = now.saturating_duration_since(self.refilled).as_secs_f64() * self.size;
        self.tokens = self.size.min(self.tokens + gained);
        self.refilled = now;
    }

    fn take(&mut self) -> bool {
        let has_token = self.tokens >= 1.0;
        self.tokens -= f64::from(u8::from(has_token));
        self.current += u64::from(has_token);
        has_token
    }

    /// Puts of the last second, as if those of the previous one were spread evenly.
    fn rate(&self) -> u64 {
        let left = SECOND.saturating_sub(self.refilled.saturating_duration_since(self.second));
        self.current + (self.previous as f64 * left.as_secs_f64()).round() as u64
    }
}

/// Enforces the quotas on local writes.
#[derive(Debug)]
pub(crate) struct Quotas {
    limits: QuotaLimits,
    usage: Usage,
    /// The use of the disk budget.
    pub(crate) disk: DiskUse,
    /// Documents created since the last update. Recorded only near the limit.
    created: BTreeSet<Key>,
    /// Writes since the last update that were admitted far from the limit. Each may have created a document.
    unchecked: u64,
    /// Most writes between two updates, unless they are atomic ones with several edits.
    batch: u64,
    warned: [bool; 3],
    metrics: Arc<QuotaMetrics>,
}

impl Quotas {
    /// `batch`: the most writes between two calls of [`Quotas::update`].
    pub(crate) fn new(limits: QuotaLimits, batch: usize, now: Instant, metrics: Arc<QuotaMetrics>) -> Self {
        *metrics.puts() = limits.put_rate.map(|rate| TokenBucket::new(rate, now));
        for (quota, limit) in Quota::CONFIGURED.into_iter().zip([limits.bytes, limits.documents, limits.put_rate]) {
            if let Some(limit) = limit {
                set(&metrics.limit, quota, limit);
            }
        }
        let usage = Usage::default();
        let created = BTreeSet::new();
        Self {
            limits,
            usage,
            disk: DiskUse::default(),
            created,
            unchecked: 0,
            batch: batch as u64,
            warned: [false; 3],
            metrics,
        }
    }

    /// Takes over the present usage of the store. The driver calls this in each turn.
    pub(crate) fn update(&mut self, usage: Usage, now: Instant) {
        self.created.clear();
        self.unchecked = 0;
        self.usage = usage;
        for (quota, used, limit) in
            [(Quota::Bytes, usage.bytes, self.limits.bytes), (Quota::Documents, usage.documents, self.limits.documents)]
        {
            match limit {
                Some(limit) => {
                    self.metrics.set_used(quota, used, limit);
                    self.warn_if_near(quota, used, limit);
                }
                None => set(&self.metrics.used, quota, used),
            }
        }
        if let Some((used, limit)) = self.metrics.refresh(now) {
            self.warn_if_near(Quota::PutRate, used, limit);
        }
    }

    fn warn_if_near(&mut self, quota: Quota, used: u64, limit: u64) {
        let warned = &mut self.warned[quota as usize];
        let is_near = is_over(WARN_PERCENT, used, limit);
        if is_near && !*warned {
            warn!(quota = quota.name(), used, limit, "a quota is nearly used up: at the limit the node refuses puts");
        }
        *warned = is_near || *warned && is_over(REARM_PERCENT, used, limit);
    }

    /// Whether an application may make this edit. `exists` reads whether the document is live.
    pub(crate) fn admit(&mut self, key: &Key, edit: &Edit, exists: impl FnOnce() -> bool) -> Result<(), QuotaExceeded> {
        if matches!(edit, Edit::Delete) || is_reserved(key.collection()) {
            return Ok(());
        }
        let admitted = self.check(key, exists);
        if let Err(exceeded) = admitted {
            self.metrics.refused.get_or_create(&Label { quota: exceeded.quota().name() }).inc();
        }
        admitted
    }

    fn check(&mut self, key: &Key, exists: impl FnOnce() -> bool) -> Result<(), QuotaExceeded> {
        let Usage { documents, bytes, .. } = self.usage;
        // It lets others be deleted, so it may use the reserve for the documents of peers.
        let refused_from = if releases_space(key) { Level::Exhausted } else { Level::Full };
        if self.disk.level >= refused_from {
            return Err(QuotaExceeded::Disk { used: self.disk.used, limit: self.disk.budget });
        }
        if let Some(limit) = self.limits.bytes.filter(|limit| bytes >= *limit) {
            return Err(QuotaExceeded::Bytes { used: bytes, limit });
        }
        // Far from the limit one batch cannot reach it, so no row has to be read.
        let documents = documents + self.unchecked;
        let near_limit = self.limits.documents.filter(|limit| documents.saturating_add(self.batch) >= *limit);
        self.unchecked += u64::from(near_limit.is_none());
        if let Some(limit) = near_limit
            && !self.created.contains(key)
            && !exists()
        {
            let used = documents + self.created.len() as u64;
            if used >= limit {
                return Err(QuotaExceeded::Documents { used, limit });
            }
            self.created.insert(key.clone());
        }
        let Some(limit) = self.limits.put_rate else { return Ok(()) };
        let taken = self.metrics.puts().as_mut().map(|puts| (puts.take(), puts.rate()));
        let Some((is_admitted, used)) = taken else { return Ok(()) };
        // Also here, since a burst may reach the limit within one turn.
        self.warn_if_near(Quota::PutRate, used, limit);
        if is_admitted { Ok(()) } else { Err(QuotaExceeded::PutRate { limit }) }
    }
}

const fn is_over(percent: u64, used: u64, limit: u64) -> bool {
    used as u128 * 100 >= limit as u128 * percent as u128
}

fn set(family: &Family<Label, Gauge>, quota: Quota, value: u64) {
    family.get_or_create(&Label { quota: quota.name() }).set(i64::try_from(value).unwrap_or(i64::MAX));
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_node_core::docs::Document;
    use peat_node_core::ids::Collection;

    fn key(id: &str) -> Key {
        Key::new(&Collection::parse("agents").unwrap(), id).unwrap()
    }

    fn put() -> Edit {
        Edit::Put(Document::parse("{}").unwrap())
    }

    fn quotas(limits: QuotaLimits, now: Instant) -> Quotas {
        Quotas::new(limits, 512, now, Arc::default())
    }

    #[test]
    fn without_limits_no_put_is_refused() {
        let now = Instant::now();
        let mut quotas = quotas(QuotaLimits::default(), now);
        quotas.update(Usage { documents: u64::MAX, bytes: u64::MAX, deleted_bytes: 0 }, now);
        assert_eq!(quotas.admit(&key("a"), &put(), || unreachable!()), Ok(()));
    }

    #[test]
    fn document_quota_counts_each_new_document_once() {
        let now = Instant::now();
        let mut quotas = quotas(QuotaLimits { documents: Some(1_000), ..QuotaLimits::default() }, now);
        quotas.update(Usage { documents: 10, bytes: 0, deleted_bytes: 0 }, now);
        assert_eq!(quotas.admit(&key("a"), &put(), || unreachable!()), Ok(()), "far from the limit no row is read");
        quotas.update(Usage { documents: 999, bytes: 0, deleted_bytes: 0 }, now);
        assert_eq!(quotas.admit(&key("stored"), &put(), || true), Ok(()));
        assert_eq!(quotas.admit(&key("a"), &put(), || false), Ok(()));
        assert_eq!(quotas.admit(&key("a"), &put(), || false), Ok(()));
        let refused = Err(QuotaExceeded::Documents { used: 1_000, limit: 1_000 });
        assert_eq!(quotas.admit(&key("b"), &put(), || false), refused);
        assert_eq!(quotas.admit(&key("stored"), &put(), || true), Ok(()));
        assert_eq!(quotas.admit(&key("b"), &Edit::Delete, || false), Ok(()));
    }

    #[test]
    fn put_rate_allows_a_burst_of_one_second() {
        let now = Instant::now();
        let mut quotas = quotas(QuotaLimits { put_rate: Some(10), ..QuotaLimits::default() }, now);
        let mut admitted = |at: Duration| {
            quotas.update(Usage::default(), now + at);
            (0..100).filter(|_| quotas.admit(&key("a"), &put(), || false).is_ok()).count()
        };
        assert_eq!(admitted(Duration::ZERO), 10);
        assert_eq!(admitted(Duration::from_millis(500)), 5);
        assert_eq!(admitted(Duration::from_secs(60)), 10);
    }

    #[test]
    fn warns_before_the_put_rate_is_exceeded() {
        let now = Instant::now();
        let mut quotas = quotas(QuotaLimits { put_rate: Some(100), ..QuotaLimits::default() }, now);
        let mut put_every = |every: Duration, from: Duration, count: u32| {
            for nth in 0..count {
                quotas.update(Usage::default(), now + from + every * nth);
                quotas.admit(&key("a"), &put(), || false).unwrap();
            }
            quotas.warned[Quota::PutRate as usize]
        };
        assert!(!put_every(Duration::from_millis(20), Duration::ZERO, 100), "half of the limit");
        assert!(put_every(Duration::from_millis(11), Duration::from_secs(2), 200), "nine tenths of the limit");
        assert!(!put_every(Duration::from_millis(20), Duration::from_secs(10), 100));
        assert!(put_every(Duration::ZERO, Duration::from_secs(20), 100));
    }

    #[test]
    fn warns_once_until_usage_falls_below_60_percent() {
        let now = Instant::now();
        let mut quotas = quotas(QuotaLimits { bytes: Some(100), ..QuotaLimits::default() }, now);
        let warned = |bytes| {
            quotas.update(Usage { documents: 0, bytes, deleted_bytes: 0 }, now);
            quotas.warned[Quota::Bytes as usize]
        };
        assert_eq!([79, 80, 79, 60, 59, 79, 80].map(warned), [false, true, true, true, false, false, true]);
    }
}

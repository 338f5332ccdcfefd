//! Finds documents that have expired, and tombstones that are due for garbage collection.
//!
//! The ledger has no list of documents by age, which each write would have to change. So this task reads the index from
//! time to time, and names the keys that may be due to the engine, which checks them again and decides. The index has no
//! collected tombstones, so what has expired earlier costs nothing.

use crate::changes;
use crate::driver::StoreLedger;
use futures::future::ready;
use futures::stream::{StreamExt as _, TryStreamExt as _};
use peat_node_core::Input;
use peat_node_core::ages::{Age, Search};
use peat_node_core::docs::row::{RowView, State};
use peat_node_core::ids::POLICY_COLLECTION;
use peat_node_core::ids::{Collection, Key};
use peat_node_core::policy::{DEFAULT_POLICIES, Policy};
use peat_node_messages::{Message, fresh_view};
use peat_store::{Position, Store, StoreError};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// A collection is read ten times in the lifetime of its documents, so they expire at most a tenth of it late.
const SCANS_PER_LIFETIME: u32 = 10;

const MIN_SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// Longest time between two looks at the collections' policies.
const MAX_POLICY_AGE: Duration = Duration::from_secs(10);

/// Scanning the index for tombstones takes at most one fiftieth of the time.
const TOMBSTONE_SCAN_SHARE: u32 = 50;

/// Most tombstones that are collected early at a time.
const EARLY_BATCH: usize = 1000;

/// Garbage collection of tombstones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GcConfig {
    /// How long tombstones are kept, unless the collection has a policy.
    pub tombstone_ttl: Duration,
    /// Least time between two searches for older tombstones.
    pub interval: Duration,
    /// Most tombstones that are collected at a time.
    pub batch: usize,
}

/// Scans until `stop` is cancelled or the driver has ended.
pub async fn run(store: Arc<dyn Store>, messages: mpsc::Sender<Message>, config: GcConfig, stop: CancellationToken) {
    let scanned = BTreeMap::new();
    let next_tombstone_scan = Instant::now();
    let mut scanner = Scanner { store, messages, config, scanned, next_tombstone_scan };
    let work = async {
        loop {
            // This also has an idle engine read the clock, so that it notices a jump.
            let Some(view) = fresh_view(&scanner.messages).await else { return };
            let pause = match scanner.scan(view.clock.time(), view.stats.tombstones > 0).await {
                Ok(pause) => pause,
                Err(ScanError::DriverEnded) => return,
                Err(ScanError::Store(error)) => {
                    log(&error);
                    MAX_POLICY_AGE
                }
            };
            tokio::time::sleep(pause).await;
        }
    };
    stop.run_until_cancelled(work).await;
}

/// Has the engine collect all tombstones that have a history, whatever their age.
pub(crate) async fn collect_early(store: &Arc<dyn Store>, messages: &mpsc::Sender<Message>) {
    let keys = changes::rows(Arc::clone(store), Position::first()).try_filter_map(|(key, row)| {
        // Corrupt rows are skipped: the next read of them reports them.
        let has_history =
            RowView::parse(&row.bytes).is_ok_and(|view| view.state == State::Deleted && view.layout.records > 0);
        ready(Ok(has_history.then_some(key)))
    });
    let mut batches = pin!(keys.ready_chunks(EARLY_BATCH));
    while let Some(keys) = batches.next().await {
        let Ok(keys) = keys.into_iter().collect::<Result<Vec<Key>, StoreError>>().inspect_err(|error| log(error))
        else {
            return;
        };
        if send(messages, Input::CollectEarly { keys }).await.is_err() {
            return;
        }
    }
}

/// Waits for the driver. Reading is faster than writing, and all waiting keys would become one batch in memory.
async fn send(messages: &mpsc::Sender<Message>, input: Input) -> Result<(), ScanError> {
    messages.send(Message::Event(input)).await.map_err(|_| ScanError::DriverEnded)?;
    fresh_view(messages).await.map(drop).ok_or(ScanError::DriverEnded)
}

fn log(cause: &(dyn std::error::Error + 'static)) {
    warn!(cause, "the scan for expired documents could not read the store; it is repeated later");
}

enum ScanError {
    Store(StoreError),
    DriverEnded,
}

impl From<StoreError> for ScanError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

struct Scanner {
    store: Arc<dyn Store>,
    messages: mpsc::Sender<Message>,
    config: GcConfig,
    /// The last scan of each collection.
    scanned: BTreeMap<Collection, LastScan>,
    next_tombstone_scan: Instant,
}

struct LastScan {
    at: Instant,
    /// The lifetime of documents that the scan applied.
    lifetime: Duration,
}

impl LastScan {
    /// Whether the next scan can wait. It cannot if the lifetime has changed, because other documents may be due now.
    fn is_current(&self, lifetime: Duration, interval: Duration) -> bool {
        self.lifetime == lifetime && self.at.elapsed() < interval
    }
}

/// Whether a live document has outlived the lifetime that the policy of its collection gives it.
fn has_expired(age: &Age<'_>, policy: &Policy, now: Duration) -> bool {
    !age.is_tombstone && policy.lifetime_from(age.written).is_some_and(|lifetime| age.written + lifetime <= now)
}

/// Whether a tombstone is old enough for garbage collection. `default_ttl` applies if its policy sets no time.
fn is_collectable(age: &Age<'_>, policies: &BTreeMap<String, Policy>, default_ttl: Duration, now: Duration) -> bool {
    if !age.is_tombstone {
        return false;
    }
    let policy = policies.get(age.collection()).copied().unwrap_or_default();
    policy.tombstone_deadline(age.written, default_ttl) <= now
}

impl Scanner {
    /// Scans every collection that is due. `now`: the time of the node. Returns the time until the next call.
    async fn scan(&mut self, now: Duration, has_tombstones: bool) -> Result<Duration, ScanError> {
        let policies = policies(&self.store).await?;
        let mut pause = MAX_POLICY_AGE.min(self.config.interval);
        for (collection, policy, lifetime) in lifetimes(&policies) {
            let interval = (lifetime / SCANS_PER_LIFETIME).max(MIN_SCAN_INTERVAL);
            pause = pause.min(interval);
            if !self.scanned.get(&collection).is_some_and(|last| last.is_current(lifetime, interval)) {
                self.send_due(Some(collection.clone()), move |age| has_expired(age, &policy, now)).await?;
                self.scanned.insert(collection, LastScan { at: Instant::now(), lifetime });
            }
        }
        let started = Instant::now();
        if started >= self.next_tombstone_scan {
            let default = self.config.tombstone_ttl;
            if has_tombstones {
                self.send_due(None, move |age| is_collectable(age, &policies, default, now)).await?;
            }
            let interval = self.config.interval.max(started.elapsed() * TOMBSTONE_SCAN_SHARE);
            self.next_tombstone_scan = Instant::now() + interval;
        }
        Ok(pause)
    }

    /// Sends the engine the keys of a collection, or of all, whose rows are due.
    async fn send_due(
        &self,
        collection: Option<Collection>,
        is_due: impl Fn(&Age<'_>) -> bool + Send + Sync + 'static,
    ) -> Result<(), ScanError> {
        let is_due = Arc::new(is_due);
        let mut rest = Some(Search::new(collection.as_ref()));
        while let Some(search) = rest.take() {
            let ledger = StoreLedger(Arc::clone(&self.store));
            let is_due = Arc::clone(&is_due);
            let most = self.config.batch;
            let keys = match spawn_blocking(move || search.next_page(&ledger, &*is_due, most)).await {
                Ok(Ok((keys, next))) => {
                    rest = next;
                    keys
                }
                // An unreadable collection must not delay the others.
                Ok(Err(error)) => {
                    log(&error);
                    break;
                }
                Err(_) => return Err(ScanError::DriverEnded),
            };
            if !keys.is_empty() {
                send(&self.messages, Input::Expire { keys }).await?;
            }
        }
        Ok(())
    }
}

/// The policy of each collection that has one, configured or built in.
async fn policies(store: &Arc<dyn Store>) -> Result<BTreeMap<String, Policy>, StoreError> {
    let mut policies: BTreeMap<String, Policy> =
        DEFAULT_POLICIES.map(|(name, policy)| (name.to_owned(), policy)).into();
    let Ok(reserved) = Collection::parse(POLICY_COLLECTION) else { return Ok(policies) };
    let mut rows = pin!(changes::rows(Arc::clone(store), Position::in_collection(&reserved)));
    while let Some(row) = rows.next().await {
        let (key, row) = row?;
        let document = RowView::parse(&row.bytes).and_then(|view| view.document()).unwrap_or_default();
        if let Some(policy) = document.as_ref().and_then(Policy::from_document) {
            policies.insert(key.doc_id().to_owned(), policy);
        }
    }
    Ok(policies)
}

/// The collections whose documents expire, with their lifetime.
fn lifetimes(policies: &BTreeMap<String, Policy>) -> Vec<(Collection, Policy, Duration)> {
    let lifetime = |(name, policy): (&String, &Policy)| {
        Some((Collection::parse(name).ok()?, *policy, policy.document_lifetime()?))
    };
    policies.iter().filter_map(lifetime).collect()
}

#[cfg(test)]
mod tests;

//! A copy of the objects of one kind, which one watch keeps current.
//!
//! The watcher of the Kubernetes library retries in silence, and waits minutes for a connection that has died. A feed
//! reports each failure instead, because the page must not show old objects as current.

use peat_backoff::Backoff;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::{Stream, TryStreamExt as _};
use jiff::Timestamp;
use kube::api::{Api, ListParams, WatchEvent, WatchParams};
use kube::{Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::error::credentials_error;

/// The API server ends a watch after so many seconds, which shows that its connection still works.
const WATCH_SECONDS: u32 = 30;
/// How long a watch may last before its connection counts as dead.
const WATCH_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 10);
/// After an outage, a request may get a connection that has died. So it may take only this long, unless its feed has
/// needed more before.
pub(super) const SHORTEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The default limit of the API server for a request. The first list may take so long.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause after a failure. It doubles while failures repeat.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);
/// How often to ask again for a kind that is forbidden or not installed.
const UNAVAILABLE_PAUSE: Duration = Duration::from_secs(30);

/// A kind that can be watched.
pub(super) trait Kind: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static {}

impl<K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static> Kind for K {}

/// What all feeds of a mirror share.
#[derive(Debug, Default)]
pub(super) struct Signals {
    /// Counts the changes of their objects.
    pub(super) changes: AtomicU64,
    /// Ends all watches, because their connections may have died.
    pub(super) distrust: Notify,
    /// While this is true, no feed begins a list, which would hang and delay its recovery.
    pub(super) is_server_lost: watch::Sender<bool>,
}

/// Where a feed gets its objects.
pub(super) struct Query<K> {
    pub(super) api: Api<K>,
    /// One namespace, for a user who may not list `api`.
    pub(super) fallback: Option<Api<K>>,
    pub(super) params: ListParams,
}

/// Whether the objects of a feed are current.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Freshness {
    /// The first list has not arrived.
    #[default]
    Loading,
    Current,
    /// They were last current at `since`, if ever.
    Stale {
        since: Option<Timestamp>,
        cause: String,
    },
}

/// Why a request has failed.
#[derive(Debug)]
pub(super) enum Failure {
    Request(Box<kube::Error>),
    /// There was no answer in time.
    Silence,
}

pub(super) struct Feed<K> {
    state: Mutex<State<K>>,
    signals: Arc<Signals>,
}

struct State<K> {
    /// None before the first list.
    listing: Option<Listing<K>>,
    freshness: Freshness,
    /// When the API server last sent something for this feed.
    heard_at: Option<Timestamp>,
}

struct Listing<K> {
    access: Access,
    /// By `namespace/name`, the order of the API server.
    objects: BTreeMap<String, K>,
}

/// How much of a kind the user may list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    Full,
    Fallback,
    Forbidden,
}

impl<K: Kind> Feed<K> {
    pub(super) fn new(signals: Arc<Signals>) -> Self {
        Self { state: Mutex::new(State { listing: None, freshness: Freshness::Loading, heard_at: None }), signals }
    }

    pub(super) fn freshness(&self) -> Freshness {
        self.state().freshness.clone()
    }

    /// Whether a list has arrived, or has been forbidden.
    pub(super) fn is_loaded(&self) -> bool {
        self.state().listing.is_some()
    }

    /// The objects that `is_wanted` selects. None if the user may list neither the query nor its fallback.
    pub(super) fn select(&self, is_wanted: impl Fn(&K) -> bool) -> Option<Vec<K>> {
        let state = self.state();
        let listing = state.listing.as_ref().filter(|listing| listing.access != Access::Forbidden)?;
        Some(listing.objects.values().filter(|object| is_wanted(object)).cloned().collect())
    }

    /// The same, but None also if the user may list only the fallback.
    pub(super) fn select_without_fallback(&self, is_wanted: impl Fn(&K) -> bool) -> Option<Vec<K>> {
        let state = self.state();
        let listing = state.listing.as_ref().filter(|listing| listing.access == Access::Full)?;
        Some(listing.objects.values().filter(|object| is_wanted(object)).cloned().collect())
    }

    /// Lists and watches, until it is dropped. After a failure it lists again: the API server may have been restored.
    pub(super) async fn run(&self, query: Query<K>) {
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        let mut list_timeout = LONGEST_TIMEOUT;
        let mut is_server_lost = self.signals.is_server_lost.subscribe();
        // The feed itself keeps the sender alive.
        while is_server_lost.wait_for(|is_lost| !is_lost).await.is_ok() {
            let began = Instant::now();
            let outcome = self.list_and_watch(&query, &mut list_timeout).await;
            backoff.reset_if_stable(began.elapsed());
            if let Err(failure) = outcome {
                self.record(&failure);
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Returns without an error when a new list is due. Adapts `list_timeout` to the time that the list takes.
    async fn list_and_watch(&self, query: &Query<K>, list_timeout: &mut Duration) -> Result<(), Failure> {
        // The cache of the API server answers several times faster than its database, and the watch brings what that
        // cache lacks. A later list must not be older than the objects that it replaces.
        let params = if self.is_loaded() { query.params.clone() } else { query.params.clone().match_any() };
        let mut access = Access::Forbidden;
        for (api, granted) in [(Some(&query.api), Access::Full), (query.fallback.as_ref(), Access::Fallback)] {
            let Some(api) = api else { continue };
            let began = Instant::now();
            let listed = within(*list_timeout, api.list(&params)).await;
            *list_timeout = (3 * began.elapsed()).clamp(SHORTEST_TIMEOUT, LONGEST_TIMEOUT);
            match listed {
                Ok(list) => {
                    self.replace(granted, list.items);
                    return self.watch(api, &query.params, list.metadata.resource_version.unwrap_or_default()).await;
                }
                Err(failure) if failure.code() == Some(403) => {}
                // A kind that is not installed has no objects.
                Err(failure) if failure.code() == Some(404) => {
                    access = granted;
                    break;
                }
                Err(failure) => return Err(failure),
            }
        }
        self.replace(access, Vec::new());
        self.state().freshness = Freshness::Current;
        sleep(UNAVAILABLE_PAUSE).await;
        Ok(())
    }

    /// Returns without an error if the API server has forgotten `version`.
    async fn watch(&self, api: &Api<K>, params: &ListParams, mut version: String) -> Result<(), Failure> {
        let params = WatchParams {
            label_selector: params.label_selector.clone(),
            field_selector: params.field_selector.clone(),
            ..WatchParams::default().timeout(WATCH_SECONDS)
        };
        let mut distrust = pin!(self.signals.distrust.notified());
        loop {
            let began = Instant::now();
            let outcome = tokio::select! {
                outcome = self.watch_once(api, &params, &mut version) => outcome,
                () = &mut distrust => Err(Failure::Silence),
            };
            match outcome {
                Ok(()) => sleep_until(began + FIRST_PAUSE).await,
                Err(failure) if failure.code() == Some(410) => return Ok(()),
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Applies the events of one watch request, and advances `version`.
    async fn watch_once(&self, api: &Api<K>, params: &WatchParams, version: &mut String) -> Result<(), Failure> {
        let deadline = Instant::now() + WATCH_TIMEOUT;
        let events = within(SHORTEST_TIMEOUT, api.watch(params, version)).await?;
        self.state().freshness = Freshness::Current;
        within(deadline - Instant::now(), self.apply_events(events, version)).await
    }

    async fn apply_events(
        &self,
        events: impl Stream<Item = kube::Result<WatchEvent<K>>>,
        version: &mut String,
    ) -> kube::Result<()> {
        let mut events = pin!(events);
        loop {
            self.state().heard_at = Some(Timestamp::now());
            *version = match events.try_next().await? {
                None => return Ok(()),
                Some(WatchEvent::Error(status)) => return Err(kube::Error::Api(status)),
                Some(WatchEvent::Bookmark(bookmark)) => bookmark.metadata.resource_version,
                Some(WatchEvent::Added(object) | WatchEvent::Modified(object)) => self.apply(object, false),
                Some(WatchEvent::Deleted(object)) => self.apply(object, true),
            };
        }
    }

    /// Returns the resource version of the change.
    fn apply(&self, object: K, is_deleted: bool) -> String {
        let version = object.resource_version().unwrap_or_default();
        let (key, object) = entry(object);
        if let Some(listing) = &mut self.state().listing {
            if is_deleted {
                listing.objects.remove(&key);
            } else {
                listing.objects.insert(key, object);
            }
        }
        self.signals.changes.fetch_add(1, Ordering::SeqCst);
        version
    }

    /// Stale objects become current only with the watch that follows, which the user may lack the right to.
    fn replace(&self, access: Access, objects: Vec<K>) {
        let objects = objects.into_iter().map(entry).collect();
        let now = Timestamp::now();
        let mut state = self.state();
        state.listing = Some(Listing { access, objects });
        state.heard_at = Some(now);
        match &mut state.freshness {
            Freshness::Stale { since, .. } => *since = Some(now),
            freshness => *freshness = Freshness::Current,
        }
        self.signals.changes.fetch_add(1, Ordering::SeqCst);
    }

    fn record(&self, failure: &Failure) {
        let mut state = self.state();
        let since = match (&state.freshness, failure) {
            (Freshness::Stale { since, .. }, _) => *since,
            (Freshness::Loading, _) => None,
            (Freshness::Current, Failure::Silence) => state.heard_at,
            (Freshness::Current, Failure::Request(_)) => Some(Timestamp::now()),
        };
        state.freshness = Freshness::Stale { since, cause: failure.cause(&format!("watch {}", K::plural(&()))) };
    }

    fn state(&self) -> MutexGuard<'_, State<K>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An object with its key, and without the managed fields, which can be half of its size.
fn entry<K: Kind>(mut object: K) -> (String, K) {
    object.meta_mut().managed_fields = None;
    (format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any()), object)
}

/// Awaits a request for at most `limit`.
pub(super) async fn within<T>(limit: Duration, request: impl Future<Output = kube::Result<T>>) -> Result<T, Failure> {
    timeout(limit, request).await.map_err(|_| Failure::Silence)?.map_err(|error| Failure::Request(Box::new(error)))
}

impl Failure {
    /// The HTTP status with which the API server has refused the request.
    pub(super) fn code(&self) -> Option<u16> {
        match self {
            Self::Request(error) if let kube::Error::Api(status) = &**error => Some(status.code),
            Self::Request(_) | Self::Silence => None,
        }
    }

    /// Whether the credentials are refused, or cannot be had.
    pub(super) fn needs_login(&self) -> bool {
        let is_of_credentials = matches!(self, Self::Request(error) if credentials_error(error).is_some());
        is_of_credentials || self.code() == Some(401)
    }

    /// A sentence for the page. `action`: as in "watch pods".
    ///
    /// It never quotes the error: that of a credential plugin has the plugin's environment and output.
    pub(super) fn cause(&self, action: &str) -> String {
        match (self.code(), self) {
            (Some(401), _) => "The API server no longer accepts your credentials. Log in again.".to_owned(),
            (Some(403), _) => format!("You may not {action}."),
            (Some(code), _) => format!("The API server answers the request to {action} with status {code}."),
            (None, _) if self.needs_login() => "Your kubeconfig no longer gives credentials. Log in again.".to_owned(),
            (None, Self::Request(error)) if matches!(**error, kube::Error::SerdeError(_)) => {
                format!("The answer to the request to {action} cannot be read. Run kubectl peat check.")
            }
            (None, _) => "The API server does not answer.".to_owned(),
        }
    }
}

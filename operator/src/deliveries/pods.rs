//! Watches all pods of a site, from its first delivery on.

use std::sync::Arc;

use futures::TryStreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt as _};
use peat_operator_core::delivery::pods::LivePod;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::reflector::{Cache, Indexed, reflect};

impl Indexed for LivePod {
    const CACHE_NAME: &'static str = "pods of releases";

    fn index_key(&self) -> Option<&str> {
        None
    }
}

/// The watch ends when this is dropped.
pub(super) struct Pods {
    cache: Arc<Cache<LivePod>>,
    /// Since when the watch has had no error. None until the first list is complete.
    since: watch::Sender<Option<Instant>>,
    _stop: DropGuard,
}

impl Pods {
    pub(super) fn watch(client: &Client) -> Self {
        let stop = CancellationToken::new();
        let pods = Self { cache: Arc::default(), since: watch::Sender::default(), _stop: stop.clone().drop_guard() };
        let events = watcher(Api::<Pod>::all(client.clone()), watcher::Config::default().page_size(100));
        let parse = |pod: Pod| (pod.uid().unwrap_or_default(), LivePod::of(&pod));
        let since = pods.since.clone();
        let events = events.inspect_err(move |_| since.send_modify(|since| *since = since.map(|_| Instant::now())));
        let since = pods.since.clone();
        let on_synced = move || _ = since.send_replace(Some(Instant::now()));
        tokio::spawn(reflect(events, Arc::clone(&pods.cache), parse, drop, on_synced, stop));
        pods
    }

    /// The pods, and the seconds for which they have been watched. None until all are known.
    pub(super) fn all(&self) -> Option<(Vec<Arc<LivePod>>, u64)> {
        let watched_for = (*self.since.borrow())?.elapsed().as_secs();
        Some((self.cache.all(), watched_for))
    }
}

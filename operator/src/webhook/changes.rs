//! Follows a webhook configuration together with the CA bundle that it must have.

use std::fmt::Debug;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, DefaultBackoff, watch_object};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::error::ErrorChain;

/// The changes of one configuration, and of the bundle.
pub(super) struct Changes<K> {
    events: BoxStream<'static, Result<Option<K>, watcher::Error>>,
    ca_bundle: watch::Receiver<Arc<str>>,
    /// `None` until the watch has reported whether the configuration exists.
    configuration: Option<Option<K>>,
}

impl<K: Resource + Clone + Debug + DeserializeOwned + Send + 'static> Changes<K> {
    pub(super) fn new(api: Api<K>, name: &str, ca_bundle: watch::Receiver<Arc<str>>) -> Self {
        let events = watch_object(api, name).backoff(DefaultBackoff::default()).boxed();
        Self { events, ca_bundle, configuration: None }
    }

    /// Waits for a change. Returns the configuration, if it exists, and the bundle. None when the operator stops.
    pub(super) async fn next(&mut self) -> Option<(Option<K>, Arc<str>)> {
        loop {
            tokio::select! {
                changed = self.ca_bundle.changed() => changed.ok()?,
                event = self.events.next() => match event? {
                    Ok(found) => self.configuration = Some(found),
                    Err(error) => {
                        tracing::warn!(error = %ErrorChain(&error), "cannot watch a webhook configuration");
                        continue;
                    }
                },
            }
            if let Some(configuration) = &self.configuration {
                return Some((configuration.clone(), Arc::clone(&self.ca_bundle.borrow_and_update())));
            }
        }
    }
}

//! Support bundles, which a gateway asks its sites for. They travel on the stream of [notices](super::notices).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use tokio::sync::{Notify, broadcast};

/// Makes the bundle of this node. It may block.
type Source = Arc<dyn Fn() -> Vec<u8> + Send + Sync>;

/// The connections on which a gateway can ask, and the source from which a site answers.
#[derive(Default)]
pub struct SiteBundles {
    /// By the name of the site: its latest connection.
    exchanges: Mutex<BTreeMap<String, Arc<Exchange>>>,
    source: OnceLock<Source>,
}

impl std::fmt::Debug for SiteBundles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SiteBundles").finish_non_exhaustive()
    }
}

/// The requests and answers of one connection.
#[derive(Debug)]
pub(super) struct Exchange {
    /// At a gateway: a caller wants a bundle. At a site: the gateway does.
    pub(super) wanted: Notify,
    /// A bundle that no caller waits for is dropped.
    pub(super) arrived: broadcast::Sender<Vec<u8>>,
}

/// Ends the offer of an [`Exchange`] when it is dropped.
pub(super) struct Registration<'a> {
    all: &'a SiteBundles,
    site: Option<&'a str>,
    pub(super) exchange: Arc<Exchange>,
}

impl SiteBundles {
    /// Lets this node answer its hub. Only the first call counts.
    pub fn set_source(&self, source: impl Fn() -> Vec<u8> + Send + Sync + 'static) {
        self.source.get_or_init(|| Arc::new(source));
    }

    /// Asks `site` for its bundle. None if it is not connected, or its connection ends first. A site of an earlier release
    /// never answers.
    pub async fn fetch(&self, site: &str) -> Option<Vec<u8>> {
        let mut arrived = {
            let exchanges = self.lock();
            let exchange = exchanges.get(site)?;
            let arrived = exchange.arrived.subscribe();
            exchange.wanted.notify_one();
            arrived
        };
        arrived.recv().await.ok()
    }

    /// The bundle of this node. Empty without a source.
    pub(super) async fn own(&self) -> Vec<u8> {
        let Some(source) = self.source.get().cloned() else { return Vec::new() };
        tokio::task::spawn_blocking(move || source()).await.unwrap_or_default()
    }

    /// `site`: that of the peer, if this node may ask it.
    pub(super) fn register<'a>(&'a self, site: Option<&'a str>) -> Registration<'a> {
        let exchange = Arc::new(Exchange { wanted: Notify::new(), arrived: broadcast::Sender::new(1) });
        if let Some(site) = site {
            self.lock().insert(site.to_owned(), Arc::clone(&exchange));
        }
        Registration { all: self, site, exchange }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Exchange>>> {
        self.exchanges.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut exchanges = self.all.lock();
        if let Some(site) = self.site
            && exchanges.get(site).is_some_and(|latest| Arc::ptr_eq(latest, &self.exchange))
        {
            exchanges.remove(site);
        }
    }
}

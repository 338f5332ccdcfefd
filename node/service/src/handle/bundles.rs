//! Asks a site of this gateway for its support bundle.

use super::{HandleError, NodeHandle};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// A caller waits for the bundle of a site.
#[derive(Debug)]
pub struct BundleRequest {
    /// The name of the site.
    pub site: String,
    /// Gets what [`NodeHandle::site_bundle`] returns.
    pub answer: oneshot::Sender<Option<BTreeMap<String, String>>>,
}

impl NodeHandle {
    /// The text of each file, by its name. None if the site is not connected to this node, or its answer is lost.
    ///
    /// # Errors
    /// `Starting`.
    pub async fn site_bundle(&self, site: String) -> Result<Option<BTreeMap<String, String>>, HandleError> {
        let (answer, bundle) = oneshot::channel();
        // A node that can have no sites has dropped the receiver.
        let _ = self.backend()?.bundles.send(BundleRequest { site, answer }).await;
        Ok(bundle.await.ok().flatten())
    }
}

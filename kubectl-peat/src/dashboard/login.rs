//! A client of the API server whose credentials can be read again, because a dashboard outlasts a login.

use std::sync::{Arc, Mutex, PoisonError};

use kube::Client;
use tokio::runtime::Handle;

use crate::cli::ClusterArgs;
use crate::connection;

pub(crate) struct Login {
    flags: ClusterArgs,
    current: Arc<Mutex<Client>>,
}

impl Login {
    /// `client`: the one that these flags have given.
    pub(crate) fn new(client: Client, flags: &ClusterArgs) -> Self {
        // The page must stay with its cluster if the user switches to another context.
        let flags = ClusterArgs { context: connection::context_name(flags), ..flags.clone() };
        Self { flags, current: Arc::new(Mutex::new(client)) }
    }

    /// A client that sends each request with the latest credentials.
    pub(super) fn client(&self, namespace: &str) -> Client {
        let current = Arc::clone(&self.current);
        let send = move |request| {
            let client = current.lock().unwrap_or_else(PoisonError::into_inner).clone();
            async move { client.send(request).await }
        };
        Client::new(tower::service_fn(send), namespace)
    }

    /// Reads the kubeconfig again. If that fails, the old credentials stay, and the next request reports them.
    pub(super) async fn renew(&self) {
        let flags = self.flags.clone();
        // The library waits for a credential plugin without yielding.
        let built = tokio::task::spawn_blocking(move || Handle::current().block_on(connection::client(&flags)).ok());
        if let Ok(Some(client)) = built.await {
            *self.current.lock().unwrap_or_else(PoisonError::into_inner) = client;
        }
    }
}

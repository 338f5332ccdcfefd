//! Networks that the agent creates for its containers.

use super::client::Client;
use peat_agent_core::failure::Failure;
use peat_agent_core::id::WorkloadId;
use tokio::sync::{Mutex, MutexGuard};

/// Modes of Docker that have no network to create.
const BUILT_IN: [&str; 4] = ["bridge", "default", "host", "none"];

/// Serialises changes: before version 25, Docker creates a second network of the same name.
#[derive(Debug, Default)]
pub(super) struct Networks(Mutex<()>);

impl Networks {
    /// Creates the networks that are missing. They are not removed while the caller holds the guard.
    pub(super) async fn ensure(
        &self,
        client: &Client,
        workload: &WorkloadId,
        names: &[String],
    ) -> Result<Option<MutexGuard<'_, ()>>, Failure> {
        let wanted: Vec<_> = names.iter().filter(|name| !BUILT_IN.contains(&name.as_str())).collect();
        if wanted.is_empty() {
            return Ok(None);
        }
        let guard = self.0.lock().await;
        let present = client.networks(false).await?;
        for name in wanted.into_iter().filter(|name| !present.contains(name)) {
            client.create_network(name, workload).await?;
        }
        Ok(Some(guard))
    }

    /// Removes the agent's networks that no container has. Docker has addresses for only about thirty.
    pub(super) async fn prune(&self, client: &Client) {
        let _guard = self.0.lock().await;
        for name in client.networks(true).await.unwrap_or_default() {
            if let Err(failure) = client.remove_unused_network(&name).await {
                tracing::warn!(%failure, "an unused network stays");
            }
        }
    }
}

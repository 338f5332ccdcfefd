//! Networks that the agent creates for its containers.

use super::labels;
use crate::runtime::client::{Client, Filters, filters};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::Container;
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
        node: &str,
        workload: &WorkloadId,
        spec: &Container,
    ) -> Result<Option<MutexGuard<'_, ()>>, Failure> {
        let wanted: Vec<_> = spec.networks.iter().filter(|name| !BUILT_IN.contains(&name.as_str())).collect();
        if wanted.is_empty() {
            return Ok(None);
        }
        let guard = self.0.lock().await;
        let present = names(client, Filters::new()).await?;
        for name in wanted.into_iter().filter(|name| !present.contains(name)) {
            let options = spec.options.network_options.get(name);
            if options.is_some_and(|options| options.ipv4_address.is_some() || options.ipv6_address.is_some()) {
                let message = format!("a fixed address needs the network {name}: run `docker network create --subnet`");
                return Err(Failure::new(Cause::Internal, message));
            }
            let labels = [(labels::NODE, node), (labels::WORKLOAD, workload.as_str())];
            client.create_network(name, labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into()).await?;
        }
        Ok(Some(guard))
    }

    /// Removes the agent's networks that no container has. Docker has addresses for only about thirty.
    pub(super) async fn prune(&self, client: &Client, node: &str) {
        let _guard = self.0.lock().await;
        for name in names(client, labels::own(node, None)).await.unwrap_or_default() {
            if let Err(failure) = remove_if_unused(client, &name).await {
                tracing::warn!(%failure, "an unused network stays");
            }
        }
    }
}

async fn names(client: &Client, filters: Filters) -> Result<Vec<String>, Failure> {
    Ok(client.networks(filters).await?.into_iter().filter_map(|network| network.name).collect())
}

/// Docker itself counts only the containers that run.
async fn remove_if_unused(client: &Client, name: &str) -> Result<(), Failure> {
    let is_used = !client.containers(filters([("network", name)])).await?.is_empty();
    if is_used { Ok(()) } else { client.remove_network(name).await }
}

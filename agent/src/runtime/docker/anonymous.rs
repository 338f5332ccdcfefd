//! Remembers the anonymous volumes of each workload. Docker forgets whose they are when the container is removed.

use crate::runtime::client::Client;
use crate::runtime::{anonymous_volumes, storage};
use bollard::models::ContainerInspectResponse;
use peat_agent_core::failure::Failure;
use peat_agent_core::id::WorkloadId;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The random names of volumes, by their paths in the container.
type Names = BTreeMap<String, String>;

/// A folder with a file for each workload that has any.
#[derive(Debug)]
pub(super) struct AnonymousVolumes(pub(super) PathBuf);

impl AnonymousVolumes {
    pub(super) async fn load(&self, id: &WorkloadId) -> Names {
        let content = tokio::fs::read(self.0.join(id.as_str())).await.unwrap_or_default();
        serde_json::from_slice(&content).unwrap_or_default()
    }

    /// Adds those of a new container.
    pub(super) async fn add(&self, id: &WorkloadId, container: &ContainerInspectResponse) -> Result<(), Failure> {
        let known = self.load(id).await;
        let all: Names = known.clone().into_iter().chain(anonymous_volumes(container)).collect();
        if all == known {
            return Ok(());
        }
        let written = storage::replace(self.0.join(id.as_str()), serde_json::to_vec(&all)).await;
        written.map_err(|error| storage::failure(self.0.display(), &error))
    }

    /// Removes those that no container uses.
    pub(super) async fn remove(&self, client: &Client, id: &WorkloadId) -> Result<(), Failure> {
        for name in self.load(id).await.values() {
            client.remove_volume(name).await?;
        }
        self.forget(id).await;
        Ok(())
    }

    pub(super) async fn forget(&self, id: &WorkloadId) {
        // Most workloads have no file.
        let _ = tokio::fs::remove_file(self.0.join(id.as_str())).await;
    }
}

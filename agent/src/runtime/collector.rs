//! Garbage collection of the images that the agent has pulled or built, for containers and compose projects together.
//!
//! No failure here fails a step: at worst an image stays.

use super::client::Client;
use bollard::models::ImageInspect;
use peat_agent_core::failure::Failure;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::images::{Image, ImageUsage};
use peat_agent_core::record::Record;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tokio::sync::Mutex;
use tracing::{info, warn};

/// The label of images that compose has built for a project. Its value is the project's folder.
pub(super) const BUILT_FOR: &str = "peat.built-for";

/// Keeps the [`ImageUsage`] in a file, and removes the images that it finds unused.
#[derive(Debug)]
pub struct Collector {
    client: Client,
    path: PathBuf,
    usage: Mutex<ImageUsage>,
}

impl Collector {
    /// Reads the file at `path`. Without it, no image belongs to the agent, so none is removed.
    pub fn new(docker_host: String, path: PathBuf) -> Self {
        let usage = std::fs::read(&path).ok().and_then(|json| serde_json::from_slice(&json).ok());
        Self { client: Client::new(&docker_host), path, usage: Mutex::new(usage.unwrap_or_default()) }
    }

    /// Protects the images that a record needs from now on, and removes those of revisions that never ran.
    pub(super) async fn want(&self, record: &Record, names: BTreeSet<String>) {
        self.change(async |usage| {
            usage.want(&record.id, names, record.is_prefetch());
            self.collect(usage).await;
        })
        .await;
    }

    /// Runs a pull. The image belongs to the agent if the machine did not have it.
    pub(super) async fn pull<T>(&self, name: &str, pull: impl Future<Output = T>) -> T {
        let before = self.client.image(name).await.map(|image| image?.id);
        let result = pull.await;
        if let (Ok(before), Ok(Some(ImageInspect { id: Some(id), .. }))) = (before, self.client.image(name).await)
            && before.as_ref() != Some(&id)
        {
            self.change(async |usage| _ = usage.owned.insert(Image { name: name.to_owned(), id })).await;
        }
        result
    }

    /// Records the images of a deployment, and removes those that are no longer needed.
    pub(super) async fn deployed(&self, id: &WorkloadId, names: impl IntoIterator<Item = String>) {
        let mut images = BTreeSet::new();
        let mut built = Vec::new();
        for name in names {
            let Ok(Some(ImageInspect { id: Some(id), config, .. })) = self.client.image(&name).await else { return };
            let image = Image { name, id };
            built.extend(config.and_then(|config| config.labels?.remove(BUILT_FOR)).map(|_| image.clone()));
            images.insert(image);
        }
        self.change(async |usage| {
            usage.owned.extend(built);
            usage.deployed(id, images);
            self.collect(usage).await;
        })
        .await;
    }

    /// Removes the images that only a deleted workload needed.
    pub(super) async fn deleted(&self, id: &WorkloadId) {
        self.change(async |usage| {
            usage.deleted(id);
            self.collect(usage).await;
        })
        .await;
    }

    async fn collect(&self, usage: &mut ImageUsage) {
        for image in usage.unused() {
            if self.remove(&image, usage.is_wanted(&image.name)).await.unwrap_or(false) {
                usage.owned.remove(&image);
            }
        }
    }

    /// Returns whether the agent is done with the image. Docker refuses to remove one that a container has.
    async fn remove(&self, Image { name, id }: &Image, is_wanted: bool) -> Result<bool, Failure> {
        let Some(image) = self.client.image(id).await? else { return Ok(true) };
        let has_name = self.client.image(name).await?.is_some_and(|named| named.id == image.id);
        if has_name && is_wanted {
            return Ok(false);
        }
        // Any other name is somebody else's.
        if has_name || image.repo_tags.unwrap_or_default().is_empty() {
            self.client.remove_image(if has_name { name } else { id }).await?;
            info!(image = name, id, "removed an image that is no longer needed");
        }
        Ok(true)
    }

    async fn change(&self, change: impl AsyncFnOnce(&mut ImageUsage)) {
        let mut usage = self.usage.lock().await;
        let before = usage.clone();
        change(&mut usage).await;
        if *usage == before {
            return;
        }
        if let Err(error) = super::storage::replace(self.path.clone(), serde_json::to_vec(&*usage)).await {
            warn!(path = %self.path.display(), %error, "cannot store the list of images");
        }
    }
}

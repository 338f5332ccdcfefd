//! Records the volumes that must stay although their labels say that they are deleted with their workload.
//!
//! Volume names are machine-wide, and the labels of a volume never change. So the labels cannot show that another
//! workload has stored data in it, or that a later revision has retained it.

use super::labels;
use crate::runtime::client::{Client, filters};
use crate::runtime::storage;
use peat_agent_core::failure::Failure;
use peat_agent_core::id::WorkloadId;
use peat_files::durable;
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};

/// A directory with a file for each such volume.
#[derive(Debug)]
pub(in crate::runtime) struct RetainedVolumes {
    dir: PathBuf,
}

/// A workload's use of a volume.
#[derive(Debug)]
pub(in crate::runtime) struct VolumeUse<'a> {
    pub(in crate::runtime) name: String,
    /// The workload, if it asks for the deletion of the volume.
    pub(in crate::runtime) deleted_with: Option<&'a WorkloadId>,
}

impl RetainedVolumes {
    /// `files_dir` is the directory with the files of containers. No workload's id begins with a dot.
    pub(in crate::runtime) fn new(files_dir: &Path) -> Self {
        Self { dir: files_dir.join(".retained-volumes") }
    }

    /// Retains each of these volumes, unless the workload for which it was created still asks for its deletion.
    ///
    /// The policy of another workload does not matter, because the removal of a deployment keeps its data under any.
    pub(in crate::runtime) async fn record(&self, client: &Client, uses: &[VolumeUse<'_>]) -> Result<(), Failure> {
        if uses.is_empty() {
            return Ok(());
        }
        let deletable = filters([("label", format!("{}=true", labels::DELETE_WITH_WORKLOAD))]);
        for volume in client.volumes(deletable).await? {
            let owner = volume.labels.get(labels::WORKLOAD).map(String::as_str);
            let mut its_uses = uses.iter().filter(|used| used.name == volume.name);
            let must_stay = its_uses.any(|used| used.deleted_with.is_none_or(|id| Some(id.as_str()) != owner));
            if must_stay && !self.contains(&volume.name).await? {
                let written = storage::replace(self.path(&volume.name), Ok(volume.name.into_bytes())).await;
                written.map_err(|error| storage::failure(self.dir.display(), &error))?;
            }
        }
        Ok(())
    }

    pub(super) async fn contains(&self, volume: &str) -> Result<bool, Failure> {
        tokio::fs::try_exists(self.path(volume)).await.map_err(|error| storage::failure(self.dir.display(), &error))
    }

    /// Forgets a volume that somebody has removed, so that a new one of its name follows its own policy.
    pub(super) async fn forget_if_removed(&self, client: &Client, name: &str) -> Result<(), Failure> {
        if !self.contains(name).await? {
            return Ok(());
        }
        // The filter also matches a part of a name.
        let similar = client.volumes(filters([("name", name)])).await?;
        if similar.iter().any(|volume| volume.name == name) {
            return Ok(());
        }
        let path = self.path(name);
        let removed = storage::change(move || durable::remove(&path)).await;
        removed.map_err(|error| storage::failure(self.dir.display(), &error))
    }

    /// The name is hashed, because not every volume name is a valid file name.
    fn path(&self, volume: &str) -> PathBuf {
        self.dir.join(hex::encode(Sha256::digest(volume)))
    }
}

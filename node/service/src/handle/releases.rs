//! Writes and reads the locks of releases.

use super::files::file_key;
use super::{FileError, ManifestError, NewFile, NewManifest, NodeHandle};
use peat_content::{Hash, ImageError, ImageOptions, LOCKS, Lock, Locked, Priority, State, View};
use peat_images::{Reference, Version};
use sha2::{Digest as _, Sha256};
use std::time::Duration;

/// Largest lock that a node reads: 128 images with all their blobs have less.
const MAX_LOCK_BYTES: u64 = 64 << 20;

impl NodeHandle {
    /// An image with all its blobs, without its tag. They must be on this node.
    pub async fn lock_image(&self, name: &Reference) -> Result<Locked, ManifestError> {
        let contents = self.contents()?;
        let repository = &name.repository;
        let view = match &name.version {
            Version::Tag(_) => contents.newest(name),
            Version::Digest(hex) => Hash::try_from(hex.clone()).ok().and_then(|it| contents.blob(repository, it, true)),
        };
        let view = view.ok_or_else(|| ImageError::NotFound(name.clone()))?;
        let manifest = self.read_manifest(&view, Duration::ZERO).await?;
        let from = repository.clone();
        let options = ImageOptions::default();
        let new = NewManifest { name: name.clone(), media_type: "", bytes: &[], from, is_strict: false, options };
        let parts: Vec<_> = self.parts_of(&manifest, &new).await?.found.into_values().collect();
        if let Some((view, _)) = parts.iter().find(|(view, _)| contents.status(&view.content).state != State::Here) {
            return Err(ManifestError::UnknownBlob(view.sha256.to_string()));
        }
        Ok(Locked { repository: repository.to_string(), tag: None, subject: None, manifest: view, parts })
    }

    /// Stores a lock unless the mesh has it. Returns its hash.
    pub async fn put_lock(&self, lock: &Lock) -> Result<String, FileError> {
        let bytes = serde_json::json!(lock).to_string();
        let hash = Hash(Sha256::digest(&bytes).into()).to_string();
        let known = self.find_lock(&hash).await;
        if known.is_none_or(|view| !self.contents().is_ok_and(|it| it.status(&view.content).state == State::Here)) {
            let upload = self.upload(bytes.len() as u64)?.write(bytes.as_bytes()).await?;
            let content_type = "application/json".to_owned();
            let targets = Vec::new();
            let new = NewFile { content_type, priority: Priority::Priority, targets, ttl: None, sha256: None };
            self.put_file(file_key(&format!("{LOCKS}{hash}"))?, upload, new).await?;
        }
        Ok(hash)
    }

    /// The file of a lock, if its description has arrived.
    pub async fn find_lock(&self, hash: &str) -> Option<View> {
        let file = self.file(&file_key(&format!("{LOCKS}{hash}")).ok()?).await.ok()?;
        file.view.filter(|view| view.sha256.to_string() == hash)
    }

    /// None unless the lock is whole on this node, and has the hash of `view`.
    pub async fn read_lock(&self, view: &View) -> Option<Lock> {
        if view.size > MAX_LOCK_BYTES || self.contents().ok()?.status(&view.content).state != State::Here {
            return None;
        }
        let bytes = self.read_blob(view, Duration::ZERO).await.ok()?;
        let lock =
            if Hash(Sha256::digest(&bytes).into()) == view.sha256 { serde_json::from_slice(&bytes).ok() } else { None };
        lock.filter(|lock: &Lock| lock.format == Lock::FORMAT)
    }
}

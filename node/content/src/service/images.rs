//! The images of a node, and the earlier versions of its files: what callers may ask of its library.

use super::{Contents, Lease, State};
use crate::catalog::Content;
use crate::description::View;
use crate::disk::Origin;
use crate::exchange::State as Progress;
use crate::library::{ImageError, Listed, NewImage, Plan, Removal};
use crate::spec::{Hash, Spec};
use peat_images::{Reference, Repository};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

impl Contents {
    /// The last complete version of a file, if a newer one is not complete yet. The lease keeps it.
    pub fn superseded(&self, name: &str) -> Option<(View, Lease)> {
        let view = self.with_state(|it, _| it.library.superseded(name, &it.exchange.catalog).cloned())?;
        let lease = self.lease_if_whole(view.content)?;
        Some((view, lease))
    }

    /// The manifest that this node serves for a tag: the newest complete one, or else the newest. While a newer one is
    /// arriving, this waits at most `limit` for it.
    pub async fn resolve(&self, tag: &Reference, limit: Duration) -> Option<View> {
        let name = tag.file();
        self.wait_for(|state, now| is_settled(state, &name, now), limit).await;
        let view = self.with_state(|it, _| it.library.served(&name, &it.exchange.catalog).cloned());
        // A version that was served must be found again after a crash.
        let shared = Arc::clone(&self.0);
        let _ = tokio::task::spawn_blocking(move || shared.save_version(Some(&name))).await;
        view
    }

    /// The newest manifest of a tag.
    pub fn newest(&self, tag: &Reference) -> Option<View> {
        self.with_state(|it, _| it.library.newest(&tag.file()).cloned())
    }

    /// Whether a tag exists, and this node cannot decrypt it.
    pub fn lacks_key(&self, tag: &Reference) -> bool {
        self.with_state(|it, _| it.library.lacks_key(&tag.file()))
    }

    /// A blob of a repository. `is_manifest`: only if it is a manifest or an index.
    pub fn blob(&self, repository: &Repository, digest: Hash, is_manifest: bool) -> Option<View> {
        let key = (repository.clone(), digest);
        self.with_state(|it, _| it.library.blob(&key, is_manifest, &it.exchange.catalog).cloned())
    }

    /// A blob of any repository.
    pub fn blob_anywhere(&self, digest: Hash) -> Option<View> {
        self.with_state(|it, _| it.library.blob_anywhere(digest, &it.exchange.catalog).cloned())
    }

    /// All blobs of an image, by their hashes. None unless a tag or a pin lists them.
    pub fn blobs_of(&self, repository: &Repository, digest: Hash) -> Option<BTreeMap<Hash, View>> {
        self.with_state(|it, _| it.library.blobs_of(&(repository.clone(), digest)))
    }

    /// The manifests that are about a manifest.
    pub fn referrers(&self, repository: &Repository, subject: Hash) -> Vec<View> {
        self.with_state(|it, _| it.library.referrers((repository.clone(), subject)))
    }

    /// Up to `limit` repositories after a name, in byte order.
    pub fn repositories(&self, after: &str, limit: usize) -> Vec<Repository> {
        self.with_state(|it, _| it.library.repositories(after).take(limit).cloned().collect())
    }

    /// Up to `limit` tags after one, in byte order. None if the repository does not exist.
    pub fn tags(&self, repository: &Repository, after: &str, limit: usize) -> Option<Vec<String>> {
        self.with_state(|it, _| it.library.tags(repository, after, limit))
    }

    /// The tags of a repository, and its images without one.
    pub fn images(&self, repository: &Repository) -> Vec<Listed> {
        self.with_state(|it, _| it.library.list(repository, &it.exchange.catalog))
    }

    /// Keeps a blob that is here for some hours, so that a manifest can name it. False if it is not here.
    pub fn stage(&self, repository: &Repository, view: View) -> bool {
        self.with_state(|State { library, exchange, .. }, now| {
            let is_here = exchange.catalog.is_whole(&view.content);
            is_here.then(|| library.stage(repository, view, &mut exchange.catalog, now)).is_some()
        })
    }

    /// Gives up the staged blobs that are selected by their repository, hash and age. Returns their number.
    pub fn unstage(&self, is_selected: impl Fn(&Repository, Hash, Duration) -> bool) -> usize {
        self.with_state(|State { library, exchange, .. }, now| {
            library.unstage(|(repository, hash), age| is_selected(repository, *hash, age), &mut exchange.catalog, now)
        })
    }

    /// Treats a content as if it was put just now, so that it stays until a node that keeps all files confirms it. Others
    /// may have dropped their copies meanwhile. None if it is not here.
    pub fn adopt(&self, spec: Spec) -> Option<Lease> {
        let lease = self.lease_if_whole(spec)?;
        self.step(|exchange, _| {
            if exchange.catalog.get(lease.id).is_some_and(|content| content.origin != Origin::Put) {
                exchange.catalog.update(lease.id, |content| content.set_origin(Origin::Put));
                exchange.new_origins.push(lease.id);
            }
        });
        Some(lease)
    }

    /// The writes that store an image.
    ///
    /// # Errors
    /// [`ImageError`].
    pub fn plan_put(&self, image: &NewImage, now: SystemTime) -> Result<Plan, ImageError> {
        self.with_state(|it, _| it.library.plan_put(image, now))
    }

    /// The writes that delete a tag, or an image with its tags. `cascades`: also what nothing needs after that.
    ///
    /// # Errors
    /// [`ImageError`].
    pub fn plan_delete(&self, name: &Reference, cascades: bool) -> Result<Removal, ImageError> {
        self.with_state(|it, _| it.library.plan_delete(name, cascades))
    }

    /// The writes that delete the images of a repository which nothing needs, and which were written before `limit`.
    pub fn plan_prune(&self, repository: &Repository, limit: SystemTime) -> Removal {
        self.with_state(|it, _| it.library.plan_prune(repository, limit))
    }

    /// Waits at most `limit` until lookups show the writes of a plan. Another writer may have replaced one.
    pub async fn wait_until_applied(&self, plan: &Plan, limit: Duration) {
        // The feed keeps the order of the groups.
        let last = plan.iter().rfind(|group| !group.is_empty()).into_iter().flatten();
        self.wait_for(|state, _| last.clone().all(|write| state.library.has(write)), limit).await;
    }

    fn lease_if_whole(&self, spec: Spec) -> Option<Lease> {
        let lease = self.lease(spec, |_| ());
        self.step(|exchange, _| exchange.catalog.is(lease.id, Content::is_whole)).then_some(lease)
    }
}

/// Whether waiting for the tag `name` is of no use: no newer version is arriving, or one of its blobs is not being
/// fetched.
fn is_settled(State { library, exchange, .. }: &State, name: &str, now: Duration) -> bool {
    if library.superseded(name, &exchange.catalog).is_none() {
        return true;
    }
    library
        .required(name)
        .iter()
        .any(|spec| !matches!(exchange.status(spec, now).state, Progress::Here | Progress::Fetching))
}

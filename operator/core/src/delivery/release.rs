//! Turns the names of a spec into a release, once, and adds later signatures to its lock.

use peat_crds::delivery::{PeatDeliveryStatus, ReleaseStatus};
use peat_delivery::link::{Resolve, Resolved};
use peat_delivery::{Name, Release, root};

use super::spec::{Delivery, hash};
use super::stored;

impl Delivery {
    /// What to ask a store for, and a key that changes with it.
    pub fn request(&self, status: &PeatDeliveryStatus) -> (String, Resolve) {
        let names: Vec<_> = self.names.iter().map(Name::to_string).collect();
        // A rollback names an earlier release by its digests, and the registry may no longer have those.
        let known = status.release.iter().find(|release| release.source == self.source);
        let known = known.or_else(|| {
            status.release.iter().chain(&status.history).chain(&status.mandatory).find(|old| old.names == names)
        });
        let (names, base) = known.map_or((names, None), |known| (known.names.clone(), Some(known.lock.clone())));
        let key = format!("{}/{}/{}", self.name, self.source, base.as_deref().unwrap_or_default());
        (key, Resolve { names, host: self.host.clone(), base })
    }

    /// Takes the answer to [`Self::request`].
    pub fn resolved(&self, status: &mut PeatDeliveryStatus, Resolved { lock, digests, size }: Resolved) {
        let mut names = self.request(status).1.names;
        if !digests.is_empty() {
            let pin = |(name, digest): (&Name, String)| Name { digest: Some(digest), ..name.clone() };
            let mut pinned: Vec<_> = self.names.iter().zip(digests).map(pin).collect();
            pinned[1..].sort();
            pinned.dedup();
            names = pinned.iter().map(Name::to_string).collect();
        }
        let tag = self.names[0].tag.as_ref().map(|tag| format!("{tag}-")).unwrap_or_default();
        let id = tag + &hash(names.clone());
        let size = size.try_into().unwrap_or(i64::MAX);
        self.set_release(status, ReleaseStatus { id, names, lock, size, source: self.source.clone() });
    }

    fn set_release(&self, status: &mut PeatDeliveryStatus, new: ReleaseStatus) {
        let mut rollout = stored::load(status);
        match &status.release {
            Some(old) if old.id == new.id && status.rollout.is_some() => {
                // The signature that it lacked may have come.
                if old.lock != new.lock {
                    rollout.end_halt();
                }
            }
            _ => {
                // A spec cannot say that it is a rollback, so every return to a completed release counts as one.
                let is_rollback = rollout.history.contains(&new.id);
                rollout.set_release(new.id.clone(), is_rollback);
                rollout.set_attempt(self.retry.cast_unsigned());
            }
        }
        // A later rollback needs the newest lock, which has all signatures.
        if let Some(earlier) = status.history.iter_mut().find(|old| old.id == new.id) {
            earlier.clone_from(&new);
        }
        status.release = Some(new);
        stored::save(&rollout, status);
    }

    /// Whether the release of the status is that of this spec.
    pub(super) fn is_resolved(&self, status: &PeatDeliveryStatus) -> bool {
        status.release.as_ref().is_some_and(|release| release.source == self.source)
    }
}

/// As an order names it.
pub(super) fn for_sites(ReleaseStatus { id, lock, names, .. }: &ReleaseStatus) -> Release {
    let helm_releases = names.iter().filter_map(|name| root::helm_release(name)).collect();
    Release { id: id.clone(), lock: lock.clone(), artifact: names.first().cloned().unwrap_or_default(), helm_releases }
}

//! Turns the names of a spec into a release, once, and adds later signatures to its lock.

use peat_crds::delivery::{PeatDeliveryStatus, ReleaseStatus, RolloutStatus};
use peat_delivery::link::{Resolve, Resolved};
use peat_delivery::{Name, Release};

use super::spec::{Delivery, hash};

impl Delivery {
    /// What to ask a store for, and a key that changes with it.
    pub fn request(&self, status: &PeatDeliveryStatus) -> (String, Resolve) {
        let names: Vec<_> = self.names.iter().map(Name::to_string).collect();
        // A rollback names an earlier release by its digests, and the registry may no longer have those.
        let known = status.release.iter().find(|release| release.source == self.source);
        let known = known.or_else(|| status.release.iter().chain(&status.history).find(|old| old.names == names));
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
        let (id, size) = (tag + &hash(names.clone()), size.try_into().unwrap_or(i64::MAX));
        let new = ReleaseStatus { id, names, lock, size, source: self.source.clone() };
        let earlier = status.history.iter_mut().find(|old| old.id == new.id);
        match (&status.release, &mut status.rollout) {
            // The signature that it lacked may have come.
            (Some(old), Some(rollout)) if old.id == new.id => drop(rollout.halted.take_if(|_| old.lock != new.lock)),
            (_, rollout) => {
                *rollout =
                    Some(RolloutStatus { wave: 1, complete: earlier.is_some(), halted: None, retry: self.retry });
            }
        }
        earlier.into_iter().for_each(|earlier| earlier.clone_from(&new));
        status.release = Some(new);
    }

    /// Whether the release of the status is that of this spec.
    pub(super) fn is_resolved(&self, status: &PeatDeliveryStatus) -> bool {
        status.release.as_ref().is_some_and(|release| release.source == self.source)
    }
}

/// As an order names it.
pub(super) fn for_sites(ReleaseStatus { id, lock, names, .. }: &ReleaseStatus) -> Release {
    Release { id: id.clone(), lock: lock.clone(), artifact: names.first().cloned().unwrap_or_default() }
}

//! The last complete version of each name, which a node serves until the next one is complete.

use super::Library;
use super::version::{BlobKey, Kind, Known, Version};
use crate::catalog::{Catalog, Retention};
use crate::description::Record;
use crate::spec::Spec;
use peat_images::platform;
use std::sync::Arc;
use std::time::Duration;

/// The delete of a signature may arrive this long before that of its image.
const REORDER_TIME: Duration = Duration::from_secs(600);

#[derive(Debug, Clone)]
pub(super) struct Complete {
    pub(super) version: Version,
    /// Whether the name has a newer one. Only then is its content retained.
    pub(super) is_superseded: bool,
    /// Its referrers that were deleted, and when. They are served if the image was deleted too.
    deleted_referrers: Vec<(Arc<Known>, Duration)>,
}

impl Complete {
    pub(super) const fn superseded(version: Version) -> Self {
        Self { version, is_superseded: true, deleted_referrers: Vec::new() }
    }

    fn descriptions(&self) -> impl Iterator<Item = &Arc<Known>> {
        self.version.0.iter().chain(self.deleted_referrers.iter().map(|(known, _)| known))
    }

    fn specs(&self) -> impl Iterator<Item = Spec> {
        self.descriptions().flat_map(|known| &known.blobs).map(|blob| blob.spec)
    }
}

impl Library {
    /// What the shell saves of a name.
    pub(crate) fn to_save(&self, name: &str) -> Option<Vec<Record>> {
        Some(self.complete.get(name)?.descriptions().map(|known| known.document.clone()).collect())
    }

    /// Takes over what the last process has saved of a name.
    pub(super) fn load(&mut self, saved: Vec<Record>, catalog: &mut Catalog) {
        let mut all = saved.into_iter().map(|document| self.read(document));
        let Some(head) = all.next() else { return };
        let (referrers, members): (Vec<_>, Vec<_>) = all.partition(|known| known.is_reference());
        let deleted_referrers = referrers.into_iter().map(|known| (known, Duration::ZERO)).collect();
        let name = head.name().to_owned();
        let version = Version([vec![head], members].concat());
        self.set_complete(
            &name,
            Some(Complete { deleted_referrers, ..Complete::superseded(version) }),
            catalog,
            Duration::ZERO,
        );
        self.unsaved.remove(&name);
    }

    /// Switches a tag to its newest version if that is complete, and otherwise keeps the earlier one.
    pub(super) fn update_complete(&mut self, newest: &Version, catalog: &mut Catalog, now: Duration) {
        let name = newest.head().name();
        let old = self.complete.get(newest.head().name());
        let same = old.filter(|old| old.version.specs().eq(newest.specs()));
        let new = if self.is_complete(newest, catalog) && self.lost_platform(newest).is_none() {
            let deleted_referrers = same.map(|old| old.deleted_referrers.clone()).unwrap_or_default();
            Some(Complete { version: newest.clone(), is_superseded: false, deleted_referrers })
        } else {
            if same.is_some() { None } else { old.map(|old| Complete { is_superseded: true, ..old.clone() }) }
        };
        self.set_complete(name, new, catalog, now);
    }

    /// A platform of this node that the complete version of a tag has, and the newest lacks. Such a version never
    /// replaces the one that works, unless it was put here.
    pub(super) fn lost_platform(&self, newest: &Version) -> Option<&String> {
        let old = &self.complete.get(newest.head().name())?.version;
        let image = newest.head().document.description.image.as_ref()?;
        let has = |version: &Version, own: &str| version.platforms().any(|other| platform::matches(own, other));
        let may_lack = image.set_by != self.holder.node_id && newest.platforms().next().is_some();
        self.rules.platforms.iter().find(|own| may_lack && has(old, own) && !has(newest, own))
    }

    /// Remembers a deleted referrer with each complete version that it is about.
    pub(super) fn keep_deleted_referrer(&mut self, referrer: &Arc<Known>, catalog: &mut Catalog, now: Duration) {
        let Some(subject) = referrer.subject() else { return };
        let tags = self.holders.get(&subject).into_iter().flatten().filter(|known| known.kind() == Some(Kind::Tag));
        let versions = tags.filter_map(|tag| self.complete.get(tag.name()));
        let versions: Vec<_> =
            versions.filter(|it| it.version.head().manifests().any(|key| key == subject)).cloned().collect();
        for mut complete in versions {
            complete.deleted_referrers.retain(|(other, _)| other.name() != referrer.name());
            complete.deleted_referrers.push((Arc::clone(referrer), now));
            let name = complete.version.head().name().to_owned();
            self.set_complete(&name, Some(complete), catalog, now);
        }
    }

    /// The referrers of a manifest that only superseded versions still have.
    pub(super) fn deleted_referrers(&self, subject: &BlobKey) -> Vec<&Arc<Known>> {
        if self.is_in_mesh(subject) {
            return Vec::new();
        }
        let holders = self.holders.get(subject).into_iter().flatten();
        let referrers =
            holders.filter_map(|known| self.complete.get(known.name())).flat_map(|it| &it.deleted_referrers);
        referrers.map(|(known, _)| known).filter(|known| known.subject().as_ref() == Some(subject)).collect()
    }

    /// Forgets the earlier versions of files that have given way, and referrers that were deleted without their image.
    pub(super) fn sweep_complete(&mut self, catalog: &mut Catalog, now: Duration) {
        let mut changes = Vec::new();
        for (name, old) in &self.complete {
            if old.version.head().kind().is_none() && !self.is_complete(&old.version, catalog) {
                changes.push((name.clone(), None));
            } else if old.deleted_referrers.iter().any(|it| self.was_deleted_alone(it, now)) {
                let deleted_referrers =
                    old.deleted_referrers.iter().filter(|it| !self.was_deleted_alone(it, now)).cloned().collect();
                changes.push((name.clone(), Some(Complete { deleted_referrers, ..old.clone() })));
            }
        }
        for (name, new) in changes {
            self.set_complete(&name, new, catalog, now);
        }
    }

    /// Whether a referrer was deleted without its image. That is certain only after [`REORDER_TIME`], because the delete
    /// of the image may arrive later.
    fn was_deleted_alone(&self, (referrer, since): &(Arc<Known>, Duration), now: Duration) -> bool {
        now >= *since + REORDER_TIME && referrer.subject().is_some_and(|subject| self.is_in_mesh(&subject))
    }

    pub(super) fn is_complete(&self, version: &Version, catalog: &Catalog) -> bool {
        version.has_all_descriptions()
            && version.required(&self.rules.platforms).all(|blob| catalog.is_whole(&blob.spec))
    }

    pub(super) fn set_complete(&mut self, name: &str, new: Option<Complete>, catalog: &mut Catalog, now: Duration) {
        let old = self.complete.remove(name);
        for (complete, change) in [(&new, 1), (&old, -1)] {
            let Some(complete) = complete.as_ref().filter(|complete| complete.is_superseded) else { continue };
            // A file must not keep its successor out. A tag does, since something may depend on a working image.
            let retention = if complete.version.head().kind().is_some() { Retention::Firm } else { Retention::Weak };
            complete.specs().for_each(|spec| catalog.retain(spec, retention, change, now));
            complete.descriptions().for_each(|known| self.index_blobs(known, change > 0));
        }
        if !old.iter().flat_map(Complete::specs).eq(new.iter().flat_map(Complete::specs)) {
            self.unsaved.insert(name.to_owned());
        }
        self.complete.extend(new.map(|new| (name.to_owned(), new)));
    }
}

//! Chooses the earlier content from which a new one is made, so that only their difference travels.

use super::Library;
use super::version::{Blob, Version};
use crate::catalog::Catalog;
use crate::delta::MIN_BYTES;
use crate::description::ATTACHMENTS;
use crate::spec::Spec;
use peat_images::FOLDER;
use std::time::SystemTime;

/// Most versions of one path that are remembered.
const MAX_EARLIER: usize = 4;

impl Library {
    /// The base of a file is its last complete version, also if that was deleted. That of an attachment is the newest
    /// one with its path.
    pub(super) fn choose_base(&mut self, name: &str, new: Spec, written: SystemTime, catalog: &mut Catalog) {
        let path = name.strip_prefix(ATTACHMENTS).and_then(|rest| rest.split_once('/'));
        let key = path.map_or_else(|| name.to_owned(), |(_, path)| format!("{ATTACHMENTS}{path}"));
        if path.is_some() {
            self.remember(&key, new, written);
        }
        // After a start, the descriptions come in the order of their names.
        let earlier = self.earlier.get(&key).into_iter().flatten().map(|(_, spec)| *spec);
        let last = self.complete.get(name).and_then(|old| old.version.specs().next());
        let base = last.or_else(|| earlier.clone().rfind(|spec| catalog.is_whole(spec)));
        earlier.chain([new]).for_each(|spec| set_base(spec, base, catalog));
    }

    /// Notes a version whose content may outlast its description.
    pub(super) fn remember(&mut self, key: &str, spec: Spec, written: SystemTime) {
        if spec.size >= MIN_BYTES {
            let earlier = self.earlier.entry(key.to_owned()).or_default();
            earlier.retain(|(_, other)| *other != spec);
            earlier.insert(earlier.partition_point(|(other, _)| *other <= written), (written, spec));
            earlier.drain(..earlier.len().saturating_sub(MAX_EARLIER));
        }
    }

    /// An image is compared with the last complete version of its tag, or else with the newest tag of its repository.
    /// The base of a layer is the replaced one that is nearest in size. Compression leaves nothing in common.
    pub(super) fn choose_bases(&self, newest: &Version, catalog: &mut Catalog) {
        let missing = Vec::from_iter(uncompressed(newest).filter(|blob| !catalog.is_whole(&blob.spec)));
        if missing.is_empty() {
            return;
        }
        let Some((_, image)) = newest.head().place.as_ref() else { return };
        let prefix = format!("{FOLDER}{}", image.repository);
        let tags = self.complete.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(&prefix));
        let is_sibling =
            |old: &&Version| old.head().place.as_ref().is_some_and(|it| it.1.repository == image.repository);
        let Some(old) = tags.map(|(_, old)| &old.version).filter(is_sibling).max_by_key(|old| base_rank(old, newest))
        else {
            return;
        };
        let replaced = Vec::from_iter(uncompressed(old).filter(|it| catalog.is_whole(&it.spec) && !has(newest, it)));
        for new in missing {
            set_base(new.spec, replaced.iter().min_by_key(|old| distance(old, new)).map(|old| old.spec), catalog);
        }
    }

    /// Forgets the versions whose content is gone.
    pub(super) fn sweep_earlier(&mut self, catalog: &Catalog) {
        self.earlier.retain(|_, earlier| {
            earlier.retain(|(_, spec)| catalog.get(spec.id()).is_some());
            !earlier.is_empty()
        });
    }
}

/// The blob with the lowest distance is the base of `new`: one with the same usage comes first, and then the nearest in
/// size.
fn distance(old: &Blob, new: &Blob) -> (bool, u64) {
    (old.usage != new.usage, old.spec.size.abs_diff(new.spec.size))
}

/// The version with the highest rank is the base of `newest`: an earlier version of the same tag, or else the one that
/// was written last.
fn base_rank(old: &Version, newest: &Version) -> (bool, SystemTime) {
    (old.head().name() == newest.head().name(), old.head().document.written)
}

fn set_base(new: Spec, base: Option<Spec>, catalog: &mut Catalog) {
    if let Some(base) = base.filter(|base| *base != new) {
        catalog.update(new.id(), |content| content.base = Some(base.id()));
    }
}

fn has(version: &Version, blob: &Blob) -> bool {
    version.specs().any(|spec| spec == blob.spec)
}

fn uncompressed(version: &Version) -> impl Iterator<Item = &Blob> {
    let is_compressed = |media_type: &str| ["gzip", "zstd"].iter().any(|name| media_type.contains(name));
    let blobs = version.0.iter().flat_map(|known| &known.blobs).filter(|blob| blob.spec.size >= MIN_BYTES);
    blobs.filter(move |blob| blob.view.as_ref().is_some_and(|view| !is_compressed(&view.content_type)))
}

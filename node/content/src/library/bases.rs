//! Chooses the earlier content from which a new one is made, so that only their difference travels.

use super::Library;
use super::version::{Blob, Version};
use crate::catalog::Catalog;
use crate::delta::MIN_BYTES;
use crate::description::ATTACHMENTS;
use crate::spec::Spec;

impl Library {
    /// The base of a file is its last complete version. That of an attachment is the last one with its path.
    pub(super) fn choose_base(&mut self, name: &str, new: Spec, catalog: &mut Catalog) {
        if new.size < MIN_BYTES {
            return;
        }
        let mut base = self.complete.get(name).and_then(|old| old.version.specs().next());
        if let Some((_, path)) = name.strip_prefix(ATTACHMENTS).and_then(|rest| rest.split_once('/')) {
            let earlier = self.attachments.entry(path.to_owned()).or_default();
            earlier.retain(|other| *other != new);
            base = earlier.iter().rfind(|other| catalog.is_whole(other)).copied();
            earlier.push(new);
        }
        set_base(new, base, catalog);
    }

    /// The base of a tag's new layer is the replaced one that is nearest in size. Compression leaves nothing in common.
    pub(super) fn choose_bases(&self, newest: &Version, catalog: &mut Catalog) {
        let Some(old) = self.complete.get(newest.head().name()).filter(|old| old.is_superseded) else { return };
        let only_in = |version, other| uncompressed(version).filter(move |blob| !has(other, blob));
        let replaced = Vec::from_iter(only_in(&old.version, newest).filter(|blob| catalog.is_whole(&blob.spec)));
        for new in only_in(newest, &old.version) {
            let alike = replaced.iter().filter(|old| old.usage == new.usage).map(|old| old.spec);
            set_base(new.spec, alike.min_by_key(|old| old.size.abs_diff(new.spec.size)), catalog);
        }
    }

    /// Forgets the attachments whose content is gone.
    pub(super) fn sweep_attachments(&mut self, catalog: &Catalog) {
        self.attachments.retain(|_, earlier| {
            earlier.retain(|spec| catalog.get(spec.id()).is_some());
            !earlier.is_empty()
        });
    }
}

fn set_base(new: Spec, base: Option<Spec>, catalog: &mut Catalog) {
    if let Some(base) = base {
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

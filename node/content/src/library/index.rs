//! Finds the descriptions of images by repository, blob and subject.

use super::Library;
use super::version::{BlobKey, Kind, Known};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Library {
    /// Adds a description of an image to the indexes, or removes it.
    pub(super) fn index(&mut self, known: &Arc<Known>, is_added: bool) {
        let Some((kind, name)) = &known.place else { return };
        let count = self.repositories.entry(name.repository.clone()).or_default();
        *count = if is_added { *count + 1 } else { *count - 1 };
        if *count == 0 {
            self.repositories.remove(&name.repository);
        }
        if let Some(entry) = known.subject().map(|subject| (subject, known.name().to_owned())) {
            _ = if is_added { self.referrers.insert(entry) } else { self.referrers.remove(&entry) };
        }
        self.index_blobs(known, is_added);
        self.collected.list(&known.document.description, is_added);
        if *kind == Kind::Member {
            let holders = known.image().and_then(|image| self.holders.get(&image)).into_iter().flatten();
            self.dirty.extend(holders.filter(|holder| lacks_parts(holder)).map(|tag| tag.name().to_owned()));
        } else {
            self.touch_referrers(known);
        }
    }

    pub(super) fn index_blobs(&mut self, known: &Arc<Known>, is_added: bool) {
        for (key, _) in known.views() {
            let holders = self.holders.entry(key.clone()).or_default();
            if is_added {
                holders.push(Arc::clone(known));
            } else if let Some(at) = holders.iter().position(|other| Arc::ptr_eq(other, known)) {
                holders.swap_remove(at);
            }
            if holders.is_empty() {
                self.holders.remove(&key);
            }
        }
    }

    pub(super) fn touch_referrers(&mut self, known: &Known) {
        let names: Vec<_> =
            known.manifests().flat_map(|key| self.referrers_of(key)).map(|it| it.name().to_owned()).collect();
        self.dirty.extend(names);
    }

    pub(super) fn referrers_of(&self, subject: BlobKey) -> impl Iterator<Item = &Arc<Known>> {
        let entries = self.referrers.range((subject.clone(), String::new())..);
        entries.take_while(move |(other, _)| *other == subject).filter_map(|(_, name)| self.images.get(name))
    }

    /// The names of the referrers of some manifests, and of their referrers in turn.
    pub(super) fn all_referrers(&self, mut subjects: Vec<BlobKey>) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        while let Some(subject) = subjects.pop() {
            subjects
                .extend(self.referrers_of(subject).filter(|it| names.insert(it.name())).filter_map(|it| it.image()));
        }
        names
    }

    /// The descriptions of images whose names begin with `prefix`.
    pub(super) fn below(&self, prefix: String) -> impl Iterator<Item = &Arc<Known>> {
        self.images
            .range(prefix.clone()..)
            .take_while(move |(name, _)| name.starts_with(&prefix))
            .map(|(_, known)| known)
    }

    /// The files in the directory of an image.
    pub(super) fn members(&self, (repository, digest): &BlobKey) -> impl Iterator<Item = &Arc<Known>> + use<'_> {
        self.below(format!("{}{digest}/", repository.blobs()))
    }

    /// The present tags and pins that have a blob.
    pub(super) fn references_with(&self, key: &BlobKey) -> impl Iterator<Item = &Arc<Known>> + use<'_> {
        self.holders
            .get(key)
            .into_iter()
            .flatten()
            .filter(|known| known.is_reference())
            .filter(|known| self.is_present(known))
    }

    /// The tags and the pin that stand for an image.
    pub(super) fn references_to<'a>(&'a self, image: &'a BlobKey) -> impl Iterator<Item = &'a Arc<Known>> {
        self.references_with(image).filter(|known| known.view().is_some_and(|view| view.sha256 == image.1))
    }

    /// Whether a present description has a blob.
    pub(super) fn is_in_mesh(&self, key: &BlobKey) -> bool {
        self.holders.get(key).into_iter().flatten().any(|known| self.is_present(known))
    }

    fn is_present(&self, known: &Arc<Known>) -> bool {
        self.images.get(known.name()).is_some_and(|present| Arc::ptr_eq(present, known))
    }
}

/// Whether `known` is a reference that does not list its parts, so that it depends on the descriptions of its members.
fn lacks_parts(known: &Known) -> bool {
    known.is_reference() && known.document.description.image.is_none()
}

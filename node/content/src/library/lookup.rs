//! What a registry and a list of images read.

use super::Library;
use super::version::{BlobKey, Kind, Known, Version};
use crate::catalog::Catalog;
use crate::description::View;
use crate::release::Locked;
use crate::spec::{Hash, Spec};
use peat_images::{Entry, Reference, Repository, Version as Name, is_manifest_type};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::SystemTime;

/// A tag, or an image without one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// Its name.
    pub name: Reference,
    /// The hash of its newest manifest. None if this node cannot decrypt the tag.
    pub digest: Option<Hash>,
    /// The contents of that version which this node needs for a pull.
    pub required: Vec<Spec>,
    /// The hash of the earlier manifest that this node serves meanwhile.
    pub served: Option<Hash>,
    /// The platform that the newest version lacks, so that this node does not switch to it.
    pub lacks: Option<String>,
    /// The name expires so many seconds after it was set.
    pub ttl_secs: Option<u64>,
    /// The platforms that it has.
    pub platforms: BTreeSet<String>,
    /// The nodes that fetch it unasked.
    pub targets: Vec<String>,
    /// The node that has set it. Empty if that is not known.
    pub set_by: String,
    /// When it was set.
    pub set_at: SystemTime,
    /// Whether it stays without a tag.
    pub is_pinned: bool,
}

impl Library {
    /// The last complete version of a file or a tag, if a newer one is not complete yet.
    pub(crate) fn superseded(&self, name: &str, catalog: &Catalog) -> Option<&View> {
        let complete = self.complete.get(name).filter(|it| it.is_superseded && self.is_complete(&it.version, catalog));
        complete?.version.head().view()
    }

    /// The manifest that this node serves for a tag: the newest complete one, or else the newest.
    pub(crate) fn served(&self, name: &str, catalog: &Catalog) -> Option<&View> {
        let deleted = || {
            let tag = Entry::parse(name)?.image;
            let subject = (tag.repository, Hash::try_from(tag.version.subject()?).ok()?);
            self.deleted_referrers(&subject).into_iter().find(|known| known.name() == name)?.view()
        };
        self.superseded(name, catalog).or_else(|| self.newest(name)).or_else(deleted)
    }

    /// Whether a tag exists, and this node cannot decrypt it.
    pub(crate) fn lacks_key(&self, name: &str) -> bool {
        self.images.get(name).is_some_and(|tag| tag.view().is_none())
    }

    /// The content of a tag, pin or member.
    pub(crate) fn newest(&self, name: &str) -> Option<&View> {
        self.images.get(name)?.view()
    }

    /// The contents that the newest version of a tag needs here.
    pub(crate) fn required(&self, name: &str) -> Vec<Spec> {
        let version = self.images.get(name).map(|tag| self.version_of(tag));
        version.iter().flat_map(|it| it.required(&self.rules.platforms)).map(|blob| blob.spec).collect()
    }

    /// A blob of a repository. Encryption may give it several contents, of which one that is here wins.
    pub(crate) fn blob(&self, key: &BlobKey, is_manifest: bool, catalog: &Catalog) -> Option<&View> {
        let blobs = self.holders.get(key).into_iter().flatten().flat_map(|known| &known.blobs);
        let views = blobs.filter_map(|blob| blob.view.as_ref()).chain(self.staged.get(key).map(|(view, _)| view));
        let mut views =
            views.filter(|view| view.sha256 == key.1 && (!is_manifest || is_manifest_type(&view.content_type)));
        let first = views.next()?;
        let mut others = views.filter(|view| view.content != first.content);
        Some(if catalog.is_whole(&first.content) {
            first
        } else {
            others.find(|it| catalog.is_whole(&it.content)).unwrap_or(first)
        })
    }

    pub(crate) fn blob_anywhere(&self, digest: Hash, catalog: &Catalog) -> Option<&View> {
        let mut repositories = self.repositories.keys().chain(self.staged.keys().map(|(repository, _)| repository));
        repositories.find_map(|repository| self.blob(&(repository.clone(), digest), false, catalog))
    }

    /// The blobs that the tags and the pin of an image list. None if none of them has a list.
    pub(crate) fn blobs_of(&self, image: &BlobKey) -> Option<BTreeMap<Hash, View>> {
        let references = self.references_to(image).filter(|known| known.document.description.image.is_some());
        let blobs = references.flat_map(|known| known.views()).map(|(_, view)| (view.sha256, view.clone()));
        Some(blobs.collect()).filter(|blobs: &BTreeMap<_, _>| !blobs.is_empty())
    }

    /// The manifests whose subject is a manifest.
    pub(crate) fn referrers(&self, subject: BlobKey) -> Vec<View> {
        let all = self.deleted_referrers(&subject).into_iter().chain(self.referrers_of(subject));
        let views = all.filter(|known| known.kind() == Some(Kind::Pin)).filter_map(|known| known.view());
        views.map(|view| (view.sha256, view.clone())).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The referrers of some manifests, and theirs in turn, that are whole here.
    pub(crate) fn locked_referrers(&self, subjects: Vec<BlobKey>, catalog: &Catalog) -> Vec<Locked> {
        let referrers = self.all_referrers(subjects).into_iter().filter_map(|name| self.images.get(name));
        referrers
            .filter(|known| known.blobs.iter().all(|blob| catalog.is_whole(&blob.spec)))
            .filter_map(|known| lock(known))
            .collect()
    }

    /// The repositories after a name, in byte order.
    pub(crate) fn repositories<'a>(&'a self, after: &'a str) -> impl Iterator<Item = &'a Repository> {
        self.repositories.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)).map(|(name, _)| name)
    }

    /// Up to `limit` tags after one, in byte order. None if the repository does not exist.
    pub(crate) fn tags(&self, repository: &Repository, after: &str, limit: usize) -> Option<Vec<String>> {
        let prefix = repository.tags();
        let names = self.images.range((Bound::Excluded(format!("{prefix}{after}")), Bound::Unbounded));
        let tags = names.map_while(|(name, _)| name.strip_prefix(&prefix)).take(limit).map(str::to_owned);
        self.repositories.contains_key(repository.as_str()).then(|| tags.collect())
    }

    /// The tags of a repository, and its images that are no part of another and about no other.
    pub(crate) fn list(&self, repository: &Repository, catalog: &Catalog) -> Vec<Listed> {
        let mut listed: Vec<_> =
            self.below(repository.tags()).filter_map(|tag| self.listed(&self.version_of(tag), catalog)).collect();
        let tagged: BTreeSet<_> = listed.iter().filter_map(|tag| tag.digest).collect();
        for image in self.images_of(repository).into_iter().filter(|(_, digest)| !tagged.contains(digest)) {
            let pin = self.images.get(&name_of(&image).file());
            let is_other = |known: &Arc<Known>| known.image().as_ref() != Some(&image);
            let is_inner = self.holders.get(&image).is_some_and(|holders| holders.iter().any(is_other));
            let has_subject = pin.and_then(|pin| pin.subject()).is_some_and(|it| self.holders.contains_key(&it));
            if pin.is_some_and(|pin| is_pinned(pin)) || !is_inner && !has_subject {
                let version =
                    pin.map_or_else(|| Version(self.members(&image).cloned().collect()), |it| self.version_of(it));
                listed.extend(self.listed(&version, catalog));
            }
        }
        listed
    }

    /// The images of a repository that have a pin or a directory.
    pub(super) fn images_of(&self, repository: &Repository) -> BTreeSet<BlobKey> {
        self.below(repository.blobs()).filter_map(|known| known.image()).collect()
    }

    /// Whether an image stays without a tag. Earlier releases had no pins, so all that they have stored does.
    pub(super) fn stays(&self, image: &BlobKey) -> bool {
        self.images.get(&name_of(image).file()).is_some_and(|pin| is_pinned(pin))
            || self.members(image).any(|member| !member.document.description.is_member)
    }

    fn listed(&self, version: &Version, catalog: &Catalog) -> Option<Listed> {
        let head = version.head();
        let image = head.image();
        let description = &head.document.description;
        let required: BTreeMap<_, _> =
            version.required(&self.rules.platforms).map(|it| (it.spec.id(), it.spec)).collect();
        Some(Listed {
            name: head.place.as_ref()?.1.clone(),
            digest: image.as_ref().map(|(_, digest)| *digest),
            lacks: self.lost_platform(version).cloned(),
            ttl_secs: description.ttl_secs,
            required: required.into_values().collect(),
            served: self
                .superseded(head.name(), catalog)
                .map(|view| view.sha256)
                .filter(|old| image.as_ref().is_none_or(|it| it.1 != *old)),
            platforms: version.platforms().cloned().collect(),
            targets: description.targets.clone(),
            set_by: description.image.as_ref().map(|image| image.set_by.clone()).unwrap_or_default(),
            set_at: head.document.written,
            is_pinned: image.is_some_and(|image| self.stays(&image)),
        })
    }
}

pub(super) fn name_of((repository, digest): &BlobKey) -> Reference {
    Reference { repository: repository.clone(), version: Name::Digest(digest.to_string()) }
}

/// False for the pin of a referrer, which stays only with its subject.
pub(super) fn is_pinned(pin: &Known) -> bool {
    pin.document.description.image.as_ref().is_none_or(|image| image.is_pinned)
}

/// A referrer with all its parts. None if it has no name, or if this node cannot decrypt a part.
fn lock(known: &Known) -> Option<Locked> {
    let (_, Reference { repository, version }) = known.place.as_ref()?;
    let parts = known.blobs[1..].iter().map(|blob| Some((blob.view.clone()?, blob.usage.clone())));
    Some(Locked {
        repository: repository.to_string(),
        tag: if let Name::Tag(tag) = version { Some(tag.clone()) } else { None },
        subject: known.document.description.image.as_ref()?.subject,
        manifest: known.view()?.clone(),
        parts: parts.collect::<Option<_>>()?,
    })
}

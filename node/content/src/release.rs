//! The releases of a PeatDelivery: their locks, and what the registry of a site answers from them. No I/O.
//!
//! A lock is a file that lists every blob of a release. An order names it by its hash, so a site depends on no tag and no
//! other description that somebody could change.

use crate::description::{Usage, View};
use crate::platforms::{Need, needs};
use crate::spec::{Hash, Spec};
use crate::values::has_values;
use peat_images::{Packed, Part, Reference, Repository, Version, is_manifest_type, platform, trial};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The part of a store in deliveries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It takes pushes, which sites fetch only when a delivery names them.
    Hub,
    /// It serves the releases that the hub orders.
    Site,
}

/// The content of a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// [`Self::FORMAT`].
    pub format: u32,
    /// The host of the hub's registry, or nothing. Names may begin with it.
    pub host: String,
    /// The artifact, what it includes, and the referrers of those.
    pub images: Vec<Locked>,
}

/// One image of a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locked {
    /// Its repository.
    pub repository: String,
    /// Its tag.
    pub tag: Option<String>,
    /// The manifest that it is about.
    pub subject: Option<Hash>,
    /// Its manifest or index.
    pub manifest: View,
    /// All that this refers to.
    pub parts: Vec<(View, Usage)>,
}

/// What the registry of a site serves.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Delivered {
    hosts: BTreeSet<String>,
    repositories: BTreeMap<String, Served>,
    /// An artifact that the store has made, with its name.
    made: Option<(Reference, Packed)>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Served {
    tags: BTreeMap<String, View>,
    blobs: BTreeMap<Hash, View>,
    /// The manifests of referrers, by their subject and their own hash.
    referrers: BTreeMap<Hash, BTreeMap<Hash, View>>,
}

impl Lock {
    /// The format that this release writes and reads.
    pub const FORMAT: u32 = 1;

    /// Each content, and whether a node with these platforms needs it for a pull.
    pub fn contents<'a>(&'a self, platforms: &'a [String]) -> impl Iterator<Item = (Spec, bool)> + 'a {
        self.images.iter().flat_map(move |image| {
            let needs = needs(image.parts.iter().map(|(_, usage)| usage), platforms);
            let parts = image.parts.iter().zip(needs).map(|((view, _), need)| (view.content, need == Need::Required));
            parts.chain([(image.manifest.content, true)])
        })
    }

    /// The contents with the values of a release of charts, each with the digest by which orders name this release.
    /// They include the blobs of its signatures.
    pub fn values(&self) -> impl Iterator<Item = (Spec, Hash)> {
        let artifact = self.images.first().map(|image| image.manifest.sha256);
        let values = self.images.iter().flat_map(|image| image.views().filter(|it| has_values(&image.repository, it)));
        values.filter_map(move |view| Some((view.content, artifact?)))
    }

    /// The first image that is built for Linux, but for none of these platforms. An empty list stands for all.
    pub fn foreign_image(&self, platforms: &[String]) -> Option<&Locked> {
        self.images.iter().find(|image| {
            let mut built = image.parts.iter().flat_map(|(_, usage)| &usage.platforms);
            image.subject.is_none()
                && built.clone().any(|it| it.starts_with("linux/"))
                && !built.any(|it| runs_on(it, platforms))
        })
    }

    /// Adds a referrer, or replaces the one with its tag. None is ever removed, since sites may depend on it.
    pub fn extend(&mut self, new: Locked) {
        match self.images.iter_mut().find(|old| is_same_referrer(old, &new)) {
            Some(old) if old.manifest.sha256 != new.manifest.sha256 => *old = new,
            Some(_) => {}
            None => self.images.push(new),
        }
    }
}

/// Whether `new` takes the place of `old`. A referrer is identified by its repository and tag, or without a tag by its
/// manifest.
fn is_same_referrer(old: &Locked, new: &Locked) -> bool {
    (&old.repository, &old.tag) == (&new.repository, &new.tag)
        && (new.tag.is_some() || old.manifest.sha256 == new.manifest.sha256)
}

/// Whether an image for the platform `built` runs on one of `platforms`. An empty list stands for all.
fn runs_on(built: &str, platforms: &[String]) -> bool {
    platforms.is_empty() || platforms.iter().any(|own| platform::matches(own, built))
}

impl Locked {
    /// Its manifest, and its parts.
    pub fn views(&self) -> impl Iterator<Item = &View> {
        self.parts.iter().map(|(view, _)| view).chain([&self.manifest])
    }
}

impl Delivered {
    /// Adds a release. Its tags replace those of earlier ones. `alias`: a further tag for its artifact.
    pub fn add(&mut self, lock: &Lock, alias: Option<&str>) {
        self.hosts.insert(lock.host.replace(':', "_"));
        for (index, image) in lock.images.iter().enumerate() {
            let served = self.repositories.entry(image.repository.clone()).or_default();
            let manifest = &image.manifest;
            let alias = if index == 0 { alias } else { None };
            let tags = image.tag.as_deref().into_iter().chain(alias);
            served.tags.extend(tags.map(|tag| (tag.to_owned(), manifest.clone())));
            for view in image.views() {
                let known = served.blobs.entry(view.sha256).or_insert_with(|| view.clone());
                if !is_manifest_type(&known.content_type) {
                    known.clone_from(view);
                }
            }
            if let Some(subject) = image.subject {
                served.referrers.entry(subject).or_default().insert(manifest.sha256, manifest.clone());
            }
        }
    }

    /// Sets the artifact that the store has made.
    pub fn set_made(&mut self, name: Reference, artifact: Packed) {
        self.made = Some((name, artifact));
    }

    /// A manifest or blob that is in memory: of that artifact, or of the [`trial`] image.
    pub fn in_memory(&self, Reference { repository, version }: &Reference) -> Option<&Part> {
        let below_host = repository.as_str().split_once('/').map(|(_, path)| path);
        if [Some(repository.as_str()), below_host].contains(&Some(trial::REPOSITORY)) {
            return match version {
                Version::Tag(tag) => trial::manifest(tag),
                Version::Digest(hex) => trial::part(hex),
            };
        }
        let (name, artifact) = self.made.as_ref().filter(|(name, _)| name.repository == *repository)?;
        match version {
            Version::Tag(_) => (*version == name.version).then_some(&artifact.manifest),
            Version::Digest(hex) => artifact.part(hex),
        }
    }

    /// Whether it serves an image.
    pub fn has(&self, Reference { repository, version }: &Reference) -> bool {
        match version {
            Version::Tag(tag) => self.tag(repository, tag).is_some(),
            Version::Digest(hex) => {
                Hash::try_from(hex.clone()).is_ok_and(|it| self.blob(repository, it, true).is_some())
            }
        }
    }

    /// The manifest of a tag.
    pub fn tag(&self, repository: &Repository, tag: &str) -> Option<View> {
        self.served(repository)?.tags.get(tag).cloned()
    }

    /// A blob. `is_manifest`: only if it is a manifest or an index.
    pub fn blob(&self, repository: &Repository, digest: Hash, is_manifest: bool) -> Option<View> {
        self.served(repository)?
            .blobs
            .get(&digest)
            .filter(|it| !is_manifest || is_manifest_type(&it.content_type))
            .cloned()
    }

    /// The manifests that are about a manifest.
    pub fn referrers(&self, repository: &Repository, subject: Hash) -> Vec<View> {
        let referrers = self.served(repository).and_then(|served| served.referrers.get(&subject));
        referrers.into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    /// The tags after one, in byte order. None if the repository does not exist.
    pub fn tags(&self, repository: &Repository, after: &str) -> Option<Vec<String>> {
        Some(self.served(repository)?.tags.keys().filter(|tag| tag.as_str() > after).cloned().collect())
    }

    /// The repositories after a name, in byte order.
    pub fn repositories(&self, after: &str) -> Vec<String> {
        self.repositories.keys().filter(|name| name.as_str() > after).cloned().collect()
    }

    fn served(&self, repository: &Repository) -> Option<&Served> {
        let at_hub = repository.as_str().split_once('/').filter(|(host, _)| self.hosts.contains(*host));
        let at_hub = at_hub.and_then(|(_, name)| self.repositories.get(name.parse::<Repository>().ok()?.as_str()));
        at_hub.or_else(|| self.repositories.get(repository.as_str()))
    }
}

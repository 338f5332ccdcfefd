//! The descriptions that make up one version of a file or an image.

use crate::description::{Record, Usage, View, file_key};
use crate::platforms::{Need, needs};
use crate::spec::{Hash, Spec};
use peat_images::{Entry, Reference, Repository, Version as Name, is_manifest_type};
use peat_store::encryption::documents::DocumentCipher;
use std::sync::Arc;

/// A manifest or another blob, in a repository.
pub(super) type BlobKey = (Repository, Hash);

/// One content of a description.
#[derive(Debug)]
pub(super) struct Blob {
    pub(super) spec: Spec,
    /// None if this node cannot decrypt it.
    pub(super) view: Option<View>,
    pub(super) usage: Usage,
}

/// What a description is to the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Tag,
    Pin,
    /// One blob in the directory of an image.
    Member,
}

/// A description that has been read.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) document: Record,
    /// None for a file that is no part of an image.
    pub(super) place: Option<(Kind, Reference)>,
    /// Its own content, and then its parts.
    pub(super) blobs: Box<[Blob]>,
}

pub(super) fn digest_of(image: &Reference) -> Option<Hash> {
    let Name::Digest(hex) = &image.version else { return None };
    Hash::try_from(hex.clone()).ok()
}

impl Known {
    pub(super) fn new(document: Record, cipher: &DocumentCipher) -> Self {
        let description = &document.description;
        let key = file_key(&document.name);
        let view = key.as_ref().and_then(|key| description.view(key, cipher).ok());
        let place = Entry::parse(&document.name).and_then(|Entry { image, blob }| match (&image.version, blob) {
            (Name::Tag(_), _) => Some((Kind::Tag, image)),
            (Name::Digest(hex), None) => may_be_blob(view.as_ref(), hex).then_some((Kind::Pin, image)),
            (Name::Digest(_), Some(hex)) => may_be_blob(view.as_ref(), &hex).then_some((Kind::Member, image)),
        });
        let is_reference = place.as_ref().is_some_and(|(kind, _)| *kind != Kind::Member);
        let image = if is_reference { description.image.as_ref() } else { None };
        let parts = image.into_iter().flat_map(|image| &image.parts).map(|part| Blob {
            spec: part.content,
            view: key.as_ref().and_then(|key| part.view(key, cipher).ok()),
            usage: part.usage.clone(),
        });
        let blobs =
            [Blob { spec: description.content, view, usage: Usage::default() }].into_iter().chain(parts).collect();
        Self { document, place, blobs }
    }

    pub(super) fn name(&self) -> &str {
        &self.document.name
    }

    pub(super) fn kind(&self) -> Option<Kind> {
        self.place.as_ref().map(|(kind, _)| *kind)
    }

    pub(super) fn is_reference(&self) -> bool {
        matches!(self.kind(), Some(Kind::Tag | Kind::Pin))
    }

    pub(super) fn view(&self) -> Option<&View> {
        self.blobs[0].view.as_ref()
    }

    /// The manifest of the image that it stands for, or belongs to.
    pub(super) fn image(&self) -> Option<BlobKey> {
        let (_, name) = self.place.as_ref()?;
        Some((name.repository.clone(), digest_of(name).or_else(|| Some(self.view()?.sha256))?))
    }

    /// The manifest that it is about, if it is a referrer.
    pub(super) fn subject(&self) -> Option<BlobKey> {
        let subject = match self.place.as_ref()? {
            (Kind::Tag, name) => Hash::try_from(name.version.subject()?).ok(),
            (Kind::Pin, _) => self.document.description.image.as_ref()?.subject,
            (Kind::Member, _) => None,
        };
        Some((self.place.as_ref()?.1.repository.clone(), subject?))
    }

    /// Its blobs that this node can decrypt.
    pub(super) fn views(&self) -> impl Iterator<Item = (BlobKey, &View)> {
        let views = self.blobs.iter().filter_map(|blob| blob.view.as_ref());
        views.filter_map(|view| Some(((self.place.as_ref()?.1.repository.clone(), view.sha256), view)))
    }

    pub(super) fn manifests(&self) -> impl Iterator<Item = BlobKey> {
        self.views().filter(|(_, view)| is_manifest_type(&view.content_type)).map(|(key, _)| key)
    }
}

/// Whether a file may be the blob with the hash `hex`. A file that only has the name of a blob is not that blob.
/// Without a `view`, this node cannot tell.
fn may_be_blob(view: Option<&View>, hex: &str) -> bool {
    view.is_none_or(|view| view.sha256.to_string() == hex)
}

/// A description that lists all its blobs, or a tag of an earlier release followed by the files of its directory.
#[derive(Debug, Clone)]
pub(super) struct Version(pub(super) Vec<Arc<Known>>);

impl Version {
    pub(super) fn head(&self) -> &Known {
        &self.0[0]
    }

    pub(super) fn specs(&self) -> impl Iterator<Item = Spec> {
        self.0.iter().flat_map(|known| &known.blobs).map(|blob| blob.spec)
    }

    /// The platforms that it has, each as often as it has blobs.
    pub(super) fn platforms(&self) -> impl Iterator<Item = &String> {
        self.head().blobs.iter().filter(|blob| !blob.usage.is_attestation).flat_map(|blob| &blob.usage.platforms)
    }

    /// Its blobs for a node with these platforms.
    pub(super) fn blobs<'a>(&'a self, platforms: &'a [String]) -> impl Iterator<Item = (&'a Blob, Need)> {
        let blobs = || self.0.iter().flat_map(|known| &known.blobs);
        blobs().zip(needs(blobs().map(|blob| &blob.usage), platforms))
    }

    pub(super) fn required<'a>(&'a self, platforms: &'a [String]) -> impl Iterator<Item = &'a Blob> {
        self.blobs(platforms).filter(|(_, need)| *need == Need::Required).map(|(blob, _)| blob)
    }

    /// False while the directory of a tag of an earlier release has not arrived.
    pub(super) fn has_all_descriptions(&self) -> bool {
        let head = self.head();
        if head.kind().is_none() || head.document.description.image.is_some() {
            return true;
        }
        let manifest = head.view().map(|view| view.sha256);
        self.0.len() > 2 && self.0[1..].iter().any(|member| member.view().map(|view| view.sha256) == manifest)
    }
}

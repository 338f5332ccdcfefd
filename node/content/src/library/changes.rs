//! The writes that put, delete and prune images.
//!
//! Besides its tag or pin, an image gets a directory with a file for each blob. That keeps an image whose tag has moved,
//! and it is all that earlier releases read.

use super::Library;
use super::collected::withdrawal;
use super::lookup::{is_pinned, name_of};
use super::version::{BlobKey, Kind, Known, digest_of};
use crate::description::{Description, DescriptionError, Image, Part, Priority, Usage, View, file_key};
use crate::spec::{Hash, Id};
use peat_images::{Reference, Repository, Version as Name};
use peat_node_core::ids::Key;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The most referrers that a tag or a pin lists, and so protects from a concurrent prune.
const MAX_LISTED_REFERRERS: usize = 200;

/// Why an image is not changed.
#[expect(missing_docs, reason = "the messages describe the variants")]
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("the mesh has no {0}: see `peat-node image list`")]
    NotFound(Reference),
    #[error("{name} was set by {by}, and this node has --protect-tags: change it there, or use another tag")]
    Protected { name: Reference, by: String },
    #[error("{name} is a part of {by}: delete that instead")]
    Needed { name: Reference, by: Reference },
    #[error(transparent)]
    Description(#[from] DescriptionError),
}

/// What a caller says about an image.
#[derive(Debug, Clone, Default)]
pub struct ImageOptions {
    /// The nodes that fetch it unasked. None: those that the name had.
    pub targets: Option<Vec<String>>,
    /// Its priority on links. None: the one that the name had.
    pub priority: Option<Priority>,
    /// The name expires after so many seconds.
    pub ttl_secs: Option<u64>,
    /// Whether an image that is named by its digest stays until it is deleted.
    pub is_pinned: bool,
}

/// An image whose blobs are known.
#[derive(Debug)]
pub struct NewImage {
    /// Its name.
    pub name: Reference,
    /// Its manifest or index.
    pub manifest: View,
    /// All that the manifest refers to.
    pub parts: Vec<(View, Usage)>,
    /// The manifest that it is about.
    pub subject: Option<Hash>,
    /// What the caller says about it.
    pub options: ImageOptions,
}

/// A description to write, or to delete.
#[derive(Debug, Clone)]
pub struct Write {
    /// The name of its file.
    pub name: String,
    /// None deletes it.
    pub description: Option<Description>,
    /// Whether it is written even if it is unchanged, so that it wins over earlier writes of other nodes.
    pub asserts: bool,
}

impl Write {
    /// A write that costs nothing if the node has the same description.
    const fn if_changed(name: String, description: Option<Description>) -> Self {
        Self { name, description, asserts: false }
    }
}

/// Groups of writes. Each must be durable before the next begins.
pub type Plan = Vec<Vec<Write>>;

/// What a delete or a prune removes.
#[derive(Debug, Default)]
pub struct Removal {
    /// The tags.
    pub tags: Vec<Reference>,
    /// The images, by their digests.
    pub images: Vec<Reference>,
    /// The bytes of the blobs that nothing else in their repository has.
    pub bytes: u64,
    /// The writes.
    pub plan: Plan,
}

/// Tags by their files, and images with their pins and directories.
#[derive(Debug, Default)]
struct Selection {
    tags: BTreeSet<String>,
    images: BTreeSet<BlobKey>,
}

/// The values that all writes of one put share.
struct Put<'a> {
    library: &'a Library,
    image: &'a NewImage,
    /// The name of the image with the digest of its manifest.
    by_digest: &'a Reference,
    targets: Vec<String>,
    priority: Priority,
    now: SystemTime,
}

impl Put<'_> {
    /// Returns the key of `file`, and a description of `view` with the settings of this put.
    fn describe(&self, file: &str, view: &View) -> Result<(Key, Description), DescriptionError> {
        let key = file_key(file).ok_or_else(|| DescriptionError::Invalid("the name is too long".to_owned()))?;
        let mut description = Description::new(&key, view, &self.library.holder.cipher)?;
        description.targets = self.targets.clone();
        description.priority = self.priority;
        description.ttl_secs = self.image.options.ttl_secs;
        description.is_on_demand = self.library.rules.is_hub;
        Ok((key, description))
    }

    /// The write that adds the blob `view` to the directory of the image.
    fn member(&self, view: &View) -> Result<Write, DescriptionError> {
        let file = format!("{}{}", self.by_digest.path(), view.sha256);
        let (_, mut description) = self.describe(&file, view)?;
        description.is_member = true;
        if let Some(old) = self.library.images.get(&file) {
            keep_what_others_need(&mut description, old, self.now);
        }
        Ok(Write::if_changed(file, Some(description)))
    }

    /// The write of a file that names the image, such as a tag or a pin. It describes the manifest, and lists the
    /// parts.
    fn reference(&self, file: String, subject: Option<Hash>, is_pinned: bool) -> Result<Write, DescriptionError> {
        let NewImage { name, manifest, .. } = self.image;
        let (key, mut description) = self.describe(&file, manifest)?;
        let cipher = &self.library.holder.cipher;
        let parts = self.image.parts.iter().map(|(view, usage)| Part::new(&key, view, usage.clone(), cipher));
        let parts = parts.collect::<Result<_, _>>()?;
        let set_by = self.library.setter(&file, manifest);
        let is_referrer = subject.is_some() || name.version.subject().is_some();
        let blobs = self.image.parts.iter().map(|(view, _)| view).chain([manifest]);
        let subjects = if is_referrer {
            Default::default()
        } else {
            blobs.map(|view| (name.repository.clone(), view.sha256)).collect()
        };
        let referrers = self.library.all_referrers(subjects);
        let referrers = referrers.into_iter().take(MAX_LISTED_REFERRERS).map(str::to_owned).collect();
        description.image = Some(Box::new(Image { parts, set_by, subject, is_pinned, referrers, is_collected: false }));
        // Under `--protect-tags`, repeating another node's tag must not undo a concurrent move by that node.
        let asserts = self.library.images.get(&file).is_none_or(|old| self.library.check_is_own(old).is_ok());
        Ok(Write { name: file, description: Some(description), asserts })
    }
}

impl Library {
    pub(crate) fn plan_put(&self, image: &NewImage, now: SystemTime) -> Result<Plan, ImageError> {
        let NewImage { name, manifest, parts, subject, options } = image;
        let by_digest = name.with_digest(&manifest.sha256.to_string());
        let old = self.images.get(&name.file());
        if let Some(old) = old
            && may_remove_image(old, image)
        {
            self.check_is_own(old)?;
        }
        let old = old.map(|old| &old.document.description);
        let targets = options.targets.clone().or_else(|| Some(old?.targets.clone())).unwrap_or_default();
        let priority = options.priority.or_else(|| Some(old?.priority)).unwrap_or_default();
        let put = Put { library: self, image, by_digest: &by_digest, targets, priority, now };
        let mut references = Vec::new();
        let is_pin = options.is_pinned && *name == by_digest;
        if is_pin || subject.is_some() {
            let was_pinned = self.images.get(&by_digest.file()).is_some_and(|pin| is_pinned(pin));
            references.push(put.reference(by_digest.file(), *subject, is_pin || was_pinned)?);
        }
        if *name != by_digest {
            references.push(put.reference(name.file(), None, false)?);
        }
        let members = parts.iter().map(|(view, _)| put.member(view)).collect::<Result<_, _>>()?;
        Ok(vec![members, vec![put.member(manifest)?], references])
    }

    /// Deletes a tag, or an image with its tags. `cascades`: also what nothing needs any more after that.
    pub(crate) fn plan_delete(&self, name: &Reference, cascades: bool) -> Result<Removal, ImageError> {
        let mut selection = Selection::default();
        let lacks = || ImageError::NotFound(name.clone());
        if let Some(image) = digest_of(name).map(|digest| (name.repository.clone(), digest)) {
            if let Some(other) = self.references_with(&image).find(|known| known.image().as_ref() != Some(&image)) {
                return Err(other
                    .place
                    .clone()
                    .map_or_else(lacks, |(_, by)| ImageError::Needed { name: name.clone(), by }));
            }
            let tags = self.references_to(&image).filter(|known| known.kind() == Some(Kind::Tag));
            selection.tags.extend(tags.map(|tag| tag.name().to_owned()));
            selection.images.insert(image);
        } else {
            let image = self.images.get(&name.file()).ok_or_else(lacks)?.image();
            selection.tags.insert(name.file());
            selection.images.extend(image.filter(|image| cascades && self.is_last_reference(name, image)));
        }
        let selected = self.selected(&selection);
        for reference in selected.iter().filter(|known| known.is_reference()) {
            self.check_is_own(reference)?;
        }
        if selected.is_empty() {
            return Err(lacks());
        }
        if cascades {
            let garbage = |without| self.garbage(&name.repository, without, |_| false);
            let nothing = Selection::default();
            let before = garbage(&nothing);
            let after = garbage(&selection);
            selection.tags.extend(after.tags.difference(&before.tags).cloned());
            selection.images.extend(after.images.difference(&before.images).cloned());
        }
        Ok(self.removal(&selection, Some(name)))
    }

    /// Whether no reference but `name` leads to `image`, so that nothing needs the image once `name` is deleted.
    fn is_last_reference(&self, name: &Reference, image: &BlobKey) -> bool {
        self.references_with(image).all(|known| known.name() == name.file())
    }

    /// Deletes the images of a repository that nothing needs, and that were written before `limit`.
    pub(crate) fn plan_prune(&self, repository: &Repository, limit: SystemTime) -> Removal {
        let is_young = |known: &Known| known.document.written > limit;
        let mut removal = self.removal(&self.garbage(repository, &Selection::default(), is_young), None);
        removal.plan.insert(0, self.collected.expired(limit).map(|it| Write::if_changed(it.clone(), None)).collect());
        removal
    }

    /// The images, and the tags of signatures, that no tag or pin leads to when those in `without` are gone.
    fn garbage(&self, repository: &Repository, without: &Selection, is_young: impl Fn(&Known) -> bool) -> Selection {
        let tags: Vec<_> = self.below(repository.tags()).filter(|tag| !without.tags.contains(tag.name())).collect();
        // A tag that this node cannot decrypt still shows its content.
        let unreadable: BTreeSet<_> =
            tags.iter().filter(|tag| tag.view().is_none()).map(|tag| tag.blobs[0].spec.id()).collect();
        let images = &self.images_of(repository) - &without.images;
        let files = |image: &BlobKey| self.images.get(&name_of(image).file()).into_iter().chain(self.members(image));
        // Signatures may be kept apart from their images, in a repository of their own.
        let has_subject = |tag: &Known| tag.subject().is_some_and(|subject| self.holders.contains_key(&subject));
        let staying = images
            .iter()
            .filter(|image| self.stays(image) || files(image).any(|known| is_spared(known, &is_young, &unreadable)));
        let roots = tags.iter().copied().filter(|tag| !has_subject(tag) || is_young(tag));
        let mut rest: Vec<_> = roots.chain(staying.flat_map(files)).collect();
        let mut seen = BTreeSet::new();
        let mut live = BTreeSet::new();
        while let Some(known) = rest.pop() {
            if without.tags.contains(known.name()) || !seen.insert(known.name()) {
                continue;
            }
            for key in known.manifests().chain(known.image()).filter(|key| live.insert(key.clone())) {
                rest.extend(files(&key).chain(self.referrers_of(key.clone())));
            }
        }
        let tags = tags.iter().filter(|tag| !seen.contains(tag.name())).map(|tag| tag.name().to_owned());
        Selection { tags: tags.collect(), images: &images - &live }
    }

    /// The descriptions of a selection, tags and pins first.
    fn selected(&self, Selection { tags, images }: &Selection) -> Vec<&Arc<Known>> {
        let references = tags.iter().cloned().chain(images.iter().map(|image| name_of(image).file()));
        references
            .filter_map(|name| self.images.get(&name))
            .chain(images.iter().flat_map(|it| self.members(it)))
            .collect()
    }

    /// `named`: what the caller has named. Other referrers go only because their subject does.
    fn removal(&self, selection: &Selection, named: Option<&Reference>) -> Removal {
        let selected = self.selected(selection);
        let names: BTreeSet<_> = selected.iter().map(|known| known.name()).collect();
        let blobs: BTreeMap<_, _> = selected.iter().flat_map(|known| known.views()).collect();
        let withdrawn = named.and_then(|name| digest_of(name).or_else(|| Some(self.newest(&name.file())?.sha256)));
        let deletes = |is_reference| {
            let group = selected.iter().filter(|known| known.is_reference() == is_reference);
            group.flat_map(|known| self.writes_to_delete(known, withdrawn)).collect()
        };
        let names_of = selected.iter().filter_map(|known| Some(known.place.as_ref()?.1.clone()));
        Removal {
            tags: names_of.filter(|name| matches!(name.version, Name::Tag(_))).collect(),
            images: selection.images.iter().map(name_of).collect(),
            bytes: blobs.iter().filter(|(key, _)| self.is_freed(key, &names)).map(|(_, view)| view.size).sum(),
            plan: vec![deletes(true), deletes(false)],
        }
    }

    /// Whether the blob `key` is no longer needed once the descriptions `deleted` are gone. Images can share blobs.
    fn is_freed(&self, key: &BlobKey, deleted: &BTreeSet<&str>) -> bool {
        self.holders.get(key).into_iter().flatten().all(|known| deleted.contains(known.name()))
    }

    /// The writes that delete one description. `withdrawn`: the digest that the caller has named.
    ///
    /// A referrer that is deleted only because of its subject is marked as collected instead.
    fn writes_to_delete(&self, known: &Known, withdrawn: Option<Hash>) -> Vec<Write> {
        let name = known.name().to_owned();
        let marked = marked_as_collected(known);
        let is_named_by_caller = known.view().is_some_and(|view| Some(view.sha256) == withdrawn);
        if !is_named_by_caller {
            return vec![Write::if_changed(name, marked)];
        }
        let record = if self.collected.is_listed(&name) { marked } else { None };
        let record = record.map(|marked| Write::if_changed(withdrawal(&name), Some(marked)));
        record.into_iter().chain([Write::if_changed(name, None)]).collect()
    }

    /// A put that moves nothing does not take a tag from the node that has set it.
    fn setter(&self, file: &str, manifest: &View) -> String {
        let same = self.images.get(file).filter(|old| old.view().is_some_and(|view| view.sha256 == manifest.sha256));
        same.and_then(|old| old.document.description.image.as_ref())
            .map_or(&self.holder.node_id, |it| &it.set_by)
            .clone()
    }

    fn check_is_own(&self, reference: &Known) -> Result<(), ImageError> {
        let by = reference.document.description.image.as_ref().map(|image| &image.set_by);
        match &reference.place {
            Some((_, name)) if self.rules.protects_tags && by != Some(&self.holder.node_id) => {
                let by = by.map_or_else(|| "an earlier release".to_owned(), |node| format!("the node {node}"));
                Err(ImageError::Protected { name: name.clone(), by })
            }
            _ => Ok(()),
        }
    }

    /// Whether a write has arrived here.
    pub(crate) fn has(&self, Write { name, description, .. }: &Write) -> bool {
        match self.images.get(name) {
            Some(known) => Some(&known.document.description) == description.as_ref(),
            None => description.as_ref().is_none_or(Description::is_collected),
        }
    }
}

/// Whether a put of `new` can take the image of the reference `old` away: it moves the reference, or lets it expire.
fn may_remove_image(old: &Known, new: &NewImage) -> bool {
    let is_moved = old.view().map(|view| view.sha256) != Some(new.manifest.sha256);
    is_moved || new.options.ttl_secs.is_some()
}

/// Whether `known` keeps its image from being collected: it is young, or a tag that this node cannot decrypt may lead
/// to it. `unreadable` has the contents of those tags.
fn is_spared(known: &Known, is_young: impl Fn(&Known) -> bool, unreadable: &BTreeSet<Id>) -> bool {
    is_young(known) || (!unreadable.is_empty() && unreadable.contains(&known.blobs[0].spec.id()))
}

/// All names of an image share its directory, so a put never narrows the targets or the life of its files.
fn keep_what_others_need(new: &mut Description, old: &Known, now: SystemTime) {
    let age = now.duration_since(old.document.written).unwrap_or(Duration::ZERO);
    let old = &old.document.description;
    let targets: BTreeSet<_> = new.targets.iter().chain(&old.targets).cloned().collect();
    new.targets = targets.into_iter().collect();
    new.priority = new.priority.max(old.priority);
    new.ttl_secs = new.ttl_secs.zip(old.ttl_secs).map(|(new, old)| new.max(old.saturating_sub(age.as_secs())));
    new.is_member = old.is_member;
}

/// The description of a referrer, with the mark that it is collected. None for any other description.
fn marked_as_collected(known: &Known) -> Option<Description> {
    known.subject()?;
    let mut description = known.document.description.clone();
    description.image.as_mut()?.is_collected = true;
    Some(description)
}

//! Turns descriptions into references to content, and knows which version of each name is complete here. No I/O.
//!
//! A tag or a pin lists all blobs of its image, so that nothing else decides whether they stay or travel. When a name
//! gets a new version, the node keeps the last complete one until the new one is complete too.

mod bases;
mod changes;
mod collected;
mod complete;
mod index;
mod lookup;
mod version;

pub use changes::{ImageError, ImageOptions, NewImage, Plan, Removal, Write};
pub use lookup::Listed;

use crate::catalog::{Catalog, ContentRef, Mode, Retention};
use crate::description::{Description, Details, Record, View, file_key};
use crate::platforms::Need;
use crate::spec::Spec;
use crate::values::{has_values, is_repository_of_releases};
use collected::Collected;
use complete::Complete;
use peat_images::{Entry, FOLDER, Repository};
use peat_node_core::hold::Hold;
use peat_node_core::ids::PeerId;
use peat_node_scratch::Map;
use peat_store::encryption::documents::DocumentCipher;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use version::{BlobKey, Kind, Known, Version};

/// The beginning of the name of a release's lock. Its hash follows.
pub const LOCKS: &str = "peat.releases/";

/// How long an uploaded blob waits for its manifest.
const STAGING_TIME: Duration = Duration::from_secs(6 * 3600);

/// The node whose content this is.
#[derive(Debug)]
pub struct Holder {
    /// Its id.
    pub node_id: String,
    /// Its endpoint id.
    pub endpoint: PeerId,
    /// What it holds.
    pub hold: Hold,
    /// Decrypts descriptions.
    pub cipher: DocumentCipher,
}

/// The node's [settings](crate::Config) for images.
#[derive(Debug)]
pub(crate) struct Rules {
    pub(crate) platforms: Vec<String>,
    pub(crate) protects_tags: bool,
    pub(crate) is_hub: bool,
    /// Whether its cluster is a site, which fetches pushes only for a delivery.
    pub(crate) is_site: bool,
}

#[derive(Debug)]
pub(crate) struct Library {
    holder: Holder,
    pub(crate) rules: Rules,
    /// Until all stored descriptions are known, nothing can be said about an image.
    is_loaded: bool,
    /// The tags, pins and members of images.
    images: BTreeMap<String, Arc<Known>>,
    /// The number of those in each repository.
    repositories: BTreeMap<Repository, usize>,
    /// The descriptions that have a blob, also those of superseded versions.
    holders: BTreeMap<BlobKey, Vec<Arc<Known>>>,
    /// The names of referrers by their subject.
    referrers: BTreeSet<(BlobKey, String)>,
    collected: Collected,
    /// The contents of attachments by their path, and of deleted files by their name. The newest is the last.
    earlier: BTreeMap<String, Vec<(SystemTime, Spec)>>,
    /// The tags and pins whose referrers this node fetches.
    followed: BTreeSet<String>,
    /// Blobs that were uploaded, and when. No manifest names them yet.
    staged: BTreeMap<BlobKey, (View, Duration)>,
    /// Of other files, unless the catalog knows all that a reader needs.
    details: Map<Details>,
    /// Of every complete tag, and of other files only while they are superseded.
    complete: BTreeMap<String, Complete>,
    /// Names to reconsider.
    dirty: BTreeSet<String>,
    /// For the shell: names whose complete version has changed.
    pub(crate) unsaved: BTreeSet<String>,
}

impl Library {
    /// `saved`: the complete versions of the last process.
    pub(crate) fn new(holder: Holder, rules: Rules, saved: Vec<Vec<Record>>, catalog: &mut Catalog) -> Self {
        let (images, repositories, holders, referrers, followed, staged, complete, dirty, unsaved) = Default::default();
        let mut library = Self {
            holder,
            rules,
            is_loaded: false,
            images,
            repositories,
            holders,
            referrers,
            collected: Collected::default(),
            earlier: BTreeMap::new(),
            followed,
            staged,
            details: Map::new(&catalog.scratch),
            complete,
            dirty,
            unsaved,
        };
        saved.into_iter().for_each(|documents| library.load(documents, catalog));
        library
    }

    /// All stored descriptions have been passed on.
    pub(crate) fn set_loaded(&mut self) {
        self.is_loaded = true;
    }

    /// The names that have a complete version, or are collected referrers.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.complete.keys().chain(self.collected.names()).map(String::as_str)
    }

    /// The file `name` is new, has changed, or is gone.
    pub(crate) fn describe(
        &mut self,
        name: &str,
        new: Option<(Description, SystemTime)>,
        catalog: &mut Catalog,
        now: Duration,
    ) {
        let document = new.map(|(description, written)| Record { name: name.to_owned(), description, written });
        let document = self.collected.filter(name, document);
        if let Some(old) = self.images.remove(name) {
            self.index(&old, false);
            if document.is_none() {
                self.keep_deleted_referrer(&old, catalog, now);
            }
        }
        let known = if name.starts_with(FOLDER) { document.clone().map(|document| self.read(document)) } else { None };
        let Some(known) = known.filter(|known| known.place.is_some()) else {
            self.followed.remove(name);
            return self.describe_file(name, document, catalog, now);
        };
        self.index(&known, true);
        if known.is_reference() {
            self.dirty.insert(name.to_owned());
        } else {
            // The tag or pin says which blobs of its image this node needs.
            let content_ref = self.content_ref(name, &known.document.description, catalog);
            let is_member = known.document.description.is_member;
            let is_target = content_ref.is_target && !is_member;
            let is_optional = content_ref.is_optional || is_member && self.skips_platforms(catalog);
            catalog.describe(name, [ContentRef { is_target, is_optional, ..content_ref }], now);
            mark_values(&known, catalog);
            // It may arrive before its tag, and is fetched at once.
            self.choose_bases(&Version(vec![Arc::clone(&known)]), catalog);
            self.set_complete(name, None, catalog, now);
        }
        self.images.insert(name.to_owned(), known);
    }

    fn describe_file(&mut self, name: &str, new: Option<Record>, catalog: &mut Catalog, now: Duration) {
        let (new, written) = new.map(|new| (new.description, new.written)).unzip();
        let details = self.details.remove(name.as_bytes()).unwrap_or_default();
        let old = catalog.spec_of(name).filter(|spec| catalog.is_whole(spec));
        if new.as_ref().is_none_or(|new| catalog.is_whole(&new.content)) {
            self.set_complete(name, None, catalog, now);
        } else if let Some(spec) = old {
            let description = details.describe(spec);
            let written = SystemTime::UNIX_EPOCH;
            let version = Version(vec![self.read(Record { name: name.to_owned(), description, written })]);
            self.set_complete(name, Some(Complete::superseded(version)), catalog, now);
        }
        catalog.describe(name, new.as_ref().map(|new| self.content_ref(name, new, catalog)), now);
        match (new.as_ref().zip(written), old) {
            (Some((new, written)), _) => self.choose_base(name, new.content, written, catalog),
            (None, Some(old)) => self.remember(name, old, SystemTime::UNIX_EPOCH),
            (None, None) => {}
        }
        if let Some(details) = new.and_then(Description::into_details) {
            self.details.insert(name.as_bytes(), details);
        }
    }

    /// Follows what has changed here and in the catalog. The shell calls it after every step.
    pub(crate) fn reconcile(&mut self, catalog: &mut Catalog, now: Duration) {
        let flipped = std::mem::take(&mut catalog.flipped);
        let names: Vec<_> =
            flipped.into_iter().flat_map(|id| catalog.names_of(id)).filter(|name| self.tracks_versions(name)).collect();
        self.dirty.extend(names);
        while self.is_loaded && (!self.dirty.is_empty() || self.reconcile_collected(catalog, now)) {
            let Some(name) = self.dirty.pop_first() else { continue };
            match self.images.get(&name).filter(|known| known.is_reference()).map(|known| self.version_of(known)) {
                Some(version) => {
                    self.reconcile_image(&name, &version, catalog, now);
                    mark_values(version.head(), catalog);
                }
                None if catalog.spec_of(&name).is_some_and(|spec| catalog.is_whole(&spec)) => {
                    self.set_complete(&name, None, catalog, now)
                }
                None => {}
            }
        }
    }

    /// Whether the library records the complete version of `name`: it is a tag, or it has such a record already.
    fn tracks_versions(&self, name: &str) -> bool {
        self.complete.contains_key(name) || self.images.get(name).is_some_and(|it| it.kind() == Some(Kind::Tag))
    }

    fn reconcile_image(&mut self, name: &str, version: &Version, catalog: &mut Catalog, now: Duration) {
        let content_ref = self.content_ref(name, &version.head().document.description, catalog);
        if content_ref.is_transient {
            // It follows no such tag, although a release has brought all its blobs.
            self.set_complete(name, None, catalog, now);
            self.followed.remove(name);
            return catalog.describe(name, version.specs().map(|spec| ContentRef { spec, ..content_ref }), now);
        }
        if version.head().kind() == Some(Kind::Tag) {
            self.update_complete(version, catalog, now);
        }
        let subject = version.head().subject().and_then(|subject| self.holders.get(&subject));
        let complete = self.complete.get(name);
        let is_target = content_ref.is_target
            || complete.is_some_and(|complete| complete.is_superseded)
            || subject.is_some_and(|holders| holders.iter().any(|holder| self.is_other_followed(holder, name)));
        let blobs = version.blobs(&self.rules.platforms);
        let is_fetched = is_target && self.lost_platform(version).is_none();
        let refs = blobs.map(|(blob, need)| {
            let is_optional = need == Need::None;
            ContentRef { spec: blob.spec, is_target: is_fetched && !is_optional, is_optional, ..content_ref }
        });
        catalog.describe(name, refs, now);
        self.choose_bases(version, catalog);
        let has_changed = if is_target || complete.is_some() {
            self.followed.insert(name.to_owned())
        } else {
            self.followed.remove(name)
        };
        if has_changed {
            self.touch_referrers(version.head());
        }
    }

    /// Whether this node follows `holder`, and so needs the referrer `name` of its image too. A referrer does not count
    /// as its own holder, or the node would follow it forever.
    fn is_other_followed(&self, holder: &Known, name: &str) -> bool {
        holder.name() != name && self.followed.contains(holder.name())
    }

    /// Keeps a blob that was uploaded, until a manifest names it.
    pub(crate) fn stage(&mut self, repository: &Repository, view: View, catalog: &mut Catalog, now: Duration) {
        catalog.retain(view.content, Retention::Firm, 1, now);
        if let Some((old, _)) = self.staged.insert((repository.clone(), view.sha256), (view, now)) {
            catalog.retain(old.content, Retention::Firm, -1, now);
        }
    }

    /// Gives up the uploaded blobs that are selected by their key and age. Returns their number.
    pub(crate) fn unstage(
        &mut self,
        is_selected: impl Fn(&BlobKey, Duration) -> bool,
        catalog: &mut Catalog,
        now: Duration,
    ) -> usize {
        let selected = self.staged.extract_if(.., |key, (_, since)| is_selected(key, now.saturating_sub(*since)));
        selected.map(|(_, (view, _))| catalog.retain(view.content, Retention::Firm, -1, now)).count()
    }

    /// Forgets old uploads, and what earlier versions no longer need.
    pub(crate) fn sweep(&mut self, catalog: &mut Catalog, now: Duration) {
        self.unstage(|_, age| age >= STAGING_TIME, catalog, now);
        self.sweep_complete(catalog, now);
        self.sweep_earlier(catalog);
    }

    fn read(&self, document: Record) -> Arc<Known> {
        Arc::new(Known::new(document, &self.holder.cipher))
    }

    fn content_ref(&self, name: &str, description: &Description, catalog: &Catalog) -> ContentRef {
        let Holder { node_id, endpoint, hold, .. } = &self.holder;
        let is_leftover = !hold.is_all() && file_key(name).is_some_and(|key| !hold.has(&key));
        let is_target = description.is_for(node_id, endpoint);
        let is_on_demand = description.is_on_demand || name.starts_with(LOCKS);
        let is_selective = self.skips_platforms(catalog) || catalog.mode == Mode::All && self.rules.is_site;
        // Another node may have no right to the values in it, and would lack them for ever.
        let is_release = Entry::parse(name).is_some_and(|it| is_repository_of_releases(it.image.repository.as_str()));
        let is_transient = is_on_demand && !is_target && (is_selective || is_release && !self.rules.is_hub);
        let Description { content: spec, priority, .. } = *description;
        ContentRef { spec, priority, is_target, is_leftover, is_optional: is_transient, is_transient }
    }

    /// Whether the node keeps all files, but only some platforms of images.
    fn skips_platforms(&self, catalog: &Catalog) -> bool {
        catalog.mode == Mode::All && !self.rules.platforms.is_empty()
    }

    fn version_of(&self, reference: &Arc<Known>) -> Version {
        let image = if reference.document.description.image.is_none() { reference.image() } else { None };
        Version([reference].into_iter().chain(image.iter().flat_map(|image| self.members(image))).cloned().collect())
    }
}

/// Marks the content with the values of a release, if the description has it. The catalog must know its contents.
fn mark_values(known: &Known, catalog: &mut Catalog) {
    let Some((repository, artifact)) = known.image() else { return };
    for (_, view) in known.views().filter(|(_, view)| has_values(repository.as_str(), view)) {
        catalog.mark_values(view.content.id(), artifact);
    }
}

#[cfg(test)]
mod tests;

//! The contents of each file, the files of each content, and how many files lack a copy.

use super::Catalog;
use super::content::Described;
use crate::description::{Priority, file_key};
use crate::spec::{Id, Spec};
use peat_node_core::event::FileCopy;
use peat_node_core::ids::Key;
use peat_node_scratch::{Cursor, Map, Scratch, Set};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The name under which releases refer to their contents. No file can have it.
const RELEASES: &str = "";

/// A reference from a file or a release to a content. It says how this node fetches and keeps that content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContentRef {
    /// The content.
    pub spec: Spec,
    /// Its priority.
    pub priority: Priority,
    /// Whether this node is a target.
    pub is_target: bool,
    /// Whether the description is outside of what this node holds.
    pub is_leftover: bool,
    /// Whether even a node that keeps all files fetches it only on demand, such as a layer for another platform.
    pub is_optional: bool,
    /// Whether such a node then does not keep it either.
    pub is_transient: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct File {
    /// A tag or a pin has several contents. Its own comes first.
    refs: Vec<Described>,
    /// As it is counted in [`Copies`].
    copy: FileCopy,
}

#[derive(Debug)]
pub(super) struct Names {
    files: Map<File>,
    /// The id of a content, and then the name of a file that has it.
    by_content: Set,
    /// Contents that releases no longer refer to, and that are not discarded yet.
    released: BTreeSet<Id>,
}

impl Names {
    pub(super) fn new(scratch: &Scratch) -> Self {
        Self { files: Map::new(scratch), by_content: Set::new(scratch), released: BTreeSet::new() }
    }

    fn refs(&self, name: &str) -> Vec<Described> {
        self.files.get(name.as_bytes()).map(|file| file.into_owned().refs).unwrap_or_default()
    }
}

/// What the engine is told about the files that need a copy.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// The number of files that this node holds, by their copy.
    pub(crate) counts: BTreeMap<FileCopy, usize>,
    /// The other files whose copy has changed since the last report.
    pub(crate) leftovers: BTreeMap<Key, FileCopy>,
    /// The files whose content the keepers have refused since then.
    pub(crate) refused: BTreeSet<Key>,
    pub(crate) is_unreported: bool,
}

impl Copies {
    /// The copy of a file with these `refs` has changed.
    fn replace(&mut self, name: &str, refs: &[Described], before: FileCopy, after: FileCopy) {
        if before == after {
            return;
        }
        self.is_unreported = true;
        if refs.iter().any(|content_ref| content_ref.is_leftover) {
            self.leftovers.extend(file_key(name).map(|key| (key, after)));
            return;
        }
        self.counts.entry(before).and_modify(|count| *count -= 1);
        *self.counts.entry(after).or_default() += 1;
        self.counts.retain(|copy, count| *count > 0 && *copy != FileCopy::NotNeeded);
    }
}

impl Catalog {
    /// The file `name` is new, has changed, or is gone.
    pub(crate) fn describe(&mut self, name: &str, refs: impl IntoIterator<Item = ContentRef>, now: Duration) {
        let describe = |ContentRef { spec, priority, is_target, is_leftover, is_optional, is_transient }| {
            (spec, Described { id: spec.id(), priority, is_target, is_leftover, is_optional, is_transient })
        };
        let (specs, after): (Vec<_>, Vec<_>) = refs.into_iter().map(describe).unzip();
        let before = self.names.files.get(name.as_bytes()).map(Cow::into_owned);
        let before = before.unwrap_or(File { refs: Vec::new(), copy: FileCopy::NotNeeded });
        if before.refs == after {
            if let Some(spec) = specs.into_iter().next() {
                self.upsert(spec, now, |_| ());
            }
            return;
        }
        let entry = |described: &Described| [&described.id.0, name.as_bytes()].concat();
        for old in &before.refs {
            self.names.by_content.remove(&entry(old));
        }
        // The new references come first, so that a content that keeps its name is not forgotten in between.
        for (spec, described) in specs.into_iter().zip(&after) {
            self.upsert(spec, now, |content| content.count(name, *described, 1));
            self.names.by_content.insert(&entry(described));
        }
        for old in &before.refs {
            self.update(old.id, |content| {
                content.count(name, *old, -1);
                content.touched = now;
            });
        }
        self.copies.replace(name, &before.refs, before.copy, FileCopy::NotNeeded);
        if after.is_empty() {
            self.names.files.remove(name.as_bytes());
        } else {
            let copy = self.copy_of(name, &after);
            self.copies.replace(name, &after, FileCopy::NotNeeded, copy);
            self.names.files.insert(name.as_bytes(), File { refs: after, copy });
        }
    }

    /// Replaces the references of releases. `discards`: whether to remove what only earlier ones have kept.
    pub(crate) fn keep_for_releases(&mut self, refs: Vec<ContentRef>, discards: bool, now: Duration) {
        self.names.released.extend(self.names.refs(RELEASES).iter().map(|old| old.id));
        self.describe(RELEASES, refs, now);
        self.awaits_releases = false;
        if discards {
            for id in std::mem::take(&mut self.names.released) {
                self.discard(id);
            }
        }
    }

    /// The content of a file.
    pub(crate) fn spec_of(&self, name: &str) -> Option<Spec> {
        Some(self.get(self.names.files.get(name.as_bytes())?.refs.first()?.id)?.spec)
    }

    /// The files that have a content.
    pub(crate) fn names_of(&self, id: Id) -> impl Iterator<Item = String> {
        self.names.by_content.iter(Cursor::with_prefix(&id.0)).filter_map(name_in)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        self.names.files.iter().filter_map(|(name, _)| String::from_utf8(name).ok()).filter(|name| name != RELEASES)
    }

    /// The files in which a check has found damaged pieces that have not arrived again.
    pub(crate) fn damaged_names(&self) -> BTreeSet<String> {
        let checked = self.damaged.iter().filter(|id| self.is(**id, |content| !content.is_stored()));
        checked.flat_map(|id| self.names_of(*id)).collect()
    }

    pub(crate) fn set_copy(&mut self, id: Id, copy: FileCopy) {
        self.update(id, |content| content.copy = copy);
        let mut cursor = Cursor::with_prefix(&id.0);
        while let Some(entry) = self.names.by_content.next(&mut cursor) {
            let Some(name) = name_in(entry) else { continue };
            let copy = self.copy_of(&name, &self.names.refs(&name));
            let Some(file) = self.names.files.get_mut(name.as_bytes()) else { continue };
            self.copies.replace(&name, &file.refs, std::mem::replace(&mut file.copy, copy), copy);
        }
    }

    /// The keepers refuse a content that was put here.
    pub(crate) fn report_refusal(&mut self, id: Id) {
        let keys = Vec::from_iter(self.names_of(id).filter_map(|name| file_key(&name)));
        self.copies.refused.extend(keys);
        self.copies.is_unreported = true;
    }

    /// A file lacks a copy if one of its contents does.
    fn copy_of(&self, name: &str, refs: &[Described]) -> FileCopy {
        if name == RELEASES {
            return FileCopy::NotNeeded;
        }
        let mut worst = FileCopy::NotNeeded;
        for content in refs.iter().filter_map(|content_ref| self.get(content_ref.id)) {
            match content.copy {
                FileCopy::Missing => return FileCopy::Missing,
                FileCopy::At(_) => worst = content.copy,
                FileCopy::NotNeeded => {}
            }
        }
        worst
    }
}

/// The file in an entry of [`Names::by_content`]. None for the references of releases.
fn name_in(mut entry: Vec<u8>) -> Option<String> {
    String::from_utf8(entry.split_off(size_of::<Id>())).ok().filter(|name| name != RELEASES)
}

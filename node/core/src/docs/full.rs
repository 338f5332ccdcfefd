//! A document merged field by field: its leaves are stored under path keys in the root map of one Automerge document.
//!
//! A put writes only what differs, so that concurrent edits of different fields both survive. Deletes of the whole
//! document are recorded in its row.

mod apply;
mod assemble;
mod branches;
mod conflicts;
mod convert;
mod correct;
pub(super) mod counter;
mod edit;
mod encode;
pub(crate) mod layout;
pub(super) mod leaves;
pub(super) mod notes;
pub mod received;
mod recent_changes;
mod redate;
mod validator;

use super::Document;
use super::path::ShapeError;
use super::rules::{Rule, RuleError};
use super::value::Value;
use super::weight::{StoredWeight, Weight};
use super::{author, chunk, columns, value_column};
use crate::base::timestamp::Timestamp;
pub use apply::Applied;
use assemble::to_document;
pub(super) use assemble::value_at;
use automerge::transaction::CommitOptions;
use automerge::{
    ActorId, Automerge, AutomergeError, Change, ChangeHash, ObjType, ROOT, ReadDoc, SaveOptions, ValueRef,
};
pub(super) use branches::Branches;
pub use conflicts::Conflict;
pub(super) use convert::PlainList;
pub(super) use correct::{Corrections, is_dated};
use edit::{ListEdit, replace_leaf};
pub(super) use edit::{object_type, packing, rewrite_leaf, scalar, write_leaf};
pub(crate) use encode::Encoding;
pub(super) use leaves::to_json_scalar;
use leaves::{Leaf, Leaves};
use received::Refusal;
use recent_changes::RecentChanges;
use std::collections::BTreeSet;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// So much may stay unused in a document, beyond twice its size, so that small ones are seldom copied.
const MOST_UNUSED: usize = 128 << 10;

/// Bytes from which a history, and its average value, count as long.
const LONG_HISTORY: usize = 256 << 10;
const LONG_VALUE: usize = 512;

/// An Automerge document.
pub struct FullDoc {
    /// Boxed, because it moves in and out of the cache on every use.
    pub(super) doc: Box<Automerge>,
    /// Number of changes.
    changes: usize,
    /// About the bytes of all changes, without compression.
    bytes: usize,
    /// The most bytes that edits have left unused in the [buffers of its values](value_column).
    unused_bytes: usize,
    recent_changes: RecentChanges,
    /// Whether its history has a packed value, which includes every keyed list. A saved document does not show that.
    pub(crate) has_format_2: bool,
}

/// Encoded changes, and the heads to continue from if there are more.
pub type NextChanges = (Vec<Vec<u8>>, Option<Vec<ChangeHash>>);

/// A document that cannot be read, changed or merged.
#[derive(Debug, thiserror::Error)]
pub enum FullError {
    /// Not an Automerge document, or damaged.
    #[error("load the document: {0}")]
    Load(Box<AutomergeError>),
    /// An undecodable change from a peer.
    #[error("decode a change: {0}")]
    Decode(String),
    /// A change from a peer that no correct node makes.
    #[error("take a change: {0}")]
    Refused(#[from] Refusal),
    /// Changes from a peer that contradict the document.
    #[error("apply changes: {0}")]
    Apply(Box<AutomergeError>),
    /// An edit that Automerge refused.
    #[error("edit the document: {0}")]
    Edit(Box<AutomergeError>),
    /// A shape that cannot be stored.
    #[error(transparent)]
    Shape(#[from] ShapeError),
    /// A write against a merge rule.
    #[error(transparent)]
    Rule(#[from] RuleError),
}

impl FullError {
    pub(super) fn edit(error: AutomergeError) -> Self {
        Self::Edit(Box::new(error))
    }
}

impl FullDoc {
    /// An empty document. Its edits carry `actor`, which must be fresh for each process.
    pub fn new(actor: [u8; 16]) -> Self {
        Self {
            doc: Box::new(Automerge::new().with_actor(ActorId::from(actor))),
            changes: 0,
            bytes: 0,
            unused_bytes: 0,
            recent_changes: RecentChanges::default(),
            has_format_2: false,
        }
    }

    /// Reads the output of [`FullDoc::save`] followed by encoded changes; either part may be missing.
    ///
    /// # Errors
    /// [`FullError::Load`] or [`FullError::Decode`] for anything else.
    pub fn load(saved: &[u8], actor: [u8; 16]) -> Result<Self, FullError> {
        Self::load_weighed(saved, StoredWeight::of(saved), actor)
    }

    /// [`FullDoc::load`] for a caller that has the `weight` of `saved` already.
    pub(crate) fn load_weighed(saved: &[u8], weight: StoredWeight, actor: [u8; 16]) -> Result<Self, FullError> {
        catch_panic(|| {
            let bytes = weight.total().bytes;
            let (start, appended) = split_history(saved, weight);
            // Automerge does not load changes alone. Applying them costs half as much as loading them after an empty
            // document.
            let mut doc = match start {
                [] => Automerge::new(),
                _ => Automerge::load(start).map_err(|error| FullError::Load(Box::new(error)))?,
            };
            if !appended.is_empty() {
                let changes = appended.into_iter().map(received::decode_stored).collect::<Result<_, _>>()?;
                value_column::apply(&mut doc, bytes, changes).map_err(|error| FullError::Load(Box::new(error)))?;
            }
            let mut loaded = Self::from_automerge(doc.with_actor(ActorId::from(actor)), bytes);
            loaded.release_unused(weight.later_operations());
            Ok(loaded)
        })
    }

    /// Frees what so many further insertions may have left unused, once that is worth a copy of the document.
    fn release_unused(&mut self, insertions: usize) {
        self.unused_bytes = self.unused_bytes.saturating_add(value_column::copied(self.bytes, insertions));
        if self.unused_bytes > 2 * self.bytes + MOST_UNUSED {
            *self.doc = Automerge::clone(&self.doc);
            self.unused_bytes = 0;
        }
    }

    /// `bytes`: about those of its changes, without compression.
    pub(super) fn from_automerge(doc: Automerge, bytes: usize) -> Self {
        let changes = doc.get_changes_meta(&[]).len();
        Self {
            doc: Box::new(doc),
            changes,
            bytes,
            unused_bytes: 0,
            recent_changes: RecentChanges::default(),
            has_format_2: false,
        }
    }

    /// Number of changes.
    pub const fn changes(&self) -> usize {
        self.changes
    }

    /// Encodes the whole document.
    pub fn save(&self) -> Vec<u8> {
        self.doc.save_with_options(SaveOptions { retain_orphans: false, ..SaveOptions::default() })
    }

    /// Whether it consists of long values. A [saved](FullDoc::save) document is then no smaller than its changes, and
    /// loads no faster, but Automerge takes long to compress it.
    pub(crate) fn has_long_values(&self) -> bool {
        self.bytes >= LONG_HISTORY && self.bytes >= self.weight().operations * LONG_VALUE
    }

    /// The same document in less memory: one that was built change by change takes up to four times as much as a loaded
    /// one.
    pub(super) fn reloaded(self) -> Result<Self, FullError> {
        let saved = self.doc.save_with_options(SaveOptions { deflate: false, retain_orphans: false });
        let doc = Automerge::load(&saved).map_err(|error| FullError::Load(Box::new(error)))?;
        let bytes = StoredWeight::of(&saved).total().bytes;
        Ok(Self {
            has_format_2: self.has_format_2,
            ..Self::from_automerge(doc.with_actor(self.doc.get_actor().clone()), bytes)
        })
    }

    pub(crate) fn weight(&self) -> Weight {
        Weight { operations: self.doc.stats().num_ops as usize, bytes: self.bytes }
    }

    /// The bytes of the encoded changes that it keeps for neighbours.
    pub(crate) const fn recent_bytes(&self) -> usize {
        self.recent_changes.bytes()
    }

    /// The operations that a snapshot would have for its fields as they are stored.
    pub(crate) fn content_operations(&self) -> usize {
        if !self.has_format_2 {
            return Weight::of_document(&self.document()).operations;
        }
        let leaves = self.leaves();
        Weight::of_leaves(leaves.iter().filter_map(|(key, leaf)| Some((key, leaf.shown()?)))).operations
    }

    /// That of the markers of all removed leaves.
    pub(crate) fn weight_of_markers(&self) -> Weight {
        let removed = self.leaves().into_iter().filter(|(_, leaf)| leaf.value.is_none());
        removed.fold(Weight::default(), |sum, (path, _)| sum + Weight { operations: 1, bytes: path.len() })
    }

    /// Whether one of its leaves may be a list.
    fn has_lists(&self) -> bool {
        self.doc.map_range(ROOT, ..).any(|leaf| leaf.conflict || matches!(leaf.value, ValueRef::Object(ObjType::List)))
    }

    /// The heads, ascending.
    pub fn heads(&self) -> Vec<ChangeHash> {
        let mut heads = self.doc.get_heads();
        heads.sort_unstable();
        heads
    }

    /// Whether the document contains all of `heads`.
    pub fn knows(&self, heads: &[ChangeHash]) -> bool {
        heads.iter().all(|head| self.doc.get_change_meta_by_hash(head).is_some())
    }

    /// Encoded changes that are not in the history of `heads`, dependencies first.
    pub fn changes_since(&self, heads: &[ChangeHash]) -> Vec<Vec<u8>> {
        self.doc.get_changes(heads).iter().map(chunk::encode).collect()
    }

    /// The latest timestamp of its heads.
    pub(crate) fn last_timestamp(&self) -> Timestamp {
        let heads = self.doc.get_heads();
        let changes = heads.iter().filter_map(|head| self.doc.get_change_meta_by_hash(head));
        changes.map(|change| from_change_time(change.timestamp)).max().unwrap_or_default()
    }

    /// Those of all changes.
    pub(crate) fn timestamps(&self) -> Result<BTreeSet<Timestamp>, FullError> {
        let changes = catch_panic(|| Ok(self.doc.get_changes_meta(&[])))?;
        Ok(changes.iter().map(|change| from_change_time(change.timestamp)).collect())
    }

    /// The heads of the changes up to `time`, without those that depend on a later one.
    pub(crate) fn heads_at(&self, time: Timestamp) -> Result<Vec<ChangeHash>, FullError> {
        let mut included = BTreeSet::new();
        let mut heads = BTreeSet::new();
        for change in catch_panic(|| Ok(self.doc.get_changes_meta(&[])))? {
            if from_change_time(change.timestamp) <= time && change.deps.iter().all(|dep| included.contains(dep)) {
                heads.retain(|head| !change.deps.contains(head));
                heads.insert(change.hash);
                included.insert(change.hash);
            }
        }
        Ok(heads.into_iter().collect())
    }

    /// As many of [`FullDoc::changes_since`] as fit into `room` bytes, but at least one; and the heads to continue from
    /// if there are more.
    ///
    /// # Errors
    /// [`FullError::Decode`] for an inconsistent history.
    pub fn next_changes(&mut self, heads: &[ChangeHash], room: usize) -> Result<NextChanges, FullError> {
        if let Some(changes) = self.recent_changes.since(heads, room) {
            return Ok((changes, None));
        }
        let mut size = 0;
        let mut sent = Vec::new();
        let mut frontier: BTreeSet<ChangeHash> = heads.iter().copied().collect();
        for change in catch_panic(|| Ok(self.doc.get_changes(heads)))? {
            let bytes = chunk::encode(&change);
            size += bytes.len();
            if size > room && !sent.is_empty() {
                return Ok((sent, Some(frontier.into_iter().collect())));
            }
            change.deps().iter().for_each(|dep| {
                frontier.remove(dep);
            });
            frontier.insert(change.hash());
            sent.push(bytes);
        }
        if self.has_long_values() {
            self.recent_changes.keep_long(heads, &sent);
        }
        Ok((sent, None))
    }

    /// The object that readers see.
    pub fn document(&self) -> Document {
        to_document(self.leaves())
    }

    /// Changes the document to `wanted` by writing only what differs. `timestamp` must be above all earlier ones.
    /// Returns the encoded change, if there is a difference. A long one is not deflated yet.
    ///
    /// # Errors
    /// [`FullError::Edit`] with nothing written. After [`FullError::Shape`] the document must not be used any more,
    /// because it may contain a change that peers reject.
    pub fn put(&mut self, wanted: &Document, timestamp: Timestamp) -> Result<Option<Vec<u8>>, FullError> {
        self.put_as(wanted, timestamp, &Encoding::default())
    }

    /// [`FullDoc::put`] with merge rules and increments.
    pub(crate) fn put_as(
        &mut self,
        wanted: &Document,
        timestamp: Timestamp,
        encoding: &Encoding<'_>,
    ) -> Result<Option<Vec<u8>>, FullError> {
        let mut current = self.leaves();
        let mut changes = Vec::new();
        if !encoding.is_recovered {
            let plain = convert::changed_lists(wanted, &current, &encoding.rules)?;
            if let Some(read) = encoding.plain_lists
                && !plain.is_empty()
                && encoding.uses_format_2(wanted, self.has_format_2)
            {
                changes = self.convert_lists(read(self, plain), &encoding.rules)?;
                current = self.leaves();
            }
        }
        let heads = self.heads();
        let (wanted, reset) = encode::leaves(wanted, &current, encoding, self)?;
        let absent =
            encoding.asserted.map(|patch| encode::absent_removals(patch, &current, &wanted)).unwrap_or_default();
        let together = BTreeSet::from_iter(reset.together.iter().chain(&absent));
        let dated: BTreeSet<&String> =
            reset.offsets.iter().map(|(key, _)| key).chain(reset.dated.iter().map(|(key, _)| key)).collect();
        let removed = current.iter().filter(|(key, leaf)| leaf.value.is_some() && !wanted.contains_key(*key));
        let differing = wanted
            .iter()
            .filter(|(key, value)| together.contains(key) || differs(current.get(*key), value) && !dated.contains(key));
        let writes = removed
            .map(|(key, _)| key)
            .chain(&absent)
            .map(|key| (key, None))
            .chain(differing.map(|(key, value)| (key, Some(&**value))));
        let commit = catch_panic(|| {
            let list = |key, wanted| ListEdit::of(&self.doc, key, current.get(key), wanted);
            let mut writes: Vec<_> = writes.map(|(key, wanted)| (key, wanted, list(key.as_str(), wanted))).collect();
            if self.divide_for(writes.iter().map(|(_, wanted, _)| *wanted))? {
                // Otherwise, new fields in front of a very long value would copy it again and again.
                writes.reverse();
            }
            let mut edit = self.doc.transaction();
            for (key, wanted, list) in writes {
                let written = match list
                    .filter(|list| !together.contains(key) && is_edited_in_place(list, encoding.rules.at(key)))
                {
                    Some(list) => list.write(&mut edit),
                    None if together.contains(key) => rewrite_leaf(&mut edit, key, wanted),
                    None => replace_leaf(&mut edit, key, current.get(key), wanted),
                };
                // Dropping the transaction on an error rolls it back.
                written.map_err(FullError::edit)?;
            }
            Ok(edit.commit_with(commit_options(timestamp)).0)
        })?;
        changes.extend(self.record(heads, commit)?.unwrap_or_default());
        if let Some(patch) = encoding.asserted
            && current.contains_key(notes::MARKER)
        {
            changes.extend(self.settle_list_conflicts(patch)?);
        }
        if changes.is_empty() {
            return Ok(None);
        }
        let times = self.write_times(reset.offsets.iter().map(|(_, share)| share), encoding);
        let times = reset.offsets.iter().map(|(key, _)| key.clone()).zip(times).chain(reset.dated);
        let leaves = times.map(|(key, time)| {
            let value = wanted.get(&key).map(|value| Value::clone(value));
            (key, (time, value))
        });
        changes.extend(self.write_dated(leaves.collect())?);
        Ok(Some(changes))
    }

    /// When each of these leaves was last written. A snapshot is later than the writes that it stands for.
    fn write_times<'a>(&self, keys: impl Iterator<Item = &'a String>, encoding: &Encoding<'_>) -> Vec<Timestamp> {
        let mut all = None;
        let mut times = Vec::new();
        for key in keys {
            let write = leaves::writes(&self.doc, key, &self.heads()).pop();
            let time = match (write, encoding.write_times) {
                (None, _) => None,
                (Some(write), Some(read)) if author::of(&write.actor).is_none() => {
                    all.get_or_insert_with(|| read(self)).get(key).copied()
                }
                (Some(write), _) => Some(write.timestamp),
            };
            times.push(time.unwrap_or_default());
        }
        times
    }

    /// Divides the document if writing these leaves needs that, and says whether it did.
    fn divide_for<'a>(&mut self, leaves: impl Iterator<Item = Option<&'a Value>>) -> Result<bool, FullError> {
        let insertions = leaves.map(|leaf| 1 + leaf.and_then(Value::as_array).map_or(0, Vec::len)).sum();
        value_column::divide_for(&mut self.doc, self.bytes, insertions).map_err(FullError::edit)
    }

    /// Counts and encodes the change that was just committed on top of `heads`, if there is one.
    fn record(&mut self, heads: Vec<ChangeHash>, commit: Option<ChangeHash>) -> Result<Option<Vec<u8>>, FullError> {
        let Some(hash) = commit else { return Ok(None) };
        self.changes += 1;
        let change = self.doc.get_change_by_hash(&hash);
        if change.as_ref().is_some_and(|change| received::check_size(change.raw_bytes()).is_err()) {
            return Err(ShapeError::Size.into());
        }
        self.bytes += change.as_ref().map_or(0, |change| change.raw_bytes().len());
        self.has_format_2 |= change.as_ref().is_some_and(|change| columns::has_packed(change.raw_bytes()));
        self.release_unused(change.as_ref().map_or(0, Change::len));
        let bytes = change.map(encode_change);
        self.recent_changes.record(heads, bytes.iter().cloned().collect());
        Ok(bytes)
    }

    fn leaves(&self) -> Leaves {
        leaves::read(&self.doc, None)
    }
}

/// The bytes that are stored for a local change. A long change stays as it is.
fn encode_change(change: Change) -> Vec<u8> {
    match change.raw_bytes() {
        // A compaction may replace it before it is stored.
        long if long.len() > chunk::LONG_CHANGE => long.to_vec(),
        _ => chunk::encode(&change),
    }
}

/// Whether a write edits the elements of a list, so that concurrent edits merge. Otherwise it replaces the list as one
/// value.
fn is_edited_in_place(list: &ListEdit<'_>, rule: Option<Rule>) -> bool {
    match rule {
        Some(Rule::Whole) => false,
        Some(Rule::Set) => true,
        Some(Rule::Counter | Rule::Keyed(_)) | None => !list.replaces_numbers(),
    }
}

/// Whether a leaf must be written to show `value`. An equal value counts too if only one of the two is packed.
fn differs(stored: Option<&Leaf>, value: &Value) -> bool {
    let stored = stored.and_then(Leaf::shown);
    stored.is_none_or(|stored| stored.is_packed() != value.is_packed() || stored != value)
}

/// The part of a history that Automerge loads, and the changes that are applied afterwards. Automerge would apply them
/// without [dividing](value_column) the document.
fn split_history(history: &[u8], weight: StoredWeight) -> (&[u8], Vec<&[u8]>) {
    let needs_division = value_column::needs_division(weight.total().bytes, weight.later_operations());
    let saved_length = if needs_division { chunk::length(history).unwrap_or(0) } else { 0 };
    let (saved, rest) = history.split_at_checked(saved_length).unwrap_or((history, &[]));
    match chunk::changes(rest) {
        Some(changes) => (saved, changes.into_iter().map(|range| &rest[range]).collect()),
        None => (history, Vec::new()),
    }
}

/// The commit options of a change with this timestamp.
pub(super) fn commit_options(timestamp: Timestamp) -> CommitOptions {
    CommitOptions::default().with_time(to_change_time(timestamp))
}

/// The time field of a change with this timestamp.
pub(super) fn to_change_time(timestamp: Timestamp) -> i64 {
    i64::try_from(timestamp.0).unwrap_or(i64::MAX)
}

/// The timestamp of a change with this time field.
pub(super) fn from_change_time(time: i64) -> Timestamp {
    Timestamp(u64::try_from(time).unwrap_or_default())
}

impl fmt::Debug for FullDoc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FullDoc").field("heads", &self.doc.get_heads().len()).finish_non_exhaustive()
    }
}

/// Runs `work` on untrusted input and turns a panic into an error. Automerge panics on a change that contradicts itself
/// despite a valid checksum, and one bad peer must not end the node. After an error, discard what `work` was changing.
pub(super) fn catch_panic<T>(work: impl FnOnce() -> Result<T, FullError>) -> Result<T, FullError> {
    let result = catch_unwind(AssertUnwindSafe(work));
    result.unwrap_or_else(|_| Err(FullError::Decode("it contradicts itself".to_owned())))
}

#[cfg(test)]
pub(super) mod tests;

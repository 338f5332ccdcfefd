//! Notes: what is known about lists, large values and removals, although the operations of their history do not show it.
//!
//! A snapshot, a rebase or a correction writes elements again, without their authors and true times. Notes keep those,
//! and the conflicts of lists. They stand in the messages of changes, which earlier releases skip. The notes of a
//! history are the union of those in its changes, so their order does not matter.

use super::edit::rewrite_leaf;
use super::{FullDoc, FullError, catch_panic, commit_options, correct, leaves};
use crate::base::timestamp::Timestamp;
use crate::docs::author::Process;
use crate::docs::value::Map;
use crate::docs::{Document, path};
use automerge::Automerge;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// A removed leaf that every change with notes writes, because a change needs an operation. Its last name is reserved.
pub(in crate::docs) const MARKER: &str = "/peat.notes/peat.count:";

/// Stands before the notes, which end a message.
const PREFIX: &str = "notes ";

/// The notes of a change or a history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::docs) struct Notes {
    /// By the path of their list.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) lists: BTreeMap<String, ListNotes>,
    /// When each process last wrote, in a change that no longer names it. Only documents of format 2, and those with
    /// many removals, record this.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) writers: BTreeMap<Process, Timestamp>,
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) lost: LostValues,
    /// Removals of fields up to this time may be unknown.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) forgotten: Timestamp,
    /// Of a snapshot: it has writes up to this time whose processes only the notes of a later change name.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) traced_later: Timestamp,
    /// Of a snapshot: the last count of each share that it has as removed, and when that was.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) removed_counts: BTreeMap<String, (i64, Timestamp)>,
}

/// Conflicts that Automerge does not show, or would lose with the next compaction.
pub(in crate::docs) type LostValues = BTreeSet<LostValue>;

/// A write of a whole value that lost. The next write at its path settles it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::docs) struct LostValue {
    /// The last write at `path` when the conflict was found.
    pub(in crate::docs) found: Timestamp,
    pub(in crate::docs) written: Timestamp,
    /// As in the keys of leaves.
    pub(in crate::docs) path: String,
    /// None: the write removed the value.
    pub(in crate::docs) json: Option<String>,
}

/// The notes on one list. Elements are known by the digests of their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::docs) struct ListNotes {
    /// Removals up to this time may be unknown.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) forgotten: Timestamp,
    /// When each process last added an element, in a change that no longer names it.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) writers: BTreeMap<Process, Timestamp>,
    /// Removals without an operation.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) removed: Times,
    /// By the timestamp of a merge: when the elements that it inserted were really added.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) added_earlier: BTreeMap<Timestamp, Times>,
    /// The same for those that it deleted. The time 0 means that nobody is known to have removed the element.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) removed_earlier: BTreeMap<Timestamp, Times>,
    /// The first version of each element that was edited.
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) origins: BTreeMap<u64, u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(in crate::docs) conflicts: ListConflicts,
}

/// A time for each digest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "TimeGroups", try_from = "TimeGroups")]
pub(in crate::docs) struct Times(pub(in crate::docs) BTreeMap<u64, Timestamp>);

/// The encoding of [`Times`]: for each time, its digests in hexadecimal without separators.
type TimeGroups = BTreeMap<Timestamp, String>;

const DIGEST_DIGITS: usize = 16;

/// The conflicts of a list, by a hash of their content, so that nodes which find the same one have it once.
pub(in crate::docs) type ListConflicts = BTreeMap<u64, ListConflict>;

/// Concurrent edits of a list that did not merge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::docs) struct ListConflict {
    /// The last write of the list when the conflict was found.
    pub(in crate::docs) found: Timestamp,
    /// The time of the edit that lost.
    pub(in crate::docs) written: Timestamp,
    /// None: an application has settled the conflict.
    pub(in crate::docs) lost: Option<Lost>,
}

/// The edit that lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::docs) enum Lost {
    /// Two nodes replaced the element with this origin, and the list has both versions.
    Replacement(u64),
    /// A node removed the element with this origin, or may have, and the list has it still.
    Removal(u64),
}

impl Lost {
    /// That of its element.
    pub(in crate::docs) const fn origin(self) -> u64 {
        let (Self::Replacement(origin) | Self::Removal(origin)) = self;
        origin
    }
}

impl Notes {
    /// Those of all changes.
    pub(in crate::docs) fn of(doc: &Automerge) -> Self {
        let mut all = Self::default();
        for change in doc.get_changes_meta(&[]) {
            let Some(notes) = change.message.and_then(|text| Self::decode(&text)) else { continue };
            let Self { lists, writers, lost, forgotten, traced_later: _, removed_counts } = notes;
            for (key, notes) in lists {
                all.lists.entry(key).or_default().join(notes);
            }
            keep_greater(&mut all.writers, writers);
            all.lost.extend(lost);
            all.forgotten = all.forgotten.max(forgotten);
            all.removed_counts.extend(removed_counts);
        }
        all
    }

    /// The integer that the removed leaf `key` last had, and when it was removed. These are the notes of `doc`.
    pub(in crate::docs) fn removed_count(&self, doc: &Automerge, key: &str) -> Option<(i64, Timestamp)> {
        let removal = leaves::writes(doc, key, &doc.get_heads()).pop()?;
        let before = doc.get_change_meta_by_hash(&removal.change)?.deps;
        if before.is_empty() {
            return self.removed_counts.get(key).copied();
        }
        Some((leaves::writes(doc, key, &before).pop()?.value?.as_i64()?, removal.timestamp))
    }

    /// The end of a message; empty if there are no notes.
    pub(in crate::docs) fn encode(&self) -> String {
        if is_default(self) {
            return String::new();
        }
        // All keys are strings or integers, so this does not fail.
        serde_json::to_string(self).map(|json| format!("{PREFIX}{json}")).unwrap_or_default()
    }

    /// None if `message` has no notes, or malformed ones.
    pub(in crate::docs) fn decode(message: &str) -> Option<Self> {
        serde_json::from_str(message.split_once(PREFIX)?.1).ok()
    }

    /// When the newest conflict that is not settled was found.
    pub(in crate::docs) fn last_open_conflict(&self) -> Option<Timestamp> {
        let of_lists = self.lists.values().flat_map(ListNotes::open_conflicts).map(|(_, conflict)| conflict.found);
        of_lists.chain(self.lost.iter().map(|lost| lost.found)).max()
    }
}

impl ListNotes {
    pub(in crate::docs) fn is_empty(&self) -> bool {
        is_default(self)
    }

    pub(in crate::docs) fn open_conflicts(&self) -> impl Iterator<Item = (&u64, &ListConflict)> {
        self.conflicts.iter().filter(|(_, conflict)| conflict.lost.is_some())
    }

    fn join(&mut self, other: Self) {
        let Self { forgotten, writers, removed, added_earlier, removed_earlier, origins, conflicts } = other;
        self.forgotten = self.forgotten.max(forgotten);
        keep_greater(&mut self.writers, writers);
        keep_greater(&mut self.removed.0, removed.0);
        for (merged, times) in added_earlier {
            keep_greater(&mut self.added_earlier.entry(merged).or_default().0, times.0);
        }
        for (merged, times) in removed_earlier {
            keep_greater(&mut self.removed_earlier.entry(merged).or_default().0, times.0);
        }
        keep_greater(&mut self.origins, origins);
        join_conflicts(&mut self.conflicts, conflicts);
    }
}

/// Adds `entries` to `map`. Of two values for one key, the greater one stays.
pub(in crate::docs) fn keep_greater<K: Ord, V: Ord + Copy>(
    map: &mut BTreeMap<K, V>,
    entries: impl IntoIterator<Item = (K, V)>,
) {
    for (key, value) in entries {
        map.entry(key).and_modify(|known| *known = value.max(*known)).or_insert(value);
    }
}

/// Adds `others` to `conflicts`. A conflict that either has settled stays settled.
pub(in crate::docs) fn join_conflicts(conflicts: &mut ListConflicts, others: ListConflicts) {
    for (id, other) in others {
        let Some(known) = conflicts.get_mut(&id) else {
            conflicts.insert(id, other);
            continue;
        };
        known.found = known.found.max(other.found);
        if other.lost.is_none() {
            known.lost = None;
        }
    }
}

impl FullDoc {
    /// Whether changes that are rebased from it, or onto it, may need notes.
    pub(in crate::docs) fn keeps_notes(&self) -> bool {
        self.has_format_2 || self.has_lists() || !Notes::of(&self.doc).writers.is_empty()
    }

    /// Writes `notes` in a change of their own, if there are any, and returns that. It is the same on every node, and
    /// no later than the last write.
    pub(in crate::docs) fn add_notes(&mut self, notes: &Notes) -> Result<Vec<u8>, FullError> {
        let message = notes.encode();
        if message.is_empty() {
            return Ok(Vec::new());
        }
        let heads = self.heads();
        let timestamp = self.last_timestamp();
        let own_actor = self.doc.get_actor().clone();
        self.doc.set_actor(correct::actor(&message, &heads, timestamp, &Vec::new()));
        let commit = catch_panic(|| {
            let mut edit = self.doc.transaction();
            rewrite_leaf(&mut edit, MARKER, None).map_err(FullError::edit)?;
            Ok(edit.commit_with(commit_options(timestamp).with_message(message)).0)
        })?;
        self.doc.set_actor(own_actor);
        Ok(self.record(heads, commit)?.unwrap_or_default())
    }

    /// Settles the conflicts of the lists that `patch` names, and returns the change.
    pub(super) fn settle_list_conflicts(&mut self, patch: &Document) -> Result<Vec<u8>, FullError> {
        let is_named = |key: &str| is_written_by(patch.members(), path::names(key));
        let mut settled = Notes::default();
        for (key, notes) in Notes::of(&self.doc).lists.into_iter().filter(|(key, _)| is_named(key)) {
            for (id, &ListConflict { found, written, .. }) in notes.open_conflicts() {
                let conflict = ListConflict { found, written, lost: None };
                settled.lists.entry(key.clone()).or_default().conflicts.insert(*id, conflict);
            }
        }
        self.add_notes(&settled)
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl From<Times> for TimeGroups {
    fn from(times: Times) -> Self {
        let mut groups = Self::new();
        for (digest, time) in times.0 {
            // Writing to a string does not fail.
            let _ = write!(groups.entry(time).or_default(), "{digest:0DIGEST_DIGITS$x}");
        }
        groups
    }
}

impl TryFrom<TimeGroups> for Times {
    type Error = std::num::ParseIntError;

    fn try_from(groups: TimeGroups) -> Result<Self, Self::Error> {
        let mut times = Self::default();
        for (time, digests) in groups {
            for digits in digests.as_bytes().chunks(DIGEST_DIGITS) {
                times.0.insert(u64::from_str_radix(&String::from_utf8_lossy(digits), 16)?, time);
            }
        }
        Ok(times)
    }
}

/// Whether a merge `patch` writes the field with these `names`, or one inside or around it.
fn is_written_by(patch: &Map, mut names: impl Iterator<Item = String>) -> bool {
    let Some(name) = names.next() else { return true };
    match patch.get(&name) {
        Some(member) if member.is_any_object() => {
            member.opened().as_object().is_some_and(|inner| is_written_by(inner, names))
        }
        member => member.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_notes_are_read_and_written_alike() {
        let stored = concat!(
            r#"notes {"lists":{"/a b":{"forgotten":1,"writers":{"12":2},"removed":{"3":"00000000000000ff"},"#,
            r#""added_earlier":{"5":{"4":"0000000000000001"}},"removed_earlier":{"5":{"0":"0000000000000002"}},"#,
            r#""origins":{"6":7},"conflicts":{"1":{"found":9,"written":8,"lost":{"replacement":7}},"#,
            r#""2":{"found":9,"written":8,"lost":{"removal":7}},"#,
            r#""4":{"found":10,"written":8,"lost":null}}}},"writers":{"12":2},"#,
            r#""lost":[{"found":2,"written":1,"path":"/b","json":"[1]"}],"forgotten":3,"#,
            r#""traced_later":2,"removed_counts":{"/n/peat.count:1":[-7,4]}}"#,
        );
        let notes = Notes::decode(&format!("base - 1 2  {stored}")).unwrap();
        assert_eq!(notes.lists["/a b"].removed.0, [(255, Timestamp(3))].into());
        assert_eq!(notes.last_open_conflict(), Some(Timestamp(9)));
        assert_eq!(notes.encode(), stored);
    }

    #[test]
    fn unknown_members_are_skipped_and_malformed_notes_ignored() {
        assert!(Notes::decode(r#"notes {"later":1,"lists":{"/a":{"later":1}}}"#).is_some());
        assert_eq!(Notes::decode(r#"notes {"lists":{"/a":{"removed":{"3":"é"}}}}"#), None);
    }
}

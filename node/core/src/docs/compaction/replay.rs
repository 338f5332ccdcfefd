//! Derives the logs of lists from the operations and the notes of a history.

use super::super::author;
use super::super::full::notes::{ListNotes, Notes, keep_greater};
use super::super::full::{from_change_time, is_dated, leaves, to_json_scalar};
use super::Timestamp;
use super::lineage::{self, Lineage, Version};
use super::list_log::{ListLog, ListLogs};
use crate::docs::value::{digest, is_positional};
use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{ActorId, Automerge, Change, ChangeHash, ObjId, ObjType, ReadDoc as _};
use std::collections::{BTreeMap, HashMap, HashSet};

/// The logs of the `lists` of `doc`, which consists of `changes`. `snapshot`: the one with which its generation begins.
/// `in_snapshot`: the logs as they stood there.
pub(super) fn list_logs(
    doc: &Automerge,
    changes: Vec<Change>,
    lists: Vec<&String>,
    snapshot: Option<ChangeHash>,
    mut in_snapshot: ListLogs,
) -> ListLogs {
    if lists.is_empty() {
        return ListLogs::new();
    }
    let mut notes = Notes::of(doc).lists;
    let leaf = |key: &String| {
        let log = in_snapshot.remove(key).unwrap_or_default();
        (key.clone(), ListLeaf { log, notes: notes.remove(key).unwrap_or_default() })
    };
    let mut replay = Replay { doc, leaves: lists.into_iter().map(leaf).collect(), lists: HashMap::new() };
    for change in changes {
        replay.apply(&change, Some(change.hash()) == snapshot);
    }
    replay.finish()
}

/// A leaf that is a list now. Each write of the whole leaf has made another [`List`].
struct ListLeaf {
    log: ListLog,
    notes: ListNotes,
}

/// An Automerge list that is, or was, a leaf.
#[derive(Default)]
struct List {
    key: String,
    created: Timestamp,
    /// All elements that it ever had, in the order of their insertion, and when each was added.
    versions: Vec<Version>,
    added: Vec<Timestamp>,
    /// The number of the element that each operation inserted.
    numbers: HashMap<OpId, usize>,
    lineage: Lineage,
    has_other_than_numbers: bool,
}

/// What one change does to one list, in numbers of its elements.
#[derive(Default)]
struct Edit {
    inserted: Vec<usize>,
    deleted: Vec<usize>,
}

/// The change at hand.
#[derive(Clone, Copy)]
struct Step<'a> {
    time: Timestamp,
    actor: &'a ActorId,
}

/// Follows the operations of a history.
struct Replay<'a> {
    doc: &'a Automerge,
    leaves: BTreeMap<String, ListLeaf>,
    lists: HashMap<OpId, List>,
}

impl Replay<'_> {
    fn apply(&mut self, change: &Change, is_snapshot: bool) {
        let step = Step { time: from_change_time(change.timestamp()), actor: change.actor_id() };
        let content = change.decode();
        let mut made = BTreeMap::new();
        let mut overwritten = Vec::new();
        let mut edits: BTreeMap<OpId, Edit> = BTreeMap::new();
        for (Op { action, obj, key, pred, insert }, number) in
            content.operations.into_iter().zip(content.start_op.get()..)
        {
            let id = OpId::new(number, step.actor);
            match (obj, key) {
                (ObjectId::Root, Key::Map(key)) if self.leaves.contains_key(key.as_str()) => {
                    overwritten.extend(pred.iter().cloned());
                    if action == OpType::Make(ObjType::List) {
                        made.insert(key.to_string(), id.clone());
                        self.lists.insert(id, List { key: key.to_string(), created: step.time, ..List::default() });
                    }
                }
                (ObjectId::Id(list), Key::Seq(after)) if insert => {
                    if let Some(inserted) = self.insert(&list, id, &after, &action, step.time) {
                        edits.entry(list).or_default().inserted.push(inserted);
                    }
                }
                (ObjectId::Id(list), Key::Seq(ElementId::Id(element))) => {
                    if let Some(&deleted) = self.lists.get(&list).and_then(|list| list.numbers.get(&element)) {
                        edits.entry(list).or_default().deleted.push(deleted);
                    }
                }
                (ObjectId::Root | ObjectId::Id(_), Key::Map(_) | Key::Seq(_)) => {}
            }
        }
        for (list, edit) in edits {
            self.edit(&list, edit, step);
        }
        for old in &overwritten {
            self.overwrite(old, &made, step);
        }
        if is_snapshot {
            for list in made.values() {
                self.date_by_snapshot(list, step.time);
            }
        }
    }

    /// Returns the number of the new element.
    fn insert(&mut self, list: &OpId, id: OpId, after: &ElementId, action: &OpType, added: Timestamp) -> Option<usize> {
        let list = self.lists.get_mut(list)?;
        let value = match action {
            OpType::Put(scalar) => to_json_scalar(scalar),
            OpType::Make(kind) => leaves::object(self.doc, *kind, &ObjId::Id(id.0, id.1.clone(), 0)),
            OpType::Delete | OpType::Increment(_) | OpType::MarkBegin(_) | OpType::MarkEnd(_) => return None,
        };
        let digest = digest(&value);
        let origin = self.leaves.get(&list.key)?.notes.origins.get(&digest).copied().unwrap_or(digest);
        let number = list.versions.len();
        list.has_other_than_numbers |= !is_positional(std::slice::from_ref(&value));
        list.versions.push(Version { digest, origin, traits: lineage::traits(&value), is_deleted: false });
        list.added.push(added);
        let after = match after {
            ElementId::Head => None,
            ElementId::Id(element) => list.numbers.get(element).copied(),
        };
        list.lineage.insert(id.clone(), after);
        list.numbers.insert(id, number);
        Some(number)
    }

    /// Records the insertions and deletions of one change.
    fn edit(&mut self, list: &OpId, mut edit: Edit, step: Step<'_>) {
        let Some(list) = self.lists.get_mut(list) else { return };
        let Some(leaf) = self.leaves.get_mut(&list.key) else { return };
        for &number in &edit.deleted {
            list.versions[number].is_deleted = true;
        }
        list.take_out_moves(&mut edit);
        if let Some(author) = author::with_process(step.actor)
            && !edit.inserted.is_empty()
        {
            leaf.log.writers.authors.insert(step.time, author);
        }
        let mut replaced = HashSet::new();
        // A merge puts the elements of one side where those of the other are gone. Notes have their true origins.
        let uses_places = author::of(step.actor).is_some();
        for (old, new) in list.lineage.replacements(&list.versions, &edit.deleted, &edit.inserted, uses_places) {
            if !leaf.notes.origins.contains_key(&list.versions[new].digest) {
                list.versions[new].origin = list.versions[old].origin;
            }
            replaced.insert(old);
        }
        let is_correction = is_dated(step.actor);
        let remaining = if is_correction { list.digests() } else { HashSet::new() };
        for number in edit.deleted {
            let &Version { digest, origin, .. } = &list.versions[number];
            // A correction that deletes a surplus copy removes nothing.
            if !remaining.contains(&digest) {
                leaf.remove(digest, step.time);
            }
            // A node that has edited the element meanwhile finds this removal by the first version.
            if !is_correction && !replaced.contains(&number) && origin != digest {
                leaf.remove(ListLog::edited_element(origin), step.time);
            }
        }
    }

    /// A change overwrote the leaf that `old` had written, perhaps by one of the lists that it `made`. Such a list
    /// continues the old one: elements that both have keep their times.
    fn overwrite(&mut self, old: &OpId, made: &BTreeMap<String, OpId>, step: Step<'_>) {
        let Some(old) = self.lists.get(old) else { return };
        let Some(leaf) = self.leaves.get_mut(&old.key) else { return };
        let is_original = author::of(step.actor).is_some();
        let new_id = made.get(&old.key);
        let new = new_id.and_then(|new| self.lists.get(new));
        // A position is replaced again and again. Its earlier numbers are not worth recording. But a rebase writes a
        // set of numbers whole too, and must not seem to remove what it never had.
        if is_original && new.is_some_and(|new| !new.has_other_than_numbers && !new.versions.is_empty()) {
            leaf.log.forgotten = leaf.log.forgotten.max(step.time);
            return;
        }
        let mut gone: BTreeMap<u64, Vec<(Timestamp, u64)>> = BTreeMap::new();
        for (version, &added) in old.versions.iter().zip(&old.added).rev() {
            if !version.is_deleted && added <= step.time {
                gone.entry(version.digest).or_default().push((added, version.origin));
            }
        }
        // A rebase puts a list that was made apart on top of the other one, whose elements its author never saw.
        if !is_original && new.is_some_and(|new| !new.versions.iter().any(|it| gone.contains_key(&it.digest))) {
            return;
        }
        if let Some(new) = new_id.and_then(|new| self.lists.get_mut(new)) {
            for (version, added) in new.versions.iter_mut().zip(&mut new.added) {
                if let Some(earlier) = gone.get_mut(&version.digest).and_then(Vec::pop) {
                    (*added, version.origin) = earlier;
                }
            }
        }
        for (digest, _) in gone.into_iter().filter(|(_, copies)| !copies.is_empty()) {
            leaf.remove(digest, step.time);
        }
    }

    /// Gives a list of the snapshot its recorded times. The snapshot of a repaired history has only its own `time`.
    fn date_by_snapshot(&mut self, list: &OpId, time: Timestamp) {
        let Some(list) = self.lists.get_mut(list) else { return };
        let Some(ListLeaf { log, .. }) = self.leaves.get_mut(&list.key) else { return };
        if log.created == Timestamp::default() && log.added.is_empty() {
            *log = ListLog::unknown(time);
            log.writers.forget(time);
        }
        list.created = log.created;
        for (place, added) in list.added.iter_mut().enumerate() {
            *added = log.added.get(place).copied().unwrap_or(log.created);
        }
    }

    fn finish(self) -> ListLogs {
        let mut logs = ListLogs::new();
        for (key, mut leaf) in self.leaves {
            if let Some(id) = leaves::visible_write(self.doc, &key, None)
                && let Some(list) = operation(id.clone()).and_then(|id| self.lists.get(&id))
            {
                let numbers = self.doc.list_range(&id, ..).filter_map(|item| list.numbers.get(&operation(item.id())?));
                leaf.show(list, numbers.copied());
            }
            let ListLeaf { mut log, notes } = leaf;
            log.forgotten = log.forgotten.max(notes.forgotten);
            keep_greater(&mut log.writers.noted, notes.writers);
            keep_greater(&mut log.removed, notes.removed.0);
            log.conflicts = notes.conflicts;
            logs.insert(key, log);
        }
        logs
    }
}

/// The operation that has created an object. The root has none.
fn operation(id: ObjId) -> Option<OpId> {
    if let ObjId::Id(number, actor, _) = id { Some(OpId(number, actor)) } else { None }
}

impl List {
    /// Takes the elements that were deleted and inserted again out of `edit`. They keep their times, so that sorting a
    /// list undoes no concurrent removal.
    fn take_out_moves(&mut self, edit: &mut Edit) {
        if edit.deleted.is_empty() {
            return;
        }
        let mut deleted: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
        for &number in edit.deleted.iter().rev() {
            deleted.entry(self.versions[number].digest).or_default().push(number);
        }
        edit.inserted.retain(|&new| {
            let Some(old) = deleted.get_mut(&self.versions[new].digest).and_then(Vec::pop) else { return true };
            self.added[new] = self.added[old];
            self.versions[new].origin = self.versions[old].origin;
            false
        });
        edit.deleted = deleted.into_values().flatten().collect();
        edit.deleted.sort_unstable();
    }

    /// Those of the elements that it has now.
    fn digests(&self) -> HashSet<u64> {
        self.versions.iter().filter(|version| !version.is_deleted).map(|version| version.digest).collect()
    }
}

impl ListLeaf {
    /// Records that a change at `time` deleted an element.
    fn remove(&mut self, digest: u64, time: Timestamp) {
        let noted = self.notes.removed_earlier.get(&time).and_then(|times| times.0.get(&digest));
        let removed = noted.copied().unwrap_or(time);
        if removed > Timestamp::default() {
            keep_greater(&mut self.log.removed, [(digest, removed)]);
        }
    }

    /// Records the elements that readers see: those of `list` with these `numbers`.
    fn show(&mut self, list: &List, numbers: impl Iterator<Item = usize>) {
        self.log.created = list.created;
        self.log.added.clear();
        for number in numbers {
            let &Version { digest, origin, .. } = &list.versions[number];
            let mut added = list.added[number];
            // Several merges may have written the element again.
            while let Some(&earlier) = self.notes.added_earlier.get(&added).and_then(|times| times.0.get(&digest))
                && earlier < added
            {
                added = earlier;
            }
            self.log.added.push(added);
            if origin != digest {
                self.log.origins.insert(digest, origin);
            }
        }
    }
}

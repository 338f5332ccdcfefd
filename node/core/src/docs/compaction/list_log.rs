//! Records when the elements of each list were added and removed.
//!
//! Two lists without a common history merge by that: an element that only one of them has stays, unless the other one
//! removed it later than it was added. Elements are known by their values. A snapshot keeps the logs in its message.

use super::super::author;
use super::super::full::{from_change_time, is_positional, leaves, to_json_scalar};
use super::Timestamp;
use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{Automerge, Change, ChangeHash, ObjId, ObjType, ReadDoc as _};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, HashMap};

/// Removed elements that a snapshot records: of one list at most and at least, and of all lists together.
const MAX_REMOVED: usize = 256;
const MIN_REMOVED: usize = 4;
const MAX_REMOVED_IN_DOCUMENT: usize = 1024;

/// The history of one list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::docs) struct ListLog {
    /// When the list was last written whole.
    pub(in crate::docs) created: Timestamp,
    /// Removals up to this time may be missing in `removed`.
    pub(in crate::docs) forgotten: Timestamp,
    /// When each element was added, in the order of the list.
    pub(in crate::docs) added: Vec<Timestamp>,
    /// When a value was last removed, by its [`digest`].
    pub(in crate::docs) removed: BTreeMap<u64, Timestamp>,
}

/// Logs by the path of their list.
pub(in crate::docs) type ListLogs = BTreeMap<String, ListLog>;

/// A hash of an element.
pub(in crate::docs) fn digest(value: &Value) -> u64 {
    Sha256::digest(value.to_string()).first_chunk().copied().map_or(0, u64::from_be_bytes)
}

impl ListLog {
    /// The log of a leaf of which only the time of its last write is known.
    pub(super) fn unknown(written: Timestamp) -> Self {
        Self { created: written, forgotten: written, ..Self::default() }
    }

    /// Keeps only the newest removals, as many as a snapshot with so many `lists` records.
    pub(super) fn shorten(&mut self, lists: usize) {
        let mut times: Vec<Timestamp> = self.removed.values().copied().collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        if let Some(dropped) = times.get((MAX_REMOVED_IN_DOCUMENT / lists).clamp(MIN_REMOVED, MAX_REMOVED)) {
            self.forgotten = self.forgotten.max(*dropped);
            self.removed.retain(|_, removed| *removed > *dropped);
        }
    }

    /// `created:forgotten:added:removed`, in hexadecimal. The last two are lists of pairs: a time and the number of
    /// consecutive elements that have it; a digest and a time.
    pub(super) fn encode(&self) -> String {
        let runs = self.added.chunk_by(|a, b| a == b).map(|run| format!("{:x}.{:x}", run[0].0, run.len()));
        let removed = self.removed.iter().map(|(digest, removed)| format!("{digest:x}.{:x}", removed.0));
        let (runs, removed) = (runs.collect::<Vec<_>>().join(","), removed.collect::<Vec<_>>().join(","));
        format!("{:x}:{:x}:{runs}:{removed}", self.created.0, self.forgotten.0)
    }

    /// Decodes the log of a list with `length` elements.
    pub(super) fn decode(text: &str, length: usize) -> Option<Self> {
        let number = |hex: &str| u64::from_str_radix(hex, 16).ok();
        let pairs = |text: &str| -> Option<Vec<(u64, u64)>> {
            let pair = |pair: &str| pair.split_once('.').and_then(|(one, other)| number(one).zip(number(other)));
            text.split_terminator(',').map(pair).collect()
        };
        let mut fields = text.split(':');
        let (created, forgotten) = (Timestamp(number(fields.next()?)?), Timestamp(number(fields.next()?)?));
        let runs = pairs(fields.next()?)?.into_iter();
        let added = runs.flat_map(|(time, count)| (0..count).map(move |_| Timestamp(time))).take(length).collect();
        let removed = pairs(fields.next()?)?.into_iter().map(|(digest, time)| (digest, Timestamp(time))).collect();
        Some(Self { created, forgotten, added, removed })
    }

    fn remove(&mut self, digest: u64, at: Timestamp) {
        let removed = self.removed.entry(digest).or_default();
        *removed = at.max(*removed);
    }
}

/// The logs of the `lists` of `doc`. `snapshot`: the change with which its generation begins. `in_snapshot`: the logs
/// as they stood there.
pub(super) fn read(
    doc: &Automerge,
    lists: Vec<&String>,
    snapshot: Option<ChangeHash>,
    in_snapshot: impl FnOnce() -> ListLogs,
) -> ListLogs {
    if lists.is_empty() {
        return ListLogs::new();
    }
    let mut in_snapshot = in_snapshot();
    let logs = lists.into_iter().map(|key| (key.clone(), in_snapshot.remove(key).unwrap_or_default())).collect();
    let mut replay = Replay { doc, logs, lists: HashMap::new(), elements: HashMap::new() };
    for change in doc.get_changes(&[]) {
        replay.apply(&change, Some(change.hash()) == snapshot);
    }
    replay.finish()
}

/// An Automerge list that is, or was, a leaf.
struct List {
    key: String,
    created: Timestamp,
    /// The operations that inserted its elements.
    elements: Vec<OpId>,
    is_positional: bool,
}

struct Element {
    digest: u64,
    added: Timestamp,
    is_deleted: bool,
}

/// Follows the operations of a history.
struct Replay<'a> {
    doc: &'a Automerge,
    logs: ListLogs,
    lists: HashMap<OpId, List>,
    elements: HashMap<OpId, Element>,
}

impl Replay<'_> {
    fn apply(&mut self, change: &Change, is_snapshot: bool) {
        let (time, content) = (from_change_time(change.timestamp()), change.decode());
        let (mut made, mut overwritten) = (BTreeMap::new(), Vec::new());
        for (Op { action, obj, key, pred, insert }, number) in
            content.operations.into_iter().zip(content.start_op.get()..)
        {
            let id = OpId::new(number, &content.actor_id);
            match (obj, key) {
                (ObjectId::Root, Key::Map(key)) if self.logs.contains_key(key.as_str()) => {
                    overwritten.extend(pred.iter().cloned());
                    if action == OpType::Make(ObjType::List) {
                        made.insert(key.to_string(), id.clone());
                        self.lists.insert(
                            id,
                            List { key: key.to_string(), created: time, elements: Vec::new(), is_positional: true },
                        );
                    }
                }
                (ObjectId::Id(list), Key::Seq(_)) if insert => self.insert(&list, id, &action, time),
                (ObjectId::Id(list), Key::Seq(ElementId::Id(element))) => self.delete(&list, &element, time),
                (ObjectId::Root | ObjectId::Id(_), Key::Map(_) | Key::Seq(_)) => {}
            }
        }
        let is_original = author::of(&content.actor_id).is_some();
        overwritten.iter().for_each(|old| self.overwrite(old, &made, time, is_original));
        made.values().filter(|_| is_snapshot).for_each(|list| self.date_by_snapshot(list, time));
    }

    fn insert(&mut self, list: &OpId, id: OpId, action: &OpType, added: Timestamp) {
        let Some(list) = self.lists.get_mut(list) else { return };
        let value = match action {
            OpType::Put(scalar) => to_json_scalar(scalar),
            OpType::Make(kind) => leaves::object(self.doc, *kind, &ObjId::Id(id.0, id.1.clone(), 0)),
            OpType::Delete | OpType::Increment(_) | OpType::MarkBegin(_) | OpType::MarkEnd(_) => return,
        };
        list.is_positional &= is_positional(std::slice::from_ref(&value));
        list.elements.push(id.clone());
        self.elements.insert(id, Element { digest: digest(&value), added, is_deleted: false });
    }

    fn delete(&mut self, list: &OpId, element: &OpId, time: Timestamp) {
        let log = self.lists.get(list).and_then(|list| self.logs.get_mut(&list.key));
        let Some((log, element)) = log.zip(self.elements.get_mut(element)) else { return };
        element.is_deleted = true;
        log.remove(element.digest, time);
    }

    /// A change at `time` overwrote the leaf that `old` had written, perhaps by one of the lists that it `made`. Such a
    /// list continues the old one: elements that both have keep their times. `is_original`: an application made the
    /// change, and no rebase or correction.
    fn overwrite(&mut self, old: &OpId, made: &BTreeMap<String, OpId>, time: Timestamp, is_original: bool) {
        let Some(old) = self.lists.get(old) else { return };
        let Some(log) = self.logs.get_mut(&old.key) else { return };
        let new = made.get(&old.key).and_then(|new| self.lists.get(new));
        // A position is replaced again and again. Its earlier numbers are not worth recording. But a rebase writes a
        // set of numbers whole too, and must not seem to remove what it never had.
        if is_original && new.is_some_and(|new| new.is_positional && !new.elements.is_empty()) {
            log.forgotten = log.forgotten.max(time);
            return;
        }
        let mut gone: BTreeMap<u64, Vec<Timestamp>> = BTreeMap::new();
        for element in old.elements.iter().rev().filter_map(|id| self.elements.get(id)) {
            if !element.is_deleted && element.added <= time {
                gone.entry(element.digest).or_default().push(element.added);
            }
        }
        let is_kept = |id: &OpId| self.elements.get(id).is_some_and(|element| gone.contains_key(&element.digest));
        // A rebase puts a list that was made apart on top of the other one, whose elements its author never saw.
        if !is_original && new.is_some_and(|new| !new.elements.iter().any(is_kept)) {
            return;
        }
        for id in new.into_iter().flat_map(|new| &new.elements) {
            let Some(element) = self.elements.get_mut(id) else { continue };
            element.added = gone.get_mut(&element.digest).and_then(Vec::pop).unwrap_or(element.added);
        }
        gone.iter().filter(|(_, times)| !times.is_empty()).for_each(|(digest, _)| log.remove(*digest, time));
    }

    /// Gives a list of the snapshot its recorded times. The snapshot of a repaired history has only its own `time`.
    fn date_by_snapshot(&mut self, list: &OpId, time: Timestamp) {
        let Some(list) = self.lists.get_mut(list) else { return };
        let Some(log) = self.logs.get_mut(&list.key) else { return };
        if *log == ListLog::default() {
            *log = ListLog::unknown(time);
        }
        list.created = log.created;
        for (place, id) in list.elements.iter().enumerate() {
            let added = log.added.get(place).copied().unwrap_or(log.created);
            self.elements.entry(id.clone()).and_modify(|element| element.added = added);
        }
    }

    fn finish(mut self) -> ListLogs {
        let operation = |id: ObjId| if let ObjId::Id(number, actor, _) = id { Some(OpId(number, actor)) } else { None };
        for (key, log) in &mut self.logs {
            let Some(id) = leaves::visible_write(self.doc, key, None) else { continue };
            let added = |id: ObjId| Some(self.elements.get(&operation(id)?)?.added);
            log.added = self.doc.list_range(&id, ..).map(|item| added(item.id()).unwrap_or_default()).collect();
            log.created = operation(id).and_then(|id| self.lists.get(&id)).map_or(log.created, |list| list.created);
        }
        self.logs
    }
}

//! The log of a list: when its elements were added and removed, and by whom.
//!
//! Two lists without a common history merge by that: an element that only one of them has stays, unless the other one
//! removed it. Elements are known by their values. A snapshot keeps the logs in its message: the part that every release
//! knows in a field, and the rest in its [notes](super::super::full::notes).

use super::super::full::notes::{ListConflict, ListConflicts, ListNotes, Lost, Notes, Times, keep_greater};
use super::super::keyed::Header;
use super::Timestamp;
use super::leaf_timestamps::TimestampedLeaves;
use super::writers::{Seen, Writers};
use crate::docs::value::{Value, digest, is_positional};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

/// Writes whose removals a snapshot records: of one list at most and at least, and of all lists together. The field of
/// earlier releases has as many removals.
const MAX_WRITES: usize = 256;
const MIN_WRITES: usize = 4;
const MAX_WRITES_IN_DOCUMENT: usize = 1024;

/// The removals of one write stay together. No further write is recorded after this many.
const ENOUGH_REMOVALS: usize = 4096;

/// Most removals that a snapshot records of all lists together. Each takes eight bytes after compression.
const MAX_REMOVALS_IN_DOCUMENT: usize = 1 << 16;

/// Most conflicts that a snapshot keeps of one list, in addition to one for each element.
const SPARE_CONFLICTS: usize = 64;

/// The history of one list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::docs) struct ListLog {
    /// When the list was last written whole.
    pub(in crate::docs) created: Timestamp,
    /// Removals up to this time may be missing in `removed`.
    pub(in crate::docs) forgotten: Timestamp,
    /// When each element was added, in the order of the list.
    pub(in crate::docs) added: Vec<Timestamp>,
    /// When a value was last removed, by its [`digest`], and when an [edited element](Self::edited_element) was.
    pub(in crate::docs) removed: BTreeMap<u64, Timestamp>,
    /// The nodes that have added elements.
    pub(in crate::docs) writers: Writers,
    /// The digest of the first version of each element that was edited, by its present one.
    pub(in crate::docs) origins: BTreeMap<u64, u64>,
    pub(in crate::docs) conflicts: ListConflicts,
}

/// Logs by the path of their list.
pub(in crate::docs) type ListLogs = BTreeMap<String, ListLog>;

impl ListLog {
    /// The log of a leaf of which only the time of its last write is known.
    pub(super) fn unknown(written: Timestamp) -> Self {
        Self { created: written, forgotten: written, ..Self::default() }
    }

    /// The header of the keyed list that it becomes, without the key. `written`: its last write.
    pub(in crate::docs) fn header(&self, written: Timestamp) -> Header {
        Header { key: String::new(), converted: written, forgotten: self.forgotten, removed: self.removed.clone() }
    }

    /// The digest of the first version of the element with this `digest`.
    pub(in crate::docs) fn origin(&self, digest: u64) -> u64 {
        self.origins.get(&digest).copied().unwrap_or(digest)
    }

    /// Stands for an element that was edited and then removed. It differs from its `origin`, because a node may add
    /// that value again as a new element.
    pub(in crate::docs) const fn edited_element(origin: u64) -> u64 {
        !origin
    }

    /// The places of those of its `items` whose removal is an open conflict, with the time of that removal.
    pub(in crate::docs) fn lost_removals(&self, items: &[Value]) -> Vec<(usize, Timestamp)> {
        let open = self.conflicts.values().filter(|conflict| conflict.found >= self.created);
        let mut removed = BTreeMap::new();
        keep_greater(&mut removed, open.filter_map(lost_removal));
        if removed.is_empty() {
            return Vec::new();
        }
        let removal_of = |(place, value)| Some((place, *removed.get(&self.origin(digest(value)))?));
        items.iter().enumerate().filter_map(removal_of).collect()
    }

    /// Whether this side ever had the elements that `other` got at each time.
    pub(in crate::docs) fn has_seen(&self, other: &Self) -> HashMap<Timestamp, Seen> {
        let own_times: HashSet<&Timestamp> = self.added.iter().chain([&self.created]).collect();
        let seen = self.writers.has_seen(&other.writers, |time| own_times.contains(&time));
        let mut all = HashMap::new();
        for &added in &other.added {
            all.entry(added).or_insert_with(|| seen(added));
        }
        all
    }

    /// Whether the list, which has these `items`, is a position or the like that nobody has edited in place. It is
    /// replaced again and again, and its history is not worth a note.
    pub(super) fn is_one_value(&self, items: &[Value]) -> bool {
        is_positional(items) && self.removed.is_empty() && self.added.iter().all(|added| *added == self.created)
    }

    /// Forgets all but the removals of the newest `writes`, and keeps no more than `most`.
    fn forget_removals(&mut self, writes: usize, most: usize) {
        let mut times: Vec<Timestamp> = self.removed.values().copied().collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        let mut kept = 0;
        for (number, write) in times.chunk_by(|a, b| a == b).enumerate() {
            if number == writes || kept >= ENOUGH_REMOVALS || kept + write.len() > most {
                self.forgotten = self.forgotten.max(write[0]);
                self.removed.retain(|_, removed| *removed > write[0]);
                return;
            }
            kept += write.len();
        }
    }

    /// The conflicts that a snapshot keeps of a list with these `items`: open ones first, and of those the newest.
    fn newest_conflicts(&self, items: &[Value]) -> ListConflicts {
        let mut conflicts = Vec::from_iter(self.conflicts.clone());
        conflicts.retain(|(_, conflict)| conflict.found >= self.created);
        if conflicts.is_empty() {
            return ListConflicts::new();
        }
        let mut versions: HashMap<u64, usize> = HashMap::new();
        for value in items {
            *versions.entry(self.origin(digest(value))).or_default() += 1;
        }
        for (_, conflict) in &mut conflicts {
            let has_ended = match &conflict.lost {
                Some(Lost::Replacement(origin)) => versions.get(origin) < Some(&2),
                Some(Lost::Removal(origin)) => !versions.contains_key(origin),
                None => false,
            };
            if has_ended {
                conflict.lost = None;
            }
        }
        conflicts.sort_by_key(|(_, conflict)| (conflict.lost.is_none(), Reverse(conflict.found)));
        conflicts.truncate(self.added.len() + SPARE_CONFLICTS);
        conflicts.into_iter().collect()
    }

    /// `created:forgotten:added:removed`, in hexadecimal. The last two are lists of pairs: a time and the number of
    /// consecutive elements that have it; a digest and a time.
    pub(super) fn encode(&self) -> String {
        let runs = self.added.chunk_by(|a, b| a == b).map(|run| format!("{:x}.{:x}", run[0].0, run.len()));
        let removed = self.removed.iter().map(|(digest, removed)| format!("{digest:x}.{:x}", removed.0));
        let runs = runs.collect::<Vec<_>>().join(",");
        let removed = removed.collect::<Vec<_>>().join(",");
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
        let created = Timestamp(number(fields.next()?)?);
        let forgotten = Timestamp(number(fields.next()?)?);
        let runs = pairs(fields.next()?)?.into_iter();
        let added = runs.flat_map(|(time, count)| (0..count).map(move |_| Timestamp(time))).take(length).collect();
        let removed = pairs(fields.next()?)?.into_iter().map(|(digest, time)| (digest, Timestamp(time))).collect();
        Some(Self { created, forgotten, added, removed, ..Self::default() })
    }
}

/// The origin of the element and the time, if the write that has lost a conflict is a removal.
fn lost_removal(conflict: &ListConflict) -> Option<(u64, Timestamp)> {
    match conflict.lost? {
        Lost::Removal(origin) => Some((origin, conflict.written)),
        Lost::Replacement(_) => None,
    }
}

/// Shortens the `logs` of the lists among `leaves` to what the field of a snapshot has, and returns its notes.
pub(super) fn shorten_for_snapshot(logs: &mut ListLogs, leaves: &TimestampedLeaves) -> Notes {
    let writes = (MAX_WRITES_IN_DOCUMENT / logs.len().max(1)).clamp(MIN_WRITES, MAX_WRITES);
    let mut removals_left = MAX_REMOVALS_IN_DOCUMENT;
    let mut notes = Notes::default();
    for (key, log) in logs {
        let items = leaves.get(key).and_then(|(_, value)| value.as_ref()?.as_array());
        let items = items.map_or(&[][..], Vec::as_slice);
        let is_one_value = log.is_one_value(items);
        log.forget_removals(writes, removals_left);
        removals_left -= log.removed.len();
        let mut of_list = ListNotes {
            forgotten: log.forgotten,
            writers: log.writers.newest(),
            removed: Times(log.removed.clone()),
            origins: log.origins.clone(),
            conflicts: log.newest_conflicts(items),
            ..ListNotes::default()
        };
        log.forget_removals(writes, writes);
        of_list.removed.0.retain(|digest, _| !log.removed.contains_key(digest));
        if !is_one_value || !of_list.conflicts.is_empty() {
            notes.lists.insert(key.clone(), of_list);
        }
    }
    notes
}

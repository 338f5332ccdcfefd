//! Merges two lists by the keys of their elements, if one of them is still plain, or both became keyed apart.
//!
//! Keyed lists with the same header need none of this: their leaves merge like those of any object.

use super::disputes::last_write;
use crate::base::timestamp::Timestamp;
use crate::docs::compaction::Summary;
use crate::docs::full::Corrections;
use crate::docs::full::layout::MAX_OPERATIONS;
use crate::docs::full::leaves::Values;
use crate::docs::full::notes::keep_greater;
use crate::docs::keyed::{self, CONTENT, Header, POSITION, positions};
use crate::docs::path;
use crate::docs::value::{Map, Value, digest};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// A write that the merge does not keep.
pub(super) struct Loser {
    pub(super) path: String,
    pub(super) written: Timestamp,
    /// None: it removed what is there, or may have.
    pub(super) value: Option<Value>,
}

/// One side's list, whatever its form.
struct Side<'a> {
    summary: &'a Summary,
    /// For a plain list, the one that its conversion would write.
    header: Header,
    is_keyed: bool,
    /// By their paths.
    elements: BTreeMap<String, Element>,
    order: Vec<String>,
    /// The timestamps of all writes that it shows.
    times: HashSet<Timestamp>,
}

struct Element {
    value: Value,
    /// Its leaves and markers, without the position. An element of a plain list is one leaf.
    leaves: Corrections,
    /// When its key was written.
    created: Timestamp,
    edited: Timestamp,
}

impl<'a> Side<'a> {
    fn keyed(summary: &'a Summary, list: &str, header: Header) -> Self {
        let mut side = Self::new(summary, header, true);
        for (path, value) in keyed::elements(&summary.values, list) {
            let content = format!("{path}{CONTENT}");
            let dated = |(key, value): (&String, &Option<Value>)| (key.clone(), (summary.written[key], value.clone()));
            let leaves: Corrections = path::subtree(&summary.values, &content).map(dated).collect();
            let edited = last_write(summary, &path);
            let created = written(&leaves, &format!("{content}{}", side.header.key)).unwrap_or(edited);
            side.add(path, Element { value, leaves, created, edited });
        }
        side
    }

    /// Adds to `losers` the conflicts of the list, and all but the last version of an element with a repeated key.
    fn plain(summary: &'a Summary, list: &str, key: &str, losers: &mut Vec<Loser>) -> Option<Self> {
        let (items, log) = summary.list(list)?;
        let mut side = Self::new(summary, Header { key: key.to_owned(), ..log.header(summary.written[list]) }, false);
        side.times.insert(log.created);
        let paths: Vec<String> = keyed::names(items, key).iter().map(|name| keyed::element_path(list, name)).collect();
        for (place, written) in log.lost_removals(items) {
            losers.push(Loser { path: paths[place].clone(), written, value: None });
        }
        for ((value, &added), path) in items.iter().zip(&log.added).zip(paths) {
            if path.len() + CONTENT.len() > path::MAX_PATH_BYTES {
                losers.push(Loser { path: list.to_owned(), written: added, value: Some(value.clone()) });
                continue;
            }
            let leaves = [(format!("{path}{CONTENT}"), (added, Some(value.clone())))].into();
            let mut element = Element { value: value.clone(), leaves, created: added, edited: added };
            let Some(known) = side.elements.get_mut(&path) else {
                side.add(path, element);
                continue;
            };
            if element.edited > known.edited {
                std::mem::swap(known, &mut element);
            }
            losers.push(Loser { path, written: element.edited, value: Some(element.value) });
        }
        Some(side)
    }

    fn new(summary: &'a Summary, header: Header, is_keyed: bool) -> Self {
        let times = header.removed.values().copied().collect();
        Self { summary, header, is_keyed, elements: BTreeMap::new(), order: Vec::new(), times }
    }

    fn add(&mut self, path: String, element: Element) {
        self.times.extend(element.leaves.values().map(|(time, _)| *time));
        self.order.push(path.clone());
        self.elements.insert(path, element);
    }

    /// When it removed the element at `path`. `element` is the version that the other side has.
    fn removal(&self, path: &str, element: &Element) -> Option<Timestamp> {
        let of_leaves = Some(last_write(self.summary, path)).filter(|time| *time > Timestamp::default());
        of_leaves.max(self.header.removed.get(&digest(&element.value)).copied())
    }

    /// When it last removed an element from its plain list that `other` has changed, or may have.
    fn unexplained_removal(&self, other: &Self) -> Option<Timestamp> {
        let unchanged: HashSet<u64> = other.elements.values().map(|element| digest(&element.value)).collect();
        let forgotten = Some(self.header.forgotten).filter(|forgotten| *forgotten > other.header.forgotten);
        // A removal is explained if the other side has the element unchanged, or has removed it no earlier.
        let changed = self.header.removed.iter().filter(|(digest, _)| !unchanged.contains(*digest));
        let unexplained = changed.filter(|(digest, time)| other.header.removed.get(*digest) < Some(*time));
        unexplained.map(|(_, time)| *time).max().max(forgotten)
    }
}

/// When the leaf at `key` was last written, or the one that has it inside.
fn written(leaves: &Corrections, key: &str) -> Option<Timestamp> {
    let around = path::parents(key).filter_map(|parent| leaves.get(parent)).find(|(_, value)| value.is_some());
    leaves.get(key).into_iter().chain(around).map(|(time, _)| *time).max()
}

/// The leaves of the merged list at `list`, as far as they differ from the `merged` ones, and the writes that lost.
pub(super) fn merge(summaries: &[Summary; 2], list: &str, merged: &Values) -> (Corrections, Vec<Loser>) {
    let mut losers = Vec::new();
    let Some([first, second]) = sides(summaries, list, &mut losers) else { return (Corrections::new(), losers) };
    let newest = last_write(first.summary, list).max(last_write(second.summary, list));
    let mut wanted: Corrections = path::subtree(merged, list).map(|(key, _)| (key.clone(), (newest, None))).collect();
    let mut redated = BTreeSet::new();
    let mut staying = HashSet::new();
    let mut room = MAX_OPERATIONS.saturating_sub(merged.len());
    for (own, other) in [(&first, &second), (&second, &first)] {
        let unexplained = other.unexplained_removal(own);
        for (path, element) in own.elements.iter().filter(|(path, _)| !other.elements.contains_key(*path)) {
            let removed = other.removal(path, element).filter(|removed| *removed >= element.edited);
            let is_default = element.edited == Timestamp::DEFAULT && !other.times.contains(&Timestamp::DEFAULT);
            if removed.is_some() || is_default {
                let time = removed.unwrap_or(Timestamp::DEFAULT);
                wanted.extend(path::subtree(merged, path).map(|(key, _)| (key.clone(), (time, None))));
                continue;
            }
            // An element that an edit has brought back looks like a new one, so a later removal counts for both.
            let is_from_plain_list = element.created <= own.header.converted;
            if unexplained.is_some_and(|removed| is_from_plain_list || removed >= element.edited) {
                losers.push(Loser { path: path.clone(), written: other.header.converted, value: None });
            }
            wanted.extend(if own.is_keyed { element.leaves.clone() } else { converted(path, element, &mut room) });
            staying.insert(path);
        }
    }
    for (path, ours) in &first.elements {
        let Some(theirs) = second.elements.get(path) else { continue };
        staying.insert(path);
        if ours.value == theirs.value {
            wanted.extend(ours.leaves.clone());
            continue;
        }
        wanted.extend(merge_fields(path, [(&first, ours), (&second, theirs)], &mut losers));
        // The time of the key shows a third node that its version is known here.
        if ours.created != theirs.created {
            redated.insert(format!("{path}{CONTENT}{}", first.header.key));
        }
    }
    wanted.extend(order(&first, &second, &staying));

    let mut header = first.header;
    header.converted = header.converted.max(second.header.converted);
    header.forgotten = header.forgotten.max(second.header.forgotten);
    keep_greater(&mut header.removed, second.header.removed);
    wanted.insert(keyed::header_key(list), (newest, Some(header.encode())));
    wanted
        .retain(|key, (_, value)| redated.contains(key) || merged.get(key).and_then(Option::as_ref) != value.as_ref());
    (wanted, losers)
}

/// The leaves for an element of a plain list. It stays one leaf if there is no `room` for the operations of its fields.
/// The next edit then writes them all, and can beat a concurrent edit of another field.
fn converted(path: &str, element: &Element, room: &mut usize) -> Corrections {
    let Some(left) = room.checked_sub(element.value.values_up_to(*room + 1)) else { return element.leaves.clone() };
    *room = left;
    let fields = fields(&format!("{path}{CONTENT}"), &element.value);
    fields.into_iter().map(|(key, value)| (key, (element.created, Some(value)))).collect()
}

/// The first side is keyed. If both are, it is the one that was edited last.
fn sides<'a>(summaries: &'a [Summary; 2], list: &str, losers: &mut Vec<Loser>) -> Option<[Side<'a>; 2]> {
    let header = |summary: &Summary| Header::decode(summary.values.get(&keyed::header_key(list))?.as_ref()?);
    let mut both = summaries.each_ref().map(|summary| (summary, header(summary)));
    both.sort_by_key(|(summary, header)| header.as_ref().map(|it| (last_write(summary, list), it.converted)));
    let [(second, of_second), (first, of_first)] = both;
    let first = Side::keyed(first, list, of_first?);
    let second = match of_second {
        Some(header) => Side::keyed(second, list, header),
        None => Side::plain(second, list, &first.header.key, losers)?,
    };
    Some([first, second])
}

/// The leaves of an element that differs between the sides.
fn merge_fields(path: &str, versions: [(&Side<'_>, &Element); 2], losers: &mut Vec<Loser>) -> Corrections {
    let content = format!("{path}{CONTENT}");
    let fields = versions.map(|(_, element)| fields(&content, &element.value));
    let has_only_other_fields = has_edited_other_fields(path, versions, &fields);
    let mut merged = Corrections::new();
    for key in fields[0].keys().chain(fields[1].keys()).collect::<BTreeSet<_>>() {
        let times = versions.map(|(_, element)| written(&element.leaves, key).unwrap_or(element.created));
        let values = fields.each_ref().map(|fields| fields.get(key));
        if values[0] == values[1] {
            merged.insert(key.clone(), (times[0].max(times[1]), values[0].cloned()));
            continue;
        }
        let superseded = [0, 1].map(|side| is_superseded(key, side, versions, times));
        let own_write = [0, 1].map(|side| is_own_write(versions[side].0, times[side]));
        // The digest breaks a tie in the same way on all nodes.
        let ranks = [0, 1].map(|side| (!superseded[side], own_write[side], times[side], values[side].map(digest)));
        let (won, lost) = if ranks[0] >= ranks[1] { (0, 1) } else { (1, 0) };
        merged.insert(key.clone(), (times[won], values[won].cloned()));
        let is_known = superseded[lost] || times[lost] < times[won] && versions[won].0.times.contains(&times[lost]);
        let is_untouched = has_only_other_fields && won == 0 && own_write[0];
        if !is_known && !own_write[lost] && !is_untouched {
            losers.push(Loser { path: key.clone(), written: times[lost], value: values[lost].cloned() });
        }
    }
    merged
}

/// Whether the field `key` of one `side` loses, whatever its timestamp is. `times`: when each side wrote the field.
fn is_superseded(key: &str, side: usize, versions: [(&Side<'_>, &Element); 2], times: [Timestamp; 2]) -> bool {
    let (own, element) = versions[side];
    let (other, other_element) = versions[1 - side];
    // A keyed list has a marker for each field that it has removed.
    let has_never_had = is_own_write(own, times[side]) && written(&element.leaves, key).is_none();
    let has_only_other_edited = times[side] == other_element.created && times[1 - side] != other_element.created;
    has_never_had || has_only_other_edited || other.header.removed.get(&digest(&element.value)) >= Some(&times[side])
}

/// Whether `side` has written a field itself at `time`. A write of a plain list dates all fields of an element,
/// although it has mostly changed others.
fn is_own_write(side: &Side<'_>, time: Timestamp) -> bool {
    side.is_keyed && time > side.header.converted
}

/// Whether the second side, in its plain list, has left alone all fields that the first has written in its keyed one. It
/// has then removed the element that has its values for those fields, and the values of the first side for all others.
fn has_edited_other_fields(
    path: &str,
    [(first, element), (second, theirs)]: [(&Side<'_>, &Element); 2],
    fields: &[BTreeMap<String, Value>; 2],
) -> bool {
    let mut holder = Map::new();
    for key in fields[0].keys().chain(fields[1].keys()).collect::<BTreeSet<_>>() {
        let is_written = written(&element.leaves, key).is_some_and(|time| time > first.header.converted);
        if let Some(value) = fields[usize::from(is_written)].get(key) {
            path::insert(&mut holder, &key[path.len()..], value.clone());
        }
    }
    let Some(original) = holder.pop_first().map(|(_, original)| digest(&original)) else { return false };
    let is_unknown = |(digest, time): &(&u64, &Timestamp)| first.header.removed.get(digest) < Some(time);
    let Some((_, removed)) = second.header.removed.get_key_value(&original).filter(is_unknown) else { return false };
    // Otherwise it may be a version between two edits of the second side.
    let is_first_removal = second.header.removed.iter().filter(is_unknown).all(|(_, time)| time >= removed);
    let log = keyed::split(path).and_then(|(list, _)| second.summary.lists.get(list));
    is_first_removal || log.is_some_and(|log| log.origin(digest(&theirs.value)) == original)
}

/// The leaves of `value` at `path`. An object stays whole if one of its members cannot be a leaf.
fn fields(path: &str, value: &Value) -> BTreeMap<String, Value> {
    let opened = value.opened();
    let members = opened.as_object().filter(|members| !members.is_empty());
    let paths = members
        .and_then(|members| members.keys().map(|name| path::member(path, name).ok()).collect::<Option<Vec<_>>>());
    match members.zip(paths) {
        Some((members, paths)) => paths.iter().zip(members.values()).flat_map(|(path, it)| fields(path, it)).collect(),
        None => [(path.to_owned(), opened.into_owned())].into(),
    }
}

/// The positions of the `staying` elements: in the order of `first`, and each other one after its neighbour in `second`.
fn order(first: &Side<'_>, second: &Side<'_>, staying: &HashSet<&String>) -> Corrections {
    let mut following: BTreeMap<Option<&String>, Vec<&String>> = BTreeMap::new();
    let mut neighbour = None;
    for path in second.order.iter().filter(|path| staying.contains(path)) {
        if first.elements.contains_key(path) {
            neighbour = Some(path);
        } else {
            following.entry(neighbour).or_default().push(path);
        }
    }
    let mut order = following.remove(&None).unwrap_or_default();
    for path in first.order.iter().filter(|path| staying.contains(path)) {
        order.push(path);
        order.extend(following.remove(&Some(path)).unwrap_or_default());
    }
    let key = |path: &str| format!("{path}{POSITION}");
    let present = |path: &str| positions::decode(first.summary.values.get(&key(path))?.as_ref()?);
    let wanted: Vec<_> = order.iter().map(|path| (path.as_str(), present(path))).collect();
    let dated = |(path, position): (&&String, f64)| {
        let created = second.elements.get(*path).map(|element| element.created);
        let time = first.summary.written.get(&key(path)).copied().or(created).unwrap_or_default();
        (key(path), (time, Some(positions::encode(position))))
    };
    order.iter().zip(positions::assign(&wanted)).map(dated).collect()
}

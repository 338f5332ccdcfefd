//! Carries the logs of lists over to the history that a compaction or a merge has made.
//!
//! A third node that comes later must find each addition and removal with its true time. Otherwise its removal of an
//! element would lose against the correction that wrote the element again.

use super::super::full::notes::{ListNotes, Lost, Notes, Times, join_conflicts, keep_greater};
use super::Timestamp;
use super::list_log::ListLog;
use super::summary::Summary;
use crate::docs::value::{Value, digest};
use std::collections::{BTreeMap, HashMap, HashSet};

/// The notes with which the logs of a `merged` history say all that those of its `sources` do.
pub(in crate::docs) fn missing_notes(sources: &[Summary], merged: &Summary) -> Notes {
    let mut notes = Notes::default();
    if merged.is_traced() || sources.iter().any(Summary::is_traced) {
        notes.writers = merged.writers.missing(sources.iter().map(|source| &source.writers));
        let forgotten = |source: &Summary| source.forgotten.max(source.removals.newest_not_in(&merged.removals));
        notes.forgotten = sources.iter().map(forgotten).filter(|it| *it > merged.forgotten).max().unwrap_or_default();
    }
    let lost = sources.iter().flat_map(|source| &source.lost);
    notes.lost = lost.filter(|lost| merged.is_open(lost) && !merged.lost.contains(lost)).cloned().collect();
    for key in merged.lists.keys() {
        let Some((items, log)) = merged.list(key) else { continue };
        let sources: Vec<(&[Value], &ListLog)> = sources.iter().filter_map(|source| source.list(key)).collect();
        let mut missing = ListNotes::default();
        for (_, source) in &sources {
            join_conflicts(&mut missing.conflicts, source.conflicts.clone());
        }
        missing.conflicts.retain(|id, conflict| match log.conflicts.get(id) {
            Some(known) => known.lost.is_some() && conflict.lost.is_none(),
            None => conflict.lost.is_some() && conflict.found >= log.created,
        });
        if !sources.is_empty() && !log.is_one_value(items) {
            add_missing_elements(&sources, items, log, &mut missing);
            add_missing_removals(&sources, log, &mut missing);
            missing.writers = log.writers.missing(sources.iter().map(|(_, source)| &source.writers));
        }
        if !missing.is_empty() {
            notes.lists.insert(key.clone(), missing);
        }
    }
    notes
}

/// Notes the true times and origins of the `items` that the merge has written again.
fn add_missing_elements(sources: &[(&[Value], &ListLog)], items: &[Value], log: &ListLog, missing: &mut ListNotes) {
    let mut last_added: HashMap<&Value, Timestamp> = HashMap::new();
    let mut origins = BTreeMap::new();
    for (items, log) in sources {
        for (value, &added) in items.iter().zip(&log.added) {
            last_added.entry(value).and_modify(|last| *last = added.max(*last)).or_insert(added);
        }
        keep_greater(&mut origins, log.origins.clone());
    }
    for (value, &added) in items.iter().zip(&log.added) {
        if let Some(&earlier) = last_added.get(value).filter(|earlier| **earlier < added) {
            missing.added_earlier.entry(added).or_default().0.insert(digest(value), earlier);
        }
    }
    // Which origin the operations show can depend on their order, and all nodes must show the same conflicts.
    let disputed: HashSet<u64> = missing.conflicts.values().filter_map(|it| it.lost.map(Lost::origin)).collect();
    origins.retain(|digest, origin| log.origin(*digest) != *origin || disputed.contains(origin));
    if !origins.is_empty() {
        missing.origins = items.iter().filter_map(|value| origins.remove_entry(&digest(value))).collect();
    }
}

/// Notes the removals that `log` lacks, and the true times of those that the merge has made.
fn add_missing_removals(sources: &[(&[Value], &ListLog)], log: &ListLog, missing: &mut ListNotes) {
    let mut wanted = BTreeMap::new();
    let mut forgotten = log.forgotten;
    for (_, source) in sources {
        keep_greater(&mut wanted, source.removed.clone());
        forgotten = forgotten.max(source.forgotten);
    }
    if forgotten > log.forgotten {
        missing.forgotten = forgotten;
    }
    for (digest, &removed) in &log.removed {
        let earlier = wanted.get(digest).copied().unwrap_or_default();
        if earlier < removed {
            missing.removed_earlier.entry(removed).or_default().0.insert(*digest, earlier);
        }
    }
    wanted.retain(|digest, removed| *removed > log.forgotten && log.removed.get(digest) < Some(removed));
    missing.removed = Times(wanted);
}

//! History compaction: a document stays small however often it is edited.
//!
//! All changes up to a *frontier*, old enough that every reachable neighbour has them, are replaced by one change, the
//! [snapshot](snapshot::Snapshot), which writes every leaf as it stood there. The few later changes are
//! [rebased](rebase) onto it. Snapshot and rebased changes depend only on the changes that they replace: two nodes that
//! compact at the same frontier get the same history, and every node that rebases a late change gets the same result.
//!
//! A node that meets a higher [generation](super::generation) switches to it and carries over what that lacks:
//! - If the node has the frontier: every change that the snapshot does not contain, as if nothing had been compacted.
//! - If not (two nodes compacted independently, or this one missed more than one compaction): every leaf whose last
//!   write is newer than in the higher generation. A list counts as one leaf here; `super::reconcile` then merges the
//!   elements of both by their logs.

mod carried_logs;
mod leaf_timestamps;
mod lineage;
mod list_log;
mod rebase;
mod removals;
mod replay;
mod snapshot;
mod summary;
mod writers;

use super::full::{FullDoc, FullError, PlainList, catch_panic, from_change_time};
use super::generation::Generation;
use super::{chunk, columns};
use crate::base::timestamp::Timestamp;
use automerge::{Automerge, ChangeHash, ChangeMetadata, ReadDoc as _};
pub(super) use carried_logs::missing_notes;
pub(super) use list_log::ListLog;
use snapshot::Snapshot;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;
pub(super) use summary::Summary;
pub(super) use writers::Seen;

/// When histories are compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactionLimits {
    /// Number of changes. At four times as many, a history is compacted even if its newest changes may not be
    /// everywhere.
    pub changes: usize,
    /// Bytes in the store, in addition to eight times the size of the document.
    pub bytes: usize,
    /// Age at which a change is assumed to have reached every reachable node.
    pub settle: Duration,
}

impl Default for CompactionLimits {
    /// A thousand changes load in 3 ms, and 64 KiB in one read. A change needs four seconds across a mesh only during a
    /// partition.
    fn default() -> Self {
        Self { changes: 1000, bytes: 64 << 10, settle: Duration::from_secs(4) }
    }
}

/// A history over the limit of changes is checked again each time it has grown by this fraction of the limit.
const CHECKS_PER_LIMIT: usize = 16;

/// One over the limit of bytes is checked after this many changes: the part that must stay may be large by itself.
const CHANGES_PER_CHECK: usize = 16;

/// The newest part of a history is always rebased: one eighth.
const RECENT_PART: usize = 8;

/// A history this many times over the limits is compacted in any case.
const FORCED_FACTOR: usize = 4;

impl CompactionLimits {
    /// Whether to check a history of this many `changes`, with `bytes` in the store, of a document of `text` bytes.
    pub(crate) fn should_check(&self, changes: usize, bytes: usize, text: usize) -> bool {
        let many = changes >= self.changes && changes.is_multiple_of((self.changes / CHECKS_PER_LIMIT).max(1));
        let allowed = self.allowed(text);
        let large = bytes > allowed && (changes.is_multiple_of(CHANGES_PER_CHECK) || bytes > FORCED_FACTOR * allowed);
        many || large
    }

    const fn allowed(&self, text: usize) -> usize {
        self.bytes + 8 * text
    }

    /// The timestamp up to which changes are replaced, given those of all changes; none: do not compact now.
    fn cut(&self, mut timestamps: Vec<Timestamp>, is_far_over: bool, now: Duration) -> Option<Timestamp> {
        timestamps.sort_unstable();
        let after_eighths = |eighths: usize| timestamps.get(eighths * timestamps.len() / RECENT_PART).copied();
        let early = after_eighths(1)?;
        let late = after_eighths(RECENT_PART - 1)?;
        let settled = now.saturating_sub(self.settle).min(late.wall());
        // Rounded, so that nodes that check nearly the same history at nearly the same time choose the same frontier.
        let sixteenth = late.wall().saturating_sub(early.wall()).as_millis() / 16;
        let step = 1 << (sixteenth | 1).ilog2();
        let cut =
            Timestamp::at(Duration::from_millis(u64::try_from(settled.as_millis() / step * step).unwrap_or_default()));
        let replaced = timestamps.partition_point(|timestamp| *timestamp <= cut);
        // Not worth it if less than half of the history goes.
        if replaced * 2 >= timestamps.len() {
            Some(cut)
        } else if is_far_over {
            Some(late)
        } else {
            None
        }
    }
}

/// Parameters of a compaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Params {
    pub(crate) limits: CompactionLimits,
    /// Bytes of the history in the store.
    pub(crate) history_bytes: usize,
    /// Bytes of the document as JSON.
    pub(crate) document_bytes: usize,
    /// Whether the history takes so much memory that all of it is replaced at once.
    pub(crate) is_heavy: bool,
    /// Whether the snapshot has a marker for each recent removal, however many those are.
    pub(crate) keeps_markers: bool,
    /// Whether the snapshot packs the elements of lists.
    pub(crate) packs: bool,
    /// Trusted wall time.
    pub(crate) now: Duration,
    /// How long markers of removed leaves are kept.
    pub(crate) keep_removals: Duration,
    /// Largest snapshot in bytes.
    pub(crate) max_snapshot: usize,
}

/// Compacts the history of `doc`. Returns the new document and its generation; none if it is too early, or if the
/// snapshot would be too large to send.
///
/// # Errors
/// [`FullError`] for an inconsistent history. `doc` is unchanged.
pub(crate) fn compact(
    doc: &FullDoc,
    from: Generation,
    params: Params,
) -> Result<Option<(FullDoc, Generation)>, FullError> {
    let Params {
        limits,
        history_bytes,
        document_bytes,
        is_heavy,
        keeps_markers,
        packs,
        now,
        keep_removals,
        max_snapshot,
    } = params;
    let is_far_over = doc.changes() >= FORCED_FACTOR * limits.changes
        || history_bytes > FORCED_FACTOR * limits.allowed(document_bytes);
    let changes = doc.doc.get_changes_meta(&[]);
    let timestamps = bounded_timestamps(&changes);
    let cut =
        if is_heavy { timestamps.iter().max().copied() } else { limits.cut(timestamps.clone(), is_far_over, now) };
    let Some(cut) = cut else { return Ok(None) };
    if from.is_last() {
        return Ok(None);
    }
    catch_panic(|| {
        let frontier = frontier(&changes, &timestamps, cut);
        let created = Snapshot::create(&doc.doc, from, frontier, keep_removals, keeps_markers, packs)?;
        let Some((snapshot, mut compacted)) = created else { return Ok(None) };
        let Some(generation) = from.next(snapshot.hash) else { return Ok(None) };
        let Some(change) = compacted.get_change_by_hash(&snapshot.hash) else { return Ok(None) };
        if chunk::excess(change.raw_bytes(), max_snapshot).is_some() {
            return Ok(None);
        }
        let bytes = change.raw_bytes().len();
        let has_packed = columns::has_packed(change.raw_bytes());
        drop(change);
        rebase::rebase_changes(&doc.doc, &snapshot.frontier, &mut compacted, snapshot.hash)?;
        let mut compacted = FullDoc::from_automerge(compacted.with_actor(doc.doc.get_actor().clone()), bytes);
        let has_rebased = compacted.changes() > 1;
        compacted.has_format_2 = has_packed || (has_rebased && doc.has_format_2);
        // Packing alone is worth a snapshot.
        if compacted.changes() >= doc.changes() && !(is_heavy && packs) {
            return Ok(None);
        }
        if has_rebased && (doc.keeps_notes() || compacted.keeps_notes()) {
            // Rebased changes have lost their authors and their notes.
            let notes = missing_notes(&[Summary::of(&doc.doc, from)], &Summary::of(&compacted.doc, generation));
            compacted.add_notes(&notes)?;
        }
        if has_rebased || !compacted.has_long_values() {
            compacted = compacted.reloaded()?;
        }
        Ok(Some((compacted, generation)))
    })
}

/// When each leaf of `doc` was last written. This reads the whole history.
pub(crate) fn write_times(doc: &FullDoc, generation: Generation) -> BTreeMap<String, Timestamp> {
    Summary::of(&doc.doc, generation).written
}

/// What the history of `doc` knows about the plain lists at `paths`. This reads all of it.
pub(crate) fn plain_lists(doc: &FullDoc, generation: Generation, paths: Vec<String>) -> BTreeMap<String, PlainList> {
    let summary = Summary::of(&doc.doc, generation);
    let plain = |path: String| {
        let (items, log) = summary.list(&path)?;
        let header = log.header(summary.written_at(&path));
        Some((path, PlainList { added: log.added.clone(), lost_removals: log.lost_removals(items), header }))
    };
    paths.into_iter().filter_map(plain).collect()
}

/// The bytes that the snapshot of `doc` has for removals without a marker, and for notes. The next one would have them too.
pub(crate) fn bytes_of_removals(doc: &FullDoc, generation: Generation) -> usize {
    Snapshot::find(&doc.doc, generation).map_or(0, |snapshot| snapshot.bytes_of_removals())
}

/// What a lower generation has in addition to a higher one.
pub(super) struct Carried {
    /// Encoded changes for the higher generation.
    pub(super) changes: Vec<Vec<u8>>,
    /// The lower and the higher generation, if they were compared leaf by leaf; none if the changes were rebased.
    pub(super) summaries: Option<[Summary; 2]>,
}

/// Encodes the changes of `lower` that `higher` lacks, rebased onto the generation of `higher`. `is_merged_later`: whether
/// a correction will merge the lists that both summaries have at a path.
///
/// # Errors
/// [`FullError`] for an inconsistent history.
pub(super) fn carry_over(
    lower: &FullDoc,
    from: Generation,
    higher: &FullDoc,
    to: Generation,
    is_merged_later: impl Fn([&Summary; 2], &str) -> bool,
) -> Result<Carried, FullError> {
    catch_panic(|| {
        let snapshot = Snapshot::find(&higher.doc, to);
        let mut compacted = snapshot.as_ref().map_or_else(|| Ok(Automerge::new()), |it| it.document(&higher.doc))?;
        let summaries = match &snapshot {
            Some(snapshot) if snapshot.follows(from) && lower.knows(&snapshot.frontier) => {
                rebase::rebase_changes(&lower.doc, &snapshot.frontier, &mut compacted, snapshot.hash)?;
                None
            }
            Some(_) | None => {
                let mut ours = Summary::of(&lower.doc, from);
                let mut theirs = Summary::of(&higher.doc, to);
                ours.restore_markers(&theirs);
                theirs.restore_markers(&ours);
                rebase::rebase_leaves(&ours, &theirs, |key| is_merged_later([&ours, &theirs], key), &mut compacted)?;
                Some([ours, theirs])
            }
        };
        let snapshot_hash: Vec<ChangeHash> = snapshot.iter().map(|snapshot| snapshot.hash).collect();
        Ok(Carried { changes: compacted.get_changes(&snapshot_hash).iter().map(chunk::encode).collect(), summaries })
    })
}

/// The timestamp of each change, but not later than that of any change built on it. So a change dated next year does
/// not keep itself and its dependencies from being compacted.
fn bounded_timestamps(changes: &[ChangeMetadata<'_>]) -> Vec<Timestamp> {
    let positions: HashMap<ChangeHash, usize> = changes.iter().map(|change| change.hash).zip(0..).collect();
    let mut timestamps: Vec<Timestamp> = changes.iter().map(|change| from_change_time(change.timestamp)).collect();
    // Every change comes after its dependencies.
    for (position, change) in changes.iter().enumerate().rev() {
        for dep in change.deps.iter().filter_map(|dep| positions.get(dep)) {
            timestamps[*dep] = timestamps[*dep].min(timestamps[position]);
        }
    }
    timestamps
}

/// The heads of all `changes` up to `cut`. [`bounded_timestamps`] includes the dependencies of each included change.
fn frontier(changes: &[ChangeMetadata<'_>], timestamps: &[Timestamp], cut: Timestamp) -> Vec<ChangeHash> {
    let mut heads = BTreeSet::new();
    for (change, _) in changes.iter().zip(timestamps).filter(|(_, timestamp)| **timestamp <= cut) {
        change.deps.iter().for_each(|dep| {
            heads.remove(dep);
        });
        heads.insert(change.hash);
    }
    heads.into_iter().collect()
}

#[cfg(test)]
mod tests;

//! The change that replaces a compacted history.
//!
//! It writes every leaf as it stood at the frontier, including markers of recently removed ones. Its message records
//! what it replaces: the previous snapshot, the frontier, when each leaf was last written, in the order of the
//! leaves, the log of each list, further removals, and [notes]. So none of this can change without changing the hash.

use super::super::full::notes::{self, LostValues, Notes};
use super::super::full::{FullError, counter, leaves, write_leaf};
use super::super::generation::Generation;
use super::super::{keyed, path};
use super::Timestamp;
use super::leaf_timestamps::{self, TimestampedLeaves};
use super::list_log::{self, ListLog, ListLogs};
use super::removals::Removals;
use super::replay;
use super::writers::Writers;
use crate::docs::value::Value;
use automerge::transaction::CommitOptions;
use automerge::{ActorId, Automerge, Change, ChangeHash, ReadDoc as _};
use sha2::{Digest as _, Sha256};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

/// Most markers of removed leaves in a snapshot.
const MAX_REMOVED: usize = 256;

/// Most bytes of their paths together: half of what a short history may have in addition to its document.
const MAX_REMOVED_BYTES: usize = 32 << 10;

/// Most bytes of the values that lost in conflicts: one of the largest document.
const MAX_LOST_BYTES: usize = 2 << 20;

/// Time field of the change: below every timestamp, so that a history in the order of timestamps begins with it.
const FIRST: i64 = 1;

/// Positions among the fields of the message: of the logs of lists, and of the removals without a marker.
const LISTS_FIELD: usize = 4;
const REMOVALS_FIELD: usize = 5;

/// A snapshot and what it replaces.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) hash: ChangeHash,
    message: String,
    /// The previous snapshot.
    parent: Option<ChangeHash>,
    recreated_after: Option<Timestamp>,
    /// Heads of the replaced history, in the previous generation.
    pub(super) frontier: Vec<ChangeHash>,
    /// When each leaf was last written, in the order of their paths.
    pub(super) timestamps: Vec<Timestamp>,
}

impl Snapshot {
    /// The snapshot of `doc`, of generation `from`, at `frontier`, and a document of only that change; none if there is
    /// nothing to write. Omits markers of removed leaves that are older than `keep_removals`, counted from the newest
    /// leaf. Of the others it has only the newest, unless it `keeps_markers`. `packs`: whether it packs the elements of
    /// lists.
    pub(super) fn create(
        doc: &Automerge,
        from: Generation,
        frontier: Vec<ChangeHash>,
        keep_removals: Duration,
        keeps_markers: bool,
        packs: bool,
    ) -> Result<Option<(Self, Automerge)>, FullError> {
        // A fork applies the whole history again.
        let at_frontier = if frontier == doc.get_heads() {
            Cow::Borrowed(doc)
        } else {
            Cow::Owned(doc.fork_at(&frontier).map_err(FullError::edit)?)
        };
        let previous = Self::find(doc, from);
        let (mut state, mut lists) = read_history(&at_frontier, from, previous.as_ref());
        let mut removals = previous.as_ref().map(Self::removals).unwrap_or_default();
        drop_old_markers(&mut state, &mut removals, keep_removals, keeps_markers);
        if packs {
            pack_elements(&mut state);
        }
        let mut notes = list_log::shorten_for_snapshot(&mut lists, &state);
        let earlier = Notes::of(&at_frontier);
        notes.removed_counts = removed_counts(&at_frontier, &earlier, &state);
        notes.lost = open_conflicts(earlier.lost, &state);
        notes.forgotten = earlier.forgotten.max(removals.shorten());
        let has_packed = state.values().any(|(_, value)| value.as_ref().is_some_and(Value::has_packed));
        if !earlier.writers.is_empty() || has_packed || removals.are_many() {
            // The notes that trace a rebased change may come after the frontier.
            let untraced = last_untraced(doc, previous.as_ref());
            let untraced_at_frontier = last_untraced(&at_frontier, previous.as_ref());
            if untraced_at_frontier > untraced {
                notes.traced_later = untraced_at_frontier;
            }
            notes.writers = Writers { untraced, ..Writers::of(&at_frontier, earlier.writers) }.newest();
        }
        if let Some(found) = notes.last_open_conflict() {
            state.entry(notes::MARKER.to_owned()).or_insert((found, None));
        }
        let timestamps: Vec<Timestamp> = state.values().map(|(timestamp, _)| *timestamp).collect();
        let parent = from.snapshot();
        let message = message(parent, &frontier, &timestamps, &lists, &removals, &notes);
        let mut hasher = Sha256::new();
        hasher.update(&message);
        state.iter().for_each(|(key, (_, value))| hasher.update(format!("{key} {value:?}")));
        let mut doc = Automerge::new();
        doc.set_actor(ActorId::from(&hasher.finalize()[..16]));
        let mut writing = doc.transaction();
        for (key, (_, value)) in &state {
            write_leaf(&mut writing, key, None, value.as_ref()).map_err(FullError::edit)?;
        }
        let options = CommitOptions::default().with_time(FIRST).with_message(message.clone());
        let (Some(hash), _) = writing.commit_with(options) else { return Ok(None) };
        Ok(Some((Self { hash, message, parent, recreated_after: from.recreated_after, frontier, timestamps }, doc)))
    }

    /// The snapshot with which `generation` begins, if `doc` contains it.
    pub(super) fn find(doc: &Automerge, generation: Generation) -> Option<Self> {
        let hash = generation.snapshot()?;
        let message = doc.get_change_meta_by_hash(&hash)?.message?.into_owned();
        let (parent, frontier, timestamps) = parse(&message)?;
        Some(Self { hash, message, parent, recreated_after: generation.recreated_after, frontier, timestamps })
    }

    /// Whether it replaces changes of the generation `from`.
    pub(super) fn follows(&self, from: Generation) -> bool {
        self.parent == from.snapshot() && self.recreated_after == from.recreated_after
    }

    /// A document that contains only this change, which `history` has.
    pub(super) fn document(&self, history: &Automerge) -> Result<Automerge, FullError> {
        document_of(history.get_change_by_hash(&self.hash))
    }

    /// A field of the message. A snapshot of an earlier release lacks the last ones.
    fn field(&self, position: usize) -> &str {
        self.message.split(' ').nth(position).unwrap_or_default()
    }

    /// The removals for which it has no marker.
    pub(super) fn removals(&self) -> Removals {
        Removals::decode(self.field(REMOVALS_FIELD)).unwrap_or_default()
    }

    /// The bytes that those and the notes take in the message.
    pub(super) fn bytes_of_removals(&self) -> usize {
        self.message.splitn(REMOVALS_FIELD + 1, ' ').nth(REMOVALS_FIELD).map_or(0, str::len)
    }

    /// The log of each leaf in the snapshot, which is one of `changes`.
    fn list_logs(&self, changes: &[Change]) -> Result<ListLogs, FullError> {
        let document = document_of(changes.iter().find(|change| change.hash() == self.hash).cloned())?;
        let mut recorded = self.field(LISTS_FIELD).split(';');
        let notes = Notes::decode(&self.message).unwrap_or_default();
        let leaves = leaves::values(&document, None).into_iter().zip(&self.timestamps);
        let mut logs = ListLogs::new();
        for ((key, value), written) in leaves {
            let list = value.as_ref().and_then(Value::as_array);
            let log = list.and_then(|list| ListLog::decode(recorded.next()?, list.len()));
            let mut log = log.unwrap_or_else(|| ListLog::unknown(*written));
            match notes.lists.get(&key) {
                // The notes have removals that are forgotten in the field of earlier releases.
                Some(notes) => log.forgotten = notes.forgotten,
                None => log.writers.forget(*written),
            }
            logs.insert(key, log);
        }
        Ok(logs)
    }
}

fn document_of(change: Option<Change>) -> Result<Automerge, FullError> {
    let mut doc = Automerge::new();
    doc.apply_changes(change).map_err(FullError::edit)?;
    Ok(doc)
}

/// The leaves of `doc` and the logs of its lists. It begins with `snapshot` if there is one.
pub(super) fn read_history(
    doc: &Automerge,
    generation: Generation,
    snapshot: Option<&Snapshot>,
) -> (TimestampedLeaves, ListLogs) {
    let changes = doc.get_changes(&[]);
    let in_snapshot = snapshot.and_then(|snapshot| snapshot.list_logs(&changes).ok()).unwrap_or_default();
    let written = in_snapshot.keys().cloned().zip(snapshot.iter().flat_map(|it| it.timestamps.iter().copied()));
    let leaves = leaf_timestamps::read(doc, &changes, &written.collect());
    let lists = leaves.iter().filter(|(_, (_, value))| value.as_ref().is_some_and(Value::is_array));
    let lists = lists.map(|(key, _)| key).collect();
    let logs = replay::list_logs(doc, changes, lists, generation.snapshot(), in_snapshot);
    (leaves, logs)
}

/// The last write of `doc` whose process is not known.
pub(super) fn last_untraced(doc: &Automerge, snapshot: Option<&Snapshot>) -> Timestamp {
    let in_snapshot = snapshot.and_then(|snapshot| snapshot.timestamps.iter().max());
    Writers::last_untraced(doc, in_snapshot.copied().unwrap_or_default())
}

/// The last counts of the removed shares in `state`, so that a write which creates their counter again can cancel them.
fn removed_counts(doc: &Automerge, notes: &Notes, state: &TimestampedLeaves) -> BTreeMap<String, (i64, Timestamp)> {
    let is_share = |key: &str| path::share(key).is_some_and(|(_, name)| counter::is_counted(name));
    let removed = state.iter().filter(|(key, (_, value))| value.is_none() && is_share(key));
    removed.filter_map(|(key, _)| Some((key.clone(), notes.removed_count(doc, key)?))).collect()
}

fn pack_elements(state: &mut TimestampedLeaves) {
    for (_, value) in state.values_mut() {
        if let Some(Value::Array(items)) = value {
            *items = items.iter().map(Value::packed).collect();
        }
    }
}

/// The newest of the `lost` values that no write has settled, as far as they fit.
fn open_conflicts(lost: LostValues, state: &TimestampedLeaves) -> LostValues {
    let mut room = MAX_LOST_BYTES;
    let mut open = LostValues::new();
    for lost in lost.into_iter().rev() {
        let edits = path::subtree(state, &lost.path).filter(|(key, _)| !keyed::is_position_of(key, &lost.path));
        let written = edits.map(|(_, (written, _))| *written).max();
        let bytes = lost.path.len() + lost.json.as_ref().map_or(0, String::len);
        if written.is_some_and(|written| written <= lost.found) && bytes <= room {
            room -= bytes;
            open.insert(lost);
        }
    }
    open
}

/// Keeps the newest markers of removed leaves, within the limits of number, size and age. The others go to `removals`.
fn drop_old_markers(
    state: &mut TimestampedLeaves,
    removals: &mut Removals,
    keep_removals: Duration,
    keeps_markers: bool,
) {
    let newest = state.values().map(|(timestamp, _)| *timestamp).max().unwrap_or_default();
    let newest_dropped =
        if keeps_markers { Timestamp::default() } else { newest_excess_marker(state).unwrap_or_default() };
    let oldest = Timestamp::at(newest.wall().saturating_sub(keep_removals));
    let dropped = state.extract_if(.., |_, (timestamp, value)| {
        value.is_none() && is_expired_marker(*timestamp, newest_dropped, oldest)
    });
    for (path, (timestamp, _)) in dropped {
        removals.add(&path, timestamp);
    }
}

/// Whether the marker of a removal is beyond the limits of number and size, or of age. Only the timestamp decides, so
/// markers with the same one stay or go together.
fn is_expired_marker(timestamp: Timestamp, newest_dropped: Timestamp, oldest: Timestamp) -> bool {
    timestamp <= newest_dropped || timestamp < oldest
}

/// The timestamp of the newest marker that exceeds the limits of number and size, counted from the newest one.
fn newest_excess_marker(state: &TimestampedLeaves) -> Option<Timestamp> {
    let removed = state.iter().filter(|(_, (_, value))| value.is_none());
    let mut removed: Vec<(Timestamp, usize)> = removed.map(|(key, (timestamp, _))| (*timestamp, key.len())).collect();
    removed.sort_unstable_by(|a, b| b.cmp(a));
    let mut bytes = 0;
    for (number, (timestamp, length)) in removed.into_iter().enumerate() {
        bytes += length;
        if number >= MAX_REMOVED || bytes > MAX_REMOVED_BYTES {
            return Some(timestamp);
        }
    }
    None
}

/// `-` stands for no previous snapshot. Hashes and timestamps are separated by commas, logs by semicolons.
fn message(
    parent: Option<ChangeHash>,
    frontier: &[ChangeHash],
    timestamps: &[Timestamp],
    lists: &ListLogs,
    removals: &Removals,
    notes: &Notes,
) -> String {
    let parent = parent.map_or_else(|| "-".to_owned(), |parent| parent.to_string());
    let frontier: Vec<String> = frontier.iter().map(ToString::to_string).collect();
    let timestamps: Vec<String> = timestamps.iter().map(|timestamp| format!("{:x}", timestamp.0)).collect();
    let lists: Vec<String> = lists.values().map(ListLog::encode).collect();
    let fields = [frontier.join(","), timestamps.join(","), lists.join(";"), removals.encode(), notes.encode()];
    format!("base {parent} {}", fields.join(" ")).trim_end().to_owned()
}

fn parse(message: &str) -> Option<(Option<ChangeHash>, Vec<ChangeHash>, Vec<Timestamp>)> {
    let mut fields = message.strip_prefix("base ")?.split(' ');
    let parent = fields.next()?;
    let parent = if parent == "-" { None } else { Some(parent.parse().ok()?) };
    let frontier = fields.next()?.split(',').map(|head| head.parse().ok()).collect::<Option<_>>()?;
    let timestamp = |hex| u64::from_str_radix(hex, 16).ok().map(Timestamp);
    let timestamps = fields.next()?.split(',').map(timestamp).collect::<Option<_>>()?;
    Some((parent, frontier, timestamps))
}

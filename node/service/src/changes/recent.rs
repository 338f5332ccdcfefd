//! The latest changes in memory, every version of them.
//!
//! The log has only the last version of each document. From here a subscriber that keeps up gets each version, without
//! a read from the disk. The memory is bounded by [`MAX_BYTES`] for all subscribers together; one that is further
//! behind reads the log.

use super::{CollectionFilter, LOG_PAGE, LogPage};
use peat_node_core::event::{Write, in_feed_order};
use peat_node_core::ids::Key;
use peat_store::{PAGE_BYTES, Row, Seq};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};

/// Room for some thousands of small documents.
const MAX_BYTES: usize = 1 << 20;

/// Memory of an entry besides its key and row.
const ENTRY_BYTES: usize = 96;

/// Written by the driver, read by all feeds.
#[derive(Debug, Default)]
pub struct RecentChanges(Mutex<Window>);

/// What was true of a change when it was committed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Circumstances {
    /// See [`Write::is_local`].
    pub(super) is_local: bool,
    pub(super) is_incomplete: bool,
}

/// Rows with consecutive sequence numbers.
#[derive(Debug, Default)]
struct Window {
    rows: VecDeque<(Key, Row)>,
    circumstances: VecDeque<Circumstances>,
    bytes: usize,
}

impl RecentChanges {
    /// Adds the visible rows of a commit, whose last sequence number is `last`. Numbers them as the store does.
    pub(crate) fn push(&self, last: Seq, writes: BTreeMap<Key, Write>, is_incomplete: impl Fn(&Key) -> bool) {
        let describe = |(key, write): (Key, Write)| {
            let circumstances = Circumstances { is_local: write.is_local, is_incomplete: is_incomplete(&key) };
            (key, write.row, circumstances)
        };
        let visible = in_feed_order(writes.into_iter().filter(|(_, write)| write.visible));
        let visible: Vec<_> = visible.into_iter().map(describe).collect();
        let before = last.saturating_sub(visible.len() as Seq);
        let mut window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // After a failed commit, the disk may have kept rows that were never added here. Feeds read them from the log.
        if window.rows.back().is_some_and(|(_, row)| row.seq != before) {
            *window = Window::default();
        }
        for ((key, bytes, circumstances), seq) in visible.into_iter().zip(before + 1..) {
            window.push(key, Row { seq, bytes }, circumstances);
        }
    }

    /// Those of the change with this number. None if the window lacks it.
    pub(super) fn circumstances(&self, seq: Seq) -> Option<Circumstances> {
        let window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let place = seq.checked_sub(window.rows.front()?.1.seq)?;
        window.circumstances.get(usize::try_from(place).ok()?).copied()
    }

    /// Like [`super::log_page`], with every version. None if the window no longer reaches back to `after`.
    pub(super) fn page(&self, after: Seq, until: Seq, filter: &CollectionFilter) -> Option<LogPage> {
        let window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let first = window.rows.front()?.1.seq;
        let skipped = usize::try_from((after + 1).checked_sub(first)?).ok()?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut end = after;
        for (key, row) in window.rows.iter().skip(skipped).take(LOG_PAGE).take_while(|(_, row)| row.seq <= until) {
            if bytes >= PAGE_BYTES {
                break;
            }
            end = row.seq;
            if filter.matches(key) {
                bytes += row.bytes.len();
                rows.push((key.clone(), row.clone()));
            }
        }
        (end > after).then_some(LogPage { rows, end })
    }
}

impl Window {
    fn push(&mut self, key: Key, row: Row, circumstances: Circumstances) {
        self.bytes += size(&key, &row);
        self.rows.push_back((key, row));
        self.circumstances.push_back(circumstances);
        while self.bytes > MAX_BYTES {
            let Some((key, row)) = self.rows.pop_front() else { return };
            self.circumstances.pop_front();
            self.bytes -= size(&key, &row);
        }
    }
}

fn size(key: &Key, row: &Row) -> usize {
    ENTRY_BYTES + key.as_bytes().len() + row.bytes.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_node_core::ids::Collection;

    fn key(id: u64) -> Key {
        Key::new(&Collection::parse("ferries").unwrap(), &format!("{id:06}")).unwrap()
    }

    /// Commits a visible row of `bytes` for each id, the last of which gets the number `last`, and an invisible row.
    fn push(recent: &RecentChanges, last: Seq, ids: impl IntoIterator<Item = u64>, bytes: usize) {
        let write = |visible| Write { row: vec![7; bytes], history: None, visible, is_local: false, place: 0 };
        let writes = ids.into_iter().map(|id| (key(id), write(true))).chain([(key(999_999), write(false))]);
        recent.push(last, writes.collect(), |_| false);
    }

    fn seqs(recent: &RecentChanges, position: Seq, until: Seq) -> Option<Vec<Seq>> {
        let LogPage { rows, end } = recent.page(position, until, &CollectionFilter::All)?;
        assert_eq!(rows.last().map(|(_, row)| row.seq), Some(end));
        Some(rows.iter().map(|(_, row)| row.seq).collect())
    }

    #[test]
    fn page_has_every_visible_version_after_a_position() {
        let recent = RecentChanges::default();
        assert_eq!(seqs(&recent, 0, 9), None, "nothing was written since the start");
        push(&recent, 7, [1, 2], 10);
        push(&recent, 8, [1], 10);
        assert_eq!(seqs(&recent, 5, 8), Some(vec![6, 7, 8]));
        assert_eq!(seqs(&recent, 6, 7), Some(vec![7]));
        assert_eq!(seqs(&recent, 4, 8), None, "number 5 was written before");
        assert_eq!(seqs(&recent, 8, 8), None);
    }

    #[test]
    fn memory_is_bounded_and_older_changes_are_left_to_the_log() {
        let recent = RecentChanges::default();
        (1..=10).for_each(|seq| push(&recent, seq, [seq], MAX_BYTES / 4));
        assert_eq!(seqs(&recent, 7, 10), Some(vec![8]), "a page is bounded as well");
        assert_eq!(seqs(&recent, 6, 10), None);
        push(&recent, 11, [11], 2 * MAX_BYTES);
        assert_eq!(seqs(&recent, 10, 11), None, "too large to keep");
    }

    #[test]
    fn a_gap_in_sequence_numbers_clears_the_window() {
        let recent = RecentChanges::default();
        push(&recent, 3, [1, 2, 3], 10);
        push(&recent, 9, [1], 10);
        assert_eq!(seqs(&recent, 2, 9), None);
        assert_eq!(seqs(&recent, 8, 9), Some(vec![9]));
    }
}

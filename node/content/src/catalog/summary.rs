//! Sums and sorted lists over all contents. Each change keeps them up to date, so that nothing has to visit them all.

use super::content::{Content, Mode, Obstacle, disk_bytes};
use crate::description::Priority;
use crate::spec::Id;
use peat_node_scratch::{Cursor, Scratch, Set};
use std::time::Duration;

/// The first byte of an entry names its list.
const ORPHANS: u8 = 0;
const COPIES: u8 = 1;
const WITHOUT_SPACE: u8 = 2;
const PAUSED: u8 = 3;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Sums {
    /// Bytes that can be freed without a keeper, and with one.
    pub(super) freeable: [u64; 2],
    /// Bytes that will not give way when transfers and reads end, in the same cases.
    pub(super) kept: [u64; 2],
    /// The number of contents that are whole or may be, with a description and as orphans.
    pub(super) stored: u64,
    pub(super) stored_orphans: u64,
    /// The number of those that depend on a receipt from a present connection.
    pub(super) receipts: u64,
    /// See [`Totals`](super::Totals).
    pub(super) here: u64,
    pub(super) missing: u64,
    pub(super) unconfirmed: u64,
}

impl Sums {
    /// Adds a content (1), or subtracts it (-1).
    pub(super) fn count(&mut self, content: &Content, mode: Mode, sign: i64) {
        let add = |sum: &mut u64, amount: u64| *sum = sum.wrapping_add_signed(sign * amount as i64);
        let bytes = if content.held.is_some() { disk_bytes(content.spec.size) } else { 0 };
        for has_keeper in [false, true] {
            if content.is_freeable(mode, has_keeper) {
                add(&mut self.freeable[usize::from(has_keeper)], bytes);
            } else if content.is_kept(mode) || content.lacks_keeper(has_keeper) {
                add(&mut self.kept[usize::from(has_keeper)], bytes);
            }
        }
        add(&mut self.stored_orphans, (content.is_orphan() && content.is_stored()).into());
        add(&mut self.receipts, content.confirmed_by.is_some().into());
        if content.is_described() {
            add(&mut self.stored, content.is_stored().into());
            add(&mut self.here, content.is_whole().into());
            add(&mut self.missing, (!content.is_whole() && content.is_wanted(mode)).into());
            add(&mut self.unconfirmed, (content.held.is_some() && content.is_unconfirmed).into());
        }
    }
}

/// A content in one of the [`Lists`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Listed {
    pub(super) id: Id,
    /// Whether a keeper must verify its copy before it gives way.
    pub(super) needs_verified_copy: bool,
}

/// An entry is the name of its list, what that is sorted by, a byte for [`Listed::needs_verified_copy`], and the id.
#[derive(Debug)]
pub(super) struct Lists(Set);

impl Lists {
    pub(super) fn new(scratch: &Scratch) -> Self {
        Self(Set::new(scratch))
    }

    /// The entries that a content has.
    pub(super) fn entries(id: Id, content: &Content, mode: Mode) -> [Option<Vec<u8>>; 2] {
        let list = if content.is_orphan() { ORPHANS } else { COPIES };
        let to_give_way = content.is_freeable(mode, true).then(|| by_time(list, content.touched));
        let to_wait = match content.obstacle {
            Some(Obstacle::Space) => Some(by_size(content.priority(), disk_bytes(content.spec.size))),
            Some(Obstacle::Disk(until)) => Some(by_time(PAUSED, until)),
            Some(Obstacle::Invalid) | None => None,
        };
        [to_give_way, to_wait].map(|key| Some([&key?[..], &[content.needs_verified_copy().into()], &id.0].concat()))
    }

    pub(super) fn replace(&mut self, before: [Option<Vec<u8>>; 2], after: [Option<Vec<u8>>; 2]) {
        for (before, after) in before.into_iter().zip(after).filter(|(before, after)| before != after) {
            before.into_iter().for_each(|entry| self.0.remove(&entry));
            after.into_iter().for_each(|entry| self.0.insert(&entry));
        }
    }

    /// The contents whose space can be had with a keeper: the orphans, then the others, each by their last use.
    pub(super) fn eviction_order() -> Cursor {
        Cursor::between(&[ORPHANS], &[COPIES])
    }

    /// The orphans that were last used at `time` or earlier.
    pub(super) fn orphans_until(time: Duration) -> Cursor {
        Cursor::between(&[ORPHANS], &by_time(ORPHANS, time))
    }

    /// The same for the other contents that may give way.
    pub(super) fn copies_until(time: Duration) -> Cursor {
        Cursor::between(&[COPIES], &by_time(COPIES, time))
    }

    /// The contents whose pause after an error of the disk is over.
    pub(super) fn paused_until(now: Duration) -> Cursor {
        Cursor::between(&[PAUSED], &by_time(PAUSED, now))
    }

    /// The contents of a priority that wait for space, and take so many bytes.
    pub(super) fn without_space(priority: Option<Priority>, least: u64, most: u64) -> Cursor {
        Cursor::between(&by_size(priority, least), &by_size(priority, most))
    }

    pub(super) fn next(&self, cursor: &mut Cursor) -> Option<Listed> {
        let entry = self.0.next(cursor)?;
        let (rest, id) = entry.split_last_chunk()?;
        Some(Listed { id: Id(*id), needs_verified_copy: rest.last() == Some(&1) })
    }

    pub(super) fn ids(&self, mut cursor: Cursor) -> impl Iterator<Item = Id> {
        std::iter::from_fn(move || Some(self.next(&mut cursor)?.id))
    }

    pub(super) fn count(&self, cursor: &Cursor) -> usize {
        self.0.count(cursor)
    }
}

fn by_time(list: u8, time: Duration) -> Vec<u8> {
    [&[list][..], &u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).to_be_bytes()].concat()
}

fn by_size(priority: Option<Priority>, bytes: u64) -> Vec<u8> {
    [&[WITHOUT_SPACE, priority.map_or(u8::MAX, |priority| priority as u8)][..], &bytes.to_be_bytes()].concat()
}

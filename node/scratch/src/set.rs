//! A sorted set whose calls do not fail.

use crate::pages::{Home, Pages};
use crate::sorted_set::SortedSet;
use std::cell::RefCell;
use std::io;
use std::ops::{ControlFlow, Range};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

/// The place of some sets and maps that belong together. By default they stay in memory. Clones share the failure.
#[derive(Debug, Clone, Default)]
pub struct Scratch {
    folder: Option<PathBuf>,
    failure: Arc<OnceLock<io::Error>>,
}

impl Scratch {
    /// Their files are in `folder`, and have no names.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder: Some(folder), failure: Arc::default() }
    }

    /// The first read that has failed. From then on all of them seem empty, so nothing may be concluded from them.
    pub fn failure(&self) -> Option<&io::Error> {
        self.failure.get()
    }
}

/// A sorted set of byte strings, each of up to [`SortedSet::MAX_ENTRY_BYTES`].
#[derive(Debug)]
pub struct Set {
    entries: RefCell<SortedSet>,
    scratch: Scratch,
}

impl Set {
    /// An empty one.
    pub fn new(scratch: &Scratch) -> Self {
        let pages = Pages::new(scratch.folder.clone().map_or(Home::Memory, Home::Unnamed));
        Self { entries: RefCell::new(SortedSet::in_pages(pages)), scratch: scratch.clone() }
    }

    /// Whether it has no entry.
    pub fn is_empty(&self) -> bool {
        self.with(|entries| Ok(entries.len())) == 0
    }

    /// Adds an entry, unless it has that.
    pub fn insert(&mut self, entry: &[u8]) {
        self.with(|entries| entries.insert(entry));
    }

    /// Removes an entry, if it has that.
    pub fn remove(&mut self, entry: &[u8]) {
        self.with(|entries| entries.remove(entry));
    }

    /// The number of entries that a cursor has yet to pass.
    pub fn count(&self, cursor: &Cursor) -> usize {
        self.with(|entries| if cursor.0.is_empty() { Ok(0) } else { entries.count(&cursor.0, usize::MAX) })
    }

    /// The next entry of a cursor. The set may change between calls.
    pub fn next(&self, cursor: &mut Cursor) -> Option<Vec<u8>> {
        let mut first = None;
        if !cursor.0.is_empty() {
            let take = |entry: &[u8]| {
                first = Some(entry.to_vec());
                ControlFlow::Break(())
            };
            self.with(|entries| entries.scan(&cursor.0, false, take));
        }
        let first = first?;
        cursor.0.start = [&first[..], &[0]].concat();
        Some(first)
    }

    /// All entries that a cursor has yet to pass.
    pub fn iter(&self, mut cursor: Cursor) -> impl Iterator<Item = Vec<u8>> {
        std::iter::from_fn(move || self.next(&mut cursor))
    }

    pub(crate) fn with<T: Default>(&self, work: impl FnOnce(&mut SortedSet) -> io::Result<T>) -> T {
        if self.scratch.failure().is_some() {
            return T::default();
        }
        work(&mut self.entries.borrow_mut()).unwrap_or_else(|error| {
            let _ = self.scratch.failure.set(error);
            T::default()
        })
    }
}

/// A range of entries that are visited in ascending order.
#[derive(Debug, Clone)]
pub struct Cursor(Range<Vec<u8>>);

impl Cursor {
    /// All entries.
    pub fn all() -> Self {
        Self::with_prefix(&[])
    }

    /// The entries that begin with `prefix`.
    pub fn with_prefix(prefix: &[u8]) -> Self {
        Self::between(prefix, prefix)
    }

    /// The entries from `first` on, up to the last one that begins with `last`.
    pub fn between(first: &[u8], last: &[u8]) -> Self {
        Self(first.to_vec()..beyond(last))
    }

    /// Passes all entries that begin with `prefix`.
    pub(crate) fn skip(&mut self, prefix: &[u8]) {
        self.0.start = beyond(prefix);
    }
}

/// The least entry after all that begin with `prefix`.
fn beyond(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(at) => [&prefix[..at], &[prefix[at] + 1]].concat(),
        None => vec![u8::MAX; SortedSet::MAX_ENTRY_BYTES + 1],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(scratch: &Scratch) -> Set {
        let mut set = Set::new(scratch);
        for number in 0..4000_u16 {
            set.insert(&number.to_le_bytes().repeat(100));
        }
        set
    }

    #[test]
    fn cursor_ends_with_its_prefix() {
        let mut set = Set::new(&Scratch::default());
        for entry in [&[1][..], &[1, 255], &[1, 255, 255], &[2], &[255], &[255, 255, 7]] {
            set.insert(entry);
        }
        let found = |prefix: &[u8]| Vec::from_iter(set.iter(Cursor::with_prefix(prefix)));
        assert_eq!(found(&[1, 255]), [&[1, 255][..], &[1, 255, 255]]);
        assert_eq!(found(&[255, 255]), [[255, 255, 7]]);
        assert_eq!([set.count(&Cursor::all()), set.count(&Cursor::between(&[3], &[1]))], [6, 0]);
    }

    #[test]
    fn set_stays_in_memory_until_its_disk_takes_writes() {
        let parent = tempfile::tempdir().unwrap();
        let scratch = Scratch::new(parent.path().join("later"));
        let mut set = filled(&scratch);
        assert_eq!((set.iter(Cursor::all()).count(), set.entries.borrow().disk_bytes()), (4000, 0));
        std::fs::create_dir(parent.path().join("later")).unwrap();
        (0..40).for_each(|number| set.insert(&[number; 300]));
        assert!(set.entries.borrow().disk_bytes() > 800_000);
        assert_eq!((set.iter(Cursor::all()).count(), scratch.failure().is_none()), (4040, true));
    }

    #[test]
    fn failed_read_is_reported_and_stops_all_sets_of_the_place() {
        let folder = tempfile::tempdir().unwrap();
        let scratch = Scratch::new(folder.path().to_owned());
        let (damaged, other) = (filled(&scratch), filled(&scratch));
        damaged.entries.borrow_mut().pages.file().unwrap().file.set_len(0).unwrap();
        assert!(damaged.iter(Cursor::all()).count() < 4000);
        assert!(scratch.failure().is_some() && other.is_empty());
    }
}

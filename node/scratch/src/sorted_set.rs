//! A sorted set of byte strings: the leaves of a B+ tree in [`Pages`], and all of it above them in memory.
//!
//! A leaf is its entries in ascending order, each after its length in two bytes. An entry has at most two fifths of a
//! page, so both halves of a leaf fit when it splits.

use crate::file::{BLOCK_BYTES, CAPACITY, Place};
use crate::key::SetKey;
use crate::pages::{CACHED_PAGES, Checkpoint, Home, PageId, Pages};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};

/// A sorted set of byte strings. After an error, it must not be used any more.
#[derive(Debug)]
pub struct SortedSet {
    pub(crate) pages: Pages,
    /// By the lowest entry that each may have. The first one may have any.
    leaves: BTreeMap<Box<[u8]>, Leaf>,
    len: usize,
    bytes: u64,
}

#[derive(Debug, Clone, Copy)]
struct Leaf {
    page: PageId,
    len: u32,
}

impl SortedSet {
    /// Most bytes of an entry.
    pub const MAX_ENTRY_BYTES: usize = CAPACITY * 2 / 5 - 2;

    /// An empty one. It creates its file when it outgrows its cache.
    pub fn new(path: PathBuf, key: SetKey) -> Self {
        Self::in_pages(Pages::new(Home::Named(path, Box::new(key))))
    }

    pub(crate) const fn in_pages(pages: Pages) -> Self {
        Self { pages, leaves: BTreeMap::new(), len: 0, bytes: 0 }
    }

    /// The number of its entries.
    #[expect(clippy::len_without_is_empty, reason = "nobody asks")]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// The size of its file.
    pub fn disk_bytes(&self) -> u64 {
        self.pages.disk_bytes()
    }

    /// Whether so much was removed that a new set would be far smaller. Leaves are never joined.
    pub fn is_sparse(&self) -> bool {
        self.pages.count() > CACHED_PAGES && (self.pages.count() * BLOCK_BYTES) as u64 > 8 * self.bytes
    }

    /// Adds an entry, unless it has that.
    pub fn insert(&mut self, entry: &[u8]) -> io::Result<()> {
        if self.leaves.is_empty() {
            self.leaves.insert(Box::default(), Leaf { page: self.pages.add(Vec::new())?, len: 0 });
        }
        let Some((_, leaf)) = leaf_of(&mut self.leaves, entry) else { return Ok(()) };
        let page = self.pages.get_mut(leaf.page)?;
        let Err(at) = find(page, entry) else { return Ok(()) };
        let is_last = at == page.len();
        page.extend((entry.len() as u16).to_be_bytes());
        page.extend(entry);
        page[at..].rotate_right(2 + entry.len());
        leaf.len += 1;
        self.len += 1;
        self.bytes += entry.len() as u64;
        if page.len() <= CAPACITY {
            return Ok(());
        }
        // Entries that come in ascending order leave full pages behind.
        let middle = entries(page).map(|(at, _)| at).min_by_key(|at| at.abs_diff(page.len() / 2));
        let upper = page.split_off(if is_last { at } else { middle.unwrap_or(at) });
        let [last, first] = [entries(page).last(), entries(&upper).next()].map(|found| found.unwrap_or_default().1);
        let lowest = first[..=last.iter().zip(first).take_while(|(a, b)| a == b).count()].into();
        let len = entries(&upper).count() as u32;
        leaf.len -= len;
        self.leaves.insert(lowest, Leaf { page: self.pages.add(upper)?, len });
        Ok(())
    }

    /// Removes an entry, if it has that.
    pub fn remove(&mut self, entry: &[u8]) -> io::Result<()> {
        let Some((lowest, leaf)) = leaf_of(&mut self.leaves, entry) else { return Ok(()) };
        let page = self.pages.get_mut(leaf.page)?;
        let Ok(at) = find(page, entry) else { return Ok(()) };
        page.drain(at..at + 2 + entry.len());
        leaf.len -= 1;
        self.len -= 1;
        self.bytes -= entry.len() as u64;
        if leaf.len == 0 && !lowest.is_empty() {
            self.pages.remove(leaf.page);
            let lowest = lowest.to_vec();
            self.leaves.remove(&lowest[..]);
        }
        Ok(())
    }

    /// Passes the entries of a range to `visit`, until it breaks.
    pub fn scan(
        &mut self,
        range: &Range<Vec<u8>>,
        is_descending: bool,
        mut visit: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut leaves = leaves_of(&self.leaves, range);
        while let Some(leaf) = if is_descending { leaves.next_back() } else { leaves.next() } {
            let mut found = within(self.pages.get(leaf.page)?, range);
            let visited = if is_descending {
                Vec::from_iter(found).into_iter().rev().try_for_each(&mut visit)
            } else {
                found.try_for_each(&mut visit)
            };
            if visited.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// The number of entries in a range, or any number above `limit` if there are more. It reads two pages at most.
    pub fn count(&mut self, range: &Range<Vec<u8>>, limit: usize) -> io::Result<usize> {
        let mut leaves = leaves_of(&self.leaves, range);
        let mut count = 0;
        for leaf in [leaves.next(), leaves.next_back()].into_iter().flatten() {
            count += within(self.pages.get(leaf.page)?, range).count();
        }
        while let Some(leaf) = leaves.next()
            && count <= limit
        {
            count += leaf.len as usize;
        }
        Ok(count)
    }
}

/// Checkpoints. A directory is in postcard: the bytes of all entries, and then the lowest entry, the place and the number
/// of entries of each leaf.
impl SortedSet {
    /// The set as it was at a checkpoint. Reads only its directory.
    pub fn open(path: &Path, key: &SetKey, checkpoint: Checkpoint) -> io::Result<Self> {
        let (pages, directory) = Pages::open(path, key, checkpoint)?;
        let (bytes, mut rest) = postcard::take_from_bytes(&directory).map_err(io::Error::other)?;
        let mut leaves = Vec::new();
        let mut places = Vec::new();
        while !rest.is_empty() {
            let (lowest, place, len): (&[u8], Place, u32);
            ((lowest, place, len), rest) = postcard::take_from_bytes(rest).map_err(io::Error::other)?;
            leaves.push((Box::from(lowest), Leaf { page: places.len() as PageId, len }));
            places.push(place);
        }
        drop(directory);
        let len = leaves.iter().map(|(_, leaf)| leaf.len as usize).sum();
        let mut set = Self { pages, leaves: leaves.into_iter().collect(), len, bytes };
        set.pages.adopt(places)?;
        Ok(set)
    }

    /// Keeps the present state in the file, beside that of earlier checkpoints. It is durable once the caller has synced
    /// that file.
    pub fn checkpoint(&mut self) -> io::Result<(Checkpoint, File)> {
        self.pages.write_all()?;
        let mut directory = postcard::to_extend(&self.bytes, Vec::new()).map_err(io::Error::other)?;
        for (lowest, leaf) in &self.leaves {
            let listed = (lowest, self.pages.place(leaf.page)?, leaf.len);
            directory = postcard::to_extend(&listed, directory).map_err(io::Error::other)?;
        }
        Ok((self.pages.checkpoint(&directory)?, self.pages.file()?.file.try_clone()?))
    }

    /// No checkpoint before the last will be opened any more, so their space is used again.
    pub fn forget_earlier_checkpoints(&mut self) {
        self.pages.forget_earlier_checkpoints();
    }

    /// The number of its leaves, with which the cost of a checkpoint grows.
    pub fn leaves(&self) -> usize {
        self.leaves.len()
    }
}

fn leaf_of<'a>(leaves: &'a mut BTreeMap<Box<[u8]>, Leaf>, entry: &[u8]) -> Option<(&'a [u8], &'a mut Leaf)> {
    leaves.range_mut::<[u8], _>((Unbounded, Included(entry))).next_back().map(|(lowest, leaf)| (&**lowest, leaf))
}

/// `range` is not empty.
fn leaves_of<'a>(
    leaves: &'a BTreeMap<Box<[u8]>, Leaf>,
    Range { start, end }: &Range<Vec<u8>>,
) -> impl DoubleEndedIterator<Item = &'a Leaf> + use<'a> {
    let first = leaves.range::<[u8], _>((Unbounded, Included(&start[..]))).next_back();
    first.into_iter().chain(leaves.range::<[u8], _>((Excluded(&start[..]), Excluded(&end[..])))).map(|(_, leaf)| leaf)
}

/// Each with its offset.
fn entries(page: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut rest = page;
    std::iter::from_fn(move || {
        let at = page.len() - rest.len();
        let (length, after) = rest.split_first_chunk()?;
        let (entry, after) = after.split_at(usize::from(u16::from_be_bytes(*length)));
        rest = after;
        Some((at, entry))
    })
}

fn within<'a>(page: &'a [u8], Range { start, end }: &'a Range<Vec<u8>>) -> impl Iterator<Item = &'a [u8]> {
    let all = entries(page).map(|(_, entry)| entry);
    all.skip_while(move |entry| *entry < &start[..]).take_while(move |entry| *entry < &end[..])
}

/// The offset of an entry, or the one that it would have.
fn find(page: &[u8], entry: &[u8]) -> Result<usize, usize> {
    match entries(page).find(|(_, other)| *other >= entry) {
        Some((at, other)) if other == entry => Ok(at),
        later => Err(later.map_or(page.len(), |(at, _)| at)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};
    use std::collections::BTreeSet;

    #[test]
    fn set_on_disk_equals_one_in_memory() {
        let (folder, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(1));
        let mut set = SortedSet::new(folder.path().join("set"), SetKey::new(&[1; 32]).unwrap());
        let mut model = BTreeSet::new();
        let entry = |rng: &mut StdRng| {
            let number: u16 = rng.random_range(0..6000);
            [&number.to_be_bytes()[..], &vec![7; [0, 30, 1545, 9][usize::from(number % 4)]]].concat()
        };
        for step in 0..30_000 {
            let new = entry(&mut rng);
            if rng.random_bool(if step < 10_000 { 0.8 } else { 0.01 }) {
                set.insert(&new).unwrap();
                model.insert(new);
            } else {
                set.remove(&new).unwrap();
                model.remove(&new);
            }
            let range = entry(&mut rng)..entry(&mut rng);
            if step % 100 == 0 && !range.is_empty() {
                let (mut found, is_descending) = (Vec::new(), step % 200 == 0);
                let keep = |entry: &[u8]| {
                    found.push(entry.to_vec());
                    ControlFlow::Continue(())
                };
                set.scan(&range, is_descending, keep).unwrap();
                assert_eq!((set.count(&range, usize::MAX).unwrap(), set.len()), (found.len(), model.len()));
                let wanted = model.range(range);
                assert!(if is_descending { wanted.rev().eq(&found) } else { wanted.eq(&found) }, "step {step}");
            }
            assert!(step != 10_000 || set.disk_bytes() > 0 && !set.is_sparse());
        }
        assert!(set.is_sparse());
    }

    fn all_of(set: &mut SortedSet) -> BTreeSet<Vec<u8>> {
        let mut found = BTreeSet::new();
        let keep = |entry: &[u8]| {
            found.insert(entry.to_vec());
            ControlFlow::Continue(())
        };
        set.scan(&(Vec::new()..vec![u8::MAX]), false, keep).unwrap();
        assert_eq!(found.len(), set.len());
        found
    }

    #[test]
    fn crash_at_any_time_leaves_the_last_checkpoint_and_the_file_stays_small() {
        let folder = tempfile::tempdir().unwrap();
        let mut rng = StdRng::seed_from_u64(2);
        let path = folder.path().join("set");
        let key = SetKey::new(&[1; 32]).unwrap();
        let (mut set, mut model) = (SortedSet::new(path.clone(), key.clone()), BTreeSet::new());
        let mut durable = (set.checkpoint().unwrap().0, model.clone());
        let mut unsynced = None;
        for _ in 0..200 {
            let share = if rng.random_bool(0.7) { 0.9 } else { 0.0 };
            for _ in 0..300 {
                let entry = [&rng.random_range(0..1500_u16).to_be_bytes()[..], &[7; 600]].concat();
                if rng.random_bool(share) {
                    set.insert(&entry).unwrap();
                    model.insert(entry);
                } else {
                    set.remove(&entry).unwrap();
                    model.remove(&entry);
                }
            }
            match (rng.random_range(0..5), unsynced.take()) {
                (0, _) => {
                    set = SortedSet::open(&path, &key, durable.0).unwrap();
                    model = durable.1.clone();
                    assert!(all_of(&mut set) == model);
                }
                (_, None) => unsynced = Some((set.checkpoint().unwrap().0, model.clone())),
                (_, Some(synced)) => {
                    durable = synced;
                    set.forget_earlier_checkpoints();
                }
            }
        }
        assert!(all_of(&mut set) == model && set.leaves() > 2 * CACHED_PAGES);
        assert!(set.disk_bytes() < 4 * (set.leaves() * BLOCK_BYTES) as u64, "{} bytes", set.disk_bytes());
        SortedSet::open(&path, &SetKey::new(&[2; 32]).unwrap(), durable.0).unwrap_err();
    }
}

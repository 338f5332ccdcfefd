//! Flipped bits and unreadable sectors in a store with rows, edits and deletes in several tables and in the journal.

use super::*;
use crate::db::FjallStore;
use crate::disk::tests::{copy_folder, empty_store, key};
use crate::fjall_files::journal;
use crate::sectors::{PAGE_BYTES, faults};
use crate::{DiskStore, Extent, FOLDER, Store, salvage};
use peat_node_core::docs::lifecycle::Lifecycle;
use peat_node_core::docs::row::{HistoryLayout, Revision, encode};
use peat_node_core::event::{History, Write};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

const DOCUMENTS: usize = 120;

/// No text and no history is shorter.
const MIN_BYTES: usize = 400;

/// Most documents with their row, or their history, in one block. A delete follows at most every other row.
const ROWS_IN_BLOCK: usize = 2 * 4096_usize.div_ceil(MIN_BYTES);
const HISTORIES_IN_BLOCK: usize = 16_384_usize.div_ceil(MIN_BYTES);

/// A closed store, and the last write of each document.
pub(crate) struct Sample {
    data: TempDir,
    pub(crate) writes: BTreeMap<Key, Write>,
}

/// What a store lacks of a [`Sample`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Missing {
    pub(crate) rows: BTreeSet<Key>,
    histories: usize,
}

impl Sample {
    pub(crate) fn new() -> Self {
        let (data, store) = empty_store();
        drop(store);
        let folder = data.path().join(FOLDER);
        let mut rng = StdRng::seed_from_u64(0);
        let mut writes = BTreeMap::new();
        // Each round writes some of the documents again. The last one stays in the journal.
        for round in 1..=3 {
            let db = FjallStore::open(&folder, &StoreKeys::default()).ok().unwrap();
            assert!(db.write_out(Duration::from_secs(60)).unwrap());
            drop(db);
            journal::replace_with_empty(&folder).unwrap();
            let store = DiskStore::open(data.path()).unwrap();
            let numbers: Vec<usize> = (0..DOCUMENTS).step_by(round).collect();
            for numbers in numbers.chunks(if round == 3 { 4 } else { DOCUMENTS }) {
                let batch = numbers.iter().map(|n| (key(&format!("{n:03}")), write(*n, round, &mut rng))).collect();
                store.commit(&batch).unwrap();
                writes.extend(batch);
            }
        }
        Self { data, writes }
    }

    /// A data folder with a copy of the store.
    pub(crate) fn copy(&self) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        copy_folder(self.data.path(), copy.path());
        copy
    }

    /// Loads `store`, and checks that all that it returns is the last write of its document.
    pub(crate) fn missing_in(&self, store: &dyn Store) -> Missing {
        store.load(&|_, _| true).unwrap();
        let mut missing = Missing::default();
        for (key, write) in &self.writes {
            let Some(row) = store.read(key).unwrap() else {
                missing.rows.insert(key.clone());
                continue;
            };
            assert!(row.bytes == write.row, "{key:?} has another row");
            match store.history(key, 1).unwrap() {
                Some(saved) => assert!(write.history == Some(History::Replace { saved, records: 1 }), "{key:?}"),
                None => missing.histories += 1,
            }
        }
        assert_eq!(store.log(0, Seq::MAX, usize::MAX).unwrap().len() + missing.rows.len(), DOCUMENTS);
        missing
    }
}

fn write(number: usize, round: usize, rng: &mut StdRng) -> Write {
    let mut saved = vec![0; MIN_BYTES + round];
    rng.fill(&mut saved[..]);
    let text = format!(r#"{{"text":"{}"}}"#, hex::encode(&saved[..MIN_BYTES / 2]));
    let is_delete = round > 1 && number.is_multiple_of(5);
    let revision = Revision::Full { heads: Vec::new(), lifecycle: Lifecycle::default() };
    let layout = HistoryLayout { records: 1, saved: saved.len() as u32, ..HistoryLayout::default() };
    let row = encode(&revision, layout, if is_delete { None } else { Some(&text) });
    Write { row, history: Some(History::Replace { saved, records: 1 }), visible: true, is_local: false, place: 0 }
}

/// All files below `folder` that are not empty, in a fixed order.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path));
        } else if length(&path) > 0 {
            found.push(path);
        }
    }
    found.sort();
    found
}

pub(crate) fn length(path: &Path) -> u64 {
    fs::metadata(path).unwrap().len()
}

pub(crate) fn flip(path: &Path, bit: u64) {
    let file = fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, bit / 8).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << (bit % 8))], bit / 8).unwrap();
}

pub(crate) fn newest_table(data: &TempDir, space: Space) -> PathBuf {
    files(&space.folder(&data.path().join(FOLDER)).join("tables")).pop().unwrap()
}

pub(crate) fn journal_of(data: &TempDir) -> PathBuf {
    journal::list(&data.path().join(FOLDER)).unwrap().pop().unwrap()
}

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

#[test]
fn flipped_bit_costs_at_most_one_block_and_is_never_served() {
    let sample = Sample::new();
    let first = variable("PEAT_SEED", 0);
    for seed in first..first + variable("PEAT_FLIPS", 30) {
        let data = sample.copy();
        let mut files = files(data.path());
        // Most files are small, so every other flip is kept for those with documents.
        if seed % 2 == 1 {
            files.retain(|path| length(path) > 2 * PAGE_BYTES);
        }
        let path = &files[(seed / 2) as usize % files.len()];
        let bit = StdRng::seed_from_u64(seed).random_range(0..8 * length(path));
        eprint!("seed {seed}: bit {bit} of {}: ", path.strip_prefix(data.path()).unwrap().display());
        flip(path, bit);
        let store = DiskStore::open(data.path()).unwrap();
        let Missing { rows, histories } = sample.missing_in(&store);
        eprintln!("lost {} rows and {histories} histories", rows.len());
        assert!(rows.len() <= ROWS_IN_BLOCK && histories <= HISTORIES_IN_BLOCK);
        assert!(journal::number(path).is_none() || rows.len() + histories <= 1);
        assert_eq!(*store.losses(), Losses { documents: rows, ..Losses::default() });
    }
}

#[test]
fn damaged_end_of_a_table_costs_nothing() {
    let sample = Sample::new();
    let table = fs::read(newest_table(&sample.data, Space::Rows)).unwrap();
    let contents = table.windows(4).rposition(|bytes| bytes == b"TOC!").unwrap();
    // The block with its properties, the count of sections by which fjall allocates memory, and the trailer.
    for byte in [contents - 100, contents + 7, table.len() - 12] {
        let data = sample.copy();
        flip(&newest_table(&data, Space::Rows), 8 * byte as u64 + 7);
        let store = DiskStore::open(data.path()).unwrap();
        assert_eq!((sample.missing_in(&store), store.quarantined().stores), (Missing::default(), 1), "byte {byte}");
    }
}

#[test]
fn missing_list_of_tables_costs_nothing() {
    let sample = Sample::new();
    fs::remove_file(Space::Rows.folder(&sample.data.path().join(FOLDER)).join("current")).unwrap();
    assert_eq!(sample.missing_in(&DiskStore::open(sample.data.path()).unwrap()), Missing::default());
}

#[test]
fn changed_sequence_number_of_a_batch_costs_nothing() {
    let sample = Sample::new();
    let journal = fs::read(journal_of(&sample.data)).unwrap();
    let second = journal.windows(4).position(|bytes| bytes == b"FJL\x03").unwrap() as u64 + 4;
    for (start, seqno) in [(0, 0_u64), (0, 1 << 63), (second, 0), (second, 1 << 20)] {
        let data = sample.copy();
        let file = fs::File::options().write(true).open(journal_of(&data)).unwrap();
        file.write_all_at(&seqno.to_le_bytes(), start + 5).unwrap();
        let store = DiskStore::open(data.path()).unwrap();
        assert_eq!((sample.missing_in(&store), store.quarantined().stores), (Missing::default(), 1), "{start} {seqno}");
    }
}

#[test]
fn damaged_ledger_cannot_show_that_a_peer_has_a_lost_row() {
    let sample = Sample::new();
    for (spaces, has_unnamed) in
        [(&[Space::Rows][..], false), (&[Space::Meta], false), (&[Space::Rows, Space::Meta], true)]
    {
        let data = sample.copy();
        for space in spaces {
            flip(&newest_table(&data, *space), 0);
        }
        let store = DiskStore::open(data.path()).unwrap();
        let documents = sample.missing_in(&store).rows;
        assert_eq!(*store.losses(), Losses { documents, has_unnamed, ..Losses::default() }, "{spaces:?}");
    }
}

#[test]
fn lost_documents_are_named_until_they_are_written_or_given_up() {
    let sample = Sample::new();
    let data = sample.copy();
    // The header of the first block. An older table has earlier rows of its documents.
    flip(&newest_table(&data, Space::Rows), 0);
    let store = DiskStore::open(data.path()).unwrap();
    let mut lost = sample.missing_in(&store).rows;
    assert!((2..=ROWS_IN_BLOCK).contains(&lost.len()) && store.losses().documents == lost, "{lost:?}");
    let repaired = lost.pop_first().unwrap();
    store.commit(&[(repaired.clone(), sample.writes[&repaired].clone())].into()).unwrap();
    assert_eq!(store.losses().documents, lost);
    drop(store);
    let store = DiskStore::open(data.path()).unwrap();
    assert_eq!((sample.missing_in(&store).rows, store.losses().documents.clone()), (lost.clone(), lost));
    fs::remove_file(salvage::list_of_losses(data.path())).unwrap();
    assert!(store.losses().is_empty());
}

#[test]
fn sector_counts_as_damaged_only_if_it_fails_again_and_again() {
    let sample = Sample::new();
    for (reads, is_damage) in [(2, false), (u32::MAX, true)] {
        let data = sample.copy();
        faults::fail(&newest_table(&data, Space::Rows), PAGE_BYTES, reads);
        let store = DiskStore::open(data.path()).unwrap();
        let lost = sample.missing_in(&store).rows;
        assert_eq!((!lost.is_empty(), store.quarantined().stores), (is_damage, is_damage.into()));
        assert!(lost.len() <= 2 * ROWS_IN_BLOCK && store.losses().documents == lost, "{lost:?}");
    }
}

#[test]
fn unreadable_pages_of_the_journal_cost_only_their_batches() {
    let sample = Sample::new();
    let last = length(&journal_of(&sample.data)) - 1;
    for pages in [&[PAGE_BYTES][..], &[last], &[PAGE_BYTES, 7 * PAGE_BYTES]] {
        let data = sample.copy();
        for page in pages {
            faults::fail(&journal_of(&data), *page, u32::MAX);
        }
        let store = DiskStore::open(data.path()).unwrap();
        store.load(&|_, _| true).unwrap();
        let is_lost = |(key, write): &(&Key, &Write)| store.read(key).unwrap().is_none_or(|row| row.bytes != write.row);
        let lost = sample.writes.iter().filter(is_lost).count();
        // A page has parts of two batches of four documents.
        assert!((1..=8 * pages.len()).contains(&lost), "{lost} documents for {pages:?}");
        assert!(store.losses().has_unnamed);
    }
}

#[test]
fn scrub_finds_damage_that_no_read_has_met() {
    let sample = Sample::new();
    let faults: [fn(&TempDir); 4] = [
        |data| flip(&newest_table(data, Space::History), 1000),
        |data| flip(&journal_of(data), 1000),
        |data| flip(&data.path().join("store/keyspaces/5/current"), 100),
        |data| faults::fail(&newest_table(data, Space::Rows), 0, u32::MAX),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let data = sample.copy();
        let store = DiskStore::open(data.path()).unwrap();
        fault(&data);
        let is_found = (0..100).any(|_| !store.verify(Extent::NextFile).unwrap());
        assert!(is_found && store.is_damaged() && !store.verify(Extent::Everything).unwrap(), "fault {number}");
    }
}

#[test]
fn journal_that_rots_in_an_open_store_costs_nothing() {
    let sample = Sample::new();
    let store = DiskStore::open(sample.data.path()).unwrap();
    flip(&journal_of(&sample.data), 1000);
    assert!(!store.verify(Extent::Everything).unwrap());
    store.close();
    assert_eq!(sample.missing_in(&DiskStore::open(sample.data.path()).unwrap()), Missing::default());
}

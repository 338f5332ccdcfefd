//! A store with damaged files opens or returns an error, and never returns a row that was not written.
//!
//! Input: edits of six bytes each: the file, the offset (3 bytes), a mask that is XORed into the byte there, and the kind
//! of edit. Every fourth kind truncates the file at the offset instead.
//!
//! All rows are in the journal only, so damage to other files loses none. Rows before the first fault in the journal must
//! be there. If one changed byte loses rows, the store must report a quarantine. It need not report a truncated journal,
//! because a power failure during an unacknowledged write leaves the same.

use peat_node_core::event::Write;
use peat_node_core::ids::{Collection, Key};
use peat_store::{DiskStore, Quarantine, Store as _};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// Maximum number of edits in one run: a store must survive few faults, not many.
const MAX_EDITS: usize = 8;
/// Rows of the store.
const ROWS: u8 = 40;
/// Rows in each commit.
const ROWS_AT_ONCE: u8 = 10;

/// Panics if the property above does not hold.
pub fn check(bytes: &[u8]) {
    let folder = tempfile::tempdir().expect("a folder");
    let commit_ends = create_store(folder.path());
    let files = files(folder.path());
    let read = |file: &PathBuf| fs::read(file).expect("a file of the store");
    let before: Vec<_> = files.iter().map(read).collect();
    for edit in bytes.chunks_exact(6).take(MAX_EDITS) {
        damage(&files[usize::from(edit[0]) % files.len()], edit);
    }
    let faults: BTreeMap<_, _> =
        files.iter().zip(&before).filter_map(|(file, before)| Some((file, Fault::new(before, &read(file))?))).collect();
    let store = match DiskStore::open(folder.path()) {
        Ok(store) => store,
        // Only damage to the files with the format version may keep a store from opening.
        Err(error) => {
            let has_version = |file: &&PathBuf| ["version", "format"].iter().any(|name| file.ends_with(name));
            assert!(faults.keys().any(has_version), "{error}: {faults:?}");
            return;
        }
    };
    check_rows(&load_keys(&store), store.quarantined(), &commit_ends, &faults);
    store.commit(&rows(0..ROWS)).expect("a store that was mended is written to");
}

/// The first difference between a file and its damaged copy.
#[derive(Debug)]
struct Fault {
    place: usize,
    /// Whether exactly one byte differs, and it is not the last.
    is_one_byte: bool,
}

impl Fault {
    fn new(before: &[u8], after: &[u8]) -> Option<Self> {
        let mut changed = before.iter().zip(after).enumerate().filter(|(_, (before, after))| before != after);
        let first = changed.next().map(|(place, _)| place);
        let is_one_byte = before.len() == after.len() && changed.next().is_none();
        let place = first.or_else(|| (before.len() != after.len()).then_some(after.len()))?;
        Some(Self { place, is_one_byte: is_one_byte && place + 1 < before.len() })
    }
}

/// The keys of all rows that the store loads. Checks each row.
fn load_keys(store: &DiskStore) -> BTreeSet<Key> {
    let found = Mutex::new(BTreeSet::new());
    let visit = |key: Key, row: &[u8]| {
        assert_eq!(row, row_of(&key), "a row that was not written");
        found.lock().expect("no panic").insert(key);
        true
    };
    store.load(&visit).expect("a store that opens can be read");
    found.into_inner().expect("no panic")
}

fn check_rows(
    found: &BTreeSet<Key>,
    quarantine: Quarantine,
    commit_ends: &[usize],
    faults: &BTreeMap<&PathBuf, Fault>,
) {
    let journal_fault = faults.iter().find(|(file, _)| file.extension().is_some_and(|extension| extension == "jnl"));
    let intact = journal_fault.map_or(usize::MAX, |(_, fault)| fault.place);
    let commits = commit_ends.iter().filter(|end| **end <= intact).count() as u8;
    let expected: BTreeSet<Key> = rows(0..commits * ROWS_AT_ONCE).into_keys().collect();
    assert!(found.is_superset(&expected), "of {} rows {} are there: {faults:?}", expected.len(), found.len());
    let is_reported = quarantine.rows + quarantine.stores > 0;
    let must_report = journal_fault.is_some_and(|(_, fault)| fault.is_one_byte) && found.len() < usize::from(ROWS);
    assert!(is_reported || !must_report, "rows are gone without a word: {faults:?}");
    assert!(!is_reported || !faults.is_empty(), "nothing was damaged");
}

/// Creates a store with [`ROWS`] rows. Returns the length of its journal after each commit.
fn create_store(folder: &Path) -> Vec<usize> {
    let commit = |store: &DiskStore, first| store.commit(&rows(first..first + ROWS_AT_ONCE)).expect("a commit");
    let store = DiskStore::open(folder).expect("a new store");
    commit(&store, 0);
    drop(store);
    // A reopened journal is not preallocated, so its length is the end of the last commit.
    let store = DiskStore::open(folder).expect("the store again");
    let is_journal = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "jnl");
    let journal = files(folder).into_iter().find(is_journal).expect("a journal");
    let length = || fs::metadata(&journal).expect("a journal").len() as usize;
    let mut ends = vec![length()];
    for first in (ROWS_AT_ONCE..ROWS).step_by(usize::from(ROWS_AT_ONCE)) {
        commit(&store, first);
        ends.push(length());
    }
    ends
}

fn rows(numbers: std::ops::Range<u8>) -> BTreeMap<Key, Write> {
    let collection = Collection::parse("ferries").expect("a name");
    let keys = numbers.map(|n| Key::new(&collection, &n.to_string()).expect("a key"));
    keys.map(|key| (key.clone(), Write { row: row_of(&key), history: None, visible: true, is_local: false, place: 0 }))
        .collect()
}

/// The row of a key. The store does not interpret it.
fn row_of(key: &Key) -> Vec<u8> {
    key.doc_id().repeat(60).into_bytes()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder").flatten() {
        let path = entry.path();
        if path.is_dir() { files.extend(self::files(&path)) } else { files.push(path) }
    }
    files.sort();
    files
}

fn damage(file: &Path, edit: &[u8]) {
    let mut bytes = fs::read(file).expect("a file of the store");
    if bytes.is_empty() {
        return;
    }
    let place = edit[1..4].iter().fold(0, |place, byte| place << 8 | usize::from(*byte)) % bytes.len();
    if edit[5].is_multiple_of(4) {
        bytes.truncate(place);
    } else {
        bytes[place] ^= edit[4];
    }
    fs::write(file, bytes).expect("the file with its fault");
}

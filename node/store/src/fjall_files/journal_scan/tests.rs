//! Journals with one fault, scanned and opened as stores.

use super::*;
use crate::disk::tests::copy_folder;
use crate::{DiskStore, FOLDER, Quarantine, Store as _};
use peat_node_core::event::Write;
use peat_node_core::ids::{Collection, Key};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Mutex;
use tempfile::TempDir;

/// Ids of the stored rows, each in its own batch.
const ROWS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// A store whose process was killed, so that its rows are in the journal only.
struct Killed {
    data: TempDir,
    journal: PathBuf,
    bytes: Vec<u8>,
    /// Where in the journal the batches of the rows are.
    batches: Vec<Range<usize>>,
}

impl Killed {
    fn with_rows_of(length: usize) -> Self {
        let (running, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = DiskStore::open(running.path()).unwrap();
        let key = |id: &str| Key::new(&Collection::parse("agents").unwrap(), id).unwrap();
        for id in ROWS {
            let write =
                Write { row: id.repeat(length).into_bytes(), history: None, visible: true, is_local: false, place: 0 };
            store.commit(&BTreeMap::from([(key(id), write)])).unwrap();
        }
        copy_folder(running.path(), data.path());
        drop(store);
        let journal = journal::list(&data.path().join(FOLDER)).unwrap().pop().unwrap();
        let mut bytes = fs::read(&journal).unwrap();
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1);
        let mut batches = batches(&journal);
        assert_eq!(batches.last().unwrap().end, bytes.len());
        batches.drain(..batches.len() - ROWS.len());
        Self { data, journal, bytes, batches }
    }

    /// Opens a copy of the store with this journal; returns the ids that it still has.
    fn open_with(&self, bytes: &[u8]) -> (BTreeSet<String>, Quarantine, TempDir) {
        let data = tempfile::tempdir().unwrap();
        copy_folder(self.data.path(), data.path());
        write(&data.path().join(FOLDER).join(self.journal.file_name().unwrap()), bytes);
        let store = DiskStore::open(data.path()).unwrap();
        let found = Mutex::new(BTreeSet::new());
        let visit = |key: Key, _: &[u8]| found.lock().unwrap().insert(key.doc_id().to_owned());
        store.load(&visit).unwrap();
        (found.into_inner().unwrap(), store.quarantined(), data)
    }

    fn with_flipped(&self, place: usize) -> Vec<u8> {
        let mut bytes = self.bytes.clone();
        bytes[place] ^= 0x40;
        bytes
    }
}

fn write(journal: &Path, bytes: &[u8]) {
    fs::write(journal, bytes).unwrap();
    File::options().write(true).open(journal).unwrap().set_len(bytes.len() as u64 + 3 * BUFFER_BYTES as u64).unwrap();
}

fn batches(journal: &Path) -> Vec<Range<usize>> {
    let file = SectorFile::open(journal).unwrap();
    let mut batches: Vec<Range<usize>> = Vec::new();
    loop {
        let batch = BatchReader::new(&file).read(batches.last().map_or(0, |last| last.end as u64)).unwrap();
        if batch.integrity == Integrity::Broken {
            return batches;
        }
        assert_eq!(batch.integrity, Integrity::Intact);
        batches.push(batch.place.start as usize..batch.place.end as usize);
    }
}

fn set(ids: &[&str]) -> BTreeSet<String> {
    ids.iter().map(|id| (*id).to_owned()).collect()
}

#[test]
fn truncated_journal_is_torn_and_changed_one_is_damaged() {
    let killed = Killed::with_rows_of(20);
    let journal = killed.data.path().join("1.jnl");
    let all = batches(&killed.journal);
    let found = |bytes: &[u8]| {
        write(&journal, bytes);
        Scanner::default().scan(&journal).unwrap()
    };
    for length in 0..=killed.bytes.len() {
        let end = all.iter().map(|batch| batch.end).filter(|end| *end <= length).max().unwrap_or(0);
        let state = if end == length { State::Intact } else { State::Torn };
        assert_eq!(found(&killed.bytes[..length]), Scan { end: end as u64, state }, "cut at {length}");
    }
    // No checksum covers the sequence number of a batch.
    let is_number = |place: &usize| all.iter().any(|batch| (5..13).contains(&place.wrapping_sub(batch.start)));
    for place in (0..killed.bytes.len()).filter(|place| !is_number(place)) {
        let begin = all.iter().map(|batch| batch.start).filter(|start| *start <= place).max().unwrap() as u64;
        let scan = found(&killed.with_flipped(place));
        assert_eq!(scan.state, State::Damaged(begin), "changed at {place}");
        assert_eq!(scan.end, begin, "changed at {place}");
    }
}

#[test]
fn changed_value_costs_only_its_batch() {
    let killed = Killed::with_rows_of(200);
    for (batch, id) in killed.batches.iter().zip(ROWS) {
        let bytes = killed.with_flipped((batch.start + batch.end) / 2);
        let (found, quarantined, data) = killed.open_with(&bytes);
        assert_eq!(found, &set(&ROWS) - &set(&[id]));
        assert_eq!(quarantined, Quarantine { rows: 0, stores: 1 });
        let kept = fs::read_dir(data.path()).unwrap().map(|entry| entry.unwrap().path());
        let kept: Vec<_> = kept.filter(|path| path.extension().is_some()).collect();
        assert_eq!(kept.len(), 1, "{kept:?}");
        let journal = fs::read(kept[0].join(killed.journal.file_name().unwrap())).unwrap();
        assert!(journal.starts_with(&bytes), "{id}: the damaged journal was changed");
    }
}

#[test]
fn flipped_bit_of_the_framing_costs_nothing() {
    let killed = Killed::with_rows_of(200);
    for batch in &killed.batches {
        // Of the batch: its tag, how many entries it has; of the first entry: its tag and the length of its key; the
        // end of the batch.
        for place in [batch.start, batch.start + 1, batch.start + 13, batch.start + 24, batch.end - 1] {
            let (found, quarantined, _) = killed.open_with(&killed.with_flipped(place));
            assert_eq!(found, set(&ROWS), "byte {place} of {batch:?}");
            assert_eq!(quarantined.stores, 1, "byte {place} of {batch:?}");
        }
    }
}

#[test]
fn unfinished_batch_is_not_damage() {
    let killed = Killed::with_rows_of(3000);
    // The last of the six writes was not acknowledged.
    crate::high_water::write(&killed.data.path().join(FOLDER), 5).unwrap();
    let last = killed.batches.last().unwrap();
    for end in [last.start + 1, last.start + 13, last.start + 600, last.end - 13, last.end - 1] {
        let (found, quarantined, _) = killed.open_with(&killed.bytes[..end]);
        assert_eq!((found, quarantined), (set(&ROWS[..5]), Quarantine::default()), "cut at {end}");
    }
    let sectors: Vec<_> =
        (0..killed.bytes.len() / SECTOR).map(|number| number * SECTOR..(number + 1) * SECTOR).collect();
    let missing = |sectors: &[Range<usize>]| {
        let mut bytes = killed.bytes.clone();
        for place in sectors.iter().cloned().flatten().filter(|place| last.contains(place)) {
            bytes[place] = 0;
        }
        bytes
    };
    let of_last: Vec<_> = sectors.into_iter().filter(|sector| sector.end > last.start).collect();
    for lost in [&of_last[..1], &of_last[1..2], &of_last[2..4], &of_last[..]] {
        let (found, quarantined, _) = killed.open_with(&missing(lost));
        assert_eq!((found, quarantined), (set(&ROWS[..5]), Quarantine::default()), "missing: {lost:?}");
    }
}

#[test]
fn missing_sectors_before_finished_batch_are_damage() {
    let killed = Killed::with_rows_of(3000);
    let middle = killed.batches[3].start / SECTOR * SECTOR + 2 * SECTOR;
    let mut bytes = killed.bytes.clone();
    bytes[middle..middle + SECTOR].fill(0);
    let (found, quarantined, _) = killed.open_with(&bytes);
    assert_eq!((found, quarantined.stores), (&set(&ROWS) - &set(&[ROWS[3]]), 1));
}

#[test]
fn batch_inside_a_document_is_not_used_behind_broken_framing() {
    let killed = Killed::with_rows_of(200);
    let large = Killed::with_rows_of(3000);
    // The row `c` contains a whole batch with the row `f`, which this journal does not have otherwise.
    let mut bytes = large.bytes[..large.batches[4].end].to_vec();
    let imitation = &killed.bytes[killed.batches[5].clone()];
    let start = large.batches[2].start;
    bytes[start + 1000..][..imitation.len()].copy_from_slice(imitation);
    bytes[start..start + 100].fill(0xff);
    assert_eq!(large.open_with(&bytes).0, set(&["a", "b", "d", "e"]));
}

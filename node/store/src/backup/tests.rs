//! Round trips of backups, and damaged files.

use super::*;
use crate::codec::encode_plain;
use crate::disk::tests::{empty_store, key, put};
use crate::{DiskStore, MemoryStore, Row, Store};
use peat_node_core::event::{History, Write};
use peat_node_core::ids::Key;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// Writes a row and a history record for each id.
fn fill(store: &dyn Store, ids: impl Iterator<Item = u32>) {
    let write = |id: u32| {
        let history = Some(History::Append { number: 0, record: format!("history {id}").into_bytes() });
        (
            key(&format!("{id:05}")),
            Write { row: vec![id as u8; 500], history, visible: !id.is_multiple_of(5), is_local: false, place: 0 },
        )
    };
    store.commit(&ids.map(write).collect()).unwrap();
}

fn write_to(file: &Path, entries: BackupEntries) {
    let mut encoder = Encoder::new(entries);
    let mut bytes = Vec::new();
    while let Some(piece) = encoder.piece().unwrap() {
        bytes.extend(piece);
    }
    fs::write(file, bytes).unwrap();
}

fn rows(store: &dyn Store) -> BTreeMap<Key, Vec<u8>> {
    let rows = Mutex::new(BTreeMap::new());
    store.load(&|key, row| rows.lock().unwrap().insert(key, row.to_vec()).is_none()).unwrap();
    rows.into_inner().unwrap()
}

/// A folder with a backup of a small store; the data folder to restore it to is not there yet.
fn small() -> (tempfile::TempDir, PathBuf, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let store = MemoryStore::default();
    fill(&store, 0..200);
    let file = folder.path().join("backup");
    write_to(&file, store.entries().unwrap());
    let data = folder.path().join("data");
    (folder, file, data)
}

#[test]
fn restored_store_equals_the_original_except_its_id() {
    let folder = tempfile::tempdir().unwrap();
    let store = DiskStore::open(&folder.path().join("first")).unwrap();
    fill(&store, 0..3000);
    // Larger than a section.
    let large = vec![7; 3 * MAX_SECTION_BYTES + 1];
    put(&store, "large", &large, History::Replace { saved: large.clone(), records: 0 });
    let file = folder.path().join("backup");
    write_to(&file, store.entries().unwrap());
    let counts = Counts { rows: 3001, history: 3001, ..Counts::default() };
    assert_eq!(verify(&file).unwrap(), counts);
    let data = folder.path().join("second");
    assert_eq!(restore(&file, &data).unwrap(), counts);
    let second = DiskStore::open(&data).unwrap();
    assert_eq!(rows(&second), rows(&store));
    assert_eq!(second.last_seq(), store.last_seq());
    assert_eq!(second.log(0, 9999, 9999).unwrap(), store.log(0, 9999, 9999).unwrap());
    assert_eq!(second.history(&key("large"), 1).unwrap().unwrap(), large);
    assert_eq!(second.history(&key("00042"), 1).unwrap().unwrap(), b"history 42");
    assert_ne!(second.id().unwrap(), store.id().unwrap(), "readers of the change log must start again");
    put(&second, "new", b"row", History::Append { number: 0, record: b"x".to_vec() });
    assert_eq!(second.read(&key("new")).unwrap(), Some(Row { seq: store.last_seq() + 1, bytes: b"row".to_vec() }));
}

#[test]
fn backup_is_a_snapshot() {
    let (_folder, store) = empty_store();
    fill(&store, 0..3000);
    let before: Vec<BackupEntry> = store.entries().unwrap().map(Result::unwrap).collect();
    let mut entries = store.entries().unwrap();
    let mut seen: Vec<BackupEntry> = entries.by_ref().take(10).map(Result::unwrap).collect();
    for id in (0..3000).step_by(7) {
        put(&store, &format!("{id:05}"), b"later", History::Replace { saved: b"later".to_vec(), records: 1 });
    }
    fill(&store, 3000..6000);
    seen.extend(entries.map(Result::unwrap));
    assert!(seen == before, "later writes do not show");
}

#[test]
fn damaged_or_truncated_backup_is_refused_and_leaves_nothing() {
    let (folder, file, data) = small();
    let whole = fs::read(&file).unwrap();
    let refused = |bytes: &[u8], place: usize| {
        fs::write(&file, bytes).unwrap();
        verify(&file).unwrap_err();
        // The same decoder; restoring is slower.
        if place.is_multiple_of(16) {
            restore(&file, &data).unwrap_err();
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "only the backup is there");
        }
    };
    for place in 0..=64 {
        let at = place * (whole.len() - 1) / 64;
        let mut damaged = whole.clone();
        damaged[at] ^= 1 << (place % 8);
        refused(&damaged, place);
        refused(&whole[..at], place);
    }
    refused(&[&whole[..], b"x"].concat(), 0);
    fs::write(&file, &whole).unwrap();
    assert_eq!(restore(&file, &data).unwrap(), Counts { rows: 200, history: 200, ..Counts::default() });
}

#[test]
fn reordered_sections_and_invalid_lengths_are_refused() {
    const HEAD: usize = 14;
    let (_folder, file, _) = small();
    let whole = fs::read(&file).unwrap();
    let mut long = whole.clone();
    long[HEAD + 1..HEAD + 5].copy_from_slice(&u32::MAX.to_be_bytes());
    fs::write(&file, long).unwrap();
    assert!(matches!(verify(&file), Err(BackupError::Damaged { section: 0, wrong: "its length is impossible" })));
    let end = whole.len() - SECTION_HEADER - 24;
    fs::write(&file, [&whole[..HEAD], &whole[end..], &whole[HEAD..end]].concat()).unwrap();
    assert!(matches!(verify(&file), Err(BackupError::Damaged { section: 0, .. })));
    fs::write(&file, [&whole[..8], &[0, 9], &whole[10..]].concat()).unwrap();
    assert!(matches!(verify(&file), Err(BackupError::Format { found: 9, known: 3, .. })));
    fs::write(&file, "a text").unwrap();
    assert!(matches!(verify(&file), Err(BackupError::Magic)));
}

#[test]
fn restore_into_non_empty_folder_is_refused() {
    let (_folder, file, data) = small();
    fs::create_dir_all(data.join("lost+found")).unwrap();
    fs::write(data.join("endpoint.key"), "a key").unwrap();
    assert!(matches!(restore(&file, &data), Err(RestoreError::NotEmpty { .. })));
    assert_eq!(fs::read_to_string(data.join("endpoint.key")).unwrap(), "a key");
    fs::remove_file(data.join("endpoint.key")).unwrap();
    fs::create_dir_all(data.join("store.restored/half")).unwrap();
    restore(&file, &data).expect("the rest of a killed attempt is removed");
    assert!(!data.join("store.restored").exists());
    assert!(matches!(restore(&file, &data), Err(RestoreError::NotEmpty { .. })));
}

#[test]
fn damaged_entries_are_left_out_and_counted() {
    let (good, bad) = (encode_plain(b"k", 1, b"row"), encode_plain(b"other", 1, b"row"));
    let entries = [
        BackupEntry::Row(b"k".to_vec(), good),
        BackupEntry::Row(b"k".to_vec(), bad.clone()),
        BackupEntry::History(b"k".to_vec(), bad),
    ];
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    write_to(&file, Box::new(entries.into_iter().map(Ok)));
    assert_eq!(verify(&file).unwrap(), Counts { rows: 1, history: 0, left_out: 2, is_partial: false });
    assert_eq!(restore(&file, &folder.path().join("data")).unwrap().left_out, 2);
}

#[test]
fn backup_of_first_format_is_read() {
    let (_folder, file, data) = small();
    let mut first = fs::read(&file).unwrap();
    first[8..10].copy_from_slice(&FIRST_FORMAT.to_be_bytes());
    let counts = Counts { rows: 200, history: 200, ..Counts::default() };
    let (body, end) = (counts.encode(FIRST_FORMAT), first.len() - SECTION_HEADER - 24);
    first.truncate(end);
    first.push(END);
    first.extend((body.len() as u32).to_be_bytes());
    first.extend(checksum(1, END, &body).to_be_bytes());
    first.extend(body);
    fs::write(&file, &first).unwrap();
    assert_eq!((verify(&file).unwrap(), restore(&file, &data).unwrap()), (counts, counts));
    first[8..10].copy_from_slice(&FORMAT.to_be_bytes());
    fs::write(&file, &first).unwrap();
    assert!(matches!(verify(&file), Err(BackupError::Damaged { .. })), "format 2 needs the third count");
}

#[test]
fn backup_of_a_part_has_its_own_format_and_restores_the_part() {
    let (_folder, file, data) = small();
    let (mut whole, store, part) =
        (fs::read(&file).unwrap(), MemoryStore::default(), vec![b'x'; MAX_SECTION_BYTES + 1]);
    fill(&store, 0..3);
    let mut encoder = Encoder::new(store.entries().unwrap()).of_part(&part);
    let mut partial = std::iter::from_fn(|| encoder.piece().unwrap()).collect::<Vec<_>>().concat();
    fs::write(&file, &partial).unwrap();
    assert_eq!(restore(&file, &data).unwrap(), Counts { rows: 3, history: 3, left_out: 0, is_partial: true });
    assert_eq!(fs::read(data.join(PART_FILE)).unwrap(), part);

    // As if that restore had been killed before its last step.
    fs::rename(data.join("store"), data.join("store.restored")).unwrap();
    fs::write(&file, &whole).unwrap();
    assert!(!restore(&file, &data).unwrap().is_partial && !data.join(PART_FILE).exists());

    assert_eq!((whole[9], partial[9]), (2, 3));
    (whole[9], partial[9]) = (3, 2);
    assert!([whole, partial].iter().all(|file| matches!(check_stream(&file[..]), Err(BackupError::Damaged { .. }))));
}

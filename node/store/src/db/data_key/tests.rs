//! Encrypted stores on a real disk.

use super::*;
use crate::backup::{Encoder, restore, verify};
use crate::{DiskStore, FOLDER, Position, Row, Store as _};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use peat_node_core::event::{History, Write};
use peat_node_core::ids::{Collection, Key};
use tempfile::TempDir;

const SECRET: &[u8] = b"the content of a document";
const PAST: &[u8] = b"what a document contained before";

fn keys(lines: &[u8]) -> StoreKeys {
    let lines: Vec<String> = lines.iter().map(|byte| STANDARD.encode([*byte; 32])).collect();
    StoreKeys::parse(&lines.join("\n")).unwrap()
}

fn key(id: u32) -> Key {
    Key::new(&Collection::parse("agents").unwrap(), &format!("{id:05}")).unwrap()
}

fn fill(store: &DiskStore, ids: std::ops::Range<u32>) {
    let write = |id: u32| {
        let history = Some(History::Append { number: 0, record: PAST.to_vec() });
        Write { row: [SECRET, &id.to_be_bytes()].concat(), history, visible: true, is_local: false, place: 0 }
    };
    store.commit(&ids.map(|id| (key(id), write(id))).collect()).unwrap();
}

/// Whether the document is there with its history.
fn has(store: &DiskStore, id: u32) -> bool {
    let row = store.read(&key(id)).unwrap().map(|Row { bytes, .. }| bytes);
    row == Some([SECRET, &id.to_be_bytes()].concat()) && store.history(&key(id), 1).unwrap().unwrap() == PAST
}

fn open(data: &TempDir, lines: &[u8]) -> Result<DiskStore, StoreError> {
    let keys = if lines.is_empty() { StoreKeys::default() } else { keys(lines) };
    DiskStore::open_encrypted(data.path(), &keys)
}

/// Whether any file below `folder` contains these bytes.
fn contains_bytes(folder: &Path, bytes: &[u8]) -> bool {
    fs::read_dir(folder).unwrap().map(Result::unwrap).any(|entry| {
        let path = entry.path();
        // Journals are preallocated: tens of megabytes of zeros.
        let content = || fs::read(&path).unwrap().into_iter().filter(|byte| *byte != 0).collect::<Vec<u8>>();
        let here = || content().windows(bytes.len()).any(|window| window == bytes);
        if path.is_dir() { contains_bytes(&path, bytes) } else { here() }
    })
}

#[test]
fn encrypted_store_has_no_plain_content_in_any_file() {
    let data = tempfile::tempdir().unwrap();
    let store = open(&data, &[1]).unwrap();
    fill(&store, 0..3000);
    assert!(contains_bytes(data.path(), &b"agents00007"[..]), "names stay visible");
    assert!(!contains_bytes(data.path(), &SECRET[..12]) && !contains_bytes(data.path(), &PAST[..12]));
    store.close();
    drop(store);
    assert!(!contains_bytes(data.path(), &SECRET[..12]) && !contains_bytes(data.path(), &PAST[..12]));
    let store = open(&data, &[1]).unwrap();
    assert!(has(&store, 0) && has(&store, 2999));
    assert_eq!((store.page(&Position::first()).unwrap().0.len() > 100, store.last_seq()), (true, 3000));
    fill(&store, 7..8);
    assert!(has(&store, 7));
}

#[test]
fn store_without_its_key_is_refused_unchanged() {
    let data = tempfile::tempdir().unwrap();
    fill(&open(&data, &[1]).unwrap(), 0..10);
    for lines in [&[][..], &[2], &[2, 3]] {
        let error = open(&data, lines).unwrap_err();
        assert!(matches!(&error, StoreError::Key { .. }), "{error}");
    }
    let left = crate::disk::tests::beside_high_water(data.path());
    assert_eq!(left, [FOLDER]);
    assert!(has(&open(&data, &[3, 1]).unwrap(), 9));
    assert!(matches!(open(&data, &[1]), Err(StoreError::Key { .. })), "the first line wraps the data key now");
    assert!(has(&open(&data, &[3]).unwrap(), 9));
}

#[test]
fn plain_store_is_encrypted_and_keeps_id_and_numbers() {
    let data = tempfile::tempdir().unwrap();
    let plain = open(&data, &[]).unwrap();
    fill(&plain, 0..3000);
    plain.close();
    drop(plain);
    let plain = open(&data, &[]).unwrap();
    fill(&plain, 0..10);
    let (id, last) = (plain.id().unwrap(), plain.last_seq());
    drop(plain);
    assert!(contains_bytes(data.path(), &SECRET[..12]));
    let encrypted = open(&data, &[1]).unwrap();
    assert_eq!((encrypted.id().unwrap(), encrypted.last_seq(), encrypted.quarantined().stores), (id, last, 0));
    assert_eq!(encrypted.log(0, 9999, 9999).unwrap().len(), 3000);
    assert!(has(&encrypted, 0) && has(&encrypted, 2999));
    assert!(!contains_bytes(data.path(), &SECRET[..12]) && !contains_bytes(data.path(), &PAST[..12]));
    assert_eq!(crate::disk::tests::beside_high_water(data.path()).len(), 1, "the plain store is gone");
}

#[test]
fn interrupted_encryption_is_finished_by_next_start() {
    let data = tempfile::tempdir().unwrap();
    fill(&open(&data, &[1]).unwrap(), 0..10);
    let [store, ready, plain] = ["store", "store.ready", "store.clear"].map(|name| data.path().join(name));
    fs::rename(&store, &ready).unwrap();
    fs::create_dir(&plain).unwrap();
    assert!(has(&open(&data, &[1]).unwrap(), 9));
    assert_eq!(crate::disk::tests::beside_high_water(data.path()).len(), 1);
}

#[test]
fn damaged_copy_of_data_key_is_restored() {
    let data = tempfile::tempdir().unwrap();
    fill(&open(&data, &[1]).unwrap(), 0..10);
    let path = data.path().join(FOLDER).join(FILE);
    let whole = fs::read(&path).unwrap();
    for damaged in [&b""[..], &whole[..40], &[&whole[..30], &[0; 39]].concat(), &[7; 69]] {
        fs::write(&path, damaged).unwrap();
        assert!(has(&open(&data, &[1]).unwrap(), 9));
        assert_eq!(fs::read(&path).unwrap(), whole);
    }
    let db = FjallStore::open(&data.path().join(FOLDER), &keys(&[1])).ok().unwrap();
    db.set_meta([(META_DATA_KEY, &[7; 69])]).unwrap();
    drop(db);
    assert!(has(&open(&data, &[1]).unwrap(), 9));
    fs::remove_file(&path).unwrap();
    assert!(has(&open(&data, &[1]).unwrap(), 9), "the other copy was restored");
}

#[test]
fn damaged_keyspace_costs_encrypted_store_no_documents() {
    for id in [3, 4] {
        let data = tempfile::tempdir().unwrap();
        fill(&open(&data, &[1]).unwrap(), 0..100);
        let part = data.path().join(FOLDER).join("keyspaces").join(id.to_string());
        for file in fs::read_dir(part).unwrap().map(Result::unwrap).filter(|file| file.path().is_file()) {
            fs::write(file.path(), "garbage").unwrap();
        }
        assert!(matches!(open(&data, &[2]), Err(StoreError::Key { .. })), "keyspace {id}: with a wrong key");
        let store = open(&data, &[1]).unwrap();
        assert!(has(&store, 0) && has(&store, 99) && store.quarantined().stores == 1, "keyspace {id}");
    }
}

#[test]
fn backup_of_encrypted_store_needs_its_key() {
    let data = tempfile::tempdir().unwrap();
    let store = open(&data, &[1]).unwrap();
    fill(&store, 0..100);
    let file = data.path().join("backup");
    let mut encoder = Encoder::new(store.entries().unwrap());
    let pieces = std::iter::from_fn(|| encoder.piece().unwrap());
    fs::write(&file, pieces.collect::<Vec<_>>().concat()).unwrap();
    assert_eq!(verify(&file).unwrap().rows, 100);
    let second = tempfile::tempdir().unwrap();
    restore(&file, second.path()).unwrap();
    assert!(!contains_bytes(second.path(), &SECRET[..12]));
    assert!(matches!(open(&second, &[]), Err(StoreError::Key { .. })));
    let restored = open(&second, &[2, 1]).unwrap();
    assert!(has(&restored, 0) && has(&restored, 99));
    fill(&restored, 0..1);
}

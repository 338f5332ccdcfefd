//! The store on a real disk: restarts, damage and a second process.

use super::*;
use crate::codec::{encode_plain, record_key};
use crate::{PAGE_BYTES, PAGE_ROWS};
use peat_node_core::event::History;
use peat_node_core::ids::Collection;
use std::fs;
use std::io::{ErrorKind, Seek as _, SeekFrom, Write as _};
use std::sync::{Arc, mpsc};

/// A new store, and its folder.
pub(crate) fn empty_store() -> (tempfile::TempDir, DiskStore) {
    let folder = tempfile::tempdir().unwrap();
    let store = DiskStore::open(folder.path()).unwrap();
    (folder, store)
}

pub(crate) fn key(id: &str) -> Key {
    Key::new(&Collection::parse("agents").unwrap(), id).unwrap()
}

pub(crate) fn put(store: &dyn Store, id: &str, row: &[u8], history: History) {
    let write = Write { row: row.to_vec(), history: Some(history), visible: true, is_local: false, place: 0 };
    store.commit(&BTreeMap::from([(key(id), write)])).unwrap();
}

/// Commits one row, and returns its sequence number.
pub(crate) fn commit(store: &DiskStore, id: &str) -> crate::Seq {
    store.commit(&writes([(id, &b"row"[..])])).unwrap()
}

fn visible(row: Vec<u8>) -> Write {
    Write { row, history: None, visible: true, is_local: false, place: 0 }
}

fn writes<'a>(rows: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> BTreeMap<Key, Write> {
    rows.into_iter().map(|(id, row)| (key(id), visible(row.to_vec()))).collect()
}

/// Loads the store and returns all rows.
fn all(store: &DiskStore) -> Vec<(String, Vec<u8>)> {
    let rows = Mutex::new(BTreeMap::new());
    store
        .load(&|key, row| {
            rows.lock().unwrap().insert(key.doc_id().to_owned(), row.to_vec());
            true
        })
        .unwrap();
    rows.into_inner().unwrap().into_iter().collect()
}

#[test]
fn committed_rows_survive_reopening() {
    let (folder, store) = empty_store();
    assert_eq!(store.commit(&writes([("a", &b"1"[..]), ("b", b"2")])).unwrap(), 2);
    assert_eq!(store.commit(&writes([("a", &b"3"[..])])).unwrap(), 3);
    drop(store);
    let store = DiskStore::open(folder.path()).unwrap();
    assert_eq!(store.last_seq(), 3);
    assert_eq!(store.read(&key("a")).unwrap(), Some(Row { seq: 3, bytes: b"3".to_vec() }));
    assert_eq!(store.log(0, 9, 10).unwrap(), [(2, key("b")), (3, key("a"))]);
    assert_eq!(all(&store), [("a".into(), b"3".to_vec()), ("b".into(), b"2".to_vec())]);
}

#[test]
fn rebuilt_store_gets_new_id() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let id = |folder: &tempfile::TempDir| DiskStore::open(folder.path()).unwrap().id().unwrap();
    let first = id(&one);
    assert_eq!(first, id(&one));
    assert_ne!(first, id(&two));
    let store = DiskStore::open(one.path()).unwrap();
    store.rebuild(&fjall::Error::Poisoned).unwrap();
    assert_ne!(first, store.id().unwrap(), "the copy may lack rows");
    drop(store);
    assert_ne!(first, id(&one));
}

#[test]
fn id_is_available_while_engine_reopens() {
    let folder = tempfile::tempdir().unwrap();
    let store = Arc::new(DiskStore::open(folder.path()).unwrap());
    let id = store.id().unwrap();
    // As the driver does while the database reopens.
    let opening = store.db.write().unwrap();
    let (answer, answered) = mpsc::channel();
    let asked = Arc::clone(&store);
    let asking = std::thread::spawn(move || answer.send(asked.id()).unwrap());
    assert_eq!(answered.recv_timeout(Duration::from_secs(10)).expect("it waits for the engine").unwrap(), id);
    drop(opening);
    asking.join().unwrap();
    store.reopen().unwrap();
    assert_eq!(store.id().unwrap(), id);
    store.close();
    assert!(matches!(store.id(), Err(StoreError::Closed)));
}

#[test]
fn invisible_write_keeps_log_entry() {
    let (_folder, store) = empty_store();
    let unseen = |id: &str| {
        BTreeMap::from([(
            key(id),
            Write { row: b"unseen".to_vec(), history: None, visible: false, is_local: false, place: 0 },
        )])
    };
    store.commit(&writes([("a", &b"1"[..])])).unwrap();
    assert_eq!(store.commit(&unseen("a")).unwrap(), 1);
    assert_eq!(store.commit(&unseen("b")).unwrap(), 1);
    assert_eq!(store.read(&key("a")).unwrap(), Some(Row { seq: 1, bytes: b"unseen".to_vec() }));
    assert_eq!(store.read(&key("b")).unwrap(), Some(Row { seq: 0, bytes: b"unseen".to_vec() }));
    assert_eq!(store.log(0, 9, 10).unwrap(), [(1, key("a"))]);
    assert_eq!(store.commit(&writes([("b", &b"2"[..])])).unwrap(), 2);
    assert_eq!(store.log(0, 9, 10).unwrap(), [(1, key("a")), (2, key("b"))]);
}

#[test]
fn store_cannot_be_opened_twice() {
    let (folder, store) = empty_store();
    let second = DiskStore::open(folder.path());
    assert!(matches!(second, Err(StoreError::Locked { .. })), "{second:?}");
    drop(store);
    DiskStore::open(folder.path()).unwrap();
}

#[test]
fn scan_returns_rows_of_one_collection_in_order() {
    let (_folder, store) = empty_store();
    let mut rows: BTreeMap<Key, Write> =
        (0..2 * PAGE_ROWS + 3).map(|i| (key(&format!("{i:06}")), visible(vec![1; 9]))).collect();
    rows.insert(Key::new(&Collection::parse("agentsx").unwrap(), "z").unwrap(), visible(vec![2]));
    rows.insert(Key::new(&Collection::parse("agent").unwrap(), "z").unwrap(), visible(vec![2]));
    store.commit(&rows).unwrap();
    let mut position = Some(Position::in_collection(&Collection::parse("agents").unwrap()));
    let mut ids = Vec::new();
    while let Some(at) = position {
        let (page, next) = store.page(&at).unwrap();
        assert!(page.len() <= PAGE_ROWS);
        ids.extend(page.into_iter().map(|(key, _)| key.doc_id().to_owned()));
        position = next;
    }
    assert_eq!(ids, (0..2 * PAGE_ROWS + 3).map(|i| format!("{i:06}")).collect::<Vec<_>>());
}

#[test]
fn page_size_is_limited_by_bytes() {
    let (_folder, store) = empty_store();
    let big = vec![0; PAGE_BYTES];
    store.commit(&writes([("a", &big[..]), ("b", &big[..]), ("c", &big[..])])).unwrap();
    let (page, next) = store.page(&Position::first()).unwrap();
    assert_eq!((page.len(), next.is_some()), (1, true));
}

#[test]
fn corrupt_row_is_quarantined() {
    let (folder, store) = empty_store();
    store.commit(&writes([("a", &b"1"[..]), ("b", b"2"), ("c", b"3")])).unwrap();
    store
        .with_db(|db| {
            let mut batch = db.database.batch();
            batch.insert(&db.rows, key("b").as_bytes(), encode_plain(key("x").as_bytes(), 2, b"2"));
            batch.insert(&db.rows, &b"no separator"[..], &b"short"[..]);
            batch.commit().unwrap();
            Ok(())
        })
        .unwrap();
    assert!(matches!(store.read(&key("b")), Err(StoreError::Corrupt { .. })));
    let ids = |rows: Vec<(String, Vec<u8>)>| rows.into_iter().map(|(id, _)| id).collect::<Vec<_>>();
    assert_eq!(ids(all(&store)), ["a", "c"]);
    assert_eq!(store.quarantined(), Quarantine { rows: 2, stores: 0 });
    assert_eq!(store.read(&key("b")).unwrap(), None);
    drop(store);
    let store = DiskStore::open(folder.path()).unwrap();
    assert_eq!(store.quarantined(), Quarantine { rows: 2, stores: 0 });
    store.load(&|key, _| key.doc_id() != "c").unwrap();
    assert_eq!(ids(all(&store)), ["a"]);
    assert_eq!(store.quarantined().rows, 3);
}

#[test]
fn history_is_appended_replaced_and_checked() {
    let (_folder, store) = empty_store();
    let put = |history| put(&store, "a", b"row", history);
    for (number, chunk) in [(0, b"one"), (1, b"two"), (2, b"six")] {
        put(History::Append { number, record: chunk.to_vec() });
    }
    assert_eq!(store.history(&key("a"), 3).unwrap().unwrap(), b"onetwosix");
    assert_eq!(store.history(&key("a"), 4).unwrap(), None, "one that was never written");
    put(History::Replace { saved: b"base".to_vec(), records: 3 });
    assert_eq!(store.history(&key("a"), 1).unwrap().unwrap(), b"base");
    assert_eq!(store.history(&key("a"), 2).unwrap(), None, "the others are gone");
    let broken = |db: &FjallStore| {
        let (raw, _) = db.history.first_key_value().unwrap().into_inner().unwrap();
        db.history.insert(raw, b"sixteen bytes here, and a chunk").map_err(StoreError::read)
    };
    store.with_db(broken).unwrap();
    assert_eq!(store.history(&key("a"), 1).unwrap(), None);
}

fn quarantine(store: &DiskStore) -> Vec<Vec<u8>> {
    let keys = |db: &FjallStore| db.quarantine.iter().map(|guard| guard.key().unwrap().to_vec()).collect();
    store.with_db(|db| Ok(keys(db))).unwrap()
}

#[test]
fn replaced_history_is_quarantined_only_if_damaged() {
    let (folder, store) = empty_store();
    let put = |id: &str, history| put(&store, id, b"row", history);
    for id in ["bad", "good"] {
        (0..3).for_each(|number| put(id, History::Append { number, record: b"chunk".to_vec() }));
    }
    let second = record_key(&key("bad"), 1);
    store.with_db(|db| db.history.remove(&second).map_err(StoreError::read)).unwrap();
    assert_eq!(store.history(&key("bad"), 3).unwrap(), None);
    assert!(store.history(&key("good"), 3).unwrap().is_some());
    for id in ["bad", "good"] {
        put(id, History::Replace { saved: b"base".to_vec(), records: 3 });
        assert_eq!(store.history(&key(id), 1).unwrap().unwrap(), b"base");
    }
    let kept = [0, 2].map(|number| record_key(&key("bad"), number));
    assert_eq!(quarantine(&store), kept);
    assert_eq!(store.quarantined().rows, 0);
    put("bad", History::Replace { saved: b"next".to_vec(), records: 1 });
    assert_eq!(quarantine(&store), kept, "the new history is sound");
    store.quarantine_history(&key("good"));
    put("good", History::Replace { saved: b"next".to_vec(), records: 1 });
    assert_eq!(quarantine(&store).len(), 3, "a history that the core gave up is kept as well");
    drop(store);
    assert_eq!(DiskStore::open(folder.path()).unwrap().quarantined().rows, 0, "records are no rows");
}

#[test]
fn row_found_damaged_by_read_is_quarantined() {
    let (_folder, store) = empty_store();
    let history = Some(History::Append { number: 0, record: b"chunk".to_vec() });
    let mut rows = writes([("a", &b"1"[..]), ("b", b"2"), ("c", b"3")]);
    rows.get_mut(&key("b")).unwrap().history = history;
    store.commit(&rows).unwrap();
    let damage = |id: &str, seq| {
        let value = encode_plain(b"another key", seq, b"x");
        store.with_db(|db| db.rows.insert(key(id).as_bytes(), value).map_err(StoreError::read)).unwrap();
    };
    damage("b", 2);
    damage("c", 3);
    let nothing = BTreeMap::new();
    assert_eq!(store.quarantine_damaged(&nothing).unwrap(), [], "no read found it yet");
    assert!(store.read(&key("b")).is_err());
    assert_eq!(store.page(&Position::first()).unwrap().0.len(), 1);
    // The pending write replaces `c`.
    let again = writes([("c", &b"again"[..])]);
    assert_eq!(store.quarantine_damaged(&again).unwrap(), [key("b")]);
    store.commit(&again).unwrap();
    assert_eq!(store.quarantine_damaged(&nothing).unwrap(), []);
    assert_eq!(quarantine(&store), [key("b").as_bytes().to_vec(), record_key(&key("b"), 0)]);
    assert_eq!(store.quarantined().rows, 1);
    assert_eq!(store.read(&key("b")).unwrap(), None);
    assert_eq!(store.log(0, 9, 9).unwrap(), [(1, key("a")), (4, key("c"))]);
    assert_eq!(store.usage().bytes, 6, "one of a, five of c");
}

#[test]
fn reopened_store_accepts_writes() {
    let (folder, store) = empty_store();
    store.commit(&writes([("a", &b"1"[..])])).unwrap();
    let mut backup = store.entries().unwrap();
    store.reopen().unwrap();
    assert!(backup.next().unwrap().is_err(), "a backup ends with the engine that it reads");
    assert_eq!(store.commit(&writes([("b", &b"2"[..])])).unwrap(), 2);
    drop(store);
    assert_eq!(all(&DiskStore::open(folder.path()).unwrap()).len(), 2);
}

#[test]
fn reopened_store_keeps_its_incarnation() {
    let (folder, store) = empty_store();
    store.reopen().unwrap();
    assert_eq!((store.incarnation(0), store.commit(&writes([("a", &b"1"[..])])).unwrap()), (Some(0), 1));
    let incarnation = store.incarnation(1).unwrap();
    store.reopen().unwrap();
    assert_eq!((store.incarnation(1), store.commit(&writes([("b", &b"2"[..])])).unwrap()), (Some(incarnation), 2));
    assert_eq!([0, 1, 2].map(|seq| store.incarnation(seq)), [0, incarnation, incarnation].map(Some));
    // As after a disk that lost synced data.
    store.with_db(|db| db.meta.remove("runs").map_err(StoreError::read)).unwrap();
    store.reopen().unwrap();
    assert_eq!((store.incarnation(2), store.commit(&writes([("c", &b"3"[..])])).unwrap()), (Some(0), 3));
    drop(store);
    let store = DiskStore::open(folder.path()).unwrap();
    assert_eq!([2, 3].map(|seq| store.incarnation(seq)), [0, incarnation].map(Some));
}

#[test]
fn closing_empties_the_journal() {
    let (folder, store) = empty_store();
    let rows: BTreeMap<Key, Write> = (0..5000).map(|i| (key(&format!("{i:06}")), visible(vec![7; 500]))).collect();
    store.commit(&rows).unwrap();
    let files = folder.path().join(FOLDER);
    assert!(journal::used_bytes(&files).unwrap() > SHORT_JOURNAL);
    store.close();
    assert!(matches!(store.read(&key("000001")), Err(StoreError::Closed)));
    assert_eq!(journal::used_bytes(&files).unwrap(), 0);
    let store = DiskStore::open(folder.path()).unwrap();
    assert_eq!((store.last_seq(), all(&store).len()), (5000, 5000));
    assert_eq!(store.commit(&writes([("000001", &b"new"[..])])).unwrap(), 5001);
    drop(store);
    let store = DiskStore::open(folder.path()).unwrap();
    assert_eq!(store.read(&key("000001")).unwrap(), Some(Row { seq: 5001, bytes: b"new".to_vec() }));
}

#[test]
fn journal_is_emptied_during_a_backup_only_if_that_is_urgent() {
    let (_folder, store) = empty_store();
    store.commit(&(0..5000).map(|i| (key(&format!("{i:06}")), visible(vec![7; 500]))).collect()).unwrap();
    let mut backup = store.entries().unwrap();
    store.empty_journals(false).unwrap();
    assert!(store.has_long_journal() && backup.next().unwrap().is_ok());
    store.empty_journals(true).unwrap();
    assert!(!store.has_long_journal() && backup.next().unwrap().is_err());
}

#[test]
fn unknown_format_in_meta_is_refused() {
    let (folder, store) = empty_store();
    store
        .with_db(|db| {
            db.set_format(10);
            Ok(())
        })
        .unwrap();
    drop(store);
    let refused = DiskStore::open(folder.path()).unwrap_err();
    assert!(matches!(&refused, StoreError::Format { found, known: 9, .. } if found == "10"), "{refused}");
    assert_eq!(beside_high_water(folder.path()).len(), 1);
}

#[test]
fn meta_is_written_out_after_start() {
    let (_folder, store) = empty_store();
    let tables = || store.with_db(|db| Ok(db.meta.table_count())).unwrap();
    let began = std::time::Instant::now();
    while tables() == 0 {
        assert!(began.elapsed() < std::time::Duration::from_secs(10), "only in the journal");
        std::thread::yield_now();
    }
}

#[test]
fn unreadable_block_costs_only_its_rows() {
    let (folder, store) = empty_store();
    let rows: BTreeMap<Key, Write> = (0..5000).map(|i| (key(&format!("{i:06}")), visible(vec![7; 200]))).collect();
    store.commit(&rows).unwrap();
    let table = store
        .with_db(|db| {
            assert!(db.write_out(Duration::from_secs(60)).unwrap());
            Ok(largest_file(&db.rows.path().join("tables")))
        })
        .unwrap();
    drop(store);
    // Otherwise the journal still has the rows of the block.
    journal::replace_with_empty(&folder.path().join(FOLDER)).unwrap();
    let mut file = fs::OpenOptions::new().write(true).open(&table).unwrap();
    file.seek(SeekFrom::Start(fs::metadata(&table).unwrap().len() / 2)).unwrap();
    file.write_all(&[0xff; 64]).unwrap();
    drop(file);

    let store = DiskStore::open(folder.path()).unwrap();
    let kept = all(&store).len();
    assert!((4800..5000).contains(&kept), "{kept} rows were kept");
    assert_eq!(store.quarantined().stores, 1);
    let quarantined = fs::read_dir(folder.path())
        .unwrap()
        .filter(|entry| entry.as_ref().unwrap().file_name().to_string_lossy().contains("set-aside"));
    assert_eq!(quarantined.count(), 1, "the damaged store is quarantined");
    store.commit(&writes([("000001", &b"new"[..])])).unwrap();
    assert_eq!(store.last_seq(), 5001);
}

#[test]
fn damage_in_open_store_is_repaired_by_next_start() {
    let folder = in_tables(5000);
    let store = DiskStore::open(folder.path()).unwrap();
    let table = largest_file(&keyspace(&folder, 1).join("tables"));
    let (file, length) =
        (fs::OpenOptions::new().write(true).open(&table).unwrap(), fs::metadata(&table).unwrap().len());
    // All blocks with rows, so that the next write finds one.
    std::os::unix::fs::FileExt::write_all_at(&file, &vec![0xff; length as usize / 2], 0).unwrap();
    assert!(!store.is_damaged());
    assert!(matches!(store.commit(&writes([("000001", &b"new"[..])])), Err(StoreError::Commit { .. })));
    assert!(store.is_damaged(), "the write found it");
    drop(store);
    let store = DiskStore::open(folder.path()).unwrap();
    store.load(&|_, _| true).unwrap();
    store.commit(&writes([("000001", &b"new"[..])])).unwrap();
    assert_eq!((store.is_damaged(), store.quarantined().stores), (false, 1));
}

#[test]
fn unreadable_store_is_quarantined_and_replaced() {
    let (folder, store) = empty_store();
    store.commit(&writes([("a", &b"1"[..])])).unwrap();
    let rows = store.with_db(|db| Ok(db.rows.path().to_owned())).unwrap();
    drop(store);
    for file in fs::read_dir(&rows).unwrap().map(Result::unwrap).filter(|file| file.path().is_file()) {
        fs::write(file.path(), [0xff; 8]).unwrap();
    }
    let journals = journal::list(&folder.path().join(FOLDER)).unwrap();
    journals.into_iter().for_each(|path| fs::write(path, "").unwrap());
    let store = DiskStore::open(folder.path()).unwrap();
    assert_eq!((store.last_seq(), store.quarantined().stores), (1, 1), "the lost number is not assigned again");
    store.commit(&writes([("a", &b"2"[..])])).unwrap();
    assert_eq!(beside_high_water(folder.path()).len(), 2, "only the store and the quarantined one are left");
}

/// A closed store with `count` rows in tables only, and one in the journal only.
fn in_tables(count: usize) -> tempfile::TempDir {
    let (folder, store) = empty_store();
    let rows: BTreeMap<Key, Write> = (0..count).map(|i| (key(&format!("{i:06}")), visible(vec![7; 200]))).collect();
    store.commit(&rows).unwrap();
    let is_written_out = store.with_db(|db| Ok(db.write_out(Duration::from_secs(60)).unwrap())).unwrap();
    assert!(is_written_out);
    drop(store);
    journal::replace_with_empty(&folder.path().join(FOLDER)).unwrap();
    let store = DiskStore::open(folder.path()).unwrap();
    store.commit(&writes([("in the journal", &b"row"[..])])).unwrap();
    folder
}

fn keyspace(folder: &tempfile::TempDir, id: u64) -> PathBuf {
    folder.path().join(FOLDER).join("keyspaces").join(id.to_string())
}

#[test]
fn damaged_keyspace_costs_no_rows_of_others() {
    // The log, histories, meta, quarantine, and the keyspace of fjall itself.
    for id in [3, 2, 4, 5, 0] {
        let folder = in_tables(3000);
        let part = keyspace(&folder, id);
        for file in fs::read_dir(&part).unwrap().map(Result::unwrap).filter(|file| file.path().is_file()) {
            fs::write(file.path(), "garbage").unwrap();
        }
        let store = DiskStore::open(folder.path()).unwrap();
        assert_eq!((all(&store).len(), store.last_seq(), store.quarantined().stores), (3001, 3001, 1), "keyspace {id}");
        assert_eq!(store.log(2999, 3001, 9).unwrap(), [(3000, key("002999")), (3001, key("in the journal"))]);
        let kept = beside_high_water(folder.path()).len();
        assert_eq!(kept, 2, "keyspace {id}: only the store and the quarantined one are left");
        store.commit(&writes([("new", &b"row"[..])])).unwrap();
        drop(store);
        assert_eq!(all(&DiskStore::open(folder.path()).unwrap()).len(), 3002, "keyspace {id}");
    }
}

#[test]
fn damaged_list_of_tables_costs_no_row() {
    for id in 0..=5 {
        let folder = in_tables(3000);
        fs::write(keyspace(&folder, id).join("current"), [0xff; 8]).unwrap();
        let rows = all(&DiskStore::open(folder.path()).unwrap());
        assert_eq!(rows.len(), 3001, "keyspace {id}");
    }
}

#[test]
fn rows_between_unreadable_blocks_are_kept() {
    let folder = in_tables(20_000);
    let table = largest_file(&keyspace(&folder, 1).join("tables"));
    let (file, length) =
        (fs::OpenOptions::new().write(true).open(&table).unwrap(), fs::metadata(&table).unwrap().len());
    for place in [length / 4, length / 2] {
        std::os::unix::fs::FileExt::write_all_at(&file, &[0xff; 64], place).unwrap();
    }
    let store = DiskStore::open(folder.path()).unwrap();
    let kept = all(&store).len();
    assert!((19_600..20_000).contains(&kept), "{kept} rows were kept");
}

#[test]
fn torn_journal_end_costs_no_acknowledged_row() {
    let (folder, store) = empty_store();
    store.commit(&writes([("a", &b"1"[..])])).unwrap();
    // A copy of the files is what a crash leaves.
    let crashed = tempfile::tempdir().unwrap();
    copy_folder(folder.path(), crashed.path());
    drop(store);
    let journal = largest_file(&crashed.path().join(FOLDER));
    let bytes = fs::read(&journal).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let mut file = fs::OpenOptions::new().write(true).open(&journal).unwrap();
    file.seek(SeekFrom::Start(end as u64)).unwrap();
    file.write_all(&bytes[..end / 2]).unwrap();
    drop(file);
    let store = DiskStore::open(crashed.path()).unwrap();
    assert_eq!(all(&store), [("a".into(), b"1".to_vec())]);
    assert_eq!(store.commit(&writes([("b", &b"2"[..])])).unwrap(), 2);
}

fn largest_file(folder: &Path) -> PathBuf {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    let files = entries.filter(|entry| entry.file_type().unwrap().is_file());
    files.max_by_key(|entry| entry.metadata().unwrap().len()).unwrap().path()
}

/// Copies a folder, as a crash would leave it. An open store may remove files meanwhile.
pub(crate) fn copy_folder(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            fs::create_dir_all(&target).unwrap();
            copy_folder(&entry.path(), &target);
        } else {
            match fs::copy(entry.path(), &target) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => panic!("{error}"),
                Ok(_) => {}
            }
        }
    }
}

#[test]
fn removed_row_leaves_nothing_and_its_number_is_not_assigned_again() {
    let folder = tempfile::tempdir().unwrap();
    let store = DiskStore::open(folder.path()).unwrap();
    let history = Some(History::Append { number: 0, record: b"changes".to_vec() });
    store.commit(&[(key("a"), Write { history, ..visible(b"row".to_vec()) })].into()).unwrap();
    let history = Some(History::Replace { saved: Vec::new(), records: 1 });
    store
        .commit(&[(key("a"), Write { row: Vec::new(), history, visible: false, is_local: false, place: 0 })].into())
        .unwrap();
    assert_eq!((store.usage(), store.log(0, 9, 9).unwrap()), (Usage::default(), Vec::new()));
    drop(store);
    let store = DiskStore::open(folder.path()).unwrap();
    assert_eq!((store.entries().unwrap().count(), store.last_seq()), (0, 1));
}

#[test]
fn new_store_compresses_its_tables_and_says_so_in_its_format() {
    let (folder, store) = empty_store();
    let row =
        |n: usize| format!(r#"{{"site":"aurora","kind":"pressure","unit":"kPa","quality":"good","n":{n}}}"#).repeat(4);
    store.commit(&(0..5000).map(|n| (key(&n.to_string()), visible(row(n).into_bytes()))).collect()).unwrap();
    store.compact().unwrap();
    let tables = store.footprint().tables as usize;
    assert!((1..5000 * row(0).len() / 2).contains(&tables), "{tables} bytes");
    assert!(fs::read_to_string(folder.path().join(FOLDER).join("format")).unwrap().starts_with("format 4 "));
}

#[test]
fn commits_and_compactions_do_not_look_like_damage() {
    let (_folder, store) = empty_store();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 1..=60 {
                store.commit(&(0..20).map(|i| (key(&i.to_string()), visible(vec![round; 2000]))).collect()).unwrap();
                if round % 20 == 0 {
                    store.compact().unwrap();
                }
            }
        });
        while !writer.is_finished() {
            store.scrubber.forget();
            assert!(store.verify(Extent::Everything).unwrap(), "{:?}", store.damaged_file());
        }
    });
}

#[test]
fn missing_part_costs_only_its_own_rows_and_those_are_reported() {
    for (part, left) in [("keyspaces/0", 2), ("keyspaces/1", 1), ("keyspaces/3", 2), ("keyspaces", 1), ("1.jnl", 1)] {
        let (folder, store) = empty_store();
        store.commit(&writes([("in a table", &[7; 2 << 20][..])])).unwrap();
        store.empty_journals(true).unwrap();
        commit(&store, "in the journal");
        drop(store);
        fs::rename(folder.path().join(FOLDER).join(part), folder.path().join("lost+found")).unwrap();
        let store = DiskStore::open(folder.path()).unwrap();
        assert_eq!(all(&store).len(), left, "{part}");
        assert_eq!(store.losses().is_empty(), left == 2, "{part}");
    }
}

#[test]
fn journal_without_its_acknowledged_end_is_damage_while_open_and_afterwards() {
    for length in [0, 8000] {
        let (folder, store) = empty_store();
        store.commit(&writes([("a", &[7; 16_000][..])])).unwrap();
        let journal = fs::File::options().write(true).open(folder.path().join(FOLDER).join("0.jnl")).unwrap();
        journal.set_len(length).unwrap();
        assert!(!store.verify(Extent::Everything).unwrap(), "{length}");
        drop(store);
        fs::remove_file(folder.path().join(FOLDER).join("unreadable")).unwrap();
        let store = DiskStore::open(folder.path()).unwrap();
        assert!(all(&store).is_empty() && store.losses().has_unnamed, "{length}");
    }
}

#[test]
fn large_store_with_the_options_of_an_earlier_release_is_copied_whole() {
    let data = tempfile::tempdir().unwrap();
    let store = DiskStore::open(data.path()).unwrap();
    let folder = store.folder.clone();
    drop(store);
    fs::remove_dir_all(&folder).unwrap();
    let earlier = fjall::Database::builder(&folder).open().unwrap();
    let whole_indexes = fjall::config::PartitioningPolicy::all(false);
    let options = || fjall::KeyspaceCreateOptions::default().index_block_partitioning_policy(whole_indexes);
    drop((earlier.keyspace("rows", options).unwrap(), earlier));

    let store = DiskStore::open(data.path()).unwrap();
    let row: Vec<u8> =
        (0..1_u32 << 17).flat_map(|n| xxhash_rust::xxh3::xxh3_64(&n.to_be_bytes()).to_be_bytes()).collect();
    for id in 0..34_u8 {
        put(&store, &id.to_string(), &row, History::Append { number: 0, record: vec![id] });
    }
    let contents = |store: &DiskStore| {
        (store.id().unwrap(), store.last_seq(), store.log(0, 99, 99).unwrap(), store.history(&key("7"), 1).unwrap())
    };
    let is_outgrown = |store: &DiskStore| store.with_db(|db| Ok(db.has_outgrown_its_options())).unwrap();
    let before = contents(&store);
    store.close();
    drop(store);

    let mut store = DiskStore::open(data.path()).unwrap();
    store.set_limit(Some(64 << 20));
    assert!(all(&store).len() == 34 && is_outgrown(&store), "a copy would exceed the limit");
    drop(store);

    let store = DiskStore::open(data.path()).unwrap();
    let rows = all(&store);
    assert!(rows.len() == 34 && rows.iter().all(|(_, found)| *found == row));
    assert!(!is_outgrown(&store));
    assert_eq!(contents(&store), before);
}

/// The names in a data directory, apart from the file that each commit writes there.
pub(crate) fn beside_high_water(data_dir: &Path) -> Vec<std::ffi::OsString> {
    let names = fs::read_dir(data_dir).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name != high_water::FILE).collect()
}

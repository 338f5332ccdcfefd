//! Salvage from stores on a real disk.

use super::*;
use crate::db::FjallStore;
use crate::disk::tests::{commit, empty_store, key};
use crate::fjall_files::journal;
use crate::{DiskStore, Store as _};
use peat_node_core::docs::row::{HistoryLayout, Revision, encode};
use peat_node_core::event::{History, Write};
use peat_node_core::ids::PeerId;
use peat_node_core::timestamp::Timestamp;
use std::collections::BTreeMap;

fn row(text: Option<&str>) -> Write {
    let have = Revision::Latest { timestamp: Timestamp(7), writer: PeerId([3; 32]), ttl: None };
    let history = Some(History::Append { number: 0, record: b"change".to_vec() });
    Write { row: encode(&have, HistoryLayout::default(), text), history, visible: true, is_local: false, place: 0 }
}

fn options(with_damaged: bool) -> SalvageOptions {
    SalvageOptions {
        keys: StoreKeys::default(),
        document_cipher: DocumentCipher::default(),
        include_damaged: with_damaged,
    }
}

fn found(place: &Path, with_damaged: bool) -> (Vec<String>, SalvageReport) {
    let mut lines = Vec::new();
    let mut take = |key: &Key, json: &str| {
        lines.push(format!("{} {json}", key.doc_id()));
        Ok(())
    };
    let report = read(place, &options(with_damaged), &mut take).unwrap();
    (lines, report)
}

#[test]
fn quarantined_documents_are_found_and_damage_is_counted() {
    let (data, store) = empty_store();
    let documents = [("a", Some("{\"n\":1}")), ("b", Some("{}")), ("c", None), ("d", Some("{\"n\":4}"))];
    store.commit(&documents.map(|(id, text)| (key(id), row(text))).into()).unwrap();
    store.quarantine_history(&key("a"));
    let history = Some(History::Replace { saved: b"new".to_vec(), records: 1 });
    store.commit(&BTreeMap::from([(key("a"), Write { history, ..row(Some("{\"n\":1}")) })])).unwrap();
    // The core may reject a row whose checksum is right, after damage in memory.
    store.load(&|key, _| key.doc_id() != "d").unwrap();
    let in_use = data.path().join(FOLDER);
    assert!(matches!(read(&in_use, &options(false), &mut |_, _| Ok(())), Err(SalvageError::InUse { .. })));
    drop(store);
    assert_eq!(salvageable_stores(data.path()).unwrap(), std::slice::from_ref(&in_use));
    let report = SalvageReport { documents: 1, histories: 2, ..SalvageReport::default() };
    assert_eq!(found(&in_use, false), (vec!["d {\"n\":4}".to_owned()], report));

    let quarantined = data.path().join(format!("{FOLDER}.{QUARANTINED}1791111111111"));
    fs::rename(&in_use, &quarantined).unwrap();
    assert_eq!(salvageable_stores(data.path()).unwrap(), std::slice::from_ref(&quarantined));
    let (lines, report) = found(&quarantined, false);
    assert_eq!(lines, ["a {\"n\":1}", "b {}", "d {\"n\":4}"]);
    assert_eq!(report, SalvageReport { documents: 3, deleted: 1, damaged: 0, histories: 2, missing_parts: Vec::new() });
    assert_eq!(crate::disk::tests::beside_high_water(data.path()).len(), 1, "nothing is left beside it");
}

#[test]
fn unreadable_block_is_reported() {
    let (data, store) = empty_store();
    let text = format!("{{\"wide\":\"{}\"}}", "x".repeat(500));
    store.commit(&(0..500).map(|n| (key(&format!("{n:03}")), row(Some(&text)))).collect()).unwrap();
    drop(store);
    let folder = data.path().join(FOLDER);
    let db = FjallStore::open(&folder, &StoreKeys::default()).ok().unwrap();
    db.rows.rotate_memtable_and_wait().unwrap();
    let tables = db.rows.path().join("tables");
    drop(db);
    // Otherwise the journal still has the rows of the block.
    journal::replace_with_empty(&folder).unwrap();
    let table = fs::read_dir(tables).unwrap().map(|entry| entry.unwrap().path()).next().unwrap();
    let mut bytes = fs::read(&table).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle..middle + 64].fill(0xff);
    fs::write(&table, bytes).unwrap();
    // The copy of a node that is rebuilding the same store.
    let node = folder.with_extension("replica");
    fs::create_dir(&node).unwrap();
    let quarantined = data.path().join(format!("{FOLDER}.{QUARANTINED}1"));
    fs::rename(&folder, &quarantined).unwrap();
    let (lines, report) = found(&quarantined, false);
    assert!((400..500).contains(&lines.len()) && !report.has_all_rows(), "{} lines, {report:?}", lines.len());
    assert!(node.exists());
}

#[test]
fn document_with_wrong_checksum_is_returned_only_on_request() {
    let (data, store) = empty_store();
    store.commit(&BTreeMap::from([(key("a"), row(Some("{\"n\":1}"))), (key("b"), row(Some("{}")))])).unwrap();
    drop(store);
    let folder = data.path().join(FOLDER);
    let db = FjallStore::open(&folder, &StoreKeys::default()).ok().unwrap();
    let mut value = db.rows.get(key("a").as_bytes()).unwrap().unwrap().to_vec();
    let last = value.len() - 2;
    value[last] = b'2';
    db.rows.insert(key("a").as_bytes(), &value).unwrap();
    db.rows.insert(key("b").as_bytes(), "no row").unwrap();
    drop(db);
    let quarantined = data.path().join("store.set-aside-1");
    fs::rename(&folder, &quarantined).unwrap();
    let report = SalvageReport { damaged: 2, ..SalvageReport::default() };
    assert_eq!(found(&quarantined, false), (Vec::new(), report.clone()));
    assert_eq!(found(&quarantined, true), (vec!["a {\"n\":2}".to_owned()], report));
}

#[test]
fn damaged_journal_batch_costs_only_its_document() {
    let (data, store) = empty_store();
    for (id, text) in [("a", "{\"n\":1}"), ("b", "{\"n\":2}"), ("c", "{\"n\":3}")] {
        store.commit(&BTreeMap::from([(key(id), row(Some(text)))])).unwrap();
    }
    drop(store);
    let quarantined = data.path().join("store.set-aside-1");
    fs::rename(data.path().join(FOLDER), &quarantined).unwrap();
    let journal = journal::list(&quarantined).unwrap().pop().unwrap();
    let mut bytes = fs::read(&journal).unwrap();
    let place = bytes.windows(7).position(|window| window == b"{\"n\":2}").unwrap();
    bytes[place] ^= 1;
    fs::write(&journal, &bytes).unwrap();
    let (lines, report) = found(&quarantined, false);
    assert_eq!(lines, ["a {\"n\":1}", "c {\"n\":3}"]);
    assert_eq!(report, SalvageReport { documents: 2, missing_parts: vec![JOURNALS], ..SalvageReport::default() });
    assert!(!report.has_all_rows() && fs::read(&journal).unwrap() == bytes, "the place is unchanged");
}

#[test]
fn record_of_a_loss_keeps_a_copy_that_lacks_only_its_name() {
    let (data, store) = empty_store();
    commit(&store, "a");
    drop(store);
    let folder = data.path().join(FOLDER);
    fs::rename(&folder, folder.with_extension("ready")).unwrap();
    fs::write(data.path().join(crate::UNNAMED_LOSS_FILE), "").unwrap();
    let store = DiskStore::open(data.path()).unwrap();
    store.load(&|_, _| true).unwrap();
    assert_eq!((store.last_seq(), store.losses().has_unnamed), (1, true));
}

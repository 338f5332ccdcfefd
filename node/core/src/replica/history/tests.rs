//! Stored histories: the cost of edits, and repair after damage.

use super::*;
use crate::base::ids::{Collection, PeerId};
use crate::docs::compaction::CompactionLimits;
use crate::docs::{Document, Kinds};
use crate::event::{Condition, Edit, Outputs};
use crate::replica::Settings;
use crate::storage::rows::{MemoryRows, Unreadable};
use crate::sync::send_queue::Since;
use std::time::Duration;

/// A replica without room for loaded documents: every edit reads what earlier ones have stored.
fn replica(number: u8) -> Replica {
    Replica::new(
        Settings {
            me: PeerId([number; 32]),
            actor: [number; 16],
            memory: crate::base::memory::MemoryBudget::UNLIMITED,
            cache_bytes: 0,
            tombstone_ttl: Duration::from_secs(3600),
            clock: crate::base::wall_clock::WallClock::new(None, None),
            compaction: CompactionLimits::default(),
            kinds: Kinds::default(),
            format: crate::docs::format::FormatChoice::Off,
        },
        crate::storage::ledger::Ledger::in_memory(),
    )
}

fn ship() -> Key {
    Key::new(&Collection::parse("ships").unwrap(), "one").unwrap()
}

fn edit(replica: &mut Replica, store: &mut MemoryRows, text: &str) -> usize {
    let mut outputs = Outputs::default();
    let edit = Edit::Put(Document::parse(text).unwrap());
    replica
        .write(&ship(), &edit, Condition::Always.into(), &mut PendingRows { rows: store, outputs: &mut outputs })
        .unwrap();
    store.commit(outputs.writes)
}

fn text(store: &MemoryRows) -> String {
    RowView::parse(&store.rows[&ship()]).unwrap().text().unwrap().to_owned()
}

fn stored_history(store: &MemoryRows) -> FullDoc {
    let records = RowView::parse(&store.rows[&ship()]).unwrap().layout.records;
    FullDoc::load(&crate::storage::rows::Rows::history(store, &ship(), records).unwrap().unwrap(), [9; 16]).unwrap()
}

#[test]
fn edit_writes_only_its_own_change() {
    let (mut replica, mut store) = (replica(1), MemoryRows::default());
    let mut cost = |edits: std::ops::Range<u32>| -> usize {
        edits.map(|n| edit(&mut replica, &mut store, &format!(r#"{{"n":{n},"name":"Ada"}}"#))).sum()
    };
    cost(0..100);
    let (early, late) = (cost(100..300), cost(1800..2000));
    assert!(late * 2 <= early * 3, "200 edits wrote {early} bytes at first and {late} later");
    assert!(store.history.len() <= usize::from(MAX_RECORDS));
    assert_eq!(text(&store), r#"{"n":1999,"name":"Ada"}"#);
}

/// A history has long values from 256 KiB on, with 512 bytes for each operation.
#[test]
fn long_values_are_stored_as_deflated_changes() {
    for (fields, bytes, are_long) in [(1, 30 << 10, false), (1, 260 << 10, true), (600, 490, false), (600, 520, true)] {
        let (mut replica, mut store) = (replica(1), MemoryRows::default());
        let document = |edition: u32| {
            let field = |number| (format!("{number:03}"), edition.to_string().repeat(bytes).into());
            Document::from_map((0..fields).map(field).collect()).to_json()
        };
        for edition in 1..=8 {
            edit(&mut replica, &mut store, &document(edition));
            assert!(text(&store) == document(edition));
        }
        let layout = RowView::parse(&store.rows[&ship()]).unwrap().layout;
        assert!(layout.saved + layout.appended < 64 << 10, "{fields} × {bytes}: {layout:?}");
        assert_eq!(replica.keeps_changes(&stored_history(&store)), are_long, "{fields} × {bytes}");
        assert!(!are_long || layout.saved == 0, "{fields} × {bytes}: {layout:?}");
    }
}

#[test]
fn many_edits_of_long_values_share_a_record() {
    let (mut replica, mut store) = (replica(1), MemoryRows::default());
    let long = "a".repeat(300 << 10);
    for n in 0..MAX_RECORDS + 2 {
        edit(&mut replica, &mut store, &format!(r#"{{"long":"{long}","n":{n}}}"#));
    }
    assert_eq!((store.history.len(), replica.repairs()), (2, 0));
    assert!(text(&store).ends_with(&format!(r#""n":{}}}"#, MAX_RECORDS + 1)));
}

#[test]
fn edits_in_one_batch_share_a_record() {
    let (mut replica, mut store) = (replica(1), MemoryRows::default());
    let mut outputs = Outputs::default();
    for n in 0..5 {
        let edit = Edit::Put(Document::parse(&format!(r#"{{"n":{n}}}"#)).unwrap());
        replica
            .write(&ship(), &edit, Condition::Always.into(), &mut PendingRows { rows: &store, outputs: &mut outputs })
            .unwrap();
    }
    store.commit(std::mem::take(&mut outputs.writes));
    assert_eq!(store.history.len(), 1);
    edit(&mut replica, &mut store, r#"{"n":9}"#);
    assert_eq!((store.history.len(), text(&store)), (2, r#"{"n":9}"#.to_owned()));
}

#[test]
fn damaged_history_is_replaced_by_the_text() {
    let (mut replica, mut store) = (replica(1), MemoryRows::default());
    edit(&mut replica, &mut store, r#"{"a":1}"#);
    edit(&mut replica, &mut store, r#"{"a":1,"b":2}"#);
    store.history.remove(&(ship(), 0));
    let mut outputs = Outputs::default();
    assert!(matches!(
        replica.payload(&ship(), &Since::Start, 1, &PendingRows { rows: &store, outputs: &mut outputs }),
        Err(ReplicaError::History)
    ));
    assert_eq!(
        replica.repair_damaged(&mut PendingRows { rows: &store, outputs: &mut outputs }),
        BTreeSet::from([ship()])
    );
    store.commit(std::mem::take(&mut outputs.writes));
    assert_eq!(text(&store), r#"{"a":1,"b":2}"#);
    assert!(
        replica
            .payload(&ship(), &Since::Start, 1, &PendingRows { rows: &store, outputs: &mut outputs })
            .unwrap()
            .is_some()
    );
    // A put repairs damage that it finds.
    store.history.clear();
    edit(&mut replica, &mut store, r#"{"a":3,"b":2}"#);
    assert_eq!((text(&store), replica.repairs()), (r#"{"a":3,"b":2}"#.to_owned(), 2));
}

#[test]
fn repaired_document_merges_with_those_of_neighbours() {
    let (mut here, mut store) = (replica(1), MemoryRows::default());
    let (mut there, mut other) = (replica(2), MemoryRows::default());
    let mut send = |from: &mut Replica, store: &MemoryRows| {
        let mut outputs = Outputs::default();
        let (payload, _) = from
            .payload(&ship(), &Since::Start, usize::MAX, &PendingRows { rows: store, outputs: &mut outputs })
            .unwrap()
            .unwrap();
        let merged = there.merge(&ship(), payload, &mut PendingRows { rows: &other, outputs: &mut outputs }).unwrap();
        other.commit(outputs.writes);
        assert!(!merged.gaps);
        text(&other)
    };
    edit(&mut here, &mut store, r#"{"a":1}"#);
    assert_eq!(send(&mut here, &store), r#"{"a":1}"#);
    store.history.clear();
    edit(&mut here, &mut store, r#"{"a":1,"b":2}"#);
    assert_eq!(send(&mut here, &store), r#"{"a":1,"b":2}"#);
}

#[test]
fn unreadable_document_is_not_created_anew() {
    let (mut replica, mut store) = (replica(1), MemoryRows::default());
    edit(&mut replica, &mut store, r#"{"a":1,"b":2}"#);
    replica.revert(&ship(), &Unreadable);
    let patch = Edit::Merge { patch: Document::parse(r#"{"a":3}"#).unwrap(), limit: 100 };
    let mut outputs = Outputs::default();
    let refused = replica.write(
        &ship(),
        &patch,
        Condition::Always.into(),
        &mut PendingRows { rows: &Unreadable, outputs: &mut outputs },
    );
    assert!(matches!(refused, Err(ReplicaError::Read(_))) && outputs.writes.is_empty());
    replica
        .write(&ship(), &patch, Condition::Always.into(), &mut PendingRows { rows: &store, outputs: &mut outputs })
        .unwrap();
    store.commit(outputs.writes);
    assert_eq!(text(&store), r#"{"a":3,"b":2}"#);
}

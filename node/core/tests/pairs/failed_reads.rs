//! One read of the ledger fails. Each test repeats its steps, once for every read that they make.

use crate::node::{TestNode, key, part, sync_once};
use peat_node_core::docs::Document;
use peat_node_core::event::{Condition, Edit, Reply, RequestError, UnsentKind, UnsentQuery, WriteConcern};
use peat_node_core::ids::RequestId;
use peat_node_core::{DrainFor, Input, Replication, Verdict};
use std::time::Duration;

const OLD: &str = r#"{"old":1}"#;
const NEW: &str = r#"{"new":1}"#;
const MERGED: &str = r#"{"new":1,"old":1}"#;

/// The ship's writes that the hub lacks when they meet, and what readers then see.
const UNSENT: [(&str, Option<&str>); 7] = [
    ("ships/created", Some(NEW)),
    ("ships/deleted", None),
    ("ships/edited", Some(MERGED)),
    ("ships/late", Some(MERGED)),
    ("ships/removed", None),
    ("tracks/created", Some(NEW)),
    ("tracks/deleted", None),
];

/// The documents that the ship does not change.
const OTHERS: [(&str, Option<&str>); 3] = [("ships/kept", Some(OLD)), ("ships/theirs", Some(MERGED)), ("gone", None)];

#[derive(Debug, Clone, Copy)]
enum Failing {
    Ship,
    Hub,
}

#[test]
fn no_failed_read_of_a_sender_looks_like_an_absent_record() {
    fail_each_read(Failing::Ship);
}

#[test]
fn no_failed_read_of_a_receiver_looks_like_an_absent_record() {
    fail_each_read(Failing::Hub);
}

fn fail_each_read(failing: Failing) {
    for acts_as_large_store in [false, true] {
        // The driver loads the ledger again at once, but only every ten seconds.
        for batches_before_reload in [0, 3] {
            let mut reads = 0;
            loop {
                println!("read {reads} fails; large: {acts_as_large_store}, reload after {batches_before_reload}");
                let (mut ship, mut hub) = parted_nodes(acts_as_large_store);
                let node = match failing {
                    Failing::Ship => &mut ship,
                    Failing::Hub => &mut hub,
                };
                node.batches_before_reload = batches_before_reload;
                node.fail_ledger_read_after(reads);
                call(&mut ship);
                drain(&mut ship, &mut hub);
                if ship.dropped_batches + hub.dropped_batches == 0 {
                    break;
                }
                reads += 1;
            }
            assert!(reads >= 10, "only {reads} reads have failed");
        }
    }
}

/// Both have written since they parted. They have restarted, so that they remember no record.
fn parted_nodes(acts_as_large_store: bool) -> (TestNode, TestNode) {
    let [mut ship, mut hub] = [1, 2].map(TestNode::new);
    for id in ["kept", "theirs", "edited", "late", "deleted", "removed", "tracks/deleted", "gone"] {
        ship.put(id, OLD);
    }
    ship.write("gone", Edit::Delete, Condition::Always).unwrap();
    sync_once(&mut ship, &mut hub);
    ship.put("created", NEW);
    ship.put("tracks/created", NEW);
    ship.merge("edited", NEW);
    ship.write("deleted", Edit::Delete, Condition::Always).unwrap();
    ship.write("tracks/deleted", Edit::Delete, Condition::Always).unwrap();
    hub.merge("theirs", NEW);
    for node in [&mut ship, &mut hub] {
        node.acts_as_large_store = acts_as_large_store;
        node.restart();
    }
    (ship, hub)
}

/// Makes the calls whose answers depend on whether a record exists.
fn call(ship: &mut TestNode) {
    let put = || Edit::Put(Document::parse(NEW).unwrap());
    let merge = || Edit::Merge { patch: Document::parse(NEW).unwrap(), limit: usize::MAX };
    let created = until_read(|| ship.write("kept", put(), Condition::Absent));
    assert!(matches!(created, Err(RequestError::Conflict { version: Some(_) })), "{created:?}");
    assert_eq!(until_read(|| ship.write("gone", put(), Condition::AsDefault)), Err(RequestError::Deleted));
    until_read(|| ship.write("late", merge(), Condition::Exists)).unwrap();
    until_read(|| ship.write("removed", Edit::Delete, Condition::Always)).unwrap();

    let query = UnsentQuery { which: UnsentKind::Unconfirmed, collection: None, after: None, most: 100 };
    let list = || {
        let input = Input::ListUnsent { request: RequestId(0), query: query.clone() };
        ship.handle_batch(vec![input]).remove(0).1
    };
    let Ok(Reply::Unsent(page)) = until_read(list) else { panic!("no page") };
    let has_all = UNSENT.iter().all(|(id, _)| page.keys.contains(&key(id)));
    assert!(has_all || page.is_incomplete, "{page:?}");
}

/// Repeats a call while the store fails, as an application would.
fn until_read<T>(mut call: impl FnMut() -> Result<T, RequestError>) -> Result<T, RequestError> {
    let mut answers = (0..10).map(|_| call());
    answers.find(|answer| !matches!(answer, Err(RequestError::Storage { .. }))).unwrap()
}

/// Passes one frame at a time, until the ship may go and both have all documents.
fn drain(ship: &mut TestNode, hub: &mut TestNode) {
    ship.await_peers(true);
    ship.wait_for("edited", WriteConcern { peers: 1, ..WriteConcern::default() }, Duration::from_secs(3600));
    for _ in 0..200 {
        if !ship.is_connected() || !hub.is_connected() {
            part(ship, hub);
            ship.connect(hub);
            hub.connect(ship);
        }
        for frame in ship.flight() {
            hub.receive(ship, frame);
        }
        for frame in hub.flight() {
            ship.receive(hub, frame);
            assert_no_early_promise(ship, hub);
        }
        if is_safe(ship) && !ship.replies.is_empty() && ship.digest() == hub.digest() {
            for (id, expected) in UNSENT.into_iter().chain(OTHERS) {
                assert_eq!([ship.read(id).as_deref(), hub.read(id).as_deref()], [expected; 2], "{id}");
            }
            return;
        }
        ship.advance(Duration::from_secs(3));
        hub.advance(Duration::from_secs(3));
        assert_no_early_promise(ship, hub);
    }
    panic!("{:?}\n{:?}", ship.stats(), hub.stats());
}

fn is_safe(ship: &mut TestNode) -> bool {
    ship.engine().copies().is_some_and(|copies| copies.verdict(DrainFor::Client, true) == Verdict::Safe)
}

/// The ship must not report a copy that the hub lacks.
fn assert_no_early_promise(ship: &mut TestNode, hub: &TestNode) {
    let lacked = UNSENT.iter().filter(|(id, expected)| hub.read(id).as_deref() != *expected).count();
    let stats = ship.stats();
    assert!(stats.unsent.documents >= lacked, "{lacked}: {stats:?}");
    if lacked > 0 {
        assert_eq!(stats.replication, Replication::Unreplicated);
        assert!(!is_safe(ship));
    }
    if !ship.replies.is_empty() {
        assert_eq!(hub.read("edited").as_deref(), Some(MERGED));
    }
}

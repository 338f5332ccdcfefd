//! Documents expire on every node by its own clock, to the same row.

use super::*;
use crate::base::ids::PeerId;
use crate::base::timestamp::Now;
use crate::docs::compaction::CompactionLimits;
use crate::docs::{Document, Kind, Kinds};
use crate::event::{Condition, Edit, Outputs, WriteOptions};
use crate::policies::collection::Deletion;
use crate::replica::{Replica, Settings};
use crate::storage::rows::MemoryRows;
use crate::sync::send_queue::Since;

const NOON: Duration = Duration::from_secs(1_800_000_000);
const LIFETIME: Duration = Duration::from_secs(3600);
const TOMBSTONE_TTL: Duration = Duration::from_secs(7 * 86_400);

/// A node with an in-memory store.
struct TestNode {
    replica: Replica,
    store: MemoryRows,
}

fn key(collection: &str) -> Key {
    Key::new(&Collection::parse(collection).unwrap(), "one").unwrap()
}

impl TestNode {
    /// A node at noon.
    fn new(number: u8) -> Self {
        let settings = Settings {
            me: PeerId([number; 32]),
            actor: [number; 16],
            memory: crate::base::memory::MemoryBudget::UNLIMITED,
            cache_bytes: 0,
            tombstone_ttl: TOMBSTONE_TTL,
            clock: WallClock::new(None, None),
            compaction: CompactionLimits::default(),
            kinds: Kinds::default(),
            format: crate::docs::format::FormatChoice::Off,
        };
        let mut node = Self {
            replica: Replica::new(settings, crate::storage::ledger::Ledger::in_memory()),
            store: MemoryRows::default(),
        };
        node.set_time(Duration::ZERO, Duration::ZERO);
        node
    }

    /// `passed` after noon; its clock is `ahead`.
    fn set_time(&mut self, passed: Duration, ahead: Duration) {
        self.replica.set_time(Now { wall: NOON + passed + ahead, uptime: passed, is_synchronised: false });
    }

    fn write(&mut self, key: &Key, edit: &Edit) -> Result<bool, ReplicaError> {
        let mut outputs = Outputs::default();
        let changed = self.replica.write(
            key,
            edit,
            Condition::Always.into(),
            &mut PendingRows { rows: &self.store, outputs: &mut outputs },
        )?;
        let visible = outputs.writes.values().any(|write| write.visible);
        self.store.commit(outputs.writes);
        Ok(changed.is_some() && visible)
    }

    fn put(&mut self, key: &Key, json: &str) -> bool {
        self.write(key, &Edit::Put(Document::parse(json).unwrap())).unwrap()
    }

    /// Sets a policy by which documents of `collection` expire after an hour.
    fn with_expiry(mut self, collection: &str) -> Self {
        let policy = Policy { deletion: Deletion::ImplicitTtl, soft_delete_ttl: None, ..Policy::default() };
        let row = Key::new(&Collection::parse(POLICY_COLLECTION).unwrap(), collection).unwrap();
        self.write(&row, &Edit::Put(policy.to_document())).unwrap();
        self
    }

    /// Expires `key` if it is due. Returns whether anything changed.
    fn expire(&mut self, key: &Key) -> bool {
        let mut outputs = Outputs::default();
        self.replica.expire(key, &mut PendingRows { rows: &self.store, outputs: &mut outputs }).unwrap();
        let changed = !outputs.writes.is_empty();
        self.store.commit(outputs.writes);
        changed
    }

    fn send(&mut self, key: &Key, other: &mut Self) {
        let payload = self
            .replica
            .payload(
                key,
                &Since::Start,
                usize::MAX,
                &PendingRows { rows: &self.store, outputs: &mut Outputs::default() },
            )
            .unwrap();
        let mut outputs = Outputs::default();
        other
            .replica
            .merge(key, payload.unwrap().0, &mut PendingRows { rows: &other.store, outputs: &mut outputs })
            .unwrap();
        other.store.commit(outputs.writes);
    }

    fn read(&self, key: &Key) -> Option<String> {
        let row = self.store.rows.get(key)?;
        RowView::parse(row).unwrap().text().map(str::to_owned)
    }
}

#[test]
fn document_expires_everywhere_to_the_same_row() {
    for collection in ["beacons", "ships"] {
        let (mut a, mut b) = (TestNode::new(1).with_expiry(collection), TestNode::new(2).with_expiry(collection));
        let key = key(collection);
        assert_eq!(Kinds::default().of(collection) == Kind::Latest, collection == "beacons");
        a.put(&key, r#"{"x":1}"#);
        a.send(&key, &mut b);
        for node in [&mut a, &mut b] {
            node.set_time(LIFETIME - Duration::from_secs(1), Duration::ZERO);
            assert!(!node.expire(&key) && node.read(&key).is_some());
            node.set_time(LIFETIME + Duration::from_secs(1), Duration::ZERO);
            assert!(node.expire(&key) && node.read(&key).is_none());
            assert!(!node.expire(&key), "once");
        }
        assert_eq!(a.replica.index.version(&key), b.replica.index.version(&key));
        assert!(a.put(&key, r#"{"x":2}"#) && a.read(&key).is_some(), "an expired document can be written again");
        a.send(&key, &mut b);
        assert_eq!(b.read(&key), a.read(&key));
    }
}

#[test]
fn unchanged_put_that_asserts_is_written_only_where_the_last_write_wins() {
    for (collection, asserts, is_written) in
        [("peat.files", true, true), ("peat.files", false, false), ("ships", true, false)]
    {
        let mut a = TestNode::new(1);
        let key = key(collection);
        a.put(&key, r#"{"x":1}"#);
        let edit = Edit::Put(Document::parse(r#"{"x":1}"#).unwrap());
        let options = WriteOptions { asserts, ..WriteOptions::default() };
        let mut batch = PendingRows { rows: &a.store, outputs: &mut Outputs::default() };
        let changed = a.replica.write(&key, &edit, options, &mut batch).unwrap();
        assert_eq!(changed.is_some(), is_written, "{collection} {asserts}");
    }
}

#[test]
fn unchanged_put_renews_a_document_invisibly() {
    for collection in ["beacons", "ships"] {
        let mut a = TestNode::new(1).with_expiry(collection);
        let key = key(collection);
        a.put(&key, r#"{"x":1}"#);
        let before = a.replica.index.version(&key);
        a.set_time(LIFETIME / 20, Duration::ZERO);
        assert!(!a.put(&key, r#"{"x":1}"#) && a.replica.index.version(&key) == before, "too early to renew");
        a.set_time(LIFETIME / 2, Duration::ZERO);
        assert!(
            !a.put(&key, r#"{"x":1}"#) && a.replica.index.version(&key) != before,
            "renewed, but unchanged for readers"
        );
        a.set_time(LIFETIME + Duration::from_secs(1), Duration::ZERO);
        assert!(!a.expire(&key) && a.read(&key).is_some());
    }
}

#[test]
fn document_that_arrives_late_expires_on_arrival() {
    for collection in ["beacons", "ships"] {
        let (mut away, mut here) = (TestNode::new(1).with_expiry(collection), TestNode::new(2).with_expiry(collection));
        let key = key(collection);
        away.put(&key, r#"{"x":1}"#);
        here.set_time(LIFETIME + Duration::from_secs(1), Duration::ZERO);
        away.send(&key, &mut here);
        assert_eq!(here.read(&key), None);
        away.set_time(LIFETIME + Duration::from_secs(1), Duration::ZERO);
        away.expire(&key);
        assert_eq!(away.replica.index.version(&key), here.replica.index.version(&key));
    }
}

#[test]
fn clock_a_year_ahead_expires_nothing_at_once_or_elsewhere() {
    for collection in ["beacons", "ships"] {
        let (mut wrong, mut right) =
            (TestNode::new(1).with_expiry(collection), TestNode::new(2).with_expiry(collection));
        let key = key(collection);
        right.put(&key, r#"{"x":1}"#);
        right.send(&key, &mut wrong);
        wrong.set_time(Duration::from_secs(60), Duration::from_secs(365 * 86_400));
        assert!(!wrong.expire(&key) && wrong.read(&key).is_some(), "a jump of the clock must not expire it");
        // A process that starts with the wrong clock expires the document, but only for itself.
        wrong.replica.clock = WallClock::new(None, None);
        wrong.set_time(Duration::from_secs(61), Duration::from_secs(365 * 86_400));
        assert!(wrong.expire(&key));
        wrong.send(&key, &mut right);
        assert_eq!(right.read(&key).unwrap(), r#"{"x":1}"#);
    }
}

#[test]
fn immutable_collection_rejects_deletes_and_accepts_edits() {
    let mut a = TestNode::new(1);
    let key = key("ships");
    a.put(&key, r#"{"x":1}"#);
    let row = Key::new(&Collection::parse(POLICY_COLLECTION).unwrap(), "ships").unwrap();
    let policy = |deletion| Policy { deletion, ..Policy::default() }.to_document();
    a.write(&row, &Edit::Put(policy(Deletion::Immutable))).unwrap();
    assert!(matches!(a.write(&key, &Edit::Delete), Err(ReplicaError::Immutable(_))));
    assert!(a.put(&key, r#"{"x":2}"#));
    a.write(&row, &Edit::Put(policy(Deletion::Soft))).unwrap();
    assert!(a.write(&key, &Edit::Delete).unwrap() && a.read(&key).is_none());
}

#[test]
fn only_policies_set_by_a_document_are_cached() {
    let (mut a, mut b) = (TestNode::new(1).with_expiry("ships"), TestNode::new(2));
    for n in 0..1000 {
        let key = key(&format!("c{n}"));
        a.replica
            .collect_with_peer(
                &key,
                [0; 16],
                false,
                &mut PendingRows { rows: &a.store, outputs: &mut Outputs::default() },
            )
            .unwrap();
        b.put(&key, r#"{"x":1}"#);
        b.send(&key, &mut a);
    }
    assert_eq!(a.replica.expiry.policies.len(), 0);
    a.put(&key("ships"), r#"{"x":1}"#);
    a.expire(&key("ships"));
    assert_eq!(a.replica.expiry.policies.len(), 1, "a policy document is cached");
}

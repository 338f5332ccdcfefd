//! A peer returns with an older store, as after a restore from a backup or a snapshot.

use crate::node::{TOMBSTONE_TTL, TestNode, exchange, part, sync};
use peat_node_core::access::{AccessPolicy, Border, Origin, Place, Rights};
use peat_node_core::event::{Condition, Edit};
use peat_node_core::link::Link;
use peat_node_core::sync::frame::Frame;
use peat_node_core::{Input, Replication};
use std::ops::Range;
use std::time::Duration;

const SATELLITE: Link = Link { round_trip: Duration::from_millis(600), rate: 100_000, ..Link::FAST };

fn write(node: &mut TestNode, ids: Range<usize>, value: usize) {
    ids.for_each(|id| node.put(&id.to_string(), &format!(r#"{{"value":{value}}}"#)));
}

/// Connects two nodes until `a` has all receipts, and then disconnects them.
fn confirm(a: &mut TestNode, b: &mut TestNode) {
    for _ in 0..4 {
        sync(a, b);
        [&mut *a, &mut *b].into_iter().for_each(|node| node.advance(Duration::from_secs(75)));
    }
    sync(a, b);
    assert_eq!((a.stats().unsent.documents, a.replication()), (0, Replication::Replicated));
    part(a, b);
}

fn pair(link: Link, documents: usize) -> (TestNode, TestNode) {
    let [mut a, mut b] = [1, 2].map(TestNode::new);
    (a.link, b.link) = (link, link);
    write(&mut a, 0..documents, 0);
    confirm(&mut a, &mut b);
    (a, b)
}

/// Gives `b` the changes of `change`, and returns the node that `b` was before.
fn restored_before(a: &mut TestNode, b: &mut TestNode, change: impl FnOnce(&mut TestNode)) -> TestNode {
    let mut restored = b.backup(9);
    (restored.link, restored.origin) = (b.link, b.origin.clone());
    change(a);
    confirm(a, b);
    restored
}

/// Two nodes compare their rows, and no content has reached `b` yet.
fn meet_briefly(a: &mut TestNode, b: &mut TestNode) {
    a.connect(b);
    b.connect(a);
    for _ in 0..12 {
        let frames = a.flight().into_iter().filter(|frame| !matches!(frame, Frame::Docs(_) | Frame::Deletes { .. }));
        frames.for_each(|frame| b.receive(a, frame));
        b.flight().into_iter().for_each(|frame| a.receive(b, frame));
    }
}

fn unsent(node: &TestNode) -> usize {
    node.stats().unsent.documents
}

#[test]
fn what_a_restored_peer_lacks_is_unsent_again() {
    for (link, ids, restarts) in [
        (Link::FAST, 300..700, false),
        (Link::FAST, 100..500, true),
        (SATELLITE, 300..700, true),
        (SATELLITE, 100..500, false),
    ] {
        let (mut a, mut b) = pair(link, 300);
        let mut restored = restored_before(&mut a, &mut b, |a| write(a, ids.clone(), 1));
        if restarts {
            a.restart();
        }
        meet_briefly(&mut a, &mut restored);
        // The estimate of a costly link leaves out an eighth.
        let least = if link == SATELLITE { 350 } else { 400 };
        assert!((least..=400).contains(&unsent(&a)), "{} of {ids:?} on {link:?}", unsent(&a));
        part(&mut a, &mut restored);
        assert_eq!((unsent(&a), a.replication()), (ids.end, Replication::Unreplicated), "it may lack any row");
        a.restart();
        assert_eq!(unsent(&a), ids.end);
        confirm(&mut a, &mut restored);
    }
}

#[test]
fn peer_is_known_to_have_a_store_from_its_first_connection_on() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::empty(2));
    write(&mut a, 0..10, 0);
    let mut restored = b.backup(9);
    restored.put("own", "{}");
    restored.restart();
    confirm(&mut a, &mut b);
    meet_briefly(&mut a, &mut restored);
    assert_eq!(unsent(&a), 10);
}

#[test]
fn collected_delete_that_a_restored_peer_lacks_is_unsent_again() {
    let (mut a, mut b) = pair(Link::FAST, 10);
    let mut restored = restored_before(&mut a, &mut b, |a| drop(a.write("3", Edit::Delete, Condition::Always)));
    a.collect_after(TOMBSTONE_TTL * 2);
    restored.advance(TOMBSTONE_TTL * 2);
    meet_briefly(&mut a, &mut restored);
    assert_eq!(unsent(&a), 1);
    part(&mut a, &mut restored);
    confirm(&mut a, &mut restored);
    assert_eq!(restored.read("3"), None);
}

#[test]
fn site_counts_what_a_restored_hub_lacks() {
    for link in [Link::FAST, SATELLITE] {
        let (mut ship, mut hub) = pair(link, 0);
        hub.origin = Origin::Other { place: Place::Hub, rights: Rights::ORDERING.into() };
        ship.tell(Input::Border(Border { place: Some(Place::Site("aurora".into())), ..Border::default() }));
        write(&mut ship, 0..300, 0);
        confirm(&mut ship, &mut hub);
        let mut restored = restored_before(&mut ship, &mut hub, |ship| write(ship, 300..700, 0));
        meet_briefly(&mut ship, &mut restored);
        let count = |ship: &TestNode| ship.stats().not_at_hub.unwrap().documents;
        assert!((350..=400).contains(&count(&ship)), "{} on {link:?}", count(&ship));
        part(&mut ship, &mut restored);
        assert_eq!(count(&ship), 700);
    }
}

#[test]
fn peer_that_was_only_away_voids_no_receipt() {
    for link in [Link::FAST, SATELLITE] {
        let (mut a, mut b) = pair(link, 300);
        let mut third = TestNode::new(3);
        third.advance(Duration::from_secs(600));
        write(&mut third, 300..700, 0);
        assert!(exchange(&mut a, &mut third, 1000));
        a.disconnect();
        write(&mut a, 700..1000, 0);
        meet_briefly(&mut a, &mut b);
        part(&mut a, &mut b);
        assert_eq!(unsent(&a), 300, "{link:?}");
    }
}

#[test]
fn restore_shows_in_the_first_frame_and_outlasts_a_crash() {
    for crashes in [false, true] {
        let (mut a, mut b) = pair(SATELLITE, 0);
        let mut restored = restored_before(&mut a, &mut b, |a| write(a, 0..5, 0));
        // It has made more commits than its original by now.
        write(&mut restored, 100..200, 0);
        a.restart();
        a.connect(&restored);
        restored.connect(&a);
        let first = restored.flight().remove(0);
        a.receive(&restored, first);
        if crashes {
            a.restart()
        } else {
            a.disconnect()
        }
        assert_eq!(unsent(&a), 5, "{crashes}");
    }
}

#[test]
fn peer_that_has_crashed_and_lacks_old_rows_of_others_voids_no_receipt() {
    let mut third = TestNode::new(3);
    write(&mut third, 300..400, 0);
    let (mut a, mut b) = pair(Link::FAST, 300);
    confirm(&mut a, &mut third);
    a.restart();
    b.restart();
    meet_briefly(&mut a, &mut b);
    part(&mut a, &mut b);
    assert_eq!(unsent(&a), 0);
}

#[test]
fn count_after_a_crash_is_exact_whatever_the_timestamps_are() {
    let (mut a, mut b) = pair(Link::FAST, 10);
    let mut fast = TestNode::new(3);
    fast.ahead = Duration::from_secs(400 * 86_400);
    write(&mut fast, 10..20, 0);
    confirm(&mut fast, &mut b);
    confirm(&mut a, &mut b);
    a.behind = Duration::from_secs(200);
    write(&mut a, 8..12, 1);
    a.write("0", Edit::Delete, Condition::Always).unwrap();
    a.restart_with_clock(Duration::ZERO, None);
    assert_eq!(unsent(&a), 5);
}

#[test]
fn crash_while_many_void_receipts_are_recorded_forgets_none() {
    let (mut a, _) = pair(Link::FAST, 9000);
    meet_briefly(&mut a, &mut TestNode::empty(2));
    // The rows that now count for a hub need many batches.
    a.tell(aurora());
    for batches in [0, 3, 100, 0] {
        a.restart();
        a.tell(aurora());
        assert_eq!((unsent(&a), not_at_hub(&a)), (9000, 9000));
        (0..batches).for_each(|_| a.advance(Duration::ZERO));
    }
    // The last process has only read what the one before has recorded.
    let writes = a.ledger_writes;
    (0..100).for_each(|_| a.advance(Duration::ZERO));
    assert!(a.ledger_writes - writes < 100);
    assert_ne!(a.deadline(), Some(Duration::ZERO));
}

fn aurora() -> Input {
    Input::Border(Border { place: Some(Place::Site("aurora".into())), ..Border::default() })
}

fn not_at_hub(node: &TestNode) -> usize {
    node.stats().not_at_hub.unwrap().documents
}

/// A hub, the node of a site that connects to it, and another node of that site.
fn site() -> [TestNode; 3] {
    let [mut hub, mut gateway, mut pod] = [1, 2, 3].map(TestNode::new);
    hub.origin = Origin::Other { place: Place::Hub, rights: Rights::ORDERING.into() };
    gateway.tell(aurora());
    pod.tell(aurora());
    [hub, gateway, pod]
}

#[test]
fn new_sibling_counts_exactly_the_rows_that_the_hub_lacks() {
    for missing in [3, 200] {
        let [mut hub, mut gateway, mut pod] = site();
        // These are older than the rows that the hub has.
        write(&mut pod, 0..missing, 0);
        gateway.advance(Duration::from_secs(60));
        write(&mut gateway, 300..400, 0);
        confirm(&mut gateway, &mut hub);
        confirm(&mut gateway, &mut pod);
        assert_eq!([&gateway, &pod].map(not_at_hub), [missing; 2]);
    }
}

#[test]
fn receipts_of_a_sibling_end_with_the_disk_of_the_hub() {
    let [mut hub, mut gateway, mut pod] = site();
    let mut restored = restored_before(&mut gateway, &mut hub, |gateway| write(gateway, 0..5, 0));
    confirm(&mut gateway, &mut pod);
    assert_eq!(not_at_hub(&pod), 0);
    meet_briefly(&mut gateway, &mut restored);
    part(&mut gateway, &mut restored);
    confirm(&mut gateway, &mut pod);
    assert_eq!([&gateway, &pod].map(not_at_hub), [5, 5]);
    confirm(&mut pod, &mut restored);
    confirm(&mut gateway, &mut pod);
    assert_eq!([&gateway, &pod].map(not_at_hub), [0, 0]);
}

#[test]
fn receipts_of_a_volume_end_when_its_node_returns_without_it() {
    let (mut a, _) = pair(Link::FAST, 3);
    let mut pod = TestNode::empty(2);
    pod.is_ephemeral = true;
    confirm(&mut a, &mut pod);
    assert_eq!(unsent(&a), 3);
}

#[test]
fn what_a_peer_hands_back_is_unsent_again() {
    let (mut a, mut b) = pair(Link::FAST, 3);
    a.put("kept/one", "{}");
    confirm(&mut a, &mut b);
    b.hold("kept");
    for _ in 0..4 {
        exchange(&mut a, &mut b, 20);
        a.advance(Duration::from_secs(75));
        b.advance(Duration::from_secs(75));
    }
    assert_eq!(b.keys().len(), 1);
    assert_eq!(unsent(&a), 3);
}

/// The hub has three rows of the pod. Only the gateway has its receipts at first hand.
fn deliver_through_gateway(hub: &mut TestNode, gateway: &mut TestNode, pod: &mut TestNode) {
    write(pod, 0..3, 0);
    meet(pod, gateway);
    meet(gateway, hub);
    meet(gateway, pod);
    assert_eq!(not_at_hub(pod), 0);
}

/// Connects two nodes that need not become equal, until they have compared everything. Then disconnects them.
fn meet(a: &mut TestNode, b: &mut TestNode) {
    for _ in 0..4 {
        exchange(a, b, 40);
        a.advance(Duration::from_secs(75));
        b.advance(Duration::from_secs(75));
    }
    part(a, b);
}

#[test]
fn receipts_of_a_sibling_end_when_the_hub_hands_the_rows_back() {
    for has_met_hub in [false, true] {
        let [mut hub, mut gateway, mut pod] = site();
        hub.put("kept/one", "{}");
        if has_met_hub {
            confirm(&mut pod, &mut hub);
        }
        deliver_through_gateway(&mut hub, &mut gateway, &mut pod);
        hub.hold("kept");
        meet(&mut pod, &mut hub);
        assert_eq!(hub.keys(), ["kept/one"]);
        assert_eq!(not_at_hub(&pod), 3, "{has_met_hub}");
        confirm(&mut gateway, &mut pod);
        assert_eq!([&gateway, &pod].map(not_at_hub), [3, 3], "{has_met_hub}");
    }
}

#[test]
fn receipts_of_a_sibling_end_when_a_restored_hub_cannot_confirm_the_rows() {
    let [mut hub, mut gateway, mut pod] = site();
    pod.set_policy(AccessPolicy::parse(&format!("ships both {}\n* both *", gateway.me)).unwrap());
    hub.put("kept/one", "{}");
    let mut restored = hub.backup(9);
    restored.origin = hub.origin.clone();
    hub.put("kept/two", "{}");
    meet(&mut pod, &mut hub);
    meet(&mut gateway, &mut hub);
    deliver_through_gateway(&mut hub, &mut gateway, &mut pod);
    meet(&mut pod, &mut hub);
    assert_eq!(not_at_hub(&pod), 0, "the hub has lost nothing");
    meet(&mut pod, &mut restored);
    assert_eq!(not_at_hub(&pod), 3);
}

#[test]
fn row_that_a_failed_commit_has_kept_needs_a_receipt_of_its_own() {
    for id in ["0", "new"] {
        let [mut hub, mut gateway, mut pod] = site();
        deliver_through_gateway(&mut hub, &mut gateway, &mut pod);
        sync(&mut pod, &mut gateway);
        pod.put(id, r#"{"value":1}"#);
        let late = gateway.store_late(pod.take_frames(), pod.me);
        part(&mut pod, &mut gateway);
        confirm(&mut gateway, &mut hub);
        assert_eq!(not_at_hub(&gateway), 0, "{id}");

        gateway.reopen_store(late);

        assert_eq!(not_at_hub(&gateway), 1, "{id}");
        confirm(&mut gateway, &mut pod);
        assert_eq!(not_at_hub(&pod), 1, "{id}");
        confirm(&mut gateway, &mut hub);
        assert_eq!(not_at_hub(&gateway), 0, "{id}");
    }
}

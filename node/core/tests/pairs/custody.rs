//! Receipts: a delete is as safe as a write, and only a stored copy counts.

use crate::expiry::set_time_to_live;
use crate::node::{TOMBSTONE_TTL, TestNode, exchange, key, part, sync, sync_once};
use peat_node_core::access::{AccessPolicy, Border, Origin, Place};
use peat_node_core::docs::Document;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::event::{Condition, Edit, FileCopy, FileReport, Reply, StorageFault, WriteConcern, WriteOptions};
use peat_node_core::ids::{ConnId, RequestId};
use peat_node_core::policy::{Deletion, Policy};
use peat_node_core::sync::frame::Frame;
use peat_node_core::sync::frame::VERSION_3;
use peat_node_core::{FirstSync, Input, Obstacle, Pending, Verdict};
use std::time::Duration;

/// Keeps two nodes connected for half a minute.
pub(crate) fn talk(a: &mut TestNode, b: &mut TestNode) {
    for _ in 0..6 {
        exchange(a, b, 40);
        [&mut *a, &mut *b].into_iter().for_each(|node| node.advance(Duration::from_secs(5)));
    }
    exchange(a, b, 40);
}

pub(crate) fn drain(node: &mut TestNode, peer: &mut TestNode) -> Verdict {
    node.await_peers(true);
    talk(node, peer);
    node.verdict()
}

fn delete_and_collect(node: &mut TestNode, ids: impl IntoIterator<Item = String>) {
    for id in ids {
        node.write(&id, Edit::Delete, Condition::Always).unwrap();
    }
    node.collect_after(TOMBSTONE_TTL * 2);
    // A node sends what it wrote alone to its next peer, unless it restarts.
    node.restart();
}

fn charts(numbers: std::ops::Range<usize>) -> impl Iterator<Item = String> {
    numbers.map(|n| format!("charts/{n}"))
}

fn read_only_charts() -> AccessPolicy {
    AccessPolicy::parse("charts read *\ncharts write nobody\n* both *").unwrap()
}

fn unsent(node: &TestNode) -> (usize, Obstacle) {
    (node.stats().unsent.documents, node.stats().unsent.obstacle)
}

#[test]
fn delete_outlasts_the_replacement_of_every_node_while_a_third_is_offline() {
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    charts(0..50).for_each(|id| hub.put(&id, "{}"));
    sync_once(&mut hub, &mut ship);
    delete_and_collect(&mut hub, charts(0..40));
    let mut second = TestNode::empty(3);
    for _ in 0..10 {
        exchange(&mut hub, &mut second, 20);
        second.advance(Duration::from_millis(100));
    }
    assert_eq!((second.stats().first_sync, second.keys().len()), (FirstSync::Done, 50));
    part(&mut hub, &mut second);
    let mut third = TestNode::new(4);
    assert_eq!(drain(&mut second, &mut third), Verdict::Safe);
    part(&mut second, &mut third);
    talk(&mut third, &mut ship);
    for node in [third, ship] {
        assert_eq!(charts(0..50).filter(|id| node.read(id).is_some()).count(), 10);
    }
}

#[test]
fn expiry_by_a_policy_outlasts_the_replacement_of_its_last_holder() {
    let (mut hub, mut ship, mut second) = (TestNode::new(1), TestNode::new(2), TestNode::new(3));
    set_time_to_live(&mut hub, "charts/1", 1);
    let options = WriteOptions { ttl: Ttl::from_secs(365 * 24 * 3600), ..WriteOptions::default() };
    hub.write("charts/1", Edit::Put(Document::parse(r#"{"v":"old"}"#).unwrap()), options).unwrap();
    sync_once(&mut hub, &mut ship);
    hub.put("charts/1", r#"{"v":"new"}"#);
    for node in [&mut hub, &mut ship, &mut second] {
        node.advance(TOMBSTONE_TTL * 2);
    }
    hub.expire_if_due("charts/1");
    hub.collect_after(TOMBSTONE_TTL * 2);
    hub.restart();
    assert_eq!((hub.replicated_rows(), drain(&mut hub, &mut second)), (1, Verdict::Safe));
    part(&mut hub, &mut second);
    talk(&mut second, &mut ship);
    assert_eq!((second.read("charts/1"), ship.read("charts/1")), (None, None));
}

#[test]
fn receipts_of_a_peer_that_returns_empty_are_void() {
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    hub.origin = Origin::Other { place: Place::Hub, rights: peat_node_core::access::Rights::ORDERING.into() };
    ship.tell(Input::Border(Border { place: Some(Place::Site("aurora".into())), ..Border::default() }));
    charts(0..5).for_each(|id| ship.put(&id, "{}"));
    talk(&mut hub, &mut ship);
    let state = |ship: &TestNode| (unsent(ship), ship.stats().not_at_hub.unwrap().documents, ship.is_up_to_date());
    assert_eq!(state(&ship), ((0, Obstacle::InTransit), 0, true));
    part(&mut hub, &mut ship);
    let mut empty = TestNode::empty(1);
    empty.origin = hub.origin;
    empty.set_policy(AccessPolicy::parse("logs both *").unwrap());
    talk(&mut empty, &mut ship);
    assert_eq!(state(&ship), ((5, Obstacle::Policy), 5, false));
    empty.set_policy(AccessPolicy::default());
    talk(&mut empty, &mut ship);
    assert_eq!(state(&ship), ((0, Obstacle::InTransit), 0, true));
}

#[test]
fn file_needs_a_receipt_for_its_content_from_a_present_connection() {
    const FILE: &str = "peat.files/chart.pdf";
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    ship.put(FILE, "{}");
    ship.hold("logs");
    for (copy, verdict, rows) in [
        (FileCopy::Missing, Verdict::Wait(Pending::Files(1)), 1),
        (FileCopy::At(ConnId(7)), Verdict::Wait(Pending::Files(1)), 1),
        (FileCopy::At(ConnId(1)), Verdict::Safe, 0),
        (FileCopy::Missing, Verdict::Safe, 0),
    ] {
        let (counts, leftovers) = (Some([].into()), vec![(key(FILE), copy)]);
        ship.tell(Input::Files(FileReport { counts, leftovers, has_keeper: true, ..FileReport::default() }));
        assert_eq!((drain(&mut ship, &mut hub), ship.keys().len()), (verdict, rows), "{copy:?}");
    }
}

#[test]
fn all_files_lack_a_copy_until_the_catalog_is_read() {
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    (0..3).for_each(|number| ship.put(&format!("peat.files/{number}"), "{}"));
    ship.restart();
    for (counts, verdict) in [
        (None, Verdict::Wait(Pending::Files(3))),
        (Some([(FileCopy::Missing, 1), (FileCopy::At(ConnId(1)), 2)].into()), Verdict::Wait(Pending::Files(1))),
        (Some([(FileCopy::At(ConnId(1)), 3)].into()), Verdict::Safe),
    ] {
        ship.tell(Input::Files(FileReport { has_keeper: counts.is_some(), counts, ..FileReport::default() }));
        assert_eq!(drain(&mut ship, &mut hub), verdict);
    }
}

#[test]
fn reader_learns_of_every_collected_delete() {
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    charts(0..400).for_each(|id| hub.put(&id, "{}"));
    sync_once(&mut hub, &mut ship);
    delete_and_collect(&mut hub, charts(0..40));
    hub.set_policy(read_only_charts());
    talk(&mut hub, &mut ship);
    assert_eq!(charts(0..400).filter(|id| ship.read(id).is_some()).count(), 360);
}

#[test]
fn comparing_deletes_costs_what_differs() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    charts(0..3000).for_each(|id| a.put(&id, "{}"));
    delete_and_collect(&mut a, charts(0..3000));
    let mut cost = |a: &mut TestNode| {
        (a.sent, b.sent) = (0, 0);
        talk(a, &mut b);
        part(a, &mut b);
        assert_eq!(a.keys(), b.keys());
        a.sent + b.sent
    };
    let (all, none) = (cost(&mut a), cost(&mut a));
    a.put("one", "{}");
    delete_and_collect(&mut a, ["one".to_owned()]);
    let one = cost(&mut a);
    assert!(all < 3000 * 70 && none < 500 && one < 5000, "{all}, {none} and {one} bytes");
}

#[test]
fn collected_delete_stays_unsent_through_restarts_and_a_smaller_part() {
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    hub.put("crew/ann", "{}");
    sync_once(&mut hub, &mut ship);
    delete_and_collect(&mut ship, ["crew/ann".to_owned()]);
    assert_eq!(unsent(&ship), (1, Obstacle::Offline));
    ship.hold("logs");
    assert_eq!((ship.stats().leftovers, drain(&mut ship, &mut hub)), (1, Verdict::Safe));
    assert_eq!((hub.read("crew/ann"), unsent(&ship).0, ship.keys().len()), (None, 0, 0));
}

#[test]
fn earlier_release_gets_an_unsent_delete_but_cannot_confirm_collected_ones() {
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    hub.version = VERSION_3;
    hub.put("crew/ann", "{}");
    sync_once(&mut hub, &mut ship);
    delete_and_collect(&mut ship, ["crew/ann".to_owned()]);
    assert_eq!(drain(&mut ship, &mut hub), Verdict::Wait(Pending::EarlierRelease));
    assert_eq!((hub.read("crew/ann"), unsent(&ship).0), (None, 0));
}

#[test]
fn drain_needs_a_copy_of_every_row_whoever_wrote_it() {
    let (mut hub, mut ship, mut tender) = (TestNode::new(1), TestNode::new(2), TestNode::new(3));
    hub.set_policy(read_only_charts());
    hub.put("charts/1", "{}");
    talk(&mut hub, &mut ship);
    assert_eq!(drain(&mut ship, &mut hub), Verdict::Safe, "the hub confirms what the ship may only read");
    part(&mut hub, &mut ship);
    tender.put("charts/2", "{}");
    talk(&mut tender, &mut ship);
    part(&mut tender, &mut ship);
    assert_eq!(drain(&mut ship, &mut hub), Verdict::Wait(Pending::Withheld));
}

#[test]
fn write_counts_as_unsent_while_the_disk_of_the_peer_is_full() {
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    talk(&mut hub, &mut ship);
    ship.put("scan", "{}");
    hub.fail_to_store(ship.flight(), ship.me);
    hub.set_disk_fault(Some(StorageFault::DiskFull));
    hub.flight().into_iter().for_each(|frame| ship.receive(&hub, frame));
    assert_eq!((unsent(&ship), ship.is_up_to_date()), ((1, Obstacle::DiskFull), false));
    hub.set_disk_fault(None);
    talk(&mut hub, &mut ship);
    assert_eq!((unsent(&ship), ship.is_up_to_date()), ((0, Obstacle::InTransit), true));
}

#[test]
fn peer_that_expires_a_write_on_arrival_does_not_confirm_it() {
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    hub.ahead = Duration::from_secs(7200);
    hub.is_synchronised = true;
    sync(&mut hub, &mut ship);
    let options = WriteOptions { ttl: Ttl::from_secs(1800), ..WriteOptions::default() };
    ship.write("fire", Edit::Put(Document::parse(r#"{"deck":2}"#).unwrap()), options).unwrap();
    ship.wait_for("fire", WriteConcern { peers: 1, ..WriteConcern::default() }, Duration::from_secs(10));
    assert_eq!(drain(&mut ship, &mut hub), Verdict::Wait(Pending::Clock));
    assert_eq!(
        (&ship.replies[..], unsent(&ship)),
        (&[Reply::Stored { peers: 0, enough: false }][..], (1, Obstacle::Clock))
    );
}

#[test]
fn node_with_a_volume_hands_nothing_over_to_a_pod_without_one() {
    for (is_ephemeral, rows) in [(true, 1), (false, 0)] {
        let (mut store, mut peer) = (TestNode::new(1), TestNode::new(2));
        peer.is_ephemeral = is_ephemeral;
        store.put("logbook/1", "{}");
        store.hold("charts");
        talk(&mut store, &mut peer);
        assert_eq!((store.keys().len(), peer.keys().len()), (rows, 1));
        let verdict = if is_ephemeral { Verdict::Wait(Pending::NoVolume) } else { Verdict::Safe };
        assert_eq!(drain(&mut store, &mut peer), verdict);
    }
}

#[test]
fn site_counts_what_the_hub_lacks_although_a_sibling_has_it() {
    let [mut hub, mut gateway, mut pod] = [1, 2, 3].map(TestNode::new);
    hub.origin = Origin::Other { place: Place::Hub, rights: peat_node_core::access::Rights::ORDERING.into() };
    hub.set_policy(read_only_charts());
    for node in [&mut gateway, &mut pod] {
        node.tell(Input::Border(Border { place: Some(Place::Site("aurora".into())), ..Border::default() }));
    }
    let not_at_hub = |node: &TestNode| node.stats().not_at_hub.map(|unsent| (unsent.documents, unsent.obstacle));
    pod.put("logs/1", "{}");
    talk(&mut pod, &mut gateway);
    assert_eq!((unsent(&pod).0, [&pod, &gateway].map(not_at_hub)), (0, [Some((1, Obstacle::Offline)); 2]));
    part(&mut pod, &mut gateway);
    talk(&mut gateway, &mut hub);
    assert_eq!((not_at_hub(&gateway), gateway.is_up_to_date()), (Some((0, Obstacle::InTransit)), true));
    gateway.put("charts/sounding", "{}");
    talk(&mut gateway, &mut hub);
    assert_eq!((not_at_hub(&gateway), gateway.is_up_to_date()), (Some((1, Obstacle::Policy)), false));
    part(&mut gateway, &mut hub);
    talk(&mut pod, &mut gateway);
    assert_eq!(not_at_hub(&pod), Some((1, Obstacle::Offline)), "the hub has the first write");
}

#[test]
fn site_counts_what_a_restored_hub_has_lost_of_documents_that_the_site_may_only_read() {
    type Change = fn(&mut TestNode);
    let changes: [(Change, usize); 5] = [
        (|_| {}, 0),
        (|hub| hub.merge("charts/1", r#"{"depth":7}"#), 1),
        (|hub| charts(50..150).for_each(|id| hub.put(&id, "{}")), 100),
        (|hub| drop(hub.write("charts/1", Edit::Delete, Condition::Always)), 1),
        (|hub| delete_and_collect(hub, charts(0..2)), 2),
    ];
    let start = |hub: &mut TestNode| {
        hub.origin = Origin::Other { place: Place::Hub, rights: peat_node_core::access::Rights::ORDERING.into() };
        hub.set_policy(read_only_charts());
    };
    let talk_long = |hub: &mut TestNode, ship: &mut TestNode| (0..6).for_each(|_| talk(hub, ship));
    let not_at_hub = |node: &TestNode| node.stats().not_at_hub.map(|unsent| (unsent.documents, unsent.obstacle));
    for (number, (change, lost)) in changes.into_iter().enumerate() {
        let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
        ship.tell(Input::Border(Border { place: Some(Place::Site("aurora".into())), ..Border::default() }));
        charts(0..50).for_each(|id| hub.put(&id, "{}"));
        start(&mut hub);
        talk(&mut hub, &mut ship);
        part(&mut hub, &mut ship);
        let mut restored = hub.backup(3);
        change(&mut hub);
        start(&mut hub);
        talk_long(&mut hub, &mut ship);
        assert_eq!(not_at_hub(&ship), Some((0, Obstacle::InTransit)), "case {number}");
        part(&mut hub, &mut ship);

        start(&mut restored);
        restored.put("charts/new", "{}");
        talk_long(&mut restored, &mut ship);
        let obstacle = if lost == 0 { Obstacle::InTransit } else { Obstacle::Policy };
        assert_eq!(not_at_hub(&ship), Some((lost, obstacle)), "case {number}");

        restored.set_policy(AccessPolicy::default());
        talk_long(&mut restored, &mut ship);
        assert_eq!((not_at_hub(&ship), restored.digest()), (Some((0, Obstacle::InTransit)), ship.digest()));
    }
}

fn aurora(send: &[&str]) -> Input {
    let send = Some(send.iter().map(|name| (*name).to_owned()).collect());
    Input::Border(Border { place: Some(Place::Site("aurora".into())), send, ..Border::default() })
}

#[test]
fn report_of_a_sibling_does_not_confirm_rows_of_unknown_age() {
    let [mut gateway, mut pod] = [2, 3].map(TestNode::new);
    gateway.tell(aurora(&["logs"]));
    pod.put("logs/1", "{}");
    talk(&mut pod, &mut gateway);
    pod.tell(aurora(&["logs"]));
    talk(&mut pod, &mut gateway);
    assert_eq!([pod, gateway].map(|node| node.stats().not_at_hub.unwrap().documents), [1, 1]);
}

#[test]
fn collection_that_is_sent_since_a_restart_counts_for_the_hub() {
    let mut pod = TestNode::new(3);
    pod.tell(aurora(&["logs"]));
    pod.put("reports/1", "{}");
    pod.advance(Duration::from_secs(5));
    for (send, expected) in [(&["logs"][..], 0), (&["logs", "reports"], 1)] {
        pod.restart();
        pod.tell(aurora(send));
        assert_eq!(pod.stats().not_at_hub.unwrap().documents, expected, "{send:?}");
    }
}

#[test]
fn report_of_a_sibling_covers_only_its_own_deletes_and_collections() {
    let [mut gateway, mut pod] = [2, 3].map(TestNode::new);
    [&mut gateway, &mut pod].into_iter().for_each(|node| node.tell(aurora(&["logs"])));
    pod.put("reports/1", "{}");
    talk(&mut pod, &mut gateway);
    pod.put("logs/1", "{}");
    pod.write("logs/1", Edit::Delete, Condition::Always).unwrap();
    pod.collect_after(TOMBSTONE_TTL * 2);
    assert_eq!(pod.stats().not_at_hub.unwrap().documents, 1, "the roots are equal again");
    pod.tell(aurora(&["reports"]));
    talk(&mut pod, &mut gateway);
    assert_eq!(pod.stats().not_at_hub.unwrap().documents, 1, "the gateway does not count reports yet");
}

#[test]
fn sibling_that_has_crashed_does_not_report_old_writes_as_stored_at_the_hub() {
    let [mut gateway, mut pod] = [2, 3].map(TestNode::new);
    [&mut gateway, &mut pod].into_iter().for_each(|node| node.tell(aurora(&["logs"])));
    pod.put("logs/1", "{}");
    talk(&mut pod, &mut gateway);
    part(&mut pod, &mut gateway);
    gateway.restart();
    gateway.tell(aurora(&["logs"]));
    talk(&mut pod, &mut gateway);
    assert_eq!([pod, gateway].map(|node| node.stats().not_at_hub.unwrap().documents), [1, 1]);
}

#[test]
fn comparison_of_deletes_does_not_confirm_a_write_that_expired_meanwhile() {
    let (mut hub, mut ship) = (TestNode::new(1), TestNode::new(2));
    let policy = Policy { deletion: Deletion::Tombstone, tombstone_ttl: Some(1), ..Policy::default() };
    ship.write("peat.collections/ships", Edit::Put(policy.to_document()), Condition::Always).unwrap();
    ship.put("old", "{}");
    ship.write("old", Edit::Delete, Condition::Always).unwrap();
    // The hub needs the expiry, because it has a version that would stay.
    ship.put("brief", r#"{"n":1}"#);
    talk(&mut hub, &mut ship);
    let options = WriteOptions { ttl: Ttl::from_secs(1), ..WriteOptions::default() };
    ship.write("brief", Edit::Put(Document::default()), options).unwrap();
    ship.await_peers(true);
    let probes = ship.flight().into_iter().filter(|frame| matches!(frame, Frame::ProbeDeletes(_)));
    probes.for_each(|frame| hub.receive(&ship, frame));
    ship.ahead += Duration::from_secs(10);
    ship.expire_if_due("brief");
    let answers = hub.flight();
    assert!(answers.iter().any(|frame| matches!(frame, Frame::DeletesResult(_))));
    answers.into_iter().for_each(|frame| ship.receive(&hub, frame));
    assert_eq!(unsent(&ship).0, 1);
}

#[test]
fn drain_says_that_the_sync_of_the_peer_is_off() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    a.put("log", "{}");
    b.tell(Input::Sync { request: RequestId(0), active: false });
    assert_eq!(drain(&mut a, &mut b), Verdict::Wait(Pending::PeerSyncOff));
}

#[test]
fn copy_in_a_pod_without_a_volume_counts_only_while_it_is_connected() {
    let [mut store, mut pod, mut other_store] = [1, 2, 3].map(TestNode::new);
    pod.is_ephemeral = true;
    store.put("log", "{}");
    talk(&mut store, &mut pod);
    assert_eq!(unsent(&store).0, 0);
    part(&mut store, &mut pod);
    assert_eq!(unsent(&store), (1, Obstacle::Offline));

    talk(&mut store, &mut pod);
    assert_eq!(unsent(&store).0, 0);
    store.restart();
    pod.disconnect();
    assert_eq!(unsent(&store).0, 1);

    for peer in [&mut other_store, &mut pod] {
        talk(&mut store, peer);
        part(&mut store, peer);
        assert_eq!(unsent(&store).0, 0);
    }
}

#[test]
fn write_concern_can_ask_for_a_volume() {
    for (is_ephemeral, peers) in [(true, 0), (false, 1)] {
        let [mut writer, mut peer] = [1, 2].map(TestNode::new);
        peer.is_ephemeral = is_ephemeral;
        writer.put("log", "{}");
        let concern = WriteConcern { peers: 1, volumes_only: true, ..WriteConcern::default() };
        writer.wait_for("log", concern, Duration::from_secs(10));
        talk(&mut writer, &mut peer);
        assert_eq!(writer.replies, [Reply::Stored { peers, enough: !is_ephemeral }]);
    }
}

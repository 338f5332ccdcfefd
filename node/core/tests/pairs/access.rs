//! Two nodes whose access policies restrict what they exchange.

use crate::node::{TOMBSTONE_TTL, TestNode, exchange, key, noise, part};
use peat_node_core::access::AccessPolicy;
use peat_node_core::event::{Condition, Edit, Reply, WriteConcern, WriteOptions};
use peat_node_core::ids::{POLICY_COLLECTION, PeerId};
use peat_node_core::policy::{Deletion, Policy};
use peat_node_core::sync::frame::{Frame, Payload, VERSION_2, VERSION_3, VERSION_4};
use peat_node_core::{Pending, Verdict};
use std::time::Duration;

const LEADER: PeerId = PeerId([1; 32]);

/// The leader writes commands and reads reports. Everybody reads commands and writes reports. All else is open.
fn policy() -> AccessPolicy {
    let text = "commands read *\ncommands write LEADER\nreports write *\nreports read LEADER\n* both *";
    AccessPolicy::parse(&text.replace("LEADER", &LEADER.to_string())).unwrap()
}

/// The leader and a sensor, with the same policy.
fn pair() -> (TestNode, TestNode) {
    let (mut leader, mut sensor) = (TestNode::new(1), TestNode::new(2));
    leader.set_policy(policy());
    sensor.set_policy(policy());
    (leader, sensor)
}

/// Connects two nodes for half a minute, in which they exchange what their policies permit.
fn sync_permitted(a: &mut TestNode, b: &mut TestNode) {
    for _ in 0..5 {
        exchange(a, b, 40);
        a.advance(Duration::from_secs(6));
        b.advance(Duration::from_secs(6));
    }
    exchange(a, b, 40);
}

/// The same, then disconnects them.
fn sync_permitted_once(a: &mut TestNode, b: &mut TestNode) {
    sync_permitted(a, b);
    part(a, b);
    (a.sent, b.sent) = (0, 0);
}

#[test]
fn sensor_receives_commands_but_no_reports_of_other_sensors() {
    let (mut leader, mut sensor) = pair();
    let mut other = TestNode::new(3);
    other.set_policy(policy());
    leader.put("commands/halt", r#"{"n":1}"#);
    leader.put("chart", r#"{"n":2}"#);
    for (node, id) in [(&mut sensor, "reports/one"), (&mut other, "reports/two")] {
        node.put(id, r#"{"n":3}"#);
        sync_permitted_once(node, &mut leader);
        node.put("commands/mine", r#"{"n":4}"#);
        sync_permitted_once(node, &mut leader);
        assert!(node.read("commands/halt").is_some() && node.read("chart").is_some());
        assert!(leader.read(id).is_some());
    }
    sync_permitted(&mut sensor, &mut leader);
    assert_eq!(
        (sensor.read("reports/two"), other.read("reports/one"), leader.read("commands/mine")),
        (None, None, None)
    );
    assert_eq!((leader.backlog(), sensor.backlog()), (0, 0), "forbidden documents must not be pending");
}

#[test]
fn report_that_keeps_its_ttl_beats_an_earlier_delete_that_its_writer_never_gets() {
    const ID: &str = "reports/one";
    let keep = |node: &mut TestNode, times: usize| {
        for n in 0..times {
            node.advance(Duration::from_secs(1));
            let options = WriteOptions { keeps_ttl: true, ..WriteOptions::default() };
            node.write(ID, crate::merge_rules::patch(&serde_json::json!({"n": n})), options).unwrap();
        }
    };
    for (is_later, is_collected) in [false, true].into_iter().flat_map(|it| [(it, false), (it, true)]) {
        // Twenty writes compact the history.
        for [of_leader, of_sensor] in [[0, 1], [20, 1], [0, 20]] {
            let mut nodes = [1, 2].map(TestNode::compacting);
            nodes.iter_mut().for_each(|node| node.set_policy(policy()));
            let [leader, sensor] = &mut nodes;
            crate::expiry::put(sensor, ID, "{}", 86_400);
            sync_permitted_once(sensor, leader);
            keep(leader, of_leader);
            keep(sensor, if is_later { 0 } else { of_sensor });
            TestNode::tick(&mut nodes);
            nodes[0].write(ID, Edit::Delete, Condition::Always).unwrap();
            let [leader, sensor] = &mut nodes;
            keep(sensor, if is_later { of_sensor } else { 0 });
            if is_collected {
                leader.collect_after(TOMBSTONE_TTL * 2);
                sensor.advance(TOMBSTONE_TTL * 2);
            }
            sensor.restart();
            sensor.set_policy(policy());
            sensor.await_peers(true);
            sync_permitted(sensor, leader);
            let case = format!("{is_later} {is_collected} {of_leader} {of_sensor}");
            assert_eq!((leader.read(ID).is_some(), sensor.unacknowledged()), (is_later, 0), "{case}");
            let received = leader.received();
            sync_permitted(sensor, leader);
            assert_eq!(leader.received(), received, "{case}");
        }
    }
}

#[test]
fn document_that_left_before_the_permissions_came_is_withheld() {
    let (mut leader, mut sensor) = pair();
    sensor.put("commands/mine", r#"{"n":1}"#);
    sensor.put("reports/one", r#"{"n":1}"#);
    sync_permitted(&mut sensor, &mut leader);
    sensor.await_peers(true);
    exchange(&mut sensor, &mut leader, 20);
    assert_eq!((sensor.stats().unsent.documents, sensor.verdict()), (1, Verdict::Wait(Pending::Withheld)));
}

#[test]
fn changes_flow_at_once_and_readers_acknowledge_them() {
    let (mut leader, mut sensor) = pair();
    sync_permitted(&mut leader, &mut sensor);
    leader.put("commands/halt", r#"{"n":1}"#);
    leader.wait_for("commands/halt", WriteConcern { peers: 1, ..WriteConcern::default() }, Duration::from_secs(10));
    sensor.put("reports/one", r#"{"n":1}"#);
    exchange(&mut leader, &mut sensor, 20);
    assert!(sensor.read("commands/halt").is_some() && leader.read("reports/one").is_some());
    assert_eq!(leader.replies, [Reply::Stored { peers: 1, enough: true }]);
}

#[test]
fn writer_that_shuts_down_resends_what_an_earlier_connection_lost() {
    let (mut leader, mut sensor) = pair();
    sync_permitted(&mut leader, &mut sensor);
    sensor.put("reports/lost", r#"{"n":1}"#);
    assert!(!sensor.take_frames().is_empty(), "the document was sent");
    leader.disconnect();
    sensor.disconnect();
    sensor.shut_down();
    sensor.await_peers(true);
    sync_permitted(&mut sensor, &mut leader);
    assert_eq!((sensor.unacknowledged(), leader.read("reports/lost").as_deref()), (0, Some(r#"{"n":1}"#)));
}

#[test]
fn peer_under_a_policy_counts_only_when_it_has_the_documents_from_before_a_restart() {
    for version in [VERSION_3, VERSION_4] {
        let (mut leader, mut sensor) = pair();
        sensor.put("chart", r#"{"n":1}"#);
        sensor.restart();
        sensor.set_policy(AccessPolicy::parse("* both *\nsecrets both nobody").unwrap());
        (sensor.version, leader.version) = (version, version);
        sensor.await_peers(true);
        sensor.connect(&leader);
        assert_eq!(sensor.unacknowledged(), 1, "version {version}: the peer has stored nothing");
        sync_permitted(&mut sensor, &mut leader);
        assert_eq!((sensor.unacknowledged(), leader.read("chart").is_some()), (0, true), "version {version}");
    }
}

#[test]
fn differences_in_unshared_collections_cause_no_traffic() {
    let (mut leader, mut sensor) = pair();
    for n in 0..50 {
        leader.put(&format!("reports/own-{n}"), r#"{"n":1}"#);
        sensor.put(&format!("commands/own-{n}"), r#"{"n":1}"#);
        sensor.put(&format!("reports/{n}"), r#"{"n":1}"#);
        leader.put(&format!("commands/{n}"), r#"{"n":1}"#);
    }
    sync_permitted(&mut leader, &mut sensor);
    for node in [&mut leader, &mut sensor] {
        node.advance(Duration::from_secs(10));
        let frames = node.take_frames();
        assert!(
            frames.iter().all(|frame| matches!(frame, Frame::PartialRoot(..) | Frame::KnownPermissions(_))),
            "{frames:?}"
        );
    }
}

#[test]
fn reader_keeps_its_own_edits_and_receives_those_of_the_writer() {
    let (mut leader, mut sensor) = pair();
    leader.put("commands/halt", r#"{"n":1}"#);
    sync_permitted_once(&mut leader, &mut sensor);
    sensor.put("commands/halt", r#"{"mine":1,"n":1}"#);
    leader.put("commands/halt", r#"{"n":2}"#);
    sync_permitted_once(&mut leader, &mut sensor);
    assert_eq!(leader.read("commands/halt").unwrap(), r#"{"n":2}"#);
    assert_eq!(sensor.read("commands/halt").unwrap(), r#"{"mine":1,"n":2}"#);
    leader.write("commands/halt", Edit::Delete, Condition::Always).unwrap();
    sync_permitted(&mut leader, &mut sensor);
    assert_eq!(sensor.read("commands/halt"), None);
}

#[test]
fn one_way_replication_costs_in_proportion_to_the_difference() {
    let (mut leader, mut sensor) = pair();
    let batch = |leader: &mut TestNode, of: std::ops::Range<u32>| {
        of.for_each(|n| leader.put(&format!("commands/{n}"), r#"{"n":1}"#));
    };
    batch(&mut leader, 0..3000);
    sync_permitted_once(&mut leader, &mut sensor);
    sync_permitted_once(&mut leader, &mut sensor);
    exchange(&mut leader, &mut sensor, 40);
    let equal = leader.sent + sensor.sent;
    assert!(equal < 400, "{equal} bytes to find that there is no difference");
    leader.disconnect();
    sensor.disconnect();
    batch(&mut leader, 3000..3010);
    (leader.sent, sensor.sent) = (0, 0);
    exchange(&mut leader, &mut sensor, 40);
    let ten = leader.sent + sensor.sent;
    println!("{equal} bytes for no difference, {ten} for ten documents of three thousand");
    assert!(ten < 20_000 && sensor.read("commands/3009").is_some(), "{ten} bytes for ten documents");
}

#[test]
fn lost_content_is_sent_again_one_way() {
    let (mut leader, mut sensor) = pair();
    sync_permitted(&mut leader, &mut sensor);
    leader.put("commands/halt", r#"{"n":1}"#);
    assert!(leader.take_frames().iter().any(|frame| matches!(frame, Frame::Docs(_))));
    sync_permitted(&mut leader, &mut sensor);
    assert!(sensor.read("commands/halt").is_some());
}

#[test]
fn collected_delete_reaches_a_returning_reader() {
    let (mut leader, mut sensor) = pair();
    for id in ["commands/halt", "commands/go"] {
        leader.put(id, r#"{"n":1}"#);
    }
    sync_permitted_once(&mut leader, &mut sensor);
    leader.write("commands/halt", Edit::Delete, Condition::Always).unwrap();
    leader.collect_after(TOMBSTONE_TTL * 2);
    sensor.collect_after(TOMBSTONE_TTL * 2);
    sync_permitted(&mut leader, &mut sensor);
    assert_eq!((sensor.read("commands/halt"), sensor.read("commands/go").is_some()), (None, true));
}

#[test]
fn document_deleted_by_its_reader_is_not_sent_repeatedly() {
    let (mut leader, mut sensor) = pair();
    leader.put("commands/halt", r#"{"n":1}"#);
    sync_permitted_once(&mut leader, &mut sensor);
    sensor.write("commands/halt", Edit::Delete, Condition::Always).unwrap();
    sensor.collect_after(TOMBSTONE_TTL * 2);
    sync_permitted(&mut leader, &mut sensor);
    (leader.sent, sensor.sent) = (0, 0);
    sync_permitted(&mut leader, &mut sensor);
    assert!(leader.sent + sensor.sent < 400, "{} bytes", leader.sent + sensor.sent);
    assert_eq!((leader.read("commands/halt").is_some(), sensor.read("commands/halt")), (true, None));
}

#[test]
fn peer_gets_no_answer_about_documents_it_may_not_read() {
    let (mut leader, mut sensor) = pair();
    leader.put("reports/secret", r#"{"n":1}"#);
    sync_permitted(&mut leader, &mut sensor);
    let bucket = peat_node_core::sync::digest::Bucket::ROOT;
    let secret = || key("reports/secret");
    for question in [
        Frame::Want(vec![(secret(), None)]),
        Frame::Keys { bucket, after: None, upto: None, rows: Vec::new() },
        Frame::Children(vec![(bucket, [7; 16])]),
        Frame::Announce(vec![(secret(), [1; 16])]),
        Frame::Probe(vec![(bucket, 7)]),
        Frame::Root(7),
        Frame::PartialRoot(7, 7),
    ] {
        leader.receive(&sensor, question);
        leader.advance(Duration::from_secs(1));
        // It may be asked for a document that it named itself.
        let asks = |frame: &Frame| matches!(frame, Frame::Want(keys) if keys.iter().all(|(_, have)| have.is_none()));
        let frames = leader.take_frames();
        let leak = frames.iter().find(|frame| !asks(frame) && format!("{frame:?}").contains("secret"));
        assert_eq!(leak, None);
    }
    sensor.set_policy(AccessPolicy::default());
    sensor.put("reports/secret", r#"{"m":1}"#);
    sync_permitted(&mut leader, &mut sensor);
    assert_eq!(sensor.read("reports/secret").unwrap(), r#"{"m":1}"#);
}

#[test]
fn unauthorised_content_is_dropped_and_counted() {
    let (mut leader, mut sensor) = pair();
    sensor.put("commands/forged", r#"{"n":1}"#);
    sync_permitted(&mut leader, &mut sensor);
    let before = leader.rejected();
    sensor.put("commands/other", r#"{"n":1}"#);
    sync_permitted(&mut leader, &mut sensor);
    assert_eq!(leader.rejected(), before, "a peer that knows its permissions must not send it");
    let lifecycle = peat_node_core::docs::lifecycle::Lifecycle::default();
    let payload = || Payload::Changes { lifecycle, changes: Vec::new() };
    let docs = ["commands/forged", "chart"].map(|id| (key(id), [1; 16], payload()));
    leader.receive(&sensor, Frame::Docs(docs.into()));
    assert_eq!((leader.rejected(), leader.read("commands/forged")), (before + 1, None));
}

#[test]
fn policy_change_applies_without_a_new_connection() {
    let (mut leader, mut sensor) = pair();
    leader.put("reports/old", r#"{"n":1}"#);
    sensor.put("commands/mine", r#"{"n":1}"#);
    sync_permitted(&mut leader, &mut sensor);
    assert_eq!((sensor.read("reports/old"), leader.read("commands/mine")), (None, None));
    leader.set_policy(AccessPolicy::default());
    sensor.set_policy(AccessPolicy::default());
    assert!(exchange(&mut leader, &mut sensor, 100), "without policies the nodes must become equal");
    assert!(sensor.read("reports/old").is_some() && leader.read("commands/mine").is_some());
    leader.set_policy(policy());
    leader.put("reports/new", r#"{"n":1}"#);
    sensor.put("commands/new", r#"{"n":1}"#);
    sync_permitted(&mut leader, &mut sensor);
    assert_eq!((sensor.read("reports/new"), leader.read("commands/new")), (None, None));
}

#[test]
fn collection_policies_reach_peers_that_may_read_nothing_else() {
    let (mut leader, mut sensor) = (TestNode::new(1), TestNode::new(2));
    leader.set_policy(AccessPolicy::parse("* both nobody").unwrap());
    leader.put("chart", r#"{"n":1}"#);
    sensor.put("chart", r#"{"n":2}"#);
    let policy = Policy { deletion: Deletion::Immutable, soft_delete_ttl: None, ..Policy::default() };
    let policy = policy.to_document().to_json();
    let (ours, theirs) = (format!("{POLICY_COLLECTION}/ships"), format!("{POLICY_COLLECTION}/tugs"));
    leader.put(&ours, &policy);
    sensor.put(&theirs, &policy);
    sync_permitted(&mut leader, &mut sensor);
    assert_eq!((sensor.read(&ours), leader.read(&theirs)), (leader.read(&ours), None));
    assert!(sensor.read(&ours).unwrap().contains("IMMUTABLE"));
    assert_eq!(
        (sensor.read("chart").unwrap(), leader.read("chart").unwrap()),
        (r#"{"n":2}"#.into(), r#"{"n":1}"#.into())
    );
}

#[test]
fn older_neighbour_gets_everything_or_nothing() {
    for (text, reads) in [("* both *", true), ("* both *\nreports read nobody", false)] {
        let (mut leader, mut old) = (TestNode::new(1), TestNode::new(2));
        leader.set_policy(AccessPolicy::parse(text).unwrap());
        old.version = VERSION_2;
        leader.put("chart", r#"{"n":1}"#);
        old.put("map", r#"{"n":1}"#);
        sync_permitted(&mut leader, &mut old);
        assert_eq!((old.read("chart").is_some(), leader.read("map").is_some()), (reads, reads), "{text}");
        leader.advance(Duration::from_secs(10));
        let frames = leader.take_frames();
        assert!(frames.iter().all(|frame| reads && matches!(frame, Frame::Root(_))), "{frames:?}");
    }
}

#[test]
fn document_withheld_from_one_neighbour_is_sent_to_the_next() {
    let (mut sensor, mut other) = (TestNode::new(2), TestNode::new(3));
    sensor.set_policy(
        AccessPolicy::parse(
            "* both *\nreports read nobody\nreports read LEADER".replace("LEADER", &LEADER.to_string()).as_str(),
        )
        .unwrap(),
    );
    sensor.put("reports/one", r#"{"n":1}"#);
    sync_permitted_once(&mut sensor, &mut other);
    let mut leader = TestNode::new(1);
    exchange(&mut sensor, &mut leader, 2);
    assert!(leader.read("reports/one").is_some());
}

#[test]
fn lost_document_that_flows_one_way_returns_on_a_new_connection() {
    let (mut leader, mut sensor) = pair();
    // With a later release, every loss ends the connection.
    sensor.version = peat_node_core::sync::frame::VERSION_3;
    leader.put("chart", r#"{"n":1}"#);
    sensor.put("reports/one", r#"{"n":2}"#);
    sync_permitted(&mut leader, &mut sensor);
    leader.take_frames();
    let mut lose = |id| {
        leader.lose_row(id);
        leader.advance(Duration::from_millis(10));
        let named = |frame: Frame| match frame {
            Frame::Want(keys) => keys.into_iter().map(|(key, _)| key).collect(),
            _ => Vec::new(),
        };
        (leader.take_frames().into_iter().flat_map(named).collect::<Vec<_>>(), leader.stats().connected_peers)
    };
    assert_eq!(lose("chart"), (vec![key("chart")], 1));
    // A request would reveal the name to a peer that may not read it, and no comparison finds the document.
    assert_eq!(lose("reports/one"), (Vec::new(), 0));
    sensor.disconnect();
    sync_permitted(&mut leader, &mut sensor);
    assert!(leader.read("chart").is_some() && leader.read("reports/one").is_some());
}

#[test]
fn edits_reach_a_reader_that_compacted_its_history_and_stay_small() {
    let (mut leader, mut sensor) = pair();
    let id = "commands/halt";
    leader.put(id, &format!(r#"{{"pad":"{}"}}"#, noise(0, 40_000)));
    for n in 0..200 {
        leader.advance(Duration::from_millis(100));
        leader.merge(id, &format!(r#"{{"v":"{}"}}"#, noise(n, 1000)));
    }
    sync_permitted_once(&mut leader, &mut sensor);
    for n in 0..900 {
        sensor.advance(Duration::from_millis(100));
        sensor.merge(id, &format!(r#"{{"mine":{n}}}"#));
    }
    leader.advance(Duration::from_secs(200));
    leader.merge(id, r#"{"order":1}"#);
    let history = leader.stored(id).1;
    assert!(
        (leader.compaction(id), sensor.compaction(id)) == (0, 1) && history > 100_000,
        "a history of several frames is needed: {history} bytes"
    );
    sync_permitted(&mut leader, &mut sensor);
    assert!(sensor.read(id).unwrap().contains(r#""mine":899,"order":1,"#));
    assert!(leader.sent < 3 * history, "sent repeatedly: {} bytes for {history}", leader.sent);
    leader.sent = 0;
    for n in 2..5 {
        leader.merge(id, &format!(r#"{{"order":{n}}}"#));
        sync_permitted(&mut leader, &mut sensor);
        assert!(sensor.read(id).unwrap().contains(&format!(r#""order":{n},"#)));
    }
    assert!(leader.sent < 4000, "{} bytes for three edits", leader.sent);
    sensor.restart();
    sensor.set_policy(policy());
    leader.disconnect();
    leader.merge(id, r#"{"order":5}"#);
    sync_permitted(&mut leader, &mut sensor);
    assert!(sensor.read(id).unwrap().contains(r#""order":5,"#));
}

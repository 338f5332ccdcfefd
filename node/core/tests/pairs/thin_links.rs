//! What travels on a link of 9.6 kbit/s, and in which order.

use crate::node::{TestNode, exchange, noise, part, sync, sync_once};
use peat_node_core::access::AccessPolicy;
use peat_node_core::event::{Condition, Edit};
use peat_node_core::ids::POLICY_COLLECTION;
use peat_node_core::link::Link;
use peat_node_core::policy::{Policy, PriorityClass};
use peat_node_core::sync::frame::{Frame, VERSION_3};
use std::time::Duration;

const RADIO: Link = Link { round_trip: Duration::from_secs(2), rate: 1200, ..Link::FAST };
const LARGE: usize = 100_000;

/// Two connected nodes with `documents` equal documents.
fn pair(documents: u64) -> (TestNode, TestNode) {
    let [mut a, mut b] = [1, 2].map(TestNode::new);
    (a.link, b.link) = (RADIO, RADIO);
    (0..documents).for_each(|n| a.put(&n.to_string(), &text(n, 1000)));
    sync(&mut a, &mut b);
    (a.sent, b.sent) = (0, 0);
    (a, b)
}

fn text(seed: u64, bytes: usize) -> String {
    format!(r#"{{"text":"{}"}}"#, noise(seed, bytes))
}

/// The collections of the documents that `node` sends with one more second of the link.
fn next_second(node: &mut TestNode, peer: &TestNode) -> Vec<String> {
    node.take_frames();
    node.sent_to(peer, usize::MAX);
    let docs =
        node.take_frames().into_iter().flat_map(|frame| if let Frame::Docs(docs) = frame { docs } else { vec![] });
    docs.map(|(key, ..)| key.collection().to_owned()).collect()
}

#[test]
fn large_document_outlasts_connections_and_a_restart_of_its_sender() {
    let (mut a, mut b) = pair(0);
    a.put("tracks/large", &text(1, LARGE));
    for round in 0..4 {
        assert!(!exchange(&mut a, &mut b, 12));
        part(&mut a, &mut b);
        if round == 2 {
            a.restart();
        }
    }
    assert_eq!(b.read("tracks/large"), None);
    sync(&mut a, &mut b);
    assert!(a.sent < LARGE * 5 / 4, "{} bytes", a.sent);
}

#[test]
fn large_documents_hold_up_no_small_one_and_later_changes_follow() {
    let (mut a, mut b) = pair(0);
    (0..3).for_each(|n| a.put(&format!("large-{n}"), &text(n, LARGE)));
    a.put("small", "{}");
    a.merge("large-0", r#"{"seen":true}"#);
    exchange(&mut a, &mut b, 4);
    assert_eq!((b.read("small").as_deref(), b.read("large-0")), (Some("{}"), None));
    part(&mut a, &mut b);
    sync(&mut a, &mut b);
    assert_eq!((b.received(), a.received()), (5, 0));
}

#[test]
fn peer_of_an_earlier_release_gets_no_pieces() {
    let (mut a, mut b) = pair(0);
    a.put("large", &text(1, LARGE));
    a.disconnect();
    b.version = VERSION_3;
    b.restart();
    assert!(exchange(&mut a, &mut b, 10), "pieces would take forty turns");
}

#[test]
fn pieces_of_a_write_that_was_not_stored_are_not_sent() {
    let (mut a, mut b) = pair(0);
    let mut third = TestNode::new(3);
    third.connect(&a);
    third.put("large", &text(1, LARGE));
    a.connect(&third);
    a.fail_to_store(third.take_frames(), third.me);
    a.sent_to(&b, usize::MAX);
    assert!(!a.take_frames().iter().any(|frame| matches!(frame, Frame::Piece(_))));
    sync(&mut a, &mut b);
    assert_eq!(b.read("large"), None);
}

#[test]
fn access_policy_applies_to_pieces_and_to_what_was_kept_for_an_absent_peer() {
    let only = |right| AccessPolicy::parse(&format!("ships {right} *\ncharts both *")).unwrap();
    let (mut a, mut b) = pair(0);
    a.put("large", &text(1, LARGE));
    part(&mut a, &mut b);
    a.put("small", "{}");
    a.set_policy(only("write"));
    a.connect(&b);
    assert!(!a.take_frames().iter().any(|frame| matches!(frame, Frame::Piece(_) | Frame::Docs(_))));

    let (mut a, mut b) = pair(0);
    b.set_policy(only("read"));
    a.put("large", &text(1, 5000));
    for _ in 0..5 {
        a.take_frames().into_iter().for_each(|frame| b.receive(&a, frame));
        a.sent_to(&b, usize::MAX);
    }
    assert_eq!((b.read("large"), b.rejected()), (None, 1));
}

#[test]
fn newer_position_replaces_the_one_that_waits() {
    let (mut a, mut b) = pair(0);
    for second in 0..30 {
        (0..50).for_each(|track| a.put(&format!("tracks/{track}"), &format!(r#"{{"second":{second}}}"#)));
    }
    sync(&mut a, &mut b);
    assert!(b.received() < 100, "{} of 1,500 positions were sent", b.received());
}

#[test]
fn nodes_that_both_wrote_and_restarted_send_their_changes_without_listing_keys() {
    let (mut a, mut b) = pair(2000);
    part(&mut a, &mut b);
    (0..200).for_each(|n| a.merge(&(n * 10).to_string(), r#"{"seen":true}"#));
    (0..200).for_each(|n| b.put(&format!("new-{n}"), "{}"));
    a.write("5", Edit::Delete, Condition::Always).unwrap();
    a.restart();
    b.restart();
    sync(&mut a, &mut b);
    assert_eq!((b.read("5"), a.read("new-7").as_deref()), (None, Some("{}")));
    assert!(b.read("70").unwrap().contains("seen"));
    assert!(a.is_up_to_date() && b.is_up_to_date());
    assert!(a.sent + b.sent < 100_000, "{} and {} bytes", a.sent, b.sent);
}

#[test]
fn catching_up_sends_changes_and_nothing_back_also_after_a_restart() {
    for (restarts, most) in [(false, 25_000), (true, 25_000)] {
        let (mut a, mut b) = pair(100);
        part(&mut a, &mut b);
        (0..100).for_each(|n| a.merge(&n.to_string(), r#"{"seen":true}"#));
        if restarts {
            a.restart();
        }
        sync(&mut a, &mut b);
        assert_eq!((a.received(), b.received()), (0, 200));
        assert!(a.sent + b.sent < most, "{} and {} bytes", a.sent, b.sent);
    }
}

#[test]
fn document_that_both_have_changed_travels_whole_only_one_way() {
    let (mut a, mut b) = pair(0);
    a.put("one", &text(1, 4000));
    sync_once(&mut a, &mut b);
    let whole = std::mem::take(&mut a.sent);
    for (node, patch) in [(&mut a, r#"{"a":1}"#), (&mut b, r#"{"b":1}"#)] {
        node.merge("one", patch);
        node.restart();
    }
    sync(&mut a, &mut b);
    assert!(a.sent + b.sent < whole * 7 / 4, "{} and {} bytes for {whole}", a.sent, b.sent);
}

#[test]
fn request_that_crosses_its_document_is_answered_only_when_it_is_repeated() {
    let (mut a, b) = pair(0);
    a.put("one", "{}");
    a.take_frames();
    for answers in [0, 1] {
        a.receive(&b, Frame::Want(vec![(crate::node::key("one"), None)]));
        assert_eq!(a.take_frames().len(), answers);
    }
}

#[test]
fn idle_nodes_compare_every_ten_minutes_and_soon_after_a_change() {
    let (mut a, _) = pair(1);
    let roots_in = |node: &mut TestNode, minutes| {
        (0..minutes * 6).for_each(|_| node.advance(Duration::from_secs(10)));
        node.take_frames().iter().filter(|frame| matches!(frame, Frame::Root(_))).count()
    };
    assert!((5..=6).contains(&roots_in(&mut a, 60)));
    a.put("one", "{}");
    assert_eq!(roots_in(&mut a, 2), 1);
}

#[test]
fn policy_sets_the_priority_of_waiting_documents_also_after_a_restart() {
    let fill = |node: &mut TestNode, round: u64| {
        for collection in ["charts", "orders"] {
            (0..90).for_each(|n| node.put(&format!("{collection}/{n}"), &text(round * 100 + n, 400)));
        }
    };
    for favoured in ["charts", "orders"] {
        let (mut a, b) = pair(0);
        fill(&mut a, 0);
        let policy = Policy { priority: Some(PriorityClass::High), ..Policy::default() };
        a.put(&format!("{POLICY_COLLECTION}/{favoured}"), &policy.to_document().to_json());
        for round in 1..=2 {
            let sent: Vec<_> = (0..3).flat_map(|_| next_second(&mut a, &b)).take(15).collect();
            assert_eq!(sent.iter().filter(|collection| *collection == favoured).count(), 12, "{sent:?}");
            a.restart();
            a.connect(&b);
            fill(&mut a, round);
        }
    }
}

#[test]
fn change_is_not_pushed_back_to_its_writer() {
    // The second is long enough to be compressed.
    for content in [text(1, 32), format!(r#"{{"text":"{}"}}"#, "long ".repeat(200))] {
        for (neighbour, pushes) in [(1, 0), (4, 2)] {
            let [mut writer, first, mut second] = [1, 2, 3].map(TestNode::new);
            writer.connect(&first);
            second.connect(&first);
            second.connect(&TestNode::new(neighbour));
            let is_content = |frame: &Frame| matches!(frame, Frame::Docs(_));
            let mut pushed = 0;
            for content in [&content, "{}"] {
                writer.put("log", content);
                writer.flight().into_iter().filter(is_content).for_each(|frame| second.receive(&first, frame));
                pushed += second.flight().into_iter().filter(is_content).count();
                assert_eq!(second.read("log"), writer.read("log"));
            }
            assert_eq!(pushed, pushes, "to node {neighbour}");
        }
    }
}

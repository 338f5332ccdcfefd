//! What a node has replicated before it shuts down.

use crate::node::{TOMBSTONE_TTL, TestNode, exchange, part, sync, sync_once};
use peat_node_core::event::{Condition, Edit};
use peat_node_core::ids::RequestId;
use peat_node_core::sync::frame::{Frame, PushMode, VERSION_2, VERSION_3};
use peat_node_core::{Input, Replication};
use std::time::Duration;

#[test]
fn write_is_pushed_to_one_neighbour_even_if_all_are_lazy() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    sync(&mut a, &mut b);
    a.receive(&b, Frame::SetPushMode(PushMode::Lazy));
    a.put("last", r#"{"words":true}"#);
    let sent = a.take_frames();
    let is_document = |frame: &Frame| matches!(frame, Frame::Docs(docs) if docs.len() == 1);
    assert!(sent.iter().any(is_document), "{sent:?}");
    assert_eq!(a.backlog(), 0);
}

#[test]
fn node_that_shuts_down_accepts_nothing_and_sends_everything() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    sync(&mut a, &mut b);
    a.put("mine", r#"{"n":1}"#);
    a.shut_down();
    b.put("theirs", r#"{"n":2}"#);
    assert!(!exchange(&mut a, &mut b, 10_000), "the nodes must stay different");
    assert_eq!((a.backlog(), a.read("theirs")), (0, None));
    assert_eq!(b.read("mine").unwrap(), r#"{"n":1}"#);
}

#[test]
fn peer_counts_once_it_has_acknowledged_everything() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    sync(&mut a, &mut b);
    a.put("last", r#"{"n":1}"#);
    let sent = a.take_frames();
    assert_eq!(a.unacknowledged(), 0, "no caller waits");
    a.await_peers(true);
    assert_eq!(a.unacknowledged(), 1, "sent but not acknowledged");
    let asked = a.take_frames();
    assert!(matches!(asked.as_slice(), [Frame::Probe(_)]), "{asked:?}");
    sent.into_iter().chain(asked).for_each(|frame| b.receive(&a, frame));
    b.take_frames().into_iter().for_each(|frame| a.receive(&b, frame));
    assert_eq!((a.unacknowledged(), b.read("last").as_deref()), (0, Some(r#"{"n":1}"#)));
    a.put("more", r#"{"n":2}"#);
    assert_eq!(a.unacknowledged(), 1, "and again");
    assert!(exchange(&mut a, &mut b, 100));
    assert_eq!(a.unacknowledged(), 0);
    a.await_peers(false);
    a.put("later", r#"{"n":3}"#);
    assert!(!a.take_frames().iter().any(|frame| matches!(frame, Frame::AckRequest(_))), "no caller waits");
}

#[test]
fn documents_lost_with_an_earlier_connection_count_as_missing() {
    let (mut a, mut b) = (TestNode::new(2), TestNode::new(1));
    sync(&mut a, &mut b);
    a.put("lost", r#"{"n":1}"#);
    assert!(!a.take_frames().is_empty(), "the document was sent");
    part(&mut a, &mut b);
    assert!(a.has_unreplicated_write());
    a.connect(&b);
    b.connect(&a);
    a.await_peers(true);
    assert_eq!(a.unacknowledged(), 1, "before any comparison");
    assert!(exchange(&mut a, &mut b, 100));
    assert_eq!((a.unacknowledged(), a.has_unreplicated_write()), (0, false));
    assert!(b.read("lost").is_some());
}

#[test]
fn peer_with_more_documents_acknowledges_those_of_this_node() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    (0..100).for_each(|n| a.put(&format!("mine-{n}"), r#"{"n":1}"#));
    sync(&mut a, &mut b);
    a.shut_down();
    (0..100).for_each(|n| b.put(&format!("theirs-{n}"), r#"{"n":2}"#));
    a.await_peers(true);
    assert!(!exchange(&mut a, &mut b, 100), "the nodes must stay different");
    assert_eq!((a.unacknowledged(), b.leaving(), a.leaving()), (0, 1, 0));
}

#[test]
fn equal_root_shows_that_a_peer_has_every_write() {
    for (one, other) in [(1, 2), (2, 1)] {
        let (mut a, mut b) = (TestNode::new(one), TestNode::new(other));
        sync(&mut a, &mut b);
        assert!(!a.has_unreplicated_write(), "no local write yet");
        a.put("first", r#"{"n":1}"#);
        assert!(exchange(&mut a, &mut b, 100) && a.has_unreplicated_write());
        for _ in 0..5 {
            a.advance(Duration::from_secs(6));
            b.advance(Duration::from_secs(6));
            exchange(&mut a, &mut b, 100);
        }
        assert!(!a.has_unreplicated_write(), "whichever side opens the comparisons");
        a.restart();
        assert!(a.has_unreplicated_write(), "a new process cannot know");
    }
}

#[test]
fn two_nodes_that_shut_down_at_once_stop_sending() {
    let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
    sync(&mut a, &mut b);
    a.put("late", r#"{"n":1}"#);
    b.shut_down();
    a.shut_down();
    a.await_peers(true);
    for _ in 0..10 {
        a.take_frames().into_iter().for_each(|frame| b.receive(&a, frame));
        b.take_frames().into_iter().for_each(|frame| a.receive(&b, frame));
    }
    assert!(a.take_frames().is_empty() && b.take_frames().is_empty(), "both nodes must be silent");
    assert_eq!((a.unacknowledged(), b.read("late")), (1, None), "the write must count as unacknowledged");
    assert_eq!((a.leaving(), b.leaving()), (1, 1));
}

#[test]
fn repeatedly_written_document_is_acknowledged() {
    for version in [VERSION_2, VERSION_3] {
        let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
        a.version = version;
        sync(&mut a, &mut b);
        for n in 0..20 {
            a.put("position", &format!(r#"{{"n":{n}}}"#));
            assert!(exchange(&mut a, &mut b, 100));
        }
        a.await_peers(true);
        assert_eq!(a.unacknowledged(), 1);
        assert!(exchange(&mut a, &mut b, 100));
        assert_eq!(a.unacknowledged(), 0, "version {version}");
    }
}

#[test]
fn copy_at_a_peer_that_shuts_down_counts_until_it_is_gone() {
    let (mut a, mut b, mut c) = (TestNode::new(1), TestNode::new(2), TestNode::new(3));
    let hand_over = |from: &mut TestNode, to: &mut TestNode| {
        from.await_peers(true);
        exchange(from, to, 100);
        from.await_peers(false);
    };
    a.put("only", r#"{"n":1}"#);
    sync(&mut a, &mut b);
    hand_over(&mut a, &mut b);
    assert_eq!(a.replication(), Replication::Replicated);
    b.shut_down();
    hand_over(&mut a, &mut b);
    assert_eq!(
        (a.replication(), a.unacknowledged()),
        (Replication::PeerLeaving, 0),
        "the copy of a leaving peer is not permanent"
    );
    a.disconnect();
    sync(&mut a, &mut c);
    hand_over(&mut a, &mut c);
    assert_eq!(a.replication(), Replication::Replicated);
}

#[test]
fn node_that_shuts_down_learns_of_collected_deletes_once() {
    let (mut here, mut away) = (TestNode::new(1), TestNode::new(2));
    (0..100).for_each(|n| here.put(&format!("old-{n}"), r#"{"n":1}"#));
    here.put("kept", r#"{"n":1}"#);
    sync_once(&mut here, &mut away);
    for n in 0..100 {
        here.write(&format!("old-{n}"), Edit::Delete, Condition::Always).unwrap();
    }
    [&mut here, &mut away].into_iter().for_each(|node| node.collect_after(TOMBSTONE_TTL * 2));
    away.put("new", r#"{"n":2}"#);
    away.shut_down();
    away.await_peers(true);
    away.sent = 0;
    assert!(!exchange(&mut away, &mut here, 1000), "the nodes must stay different");
    assert_eq!((away.unacknowledged(), here.read("old-1"), here.replicated_rows()), (0, None, 2));
    assert!(away.sent < 100_000, "{} bytes", away.sent);
}

#[test]
fn write_into_a_dead_connection_is_unsent_however_that_ends() {
    for end in ["disconnect", "revoke", "shutdown", "kill"] {
        let (mut a, mut b) = (TestNode::new(1), TestNode::new(2));
        sync(&mut a, &mut b);
        a.put("lost", r#"{"n":1}"#);
        assert!(!a.flight().is_empty(), "the document was sent");
        a.advance(Duration::from_secs(2));
        match end {
            "disconnect" => a.tell(Input::Disconnect { request: RequestId(0), peer: b.me }),
            "revoke" => a.tell(Input::Revoke { peers: [b.me].into() }),
            "shutdown" => {
                a.shut_down();
                a.disconnect();
            }
            _ => a.restart(),
        }
        assert_eq!(a.stats().unsent.documents, 1, "{end}");
    }
}

//! Tests of the order of effects, group commit, and recovery from failed commits.

use super::*;
use crate::changes::{CollectionFilter, FeedEvent};
use crate::handle::{Backend, NodeHandle};
use crate::quota::QuotaLimits;
use futures::StreamExt as _;
use peat_node_core::docs::Document;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::event::{Condition, Direction, Edit, Source, WriteOptions};
use peat_node_core::ids::{Collection, ConnId, Key, PeerId};
use peat_node_core::sync::frame::{Frame, Payload};
use peat_node_core::timestamp::Timestamp;
use peat_node_core::{NetworkAction, Replication};
use peat_node_messages::NoTraffic;
use peat_store::MemoryStore;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use std::sync::Mutex;
use tokio::sync::Semaphore;

const ME: PeerId = PeerId([1; 32]);
const PEER: PeerId = PeerId([2; 32]);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Records each action of the driver with the sequence number that was durable by then.
#[derive(Clone)]
struct RecordingNetwork {
    store: Arc<MemoryStore>,
    actions: Arc<Mutex<Vec<(String, Seq)>>>,
}

impl Network for RecordingNetwork {
    fn execute(&self, action: NetworkAction) {
        let name = match action {
            NetworkAction::Send { .. } => "send".to_owned(),
            NetworkAction::Dial { peer, addresses, .. } => format!("dial {} {}", peer.0[0], addresses.join(",")),
            NetworkAction::Close { reason, .. } => format!("close {reason:?}"),
        };
        self.actions.lock().unwrap().push((name, self.store.last_seq()));
    }
}

struct Fixture {
    store: Arc<MemoryStore>,
    messages: mpsc::Sender<Message>,
    actions: Arc<Mutex<Vec<(String, Seq)>>>,
    view: Arc<ArcSwapOption<NodeView>>,
    metrics: Arc<DriverMetrics>,
    indexes: Arc<Indexes>,
    running: Running,
}

impl Fixture {
    async fn start() -> Self {
        Self::start_with(Arc::default()).await
    }

    async fn start_with(store: Arc<MemoryStore>) -> Self {
        let (messages, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let actions = Arc::default();
        let network = RecordingNetwork { store: Arc::clone(&store), actions: Arc::clone(&actions) };
        let (view, metrics): (_, Arc<DriverMetrics>) = (Arc::default(), Arc::default());
        let config = Config::new(ME, [3; 16], [4; 32], 1 << 20, Duration::from_secs(3600));
        let indexes = Arc::new(Indexes::new(Arc::clone(&store) as _, Default::default(), "/nonexistent".into()));
        let setup = Setup {
            config,
            quotas: QuotaLimits::default(),
            budget: Arc::default(),
            store: Arc::clone(&store) as Arc<dyn Store>,
            indexes: Arc::clone(&indexes),
            network,
            messages: receiver,
            view: Arc::clone(&view),
            metrics: Arc::clone(&metrics),
        };
        let running = start(setup).await.unwrap();
        Self { store, indexes, messages, actions, view, metrics, running }
    }

    async fn call(&self, request: Request) -> Result<Reply, RequestError> {
        let (answer, answered) = oneshot::channel();
        self.messages.send(Message::Request { request, answer }).await.unwrap();
        tokio::time::timeout(TIMEOUT, answered).await.unwrap().unwrap()
    }

    async fn put(&self, id: &str, json: &str) -> Result<Reply, RequestError> {
        let edit = Edit::Put(Document::parse(json).unwrap());
        self.call(Request::Write { key: key(id), edit, options: Condition::Always.into() }).await
    }

    async fn event(&self, input: Input) {
        self.messages.send(Message::Event(input)).await.unwrap();
    }

    async fn view(&self) -> Arc<NodeView> {
        let (answer, view) = oneshot::channel();
        self.messages.send(Message::View(answer)).await.unwrap();
        tokio::time::timeout(TIMEOUT, view).await.unwrap().unwrap()
    }

    /// Connects [`PEER`].
    async fn connect_peer(&self) -> ConnId {
        let conn = ConnId(1);
        let (capabilities, link) = (Default::default(), peat_node_core::link::Link::FAST);
        self.event(Input::Connected {
            conn,
            peer: PEER,
            direction: Direction::In,
            version: 3,
            capabilities,
            link,
            origin: Default::default(),
        })
        .await;
        conn
    }

    async fn until(&self, holds: impl Fn(&Self) -> bool) {
        let reached = async {
            while !holds(self) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, reached).await.unwrap();
    }

    fn handle(&self) -> NodeHandle {
        let handle = NodeHandle::starting(ME, Arc::new(NoTraffic));
        handle.attach(Backend {
            silence: Default::default(),
            indexes: Arc::clone(&self.indexes),
            budget: Arc::default(),
            hold: Arc::default(),
            epoch: 0,
            contents: None,
            commands: None,
            messages: self.messages.clone(),
            store: Arc::clone(&self.store) as Arc<dyn Store>,
            committed: self.running.committed.clone(),
            recent: Arc::clone(&self.running.recent),
            read_view: self.running.read_view.clone(),
            bundles: mpsc::channel(1).0,
            peers_known: watch::channel(false).1,
            document_cipher: peat_store::encryption::documents::DocumentCipher::default(),
            kinds: peat_node_core::docs::Kinds::default(),
            tombstone_ttl: Duration::ZERO,
            relay: None,
            udp: Vec::new(),
        });
        handle
    }

    fn take_actions(&self) -> Vec<(String, Seq)> {
        std::mem::take(&mut *self.actions.lock().unwrap())
    }
}

fn key(id: &str) -> Key {
    Key::new(&Collection::parse("ferries").unwrap(), id).unwrap()
}

#[tokio::test]
async fn answered_put_is_durable_and_readable() {
    let fixture = Fixture::start().await;
    fixture.put("one", r#"{"a":1}"#).await.unwrap();
    assert_eq!(*fixture.running.committed.borrow(), 1);
    assert!(fixture.store.read(&key("one")).unwrap().is_some());
    let delete = Request::Write { key: key("none"), edit: Edit::Delete, options: Condition::Always.into() };
    assert_eq!(fixture.call(delete).await, Ok(Reply::Written(None)));
    assert_eq!(fixture.view().await.stats.rows, 1);
}

#[tokio::test]
async fn unchanged_put_writes_nothing() {
    let fixture = Fixture::start().await;
    fixture.put("one", r#"{"a":1,"b":[1,2]}"#).await.unwrap();
    fixture.put("one", r#"{"b":[1,2],"a":1}"#).await.unwrap();
    assert_eq!(fixture.store.last_seq(), 1);
}

#[tokio::test]
async fn frames_are_sent_after_the_commit() {
    let fixture = Fixture::start().await;
    fixture.connect_peer().await;
    fixture.view().await;
    fixture.take_actions();
    fixture.put("one", r#"{"a":1}"#).await.unwrap();
    let actions = fixture.take_actions();
    assert!(actions.iter().any(|(name, _)| name == "send"), "{actions:?}");
    assert!(actions.iter().all(|(_, committed)| *committed == 1), "{actions:?}");
}

#[tokio::test]
async fn failed_commit_returns_an_error_and_sends_no_frame() {
    let fixture = Fixture::start().await;
    fixture.connect_peer().await;
    fixture.view().await;
    fixture.take_actions();
    fixture.store.fail_commits(true);
    let failed = fixture.put("one", r#"{"a":1}"#).await;
    assert!(
        matches!(&failed, Err(RequestError::Storage { reason, .. }) if reason.contains("made to fail by the test")),
        "{failed:?}"
    );
    assert_eq!(fixture.take_actions(), []);
    assert_eq!(fixture.view().await.stats.rows, 0);

    fixture.store.fail_commits(false);
    fixture.put("one", r#"{"a":1}"#).await.unwrap();
    assert_eq!(fixture.store.last_seq(), 1);
    assert!(fixture.take_actions().iter().any(|(name, _)| name == "send"));
    assert_eq!(fixture.view().await.stats.rows, 1);
}

#[tokio::test]
async fn probe_finds_the_disk_working_again_and_changes_no_document() {
    let fixture = Fixture::start().await;
    let commits = || fixture.metrics.health().last_commit();
    fixture.put("one", r#"{"a":1}"#).await.unwrap();
    let before = (fixture.store.read(&key("one")).unwrap(), fixture.store.last_seq());
    assert_eq!(commits(), CommitState::Durable);
    fixture.store.fail_commits(true);
    fixture.put("two", r#"{"a":1}"#).await.unwrap_err();
    assert_eq!(commits(), CommitState::Failed);
    fixture.store.fail_commits(false);
    fixture.until(|fixture| fixture.metrics.health().last_commit() == CommitState::Durable).await;
    assert_eq!((fixture.store.read(&key("one")).unwrap(), fixture.store.last_seq()), before);
    assert_eq!(fixture.store.read(&key("two")).unwrap(), None, "a refused write is not made later");
}

#[tokio::test]
async fn empty_node_accepts_documents_of_peers_after_an_outage() {
    let fixture = Fixture::start().await;
    let (conn, peer) = (fixture.connect_peer().await, PEER);
    let send = async || {
        let payload = Payload::Value { timestamp: Timestamp(7), writer: PEER, ttl: None, text: Some("{}".into()) };
        let frame = Frame::Docs(vec![(key("theirs"), [7; 16], payload)]).encode();
        let memory = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
        fixture.messages.send(Message::Frame { input: Input::Frame { conn, peer, frame }, memory }).await.unwrap();
        fixture.view().await.stats.docs_received
    };
    fixture.store.fail_commits(true);
    assert_eq!((send().await, send().await), (1, 2));
    assert_eq!(send().await, 2, "dropped after two failures");
    fixture.store.fail_commits(false);
    let stored = async {
        while fixture.store.last_seq() == 0 {
            send().await;
        }
    };
    tokio::time::timeout(TIMEOUT, stored).await.unwrap();
}

#[tokio::test]
async fn failed_commit_does_not_fail_unrelated_calls() {
    let fixture = Fixture::start().await;
    fixture.store.hold_commits(true);
    let first = fixture.put("first", "{}");
    let others = async {
        fixture.until(|fixture| fixture.store.waiting_commits() == 1).await;
        let release = async {
            fixture.until(|fixture| fixture.messages.max_capacity() - fixture.messages.capacity() == 2).await;
            fixture.store.fail_commits(true);
            fixture.store.hold_commits(false);
        };
        tokio::join!(fixture.put("second", "{}"), fixture.call(Request::Disconnect { peer: PEER }), release)
    };
    let (_, (put, disconnected, ())) = tokio::join!(first, others);
    assert!(matches!(put, Err(RequestError::Storage { .. })), "{put:?}");
    assert_eq!(disconnected, Ok(Reply::Done));
}

#[tokio::test]
async fn change_feed_has_rows_that_a_failed_commit_left_on_disk() {
    let fixture = Fixture::start().await;
    fixture.store.keep_failed_commits(true);
    fixture.store.fail_commits(true);
    fixture.put("one", r#"{"a":1}"#).await.unwrap_err();
    fixture.store.fail_commits(false);
    fixture.put("one", r#"{"a":1}"#).await.unwrap();
    assert_eq!(fixture.store.commits(), 0, "the row exists, so nothing is written");
    assert_eq!(*fixture.running.committed.borrow(), 1);
}

#[tokio::test]
async fn health_shows_a_turn_that_waits_for_the_disk() {
    let fixture = Fixture::start().await;
    let health =
        |fixture: &Fixture| (fixture.metrics.health().turn().is_some(), fixture.metrics.health().pending_calls());
    fixture.store.hold_commits(true);
    let (answer, answered) = oneshot::channel();
    let edit = Edit::Put(Document::parse("{}").unwrap());
    let request = Request::Write { key: key("one"), edit, options: Condition::Always.into() };
    fixture.messages.send(Message::Request { request, answer }).await.unwrap();
    fixture.until(|fixture| fixture.store.waiting_commits() == 1).await;
    assert_eq!(health(&fixture), (true, 1));
    fixture.store.hold_commits(false);
    answered.await.unwrap().unwrap();
    fixture.until(|fixture| health(fixture) == (false, 0)).await;
}

#[tokio::test]
async fn expired_document_is_counted_once() {
    let fixture = Fixture::start().await;
    let handle = fixture.handle();
    let terms = WriteOptions { ttl: Ttl::from_secs(1), ..WriteOptions::default() };
    let edit = Edit::Put(Document::parse(r#"{"a":1}"#).unwrap());
    fixture.call(Request::Write { key: key("one"), edit, options: terms }).await.unwrap();
    let mut registry = Registry::default();
    fixture.metrics.register(&mut registry);
    let counted = async || {
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        text.contains("documents_expired_total 1\n")
    };
    let once = async {
        while !counted().await {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, once).await.unwrap();
    fixture.event(Input::Expire { keys: vec![key("one"), key("none")] }).await;
    fixture.view().await;
    assert!(counted().await, "counted once");
    assert_eq!(handle.get(key("one")).await.unwrap(), None);
}

#[tokio::test]
async fn peers_are_dialled_while_commits_fail() {
    let fixture = Fixture::start().await;
    fixture.store.fail_commits(true);
    fixture.event(Input::AddCandidate { source: Source::Flag, peer: PEER, addresses: vec!["h:1".to_owned()] }).await;
    let view = fixture.view().await;
    assert_eq!(view.peers.len(), 1);
    assert_eq!(fixture.take_actions(), [("dial 2 h:1".to_owned(), 0)]);
}

#[tokio::test]
async fn documents_are_unreplicated_until_a_peer_has_the_same_digest() {
    let fixture = Fixture::start().await;
    assert_eq!(fixture.view().await.stats.replication, Replication::Replicated);
    fixture.put("one", r#"{"a":1}"#).await.unwrap();
    let (conn, peer) = (fixture.connect_peer().await, PEER);
    let stats = fixture.view().await.stats;
    assert_eq!(stats.replication, Replication::Unreplicated, "a connection alone proves nothing");
    for (root, expected) in [(0, Replication::Unreplicated), (stats.digest, Replication::Replicated)] {
        let frame = Frame::Root(root).encode();
        fixture.event(Input::Frame { conn, peer, frame }).await;
        assert_eq!(fixture.view().await.stats.replication, expected);
    }
}

#[tokio::test]
async fn driver_stops_and_closes_its_queue() {
    let fixture = Fixture::start().await;
    fixture.messages.send(Message::Stop).await.unwrap();
    tokio::time::timeout(TIMEOUT, fixture.running.ended).await.unwrap().unwrap_err();
    fixture.messages.closed().await;
    assert!(fixture.view.load().is_some());
}

#[tokio::test]
async fn waiting_callers_share_a_commit() {
    let fixture = Arc::new(Fixture::start().await);
    fixture.store.hold_commits(true);
    let put = |i: usize| {
        let fixture = Arc::clone(&fixture);
        tokio::spawn(async move { fixture.put(&format!("{i}"), r#"{"a":1}"#).await })
    };
    let mut callers = vec![put(0)];
    fixture.until(|fixture| fixture.store.waiting_commits() == 1).await;
    callers.extend((1..200).map(put));
    // All others wait in the queue while the disk is busy.
    fixture.until(|fixture| fixture.messages.max_capacity() - fixture.messages.capacity() == 199).await;
    fixture.store.hold_commits(false);
    for caller in callers {
        caller.await.unwrap().unwrap();
    }
    assert_eq!(fixture.store.commits(), 2, "one for the first, one for all others");
    assert_eq!(fixture.store.last_seq(), 200);
    assert_eq!(fixture.view().await.stats.rows, 200);
}

#[tokio::test]
async fn reads_do_not_wait_for_a_commit() {
    let fixture = Fixture::start().await;
    let handle = fixture.handle();
    fixture.put("one", r#"{"a":1}"#).await.unwrap();
    fixture.store.hold_commits(true);
    let writer = handle.clone();
    let put = tokio::spawn(async move { writer.put(key("two"), Document::parse("{}").unwrap()).await });
    fixture.until(|fixture| fixture.store.waiting_commits() > 0).await;
    let reads = async {
        assert_eq!(handle.get(key("one")).await.unwrap().unwrap().to_json(), r#"{"a":1}"#);
        assert_eq!(handle.get(key("two")).await.unwrap(), None, "not durable yet");
        assert_eq!(handle.status().endpoint, ME);
        let ids: Vec<_> = handle.list(&Collection::parse("ferries").unwrap()).unwrap().collect().await;
        assert_eq!(ids.len(), 1);
        let mut changes = handle.changes(None, CollectionFilter::All).unwrap();
        assert!(matches!(changes.next().await, Some(Ok(FeedEvent::Change(_)))));
    };
    tokio::time::timeout(TIMEOUT, reads).await.unwrap();
    assert!(!put.is_finished());
    fixture.store.hold_commits(false);
    put.await.unwrap().unwrap();
    assert!(handle.get(key("two")).await.unwrap().is_some());
}

#[tokio::test]
async fn recent_changes_are_served_without_reading_the_log() {
    let fixture = Fixture::start().await;
    let handle = fixture.handle();
    for n in 0..100 {
        fixture.put(&n.to_string(), r#"{"a":1}"#).await.unwrap();
    }
    let first = async |after| {
        let mut changes = handle.changes(Some(after), CollectionFilter::All).unwrap();
        tokio::time::timeout(TIMEOUT, changes.next()).await.unwrap().unwrap().unwrap()
    };
    first(99).await;
    assert_eq!(fixture.store.log_reads(), 0, "a subscriber that keeps up");
    fixture.put("wide", &format!(r#"{{"a":"{}"}}"#, "b".repeat(2 << 20))).await.unwrap();
    first(99).await;
    assert!(fixture.store.log_reads() > 0, "a subscriber that is behind");
}

#[tokio::test]
async fn write_is_refused_while_the_ledger_cannot_be_read_and_the_node_recovers() {
    let fixture = Fixture::start().await;
    // More than the engine remembers.
    for id in 0..6000 {
        fixture.put(&id.to_string(), r#"{"old":1}"#).await.unwrap();
    }
    let before = fixture.view().await.stats.digest;
    fixture.store.fail_ledger_reads(Some(b""));
    for id in ["0", "1", "new"] {
        let refusal = fixture.put(id, r#"{"new":1}"#).await.unwrap_err().to_string();
        assert!(refusal.contains("ledger of keys"), "{refusal}");
    }
    assert_eq!((fixture.store.last_seq(), fixture.metrics.health().last_commit()), (6000, CommitState::Failed));
    assert!(fixture.view().await.stats.unsent.documents >= 6000, "a record that cannot be read is no receipt");

    fixture.store.fail_ledger_reads(None);
    fixture.until(|fixture| fixture.metrics.health().last_commit() == CommitState::Durable).await;
    assert_eq!(fixture.view().await.stats.digest, before);
    fixture.put("0", r#"{"new":1}"#).await.unwrap();
    assert_eq!(fixture.view().await.stats.rows, 6000);
}

#[tokio::test]
async fn new_ledger_leaves_the_last_space_to_deletes() {
    let earlier = Fixture::start().await;
    earlier.put("a", "{}").await.unwrap();
    let row = earlier.store.read(&key("a")).unwrap().unwrap().bytes;
    let write =
        || peat_node_core::event::Write { row: row.clone(), history: None, visible: true, is_local: false, place: 0 };
    let store = Arc::new(MemoryStore::default());
    store.commit(&(0..10_000).map(|id| (key(&id.to_string()), write())).collect()).unwrap();
    store.set_free_bytes(1 << 20);

    let fixture = Fixture::start_with(Arc::clone(&store)).await;
    let delete = |id| Request::Write { key: key(id), edit: Edit::Delete, options: Condition::Always.into() };
    fixture.call(delete("0")).await.unwrap();
    assert_eq!((store.last_seq(), store.is_ledger_current()), (10_001, false));

    store.set_free_bytes(1 << 30);
    fixture.call(delete("1")).await.unwrap();
    assert!(store.is_ledger_current());
    let digest = fixture.view().await.stats.digest;
    let stats = Fixture::start_with(store).await.view().await.stats;
    assert_eq!((stats.digest, stats.tombstones, stats.unsent.documents), (digest, 2, 10_000));
}

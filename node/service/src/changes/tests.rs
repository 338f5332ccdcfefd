//! Tests of the change feed, with rows written by the engine but without a driver.

use super::*;
use futures::stream::BoxStream;
use peat_node_core::docs::Document;
use peat_node_core::event::{Condition, Edit};
use peat_node_core::ids::{PeerId, RequestId};
use peat_node_core::{Config, Input, MeshEngine, Now, Outputs, ReadError, Rows};
use peat_store::{MemoryStore, PAGE_ROWS};
use std::time::Duration;

const COMPLETE: &str = "complete";

struct Fixture {
    store: Arc<MemoryStore>,
    node: MeshEngine,
    committed: watch::Sender<Seq>,
    recent: Arc<RecentChanges>,
    subscribers: Arc<Subscribers>,
}

struct StoredRows<'a>(&'a MemoryStore);

impl Rows for StoredRows<'_> {
    fn read(&self, key: &Key) -> Result<Option<Vec<u8>>, ReadError> {
        self.0.read(key).map(|row| row.map(|row| row.bytes)).map_err(|error| ReadError(Box::new(error)))
    }

    fn history(&self, key: &Key, count: u16) -> Result<Option<Vec<u8>>, ReadError> {
        self.0.history(key, count).map_err(|error| ReadError(Box::new(error)))
    }
}

impl Fixture {
    fn new() -> Self {
        let config = Config::new(PeerId([1; 32]), [2; 16], [3; 32], 1 << 20, Duration::from_secs(3600));
        let (store, recent) = (Arc::<MemoryStore>::default(), Arc::default());
        let node = MeshEngine::new(config, std::rc::Rc::new(crate::driver::StoreLedger(store.clone())));
        Self { store, node, committed: watch::channel(0).0, recent, subscribers: Arc::default() }
    }

    fn handle(&mut self, input: Input) {
        let now =
            Now { wall: Duration::from_secs(1_800_000_000), uptime: Duration::from_secs(1), is_synchronised: false };
        let mut outputs = Outputs::default();
        self.node.handle(now, input, &StoredRows(&self.store), &mut outputs);
        let seq = self.store.commit(&outputs.writes).unwrap();
        self.recent.push(seq, outputs.writes, |_| false);
        self.committed.send_replace(seq);
    }

    fn write(&mut self, key: Key, edit: Edit) {
        self.handle(Input::Write { request: RequestId(1), key, edit, options: Condition::Always.into() });
    }

    fn put(&mut self, collection: &str, id: &str, value: u32) {
        let document = Document::parse(&format!("{{\"v\":{value}}}")).unwrap();
        self.write(key(collection, id), Edit::Put(document));
    }

    fn delete(&mut self, collection: &str, id: &str) {
        self.write(key(collection, id), Edit::Delete);
    }

    fn follow(&self, after: Option<Seq>, filter: CollectionFilter) -> BoxStream<'static, Result<FeedEvent, FeedError>> {
        let store: Arc<dyn Store> = Arc::clone(&self.store) as Arc<dyn Store>;
        let (recent, subscribers) = (Arc::clone(&self.recent), Arc::clone(&self.subscribers));
        let read_view = watch::channel(Arc::default()).1;
        let source = FeedSource { store, committed: self.committed.subscribe(), recent, read_view, subscribers };
        source.follow(after.into(), filter, DocumentCipher::default()).boxed()
    }
}

fn key(collection: &str, id: &str) -> Key {
    Key::new(&Collection::parse(collection).unwrap(), id).unwrap()
}

/// The next `count` changes as text: `collection/id=value`, or `-collection/id`; `complete` at the end of the snapshot.
async fn next(changes: &mut BoxStream<'static, Result<FeedEvent, FeedError>>, count: usize) -> Vec<String> {
    let mut texts = Vec::new();
    while texts.len() < count {
        let next = tokio::time::timeout(Duration::from_secs(10), changes.next()).await;
        texts.push(match next.expect("a change in time").unwrap().unwrap() {
            FeedEvent::Change(Change { key, json: Some(json), .. }) => {
                format!("{key:?}={}", Document::parse(&json).unwrap().to_map()["v"])
            }
            FeedEvent::Change(Change { key, json: None, .. }) => format!("-{key:?}"),
            FeedEvent::SnapshotComplete { .. } => COMPLETE.to_owned(),
        });
    }
    texts
}

async fn is_silent(changes: &mut BoxStream<'static, Result<FeedEvent, FeedError>>) -> bool {
    futures::poll!(changes.next()).is_pending() && {
        tokio::task::yield_now().await;
        tokio::time::timeout(Duration::from_millis(50), changes.next()).await.is_err()
    }
}

#[tokio::test]
async fn changes_follow_a_snapshot_of_live_documents() {
    let mut fixture = Fixture::new();
    fixture.put("ferries", "b", 1);
    fixture.put("ferries", "a", 1);
    fixture.put("ferries", "gone", 1);
    fixture.delete("ferries", "gone");
    let mut changes = fixture.follow(None, CollectionFilter::All);
    assert_eq!(next(&mut changes, 3).await, ["ferries/a=1", "ferries/b=1", COMPLETE]);
    fixture.put("ferries", "c", 2);
    fixture.delete("ferries", "a");
    assert_eq!(next(&mut changes, 2).await, ["ferries/c=2", "-ferries/a"]);
    assert!(is_silent(&mut changes).await);
}

#[tokio::test]
async fn writes_during_the_snapshot_are_sent_once() {
    let mut fixture = Fixture::new();
    for id in ["a", "b", "c", "gone"] {
        fixture.put("ferries", id, 1);
    }
    let mut changes = fixture.follow(None, CollectionFilter::All);
    fixture.put("ferries", "b", 2);
    fixture.put("ferries", "d", 2);
    fixture.delete("ferries", "gone");
    let expected = ["ferries/a=1", "ferries/b=2", "ferries/c=1", "ferries/d=2", COMPLETE, "-ferries/gone"];
    assert_eq!(next(&mut changes, 6).await, expected);
    fixture.put("ferries", "b", 3);
    assert_eq!(next(&mut changes, 1).await, ["ferries/b=3"]);
    assert!(is_silent(&mut changes).await);
}

#[tokio::test]
async fn snapshot_includes_a_document_that_is_rewritten_all_the_time() {
    let mut fixture = Fixture::new();
    let ids: Vec<String> = (0..2 * PAGE_ROWS).map(|id| format!("{id:06}")).collect();
    ids.iter().for_each(|id| fixture.put("ferries", id, 1));
    let mut changes = fixture.follow(None, CollectionFilter::All);
    let mut events = Vec::new();
    while events.last().is_none_or(|last| last != COMPLETE) {
        fixture.put("ferries", "001000", events.len() as u32);
        events.extend(next(&mut changes, 1).await);
    }
    assert_eq!(events.len(), ids.len() + 1);
    assert!(events[1000].starts_with("ferries/001000="), "{}", events[1000]);
    let last = format!("ferries/001000={}", ids.len());
    assert_eq!(next(&mut changes, 1).await, [last], "then its last version");
    assert!(is_silent(&mut changes).await);
}

#[tokio::test]
async fn feed_resumes_from_the_end_of_a_snapshot_without_a_gap() {
    let mut fixture = Fixture::new();
    fixture.put("ferries", "a", 1);
    let mut changes = fixture.follow(None, CollectionFilter::All);
    fixture.put("ferries", "b", 2);
    assert_eq!(next(&mut changes, 2).await, ["ferries/a=1", "ferries/b=2"]);
    let Some(Ok(FeedEvent::SnapshotComplete { resume })) = changes.next().await else {
        panic!("no end of the snapshot")
    };
    fixture.put("ferries", "c", 3);
    let mut again = fixture.follow(Some(resume), CollectionFilter::All);
    assert_eq!(next(&mut again, 2).await, ["ferries/b=2", "ferries/c=3"], "without another end of a snapshot");
    assert!(is_silent(&mut again).await);
}

#[tokio::test]
async fn subscriber_that_keeps_up_gets_every_version() {
    let mut fixture = Fixture::new();
    let mut changes = fixture.follow(None, CollectionFilter::All);
    assert_eq!(next(&mut changes, 1).await, [COMPLETE]);
    fixture.put("ferries", "a", 1);
    fixture.put("ferries", "a", 2);
    fixture.delete("ferries", "a");
    fixture.put("ferries", "a", 3);
    fixture.put("ferries", "a", 3);
    assert_eq!(next(&mut changes, 4).await, ["ferries/a=1", "ferries/a=2", "-ferries/a", "ferries/a=3"]);
    assert!(is_silent(&mut changes).await, "a put of the same content is no event");
}

#[tokio::test]
async fn slow_subscriber_gets_the_last_version_of_every_document() {
    let mut fixture = Fixture::new();
    let mut changes = fixture.follow(None, CollectionFilter::All);
    assert_eq!(next(&mut changes, 1).await, [COMPLETE]);
    let text = "wide".repeat(2000);
    for value in 0..50 {
        for id in 0..20 {
            let document = Document::parse(&format!("{{\"v\":{value},\"text\":\"{text}\"}}")).unwrap();
            fixture.write(key("ferries", &format!("{id:02}")), Edit::Put(document));
        }
    }
    let expected: Vec<String> = (0..20).map(|id| format!("ferries/{id:02}=49")).collect();
    assert_eq!(next(&mut changes, 20).await, expected);
    assert!(is_silent(&mut changes).await);
}

#[tokio::test]
async fn several_pages_of_changes_arrive_in_order() {
    let mut fixture = Fixture::new();
    let mut changes = fixture.follow(None, CollectionFilter::All);
    assert_eq!(next(&mut changes, 1).await, [COMPLETE]);
    let ids: Vec<String> = (0..3 * LOG_PAGE + 1).map(|id| format!("{id:06}")).collect();
    ids.iter().for_each(|id| fixture.put("ferries", id, 1));
    let expected: Vec<String> = ids.iter().map(|id| format!("ferries/{id}=1")).collect();
    assert_eq!(next(&mut changes, ids.len()).await, expected);
    let mut resumed = fixture.follow(Some(LOG_PAGE as Seq), CollectionFilter::All);
    assert_eq!(next(&mut resumed, 2 * LOG_PAGE + 1).await, expected[LOG_PAGE..]);
    assert!(is_silent(&mut resumed).await);
}

#[tokio::test]
async fn feed_has_only_the_selected_collections() {
    let mut fixture = Fixture::new();
    for collection in ["ferries", "ferriesx", "cars", "zoo"] {
        fixture.put(collection, "one", 1);
    }
    let filter = CollectionFilter::new(["ferries", "zoo"].map(|name| Collection::parse(name).unwrap()), "");
    let mut changes = fixture.follow(None, filter);
    assert_eq!(next(&mut changes, 3).await, ["ferries/one=1", "zoo/one=1", COMPLETE]);
    fixture.put("cars", "two", 1);
    fixture.put("zoo", "two", 1);
    assert_eq!(next(&mut changes, 1).await, ["zoo/two=1"]);
    assert_eq!(CollectionFilter::new([], ""), CollectionFilter::All);
}

#[tokio::test]
async fn delete_of_a_missing_document_is_no_event() {
    let mut fixture = Fixture::new();
    let mut changes = fixture.follow(None, CollectionFilter::All);
    assert_eq!(next(&mut changes, 1).await, [COMPLETE]);
    fixture.put("ferries", "one", 1);
    fixture.delete("ferries", "one");
    fixture.delete("ferries", "one");
    fixture.delete("ferries", "never");
    assert_eq!(next(&mut changes, 2).await, ["ferries/one=1", "-ferries/one"]);
    assert!(is_silent(&mut changes).await);
}

#[tokio::test]
async fn position_of_the_slowest_open_feed_is_known() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.subscribers.slowest(), (0, None));
    let (mut quick, mut slow) =
        (fixture.follow(None, CollectionFilter::All), fixture.follow(None, CollectionFilter::All));
    for changes in [&mut quick, &mut slow] {
        assert_eq!(next(changes, 1).await, [COMPLETE]);
    }
    for id in ["a", "b", "c"] {
        fixture.put("ferries", id, 1);
        next(&mut quick, 1).await;
    }
    assert_eq!(fixture.subscribers.slowest(), (2, Some(0)));
    next(&mut slow, 3).await;
    assert_eq!(fixture.subscribers.slowest(), (2, Some(3)));
    drop(slow);
    assert_eq!(fixture.subscribers.slowest(), (1, Some(3)));
    let _resumed = fixture.follow(Some(1), CollectionFilter::All);
    assert_eq!(fixture.subscribers.slowest(), (2, Some(1)), "counted before its first event");
}

#[tokio::test]
async fn feed_ends_with_the_driver() {
    let fixture = Fixture::new();
    let mut changes = fixture.follow(None, CollectionFilter::All);
    assert_eq!(next(&mut changes, 1).await, [COMPLETE]);
    drop(fixture.committed);
    assert!(matches!(changes.next().await, Some(Err(FeedError::Stopped))));
    assert!(changes.next().await.is_none());
}

#[tokio::test]
async fn feed_ends_with_an_error_when_documents_are_quarantined() {
    let mut fixture = Fixture::new();
    fixture.put("ferries", "a", 1);
    let mut changes = fixture.follow(None, CollectionFilter::All);
    assert_eq!(next(&mut changes, 2).await, ["ferries/a=1", COMPLETE]);
    fixture.put("ferries", "damaged", 1);
    fixture.store.load(&|found, _| found != key("ferries", "damaged")).unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(10), changes.next()).await.unwrap().unwrap();
    assert!(matches!(ended, Err(FeedError::ResyncRequired)), "{ended:?}");
    let mut again = fixture.follow(None, CollectionFilter::All);
    assert_eq!(next(&mut again, 2).await, ["ferries/a=1", COMPLETE]);
}

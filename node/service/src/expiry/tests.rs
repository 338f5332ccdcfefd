use super::*;
use peat_node_core::docs::Document;
use peat_node_core::event::{Condition, Edit};
use peat_node_core::ids::{PeerId, RequestId};
use peat_node_core::{Config, MeshEngine, Now, Outputs, ReadError, Rows};
use peat_store::MemoryStore;
use std::rc::Rc;

const HOUR: Duration = Duration::from_secs(3600);
const NOON: Duration = Duration::from_secs(1_800_000_000);
const CONFIG: GcConfig = GcConfig { tombstone_ttl: HOUR, interval: HOUR, batch: 10 };

struct NoRows;

impl Rows for NoRows {
    fn read(&self, _: &Key) -> Result<Option<Vec<u8>>, ReadError> {
        Ok(None)
    }

    fn history(&self, _: &Key, _: u16) -> Result<Option<Vec<u8>>, ReadError> {
        Ok(None)
    }
}

fn key(collection: &str, id: &str) -> Key {
    Key::new(&Collection::parse(collection).unwrap(), id).unwrap()
}

/// A store whose `beacons` and `zones` expire after an hour, with these empty documents from noon.
fn store_with(keys: impl Iterator<Item = Key>) -> Arc<MemoryStore> {
    let store = Arc::new(MemoryStore::default());
    let config = Config::new(PeerId([1; 32]), [2; 16], [3; 32], 1 << 20, HOUR);
    let mut engine = MeshEngine::new(config, Rc::new(StoreLedger(store.clone())));
    let now = Now { wall: NOON, uptime: Duration::ZERO, is_synchronised: true };
    let mut outputs = Outputs::default();
    let policy = (key(POLICY_COLLECTION, "zones"), Policy::built_in("beacons").to_document());
    for (key, document) in keys.map(|key| (key, Document::parse("{}").unwrap())).chain([policy]) {
        let input =
            Input::Write { request: RequestId(0), key, edit: Edit::Put(document), options: Condition::Always.into() };
        engine.handle(now, input, &NoRows, &mut outputs);
    }
    engine.flush(now, &NoRows, &mut outputs).unwrap();
    store.commit_with_ledger(&outputs.writes, &outputs.ledger).unwrap();
    store
}

async fn scan(store: Arc<MemoryStore>, messages: mpsc::Sender<Message>, now: Duration) {
    let scanned = BTreeMap::new();
    let mut scanner = Scanner { store, messages, config: CONFIG, scanned, next_tombstone_scan: Instant::now() };
    assert!(scanner.scan(now, true).await.is_ok());
}

#[tokio::test]
async fn unreadable_collection_does_not_delay_others() {
    let store = store_with([key("beacons", "one"), key("zones", "one")].into_iter());
    store.fail_ledger_reads(Some(b"beacons\0"));
    let (messages, mut inbox) = mpsc::channel(64);
    let driver = async {
        let Some(Message::Event(Input::Expire { keys })) = inbox.recv().await else { panic!("no key was sent") };
        assert_eq!(keys, [key("zones", "one")]);
    };
    tokio::select! { () = scan(store, messages, NOON + HOUR * 2) => panic!("the scanner ended before its driver"), () = driver => {} }
}

#[tokio::test]
async fn due_keys_are_sent_in_batches_that_the_driver_has_handled() {
    let store = store_with((0..30).flat_map(|id| ["alerts", "beacons"].map(|name| key(name, &id.to_string()))));
    let (messages, mut inbox) = mpsc::channel(64);
    scan(Arc::clone(&store), messages.clone(), NOON + HOUR / 2).await;
    assert!(inbox.try_recv().is_err(), "nothing is due yet");
    let driver = async {
        let Some(Message::Event(Input::Expire { keys })) = inbox.recv().await else { panic!("no key was sent") };
        assert!(keys.len() == CONFIG.batch && keys.iter().all(|key| key.collection() == "beacons"), "{keys:?}");
        let Some(Message::View(_done)) = inbox.recv().await else { panic!("the scanner does not wait") };
        assert!(inbox.try_recv().is_err(), "it waits for the answer");
    };
    tokio::select! { () = scan(store, messages, NOON + HOUR * 2) => panic!("the scanner ended before its driver"), () = driver => {} }
}

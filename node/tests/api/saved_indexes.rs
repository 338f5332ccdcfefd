//! A large index outlasts its process, unless it may be wrong.

use crate::Api;
use crate::indexes::{set_indexes, wait_for_state, write};
use crate::queries::ids;
use peat_node_core::event::Write;
use peat_node_core::ids::Key;
use peat_store::{DiskStore, Store as _};
use peat_test_kit::node::{OTHER_KEY, wait_until};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use std::path::PathBuf;

const DOCUMENTS: usize = 600;
const OPENED: &str = "a saved index is open";
const SAVED: &str = "an index is saved";

/// Each entry repeats the long id, so that few documents outgrow the cache. `copy` has no index.
fn put(number: usize, value: u32) -> Value {
    let json = json!({"n": value, "copy": value}).to_string();
    json!({"collection": "c", "docId": format!("{number:0900}"), "putJson": json})
}

fn logged(api: &Api, text: &str) -> usize {
    api.node.log().matches(text).count()
}

fn files(api: &Api) -> Vec<PathBuf> {
    std::fs::read_dir(api.node.data().join("indexes")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

async fn with_saved_index() -> Api {
    let api = Api::start(&["--latest-collections=c", "--log-level=info,peat_node_service::indexes=debug"]).await;
    write(&api, (0..DOCUMENTS).map(|number| put(number, number as u32)).collect()).await;
    set_indexes(&api, "c", &[&["/n"]]).await;
    wait_until("a checkpoint", async || logged(&api, SAVED) > 0).await;
    api
}

/// Kills the node and starts it again. Returns whether it has opened the index.
async fn restart(api: &mut Api, flags: &[&str]) -> bool {
    api.node.kill();
    let before = files(api);
    api.node.start(flags).await;
    api.tcp = api.node.api_address();
    files(api).iter().any(|file| before.contains(file))
}

/// Compares the index with a scan, from both ends and by its count.
async fn assert_index_is_right(api: &Api) {
    for descending in [false, true] {
        let list = async |field| {
            let request = json!({"collection": "c", "orderBy": field, "descending": descending, "pageSize": 300});
            api.call("List", &request).await.1
        };
        let indexed = list("n").await;
        let scanned = list("copy").await;
        assert_eq!(indexed["index"], "/n");
        assert!(ids(&indexed) == ids(&scanned) && indexed["leftOut"] == scanned["leftOut"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn index_answers_at_once_after_each_kill_and_has_every_write() {
    let (mut api, mut rng) = (with_saved_index().await, StdRng::seed_from_u64(1));
    for round in 0..8 {
        for _ in 0..round {
            let mut edit = |_| match (rng.random_range(0..DOCUMENTS), rng.random_range(0..10)) {
                (number, 0) => json!({"collection": "c", "docId": put(number, 0)["docId"], "delete": {}}),
                (number, _) => put(number, rng.random_range(0..5000)),
            };
            write(&api, (0..300).map(&mut edit).collect()).await;
        }
        assert!(restart(&mut api, &[]).await && logged(&api, OPENED) == round + 1, "round {round}");
        assert_index_is_right(&api).await;
    }
    api.node.shut_down().await;
    assert_eq!(files(&api).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn index_is_built_again_whenever_it_may_be_wrong() {
    let mut api = with_saved_index().await;
    let is_saved_again = async |api: &Api, before: usize| {
        wait_for_state(api, "c", "READY").await;
        wait_until("a checkpoint", async || logged(api, SAVED) > before).await;
        assert_index_is_right(api).await;
        assert_eq!(files(api).len(), 1);
    };

    // No commit has updated it meanwhile.
    set_indexes(&api, "c", &[]).await;
    write(&api, vec![put(1, 9000)]).await;
    assert!(files(&api).is_empty());
    let saved = logged(&api, SAVED);
    set_indexes(&api, "c", &[&["/n"]]).await;
    is_saved_again(&api, saved).await;

    std::fs::write(&files(&api)[0], vec![0; 1 << 20]).unwrap();
    let saved = logged(&api, SAVED);
    assert!(!restart(&mut api, &[]).await);
    is_saved_again(&api, saved).await;

    // An earlier release writes rows without the ledger.
    api.node.shut_down().await;
    let store = DiskStore::open(&api.node.data()).unwrap();
    store.load(&|_, _| true).unwrap();
    let key = |number: usize| Key::decode(format!("c\0{number:0900}").as_bytes()).unwrap();
    let row = store.read(&key(1)).unwrap().unwrap().bytes;
    store.commit(&[(key(2), Write { row, history: None, visible: true, is_local: false, place: 0 })].into()).unwrap();
    drop(store);
    let saved = logged(&api, SAVED);
    assert!(!restart(&mut api, &[]).await);
    is_saved_again(&api, saved).await;

    // It may decrypt further documents.
    let saved = logged(&api, SAVED);
    assert!(!restart(&mut api, &["--encryption-key", OTHER_KEY]).await);
    is_saved_again(&api, saved).await;
    assert!(restart(&mut api, &["--encryption-key", OTHER_KEY]).await);
}

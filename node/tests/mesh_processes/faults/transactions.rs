//! An atomic write whose documents cross a thin link one by one.

use super::pair::Pair;
use peat_client::{Client, Options};
use peat_proto::sidecar::peat::node::v1::{Edit, ListRequest, ReadRequest, Reference, WatchRequest};
use peat_test_kit::link::Conditions;
use peat_test_kit::node::{Node, TIMEOUT, wait_until};
use rand::distr::{Alphanumeric, SampleString as _};
use rand::{SeedableRng as _, rngs::StdRng};
use serde_json::{Value, from_value, json};
use std::time::Duration;

fn client(node: &Node) -> Client {
    Client::new(&Options { api: Some(node.api_url()), timeout: TIMEOUT, ..Options::default() }).unwrap()
}

fn put(collection: &str, id: &str, document: &Value) -> Edit {
    from_value(json!({"collection": collection, "docId": id, "putJson": document.to_string()})).unwrap()
}

/// For the document `id` of orders and of photos: its text, and whether it is incomplete.
async fn read(node: &Node, id: &str) -> Vec<(String, bool)> {
    let reference = |name: &str| Reference { collection: name.into(), doc_id: id.into(), ..Default::default() };
    let request = ReadRequest { documents: ["orders", "photos"].map(reference).into(), ..Default::default() };
    let results = node.node_client().read(request).await.unwrap().into_owned().results;
    results.into_iter().map(|result| (result.json_data, result.incomplete)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn order_is_incomplete_until_its_photo_has_arrived() {
    let mut pair = Pair::start(5).await;
    pair.wait_until_connected().await;
    pair.link.set(Conditions { rate: Some(4_000), delay: Duration::from_millis(50), ..Conditions::GOOD });
    let photo = json!({"image": Alphanumeric.sample_string(&mut StdRng::seed_from_u64(5), 800_000)});
    let mut order = put("orders", "1", &json!({}));
    pair.a.shut_down().await;
    pair.a.start(&["--peer", &format!("{}@{}", pair.b.id, pair.link.near)]).await;
    client(&pair.a).transaction(vec![order.clone(), put("photos", "1", &photo)]).await.unwrap();
    wait_until("the order", async || pair.b.get("orders", "1").await.is_some()).await;
    pair.b.kill();
    pair.b.start(&[]).await;

    assert_eq!(read(&pair.b, "1").await, [("{}".to_owned(), true), (String::new(), true)]);
    let request = ListRequest { collection: "orders".into(), ..Default::default() };
    assert!(pair.b.node_client().list(request).await.unwrap().into_owned().documents[0].incomplete);
    let mut watches = Vec::new();
    for view in [json!(null), json!({"limit": 1})] {
        let request: WatchRequest = from_value(json!({"collections": ["orders"], "view": view})).unwrap();
        let mut events = pair.b.node_client().watch(request).await.unwrap();
        assert!(events.message().await.unwrap().unwrap().to_owned_message().incomplete);
        assert!(events.message().await.unwrap().unwrap().to_owned_message().snapshot_complete);
        watches.push(events);
    }

    pair.link.set(Conditions::GOOD);
    pair.wait_until_equal("photos").await;
    assert_eq!(read(&pair.b, "1").await, [("{}".to_owned(), false), (photo.to_string(), false)]);
    for mut events in watches {
        let event = events.message().await.unwrap().unwrap().to_owned_message();
        assert_eq!((event.doc_id.as_str(), event.incomplete), ("1", false));
    }

    order.doc_id = "2".into();
    let error = client(&pair.a).transaction(vec![order, put("photos", "2", &json!(7))]).await.unwrap_err();
    assert_eq!(error.code, connectrpc::ErrorCode::InvalidArgument, "{error}");
    assert_eq!(pair.a.list("orders").await, ["1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_read_never_sees_half_of_a_local_transaction() {
    let node = Node::started(&[]).await;
    let writer = client(&node);
    let writes = tokio::spawn(async move {
        for number in 0..300 {
            let edits = ["orders", "photos"].map(|collection| put(collection, "1", &json!({ "n": number })));
            writer.transaction(edits.into()).await.unwrap();
        }
    });
    let reference =
        |name: &str, id: &str| Reference { collection: name.into(), doc_id: id.into(), ..Default::default() };
    // Many reads between the two leave time for a commit.
    let documents =
        [vec![reference("orders", "1")], vec![reference("other", "1"); 998], vec![reference("photos", "1")]];
    let (request, client) = (ReadRequest { documents: documents.concat(), ..Default::default() }, node.node_client());
    while !writes.is_finished() {
        let results = client.read(request.clone()).await.unwrap().into_owned().results;
        assert_eq!(results[0].json_data, results[999].json_data);
    }
    writes.await.unwrap();
}

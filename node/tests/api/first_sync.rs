//! New nodes, defaults, unsent writes, the names of peers, and clones.

use crate::Api;
use crate::support::mesh::{SHARED, connect, pair, wait_for_ids};
use crate::support::{Caller, JsonClient, fill};
use peat_proto::sidecar::peat::node::v1::WatchRequest;
use peat_test_kit::node::{Node, never_for, peat_node, wait_for, wait_until};
use serde_json::{Value, json};
use std::process::Output;
use std::time::Duration;

fn command(node: &Node, args: &[&str]) -> Output {
    peat_node(&[args, &["--api", &node.api_url()]].concat()).output().unwrap()
}

fn status(node: &Node) -> Value {
    serde_json::from_slice(&command(node, &["status", "--output", "json"]).stdout).unwrap()
}

fn status_text(node: &Node) -> String {
    String::from_utf8(command(node, &["status"]).stdout).unwrap()
}

async fn create(api: &Api, id: &str, kind: &str, absent: Value) -> Value {
    let edit = json!({"collection": "settings", "docId": id, kind: r#"{"limit":10}"#, "ifAbsent": absent});
    api.call("Write", &json!({"edits": [edit]})).await.1["results"][0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_waits_until_a_new_node_has_all_documents() {
    let (old, new) = pair().await;
    fill(&mut JsonClient::tcp(&old).await, "ships", 0..3000).await;
    for (transport, mut caller) in Caller::all(&new).await {
        assert_eq!(
            caller.ok("AwaitFirstSync", json!({"wait": "0s"})).await["state"],
            "FIRST_SYNC_ALONE",
            "{transport}"
        );
    }
    let early = command(&new.node, &["first-sync", "--timeout", "1"]);
    assert_eq!(early.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&early.stderr).contains("no peer to dial"), "{early:?}");
    let request = json!({});
    let ((_, answer), ()) = tokio::join!(new.call("AwaitFirstSync", &request), connect(&new, &old));
    assert_eq!((answer["state"].as_str(), new.node.list("ships").await.len()), (Some("FIRST_SYNC_DONE"), 3000));
    assert!(command(&new.node, &["first-sync"]).status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn node_holds_back_calls_until_the_time_for_its_first_sync_is_over() {
    let node = Node::started(&["--first-sync-timeout-secs", "2"]).await;
    assert!(command(&node, &["doc", "list", "ships"]).status.success());
    assert!(node.log().contains("the initial sync is not done in time"), "{}", node.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_are_reported_only_when_their_results_are_there() {
    let (old, new) = pair().await;
    old.node.put("commands", "flush", "{}").await;
    fill(&mut JsonClient::tcp(&old).await, "command_results", 0..5000).await;
    let request = WatchRequest { collections: vec!["commands".to_owned()], ..Default::default() };
    let mut watch = new.node.node_client().watch(request).await.unwrap();
    assert!(
        watch.message().await.unwrap().unwrap().to_owned_message().snapshot_complete,
        "a node alone holds nothing back"
    );
    connect(&new, &old).await;
    assert_eq!(watch.message().await.unwrap().unwrap().to_owned_message().doc_id, "flush");
    assert_eq!(new.node.list("command_results").await.len(), 5000);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_new_node_creates_never_replaces_what_people_wrote() {
    let key = ["--encryption-key", peat_test_kit::node::OTHER_KEY];
    for flags in [SHARED.to_vec(), [SHARED, key].concat()] {
        let (old, new) = tokio::join!(Api::start(&flags), Api::start(&flags));
        for (id, kind) in [("put", "putJson"), ("merged", "mergeJson"), ("deleted", "putJson")] {
            old.node.put("settings", id, r#"{"limit":40}"#).await;
            assert_eq!(create(&new, id, kind, json!({})).await.get("error"), None);
        }
        old.node.delete("settings", "deleted").await;
        assert_eq!(create(&new, "only", "putJson", json!({"asDefault": true})).await.get("error"), None);
        assert_eq!(create(&new, "only", "putJson", json!({})).await["error"]["code"], "ABORTED");
        connect(&new, &old).await;
        new.call("AwaitFirstSync", &json!({})).await;
        for api in [&old, &new] {
            wait_for_ids(&api.node, "settings", &["merged", "only", "put"]).await;
            for (id, expected) in [("put", 40), ("merged", 40), ("only", 10)] {
                assert_eq!(api.node.get("settings", id).await.unwrap(), format!(r#"{{"limit":{expected}}}"#), "{id}");
            }
        }
        let refused = create(&new, "deleted", "putJson", json!({"asDefault": true})).await;
        assert!(refused["error"]["message"].as_str().unwrap().contains("was deleted"), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn state_of_sync_is_true_while_cut_off_and_after_a_restart() {
    let (mut hub, mut ship) = (Node::prepare(&SHARED), Node::prepare(&SHARED));
    hub.add_flags(&["--node-id", "harbour"]);
    ship.add_flags(&["--node-id", "aurora", "--peer", &hub.address()]);
    ship.start(&[]).await;
    ship.put("log", "first", "{}").await;
    ship.kill();
    ship.start(&[]).await;
    assert_eq!((&status(&ship)["firstSync"], &status(&ship)["unsent"]), (&json!("waiting"), &json!(1)));
    hub.start(&[]).await;
    let row =
        |node: &Node, name: &str| status_text(node).lines().find(|line| line.starts_with(name)).map(str::to_owned);
    for (node, name) in [(&hub, "aurora"), (&ship, "harbour")] {
        wait_until("an equal peer", async || row(node, name).is_some_and(|row| row.ends_with("up to date"))).await;
    }
    wait_until("the first sync", async || status(&ship)["firstSync"] == "done").await;
    wait_until("no unsent write", async || status(&ship)["unsent"] == 0).await;

    hub.shut_down().await;
    wait_until("the end of the connection", async || ship.peers().await == 0).await;
    for n in 0..25 {
        ship.put("cargo", &n.to_string(), "{}").await;
    }
    wait_until("25 unsent writes", async || status_text(&ship).contains("25 documents, the oldest written")).await;
    ship.shut_down().await;
    ship.start(&[]).await;
    let state = status(&ship);
    assert_eq!((&state["firstSync"], &state["peerDetails"][0]["name"]), (&json!("done"), &json!("harbour")));
    // The time is kept in seconds, so the first document may count too.
    assert!((25..=26).contains(&state["unsent"].as_u64().unwrap()), "{state}");
    ship.kill();
    hub.start(&[]).await;
    assert!(row(&hub, "aurora").unwrap().contains("last seen"), "{}", status_text(&hub));
}

#[tokio::test(flavor = "multi_thread")]
async fn first_sync_is_as_far_as_it_was_after_a_kill() {
    let (mut hub, mut ship) = (Node::prepare(&SHARED), Node::prepare(&SHARED));
    ship.add_flags(&["--peer", &hub.address()]);
    hub.start(&[]).await;
    hub.put("log", "first", "{}").await;
    ship.start(&[]).await;
    let mark = ship.data().join("first-sync-pending");
    wait_until("the end of the first sync", async || !mark.exists()).await;
    hub.kill();
    for state in ["done", "running"] {
        ship.kill();
        if state == "running" {
            std::fs::write(&mark, "begun\n").unwrap();
        }
        ship.start(&[]).await;
        assert_eq!(status(&ship)["firstSync"], state);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_has_lost_its_database_waits_for_its_former_peers() {
    for has_ship_lost_it_too in [false, true] {
        let mut hub = Node::started(&SHARED).await;
        let [mut ship, mut new] = [(); 2].map(|()| Node::prepare(&[&SHARED[..], &["--peer", &hub.address()]].concat()));
        ship.start(&[]).await;
        ship.put("log", "first", "{}").await;
        wait_until("the document", async || hub.get("log", "first").await.is_some()).await;
        ship.shut_down().await;
        hub.shut_down().await;
        std::fs::remove_dir_all(hub.data().join("store")).unwrap();
        if has_ship_lost_it_too {
            std::fs::remove_dir_all(ship.data().join("store")).unwrap();
        }

        // The wait outlasts a restart.
        hub.start(&[]).await;
        hub.shut_down().await;
        hub.start(&[]).await;
        new.start(&[]).await;
        wait_until("the new node", async || hub.peers().await == 1).await;
        let is_done = |node: &Node| status(node)["firstSync"] == "done";
        never_for(Duration::from_secs(2), "a new mesh", async || is_done(&hub) || is_done(&new)).await;
        ship.start(&[]).await;
        wait_until("the initial sync", async || is_done(&hub) && is_done(&new)).await;
        assert_eq!(new.get("log", "first").await.is_none(), has_ship_lost_it_too);
        wait_until("the end of the wait", async || !hub.data().join("last-seen.awaited").exists()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_stay_unsent_while_the_sync_of_the_peer_is_off() {
    let (here, there) = pair().await;
    connect(&here, &there).await;
    let state = |unsent: u8, word: &'static str| {
        let node = &here.node;
        wait_until(word, async move || status(node)["unsent"] == unsent && status_text(node).contains(word))
    };
    state(0, "up to date").await;
    there.call("StopSync", &json!({})).await;
    state(0, "syncing").await;
    here.node.put("log", "one", "{}").await;
    state(1, "syncing").await;
    there.call("StartSync", &json!({})).await;
    state(0, "up to date").await;
    assert!(there.node.get("log", "one").await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn clones_are_named_on_all_three_nodes() {
    let hub = Node::started(&SHARED).await;
    let [mut one, mut other] = [(); 2].map(|()| Node::prepare(&[SHARED, ["--peer", &hub.address()]].concat()));
    std::fs::copy(one.data().join("endpoint.key"), other.data().join("endpoint.key")).unwrap();
    tokio::join!(one.start(&[]), other.start(&[]));
    wait_for("a clone", || async { (status(&hub)["peerDetails"][0]["hasClone"] == true).then_some(()) }).await;
    assert_eq!(hub.log().matches("two nodes have the same endpoint id").count(), 1);
    for clone in [&one, &other] {
        wait_until("a warning", async || clone.log().contains("another node has the endpoint id of this one")).await;
    }
}

//! Connections between nodes: `ConnectPeer`, `DisconnectPeer`, `ListPeers`, `Peers` and sync.

use crate::Api;
use crate::support::mesh::{SHARED, connect, is_address_of, pair, wait_for_ids};
use crate::support::{Caller, JsonClient, fill, refusing_server, silent_peer};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use peat_test_kit::node::{KEY, Node, never_for, wait_every, wait_for, wait_until};
use rand::rngs::StdRng;
use rand::{RngCore as _, SeedableRng as _};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long a test waits for a document that must not arrive.
const QUIET: Duration = Duration::from_secs(10);

async fn list_peers(api: &Api) -> Value {
    api.call("ListPeers", &json!({})).await.1
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_and_disconnect_work_over_every_protocol() {
    let (a, b) = pair().await;
    let callers = std::iter::zip(Caller::all(&a).await, Caller::all(&b).await);
    for (n, ((transport, mut on_a), (_, mut on_b))) in callers.enumerate() {
        let endpoint = on_b.ok("GetStatus", json!({})).await["endpointAddr"].clone();
        let to_b = json!({"endpointId": endpoint, "addresses": [format!("127.0.0.1:{}", b.node.port)]});
        // After the first round, this lifts the ban of `DisconnectPeer`.
        assert_eq!(on_a.ok("ConnectPeer", to_b).await, json!({}), "{transport}");
        for (from, caller, to) in [("a", &mut on_a, &b.node), ("b", &mut on_b, &a.node)] {
            let id = format!("{n}-from-{from}");
            caller.ok("PutDocument", json!({"collection": "ferries", "docId": id, "jsonData": "{}"})).await;
            wait_for(&format!("{id}, {transport}"), || async { to.get("ferries", &id).await }).await;
        }
        for (caller, other) in [(&mut on_a, &b.node), (&mut on_b, &a.node)] {
            let stats = caller.ok("GetSyncStats", json!({})).await;
            let bytes = |name: &str| stats[name].as_str().unwrap().parse::<u64>().unwrap();
            assert!(bytes("bytesSent") > 0 && bytes("bytesReceived") > 0, "{transport}: {stats}");
            assert_eq!(stats["connectedPeers"], 1, "{transport}");
            let peers = caller.ok("ListPeers", json!({})).await;
            assert_eq!(peers["peers"][0]["endpointId"], json!(other.id), "{transport}: {peers}");
        }
        assert_eq!(on_a.ok("DisconnectPeer", json!({"endpointId": b.node.id})).await, json!({}), "{transport}");
        assert_eq!(on_a.ok("ListPeers", json!({})).await, json!({}), "{transport}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connected_peer_is_listed_with_its_socket_address() {
    let (a, b) = pair().await;
    let named = json!({"endpointId": b.node.id, "addresses": [format!("localhost:{}", b.node.port)]});
    assert_eq!(a.call("ConnectPeer", &named).await.0, 200);
    wait_until("the peer of b", async || list_peers(&b).await["peers"].is_array()).await;
    let given = format!("localhost:{}", b.node.port);
    for (side, other, configured) in [(&a, &b, vec![given]), (&b, &a, vec![])] {
        let peers = list_peers(side).await;
        assert_eq!(peers["peers"].as_array().unwrap().len(), 1, "{peers}");
        let peer = &peers["peers"][0];
        assert_eq!((&peer["endpointId"], &peer["connected"]), (&json!(other.node.id), &json!(true)));
        let addresses: Vec<&str> = peer["addresses"].as_array().unwrap().iter().map(|a| a.as_str().unwrap()).collect();
        let (live, rest) = addresses.split_first().unwrap();
        assert!(is_address_of(live.parse().unwrap(), other), "{peers}");
        assert_eq!(rest, configured, "after it the addresses from the request");
    }
}

/// The only peer of `api` in `Peers`.
async fn peer_details(api: &Api) -> Value {
    api.call("Peers", &json!({})).await.1["peers"][0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_details_are_reported_on_both_sides() {
    let (a, b) = pair().await;
    connect(&a, &b).await;
    a.node.put("c", "d", "{}").await;
    wait_for_ids(&b.node, "c", &["d"]).await;
    let (connected, sources) = (json!("PEER_STATE_CONNECTED"), json!(["PEER_SOURCE_API"]));
    for (side, other, direction, sources) in [(&a, &b, "DIRECTION_OUT", sources), (&b, &a, "DIRECTION_IN", Value::Null)]
    {
        for (transport, mut caller) in Caller::all(side).await {
            let peers = caller.ok("Peers", json!({})).await;
            assert_eq!(peers["peers"].as_array().unwrap().len(), 1, "{transport}: {peers}");
            let peer = &peers["peers"][0];
            assert_eq!((&peer["endpointId"], &peer["state"]), (&json!(other.node.id), &connected), "{transport}");
            assert_eq!((&peer["sources"], peer.get("lastFailure")), (&sources, None), "{transport}: {peer}");
            let connection = &peer["connection"];
            let remote: SocketAddr = connection["remoteAddress"].as_str().unwrap().parse().unwrap();
            assert!(is_address_of(remote, other), "{transport}: {remote}");
            assert_eq!(
                (&connection["direction"], &connection["protocolVersion"]),
                (&json!(direction), &json!(peat_node_transport::PROTOCOL_VERSIONS.1))
            );
            assert_eq!(
                connection.get("certificate"),
                None,
                "{transport}: a mesh with a shared key has no certificates"
            );
            let bytes = |name: &str| connection[name].as_str().unwrap().parse::<u64>().unwrap();
            assert!(bytes("bytesSent") > 0 && bytes("bytesReceived") > 0, "{transport}: {peer}");
            let round_trip: f64 = connection["roundTrip"].as_str().unwrap().trim_end_matches('s').parse().unwrap();
            assert!(round_trip > 0.0 && round_trip < 10.0, "{transport}: {peer}");
            assert!(connection["connectedSince"].as_str().unwrap().ends_with('Z'), "{transport}: {peer}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_and_banned_peers_are_reported() {
    let (_socket, address) = silent_peer();
    let a = Api::start(&[&SHARED[..], &["--peer", &format!("{}@{address}", "cd".repeat(32))]].concat()).await;
    let down = wait_for("a dial that failed", || async {
        let peer = peer_details(&a).await;
        (peer["state"] == "PEER_STATE_WAITING" && peer["lastFailure"].is_string()).then_some(peer)
    })
    .await;
    assert_eq!(down["endpointId"], "cd".repeat(32));
    assert_eq!((&down["sources"], &down["addresses"]), (&json!(["PEER_SOURCE_FLAG"]), &json!([address])));
    assert!(down["failures"].as_u64().unwrap() >= 1 && down["nextDial"].as_str().unwrap().ends_with('Z'), "{down}");
    assert_eq!(down.get("connection"), None);
    assert_eq!(list_peers(&a).await, json!({}), "ListPeers has connected peers only");
    let id = json!({"endpointId": "cd".repeat(32)});
    assert_eq!(a.call("DisconnectPeer", &id).await.0, 200);
    let banned = peer_details(&a).await;
    assert_eq!((&banned["state"], banned.get("nextDial")), (&json!("PEER_STATE_BANNED"), None), "{banned}");
}

/// How long a disconnected peer is watched: as long as the API documentation promises.
const AWAY: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn disconnected_peer_stays_away_until_connect() {
    let a = Api::start(&SHARED).await;
    // The peer is configured to dial the node, and does so all the time.
    let b = Api::start(&[&SHARED[..], &["--peer", &a.node.address()]].concat()).await;
    connect(&a, &b).await;
    let mut http = JsonClient::tcp(&a).await;
    let id = json!({"endpointId": b.node.id});
    assert_eq!(http.call("DisconnectPeer", &id).await, (200, json!({})));
    assert_eq!(list_peers(&a).await, json!({}));
    let written = std::sync::atomic::AtomicUsize::new(0);
    never_for(AWAY, "the peer came back", async || {
        let n = written.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        a.node.put("apart", &format!("{n}"), "{}").await;
        b.node.put("apart-too", &format!("{n}"), "{}").await;
        a.node.peers().await > 0 || !b.node.list("apart").await.is_empty()
    })
    .await;
    // The end of the connection may count as one failure.
    assert!(peer_details(&b).await["failures"].as_u64().unwrap() > 1, "the peer tried to reconnect");
    // The node does not use this relay, but still knows the address.
    let (_socket, relay) = refusing_server();
    let again = json!({"endpointId": b.node.id, "relayUrl": format!("https://{relay}")});
    assert_eq!(http.call("ConnectPeer", &again).await, (200, json!({})));
    let count = written.into_inner();
    for (node, collection) in [(&b.node, "apart"), (&a.node, "apart-too")] {
        wait_until("the documents written meanwhile", async || node.list(collection).await.len() == count).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_document_is_exchanged_while_sync_is_stopped() {
    let (a, b) = pair().await;
    connect(&a, &b).await;
    a.node.put("c", "before", "{}").await;
    wait_for_ids(&b.node, "c", &["before"]).await;
    assert_eq!(a.call("StopSync", &json!({})).await.0, 200);
    a.node.put("c", "out", "{}").await;
    b.node.put("c", "in", "{}").await;
    let crossed = async || a.node.list("c").await.len() > 2 || b.node.list("c").await.len() > 2;
    never_for(QUIET, "a document crossed", crossed).await;
    assert_eq!(a.call("StartSync", &json!({})).await.0, 200);
    for node in [&a.node, &b.node] {
        wait_for_ids(node, "c", &["before", "in", "out"]).await;
    }
}

/// Waits for `count` documents. Polls slowly, because the list is long.
async fn wait_for_many(node: &Node, count: usize) {
    let all = || async { (node.list("many").await.len() == count).then_some(()) };
    wait_every(Duration::from_millis(200), &format!("{count} documents"), all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn start_sync_does_not_wait_for_peers() {
    const MANY: usize = 10_000;
    let ((a, b), (c, stalled)) = tokio::join!(pair(), pair());
    a.call("StopSync", &json!({})).await;
    fill(&mut JsonClient::tcp(&a).await, "many", 0..MANY).await;
    for peer in [&b, &c, &stalled] {
        connect(&a, peer).await;
    }
    stalled.node.signal("STOP");
    let began = Instant::now();
    assert_eq!(a.call("StartSync", &json!({})).await.0, 200);
    let took = began.elapsed();
    tokio::join!(wait_for_many(&b.node, MANY), wait_for_many(&c.node, MANY));
    stalled.node.signal("CONT");
    assert!(took < Duration::from_secs(5), "{took:?}");
    wait_for_many(&stalled.node, MANY).await;
}

/// Half a MiB that hardly compresses, reproducible by `number`.
fn noise(number: usize) -> String {
    let mut bytes = vec![0_u8; 384 * 1024];
    StdRng::seed_from_u64(number as u64).fill_bytes(&mut bytes);
    STANDARD.encode(bytes)
}

/// The number of documents that wait for the only peer of `api`, `None` while it is not connected.
async fn backlog(api: &Api) -> Option<u64> {
    let peer = peer_details(api).await;
    let waiting = peer["backlog"].as_str().map_or(0, |count| count.parse().unwrap());
    (peer["state"] == "PEER_STATE_CONNECTED").then_some(waiting)
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_grows_for_a_stalled_peer_and_drains() {
    let (a, b) = pair().await;
    connect(&a, &b).await;
    let written = std::sync::atomic::AtomicUsize::new(0);
    b.node.signal("STOP");
    wait_for("a backlog", || async {
        let n = written.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        // Only some MiB are in flight to a peer, and one that does not answer stays connected for some seconds only.
        assert!(n < 64, "{n} documents and no backlog");
        a.node.put("tracks", &n.to_string(), &format!("{{\"noise\":\"{}\"}}", noise(n))).await;
        backlog(&a).await.filter(|waiting| *waiting > 0)
    })
    .await;
    b.node.signal("CONT");
    wait_for("an empty backlog", || async { backlog(&a).await.filter(|waiting| *waiting == 0) }).await;
    let count = written.into_inner();
    wait_until("all documents", async || b.node.list("tracks").await.len() == count).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_peers_do_not_delay_the_start() {
    let silent_peers = [(); 3].map(|()| silent_peer());
    // Valid ids of nodes that are not running.
    let absent = [(); 3].map(|()| Node::prepare(&[]));
    let peers: Vec<String> =
        std::iter::zip(&absent, &silent_peers).map(|(node, (_, address))| format!("{}@{address}", node.id)).collect();
    let began = Instant::now();
    let api = Api::start(&["--shared-key", KEY, "--peer", &peers.join(",")]).await;
    // A dial without an answer takes six seconds.
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    api.node.put("c", "d", "{}").await;
    assert_eq!(list_peers(&api).await, json!({}));
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_key_must_be_allowed_on_both_sides() {
    let open = ["--allow-empty-key"];
    let (a, (b, closed)) = tokio::join!(Api::start(&open), async { tokio::join!(Api::start(&open), Api::start(&[])) });
    let refused = closed.node.connect(&a.node).await.unwrap_err();
    assert!(a.node.connect(&closed.node).await.is_err(), "{refused}");
    assert_eq!((a.node.peers().await, closed.node.peers().await), (0, 0));
    connect(&a, &b).await;
    a.node.put("c", "d", "{}").await;
    wait_for_ids(&b.node, "c", &["d"]).await;
    assert!(closed.node.list("c").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_keeps_ids_and_documents() {
    let mut node = Node::started(&["--listen", "tcp://127.0.0.1:0"]).await;
    node.put("c", "d", r#"{"n":1}"#).await;
    let ids = async |node: &Node| {
        let status = node.client().get_status(Default::default()).await.unwrap().into_owned();
        (status.node_id, status.endpoint_addr)
    };
    let before = ids(&node).await;
    node.kill();
    node.start(&[]).await;
    assert_eq!(ids(&node).await, before);
    assert_eq!(before.1, node.id);
    assert_eq!(node.get("c", "d").await.as_deref(), Some(r#"{"n":1}"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_connection_is_restored() {
    let (a, mut b) = pair().await;
    connect(&a, &b).await;
    b.node.kill();
    a.node.put("c", "while-away", "{}").await;
    b.node.start(&[]).await;
    wait_for_ids(&b.node, "c", &["while-away"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn number_of_known_peers_is_limited() {
    let (a, b) = pair().await;
    connect(&a, &b).await;
    let mut http = JsonClient::tcp(&a).await;
    let (_socket, address) = silent_peer();
    let id = |n: usize| json!({"endpointId": format!("{n:064x}"), "addresses": [address]});
    // The node knows one peer already.
    for n in 1..1_024 {
        assert_eq!(http.call("DisconnectPeer", &id(n)).await, (200, json!({})), "{n}");
    }
    for method in ["DisconnectPeer", "ConnectPeer"] {
        let (status, error) = http.call(method, &id(1_024)).await;
        assert_eq!((status, &error["code"]), (429, &json!("resource_exhausted")), "{method}: {error}");
        assert!(error["message"].as_str().unwrap().contains("1024 peers"), "{method}: {error}");
    }
    assert_eq!(http.call("DisconnectPeer", &id(7)).await.0, 200, "a known peer");
    assert_eq!(http.call("DisconnectPeer", &json!({"endpointId": b.node.id})).await.0, 200);
    assert_eq!(list_peers(&a).await, json!({}));
}

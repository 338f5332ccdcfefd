//! Core NATS, JetStream, and upstream's documents.

use crate::harness::{Bridge, cut, kill_and_start, node, restore, wait_for_equal, wait_until_freed};
use crate::servers::{Server, nats};
use async_nats::jetstream::{self, stream};
use async_nats::{Client, ConnectOptions, HeaderMap, Message, Subscriber};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use futures::StreamExt as _;
use nkeys::KeyPair;
use peat_test_kit::node::{KEY, Node, OTHER_KEY};
use peat_test_kit::pki::{Authority, Files};
use peat_test_kit::{TIMEOUT, shell};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

async fn connect(server: &Server) -> Client {
    ConnectOptions::with_token("quince".to_owned()).connect(server.address.to_string()).await.unwrap()
}

/// Returns when the server knows of it.
async fn subscribe(client: &Client, subject: &'static str) -> Subscriber {
    let subscriber = client.subscribe(subject).await.unwrap();
    client.request("nobody", "".into()).await.unwrap_err();
    subscriber
}

async fn next(subscriber: &mut Subscriber) -> Message {
    tokio::time::timeout(TIMEOUT, subscriber.next()).await.unwrap().unwrap()
}

/// Skips repeats of earlier messages.
async fn next_with(subscriber: &mut Subscriber, subject: &str) -> Message {
    let mut wanted = subscriber.filter(|message| std::future::ready(message.subject.as_str() == subject));
    tokio::time::timeout(TIMEOUT, wanted.next()).await.unwrap().unwrap()
}

pub(crate) async fn create_stream(server: &Server, name: &str, subject: &str) -> jetstream::Context {
    let context = jetstream::new(connect(server).await);
    let config = stream::Config { name: name.into(), subjects: vec![subject.into()], ..Default::default() };
    context.create_stream(config).await.unwrap();
    context
}

/// A bridge for the subjects `up.>`.
fn config(server: &Server, direction: &str, jetstream: bool) -> String {
    let rule = format!("{direction}: [{{stream: up, subjects: 'up.>', jetstream: {jetstream}}}]");
    format!("site: aurora\nnats: {{url: 'nats://{}', {rule}}}", server.address)
}

#[tokio::test(flavor = "multi_thread")]
async fn core_messages_cross_in_both_directions_with_their_headers() {
    let (Some(ship_server), Some(hub_server)) = (nats(&["--auth=quince"]).await, nats(&["--auth=quince"]).await) else {
        return;
    };
    let hub = node(None, &[]).await;
    let ship = node(Some(&hub), &[]).await;
    let token = ship_server.process.write("token", "quince\r\n");
    let server = |server: &Server| format!("url: 'nats://{}', password_file: {}", server.address, token.display());
    let rules = "send: [{stream: up, subjects: 'up.>'}], receive: [{stream: down, subjects: 'down.>'}]";
    let ship_bridge = Bridge::ready(&ship, &format!("site: aurora\nnats: {{{}, {rules}}}", server(&ship_server))).await;
    let rules = "receive: [{stream: up, subjects: 'up.>', prefix: '{site}'}], send: [{stream: down, subjects: 'down.>', prefix: '{site}'}]";
    let _hub_bridge = Bridge::ready(&hub, &format!("nats: {{{}, {rules}}}", server(&hub_server))).await;
    let (on_ship, at_hub) = (connect(&ship_server).await, connect(&hub_server).await);
    let mut from_hub = subscribe(&on_ship, "down.>").await;
    let mut from_ship = subscribe(&at_hub, "*.up.>").await;
    cut(&ship).await;
    let mut headers = HeaderMap::new();
    headers.insert("Unit", "Cel");
    headers.insert("Nats-Rollup", "all");
    on_ship.publish_with_headers("up.first", headers, vec![0xff, 0].into()).await.unwrap();
    for number in 0..3000 {
        on_ship.publish("up.count", number.to_string().into()).await.unwrap();
    }
    at_hub.publish("aurora.down.order", "return".into()).await.unwrap();
    ship_bridge.wait_for_metric("backlog", "send/up", 3001).await;
    restore(&ship).await;

    let first = next(&mut from_ship).await;
    let headers = first.headers.unwrap();
    assert_eq!((first.subject.as_str(), &first.payload[..]), ("aurora.up.first", &[0xff, 0][..]));
    assert_eq!(
        (headers.len(), headers.get("Unit").unwrap().as_str()),
        (1, "Cel"),
        "a site must not empty the hub's stream"
    );
    for number in 0..3000 {
        assert_eq!(next(&mut from_ship).await.payload, number.to_string());
    }
    let order = next(&mut from_hub).await;
    assert_eq!((order.subject.as_str(), &order.payload[..], order.headers), ("down.order", &b"return"[..], None));
    wait_until_freed(&ship, "up").await;
    assert!(!ship_bridge.process.log().contains("quince"));
}

#[tokio::test(flavor = "multi_thread")]
async fn jetstream_loses_nothing_while_bridge_or_server_are_down() {
    let (Some(mut ship_server), Some(mut hub_server)) = (nats(&[]).await, nats(&[]).await) else { return };
    create_stream(&ship_server, "UP", "sensors.>").await;
    let node = node(None, &[]).await;
    let page = shell::read("docs/bridge/messages.md");
    let config =
        |server: &Server| shell::block(&page, "## NATS", "yaml").replace("nats:4222", &server.address.to_string());
    let mut ship_bridge = Bridge::ready(&node, &config(&ship_server)).await;
    let hub_bridge = Bridge::ready(&node, &config(&hub_server).replace("send:", "receive:")).await;
    for round in 0..3 {
        let context = jetstream::new(connect(&ship_server).await);
        for number in 200 * round..200 * (round + 1) {
            context.publish("sensors.count", number.to_string().into()).await.unwrap().await.unwrap();
        }
        match round {
            0 => {
                hub_bridge.wait_for_readiness("no stream found").await;
                create_stream(&hub_server, "UP", "sensors.>").await;
                ship_bridge.process.kill();
            }
            1 => {
                ship_bridge.spawn();
                ship_server.restart().await;
            }
            _ => hub_server.restart().await,
        }
    }
    let stream = jetstream::new(connect(&hub_server).await).get_stream("UP").await.unwrap();
    let consumer = stream.create_consumer(jetstream::consumer::pull::Config::default()).await.unwrap();
    let mut messages = consumer.messages().await.unwrap();
    let mut expected = 0;
    while expected < 600 {
        let message = tokio::time::timeout(TIMEOUT, messages.next()).await.unwrap().unwrap().unwrap();
        message.ack().await.unwrap();
        let number: usize = str::from_utf8(&message.payload).unwrap().parse().unwrap();
        assert!(number <= expected, "{number} came before {expected}");
        expected = expected.max(number + 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_of_upstream_make_its_documents_and_no_loop() {
    let (Some(ship_server), Some(hub_server)) = (nats(&["--auth=quince"]).await, nats(&["--auth=quince"]).await) else {
        return;
    };
    let hub = node(None, &["--node-id=hub"]).await;
    let ship = node(Some(&hub), &["--node-id=ship"]).await;
    let bridge = |api: String, server: &Server| {
        Bridge::spawned(
            &api,
            "",
            &[&format!("--nats-url=nats://quince@{}", server.address), "--nats-mapping=vision.summary=frames"],
        )
    };
    let ship_bridge = bridge(ship.api_url(), &ship_server);
    let mut hub_bridge = bridge(hub.api_url(), &hub_server);
    ship_bridge.wait_until_ready().await;
    hub_bridge.wait_until_ready().await;
    let (on_ship, at_hub) = (connect(&ship_server).await, connect(&hub_server).await);
    let mut received = subscribe(&at_hub, "vision.summary").await;
    let text = r#"{ "b": 1.10, "a": 2 }"#;
    on_ship.publish("vision.summary", "no JSON".into()).await.unwrap();
    on_ship.publish("vision.summary", text.into()).await.unwrap();
    let message = next(&mut received).await;
    assert_eq!(
        (&message.payload[..], message.headers.unwrap().get("Peat-Nats-Bridge-Origin").unwrap().as_str()),
        (text.as_bytes(), "hub")
    );
    let ids = hub.list("frames").await;
    let document: Value = serde_json::from_str(&hub.get("frames", &ids[0]).await.unwrap()).unwrap();
    let envelope = json!({"kind": "peat.nats-bridge", "version": 1, "subject": "vision.summary", "source_node_id": "ship", "payload": text});
    assert_eq!((ids[0].len(), document), (36, envelope));
    assert_eq!(ship_bridge.metric("lost_total", "documents/frames").await, 1);

    assert_eq!(hub_bridge.process.end("TERM"), Some(0));
    on_ship.publish("vision.summary", "2".into()).await.unwrap();
    wait_for_equal("the second document", 2, async || hub.list("frames").await.len()).await;
    hub_bridge.spawn();
    assert_eq!(next(&mut received).await.payload, "2", "it resumes, and repeats nothing");
    assert_eq!(hub.list("frames").await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_of_upstream_lose_nothing_while_the_node_restarts() {
    let Some(server) = nats(&[]).await else { return };
    let mut node = node(None, &[]).await;
    let url = format!("--nats-url=nats://{}", server.address);
    let bridge = Bridge::spawned(&node.api_url(), "", &[&url, "--nats-mapping=s=frames"]);
    bridge.wait_until_ready().await;
    let client = connect(&server).await;
    node.kill();
    for number in 0..20 {
        client.publish("s", number.to_string().into()).await.unwrap();
        bridge.wait_for_readiness("documents/frames: node:").await;
    }
    node.start(&[]).await;
    bridge.wait_for_metric("carried_total", "documents/frames", 20).await;
    assert_eq!(node.list("frames").await.len(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_pod_publishes_no_earlier_document_again() {
    let Some(server) = nats(&[]).await else { return };
    let store = node(None, &[]).await;
    let envelope = |payload: &str| {
        json!({"kind": "peat.nats-bridge", "version": 1, "subject": "s", "source_node_id": "ship", "payload": payload})
            .to_string()
    };
    store.put("frames", "a", &envelope("1")).await;
    cut(&store).await;
    let pod = node(Some(&store), &["--ephemeral"]).await;
    let mut received = subscribe(&connect(&server).await, "s").await;
    let url = format!("--nats-url=nats://{}", server.address);
    let bridge = Bridge::spawned(&pod.api_url(), "", &[&url, "--nats-mapping=s=frames"]);
    bridge.wait_for_readiness("initial sync").await;
    restore(&store).await;
    bridge.wait_until_ready().await;
    store.put("frames", "b", &envelope("2")).await;
    assert_eq!(next(&mut received).await.payload, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_of_a_filter_cost_no_message_and_repeat_none() {
    use stream::RetentionPolicy::{Interest, Limits, WorkQueue};
    let all = ["up.right 0", "up.typo 0", "up.typo 1", "up.right 1", "up.right 2", "up.typo 2", "up.last "];
    let of_interest = ["up.right 0", "up.typo 1", "up.right 2", "up.last "];
    for (retention, expected) in [(Limits, &all[..]), (WorkQueue, &all), (Interest, &of_interest)] {
        let (Some(ship_server), Some(hub_server)) = (nats(&[]).await, nats(&[]).await) else { return };
        let context = jetstream::new(connect(&ship_server).await);
        let stream =
            stream::Config { name: "UP".into(), subjects: vec!["up.>".into()], retention, ..Default::default() };
        context.create_stream(stream).await.unwrap();
        let node = node(None, &[]).await;
        let mut bridge = Bridge::ready(&node, &config(&ship_server, "send", true).replace("up.>", "up.right")).await;
        let edits = [("up.right", "up.typo"), ("up.typo", "up.right"), ("up.right", "up.*")];
        for (round, (from, to)) in edits.into_iter().enumerate() {
            bridge.process.end("TERM");
            for subject in ["up.right", "up.typo"] {
                context.publish(subject, round.to_string().into()).await.unwrap().await.unwrap();
            }
            bridge.spawn_with(from, to);
            bridge.wait_until_ready().await;
        }
        context.publish("up.last", "".into()).await.unwrap().await.unwrap();
        let mut received = subscribe(&connect(&hub_server).await, "up.>").await;
        let _hub_bridge = Bridge::ready(&node, &config(&hub_server, "receive", false)).await;
        for expected in expected {
            let Message { subject, payload, .. } = next(&mut received).await;
            assert_eq!(format!("{subject} {}", str::from_utf8(&payload).unwrap()), *expected, "{retention:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_header_costs_no_byte_and_no_message() {
    for jetstream in [false, true] {
        let (Some(ship_server), Some(hub_server)) = (nats(&[]).await, nats(&[]).await) else { return };
        create_stream(&ship_server, "UP", "up.>").await;
        let node = node(None, &[]).await;
        let _ship_bridge = Bridge::ready(&node, &config(&ship_server, "send", jetstream)).await;
        let _hub_bridge = Bridge::ready(&node, &config(&hub_server, "receive", false)).await;
        let mut received = subscribe(&connect(&hub_server).await, "up.>").await;
        let mut sensor = tokio::net::TcpStream::connect(ship_server.address).await.unwrap();
        sensor.write_all(b"CONNECT {\"headers\":true}\r\n").await.unwrap();
        let faults: [&[u8]; 4] = [b"Device ID: 1", b"File: caf\xe9", b"no colon", b"NATS/1.0 100 Idle Heartbeat"];
        for (number, fault) in faults.into_iter().enumerate() {
            let is_status = fault.starts_with(b"NATS");
            let version = if is_status { "" } else { "NATS/1.0\r\n" };
            let headers = [version.as_bytes(), fault, b"\r\nUnit: Cel\r\n\r\n"].concat();
            let line = format!("HPUB up.{number} reply {} {}\r\n", headers.len(), headers.len() + 1);
            sensor.write_all(&[line.as_bytes(), &headers, b"\xff\r\nPUB up.behind 0\r\n\r\n"].concat()).await.unwrap();
            let message = next_with(&mut received, &format!("up.{number}")).await;
            assert_eq!(message.payload[..], *b"\xff");
            let headers = message.headers.unwrap();
            assert_eq!(headers.get("Unit").unwrap().as_str(), "Cel");
            let malformed = headers.get("Peat-Malformed-Header").map(ToString::to_string);
            assert_eq!(malformed, (!is_status).then(|| STANDARD.encode(fault)));
            next_with(&mut received, "up.behind").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn core_messages_that_find_no_space_are_counted() {
    let files = Files::new();
    let flag = format!("--config={}", files.write("nats.conf", "max_payload: 8MB"));
    let Some(server) = nats(&[&flag]).await else { return };
    let mut node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&server, "send", false)).await;
    let client = connect(&server).await;
    client.publish("up.huge", vec![b'x'; 5 << 20].into()).await.unwrap();
    bridge.wait_for_metric("lost_total", "send/up", 1).await;
    node.kill();
    for _ in 0..45 {
        client.publish("up.large", vec![b'x'; 1 << 20].into()).await.unwrap();
    }
    let lost = async || bridge.metric("lost_total", "send/up").await;
    wait_for_equal("a full queue", true, async || lost().await >= 10).await;
    node.start(&[]).await;
    wait_for_equal("all messages", 46, async || lost().await + bridge.metric("carried_total", "send/up").await).await;
    assert!(lost().await <= 15);
}

/// A token of the server's decentralised authentication.
fn jwt(issuer: &KeyPair, subject: &KeyPair, claims: Value) -> String {
    let header = json!({"typ": "JWT", "alg": "ed25519-nkey"});
    let body = json!({"iss": issuer.public_key(), "sub": subject.public_key(), "nats": claims});
    let signed = [header, body].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(issuer.sign(signed.as_bytes()).unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn both_directions_verify_the_server_and_log_in_with_a_jwt() {
    let [operator, account, user] = [KeyPair::new_operator(), KeyPair::new_account(), KeyPair::new_user()];
    let files = Files::new();
    let authority = Authority::new("brokers");
    let pair = authority.server();
    let limits = json!({"subs": -1, "conn": -1, "data": -1, "payload": -1});
    let settings = json!({
        "tls": {"cert_file": files.write("chain", &pair.chain), "key_file": files.write("key", &pair.key), "timeout": 60},
        "operator": jwt(&operator, &operator, json!({"type": "operator", "version": 2})),
        "resolver": "MEMORY",
        "resolver_preload": {
            account.public_key(): jwt(&operator, &account, json!({"type": "account", "version": 2, "limits": limits})),
        },
    });
    let flag = format!("--config={}", files.write("nats.conf", &format!("{settings:#}")));
    let Some(server) = nats(&[&flag, "--jetstream=false"]).await else { return };
    let credentials = |key: &KeyPair, denied: &str| {
        let claims =
            json!({"type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1, "sub": {"deny": [denied]}});
        let section = |name, text| format!("-----BEGIN {name}-----\r\n{text}\r\n------END {name}------\r\n\r\n");
        let token = section("NATS USER JWT", jwt(&account, &user, claims));
        files.write("user.creds", &(token + &section("USER NKEY SEED", key.seed().unwrap())))
    };
    let config = json!({"site": "aurora", "nats": {
        "url": format!("tls://{}", server.address),
        "tls": {"ca_file": files.write("ca", &Authority::new("other").pem())},
        "credentials_file": credentials(&KeyPair::new_user(), "none"),
        "send": [{"stream": "up", "subjects": "up.>"}],
        "receive": [{"stream": "down", "subjects": "down.>"}],
    }});
    let node = node(None, &[]).await;
    let bridge = Bridge::spawned(&node.api_url(), &config.to_string(), &[]);
    bridge
        .wait_for_readiness(&format!("up: broker: connect to tls://{}: invalid peer certificate", server.address))
        .await;
    files.write("ca", &authority.pem());
    bridge.wait_for_readiness("-ERR 'Authorization Violation'").await;
    credentials(&user, "up.>");
    bridge.wait_for_readiness("Permissions Violation for Subscription").await;
    credentials(&user, "none");
    bridge.wait_until_ready().await;
    assert!(!bridge.process.log().contains(&user.seed().unwrap()));

    files.write("user.creds", &user.seed().unwrap());
    let error = String::from_utf8(bridge.try_run(&["check"]).stderr).unwrap();
    assert!(error.contains("credentials_file has no JWT") && !error.contains(&user.seed().unwrap()), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn both_directions_reach_a_server_that_begins_with_tls() {
    let files = Files::new();
    let authority = Authority::new("brokers");
    let pair = authority.server();
    let chain = files.write("chain", &pair.chain);
    let key = files.write("key", &pair.key);
    let settings = json!({"tls": {"cert_file": chain, "key_file": key, "timeout": 2, "handshake_first": true}});
    let flag = format!("--config={}", files.write("nats.conf", &format!("{settings:#}")));
    let Some(server) = nats(&[&flag]).await else { return };
    let config = json!({"site": "aurora", "nats": {
        "url": format!("tls://{}", server.address),
        "tls": {"ca_file": files.write("ca", &authority.pem())},
        "handshake_first": false,
        "send": [{"stream": "up", "subjects": "up.>"}],
        "receive": [{"stream": "down", "subjects": "down.>"}],
    }});
    let node = node(None, &[]).await;
    let mut bridge = Bridge::spawned(&node.api_url(), &config.to_string(), &[]);
    for stream in ["up", "down"] {
        let hint = format!("{stream}: broker: connect to tls://{}: the server does not greet", server.address);
        bridge.wait_for_readiness(&hint).await;
    }
    bridge.process.kill();
    bridge.spawn_with(r#""handshake_first":false"#, r#""handshake_first":true"#);
    bridge.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_stream_is_carried_too_and_a_pause_is_reported() {
    let Some(server) = nats(&[]).await else { return };
    create_stream(&server, "A", "up.a").await;
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&server, "send", true)).await;
    let context = create_stream(&server, "B", "up.b").await;
    for (count, subject) in [(1, "up.b"), (2, "up.a")] {
        context.publish(subject, "".into()).await.unwrap().await.unwrap();
        bridge.wait_for_metric("carried_total", "send/up", count).await;
    }
    let consumer = context.get_stream("B").await.unwrap().consumer_names().next().await.unwrap().unwrap();
    let pause = json!({"pause_until": "2200-01-01T00:00:00Z"});
    let _: Value = context.request(format!("CONSUMER.PAUSE.B.{consumer}"), &pause).await.unwrap();
    bridge.wait_for_readiness("of B is paused").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subject_that_is_denied_or_in_no_stream_is_quarantined() {
    let files = Files::new();
    let users =
        "no_auth_user: all\nauthorization {users: [{user: all, permissions: {publish: {deny: [up.in.denied]}}}]}";
    let flag = format!("--config={}", files.write("nats.conf", users));
    let (Some(ship_server), Some(hub_server)) = (nats(&[]).await, nats(&[&flag]).await) else { return };
    let at_hub = jetstream::new(async_nats::connect(hub_server.address.to_string()).await.unwrap());
    let stream = stream::Config { name: "IN".into(), subjects: vec!["up.in.>".into()], ..Default::default() };
    at_hub.create_stream(stream).await.unwrap();
    let on_ship = connect(&ship_server).await;
    for (jetstream, rejected) in [(false, 2), (true, 3)] {
        let node = node(None, &[]).await;
        let _ship_bridge = Bridge::ready(&node, &config(&ship_server, "send", false)).await;
        let hub_bridge = Bridge::ready(&node, &config(&hub_server, "receive", jetstream)).await;
        for subject in ["up.in.1", "up.in.denied", "up.out", "up.in.denied", "up.in.2"] {
            on_ship.publish(subject, "".into()).await.unwrap();
        }
        hub_bridge.wait_for_metric("carried_total", "receive/up", 5 - rejected).await;
        assert_eq!(hub_bridge.metric("rejected_total", "receive/up").await, rejected);
        assert!(hub_bridge.run(&["rejected", "up"]).contains("does not permit the subject `up.in.denied`"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_kills_of_a_sender_lose_nothing_of_a_work_queue() {
    let (Some(ship_server), Some(hub_server)) = (nats(&[]).await, nats(&[]).await) else { return };
    let context = jetstream::new(connect(&ship_server).await);
    let retention = stream::RetentionPolicy::WorkQueue;
    let queue = stream::Config { name: "UP".into(), subjects: vec!["up.>".into()], retention, ..Default::default() };
    let queue = context.create_stream(queue).await.unwrap();
    let node = node(None, &[]).await;
    let mut ship_bridge = Bridge::ready(&node, &config(&ship_server, "send", true)).await;
    let _hub_bridge = Bridge::ready(&node, &config(&hub_server, "receive", false)).await;
    let mut received = subscribe(&connect(&hub_server).await, "up.>").await;
    for number in 0..2000 {
        context.publish("up.count", number.to_string().into()).await.unwrap().await.unwrap();
        if number % 100 == 99 {
            ship_bridge.kill_and_spawn();
        }
        if number % 200 == 100 {
            ship_bridge.wait_until_ready().await;
        }
    }
    let mut expected = 0;
    while expected < 2000 {
        let number: usize = str::from_utf8(&next(&mut received).await.payload).unwrap().parse().unwrap();
        assert!(number <= expected, "{number} came before {expected}");
        expected = expected.max(number + 1);
    }
    wait_for_equal("an empty queue", 0, async || queue.get_info().await.unwrap().state.messages).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hub_reports_a_backlog_without_its_key_and_serves_the_other_sites() {
    let Some(server) = nats(&[]).await else { return };
    let mut hub = Node::prepare(&["--shared-key", KEY]);
    hub.start(&["--encryption-key", OTHER_KEY]).await;
    let rule = "send: [{stream: down, subjects: order, prefix: '{site}'}]";
    let bridge = Bridge::ready(&hub, &format!("nats: {{url: 'nats://{}', {rule}}}", server.address)).await;
    let client = connect(&server).await;
    client.publish("aurora.order", "".into()).await.unwrap();
    bridge.wait_for_metric("carried_total", "send/down", 1).await;
    kill_and_start(&mut hub).await;
    client.publish("borealis.order", "".into()).await.unwrap();
    bridge.wait_for_metric("carried_total", "send/down", 2).await;
    bridge.wait_for_readiness("Restore the key").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumer_keeps_to_the_limit_of_its_stream_and_its_loss_is_reported() {
    let Some(server) = nats(&[]).await else { return };
    let context = jetstream::new(connect(&server).await);
    let stream = json!({"name": "UP", "subjects": ["up.>"], "consumer_limits": {"max_ack_pending": 10}});
    let _: Value = context.request("STREAM.CREATE.UP", &stream).await.unwrap();
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &config(&server, "send", true)).await;
    let is_reported = async || bridge.process.log().contains("UP has no consumer");
    assert!(!is_reported().await);
    context.delete_consumer_from_stream("peat-aurora-bridge-up", "UP").await.unwrap();
    wait_for_equal("the warning", true, is_reported).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_bridge_waits_for_its_node_with_core_messages() {
    let Some(server) = nats(&[]).await else { return };
    let mut node = node(None, &[]).await;
    let url = format!("--nats-url=nats://{}", server.address);
    let flags = [&url, "--nats-mapping=up.a=frames", "--nats-shutdown-timeout-secs=120"];
    let mut bridge = Bridge::spawned(&node.api_url(), &config(&server, "send", false), &flags);
    bridge.wait_until_ready().await;
    node.kill();
    let client = connect(&server).await;
    client.publish("up.a", "1".into()).await.unwrap();
    bridge.wait_for_readiness("documents/frames: node:").await;
    bridge.process.signal("TERM");
    node.start(&[]).await;
    assert_eq!(bridge.process.wait(), Some(0));
    assert_eq!(node.list("frames").await.len(), 1);
    bridge.spawn();
    bridge.wait_for_metric("backlog", "send/up", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jetstream_stores_once_what_either_bridge_repeats_and_sites_do_not_share_ids() {
    let (Some(ship_server), Some(hub_server)) = (nats(&[]).await, nats(&[]).await) else { return };
    let on_ship = create_stream(&ship_server, "UP", "up.>").await;
    let at_hub = create_stream(&hub_server, "UP", "up.>").await;
    let headers = HeaderMap::from_iter([("Nats-Msg-Id".parse().unwrap(), "sale-1".parse().unwrap())]);
    on_ship.publish_with_headers("up.sale", headers, "1".into()).await.unwrap().await.unwrap();
    let node = node(None, &[]).await;
    let hub_bridge = Bridge::ready(&node, &config(&hub_server, "receive", true).replace("site: aurora", "")).await;
    // A bridge with another name reads the stream again.
    for (carried, sender) in (1..).zip(["site: aurora", "site: aurora\nname: again", "site: boreas"]) {
        let _bridge = Bridge::ready(&node, &config(&ship_server, "send", true).replace("site: aurora", sender)).await;
        hub_bridge.wait_for_metric("carried_total", "receive/up", carried).await;
    }
    let mut stream = at_hub.get_stream("UP").await.unwrap();
    assert_eq!(stream.info().await.unwrap().state.messages, 2);
    let stored = stream.get_raw_message(1).await.unwrap();
    assert_eq!(stored.headers.get("Peat-Original-Msg-Id").unwrap().as_str(), "sale-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn jetstream_stores_a_message_of_two_routes_under_both_subjects() {
    let Some(server) = nats(&[]).await else { return };
    create_stream(&server, "UP", "up.>").await;
    let context = create_stream(&server, "HUB", "hub.>").await;
    context.publish("up.fire", "".into()).await.unwrap().await.unwrap();
    let node = node(None, &[]).await;
    let send = ["archive", "alarms"].map(|name| json!({"stream": name, "subjects": "up.>", "jetstream": true}));
    let mut receive = send.clone();
    receive[0]["prefix"] = json!("hub.archive");
    receive[1]["prefix"] = json!("hub.alarms");
    let url = format!("nats://{}", server.address);
    let ship_config = json!({"site": "aurora", "nats": {"url": url, "send": send}});
    let hub_config = json!({"nats": {"url": url, "receive": receive}});
    let _ship_bridge = Bridge::ready(&node, &ship_config.to_string()).await;
    let hub_bridge = Bridge::ready(&node, &hub_config.to_string()).await;
    for route in ["receive/archive", "receive/alarms"] {
        hub_bridge.wait_for_metric("carried_total", route, 1).await;
    }
    let stream = context.get_stream("HUB").await.unwrap();
    assert_eq!(stream.cached_info().state.messages, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_lists_the_messages_that_find_no_site() {
    let Some(server) = nats(&[]).await else { return };
    let node = node(None, &[]).await;
    let rule = "send: [{stream: down, subjects: order, prefix: '{site}'}]";
    let mut bridge = Bridge::ready(&node, &format!("nats: {{url: 'nats://{}', {rule}}}", server.address)).await;
    let client = connect(&server).await;
    for subject in ["all.order", "no:name.order"] {
        client.publish(subject, "".into()).await.unwrap();
    }
    bridge.wait_for_metric("lost_total", "send/down", 2).await;
    assert_eq!(bridge.process.end("TERM"), Some(0));
    bridge.spawn();
    bridge.wait_until_ready().await;
    let status = bridge.run(&["status"]);
    assert!(status.contains(": 2 messages were lost before the sender could store them"), "{status}");
}

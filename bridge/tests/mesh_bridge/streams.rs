//! What holds for every stream, shown with OTLP, whose sender sees each acknowledgement.

use crate::harness::{Bridge, batches, cut, kill_and_start, node, restore, wait_for_equal, wait_until_freed};
use axum::Router;
use axum::extract::State;
use http::{HeaderMap, StatusCode};
use peat_cluster::{apt, or_skip};
use peat_names::disk::Threshold;
use peat_test_kit::node::{Node, wait_until};
use peat_test_kit::port::free_address;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

pub(crate) fn http() -> reqwest::Client {
    // Only the first call sets it.
    let _ = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap()
}

/// The bridge of a site.
pub(crate) struct Sender {
    pub(crate) bridge: Bridge,
    pub(crate) address: SocketAddr,
    client: reqwest::Client,
}

impl Sender {
    /// `more`: further fields of `send`.
    pub(crate) async fn start(node: &Node, site: &str, more: &str) -> Self {
        let address = free_address();
        let bridge =
            Bridge::ready(node, &format!("site: {site}\notlp: {{send: {{listen: '{address}', {more}}}}}")).await;
        Self { bridge, address, client: http() }
    }

    pub(crate) async fn post(&self, body: impl ToString) -> StatusCode {
        let request = self.client.post(format!("http://{}/v1/logs", self.address)).body(body.to_string());
        let request = request
            .header("content-type", "application/json")
            .header("x-scope-orgid", "forged")
            .bearer_auth("of-the-site");
        request.send().await.unwrap().status()
    }

    async fn post_all(&self, numbers: std::ops::Range<usize>) {
        for number in numbers {
            assert_eq!(self.post(number).await, 200);
        }
    }
}

#[derive(Default)]
pub(crate) struct Requests {
    pub(crate) taken: Vec<(HeaderMap, bytes::Bytes)>,
    /// The answer to requests of the tenant `aurora`, if it is not 200.
    pub(crate) refusal: Option<StatusCode>,
    /// Only longer bodies get that answer.
    pub(crate) short_bytes: usize,
}

/// The hub's server.
pub(crate) struct Collector {
    pub(crate) address: SocketAddr,
    pub(crate) requests: Arc<Mutex<Requests>>,
}

impl Collector {
    pub(crate) async fn start() -> Self {
        let take = async |State(requests): State<Arc<Mutex<Requests>>>, headers: HeaderMap, body: bytes::Bytes| {
            let mut requests = requests.lock().unwrap();
            if let Some(refusal) = requests.refusal
                && headers.get("x-scope-orgid").is_some_and(|tenant| tenant == "aurora")
                && body.len() > requests.short_bytes
            {
                return refusal;
            }
            requests.taken.push((headers, body));
            StatusCode::OK
        };
        let requests = Arc::default();
        let routes =
            Router::new().route("/{protocol}/v1/{signal}", axum::routing::post(take)).with_state(Arc::clone(&requests));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async { axum::serve(listener, routes).await });
        Self { address, requests }
    }

    /// `more`: further fields of `receive`.
    pub(crate) async fn bridge(&self, node: &Node, more: &str) -> Bridge {
        let server = format!("url: 'http://{}/otlp/', headers: {{X-Scope-OrgID: '{{site}}'}}", self.address);
        Bridge::ready(node, &format!("otlp: {{receive: {{{server}, {more}}}}}")).await
    }

    /// The number with which each body begins.
    fn all_numbers(&self) -> Vec<usize> {
        let number = |body: &[u8]| str::from_utf8(body).unwrap().split(' ').next().unwrap().parse().unwrap();
        self.requests.lock().unwrap().taken.iter().map(|(_, body)| number(body)).collect()
    }

    /// The same without repeats.
    fn numbers(&self) -> Vec<usize> {
        let mut numbers = Vec::new();
        for number in self.all_numbers() {
            if !numbers.contains(&number) {
                numbers.push(number);
            }
        }
        numbers
    }

    async fn wait_for_numbers(&self, expected: impl IntoIterator<Item = usize>) {
        wait_for_equal("the requests", Vec::from_iter(expected), async || self.numbers()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_backlog_drops_the_oldest_and_counts_them_at_the_hub() {
    let hub = node(None, &[]).await;
    let ship = node(Some(&hub), &[]).await;
    let collector = Collector::start().await;
    let hub_bridge = collector.bridge(&hub, "").await;
    let mut sender = Sender::start(&ship, "aurora", "limit: 100kB").await;
    sender.post_all(0..1).await;
    wait_until_freed(&ship, "otlp").await;
    cut(&ship).await;
    for number in 1..60 {
        assert_eq!(sender.post(format!("{number} {}", "x".repeat(10_000))).await, 200);
    }
    let dropped = format!(" up to {} ", sender.bridge.metric("lost_total", "send/otlp").await);
    wait_until("the drops in the status", async || sender.bridge.run(&["status"]).contains(&dropped)).await;
    restore(&ship).await;
    wait_until("the last request", async || collector.numbers().last() == Some(&59)).await;
    let lost = hub_bridge.metric("lost_total", "receive/otlp").await as usize;
    assert!(lost >= 48, "{lost}");
    assert_eq!(collector.numbers(), Vec::from_iter((0..1).chain(1 + lost..60)));
    wait_until_freed(&hub, "otlp").await;
    sender.bridge.kill_and_spawn();
    wait_for_equal("the end of the epoch", 1, async || hub.list("peat.bridge.stream.otlp").await.len()).await;
    let status = hub_bridge.run(&["status"]);
    assert!(
        status.contains(&format!("{lost} messages from number 1 are lost, because the sender's backlog was full")),
        "{status}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn full_backlog_that_refuses_loses_nothing() {
    let node = node(None, &[]).await;
    let sender = Sender::start(&node, "aurora", "limit: 50kB, when_full: refuse").await;
    let mut accepted = 0;
    while sender.post(format!("{accepted} {}", "x".repeat(10_000))).await == 200 {
        accepted += 1;
    }
    assert_eq!(accepted, 5);
    sender.bridge.wait_for_readiness("reached its limit").await;
    node.put("notes", "one", "{}").await;
    let collector = Collector::start().await;
    let _hub_bridge = collector.bridge(&node, "").await;
    wait_until_freed(&node, "otlp").await;
    sender.bridge.wait_until_ready().await;
    assert_eq!(sender.post(100).await, 200);
    collector.wait_for_numbers((0..5).chain([100])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_without_a_volume_acknowledges_only_what_a_store_has() {
    let mut store = node(None, &[]).await;
    let pod = node(Some(&store), &["--ephemeral"]).await;
    let sender = Sender::start(&pod, "aurora", "").await;
    sender.post_all(0..40).await;
    store.kill();
    assert_eq!(sender.post(99).await, 503);
    sender.bridge.wait_for_readiness("no volume").await;
    drop((sender, pod));

    store.start(&[]).await;
    let pod = node(Some(&store), &["--ephemeral", "--first-sync-timeout-secs=60"]).await;
    let sender = Sender::start(&pod, "aurora", "").await;
    sender.post_all(40..45).await;
    let collector = Collector::start().await;
    let _hub_bridge = collector.bridge(&store, "").await;
    collector.wait_for_numbers(0..45).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_on_stores_that_are_apart_repeat_and_lose_nothing() {
    let ship = node(None, &[]).await;
    let stores = [node(Some(&ship), &[]).await, node(Some(&ship), &[]).await];
    let collector = Collector::start().await;
    let sender = Sender::start(&ship, "aurora", "").await;
    sender.post_all(0..10).await;
    wait_for_equal("all batches", 11, async || stores[1].list("peat.bridge.stream.otlp").await.len()).await;
    cut(&stores[1]).await;
    let first = collector.bridge(&stores[0], "").await;
    sender.post_all(10..20).await;
    wait_until_freed(&ship, "otlp").await;
    drop(first);
    // This one writes a later receipt with a lower number.
    let second = collector.bridge(&stores[1], "").await;
    second.wait_for_metric("carried_total", "receive/otlp", 10).await;
    second.wait_for_metric("backlog", "receive/otlp", 0).await;
    sender.post_all(20..25).await;
    restore(&stores[1]).await;
    collector.wait_for_numbers(0..25).await;
    assert_eq!(second.metric("lost_total", "receive/otlp").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn lasting_500_holds_up_no_other_site_and_its_request_can_be_delivered_later() {
    let node = node(None, &[]).await;
    let collector = Collector::start().await;
    collector.requests.lock().unwrap().refusal = Some(StatusCode::INTERNAL_SERVER_ERROR);
    let hub_bridge = collector.bridge(&node, "").await;
    Sender::start(&node, "aurora", "").await.post_all(100..101).await;
    hub_bridge.wait_for_readiness("messages of aurora: the server answers 500").await;
    Sender::start(&node, "borealis", "").await.post_all(0..3).await;
    collector.wait_for_numbers(0..3).await;
    hub_bridge.wait_for_metric("rejected_total", "receive/otlp", 1).await;
    let rejected: serde_json::Value = serde_json::from_str(&hub_bridge.run(&["rejected", "otlp"])).unwrap();
    assert!(rejected["site"] == "aurora" && rejected["text"] == "100", "{rejected}");

    collector.requests.lock().unwrap().refusal = None;
    let _again = collector.bridge(&node, "stream: otlp.rejected").await;
    collector.wait_for_numbers([0, 1, 2, 100]).await;
    let (headers, _) = collector.requests.lock().unwrap().taken.pop().unwrap();
    assert!(headers["x-scope-orgid"] == "aurora" && !headers.contains_key("authorization"), "{headers:?}");
    wait_until_freed(&node, "otlp.rejected").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_credentials_at_the_hub_cost_no_request() {
    let node = node(None, &[]).await;
    let collector = Collector::start().await;
    collector.requests.lock().unwrap().refusal = Some(StatusCode::UNAUTHORIZED);
    let token = peat_test_kit::pki::Files::new();
    let hub_bridge = collector.bridge(&node, &format!("password_file: {}", token.write("token", "old\n"))).await;
    Sender::start(&node, "aurora", "").await.post_all(0..3).await;
    hub_bridge.wait_for_readiness("401").await;
    token.write("token", "new\n");
    collector.requests.lock().unwrap().refusal = None;
    collector.wait_for_numbers(0..3).await;
    assert_eq!(collector.requests.lock().unwrap().taken[2].0["authorization"], "Bearer new");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_were_acknowledged_singly_cross_as_few_documents() {
    let ship = node(None, &[]).await;
    let sender = Sender::start(&ship, "aurora", "").await;
    sender.post_all(0..600).await;
    let documents = ship.list("peat.bridge.stream.otlp").await.len();
    assert!(documents <= 20, "{documents}");
    let collector = Collector::start().await;
    let _hub_bridge = collector.bridge(&ship, "").await;
    collector.wait_for_numbers(0..600).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_that_somebody_deletes_is_a_gap_and_no_stall() {
    let node = node(None, &[]).await;
    let sender = Sender::start(&node, "aurora", "").await;
    sender.post_all(0..3).await;
    let second = node.list("peat.bridge.stream.otlp").await.into_iter().find(|id| id.ends_with(":1")).unwrap();
    node.delete("peat.bridge.stream.otlp", &second).await;
    let collector = Collector::start().await;
    let hub_bridge = collector.bridge(&node, "").await;
    collector.wait_for_numbers([0, 2]).await;
    assert_eq!(hub_bridge.metric("lost_total", "receive/otlp").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn bridge_with_a_mistyped_site_is_not_ready() {
    let node = node(None, &["--hold=*:aurora"]).await;
    let config = format!("site: auroa\notlp: {{send: {{listen: '{}'}}}}", free_address());
    Bridge::spawned(&node.api_url(), &config, &[]).wait_for_readiness("auroa").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_the_backlog_of_a_mistyped_stream() {
    let node = node(None, &[]).await;
    let mut sender = Sender::start(&node, "aurora", "stream: otpl").await;
    sender.post_all(0..3).await;
    assert!(!sender.bridge.run(&["status"]).contains("does not have"));
    sender.bridge.process.kill();
    sender.bridge.spawn_with("otpl", "otlp");
    let status = sender.bridge.run(&["status"]);
    assert!(status.contains("otpl: 3 messages wait in this stream, which the configuration does not have"), "{status}");
    let hub_bridge = Collector::start().await.bridge(&node, "").await;
    assert!(hub_bridge.run(&["status"]).contains("`peat-bridge discard otpl aurora`"));
    hub_bridge.run(&["discard", "otpl", "aurora", "--yes"]);
    assert!(!hub_bridge.run(&["status"]).contains("otpl"));
}

#[tokio::test(flavor = "multi_thread")]
async fn hub_says_that_it_lacks_the_key_of_a_site() {
    let hub = node(None, &[]).await;
    let ship = node(Some(&hub), &["--encryption-key", peat_test_kit::node::OTHER_KEY]).await;
    let hub_bridge = Collector::start().await.bridge(&hub, "").await;
    let sender = Sender::start(&ship, "aurora", "").await;
    sender.post_all(0..1).await;
    hub_bridge.wait_for_readiness("encrypted with a key that this node lacks").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sender_waits_for_the_key_of_its_backlog() {
    let key = ["--encryption-key", peat_test_kit::node::OTHER_KEY];
    let mut ship = Node::prepare(&["--shared-key", peat_test_kit::node::KEY]);
    ship.start(&key).await;
    let sender = Sender::start(&ship, "aurora", "").await;
    sender.post_all(0..1).await;
    kill_and_start(&mut ship).await;
    sender.bridge.wait_for_readiness("Restore the key").await;
    ship.kill();
    ship.start(&key).await;
    sender.bridge.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limit_near_the_size_of_the_disk_leaves_room_for_documents() {
    let node = node(None, &["--disk-limit-bytes=32Mi"]).await;
    let sender = Sender::start(&node, "aurora", "limit: 20Mi").await;
    let mut accepted = 0;
    // A fast sender is asked to wait before the node has compacted the dropped batches.
    for _ in 0..14 {
        let status = sender.post(noisy(accepted, 640_000)).await;
        node.put("notes", "one", "{}").await;
        if status == 503 {
            break;
        }
        accepted += 1;
    }
    assert!(accepted >= 4, "{accepted}");
}

/// A number, and about so many bytes that do not compress.
pub(crate) fn noisy(number: usize, bytes: usize) -> String {
    let noise: String = (0..bytes / 16).map(|_| uuid::Uuid::new_v4().simple().to_string()).collect();
    format!("{number} {noise}")
}

#[tokio::test(flavor = "multi_thread")]
async fn mistyped_limit_drops_no_more_than_is_added() {
    let node = node(None, &[]).await;
    let mut sender = Sender::start(&node, "aurora", "limit: 100MB").await;
    for number in 0..23 {
        if number == 20 {
            sender.bridge.process.kill();
            sender.bridge.spawn_with("100MB", "100kB");
            sender.bridge.wait_until_ready().await;
        }
        assert_eq!(sender.post(noisy(number, 50_000)).await, 200);
    }
    let lost = sender.bridge.metric("lost_total", "send/otlp").await as usize;
    assert!((1..=3).contains(&lost), "{lost}");
    let collector = Collector::start().await;
    let _hub_bridge = collector.bridge(&node, "").await;
    collector.wait_for_numbers(lost..23).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restarts_do_not_raise_a_full_backlog() {
    let node = node(None, &[]).await;
    let mut sender = Sender::start(&node, "aurora", "limit: 200kB").await;
    for number in 0..12 {
        sender.bridge.kill_and_spawn();
        sender.bridge.wait_until_ready().await;
        assert_eq!(sender.post(noisy(number, 50_000)).await, 200);
    }
    let batches = batches(&node, "otlp").await.len();
    assert!((2..=4).contains(&batches), "{batches} batches of about 70 kB");
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_above_the_disk_of_the_receiver_blocks_no_document_and_arrives() {
    let hub = node(None, &["--disk-limit-bytes=32Mi"]).await;
    let ship = node(Some(&hub), &[]).await;
    cut(&ship).await;
    let mut sender = Sender::start(&ship, "aurora", "").await;
    for number in 0..30 {
        assert_eq!(sender.post(noisy(number, 300_000)).await, 200);
    }
    sender.bridge.kill_and_spawn();
    restore(&ship).await;
    // The hub promises no number of batches, only to take them while less than half of its budget is used.
    wait_until("half of the hub's disk to fill", async || {
        let disk = hub.mesh().await;
        Threshold::HalfFull.is_reached(disk.disk_used_bytes, disk.disk_budget_bytes)
    })
    .await;
    wait_until("the ship to stop sending", async || ship.mesh().await.peers[0].backlog == 0).await;
    ship.put("notes", "of the ship", "{}").await;
    wait_until("the document", async || hub.get("notes", "of the ship").await.is_some()).await;
    hub.put("notes", "of the hub", "{}").await;
    assert!(hub.list("peat.bridge.stream.otlp").await.len() < 30);
    let collector = Collector::start().await;
    let _hub_bridge = collector.bridge(&hub, "").await;
    for count in 1..=30 {
        wait_until("the next request", async || collector.numbers().len() >= count).await;
    }
    collector.wait_for_numbers(0..30).await;
    wait_until_freed(&ship, "otlp").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_steps_at_both_ends_drop_nothing() {
    let Some(library) = or_skip(apt::tool("faketime/libfaketimeMT.so.1").await) else { return };
    let mut hub = node(None, &[]).await;
    let mut ship = node(Some(&hub), &[]).await;
    let collector = Collector::start().await;
    let mut hub_bridge = collector.bridge(&hub, "").await;
    let mut sender = Sender::start(&ship, "aurora", "").await;
    for (node, bridge) in [(&mut hub, &mut hub_bridge), (&mut ship, &mut sender.bridge)] {
        node.with_clock(&library);
        kill_and_start(node).await;
        bridge.environment = node.clock_env();
        bridge.kill_and_spawn();
        bridge.wait_until_ready().await;
    }
    let mut count = 0;
    for (node, offset) in [(&ship, "+3y"), (&ship, "-20y"), (&ship, "+0"), (&hub, "+3y"), (&hub, "-20y"), (&hub, "+0")]
    {
        cut(&ship).await;
        sender.post_all(count..count + 10).await;
        node.set_clock(offset);
        sender.post_all(count + 10..count + 20).await;
        count += 20;
        restore(&ship).await;
        collector.wait_for_numbers(0..count).await;
        wait_until_freed(&hub, "otlp").await;
    }
    assert_eq!(hub_bridge.metric("lost_total", "receive/otlp").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn full_quarantine_leaves_the_messages_at_their_sender() {
    let hub = node(None, &["--disk-limit-bytes=32Mi"]).await;
    let ship = node(Some(&hub), &[]).await;
    let collector = Collector::start().await;
    collector.requests.lock().unwrap().refusal = Some(StatusCode::BAD_REQUEST);
    let hub_bridge = collector.bridge(&hub, "").await;
    let sender = Sender::start(&ship, "aurora", "").await;
    for number in 0..10 {
        assert_eq!(sender.post(noisy(number, 300_000)).await, 200);
    }
    hub_bridge.wait_for_readiness("reached its limit").await;
    hub_bridge.wait_for_readiness("discard-rejected otlp").await;
    let rejected = hub_bridge.metric("rejected_total", "receive/otlp").await as usize;
    collector.requests.lock().unwrap().refusal = None;
    // A message that is tried ahead of its turn at this moment arrives again in its place.
    let is_in_order = || collector.all_numbers().ends_with(&Vec::from_iter(rejected..10));
    wait_for_equal("the requests", true, async || is_in_order()).await;
    assert!(collector.all_numbers().len() <= 10 - rejected + 1);
    wait_until_freed(&hub, "otlp").await;
    let status = hub_bridge.run(&["status"]);
    let row = Vec::from_iter(status.lines().nth(1).unwrap().split_whitespace().skip(3)).join(" ");
    assert_eq!(row, format!("{} 0 0 0 B {rejected}", 10 - rejected));
    assert!(status.contains("messages are in the quarantine"), "{status}");
    assert_eq!(hub_bridge.metric("lost_total", "send/otlp.rejected").await, 0);
    hub_bridge.run(&["discard-rejected", "otlp"]);
    wait_until_freed(&hub, "otlp.rejected").await;
    hub_bridge.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_quarantine_holds_up_no_message_that_the_destination_takes() {
    let hub = node(None, &["--disk-limit-bytes=32Mi"]).await;
    reject_every_other_message(&hub, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_quarantine_holds_up_no_message_that_crosses_by_the_window_alone() {
    let hub = node(None, &["--disk-limit-bytes=32Mi"]).await;
    // With these and the first batches, the hub uses 70 % of its budget, and takes no more from the spool.
    for number in 0..3 {
        hub.put("filler", &number.to_string(), &format!(r#"{{"a":"{}"}}"#, noisy(number, 300_000))).await;
    }
    reject_every_other_message(&hub, 12).await;
}

/// Sends `count` small messages, each behind a large one that the destination rejects.
async fn reject_every_other_message(hub: &Node, count: usize) {
    let ship = node(Some(hub), &[]).await;
    let collector = Collector::start().await;
    *collector.requests.lock().unwrap() =
        Requests { refusal: Some(StatusCode::BAD_REQUEST), short_bytes: 100, ..Requests::default() };
    let hub_bridge = collector.bridge(hub, "").await;
    let sender = Sender::start(&ship, "aurora", "").await;
    for number in 0..count {
        assert_eq!(sender.post(noisy(100 + number, 300_000)).await, 200);
        assert_eq!(sender.post(number).await, 200);
    }
    collector.wait_for_numbers(0..count).await;
    wait_until_freed(hub, "otlp").await;
    let lost = hub_bridge.metric("lost_total", "receive/otlp").await as usize;
    let rejected = hub_bridge.metric("rejected_total", "receive/otlp").await as usize;
    assert!(lost > 0 && lost + rejected == count, "{lost} and {rejected}");
    assert!(hub_bridge.process.log().contains("a message of aurora for `/v1/logs` is rejected"));
}

#[tokio::test(flavor = "multi_thread")]
async fn mistyped_limit_drops_no_large_batch_for_a_small_message() {
    let node = node(None, &[]).await;
    let mut sender = Sender::start(&node, "aurora", "limit: 900M").await;
    for number in 0..3 {
        assert_eq!(sender.post(noisy(number, 400_000)).await, 200);
    }
    sender.bridge.process.kill();
    sender.bridge.spawn_with("900M", "900k");
    sender.bridge.wait_until_ready().await;
    sender.post_all(3..5).await;
    assert_eq!(sender.bridge.metric("lost_total", "send/otlp").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn hub_shows_and_frees_the_batches_of_a_retired_sender_and_one_that_returns_goes_on() {
    let node = node(None, &[]).await;
    let mut sender = Sender::start(&node, "aurora", "").await;
    sender.post_all(0..3).await;
    sender.bridge.process.kill();
    let collector = Collector::start().await;
    let hub_bridge = collector.bridge(&node, "").await;
    let has_advice = async || hub_bridge.run(&["status"]).contains("`peat-bridge discard otlp aurora:bridge`");
    wait_for_equal("the advice", true, has_advice).await;
    assert!(hub_bridge.run(&["discard", "otlp", "aurora:bridge", "--yes"]).contains("0 undelivered messages"));
    assert_eq!(batches(&node, "otlp").await, [""; 0]);
    sender.bridge.spawn();
    sender.bridge.wait_until_ready().await;
    sender.post_all(3..5).await;
    collector.wait_for_numbers(0..5).await;
}

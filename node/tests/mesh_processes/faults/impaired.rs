//! Links with high latency, low bandwidth and packet loss.

use super::number;
use super::pair::{Pair, put_each, report, traffic, write_all};
use peat_test_kit::link::Conditions;
use peat_test_kit::node::{put, wait_for};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// 256 kbit/s in bytes: the bandwidth of a radio link.
const RADIO_BANDWIDTH: u32 = 32_000;

/// Conditions of a radio link.
const RADIO: Conditions = Conditions {
    delay: Duration::from_millis(100),
    jitter: Duration::from_millis(20),
    loss: 5,
    rate: Some(RADIO_BANDWIDTH),
    cut: false,
};

// The rates differ because a single write has no later packet by which a loss is noticed.
#[tokio::test(flavor = "multi_thread")]
async fn all_writes_arrive_over_a_radio_link_at_any_rate() {
    let secs = number("PEAT_IMPAIRED_SECS", 10) as usize;
    tokio::join!(write_over_radio(1, secs), write_over_radio(10, secs), write_over_radio(25, secs));
}

/// Writes at `rate` a second on both sides of a radio link, and checks that all writes arrive.
async fn write_over_radio(rate: usize, secs: usize) {
    let pair = Pair::start(rate as u64).await;
    pair.link.set(RADIO);
    pair.wait_until_connected().await;
    let writes = rate * secs;
    let (here, there) = (pair.a.client(), pair.b.client());
    let began = Instant::now();
    for n in 0..writes {
        // The rate is part of the test, so each write has its time.
        sleep_until(began + Duration::from_secs(1) * n as u32 / rate as u32).await;
        // The sides take turns, and every fifth write is of a document that both write.
        let client = if n % 2 == 0 { &here } else { &there };
        let id = if n % 5 == 0 { "shared".to_owned() } else { format!("{n}") };
        put(client, "reports", &id, &report(n)).await.unwrap();
    }
    let documents = pair.wait_until_equal("reports").await;
    assert_eq!(documents.len(), writes - writes.div_ceil(5) + 1, "{rate} a second");
    for (id, (json, _)) in documents.iter().filter(|(id, _)| *id != "shared") {
        assert_eq!(*json, report(id.parse().unwrap()), "{rate} a second: {id}");
    }
}

/// Number of documents of 1 KiB that do not compress.
const FLOOD: usize = 4_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_command_goes_before_a_flood_of_earlier_documents() {
    let pair = Pair::start(7).await;
    pair.wait_until_connected().await;
    pair.link.set(Conditions { rate: Some(2 * RADIO_BANDWIDTH), delay: Duration::from_millis(50), ..Conditions::GOOD });
    let mut noise = StdRng::seed_from_u64(7);
    let mut track = |n| (format!("{n}"), format!(r#"{{"noise":"{}"}}"#, letters(&mut noise, 1_000)));
    put_each(&pair.a, "tracks", (0..FLOOD).map(&mut track)).await;
    put(&pair.a.client(), "commands", "halt", r#"{"now":true}"#).await.unwrap();
    wait_for("the command", || async { pair.b.list("commands").await.pop() }).await;
    let arrived = pair.b.list("tracks").await.len();
    println!("the command arrived before {} of {FLOOD} tracks", FLOOD - arrived);
    assert!(arrived < FLOOD / 2, "behind {arrived} of {FLOOD}");
}

fn letters(noise: &mut StdRng, count: usize) -> String {
    std::iter::repeat_with(|| char::from(noise.random_range(b'#'..b'['))).take(count).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_counters_match_the_bytes_on_the_link() {
    let pair = Pair::start(42).await;
    pair.link.set(Conditions { loss: 3, delay: Duration::from_millis(5), ..Conditions::GOOD });
    pair.wait_until_connected().await;
    // Measured from here, since the counters do not include failed handshakes.
    let before = counted_and_seen(&pair).await;
    for (node, collection) in [(&pair.a, "from-a"), (&pair.b, "from-b")] {
        // Packing would shrink regular documents to almost nothing.
        let mut noise = StdRng::seed_from_u64(7);
        let mut document = |n| (format!("{n}"), Some(format!(r#"{{"noise":"{}"}}"#, letters(&mut noise, 60))));
        write_all(node, collection, (0..500).map(&mut document)).await;
        pair.wait_until_equal(collection).await;
    }
    let after = counted_and_seen(&pair).await;
    for ((name, counted, seen), (_, counted_before, seen_before)) in after.into_iter().zip(before) {
        let (counted, seen) = (counted - counted_before, seen - seen_before);
        assert!(seen > 10_000, "{name}: {seen} bytes on the link");
        let off = counted.abs_diff(seen) as f64 / seen as f64;
        assert!(off < 0.05, "{name}: {counted} counted, {seen} on the link");
    }
}

/// Bytes counted by the nodes and by the link, for each direction and side. Packets that pass between the readings would
/// count on one side only, so this waits until nothing changes.
async fn counted_and_seen(pair: &Pair) -> [(&'static str, u64, u64); 4] {
    wait_for("a quiet link", || async {
        let first = read_counters(pair).await;
        (first == read_counters(pair).await).then_some(first)
    })
    .await
}

async fn read_counters(pair: &Pair) -> [(&'static str, u64, u64); 4] {
    let (a, b) = (traffic(&pair.a).await, traffic(&pair.b).await);
    let (there, back) = (&pair.link.there, &pair.link.back);
    [
        ("a sent", a.0, there.sent()),
        ("b received", b.1, there.delivered()),
        ("b sent", b.0, back.sent()),
        ("a received", a.1, back.delivered()),
    ]
}

//! A ship with a paid link `sat` and a free link `wifi` to the shore: the choice of the path, the budget, radio silence.

use super::pair::{put_each, report, wait_until_equal};
use super::relayed::{run, wait_for_route};
use peat_proto::sidecar::peat::node::v1::Allowance;
use peat_test_kit::node::network::Network;
use peat_test_kit::node::{KEY, Node, never_for, wait_until, within};
use rand::distr::{Alphanumeric, SampleString as _};
use rand::{SeedableRng as _, rngs::StdRng};
use std::time::{Duration, Instant};

/// The addresses of the shore.
const SAT: &str = "10.91.0.1";
const WIFI: &str = "10.92.0.1";

struct Voyage {
    shore: Node,
    ship: Node,
    ashore: Network,
    aboard: Network,
}

impl Voyage {
    /// The ship dials the shore at both addresses, and is connected by `sat`.
    async fn start(ship_flags: &[&str]) -> Self {
        let ashore = Network::new();
        let aboard = ashore.sibling();
        for (link, number) in [("sat", 91), ("wifi", 92)] {
            ashore.run(&format!("ip link add {link} type veth peer name {link} netns {}", aboard.pid()));
            for (network, host) in [(&ashore, 1), (&aboard, 2)] {
                // With IPv6, the kernel would send packets of its own.
                network.run(&format!(
                    "ip link set {link} addrgenmode none && ip address add 10.{number}.0.{host}/24 dev {link}"
                ));
            }
        }
        ashore.run("ip link set sat up && ip link set wifi up");
        aboard.run("ip link set sat up");
        let [mut shore, mut ship] = [&ashore, &aboard].map(|network| {
            let mut node = Node::prepare(&["--shared-key", KEY, "--files", "all"]);
            node.in_network_of(network.pid());
            node
        });
        ship.add_flags(&["--peer", &[SAT, WIFI].map(|host| format!("{}@{host}:{}", shore.id, shore.port)).join(",")]);
        ship.add_flags(ship_flags);
        tokio::join!(shore.start(&[]), ship.start(&[]));
        wait_for_route(&ship, SAT).await;
        Self { shore, ship, ashore, aboard }
    }

    /// A counter of the ship's end of `sat`: `rx` or `tx`, and `bytes` or `packets`.
    fn counter(&self, direction: &str, unit: &str) -> u64 {
        let link = peat_test_kit::run(within(self.aboard.pid()).args(["ip", "-s", "-j", "link", "show", "sat"]));
        serde_json::from_str::<serde_json::Value>(&link).unwrap()[0]["stats64"][direction][unit].as_u64().unwrap()
    }

    fn paid_bytes(&self) -> u64 {
        self.counter("rx", "bytes") + self.counter("tx", "bytes")
    }

    /// Waits until the ship's connection has this allowance.
    async fn wait_for(&self, allowance: Allowance) {
        let has_it = async || self.ship.mesh().await.peers.iter().any(|peer| peer.connection.allowance == allowance);
        wait_until(&format!("{allowance:?}"), has_it).await;
    }

    /// Writes a document at both ends, and waits until each has arrived.
    async fn exchange(&self, collection: &str, id: &str) {
        for (from, to, id) in
            [(&self.ship, &self.shore, format!("up-{id}")), (&self.shore, &self.ship, format!("down-{id}"))]
        {
            from.put(collection, &id, "{}").await;
            wait_until(&id, async || to.get(collection, &id).await.is_some()).await;
        }
    }
}

/// A document that takes about so many bytes on a link.
fn noise(seed: u64, bytes: usize) -> String {
    format!(r#"{{"text":"{}"}}"#, Alphanumeric.sample_string(&mut StdRng::seed_from_u64(seed), bytes * 4 / 3))
}

#[tokio::test(flavor = "multi_thread")]
async fn ship_moves_to_the_free_path_and_falls_back_without_loss() {
    let voyage = Voyage::start(&["--unmetered", "wi*"]).await;
    let Voyage { shore, ship, aboard, .. } = &voyage;
    assert!(run(ship, &["status"]).contains("spent this month"));
    aboard.run("ip link set wifi up");
    let arrival = Instant::now();
    wait_for_route(ship, WIFI).await;
    assert!(arrival.elapsed() < Duration::from_secs(30), "{:?}", arrival.elapsed());
    wait_for_route(shore, "10.92.0.2").await;
    let before = voyage.paid_bytes();
    put_each(ship, "logs", (0..5).map(|n| (n.to_string(), noise(n, 100_000)))).await;
    assert_eq!(wait_until_equal(ship, shore, "logs").await.len(), 5);
    assert!(voyage.paid_bytes() - before < 10_000, "{} bytes", voyage.paid_bytes() - before);

    // Out of range, the interface keeps its address.
    voyage.ashore.run(&format!("ip address del {WIFI}/24 dev wifi"));
    put_each(ship, "notes", (0..50).map(|n| (format!("up-{n}"), report(n)))).await;
    put_each(shore, "notes", (0..50).map(|n| (format!("down-{n}"), report(n)))).await;
    assert_eq!(wait_until_equal(ship, shore, "notes").await.len(), 100);
    wait_for_route(ship, SAT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn budget_stops_bulk_first_lets_urgent_documents_pass_and_outlasts_a_kill() {
    let mut voyage = Voyage::start(&["--unmetered", "wifi", "--metered-budget", "1MB"]).await;
    run(&voyage.shore, &["collection", "set", "reports", "--priority", "normal"]);
    let mut seed = 0;
    let mut spend_until = async |voyage: &Voyage, bytes: u64| {
        while voyage.paid_bytes() < bytes {
            seed += 1;
            voyage.shore.put("alerts", &seed.to_string(), &noise(seed, 10_000)).await;
            wait_until("an alert", async || voyage.ship.get("alerts", &seed.to_string()).await.is_some()).await;
        }
    };
    spend_until(&voyage, 930_000).await;
    voyage.wait_for(Allowance::ALLOWANCE_NO_BULK).await;
    std::fs::write(voyage.shore.dir().join("chart"), noise(0, 300_000)).unwrap();
    run(&voyage.shore, &["file", "put", "chart"]);
    voyage.shore.put("logs", "down", "{}").await;
    voyage.ship.put("logs", "up", "{}").await;
    voyage.exchange("reports", "in-time").await;
    assert!(voyage.paid_bytes() < 1_000_000, "the file has passed");

    spend_until(&voyage, 1_050_000).await;
    voyage.wait_for(Allowance::ALLOWANCE_URGENT_ONLY).await;
    voyage.ship.kill();
    std::fs::write(voyage.ship.data().join("metered"), "").unwrap();
    voyage.ship.start(&[]).await;
    let Voyage { shore, ship, aboard, .. } = &voyage;
    shore.put("reports", "down-late", "{}").await;
    ship.put("reports", "up-late", "{}").await;
    voyage.exchange("alerts", "fire").await;
    let counts = async |node: &Node| (node.list("logs").await.len(), node.list("reports").await.len());
    assert_eq!((counts(ship).await, counts(shore).await), ((1, 3), (1, 3)));
    wait_until("the reason", async || ship.mesh().await.link_budget).await;
    let (counted, paid) = (ship.mesh().await.metered.bytes, voyage.paid_bytes());
    assert!(counted.abs_diff(paid) < paid / 20, "{counted} bytes are counted of {paid}");

    assert!(!run(ship, &["peers"]).contains("nothing waiting"));
    run(ship, &["collection", "set", "reports", "--priority", "urgent"]);
    assert_eq!(wait_until_equal(ship, shore, "reports").await.len(), 4);
    assert_eq!((ship.list("logs").await, shore.list("logs").await), (vec!["up".to_owned()], vec!["down".to_owned()]));

    aboard.run("ip link set wifi up");
    assert_eq!(wait_until_equal(ship, shore, "logs").await.len(), 2);
    assert_eq!(run(ship, &["file", "get", "chart", "-", "--wait", "60s"]), noise(0, 300_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn radio_silence_sends_no_packet_and_outlasts_a_restart() {
    super::packet_filter::install_nft().await;
    let collector = format!("--otlp-endpoint=http://{SAT}:4317");
    let mut voyage = Voyage::start(&["--discovery-mode=mdns", "--unmetered=10.92.0.0/24", &collector]).await;
    // The kernels would ask for each other's hardware address.
    for (network, other) in [(&voyage.aboard, SAT), (&voyage.ashore, "10.91.0.2")] {
        network.run(&format!("ip neighbour change {other} dev sat nud permanent"));
    }
    voyage.exchange("notes", "before").await;
    run(&voyage.ship, &["radio-silence", "on"]);
    wait_until("the end of the connection", async || voyage.ship.peers().await == 0).await;
    // The free network is down, so its packets would take this route.
    voyage.aboard.run(&format!("ip route add default via {SAT}"));
    // The kernel itself would answer for a port that is closed, and report the end of a multicast group.
    voyage
        .aboard
        .rules("table ip t { chain c { type filter hook output priority 0; meta l4proto { icmp, igmp } drop; }; }\n");
    let before = voyage.counter("tx", "packets");
    for id in ["silent", "restarted"] {
        voyage.ship.put("alerts", id, "{}").await;
        voyage.shore.put("notes", id, "{}").await;
        never_for(Duration::from_secs(3), "a packet", async || voyage.counter("tx", "packets") != before).await;
        voyage.ship.shut_down().await;
        voyage.ship.start(&[]).await;
    }
    assert!(voyage.ship.mesh().await.radio_silence);
    assert_eq!(voyage.counter("tx", "packets"), before);
    run(&voyage.ship, &["radio-silence", "off"]);
    assert_eq!(wait_until_equal(&voyage.ship, &voyage.shore, "alerts").await.len(), 2);
    assert_eq!(wait_until_equal(&voyage.ship, &voyage.shore, "notes").await.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn radio_silence_with_a_time_ends_by_itself_also_after_a_kill() {
    let mut voyage = Voyage::start(&[]).await;
    voyage.exchange("notes", "before").await;
    // A later command replaces the time, also with none.
    for (flags, seconds) in [(&["--for", "2h"][..], 7100..=7200), (&[], 0..=0)] {
        run(&voyage.ship, &[&["radio-silence", "on"], flags].concat());
        voyage.ship.kill();
        voyage.ship.start(&[]).await;
        let mesh = voyage.ship.mesh().await;
        assert!(mesh.radio_silence && seconds.contains(&mesh.radio_silence_secs), "{}", mesh.radio_silence_secs);
    }
    // A stop records the time, so that many short runs end the silence too.
    run(&voyage.ship, &["radio-silence", "on", "--for", "2h"]);
    wait_until("three seconds less", async || voyage.ship.mesh().await.radio_silence_secs < 7197).await;
    voyage.ship.shut_down().await;
    let saved = std::fs::read_to_string(voyage.ship.data().join("radio-silence")).unwrap();
    assert!(saved.trim().parse::<u64>().unwrap() < 7199, "{saved}");
    voyage.ship.start(&[]).await;

    let began = std::time::Instant::now();
    run(&voyage.ship, &["radio-silence", "on", "--for", "3s"]);
    voyage.ship.kill();
    voyage.ship.start(&[]).await;
    voyage.exchange("notes", "after").await;
    assert!(began.elapsed() >= Duration::from_secs(3));
    wait_until("the end of the file", async || !voyage.ship.data().join("radio-silence").exists()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shore_keeps_answering_from_its_second_address_when_its_network_changes() {
    let Voyage { shore, mut ship, ashore, aboard } = Voyage::start(&[]).await;
    ship.shut_down().await;
    ashore.run("ip address add 10.91.0.9/24 dev sat");
    let mut ship = Node::prepare(&["--shared-key", KEY, "--peer", &format!("{}@10.91.0.9:{}", shore.id, shore.port)]);
    ship.in_network_of(aboard.pid());
    ship.start(&[]).await;
    wait_for_route(&ship, "10.91.0.9").await;
    ashore.run("ip link add other type veth && ip address add 10.97.0.1/24 dev other && ip link set other up");
    never_for(Duration::from_secs(8), "the end of the connection", async || ship.log().contains("disconnected")).await;
    shore.put("notes", "after", "{}").await;
    assert_eq!(wait_until_equal(&ship, &shore, "notes").await.len(), 1);
    assert!(!ship.log().contains("disconnected"), "{}", ship.log());
}

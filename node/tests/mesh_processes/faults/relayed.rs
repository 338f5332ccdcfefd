//! Nodes that cannot reach each other directly and connect through the real `iroh-relay`.

use super::packet_filter::{A, B, drop_packets, install_nft, wait_until_disconnected};
use super::pair::{node, put_each, report, wait_until_equal};
use peat_cluster::binaries::{Binary, BinaryCache};
use peat_cluster::earlier::FIRST_WITH_SITES;
use peat_cluster::or_skip;
use peat_cluster::packages::RELAY;
use peat_test_kit::node::network::Network;
use peat_test_kit::node::{KEY, Node, never_for, wait_until, within};
use peat_test_kit::pki::{Authority, Pair};
use peat_test_kit::shell;
use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;
use tempfile::TempDir;

pub(super) const HOST: &str = "192.0.2.3";
pub(super) const URL: &str = "https://192.0.2.3";

const GUIDE: &str = "docs/operate/discovery.md";

/// The relay of the guide, with a certificate of its own authority. It is killed when this is dropped.
pub(super) struct Relay {
    pub(super) folder: TempDir,
    child: Option<Child>,
}

impl Relay {
    /// Gives `network` the address of the relay.
    pub(super) fn prepare(network: &Network) -> Self {
        Self::prepare_at(network, HOST)
    }

    fn prepare_at(network: &Network, host: &str) -> Self {
        network.run(&format!("ip address add {host}/32 dev lo"));
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new("relay");
        let Pair { chain, key } = authority.pair(rcgen::CertificateParams::new([host.to_owned()]).unwrap());
        let file = |name: &str| folder.path().join(name);
        fs::write(file("authority.pem"), authority.pem()).unwrap();
        fs::write(file("relay.crt"), chain).unwrap();
        fs::write(file("relay.key"), key).unwrap();
        fs::write(file("relay.toml"), shell::block(&shell::read(GUIDE), "## Through a relay", "toml")).unwrap();
        Self { folder, child: None }
    }

    pub(super) fn start(&mut self, program: &Path, network: &Network) {
        let log = fs::File::create(self.folder.path().join("log")).unwrap();
        let mut relay = within(network.pid());
        // `RELAY` stands in for the first step, which installs the program.
        let start = shell::steps(&shell::read(GUIDE), "## Through a relay").remove(1).command;
        relay.arg("env").arg(format!("PATH={}", program.join("bin").display()));
        relay.args(start.split(' ')).current_dir(&self.folder);
        self.child = Some(relay.stdout(Stdio::null()).stderr(log).spawn().unwrap());
    }

    fn kill(&mut self) {
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub(super) fn flags(&self) -> [String; 4] {
        let authority = self.folder.path().join("authority.pem").display().to_string();
        ["--relay".to_owned(), URL.to_owned(), "--relay-ca".to_owned(), authority]
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        if self.child.is_some() {
            self.kill();
        }
    }
}

/// The remote address of the connection to the only peer.
async fn remote(node: &Node) -> String {
    let peers = node.mesh().await.peers;
    let connection = peers.into_iter().find_map(|peer| peer.connection.into_option());
    connection.map(|connection| connection.remote_address).unwrap_or_default()
}

/// What a subcommand of the running node prints. It must succeed.
pub(super) fn run(node: &Node, args: &[&str]) -> String {
    let output = node.command(args).args(["--api", &node.api_url()]).current_dir(node.dir()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

pub(super) async fn wait_for_route(node: &Node, address: &str) {
    wait_until(address, async || remote(node).await.starts_with(address)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_connect_through_a_relay_and_switch_to_a_direct_path() {
    let Some(program) = or_skip(RELAY.ensure().await) else { return };
    install_nft().await;
    let network = Network::new();
    let mut relay = Relay::prepare(&network);
    let (mut a, mut b) = (node(A), node(B));
    for node in [&mut a, &mut b] {
        node.in_network_of(network.pid());
        node.add_flags(&relay.flags().each_ref().map(String::as_str));
    }
    a.add_flags(&["--peer", &format!("{}@{URL}", b.id)]);
    network.rules(&drop_packets(&[(A, B), (B, A)]));
    tokio::join!(a.start(&[]), b.start(&[]));
    put_each(&a, "notes", [("before".to_owned(), report(0))]).await;
    wait_until("a warning about the relay", async || a.log().contains(&format!("the relay {URL}/ cannot be reached")))
        .await;
    relay.start(&program, &network);
    assert_eq!(wait_until_equal(&a, &b, "notes").await.len(), 1);
    wait_for_route(&a, URL).await;
    wait_for_route(&b, URL).await;
    // It may have reached the other node there before it was registered itself.
    wait_until("the registration at the relay", async || {
        a.log().contains(&format!("peers can meet this node at the relay {URL}/"))
    })
    .await;
    put_each(&a, "notes", (0..50).map(|n| (format!("a-{n}"), report(n)))).await;
    put_each(&b, "notes", (0..50).map(|n| (format!("b-{n}"), report(n)))).await;
    assert_eq!(wait_until_equal(&a, &b, "notes").await.len(), 101);

    network.rules("delete table ip partition");
    wait_for_route(&a, &format!("{B}:{}", b.port)).await;
    relay.kill();
    put_each(&b, "notes", [("without".to_owned(), report(1))]).await;
    assert_eq!(wait_until_equal(&a, &b, "notes").await.len(), 102);

    network.rules(&drop_packets(&[(A, B), (B, A)]));
    wait_until_disconnected([&a, &b]).await;
    put_each(&b, "notes", [("apart".to_owned(), report(2))]).await;
    relay.start(&program, &network);
    assert_eq!(wait_until_equal(&a, &b, "notes").await.len(), 103);
    wait_for_route(&a, URL).await;
}

/// How a router translates the ports of its network.
#[derive(Debug, Clone, Copy)]
enum Router {
    /// One port for all destinations, of which only those may answer that were sent to.
    Usual,
    /// Another port for each destination.
    Symmetric,
    /// Anybody may send to the node, but only the relay knows its public address.
    Forwarding,
}

/// A router with the public address `198.51.number.2`, and the private network behind it.
fn private_network(internet: &Network, number: u8, kind: Router) -> [Network; 2] {
    let (router, inside) = (internet.sibling(), internet.sibling());
    internet.run(&format!(
        "ip link add r{number} type veth peer name wan netns {}
         ip address add 198.51.{number}.1/24 dev r{number} && ip link set r{number} up
         echo 1 > /proc/sys/net/ipv4/ip_forward",
        router.pid()
    ));
    router.run(&format!(
        "ip address add 198.51.{number}.2/24 dev wan && ip link set wan up && ip route add default via 198.51.{number}.1
         ip link add lan type veth peer name lan netns {}
         ip address add 10.0.{number}.1/24 dev lan && ip link set lan up
         echo 1 > /proc/sys/net/ipv4/ip_forward",
        inside.pid()
    ));
    inside.run(&format!(
        "ip address add 10.0.{number}.2/24 dev lan && ip link set lan up && ip route add default via 10.0.{number}.1"
    ));
    let (ports, inbound) = match kind {
        Router::Usual => ("", String::new()),
        Router::Symmetric => ("fully-random", String::new()),
        Router::Forwarding => ("", format!("iifname wan dnat to 10.0.{number}.2")),
    };
    router.rules(&format!(
        "table ip router {{
           chain out {{ type nat hook postrouting priority 100; oifname wan masquerade {ports}; }}
           chain to {{ type nat hook prerouting priority -100; {inbound}\n }}
           chain own {{ type filter hook input priority 0; iifname wan drop; }}
         }}\n"
    ));
    [router, inside]
}

/// Node `a` dials `b` through the relay. Each is behind a router of its own. `route`: where `a` then finds `b`.
async fn behind_routers(program: &Path, [first, second]: [Router; 2], route: &str) {
    let internet = Network::new();
    let mut relay = Relay::prepare(&internet);
    relay.start(program, &internet);
    let networks = [private_network(&internet, 1, first), private_network(&internet, 2, second)];
    let [mut a, mut b] = networks.each_ref().map(|[_, inside]| {
        let mut node = Node::prepare(&["--shared-key", KEY]);
        node.in_network_of(inside.pid());
        node.add_flags(&relay.flags().each_ref().map(String::as_str));
        node
    });
    a.add_flags(&["--peer", &format!("{}@{URL}", b.id)]);
    tokio::join!(a.start(&[]), b.start(&[]));
    wait_for_route(&a, route).await;
    if route != URL {
        relay.kill();
    }
    put_each(&b, "notes", (0..50).map(|n| (n.to_string(), report(n)))).await;
    assert_eq!(wait_until_equal(&a, &b, "notes").await.len(), 50, "{first:?}, {second:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_behind_address_translation_punch_a_direct_path_where_there_can_be_one() {
    use Router::{Forwarding, Symmetric, Usual};
    let Some(program) = or_skip(RELAY.ensure().await) else { return };
    install_nft().await;
    tokio::join!(
        behind_routers(&program, [Usual, Usual], "198.51.2.2:"),
        behind_routers(&program, [Symmetric, Forwarding], "198.51.2.2:"),
        behind_routers(&program, [Forwarding, Symmetric], "198.51.2.2:"),
        behind_routers(&program, [Symmetric, Symmetric], URL),
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn release_f2beaf90_exchanges_documents_and_files_through_the_relay_whichever_side_dials() {
    let Some(earlier) = or_skip(FIRST_WITH_SITES.node().await) else { return };
    let Some(program) = or_skip(RELAY.ensure().await) else { return };
    install_nft().await;
    for earlier_dials in [false, true] {
        let network = Network::new();
        let mut relay = Relay::prepare(&network);
        relay.start(&program, &network);
        network.rules(&drop_packets(&[(A, B), (B, A)]));
        let (mut a, mut b) = (node(A), node(B));
        for node in [&mut a, &mut b] {
            node.in_network_of(network.pid());
            node.add_flags(&relay.flags().each_ref().map(String::as_str));
        }
        [&mut a, &mut b].into_iter().for_each(|node| node.add_flags(&["--files", "wanted"]));
        if earlier_dials { &mut a } else { &mut b }.with_program(earlier.as_ref());
        a.add_flags(&["--peer", &format!("{}@{URL}", b.id)]);
        tokio::join!(a.start(&[]), b.start(&[]));
        put_each(&a, "notes", (0..50).map(|n| (format!("a-{n}"), report(n)))).await;
        put_each(&b, "notes", (0..50).map(|n| (format!("b-{n}"), report(n)))).await;
        assert_eq!(wait_until_equal(&a, &b, "notes").await.len(), 100);
        for (from, to) in [(&a, &b), (&b, &a)] {
            let (name, content) = (from.id.to_string(), (0..5000).map(report).collect::<String>() + &from.address());
            fs::write(from.dir().join("upload"), &content).unwrap();
            run(from, &["file", "put", "upload", &name]);
            assert!(run(to, &["file", "get", &name, "-", "--wait", "60s"]) == content);
        }
        wait_for_route(&a, URL).await;
        never_for(Duration::from_secs(20), "the end of an idle connection", async || a.log().contains("disconnected"))
            .await;
        network.rules("delete table ip partition");
        wait_for_route(&a, &format!("{B}:{}", b.port)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_says_why_it_is_not_at_the_relay() {
    let Some(program) = or_skip(RELAY.ensure().await) else { return };
    let network = Network::new();
    let mut relay = Relay::prepare(&network);
    relay.start(&program, &network);
    let flags = relay.flags();
    let flags = flags.each_ref().map(String::as_str);
    let [mut untrusting, mut original, mut clone] = [A; 3].map(node);
    fs::copy(original.data().join("endpoint.key"), clone.data().join("endpoint.key")).unwrap();
    [&mut untrusting, &mut original, &mut clone].into_iter().for_each(|node| node.in_network_of(network.pid()));
    tokio::join!(untrusting.start(&flags[..2]), original.start(&flags));
    let meetings = |node: &Node| node.log().matches("peers can meet this node").count();
    wait_until("the registration", async || meetings(&original) == 1).await;
    let says = |node: &Node, text: &str| run(node, &["status"]).contains(text);
    wait_until("the status at the relay", async || says(&original, &format!("connected to {URL}/"))).await;
    clone.start(&flags).await;
    wait_until("a warning about the clone", async || original.log().contains("a key of its own")).await;
    wait_until("advice about the certificate", async || untrusting.log().contains("with --relay-ca")).await;
    let absent = format!("peers cannot meet this node at {URL}/: ");
    wait_until("the clone in the status", async || says(&original, &format!("{absent}another node there"))).await;
    assert!(says(&untrusting, &absent) && says(&untrusting, "with --relay-ca"));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_move_to_a_spare_relay_of_the_same_name_and_return_together() {
    const SPARE: &str = "192.0.2.4";
    let Some(program) = or_skip(RELAY.ensure().await) else { return };
    let coredns = BinaryCache::from_env().unwrap().ensure(&[Binary::Coredns]).await.unwrap().path(Binary::Coredns);
    install_nft().await;
    let network = Network::new();
    let [mut first, mut spare] = [HOST, SPARE].map(|host| Relay::prepare_at(&network, host));
    let [corefile, resolver] = ["Corefile", "resolv.conf"].map(|name| first.folder.path().join(name));
    fs::write(&corefile, format!(".:53 {{\n hosts {{\n {SPARE} relay.test\n {HOST} relay.test\n }}\n}}\n")).unwrap();
    fs::write(&resolver, "nameserver 127.0.0.1\n").unwrap();
    let mut dns = tokio::process::Command::from(within(network.pid()));
    let _dns = dns.arg(coredns).arg("-conf").arg(corefile).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    // Without TLS, the relay serves clients on its first port.
    for (relay, host) in [(&first, HOST), (&spare, SPARE)] {
        let config = format!("http_bind_addr = \"{host}:3340\"\nenable_metrics = false\n");
        fs::write(relay.folder.path().join("relay.toml"), config).unwrap();
    }
    spare.start(&program, &network);
    network.rules(&drop_packets(&[(A, B), (B, A)]));
    let (mut a, mut b, url) = (node(A), node(B), "http://relay.test:3340");
    for node in [&mut a, &mut b] {
        node.in_network_of(network.pid());
        node.with_resolver(&resolver);
        node.add_flags(&["--relay", url]);
    }
    a.add_flags(&["--peer", &format!("{}@{url}", b.id)]);
    tokio::join!(a.start(&[]), b.start(&[]));
    wait_for_route(&a, url).await;
    first.start(&program, &network);
    a.kill();
    a.start(&[]).await;
    wait_until("the return", async || b.log().contains(&format!("{HOST}:3340"))).await;
    put_each(&b, "notes", [("one".to_owned(), report(0))]).await;
    assert_eq!(wait_until_equal(&a, &b, "notes").await.len(), 1);
}

//! Nodes that cannot reach each other directly and connect through the real `iroh-relay`.

use super::packet_filter::{A, B, drop_packets, install_nft, wait_until_disconnected};
use super::pair::{node, put_each, report, wait_until_equal};
use peat_cluster::{or_skip, packages::RELAY};
use peat_proto::sidecar::peat::node::v1::PeersRequest;
use peat_test_kit::node::network::Network;
use peat_test_kit::node::{Node, wait_until, within};
use peat_test_kit::pki::{Authority, Pair};
use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};
use tempfile::TempDir;

const HOST: &str = "127.0.0.3";
const URL: &str = "https://127.0.0.3:3343";

/// A relay with a certificate of its own authority. It is killed when this is dropped.
struct Relay {
    folder: TempDir,
    child: Option<Child>,
}

impl Relay {
    fn prepare() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new("relay");
        let Pair { chain, key } = authority.pair(rcgen::CertificateParams::new([HOST.to_owned()]).unwrap());
        let file = |name: &str| folder.path().join(name);
        fs::write(file("authority.pem"), authority.pem()).unwrap();
        fs::write(file("certificate.pem"), chain).unwrap();
        fs::write(file("key.pem"), key).unwrap();
        let lines = [
            format!("http_bind_addr = \"{HOST}:3340\""),
            "enable_metrics = false".to_owned(),
            "enable_quic_addr_discovery = true".to_owned(),
            "[tls]".to_owned(),
            format!("https_bind_addr = \"{HOST}:3343\""),
            "cert_mode = \"Manual\"".to_owned(),
            format!("manual_cert_path = {:?}", file("certificate.pem")),
            format!("manual_key_path = {:?}", file("key.pem")),
        ];
        fs::write(file("relay.toml"), lines.join("\n")).unwrap();
        Self { folder, child: None }
    }

    fn start(&mut self, program: &Path, network: &Network) {
        let log = fs::File::create(self.folder.path().join("log")).unwrap();
        let mut relay = within(network.pid());
        relay.arg(program.join("bin/iroh-relay")).arg("--config-path").arg(self.folder.path().join("relay.toml"));
        self.child = Some(relay.stdout(Stdio::null()).stderr(log).spawn().unwrap());
    }

    fn kill(&mut self) {
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    fn flags(&self) -> [String; 4] {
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
    let peers = node.node_client().peers(PeersRequest::default()).await.unwrap().into_owned().peers;
    let connection = peers.into_iter().find_map(|peer| peer.connection.into_option());
    connection.map(|connection| connection.remote_address).unwrap_or_default()
}

async fn wait_for_route(node: &Node, address: &str) {
    wait_until(address, async || remote(node).await.starts_with(address)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_connect_through_a_relay_and_switch_to_a_direct_path() {
    let Some(program) = or_skip(RELAY.ensure().await) else { return };
    install_nft().await;
    let network = Network::new();
    let mut relay = Relay::prepare();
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

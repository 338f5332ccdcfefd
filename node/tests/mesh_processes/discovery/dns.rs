//! Discovery by DNS, with the real CoreDNS.

use super::lan::Lan;
use super::{detail, exchange};
use peat_cluster::binaries::{Binary, BinaryCache};
use peat_proto::sidecar::peat::node::v1::PeerSource;
use peat_test_kit::node::{KEY, Node, wait_for, wait_until, within};
use peat_test_kit::shell;
use std::fs;
use std::path::PathBuf;
use std::process::Child;
use tempfile::TempDir;

/// CoreDNS on its own machine.
struct Server {
    folder: TempDir,
    child: Child,
    serial: u32,
}

impl Server {
    /// Starts the server with an empty zone `test`.
    async fn start(lan: &mut Lan) -> Self {
        let program = BinaryCache::from_env().unwrap().ensure(&[Binary::Coredns]).await.unwrap().path(Binary::Coredns);
        let number = lan.plug();
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str| folder.path().join(name);
        fs::write(file("resolv.conf"), format!("nameserver {}\n", Lan::address(number))).unwrap();
        let zone = file("zone");
        let corefile = format!(".:53 {{\n log\n errors\n file {} test {{\n reload 1s\n }}\n}}\n", zone.display());
        fs::write(file("Corefile"), corefile).unwrap();
        write_zone(zone, 1, "");
        let log = fs::File::create(file("log")).unwrap();
        let mut command = within(lan.machine(number).pid());
        command.arg(program).arg("-conf").arg(file("Corefile"));
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        Self { folder, child, serial: 1 }
    }

    /// Replaces the records of the zone.
    fn set_records(&mut self, records: &str) {
        self.serial += 1;
        write_zone(self.folder.path().join("zone"), self.serial, records);
    }

    /// The log of queries.
    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("last lines of CoreDNS:");
            let log = self.log();
            let lines: Vec<_> = log.lines().rev().take(20).collect();
            lines.iter().rev().for_each(|line| eprintln!("  {line}"));
        }
    }
}

/// Writes the zone file atomically, since the server may read it at any time.
fn write_zone(path: PathBuf, serial: u32, records: &str) {
    let next = path.with_extension("next");
    let head = format!("$TTL 1\n@ IN SOA ns.test. admin.test. {serial} 60 60 60 1\n@ IN NS ns.test.\n");
    fs::write(&next, format!("$ORIGIN test.\n{head}{records}")).unwrap();
    fs::rename(next, path).unwrap();
}

/// Prepares three nodes that use this server as the guide shows, with the numbers of their machines.
fn nodes(lan: &mut Lan, server: &Server, admin: &str) -> [(Node, usize); 3] {
    let page = shell::read("docs/operate/discovery.md").replace("nodes.example", "coast.test");
    let config = server.folder.path().join("config.yaml");
    fs::write(&config, shell::block(&page, "## By a name in DNS", "yaml").replace("0.0.0.0:11205", admin)).unwrap();
    let flags = ["--shared-key", KEY, "--config", config.to_str().unwrap(), "--discovery-interval", "1"];
    [(); 3].map(|()| {
        let (mut node, number) = lan.node(&flags);
        node.with_resolver(&server.folder.path().join("resolv.conf"));
        (node, number)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_connect_once_dns_has_srv_records_with_their_port() {
    let mut lan = Lan::new();
    let mut server = Server::start(&mut lan).await;
    let [(mut a, at_a), (mut b, at_b), (mut c, at_c)] = nodes(&mut lan, &server, "0.0.0.0:7000");
    tokio::join!(a.start(&[]), b.start(&[]), c.start(&[]));
    for number in [at_a, at_b, at_c] {
        let question = format!("{}:", Lan::address(number));
        let asked = |line: &str| line.contains(&question) && line.contains("\"A IN coast.test.");
        wait_until("a query of the empty name", async || server.log().lines().any(asked)).await;
    }
    assert_eq!((a.peers().await, b.peers().await, c.peers().await), (0, 0, 0));

    // Without SRV records the nodes use the default port, on which no node listens.
    server.set_records(&[at_a, at_b, at_c].map(|number| format!("coast A {}\n", Lan::address(number))).concat());
    wait_until("a warning about the port", async || a.log().contains("no other node answers")).await;

    // The records of a Kubernetes Service whose first port is that of the API.
    let record = |number| {
        let (host, address) = (format!("pod-{number}.coast"), Lan::address(number));
        format!(
            "_grpc._tcp.coast SRV 0 33 50051 {host}\n_peat._tcp.coast SRV 0 33 7000 {host}\n{host} A {address}\ncoast A {address}\n"
        )
    };
    server.set_records(&[at_a, at_b, at_c].map(record).concat());
    exchange(&[&a, &b, &c], "filled").await;
    let found = wait_for("b to be found", || async { detail(&a, &b).await.filter(|peer| !peer.sources.is_empty()) });
    assert_eq!(found.await.sources, [PeerSource::PEER_SOURCE_DNS]);
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_removed_from_dns_stays_connected_but_is_no_candidate() {
    let mut lan = Lan::new();
    let mut server = Server::start(&mut lan).await;
    let [(mut a, at_a), (mut b, at_b), (mut c, at_c)] = nodes(&mut lan, &server, "0.0.0.0:11205");
    let record = |number| format!("coast A {}\n", Lan::address(number));
    server.set_records(&[at_a, at_b, at_c].map(record).concat());
    tokio::join!(a.start(&[]), b.start(&[]), c.start(&[]));
    exchange(&[&a, &b, &c], "cold").await;
    let is_candidate = async |other| detail(&a, other).await.is_some_and(|peer| !peer.sources.is_empty());
    wait_until("both to be found", async || is_candidate(&b).await && is_candidate(&c).await).await;

    server.set_records(&[at_a, at_b].map(record).concat());
    wait_until("c to be no candidate", async || !is_candidate(&c).await).await;
    assert!(detail(&a, &c).await.unwrap().connection.is_set(), "a live connection stays");

    server.kill();
    wait_until("a failed lookup", async || a.log().contains("DNS does not answer")).await;
    assert!(is_candidate(&b).await);
    lan.cut(at_b);
    wait_until("the cut to be noticed", async || b.peers().await == 0).await;
    lan.heal(at_b);
    exchange(&[&a, &b], "healed").await;
}

//! Discovery by mDNS.

use super::lan::Lan;
use super::{detail, exchange};
use peat_proto::sidecar::peat::node::v1::PeerSource;
use peat_test_kit::node::{KEY, wait_for, wait_until, within};
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

const MDNS: [&str; 4] = ["--shared-key", KEY, "--discovery-mode", "mdns"];

/// Receives multicast on the interface with the address `argv[1]`, until no response came for three seconds. Fails
/// after more than eight.
const COUNT_RESPONSES: &str = r#"
import socket, sys, time
udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
udp.bind(("", 5353))
group = socket.inet_aton("224.0.0.251") + socket.inet_aton(sys.argv[1])
udp.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group)
print("listening", flush=True)
responses, end = 0, time.monotonic() + 60
while responses <= 8 and time.monotonic() < end:
    udp.settimeout(max(end - time.monotonic(), 0.001))
    try:
        is_response = udp.recv(9000)[2] & 0x80
    except TimeoutError:
        break
    if is_response:
        responses, end = responses + 1, time.monotonic() + 3
sys.exit(0 if 1 <= responses <= 8 else f"{responses} responses")
"#;

#[tokio::test(flavor = "multi_thread")]
async fn nodes_find_each_other_after_cuts_and_address_changes() {
    let mut lan = Lan::new();
    let [(mut a, _), (mut b, at_b), (mut c, at_c)] = [(); 3].map(|()| lan.node(&MDNS));
    tokio::join!(a.start(&[]), b.start(&[]), c.start(&[]));
    exchange(&[&a, &b, &c], "cold").await;
    for (one, other) in [(&a, &b), (&b, &c), (&c, &a)] {
        let found = wait_for("a discovered peer", || async {
            detail(one, other).await.filter(|peer| !peer.sources.is_empty())
        })
        .await;
        assert_eq!(found.sources, [PeerSource::PEER_SOURCE_MDNS]);
    }

    lan.cut(at_c);
    wait_until("the cut to be noticed", async || c.peers().await == 0).await;
    c.put("notes", "apart", "{}").await;
    lan.heal(at_c);
    exchange(&[&a, &b, &c], "healed").await;
    assert!(a.list("notes").await.contains(&"apart".to_owned()));

    lan.move_to(at_b, 77);
    let new = format!("{}:{}", Lan::address(77), b.port);
    wait_for("the new address", || async { detail(&a, &b).await?.addresses.contains(&new).then_some(()) }).await;
    exchange(&[&a, &b, &c], "moved").await;

    c.shut_down().await;
    wait_until("the peer to be forgotten", async || detail(&a, &c).await.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_with_a_wrong_key_joins_once_it_has_the_right_one() {
    let mut lan = Lan::new();
    let [(mut a, _), (mut b, _)] = [(); 2].map(|()| lan.node(&MDNS));
    let (mut other_mesh, _) = lan.node(&[&MDNS[..], &["--app-id", "else"]].concat());
    let (mut wrong_key, _) = lan.node(&MDNS[2..]);
    let key = wrong_key.dir().join("key");
    std::fs::write(&key, KEY.replacen("AAEC", "////", 1)).unwrap();
    wrong_key.add_flags(&["--shared-key-file", key.to_str().unwrap()]);
    tokio::join!(a.start(&[]), b.start(&[]), other_mesh.start(&[]), wrong_key.start(&[]));
    exchange(&[&a, &b], "cold").await;
    for node in [&a, &b] {
        let refused =
            wait_for("some refusals", || async { detail(node, &wrong_key).await.filter(|peer| peer.failures >= 3) })
                .await;
        assert!(refused.last_failure.contains("wrong shared key"), "{refused:?}");
    }

    std::fs::write(&key, KEY).unwrap();
    exchange(&[&a, &b, &wrong_key], "corrected").await;
    for node in [&a, &b, &wrong_key] {
        assert_eq!(detail(node, &other_mesh).await, None);
        let (log, id) = (node.log(), &other_mesh.id[..10]);
        assert!(!log.contains(id) && log.lines().count() < 40, "{log}");
    }
    assert_eq!(other_mesh.peers().await, 0);
}

// RFC 6762, section 8.3: up to eight announcements, with growing intervals, and no regular ones.
#[tokio::test(flavor = "multi_thread")]
async fn node_on_an_unchanged_network_stops_announcing_itself() {
    let mut lan = Lan::new();
    let listener = lan.plug();
    let (mut node, _) = lan.node(&[&MDNS[..], &["--discovery-interval", "1"]].concat());
    let mut count = within(lan.machine(listener).pid());
    count.args(["python3", "-c", COUNT_RESPONSES, &Lan::address(listener)]).stdout(Stdio::piped());
    let mut count = count.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(count.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "listening\n");
    node.start(&[]).await;
    assert!(count.wait().unwrap().success());
}

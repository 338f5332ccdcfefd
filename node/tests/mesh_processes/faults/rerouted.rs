//! Links that fail and come back with another address, as with Wi-Fi, cables and DHCP.

use peat_test_kit::node::network::Network;
use peat_test_kit::node::{KEY, Node, wait_for, wait_until};
use std::time::{Duration, Instant};

/// From the loss of a link until a document has passed over another one.
const MAX_REROUTING: Duration = Duration::from_secs(11);

/// The link that `node` uses for its connection to the only peer.
async fn used_link(node: &Node) -> usize {
    wait_for("a connection", || async {
        let peers = node.mesh().await.peers;
        let remote = peers.into_iter().find_map(|peer| peer.connection.into_option())?.remote_address;
        (1..=2).find(|link| remote.starts_with(&format!("10.9{link}.")))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_take_the_other_link_after_any_number_of_changes() {
    let network = Network::new();
    let there = network.sibling();
    for link in 1..=2 {
        let holder = there.pid();
        network.run(&format!(
            "ip link add l{link} type veth peer name l{link} netns {holder}
             ip address add 10.9{link}.0.1/24 dev l{link} && ip link set l{link} up"
        ));
        there.run(&format!("ip address add 10.9{link}.0.2/24 dev l{link} && ip link set l{link} up"));
    }
    let [mut a, mut b] = [&network, &there].map(|network| {
        let mut node = Node::prepare(&["--shared-key", KEY]);
        node.in_network_of(network.pid());
        node
    });
    let addresses = [1, 2].map(|link| format!("{}@10.9{link}.0.1:{}", a.id, a.port)).join(",");
    let peer = ["--peer", addresses.as_str()];
    tokio::join!(a.start(&[]), b.start(&peer));
    for round in 0..6 {
        let link = used_link(&b).await;
        there.run(&format!("ip link set l{link} down"));
        let (lost, id) = (Instant::now(), round.to_string());
        a.put("plans", &id, "{}").await;
        wait_until("the document", async || b.list("plans").await.contains(&id)).await;
        let took = lost.elapsed();
        println!("round {round}: {took:?} after link {link} was lost");
        assert!(took < MAX_REROUTING, "round {round}: {took:?}");
        let address = format!("10.9{link}.0.{}/24", 20 + round);
        there.run(&format!(
            "ip address flush dev l{link} && ip address add {address} dev l{link} && ip link set l{link} up"
        ));
    }
}

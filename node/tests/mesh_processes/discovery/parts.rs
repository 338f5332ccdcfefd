//! Full nodes among many that hold a part, which pass on nothing else.

use super::lan::Lan;
use super::{detail, exchange};
use peat_test_kit::node::{KEY, Node, wait_until};

/// More than a node dials.
const TABLETS: usize = 18;

async fn is_covered(node: &Node) -> bool {
    node.mesh().await.covered
}

/// Starts the tablets, and then the two hubs. `is_chain`: each node names the one beside it.
async fn hubs_meet(mut nodes: Vec<Node>, is_chain: bool) {
    let mut hubs = nodes.split_off(TABLETS);
    let peer = |node: &Node| if is_chain { format!("--peer={}", node.address()) } else { String::from("--peer=") };
    for number in 0..TABLETS {
        let before = if number == 0 { String::from("--peer=") } else { peer(&nodes[number - 1]) };
        nodes[number].start(&[&format!("--hold=*:tablet-{number}"), &before]).await;
    }
    wait_until("the tablets to meet", async || nodes[TABLETS - 1].peers().await > 0).await;
    assert!(!is_covered(&nodes[TABLETS - 1]).await);
    for (hub, tablet) in hubs.iter_mut().zip([&nodes[0], &nodes[TABLETS - 1]]) {
        hub.start(&[&peer(tablet)]).await;
    }
    exchange(&[&hubs[0], &hubs[1]], "among tablets").await;
    assert!(detail(&hubs[0], &hubs[1]).await.unwrap().connection.is_set());
    for tablet in &nodes {
        wait_until("a covering peer", async || is_covered(tablet).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_nodes_at_the_ends_of_a_chain_of_partial_ones_meet_by_gossip() {
    let flags = ["--shared-key", KEY, "--discovery-mode", "gossip", "--discovery-interval", "1"];
    hubs_meet((0..TABLETS + 2).map(|_| Node::prepare(&flags)).collect(), true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_nodes_that_start_among_partial_ones_meet_by_mdns() {
    let (mut lan, flags) = (Lan::new(), ["--shared-key", KEY, "--discovery-mode", "mdns"]);
    hubs_meet((0..TABLETS + 2).map(|_| lan.node(&flags).0).collect(), false).await;
}

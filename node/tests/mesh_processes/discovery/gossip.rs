//! Discovery by the documents with the nodes' addresses.

use super::{detail, exchange};
use peat_test_kit::node::{KEY, Node, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_know_one_peer_find_each_other_and_can_lose_it() {
    let flags = ["--shared-key", KEY, "--discovery-mode", "gossip", "--discovery-interval", "1"];
    let mut first = Node::started(&flags).await;
    let mut nodes = [(); 4].map(|()| Node::prepare(&flags));
    for node in &mut nodes {
        node.start(&["--peer", &first.address()]).await;
    }
    for (a, b) in nodes.iter().flat_map(|a| nodes.iter().map(move |b| (a, b))).filter(|(a, b)| a.id != b.id) {
        let is_connected = || async { detail(a, b).await.filter(|peer| peer.connection.is_set()).map(drop) };
        wait_for("a connection of two nodes", is_connected).await;
    }
    first.kill();
    exchange(&nodes.each_ref(), "without the first node").await;
    nodes[0].kill();
    // Without --peer: its own store has the addresses of the others.
    nodes[0].start(&[]).await;
    exchange(&nodes.each_ref(), "after a restart").await;
    assert_eq!(nodes[1].list("peat.addresses").await.len(), 5);
}

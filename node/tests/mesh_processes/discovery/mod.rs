//! Discovery of peers by mDNS, DNS and gossip, with node processes in separate network namespaces.
//!
//! Needs `unshare`, `nsenter` and `ip`, and for DNS a Go toolchain, which builds CoreDNS once.

mod dns;
mod gossip;
mod lan;
mod mdns;
mod parts;

use peat_proto::sidecar::peat::node::v1::Peer;
use peat_test_kit::node::{Node, wait_until};

/// The entry of `other` in the peer list of `node`.
async fn detail(node: &Node, other: &Node) -> Option<Peer> {
    let peers = node.mesh().await.peers;
    peers.into_iter().find(|peer| peer.endpoint_id == other.id)
}

/// Writes a document on each node, and waits until every node has all of them.
async fn exchange(nodes: &[&Node], round: &str) {
    for (number, node) in nodes.iter().enumerate() {
        node.put("notes", &format!("{round}-{number}"), "{}").await;
    }
    let expected: Vec<_> = (0..nodes.len()).map(|number| format!("{round}-{number}")).collect();
    for node in nodes {
        wait_until(&format!("the documents of {round}"), async || {
            let found = node.list("notes").await;
            expected.iter().all(|id| found.contains(id))
        })
        .await;
    }
}

//! Nodes of one mesh.

use crate::Api;
use peat_test_kit::node::{KEY, Node, wait_until};
use serde_json::json;
use std::net::{SocketAddr, UdpSocket};

/// The flags that all nodes of the mesh share.
pub(crate) const SHARED: [&str; 2] = ["--shared-key", KEY];

/// Starts two nodes, which are not connected yet.
pub(crate) async fn pair() -> (Api, Api) {
    tokio::join!(Api::start(&SHARED), Api::start(&SHARED))
}

/// Calls `ConnectPeer` on `from` with the endpoint id that `to` reports.
pub(crate) async fn connect(from: &Api, to: &Api) {
    let endpoint = to.call("GetStatus", &json!({})).await.1["endpointAddr"].clone();
    let request = json!({"endpointId": endpoint, "addresses": [format!("127.0.0.1:{}", to.node.port)]});
    let (status, answer) = from.call("ConnectPeer", &request).await;
    assert_eq!(status, 200, "{answer}");
}

/// Waits until `collection` has exactly the documents `ids`.
pub(crate) async fn wait_for_ids(node: &Node, collection: &str, ids: &[&str]) {
    wait_until(&format!("{ids:?} in {collection}"), async || node.list(collection).await == ids).await;
}

/// Whether `address` is the mesh port of `api` on any address of this machine: a connection uses the fastest one.
pub(crate) fn is_address_of(address: SocketAddr, api: &Api) -> bool {
    UdpSocket::bind((address.ip(), 0)).is_ok() && address.port() == api.node.port
}

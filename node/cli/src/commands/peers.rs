//! `peat-node peers`, `connect` and `disconnect`.

use super::CommandError;
use super::link;
use super::output::{Printer, note, plural};
use crate::ClientArgs;
use connectrpc::ErrorCode;
use peat_client::Client;
use peat_node_core::ids::PeerId;
use peat_proto::sidecar::peat::node::v1 as node;
use peat_proto::sidecar::peat::sidecar::v1 as proto;
use serde_json::json;

pub(super) async fn list(args: &ClientArgs) -> Result<(), CommandError> {
    let client = super::connect(args)?;
    let request = proto::ListPeersRequest::default();
    let response = client.call(client.sidecar.list_peers_with_options(request, client.deadline())).await?.into_owned();
    let details = details(&client).await?.peers;
    let mut printer = Printer::new(args.output);
    for peer in response.peers {
        let detail = details.iter().find(|detail| detail.endpoint_id == peer.endpoint_id);
        let summary = detail.and_then(|detail| Some(link::summary(detail, detail.connection.as_option()?)));
        let text = format!("{} {}  {}", peer.endpoint_id, peer.addresses.join(","), summary.unwrap_or_default());
        let json = || json!({"endpoint": peer.endpoint_id, "addresses": peer.addresses, "details": detail});
        printer.line(text.trim_end(), json)?;
    }
    let others = details.iter().filter(|peer| peer.state != node::PeerState::PEER_STATE_CONNECTED).count() as u64;
    if others > 0 {
        note(&format!("{} not connected: see `peat-node status`", plural(others, "known peer is", "known peers are")));
    }
    Ok(())
}

/// `peer`: `ID@HOST:PORT`, or `ID` if the node knows an address.
pub(super) async fn connect(args: &ClientArgs, peer: &str) -> Result<(), CommandError> {
    let (id, address) = parse(peer)?;
    let client = super::connect(args)?;
    let known = find(&client, &id).await?;
    let is_connected = matches!(&known, Some(peer) if peer.state == node::PeerState::PEER_STATE_CONNECTED);
    if address.is_none() && known.is_none_or(|peer| peer.addresses.is_empty() && !is_connected) {
        return Err(CommandError::Failed(format!("the node has no address of {id}: write {id}@HOST:PORT")));
    }
    let addresses = address.map(str::to_owned).into_iter().collect();
    let request = proto::ConnectPeerRequest { endpoint_id: id.clone(), addresses, ..Default::default() };
    // A dial may take as long as a usual call, and only the response has the reason of a failure.
    let (_, options) = client.wait_options(client.timeout());
    match client.call(client.sidecar.connect_peer_with_options(request, options)).await {
        Ok(_) => {}
        Err(error) if error.code == ErrorCode::Unavailable && error.message.starts_with("connect to ") => {
            return Err(CommandError::Failed(format!("{}; the node goes on trying", error.message)));
        }
        Err(error) => return Err(error.into()),
    }
    let text = if is_connected { "was already connected to" } else { "connected to" };
    Printer::new(args.output).line(&format!("{text} {id}"), || json!({"endpoint": id, "wasConnected": is_connected}))
}

/// `peer`: `ID`, or `ID@HOST:PORT` as for [`connect`].
pub(super) async fn disconnect(args: &ClientArgs, peer: &str) -> Result<(), CommandError> {
    let (id, _) = parse(peer)?;
    let client = super::connect(args)?;
    let Some(known) = find(&client, &id).await? else {
        return Err(CommandError::Failed(format!("the node knows no peer {id}: `peat-node status` lists them")));
    };
    let request = proto::DisconnectPeerRequest { endpoint_id: id.clone(), ..Default::default() };
    client.call(client.sidecar.disconnect_peer_with_options(request, client.deadline())).await?;
    let was_connected = known.state == node::PeerState::PEER_STATE_CONNECTED;
    let text = if was_connected { "disconnected from" } else { "was not connected to" };
    Printer::new(args.output).line(&format!("{text} {id}"), || json!({"endpoint": id, "wasConnected": was_connected}))
}

/// The id in the form of the API, and the address if there is one. The node checks that.
fn parse(peer: &str) -> Result<(String, Option<&str>), CommandError> {
    let (id, address) = peer.split_once('@').map_or((peer, None), |(id, address)| (id, Some(address)));
    match PeerId::parse(id) {
        Ok(id) => Ok((id.to_string(), address)),
        Err(_) => {
            let text =
                format!("`{id}` is not an endpoint id, which has 64 hexadecimal digits: `peat-node id` prints it");
            Err(CommandError::Usage(text))
        }
    }
}

/// What the node knows of the peer.
async fn find(client: &Client, id: &str) -> Result<Option<node::Peer>, CommandError> {
    let request = proto::GetStatusRequest::default();
    let status = client.call(client.sidecar.get_status_with_options(request, client.deadline())).await?;
    if status.into_owned().endpoint_addr == id {
        let text = format!("{id} is this node itself: run `peat-node id` where the other node has its data");
        return Err(CommandError::Failed(text));
    }
    Ok(details(client).await?.peers.into_iter().find(|peer| peer.endpoint_id == id))
}

/// All peers of the node, and the state of its sync.
pub(super) async fn details(client: &Client) -> Result<node::PeersResponse, CommandError> {
    let request = node::PeersRequest::default();
    Ok(client.call(client.node.peers_with_options(request, client.deadline())).await?.into_owned())
}

//! `kubectl peat peers`.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use peat_crds::{PeatMesh, PeatPeer};
use peat_proto::sidecar::peat::node::v1 as node;
use serde::Serialize;

use super::status::peer_name;
use crate::cli::Format;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::objects::{is_sidecar_ready, mesh_key};
use crate::{forward, output};

/// Nodes that are asked at the same time.
const MAX_CALLS: usize = 16;
/// Digits of an endpoint id in text, as in the columns of PeatPeer.
const SHORT_ID_DIGITS: usize = 10;

/// A mesh with its peers.
#[derive(Debug, Serialize)]
struct Mesh {
    mesh: String,
    peers: Vec<PeatPeer>,
    connections: Vec<Connections>,
}

/// What the node in a pod knows of its peers.
#[derive(Debug, Serialize)]
struct Connections {
    pod: String,
    /// Why the node was not asked or did not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    peers: Vec<node::Peer>,
}

pub(super) async fn run(cluster: &Cluster, format: Format, name: Option<&str>) -> Result<(), Error> {
    let mut meshes = Vec::new();
    for mesh in cluster.meshes(name).await? {
        meshes.push(read(cluster, &mesh).await?);
    }
    if meshes.is_empty() {
        return Err(Error::No(match name {
            Some(name) => format!("PeatMesh {name} does not exist"),
            None => "there is no PeatMesh (-A shows those of all namespaces)".to_owned(),
        }));
    }
    output::print(format, &meshes, || meshes.iter().map(Mesh::text).collect::<Vec<_>>().join("\n"))
}

async fn read(cluster: &Cluster, mesh: &PeatMesh) -> Result<Mesh, Error> {
    let peers = cluster.peers_of(mesh).await?;
    let pods = cluster.pods_of(mesh, &peers).await?;
    let calls = pods.iter().filter(|pod| is_sidecar_ready(pod)).map(|pod| connections(cluster, pod));
    let mut connections: Vec<Connections> = stream::iter(calls).buffer_unordered(MAX_CALLS).collect().await;
    connections.sort_by(|a, b| a.pod.cmp(&b.pod));
    if connections.len() < pods.len() {
        let pods = output::plural(pods.len() - connections.len(), "pod");
        output::note(&format!(
            "PeatMesh {}: the connections of {pods} without a ready sidecar are left out",
            mesh_key(mesh)
        ));
    }
    Ok(Mesh { mesh: mesh_key(mesh).to_string(), peers, connections })
}

async fn connections(cluster: &Cluster, pod: &Pod) -> Connections {
    let pod_name = format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any());
    match ask(cluster, pod).await {
        Ok(peers) => Connections { pod: pod_name, error: None, peers },
        Err(error) => Connections { pod: pod_name, error: Some(error.to_string()), peers: Vec::new() },
    }
}

async fn ask(cluster: &Cluster, pod: &Pod) -> Result<Vec<node::Peer>, Error> {
    let client = forward::connect(cluster, pod, peat_client::Options::default().timeout).await?;
    let call = client.node.peers_with_options(node::PeersRequest::default(), client.deadline());
    Ok(client.call(call).await?.into_owned().peers)
}

impl Mesh {
    fn text(&self) -> String {
        let peers: Vec<[String; 6]> = self.peers.iter().map(peer_row).collect();
        let mut text = format!("{}\n", self.mesh);
        text += &output::table(["PEER", "PHASE", "ENDPOINT", "NODE", "ZONE", "VERSION"], &peers);
        let names: BTreeMap<&str, String> =
            self.peers.iter().filter_map(|p| Some((endpoint(p)?, peer_name(p)))).collect();
        let rows = self.connections.iter().flat_map(|node| match &node.error {
            Some(error) => vec![[node.pod.clone(), "-".to_owned(), "unknown".to_owned(), String::new(), error.clone()]],
            None => node.peers.iter().map(|peer| connection_row(&node.pod, peer, &names)).collect(),
        });
        let rows: Vec<[String; 5]> = rows.collect();
        if !rows.is_empty() {
            text += &format!("\n{}", output::table(["POD", "CONNECTED TO", "STATE", "BACKLOG", "NOTE"], &rows));
        }
        text
    }
}

fn endpoint(peer: &PeatPeer) -> Option<&str> {
    peer.status.as_ref()?.endpoint_id.as_deref()
}

fn short(id: &str) -> String {
    id.get(..SHORT_ID_DIGITS).unwrap_or(id).to_owned()
}

fn peer_row(peer: &PeatPeer) -> [String; 6] {
    let status = peer.status.clone().unwrap_or_default();
    let text = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
    let phase = status.phase.map_or_else(|| "not joined".to_owned(), |phase| format!("{phase:?}"));
    let id = status.endpoint_id.as_deref().map(short);
    [peer_name(peer), phase, text(id), text(status.node_name), text(status.zone), text(status.sidecar_version)]
}

fn connection_row(pod: &str, peer: &node::Peer, names: &BTreeMap<&str, String>) -> [String; 5] {
    let name = names.get(peer.endpoint_id.as_str()).cloned().unwrap_or_else(|| short(&peer.endpoint_id));
    let state = peer.state.to_string();
    let state = state.strip_prefix("PEER_STATE_").unwrap_or(&state).to_lowercase();
    [pod.to_owned(), name, state, peer.backlog.to_string(), peer.last_failure.clone()]
}

//! `kubectl peat status`.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use peat_crds::mesh::federation::NotAtHub;
use peat_crds::mesh::status::{PeerCounts, PodCounts};
use peat_crds::peer::{PeerPhase, PeerType};
use peat_crds::{PeatMesh, PeatPeer};
use peat_operator_core::federation::not_at_hub::reason;
use peat_operator_core::mesh::status::is_progress;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::cli::Format;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::objects::mesh_key;
use crate::{output, states};

/// Interval at which to read the meshes while waiting.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A mesh, as this command shows it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    namespace: String,
    name: String,
    /// `True`, or the reason of the first condition that is not met.
    ready: String,
    /// Conditions that are not met, in words.
    messages: Vec<String>,
    pods: PodCounts,
    peers: PeerCounts,
    /// Pods that have a sidecar and have not joined.
    not_joined: Vec<String>,
    /// `Reconciling` or `Stalled`, while the stores differ from the spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<String>,
    /// Writes of a site that its hub has not confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    not_at_hub: Option<NotAtHub>,
}

pub(super) async fn run(
    cluster: &Cluster,
    format: Format,
    name: Option<&str>,
    wait: Option<Duration>,
) -> Result<(), Error> {
    let end = Instant::now() + wait.unwrap_or_default();
    let statuses = loop {
        let statuses = read(cluster, name).await?;
        let is_done = !statuses.is_empty() && statuses.iter().all(Status::is_settled);
        if wait.is_none() || is_done || Instant::now() >= end {
            break statuses;
        }
        sleep(POLL_INTERVAL).await;
    };
    if statuses.is_empty() {
        let place = cluster.scope.as_ref().map_or_else(|| "the cluster".to_owned(), |n| format!("namespace {n}"));
        return Err(Error::No(match name {
            Some(name) => format!("PeatMesh {name} does not exist"),
            None => format!("{place} has no PeatMesh (-A shows those of all namespaces)"),
        }));
    }
    output::print(format, &statuses, || statuses.iter().map(Status::text).collect::<Vec<_>>().join("\n"))?;
    match statuses.iter().find(|status| !status.is_settled()) {
        Some(status) if wait.is_some() => {
            Err(Error::No(format!("{}/{} is not ready within --timeout", status.namespace, status.name)))
        }
        Some(_) | None => Ok(()),
    }
}

async fn read(cluster: &Cluster, name: Option<&str>) -> Result<Vec<Status>, Error> {
    let meshes = cluster.meshes(name).await?;
    let mut statuses = Vec::with_capacity(meshes.len());
    for mesh in meshes {
        let peers = cluster.peers_of(&mesh).await?;
        statuses.push(Status::new(&mesh, &peers, Timestamp::now()));
    }
    Ok(statuses)
}

/// Namespace and name of the pod, or of the PeatPeer if the node is outside the cluster.
pub(super) fn peer_name(peer: &PeatPeer) -> String {
    let name = peer.spec.pod_ref.as_ref().map_or_else(|| peer.name_any(), |pod| pod.name.clone());
    format!("{}/{name}", peer.namespace().unwrap_or_default())
}

impl Status {
    fn new(mesh: &PeatMesh, peers: &[PeatPeer], now: Timestamp) -> Self {
        let status = mesh.status.clone().unwrap_or_default();
        let mut messages: Vec<String> = Vec::new();
        for condition in status.conditions.iter().filter(|condition| is_shown(condition)) {
            // Ready repeats the message of the condition that is not met.
            if !messages.contains(&condition.message) {
                messages.push(condition.message.clone());
            }
        }
        let not_joined = peers.iter().filter(has_not_joined).map(|peer| {
            let created = peer.metadata.creation_timestamp.as_ref();
            let seconds = created.map_or(0, |created| now.as_second() - created.0.as_second());
            format!("{} ({seconds} s)", peer_name(peer))
        });
        let key = mesh_key(mesh);
        Self {
            namespace: key.namespace,
            name: key.name,
            ready: states::mesh(mesh).to_owned(),
            messages,
            pods: status.pods.unwrap_or_default(),
            peers: status.peers.unwrap_or_default(),
            not_joined: not_joined.collect(),
            progress: status.conditions.iter().map(|found| &found.type_).find(|kind| is_progress(kind)).cloned(),
            not_at_hub: status.not_at_hub,
        }
    }

    /// Whether there is nothing to wait for.
    fn is_settled(&self) -> bool {
        let Self { pods, peers, .. } = self;
        // The operator writes a PeatPeer for each pod with a sidecar.
        self.ready == "True"
            && self.progress.is_none()
            && pods.missing == 0
            && peers.registered == peers.known
            && peers.known >= pods.injected
            && self.not_joined.is_empty()
    }

    fn text(&self) -> String {
        let Self { namespace, name, ready, messages, pods, peers, not_joined, .. } = self;
        let ready = if ready == "True" { "ready".to_owned() } else { format!("not ready: {ready}") };
        let progress = self.progress.as_ref().map(|kind| format!(", {}", kind.to_lowercase())).unwrap_or_default();
        let mut text = format!("{namespace}/{name}  {ready}{progress}\n");
        text += &format!("  pods   {} of {} have a sidecar, {} outdated\n", pods.injected, pods.matched, pods.outdated);
        text += &format!("  peers  {} of {} have joined\n", peers.registered, peers.known);
        not_joined.iter().for_each(|peer| text += &format!("         not yet: {peer}\n"));
        messages.iter().for_each(|message| text += &format!("  {message}\n"));
        text
    }
}

/// Whether a peer is a pod that has not registered yet, or was rejected. Sites and external nodes do not count.
fn has_not_joined(peer: &&PeatPeer) -> bool {
    let phase = peer.status.as_ref().and_then(|status| status.phase);
    peer.spec.kind == PeerType::Pod && phase != Some(PeerPhase::Registered)
}

/// Whether the message of a condition is printed. One that is true is printed only if it is about work in progress.
fn is_shown(condition: &Condition) -> bool {
    condition.status != "True" || is_progress(&condition.type_) || condition.reason == reason::IN_TRANSIT
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn mesh(ready: &str, injected: i32, registered: i32, generation: i64) -> PeatMesh {
        serde_json::from_value(json!({
            "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh",
            "metadata": {"name": "coast", "namespace": "harbour", "uid": "u1", "generation": generation},
            "spec": {},
            "status": {
                "observedGeneration": 1,
                "summary": {"ready": ready, "pods": "", "peers": ""},
                "pods": {"matched": 2, "injected": injected, "missing": 2 - injected},
                "peers": {"known": injected, "registered": registered},
            },
        }))
        .unwrap()
    }

    #[test]
    fn mesh_is_settled_once_all_pods_have_joined() {
        let status = |mesh: PeatMesh| Status::new(&mesh, &[], Timestamp::UNIX_EPOCH);
        assert!(status(mesh("True", 2, 2, 1)).is_settled());
        for unfinished in
            [mesh("AuthorityPending", 2, 2, 1), mesh("True", 1, 1, 1), mesh("True", 2, 1, 1), mesh("True", 2, 2, 2)]
        {
            assert!(!status(unfinished).is_settled());
        }
    }
}

//! Simulated members of a mesh: real pods in the API server, and clients that join the operator as their nodes would.

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, DeleteParams, PostParams};
use kube::{Client, ResourceExt as _};
use peat_backoff::Backoff;
use peat_crds::names::TOKEN_AUDIENCE;
use peat_crds::{PeatMesh, PeatMeshSpec};
use peat_proto::membership::join_request::Message as Request;
use peat_proto::membership::join_response::Message as Response;
use peat_proto::membership::{JoinResponse, LinkState};
use peat_tests::envtest::node::{JoinClient, JoinStream, membership_ca, membership_endpoint};
use peat_tests::envtest::pods::{annotated_pod, is_injected, start_pod, unique_ip};
use peat_tests::envtest::token::request_token;
use peat_tests::envtest::wait_for_ready_mesh;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tonic::transport::Endpoint;

const MESH: &str = "harbour";
/// The Kubernetes node of all pods. It has no kubelet.
const HOST: &str = "quay";
/// The first and the longest delay of a node between two attempts to join.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(20));

/// What the nodes have seen.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// Nodes with an open stream.
    pub(super) joined: usize,
    /// For each key, when a node last received it in a `PeerDelta`.
    pub(super) announced: BTreeMap<Vec<u8>, Instant>,
    /// Revoked keys, summed over the nodes that stay.
    pub(super) revoked: usize,
}

/// A mesh with simulated members.
#[derive(Clone)]
pub(super) struct Members {
    client: Client,
    pods: Api<Pod>,
    mesh: Arc<PeatMesh>,
    endpoint: Arc<Endpoint>,
    seen: Arc<Mutex<Seen>>,
}

impl Members {
    /// Creates the mesh, without members.
    pub(super) async fn create_mesh(client: Client, namespace: &str, membership_url: &str) -> Result<Self> {
        let host = serde_json::from_value(json!({ "metadata": { "name": HOST } }))?;
        Api::<Node>::all(client.clone()).create(&PostParams::default(), &host).await?;
        let meshes: Api<PeatMesh> = Api::namespaced(client.clone(), namespace);
        meshes.create(&PostParams::default(), &PeatMesh::new(MESH, PeatMeshSpec::default())).await?;
        let mesh = Arc::new(wait_for_ready_mesh(&meshes, MESH).await?);
        let endpoint = Arc::new(membership_endpoint(membership_url, &membership_ca(&client, &mesh).await?)?);
        Ok(Self { pods: Api::namespaced(client.clone(), namespace), client, mesh, endpoint, seen: Arc::default() })
    }

    pub(super) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates the pod with this number.
    pub(super) async fn create_pod(self, number: usize) -> Result<()> {
        let mut pod = annotated_pod(&name(number), MESH);
        pod["spec"]["nodeName"] = HOST.into();
        pod["spec"]["tolerations"] = json!([{ "operator": "Exists" }]);
        let created = self.pods.create(&PostParams::default(), &serde_json::from_value(pod)?).await?;
        ensure!(is_injected(&created), "pod {number} has no sidecar");
        Ok(())
    }

    /// Gives a pod its address and token. Returns its node, which has not joined.
    pub(super) async fn start_pod(&self, number: usize) -> Result<JoinClient> {
        let ip = unique_ip();
        let pod = start_pod(&self.pods, &name(number), ip).await?;
        let accounts = Api::namespaced(self.client.clone(), &pod.namespace().context("no namespace")?);
        let token = request_token(&accounts, Some(&pod), TOKEN_AUDIENCE).await?;
        JoinClient::new(&self.endpoint, &self.mesh, &pod, ip, token)
    }

    pub(super) async fn delete_pod(self, number: usize) -> Result<()> {
        self.pods.delete(&name(number), &DeleteParams::default().grace_period(0)).await?;
        Ok(())
    }

    /// Runs a node. One that `stays` joins again whenever its stream ends; any other ends with its stream.
    pub(super) async fn run_node(self, node: JoinClient, stays: bool) {
        let mut backoff = BACKOFF;
        // The key is random.
        let jitter = 0.5 + f64::from(node.public_key()[0]) / 512.0;
        loop {
            if let Ok(membership) = node.join().await {
                self.seen().joined += 1;
                self.follow(membership.stream, stays).await;
                self.seen().joined -= 1;
                if !stays {
                    return;
                }
                backoff.reset();
            }
            tokio::time::sleep(backoff.next_delay().mul_f64(jitter)).await;
        }
    }

    async fn follow(&self, mut stream: JoinStream, stays: bool) {
        stream.send(Request::Link(LinkState { connected_peers: 16, ..LinkState::default() })).await;
        while let Ok(Some(JoinResponse { message })) = stream.responses.message().await {
            match message {
                Some(Response::Peers(delta)) => {
                    self.seen().announced.extend(delta.upserted.into_iter().map(|p| (p.endpoint_id, Instant::now())));
                }
                Some(Response::Revocation(revocation)) if stays => self.seen().revoked += revocation.endpoint_ids.len(),
                _ => {}
            }
        }
    }
}

fn name(number: usize) -> String {
    format!("ferry-{number}")
}

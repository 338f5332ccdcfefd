//! A test environment without nodes: a real API server, the operator in this process, and clients that join like nodes.

pub mod join;
pub mod node;
pub mod operator;
pub mod pods;
pub mod token;

use std::fmt::Debug;
use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, ListParams, PostParams};
use kube::{Client, Resource};
use peat_cluster::{Cluster, Retryable, TestNamespace, wait_for, wait_for_object};
use peat_crds::{PeatMesh, PeatPeer};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use operator::RunningOperator;

/// The timeout of every wait. Wide, because the machine may be compiling.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The environment of one test: its own namespace, with the control plane and operator that all tests share.
pub struct Harness {
    /// The shared control plane.
    pub cluster: &'static Cluster,
    /// The shared operator.
    pub operator: &'static RunningOperator,
    /// A client, bound to the test's runtime.
    pub client: Client,
    /// The test's namespace.
    pub namespace: TestNamespace,
}

impl Debug for Harness {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Harness").field("namespace", &self.namespace).finish_non_exhaustive()
    }
}

impl Harness {
    /// Creates a namespace whose name starts with `prefix`.
    pub async fn start(prefix: &str) -> Result<Self> {
        Self::with_labels(prefix, &[]).await
    }

    /// Like [`Harness::start`], with labels on the namespace.
    pub async fn with_labels(prefix: &str, labels: &[(&str, &str)]) -> Result<Self> {
        let operator = RunningOperator::shared().await?;
        let cluster = Cluster::shared_envtest().await?;
        let client = cluster.client().await?;
        let namespace = cluster.labelled_namespace(prefix, labels).await?;
        Ok(Self { cluster, operator, client, namespace })
    }

    /// The API of a resource in the test's namespace.
    pub fn api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), self.namespace.name())
    }

    /// Creates a PeatMesh and waits until it is ready for pods.
    pub async fn create_ready_mesh(&self, name: &str, spec: Value) -> Result<PeatMesh> {
        self.create_mesh(name, spec).await?;
        wait_for_admitting_mesh(&self.api(), name).await
    }

    /// Creates a PeatMesh.
    pub async fn create_mesh(&self, name: &str, spec: Value) -> Result<PeatMesh> {
        let mesh = json!({ "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh", "metadata": { "name": name }, "spec": spec });
        self.create(&mesh).await
    }

    /// Creates an object in the test's namespace.
    pub async fn create<K>(&self, object: &Value) -> Result<K>
    where
        K: Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>
            + Clone
            + Debug
            + DeserializeOwned
            + serde::Serialize,
    {
        let object: K = serde_json::from_value(object.clone()).context("parse the object")?;
        Ok(self.api().create(&PostParams::default(), &object).await?)
    }

    /// Waits until a condition of a mesh has this reason, and returns its message.
    pub async fn wait_for_reason(&self, mesh: &str, kind: &str, reason: &str) -> Result<String> {
        wait_for_reason(&self.api(), mesh, kind, reason).await
    }

    /// Waits for an Event with this reason in the test's namespace whose note contains `text`.
    pub async fn wait_for_event(&self, reason: &str, text: &str) -> Result<()> {
        let events = self.api::<Event>();
        let params = ListParams::default().fields(&format!("reason={reason}"));
        wait_for(TIMEOUT, reason, async || {
            let found = events.list(&params).await.map_err(|error| error.to_string())?;
            let notes: Vec<String> = found.into_iter().filter_map(|event| event.note).collect();
            if notes.iter().any(|note| note.contains(text)) { Ok(()) } else { Err(format!("{notes:?}")) }
        })
        .await
        .context(Retryable::Timeout)
    }

    /// Waits until the pod has exactly `count` PeatPeers, and returns them sorted by name.
    pub async fn wait_for_peers(&self, pod: &Pod, count: usize) -> Result<Vec<PeatPeer>> {
        let peers = self.api::<PeatPeer>();
        let selector = format!("spec.podRef.uid={}", pod.metadata.uid.clone().unwrap_or_default());
        let selector = ListParams::default().fields(&selector);
        let found = wait_for(TIMEOUT, "the pod's PeatPeers", async || {
            let found = peers.list(&selector).await.map_err(|error| error.to_string())?.items;
            if found.len() == count { Ok(found) } else { Err(format!("{} PeatPeers", found.len())) }
        });
        found.await.context(Retryable::Timeout)
    }
}

/// Waits until the condition `Ready` of a mesh is `True`.
pub async fn wait_for_ready_mesh(meshes: &Api<PeatMesh>, name: &str) -> Result<PeatMesh> {
    let is_ready = |mesh: &PeatMesh| condition(mesh, "Ready") == Some("True");
    wait_for_object(TIMEOUT, "the mesh to be ready", meshes, name, is_ready).await
}

/// Waits until new pods can join a mesh. No kubelet runs its stores, so one that has any is not `Ready` yet.
pub async fn wait_for_admitting_mesh(meshes: &Api<PeatMesh>, name: &str) -> Result<PeatMesh> {
    let kinds = ["Accepted", "AuthorityReady", "InjectionReady"];
    let admits = |mesh: &PeatMesh| kinds.iter().all(|kind| condition(mesh, kind) == Some("True"));
    wait_for_object(TIMEOUT, "the mesh to admit pods", meshes, name, admits).await
}

/// Waits until a condition of a mesh has this reason, and returns its message.
pub async fn wait_for_reason(meshes: &Api<PeatMesh>, mesh: &str, kind: &str, reason: &str) -> Result<String> {
    wait_for(TIMEOUT, &format!("{kind} with the reason {reason}"), async || {
        let status = meshes.get(mesh).await.map_err(|error| error.to_string())?.status.unwrap_or_default();
        match status.conditions.into_iter().find(|condition| condition.type_ == kind) {
            Some(condition) if condition.reason == reason => Ok(condition.message),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .context(Retryable::Timeout)
}

/// The status of a condition of a mesh.
pub fn condition<'a>(mesh: &'a PeatMesh, kind: &str) -> Option<&'a str> {
    let conditions = &mesh.status.as_ref()?.conditions;
    Some(conditions.iter().find(|condition| condition.type_ == kind)?.status.as_str())
}

/// The UID of a stored object.
pub fn uid<K: Resource>(object: &K) -> String {
    object.meta().uid.clone().unwrap_or_default()
}

//! A mesh in its own namespace, with Deployments whose pods are its members.

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Pod;
use kube::{
    ResourceExt as _,
    api::{Api, ListParams},
};
use peat_cluster::{RESTRICTED, Retryable, TestNamespace, is_ready, wait_for, wait_for_object};
use peat_crds::{PeatMesh, PeatPeer, mesh::status::MeshSummary, names::annotation};
use serde_json::{Value, json};

use super::{Release, TIMEOUT, node_image, pod::Member, shell_image};

/// The name of the mesh in every test. Each has its own namespace.
pub const NAME: &str = "coast";

/// A mesh with its namespace.
#[derive(Debug)]
pub struct Mesh {
    /// The release that manages it.
    pub release: &'static Release,
    /// Its namespace, with the Pod Security level "restricted".
    pub namespace: TestNamespace,
}

impl Mesh {
    /// Creates a mesh that admits pods of every namespace, and waits until it is ready.
    pub async fn create(release: &'static Release, prefix: &str) -> Result<Self> {
        let namespace = release.cluster.labelled_namespace(prefix, &[RESTRICTED]).await?;
        let mesh = Self { release, namespace };
        mesh.apply().await?;
        Ok(mesh)
    }

    /// Applies the custom resource, and waits until the mesh is ready.
    pub async fn apply(&self) -> Result<()> {
        let mesh = json!({
            "apiVersion": "peat.mesh/v1alpha1",
            "kind": "PeatMesh",
            "metadata": { "name": NAME, "namespace": self.namespace.name() },
            "spec": { "injection": { "allowedNamespaces": { "from": "All" } } },
        });
        self.release.cluster.apply(&mesh.to_string()).await?;
        self.wait_until("the mesh to be ready", |summary| summary.ready == "True").await
    }

    /// The current custom resource.
    pub async fn get(&self) -> Result<PeatMesh> {
        Ok(self.api().await?.get(NAME).await?)
    }

    /// Waits until `condition` holds for the summary in the mesh's status.
    pub async fn wait_until(&self, what: &str, condition: impl Fn(&MeshSummary) -> bool) -> Result<()> {
        let holds =
            |mesh: &PeatMesh| mesh.status.as_ref().and_then(|status| status.summary.as_ref()).is_some_and(&condition);
        wait_for_object(TIMEOUT, what, &self.api().await?, NAME, holds).await?;
        Ok(())
    }

    async fn api(&self) -> Result<Api<PeatMesh>> {
        Ok(Api::namespaced(self.release.client().await?, self.namespace.name()))
    }

    /// The value of the annotation `peat.mesh/inject` in other namespaces.
    fn reference(&self) -> String {
        format!("{}/{NAME}", self.namespace.name())
    }

    /// Creates a Deployment of annotated pods and waits until `replicas` members have joined.
    pub async fn deploy(&self, namespace: &str, name: &str, replicas: usize) -> Result<Vec<Member>> {
        let annotations = json!({ annotation::INJECT: self.reference() });
        let labels = json!({ "app": name });
        let deployment = json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": { "name": name, "namespace": namespace },
            "spec": {
                "replicas": replicas,
                "selector": { "matchLabels": labels },
                "template": { "metadata": { "labels": labels, "annotations": annotations }, "spec": app_pod_spec() },
            },
        });
        self.release.cluster.apply(&deployment.to_string()).await?;
        self.wait_for_members(namespace, name, replicas).await
    }

    /// Scales a Deployment and waits until `replicas` members have joined.
    pub async fn scale(&self, namespace: &str, name: &str, replicas: usize) -> Result<Vec<Member>> {
        let flag = format!("--replicas={replicas}");
        self.release.cluster.kubectl(["scale", "deployment", name, "-n", namespace, &flag]).await?;
        self.wait_for_members(namespace, name, replicas).await
    }

    /// Replaces all pods of a Deployment by a rolling update, and waits until `replicas` members have joined.
    pub async fn restart(&self, namespace: &str, name: &str, replicas: usize) -> Result<Vec<Member>> {
        let deployment = format!("deployment/{name}");
        for command in ["restart", "status"] {
            self.release.cluster.kubectl(["rollout", command, &deployment, "-n", namespace]).await?;
        }
        self.wait_for_members(namespace, name, replicas).await
    }

    /// Waits until exactly `count` pods of a Deployment are ready and registered, and returns them sorted by name.
    pub async fn wait_for_members(&self, namespace: &str, name: &str, count: usize) -> Result<Vec<Member>> {
        wait_for(TIMEOUT, &format!("{count} members {name}"), async || {
            let members = self.members(namespace, name).await.map_err(|error| format!("{error:#}"))?;
            if members.len() == count { Ok(members) } else { Err(members.len().to_string()) }
        })
        .await
        .context(Retryable::Timeout)
    }

    /// The pods of a Deployment that are ready and registered, sorted by name.
    pub async fn members(&self, namespace: &str, name: &str) -> Result<Vec<Member>> {
        let pods: Api<Pod> = Api::namespaced(self.release.client().await?, namespace);
        let mut members = Vec::new();
        for pod in pods.list(&ListParams::default().labels(&format!("app={name}"))).await? {
            if pod.metadata.deletion_timestamp.is_none() && is_ready(&pod) {
                let registered = self.peer_of(&pod).await?.and_then(|peer| peer.status?.endpoint_id);
                members.extend(registered.map(|id| Member::new(self.release, &pod, id)));
            }
        }
        members.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(members)
    }

    /// The PeatPeer of a pod.
    async fn peer_of(&self, pod: &Pod) -> Result<Option<PeatPeer>> {
        let namespace = pod.namespace().context("a pod without a namespace")?;
        let peers: Api<PeatPeer> = Api::namespaced(self.release.client().await?, &namespace);
        let selector = ListParams::default().fields(&format!("spec.podRef.uid={}", pod.uid().unwrap_or_default()));
        Ok(peers.list(&selector).await?.items.pop())
    }
}

/// A pod for a restricted namespace: an application that watches documents, and a shell that can kill the pod's
/// processes because they share a namespace.
pub fn app_pod_spec() -> Value {
    let user = json!({ "runAsNonRoot": true, "runAsUser": 65532, "runAsGroup": 65532, "seccompProfile": { "type": "RuntimeDefault" } });
    let restricted = json!({
        "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": { "drop": ["ALL"] },
    });
    json!({
        "shareProcessNamespace": true,
        "terminationGracePeriodSeconds": 10,
        "securityContext": user,
        "containers": [
            container("app", &node_image(), &json!(["peat-node", "doc", "watch"]), &restricted),
            container("shell", &shell_image(), &json!(["sh", "-c", "trap exit TERM; while :; do sleep 3600 & wait; done"]), &restricted),
        ],
    })
}

fn container(name: &str, image: &str, command: &Value, security: &Value) -> Value {
    json!({ "name": name, "image": image, "imagePullPolicy": "IfNotPresent", "command": command, "securityContext": security })
}

/// The spec of a pod that runs `peat-node` with `args` to completion, for Jobs and bare pods.
pub fn job_pod_spec(args: &[&str]) -> Value {
    let mut spec = app_pod_spec();
    let command: Vec<&str> = std::iter::once("peat-node").chain(args.iter().copied()).collect();
    spec["restartPolicy"] = json!("Never");
    spec["shareProcessNamespace"] = json!(false);
    spec["containers"] =
        json!([container("app", &node_image(), &json!(command), &spec["containers"][0]["securityContext"])]);
    spec
}

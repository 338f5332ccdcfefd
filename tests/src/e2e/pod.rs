//! A pod that is a member of a mesh. Everything runs through `kubectl exec`, with the pod's own binaries and network.

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::{ResourceExt as _, api::Api};
use peat_cluster::wait_for;
use peat_crds::names::sidecar;

use super::{Release, TIMEOUT};

/// A pod in a mesh.
#[derive(Debug, Clone)]
pub struct Member {
    release: &'static Release,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// The endpoint ID in its PeatPeer.
    pub endpoint_id: String,
}

impl Member {
    /// A pod that is registered as `endpoint_id`.
    pub(super) fn new(release: &'static Release, pod: &Pod, endpoint_id: String) -> Self {
        let namespace = pod.namespace().unwrap_or_default();
        let uid = pod.uid().unwrap_or_default();
        Self { release, namespace, name: pod.name_any(), uid, endpoint_id }
    }

    /// Runs `peat-node` with `args` in the sidecar container.
    pub async fn peat_node(&self, args: &[&str]) -> Result<String> {
        self.exec(sidecar::CONTAINER, &[&["peat-node"], args].concat()).await
    }

    async fn exec(&self, container: &str, command: &[&str]) -> Result<String> {
        let exec = ["exec", "-n", &self.namespace, &self.name, "-c", container, "--"];
        let line: Vec<&str> = exec.into_iter().chain(command.iter().copied()).collect();
        let output = self.release.cluster.kubectl(line).await;
        Ok(output.with_context(|| format!("exec in {}/{}", self.namespace, self.name))?.trim().to_owned())
    }

    /// Runs a script in the container "shell". `$SIDECAR` is the PID of the sidecar's process.
    pub async fn run_script(&self, script: &str) -> Result<String> {
        // `[p]` excludes grep itself.
        let pid = "SIDECAR=$(ps -o pid,args | grep '[p]eat-node$' | while read -r pid rest; do echo $pid; done)";
        self.exec("shell", &["sh", "-c", &format!("{pid}; {script}")]).await
    }

    /// Writes a document. It is durable in this pod when this returns.
    pub async fn put(&self, collection: &str, id: &str, json: &str) -> Result<()> {
        self.peat_node(&["doc", "put", collection, id, json]).await.map(drop)
    }

    /// Waits until this pod has a document, and returns its JSON.
    pub async fn wait_for_document(&self, collection: &str, id: &str) -> Result<String> {
        wait_for(TIMEOUT, &format!("{collection}/{id} in {}", self.name), async || {
            self.peat_node(&["doc", "get", collection, id]).await.map_err(|error| format!("{error:#}"))
        })
        .await
    }

    /// The endpoint ID that the node itself reports.
    pub async fn node_endpoint(&self) -> Result<String> {
        let status: serde_json::Value = serde_json::from_str(&self.peat_node(&["status", "--output=json"]).await?)?;
        Ok(status["endpoint"].as_str().context("no endpoint in the status")?.to_owned())
    }

    /// Waits until the node is connected to each of `others`, which may include the node itself.
    pub async fn wait_for_connections(&self, others: &[&Self]) -> Result<()> {
        wait_for(TIMEOUT, &format!("the connections of {}", self.name), async || {
            let peers = self.peat_node(&["peers"]).await.map_err(|error| format!("{error:#}"))?;
            let missing =
                others.iter().filter(|other| other.name != self.name && !peers.contains(&other.endpoint_id)).count();
            if missing == 0 { Ok(()) } else { Err(format!("{missing} missing among:\n{peers}")) }
        })
        .await
    }

    /// The restart count of the sidecar.
    pub async fn restart_count(&self) -> Result<i32> {
        Ok(self.sidecar_status().await?.restart_count)
    }

    /// Kills the sidecar (SIGKILL) and waits until its container has restarted.
    pub async fn kill_sidecar(&self) -> Result<()> {
        let before = self.restart_count().await?;
        self.run_script("kill -9 $SIDECAR").await?;
        wait_for(TIMEOUT, &format!("the sidecar of {} to restart", self.name), async || {
            let status = self.sidecar_status().await.map_err(|error| format!("{error:#}"))?;
            let running = status.restart_count > before && status.started == Some(true);
            if running { Ok(()) } else { Err(format!("{status:?}")) }
        })
        .await
    }

    async fn sidecar_status(&self) -> Result<ContainerStatus> {
        let pods: Api<Pod> = Api::namespaced(self.release.client().await?, &self.namespace);
        let statuses = pods.get(&self.name).await?.status.and_then(|status| status.init_container_statuses);
        let sidecar = statuses.into_iter().flatten().find(|status| status.name == sidecar::CONTAINER);
        sidecar.with_context(|| format!("{} has no sidecar", self.name))
    }
}

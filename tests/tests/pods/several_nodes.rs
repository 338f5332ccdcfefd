//! Pods on different Kubernetes nodes, one of which is drained or lost.

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{skip, wait_for};
use peat_crds::names::annotation;
use peat_tests::e2e::{NAMESPACE, Release, SELECTOR, TIMEOUT, mesh::Mesh, pod::Member};
use serde_json::json;

/// Tells Kubernetes that a node will not come back, so that it replaces the node's pods at once.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service=lost:NoExecute";

/// A mesh, and two workers.
struct Workers {
    mesh: Mesh,
    with_operator: String,
    other: String,
}

impl Workers {
    async fn find(release: &'static Release, prefix: &str) -> Result<Self> {
        let cluster = &release.cluster;
        let node = "-o=jsonpath={.items[0].spec.nodeName}";
        let with_operator = cluster.kubectl(["get", "pods", "-n", NAMESPACE, "-l", SELECTOR, node]).await?;
        let other = cluster.workers().await?.into_iter().find(|worker| *worker != with_operator);
        let mesh = Mesh::create(release, prefix).await?;
        Ok(Self { mesh, with_operator, other: other.context("no second worker")? })
    }

    async fn kubectl(&self, line: &str) -> Result<String> {
        self.mesh.release.cluster.kubectl(["-n", self.mesh.namespace.name()].into_iter().chain(line.split(' '))).await
    }

    /// Starts a Deployment on `node`. Replacements of its pods may run anywhere.
    async fn deploy(&self, name: &str, node: &str, replicas: usize) -> Result<Vec<Member>> {
        let namespace = self.mesh.namespace.name();
        self.mesh.deploy(namespace, name, 0).await?;
        let metadata = json!({ "annotations": { annotation::FIRST_SYNC_TIMEOUT: "10m" } });
        let template = json!({ "metadata": metadata, "spec": { "terminationGracePeriodSeconds": 150 } });
        self.kubectl(&format!("patch deployment/{name} -p {}", json!({ "spec": { "template": template } }))).await?;
        let avoided = if node == self.other { &self.with_operator } else { &self.other };
        self.kubectl(&format!("cordon {avoided}")).await?;
        let members = self.mesh.scale(namespace, name, replicas).await;
        self.kubectl(&format!("uncordon {avoided}")).await?;
        for member in members.as_deref().unwrap_or_default() {
            assert_eq!(self.node_of(member).await?, node);
        }
        members
    }

    /// A member on each worker, with the one that is not beside the operator last.
    async fn deploy_pair(&self) -> Result<(Member, Member)> {
        let near = self.deploy("near", &self.with_operator, 1).await?.remove(0);
        let far = self.deploy("far", &self.other, 1).await?.remove(0);
        far.put("soundings", "far", "{}").await?;
        near.wait_for_document("soundings", "far").await?;
        Ok((near, far))
    }

    async fn node_of(&self, member: &Member) -> Result<String> {
        self.kubectl(&format!("get pod {} -o=jsonpath={{.spec.nodeName}}", member.name)).await
    }

    /// Waits until the member's PeatPeer is gone, and `name` has a replacement with another identity.
    async fn wait_for_replacement(&self, name: &str, member: &Member, replicas: usize) -> Result<Vec<Member>> {
        wait_for(TIMEOUT, "the end of the old PeatPeer", async || {
            let ids = self.kubectl("get peatpeers -o=jsonpath={..endpointId}").await.map_err(|e| format!("{e:#}"))?;
            if ids.contains(&member.endpoint_id) { Err(ids) } else { Ok(()) }
        })
        .await?;
        self.mesh.wait_for_members(self.mesh.namespace.name(), name, replicas).await
    }

    /// Leaves both workers usable for the next test, also after a failure.
    async fn restore(&self) -> Result<()> {
        self.mesh.release.cluster.set_power(&self.other, true).await?;
        self.kubectl(&format!("patch node {} --type=merge -p {}", self.other, json!({ "spec": { "taints": null } })))
            .await?;
        self.kubectl(&format!("uncordon {} {}", self.with_operator, self.other)).await?;
        self.kubectl("wait nodes --all --for=condition=Ready --timeout=180s").await.map(drop)
    }
}

/// Runs `test` alone. Only kind's nodes are ours to drain and switch off.
async fn on_workers(prefix: &str, test: impl AsyncFnOnce(&Workers) -> Result<()>) -> Result<()> {
    if std::env::var("PEAT_CLUSTER").as_deref() != Ok("kind") {
        return skip(&format!("{prefix}: needs the nodes of `make test-kind`"));
    }
    let (release, _guard) = Release::exclusive().await?;
    let workers = Workers::find(release, prefix).await?;
    let result = test(&workers).await;
    result.and(workers.restore().await)?;
    workers.mesh.namespace.delete().await
}

#[tokio::test]
async fn pods_on_different_nodes_share_documents() -> Result<()> {
    on_workers("two-nodes", async |workers| {
        let (near, far) = workers.deploy_pair().await?;
        far.wait_for_connections(&[&near]).await?;
        near.put("soundings", "near", r#"{"depth":12}"#).await?;
        ensure!(far.wait_for_document("soundings", "near").await? == r#"{"depth":12}"#);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn documents_survive_the_drain_of_a_node_with_all_members_and_the_operator() -> Result<()> {
    on_workers("drained-node", async |workers| {
        let members = workers.deploy("ferry", &workers.with_operator, 2).await?;
        for member in &members {
            member.put("soundings", &member.name, "{}").await?;
        }
        let flags = "--ignore-daemonsets --delete-emptydir-data --force --timeout=300s";
        workers.kubectl(&format!("drain {} {flags}", workers.with_operator)).await?;
        for replacement in workers.wait_for_replacement("ferry", &members[0], 2).await? {
            ensure!(workers.node_of(&replacement).await? == workers.other);
            for member in &members {
                replacement.wait_for_document("soundings", &member.name).await?;
            }
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn pod_of_a_lost_node_catches_up_when_the_node_returns() -> Result<()> {
    on_workers("returning-node", async |workers| {
        let (near, far) = workers.deploy_pair().await?;
        let cluster = &workers.mesh.release.cluster;
        cluster.set_power(&workers.other, false).await?;
        near.put("soundings", "meanwhile", "{}").await?;
        cluster.set_power(&workers.other, true).await?;
        far.wait_for_document("soundings", "meanwhile").await?;
        ensure!(far.restart_count().await? > 0, "the sidecar did not notice the power cut");
        far.put("soundings", "after", "{}").await?;
        near.wait_for_document("soundings", "after").await.map(drop)
    })
    .await
}

#[tokio::test]
async fn pod_of_a_lost_node_is_replaced_and_its_peer_removed() -> Result<()> {
    on_workers("lost-node", async |workers| {
        let (near, far) = workers.deploy_pair().await?;
        workers.mesh.release.cluster.set_power(&workers.other, false).await?;
        near.put("soundings", "meanwhile", "{}").await?;
        workers.kubectl(&format!("taint node {} {OUT_OF_SERVICE}", workers.other)).await?;
        let replacement = workers.wait_for_replacement("far", &far, 1).await?.remove(0);
        for id in ["far", "meanwhile"] {
            replacement.wait_for_document("soundings", id).await?;
        }
        workers.mesh.wait_until("two peers", |summary| summary.pods == "2/2" && summary.peers == "2/2").await
    })
    .await
}

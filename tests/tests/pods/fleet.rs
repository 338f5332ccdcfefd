//! Two clusters with a UDS Remote Agent each see each other's packages: by nodes with a shared key, and as a hub and its
//! site. `fleet/agent.go` stands in for the agents.

pub(crate) mod deliveries;
mod policies;
mod site_faults;
pub(crate) mod sites;
mod voyage;

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{Cluster, ClusterId, Flavor, Retryable, TestLock, cluster_for_pods, image::Image, wait_for};
use peat_tests::NODE_CHART;
use peat_tests::e2e::{TIMEOUT, node_image, split_tag};
use serde_json::{Value, json};
use tokio::process::Command;

use super::node_chart::KEY;

const AGENT_IMAGE: &str = "peat.local/uds-agent:1";
const HARBOUR_POD: &str = "harbour-peat-node-0";

#[tokio::test]
#[ignore = "long"]
async fn agents_of_two_clusters_see_each_other() -> Result<()> {
    with_ship(async |ship| {
        exchange(&cluster_for_pods().await?, &ship).await?;
        sites::join(ship).await
    })
    .await
}

/// Runs `test` with a second cluster, which one test has at a time.
async fn with_ship(test: impl AsyncFnOnce(Cluster) -> Result<()>) -> Result<()> {
    let _lock = TestLock::exclusive("ship").await?;
    with_cluster("ship", test).await
}

/// Runs `test` with a new local cluster.
pub(crate) async fn with_cluster(name: &str, test: impl AsyncFnOnce(Cluster) -> Result<()>) -> Result<()> {
    if !matches!(std::env::var("PEAT_CLUSTER").unwrap_or_default().as_str(), "" | "local") {
        return peat_cluster::skip("a further cluster: only local ones start beside the shared one");
    }
    let id = ClusterId::new(name)?;
    // A crashed run may have left it.
    id.down().await?;
    let result = async { test(id.up(Flavor::Local).await.context(Retryable::SetUp)?).await };
    result.await.and(id.down().await)
}

async fn exchange(harbour: &Cluster, ship: &Cluster) -> Result<()> {
    load_agent_image([harbour, ship]).await?;
    ship.load_image(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/images/peat-node.tar")).await?;
    let (ashore, aboard) =
        (harbour.labelled_namespace("fleet", &[]).await?, ship.labelled_namespace("fleet", &[]).await?);
    let peer = install_chart(harbour, ashore.name()).await?;
    run_with_sidecar(ship, aboard.name(), &peer).await?;
    for (cluster, namespace, pod) in [(harbour, ashore.name(), HARBOUR_POD), (ship, aboard.name(), "agent")] {
        for (collection, id) in [
            ("platforms", "harbour"),
            ("platforms", "ship"),
            ("deployments", "harbour:cranes"),
            ("deployments", "ship:radar"),
        ] {
            peat_node(cluster, namespace, pod, &["doc", "get", collection, id]).await?;
        }
    }
    ashore.delete().await
}

async fn load_agent_image(clusters: [&Cluster; 2]) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (program, archive) = (folder.path().join("agent"), folder.path().join("agent.tar"));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/pods/fleet/agent.go");
    for args in [&["vet"][..], &["build", "-o", "agent"]] {
        let status = Command::new("env")
            .args(peat_cluster::packages::GO_ENV)
            .arg("go")
            .args(args)
            .arg(source)
            .current_dir(&folder)
            .status()
            .await?;
        ensure!(status.success(), "go {args:?} {source}");
    }
    Image::new(AGENT_IMAGE).file("/agent", &program).entrypoint(["/agent"]).write(&archive).await?;
    for cluster in clusters {
        cluster.load_image(&archive).await?;
    }
    Ok(())
}

/// Installs a node that finds its agent by cluster DNS. Returns the node's address, `ID@HOST:PORT`.
async fn install_chart(cluster: &Cluster, namespace: &str) -> Result<String> {
    cluster
        .kubectl(["run", "agent", "-n", namespace, "--image", AGENT_IMAGE, "--port=8080", "--expose", "--", "cranes"])
        .await?;
    let image = node_image();
    let (repository, tag) = split_tag(&image)?;
    let values = format!(
        "--set=sharedKey={KEY},image.repository={repository},image.tag={tag},persistence.enabled=false,nodeId=harbour,\
         agentAddr=http://agent.{namespace}.svc.cluster.local:8080,agentPollInterval=1"
    );
    cluster.helm(["install", "harbour", NODE_CHART, "--namespace", namespace, &values, "--wait"]).await?;
    let status: Value =
        serde_json::from_str(&peat_node(cluster, namespace, HARBOUR_POD, &["status", "--output=json"]).await?)?;
    let ip = cluster.kubectl(["get", "pod", HARBOUR_POD, "-n", namespace, "-o=jsonpath={.status.podIP}"]).await?;
    Ok(format!("{}@{}:11204", status["endpoint"].as_str().context("no endpoint in the status")?, ip.trim()))
}

/// Runs an agent with a node in the same pod.
async fn run_with_sidecar(cluster: &Cluster, namespace: &str, peer: &str) -> Result<()> {
    let args = [
        "--data-dir=/data",
        "--node-id=ship",
        "--agent-addr=http://127.0.0.1:8080",
        "--agent-poll-interval=1",
        "--shared-key",
        KEY,
        "--peer",
        peer,
    ];
    let mounts = json!([{ "name": "data", "mountPath": "/data" }]);
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "agent", "namespace": namespace },
        "spec": {
            "containers": [
                { "name": "peat-node", "image": node_image(), "args": args, "volumeMounts": mounts },
                { "name": "agent", "image": AGENT_IMAGE, "args": ["radar"] },
            ],
            "volumes": [{ "name": "data", "emptyDir": {} }],
        },
    });
    cluster.apply(&pod.to_string()).await.map(drop)
}

/// Runs `peat-node` in a pod until it succeeds.
async fn peat_node(cluster: &Cluster, namespace: &str, pod: &str, args: &[&str]) -> Result<String> {
    let exec = [&["exec", "-n", namespace, pod, "--container=peat-node", "--", "peat-node"], args].concat();
    wait_for(TIMEOUT, &exec.join(" "), async || cluster.kubectl(&exec).await.map_err(|error| format!("{error:#}")))
        .await
}

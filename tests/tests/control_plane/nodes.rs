//! Complete nodes in this process, each with the token of a pod, connect to each other through a real operator.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, Result, ensure};
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use peat_cluster::wait_for;
use peat_crds::PeatMesh;
use peat_node::config::Config;
use peat_node::run::Node;
use peat_node_core::ids::PeerId;
use peat_tests::envtest::node::sidecar_flags;
use peat_tests::envtest::pods::{Created, annotated_pod, is_injected};
use peat_tests::envtest::{Harness, TIMEOUT};
use serde_json::json;
use tempfile::TempDir;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// A node that runs like the sidecar of a pod, with the folder of its key, token and documents.
struct Sidecar {
    node: Node,
    _folder: TempDir,
}

impl Sidecar {
    /// Creates a pod in the namespace of `harness`, and starts its sidecar.
    async fn start(harness: &Harness, name: &str, mesh: &PeatMesh) -> Result<Self> {
        let mesh_name = format!("{}/{}", mesh.namespace().context("no namespace")?, mesh.name_any());
        let Created { pod, warnings } = harness.create_pod(&annotated_pod(name, &mesh_name)).await?;
        ensure!(is_injected(&pod), "not injected: {warnings:?}");
        harness.set_pod_ip(name, LOOPBACK).await?;
        let folder = tempfile::tempdir()?;
        let url = &harness.operator.membership_url;
        let flags = sidecar_flags(&harness.client, url, (mesh, &pod, LOOPBACK), folder.path()).await?;
        let data = format!("--data-dir={}", folder.path().join("data").display());
        let words = ["peat-node".to_owned(), data, "--listen=tcp://127.0.0.1:0".to_owned()].into_iter().chain(flags);
        let parsed = peat_node_cli::parse(words.map(OsString::from).collect(), |_| None)?;
        Ok(Self { node: Node::start(&Config::read(parsed)?).await?, _folder: folder })
    }

    fn id(&self) -> PeerId {
        self.node.handle().status().endpoint
    }

    /// Waits until the node is connected to exactly these peers.
    async fn wait_for_peers(&self, wanted: &[&Self]) -> Result<()> {
        let mut wanted: Vec<PeerId> = wanted.iter().map(|other| other.id()).collect();
        wanted.sort_unstable();
        let what = format!("{:?} to be connected to {wanted:?}", self.id());
        wait_for(TIMEOUT, &what, async || {
            let peers = self.node.handle().peers();
            let met: Vec<PeerId> = peers.iter().filter(|peer| peer.connected.is_some()).map(|peer| peer.peer).collect();
            if met == wanted { Ok(()) } else { Err(format!("{peers:?}")) }
        })
        .await?;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_reconnect_to_readmitted_pod() -> Result<()> {
    let (home, away) = (Harness::start("home").await?, Harness::start("away").await?);
    let admit = |from: &str| json!({ "injection": { "allowedNamespaces": { "from": from } } });
    let mut spec = admit("All");
    // Each node learns of one peer only, so one of the two nodes here does not learn of the pod in the other namespace.
    spec["discovery"] = json!({ "bootstrapPeers": 1 });
    let mesh = home.create_ready_mesh("harbour", spec).await?;
    let ferry = Sidecar::start(&home, "ferry", &mesh).await?;
    let tug = Sidecar::start(&home, "tug", &mesh).await?;
    let buoy = Sidecar::start(&away, "buoy", &mesh).await?;
    let all_are_connected = async || -> Result<()> {
        ferry.wait_for_peers(&[&tug, &buoy]).await?;
        tug.wait_for_peers(&[&ferry, &buoy]).await?;
        buoy.wait_for_peers(&[&ferry, &tug]).await
    };
    all_are_connected().await?;

    let patch = async |spec| home.api().patch("harbour", &PatchParams::default(), &Patch::Merge(spec)).await;
    let _: PeatMesh = patch(json!({ "spec": admit("Same") })).await?;
    ferry.wait_for_peers(&[&tug]).await?;
    tug.wait_for_peers(&[&ferry]).await?;
    let _: PeatMesh = patch(json!({ "spec": admit("All") })).await?;
    all_are_connected().await?;

    for sidecar in [ferry, tug, buoy] {
        sidecar.node.shut_down().await;
    }
    home.namespace.delete().await?;
    away.namespace.delete().await?;
    Ok(())
}

//! The ship joins the harbour through their operators. It is behind address translation, and no pods reach each other.
//! Then UDP is blocked, the relay fails too, and UDP comes back.

use std::path::Path;

use anyhow::{Result, ensure};
use peat_cluster::{Cluster, image::Image, packages::RELAY};
use peat_test_kit::pki::{Authority, Pair};
use peat_test_kit::program;
use peat_tests::CHART;
use peat_tests::e2e::Release;
use serde_json::{Value, json};
use tokio::process::Command;

use super::super::volumes;
use super::{AGENT_IMAGE, peat_node};

/// Puts a cluster behind address translation, and installs the operator.
pub(super) async fn site_release(cluster: Cluster) -> Result<Release> {
    cluster.set_site_link(true).await?;
    own_release(cluster).await
}

/// Installs the operator in a cluster that no other test uses.
pub(super) async fn own_release(cluster: Cluster) -> Result<Release> {
    load_images(&cluster).await?;
    let release = Release { cluster };
    release.install().await.map(|()| release)
}

/// Loads the images of operator and node.
pub(crate) async fn load_images(cluster: &Cluster) -> Result<()> {
    for archive in ["peat-operator.tar", "peat-node.tar"] {
        cluster.load_image(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/images").join(archive)).await?;
    }
    Ok(())
}

pub(super) async fn join(ship: Cluster) -> Result<()> {
    let (release, (Release { cluster: harbour }, _guard)) = tokio::try_join!(site_release(ship), Release::shared())?;
    let ship = &release.cluster;
    let (namespace, aboard) = (harbour.namespace("hub").await?, ship.namespace("site").await?);
    let (ashore, aboard) = (namespace.name(), aboard.name());
    let claims = ["data-peat-store-fleet-0"];
    let (volumes, _, relay) = tokio::try_join!(
        volumes::provide(harbour, ashore, &claims),
        volumes::provide(ship, aboard, &claims),
        run_relay(harbour, ashore)
    )?;
    let site = json!({ "persistence": { "replicas": 1 } });
    let hub = json!({ "persistence": { "replicas": 1 }, "expose": { "type": "NodePort", "relay": relay } });
    tokio::try_join!(
        run_agent(harbour, ashore, hub, "harbour", "cranes"),
        run_agent(ship, aboard, site, "ship", "radar")
    )?;
    harbour.kubectl(["wait", "-n", ashore, "peatmesh/fleet", "--for=condition=Exposed", "--timeout=180s"]).await?;

    let invitation = tempfile::NamedTempFile::new()?;
    std::fs::write(invitation.path(), plugin(harbour, ashore, &["invite", "aurora", "--type=cluster"]).await?)?;
    plugin(ship, aboard, &["join", &invitation.path().to_string_lossy(), "--timeout=180s"]).await?;
    let both = [(harbour, ashore), (ship, aboard)];
    let read_in_both = async |collection: &str, ids: [&str; 2]| -> Result<()> {
        for ((cluster, namespace), id) in both.into_iter().flat_map(|place| ids.map(|id| (place, id))) {
            peat_node(cluster, namespace, "agent", &["doc", "get", collection, id]).await?;
        }
        Ok(())
    };
    read_in_both("deployments", ["harbour:cranes", "ship:radar"]).await?;

    let write_in_both = async |ids: [&str; 2]| -> Result<()> {
        for ((cluster, namespace), id) in both.into_iter().zip(ids) {
            peat_node(cluster, namespace, "agent", &["doc", "put", "logs", id, "{}"]).await?;
        }
        Ok(())
    };
    ship.set_site_link(false).await?;
    write_in_both(["relayed from ashore", "relayed from aboard"]).await?;
    read_in_both("logs", ["relayed from ashore", "relayed from aboard"]).await?;

    harbour.kubectl(["delete", "-n", ashore, "deployment/peat-operator-relay", "--cascade=foreground"]).await?;
    write_in_both(["ashore", "aboard"]).await?;
    harbour
        .kubectl(["wait", "-n", ashore, "peatpeer/aurora", "--for=condition=Connected=False", "--timeout=180s"])
        .await?;
    ship.set_site_link(true).await?;
    read_in_both("logs", ["ashore", "aboard"]).await?;
    for (cluster, namespace) in both {
        let restarts = "-o=jsonpath={.status.initContainerStatuses[0].restartCount}";
        ensure!(
            cluster.kubectl(["get", "-n", namespace, "pod/agent", restarts]).await? == "0",
            "a sidecar has restarted"
        );
    }
    namespace.delete().await?;
    volumes::remove(harbour, volumes).await
}

/// The values of the chart for a relay that [`prepare_relay`] has prepared.
pub(super) const RELAY_VALUES: &str = "--set=relay.enabled=true,relay.tlsSecretName=relay,relay.service.type=NodePort,\
                                       relay.image.repository=peat.local/peat-relay,relay.image.tag=dev";

/// Loads the image of the relay, and creates its Secret. Returns its host and the PEM of its CA.
pub(crate) async fn prepare_relay(cluster: &Cluster, namespace: &str) -> Result<(String, String)> {
    let (program, folder) = (RELAY.ensure().await?.join("bin/iroh-relay"), tempfile::tempdir()?);
    let archive = folder.path().join("relay.tar");
    Image::new("peat.local/peat-relay:dev")
        .file("/iroh-relay", &program)
        .entrypoint(["/iroh-relay"])
        .write(&archive)
        .await?;
    cluster.load_image(&archive).await?;
    let host = cluster
        .kubectl(["get", "nodes", "-o=jsonpath={.items[0].status.addresses[?(@.type=='InternalIP')].address}"])
        .await?;
    let authority = Authority::new("relay");
    let Pair { chain, key } = authority.pair(rcgen::CertificateParams::new([host.clone()])?);
    let (metadata, data) =
        (json!({ "name": "relay", "namespace": namespace }), json!({ "tls.crt": chain, "tls.key": key }));
    cluster
        .apply(&json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data }).to_string())
        .await?;
    Ok((host, authority.pem()))
}

/// Runs the relay of the chart, and returns it as `spec.expose` names it.
async fn run_relay(cluster: &Cluster, namespace: &str) -> Result<Value> {
    let (host, ca) = prepare_relay(cluster, namespace).await?;
    let template =
        ["template", "peat-operator", CHART, "-n", namespace, "--show-only=templates/relay.yaml", RELAY_VALUES];
    cluster.apply(&cluster.helm(template).await?).await?;
    cluster.kubectl(["rollout", "status", "-n", namespace, "deployment/peat-operator-relay", "--timeout=180s"]).await?;
    let port = cluster
        .kubectl(["get", "-n", namespace, "service/peat-operator-relay", "-o=jsonpath={.spec.ports[0].nodePort}"])
        .await?;
    Ok(json!({ "url": format!("https://{host}:{port}"), "ca": ca }))
}

/// Creates a mesh, and a pod with an agent and an injected sidecar.
pub(super) async fn run_agent(
    cluster: &Cluster,
    namespace: &str,
    mut spec: Value,
    name: &str,
    package: &str,
) -> Result<()> {
    let variables = "PEAT_NODE_AGENT_ADDR=http://127.0.0.1:8080\nPEAT_NODE_AGENT_POLL_INTERVAL=1\nPEAT_NODE_NODE_ID=";
    spec["sidecar"] = json!({ "podOverrides": { "env": ["PEAT_NODE_AGENT_ADDR", "PEAT_NODE_AGENT_POLL_INTERVAL", "PEAT_NODE_NODE_ID"] } });
    let metadata = json!({ "name": "fleet", "namespace": namespace });
    cluster
        .apply(
            &json!({ "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh", "metadata": metadata, "spec": spec })
                .to_string(),
        )
        .await?;
    cluster.kubectl(["wait", "-n", namespace, "peatmesh/fleet", "--for=condition=Ready", "--timeout=180s"]).await?;
    let annotations = json!({ "peat.mesh/inject": "fleet", "peat.mesh/env": format!("{variables}{name}") });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": "agent", "namespace": namespace, "annotations": annotations },
        "spec": { "containers": [{ "name": "agent", "image": AGENT_IMAGE, "args": [package] }] },
    });
    cluster.apply(&pod.to_string()).await?;
    cluster.kubectl(["wait", "-n", namespace, "pod/agent", "--for=condition=Ready", "--timeout=180s"]).await.map(drop)
}

pub(crate) async fn plugin(cluster: &Cluster, namespace: &str, args: &[&str]) -> Result<Vec<u8>> {
    let mut command = Command::new(program("kubectl-peat"));
    let output = command.env("KUBECONFIG", cluster.kubeconfig()).args(["-n", namespace]).args(args).output().await?;
    ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

//! What happens to a hub and its sites, in two real clusters and on two machines. The ship is behind address
//! translation, and no pods reach each other.
//!
//! `control_plane/sites` has the same faults with processes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use peat_cluster::wait_for;
use peat_test_kit::node::Node;
use peat_tests::NODE_CHART;
use peat_tests::e2e::mesh::{Mesh, NAME};
use peat_tests::e2e::pod::Member;
use peat_tests::e2e::{NAMESPACE, RELEASE_NAME, Release, TIMEOUT, node_image, split_tag};
use serde_json::{Value, json};

use super::super::{node_chart::KEY, volumes};
use super::sites::{plugin, site_release};
use super::{peat_node, with_ship};

const MANUAL: &str = include_str!("../../../../docs/kubernetes/sites.md");
const STORE: &str = "peat-store-coast-0";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn hub_and_ship_outlast_their_faults() -> Result<()> {
    with_ship(async |ship| {
        let (ship, (hub, _guard)) = tokio::try_join!(site_release(ship), Release::exclusive())?;
        Fleet::join_from_git(hub, Box::leak(Box::new(ship))).await?.run().await
    })
    .await
}

/// A mesh with the Deployment `app`.
struct Side {
    mesh: Mesh,
    app: Member,
}

impl Side {
    async fn new(release: &'static Release) -> Result<Self> {
        let namespace = release.cluster.labelled_namespace("faults", &[]).await?;
        let metadata = json!({ "name": NAME, "namespace": namespace.name() });
        let spec = json!({ "meshID": "the-same" });
        let mesh =
            json!({ "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh", "metadata": metadata, "spec": spec });
        release.cluster.apply(&mesh.to_string()).await?;
        let mesh = Mesh { release, namespace };
        mesh.wait_until("the mesh to be ready", |summary| summary.ready == "True").await?;
        Ok(Self { app: mesh.deploy(mesh.namespace.name(), "app", 1).await?.remove(0), mesh })
    }

    async fn kubectl(&self, args: &[&str]) -> Result<String> {
        self.mesh.release.cluster.kubectl(["-n", self.mesh.namespace.name()].iter().chain(args)).await
    }

    async fn peat(&self, args: &[&str]) -> Result<String> {
        Ok(String::from_utf8(plugin(&self.mesh.release.cluster, self.mesh.namespace.name(), args).await?)?)
    }

    async fn patch(&self, spec: Value) -> Result<()> {
        let patch = json!({ "spec": spec }).to_string();
        self.kubectl(&["patch", "peatmesh", NAME, "--type=merge", "-p", &patch]).await.map(drop)
    }

    async fn wait_for_reason(&self, object: &str, reason: &str) -> Result<()> {
        wait_for(TIMEOUT, &format!("{object} to be {reason}"), async || {
            let conditions = self.kubectl(&["get", object, "-o=jsonpath={.status.conditions}"]).await;
            let conditions = conditions.unwrap_or_else(|error| error.to_string());
            if conditions.contains(&format!(r#""reason":"{reason}""#)) { Ok(()) } else { Err(conditions) }
        })
        .await
    }

    async fn replace_pods(&mut self) -> Result<()> {
        self.app = self.mesh.restart(self.mesh.namespace.name(), "app", 1).await?.remove(0);
        Ok(())
    }

    /// Waits until its pod has no peer.
    async fn wait_until_alone(&self) -> Result<()> {
        wait_for(TIMEOUT, "the end of all connections", async || {
            let peers = self.app.peat_node(&["peers", "--output=json"]).await.map_err(|error| error.to_string())?;
            if peers.contains("PEER_STATE_CONNECTED") { Err(peers) } else { Ok(()) }
        })
        .await
    }

    /// As Git or a backup has an object: without what the API server adds.
    async fn manifest(&self, args: &[&str]) -> Result<String> {
        let mut object: Value = serde_json::from_str(&self.kubectl(&[&["get", "-o=json"], args].concat()).await?)?;
        let kept = ["name", "namespace", "labels", "annotations"];
        object["metadata"].as_object_mut().context("no metadata")?.retain(|key, _| kept.contains(&key.as_str()));
        object.as_object_mut().context("no object")?.remove("status");
        Ok(object.to_string())
    }
}

struct Fleet {
    hub: Side,
    ship: Side,
    /// The volume of the hub's store.
    volumes: Vec<String>,
}

impl Fleet {
    /// The ship's files are applied first, and both twice.
    async fn join_from_git(hub: &'static Release, ship: &'static Release) -> Result<Self> {
        let (hub, ship) = tokio::try_join!(Side::new(hub), Side::new(ship))?;
        let claim = format!("data-{STORE}");
        let volumes = volumes::provide(&hub.mesh.release.cluster, hub.mesh.namespace.name(), &[&claim]).await?;
        hub.patch(json!({ "persistence": { "replicas": 1 }, "expose": { "type": "NodePort", "port": 31204 } })).await?;
        hub.wait_for_reason("peatmesh/coast", "Announced").await?;
        hub.app.put("logs", "earlier ashore", "{}").await?;
        ship.app.put("logs", "earlier aboard", "{}").await?;

        let folder = tempfile::tempdir()?;
        let [text, of_hub, of_ship] =
            ["text", "hub", "ship"].map(|name| folder.path().join(name).display().to_string());
        std::fs::write(&text, hub.peat(&["invite", "aurora", "--type=cluster", "--manifest", &of_hub]).await?)?;
        ship.peat(&["join", &text, "--manifest", &of_ship]).await?;
        for reason in ["Refused", "Connected"] {
            ship.mesh.release.cluster.apply(&std::fs::read_to_string(&of_ship)?).await?;
            ship.wait_for_reason("peatmesh/coast", reason).await?;
            hub.kubectl(&["apply", "-f", &of_hub]).await?;
        }
        hub.app.wait_for_document("logs", "earlier aboard").await?;
        ship.app.wait_for_document("logs", "earlier ashore").await?;
        ensure!(hub.app.restart_count().await? + ship.app.restart_count().await? == 0, "a sidecar has restarted");
        Ok(Self { hub, ship, volumes })
    }

    async fn run(mut self) -> Result<()> {
        self.ship_returns_after_its_certificate_and_two_rotations().await?;
        self.nodes_of_the_chart_exchange_their_key_for_invitations().await?;
        self.gateway_is_killed_and_loses_its_volume().await?;
        self.operator_is_uninstalled_and_the_hub_restored().await?;
        self.sites_meet_and_the_ship_is_shut_out().await?;
        self.ship_leaves_while_the_hub_is_gone().await?;
        volumes::remove(&self.hub.mesh.release.cluster, self.volumes).await
    }

    /// A document crosses each way.
    async fn exchange(&self, id: &str) -> Result<()> {
        for (from, to, collection) in [(&self.hub, &self.ship, "ashore"), (&self.ship, &self.hub, "aboard")] {
            from.app.put(collection, id, "{}").await?;
            to.app.wait_for_document(collection, id).await?;
        }
        eprintln!("documents cross {id}");
        Ok(())
    }

    /// Invites a machine, and starts it with `flags`.
    async fn machine(&self, mut node: Node, invite: &[&str], flags: &[&str]) -> Result<Node> {
        let file = node.dir().join("invitation");
        std::fs::write(&file, self.hub.peat(&[&["invite"], invite].concat()).await?)?;
        node.add_flags(&["--join-file", &file.to_string_lossy()]);
        node.start(flags).await;
        Ok(node)
    }

    async fn ship_returns_after_its_certificate_and_two_rotations(&self) -> Result<()> {
        let Self { hub, ship, .. } = self;
        // Other terms make it ask for a certificate with the short lifetime.
        hub.patch(json!({ "identity": { "siteCertificateTTL": "60s" } })).await?;
        hub.kubectl(&["patch", "peatpeer/aurora", "--type=merge", "-p", r#"{"spec":{"site":{"mayOrder":true}}}"#])
            .await?;
        ship.kubectl(&["wait", "peatmesh/coast", "--for=jsonpath={.status.join.mayOrder}=true", "--timeout=180s"])
            .await?;
        ship.mesh.release.cluster.set_site_link(false).await?;
        for (side, id) in [(hub, "earlier aboard"), (ship, "earlier ashore")] {
            side.app.peat_node(&["doc", "delete", "logs", id]).await?;
            hub.peat(&["rotate-authority"]).await?;
        }
        ship.wait_for_reason("peatmesh/coast", "CertificateExpired").await?;
        ship.wait_until_alone().await?;
        hub.patch(json!({ "identity": { "siteCertificateTTL": "8760h" } })).await?;
        ship.mesh.release.cluster.set_site_link(true).await?;
        self.exchange("after the absence").await?;
        for side in [hub, ship] {
            wait_for(TIMEOUT, "both deletes", async || match side.app.peat_node(&["doc", "list", "logs"]).await {
                Ok(list) if !list.contains("earlier") => Ok(()),
                other => Err(format!("{other:?}")),
            })
            .await?;
        }
        Ok(())
    }

    /// With the values of the manual.
    async fn nodes_of_the_chart_exchange_their_key_for_invitations(&self) -> Result<()> {
        let (Mesh { release: Release { cluster }, namespace }, image) = (&self.ship.mesh, node_image());
        let (namespace, pods) = (namespace.name(), ["old-peat-node-0", "old-peat-node-1"]);
        let claims = pods.map(|pod| format!("peat-node-data-{pod}"));
        volumes::provide(cluster, namespace, &[&claims[0], &claims[1]]).await?;
        let (repository, tag) = split_tag(&image)?;
        let values = format!("--set=replicas=2,image.repository={repository},image.tag={tag}");
        let helm = ["upgrade", "--install", "old", NODE_CHART, "-n", namespace, &values, "--wait"];
        cluster.helm(helm.iter().chain([&format!("--set=sharedKey={KEY}").as_str()])).await?;
        for pod in pods {
            peat_node(cluster, namespace, pod, &["doc", "put", "old", pod, "{}"]).await?;
        }
        let mut invitations = Vec::new();
        for pod in pods {
            invitations.push(format!("--from-literal={pod}={}", self.hub.peat(&["invite", pod]).await?));
        }
        self.ship.kubectl(&["create", "secret", "generic", "invitations", &invitations[0], &invitations[1]]).await?;
        let block = MANUAL.split("```yaml\n").find(|block| block.starts_with("extraVolumes")).context("no values")?;
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, block.split("```").next().unwrap_or_default())?;
        cluster.helm(helm.iter().chain(&["--values", &file.path().to_string_lossy()])).await?;
        for pod in pods {
            self.hub.app.wait_for_document("old", pod).await?;
        }
        cluster.helm(["uninstall", "old", "-n", namespace]).await?;
        self.hub.kubectl(&["delete", "peatpeer", pods[0], pods[1]]).await.map(drop)
    }

    async fn gateway_is_killed_and_loses_its_volume(&mut self) -> Result<()> {
        self.hub.kubectl(&["delete", "pod", STORE, "--grace-period=0", "--force"]).await?;
        self.exchange("after the gateway was killed").await?;
        self.hub.kubectl(&["delete", &format!("pvc/data-{STORE}"), &format!("pod/{STORE}")]).await?;
        self.provide_new_volume().await?;
        self.exchange("after the gateway lost its key").await
    }

    async fn provide_new_volume(&mut self) -> Result<()> {
        let Mesh { release, namespace } = &self.hub.mesh;
        volumes::remove(&release.cluster, std::mem::take(&mut self.volumes)).await?;
        self.volumes = volumes::provide(&release.cluster, namespace.name(), &[&format!("data-{STORE}")]).await?;
        Ok(())
    }

    async fn operator_is_uninstalled_and_the_hub_restored(&mut self) -> Result<()> {
        let release = self.hub.mesh.release;
        let mut late = self.machine(Node::prepare(&[]), &["late"], &["--mesh-listen=::1"]).await?;
        late.kill();
        release.scale_operator(0).await?;
        late.start(&[]).await;
        let is_waiting =
            async || late.log().contains("the hub's operator is offline").then_some(()).ok_or_else(|| late.log());
        wait_for(TIMEOUT, "the reason", is_waiting).await?;
        self.ship.replace_pods().await?;
        self.exchange("without the hub's operator").await?;
        release.scale_operator(1).await?;
        wait_for_document(&late, "aboard", "without the hub's operator").await?;

        release.cluster.helm(["uninstall", RELEASE_NAME, "-n", NAMESPACE, "--wait"]).await?;
        release.install().await?;
        self.hub.wait_for_reason("peatmesh/coast", "Announced").await?;
        self.ship.replace_pods().await?;
        self.exchange("after the reinstallation").await?;

        let hub = &self.hub;
        let authority = hub.kubectl(&["get", "peatmesh", NAME, "-o=jsonpath=secret/peat-authority-{.metadata.uid}"]);
        let authority = authority.await?;
        let backup = tokio::try_join!(
            async { hub.manifest(&[&authority, "-n", NAMESPACE]).await },
            hub.manifest(&["peatmesh/coast"]),
            hub.manifest(&["peatpeer/aurora"])
        )?;
        hub.kubectl(&["delete", "peatmesh/coast", "peatpeer/aurora", "peatpeer/late", "--cascade=foreground"]).await?;
        hub.kubectl(&["delete", &authority, "-n", NAMESPACE, "--ignore-not-found"]).await?;
        release.cluster.apply(&backup.0).await?;
        release.cluster.apply(&backup.1).await?;
        self.ship.wait_for_reason("peatmesh/coast", "ShutOut").await?;
        release.cluster.apply(&backup.2).await?;
        self.exchange("after the restore").await
    }

    /// The gateway moves while the ship is away. The buoy, certified by a newer key of the hub, tells it the address.
    async fn sites_meet_and_the_ship_is_shut_out(&mut self) -> Result<()> {
        let cluster = &self.ship.mesh.release.cluster;
        cluster.set_site_link(false).await?;
        self.hub.patch(json!({ "expose": { "port": 31205 } })).await?;
        self.hub.kubectl(&["wait", "service", STORE, "--for=jsonpath={.spec.ports[0].nodePort}=31205"]).await?;
        self.hub.peat(&["rotate-authority"]).await?;
        self.ship.peat(&["rotate-authority"]).await?;
        let buoy = Node::prepare(&[]);
        let key = buoy.id.clone();
        let buoy = self.machine(buoy, &["buoy", "--key", &key], &[]).await?;
        let host = cluster.server().trim_start_matches("https://").split(':').next().context("no host")?;
        let address = format!("{}.1:{}", host.rsplit_once('.').context("no address")?.0, buoy.port);
        let (namespace, external) =
            (self.ship.mesh.namespace.name(), json!({ "endpointID": key, "addresses": [address] }));
        let spec =
            json!({ "type": "External", "meshRef": { "namespace": namespace, "name": NAME }, "external": external });
        let metadata = json!({ "name": "buoy", "namespace": namespace });
        let peer =
            json!({ "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatPeer", "metadata": metadata, "spec": spec });
        cluster.apply(&peer.to_string()).await?;
        self.ship.replace_pods().await?;
        cluster.set_site_link(true).await?;
        self.ship.app.put("aboard", "for the buoy", "{}").await?;
        wait_for_document(&buoy, "aboard", "for the buoy").await?;
        self.ship.wait_for_reason("peatmesh/coast", "Connected").await?;
        self.exchange("at the new address of the gateway").await?;

        let record = self.hub.manifest(&["peatpeer/aurora"]).await?;
        self.hub.kubectl(&["delete", "peatpeer/aurora"]).await?;
        let start = Instant::now();
        self.ship.wait_until_alone().await?;
        eprintln!("shut out after {:.1?}", start.elapsed());
        ensure!(start.elapsed() < Duration::from_secs(5), "connections lasted {:?}", start.elapsed());
        self.ship.replace_pods().await?;
        self.ship.wait_for_reason("peatmesh/coast", "ShutOut").await?;
        self.ship.wait_until_alone().await?;
        self.hub.mesh.release.cluster.apply(&record).await?;
        self.exchange("after the ship was admitted again").await
    }

    async fn ship_leaves_while_the_hub_is_gone(&mut self) -> Result<()> {
        self.hub.kubectl(&["delete", "namespace", self.hub.mesh.namespace.name()]).await?;
        self.ship.patch(json!({ "join": null })).await?;
        wait_for(TIMEOUT, "the ship to have left", async || match self.ship.peat(&["sites"]).await {
            Ok(text) if text.contains("no sites") => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await?;
        self.ship.replace_pods().await?;
        self.ship.app.wait_for_document("ashore", "after the restore").await.map(drop)
    }
}

async fn wait_for_document(node: &Node, collection: &str, id: &str) -> Result<()> {
    wait_for(TIMEOUT, id, async || node.get(collection, id).await.map(drop).ok_or_else(|| node.log())).await
}

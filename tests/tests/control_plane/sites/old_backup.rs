//! A hub returns to the objects of an old backup, as Velero restores them. This needs a cluster of its own.

use anyhow::Result;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, DeleteParams, PostParams};
use peat_cluster::{Cluster, EnvtestOptions};
use peat_crds::{PeatMesh, PeatPeer};
use peat_test_kit::node::Node;
use peat_tests::envtest::operator::{NAMESPACE, RunningOperator};
use serde_json::json;

use super::place::{LOOPBACK, MESH, Place, crosses, refusal, wait_for_log, wait_for_peers};

#[tokio::test(flavor = "multi_thread")]
async fn later_sites_are_listed_and_later_revocations_return() -> Result<()> {
    let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
    let operator = RunningOperator::start(&cluster).await?;
    let mut hub = Place::of(&cluster, &operator, json!({})).await?;
    let mut gateway = [Node::prepare(&[])];
    hub.expose(&gateway).await?;
    let [gateway] = &mut gateway;
    hub.run_store(0, gateway, LOOPBACK).await?;
    let mut stolen = hub.machine("stolen", &[]).await?;
    crosses(&stolen, gateway, "before the backup").await?;

    let secrets = Api::<Secret>::namespaced(hub.client.clone(), NAMESPACE);
    let authority = hub.kubectl(&["get", "peatmesh", MESH, "-o=jsonpath=peat-authority-{.metadata.uid}"]).await?;
    let (mut secret, mut peer) = (secrets.get(&authority).await?, hub.api::<PeatPeer>().get("stolen").await?);
    let spec = json!(hub.api::<PeatMesh>().get(MESH).await?.spec);

    stolen.kill();
    hub.kubectl(&["delete", "peatpeer/stolen"]).await?;
    let mut later = hub.machine("later", &[]).await?;
    crosses(&later, gateway, "after the backup").await?;
    later.kill();

    // The gateway loses its volume too, so that only the site knows of the revocation.
    gateway.kill();
    std::fs::remove_dir_all(gateway.data())?;
    hub.kubectl(&["delete", "peatmesh/coast", "peatpeer/later", "--cascade=foreground"]).await?;
    operator.stop().await?;
    secrets.delete(&authority, &DeleteParams::default()).await?;
    (secret.metadata.resource_version, peer.metadata.resource_version, peer.status) = (None, None, None);
    secrets.create(&PostParams::default(), &secret).await?;
    hub.api().create(&PostParams::default(), &peer).await?;
    let operator = RunningOperator::start(&cluster).await?;
    hub.membership_url.clone_from(&operator.membership_url);
    hub.create_mesh(spec).await?;
    hub.run_store(0, gateway, LOOPBACK).await?;
    stolen.start(&[]).await;
    crosses(&stolen, gateway, "while nobody knows").await?;

    later.start(&[]).await;
    hub.wait_for_site("stolen", "RevokedSinceBackup").await?;
    wait_for_peers(&stolen, 0).await?;
    hub.wait_for_site("later", "Certified").await?;
    crosses(gateway, &later, "after the restore").await?;
    assert!(stolen.get("logs", "after the restore").await.is_none());
    let findings = refusal(hub.peat(&["check"]).await);
    assert!(findings.contains("SiteAdopted") && findings.contains("RevokedSinceBackup"), "{findings}");

    hub.kubectl(&["delete", "peatpeer/later"]).await?;
    wait_for_log(&later, "has suspended site later").await?;
    wait_for_peers(gateway, 0).await?;
    assert_eq!(hub.kubectl(&["get", "peatpeer/later", "--ignore-not-found"]).await?, "");
    Ok(())
}

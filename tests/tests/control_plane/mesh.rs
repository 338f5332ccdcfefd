//! The operator creates, updates and deletes the objects of a PeatMesh.

use anyhow::{Context, Result};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use peat_cluster::{wait_for, wait_for_deletion, wait_for_object};
use peat_crds::PeatMesh;
use peat_crds::names::{config_map, mesh_config_map, secret};
use peat_tests::envtest::operator::{NAMESPACE, SIDECAR_IMAGE, UNCHECKED};
use peat_tests::envtest::pods::{annotated_pod, annotated_replica_set, is_injected};
use peat_tests::envtest::{Harness, TIMEOUT, condition, uid, wait_for_ready_mesh};
use serde_json::json;

fn secrets(harness: &Harness) -> Api<Secret> {
    Api::namespaced(harness.client.clone(), NAMESPACE)
}

fn authority(mesh: &PeatMesh) -> String {
    format!("{}{}", secret::AUTHORITY_PREFIX, uid(mesh))
}

#[tokio::test]
async fn mesh_gets_authority_config_map_and_status() -> Result<()> {
    let harness = Harness::start("mesh").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let status = mesh.status.clone().context("no status")?;
    for kind in ["Accepted", "AuthorityReady", "InjectionReady", "PodsInjected", "PodsJoined", "Ready"] {
        assert_eq!(condition(&mesh, kind), Some("True"), "{kind}");
    }
    assert_eq!(status.observed_generation, mesh.metadata.generation);
    assert_eq!(status.mesh_id, Some(uid(&mesh)));
    assert_eq!(status.sidecar_image.as_deref(), Some(SIDECAR_IMAGE));
    assert_eq!(status.authority.context("no authority")?.certificates.len(), 1);

    let stored = secrets(&harness).get(&authority(&mesh)).await?;
    assert_eq!(stored.data.context("no data")?.len(), 2);
    let name = mesh_config_map("harbour", &uid(&mesh));
    let map = harness.api::<ConfigMap>().get(&name).await?;
    let data = map.data.context("no data")?;
    assert_eq!(data[config_map::MEMBERSHIP], harness.operator.membership_url);
    for key in [config_map::CA, config_map::TRUST_BUNDLE] {
        assert!(data[key].starts_with("-----BEGIN CERTIFICATE-----"), "{key}");
    }
    assert!(data.values().all(|value| !value.contains("PRIVATE KEY")));
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn deleted_authority_secret_is_restored() -> Result<()> {
    let harness = Harness::start("mesh").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let (secrets, name) = (secrets(&harness), authority(&mesh));
    let before = secrets.get(&name).await?;
    secrets.delete(&name, &DeleteParams::default()).await?;
    let after = wait_for_object(TIMEOUT, "the Secret", &secrets, &name, |_| true).await?;
    assert_ne!(after.metadata.uid, before.metadata.uid);
    assert_eq!((after.data, after.metadata.labels), (before.data, before.metadata.labels));
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn status_summary_counts_pods_and_peers() -> Result<()> {
    let harness = Harness::start("mesh").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let (_pod, _node, _membership) = harness.join_new_pod("ferry", &mesh).await?;
    harness.create_pod(&annotated_pod("tug", "harbour")).await?;
    let meshes = harness.api::<PeatMesh>();
    let counts_both_pods = |mesh: &PeatMesh| {
        let summary = mesh.status.as_ref().and_then(|status| status.summary.as_ref());
        summary.is_some_and(|summary| summary.pods == "2/2" && summary.peers == "1/2")
    };
    wait_for_object(TIMEOUT, "two pods, one of them registered", &meshes, "harbour", counts_both_pods).await?;
    let name = mesh_config_map("harbour", &uid(&mesh));
    let has_one_peer = |map: &ConfigMap| {
        let peers = map.data.as_ref().and_then(|data| data.get(config_map::BOOTSTRAP));
        peers.is_some_and(|peers| peers.lines().count() == 1)
    };
    wait_for_object(TIMEOUT, "the registered peer in the bootstrap list", &harness.api(), &name, has_one_peer).await?;
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn objects_of_a_deleted_mesh_stay_until_its_last_pod_ends() -> Result<()> {
    let home = Harness::start("home").await?;
    let away = Harness::start("away").await?;
    let mesh =
        home.create_ready_mesh("harbour", json!({ "injection": { "allowedNamespaces": { "from": "All" } } })).await?;
    let name = mesh_config_map("harbour", &uid(&mesh));
    let pod = away.create_pod(&annotated_pod("ferry", &format!("{}/harbour", home.namespace.name()))).await?.pod;
    let maps = away.api::<ConfigMap>();
    wait_for_object(TIMEOUT, "the ConfigMap in the pod's namespace", &maps, &name, |_| true).await?;
    let peer = away.wait_for_peers(&pod, 1).await?.remove(0);
    assert_eq!(peer.spec.mesh_ref.namespace, home.namespace.name());

    home.api::<PeatMesh>().delete("harbour", &DeleteParams::default()).await?;
    let events = home.api::<Event>();
    let about_deletion = ListParams::default().fields("reason=DeletedWithMembers");
    wait_for(TIMEOUT, "the Event about the members", async || {
        let found = events.list(&about_deletion).await.map_err(|error| error.to_string())?.items;
        if found.is_empty() { Err("none".to_owned()) } else { Ok(()) }
    })
    .await?;
    assert_eq!(uid(&away.wait_for_peers(&pod, 1).await?[0]), uid(&peer));
    assert!(secrets(&home).get_opt(&authority(&mesh)).await?.is_some() && maps.get_opt(&name).await?.is_some());

    away.delete_pod(&pod).await?;
    wait_for_deletion(TIMEOUT, &secrets(&home), &authority(&mesh)).await?;
    assert_eq!(maps.get_opt(&name).await?, None);
    home.namespace.delete().await?;
    away.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn refused_pod_of_a_controller_is_replaced_once_its_mesh_exists() -> Result<()> {
    let harness = Harness::start("late").await?;
    harness.create::<ReplicaSet>(&annotated_replica_set("ferry", "harbour")).await?;
    let bare = harness.create_pod(&annotated_pod("tug", "harbour")).await?.pod;
    let pods = harness.api::<Pod>();
    let wait_for_ferry = async |what: &str, injected: bool| {
        wait_for(TIMEOUT, what, async || {
            let ferries = ListParams::default().labels("app=ferry");
            let found = pods.list(&ferries).await.map_err(|error| error.to_string())?.items;
            match found.as_slice() {
                [ferry] if is_injected(ferry) == injected => Ok(uid(ferry)),
                _ => Err(format!("{} pods", found.len())),
            }
        })
        .await
    };
    let refused = wait_for_ferry("the refused pod", false).await?;
    harness.create_ready_mesh("harbour", json!({})).await?;
    assert_ne!(wait_for_ferry("its replacement", true).await?, refused);
    assert_eq!(uid(&pods.get("tug").await?), uid(&bare));
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn invalid_mesh_is_not_accepted_until_fixed() -> Result<()> {
    let harness = Harness::with_labels("mesh", &[UNCHECKED]).await?;
    let selector = json!({ "matchExpressions": [{ "key": "team", "operator": "Near", "values": ["x"] }] });
    let bad = json!({ "injection": { "allowedNamespaces": { "from": "Selector", "selector": selector } } });
    harness.create_mesh("harbour", bad).await?;
    let meshes = harness.api::<PeatMesh>();
    let is_rejected = |mesh: &PeatMesh| condition(mesh, "Accepted") == Some("False");
    wait_for_object(TIMEOUT, "the mesh to be rejected", &meshes, "harbour", is_rejected).await?;
    let warned = harness.create_pod(&annotated_pod("ferry", "harbour")).await?;
    assert_eq!(warned.warnings.len(), 1, "{:?}", warned.warnings);
    let fixed = json!({ "spec": { "injection": { "allowedNamespaces": { "from": "Same", "selector": null } } } });
    meshes.patch("harbour", &PatchParams::default(), &Patch::Merge(fixed)).await?;
    wait_for_ready_mesh(&meshes, "harbour").await?;
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn paused_mesh_is_not_reconciled() -> Result<()> {
    let harness = Harness::start("mesh").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let name = mesh_config_map("harbour", &uid(&mesh));
    let meshes = harness.api::<PeatMesh>();
    let pause = |paused: bool| Patch::Merge(json!({ "spec": { "paused": paused } }));
    let paused = meshes.patch("harbour", &PatchParams::default(), &pause(true)).await?;
    let is_observed = |mesh: &PeatMesh| {
        mesh.status.as_ref().is_some_and(|status| status.observed_generation == paused.metadata.generation)
    };
    wait_for_object(TIMEOUT, "the pause to be observed", &meshes, "harbour", is_observed).await?;
    let pod = harness.create_pod(&annotated_pod("ferry", "harbour")).await?.pod;
    assert_eq!(harness.wait_for_peers(&pod, 0).await?.len(), 0);
    meshes.patch("harbour", &PatchParams::default(), &pause(false)).await?;
    wait_for_object(TIMEOUT, "the ConfigMap", &harness.api::<ConfigMap>(), &name, |_| true).await?;
    harness.namespace.delete().await?;
    Ok(())
}

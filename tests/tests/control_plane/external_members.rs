//! PeatPeers of type External: who may create them, which pods learn of them, and their status conditions.

use anyhow::{Context, Result};
use kube::ResourceExt;
use kube::api::{DeleteParams, Patch, PatchParams};
use peat_cluster::{wait_for, wait_for_object};
use peat_crds::names::{config_map, mesh_config_map};
use peat_crds::peer::PeerPhase;
use peat_crds::{PeatMesh, PeatPeer};
use peat_proto::membership::join_response::Message as Response;
use peat_tests::envtest::node::generate_key;
use peat_tests::envtest::operator::UNCHECKED;
use peat_tests::envtest::{Harness, TIMEOUT, uid};
use ring::signature::KeyPair;
use serde_json::{Value, json};

fn external_peer(name: &str, mesh_namespace: &str, endpoint: &str, address: &str) -> Value {
    json!({
        "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatPeer", "metadata": { "name": name },
        "spec": {
            "type": "External",
            "meshRef": { "namespace": mesh_namespace, "name": "harbour" },
            "external": { "endpointID": endpoint, "addresses": [address] },
        },
    })
}

/// A new endpoint ID in hex, and the public key that it stands for.
fn new_endpoint_id() -> Result<(String, Vec<u8>)> {
    let key = generate_key()?.public_key().as_ref().to_vec();
    Ok((hex::encode(&key), key))
}

/// Waits until the condition `Ready` of a PeatPeer has this reason.
async fn wait_for_reason(harness: &Harness, name: &str, reason: &str) -> Result<PeatPeer> {
    let has_reason = |peer: &PeatPeer| {
        let conditions = peer.status.iter().flat_map(|status| &status.conditions);
        conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.reason == reason)
    };
    let what = format!("{name} to be Ready with reason {reason}");
    wait_for_object(TIMEOUT, &what, &harness.api::<PeatPeer>(), name, has_reason).await
}

#[tokio::test]
async fn pods_follow_changes_of_external_peer() -> Result<()> {
    let harness = Harness::start("outside").await?;
    let home = harness.namespace.name().to_owned();
    let (id, key) = new_endpoint_id()?;
    // `kubectl apply -f` of a folder may create the peer before its mesh.
    harness.create::<PeatPeer>(&external_peer("buoy", &home, &id, "192.0.2.9:4433")).await?;
    wait_for_reason(&harness, "buoy", "NoMesh").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let status = wait_for_reason(&harness, "buoy", "NoCertificate").await?.status.context("no status")?;
    assert_eq!((status.phase, status.endpoint_id), (Some(PeerPhase::Registered), Some(id.clone())));

    let (_, _, mut membership) = harness.join_new_pod("ferry", &mesh).await?;
    let peer =
        membership.joined.peers.iter().find(|peer| peer.endpoint_id == key).context("the external peer is missing")?;
    assert_eq!(peer.addresses, ["192.0.2.9:4433"]);
    let name = mesh_config_map("harbour", &uid(&mesh));
    let line = format!("{id}@192.0.2.9:4433");
    wait_for(TIMEOUT, "the external peer among the bootstrap peers", async || {
        let map: k8s_openapi::api::core::v1::ConfigMap = harness.api().get(&name).await.map_err(|e| e.to_string())?;
        let list = map.data.unwrap_or_default().remove(config_map::BOOTSTRAP).unwrap_or_default();
        if list.lines().any(|known| known == line) { Ok(()) } else { Err(list) }
    })
    .await?;

    let peers = harness.api::<PeatPeer>();
    let moved = json!({ "spec": { "external": { "addresses": ["buoy.example:4433"] } } });
    peers.patch("buoy", &PatchParams::default(), &Patch::Merge(moved)).await?;
    let moved = |message: &Response| match message {
        Response::Peers(delta) => delta.upserted.iter().find(|peer| peer.endpoint_id == key).cloned(),
        _ => None,
    };
    assert_eq!(membership.stream.receive_until(TIMEOUT, moved).await?.addresses, ["buoy.example:4433"]);
    peers.delete("buoy", &DeleteParams::default()).await?;
    let removed = |message: &Response| match message {
        Response::Peers(delta) => delta.removed.iter().find(|id| **id == key).map(|_| true),
        // A revocation would be wrong: the user may create the peer again.
        Response::Revocation(revocation) => revocation.endpoint_ids.iter().find(|id| **id == key).map(|_| false),
        _ => None,
    };
    assert!(membership.stream.receive_until(TIMEOUT, removed).await?);
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn invalid_endpoint_id_is_not_distributed_and_status_says_why() -> Result<()> {
    let harness = Harness::with_labels("outside", &[UNCHECKED]).await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    harness
        .create::<PeatPeer>(&external_peer("buoy", harness.namespace.name(), &"ab".repeat(32), "192.0.2.9:4433"))
        .await?;
    let status = wait_for_reason(&harness, "buoy", "InvalidEndpointID").await?.status.context("no status")?;
    assert!(status.conditions.iter().any(|condition| condition.message.contains("`peat-node id`")), "{status:?}");
    let (_, _, membership) = harness.join_new_pod("ferry", &mesh).await?;
    assert_eq!(membership.joined.peers, []);
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn external_peer_needs_an_allowed_namespace() -> Result<()> {
    let home = Harness::start("home").await?;
    let away = Harness::start("away").await?;
    let mesh = home.create_ready_mesh("harbour", json!({})).await?;
    let (id, key) = new_endpoint_id()?;
    away.create::<PeatPeer>(&external_peer("buoy", home.namespace.name(), &id, "192.0.2.9:4433")).await?;
    let refused = wait_for_reason(&away, "buoy", "NamespaceNotAdmitted").await?;
    assert_eq!(refused.status.context("no status")?.phase, Some(PeerPhase::Rejected));
    let (_, _, mut membership) = home.join_new_pod("ferry", &mesh).await?;
    assert_eq!(membership.joined.peers, []);
    let open = json!({ "spec": { "injection": { "allowedNamespaces": { "from": "All" } } } });
    home.api::<PeatMesh>().patch("harbour", &PatchParams::default(), &Patch::Merge(open)).await?;
    wait_for_reason(&away, "buoy", "NoCertificate").await?;
    let added = |message: &Response| match message {
        Response::Peers(delta) => delta.upserted.iter().find(|peer| peer.endpoint_id == key).map(drop),
        _ => None,
    };
    membership.stream.receive_until(TIMEOUT, added).await?;
    home.namespace.delete().await?;
    away.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn external_peer_cannot_claim_the_key_of_a_pod() -> Result<()> {
    let harness = Harness::start("outside").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let home = harness.namespace.name().to_owned();
    let (pod, node, _first) = harness.join_new_pod("ferry", &mesh).await?;
    let (_, _, mut watcher) = harness.join_new_pod("tug", &mesh).await?;
    harness.create::<PeatPeer>(&external_peer("thief", &home, &node.endpoint_id(), "192.0.2.66:1")).await?;
    wait_for_reason(&harness, "thief", "EndpointIDConflict").await?;
    harness.api::<PeatPeer>().delete("thief", &DeleteParams::default()).await?;
    // The key is revoked, and free for an external peer, only when the pod is deleted.
    harness.create::<PeatPeer>(&external_peer("heir", &home, &node.endpoint_id(), "192.0.2.67:1")).await?;
    wait_for_reason(&harness, "heir", "EndpointIDConflict").await?;
    harness.delete_pod(&pod).await?;
    wait_for_reason(&harness, "heir", "NoCertificate").await?;
    let first = |message: &Response| match message {
        Response::Peers(delta) if delta.upserted.iter().any(|peer| peer.addresses == ["192.0.2.66:1"]) => Some(false),
        Response::Revocation(revocation) => Some(revocation.endpoint_ids == [node.public_key()]),
        _ => None,
    };
    assert!(watcher.stream.receive_until(TIMEOUT, first).await?);
    assert!(harness.wait_for_peers(&pod, 0).await?.iter().all(|peer| peer.name_any().is_empty()));
    harness.namespace.delete().await?;
    Ok(())
}

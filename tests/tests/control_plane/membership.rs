//! `Membership.Join` for accepted nodes: registration, certificates, peer updates and revocation.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use peat_cluster::{wait_for, wait_for_deletion};
use peat_crds::peer::PeerPhase;
use peat_crds::{PeatMesh, PeatPeer};
use peat_operator_core::names::peer_name;
use peat_proto::membership::join_request::Message as Request;
use peat_proto::membership::join_response::Message as Response;
use peat_proto::membership::{AddressUpdate, LinkState};
use peat_tests::envtest::join::{JoinFixture, expect_status};
use peat_tests::envtest::node::{JoinClient, Membership};
use peat_tests::envtest::pods::{annotated_pod, unique_ip};
use peat_tests::envtest::{Harness, TIMEOUT, uid};
use rustls_pki_types::{CertificateDer, UnixTime};
use serde_json::json;
use tonic::Code;

/// The documented limit for revoking a deleted pod on all members.
const REVOKED_WITHIN: Duration = Duration::from_secs(3);

/// Checks SPIFFE ID, key and chain of a node's certificate, and returns its remaining lifetime.
fn check_certificate(membership: &Membership, node: &JoinClient, mesh: &PeatMesh, pod: &Pod) -> Result<Duration> {
    let der = CertificateDer::from(membership.joined.certificate.clone());
    let (_, parsed) = x509_parser::parse_x509_certificate(&der)?;
    let names = parsed.subject_alternative_name()?.context("no SAN")?.value.general_names.clone();
    let id =
        format!("spiffe://{}/ns/{}/sa/default/pod/{}", uid(mesh), pod.namespace().unwrap_or_default(), pod.name_any());
    ensure!(names == [x509_parser::extensions::GeneralName::URI(&id)], "{names:?} is not {id}");
    ensure!(parsed.public_key().subject_public_key.data.as_ref() == node.public_key(), "another key");
    ensure!(parsed.subject().iter().count() == 0, "a subject: {}", parsed.subject());
    let roots: Vec<CertificateDer<'_>> =
        membership.joined.trust_bundle.iter().map(|root| CertificateDer::from(root.as_slice())).collect();
    let anchors: Vec<_> = roots.iter().map(webpki::anchor_from_trusted_cert).collect::<Result<_, _>>()?;
    webpki::EndEntityCert::try_from(&der)?.verify_for_usage(
        &[webpki::ring::ED25519],
        &anchors,
        &[],
        UnixTime::now(),
        webpki::KeyUsage::client_auth(),
        None,
        None,
    )?;
    let left = parsed.validity().time_to_expiration().context("the certificate has expired")?;
    Ok(Duration::from_secs(left.whole_seconds().unsigned_abs()))
}

#[tokio::test]
async fn pod_with_valid_token_and_key_gets_peer_and_certificate() -> Result<()> {
    let fixture = JoinFixture::new().await?;
    let membership = fixture.node.join_with_retry().await?;
    let left = check_certificate(&membership, &fixture.node, &fixture.mesh, &fixture.pod)?;
    assert!(left > Duration::from_secs(23 * 3600) && left <= Duration::from_secs(24 * 3600), "{left:?}");
    assert_eq!(membership.joined.expiry_grace_seconds, 7 * 24 * 3600);
    assert_eq!(membership.joined.peers, []);
    let peer = &fixture.harness.wait_for_peers(&fixture.pod, 1).await?[0];
    assert_eq!(peer.name_any(), peer_name("ferry", &uid(&fixture.pod), 1));
    let status = peer.status.clone().context("no status")?;
    assert_eq!(status.endpoint_id, Some(fixture.node.endpoint_id()));
    assert_eq!(status.addresses, fixture.node.addresses);
    assert_eq!(status.phase, Some(PeerPhase::Registered));
    assert_eq!(status.sidecar_version.as_deref(), Some("0.0.0-test"));
    let owner = &peer.owner_references()[0];
    assert_eq!((owner.kind.as_str(), &owner.uid, owner.block_owner_deletion), ("Pod", &uid(&fixture.pod), Some(false)));
    assert_eq!(peer.finalizers(), Vec::<String>::new());
    drop(membership);
    fixture.delete().await
}

#[tokio::test]
async fn pod_without_ip_must_retry() -> Result<()> {
    let harness = Harness::start("join").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let pod = harness.create_pod(&annotated_pod("ferry", "harbour")).await?.pod;
    let ip = unique_ip();
    let node = harness.node(&mesh, &pod, ip).await?;
    expect_status(&node.join().await.expect_err("no IP yet"), Code::Unavailable, "no IP yet")?;
    harness.set_pod_ip("ferry", ip).await?;
    node.join_with_retry().await?;
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn second_key_is_rejected_while_the_first_is_connected() -> Result<()> {
    let mut fixture = JoinFixture::new().await?;
    let mut first = fixture.node.join_with_retry().await?;
    let mut second = fixture.node.join_with_retry().await.context("reconnect with the same token")?;
    let replaced = first.stream.receive().await.expect_err("the older stream ends");
    expect_status(&replaced, Code::Aborted, "newer stream")?;
    assert_eq!(fixture.harness.wait_for_peers(&fixture.pod, 1).await?.len(), 1);
    fixture.node.replace_key()?;
    fixture.expect_rejection(Code::FailedPrecondition, "another key").await?;
    // The first node stays connected.
    second.stream.send(Request::Link(LinkState { connected_peers: 1, ..LinkState::default() })).await;
    let quiet = second.stream.receive_until(Duration::from_millis(500), |_| Some(())).await;
    assert!(quiet.is_err_and(|error| error.to_string().contains("did not send")));
    fixture.delete().await
}

#[tokio::test]
async fn rebooted_node_joins_with_new_key_as_new_peer() -> Result<()> {
    let mut fixture = JoinFixture::new().await?;
    let (_, _, mut watcher) = fixture.harness.join_new_pod("watcher", &fixture.mesh).await?;
    let before = fixture.node.join_with_retry().await?;
    let old = fixture.node.public_key();
    watcher.stream.receive_until(TIMEOUT, |message| adds_peer(message, &old)).await?;
    let first = fixture.harness.wait_for_peers(&fixture.pod, 1).await?.remove(0);
    drop(before);
    fixture.node.replace_key()?;
    let node = &fixture.node;
    // The operator notices the end of the old stream a moment later.
    let membership = wait_for(TIMEOUT, "the new key to be accepted", async || node.join().await).await?;
    check_certificate(&membership, node, &fixture.mesh, &fixture.pod)?;
    let second = fixture.harness.wait_for_peers(&fixture.pod, 1).await?.remove(0);
    assert_eq!(second.name_any(), peer_name("ferry", &uid(&fixture.pod), 2));
    assert_ne!(uid(&second), uid(&first));
    assert_eq!(second.status.and_then(|status| status.endpoint_id), Some(node.endpoint_id()));
    watcher.stream.receive_until(TIMEOUT, |message| revokes_peer(message, &old)).await?;
    fixture.delete().await
}

#[tokio::test]
async fn deleted_pod_is_revoked_within_three_seconds() -> Result<()> {
    let fixture = JoinFixture::new().await?;
    let (_, _, mut watcher) = fixture.harness.join_new_pod("watcher", &fixture.mesh).await?;
    let mut leaving = fixture.node.join_with_retry().await?;
    let endpoint = fixture.node.public_key();
    watcher.stream.receive_until(TIMEOUT, |message| adds_peer(message, &endpoint)).await?;
    let peer = fixture.harness.wait_for_peers(&fixture.pod, 1).await?.remove(0);

    fixture.harness.delete_pod(&fixture.pod).await?;
    let from = Instant::now();
    watcher.stream.receive_until(REVOKED_WITHIN, |message| revokes_peer(message, &endpoint)).await?;
    let peers = fixture.harness.api::<PeatPeer>();
    wait_for_deletion(REVOKED_WITHIN, &peers, &peer.name_any()).await?;
    assert!(from.elapsed() <= REVOKED_WITHIN, "{:?}", from.elapsed());
    expect_status(&leaving.stream.receive().await.expect_err("its own stream ends"), Code::Unauthenticated, "gone")?;
    fixture.delete().await
}

#[tokio::test]
async fn members_receive_address_changes_of_each_other() -> Result<()> {
    let fixture = JoinFixture::new().await?;
    let mut first = fixture.node.join_with_retry().await?;
    let (_, second_node, second) = fixture.harness.join_new_pod("tug", &fixture.mesh).await?;
    assert_eq!(second.joined.peers.len(), 1);
    assert_eq!(second.joined.peers[0].endpoint_id, fixture.node.public_key());
    assert_eq!(second.joined.peers[0].addresses, fixture.node.addresses);
    first.stream.receive_until(TIMEOUT, |message| adds_peer(message, &second_node.public_key())).await?;

    let moved = second_node.addresses[0].replace(":11204", ":4711");
    let update = AddressUpdate { addresses: vec![moved.clone()], relay_url: String::new() };
    second.stream.send(Request::Addresses(update)).await;
    let has_moved = |message: &Response| match message {
        Response::Peers(delta) => delta.upserted.iter().find(|peer| peer.addresses == [moved.clone()]).map(drop),
        _ => None,
    };
    first.stream.receive_until(TIMEOUT, has_moved).await?;

    let mut second = second;
    let foreign = AddressUpdate { addresses: vec!["192.0.2.66:1".to_owned()], relay_url: String::new() };
    second.stream.send(Request::Addresses(foreign)).await;
    expect_status(
        &second.stream.receive().await.expect_err("a foreign address"),
        Code::PermissionDenied,
        "192.0.2.66:1",
    )?;
    fixture.delete().await
}

#[tokio::test]
async fn certificate_is_renewed_after_a_third_of_its_lifetime() -> Result<()> {
    let harness = Harness::start("join").await?;
    let mesh = harness.create_ready_mesh("brief", json!({ "identity": { "certificateTTL": "1m" } })).await?;
    let (pod, node, mut membership) = harness.join_new_pod("ferry", &mesh).await?;
    check_certificate(&membership, &node, &mesh, &pod)?;
    let renewal = |message: &Response| match message {
        Response::Renewal(renewal) => Some(renewal.clone()),
        _ => None,
    };
    let from = Instant::now();
    let renewed = membership.stream.receive_until(Duration::from_secs(40), renewal).await?;
    assert!(from.elapsed() > Duration::from_secs(10), "{:?}", from.elapsed());
    assert_ne!(renewed.certificate, membership.joined.certificate);
    assert_eq!(renewed.trust_bundle, membership.joined.trust_bundle);
    membership.joined.certificate = renewed.certificate;
    check_certificate(&membership, &node, &mesh, &pod)?;
    harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn mesh_that_is_created_again_keeps_its_members() -> Result<()> {
    let fixture = JoinFixture::new().await?;
    let JoinFixture { harness, mesh, pod, node } = &fixture;
    let before = node.join_with_retry().await?;
    let peer = harness.wait_for_peers(pod, 1).await?.remove(0);
    harness.api::<PeatMesh>().delete("harbour", &DeleteParams::default()).await?;
    let successor = harness.create_ready_mesh("harbour", json!({})).await?;
    assert_ne!(uid(&successor), uid(mesh));
    assert_eq!(successor.status.and_then(|status| status.mesh_id), Some(uid(mesh)));

    let again = node.join_with_retry().await?;
    check_certificate(&again, node, mesh, pod)?;
    assert_eq!(again.joined.trust_bundle, before.joined.trust_bundle);
    assert_eq!(uid(&harness.wait_for_peers(pod, 1).await?[0]), uid(&peer), "the key was not revoked");
    let (newcomer, newcomer_node, joined) = harness.join_new_pod("newcomer", mesh).await?;
    check_certificate(&joined, &newcomer_node, mesh, &newcomer)?;
    assert_eq!(joined.joined.peers.iter().map(|peer| &peer.endpoint_id).collect::<Vec<_>>(), [&node.public_key()]);
    fixture.delete().await
}

#[tokio::test]
async fn registered_endpoint_id_is_immutable() -> Result<()> {
    let fixture = JoinFixture::new().await?;
    let _membership = fixture.node.join_with_retry().await?;
    let peer = fixture.harness.wait_for_peers(&fixture.pod, 1).await?.remove(0);
    let peers = fixture.harness.api::<PeatPeer>();
    for status in [json!({ "endpointID": "cd".repeat(32) }), json!({ "endpointID": null }), json!(null)] {
        let patch = Patch::Merge(json!({ "status": status }));
        let error =
            peers.patch_status(&peer.name_any(), &PatchParams::default(), &patch).await.expect_err("write once");
        assert!(error.to_string().contains("written once"), "{error}");
    }
    fixture.delete().await
}

#[tokio::test]
async fn peer_status_contains_zone_of_node() -> Result<()> {
    let harness = Harness::start("join").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let nodes: Api<Node> = Api::all(harness.client.clone());
    let name = format!("{}-node", harness.namespace.name());
    let labelled = json!({ "metadata": { "name": name, "labels": { "topology.kubernetes.io/zone": "east-1" } } });
    nodes.create(&PostParams::default(), &serde_json::from_value(labelled)?).await?;
    let mut bound = annotated_pod("ferry", "harbour");
    bound["spec"]["nodeName"] = json!(name);
    let pod = harness.create_pod(&bound).await?.pod;
    let ip = unique_ip();
    harness.set_pod_ip("ferry", ip).await?;
    let node = harness.node(&mesh, &pod, ip).await?;
    let _membership = node.join_with_retry().await?;
    let status = harness.wait_for_peers(&pod, 1).await?.remove(0).status.context("no status")?;
    assert_eq!((status.node_name, status.zone.as_deref()), (Some(name.clone()), Some("east-1")));
    harness.delete_pod(&pod).await?;
    nodes.delete(&name, &DeleteParams::default()).await?;
    harness.namespace.delete().await?;
    Ok(())
}

/// Returns a value if the message adds `endpoint` as a peer.
fn adds_peer(message: &Response, endpoint: &[u8]) -> Option<()> {
    match message {
        Response::Peers(delta) => delta.upserted.iter().find(|peer| peer.endpoint_id == endpoint).map(drop),
        _ => None,
    }
}

/// Returns a value if the message revokes `endpoint`.
fn revokes_peer(message: &Response, endpoint: &[u8]) -> Option<()> {
    match message {
        Response::Revocation(revocation) => revocation.endpoint_ids.iter().find(|id| *id == endpoint).map(drop),
        _ => None,
    }
}

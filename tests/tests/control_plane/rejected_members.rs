//! `Membership.Join` rejects invalid tokens, proofs, addresses, meshes, keys and messages.

use anyhow::{Result, ensure};
use peat_cluster::skip;
use peat_proto::membership::join_request::Message as Request;
use peat_proto::membership::{Hello, LinkState, Proof};
use peat_tests::envtest::join::{JoinFixture, expect_status, final_rejection};
use peat_tests::envtest::pods::{pod, unique_ip};
use peat_tests::envtest::{Harness, uid};
use serde_json::json;
use tonic::Code;

#[tokio::test]
async fn token_with_another_audience_is_rejected() -> Result<()> {
    let mut fixture = JoinFixture::new().await?;
    fixture.node.token = fixture.harness.token_for(Some(&fixture.pod), "https://kubernetes.default.svc").await?;
    fixture.expect_rejection(Code::Unauthenticated, "token").await?;
    fixture.delete().await
}

#[tokio::test]
async fn token_of_another_pod_is_rejected() -> Result<()> {
    let mut fixture = JoinFixture::new().await?;
    let (other, _) = fixture.harness.create_member("tug", "harbour").await?;
    fixture.node.token = fixture.harness.token(&other).await?;
    fixture.expect_rejection(Code::PermissionDenied, "another pod").await?;
    fixture.delete().await
}

#[tokio::test]
async fn token_without_bound_pod_is_rejected() -> Result<()> {
    let mut fixture = JoinFixture::new().await?;
    fixture.node.token = fixture.harness.token_for(None, peat_crds::names::TOKEN_AUDIENCE).await?;
    fixture.expect_rejection(Code::Unauthenticated, "not bound to a pod").await?;
    fixture.delete().await
}

#[tokio::test]
async fn expired_and_forged_tokens_are_rejected() -> Result<()> {
    let mut fixture = JoinFixture::new().await?;
    if fixture.harness.cluster.is_kind() {
        skip("an expired token: the API server of kind keeps its key")?;
    } else {
        fixture.node.token = fixture.harness.expired_token(&fixture.pod).await?;
        fixture.expect_rejection(Code::Unauthenticated, "token").await?;
    }
    let mut forged = fixture.harness.token(&fixture.pod).await?;
    forged.replace_range(forged.len() - 4.., "AAAA");
    fixture.node.token = forged;
    fixture.expect_rejection(Code::Unauthenticated, "token").await?;
    fixture.delete().await
}

#[tokio::test]
async fn token_of_deleted_pod_is_rejected() -> Result<()> {
    let fixture = JoinFixture::new().await?;
    fixture.harness.delete_pod(&fixture.pod).await?;
    // Without the PeatPeer, the operator has noticed the deletion.
    fixture.harness.wait_for_peers(&fixture.pod, 0).await?;
    fixture.expect_rejection(Code::Unauthenticated, "").await?;
    fixture.delete().await
}

#[tokio::test]
async fn replayed_and_forged_proofs_are_rejected() -> Result<()> {
    let mut fixture = JoinFixture::new().await?;
    let (first, nonce) = fixture.node.request_challenge().await?;
    let recorded = fixture.node.proof(&nonce);
    drop(first);
    let (stream, _) = fixture.node.request_challenge().await?;
    stream.send(Request::Proof(recorded)).await;
    expect_status(&stream.receive_joined().await.expect_err("a replay"), Code::PermissionDenied, "signature")?;

    let (stream, nonce) = fixture.node.request_challenge().await?;
    fixture.node.replace_key()?;
    stream.send(Request::Proof(fixture.node.proof(&nonce))).await;
    expect_status(&stream.receive_joined().await.expect_err("another key"), Code::PermissionDenied, "signature")?;

    let (stream, nonce) = fixture.node.request_challenge().await?;
    let garbage = Proof { signature: vec![0; 64], ..fixture.node.proof(&nonce) };
    stream.send(Request::Proof(garbage)).await;
    expect_status(&stream.receive_joined().await.expect_err("garbage"), Code::PermissionDenied, "signature")?;
    fixture.delete().await
}

#[tokio::test]
async fn foreign_address_is_rejected() -> Result<()> {
    let mut fixture = JoinFixture::new().await?;
    fixture.node.addresses.push("192.0.2.66:11204".to_owned());
    fixture.expect_rejection(Code::PermissionDenied, "192.0.2.66:11204 is not the pod's").await?;
    fixture.delete().await
}

#[tokio::test]
async fn pod_joins_only_its_own_mesh_from_an_allowed_namespace() -> Result<()> {
    let mut fixture = JoinFixture::new().await?;
    let other = fixture.harness.create_ready_mesh("other", json!({})).await?;
    fixture.node.mesh = uid(&other);
    fixture.expect_rejection(Code::PermissionDenied, "another one").await?;

    // Users who may create pods can set the label of the mesh, but the mesh still checks the namespace.
    let away = Harness::start("away").await?;
    let mut forged = pod("forged", json!({}));
    forged["metadata"]["labels"] = json!({ peat_crds::names::label::MESH_UID: uid(&fixture.mesh) });
    let forged = away.create_pod(&forged).await?.pod;
    let ip = unique_ip();
    away.set_pod_ip("forged", ip).await?;
    let node = away.node(&fixture.mesh, &forged, ip).await?;
    let status = final_rejection(async || node.join().await).await?;
    expect_status(&status, Code::PermissionDenied, "does not admit")?;
    assert_eq!(away.wait_for_peers(&forged, 0).await?.len(), 0);
    away.namespace.delete().await?;
    fixture.delete().await
}

#[tokio::test]
async fn key_of_another_pod_is_rejected() -> Result<()> {
    let fixture = JoinFixture::new().await?;
    let _first = fixture.node.join_with_retry().await?;
    let (twin, ip) = fixture.harness.create_member("twin", "harbour").await?;
    let mut node = fixture.node;
    node.pod_uid = uid(&twin);
    node.token = fixture.harness.token(&twin).await?;
    node.addresses = vec![format!("{ip}:11204")];
    let status = final_rejection(async || node.join().await).await?;
    expect_status(&status, Code::PermissionDenied, "belongs to another pod")?;
    fixture.harness.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn invalid_messages_are_rejected_and_the_operator_keeps_serving() -> Result<()> {
    let fixture = JoinFixture::new().await?;
    let hello = fixture.node.hello();
    for (hello, error) in [
        (Hello { endpoint_id: vec![1; 31], ..hello.clone() }, "endpoint_id has 31 bytes"),
        (Hello { token: String::new(), ..hello.clone() }, "token has 0 bytes"),
        (Hello { token: "x".repeat(20_000), ..hello.clone() }, "token has 20000 bytes"),
        (Hello { protocol_min: 9, protocol_max: 9, ..hello.clone() }, "protocol versions 9 to 9"),
    ] {
        let mut stream = fixture.node.open().await?;
        stream.send(Request::Hello(hello)).await;
        expect_status(&stream.receive().await.expect_err(error), Code::InvalidArgument, error)?;
    }
    let mut stream = fixture.node.open().await?;
    stream.send(Request::Hello(Hello { token: "x".repeat(500_000), ..hello })).await;
    expect_status(&stream.receive().await.expect_err("too large"), Code::OutOfRange, "")?;
    let mut stream = fixture.node.open().await?;
    stream.send(Request::Link(LinkState { connected_peers: 1, ..LinkState::default() })).await;
    expect_status(
        &stream.receive().await.expect_err("no hello"),
        Code::InvalidArgument,
        "first message must be a hello",
    )?;
    let (stream, nonce) = fixture.node.request_challenge().await?;
    let many = Proof { addresses: vec!["10.0.0.1:1".to_owned(); 9], ..fixture.node.proof(&nonce) };
    stream.send(Request::Proof(many)).await;
    expect_status(&stream.receive_joined().await.expect_err("nine addresses"), Code::InvalidArgument, "9 addresses")?;

    let mut flood = fixture.node.join_with_retry().await?;
    for _ in 0..40 {
        flood.stream.send(Request::Link(LinkState { connected_peers: 1, ..LinkState::default() })).await;
    }
    expect_status(&flood.stream.receive().await.expect_err("a flood"), Code::ResourceExhausted, "only changes")?;
    fixture.node.join_with_retry().await?;
    fixture.delete().await
}

#[tokio::test]
async fn only_one_of_two_concurrent_joins_with_one_key_succeeds() -> Result<()> {
    let fixture = JoinFixture::new().await?;
    let (twin, ip) = fixture.harness.create_member("twin", "harbour").await?;
    let mut copy = fixture.harness.node(&fixture.mesh, &twin, ip).await?;
    copy.copy_key(&fixture.node)?;
    let (first, second) = tokio::join!(fixture.node.join_with_retry(), copy.join_with_retry());
    let error = match (first, second) {
        (Ok(_membership), Err(error)) | (Err(error), Ok(_membership)) => error,
        (first, second) => anyhow::bail!("{first:?} and {second:?}"),
    };
    ensure!(error.to_string().contains("belongs to another pod"), "{error}");
    fixture.delete().await
}

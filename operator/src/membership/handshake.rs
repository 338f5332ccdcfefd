//! The join handshake: hello, challenge, proof.
//!
//! The operator verifies all claims before it writes anything. The signature is first, because it needs no request.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use peat_operator_core::mesh::ValidatedMesh;
use peat_proto::membership as wire;
use peat_proto::membership::join_request::Message as Request;
use peat_proto::membership::join_response::Message as Response;
use rand::RngCore;
use tokio::time::timeout;

use super::addresses::NodeAddresses;
use super::context::Context;
use super::error::JoinError;
use super::hello::{Claims, ProtocolError};
use super::session::{Member, Session};
use super::stream::Stream;
use super::token::{TokenSubject, review};
use crate::error::is_not_found;
use crate::peers::{KeyConflict, peat_peer};
use crate::records::{self, PodRecord};

/// Timeout for each of the two messages of the node.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for each request that verifies the node: the token review, and reading the pod.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A node whose claims are verified.
struct VerifiedNode {
    claims: Claims,
    subject: TokenSubject,
    pod: Arc<PodRecord>,
    mesh: Arc<ValidatedMesh>,
    addresses: NodeAddresses,
}

/// Runs the handshake on a new stream, registers the node and opens its session.
pub(super) async fn join(context: &Context, stream: &mut Stream) -> Result<Session, JoinError> {
    let node = tokio::select! {
        node = verify(context, stream) => node?,
        () = context.stop.cancelled() => return Err(JoinError::ShuttingDown),
    };
    let VerifiedNode { claims, subject, pod, mesh, addresses } = node;
    let endpoint_id = claims.endpoint_id;
    // No other pod may have this key. The directory knows all registered keys; the reservation covers the time until it
    // knows this one.
    let guard = context.caches.sessions.reserve(&mesh.uid.0, &pod.uid, endpoint_id)?;
    if context.caches.directory.pod_of(&mesh.uid.0, &endpoint_id).is_some_and(|other| other != pod.uid) {
        return Err(KeyConflict::KeyInUse(endpoint_id).into());
    }
    let peer = addresses.to_peer(endpoint_id, context.caches.zone_of(&pod));
    let version = claims.node_version;
    let zone = peer.zone.clone();
    let member = Member { endpoint_id, subject, version, zone, mesh_uid: mesh.uid.0.clone() };
    let cached = context.caches.peers.by_index(&pod.uid);
    let cached = match &cached[..] {
        [only] => Some(&only.object),
        _ => None,
    };
    peat_peer::register(&context.client, &pod, &mesh, &peer, &member.version, cached).await?;
    Session::open(context.clone(), stream, guard, member, &mesh).await
}

async fn verify(context: &Context, stream: &mut Stream) -> Result<VerifiedNode, JoinError> {
    let Some(Request::Hello(hello)) = receive(stream, "hello of the node").await? else {
        return Err(ProtocolError::NoHello.into());
    };
    let claims = Claims::parse(hello)?;
    let mut nonce = [0; 32];
    rand::rng().fill_bytes(&mut nonce);
    stream.outbound.send(Response::Challenge(wire::Challenge { nonce: nonce.to_vec() })).await?;
    let Some(Request::Proof(proof)) = receive(stream, "proof of the node").await? else {
        return Err(ProtocolError::NoProof.into());
    };
    let wire::Proof { signature, addresses, relay_url } = proof;
    if !claims.is_signature_valid(&signature, &nonce) {
        return Err(JoinError::InvalidSignature);
    }
    let addresses = NodeAddresses::parse(&addresses, relay_url)?;
    let subject = verify_token(context, &claims).await?;
    let pod = find_pod(context, &subject).await?;
    let mesh = context.caches.valid_mesh(&pod.mesh_uid).map_err(JoinError::InvalidMesh)?;
    if mesh.id != claims.mesh_id {
        return Err(JoinError::WrongMesh);
    }
    // The label of the pod is no proof, because everyone who can create a pod can set it.
    if !context.caches.admits(&mesh, &pod.namespace) {
        return Err(JoinError::NamespaceNotAdmitted(pod.namespace.clone()));
    }
    addresses.verify(&pod)?;
    Ok(VerifiedNode { claims, subject, pod, mesh, addresses })
}

async fn receive(stream: &mut Stream, expected: &'static str) -> Result<Option<Request>, JoinError> {
    let received = timeout(MESSAGE_TIMEOUT, stream.inbound.message()).await;
    let received = received.map_err(|_| JoinError::Timeout(expected))?;
    Ok(received.map_err(JoinError::Transport)?.and_then(|request| request.message))
}

/// Has the API server review the token, and checks that it is bound to the claimed pod.
async fn verify_token(context: &Context, claims: &Claims) -> Result<TokenSubject, JoinError> {
    // The semaphore is never closed, so this cannot fail.
    let _permit = context.token_review_permits.acquire().await.map_err(|_| JoinError::ShuttingDown)?;
    let reviewed = timeout(REQUEST_TIMEOUT, review(&context.token_reviews, &claims.token)).await;
    let subject = reviewed.map_err(|_| JoinError::Timeout("token review of the API server"))??;
    if subject.pod_uid == claims.pod_uid { Ok(subject) } else { Err(JoinError::WrongPod) }
}

/// Returns the pod of the token from the cache, or from the API server if the watch has not reported it yet.
async fn find_pod(context: &Context, subject: &TokenSubject) -> Result<Arc<PodRecord>, JoinError> {
    if let Some(pod) = context.caches.pods.get(&subject.pod_uid) {
        return Ok(pod);
    }
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), &subject.pod.namespace);
    let pod = match timeout(REQUEST_TIMEOUT, pods.get(&subject.pod.name)).await {
        Ok(Ok(pod)) => pod,
        Ok(Err(error)) if is_not_found(&error) => return Err(JoinError::PodDeleted),
        Ok(Err(error)) => return Err(JoinError::Api(error)),
        Err(_) => return Err(JoinError::Timeout("API server")),
    };
    if pod.metadata.uid.as_deref() != Some(&subject.pod_uid) {
        return Err(JoinError::PodDeleted);
    }
    let (_, record) = records::pod(pod);
    record.map(Arc::new).ok_or(JoinError::WrongMesh)
}

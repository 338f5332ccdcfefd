//! The hello of a node, and its proof of possession of the private key.

use peat_crds::names::join_message;
use peat_operator_core::names::EndpointId;
use peat_proto::membership as wire;
use ring::signature::{ED25519, UnparsedPublicKey};

/// Maximum lengths of the fields, in bytes.
const MAX_TOKEN: usize = 16 * 1024;
const MAX_UID: usize = 64;
const MAX_VERSION: usize = 64;

/// The claims of a node. None is verified yet.
pub(super) struct Claims {
    /// [`ValidatedMesh::id`](peat_operator_core::mesh::ValidatedMesh::id). The protocol sends this id, not the UID of the
    /// PeatMesh, in its field `mesh_uid`.
    pub(super) mesh_id: String,
    pub(super) token: String,
    pub(super) pod_uid: String,
    pub(super) endpoint_id: EndpointId,
    pub(super) node_version: String,
}

impl std::fmt::Debug for Claims {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Claims").field("mesh_id", &self.mesh_id).field("pod_uid", &self.pod_uid).finish_non_exhaustive()
    }
}

/// A message of a node violates the protocol.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProtocolError {
    #[error("the first message must be a hello")]
    NoHello,
    #[error("the message after the challenge must be a proof")]
    NoProof,
    #[error("only one hello and one proof are allowed on a stream")]
    Repeated,
    #[error("{field} has {length} bytes, {expected} are expected")]
    Length { field: &'static str, length: usize, expected: &'static str },
    #[error("address {0:?} is not ip:port with a port other than 0")]
    Address(String),
    #[error("{0} addresses were sent, 1 to {max} are allowed", max = peat_crds::peer::MAX_ADDRESSES)]
    AddressCount(usize),
    #[error("relay URL {0:?} is not an http or https URL")]
    RelayUrl(String),
    #[error("protocol versions {min} to {max} do not include 1")]
    Version { min: u32, max: u32 },
}

impl Claims {
    /// Checks the lengths and the protocol version of a hello.
    pub(super) fn parse(hello: wire::Hello) -> Result<Self, ProtocolError> {
        let wire::Hello { mesh_uid, token, pod_uid, endpoint_id, node_version, protocol_min, protocol_max } = hello;
        check_length("mesh_uid", mesh_uid.len(), MAX_UID, "1 to 64")?;
        check_length("pod_uid", pod_uid.len(), MAX_UID, "1 to 64")?;
        check_length("token", token.len(), MAX_TOKEN, "1 to 16384")?;
        let length = endpoint_id.len();
        let endpoint_id = <[u8; 32]>::try_from(endpoint_id).map(EndpointId);
        let endpoint_id =
            endpoint_id.map_err(|_| ProtocolError::Length { field: "endpoint_id", length, expected: "32" })?;
        // Versions of the mesh protocol. The operator does not speak it, but requires that all nodes support version 1.
        if protocol_min > 1 || protocol_max < 1 {
            return Err(ProtocolError::Version { min: protocol_min, max: protocol_max });
        }
        let node_version = node_version.chars().filter(|c| !c.is_control()).take(MAX_VERSION).collect();
        Ok(Self { mesh_id: mesh_uid, token, pod_uid, endpoint_id, node_version })
    }

    /// Whether `signature` proves possession of the private key, for the `nonce` of this stream.
    pub(super) fn is_signature_valid(&self, signature: &[u8], nonce: &[u8; 32]) -> bool {
        UnparsedPublicKey::new(&ED25519, &self.endpoint_id.0).verify(&self.signed_message(nonce), signature).is_ok()
    }

    fn signed_message(&self, nonce: &[u8; 32]) -> Vec<u8> {
        join_message(nonce, self.token.as_bytes(), &self.mesh_id, &self.pod_uid)
    }
}

fn check_length(field: &'static str, length: usize, max: usize, expected: &'static str) -> Result<(), ProtocolError> {
    if (1..=max).contains(&length) { Ok(()) } else { Err(ProtocolError::Length { field, length, expected }) }
}

#[cfg(test)]
mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair};

    use super::*;

    fn key() -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
    }

    fn hello() -> wire::Hello {
        wire::Hello {
            mesh_uid: "mesh-1".into(),
            token: "token".into(),
            pod_uid: "pod-1".into(),
            endpoint_id: key().public_key().as_ref().to_vec(),
            node_version: "0.1.0\n".into(),
            protocol_min: 1,
            protocol_max: 1,
        }
    }

    #[test]
    fn signature_is_valid_for_one_challenge_and_hello() {
        let claims = Claims::parse(hello()).unwrap();
        let signature = key().sign(&claims.signed_message(&[1; 32]));
        assert!(claims.is_signature_valid(signature.as_ref(), &[1; 32]));
        assert!(!claims.is_signature_valid(signature.as_ref(), &[2; 32]));
        for changed in [
            wire::Hello { token: "other".into(), ..hello() },
            wire::Hello { mesh_uid: "mesh-2".into(), ..hello() },
            wire::Hello { pod_uid: "pod-2".into(), ..hello() },
        ] {
            assert!(!Claims::parse(changed).unwrap().is_signature_valid(signature.as_ref(), &[1; 32]));
        }
    }

    #[test]
    fn invalid_hello_is_rejected() {
        let error = |hello: wire::Hello| Claims::parse(hello).unwrap_err().to_string();
        assert_eq!(
            error(wire::Hello { endpoint_id: vec![0; 31], ..hello() }),
            "endpoint_id has 31 bytes, 32 are expected"
        );
        assert_eq!(
            error(wire::Hello { token: String::new(), ..hello() }),
            "token has 0 bytes, 1 to 16384 are expected"
        );
        assert_eq!(
            error(wire::Hello { mesh_uid: "x".repeat(65), ..hello() }),
            "mesh_uid has 65 bytes, 1 to 64 are expected"
        );
        assert_eq!(
            error(wire::Hello { protocol_min: 2, protocol_max: 3, ..hello() }),
            "protocol versions 2 to 3 do not include 1"
        );
    }

    #[test]
    fn debug_output_has_no_token() {
        assert!(!format!("{:?}", Claims::parse(hello()).unwrap()).contains("token"));
    }
}

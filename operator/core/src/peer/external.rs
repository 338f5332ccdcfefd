//! Checks whether the operator may announce an external node to the pods of a mesh.

use super::{PeerKind, ValidateError, ValidatedPeer};
use crate::{discovery::Peer, mesh::ValidatedMesh, names::NamespacedName};

/// Why the operator does not announce an external node. It tries again when the PeatPeer, its mesh or its namespace
/// changes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExternalError {
    /// The PeatPeer is invalid.
    #[error("{0}")]
    Invalid(ValidateError),
    /// The mesh does not exist, has another UID, or is invalid.
    #[error(
        "spec.meshRef names PeatMesh {0}, which does not exist, is invalid or has another UID: fix meshRef or the mesh"
    )]
    NoMesh(NamespacedName),
    /// The mesh does not admit the namespace. Otherwise everyone who can create a PeatPeer could add peers to any mesh.
    #[error(
        "PeatMesh {mesh} does not admit namespace {namespace}: move this PeatPeer to namespace {}, or select {namespace} \
         in spec.injection.allowedNamespaces of the mesh",
        mesh.namespace
    )]
    NamespaceNotAdmitted {
        /// Key of the mesh.
        mesh: NamespacedName,
        /// Namespace of the PeatPeer.
        namespace: String,
    },
    /// The node has neither an address nor a relay.
    #[error("the node has no address: set spec.external.addresses, or relayURL if the pods use that relay")]
    NoAddress,
    /// Another peer of the mesh has the key.
    #[error("another peer of the mesh has this endpoint ID: give every node its own key")]
    EndpointIdConflict,
}

impl ExternalError {
    /// Reason of the condition `Ready`, from a fixed set.
    pub fn category(&self) -> &'static str {
        match self {
            Self::Invalid(error) => error.category(),
            Self::NoMesh(_) => "NoMesh",
            Self::NamespaceNotAdmitted { .. } => "NamespaceNotAdmitted",
            Self::NoAddress => "NoAddress",
            Self::EndpointIdConflict => "EndpointIDConflict",
        }
    }
}

/// Returns the peer to announce to the pods of `mesh`.
///
/// `peer`: a PeatPeer of type External. `mesh`: the mesh with the key in its `meshRef`. `admitted`: whether that mesh
/// admits the namespace of the PeatPeer.
pub fn resolve_external(peer: ValidatedPeer, mesh: &ValidatedMesh, admitted: bool) -> Result<Peer, ExternalError> {
    if !peer.belongs_to(&mesh.key, &mesh.uid) {
        return Err(ExternalError::NoMesh(peer.mesh));
    }
    if !admitted {
        return Err(ExternalError::NamespaceNotAdmitted { mesh: mesh.key.clone(), namespace: peer.namespace });
    }
    match (peer.kind, peer.announced) {
        (PeerKind::External, Some(peer)) if !peer.addresses.is_empty() || peer.relay_url.is_some() => Ok(peer),
        // The caller passes no PeatPeers of pods or sites.
        (PeerKind::External | PeerKind::Site | PeerKind::Pod { .. }, _) => Err(ExternalError::NoAddress),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::validate;

    fn mesh(uid: &str) -> ValidatedMesh {
        let text = format!(
            "{{apiVersion: peat.mesh/v1alpha1, kind: PeatMesh, metadata: {{name: harbour, namespace: coast, uid: {uid}}}, spec: {{}}}}"
        );
        crate::mesh::validate(&serde_yaml::from_str(&text).unwrap()).unwrap()
    }

    fn peer(mesh_uid: &str, addresses: &str) -> ValidatedPeer {
        let text = format!(
            "{{apiVersion: peat.mesh/v1alpha1, kind: PeatPeer, metadata: {{name: buoy, namespace: inland}}, spec: {{type: External, \
             meshRef: {{namespace: coast, name: harbour{mesh_uid}}}, external: {{endpointID: {}, addresses: {addresses}}}}}}}",
            "cd".repeat(32)
        );
        validate(&serde_yaml::from_str(&text).unwrap()).unwrap()
    }

    #[test]
    fn external_node_needs_mesh_namespace_and_address() {
        let resolve = |uid: &str, admits| resolve_external(peer(uid, "['buoy.example:4433']"), &mesh("u1"), admits);
        assert_eq!(resolve("", true).unwrap().addresses, ["buoy.example:4433"]);
        assert_eq!(resolve(", uid: u1", true).unwrap().addresses.len(), 1);
        assert_eq!(resolve(", uid: u2", true).unwrap_err().category(), "NoMesh");
        let error = resolve("", false).unwrap_err();
        assert_eq!(error.category(), "NamespaceNotAdmitted");
        assert!(error.to_string().contains("to namespace coast"), "{error}");
        assert_eq!(resolve_external(peer("", "[]"), &mesh("u1"), true), Err(ExternalError::NoAddress));
        let relayed = resolve_external(peer("", "[], relayURL: 'https://relay.example'"), &mesh("u1"), true);
        assert_eq!(relayed.unwrap().relay_url.as_deref(), Some("https://relay.example"));
    }
}

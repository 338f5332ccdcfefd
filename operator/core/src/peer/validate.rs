//! Parses a PeatPeer into a [`ValidatedPeer`].

use peat_crds::{
    PeatPeer, PeatPeerSpec,
    peer::{ExternalPeer, MAX_ADDRESSES, PeatPeerStatus, PeerType},
};

use crate::{
    discovery::Peer,
    names::{EndpointIdError, MeshUid, NamespacedName},
};

/// Why a PeatPeer is invalid. The operator does not retry; it waits for a change of the object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValidateError {
    /// The object was not read from an API server.
    #[error("the PeatPeer has no metadata.{0}")]
    Metadata(&'static str),
    /// A field that the type requires is missing.
    #[error("spec.{field} is missing: a PeatPeer of type {kind:?} needs it")]
    Missing {
        /// Type of the PeatPeer.
        kind: PeerType,
        /// Name of the missing field.
        field: &'static str,
    },
    /// The endpoint ID is invalid.
    #[error(transparent)]
    EndpointId(EndpointIdError),
    /// An address has no valid port.
    #[error("address {0:?} is invalid: write <ip>:<port> or <host>:<port>")]
    Address(String),
    /// There are too many addresses.
    #[error("the PeatPeer has {0} addresses: write at most 8")]
    TooManyAddresses(usize),
}

impl ValidateError {
    /// Reason of the condition `Ready`, from a fixed set.
    pub fn category(&self) -> &'static str {
        match self {
            Self::Metadata(_) => "InvalidMetadata",
            Self::Missing { .. } => "MissingField",
            Self::EndpointId(_) => "InvalidEndpointID",
            Self::Address(_) | Self::TooManyAddresses(_) => "InvalidAddress",
        }
    }
}

/// A valid PeatPeer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidatedPeer {
    /// Namespace of the PeatPeer and of its pod.
    pub namespace: String,
    /// Name of the PeatPeer.
    pub name: String,
    /// The mesh that the peer belongs to.
    pub mesh: NamespacedName,
    /// UID of the mesh. Optional for external nodes.
    pub mesh_uid: Option<MeshUid>,
    /// Where the node runs.
    pub kind: PeerKind,
    /// The peer that the operator announces to other nodes, once its key is known.
    pub announced: Option<Peer>,
}

/// Where a node runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerKind {
    /// In a pod of the PeatPeer's namespace.
    Pod {
        /// Name of the pod.
        name: String,
        /// UID of the pod.
        uid: String,
    },
    /// Outside the cluster.
    External,
    /// In a cluster or on a machine that the mesh admits.
    Site,
}

impl ValidatedPeer {
    /// Whether the peer belongs to the mesh with this key and UID, and not to a deleted mesh of the same name.
    pub fn belongs_to(&self, key: &NamespacedName, uid: &MeshUid) -> bool {
        self.mesh == *key && self.mesh_uid.as_ref().is_none_or(|mesh_uid| mesh_uid == uid)
    }
}

/// Parses a PeatPeer. Returns the first invalid field as an error.
///
/// The operator writes key and addresses of a pod into the status. Users write those of an external node into the spec.
pub fn validate(object: &PeatPeer) -> Result<ValidatedPeer, ValidateError> {
    let namespace = object.metadata.namespace.clone().ok_or(ValidateError::Metadata("namespace"))?;
    let name = object.metadata.name.clone().ok_or(ValidateError::Metadata("name"))?;
    let PeatPeerSpec { kind: peer_type, mesh_ref, pod_ref, external, site: _ } = &object.spec;
    let missing = |field| ValidateError::Missing { kind: *peer_type, field };
    let (kind, announced) = match peer_type {
        PeerType::Pod => {
            let pod = pod_ref.as_ref().ok_or_else(|| missing("podRef"))?;
            let kind = PeerKind::Pod { name: pod.name.clone(), uid: pod.uid.clone() };
            let registered = match &object.status {
                Some(status) => registered_peer(status)?,
                None => None,
            };
            (kind, registered)
        }
        PeerType::Site => (PeerKind::Site, None),
        PeerType::External => {
            let external = external.as_ref().ok_or_else(|| missing("external"))?;
            (PeerKind::External, Some(external_peer(external)?))
        }
    };
    Ok(ValidatedPeer {
        namespace,
        name,
        mesh: NamespacedName::new(&mesh_ref.namespace, &mesh_ref.name),
        mesh_uid: mesh_ref.uid.clone().map(MeshUid),
        kind,
        announced,
    })
}

/// None before the node has registered.
fn registered_peer(status: &PeatPeerStatus) -> Result<Option<Peer>, ValidateError> {
    let Some(id) = &status.endpoint_id else {
        return Ok(None);
    };
    Ok(Some(Peer {
        id: id.parse().map_err(ValidateError::EndpointId)?,
        addresses: addresses(&status.addresses)?,
        relay_url: status.relay_url.clone(),
        zone: status.zone.clone(),
    }))
}

fn external_peer(external: &ExternalPeer) -> Result<Peer, ValidateError> {
    Ok(Peer {
        id: external.endpoint_id.parse().map_err(ValidateError::EndpointId)?,
        addresses: addresses(&external.addresses)?,
        relay_url: external.relay_url.clone(),
        zone: None,
    })
}

fn addresses(texts: &[String]) -> Result<Vec<String>, ValidateError> {
    if texts.len() > MAX_ADDRESSES {
        return Err(ValidateError::TooManyAddresses(texts.len()));
    }
    match texts.iter().find(|text| !has_host_and_port(text)) {
        Some(invalid) => Err(ValidateError::Address(invalid.clone())),
        None => Ok(texts.to_vec()),
    }
}

/// Nobody can dial port 0, so it counts as none.
fn has_host_and_port(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && matches!(port.parse::<u16>(), Ok(1..)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::EndpointId;

    fn peer(spec: &str, status: &str) -> PeatPeer {
        let text = format!(
            "{{apiVersion: peat.mesh/v1alpha1, kind: PeatPeer, metadata: {{name: buoy, namespace: coast}}, \
             spec: {spec}, status: {status}}}"
        );
        serde_yaml::from_str(&text).unwrap()
    }

    const MESH: &str = "meshRef: {namespace: coast, name: harbour, uid: u1}";

    fn external(rest: &str) -> PeatPeer {
        let id = "cd".repeat(32);
        peer(&format!("{{type: External, {MESH}, external: {{endpointID: {id}{rest}}}}}"), "{}")
    }

    #[test]
    fn peer_of_a_pod_is_read_from_the_status() {
        let spec = format!("{{type: Pod, {MESH}, podRef: {{name: ferry-0, uid: p1}}}}");
        assert_eq!(validate(&peer(&spec, "{}")).unwrap().announced, None);
        let status = format!("{{endpointID: {}, addresses: ['192.0.2.7:11204'], zone: east}}", "cd".repeat(32));
        let known = validate(&peer(&spec, &status)).unwrap().announced.unwrap();
        assert_eq!(known.id, EndpointId([0xcd; 32]));
        assert_eq!(
            (known.addresses.as_slice(), known.zone.as_deref()),
            (&["192.0.2.7:11204".into()][..], Some("east"))
        );
    }

    #[test]
    fn external_peer_is_read_from_the_spec() {
        let known = validate(&external(", addresses: ['[2001:db8::7]:4433', 'buoy.example:4433']")).unwrap();
        assert_eq!(known.kind, PeerKind::External);
        assert_eq!(known.announced.unwrap().addresses.len(), 2);
    }

    #[test]
    fn address_without_valid_port_is_rejected() {
        for bad in ["buoy.example", "buoy.example:0", "buoy.example:65536", ":4433", "buoy.example:x"] {
            let error = validate(&external(&format!(", addresses: ['{bad}']"))).unwrap_err();
            assert_eq!(error, ValidateError::Address(bad.into()));
        }
    }

    #[test]
    fn values_that_an_older_schema_accepts_are_rejected() {
        let error = |spec: &str| validate(&peer(spec, "{}")).unwrap_err().category();
        assert_eq!(error(&format!("{{type: Pod, {MESH}}}")), "MissingField");
        assert_eq!(error(&format!("{{type: External, {MESH}}}")), "MissingField");
        assert_eq!(error(&format!("{{type: External, {MESH}, external: {{endpointID: ABC}}}}")), "InvalidEndpointID");
        let no_key = format!("{{type: External, {MESH}, external: {{endpointID: {}}}}}", "ab".repeat(32));
        assert_eq!(error(&no_key), "InvalidEndpointID");
        let nine: Vec<String> = (0..9).map(|n| format!("'192.0.2.{n}:1'")).collect();
        let error = validate(&external(&format!(", addresses: [{}]", nine.join(",")))).unwrap_err();
        assert_eq!(error, ValidateError::TooManyAddresses(9));
    }

    #[test]
    fn peer_of_a_deleted_mesh_does_not_belong_to_its_namesake() {
        let known = validate(&external("")).unwrap();
        let key = NamespacedName::new("coast", "harbour");
        assert!(known.belongs_to(&key, &MeshUid("u1".into())));
        assert!(!known.belongs_to(&key, &MeshUid("u2".into())));
        assert!(!known.belongs_to(&NamespacedName::new("coast", "other"), &MeshUid("u1".into())));
    }
}

//! Validated names: types for object keys, UIDs and endpoint IDs.

use std::{fmt, str::FromStr};

use curve25519_dalek::edwards::CompressedEdwardsY;
use sha2::{Digest as _, Sha256};

/// Namespace and name of a PeatMesh. Displays as `namespace/name`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NamespacedName {
    /// Namespace of the PeatMesh.
    pub namespace: String,
    /// Name of the PeatMesh.
    pub name: String,
}

impl NamespacedName {
    /// The name of the mesh `namespace/name`.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for NamespacedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// `metadata.uid` of a PeatMesh. Labels and names of the mesh's objects use it, because names can be reused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MeshUid(pub String);

impl fmt::Display for MeshUid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Ed25519 public key of a node. Displays as 64 lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EndpointId(pub [u8; 32]);

/// Why a text is not an endpoint ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EndpointIdError {
    /// Not 64 lower-case hexadecimal digits.
    #[error("endpoint ID {0:?} is not 64 lower-case hexadecimal digits: write the output of `peat-node id`")]
    Malformed(String),
    /// Not a point of the curve, as about half of all 32-byte values.
    #[error("endpoint ID {0:?} is not an Ed25519 public key: write the output of `peat-node id`")]
    NotAKey(String),
}

impl EndpointId {
    /// The first 10 digits, for display.
    pub fn short(&self) -> String {
        hex::encode(&self.0[..5])
    }
}

impl fmt::Display for EndpointId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for EndpointId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.short())
    }
}

impl FromStr for EndpointId {
    type Err = EndpointIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let malformed = || EndpointIdError::Malformed(text.to_owned());
        if text.bytes().any(|b| b.is_ascii_uppercase()) {
            return Err(malformed());
        }
        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes).map_err(|_| malformed())?;
        // Nodes use the same crate for this check.
        match CompressedEdwardsY(bytes).decompress() {
            Some(_) => Ok(Self(bytes)),
            None => Err(EndpointIdError::NotAKey(text.to_owned())),
        }
    }
}

/// Name of a PeatPeer of a pod: `<pod>-<uid8>` for revision 1, then `<pod>-<uid8>-2` and so on.
///
/// A pod that loses its key, for example when its Kubernetes node reboots, gets a new PeatPeer with the next revision.
/// At most 253 characters.
pub fn peer_name(pod: &str, pod_uid: &str, revision: u32) -> String {
    let first = peat_crds::names::peer(pod, pod_uid);
    if revision <= 1 { first } else { format!("{first}-{revision}") }
}

/// The revision in the name of a PeatPeer; the inverse of [`peer_name`]. `None` if the name is of another pod.
pub fn peer_revision(name: &str, pod: &str, pod_uid: &str) -> Option<u32> {
    let rest = name.strip_prefix(&peat_crds::names::peer(pod, pod_uid))?;
    if rest.is_empty() {
        return Some(1);
    }
    rest.strip_prefix('-')?.parse().ok().filter(|revision| *revision >= 2)
}

/// Name of the StatefulSet of a mesh's stores: `peat-store-<mesh>`. It has no UID, so that a later mesh of the same name
/// finds the claims again.
pub fn store_name(mesh: &str) -> String {
    // Kubernetes appends a hash of 11 characters to make a label value.
    const MAX_LENGTH: usize = 52;
    let name = format!("{}{mesh}", peat_crds::names::STORE_PREFIX);
    if name.len() <= MAX_LENGTH && !name.contains('.') {
        return name;
    }
    let start: String = name.replace('.', "-").chars().take(MAX_LENGTH - 9).collect();
    format!("{start}-{}", hex::encode(&Sha256::digest(mesh)[..4]))
}

/// Whether the pod `namespace/pod` is a store of `mesh`.
pub fn is_store(mesh: &NamespacedName, namespace: &str, pod: &str) -> bool {
    store_ordinal(mesh, namespace, pod).is_some()
}

/// The ordinal of the pod `namespace/pod`, if it is a store of `mesh`.
pub fn store_ordinal(mesh: &NamespacedName, namespace: &str, pod: &str) -> Option<i32> {
    if namespace != mesh.namespace {
        return None;
    }
    let (set, ordinal) = pod.rsplit_once('-')?;
    if set == store_name(&mesh.name) { ordinal.parse::<u8>().ok().map(i32::from) } else { None }
}

/// Whether `text` is a valid name of a namespace (a DNS label of RFC 1123).
pub fn is_dns_label(text: &str) -> bool {
    text.len() <= 63 && is_dns_subdomain(text) && !text.contains('.')
}

/// Whether `text` is a valid name of a custom resource (a DNS subdomain of RFC 1123).
pub fn is_dns_subdomain(text: &str) -> bool {
    text.len() <= 253 && text.split('.').all(is_subdomain_part)
}

/// Unlike a DNS label, a part of a name may have more than 63 characters: the API server does not check that.
fn is_subdomain_part(part: &str) -> bool {
    !part.is_empty()
        && !part.starts_with('-')
        && !part.ends_with('-')
        && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_name_round_trips_its_revision() {
        assert_eq!(peer_name("ferry-0", "0f9a3c5d-1", 1), "ferry-0-0f9a3c5d");
        assert_eq!(peer_name("ferry-0", "0f9a3c5d-1", 2), "ferry-0-0f9a3c5d-2");
        for revision in [1, 2, 3, 41] {
            let name = peer_name("ferry-0", "0f9a3c5d-1", revision);
            assert_eq!(peer_revision(&name, "ferry-0", "0f9a3c5d-1"), Some(revision));
        }
        assert_eq!(peer_revision("ferry-0-0f9a3c5d-x", "ferry-0", "0f9a3c5d-1"), None);
        assert_eq!(peer_revision("ferry-1-0f9a3c5d", "ferry-0", "0f9a3c5d-1"), None);
        assert_eq!(peer_revision("ferry-0-0f9a3c5d-1", "ferry-0", "0f9a3c5d-1"), None);
    }

    #[test]
    fn long_peer_names_leave_space_for_a_revision() {
        assert!(peer_name(&"a".repeat(253), "0f9a3c5d", 999_999).len() <= 253);
    }

    #[test]
    fn endpoint_id_round_trips() {
        let text = "cd".repeat(32);
        let id: EndpointId = text.parse().unwrap();
        assert_eq!(id.to_string(), text);
        assert_eq!(id.short(), "cdcdcdcdcd");
        for bad in ["", "cd", &"CD".repeat(32), &"zz".repeat(32), &"cd".repeat(33)] {
            assert_eq!(bad.parse::<EndpointId>(), Err(EndpointIdError::Malformed(bad.to_owned())));
        }
    }

    #[test]
    fn value_that_is_not_a_public_key_is_rejected() {
        let text = "ab".repeat(32);
        assert_eq!(text.parse::<EndpointId>(), Err(EndpointIdError::NotAKey(text)));
    }

    #[test]
    fn object_names_follow_rfc_1123() {
        for good in ["a", "a-b", "a.b-c.d", "0"] {
            assert!(is_dns_subdomain(good), "{good}");
        }
        for bad in ["", "-a", "a-", "a..b", "A", "a_b", "a/b", &"a".repeat(254)] {
            assert!(!is_dns_subdomain(bad), "{bad}");
        }
        assert!(!is_dns_label("a.b") && !is_dns_label(&"a".repeat(64)) && is_dns_label("a-b"));
    }
}

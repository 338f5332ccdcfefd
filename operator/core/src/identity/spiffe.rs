//! SPIFFE IDs of nodes: `spiffe://<mesh id>/ns/<namespace>/sa/<service account>/pod/<pod>`.
//!
//! Valid characters are those of section 2 of the SPIFFE-ID standard.

use std::fmt;

use peat_federation::{PodRights, PodRule};

/// Maximum length of a SPIFFE ID, in bytes.
const MAX_LENGTH: usize = 2048;

/// The identity of a pod, from its service account token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodIdentity {
    /// Namespace of the pod.
    pub namespace: String,
    /// Its ServiceAccount.
    pub service_account: String,
    /// Its name.
    pub name: String,
}

impl PodIdentity {
    /// The rule that restricts it. None if it may do everything.
    pub fn restriction<'a>(&self, rights: &'a PodRights) -> Option<&'a PodRule> {
        rights.restriction(&self.namespace, &self.service_account, &self.name)
    }
}

/// A valid SPIFFE ID. Displays as its URI.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SpiffeId(String);

/// Why a pod cannot have a SPIFFE ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpiffeError {
    /// A name has characters that are not allowed.
    #[error("{part} {value:?} has characters that are not allowed in a SPIFFE ID")]
    InvalidName {
        /// What the name is of.
        part: &'static str,
        /// The name.
        value: String,
    },
    /// The SPIFFE ID is too long.
    #[error("the SPIFFE ID has {0} bytes, the maximum is 2048")]
    TooLong(usize),
}

impl SpiffeId {
    /// The SPIFFE ID of a pod. `mesh_id`: [`ValidatedMesh::id`](crate::mesh::ValidatedMesh::id).
    pub fn for_pod(mesh_id: &str, pod: &PodIdentity) -> Result<Self, SpiffeError> {
        let PodIdentity { namespace, service_account, name } = pod;
        check("mesh ID", mesh_id, |b| b.is_ascii_lowercase())?;
        for (part, value) in [("namespace", namespace), ("service account", service_account), ("pod", name)] {
            check(part, value, |b| b.is_ascii_alphabetic())?;
        }
        let uri = format!("spiffe://{mesh_id}/ns/{namespace}/sa/{service_account}/pod/{name}");
        if uri.len() > MAX_LENGTH {
            return Err(SpiffeError::TooLong(uri.len()));
        }
        Ok(Self(uri))
    }

    /// The URI.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn check(part: &'static str, value: &str, letter: fn(&u8) -> bool) -> Result<(), SpiffeError> {
    // `.` and `..` are relative segments, which the standard forbids.
    if value.is_empty() || value == "." || value == ".." || !value.bytes().all(|byte| is_allowed(byte, letter)) {
        return Err(SpiffeError::InvalidName { part, value: value.to_owned() });
    }
    Ok(())
}

/// Whether a part of a SPIFFE ID may have this byte. `letter` decides which letters that part allows.
fn is_allowed(byte: u8, letter: fn(&u8) -> bool) -> bool {
    letter(&byte) || byte.is_ascii_digit() || b"._-".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(namespace: &str, service_account: &str, pod: &str) -> PodIdentity {
        PodIdentity { namespace: namespace.into(), service_account: service_account.into(), name: pod.into() }
    }

    #[test]
    fn spiffe_id_names_mesh_namespace_account_and_pod() {
        let id = SpiffeId::for_pod("0f9a3c5d-1", &pod("coast", "default", "ferry-0")).unwrap();
        assert_eq!(id.to_string(), "spiffe://0f9a3c5d-1/ns/coast/sa/default/pod/ferry-0");
    }

    #[test]
    fn names_that_could_forge_a_path_are_rejected() {
        for bad in ["", ".", "..", "a/pod/b", "a b", "a%2Fb", "ä"] {
            assert!(SpiffeId::for_pod("mesh", &pod("coast", "default", bad)).is_err(), "{bad}");
            assert!(SpiffeId::for_pod(bad, &pod("coast", "default", "ferry-0")).is_err(), "{bad}");
        }
        assert!(SpiffeId::for_pod("Mesh", &pod("coast", "default", "ferry-0")).is_err());
    }

    #[test]
    fn long_spiffe_id_is_rejected() {
        let error = SpiffeId::for_pod("mesh", &pod("coast", &"a".repeat(2048), "p")).unwrap_err();
        assert!(matches!(error, SpiffeError::TooLong(_)));
    }
}

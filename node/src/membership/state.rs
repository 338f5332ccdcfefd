//! What the operator has sent to this node, in memory and in a file beside the key.
//!
//! With the file, a restarted container joins its peers while the operator is unreachable. It is in the key's folder so
//! that it exists as long as the key that the certificate is for.

use super::PeerAddresses;
use super::revocations::Revocations;
use super::session::{Credentials, Update};
use peat_files::durable::{self, Mode};
use peat_node_core::ids::PeerId;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::time::Duration;

const FILE: &str = "membership.json";
const FORMAT: u32 = 1;

/// The sum of all updates from the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MeshState {
    /// Identity of the mesh: `spec.meshID` of the PeatMesh, else its UID.
    pub(super) mesh_id: String,
    pub(super) credentials: Credentials,
    pub(super) expiry_grace: Duration,
    /// The peers to dial. None of them is revoked.
    pub(super) peers: PeerAddresses,
    pub(super) revocations: Revocations,
}

impl MeshState {
    /// The state after `update`, received at `now` since the Unix epoch. None if `update` is not `Joined` and there is
    /// no state before it.
    pub(super) fn after(before: Option<&Self>, update: Update, mesh_id: &str, now: Duration) -> Option<Self> {
        let mut state = match (before.cloned(), update) {
            (before, Update::Joined { credentials, peers, expiry_grace }) => {
                // Revocations are kept: a restarted operator no longer knows the earlier ones.
                let revocations = before.map(|state| state.revocations).unwrap_or_default();
                Self { mesh_id: mesh_id.to_owned(), credentials, expiry_grace, peers, revocations }
            }
            (Some(mut state), Update::Peers { upserted, removed }) => {
                state.peers.retain(|peer, _| !removed.contains(peer));
                state.peers.extend(upserted);
                state
            }
            (Some(state), Update::Renewed(credentials)) => Self { credentials, ..state },
            (Some(mut state), Update::Revoked(peers)) => {
                state.peers.retain(|peer, _| !peers.contains(peer));
                state.revocations.add(peers, now);
                state
            }
            (Some(mut state), Update::Reinstated(peers)) => {
                state.revocations.remove(|peer| peers.contains(peer));
                state
            }
            (None, Update::Peers { .. } | Update::Renewed(_) | Update::Revoked(_) | Update::Reinstated(_)) => {
                return None;
            }
        };
        state.revocations.remove(|peer| state.peers.contains_key(peer));
        state.revocations.truncate();
        Some(state)
    }

    /// Loads the state in `folder`. None if there is none, or none that this release understands.
    ///
    /// `now`: since the Unix epoch, for revocations without a time.
    pub(super) fn load(folder: &Path, now: Duration) -> Option<Self> {
        let file: File = serde_json::from_slice(&std::fs::read(folder.join(FILE)).ok()?).ok()?;
        let parse_peer = |peer: Peer| Some((PeerId::parse(&peer.endpoint_id).ok()?, peer.addresses));
        if file.format != FORMAT {
            return None;
        }
        let peers: PeerAddresses = file.peers.into_iter().map(parse_peer).collect::<Option<_>>()?;
        let mut revocations = Revocations::parse(&file.revoked, now)?;
        // Earlier releases kept the revocation of a reinstated peer.
        revocations.remove(|peer| peers.contains_key(peer));
        Some(Self {
            mesh_id: file.mesh_uid,
            credentials: Credentials {
                certificate: hex::decode(file.certificate).ok()?,
                trust_bundle: file.trust_bundle.into_iter().map(hex::decode).collect::<Result<_, _>>().ok()?,
                pod_rights: hex::decode(file.pod_rights).ok()?,
            },
            expiry_grace: Duration::from_secs(file.expiry_grace_seconds),
            peers,
            revocations,
        })
    }

    /// Replaces the state in `folder`.
    pub(super) fn save(&self, folder: &Path) -> io::Result<()> {
        let Self { mesh_id, credentials, expiry_grace, peers, revocations } = self;
        let Credentials { certificate, trust_bundle, pod_rights } = credentials;
        let peers = peers.iter();
        let file = File {
            format: FORMAT,
            mesh_uid: mesh_id.clone(),
            certificate: hex::encode(certificate),
            trust_bundle: trust_bundle.iter().map(hex::encode).collect(),
            pod_rights: hex::encode(pod_rights),
            expiry_grace_seconds: expiry_grace.as_secs(),
            peers: peers
                .map(|(peer, addresses)| Peer { endpoint_id: peer.to_string(), addresses: addresses.clone() })
                .collect(),
            revoked: revocations.to_strings(),
        };
        Ok(durable::replace(&folder.join(FILE), Mode::PRIVATE, &serde_json::to_vec(&file)?)?)
    }
}

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    mesh_uid: String,
    certificate: String,
    trust_bundle: Vec<String>,
    /// Releases up to `26ef62f5` neither write nor read it.
    #[serde(default)]
    pod_rights: String,
    expiry_grace_seconds: u64,
    peers: Vec<Peer>,
    /// See [`Revocations::to_strings`].
    revoked: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Peer {
    endpoint_id: String,
    addresses: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const LATER: Duration = Duration::from_secs(1_800_000_060);

    fn state(revoked_at: Duration) -> MeshState {
        let mut revocations = Revocations::default();
        revocations.add([PeerId([6; 32])], revoked_at);
        MeshState {
            mesh_id: "mesh".to_owned(),
            credentials: Credentials {
                certificate: vec![1, 2],
                trust_bundle: vec![vec![3], vec![4]],
                pod_rights: Vec::new(),
            },
            expiry_grace: Duration::from_secs(9),
            peers: PeerAddresses::from([(PeerId([5; 32]), vec!["10.0.0.1:11204".to_owned()])]),
            revocations,
        }
    }

    #[test]
    fn saved_state_is_loaded() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(MeshState::load(folder.path(), NOW), None);
        let mut saved = state(NOW);
        saved.credentials.pod_rights = vec![7];
        saved.save(folder.path()).unwrap();
        assert_eq!(MeshState::load(folder.path(), LATER), Some(saved));
        std::fs::write(folder.path().join(FILE), "{").unwrap();
        assert_eq!(MeshState::load(folder.path(), LATER), None);
    }

    #[test]
    fn file_of_earlier_release_is_loaded_without_revocations_of_peers() {
        let folder = tempfile::tempdir().unwrap();
        let (five, six) = (PeerId([5; 32]), PeerId([6; 32]));
        let text = format!(
            r#"{{"format":1,"mesh_uid":"mesh","certificate":"0102","trust_bundle":["03","04"],
            "expiry_grace_seconds":9,"peers":[{{"endpoint_id":"{five}","addresses":["10.0.0.1:11204"]}}],
            "revoked":["{five}","{six}"]}}"#
        );
        std::fs::write(folder.path().join(FILE), text).unwrap();
        assert_eq!(MeshState::load(folder.path(), LATER), Some(state(LATER)));
    }
}

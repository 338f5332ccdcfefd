//! Proofs of membership by shared key.
//!
//! A proof is HMAC-SHA256 over the role of its sender, the TLS exporter, both endpoint ids and the app id. The exporter
//! binds the proof to one connection (a channel binding, as in RFC 9266). The role prevents reflection, and the ids
//! prevent use by another node. The HMAC key is derived from the shared key by HKDF (RFC 5869) for this purpose only.
//!
//! During a rotation a node has several keys. A dialer proves the first one. An acceptor accepts any of them and
//! answers with the key that the dialer proved, which the dialer is sure to have.

use super::close::Refusal;
use arc_swap::ArcSwap;
use peat_files::hkdf;
use peat_node_core::ids::PeerId;
use peat_node_identity::{SharedKey, SharedKeys};
use ring::hmac;
use std::sync::Arc;

const PROOF_INFO: &[u8] = b"peat/mesh/1 shared key proof";

/// A connection as both ends see it, to which proofs are bound.
#[derive(Debug, Clone, Copy)]
pub(super) struct ChannelBinding {
    /// The role of this node.
    pub(super) role: Role,
    pub(super) local: PeerId,
    /// The key that the peer proved in the QUIC handshake.
    pub(super) peer: PeerId,
    /// Keying material that TLS exports for this connection only.
    pub(super) exporter: [u8; 32],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Dialer,
    Acceptor,
}

/// What members prove to each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum MemberKey {
    Shared(SharedKey),
    /// The mesh has no key (`--allow-empty-key`). Members prove the app id alone.
    Empty,
}

/// The shared keys that a node accepts at this moment.
#[derive(Debug)]
pub struct Keyring {
    app_id: String,
    /// Never empty. The first is the one that dialers prove.
    keys: ArcSwap<Vec<MemberKey>>,
}

impl Keyring {
    /// `keys`: None for a mesh without a key.
    pub fn new(app_id: String, keys: Option<&SharedKeys>) -> Self {
        Self { app_id, keys: ArcSwap::from_pointee(keys.map_or_else(|| vec![MemberKey::Empty], accepted_keys)) }
    }

    /// A proof of `key`. None: of the first key of this node.
    pub(super) fn prove(&self, binding: &ChannelBinding, key: Option<&MemberKey>) -> Vec<u8> {
        let keys = self.keys.load();
        let message = message(binding, binding.role, &self.app_id);
        hmac::sign(&proof_key(key.unwrap_or(&keys[0]), &self.app_id), &message).as_ref().to_vec()
    }

    /// The key that the peer proved.
    pub(super) fn verify(&self, binding: &ChannelBinding, proof: &[u8]) -> Result<MemberKey, Refusal> {
        let peer_role = match binding.role {
            Role::Dialer => Role::Acceptor,
            Role::Acceptor => Role::Dialer,
        };
        let message = message(binding, peer_role, &self.app_id);
        let is_proved = |key: &&MemberKey| hmac::verify(&proof_key(key, &self.app_id), &message, proof).is_ok();
        self.keys.load().iter().find(is_proved).cloned().ok_or(Refusal::Proof)
    }

    pub(super) fn contains(&self, key: &MemberKey) -> bool {
        self.keys.load().contains(key)
    }

    pub(super) fn replace(&self, keys: &SharedKeys) {
        self.keys.store(Arc::new(accepted_keys(keys)));
    }
}

fn accepted_keys(keys: &SharedKeys) -> Vec<MemberKey> {
    keys.all().cloned().map(MemberKey::Shared).collect()
}

fn proof_key(key: &MemberKey, app_id: &str) -> hmac::Key {
    let key = match key {
        MemberKey::Shared(key) => key.expose(),
        MemberKey::Empty => &[][..],
    };
    hmac::Key::new(hmac::HMAC_SHA256, &hkdf::derive(app_id.as_bytes(), key, PROOF_INFO))
}

/// The message that `sender` authenticates. All parts but the last have a fixed length, so it is unambiguous.
fn message(binding: &ChannelBinding, sender: Role, app_id: &str) -> Vec<u8> {
    let (dialer, acceptor) = match binding.role {
        Role::Dialer => (binding.local, binding.peer),
        Role::Acceptor => (binding.peer, binding.local),
    };
    let sender: u8 = match sender {
        Role::Dialer => 1,
        Role::Acceptor => 2,
    };
    [&[sender][..], &binding.exporter, &dialer.0, &acceptor.0, app_id.as_bytes()].concat()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// One connection, as its dialer and its acceptor see it.
    pub(crate) fn bindings(exporter: u8) -> (ChannelBinding, ChannelBinding) {
        let (dialer, acceptor) = (PeerId([1; 32]), PeerId([2; 32]));
        let exporter = [exporter; 32];
        (
            ChannelBinding { role: Role::Dialer, local: dialer, peer: acceptor, exporter },
            ChannelBinding { role: Role::Acceptor, local: acceptor, peer: dialer, exporter },
        )
    }

    fn keyring(app_id: &str, keys: &[u8]) -> Keyring {
        let keys: Vec<MemberKey> = keys.iter().map(|key| MemberKey::Shared(SharedKey::from([*key; 32]))).collect();
        Keyring { app_id: app_id.to_owned(), keys: ArcSwap::from_pointee(keys) }
    }

    #[test]
    fn proof_is_valid_at_the_other_end() {
        let (dialer, acceptor) = bindings(9);
        let keys = keyring("harbour", &[1]);
        for (from, to) in [(&dialer, &acceptor), (&acceptor, &dialer)] {
            assert_eq!(keys.verify(to, &keys.prove(from, None)), Ok(MemberKey::Shared(SharedKey::from([1; 32]))));
        }
    }

    #[test]
    fn proof_is_bound_to_key_app_id_connection_role_and_peer() {
        let (dialer, acceptor) = bindings(9);
        let keys = keyring("harbour", &[1]);
        let proof = keys.prove(&dialer, None);
        let refused = Err(Refusal::Proof);
        assert_eq!(keyring("harbour", &[2, 3]).verify(&acceptor, &proof), refused);
        assert_eq!(keyring("harbor", &[1]).verify(&acceptor, &proof), refused);
        assert_eq!(keys.verify(&bindings(8).1, &proof), refused);
        assert_eq!(keys.verify(&dialer, &proof), refused, "reflected to its sender");
        let other_peer = ChannelBinding { peer: PeerId([3; 32]), ..acceptor };
        assert_eq!(keys.verify(&other_peer, &proof), refused);
        assert_eq!(keys.verify(&acceptor, &proof[1..]), refused);
        assert_eq!(keys.verify(&acceptor, &[]), refused);
    }

    #[test]
    fn empty_key_differs_from_key_of_zeros() {
        let (dialer, acceptor) = bindings(9);
        let empty = Keyring::new("harbour".to_owned(), None);
        let proof = empty.prove(&dialer, None);
        assert_eq!(empty.verify(&acceptor, &proof), Ok(MemberKey::Empty));
        assert_eq!(keyring("harbour", &[0]).verify(&acceptor, &proof), Err(Refusal::Proof));
    }

    #[test]
    fn replaced_key_is_no_longer_accepted() {
        let keys = keyring("harbour", &[2, 1]);
        let old = MemberKey::Shared(SharedKey::from([1; 32]));
        assert!(keys.contains(&old));
        keys.keys.store(keyring("harbour", &[2]).keys.load_full());
        assert!(!keys.contains(&old));
    }
}

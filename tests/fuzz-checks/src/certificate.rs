//! Only a member's certificate passes verification, and a trusted root is not itself one.
//!
//! Input: a certificate, which is checked as that of a peer and as a root.

use peat_files::x509::validity;
use peat_node_core::ids::PeerId;
use peat_node_transport::certificate::{MAX_CERTIFICATE_BYTES, TrustBundle};
use std::time::Duration;

const ROOT: &[u8] = include_bytes!("../../../fuzz/corpus/certificate/root.der");
const MESH: &str = "0f9a3c5d-1111-2222-3333-444455556666";
const NOW: Duration = Duration::from_secs(1_800_000_000);
const PEER: PeerId = PeerId([7; 32]);

/// Panics if the property above does not hold.
pub fn check(bytes: &[u8]) {
    let (mesh, refused) = TrustBundle::load([ROOT]);
    assert_eq!(refused, [], "the root of the corpus is one");
    if let Ok(member) = mesh.verify(bytes, &PEER, MESH, NOW, Duration::ZERO) {
        assert!(bytes.len() <= MAX_CERTIFICATE_BYTES && member.spiffe_id.starts_with(&format!("spiffe://{MESH}/")));
        assert_eq!(validity(bytes), Some((member.not_before, member.not_after)));
        assert!((member.not_before..=member.not_after).contains(&NOW));
    }
    let (own, _) = TrustBundle::load([bytes]);
    // A root does not verify as a leaf, not even against itself.
    assert!(own.is_empty() || own.verify(bytes, &PEER, MESH, NOW, Duration::ZERO).is_err());
}

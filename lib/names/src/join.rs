//! The message that a node signs, and the operator verifies, to prove that the node has its private key.

use sha2::{Digest as _, Sha256};

/// Domain separation: no signature made for another purpose is valid here.
const DOMAIN: &[u8] = b"peat join v1\0";

/// Returns `"peat join v1" ‖ 0 ‖ nonce ‖ SHA-256(token) ‖ mesh id ‖ pod UID`.
///
/// `nonce` is from the operator's challenge; the other values are those of the node's hello.
pub fn join_message(nonce: &[u8], token: &[u8], mesh_id: &str, pod_uid: &str) -> Vec<u8> {
    [DOMAIN, nonce, &Sha256::digest(token), mesh_id.as_bytes(), pod_uid.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_has_the_bytes_of_the_protocol() {
        // FIPS 180-2, appendix B.1: SHA-256 of "abc".
        let expected = b"peat join v1\0\
            0123456789abcdef0123456789ABCDEF\
            \xba\x78\x16\xbf\x8f\x01\xcf\xea\x41\x41\x40\xde\x5d\xae\x22\x23\
            \xb0\x03\x61\xa3\x96\x17\x7a\x9c\xb4\x10\xff\x61\xf2\x00\x15\xad\
            meshpod";
        assert_eq!(join_message(b"0123456789abcdef0123456789ABCDEF", b"abc", "mesh", "pod"), expected);
    }
}

//! What the networks below QUIC have in common: UDP, and the relay, whose peers have made-up socket addresses.

use std::fmt::Debug;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// The upper half of made-up addresses: `100::/64`, which no network routes (RFC 6666).
const PREFIX: u128 = 0x100 << 112;

/// Sends single datagrams beside QUIC.
pub(super) trait Sender: Debug + Send + Sync {
    /// A datagram that cannot be sent counts as lost.
    fn send(&self, destination: SocketAddr, source: Option<IpAddr>, contents: &[u8]);
}

/// Whether `address` stands for a peer at the relay.
pub(super) fn is_relayed(address: SocketAddr) -> bool {
    matches!(address.ip(), IpAddr::V6(ip) if ip.to_bits() >> 64 == PREFIX >> 64)
}

pub(super) fn made_up(number: u64) -> SocketAddr {
    (Ipv6Addr::from_bits(PREFIX | u128::from(number)), 1).into()
}

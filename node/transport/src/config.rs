//! The settings of the transport.

use iroh::RelayUrl;
use peat_node_core::event::Address;
use rustls_pki_types::CertificateDer;
use std::net::IpAddr;

/// Sockets, relay and kind of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// UDP port. 0 lets the system choose.
    pub udp_port: u16,
    /// IP address to bind. None: all, IPv4 and IPv6.
    pub bind: Option<IpAddr>,
    /// Relay for peers that cannot be reached directly.
    pub relay: Option<Relay>,
    /// Whether the links of this node are paid by the byte.
    pub is_metered: bool,
    /// Whether the node is a partial replica.
    pub is_partial: bool,
    /// Whether the data directory of the node ends with its pod.
    pub is_ephemeral: bool,
    /// The bytes of memory that the process may take.
    pub memory_limit: usize,
}

/// The relay of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relay {
    /// Scheme, host and port, nothing else.
    pub url: RelayUrl,
    /// Certificate authorities of the relay. None: those that browsers trust.
    pub authorities: Option<Vec<CertificateDer<'static>>>,
}

impl Relay {
    /// The relay as the address of a peer.
    pub fn address(&self) -> Address {
        self.url.to_string()
    }
}

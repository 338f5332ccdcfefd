//! The addresses at which a node says it can be reached.

use std::net::SocketAddr;

use peat_operator_core::discovery::Peer;
use peat_operator_core::names::EndpointId;

use super::error::JoinError;
use super::hello::ProtocolError;
use crate::records::PodRecord;

/// Maximum length of a relay URL, in bytes.
const MAX_RELAY_URL: usize = 512;
/// Maximum number of characters of an invalid address that an error quotes.
const MAX_QUOTED: usize = 64;

/// The addresses of a node. Only their syntax is checked; see [`Self::verify`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeAddresses {
    sockets: Vec<SocketAddr>,
    relay_url: Option<String>,
}

impl NodeAddresses {
    /// Parses the addresses and the relay URL of a message.
    pub(super) fn parse(addresses: &[String], relay_url: String) -> Result<Self, ProtocolError> {
        if addresses.is_empty() || addresses.len() > peat_crds::peer::MAX_ADDRESSES {
            return Err(ProtocolError::AddressCount(addresses.len()));
        }
        let sockets = addresses.iter().map(|text| parse_socket(text)).collect::<Result<_, _>>()?;
        Ok(Self { sockets, relay_url: parse_relay_url(relay_url)? })
    }

    /// Checks that every address belongs to `pod`.
    pub(super) fn verify(&self, pod: &PodRecord) -> Result<(), JoinError> {
        if pod.addresses.is_empty() {
            return Err(JoinError::PodHasNoIp);
        }
        let foreign = self.sockets.iter().find(|socket| !pod.addresses.contains(&socket.ip().to_canonical()));
        foreign.map_or(Ok(()), |socket| Err(JoinError::ForeignAddress(*socket)))
    }

    /// The peer to announce to other nodes. `zone`: of the node's Kubernetes node, if known.
    pub(super) fn to_peer(&self, id: EndpointId, zone: Option<String>) -> Peer {
        let addresses = self.sockets.iter().map(SocketAddr::to_string).collect();
        Peer { id, addresses, relay_url: self.relay_url.clone(), zone }
    }
}

/// Parses one address of a node. Port 0 is refused, because no peer could dial it.
fn parse_socket(text: &str) -> Result<SocketAddr, ProtocolError> {
    let parsed = text.parse::<SocketAddr>().ok().filter(|socket| socket.port() != 0);
    parsed.ok_or_else(|| ProtocolError::Address(text.chars().take(MAX_QUOTED).collect()))
}

fn parse_relay_url(url: String) -> Result<Option<String>, ProtocolError> {
    if url.is_empty() {
        return Ok(None);
    }
    let is_valid = url.len() <= MAX_RELAY_URL
        && url.parse::<axum::http::Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    if is_valid { Ok(Some(url)) } else { Err(ProtocolError::RelayUrl(url.chars().take(MAX_RELAY_URL).collect())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_ip_addresses_with_a_port() {
        let parse = |addresses: &[&str], relay_url: &str| {
            let addresses: Vec<_> = addresses.iter().map(|a| (*a).to_owned()).collect();
            NodeAddresses::parse(&addresses, relay_url.to_owned())
        };
        assert!(parse(&["10.0.0.1:11204", "[fd00::1]:11204"], "https://relay.example").is_ok());
        assert_eq!(parse(&[], ""), Err(ProtocolError::AddressCount(0)));
        assert_eq!(parse(&["10.0.0.1:1"; 9], ""), Err(ProtocolError::AddressCount(9)));
        for invalid in ["ferry:11204", "10.0.0.1", "10.0.0.1:0", ""] {
            assert_eq!(parse(&[invalid], ""), Err(ProtocolError::Address(invalid.into())));
        }
        assert_eq!(parse(&["10.0.0.1:1"], "file:///etc"), Err(ProtocolError::RelayUrl("file:///etc".into())));
    }
}

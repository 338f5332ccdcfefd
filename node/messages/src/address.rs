//! Addresses of hosts, peers and relays.
//!
//! Nodes that cannot reach each other directly meet at a relay, which passes on traffic that it cannot read. A node
//! uses only the relay of its own `--relay`, whatever peers, callers or the operator name.

use iroh::RelayUrl;
use peat_node_core::event::Address;
use std::net::{IpAddr, SocketAddr};

/// Longest name of a host in bytes.
const MAX_HOST_BYTES: usize = 253;

/// Longest URL of a relay in bytes: the longest host name, with scheme and port.
const MAX_RELAY_URL_BYTES: usize = 300;

/// Whether an address is the URL of a relay, valid or not.
pub fn is_relay_url(address: &str) -> bool {
    address.contains("://")
}

/// Whether this node may dial `address`: any `HOST:PORT`, but only its own relay.
pub fn is_dialable(address: &Address, own_relay: Option<&Address>) -> bool {
    !is_relay_url(address) || own_relay == Some(address)
}

/// Parses `https://HOST[:PORT]` or `http://HOST[:PORT]`. Traffic between nodes is encrypted either way.
pub fn parse_relay_url(text: &str) -> Result<RelayUrl, &'static str> {
    let url =
        Some(text).filter(|text| text.len() <= MAX_RELAY_URL_BYTES).and_then(|text| text.parse::<RelayUrl>().ok());
    url.filter(has_only_host_and_port)
        .ok_or("is not https://HOST[:PORT] or http://HOST[:PORT], without name, password and path")
}

/// Whether `url` names an HTTP or HTTPS server and nothing else. Other nodes learn the URL, so it must have no login.
fn has_only_host_and_port(url: &RelayUrl) -> bool {
    matches!(url.scheme(), "https" | "http")
        && url.host_str().is_some_and(|host| !host.is_empty())
        && url.username().is_empty()
        && url.password().is_none()
        && url.path() == "/"
        && url.query().is_none()
        && url.fragment().is_none()
}

/// Parses `HOST:PORT` or the URL of a relay, which is normalised so that equal addresses have equal texts.
pub fn parse_peer_address(text: &str) -> Result<Address, &'static str> {
    if is_relay_url(text) {
        Ok(parse_relay_url(text)?.to_string())
    } else {
        check_host_port(text).map(|()| text.to_owned())
    }
}

/// Checks `HOST:PORT`, where the host is a name or an IP address, IPv6 in brackets.
pub fn check_host_port(text: &str) -> Result<(), &'static str> {
    const INVALID: &str = "is not HOST:PORT (IPv6 in brackets)";
    if text.parse::<SocketAddr>().is_ok_and(|address| address.port() != 0) {
        return Ok(());
    }
    let (host, port) = text.rsplit_once(':').ok_or(INVALID)?;
    let is_name = !host.is_empty()
        && host.len() <= MAX_HOST_BYTES
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_'));
    let is_port = port.parse::<u16>().is_ok_and(|port| port != 0);
    // `10.0.1` is a mistyped address, not a name.
    let is_mistyped_ip =
        host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') && host.parse::<IpAddr>().is_err();
    if is_name && is_port && !is_mistyped_ip { Ok(()) } else { Err(INVALID) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_port_needs_both_parts() {
        for valid in ["1.2.3.4:5", "[fd00::1]:5", "peat-0.peat.svc:11204", "localhost:1"] {
            assert_eq!(check_host_port(valid), Ok(()), "{valid}");
        }
        for invalid in ["", ":1", "1.2.3.4", "1.2.3.4:0", "1.2.3:5", "::1:5", "a b:1", "host:99999", "host:"] {
            assert!(check_host_port(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn relay_url_has_only_host_and_port() {
        for valid in
            ["https://relay.example", "https://relay.example:8443/", "http://10.0.0.1:3340", "https://[fd00::1]"]
        {
            let address = parse_peer_address(valid).unwrap();
            assert!(is_relay_url(&address) && parse_relay_url(valid).unwrap().to_string() == address, "{valid}");
        }
        assert_eq!(parse_peer_address("https://Relay.example:443"), parse_peer_address("https://relay.example/"));
        for invalid in [
            "ftp://relay.example",
            "https://",
            "https://name:secret@relay.example",
            "https://relay.example/path",
            "https://relay.example?key=1",
            "https://relay.example#top",
            &format!("https://{}.example", "x".repeat(MAX_RELAY_URL_BYTES)),
        ] {
            assert!(parse_relay_url(invalid).is_err() && parse_peer_address(invalid).is_err(), "{invalid}");
        }
        assert_eq!(parse_peer_address("harbour.example:7000").unwrap(), "harbour.example:7000");
    }
}

//! The DNS-SD service by which nodes announce themselves on the local network.

use super::candidates::Candidate;
use super::metrics::Ignored;
use peat_node_core::ids::PeerId;
use peat_node_identity::is_public_key;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// Service type.
pub(super) const SERVICE_TYPE: &str = "_peat-sidecar._udp.local.";
/// Key of the mesh's name in the TXT record.
pub(super) const APP_ID: &str = "app_id";
/// Key of the endpoint id in the TXT record.
pub(super) const ENDPOINT_ID: &str = "endpoint_id";
/// Key in the TXT record of a node that holds only a part.
pub(super) const PARTIAL: &str = "partial";

/// The addresses of this machine at which a UDP port is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BoundAddresses {
    All,
    AllIpv4,
    AllIpv6,
    One(IpAddr),
}

/// The ports to announce. Each needs a service instance of its own, because an SRV record has one port. IPv4 and IPv6
/// have different ports if the system chose them.
pub(super) fn announced_ports(bound: &[SocketAddr]) -> BTreeMap<u16, BoundAddresses> {
    let mut ports = BTreeMap::new();
    for socket in bound {
        let addresses = match socket.ip() {
            ip if !ip.is_unspecified() => BoundAddresses::One(ip),
            IpAddr::V4(_) => BoundAddresses::AllIpv4,
            IpAddr::V6(_) => BoundAddresses::AllIpv6,
        };
        // IPv4 and IPv6 usually have the same port.
        ports.entry(socket.port()).and_modify(|both| *both = BoundAddresses::All).or_insert(addresses);
    }
    ports
}

/// A received service instance.
#[derive(Debug, Clone)]
pub(super) struct Announcement<'a> {
    pub(super) app_id: Option<&'a str>,
    pub(super) endpoint_id: Option<&'a str>,
    pub(super) port: u16,
    pub(super) addresses: Vec<AnnouncedAddress>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct AnnouncedAddress {
    pub(super) ip: IpAddr,
    /// Whether it was received on the loopback interface, so from this machine.
    pub(super) from_loopback: bool,
}

impl AnnouncedAddress {
    /// Whether the address can lead to the node that announced it.
    ///
    /// A loopback address of another machine would lead to this one. Link-local addresses of IPv6 are excluded, because
    /// Iroh 1.4 may choose one among several and then receives no answer.
    fn is_dialable(&self) -> bool {
        let is_link_local = matches!(self.ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        let is_other_loopback = self.ip.is_loopback() && !self.from_loopback;
        !(is_link_local || is_other_loopback || self.ip.is_unspecified() || self.ip.is_multicast())
    }
}

/// This node, to distinguish its own announcements and those of its mesh from others.
#[derive(Debug, Clone)]
pub(super) struct LocalNode {
    pub(super) id: PeerId,
    pub(super) app_id: String,
}

impl LocalNode {
    /// The peer that sent an announcement, if it is valid and from another node of this mesh.
    pub(super) fn accept(&self, announcement: Announcement<'_>) -> Result<Candidate, Ignored> {
        let Announcement { app_id, endpoint_id, port, addresses } = announcement;
        let peer = endpoint_id.and_then(|text| PeerId::parse(text).ok()).filter(is_public_key);
        match (peer, app_id) {
            (Some(peer), _) if peer == self.id => Err(Ignored::Own),
            (_, Some(app_id)) if app_id != self.app_id => Err(Ignored::OtherMesh),
            (Some(peer), Some(_)) if port != 0 => {
                let dialable = addresses.iter().filter(|address| address.is_dialable());
                let candidate =
                    Candidate { peer, addresses: dialable.map(|at| SocketAddr::new(at.ip, port)).collect() };
                if candidate.addresses.is_empty() { Err(Ignored::NoAddress) } else { Ok(candidate) }
            }
            (Some(_) | None, _) => Err(Ignored::Malformed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";

    fn address(ip: &str, from_loopback: bool) -> AnnouncedAddress {
        AnnouncedAddress { ip: ip.parse().unwrap(), from_loopback }
    }

    fn announcement(addresses: Vec<AnnouncedAddress>) -> Announcement<'static> {
        Announcement { app_id: Some("coast"), endpoint_id: Some(KEY), port: 7, addresses }
    }

    fn local() -> LocalNode {
        LocalNode { id: PeerId([9; 32]), app_id: "coast".to_owned() }
    }

    #[test]
    fn each_port_is_announced_once() {
        let sockets = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<SocketAddr>>();
        let ports = |texts: &[&str]| announced_ports(&sockets(texts)).into_iter().collect::<Vec<_>>();
        assert_eq!(ports(&["0.0.0.0:7", "[::]:7"]), [(7, BoundAddresses::All)]);
        assert_eq!(ports(&["0.0.0.0:8", "[::]:7"]), [(7, BoundAddresses::AllIpv6), (8, BoundAddresses::AllIpv4)]);
        assert_eq!(ports(&["10.0.0.1:7"]), [(7, BoundAddresses::One("10.0.0.1".parse().unwrap()))]);
    }

    #[test]
    fn only_dialable_addresses_are_accepted() {
        let addresses = vec![address("10.0.0.1", false), address("fe80::1", false), address("fd00::1", false)];
        let candidate = local().accept(announcement(addresses)).unwrap();
        let texts: Vec<_> = candidate.addresses.iter().map(ToString::to_string).collect();
        assert_eq!(texts, ["10.0.0.1:7", "[fd00::1]:7"]);
        for (ip, from_loopback, is_accepted) in [
            ("127.0.0.1", true, true),
            ("127.0.0.1", false, false),
            ("::1", false, false),
            ("0.0.0.0", false, false),
            ("224.0.0.251", false, false),
        ] {
            let accepted = local().accept(announcement(vec![address(ip, from_loopback)]));
            assert_eq!(accepted.is_ok(), is_accepted, "{ip}");
        }
    }

    #[test]
    fn announcements_of_other_nodes_and_meshes_are_ignored_with_a_reason() {
        let local = LocalNode { id: PeerId::parse(KEY).unwrap(), ..local() };
        let other = "3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c";
        let valid = Announcement { endpoint_id: Some(other), ..announcement(vec![address("10.0.0.1", false)]) };
        for (app_id, endpoint_id, port, reason) in [
            (Some("coast"), Some(KEY), 7, Some(Ignored::Own)),
            (Some("else"), Some(other), 7, Some(Ignored::OtherMesh)),
            (None, Some(other), 7, Some(Ignored::Malformed)),
            (Some("coast"), None, 7, Some(Ignored::Malformed)),
            (Some("coast"), Some("d75a98"), 7, Some(Ignored::Malformed)),
            // 32 bytes that are not a public key.
            (Some("coast"), Some(&"02".repeat(32)), 7, Some(Ignored::Malformed)),
            (Some("coast"), Some(other), 0, Some(Ignored::Malformed)),
            (Some("coast"), Some(other), 7, None),
        ] {
            let announcement = Announcement { app_id, endpoint_id, port, ..valid.clone() };
            assert_eq!(local.accept(announcement).err(), reason, "{app_id:?} {endpoint_id:?} {port}");
        }
        assert_eq!(local.accept(Announcement { addresses: vec![], ..valid }), Err(Ignored::NoAddress));
    }
}

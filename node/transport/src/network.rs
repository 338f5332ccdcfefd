//! The addresses of this machine, and their changes.

use iroh::Watcher as _;
use netwatch::interfaces::IpNet;
use netwatch::ip::LocalAddresses;
use netwatch::netmon::Monitor;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use tracing::debug;

/// The way to an address.
#[derive(Debug)]
pub(super) struct Route {
    /// The one whose address the system would send from.
    pub(super) interface: String,
    /// Whether the address is in a network of that interface, and not behind a router.
    pub(super) is_on_link: bool,
}

/// Follows the network interfaces. Where the system does not allow that, the machine seems to have no address.
#[derive(Debug, Default)]
pub(super) struct Interfaces(Option<Monitor>);

impl Interfaces {
    pub(super) async fn watch() -> Self {
        Self(Monitor::new().await.inspect_err(|error| debug!(%error, "cannot watch the network interfaces")).ok())
    }

    /// Where these sockets can be reached. Loopback addresses only if there is no other.
    pub(super) fn addresses(&self, sockets: &[SocketAddr]) -> Vec<SocketAddr> {
        let local = self.0.as_ref().map(|monitor| monitor.interface_state().get().local_addresses);
        let ips = local.map(|LocalAddresses { regular, loopback }| if regular.is_empty() { loopback } else { regular });
        let mut addresses = Vec::new();
        for socket in sockets {
            if socket.ip().is_unspecified() {
                // Such a socket listens at every address of its family.
                let ips = ips.iter().flatten().filter(|ip| ip.is_ipv4() == socket.is_ipv4());
                addresses.extend(ips.map(|ip| SocketAddr::new(*ip, socket.port())));
            } else {
                addresses.push(*socket);
            }
        }
        addresses
    }

    /// None without a route. It sends nothing.
    pub(super) fn towards(&self, destination: SocketAddr) -> Option<Route> {
        let any: IpAddr =
            if destination.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(destination).ok()?;
        let source = socket.local_addr().ok()?.ip();
        let mut interfaces = self.0.as_ref()?.interface_state().get().interfaces.into_values();
        let interface = interfaces.find(|it| it.addrs().any(|network| network.addr() == source))?;
        let is_on_link = interface.addrs().any(|network| match (network, destination.ip().to_canonical()) {
            (IpNet::V4(net), IpAddr::V4(ip)) => net.contains(&ip),
            (IpNet::V6 { net, .. }, IpAddr::V6(ip)) => net.contains(&ip),
            _ => false,
        });
        Some(Route { interface: interface.name().to_owned(), is_on_link })
    }

    /// Calls `changed` whenever the addresses or the default route have changed. Never resolves.
    pub(super) async fn on_change<F: Future>(&self, changed: impl Fn() -> F) {
        if let Some(mut states) = self.0.as_ref().map(Monitor::interface_state) {
            let mut last = states.get();
            while let Ok(state) = states.updated().await {
                if (&state.local_addresses, &state.default_route_interface)
                    != (&last.local_addresses, &last.default_route_interface)
                {
                    changed().await;
                }
                last = state;
            }
        }
        std::future::pending().await
    }
}

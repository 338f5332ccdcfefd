//! The addresses of this machine, and their changes.

use iroh::Watcher as _;
use netwatch::ip::LocalAddresses;
use netwatch::netmon::Monitor;
use std::net::SocketAddr;
use tracing::debug;

/// Follows the network interfaces. Where the system does not allow that, the machine seems to have no address.
#[derive(Debug)]
pub(super) struct Interfaces(Option<Monitor>);

impl Interfaces {
    pub(super) async fn watch() -> Self {
        Self(Monitor::new().await.inspect_err(|error| debug!(%error, "cannot watch the network interfaces")).ok())
    }

    /// Where these sockets can be reached. Loopback addresses only if there is no other.
    pub(super) fn addresses(&self, sockets: &[SocketAddr]) -> Vec<SocketAddr> {
        let local = self.0.as_ref().map(|monitor| monitor.interface_state().get().local_addresses);
        let ips = local.map(|LocalAddresses { regular, loopback }| if regular.is_empty() { loopback } else { regular });
        let of_socket = |socket: &SocketAddr| -> Vec<SocketAddr> {
            if !socket.ip().is_unspecified() {
                return vec![*socket];
            }
            let ips = ips.iter().flatten().filter(|ip| ip.is_ipv4() == socket.is_ipv4());
            ips.map(|ip| SocketAddr::new(*ip, socket.port())).collect()
        };
        sockets.iter().flat_map(of_socket).collect()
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

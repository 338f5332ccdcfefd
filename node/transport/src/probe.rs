//! A connected site finds out which addresses of its hub answer, before it depends on one of them.

use super::Transport;
use super::dial::resolve;
use super::echo::ECHO_INTERVAL;
use peat_node_core::event::Address;
use peat_node_core::ids::PeerId;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;

/// Enough for seven requests, also on a link that loses many.
const TIMEOUT: Duration = Duration::from_secs(20);
const LONGEST_INTERVAL: Duration = Duration::from_secs(4);

/// What is at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// The present connection uses it.
    InUse,
    /// Some node answers there. That does not show which.
    Answers,
    /// Nothing answers, or the name cannot be resolved.
    Silent,
}

impl Transport {
    /// Probes an `address` of the hub, while this node is connected to its `gateway` at the socket `in_use`.
    pub async fn probe(&self, gateway: PeerId, address: &Address, in_use: SocketAddr) -> Reach {
        let sockets = resolve(&self.0, &[address]).await.sockets;
        if sockets.contains(&in_use) {
            return Reach::InUse;
        }
        if sockets.is_empty() {
            return Reach::Silent;
        }
        match timeout(TIMEOUT, self.0.echo(gateway, &sockets, (ECHO_INTERVAL, LONGEST_INTERVAL))).await {
            Ok(_) => Reach::Answers,
            Err(_) => Reach::Silent,
        }
    }
}

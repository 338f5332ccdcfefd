//! Looks for a cheaper path to a peer while the connection to it costs money. The engine prefers the newer connection.
//!
//! A free path is cheaper. So is one that only mDNS has found, although its bytes still count: nobody has said that it is
//! free.

use crate::Shared;
use crate::datagram::is_relayed;
use crate::dial::{dial_at, resolve};
use crate::echo::ECHO_INTERVAL;
use peat_node_core::PeerView;
use peat_node_core::event::{Address, Direction};
use peat_node_core::ids::PeerId;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::info;

/// The free addresses are asked once in this time. The others are asked with exponential back-off.
const ROUND: Duration = Duration::from_secs(10);
const MOST_ROUNDS_BETWEEN: u32 = 64;

/// All that a search depends on. It begins again when this changes, and only then resolves names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Search {
    peer: PeerId,
    present: SocketAddr,
    addresses: Vec<Address>,
    local: Vec<SocketAddr>,
    network_changes: u64,
}

impl Search {
    pub(super) fn new(view: &PeerView, present: SocketAddr, network_changes: u64) -> Self {
        let local = view.local_addresses.iter().filter_map(|address| address.parse().ok()).collect();
        Self { peer: view.peer, present, addresses: view.addresses.clone(), local, network_changes }
    }
}

pub(super) async fn run(shared: Arc<Shared>, Search { peer, present, addresses, local, .. }: Search) {
    let has_free_paths = !shared.paths().tariff.free.is_empty();
    if !has_free_paths && (local.is_empty() || local.contains(&present)) {
        return;
    }
    let direct = resolve(&shared, &Vec::from_iter(&addresses)).await.sockets;
    let relay = shared.endpoints.relay().filter(|relay| addresses.contains(&relay.url().to_string()));
    let mut sockets = Vec::from_iter(direct.iter().copied().chain(relay.and_then(|relay| relay.address_of(peer))));
    for round in 1_u32.. {
        let asks_local = !local.contains(&present) && (round.is_power_of_two() || round % MOST_ROUNDS_BETWEEN == 0);
        let cheaper = Vec::from_iter(
            sockets.iter().copied().filter(|socket| shared.is_free(*socket) || (asks_local && local.contains(socket))),
        );
        let end = Instant::now() + ROUND;
        if let Ok(echo) = timeout_at(end, shared.echo(peer, &cheaper, (ECHO_INTERVAL * 4, ROUND))).await {
            match dial_at(&shared, peer, echo).await {
                Ok(connection) => {
                    let path = if is_relayed(echo.address) { "the relay".to_owned() } else { echo.address.to_string() };
                    info!(peer = %peer.short(), path, "the node moves to a cheaper path");
                    let serving = Arc::clone(&shared);
                    let direct = direct.clone();
                    shared.tasks.spawn(async move { serving.serve(connection, Direction::Out, &direct).await });
                }
                // Each further attempt might cost a handshake.
                Err(error) if error.is_permanent() || !shared.is_free(echo.address) => {
                    sockets.retain(|socket| *socket != echo.address);
                }
                Err(_) => {}
            }
        }
        sleep_until(end).await;
    }
}

//! The relay of `--relay`, as one more network that carries datagrams.
//!
//! Each peer at the relay gets a [made-up socket address](made_up), so echoes, QUIC and the mesh handshake work there
//! as they do over UDP. See `docs/adr/0013-one-relay.md`.

mod client;
mod proxy;
mod session;
mod socket;
mod tunnel;

pub(super) use client::Client;
pub(super) use socket::Socket;

use super::config::Proxy;
use super::datagram::{Sender, made_up};
use crate::config;
use bytes::Bytes;
use iroh::{EndpointId, RelayUrl};
use iroh_relay::tls::{CaTlsConfig, default_provider};
use peat_node_core::ids::PeerId;
use peat_node_identity::Identity;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::{mpsc, watch};

/// Most peers with an address. Anybody at the relay may send a datagram.
const MAX_ROUTES: usize = 8192;

/// Datagrams that may wait for the relay, and those that may wait for QUIC.
const QUEUED: usize = 256;

/// Why a node that has just started is not at the relay.
const CONNECTING: &str = "it is still connecting";

#[derive(Debug, Clone, Copy)]
struct Route {
    id: EndpointId,
    used: Instant,
    /// How often the relay has said that this peer has left.
    departures: u64,
}

/// The peers behind the made-up addresses.
#[derive(Debug, Default)]
struct Routes {
    hasher: RandomState,
    by_address: HashMap<SocketAddr, Route>,
}

impl Routes {
    /// The address of a peer is the same each time, also after its route was forgotten.
    fn get(&mut self, id: EndpointId) -> (SocketAddr, &mut Route) {
        if self.by_address.len() >= MAX_ROUTES {
            let mut times: Vec<_> = self.by_address.values().map(|route| route.used).collect();
            let median = *times.select_nth_unstable(MAX_ROUTES / 2).1;
            self.by_address.retain(|_, route| route.used > median);
        }
        let address = made_up(self.hasher.hash_one(id));
        let used = Instant::now();
        let route = self.by_address.entry(address).or_insert(Route { id, used, departures: 0 });
        route.used = used;
        (address, route)
    }
}

#[derive(Debug)]
struct State {
    /// How often this node has arrived at the relay or left it.
    changes: u64,
    /// Why it is not there.
    problem: Option<String>,
    /// Where it was last. None with a proxy, whose address says nothing about the path behind it.
    address: Option<SocketAddr>,
}

/// Where the relay is.
#[derive(Debug)]
pub(super) struct Server {
    url: RelayUrl,
    /// Verifies the certificate of the relay.
    pub(super) tls: rustls::ClientConfig,
}

impl Server {
    fn new(config: &config::Relay, proxy: &Proxy) -> io::Result<Self> {
        let authorities = config.authorities.clone().map_or_else(CaTlsConfig::default, CaTlsConfig::custom_roots);
        let authorities = authorities.with_extra_roots(proxy.authorities.clone());
        Ok(Self { url: config.url.clone(), tls: authorities.client_config(default_provider())? })
    }

    /// The host, as a resolver and TLS take it.
    pub(super) fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default().trim_matches(['[', ']'])
    }
}

/// What the tasks of a node share of its relay.
#[derive(Debug)]
pub(super) struct Relay {
    /// A site changes it while it looks for its hub.
    server: watch::Sender<Arc<Server>>,
    proxy: Proxy,
    routes: Mutex<Routes>,
    outgoing: mpsc::Sender<(EndpointId, Bytes)>,
    state: watch::Sender<State>,
}

impl Relay {
    /// Also returns the socket for QUIC, and the client, which must be run.
    pub(super) fn new(
        identity: &Identity,
        config: &config::Relay,
        proxy: Proxy,
    ) -> io::Result<(Arc<Self>, Socket, Client)> {
        let (outgoing, to_send) = mpsc::channel(QUEUED);
        let (incoming, received) = mpsc::channel(QUEUED);
        let relay = Arc::new(Self {
            server: watch::Sender::new(Arc::new(Server::new(config, &proxy)?)),
            proxy,
            routes: Mutex::default(),
            outgoing,
            state: watch::Sender::new(State { changes: 0, problem: Some(CONNECTING.to_owned()), address: None }),
        });
        let client = Client { relay: Arc::clone(&relay), key: identity.secret(), to_send, incoming };
        Ok((Arc::clone(&relay), Socket { relay, received }, client))
    }

    pub(super) fn url(&self) -> RelayUrl {
        self.server().url.clone()
    }

    /// Leaves the present relay for another one.
    pub(super) fn replace(&self, config: &config::Relay) -> io::Result<()> {
        self.server.send_replace(Arc::new(Server::new(config, &self.proxy)?));
        Ok(())
    }

    pub(super) fn server(&self) -> Arc<Server> {
        Arc::clone(&self.server.borrow())
    }

    /// Where its packets really go. None before the first connection, and with a proxy.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.state.borrow().address
    }

    /// The made-up address of `peer`. None if its endpoint id is no public key.
    pub(super) fn address_of(&self, peer: PeerId) -> Option<SocketAddr> {
        Some(self.routes().get(EndpointId::from_bytes(&peer.0).ok()?).0)
    }

    /// Changes whenever datagrams to the peer at `address` may have been lost. Otherwise the relay delivers all.
    pub(super) fn interruptions(&self, address: SocketAddr) -> u64 {
        let changes = self.state.borrow().changes;
        changes + self.routes().by_address.get(&address).map_or(0, |route| route.departures)
    }

    /// Resolves when this node is connected to the relay.
    pub(super) async fn connected(&self) {
        let _ = self.state.subscribe().wait_for(|state| state.problem.is_none()).await;
    }

    /// Why this node is not connected to the relay, as a sentence for people.
    pub(super) fn problem(&self) -> Option<String> {
        self.state
            .borrow()
            .problem
            .as_ref()
            .map(|problem| format!("this node is not connected to the relay: {problem}"))
    }

    fn peer_at(&self, address: SocketAddr) -> Option<EndpointId> {
        self.routes().by_address.get(&address).map(|route| route.id)
    }

    fn routes(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Sender for Relay {
    fn send(&self, destination: SocketAddr, _source: Option<IpAddr>, contents: &[u8]) {
        if let Some(id) = self.peer_at(destination) {
            let _ = self.outgoing.try_send((id, Bytes::copy_from_slice(contents)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::datagram::is_relayed;
    use iroh::SecretKey;

    #[test]
    fn strangers_at_the_relay_take_bounded_memory_and_no_route_that_is_in_use() {
        let id = |number: usize| {
            let mut secret = [0; 32];
            secret[..8].copy_from_slice(&(number as u64).to_le_bytes());
            SecretKey::from_bytes(&secret).public()
        };
        let (mut routes, busy) = (Routes::default(), id(0));
        let (address, route) = routes.get(busy);
        route.departures = 7;
        for number in 1..MAX_ROUTES + 100 {
            assert!(is_relayed(routes.get(id(number)).0));
            assert_eq!(routes.get(busy).0, address);
        }
        assert!(routes.by_address.len() < MAX_ROUTES && routes.get(busy).1.departures == 7);
        assert!(!is_relayed("[::1]:1".parse().unwrap()) && !is_relayed("1.0.0.0:1".parse().unwrap()));
    }
}

//! A machine that reaches only another site connects to its hub through that one.
//!
//! The site forwards the datagrams of that connection, and can neither read nor change what they carry. It does so only
//! for a machine whose certificate names its partition, so the hub decides who may use whose link. The datagrams travel on
//! the stream of [notices](super::notices). At the machine, a local UDP socket stands for the gateway, so that dials and
//! connections work as they do anywhere. See `docs/adr/0050-forwarding.md`.

use super::credentials::PeerProof;
use super::sites::{FederatedPeer, Sites};
use super::{Shared, Transport};
use peat_federation::Certificate;
use peat_node_core::event::Address;
use peat_node_core::ids::PeerId;
use peat_proto::membership::forwarded::Content;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tracing::{info, warn};

/// Datagrams that may wait in each direction. Further ones count as lost.
const QUEUED: usize = 256;

/// More than any datagram of the mesh has.
const MAX_DATAGRAM: usize = 1500;

/// How often a site looks which gateway it is connected to.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A way to a gateway through another site.
#[derive(Debug)]
struct Detour {
    /// `through SITE`, which a dial takes as an address.
    name: Address,
    gateway: PeerId,
}

/// The detours of this machine, by the local socket that stands for each.
#[derive(Debug, Default)]
pub(super) struct Detours(Mutex<BTreeMap<SocketAddr, Detour>>);

impl Detours {
    /// None unless `socket` stands for a detour.
    pub(super) fn name_of(&self, socket: SocketAddr) -> Option<Address> {
        self.lock().get(&socket).map(|detour| detour.name.clone())
    }

    pub(super) fn sockets_of(&self, name: &str) -> Vec<SocketAddr> {
        self.lock().iter().filter(|(_, detour)| detour.name == name).map(|(socket, _)| *socket).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Detour>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Transport {
    /// The gateways that this machine can dial through other sites, each with the address for that.
    pub fn detours(&self) -> Vec<(PeerId, Address)> {
        self.0.detours.lock().values().map(|detour| (detour.gateway, detour.name.clone())).collect()
    }
}

/// One end of the queues between a [`Forwarder`] and the stream.
pub(super) struct Queues {
    pub(super) sender: mpsc::Sender<Content>,
    pub(super) receiver: mpsc::Receiver<Content>,
}

/// Whether the hub has put `machine` behind `site`.
fn is_behind(machine: &Certificate, site: &Certificate) -> bool {
    let partition = format!("*:{}", site.name);
    let mut entries = machine.grants.iter().flat_map(|grants| grants.read.iter().chain(&grants.write));
    !machine.is_cluster && entries.any(|entry| *entry == partition)
}

/// The forwarding on one connection between two sites. Each may be behind the other.
pub(super) struct Forwarder<'a> {
    shared: &'a Shared,
    /// The name of the other site.
    site: &'a str,
    is_peer_behind: bool,
    is_behind_peer: bool,
    queues: Queues,
    /// Where the peer's datagrams go: the gateway that this node was connected to last.
    exit: Option<Exit>,
    /// Where this node sends its own, once the peer has named a gateway.
    entrance: Option<UdpSocket>,
}

struct Exit {
    gateway: PeerId,
    address: SocketAddr,
    socket: UdpSocket,
}

impl<'a> Forwarder<'a> {
    /// None unless one side is behind the other. Also returns the queues for the stream.
    pub(super) fn new(shared: &'a Shared, sites: &Sites, federated: &'a FederatedPeer) -> Option<(Self, Queues)> {
        let peer = federated.fellow_site()?;
        let own = sites.current()?.trust.site()?;
        let is_peer_behind = is_behind(peer, &own);
        let is_behind_peer = is_behind(&own, peer);
        if !is_peer_behind && !is_behind_peer {
            return None;
        }
        let (to_stream, from_forwarder) = mpsc::channel(QUEUED);
        let (to_forwarder, from_stream) = mpsc::channel(QUEUED);
        let queues = Queues { sender: to_stream, receiver: from_stream };
        let forwarder =
            Self { shared, site: &peer.name, is_peer_behind, is_behind_peer, queues, exit: None, entrance: None };
        Some((forwarder, Queues { sender: to_forwarder, receiver: from_forwarder }))
    }

    /// Returns when the stream has ended, or a socket cannot be bound.
    pub(super) async fn run(mut self) {
        if let Err(error) = self.forward().await {
            warn!(site = self.site, %error, "cannot forward a connection to the hub");
        }
    }

    async fn forward(&mut self) -> io::Result<()> {
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        loop {
            tokio::select! {
                _ = checks.tick(), if self.is_peer_behind => self.follow_gateway().await?,
                content = self.queues.receiver.recv() => match content {
                    Some(content) => self.handle(content).await?,
                    None => return Ok(()),
                },
                datagram = receive(self.exit.as_ref().map(|exit| &exit.socket)) => {
                    self.count(&datagram);
                    let _ = self.queues.sender.try_send(Content::FromHub(datagram));
                }
                datagram = receive(self.entrance.as_ref()) => drop(self.queues.sender.try_send(Content::ToHub(datagram))),
            }
        }
    }

    /// A datagram that cannot be sent counts as lost.
    async fn handle(&mut self, content: Content) -> io::Result<()> {
        match (content, &self.exit, &self.entrance) {
            (Content::Gateway(id), _, _) if self.is_behind_peer => {
                if let Ok(id) = id.try_into() {
                    self.open_detour(PeerId(id)).await?;
                }
            }
            (Content::ToHub(datagram), Some(exit), _) if datagram.len() <= MAX_DATAGRAM => {
                self.count(&datagram);
                let _ = exit.socket.send(&datagram).await;
            }
            (Content::FromHub(datagram), _, Some(entrance)) => drop(entrance.send(&datagram).await),
            // The peer has no right to it.
            (Content::Gateway(_) | Content::ToHub(_) | Content::FromHub(_), _, _) => {}
        }
        Ok(())
    }

    /// Forwarded datagrams are on the same bill as this node's own.
    fn count(&self, datagram: &[u8]) {
        if let Some(exit) = &self.exit {
            self.shared.count_sent(exit.gateway, 1, datagram.len() as u64, exit.address);
        }
    }

    /// The exit stays while the hub is away, so that the peer's connection can outlast that.
    async fn follow_gateway(&mut self) -> io::Result<()> {
        let Some((gateway, address)) = self.connected_gateway() else { return Ok(()) };
        let Some(endpoint) = self.shared.endpoints.towards(address) else { return Ok(()) };
        if self.exit.as_ref().is_some_and(|exit| (exit.gateway, exit.address) == (gateway, address)) {
            return Ok(());
        }
        let socket = UdpSocket::bind((endpoint.address.ip(), 0)).await?;
        // Without a route there, the next check tries again.
        if socket.connect(address).await.is_ok() {
            info!(site = self.site, %address, "another site may connect to the hub through this node");
            self.exit = Some(Exit { gateway, address, socket });
            let _ = self.queues.sender.send(Content::Gateway(gateway.0.to_vec())).await;
        }
        Ok(())
    }

    /// None unless this node reaches the hub by itself, over UDP.
    fn connected_gateway(&self) -> Option<(PeerId, SocketAddr)> {
        let connections = self.shared.connections();
        let to_hub = connections.values().filter(|live| matches!(&live.proof, PeerProof::Federated(it) if it.is_hub()));
        let mut to_hub = to_hub.map(|live| &live.connection);
        let direct = to_hub.find(|it| !it.is_relayed() && self.shared.detours.name_of(it.address).is_none())?;
        Some((direct.peer, direct.address))
    }

    async fn open_detour(&mut self, gateway: PeerId) -> io::Result<()> {
        let Some(endpoint) = self.shared.endpoints.direct().next() else { return Ok(()) };
        let ip = match endpoint.address.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        let socket = UdpSocket::bind((ip, 0)).await?;
        // So no other process can use it.
        socket.connect((ip, endpoint.address.port())).await?;
        self.close_detour();
        self.shared
            .detours
            .lock()
            .insert(socket.local_addr()?, Detour { name: format!("through {}", self.site), gateway });
        self.entrance = Some(socket);
        Ok(())
    }

    /// Also ends the connection that has used it, which would otherwise wait for its timeout.
    fn close_detour(&mut self) {
        if let Some(Ok(socket)) = self.entrance.take().map(|entrance| entrance.local_addr()) {
            self.shared.detours.lock().remove(&socket);
            let connections = self.shared.connections();
            let using = connections.values().filter(|live| live.connection.address == socket);
            using.for_each(|live| super::close::CloseCode::PATH_LOST.close(&live.connection));
        }
    }
}

impl Drop for Forwarder<'_> {
    fn drop(&mut self) {
        self.close_detour();
    }
}

/// The next datagram. Never resolves without a socket.
async fn receive(socket: Option<&UdpSocket>) -> Vec<u8> {
    let Some(socket) = socket else { return std::future::pending().await };
    let mut datagram = Vec::with_capacity(MAX_DATAGRAM);
    // An error reports that an earlier datagram was not delivered.
    while socket.recv_buf(&mut datagram).await.is_err() {}
    datagram
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_federation::Grants;

    #[test]
    fn only_a_machine_that_names_the_partition_of_a_site_is_behind_it() {
        let ship = Certificate { name: "ship".to_owned(), ..Certificate::default() };
        let with = |entry: &str, is_cluster| {
            let grants = Some(Grants { read: vec![entry.to_owned()], write: Vec::new() });
            is_behind(&Certificate { grants, is_cluster, ..Certificate::default() }, &ship)
        };
        assert!(with("*:ship", false));
        assert!(!with("*:ship", true) && !with("*", false) && !with("logs:ship", false) && !with("*:ship2", false));
    }
}

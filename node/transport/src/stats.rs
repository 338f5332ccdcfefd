//! Statistics of live connections, and traffic totals of the process.
//!
//! Bytes are UDP payload, except for those spent on a peer: these include the headers, as a bill does.

use super::connection::Connection;
use super::datagram::is_relayed;
use super::history::History;
use super::tariff::PathTerms;
use peat_node_core::allowance::Allowance;
use peat_node_core::capability::Capabilities;
use peat_node_core::ids::{ConnId, PeerId};
use peat_node_messages::{ConnectionInfo, Contact, MeteredUse, RelayStatus, Svid, Traffic, TrafficStats};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// Peers whose history is remembered. At this number, those that were seen longest ago are forgotten.
const MAX_PEERS: usize = 8192;

#[derive(Debug)]
struct Entry {
    connection: Connection,
    since: SystemTime,
    version: u16,
    capabilities: Capabilities,
    certificate: Option<Svid>,
    /// The name of the [detour](super::forward) that it takes.
    detour: Option<String>,
    terms: PathTerms,
}

#[derive(Debug, Default)]
struct Connections {
    live: BTreeMap<ConnId, Entry>,
    /// The same connections, by their peers.
    by_peer: BTreeSet<(PeerId, ConnId)>,
    /// Bytes on all closed connections.
    closed: TrafficStats,
    histories: BTreeMap<PeerId, History>,
    relay: Option<RelayStatus>,
    /// Bytes on metered paths, except those of live connections.
    paid: u64,
    metered_use: Option<MeteredUse>,
}

pub(super) fn spent(connection: &Connection) -> u64 {
    let stats = connection.stats();
    [stats.udp_tx, stats.udp_rx].iter().map(|udp| udp.bytes + udp.datagrams * header_bytes(connection.address)).sum()
}

fn last_seen(connection: &Connection) -> SystemTime {
    SystemTime::now() - connection.meter.estimate().unanswered_for(Instant::now())
}

impl Connections {
    fn live_of(&self, peer: PeerId) -> impl Iterator<Item = &Entry> {
        let of_peer = self.by_peer.range((peer, ConnId(0))..=(peer, ConnId(u64::MAX)));
        of_peer.filter_map(|(_, conn)| self.live.get(conn))
    }

    fn history(&mut self, peer: PeerId) -> &mut History {
        if self.histories.len() >= MAX_PEERS {
            let is_live = |peer: &PeerId| self.live_of(*peer).next().is_some();
            let absent = self.histories.iter().filter(|(peer, _)| !is_live(peer));
            let mut absent: Vec<_> = absent.map(|(peer, history)| (history.contact.last_seen, *peer)).collect();
            absent.sort_unstable();
            absent.iter().take(MAX_PEERS / 4).for_each(|(_, peer)| drop(self.histories.remove(peer)));
        }
        self.histories.entry(peer).or_default()
    }

    /// A live connection has been seen just now, or before its outage.
    fn contact(&self, peer: &PeerId) -> Option<Contact> {
        let contact = self.histories.get(peer)?.contact.clone();
        let live = self.live_of(*peer);
        Some(Contact { last_seen: live.map(|live| last_seen(&live.connection)).max().or(contact.last_seen), ..contact })
    }

    fn spend(&mut self, peer: PeerId, bytes: u64, is_paid: bool) {
        self.history(peer).spent += bytes;
        self.paid += if is_paid { bytes } else { 0 };
    }
}

/// The headers of IP and UDP. For the relay, about those of its frame, WebSocket, TLS, TCP and an acknowledgement.
pub(super) fn header_bytes(address: SocketAddr) -> u64 {
    match address {
        _ if is_relayed(address) => 160,
        SocketAddr::V4(_) => 28,
        SocketAddr::V6(_) => 48,
    }
}

/// The connections of a node.
#[derive(Debug, Default)]
pub struct ConnectionStats(Mutex<Connections>);

impl ConnectionStats {
    /// Takes over the [`Traffic::contacts`] of an earlier process.
    pub fn restore(&self, contacts: Vec<(PeerId, Contact)>) {
        contacts.into_iter().for_each(|(peer, contact)| self.connections().history(peer).contact = contact);
    }

    pub(super) fn set_relay(&self, status: RelayStatus) {
        self.connections().relay = Some(status);
    }

    pub(super) fn add(
        &self,
        conn: ConnId,
        (connection, terms): (&Connection, PathTerms),
        version: u16,
        capabilities: Capabilities,
        certificate: Option<Svid>,
        detour: Option<String>,
    ) {
        self.connections().history(connection.peer).has_certificate =
            certificate.as_ref().is_some_and(|svid| !svid.spiffe_id.is_empty());
        let entry = Entry {
            connection: connection.clone(),
            since: SystemTime::now(),
            version,
            capabilities,
            certificate,
            detour,
            terms,
        };
        let mut connections = self.connections();
        connections.live.insert(conn, entry);
        connections.by_peer.insert((connection.peer, conn));
    }

    pub(super) fn remove(&self, conn: ConnId) {
        let mut connections = self.connections();
        if let Some(entry) = connections.live.remove(&conn) {
            connections.by_peer.remove(&(entry.connection.peer, conn));
            connections.closed = add(connections.closed, &entry.connection);
            connections.spend(entry.connection.peer, spent(&entry.connection), entry.terms.is_paid);
            let contact = &mut connections.history(entry.connection.peer).contact;
            contact.last_seen = contact.last_seen.max(Some(last_seen(&entry.connection)));
        }
    }

    /// Reads or changes the history of `peer`.
    pub(super) fn with_history<T>(&self, peer: PeerId, action: impl FnOnce(&mut History) -> T) -> T {
        action(self.connections().history(peer))
    }

    /// Counts bytes that were spent on `peer` outside a live connection.
    pub(super) fn count(&self, peer: PeerId, bytes: u64, is_paid: bool) {
        self.connections().spend(peer, bytes, is_paid);
    }

    /// Counts metered bytes that belong to no peer.
    pub(super) fn count_paid(&self, bytes: u64) {
        self.connections().paid += bytes;
    }

    /// All metered bytes since the process started.
    pub(super) fn paid_bytes(&self) -> u64 {
        let connections = self.connections();
        let live = connections.live.values().filter(|live| live.terms.is_paid);
        connections.paid + live.map(|live| spent(&live.connection)).sum::<u64>()
    }

    /// Returns the earlier one.
    pub(super) fn set_metered_use(&self, metered: MeteredUse) -> Option<MeteredUse> {
        self.connections().metered_use.replace(metered)
    }

    fn connections(&self) -> MutexGuard<'_, Connections> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Traffic for ConnectionStats {
    fn totals(&self) -> TrafficStats {
        let connections = self.connections();
        connections.live.values().fold(connections.closed, |sum, live| add(sum, &live.connection))
    }

    fn spent(&self, peer: &PeerId) -> u64 {
        let connections = self.connections();
        let live = connections.live_of(*peer);
        let earlier = connections.histories.get(peer).map_or(0, |history| history.spent);
        live.map(|live| spent(&live.connection)).sum::<u64>() + earlier
    }

    fn contact(&self, peer: &PeerId) -> (Contact, bool) {
        let connections = self.connections();
        let has_clone = connections.histories.get(peer).is_some_and(|history| history.has_clone(Instant::now()));
        (connections.contact(peer).unwrap_or_default(), has_clone)
    }

    fn contacts(&self) -> Vec<(PeerId, Contact)> {
        let connections = self.connections();
        let peers = connections.histories.iter().filter(|(_, history)| !history.has_certificate);
        let contacts = peers.filter_map(|(peer, _)| Some((*peer, connections.contact(peer)?)));
        contacts.filter(|(_, contact)| contact.last_seen.is_some()).collect()
    }

    fn relay(&self) -> Option<RelayStatus> {
        self.connections().relay.clone()
    }

    fn metered_use(&self) -> Option<MeteredUse> {
        self.connections().metered_use
    }

    fn answer_delay(&self, conn: ConnId) -> Option<Duration> {
        Some(self.connections().live.get(&conn)?.connection.meter.estimate().link(false).answer_delay())
    }

    fn bytes(&self, conn: ConnId) -> Option<TrafficStats> {
        self.connections().live.get(&conn).map(|live| add(TrafficStats::default(), &live.connection))
    }

    fn connection(&self, conn: ConnId) -> Option<ConnectionInfo> {
        let connections = self.connections();
        let Entry { connection, since, version, capabilities, certificate, detour, terms } =
            connections.live.get(&conn)?;
        let path = connection.path();
        let bytes = add(TrafficStats::default(), connection);
        // After the calls above: QUIC locks the estimate while it holds its own lock.
        let estimate = connection.meter.estimate();
        let usual = Duration::from_secs(2) + estimate.link(false).answer_delay();
        Some(ConnectionInfo {
            round_trip: path.as_ref().map(|path| path.round_trip),
            remote: detour.clone().or_else(|| path.map(|path| path.remote)),
            rate: estimate.measured_rate(),
            loss: estimate.loss(),
            unacknowledged: estimate.unacknowledged(),
            silent_for: Some(estimate.unanswered_for(Instant::now())).filter(|time| *time > usual),
            since: *since,
            bytes,
            version: *version,
            capabilities: *capabilities,
            is_paid: terms.is_paid,
            allowance: Allowance::of(*capabilities),
            certificate: certificate.clone(),
        })
    }
}

fn add(sum: TrafficStats, connection: &Connection) -> TrafficStats {
    let stats = connection.stats();
    TrafficStats {
        bytes_sent: sum.bytes_sent + stats.udp_tx.bytes,
        bytes_received: sum.bytes_received + stats.udp_rx.bytes,
    }
}

//! Statistics of connections, as the transport reports them.

use peat_node_core::access::Origin;
use peat_node_core::allowance::Allowance;
use peat_node_core::capability::Capabilities;
use peat_node_core::event::Address;
use peat_node_core::ids::{ConnId, PeerId};
use std::fmt::Debug;
use std::time::{Duration, SystemTime};

/// Bytes exchanged with peers, handshakes included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TrafficStats {
    /// UDP payload bytes sent.
    pub bytes_sent: u64,
    /// UDP payload bytes received.
    pub bytes_received: u64,
}

/// The state of a live connection.
#[derive(Debug, Clone)]
pub struct ConnectionInfo {
    /// The peer's `ip:port`, or the URL of the relay that forwards its packets. None while no path is open.
    pub remote: Option<Address>,
    /// Smoothed round-trip time of the selected path.
    pub round_trip: Option<Duration>,
    /// Bytes per second towards the peer. None until the link was the limit once.
    pub rate: Option<u64>,
    /// The share of recent packets towards the peer that were lost.
    pub loss: f64,
    /// Bytes that have left the outbox and that the peer has not received yet.
    pub unacknowledged: u64,
    /// How long sent packets have been without any answer, if that is longer than the link explains: an outage.
    pub silent_for: Option<Duration>,
    /// When the peer was authenticated.
    pub since: SystemTime,
    /// Bytes on this connection.
    pub bytes: TrafficStats,
    /// Negotiated version of the mesh protocol.
    pub version: u16,
    /// Those of the peer.
    pub capabilities: Capabilities,
    /// Whether this node pays for its bytes.
    pub is_paid: bool,
    /// What may cross it, by the budgets of both nodes.
    pub allowance: Allowance,
    /// The certificate of the peer. None if it was authenticated by shared key.
    pub certificate: Option<Svid>,
}

/// A verified certificate of a member (SPIFFE Verifiable Identity Document).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Svid {
    /// `spiffe://<mesh id>/ns/<namespace>/sa/<service account>/pod/<name>`. Empty for a machine.
    pub spiffe_id: String,
    /// Begin of its validity, since the Unix epoch.
    pub not_before: Duration,
    /// End of its validity, since the Unix epoch.
    pub not_after: Duration,
    /// Whether the operator has issued it to a restricted pod.
    pub is_restricted: bool,
    /// The cluster or machine that it is of.
    pub origin: Origin,
}

impl Svid {
    /// Whether it is that of a machine which this node's cluster has admitted as one of its own.
    pub fn is_of_member(&self) -> bool {
        self.origin == Origin::OwnSite && self.spiffe_id.is_empty()
    }
}

/// Who a peer is, for people.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contact {
    /// Its node id, as it says itself. Empty for an earlier release.
    pub name: String,
    /// When its last connection last worked. None during the first.
    pub last_seen: Option<SystemTime>,
}

/// Whether peers can meet a node at its relay.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RelayStatus {
    /// That of `--relay`.
    pub url: String,
    /// Why they cannot, for people.
    pub problem: Option<String>,
}

/// The bytes on the metered paths of a node, in the present month.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MeteredUse {
    /// In both directions, with headers.
    pub bytes: u64,
    /// None: there is no limit.
    pub budget: Option<u64>,
    /// What follows from the two.
    pub allowance: Allowance,
}

/// Reads the statistics of the connections of a node.
pub trait Traffic: Debug + Send + Sync {
    /// Bytes on all connections since the process started.
    fn totals(&self) -> TrafficStats;

    /// Bytes exchanged with `peer` since the process started, in both directions and with headers.
    fn spent(&self, peer: &PeerId) -> u64;

    /// Who `peer` is, and whether two nodes have its key.
    fn contact(&self, peer: &PeerId) -> (Contact, bool);

    /// All peers that were connected at some time, by id. Not pods: the operator lists them.
    fn contacts(&self) -> Vec<(PeerId, Contact)>;

    /// None if the node has no relay.
    fn relay(&self) -> Option<RelayStatus>;

    /// None if the node has no metered path.
    fn metered_use(&self) -> Option<MeteredUse>;

    /// How much longer an answer takes on a live connection than on a fast link.
    fn answer_delay(&self, conn: ConnId) -> Option<Duration>;

    /// Bytes on a live connection. None once it has closed.
    fn bytes(&self, conn: ConnId) -> Option<TrafficStats>;

    /// The state of a live connection. None once it has closed.
    fn connection(&self, conn: ConnId) -> Option<ConnectionInfo>;
}

/// The statistics of a node without a transport, for tests.
#[derive(Debug)]
pub struct NoTraffic;

impl Traffic for NoTraffic {
    fn totals(&self) -> TrafficStats {
        TrafficStats::default()
    }

    fn spent(&self, _: &PeerId) -> u64 {
        0
    }

    fn contact(&self, _: &PeerId) -> (Contact, bool) {
        (Contact::default(), false)
    }

    fn contacts(&self) -> Vec<(PeerId, Contact)> {
        Vec::new()
    }

    fn relay(&self) -> Option<RelayStatus> {
        None
    }

    fn metered_use(&self) -> Option<MeteredUse> {
        None
    }

    fn answer_delay(&self, _: ConnId) -> Option<Duration> {
        None
    }

    fn bytes(&self, _: ConnId) -> Option<TrafficStats> {
        None
    }

    fn connection(&self, _: ConnId) -> Option<ConnectionInfo> {
        None
    }
}

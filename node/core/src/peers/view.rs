//! Peers as the API shows them.

use crate::base::ids::{ConnId, PeerId};
use crate::event::{Address, Direction, Source, StorageFault};
use crate::sync::terms::Access;
use std::collections::BTreeSet;
use std::time::Duration;

/// State of a peer as the API shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerState {
    /// No source names it, or it has no address. Ends when a source adds an address, or when the peer dials.
    Idle,
    /// Banned by `DisconnectPeer`. Ends with `ConnectPeer`.
    Banned,
    /// To be dialled at this uptime. Ends with that dial, or when the peer dials.
    Waiting(Duration),
    /// Being dialled. Ends when the dial succeeds or fails.
    Dialing,
    /// Connected; the direction tells who dialled. Ends when the connection ends.
    Connected(Direction),
}

/// A peer as the API shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerView {
    /// Its endpoint id.
    pub peer: PeerId,
    /// Its addresses from all sources.
    pub addresses: Vec<Address>,
    /// Those of them that mDNS has found on the local network, and that nobody has configured.
    pub local_addresses: Vec<Address>,
    /// The live connection.
    pub connected: Option<ConnId>,
    /// The sources that name it as a dial candidate.
    pub sources: BTreeSet<Source>,
    /// Its state.
    pub state: PeerState,
    /// Dial failures in a row since the last stable connection.
    pub failures: u32,
    /// Why the last dial failed.
    pub last_failure: Option<String>,
    /// Documents that wait to be sent to it.
    pub backlog: usize,
    /// What is left to send of the large documents among them that are under way.
    pub backlog_bytes: usize,
    /// While a caller waits (see [`Input::AwaitPeers`](crate::Input::AwaitPeers)): documents, or groups of documents,
    /// that the peer has not acknowledged. Only zero is an exact number.
    pub unacknowledged: usize,
    /// Whether it announced its shutdown and has not reconnected since: its copy may be gone.
    pub is_leaving: bool,
    /// Whether this node may give up a copy because the peer has one.
    pub is_lasting: bool,
    /// How often this node has found its disk emptied, restored or damaged. A receipt for the content of a file holds
    /// while this number stays. None unless it is connected, and its disk is known.
    pub disk_losses: Option<u32>,
    /// Whether it is connected, had the same documents on this connection, and has confirmed every later change.
    pub is_up_to_date: bool,
    /// Why its disk stores nothing, as it reports. The backlog omits the documents that a full peer is not sent.
    pub disk_fault: Option<StorageFault>,
    /// Whether its memory is full, or too small for one of the documents that it was sent.
    pub lacks_memory: bool,
    /// What its site stores here, if this node belongs to the hub and the peer is connected.
    pub budget: Option<crate::policies::site_budget::BudgetUse>,
    /// How often it has confirmed all that was pending when it was asked, on this connection. Under constant writes
    /// this number grows, although the peer is never up to date.
    pub complete_receipts: u64,
    /// Seconds by which the wall clock of its machine is ahead of this one, less the time that its report was under way.
    /// Negative if it is behind. None unless it is connected and has reported that.
    pub clock_offset: Option<i64>,
    /// What it holds and may do, while it is connected and that is known.
    pub access: Option<Access>,
}

//! The peer table: one entry for each peer that is a dial candidate, connected, or banned.
//!
//! Two nodes that dial each other at once end up with two connections. Both keep the one that the node with the smaller
//! id dialled, so they agree without a message.

mod dialing;

pub(super) use dialing::SUCCESSORS;

use super::dial_schedule::{DialSchedule, quiet_delay};
use super::view::{PeerState, PeerView};
use crate::base::ids::{ConnId, PeerId, RequestId};
use crate::connection::link::Link;
use crate::event::{Address, CloseReason, DialFailure, Direction, Reply, RequestError, Source};
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Most peers that API calls may add. Each is remembered until the process ends, as a candidate or as banned.
const MAX_BY_CALL: usize = 1_024;

/// A connection that lasted this long is stable and clears the failures of its peer.
const STABLE: Duration = Duration::from_secs(10);

/// Two connections that began within this time are due to both nodes dialling at once. A slow link adds to it.
const SIMULTANEOUS: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Not a candidate, or without an address. Ends when a source adds an address, or when the peer dials.
    Idle,
    /// To be dialled at this uptime.
    Waiting(Duration),
    /// The transport dials. Ends when it reports the result.
    Dialing,
    /// Connected since this uptime. Ends when the connection ends.
    Connected { conn: ConnId, direction: Direction, since: Duration },
}

#[derive(Debug)]
struct Peer {
    /// The sources that name it as a candidate, with its addresses.
    sources: BTreeMap<Source, Vec<Address>>,
    state: State,
    banned: bool,
    /// Whether it was connected, and so has proved its membership.
    is_member: bool,
    backoff: DialSchedule,
    last_failure: Option<String>,
    /// Whether an address was added that the dial in progress does not try.
    has_untried_address: bool,
    /// `ConnectPeer` calls that wait for this peer.
    callers: Vec<RequestId>,
}

impl Peer {
    fn new() -> Self {
        Self {
            sources: BTreeMap::new(),
            state: State::Idle,
            banned: false,
            is_member: false,
            backoff: DialSchedule::default(),
            last_failure: None,
            has_untried_address: false,
            callers: Vec::new(),
        }
    }

    fn addresses(&self) -> Vec<Address> {
        let all: BTreeSet<&Address> = self.sources.values().flatten().collect();
        all.into_iter().cloned().collect()
    }

    /// mDNS may also find a peer on the link that a user has named.
    fn local_addresses(&self) -> Vec<Address> {
        let configured = || self.sources.iter().filter(|(source, _)| !source.is_discovered()).flat_map(|(_, all)| all);
        let found = self.sources.get(&Source::Mdns).into_iter().flatten();
        found.filter(|address| configured().all(|named| named != *address)).cloned().collect()
    }

    /// Records whether there are addresses that the dial in progress, made with those `before`, does not try.
    fn note_untried_since(&mut self, before: &[Address]) {
        self.has_untried_address |=
            self.state == State::Dialing && self.addresses().iter().any(|address| !before.contains(address));
    }

    /// Dials now. A dial in progress that does not repeat its question is followed by another.
    fn hurry(&mut self, uptime: Duration) {
        let was_quiet = self.backoff.wake(uptime);
        match self.state {
            State::Waiting(_) => self.state = State::Waiting(uptime),
            State::Dialing => self.has_untried_address |= was_quiet,
            State::Idle | State::Connected { .. } => {}
        }
    }

    fn public_state(&self) -> PeerState {
        match self.state {
            State::Connected { direction, .. } => PeerState::Connected(direction),
            State::Idle | State::Waiting(_) | State::Dialing if self.banned => PeerState::Banned,
            State::Idle => PeerState::Idle,
            State::Waiting(at) => PeerState::Waiting(at),
            State::Dialing => PeerState::Dialing,
        }
    }

    /// Whether it is remembered because of `ConnectPeer` or `DisconnectPeer`.
    fn is_by_call(&self) -> bool {
        self.banned || self.sources.contains_key(&Source::Api)
    }

    /// Whether it was discovered and never configured: anybody on the network may have made it up.
    fn is_only_discovered(&self) -> bool {
        self.callers.is_empty() && self.sources.keys().all(|source| source.is_discovered())
    }

    fn can_be_removed(&self) -> bool {
        self.sources.is_empty() && !self.banned && self.callers.is_empty() && self.state == State::Idle
    }
}

/// Answers to callers, appended by the peer table.
pub(crate) type Answers = Vec<(RequestId, Result<Reply, RequestError>)>;

/// All peers of one node.
#[derive(Debug)]
pub(crate) struct PeerTable {
    me: PeerId,
    peers: BTreeMap<PeerId, Peer>,
    revoked: BTreeSet<PeerId>,
    is_metered: bool,
    /// Whether this node holds only a part, and the peers that do.
    is_partial: bool,
    partial: BTreeSet<PeerId>,
}

/// The decision about a new connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// It is the peer's connection now, and replaces the earlier one if there was one.
    Accepted { replaces: Option<ConnId> },
    /// Close it.
    Rejected(CloseReason),
}

impl PeerTable {
    /// An empty table of node `me`.
    pub(crate) const fn new(me: PeerId) -> Self {
        Self {
            me,
            peers: BTreeMap::new(),
            revoked: BTreeSet::new(),
            is_metered: false,
            is_partial: false,
            partial: BTreeSet::new(),
        }
    }

    /// On a metered link, silent peers are dialled more rarely.
    pub(crate) const fn metered(mut self, is_metered: bool) -> Self {
        self.is_metered = is_metered;
        self
    }

    /// A node that holds a part needs fewer neighbours.
    pub(crate) const fn partial(mut self, is_partial: bool) -> Self {
        self.is_partial = is_partial;
        self
    }

    /// Whether `peer` holds only a part.
    pub(crate) fn set_partial(&mut self, peer: PeerId, is_partial: bool) {
        if is_partial {
            self.partial.insert(peer)
        } else {
            self.partial.remove(&peer)
        };
    }

    /// Remembers the link to `peer`, for the timeouts of later dials.
    pub(crate) fn remember_link(&mut self, peer: PeerId, link: &Link) {
        if let Some(entry) = self.peers.get_mut(&peer) {
            entry.backoff.answer_delay = link.answer_delay();
        }
    }

    /// The dial in progress has paid for a handshake in vain.
    pub(crate) fn handshake_wasted(&mut self, peer: PeerId) {
        self.peers.get_mut(&peer).into_iter().for_each(|entry| entry.backoff.record_waste());
    }

    /// The addresses of this machine have changed: dials every candidate now.
    pub(crate) fn network_changed(&mut self, uptime: Duration) {
        self.peers.values_mut().for_each(|entry| entry.hurry(uptime));
    }

    /// `source` names `peer` as a candidate with these addresses. A new address is tried at once.
    pub(crate) fn add_candidate(&mut self, source: Source, peer: PeerId, addresses: Vec<Address>, uptime: Duration) {
        if peer == self.me || self.revoked.contains(&peer) {
            return;
        }
        let entry = self.peers.entry(peer).or_insert_with(Peer::new);
        let before = entry.addresses();
        entry.sources.insert(source, addresses);
        let changed = entry.addresses() != before;
        entry.note_untried_since(&before);
        if entry.state == State::Idle {
            entry.state = State::Waiting(uptime);
        }
        if changed {
            entry.hurry(uptime);
        }
    }

    /// `source` no longer names `peer` as a candidate. `has_left`: the peer announced its shutdown.
    pub(crate) fn remove_candidate(&mut self, source: Source, peer: PeerId, has_left: bool, answers: &mut Answers) {
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        if source == Source::Mdns && entry.is_member && !has_left {
            // Its records expired. A switch between the nodes may have failed, and nothing announces that it works again.
            return;
        }
        entry.sources.remove(&source);
        if entry.addresses().is_empty() && matches!(entry.state, State::Waiting(_)) {
            entry.state = State::Idle;
            answers.extend(entry.callers.drain(..).map(|request| (request, Err(RequestError::NoAddress(peer)))));
        }
        self.remove_unused(peer);
    }

    /// `ConnectPeer`: lifts a ban, and answers when the peer is connected or the next dial fails.
    pub(crate) fn connect(
        &mut self,
        request: RequestId,
        peer: PeerId,
        addresses: Vec<Address>,
        uptime: Duration,
        answers: &mut Answers,
    ) {
        let has_address = self.peers.get(&peer).is_some_and(|entry| !entry.addresses().is_empty());
        let error = if peer == self.me {
            Some(RequestError::OwnEndpoint)
        } else if self.revoked.contains(&peer) {
            Some(RequestError::Revoked(peer))
        } else if addresses.is_empty() && !has_address {
            Some(RequestError::NoAddress(peer))
        } else if self.exceeds_limit(&peer) {
            Some(RequestError::TooManyPeers { limit: MAX_BY_CALL })
        } else {
            None
        };
        if let Some(error) = error {
            answers.push((request, Err(error)));
            return;
        }
        let entry = self.peers.entry(peer).or_insert_with(Peer::new);
        entry.banned = false;
        if !addresses.is_empty() {
            let before = entry.addresses();
            entry.sources.insert(Source::Api, addresses);
            entry.note_untried_since(&before);
        }
        entry.hurry(uptime);
        match entry.state {
            State::Connected { .. } => answers.push((request, Ok(Reply::Done))),
            State::Dialing => entry.callers.push(request),
            State::Idle | State::Waiting(_) => {
                entry.callers.push(request);
                entry.state = State::Waiting(uptime);
            }
        }
    }

    /// `DisconnectPeer`: bans the peer until the next `connect`, even if it is unknown so far. Returns the connection
    /// to close.
    pub(crate) fn ban(&mut self, peer: PeerId, answers: &mut Answers) -> Result<Option<ConnId>, RequestError> {
        if self.exceeds_limit(&peer) {
            return Err(RequestError::TooManyPeers { limit: MAX_BY_CALL });
        }
        let entry = self.peers.entry(peer).or_insert_with(Peer::new);
        entry.banned = true;
        Ok(Self::close(peer, entry, "disconnected by request", answers))
    }

    /// Whether a call would add a peer beyond [`MAX_BY_CALL`]. Known peers may always be named: there are only as many
    /// as the mesh has.
    fn exceeds_limit(&self, peer: &PeerId) -> bool {
        let by_call = || self.peers.values().filter(|entry| entry.is_by_call()).count();
        !self.peers.contains_key(peer) && by_call() >= MAX_BY_CALL
    }

    /// Rejects these peers until they are reinstated. Returns the connections to close.
    pub(crate) fn revoke(&mut self, peers: BTreeSet<PeerId>, answers: &mut Answers) -> Vec<(PeerId, ConnId)> {
        let mut closed = Vec::new();
        for peer in peers {
            self.revoked.insert(peer);
            let Some(entry) = self.peers.get_mut(&peer) else { continue };
            closed.extend(Self::close(peer, entry, "revoked", answers).map(|conn| (peer, conn)));
            // It is no longer a candidate. A ban stays until `connect`, even if the peer is reinstated.
            entry.sources.clear();
            self.remove_unused(peer);
        }
        closed
    }

    /// No longer rejects these peers. Their sources must name them as candidates again.
    pub(crate) fn reinstate(&mut self, peers: &BTreeSet<PeerId>) {
        self.revoked.retain(|peer| !peers.contains(peer));
    }

    fn close(peer: PeerId, entry: &mut Peer, reason: &str, answers: &mut Answers) -> Option<ConnId> {
        let conn = match entry.state {
            State::Connected { conn, .. } => Some(conn),
            State::Idle | State::Waiting(_) | State::Dialing => None,
        };
        entry.state = State::Idle;
        let error = || RequestError::Unreachable { peer, reason: reason.to_owned() };
        answers.extend(entry.callers.drain(..).map(|request| (request, Err(error()))));
        conn
    }

    /// Decides about a new connection to an authenticated peer.
    pub(crate) fn on_connected(
        &mut self,
        conn: ConnId,
        peer: PeerId,
        direction: Direction,
        uptime: Duration,
        answers: &mut Answers,
    ) -> Admission {
        if self.revoked.contains(&peer) {
            return Admission::Rejected(CloseReason::Revoked);
        }
        let has_smaller_id = self.me < peer;
        let entry = self.peers.entry(peer).or_insert_with(Peer::new);
        if entry.banned {
            return Admission::Rejected(CloseReason::Requested);
        }
        let replaces = match entry.state {
            State::Connected { conn: old, direction: old_direction, since } => {
                let dialled_by_smaller = (direction == Direction::Out) == has_smaller_id;
                // Otherwise the peer has lost the old connection, and this node has not noticed yet.
                let is_simultaneous = uptime.saturating_sub(since) < SIMULTANEOUS + entry.backoff.answer_delay * 3;
                if is_simultaneous && direction != old_direction && !dialled_by_smaller {
                    return Admission::Rejected(CloseReason::Duplicate);
                }
                Some(old)
            }
            State::Idle | State::Waiting(_) | State::Dialing => None,
        };
        entry.state = State::Connected { conn, direction, since: uptime };
        entry.is_member = true;
        entry.last_failure = None;
        entry.backoff.record_answer();
        answers.extend(entry.callers.drain(..).map(|request| (request, Ok(Reply::Done))));
        Admission::Accepted { replaces }
    }

    /// A connection is gone, because the network lost it or because a node closed it. Returns whether it was the peer's
    /// present one.
    pub(crate) fn on_disconnected(
        &mut self,
        conn: ConnId,
        peer: PeerId,
        is_lost: bool,
        uptime: Duration,
        rng: &mut impl Rng,
    ) -> bool {
        let Some(entry) = self.peers.get_mut(&peer) else { return false };
        let State::Connected { conn: current, since, .. } = entry.state else { return false };
        if current != conn {
            return false;
        }
        if is_lost || uptime.saturating_sub(since) >= STABLE {
            entry.backoff.record_loss(uptime);
        } else {
            // The peer is reachable, and did not want to stay connected.
            entry.backoff.record_refusal();
        }
        Self::retry(entry, uptime, self.is_metered, rng);
        self.remove_unused(peer);
        true
    }

    /// A dial failed.
    pub(crate) fn dial_failed(
        &mut self,
        peer: PeerId,
        failure: DialFailure,
        uptime: Duration,
        rng: &mut impl Rng,
        answers: &mut Answers,
    ) {
        let Some(entry) = self.peers.get_mut(&peer) else { return };
        if entry.state != State::Dialing {
            return;
        }
        if std::mem::take(&mut entry.has_untried_address) && !entry.banned && !entry.addresses().is_empty() {
            // Callers that named the new address wait for the result of dialling it.
            entry.state = State::Waiting(uptime);
            return;
        }
        let error = match &failure {
            DialFailure::Unreachable(reason) => RequestError::Unreachable { peer, reason: reason.clone() },
            DialFailure::Refused(reason) => {
                entry.backoff.record_refusal();
                RequestError::Refused { peer, reason: reason.clone() }
            }
        };
        answers.extend(entry.callers.drain(..).map(|request| (request, Err(error.clone()))));
        entry.last_failure = Some(failure.to_string());
        Self::retry(entry, uptime, self.is_metered, rng);
        self.remove_unused(peer);
    }

    fn retry(entry: &mut Peer, uptime: Duration, is_metered: bool, rng: &mut impl Rng) {
        let addresses = entry.addresses();
        entry.state = if entry.banned || addresses.is_empty() {
            State::Idle
        } else {
            State::Waiting(uptime + entry.backoff.record_failure(uptime, quiet_delay(&addresses, is_metered), rng))
        };
    }

    /// Whether any source names `peer` as a candidate.
    pub(crate) fn is_candidate(&self, peer: &PeerId) -> bool {
        self.peers.get(peer).is_some_and(|entry| !entry.sources.is_empty())
    }

    /// The live connection of `peer`.
    pub(crate) fn connection(&self, peer: &PeerId) -> Option<ConnId> {
        match self.peers.get(peer)?.state {
            State::Connected { conn, .. } => Some(conn),
            State::Idle | State::Waiting(_) | State::Dialing => None,
        }
    }

    /// Every peer, by id.
    pub(crate) fn views(&self) -> impl Iterator<Item = PeerView> {
        self.peers.iter().map(|(&peer, entry)| PeerView {
            peer,
            addresses: entry.addresses(),
            local_addresses: entry.local_addresses(),
            connected: self.connection(&peer),
            sources: entry.sources.keys().copied().collect(),
            state: entry.public_state(),
            failures: entry.backoff.failures(),
            last_failure: entry.last_failure.clone(),
            backlog: 0,
            backlog_bytes: 0,
            unacknowledged: 0,
            is_leaving: false,
            is_lasting: false,
            lacks_memory: false,
            budget: None,
            disk_losses: None,
            is_up_to_date: false,
            disk_fault: None,
            complete_receipts: 0,
            clock_offset: None,
            access: None,
        })
    }

    fn remove_unused(&mut self, peer: PeerId) {
        if self.peers.get(&peer).is_some_and(Peer::can_be_removed) {
            self.peers.remove(&peer);
            self.partial.remove(&peer);
        }
    }
}

#[cfg(test)]
mod tests;

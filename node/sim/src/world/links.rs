//! Links of the simulated world: dials, frames and closes.
//!
//! A frame can be late, lost, cut off by a partition, or duplicated. On a link with a rate it waits for those before it.
//! Both sides learn of a closed connection, each in
//! its own time.

use super::{Event, Node, World};
use bytes::Bytes;
use peat_node_core::event::{DialFailure, Direction, Input, NetworkAction, Priority};
use peat_node_core::ids::ConnId;
use peat_node_core::link::Link;
use peat_node_core::sync::frame::Frame;
use rand::Rng;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// A link on which receipts are rare, although it is not thin.
const MOBILE: Link = Link { round_trip: Duration::from_millis(20), rate: 100_000, ..Link::FAST };

/// What a partition cuts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cut {
    /// Both directions.
    Both,
    /// What this side sends. It still hears the other.
    From(u8),
}

/// The last frames on a stream that name the commits of its sender.
#[derive(Debug, Default)]
pub(super) struct NamedCommit {
    history: Option<Bytes>,
    number: Option<Bytes>,
}

impl World {
    fn latency(&mut self) -> Duration {
        latency_of(&mut self.rng, self.scenario.slow)
    }

    /// Whether nothing that `from` sends arrives at `to`.
    pub(super) fn is_cut(&self, from: Node, to: Node) -> bool {
        let silent = match self.cut {
            Cut::Both => true,
            Cut::From(side) => self.side[from] == side,
        };
        silent && self.side[from] != self.side[to]
    }

    /// Whether there is no round trip between them.
    fn is_apart(&self, a: Node, b: Node) -> bool {
        self.is_cut(a, b) || self.is_cut(b, a)
    }

    pub(super) fn send(&mut self, node: Node, output: NetworkAction) {
        let boot = self.nodes[node].boot;
        match output {
            NetworkAction::Dial { peer, .. } => {
                let Some(to) = self.nodes.iter().position(|other| other.me == peer) else { return };
                let latency = self.latency();
                self.after(latency, Event::Dialled { from: node, boot, to });
            }
            NetworkAction::Close { conn, .. } => self.close(conn),
            NetworkAction::Send { conn, peer, priority, frame } if Frame::names_commit(&frame) => {
                self.bytes += frame.len() as u64;
                // The next batch takes it, because the frame that follows is reported too.
                self.nodes[node].sent_names.push(Input::Sent { conn, peer, priority, bytes: frame.len() });
                let named = self.named_commits.entry((conn, node, priority as usize)).or_default();
                match Frame::decode(frame.clone()) {
                    Ok(Frame::Commit(_)) => named.number = Some(frame),
                    _ => *named = NamedCommit { history: Some(frame), number: None },
                }
            }
            NetworkAction::Send { conn, peer, priority, frame } => {
                self.frames += 1;
                self.check_repeats(node, conn, &frame);
                self.bytes += frame.len() as u64;
                let queued = self.queue_on_link(node, conn, &frame);
                let bytes = frame.len();
                let latency = queued + self.latency();
                self.after(latency, Event::Arrive { node, boot, input: Input::Sent { conn, peer, priority, bytes } });
                self.deliver(node, conn, priority, frame, queued);
            }
        }
    }

    /// The time until the link has sent `frame`.
    fn queue_on_link(&mut self, from: Node, conn: ConnId, frame: &Bytes) -> Duration {
        let link = self.conns.get(&conn).map_or_else(|| self.usual_link(), |&(a, b)| self.link(a, b));
        if link == Link::FAST {
            return Duration::ZERO;
        }
        self.pieces += u64::from(matches!(Frame::decode(frame.clone()), Ok(Frame::Piece(_))));
        let busy_until = self.busy_until.entry((conn, from)).or_default();
        *busy_until = self.uptime.max(*busy_until) + Duration::from_micros(frame.len() as u64 * 1_000_000 / link.rate);
        *busy_until - self.uptime
    }

    fn deliver(&mut self, from: Node, conn: ConnId, priority: Priority, frame: Bytes, queued: Duration) {
        let Some(&(a, b)) = self.conns.get(&conn) else { return };
        let to = if from == a { b } else { a };
        self.check_held(from, to, &frame);
        if self.scenario.is_combined && frame == Frame::Leave.encode() {
            self.announced.insert((conn, from));
        }
        self.record_clock_frame(conn, to, &frame);
        if self.is_cut(from, to) || self.rng.random_bool(self.scenario.loss) {
            return;
        }
        let peer = self.nodes[from].me;
        let boot = self.nodes[to].boot;
        let latency = self.latency();
        // QUIC delivers nothing twice, but the engine does not rely on that: a frame only adds to what is known,
        // or repeats what a later one says. So every frame may arrive twice, the second time late.
        let is_repeated = self.second_rng.random_bool(self.scenario.duplicates);
        let again = is_repeated.then(|| latency_of(&mut self.second_rng, self.scenario.slow));
        self.duplicates += u64::from(is_repeated);
        // The engine relies on the order of a stream in two places: no receipt overtakes the name of its commit, or the
        // announcement of a shutdown.
        let mut frames = Vec::new();
        if let Some(named) = self.named_commits.get_mut(&(conn, from, priority as usize)) {
            frames.extend(named.history.iter().chain(&named.number).cloned());
            if !self.scenario.is_combined {
                // Only the check of the counts needs them before every frame.
                *named = NamedCommit::default();
            }
        }
        if priority == Priority::Normal && self.announced.contains(&(conn, from)) {
            frames.push(Frame::Leave.encode());
        }
        frames.push(frame);
        for latency in again.into_iter().chain([latency]) {
            let inputs = frames.iter().map(|frame| Input::Frame { conn, peer, frame: frame.clone() }).collect();
            self.after(queued + latency, Event::ArriveTogether { node: to, boot, inputs });
        }
    }

    fn usual_link(&self) -> Link {
        self.scenario.rate.map_or(Link::FAST, |rate| Link { rate, ..Link::FAST })
    }

    pub(super) fn link(&self, a: Node, b: Node) -> Link {
        self.links.get(&(a.min(b), a.max(b))).copied().unwrap_or_else(|| self.usual_link())
    }

    /// In combined runs, each pair of nodes has a link of its own.
    pub(super) fn choose_links(&mut self) {
        let nodes = if self.scenario.is_combined { self.nodes.len() } else { 0 };
        (0..nodes).flat_map(|a| (0..a).map(move |b| (a, b))).for_each(|(a, b)| self.choose_link(a, b));
    }

    fn choose_link(&mut self, a: Node, b: Node) {
        let links = [self.usual_link(), self.usual_link(), Link::FAST, MOBILE];
        self.links.extend(links.choose(&mut self.mix_rng).map(|link| ((a.min(b), a.max(b)), *link)));
    }

    /// The link of a connection changes, and both sides measure that.
    pub(super) fn change_link(&mut self, conn: ConnId) {
        let Some(&(a, b)) = self.conns.get(&conn) else { return };
        self.choose_link(a, b);
        for (node, other) in [(a, b), (b, a)] {
            self.tell(node, Input::LinkMeasured { conn, peer: self.nodes[other].me, link: self.link(a, b) });
        }
    }

    pub(super) fn dialled(&mut self, from: Node, boot: u32, to: Node) {
        if !self.runs(from, boot) {
            return;
        }
        let latency = self.latency();
        let peer = self.nodes[to].me;
        // A handshake needs both directions.
        if self.is_apart(from, to) || self.nodes[to].core.is_none() || self.rng.random_bool(self.scenario.loss) {
            let input = Input::DialFailed { peer, failure: DialFailure::Unreachable("no answer".into()) };
            self.after(latency, Event::Arrive { node: from, boot, input });
            return;
        }
        let conn = ConnId(self.id());
        self.conns.insert(conn, (from, to));
        let their_boot = self.nodes[to].boot;
        let connected = |node: Node, other: Node, direction| Input::Connected {
            conn,
            peer: self.nodes[other].me,
            direction,
            version: self.version(node, other),
            capabilities: self.capabilities(other, node),
            link: self.link(node, other),
            origin: self.origin(node, other),
        };
        let inbound = connected(to, from, Direction::In);
        let outbound = connected(from, to, Direction::Out);
        self.after(Duration::ZERO, Event::Arrive { node: to, boot: their_boot, input: inbound });
        self.after(latency, Event::Arrive { node: from, boot, input: outbound });
    }

    /// Closes a connection. Both sides learn of it, each in its own time.
    pub(super) fn close(&mut self, conn: ConnId) {
        let is_apart = self.conns.get(&conn).is_some_and(|&(a, b)| self.is_apart(a, b));
        self.end_connection(conn, self.scenario.is_combined && is_apart, Duration::ZERO);
    }

    /// A connection fails. The side that accepted it notices that `later`, possibly after the next one has begun.
    pub(super) fn lose_connection(&mut self, conn: ConnId, later: Duration) {
        self.end_connection(conn, true, later);
    }

    fn end_connection(&mut self, conn: ConnId, is_lost: bool, later: Duration) {
        let Some((a, b)) = self.conns.remove(&conn) else { return };
        for (node, other, later) in [(a, b, Duration::ZERO), (b, a, later)] {
            let input = Input::Disconnected { conn, peer: self.nodes[other].me, is_lost };
            // Later than any message in transit, including the report that the connection is up.
            let delay = Duration::from_millis(1_001) + self.latency() + later;
            let boot = self.nodes[node].boot;
            self.after(delay, Event::Arrive { node, boot, input });
        }
    }

    /// Closes every connection without a round trip. QUIC does so even if only one direction is cut: one side hears
    /// nothing, and the other gets no acknowledgements.
    pub(super) fn close_cut_connections(&mut self) {
        let is_cut = |(_, (a, b)): &(&ConnId, &(Node, Node))| self.is_apart(*a, *b);
        let cut: Vec<ConnId> = self.conns.iter().filter(is_cut).map(|(conn, _)| *conn).collect();
        cut.into_iter().for_each(|conn| self.close(conn));
    }
}

/// One-way delay of a message: mostly a few milliseconds, sometimes a second.
fn latency_of(rng: &mut ChaCha8Rng, slow: f64) -> Duration {
    let slow = rng.random_bool(slow);
    Duration::from_micros(rng.random_range(200..if slow { 1_000_000 } else { 20_000 }))
}

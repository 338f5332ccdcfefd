//! The two hosts of `bench/links` in virtual time: a writer, and readers that share one link to it.
//!
//! The readers are also connected with each other, which costs nothing. No packet is lost. QUIC is a model: fixed
//! headers, an acknowledgement for each packet, and pings.

use super::node::Node;
use bytes::Bytes;
use peat_node_core::access::Origin;
use peat_node_core::capability::Capabilities;
use peat_node_core::event::{Direction, Edit, Priority, WriteOptions};
use peat_node_core::ids::{Collection, ConnId, Key, RequestId};
use peat_node_core::link::{Link, PACKET_BYTES};
use peat_node_core::sync::frame::VERSION_4;
use peat_node_core::sync::frame::packing::{Context, Packer};
use peat_node_core::{Input, NetworkAction};
use peat_store::{MemoryStore, Store};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The link `geo`: 256 kbit/s.
pub const GEO: Link = Link { round_trip: Duration::from_millis(600), rate: 32_000, ..Link::FAST };

/// The number of the node that writes.
const WRITER: usize = 0;

/// The length before each record on a stream.
const PREFIX_BYTES: u64 = 4;

/// Bytes of IP, UDP and QUIC around the data of a stream, and of whole packets without data. `--trace` of `bench/links`
/// lists them.
const HEADER_BYTES: u64 = 54;
const ACK_BYTES: u64 = 60;
const PING_BYTES: u64 = 54;

#[derive(Clone, Copy)]
pub struct Links {
    /// All readers share it, and only its bytes count.
    pub to_writer: Link,
    pub between_readers: Link,
}

pub struct Mesh {
    nodes: Vec<Node>,
    links: Links,
    uptime: Duration,
    /// Inputs on their way, by time of arrival and node. Those of one entry are one batch.
    arrivals: BTreeMap<(Duration, usize), Vec<Input>>,
    connections: BTreeMap<ConnId, Connection>,
    /// The number of connections and requests so far.
    last_id: u64,
    /// When the link has sent its queue.
    busy_from_writer: Duration,
    busy_to_writer: Duration,
    /// Bytes on the link in both directions, without the pings of the present silence.
    bytes: u64,
}

struct Connection {
    dialler: usize,
    acceptor: usize,
    link: Link,
    /// By sender and stream.
    packers: BTreeMap<(usize, usize), Packer>,
    last_packet: Duration,
}

impl Connection {
    const fn crosses_link(&self) -> bool {
        self.acceptor == WRITER
    }

    /// Bytes of the pings since the last packet, with their acknowledgements.
    fn ping_bytes(&self, uptime: Duration) -> u64 {
        let pings = (uptime - self.last_packet).as_millis() / self.link.keep_alive().as_millis();
        pings as u64 * (PING_BYTES + ACK_BYTES)
    }

    /// The bytes that the transport writes to a stream for `frames`.
    fn stream_bytes(&mut self, sender: usize, priority: Priority, frames: &[Bytes]) -> u64 {
        if !self.link.is_worth_packing() {
            return frames.iter().map(|frame| PREFIX_BYTES + frame.len() as u64).sum();
        }
        let packer = self.packers.entry((sender, priority as usize));
        let packer = packer.or_insert_with(|| Packer::new(true, Context::LARGE).unwrap());
        packer.adapt_to(self.link.rate).unwrap();
        PREFIX_BYTES + packer.pack(frames).unwrap().len() as u64
    }
}

impl Mesh {
    /// Nodes that are not connected yet. `store` is that of the writer.
    pub fn new(store: Arc<dyn Store>, readers: usize, links: Links) -> Self {
        let mut nodes = vec![Node::new(0, store)];
        nodes.extend((1..=readers as u64).map(|seed| Node::new(seed, Arc::new(MemoryStore::default()))));
        Self {
            nodes,
            links,
            uptime: Duration::ZERO,
            arrivals: BTreeMap::new(),
            connections: BTreeMap::new(),
            last_id: 0,
            busy_from_writer: Duration::ZERO,
            busy_to_writer: Duration::ZERO,
            bytes: 0,
        }
    }

    /// Connects each node with all nodes before it.
    pub fn connect(&mut self) {
        for dialler in 0..self.nodes.len() {
            for acceptor in 0..dialler {
                let conn = ConnId(self.next_id());
                let link = if acceptor == WRITER { self.links.to_writer } else { self.links.between_readers };
                let connection =
                    Connection { dialler, acceptor, link, packers: BTreeMap::new(), last_packet: self.uptime };
                self.connections.insert(conn, connection);
                for (node, other, direction) in
                    [(dialler, acceptor, Direction::Out), (acceptor, dialler, Direction::In)]
                {
                    let connected = Input::Connected {
                        conn,
                        peer: self.nodes[other].id,
                        direction,
                        version: VERSION_4,
                        capabilities: Capabilities::own(false),
                        link,
                        origin: Origin::OwnSite,
                    };
                    self.deliver(self.uptime, node, connected);
                }
            }
        }
    }

    /// All connections are lost.
    pub fn disconnect(&mut self) {
        for (conn, Connection { dialler, acceptor, .. }) in std::mem::take(&mut self.connections) {
            for (node, other) in [(dialler, acceptor), (acceptor, dialler)] {
                self.deliver(
                    self.uptime,
                    node,
                    Input::Disconnected { conn, peer: self.nodes[other].id, is_lost: true },
                );
            }
        }
    }

    /// The writer makes these edits in one commit, with the options that the API gives them.
    pub fn write(&mut self, collection: &str, edits: impl IntoIterator<Item = (String, Edit)>) {
        let collection = Collection::parse(collection).unwrap();
        for (id, edit) in edits {
            let request = RequestId(self.next_id());
            let key = Key::new(&collection, &id).unwrap();
            let options = WriteOptions { asserts: matches!(edit, Edit::Merge { .. }), ..WriteOptions::default() };
            self.deliver(self.uptime, WRITER, Input::Write { request, key, edit, options });
        }
    }

    /// Runs all nodes for this long.
    pub fn pass(&mut self, time: Duration) {
        let end = self.uptime + time;
        while let Some((at, node)) = self.next_turn()
            && at < end
        {
            self.uptime = at;
            let inputs = self.arrivals.remove(&(at, node)).unwrap_or_else(|| vec![Input::Tick]);
            let actions = self.nodes[node].turn(at, inputs);
            self.perform(node, actions);
        }
        self.uptime = end;
    }

    /// Bytes of IP packets on the link so far, in both directions.
    pub fn link_bytes(&self) -> u64 {
        let crossing = self.connections.values().filter(|connection| connection.crosses_link());
        self.bytes + crossing.map(|connection| connection.ping_bytes(self.uptime)).sum::<u64>()
    }

    pub fn assert_equal(&self) {
        let written = self.nodes[WRITER].engine.stats().digest;
        for (number, node) in self.nodes.iter().enumerate() {
            assert_eq!(node.engine.stats().digest, written, "the documents of node {number} at {:?}", self.uptime);
        }
    }

    const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn deliver(&mut self, at: Duration, node: usize, input: Input) {
        self.arrivals.entry((at, node)).or_default().push(input);
    }

    /// The time and node of the first arrival or deadline.
    fn next_turn(&self) -> Option<(Duration, usize)> {
        let mut turns = Vec::from_iter(self.arrivals.keys().next().copied());
        for (number, node) in self.nodes.iter().enumerate() {
            turns.extend(node.engine.deadline().map(|at| (at.max(self.uptime), number)));
        }
        turns.into_iter().min()
    }

    /// The frames of one turn leave together, as far as they are for one stream.
    fn perform(&mut self, sender: usize, actions: Vec<NetworkAction>) {
        let mut streams: BTreeMap<(ConnId, usize), Vec<Bytes>> = BTreeMap::new();
        for action in actions {
            let NetworkAction::Send { conn, priority, frame, .. } = action else { panic!("unexpected {action:?}") };
            streams.entry((conn, priority as usize)).or_default().push(frame);
        }
        for ((conn, stream), frames) in streams {
            self.send(sender, conn, Priority::ALL[stream], frames);
        }
    }

    fn send(&mut self, sender: usize, conn: ConnId, priority: Priority, frames: Vec<Bytes>) {
        let connection = self.connections.get_mut(&conn).unwrap();
        let receiver = if sender == connection.dialler { connection.acceptor } else { connection.dialler };
        let mut sent_at = self.uptime;
        if connection.crosses_link() {
            let data = connection.stream_bytes(sender, priority, &frames);
            let packets = data.div_ceil(PACKET_BYTES);
            let bytes = data + packets * HEADER_BYTES;
            self.bytes += connection.ping_bytes(self.uptime) + bytes + packets * ACK_BYTES;
            connection.last_packet = self.uptime;
            // The readers get their copies one after the other, and that order shapes the broadcast tree.
            let busy_until = if sender == WRITER { &mut self.busy_from_writer } else { &mut self.busy_to_writer };
            let sending = Duration::from_nanos(bytes * 1_000_000_000 / connection.link.rate);
            sent_at = self.uptime.max(*busy_until) + sending;
            *busy_until = sent_at;
        }
        let arrives_at = sent_at + connection.link.round_trip / 2;
        let bytes = frames.iter().map(Bytes::len).sum();
        self.deliver(sent_at, sender, Input::Sent { conn, peer: self.nodes[receiver].id, priority, bytes });
        for frame in frames {
            self.deliver(arrives_at, receiver, Input::Frame { conn, peer: self.nodes[sender].id, frame });
        }
    }
}

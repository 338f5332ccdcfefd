//! A UDP proxy between two nodes that can delay, drop and limit packets.
//!
//! One node listens on IPv4 loopback and the other on IPv6 loopback. Neither has a socket that could reach the other,
//! so every packet passes through the proxy.

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// Queue of a link with limited bandwidth. Further packets are dropped.
const QUEUE_BYTES: u64 = 128 * 1024;

/// Conditions of a link, in both directions.
#[derive(Debug, Clone, Copy, Default)]
pub struct Conditions {
    pub delay: Duration,
    /// Greatest additional delay. It is random for each packet, so packets overtake each other.
    pub jitter: Duration,
    /// Percentage of lost packets.
    pub loss: u32,
    /// Bandwidth in bytes a second; none: unlimited.
    pub rate: Option<u32>,
    pub cut: bool,
}

impl Conditions {
    pub const GOOD: Self = Self { delay: Duration::ZERO, jitter: Duration::ZERO, loss: 0, rate: None, cut: false };
    pub const CUT: Self = Self { cut: true, ..Self::GOOD };
}

/// Traffic in one direction, in bytes of QUIC packets.
#[derive(Debug, Default)]
pub struct Traffic {
    sent: AtomicU64,
    delivered: AtomicU64,
}

impl Traffic {
    /// Bytes from the sender.
    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Bytes delivered to the receiver.
    pub fn delivered(&self) -> u64 {
        self.delivered.load(Ordering::Relaxed)
    }
}

/// The proxy. It runs until it is dropped.
pub struct Link {
    conditions: watch::Sender<Conditions>,
    /// The address at which the node on IPv4 reaches the other one.
    pub near: SocketAddr,
    pub there: Arc<Traffic>,
    pub back: Arc<Traffic>,
    _directions: JoinSet<()>,
}

impl Link {
    /// Connects the node at the port `four` of 127.0.0.1 with that at the port `six` of `::1`.
    pub async fn join(four: u16, six: u16, seed: u64) -> Self {
        let near = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap().into_std().unwrap();
        let far = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).await.unwrap().into_std().unwrap();
        Self::between((near, (Ipv4Addr::LOCALHOST, four).into()), (far, (Ipv6Addr::LOCALHOST, six).into()), seed)
    }

    /// Connects two nodes, each given by its address and a socket that reaches it. The sockets may be in different network
    /// namespaces.
    pub fn between(near: (std::net::UdpSocket, SocketAddr), far: (std::net::UdpSocket, SocketAddr), seed: u64) -> Self {
        let address = near.0.local_addr().unwrap();
        let [near, far] = [near, far].map(|(socket, node)| {
            socket.set_nonblocking(true).unwrap();
            (Arc::new(UdpSocket::from_std(socket).unwrap()), node)
        });
        let (conditions, watch) = watch::channel(Conditions::GOOD);
        let there = Arc::new(Traffic::default());
        let back = Arc::new(Traffic::default());
        let mut directions = JoinSet::new();
        directions.spawn(Direction::new(near.clone(), far.clone(), &watch, &there, seed).run());
        directions.spawn(Direction::new(far, near, &watch, &back, seed ^ u64::MAX).run());
        Self { conditions, near: address, there, back, _directions: directions }
    }

    pub fn set(&self, conditions: Conditions) {
        self.conditions.send_replace(conditions);
    }

    /// Bytes from both senders.
    pub fn bytes(&self) -> u64 {
        self.there.sent() + self.back.sent()
    }
}

/// A socket of the proxy, and the address of the node on its side.
type End = (Arc<UdpSocket>, SocketAddr);

/// One direction of the link.
struct Direction {
    from: End,
    to: End,
    conditions: watch::Receiver<Conditions>,
    counts: Arc<Traffic>,
    rng: StdRng,
    /// Delayed packets by delivery time. The number keeps the order of those with the same time.
    delayed: BTreeMap<(Instant, u64), Vec<u8>>,
    number: u64,
    /// When the queue of a link with limited bandwidth is empty.
    queue_empty: Instant,
}

impl Direction {
    fn new(from: End, to: End, conditions: &watch::Receiver<Conditions>, counts: &Arc<Traffic>, seed: u64) -> Self {
        Self {
            from,
            to,
            conditions: conditions.clone(),
            counts: Arc::clone(counts),
            rng: StdRng::seed_from_u64(seed),
            delayed: BTreeMap::new(),
            number: 0,
            queue_empty: Instant::now(),
        }
    }

    async fn run(mut self) {
        let (from, source) = self.from.clone();
        let mut packet = vec![0; 65536];
        loop {
            let due = self.delayed.first_key_value().map(|((due, _), _)| *due);
            tokio::select! {
                received = from.recv_from(&mut packet) => {
                    // Packets from other senders are ignored.
                    if let Ok((length, sender)) = received && sender == source {
                        self.receive(&packet[..length]).await;
                    }
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    let later = self.delayed.split_off(&(Instant::now(), 0));
                    for packet in std::mem::replace(&mut self.delayed, later).into_values() {
                        self.deliver(&packet).await;
                    }
                }
            }
        }
    }

    async fn receive(&mut self, packet: &[u8]) {
        let bytes = packet.len() as u64;
        self.counts.sent.fetch_add(bytes, Ordering::Relaxed);
        let Conditions { delay, jitter, loss, rate, cut } = *self.conditions.borrow();
        let lost = self.rng.random_range(0..100) < loss;
        let late = jitter.mul_f64(self.rng.random());
        if cut || lost {
            return;
        }
        let now = Instant::now();
        let mut sent = now;
        if let Some(rate) = rate {
            let rate = f64::from(rate);
            let begin = self.queue_empty.max(now);
            if (begin - now).as_secs_f64() * rate > QUEUE_BYTES as f64 {
                return;
            }
            self.queue_empty = begin + Duration::from_secs_f64(bytes as f64 / rate);
            sent = self.queue_empty;
        }
        let due = sent + delay + late;
        if due == now && self.delayed.is_empty() {
            self.deliver(packet).await;
        } else {
            self.number += 1;
            self.delayed.insert((due, self.number), packet.to_vec());
        }
    }

    async fn deliver(&self, packet: &[u8]) {
        let (socket, target) = &self.to;
        // This fails while the node is down.
        if socket.send_to(packet, target).await.is_ok() {
            self.counts.delivered.fetch_add(packet.len() as u64, Ordering::Relaxed);
        }
    }
}

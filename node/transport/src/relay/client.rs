//! Keeps the node connected to its relay, with Iroh's client, and passes datagrams in both directions.

use super::Relay;
use super::tunnel::Tunnel;
use crate::Shared;
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use iroh::dns::DnsResolver;
use iroh::{EndpointId, SecretKey};
use iroh_relay::client::{ClientBuilder, ClientSink, ClientStream};
use iroh_relay::protos::relay::{ClientToRelayMsg, Datagrams, RelayToClientMsg, Status};
use peat_cli::output::root_cause;
use peat_node_core::event::Input;
use peat_node_messages::Message;
use std::convert::Infallible;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

/// Shorter interruptions are not logged.
const OUTAGE_AFTER: Duration = Duration::from_secs(5);

/// Timeout of the handshakes of TLS, WebSocket and the relay together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// The relay pings a client that has sent nothing for 16 s or more, and drops it unless it answers within 5 s. On a slow
/// link one lost packet takes longer. So the node sends a pong before it is asked, which also costs half as much.
const KEEP_ALIVE: Duration = Duration::from_secs(14);

/// The pause between attempts doubles from the first to a longest one. That is longer once TCP connects, because such an
/// attempt costs twenty times as much.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_DEAR_PAUSE: Duration = Duration::from_secs(300);

type Failure = Box<dyn Error + Send + Sync>;

/// The other end of the queues of a [`Relay`] and its [`Socket`](super::Socket).
#[derive(Debug)]
pub(crate) struct Client {
    pub(super) relay: Arc<Relay>,
    pub(super) key: SecretKey,
    pub(super) to_send: mpsc::Receiver<(EndpointId, Bytes)>,
    pub(super) incoming: mpsc::Sender<(SocketAddr, Bytes)>,
}

/// How the node has fared since it was last at the relay for a while.
struct Attempts {
    since: Instant,
    failed: u32,
    /// Those among them in which TCP connected.
    dear: u32,
    /// Whether the last log line said that the relay is connected.
    logged: Option<bool>,
}

impl Attempts {
    /// Records a failure, and returns the pause before the next attempt.
    fn fail(&mut self, is_dear: bool) -> Duration {
        let (count, longest) =
            if is_dear { (&mut self.dear, LONGEST_DEAR_PAUSE) } else { (&mut self.failed, LONGEST_PAUSE) };
        let pause = FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(*count)).min(longest);
        *count = count.saturating_add(1);
        // The clients of a relay that has restarted do not all return at once.
        rand::random_range(pause / 2..=pause)
    }
}

impl Client {
    /// Never resolves.
    pub(crate) async fn run(mut self, shared: &Shared) {
        let relay = Arc::clone(&self.relay);
        let (url, mut network) = (&relay.url, shared.network_changes.subscribe());
        let mut attempts = Attempts { since: Instant::now(), failed: 0, dear: 0, logged: None };
        loop {
            let port = url.port_or_known_default().unwrap_or(443);
            let (error, is_dear) = match self.discard_during(Tunnel::open(relay.host(), port)).await {
                Ok(tunnel) => tokio::select! {
                    Err(error) = self.visit(tunnel, shared, &mut attempts) => (error, true),
                    _ = network.changed() => ("the network of this machine has changed".into(), false),
                },
                Err(error) => (error.into(), false),
            };
            if relay.is_connected() {
                if attempts.since.elapsed() > LONGEST_PAUSE {
                    (attempts.failed, attempts.dear) = (0, 0);
                }
                attempts.since = Instant::now();
                relay.set_connected(false, shared);
            } else if attempts.since.elapsed() >= OUTAGE_AFTER && attempts.logged.replace(false) != Some(false) {
                warn!("the relay {url} cannot be reached, the node tries again: {}", root_cause(&*error));
            }
            let _ = self.discard_during(timeout(attempts.fail(is_dear), network.changed())).await;
        }
    }

    /// Without a connection, datagrams are lost, as they are on a link that is down.
    async fn discard_during<T>(&mut self, task: impl Future<Output = T>) -> T {
        let discard = async {
            while self.to_send.recv().await.is_some() {}
            std::future::pending().await
        };
        tokio::select! {
            done = task => done,
            never = discard => never,
        }
    }

    /// Registers at the relay, and passes datagrams until that fails.
    async fn visit(&mut self, tunnel: Tunnel, shared: &Shared, attempts: &mut Attempts) -> Result<Infallible, Failure> {
        let relay = Arc::clone(&self.relay);
        let builder = ClientBuilder::new(relay.url.clone(), self.key.clone(), DnsResolver::builder().build());
        let builder = builder.tls_client_config(relay.tls.clone()).proxy_url(tunnel.url()?.parse()?);
        let session = async {
            let connected = self.discard_during(timeout(HANDSHAKE_TIMEOUT, builder.connect())).await;
            let (stream, sink) = connected.map_err(|_| "its handshake takes too long")??.split();
            attempts.since = Instant::now();
            relay.set_connected(true, shared);
            if attempts.logged.replace(true) != Some(true) {
                info!("peers can meet this node at the relay {}", relay.url);
            }
            // Peers without a connection are dialled now.
            let _ = shared.messages.try_send(Message::Event(Input::NetworkChanged));
            let (ping, pings) = watch::channel([0; 8]);
            tokio::select! {
                ended = receive(stream, &relay, &self.incoming, &ping) => ended,
                ended = send(sink, &mut self.to_send, pings) => ended,
            }
        };
        tokio::select! {
            biased;
            Err(error) = tunnel.run() => Err(error.into()),
            ended = session => ended,
        }
    }
}

impl Relay {
    fn set_connected(&self, is_connected: bool, shared: &Shared) {
        self.changes.send_modify(|changes| *changes += 1);
        shared.metrics.relay_connected(is_connected);
    }
}

async fn receive(
    mut stream: ClientStream,
    relay: &Relay,
    incoming: &mpsc::Sender<(SocketAddr, Bytes)>,
    ping: &watch::Sender<[u8; 8]>,
) -> Result<Infallible, Failure> {
    loop {
        match stream.next().await.ok_or("it has closed the connection")?? {
            RelayToClientMsg::Datagrams { remote_endpoint_id, mut datagrams } => {
                let address = relay.routes().get(remote_endpoint_id).0;
                while !datagrams.contents.is_empty() {
                    incoming.send((address, datagrams.take_segments(1).contents)).await?;
                }
            }
            RelayToClientMsg::EndpointGone(id) => relay.routes().get(id).1.departures += 1,
            RelayToClientMsg::Ping(data) => ping.send(data)?,
            RelayToClientMsg::Status(Status::Healthy) => {}
            RelayToClientMsg::Status(status) => warn!(%status, "the relay {} reports a problem", relay.url),
            _ => {}
        }
    }
}

async fn send(
    mut sink: ClientSink,
    to_send: &mut mpsc::Receiver<(EndpointId, Bytes)>,
    mut pings: watch::Receiver<[u8; 8]>,
) -> Result<Infallible, Failure> {
    let mut batch = Vec::new();
    loop {
        let needs_pong = tokio::select! {
            biased;
            _ = pings.changed() => true,
            _ = to_send.recv_many(&mut batch, 32) => false,
            () = sleep(KEEP_ALIVE) => true,
        };
        if needs_pong {
            let data = *pings.borrow_and_update();
            sink.feed(ClientToRelayMsg::Pong(data)).await?;
        }
        for (dst_endpoint_id, contents) in batch.drain(..) {
            let datagrams = Datagrams { ecn: None, segment_size: None, contents };
            sink.feed(ClientToRelayMsg::Datagrams { dst_endpoint_id, datagrams }).await?;
        }
        sink.flush().await?;
    }
}

//! One connection to the relay, with Iroh's client: how it is made, and how datagrams pass in both directions.

use super::Relay;
use super::tunnel::Tunnel;
use bytes::Bytes;
use futures::{SinkExt as _, Stream, StreamExt as _};
use iroh::dns::DnsResolver;
use iroh::{EndpointId, SecretKey};
use iroh_relay::client::{ClientBuilder, ClientSink, ClientStream};
use iroh_relay::protos::relay::{ClientToRelayMsg, Datagrams, RelayToClientMsg, Status};
use std::convert::Infallible;
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

/// Timeout of the handshakes of TLS, WebSocket and the relay together. The relay itself allows 30 s for the first two.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(40);

/// The relay pings a client that has sent nothing for 16 s or more, and drops it unless it answers within 5 s. On a slow
/// link one lost packet takes longer. So the node sends a pong before it is asked, which also costs half as much.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(14);

/// The node pings a relay that was silent for this long, and then waits half as long. TCP does not notice one that hangs.
const SILENCE: Duration = Duration::from_secs(65);

/// The relay reports a second connection with this node's key also while the node replaces its own. That is over by then.
const REPLACING: Duration = Duration::from_secs(3);

pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// The node is registered at the relay for as long as this exists.
pub(super) struct Session {
    pub(super) address: SocketAddr,
    stream: ClientStream,
    sink: ClientSink,
    _tunnel: AbortOnDropHandle<std::io::Result<()>>,
}

impl Session {
    pub(super) async fn begin(relay: &Relay, key: &SecretKey, tunnel: Tunnel) -> Result<Self, Failure> {
        let builder = ClientBuilder::new(relay.url(), key.clone(), DnsResolver::builder().build());
        let builder = builder.tls_client_config(relay.server().tls.clone()).proxy_url(tunnel.url()?.parse()?);
        let address = tunnel.address;
        let tunnel = AbortOnDropHandle::new(tokio::spawn(tunnel.run()));
        let connected = timeout(HANDSHAKE_TIMEOUT, builder.connect()).await;
        let (stream, sink) = connected.map_err(|_| "it accepts TCP connections, but does not answer")??.split();
        Ok(Self { address, stream, sink, _tunnel: tunnel })
    }

    /// Passes datagrams until that fails. Calls `set_displaced` when another node with this key comes or goes.
    pub(super) async fn run(
        &mut self,
        relay: &Relay,
        to_send: &mut mpsc::Receiver<(EndpointId, Bytes)>,
        incoming: &mpsc::Sender<(SocketAddr, Bytes)>,
        set_displaced: impl Fn(bool),
    ) -> Result<Infallible, Failure> {
        let (control, controls) = watch::channel(ClientToRelayMsg::Pong([0; 8]));
        tokio::select! {
            ended = receive(&mut self.stream, relay, incoming, &control, set_displaced) => ended,
            ended = send(&mut self.sink, to_send, controls) => ended,
        }
    }
}

async fn receive(
    stream: &mut ClientStream,
    relay: &Relay,
    incoming: &mpsc::Sender<(SocketAddr, Bytes)>,
    control: &watch::Sender<ClientToRelayMsg>,
    set_displaced: impl Fn(bool),
) -> Result<Infallible, Failure> {
    loop {
        match next_or_ping(stream, control).await?? {
            RelayToClientMsg::Datagrams { remote_endpoint_id, mut datagrams } => {
                let address = relay.routes().get(remote_endpoint_id).0;
                while !datagrams.contents.is_empty() {
                    incoming.send((address, datagrams.take_segments(1).contents)).await?;
                }
            }
            RelayToClientMsg::EndpointGone(id) => relay.routes().get(id).1.departures += 1,
            RelayToClientMsg::Ping(data) => control.send(ClientToRelayMsg::Pong(data))?,
            RelayToClientMsg::Status(Status::Healthy) => set_displaced(false),
            RelayToClientMsg::Status(Status::SameEndpointIdConnected) => {
                sleep(REPLACING).await;
                set_displaced(true);
            }
            RelayToClientMsg::Status(status) => warn!(%status, "the relay {} reports a problem", relay.url()),
            _ => {}
        }
    }
}

/// The next message of the relay. Fails if it stays silent despite a ping.
async fn next_or_ping<M>(
    stream: &mut (impl Stream<Item = M> + Unpin),
    control: &watch::Sender<ClientToRelayMsg>,
) -> Result<M, Failure> {
    let mut next = timeout(SILENCE, stream.next()).await;
    if next.is_err() {
        control.send(ClientToRelayMsg::Ping([0; 8]))?;
        next = timeout(SILENCE / 2, stream.next()).await;
    }
    Ok(next.map_err(|_| "it no longer answers")?.ok_or("the connection has ended")?)
}

async fn send(
    sink: &mut ClientSink,
    to_send: &mut mpsc::Receiver<(EndpointId, Bytes)>,
    mut controls: watch::Receiver<ClientToRelayMsg>,
) -> Result<Infallible, Failure> {
    let mut batch = Vec::new();
    loop {
        let control = tokio::select! {
            biased;
            _ = controls.changed() => Some(controls.borrow_and_update().clone()),
            _ = to_send.recv_many(&mut batch, 32) => None,
            () = sleep(KEEP_ALIVE) => Some(ClientToRelayMsg::Pong([0; 8])),
        };
        let datagrams = std::mem::take(&mut batch).into_iter().map(|(dst_endpoint_id, contents)| {
            let datagrams = Datagrams { ecn: None, segment_size: None, contents };
            ClientToRelayMsg::Datagrams { dst_endpoint_id, datagrams }
        });
        for message in control.into_iter().chain(datagrams) {
            sink.feed(message).await?;
        }
        sink.flush().await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn silent_relay_is_left_only_if_it_answers_no_ping() {
        let (control, mut sent) = watch::channel(ClientToRelayMsg::Pong([0; 8]));
        let answer = async { sent.wait_for(|it| matches!(it, ClientToRelayMsg::Ping(_))).await.is_ok() };
        assert!(next_or_ping(&mut Box::pin(stream::once(answer)), &control).await.unwrap());
        let begun = Instant::now();
        let error = next_or_ping(&mut stream::pending::<()>(), &control).await.unwrap_err();
        assert_eq!((error.to_string().as_str(), begun.elapsed().as_secs()), ("it no longer answers", 97));
    }
}

//! Hole punching: two nodes that are connected through the relay open a path between their mesh ports.
//!
//! Each asks the relay for its public address, by QUIC address discovery. The dialer then sends a *call*, and the
//! acceptor answers with one. A call is a QUIC datagram: a nonce of four bytes, and addresses as text with spaces between
//! them. The acceptor sends [hole-punching packets](super::echo) to the addresses of the dialer while that asks for
//! echoes, so each opens its own address translation for the other. Nodes with `--metered` and earlier releases accept
//! no datagrams, and get no call.

use super::Shared;
use super::connection::Connection;
use super::echo::{self, ECHO_INTERVAL, Nonce};
use super::handshake::MAX_ADDRESSES;
use super::handshake_timeout;
use futures::StreamExt as _;
use iroh_relay::defaults::DEFAULT_RELAY_QUIC_PORT;
use iroh_relay::quic::{ALPN_QUIC_ADDR_DISC, QUIC_ADDR_DISC_CLOSE_CODE};
use noq::crypto::rustls::QuicClientConfig;
use noq::{ClientConfig, TransportConfig};
use peat_backoff::Backoff;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

/// Room for the calls that a connection has not read yet.
pub(super) const BUFFER_BYTES: usize = 2048;

/// The acceptor sends this many hole-punching packets to each address, with the intervals of echo requests.
const PUNCHES: u32 = 5;

/// Most addresses that a dialer learns from hole-punching packets, after one call.
const MAX_LEARNED_ADDRESSES: usize = 4;

/// Where the relay answers no echo in this time, UDP is blocked or address discovery is off.
const ECHO_TIMEOUT: Duration = Duration::from_secs(6);

/// The times of a connection. Discovery costs about 7 kB, so thin links ask less often.
struct Times {
    between_calls: Duration,
    /// How long a public address is used. Address translation forgets it after 30 s at the earliest.
    address_lifetime: Duration,
}

impl Times {
    fn of(connection: &Connection) -> Self {
        let (between_calls, lifetime) =
            if connection.meter.estimate().link(false).is_thin() { (1800, 600) } else { (120, 25) };
        Self { between_calls: Duration::from_secs(between_calls), address_lifetime: Duration::from_secs(lifetime) }
    }
}

/// The last result of address discovery: when it ended, after how many changes of the network, and the address.
#[derive(Debug, Default)]
pub(super) struct PublicAddress(Mutex<Option<(Instant, u64, Option<SocketAddr>)>>);

fn encode(nonce: Nonce, addresses: &[SocketAddr]) -> Vec<u8> {
    let texts: Vec<_> = addresses.iter().take(MAX_ADDRESSES).map(ToString::to_string).collect();
    [&nonce, texts.join(" ").as_bytes()].concat()
}

fn decode(call: &[u8]) -> Option<(Nonce, Vec<SocketAddr>)> {
    let (nonce, text) = call.split_first_chunk()?;
    let addresses = str::from_utf8(text).ok()?.split(' ').filter_map(|address| address.parse().ok());
    Some((*nonce, addresses.take(MAX_ADDRESSES).collect()))
}

/// The part of the dialer. Sets `found` whenever it is time to ask these addresses for an echo. Never resolves.
pub(super) async fn call(shared: &Shared, connection: &Connection, found: &watch::Sender<Vec<SocketAddr>>) {
    let mut network = shared.network_changes.subscribe();
    while !shared.is_metered && connection.max_datagram_size().is_some() {
        let round = async {
            let (nonce, mut punches) = shared.endpoints.common.echoes.expect_punches();
            send_call(shared, connection, nonce).await;
            let mut learned = Vec::new();
            loop {
                let mut addresses = tokio::select! {
                    Some((_, addresses)) = next_call(shared, connection) => addresses,
                    // Some address translation gives each destination another port.
                    Some(from) = punches.recv(), if learned.len() < MAX_LEARNED_ADDRESSES => {
                        let addresses = found.borrow().clone();
                        if addresses.contains(&from) {
                            continue;
                        }
                        learned.push(from);
                        addresses
                    }
                    else => std::future::pending().await,
                };
                addresses.extend(&learned);
                found.send_replace(addresses);
                sleep(ECHO_INTERVAL).await;
            }
        };
        tokio::select! {
            () = round => {}
            () = sleep(Times::of(connection).between_calls) => {}
            _ = network.changed() => {}
        }
    }
    std::future::pending().await
}

/// The part of the acceptor. Never resolves.
pub(super) async fn answer(shared: &Shared, connection: &Connection) {
    while let Some((nonce, addresses)) = next_call(shared, connection).await {
        send_call(shared, connection, nonce).await;
        let mut pauses = Backoff::new(ECHO_INTERVAL, Duration::MAX);
        for _ in 0..PUNCHES {
            for address in &addresses {
                shared.send(connection.peer, *address, &echo::reply(&nonce));
            }
            sleep(pauses.next_delay()).await;
        }
    }
    std::future::pending().await
}

/// With the addresses that this node can dial. None when no further call can come.
async fn next_call(shared: &Shared, connection: &Connection) -> Option<(Nonce, Vec<SocketAddr>)> {
    let (nonce, mut addresses) = decode(&connection.read_datagram().await.ok()?)?;
    addresses.retain(|address| shared.endpoints.is_direct(*address));
    Some((nonce, addresses))
}

async fn send_call(shared: &Shared, connection: &Connection, nonce: Nonce) {
    let mut addresses = shared.interfaces.addresses(&shared.bound_sockets());
    if let Some(public) = public_address(shared, connection).await.filter(|public| !addresses.contains(public)) {
        addresses.insert(0, public);
    }
    let _ = connection.send_datagram(encode(nonce, &addresses).into());
}

/// Connections that ask at the same time share one discovery.
async fn public_address(shared: &Shared, connection: &Connection) -> Option<SocketAddr> {
    let mut last = shared.public_address.0.lock().await;
    let network = *shared.network_changes.borrow();
    let lifetime = Times::of(connection).address_lifetime;
    if let Some((_, _, address)) = last.filter(|(at, then, _)| *then == network && at.elapsed() < lifetime) {
        return address;
    }
    let address = discover(shared, connection).await;
    *last = Some((Instant::now(), network, address));
    address
}

/// The address of the mesh port, as the relay sees it. IPv6 addresses are public as they are.
async fn discover(shared: &Shared, connection: &Connection) -> Option<SocketAddr> {
    let relay = connection.relay.as_ref()?.server();
    let servers = lookup_host((relay.host(), DEFAULT_RELAY_QUIC_PORT)).await.ok()?;
    let servers: Vec<_> = servers.filter(|server| server.is_ipv4() && shared.endpoints.is_direct(*server)).collect();
    let echo =
        timeout(ECHO_TIMEOUT, shared.echo(connection.peer, &servers, (ECHO_INTERVAL, ECHO_TIMEOUT))).await.ok()?;
    let mut tls = relay.tls.clone();
    let mut transport = TransportConfig::default();
    tls.alpn_protocols = vec![ALPN_QUIC_ADDR_DISC.to_vec()];
    transport.receive_observed_address_reports(true).mtu_discovery_config(None);
    transport.initial_rtt(echo.first_answer.max(ECHO_INTERVAL));
    let mut config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).ok()?));
    config.transport_config(Arc::new(transport));
    let connecting =
        shared.endpoints.towards(echo.address)?.quic.connect_with(config, echo.address, relay.host()).ok()?;
    let observed = async {
        let server = connecting.await.ok()?;
        let observed = server.observed_external_addr().next().await;
        server.close(QUIC_ADDR_DISC_CLOSE_CODE, b"");
        observed
    };
    let observed = timeout(handshake_timeout(echo.first_answer), observed).await.ok()??;
    Some(SocketAddr::new(observed.ip().to_canonical(), observed.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_has_a_bounded_number_of_addresses_and_skips_what_is_none() {
        let addresses = vec!["[1111:2222:3333:4444:5555:6666:7777:8888]:11204".parse().unwrap(); 20];
        assert_eq!(decode(&encode([7; 4], &addresses)), Some(([7; 4], addresses[..MAX_ADDRESSES].to_vec())));
        let many = [&b"1234later "[..], &b"192.0.2.1:7 ".repeat(50)].concat();
        assert_eq!(decode(&many).unwrap().1, ["192.0.2.1:7".parse().unwrap(); MAX_ADDRESSES]);
        assert_eq!((decode(b"123"), decode(b"1234\xff")), (None, None));
    }
}

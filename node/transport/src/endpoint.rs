//! The endpoints of Iroh's QUIC library: one with a UDP socket for each address family, and one at the relay.
//!
//! On the wire they are endpoints of Iroh without multipath and hole punching, whose timers do not fit slow links. See
//! `docs/adr/0021-thin-links.md`.

use super::ack_pacing::Starting;
use super::congestion::Meter;
use super::connection::{Connection, settings};
use super::datagram::{Sender, is_relayed};
use super::echo::{Echo, MAX_FIRST_ANSWER};
use super::path::RELAYED_IDLE_TIMEOUT;
use super::punch;
use super::relay::{self, Relay};
use super::socket::{Common, Socket};
use super::tariff::Paths;
use super::tls::Tls;
use crate::config::Config;
use noq::{ClientConfig, ConnectionId, ConnectionIdGenerator, EndpointConfig, Incoming, ServerConfig};
use noq::{TokioRuntime, TransportConfig, ValidationTokenConfig};
use peat_cli::output::root_cause;
use peat_files::hkdf;
use peat_node_identity::Identity;
use ring::hmac;
use std::error::Error;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The first connection id of a dial begins with this, and then has [`Echo::first_answer`] in milliseconds. Without
/// that, the acceptor would repeat its answer before it can have arrived.
const HINT: [u8; 2] = *b"p4";

/// With the frames of the relay, WebSocket and TLS, such a packet fills a usual TCP segment.
const RELAYED_PACKET_BYTES: u16 = 1380;

/// The transport could not start.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The UDP socket could not be bound.
    #[error("bind UDP {address} for the mesh (--iroh-udp-port, --mesh-listen)")]
    Bind {
        /// The configured address.
        address: SocketAddr,
        /// The cause.
        source: Box<dyn Error + Send + Sync>,
    },
    /// TLS for the relay could not be set up.
    #[error("prepare the connection to the relay (--relay, --relay-ca)")]
    Relay(#[source] Box<dyn Error + Send + Sync>),
}

/// One socket with its endpoint.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) quic: noq::Endpoint,
    pub(super) address: SocketAddr,
    server: ServerConfig,
    sender: Arc<dyn Sender>,
    starting: Arc<Starting>,
    /// None: the socket is UDP.
    relay: Option<Arc<Relay>>,
    /// Whether its connections take part in hole punching.
    accepts_calls: bool,
}

/// All sockets.
#[derive(Debug)]
pub(super) struct Endpoints {
    pub(super) all: Vec<Endpoint>,
    pub(super) common: Common,
    tls: Tls,
}

impl Endpoints {
    /// Binds the UDP sockets. Nothing is sent before the first dial. With a relay, also returns its client.
    pub(super) fn bind(
        identity: &Identity,
        config: &Config,
        paths: Paths,
    ) -> Result<(Self, Option<relay::Client>), TransportError> {
        let common = Common { paths: Arc::new(paths), ..Common::default() };
        let tls = Tls::new(identity);
        let bind = |ip| {
            let address = SocketAddr::new(ip, config.udp_port);
            let socket = Socket::bind(address, common.clone()).map_err(Into::into);
            socket
                .and_then(|socket| Endpoint::new(socket, identity, &tls))
                .map_err(|source| TransportError::Bind { address, source })
        };
        let mut all = vec![bind(config.bind.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)))?];
        if config.bind.is_none() {
            // Optional, because some hosts have no IPv6.
            all.extend(bind(Ipv6Addr::UNSPECIFIED.into()));
        }
        let mut client = None;
        if let Some(relay) = &config.relay {
            let (relay, socket, to_run) = Relay::new(identity, relay, config.proxy.clone())
                .map_err(|error| TransportError::Relay(error.into()))?;
            let socket = Socket::new(Box::new(socket), Arc::clone(&relay) as _, common.clone());
            let endpoint = Endpoint::new(socket, identity, &tls).map_err(TransportError::Relay)?;
            all.push(Endpoint { relay: Some(relay), accepts_calls: !config.is_metered, ..endpoint });
            client = Some(to_run);
        }
        Ok((Self { all, common, tls }, client))
    }

    /// The endpoints with UDP sockets.
    pub(super) fn direct(&self) -> impl Iterator<Item = &Endpoint> {
        self.all.iter().filter(|endpoint| endpoint.relay.is_none())
    }

    pub(super) fn relay(&self) -> Option<&Relay> {
        self.all.iter().find_map(|endpoint| endpoint.relay.as_deref())
    }

    /// The endpoint that can reach `address`.
    pub(super) fn towards(&self, address: SocketAddr) -> Option<&Endpoint> {
        let kind = |address: SocketAddr| (address.is_ipv4(), is_relayed(address));
        self.all.iter().find(|endpoint| kind(endpoint.address) == kind(address))
    }

    /// Whether a UDP socket can send to `address`.
    pub(super) fn is_direct(&self, address: SocketAddr) -> bool {
        self.towards(address).is_some_and(|endpoint| endpoint.relay.is_none())
    }

    pub(super) fn send(&self, address: SocketAddr, datagram: &[u8]) {
        self.towards(address).into_iter().for_each(|endpoint| endpoint.sender.send(address, None, datagram));
    }

    /// Connects to whichever node has answered. The error is for people.
    pub(super) async fn connect(&self, echo: Echo, meter: Arc<Meter>) -> Result<Connection, String> {
        let endpoint = self.towards(echo.address).ok_or("no socket")?;
        let mut config = ClientConfig::new(Arc::new(self.tls.client().map_err(|error| root_cause(&error))?));
        let millis = u16::try_from(echo.first_answer.as_millis()).unwrap_or(u16::MAX).to_be_bytes();
        let first_id = move || ConnectionId::new(&[&HINT[..], &millis, &rand::random::<[u8; 8]>()].concat());
        config.transport_config(endpoint.transport(&meter, echo)).initial_dst_cid_provider(Arc::new(first_id));
        let connecting = endpoint.quic.connect_with(config, echo.address, "peer.invalid");
        let connection = connecting.map_err(|error| root_cause(&error))?.await.map_err(|error| root_cause(&error))?;
        Connection::new(connection, meter, endpoint.relay.clone())
            .ok_or_else(|| "the connection ended at once".to_owned())
    }
}

impl Endpoint {
    fn new(socket: Socket, identity: &Identity, tls: &Tls) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let address = noq::AsyncUdpSocket::local_addr(&socket)?;
        let sender = Arc::clone(&socket.sender);
        let starting = Arc::clone(&socket.common.starting);
        // The same after a restart, so that peers learn from their next packet that the connection is gone.
        let reset_key =
            hkdf::derive(&[], &identity.secret().to_bytes(), format!("stateless reset {address}").as_bytes());
        let mut config = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &reset_key)));
        // Iroh takes packets without that bit for another protocol.
        config.grease_quic_bit(false).cid_generator(Arc::new(|| Box::new(ShortIds)));
        let mut server = ServerConfig::with_crypto(Arc::new(tls.server()?));
        let mut tokens = ValidationTokenConfig::default();
        tokens.sent(0);
        server.validation_token_config(tokens);
        let quic = noq::Endpoint::new_with_abstract_socket(
            config,
            Some(server.clone()),
            Box::new(socket),
            Arc::new(TokioRuntime),
        )?;
        Ok(Self { quic, address, server, sender, starting, relay: None, accepts_calls: false })
    }

    /// How long the dialer expects to wait for the first answer, and the connection once it is made.
    pub(super) fn accept(&self, incoming: Incoming) -> (Duration, impl Future<Output = Option<Connection>> + use<>) {
        let hint = incoming.orig_dst_cid().strip_prefix(&HINT).and_then(<[u8]>::first_chunk).copied();
        let first_answer = Duration::from_millis(hint.map_or(0, u16::from_be_bytes).into()).min(MAX_FIRST_ANSWER);
        let mut server = self.server.clone();
        let meter = Arc::default();
        let relay = self.relay.clone();
        server.transport_config(self.transport(&meter, Echo { address: incoming.remote_address(), first_answer }));
        let connection =
            async move { Connection::new(incoming.accept_with(Arc::new(server)).ok()?.await.ok()?, meter, relay) };
        (first_answer, connection)
    }

    fn transport(&self, meter: &Arc<Meter>, Echo { address, first_answer }: Echo) -> Arc<TransportConfig> {
        let mut config = settings(meter, first_answer);
        if self.relay.is_some() {
            config.initial_mtu(RELAYED_PACKET_BYTES).min_mtu(RELAYED_PACKET_BYTES);
            config.max_idle_timeout((RELAYED_IDLE_TIMEOUT * 2).try_into().ok());
            config.datagram_receive_buffer_size(self.accepts_calls.then_some(punch::BUFFER_BYTES));
        } else {
            self.starting.add(address, meter, first_answer);
        }
        Arc::new(config)
    }
}

/// Connection ids of four random bytes. Every packet has one.
struct ShortIds;

impl ConnectionIdGenerator for ShortIds {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&rand::random::<[u8; 4]>())
    }

    fn cid_len(&self) -> usize {
        4
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

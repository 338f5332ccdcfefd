//! A QUIC connection, whichever endpoint made it, and the settings of all connections.

use super::congestion::Meter;
use super::tls::id_of;
use iroh::TransportAddr;
use noq::{ConnectionError, ConnectionStats, PathId, RecvStream, SendStream, VarInt};
use peat_node_core::event::Address;
use peat_node_core::ids::PeerId;
use rustls_pki_types::CertificateDer;
use std::sync::Arc;
use std::time::Duration;

/// Flow control window of one stream in bytes.
pub(super) const STREAM_WINDOW: u32 = 2 * 1024 * 1024;

/// Flow control window of an authenticated connection in bytes. It is also the send window, which bounds the memory
/// that a peer can occupy by not acknowledging.
///
/// It has room for one full stream and for the priority stream. QUIC announces free space only in steps of an eighth of
/// the window, so up to an eighth may be missing.
pub(super) const CONNECTION_WINDOW: u32 = STREAM_WINDOW / 2 * 3;

/// Flow control window of a connection before its peer is authenticated. A handshake needs a few kilobytes.
pub(super) const UNAUTHENTICATED_WINDOW: u32 = 64 * 1024;

/// Longer than any silence that [`super::path`] tolerates: that module decides when a connection is lost.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(180);

/// Applies the settings of every connection. Iroh wraps the configuration of its QUIC library in a type of its own.
macro_rules! configure {
    ($config:expr, $meter:expr, $initial_rtt:expr) => {{
        use $crate::connection::{CONNECTION_WINDOW, IDLE_TIMEOUT, STREAM_WINDOW, UNAUTHENTICATED_WINDOW};
        $config
            .initial_rtt($initial_rtt)
            .congestion_controller_factory(std::sync::Arc::clone($meter) as _)
            .max_idle_timeout(IDLE_TIMEOUT.try_into().ok())
            .max_concurrent_bidi_streams(1_u32.into())
            .max_concurrent_uni_streams(1_u32.into())
            .datagram_receive_buffer_size(None)
            .stream_receive_window(STREAM_WINDOW.into())
            .receive_window(UNAUTHENTICATED_WINDOW.into())
            .send_window(CONNECTION_WINDOW.into())
            // Probes for larger packets cost 11 kB, and prove nothing where IP may split them.
            .mtu_discovery_config(None)
            // On virtual Ethernet pairs the kernel may accept segmented sends and lose them.
            .enable_segmentation_offload(false)
    }};
}
pub(super) use configure;

#[derive(Debug, Clone)]
enum Quic {
    Direct(noq::Connection),
    /// It began at the relay. Iroh may have found a direct path since.
    Relayed(iroh::endpoint::Connection),
}

/// Calls a method that both kinds have.
macro_rules! either {
    ($quic:expr, $connection:ident => $call:expr) => {
        match &$quic {
            Quic::Direct($connection) => $call,
            Quic::Relayed($connection) => $call,
        }
    };
}

/// A connection whose peer has proved its key. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct Connection {
    quic: Quic,
    pub(super) peer: PeerId,
    pub(super) meter: Arc<Meter>,
}

/// The network path that a connection uses.
#[derive(Debug)]
pub(super) struct Path {
    pub(super) id: PathId,
    /// `ip:port`, or the URL of the relay.
    pub(super) remote: Option<Address>,
    pub(super) round_trip: Duration,
    pub(super) datagrams_received: u64,
    /// How often the peer has checked the path, as it does when the address of this node changes.
    pub(super) challenges: u64,
}

impl Connection {
    /// None if the peer presented no endpoint id, which TLS does not permit.
    pub(super) fn direct(connection: noq::Connection, meter: Arc<Meter>) -> Option<Self> {
        let keys = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
        Some(Self { peer: id_of(keys.first()?)?, quic: Quic::Direct(connection), meter })
    }

    pub(super) fn relayed(connection: iroh::endpoint::Connection, meter: Arc<Meter>) -> Self {
        Self { peer: PeerId(*connection.remote_id().as_bytes()), quic: Quic::Relayed(connection), meter }
    }

    pub(super) const fn is_relayed(&self) -> bool {
        matches!(self.quic, Quic::Relayed(_))
    }

    /// None while no path is open.
    pub(super) fn path(&self) -> Option<Path> {
        let (id, remote, stats) = match &self.quic {
            Quic::Direct(connection) => {
                let remote = connection.path(PathId::ZERO)?.remote_address().ok()?;
                (PathId::ZERO, Some(remote.to_string()), connection.path_stats(PathId::ZERO)?)
            }
            Quic::Relayed(connection) => {
                let paths = connection.paths();
                let path = paths.iter().find(|path| path.is_selected()).or_else(|| paths.iter().next())?;
                let remote = match path.remote_addr() {
                    TransportAddr::Ip(socket) => Some(socket.to_string()),
                    TransportAddr::Relay(url) => Some(url.to_string()),
                    // No other transport is configured.
                    _ => None,
                };
                (path.id(), remote, path.stats())
            }
        };
        Some(Path {
            id,
            remote,
            round_trip: stats.rtt,
            datagrams_received: stats.udp_rx.datagrams,
            challenges: stats.frame_rx.path_challenge,
        })
    }

    /// Asks the peer for a sign of life. Iroh does that by itself.
    pub(super) fn ping(&self) {
        if let Quic::Direct(connection) = &self.quic {
            let _ = connection.path(PathId::ZERO).map(|path| path.ping());
        }
    }

    /// A secret that only the two ends of this connection know. None before the TLS handshake is complete.
    pub(super) fn exporter(&self, label: &[u8]) -> Option<[u8; 32]> {
        let mut exporter = [0; 32];
        either!(self.quic, quic => quic.export_keying_material(&mut exporter, label, b"")).ok()?;
        Some(exporter)
    }

    /// The peer is authenticated, and may send more.
    pub(super) fn open_window(&self) {
        either!(self.quic, quic => quic.set_receive_window(CONNECTION_WINDOW.into()));
    }

    /// The peer may open the stream for files, which cannot take the window of the others.
    pub(super) fn allow_files(&self) {
        either!(self.quic, quic => quic.set_receive_window((CONNECTION_WINDOW + STREAM_WINDOW).into()));
        either!(self.quic, quic => quic.set_max_concurrent_bi_streams(2_u32.into()));
    }

    pub(super) async fn open_bi(&self) -> Result<(SendStream, RecvStream), ConnectionError> {
        either!(self.quic, quic => quic.open_bi().await)
    }

    pub(super) async fn accept_bi(&self) -> Result<(SendStream, RecvStream), ConnectionError> {
        either!(self.quic, quic => quic.accept_bi().await)
    }

    pub(super) async fn open_uni(&self) -> Result<SendStream, ConnectionError> {
        either!(self.quic, quic => quic.open_uni().await)
    }

    pub(super) async fn accept_uni(&self) -> Result<RecvStream, ConnectionError> {
        either!(self.quic, quic => quic.accept_uni().await)
    }

    pub(super) fn stats(&self) -> ConnectionStats {
        either!(self.quic, quic => quic.stats())
    }

    /// Has no effect on a connection that is closed.
    pub(super) fn close(&self, code: u32, reason: &str) {
        // QUIC would forget why the peer has closed it.
        if self.close_reason().is_none() {
            either!(self.quic, quic => quic.close(VarInt::from_u32(code), reason.as_bytes()));
        }
    }

    pub(super) async fn closed(&self) {
        either!(self.quic, quic => quic.closed().await);
    }

    pub(super) fn close_reason(&self) -> Option<ConnectionError> {
        either!(self.quic, quic => quic.close_reason())
    }
}

//! A QUIC connection, and the settings of all connections.

use super::congestion::Meter;
use super::relay::Relay;
use super::tls::id_of;
use noq::{PathId, TransportConfig, VarInt};
use peat_node_core::event::Address;
use peat_node_core::ids::PeerId;
use rustls_pki_types::CertificateDer;
use std::net::SocketAddr;
use std::ops::Deref;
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

/// Longer than any silence that [`super::path`] tolerates on a direct connection: that module decides when one is lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);

/// Least time that a handshake is expected to need for its first answer: a busy machine takes that long.
const MIN_FIRST_ANSWER: Duration = Duration::from_millis(200);

/// The settings of a connection whose first packet is expected to wait that long for its answer.
pub(super) fn settings(meter: &Arc<Meter>, first_answer: Duration) -> TransportConfig {
    let mut config = TransportConfig::default();
    config
        // QUIC repeats its first packet after three times this value.
        .initial_rtt(first_answer.max(MIN_FIRST_ANSWER) / 2)
        .congestion_controller_factory(Arc::clone(meter) as _)
        .max_idle_timeout(IDLE_TIMEOUT.try_into().ok())
        // These are the main stream and the priority stream. `allow_files` permits a third one later.
        .max_concurrent_bidi_streams(1_u32.into())
        .max_concurrent_uni_streams(1_u32.into())
        .datagram_receive_buffer_size(None)
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(UNAUTHENTICATED_WINDOW.into())
        .send_window(CONNECTION_WINDOW.into())
        // Probes for larger packets cost 11 kB, and prove nothing where IP may split them.
        .mtu_discovery_config(None);
    config
}

/// A connection whose peer has proved its key. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct Connection {
    quic: noq::Connection,
    pub(super) peer: PeerId,
    /// The address of the peer when the connection began. It may have moved since.
    pub(super) address: SocketAddr,
    pub(super) meter: Arc<Meter>,
    /// None if the connection is direct.
    pub(super) relay: Option<Arc<Relay>>,
}

impl Deref for Connection {
    type Target = noq::Connection;

    fn deref(&self) -> &Self::Target {
        &self.quic
    }
}

/// The network path that a connection uses.
#[derive(Debug)]
pub(super) struct Path {
    /// `ip:port`, or the URL of the relay.
    pub(super) remote: Address,
    pub(super) round_trip: Duration,
    pub(super) datagrams_received: u64,
    /// How often the peer has checked the path, as it does when the address of this node changes.
    pub(super) challenges: u64,
}

impl Connection {
    /// None if the connection has ended, or if the peer presented no endpoint id, which TLS does not permit.
    pub(super) fn new(quic: noq::Connection, meter: Arc<Meter>, relay: Option<Arc<Relay>>) -> Option<Self> {
        let keys = quic.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
        let address = quic.path(PathId::ZERO)?.remote_address().ok()?;
        Some(Self { peer: id_of(keys.first()?)?, quic, address, meter, relay })
    }

    pub(super) const fn is_relayed(&self) -> bool {
        self.relay.is_some()
    }

    /// None when the connection has ended.
    pub(super) fn path(&self) -> Option<Path> {
        let remote = self.quic.path(PathId::ZERO)?.remote_address().ok()?;
        let stats = self.path_stats(PathId::ZERO)?;
        Some(Path {
            remote: self.relay.as_ref().map_or_else(|| remote.to_string(), |relay| relay.url().to_string()),
            round_trip: stats.rtt,
            datagrams_received: stats.udp_rx.datagrams,
            challenges: stats.frame_rx.path_challenge,
        })
    }

    /// Asks the peer for a sign of life.
    pub(super) fn ping(&self) {
        let _ = self.quic.path(PathId::ZERO).map(|path| path.ping());
    }

    /// A secret that only the two ends of this connection know. None before the TLS handshake is complete.
    pub(super) fn exporter(&self, label: &[u8]) -> Option<[u8; 32]> {
        let mut exporter = [0; 32];
        self.export_keying_material(&mut exporter, label, b"").ok()?;
        Some(exporter)
    }

    /// Raises the receive window once the peer is authenticated.
    pub(super) fn open_window(&self) {
        self.set_receive_window(CONNECTION_WINDOW.into());
    }

    /// Lets the peer open the stream for files. The window grows by one stream, so that files cannot block documents.
    pub(super) fn allow_files(&self) {
        self.set_receive_window((CONNECTION_WINDOW + STREAM_WINDOW).into());
        self.set_max_concurrent_bi_streams(2_u32.into());
    }

    /// Has no effect on a connection that is closed.
    pub(super) fn close(&self, code: u32, reason: &str) {
        // A second close would overwrite the reason that the peer has given.
        if self.close_reason().is_none() {
            self.quic.close(VarInt::from_u32(code), reason.as_bytes());
        }
    }

    pub(super) async fn closed(&self) {
        self.quic.closed().await;
    }
}

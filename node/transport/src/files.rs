//! The stream for the content of files, between two nodes that both have it. The node that dialled opens it.
//!
//! QUIC sends from all streams in turn. So files yield by writing only what the link can take without a queue.

use super::close::CloseCode;
use super::streams::Streams;
use arc_swap::ArcSwapOption;
use peat_content::{Conditions, Contents, Link};
use peat_node_core::event::{CloseReason, Direction};
use peat_node_core::link::PACKET_BYTES;
use peat_node_messages::NodeView;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

/// One write takes the link about this long.
const SLICE_TIME: Duration = Duration::from_millis(40);

/// The content in a packet, beside all headers. A slice that is a little longer would cost a second packet.
const PAYLOAD_BYTES: u64 = PACKET_BYTES - 44;

/// While documents fill a link, files get one slice of so many.
const SHARE: u64 = 5;

/// What the transport needs to exchange files.
#[derive(Debug)]
pub struct Files {
    /// The content of this node.
    pub contents: Contents,
    /// Has the permissions of peers.
    pub view: Arc<ArcSwapOption<NodeView>>,
}

impl Files {
    /// Returns when the stream has ended.
    pub(super) async fn serve(&self, streams: &Streams, direction: Direction) {
        let connection = &streams.connection;
        connection.allow_files();
        let opened = match direction {
            Direction::Out => connection.open_bi().await,
            Direction::In => connection.accept_bi().await,
        };
        let Ok((send, recv)) = opened else { return };
        if let Err(error) = self.contents.serve(streams.conn, send, recv, &SharedLink { files: self, streams }).await {
            warn!(peer = %connection.peer.short(), %error, "closing the connection to a peer that breaks the protocol");
            CloseCode::from(CloseReason::Malformed).close(connection);
        }
    }
}

struct SharedLink<'a> {
    files: &'a Files,
    streams: &'a Streams,
}

impl Link for SharedLink<'_> {
    fn conditions(&self) -> Conditions {
        let Streams { connection, is_metered, .. } = self.streams;
        let view = self.files.view.load();
        let peers = view.as_ref().filter(|view| view.stats.sync_active).map_or(&[][..], |view| &view.peers);
        let peer = peers.binary_search_by_key(&connection.peer, |peer| peer.peer).ok().map(|index| &peers[index]);
        let is_thin = connection.meter.estimate().link(*is_metered).is_thin();
        let is_lasting = peer.is_some_and(|peer| peer.is_lasting);
        let disk_losses = peer.and_then(|peer| peer.disk_losses);
        let access = peer.and_then(|peer| peer.access.clone());
        Conditions { peer: Some(connection.peer), access, is_thin, is_lasting, disk_losses }
    }

    async fn room(&self) -> usize {
        let meter = &self.streams.connection.meter;
        let slice = (meter.estimate().bytes_in(SLICE_TIME) / PACKET_BYTES).clamp(1, 56) * PAYLOAD_BYTES;
        meter.wait_for_spare_capacity(SHARE * slice).await;
        slice as usize
    }

    fn on_written(&self, bytes: usize) {
        self.streams.connection.meter.estimate().on_written(bytes as u64);
    }
}

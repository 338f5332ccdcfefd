//! The relay as a socket of QUIC.

use super::Relay;
use crate::datagram::made_up;
use bytes::Bytes;
use iroh::EndpointId;
use noq::udp::{RecvMeta, Transmit};
use noq::{AsyncUdpSocket, UdpSender};
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc;
use tokio_util::sync::PollSender;

/// Exchanges datagrams with the [`Client`](super::Client).
#[derive(Debug)]
pub(crate) struct Socket {
    pub(super) relay: Arc<Relay>,
    pub(super) received: mpsc::Receiver<(SocketAddr, Bytes)>,
}

impl AsyncUdpSocket for Socket {
    fn create_sender(&self) -> Pin<Box<dyn UdpSender>> {
        Box::pin(Sender { relay: Arc::clone(&self.relay), outgoing: PollSender::new(self.relay.outgoing.clone()) })
    }

    fn poll_recv(
        &mut self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // The client ends only when the node stops.
        let Some((address, datagram)) = ready!(self.received.poll_recv(cx)) else { return Poll::Pending };
        let ([buffer, ..], [meta, ..]) = (buffers, metas) else { return Poll::Ready(Ok(0)) };
        let length = datagram.len().min(buffer.len());
        buffer[..length].copy_from_slice(&datagram[..length]);
        *meta = RecvMeta::default();
        meta.addr = address;
        meta.len = length;
        meta.stride = length;
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(made_up(0))
    }
}

/// Makes a connection wait while the queue is full.
#[derive(Debug)]
struct Sender {
    relay: Arc<Relay>,
    outgoing: PollSender<(EndpointId, Bytes)>,
}

impl UdpSender for Sender {
    fn poll_send(mut self: Pin<&mut Self>, transmit: &Transmit<'_>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if ready!(self.outgoing.poll_reserve(cx)).is_ok() {
            match self.relay.peer_at(transmit.destination) {
                Some(id) => drop(self.outgoing.send_item((id, Bytes::copy_from_slice(transmit.contents)))),
                None => drop(self.outgoing.abort_send()),
            }
        }
        Poll::Ready(Ok(()))
    }
}

//! A socket of the mesh. It carries QUIC, answers [echo requests](super::echo), and passes low MTUs: by IP
//! fragments, or by [splitting](super::split).

use super::ack_pacing::{Pacer, Starting};
use super::datagram::{Sender, is_relayed};
use super::echo::{self, Echoes};
use super::offload::{MIN_SEGMENTS, Offload};
use super::split::{self, Joiner, Splitting};
use super::tariff::Paths;
use noq::udp::{RecvMeta, Transmit, UdpSocketState};
use noq::{AsyncUdpSocket, Runtime as _, TokioRuntime, UdpSender};
use socket2::{Domain, Protocol, Type};
use std::collections::VecDeque;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Requested size of the kernel's buffers. The kernel lowers it to its own limit.
const BUFFER_BYTES: usize = 7 << 20;

/// This many datagrams at the start of a connection are sent twice, unless they are longer than [`REPEATED_BYTES`].
///
/// The first round trip that QUIC measures is that of full packets, and it waits three times as long before it repeats
/// a packet: half a minute at 2.4 kbit/s. The handshakes have no later packet that would reveal a loss sooner.
const REPEATED: u8 = 8;
const REPEATED_BYTES: usize = 800;

/// Most full packets with which one connection may begin. After a handshake has failed half way, the QUIC library
/// repeats its last one as fast as it may.
const MAX_INITIALS: u8 = 12;

#[derive(Debug)]
struct Udp {
    socket: UdpSocket,
    state: UdpSocketState,
}

impl Sender for Udp {
    fn send(&self, destination: SocketAddr, src_ip: Option<IpAddr>, contents: &[u8]) {
        let transmit = Transmit { destination, ecn: None, contents, segment_size: None, src_ip };
        let _ = self.state.try_send((&self.socket).into(), &transmit);
    }
}

/// What all sockets of a node share.
#[derive(Debug, Clone, Default)]
pub(super) struct Common {
    pub(super) echoes: Arc<Echoes>,
    pub(super) splitting: Arc<Splitting>,
    pub(super) offload: Arc<Offload>,
    pub(super) paths: Arc<Paths>,
    pub(super) starting: Arc<Starting>,
}

/// The socket as QUIC uses it.
#[derive(Debug)]
pub(super) struct Socket {
    inner: Box<dyn AsyncUdpSocket>,
    pub(super) sender: Arc<dyn Sender>,
    pub(super) common: Common,
    joiner: Joiner,
    /// Datagrams for QUIC from the last read that could not stay in its buffers.
    ready: VecDeque<(RecvMeta, Vec<u8>)>,
}

impl Socket {
    pub(super) fn bind(address: SocketAddr, common: Common) -> io::Result<Self> {
        let socket = socket2::Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        // Smaller buffers only lose more of a burst.
        let _ = (socket.set_recv_buffer_size(BUFFER_BYTES), socket.set_send_buffer_size(BUFFER_BYTES));
        socket.bind(&address.into())?;
        let socket = UdpSocket::from(socket);
        let inner = TokioRuntime.wrap_udp_socket(socket.try_clone()?)?;
        let state = UdpSocketState::new((&socket).into())?;
        if address.is_ipv4() {
            allow_fragments(&socket)?;
        }
        Ok(Self::new(inner, Arc::new(Udp { socket, state }), common))
    }

    pub(super) fn new(inner: Box<dyn AsyncUdpSocket>, sender: Arc<dyn Sender>, common: Common) -> Self {
        Self { inner, sender, common, joiner: Joiner::default(), ready: VecDeque::new() }
    }

    /// Handles an echo, a part, or a datagram that came together with one.
    fn sort(&mut self, datagram: &[u8], meta: &RecvMeta) {
        if let Some(reply) = echo::reply_to(datagram) {
            if !self.common.paths.blocks(meta.addr) {
                self.sender.send(meta.addr, meta.dst_ip, &reply);
            }
        } else if split::is_part(datagram) {
            self.ready.extend(self.joiner.add(meta.addr, datagram, &self.common.splitting).map(|whole| (*meta, whole)));
        } else if !self.common.echoes.receive(meta.addr, datagram) {
            self.ready.push_back((*meta, datagram.to_vec()));
        }
    }
}

/// QUIC needs datagrams of 1,228 bytes, and forbids IP to split them. On a link with a lower MTU none would pass. IPv6
/// links have at least 1,280.
#[cfg(target_os = "linux")]
fn allow_fragments(socket: &UdpSocket) -> io::Result<()> {
    use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover};
    Ok(set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::DONT)?)
}

#[cfg(not(target_os = "linux"))]
fn allow_fragments(_: &UdpSocket) -> io::Result<()> {
    Ok(())
}

impl AsyncUdpSocket for Socket {
    fn create_sender(&self) -> Pin<Box<dyn UdpSender>> {
        Box::pin(ConnectionSender {
            inner: self.inner.create_sender(),
            common: self.common.clone(),
            destination: None,
            dialled_at: None,
            pacer: None,
            // The way through the relay is TCP, which repeats what is lost.
            to_repeat: if self.local_addr().is_ok_and(is_relayed) { 0 } else { REPEATED },
            initials: 0,
        })
    }

    fn poll_recv(
        &mut self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        if let (Some((meta, datagram)), [buffer, ..], [first, ..]) =
            (self.ready.pop_front(), &mut *buffers, &mut *metas)
        {
            let length = datagram.len().min(buffer.len());
            buffer[..length].copy_from_slice(&datagram[..length]);
            *first = meta;
            first.len = length;
            first.stride = length;
            return Poll::Ready(Ok(1));
        }
        let count = ready!(self.inner.poll_recv(cx, buffers, metas))?;
        for (buffer, meta) in buffers.iter().zip(metas).take(count) {
            // The kernel may have joined several datagrams of one size.
            let datagrams = buffer[..meta.len].chunks(meta.stride.max(1));
            if datagrams.clone().any(|datagram| echo::is_echo(datagram) || split::is_part(datagram)) {
                datagrams.for_each(|datagram| self.sort(datagram, meta));
                meta.len = 0;
            }
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn max_receive_segments(&self) -> NonZeroUsize {
        self.inner.max_receive_segments()
    }
}

/// Sends the datagrams of one connection.
#[derive(Debug)]
struct ConnectionSender {
    inner: Pin<Box<dyn UdpSender>>,
    common: Common,
    /// That of the last datagram.
    destination: Option<SocketAddr>,
    /// The address of this node that the peer has dialled. QUIC forgets it when any interface changes, and the peer would
    /// drop answers from another one.
    dialled_at: Option<IpAddr>,
    pacer: Option<Pacer>,
    to_repeat: u8,
    initials: u8,
}

impl UdpSender for ConnectionSender {
    fn poll_send(mut self: Pin<&mut Self>, transmit: &Transmit<'_>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.common.paths.blocks(transmit.destination) {
            return Poll::Ready(Ok(()));
        }
        // Only the first packet of a connection that was accepted has a source address.
        if self.destination.replace(transmit.destination).is_none() {
            self.dialled_at = transmit.src_ip;
            self.pacer = self.common.starting.take(transmit.destination);
        }
        let transmit = &Transmit { src_ip: transmit.src_ip.or(self.dialled_at), ..*transmit };
        if let Some(size) = transmit.segment_size {
            let is_long = transmit.contents.len().div_ceil(size) >= MIN_SEGMENTS;
            if is_long && !self.common.splitting.is_on(transmit.destination) {
                return self.inner.as_mut().poll_send(transmit, cx);
            }
            // The last one may be small, and must not wait.
            let pacer = self.pacer.take();
            let single = |contents| Transmit { contents, segment_size: None, ..*transmit };
            let mut datagrams = transmit.contents.chunks(size).map(single);
            let sent = datagrams.next().map_or(Poll::Ready(Ok(())), |first| self.as_mut().poll_send(&first, cx));
            if matches!(sent, Poll::Ready(Ok(()))) {
                // One that does not fit into the socket's buffer counts as lost.
                datagrams.for_each(|datagram| drop(self.as_mut().poll_send(&datagram, cx)));
            }
            self.pacer = pacer;
            return sent;
        }
        if let Some(pacer) = &mut self.pacer {
            ready!(pacer.poll(transmit.contents, cx));
        }
        // Long header, fixed bit, and the type Initial. Replies of the endpoint itself are shorter.
        let is_initial = transmit.contents.len() >= 1200 && transmit.contents[0] >> 4 == 0xc;
        if is_initial && self.initials >= MAX_INITIALS {
            return Poll::Ready(Ok(()));
        }
        if let Some(parts) = self.common.splitting.split(transmit.destination, transmit.contents) {
            for contents in &parts {
                // A part that does not fit into the socket's buffer counts as lost.
                let _ = self.inner.as_mut().poll_send(&Transmit { contents, ..*transmit }, cx);
            }
            self.initials += u8::from(is_initial);
            self.to_repeat = self.to_repeat.saturating_sub(1);
            return Poll::Ready(Ok(()));
        }
        ready!(self.inner.as_mut().poll_send(transmit, cx))?;
        self.initials += u8::from(is_initial);
        if self.to_repeat > 0 && transmit.contents.len() <= REPEATED_BYTES {
            // The copy may be dropped.
            let _ = self.inner.as_mut().poll_send(transmit, cx);
        }
        self.to_repeat = self.to_repeat.saturating_sub(1);
        Poll::Ready(Ok(()))
    }

    fn max_transmit_segments(&self) -> NonZeroUsize {
        let is_on = self.destination.is_some_and(|address| self.common.offload.is_on(address));
        if is_on { self.inner.max_transmit_segments() } else { NonZeroUsize::MIN }
    }
}

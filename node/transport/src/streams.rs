//! Writing and reading frames on the streams of an authenticated connection.
//!
//! A frame is a 32-bit big-endian length and that many bytes. Most frames use the bidirectional stream of the
//! handshake. Urgent frames have a unidirectional stream of their own, the *priority stream*, which a backlog on the
//! main one cannot block: QUIC sends from both in turn. Peers of earlier releases accept no such stream and receive all
//! frames on the main one.
//!
//! If the highest bit of the length is set, the bytes are a record of [packed](peat_node_core::sync::frame::packing)
//! (compressed) frames.
//!
//! The engine makes further frames only when earlier ones are reported as sent. The writer delays that report until
//! QUIC is about to run out of data, so that the next frames carry the newest state of their documents.

use super::SHUTDOWN_TIMEOUT;
use super::connection::Connection;
use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
use noq::{RecvStream, SendStream};
use peat_node_core::capability::{Capabilities, Capability};
use peat_node_core::event::{Input, Priority};
use peat_node_core::ids::ConnId;
use peat_node_core::sync::frame::packing::{Context, MAX_PACKED_BYTES, Packer, Unpacker};
use peat_node_core::sync::frame::{Frame, FrameError, MAX_FRAME_BYTES};
use peat_node_messages::Message;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, BufReader};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tracing::debug;

/// The maximum number of frames queued for one stream. The engine sends at most one *window* of bytes before it
/// receives `Sent`. The queue should hold a whole window even if each frame has only about a hundred bytes. If the
/// queue overflows, the connection is closed, and the nodes catch up after they reconnect.
const QUEUED_FRAMES: usize = 1 << 15;

/// Memory budget for received frames of all connections in bytes. There are two budgets of this size: one for frames
/// that wait for the driver, and one for large frames that are being received.
///
/// The size lets several peers send while one frame of the maximum size waits. A reader without budget stops reading,
/// and flow control then stops its peer.
const RECEIVE_BUDGET: usize = 4 * MAX_FRAME_BYTES;

/// A frame up to this size needs no budget while it is being received. Each stream receives one frame at a time, which
/// bounds that memory already. So a peer that sends a large frame slowly delays only other large frames.
const SMALL_FRAME: usize = 128 * 1024;

/// A connection is closed when no byte of a begun large frame arrives for this long, because the frame occupies budget.
const STALL_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 10 } else { 30 });

/// Queued frames are written in batches of about this many bytes.
const WRITE_BATCH: usize = 64 * 1024;

/// This bit of a length prefix says that the bytes are a record of packed (compressed) frames.
const PACKED: u32 = 1 << 31;

const READ_BUFFER: usize = 64 * 1024;
const SMALL_READ_BUFFER: usize = 2 * 1024;

/// Queues frames for one stream.
pub(super) type FrameQueue = mpsc::Sender<(Priority, Bytes)>;

/// A stream to the peer, and the frames that wait for it.
pub(super) struct OutgoingStream {
    send: SendStream,
    queue: mpsc::Receiver<(Priority, Bytes)>,
}

impl OutgoingStream {
    pub(super) fn new(send: SendStream) -> (FrameQueue, Self) {
        let (sender, queue) = mpsc::channel(QUEUED_FRAMES);
        (sender, Self { send, queue })
    }

    /// Opens the priority stream. None if the transport parameters of the peer allow no unidirectional stream.
    pub(super) fn open_urgent(connection: &Connection) -> Option<(FrameQueue, Self)> {
        let opened = connection.open_uni().now_or_never()?;
        opened.ok().map(Self::new)
    }

    /// Ends the stream and waits until the peer has received all of it.
    async fn finish(mut self) {
        let _ = self.send.finish();
        let _ = self.send.stopped().await;
    }
}

/// Frames that are written to a stream together.
struct Batch {
    frames: Vec<Bytes>,
    /// The bytes of each priority in `frames`.
    sizes: [usize; 2],
}

impl Batch {
    /// Takes `first` and the frames that wait behind it, up to about [`WRITE_BATCH`] bytes.
    async fn collect(first: (Priority, Bytes), queue: &mut mpsc::Receiver<(Priority, Bytes)>) -> Self {
        let mut frames = Vec::new();
        let mut sizes = [0; 2];
        let mut next = Some(first);
        while let Some((priority, frame)) = next {
            sizes[priority as usize] += frame.len();
            let names_commit = Frame::names_commit(&frame);
            frames.push(frame);
            // Each frame also has a length prefix of four bytes.
            let is_full = sizes.iter().sum::<usize>() + 4 * frames.len() >= WRITE_BATCH;
            next = if names_commit {
                // This small frame only identifies the sender's last commit, and another frame always follows at once.
                // The batch waits for that one, because a packet for the small frame alone would cost twenty times its
                // size.
                queue.recv().await
            } else if is_full {
                None
            } else {
                queue.try_recv().ok()
            };
        }
        Self { frames, sizes }
    }
}

/// Why this node stopped reading or writing.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error("the stream ended")]
    Ended,
    #[error("a frame of {0} bytes exceeds the limit of {MAX_FRAME_BYTES}")]
    FrameTooLong(usize),
    #[error(transparent)]
    Packing(#[from] FrameError),
    #[error("the driver has stopped")]
    DriverStopped,
}

impl From<io::Error> for StreamError {
    fn from(_: io::Error) -> Self {
        Self::Ended
    }
}

/// Memory budget for received frames, shared by all connections.
#[derive(Debug, Clone)]
pub(super) struct ReceiveBudget {
    /// For frames that wait for the driver.
    queued: Arc<Semaphore>,
    /// For frames over [`SMALL_FRAME`] that are being received.
    large: Arc<Semaphore>,
}

impl Default for ReceiveBudget {
    fn default() -> Self {
        let budget = || Arc::new(Semaphore::new(RECEIVE_BUDGET));
        Self { queued: budget(), large: budget() }
    }
}

/// Reserves at least one byte, so that empty frames are limited too.
async fn reserve(budget: &Arc<Semaphore>, bytes: u32) -> Result<OwnedSemaphorePermit, StreamError> {
    Arc::clone(budget).acquire_many_owned(bytes.max(1)).await.map_err(|_| StreamError::DriverStopped)
}

/// The frames of one connection.
#[derive(Debug, Clone)]
pub(super) struct Streams {
    pub(super) conn: ConnId,
    pub(super) connection: Connection,
    /// The capabilities of the peer.
    pub(super) capabilities: Capabilities,
    pub(super) is_metered: bool,
    /// The size of the compression context, which is the same on both sides.
    pub(super) context: Context,
    pub(super) messages: mpsc::Sender<Message>,
}

impl Streams {
    /// Writes queued frames until the queues are dropped, then finishes the streams.
    ///
    /// The peer closes the connection after the end of the main stream, so the priority stream is finished first.
    pub(super) async fn write(
        &self,
        mut main: OutgoingStream,
        mut urgent: Option<OutgoingStream>,
    ) -> Result<(), StreamError> {
        let write_urgent = async {
            match &mut urgent {
                Some(urgent) => self.write_stream(urgent, Priority::Urgent).await,
                None => Ok(()),
            }
        };
        tokio::try_join!(self.write_stream(&mut main, Priority::Normal), write_urgent)?;
        if let Some(urgent) = urgent {
            urgent.finish().await;
        }
        main.finish().await;
        Ok(())
    }

    async fn write_stream(
        &self,
        OutgoingStream { send, queue }: &mut OutgoingStream,
        stream: Priority,
    ) -> Result<(), StreamError> {
        let meter = &self.connection.meter;
        let mut packer = None;
        while let Some(first) = queue.recv().await {
            let Batch { frames, sizes } = Batch::collect(first, queue).await;
            let mut chunks =
                if self.should_pack() { pack(&mut packer, self, frames)? } else { with_lengths(frames).collect() };
            let written = chunks.iter().map(|chunk| chunk.len() as u64).sum();
            meter.estimate().on_written(written);
            send.write_all_chunks(&mut chunks).await.map_err(|_| StreamError::Ended)?;
            // The engine makes further frames when it receives `Sent`. So that report waits until QUIC is about to run
            // out of data, and those frames have the newest state.
            let most_to_await = match stream {
                // QUIC sends from both streams in turn, so urgent frames get at least half of the link. Once the
                // connection has delivered twice the size of this batch, the batch has therefore left. Its report need
                // not wait for the backlog of the main stream.
                Priority::Urgent => 2 * written,
                Priority::Normal => u64::MAX,
            };
            meter.wait_for_capacity(most_to_await).await;
            self.report_link();
            for (priority, bytes) in Priority::ALL.into_iter().zip(sizes).filter(|(_, bytes)| *bytes > 0) {
                let sent = Message::Event(Input::Sent { conn: self.conn, peer: self.connection.peer, priority, bytes });
                self.messages.send(sent).await.map_err(|_| StreamError::DriverStopped)?;
            }
        }
        Ok(())
    }

    /// Whether to compress the next batch. The measured link can change, so each batch asks again.
    fn should_pack(&self) -> bool {
        self.capabilities.has(Capability::Packing)
            && self.connection.meter.estimate().link(self.is_metered).is_worth_packing()
    }

    /// Notifies the engine if round trip or rate have changed. If the driver's queue is full, the notification is left
    /// to the next call.
    pub(super) fn report_link(&self) {
        if let Ok(slot) = self.messages.try_reserve()
            && let Some(link) = self.connection.meter.take_change(self.is_metered)
        {
            debug!(peer = %self.connection.peer.short(), round_trip = ?link.round_trip, bytes_per_second = link.rate, "measured a link");
            slot.send(Message::Event(Input::LinkMeasured { conn: self.conn, peer: self.connection.peer, link }));
        }
    }

    /// Reads frames until the main stream ends, and everything that the peer sent on the priority stream before that.
    pub(super) async fn read(&self, main: RecvStream, budget: ReceiveBudget) -> Result<(), StreamError> {
        let has_urgent = AtomicBool::new(false);
        let mut urgent = pin!(async {
            let recv = self.connection.accept_uni().await.map_err(|_| StreamError::Ended)?;
            has_urgent.store(true, Ordering::Relaxed);
            self.read_stream(recv, &budget).await
        });
        let mut main = pin!(self.read_stream(main, &budget));
        let ended = tokio::select! {
            ended = &mut main => ended,
            ended = &mut urgent => match ended {
                // The peer finishes this stream first. Or it has opened none, and the connection is closed.
                Err(StreamError::Ended) | Ok(()) => return main.await,
                Err(StreamError::FrameTooLong(_) | StreamError::Packing(_) | StreamError::DriverStopped) => return ended,
            },
        };
        // The peer finishes its priority stream before the main one. So all urgent frames have arrived, but this node
        // may not have read them, or even accepted their stream. `now_or_never` polls the reader of urgent frames once.
        // That accepts the stream if there is one, and shows whether reading must go on.
        let is_unread = matches!(ended, Err(StreamError::Ended)) && (&mut urgent).now_or_never().is_none();
        if is_unread && has_urgent.load(Ordering::Relaxed) {
            let _ = timeout(SHUTDOWN_TIMEOUT, urgent).await;
        }
        ended
    }

    async fn read_stream(&self, recv: RecvStream, budget: &ReceiveBudget) -> Result<(), StreamError> {
        // A small context means that one side has many connections, and must save memory on each.
        let buffer_bytes = if self.context == Context::SMALL { SMALL_READ_BUFFER } else { READ_BUFFER };
        let mut recv = BufReader::with_capacity(buffer_bytes, recv);
        let mut unpacker = None;
        loop {
            let prefix = recv.read_u32().await?;
            let length = prefix & !PACKED;
            let bytes = length as usize;
            if bytes > MAX_FRAME_BYTES {
                return Err(StreamError::FrameTooLong(bytes));
            }
            let large = if bytes > SMALL_FRAME { Some(reserve(&budget.large, length).await?) } else { None };
            let mut record = BytesMut::zeroed(bytes);
            if large.is_some() {
                read_without_stall(&mut recv, &mut record).await?;
            } else {
                recv.read_exact(&mut record).await?;
            }
            let frames = match (prefix & PACKED, &mut unpacker) {
                (0, _) => vec![record.freeze()],
                (_, Some(unpacker)) => Unpacker::unpack(unpacker, &record)?,
                (_, None) => unpacker.insert(Unpacker::new(self.context)?).unpack(&record)?,
            };
            for frame in frames {
                // While the driver is behind, the reader waits here, and QUIC's flow control then stops the peer.
                let memory = reserve(&budget.queued, length_of(&frame)).await?;
                let input = Input::Frame { conn: self.conn, peer: self.connection.peer, frame };
                self.messages.send(Message::Frame { input, memory }).await.map_err(|_| StreamError::DriverStopped)?;
            }
        }
    }
}

/// Compresses `frames` into one record. Only the last frame of a batch can be too large for that; it follows unpacked.
fn pack(packer: &mut Option<Packer>, streams: &Streams, mut frames: Vec<Bytes>) -> io::Result<Vec<Bytes>> {
    let is_too_large = frames.iter().map(|frame| frame.len() + 4).sum::<usize>() > MAX_PACKED_BYTES;
    let large = frames.pop_if(|_| is_too_large);
    let packer = match packer {
        Some(packer) => packer,
        None => packer.insert(Packer::new(streams.capabilities.has(Capability::Lanes), streams.context)?),
    };
    let rate = streams.connection.meter.estimate().link(streams.is_metered).rate;
    packer.adapt_to(rate)?;
    let record = packer.pack(&frames)?;
    Ok([prefix(length_of(&record) | PACKED), record].into_iter().chain(with_lengths(large)).collect())
}

fn with_lengths(frames: impl IntoIterator<Item = Bytes>) -> impl Iterator<Item = Bytes> {
    frames.into_iter().flat_map(|frame| [prefix(length_of(&frame)), frame])
}

/// Fills `frame`. Fails if no byte arrives for [`STALL_TIMEOUT`].
async fn read_without_stall(recv: &mut BufReader<RecvStream>, mut frame: &mut [u8]) -> Result<(), StreamError> {
    while !frame.is_empty() {
        match timeout(STALL_TIMEOUT, recv.read(frame)).await {
            Ok(Ok(read)) if read > 0 => frame = &mut frame[read..],
            Ok(_) | Err(_) => return Err(StreamError::Ended),
        }
    }
    Ok(())
}

/// The engine sends no frame over [`MAX_FRAME_BYTES`], so the length fits.
fn length_of(frame: &Bytes) -> u32 {
    u32::try_from(frame.len()).unwrap_or(!PACKED)
}

fn prefix(length: u32) -> Bytes {
    Bytes::copy_from_slice(&length.to_be_bytes())
}

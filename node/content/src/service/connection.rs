//! The stream for files on one connection.

use super::{Contents, TICK};
use crate::catalog::Mode;
use crate::delta;
use crate::exchange::{Conditions, Violation};
use crate::wire::{Frame, Get, MAX_BODY_BYTES};
use bytes::{Bytes, BytesMut};
use peat_backoff::Backoff;
use peat_node_core::ids::{ConnId, PeerId};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep, sleep_until};

/// The link to a neighbour, which files share with documents.
pub trait Link: Sync {
    /// The present conditions.
    fn conditions(&self) -> Conditions;
    /// Waits until content may be sent without delaying documents. Returns how many bytes.
    fn room(&self) -> impl Future<Output = usize> + Send;
    /// This many bytes are written to the stream.
    fn on_written(&self, bytes: usize);
}

/// Wakes the two writers of a connection.
#[derive(Default)]
pub(super) struct Wakers {
    frames: Notify,
    data: Notify,
}

impl Wakers {
    pub(super) fn wake(&self, (frames, data): (bool, bool)) {
        for (notify, _) in [(&self.frames, frames), (&self.data, data)].into_iter().filter(|(_, has_work)| *has_work) {
            notify.notify_one();
        }
    }
}

/// Why the stream ended.
enum End {
    Closed,
    Violation(Violation),
}

impl From<io::Error> for End {
    fn from(_: io::Error) -> Self {
        Self::Closed
    }
}

struct Connection<'a, L, W> {
    contents: &'a Contents,
    conn: ConnId,
    link: &'a L,
    send: Mutex<W>,
    wakers: Arc<Wakers>,
    /// The neighbour's limit in bytes a second, or 0.
    their_rate: AtomicU64,
}

impl<L, W> Drop for Connection<'_, L, W> {
    fn drop(&mut self) {
        self.contents.with_state(|state, _| {
            state.wakers.remove(&self.conn);
            state.exchange.disconnect(self.conn);
        });
    }
}

impl Contents {
    /// A neighbour has connected that exchanges no files.
    pub fn on_neighbour_without_files(&self, peer: PeerId) {
        self.step(|exchange, _| exchange.on_neighbour_that_is_no_keeper(peer));
    }

    /// Exchanges content with a neighbour until the stream ends or this future is dropped.
    ///
    /// # Errors
    /// If the neighbour breaks the protocol.
    pub async fn serve(
        &self,
        conn: ConnId,
        send: impl AsyncWrite + Unpin + Send,
        recv: impl AsyncRead + Unpin + Send,
        link: &impl Link,
    ) -> Result<(), Violation> {
        let wakers = Arc::<Wakers>::default();
        let their_rate = AtomicU64::new(0);
        self.with_state(|state, _| {
            state.wakers.insert(conn, Arc::clone(&wakers));
            state.exchange.set_conditions(conn, link.conditions());
        });
        let connection = Connection { contents: self, conn, link, send: Mutex::new(send), wakers, their_rate };
        let Err(end) = tokio::select! {
            // The first writes the greeting.
            biased;
            end = connection.write_frames() => end,
            // The neighbour learns at once that this node keeps all files, and so waits for its receipts.
            end = async { self.wait_until_available().await; connection.read(recv).await } => end,
            end = connection.write_data() => end,
            end = connection.watch() => end,
        };
        match end {
            End::Closed => Ok(()),
            End::Violation(violation) => Err(violation),
        }
    }
}

impl<L: Link, W: AsyncWrite + Unpin> Connection<'_, L, W> {
    async fn write(&self, frames: &[Frame]) -> io::Result<()> {
        let mut bytes = BytesMut::new();
        frames.iter().for_each(|frame| frame.encode(&mut bytes));
        let mut send = self.send.lock().await;
        self.link.on_written(bytes.len());
        send.write_all(&bytes).await
    }

    /// Follows the conditions, and gives stalled pieces of other neighbours a chance.
    async fn watch(&self) -> Result<Infallible, End> {
        // The node knows the permissions of a new neighbour a moment after it has connected.
        let mut backoff = Backoff::new(Duration::from_millis(10), TICK);
        loop {
            sleep(backoff.next_delay()).await;
            self.contents.step(|exchange, _| exchange.set_conditions(self.conn, self.link.conditions()));
            self.wakers.frames.notify_one();
        }
    }

    async fn write_frames(&self) -> Result<Infallible, End> {
        let config = &self.contents.0.config;
        let keeps_all = config.mode == Mode::All;
        let rate = config.rate.map_or(0, u64::from);
        self.write(&[Frame::Hello { keeps_all, has_deltas: true, rate }]).await?;
        loop {
            let frames = self.contents.step(|exchange, now| exchange.frames(self.conn, now));
            if !frames.is_empty() {
                self.write(&frames).await?;
            }
            self.wakers.frames.notified().await;
        }
    }

    async fn write_data(&self) -> Result<Infallible, End> {
        let mut earliest = Instant::now();
        loop {
            let Some(get) = self.contents.step(|exchange, _| exchange.next_get(self.conn)) else {
                self.wakers.data.notified().await;
                continue;
            };
            if !self.answer(get, &mut earliest).await? {
                self.write(&[Frame::Missing]).await?;
                self.contents.step(|exchange, _| exchange.refused(self.conn, get.id));
            }
        }
    }

    /// Sends a piece, as fast as the link and the limits of both nodes allow. False if a part of it is not sent.
    async fn answer(&self, get: Get, earliest: &mut Instant) -> io::Result<bool> {
        let may_serve = || self.contents.step(|exchange, _| exchange.may_serve(self.conn, get));
        let piece = if may_serve() { self.contents.read_answer(get).await.ok() } else { None };
        let Some(piece) = piece.filter(|piece| piece.len() >= get.offset as usize) else { return Ok(false) };
        let mut rest = Bytes::from(piece).slice(get.offset as usize..);
        loop {
            let rates = [self.contents.0.config.rate.map_or(0, u64::from), self.their_rate.load(Ordering::Relaxed)];
            let rate = rates.into_iter().filter(|rate| *rate > 0).min();
            if rate.is_some() {
                sleep_until(*earliest).await;
            }
            let most = self.link.room().await.min(rate.map_or(usize::MAX, |rate| rate as usize / 4));
            if !may_serve() {
                return Ok(false);
            }
            let most = if get.is_outline { MAX_BODY_BYTES } else { most };
            let slice = rest.split_to(most.clamp(1, MAX_BODY_BYTES).min(rest.len()));
            if let Some(rate) = rate {
                // A timer may be late, and the next slices make up for that.
                let late = Instant::now().checked_sub(Duration::from_millis(20)).unwrap_or(*earliest);
                *earliest = late.max(*earliest) + Duration::from_secs_f64(slice.len() as f64 / rate as f64);
            }
            self.contents.0.sent.fetch_add(slice.len() as u64, Ordering::Relaxed);
            self.write(&[if get.is_outline { Frame::Outline(slice) } else { Frame::Data(slice) }]).await?;
            if rest.is_empty() {
                return Ok(true);
            }
        }
    }

    async fn read(&self, mut recv: impl AsyncRead + Unpin) -> Result<Infallible, End> {
        loop {
            let (kind, length) = Frame::header(recv.read_u32().await?);
            if length > MAX_BODY_BYTES {
                return Err(End::Violation(Violation("a frame that is too long")));
            }
            let mut body = vec![0; length];
            recv.read_exact(&mut body).await?;
            let frame = Frame::decode(kind, body.into()).ok_or(End::Violation(Violation("an unknown frame")))?;
            if let Frame::Hello { rate, .. } = frame {
                self.their_rate.store(rate, Ordering::Relaxed);
            } else if let Frame::Data(_) | Frame::Outline(_) = frame {
                self.contents.0.received.fetch_add(length as u64, Ordering::Relaxed);
                // There may be room for the next get.
                self.wakers.frames.notify_one();
            }
            let received = self.contents.step(|exchange, now| exchange.receive(self.conn, frame, now));
            if let Some(arrived) = received.map_err(End::Violation)? {
                // In a task, so that the piece is stored or released also if the connection ends now.
                let _ = tokio::spawn(self.contents.clone().store(self.conn, arrived)).await;
            }
        }
    }
}

impl Contents {
    /// All bytes of the answer to a get.
    async fn read_answer(&self, get: Get) -> io::Result<Vec<u8>> {
        let contents = self.clone();
        self.blocking(move |_| Ok(answer(&get, contents.read_piece_blocking(get.id, get.piece)?))).await
    }
}

/// The outline of `piece`, or the parts of it that the neighbour does not know yet.
fn answer(get: &Get, piece: Vec<u8>) -> Vec<u8> {
    if get.is_outline { delta::outline(&piece) } else { get.known.leave_out(piece) }
}

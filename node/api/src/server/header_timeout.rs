//! A timeout for HTTP request headers.
//!
//! The first bytes of a connection, which tell HTTP/1.1 from HTTP/2, and every HTTP/1.1 header must arrive in time.
//! Between two calls a connection may be silent. hyper's own timeout also runs then, so that it would close kept-alive
//! connections. A header whose first bytes came together with the request before it is timed from its next byte.

use super::activity::Activity;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// The first bytes of every HTTP/2 connection (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A stream whose reads fail with [`io::ErrorKind::TimedOut`] when a header takes too long.
pub(super) struct HeaderTimeout<S> {
    stream: S,
    timeout: Duration,
    activity: Arc<Activity>,
    expected: Expected,
}

/// What the next bytes belong to.
enum Expected {
    /// The HTTP/2 preface, of which `matched` bytes have arrived, or the first HTTP/1.1 header. Left by a byte that
    /// differs from the preface, by its last byte, or by the deadline.
    Preface { matched: usize, deadline: Pin<Box<Sleep>> },
    /// The rest of an HTTP/1.1 header that began after `finished` calls. Left by its call, or by the deadline.
    Header { finished: u64, deadline: Pin<Box<Sleep>> },
    /// The next HTTP/1.1 request, or the body of the running one. Left by a byte that arrives while no call runs.
    Request,
    /// HTTP/2, where pings detect dead peers. Never left.
    Http2,
}

impl<S> HeaderTimeout<S> {
    /// `timeout`: for the first bytes together with the first header, and for each later header from its first byte.
    pub(super) fn new(stream: S, timeout: Duration, activity: Arc<Activity>) -> Self {
        let expected = Expected::Preface { matched: 0, deadline: Box::pin(tokio::time::sleep(timeout)) };
        Self { stream, timeout, activity, expected }
    }

    /// Updates the state after a read. `new`: its bytes, none if it is pending.
    fn update(&mut self, new: &[u8]) {
        if let Expected::Header { finished, .. } = &self.expected
            && (self.activity.running() > 0 || self.activity.finished() != *finished)
        {
            self.expected = Expected::Request;
        }
        if new.is_empty() {
            return;
        }
        let finished = self.activity.finished();
        self.expected = match std::mem::replace(&mut self.expected, Expected::Http2) {
            Expected::Preface { matched, deadline } => {
                let same = new.iter().zip(&PREFACE[matched..]).take_while(|(a, b)| a == b).count();
                match matched + same {
                    all if all == PREFACE.len() => Expected::Http2,
                    _ if same < new.len() => Expected::Header { finished, deadline },
                    matched => Expected::Preface { matched, deadline },
                }
            }
            Expected::Request if self.activity.is_idle() => {
                let deadline = Box::pin(tokio::time::sleep(self.timeout));
                Expected::Header { finished, deadline }
            }
            other @ (Expected::Header { .. } | Expected::Request | Expected::Http2) => other,
        };
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HeaderTimeout<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        let polled = Pin::new(&mut this.stream).poll_read(cx, buffer);
        this.update(&buffer.filled()[before..]);
        match (&mut this.expected, polled) {
            (Expected::Preface { deadline, .. } | Expected::Header { deadline, .. }, Poll::Pending) => {
                deadline.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
            }
            (_, polled) => polled,
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeaderTimeout<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::super::activity::{IncomingRequest, RunningCall};
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    const TIMEOUT: Duration = Duration::from_secs(30);

    struct Connection {
        client: DuplexStream,
        server: HeaderTimeout<DuplexStream>,
        activity: Arc<Activity>,
    }

    impl Connection {
        fn new() -> Self {
            let (client, server) = tokio::io::duplex(256);
            let activity = Arc::<Activity>::default();
            Self { client, server: HeaderTimeout::new(server, TIMEOUT, Arc::clone(&activity)), activity }
        }

        /// Sends `bytes`, then nothing for `silence`. Returns whether the connection is still open.
        async fn survives(&mut self, bytes: &[u8], silence: Duration) -> bool {
            self.client.write_all(bytes).await.unwrap();
            let mut buffer = vec![0; bytes.len()];
            self.server.read_exact(&mut buffer).await.unwrap();
            match tokio::time::timeout(silence, self.server.read(&mut [0; 8])).await {
                Err(_) => true,
                Ok(read) => {
                    assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
                    false
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn first_header_times_out_unless_http2_begins() {
        for sent in [&b""[..], b"P", b"PRI", &PREFACE[..PREFACE.len() - 1], b"POST / HTTP/1.1\r\nhost: a"] {
            assert!(Connection::new().survives(sent, TIMEOUT / 2).await, "{sent:?}");
            assert!(!Connection::new().survives(sent, TIMEOUT * 2).await, "{sent:?}");
        }
        assert!(Connection::new().survives(PREFACE, TIMEOUT * 100).await);
        let mut connection = Connection::new();
        assert!(connection.survives(b"P", TIMEOUT * 2 / 3).await);
        assert!(!connection.survives(b"OST", TIMEOUT * 2 / 3).await, "further bytes do not extend the deadline");
    }

    #[tokio::test(start_paused = true)]
    async fn silence_is_allowed_between_calls_but_not_within_a_header() {
        let mut connection = Connection::new();
        assert!(connection.survives(b"GET / HTTP/1.1\r\n\r\n", TIMEOUT / 2).await);
        let call = RunningCall::new(&connection.activity);
        assert!(connection.survives(b"pipelined", TIMEOUT * 9).await, "while a call runs");
        drop(call);
        assert!(connection.survives(b"", TIMEOUT * 9).await, "after a call");
        let body = IncomingRequest::new(&connection.activity);
        assert!(connection.survives(b"rest of a body", TIMEOUT * 9).await);
        drop(body);
        assert!(connection.survives(b"GET", TIMEOUT / 2).await);
        // A call that begins and ends between two reads.
        drop(RunningCall::new(&connection.activity));
        assert!(connection.survives(b"", TIMEOUT * 9).await);
        assert!(!connection.survives(b"GET", TIMEOUT * 9).await, "an incomplete header");
    }
}

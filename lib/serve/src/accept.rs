//! The accept loop of health checks and metrics.
//!
//! The port may be open to a whole cluster without authentication, so connections are limited in number and time. When
//! there are too many, the oldest is closed: silent callers cannot keep a probe from being answered, which would
//! restart the process.

use axum::Router;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

/// Many times what a kubelet and some scrapers need.
pub(crate) const LIMITS: Limits =
    Limits { connections: 64, header_timeout: Duration::from_secs(10), timeout: Duration::from_secs(30) };

/// Largest request header in bytes. Probes and scrapers send a few hundred.
const MAX_HEADER_BYTES: u16 = 16 * 1024;

/// Most requests at a time on one HTTP/2 connection.
const MAX_STREAMS: u32 = 8;

/// Pause after a failed accept, so that the loop does not spin while file descriptors are used up.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Limits on connections.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Most open connections.
    pub(crate) connections: usize,
    /// Time to send the header of a request.
    pub(crate) header_timeout: Duration,
    /// Time from the accept to the end of the response.
    pub(crate) timeout: Duration,
}

/// Serves `routes` until `stop` is cancelled, then closes all connections.
pub(crate) async fn serve(listener: TcpListener, routes: Router, limits: Limits, stop: CancellationToken) {
    let mut connections = JoinSet::new();
    let mut oldest_first = VecDeque::new();
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) => {
                close_oldest(&mut oldest_first, limits.connections);
                oldest_first.push_back(connections.spawn(serve_connection(stream, routes.clone(), limits)));
            }
            Err(error) => {
                warn!(%error, "cannot accept a connection for health checks or metrics");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Closes connections until there are fewer than `max`.
fn close_oldest(oldest_first: &mut VecDeque<AbortHandle>, max: usize) {
    oldest_first.retain(|connection| !connection.is_finished());
    while oldest_first.len() >= max {
        let Some(oldest) = oldest_first.pop_front() else { return };
        oldest.abort();
    }
}

/// Answers one request of HTTP/1, or those of an HTTP/2 connection until its timeout.
async fn serve_connection(stream: TcpStream, routes: Router, limits: Limits) {
    // The header timeout of hyper begins only when the first bytes have shown the version of HTTP.
    if timeout(limits.header_timeout, stream.peek(&mut [0])).await.is_err() {
        return;
    }
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http2().max_concurrent_streams(MAX_STREAMS).max_header_list_size(MAX_HEADER_BYTES.into());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.header_timeout)
        .max_buf_size(MAX_HEADER_BYTES.into())
        // An idle connection between two requests would look like a silent caller.
        .keep_alive(false);
    let connection = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes));
    match timeout(limits.timeout, connection).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!(%error, "connection for health checks or metrics failed"),
        Err(_) => debug!("connection for health checks or metrics closed after its timeout"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::{Body, Bytes};
    use axum::routing::get;
    use futures::stream;
    use std::convert::Infallible;
    use std::io::ErrorKind;
    use std::net::SocketAddr;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio_util::sync::DropGuard;

    const TEST_TIMEOUT: Duration = Duration::from_secs(30);
    const NEVER: Duration = Duration::from_secs(3600);
    const SHORT: Duration = Duration::from_millis(50);

    /// Serves until the guard is dropped.
    async fn start(limits: Limits) -> (SocketAddr, DropGuard) {
        let endless = async || Body::from_stream(stream::pending::<Result<Bytes, Infallible>>());
        let routes = Router::new().route("/ok", get(async || "ok")).route("/endless", get(endless));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        tokio::spawn(serve(listener, routes, limits, stop.clone()));
        (address, stop.drop_guard())
    }

    async fn send(address: SocketAddr, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }

    /// All bytes until the connection is closed.
    async fn receive(mut stream: TcpStream) -> String {
        let mut bytes = Vec::new();
        // A reset closes the connection too.
        let _ = timeout(TEST_TIMEOUT, stream.read_to_end(&mut bytes)).await.unwrap();
        String::from_utf8(bytes).unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn oldest_silent_connections_are_closed_for_a_request() {
        let (address, _stop) = start(Limits { connections: 8, header_timeout: NEVER, timeout: NEVER }).await;
        let mut silent = Vec::new();
        for _ in 0..100 {
            silent.push(send(address, "").await);
        }
        let response = receive(send(address, "GET /ok HTTP/1.1\r\nhost: a\r\n\r\n").await).await;
        assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("ok"), "{response}");
        // The request was the eighth connection.
        for newest in silent.split_off(93) {
            let read = newest.try_read(&mut [0]);
            assert_eq!(read.unwrap_err().kind(), ErrorKind::WouldBlock, "it is still open");
        }
        for oldest in silent {
            assert_eq!(receive(oldest).await, "");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn connection_serves_one_request() {
        let (address, _stop) = start(Limits { header_timeout: NEVER, timeout: NEVER, ..LIMITS }).await;
        let twice = "GET /ok HTTP/1.1\r\nhost: a\r\n\r\n".repeat(2);
        let response = receive(send(address, &twice).await).await;
        assert!(response.contains("connection: close"), "{response}");
        assert_eq!(response.matches("HTTP/1.1 200").count(), 1, "{response}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn http2_is_spoken_without_tls() {
        const SETTINGS_FRAME: u8 = 4;
        let (address, _stop) = start(LIMITS).await;
        let mut frame_header = [0; 9];
        send(address, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.read_exact(&mut frame_header).await.unwrap();
        assert_eq!(frame_header[3], SETTINGS_FRAME);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn slow_callers_are_disconnected() {
        let (address, _stop) = start(Limits { header_timeout: SHORT, timeout: NEVER, ..LIMITS }).await;
        for start_of_request in ["", "GET /ok HTTP/1.1\r\nhost: a"] {
            let response = receive(send(address, start_of_request).await).await;
            assert!(!response.contains("200"), "{start_of_request:?}: {response}");
        }
        let (address, _stop) = start(Limits { header_timeout: NEVER, timeout: SHORT, ..LIMITS }).await;
        receive(send(address, "GET /endless HTTP/1.1\r\nhost: a\r\n\r\n").await).await;
    }
}

//! An HTTP server for accepted connections, with or without TLS.

use futures::{Stream, StreamExt as _};
use hyper::body::{Body, Incoming};
use hyper::service::Service;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::GracefulShutdown;
use rustls::ServerConfig;
use std::error::Error;
use std::future::ready;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;

/// Pause after a failed accept, for example for lack of file descriptors, so that the loop does not spin.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Most calls at a time on one connection.
const MAX_STREAMS: u32 = 64;

/// Time between the HTTP/2 pings that detect broken connections.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Most handshakes at a time. Callers that stall in theirs do not delay others.
const MAX_HANDSHAKES: usize = 1000;

/// Accepts connections without TLS.
pub(crate) fn accept(port: TcpListener) -> impl Stream<Item = io::Result<TcpStream>> {
    TcpListenerStream::new(port).inspect(|accepted| {
        // It fails if the caller has gone.
        accepted.iter().for_each(|stream| _ = stream.set_nodelay(true));
    })
}

/// Accepts connections with TLS, each with the settings that `config` returns then. Those whose handshake fails are closed.
pub(crate) fn accept_tls(
    port: TcpListener,
    config: impl Fn() -> Arc<ServerConfig>,
) -> impl Stream<Item = io::Result<TlsStream<TcpStream>>> {
    let handshakes = accept(port).map(move |accepted| {
        let handshake = accepted.map(|stream| timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config()).accept(stream)));
        async {
            match handshake {
                Ok(handshake) => match handshake.await {
                    Ok(Ok(stream)) => Some(Ok(stream)),
                    failed => {
                        let cause =
                            failed.as_ref().ok().and_then(|done| done.as_ref().err()?.get_ref()?.downcast_ref());
                        match cause {
                            Some(error @ rustls::Error::InvalidCertificate(_)) => log_refusal(error),
                            _ => tracing::debug!(?failed, "a TLS handshake failed"),
                        }
                        None
                    }
                },
                Err(error) => Some(Err(error)),
            }
        }
    });
    handshakes.buffer_unordered(MAX_HANDSHAKES).filter_map(ready)
}

pub(super) fn log_refusal(error: &rustls::Error) {
    tracing::warn!(%error, "refused the certificate of a caller of the API");
}

/// Serves all connections until `stop`, then waits for the running calls. `service` creates the service for a connection.
pub(crate) async fn serve<C, S, B>(
    connections: impl Stream<Item = io::Result<C>>,
    service: impl Fn(&C) -> S,
    stop: CancellationToken,
) where
    C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Incoming>, Response = Response<B>> + Send + 'static,
    S::Future: Send,
    S::Error: Into<Box<dyn Error + Send + Sync>>,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new());
    let http2 = &mut builder.http2();
    http2.timer(TokioTimer::new()).max_concurrent_streams(MAX_STREAMS).keep_alive_interval(KEEPALIVE_INTERVAL);
    let running = GracefulShutdown::new();
    let mut connections = pin!(connections);
    while let Some(Some(accepted)) = stop.run_until_cancelled(connections.next()).await {
        match accepted {
            Ok(stream) => {
                let service = service(&stream);
                let connection = builder.serve_connection(TokioIo::new(stream), service).into_owned();
                // A broken connection concerns only its caller.
                let connection = running.watch(connection);
                tokio::spawn(async { drop(connection.await) });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
    running.shutdown().await;
}

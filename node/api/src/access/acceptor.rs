//! From an accepted stream to an identified caller, with a TLS handshake where the listener has TLS.
//!
//! A handshake has a time limit. When there are too many at once, the oldest is cancelled: callers that start a
//! handshake and stall occupy a small part of the connections for a short time and block no others.

use super::Access;
use super::caller::{Caller, CertifiedCaller, Refusal};
use crate::{ApiConfig, Listen};
use peat_files::x509::validity;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

/// Longest handshake, unless the timeout of a request header is shorter.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Handshakes may use one in this many connections.
const CONNECTIONS_PER_HANDSHAKE: usize = 4;

/// The first byte of every TLS connection: the type of a handshake record (RFC 8446, 5.1).
const HANDSHAKE_RECORD: u8 = 22;

/// The response to a caller without TLS, who most likely speaks HTTP.
const TLS_REQUIRED: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: 40\r\nconnection: close\r\n\r\n\
    this port requires TLS: use an https URL";

/// How long a refused caller may take to read the response.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How one listener identifies its callers.
#[derive(Debug)]
pub(crate) enum Acceptor {
    /// Without TLS.
    Plain(Caller),
    /// With TLS.
    Tls(Arc<TlsAcceptor>),
}

/// What is known of the caller of a connection that was just accepted.
pub(crate) enum CallerIdentity {
    /// How it authenticates.
    Plain(Caller),
    /// A TLS handshake is needed first.
    Tls(Handshake),
}

impl Acceptor {
    /// `access`: `None` if no access file is configured.
    pub(crate) fn new(listen: &Listen, config: &ApiConfig, access: Option<&Arc<Access>>) -> Self {
        let access = match access {
            Some(access) if config.access.applies_to(listen) => access,
            Some(_) | None => return Self::Plain(Caller::Anonymous),
        };
        match listen {
            Listen::Tcp(_) if config.access.tls.is_some() => Self::Tls(Arc::new(TlsAcceptor {
                access: Arc::clone(access),
                timeout: config.header_read_timeout.min(HANDSHAKE_TIMEOUT),
                handshakes: HandshakeLimiter::new((config.max_connections / CONNECTIONS_PER_HANDSHAKE).max(1)),
            })),
            Listen::Tcp(_) | Listen::Unix(_) => Self::Plain(access.caller_without_certificate()),
        }
    }

    /// To be called directly after each accept: the order decides which handshake is the oldest.
    pub(crate) fn identify(&self) -> CallerIdentity {
        match self {
            Self::Plain(caller) => CallerIdentity::Plain(caller.clone()),
            Self::Tls(acceptor) => CallerIdentity::Tls(Handshake::new(Arc::clone(acceptor))),
        }
    }
}

/// The TLS side of one listener.
#[derive(Debug)]
pub(crate) struct TlsAcceptor {
    access: Arc<Access>,
    timeout: Duration,
    handshakes: HandshakeLimiter,
}

impl TlsAcceptor {
    /// The error is `None` if the caller closed the connection without sending anything, as port probes do.
    async fn handshake(&self, stream: TcpStream) -> Result<(TlsStream<TcpStream>, Caller), Option<Refusal>> {
        let mut first = [0];
        if stream.peek(&mut first).await.map_err(|_| None)? == 0 {
            return Err(None);
        }
        if first != [HANDSHAKE_RECORD] {
            close_after(stream, TLS_REQUIRED).await;
            return Err(Some(Refusal::PlainText));
        }
        let config = self.access.credentials.borrow().tls.clone().ok_or(Refusal::Handshake)?;
        let stream = match tokio_rustls::TlsAcceptor::from(config).accept(stream).into_fallible().await {
            Ok(stream) => stream,
            Err((error, stream)) => {
                // rustls has sent the alert with the reason.
                close_after(stream, b"").await;
                return Err(Some(refusal(&error)));
            }
        };
        let chain = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec);
        let caller = match chain.filter(|chain| !chain.is_empty()) {
            None => self.access.caller_without_certificate(),
            // The handshake has gone by the clock of the machine.
            Some(chain) if !self.access.accepts(&chain) => return Err(Some(Refusal::Certificate)),
            Some(chain) => {
                let (_, not_after) = validity(&chain[0]).ok_or(Refusal::Certificate)?;
                Caller::Certificate(Arc::new(CertifiedCaller::new(Arc::clone(&self.access), chain, not_after)))
            }
        };
        Ok((stream, caller))
    }
}

/// Sends `last` and reads what the caller still sends: a connection that is closed with unread bytes is reset, and the
/// caller does not see the response.
async fn close_after(mut stream: TcpStream, last: &[u8]) {
    let close = async {
        stream.write_all(last).await?;
        stream.shutdown().await?;
        let mut unread = [0; 1024];
        while stream.read(&mut unread).await? > 0 {}
        io::Result::Ok(())
    };
    // The connection is closed either way.
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, close).await;
}

fn refusal(error: &io::Error) -> Refusal {
    match error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => Refusal::Certificate,
        Some(_) | None => Refusal::Handshake,
    }
}

/// Limits the handshakes that run at once on one listener.
#[derive(Debug)]
struct HandshakeLimiter {
    max_running: usize,
    running: Mutex<RunningHandshakes>,
}

#[derive(Debug, Default)]
struct RunningHandshakes {
    next_id: u64,
    /// By id, so that the first entry is the oldest.
    cancellations: BTreeMap<u64, CancellationToken>,
}

impl HandshakeLimiter {
    fn new(max_running: usize) -> Self {
        Self { max_running, running: Mutex::default() }
    }

    /// Adds a handshake and cancels the oldest if there are too many. Returns its id and its cancellation.
    fn start(&self) -> (u64, CancellationToken) {
        let mut running = self.running();
        let id = running.next_id;
        running.next_id += 1;
        let cancelled = CancellationToken::new();
        running.cancellations.insert(id, cancelled.clone());
        if running.cancellations.len() > self.max_running
            && let Some((_, oldest)) = running.cancellations.pop_first()
        {
            oldest.cancel();
        }
        (id, cancelled)
    }

    fn finish(&self, id: u64) {
        self.running().cancellations.remove(&id);
    }

    fn running(&self) -> MutexGuard<'_, RunningHandshakes> {
        // Every change under this lock is complete even after a panic.
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A TLS handshake in progress. Counts as running until dropped.
pub(crate) struct Handshake {
    acceptor: Arc<TlsAcceptor>,
    id: u64,
    cancelled: CancellationToken,
}

impl Handshake {
    fn new(acceptor: Arc<TlsAcceptor>) -> Self {
        let (id, cancelled) = acceptor.handshakes.start();
        Self { acceptor, id, cancelled }
    }

    /// Does the handshake. Returns `None` if it failed, which is counted.
    pub(crate) async fn run(self, stream: TcpStream) -> Option<(TlsStream<TcpStream>, Caller)> {
        let result = tokio::select! {
            biased;
            () = self.cancelled.cancelled() => Err(Some(Refusal::TooManyHandshakes)),
            result = tokio::time::timeout(self.acceptor.timeout, self.acceptor.handshake(stream)) => {
                result.unwrap_or(Err(Some(Refusal::HandshakeTimeout)))
            }
        };
        match result {
            Ok(secured) => Some(secured),
            Err(refusal) => {
                refusal.map(|refusal| self.acceptor.access.count_refusal(refusal));
                None
            }
        }
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.acceptor.handshakes.finish(self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_running_handshake_is_cancelled_at_the_limit() {
        let handshakes = HandshakeLimiter::new(2);
        let [(_, first), (finished, _)] = [(); 2].map(|()| handshakes.start());
        handshakes.finish(finished);
        let (_, second) = handshakes.start();
        assert!(!first.is_cancelled());
        let (_, third) = handshakes.start();
        assert!(first.is_cancelled());
        assert!(!second.is_cancelled() && !third.is_cancelled());
        assert_eq!(handshakes.running().cancellations.len(), 2);
    }

    #[test]
    fn response_to_a_caller_without_tls_has_the_right_length() {
        let text = std::str::from_utf8(TLS_REQUIRED).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("content-length: {}", body.len())), "{text}");
    }
}

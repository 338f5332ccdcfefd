//! Accepting connections from peers that dial this node.

use super::close::{self, Refusal};
use super::connection::Connection;
use super::endpoint::Endpoint;
use super::handshake::HandshakeError;
use super::keyring::Role;
use super::metrics::HandshakeOutcome;
use super::session::AuthenticatedConnection;
use super::{Shared, handshake_timeout};
use futures::FutureExt as _;
use futures::future::select_all;
use peat_node_core::event::Direction;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tracing::debug;

/// Concurrent handshakes with peers that dial this node. More are refused; those peers dial again.
const MAX_HANDSHAKES: usize = 64;

/// Every node accepts at least this many connections. With the operator, each node dials up to 16 peers, so in a large mesh about as
/// many dial it. A store has up to 256 of them.
const MIN_INBOUND: usize = 1024;

/// A gateway also serves its sites. So a node with more memory accepts one connection for each this many bytes of it.
const MEMORY_PER_INBOUND: usize = 192 * 1024;

/// Accepts connections until the node stops or an endpoint closes.
pub(super) async fn run(shared: Arc<Shared>) {
    let handshakes = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    let most = (shared.memory_limit / MEMORY_PER_INBOUND).clamp(MIN_INBOUND, MIN_INBOUND + peat_federation::MAX_SITES);
    let inbound = Arc::new(Semaphore::new(most));
    let acceptor = Acceptor { shared: &shared, handshakes, inbound };
    let all = select_all(shared.endpoints.all.iter().map(|endpoint| acceptor.accept(endpoint).boxed()));
    // An endpoint that has closed does not recover by itself.
    if shared.stop.run_until_cancelled(all).await.is_some() {
        shared.lost.cancel();
    }
}

struct Acceptor<'a> {
    shared: &'a Arc<Shared>,
    handshakes: Arc<Semaphore>,
    inbound: Arc<Semaphore>,
}

impl Acceptor<'_> {
    async fn accept(&self, endpoint: &Endpoint) {
        while let Some(incoming) = endpoint.quic.accept().await {
            if self.is_under_load() && !incoming.remote_address_validated() {
                let _ = incoming.retry();
            } else if let Some(permits) = self.permits() {
                let (first_answer, connection) = endpoint.accept(incoming);
                self.spawn(permits, first_answer, connection);
            } else {
                incoming.refuse();
            }
        }
    }

    /// Under load, a peer must first show that it receives packets at its address. It retries at once.
    fn is_under_load(&self) -> bool {
        self.handshakes.available_permits() < MAX_HANDSHAKES / 2
    }

    /// Takes one permit for the handshake and one for the connection. None if this node is too busy.
    fn permits(&self) -> Option<[OwnedSemaphorePermit; 2]> {
        let permits = [&self.handshakes, &self.inbound].map(|limit| Arc::clone(limit).try_acquire_owned());
        let [Ok(handshake), Ok(inbound)] = permits else {
            self.shared.metrics.handshake(HandshakeOutcome::Refused(Refusal::Busy.category()));
            return None;
        };
        Some([handshake, inbound])
    }

    fn spawn(
        &self,
        [handshake, inbound]: [OwnedSemaphorePermit; 2],
        first_answer: Duration,
        connection: impl Future<Output = Option<Connection>> + Send + 'static,
    ) {
        let shared = Arc::clone(self.shared);
        self.shared.tasks.spawn(async move {
            let accepted =
                timeout(handshake_timeout(first_answer), async { authenticate(&shared, connection.await?).await });
            let accepted = shared.stop.run_until_cancelled(accepted).await;
            drop(handshake);
            match accepted {
                Some(Ok(Some(authenticated))) => shared.serve(authenticated, Direction::In, &[]).await,
                Some(Err(_)) => shared.metrics.handshake(HandshakeOutcome::Refused(Refusal::Timeout.category())),
                Some(Ok(None)) | None => {}
            }
            drop(inbound);
        });
    }
}

/// None if the peer was refused or the connection was lost.
async fn authenticate(shared: &Shared, connection: Connection) -> Option<AuthenticatedConnection> {
    let (send, recv) = connection.accept_bi().await.ok()?;
    let refusal = match shared.authenticate(&connection, send, recv, Role::Acceptor).await {
        Ok(authenticated) => return Some(authenticated),
        Err(HandshakeError::Refused(refusal)) => refusal,
        Err(HandshakeError::Interrupted(_) | HandshakeError::Request(..)) => return None,
    };
    debug!(peer = %connection.peer.short(), reason = %refusal, "refused a peer that dialled this node");
    shared.metrics.handshake(HandshakeOutcome::Refused(refusal.category()));
    close::refuse(&connection, &refusal);
    None
}

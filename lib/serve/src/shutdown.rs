//! Turns SIGTERM and SIGINT into requests to stop.

use std::io;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Requests to stop, as tokens that signals cancel.
#[derive(Debug, Clone, Default)]
pub struct Shutdown {
    /// The first SIGTERM or SIGINT: stop in order.
    pub stop: CancellationToken,
    /// A later signal: stop without waiting for callers or peers.
    pub abort: CancellationToken,
}

/// Which later signals cancel [`Shutdown::abort`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AbortOn {
    /// Only SIGINT (Ctrl-C). Supervisors may repeat SIGTERM, also to a node that has the only copy of a document.
    Interrupt,
    /// SIGINT and SIGTERM.
    AnySignal,
}

/// Listens for signals. Must be called within a Tokio runtime.
///
/// # Errors
/// The system refuses a signal handler.
pub fn on_signals(abort_on: AbortOn) -> io::Result<Shutdown> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let shutdown = Shutdown::default();
    let Shutdown { stop, abort } = shutdown.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => info!("received SIGTERM: shutting down"),
            _ = interrupt.recv() => info!("received SIGINT: shutting down"),
        }
        stop.cancel();
        tokio::select! {
            _ = terminate.recv(), if abort_on == AbortOn::AnySignal => warn!("received SIGTERM while shutting down"),
            _ = interrupt.recv() => warn!("received SIGINT while shutting down"),
        }
        abort.cancel();
    });
    Ok(shutdown)
}

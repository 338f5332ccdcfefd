//! Authentication of API callers: bearer tokens, client certificates and the TLS of the API.
//!
//! An authenticated caller may use the whole API, unless its token has a [`Scope`]. The files of [`AccessConfig`] are
//! reloaded while the node runs:
//! - A file that cannot be used changes nothing, and each kind of file is reloaded separately. So a broken certificate
//!   does not keep a removed token valid.
//! - New calls are authenticated by the new files. Streams and connections of revoked credentials end.

mod acceptor;
mod caller;
mod client_ca;
mod files;
mod metrics;
mod tokens;

pub(super) use acceptor::{Acceptor, CallerIdentity};
pub(super) use caller::{Caller, Refusal};
pub(super) use metrics::AccessMetrics;
pub(super) use peat_files::token::Scope;

use crate::AccessConfig;
use client_ca::ClientCa;
use files::{AccessFiles, Changes};
use metrics::FileKind;
use peat_cli::output::ErrorChain;
use peat_files::tls::{self, Identity};
use peat_files::{Checked, FileError};
use peat_node_service::handle::NodeHandle;
use rustls::ServerConfig;
use rustls_pki_types::{CertificateDer, UnixTime};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokens::Tokens;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Cancelled when a credential, a token or a client certificate, is revoked or expires.
pub(super) type Revocation = CancellationToken;

/// Request extension of a call that was authenticated by a credential.
#[derive(Debug, Clone, Default)]
pub(super) struct Authenticated(pub(super) Revocation, pub(super) Scope);

/// The time by which client certificates expire.
#[derive(Debug)]
pub(super) struct Clock {
    pub(super) node: NodeHandle,
    /// The time of the node's checkpoint, which applies while it starts.
    pub(super) checkpoint: Duration,
}

/// Checks that the files of `config` can be used.
///
/// # Errors
/// The first file that cannot be used, with its flag.
pub fn check_files(config: &AccessConfig) -> Result<(), FileError> {
    Access::load(config, AccessMetrics::default(), None).map(drop)
}

/// The file contents in use.
#[derive(Debug, Default)]
struct Credentials {
    certificate: Option<Identity>,
    client_ca: Option<Arc<ClientCa>>,
    /// Built from the two above.
    tls: Option<Arc<ServerConfig>>,
    tokens: Option<Arc<Tokens>>,
}

/// Authenticates callers by the current files.
#[derive(Debug)]
pub(super) struct Access {
    credentials: watch::Sender<Credentials>,
    metrics: AccessMetrics,
    accepts_tokens: bool,
    clock: Option<Clock>,
}

impl Access {
    /// Reads the files. Returns `None` if no file is configured. The [`AccessFiles`] are for [`Access::follow`].
    pub(super) fn load(
        config: &AccessConfig,
        metrics: AccessMetrics,
        clock: Option<Clock>,
    ) -> Result<Option<(Arc<Self>, AccessFiles)>, FileError> {
        let (files, mut credentials) = AccessFiles::open(config)?;
        if credentials.certificate.is_none() && credentials.tokens.is_none() {
            return Ok(None);
        }
        credentials.rebuild_tls(&metrics)?;
        let accepts_tokens = credentials.tokens.is_some();
        let access = Self { credentials: watch::Sender::new(credentials), metrics, accepts_tokens, clock };
        Ok(Some((Arc::new(access), files)))
    }

    /// Reloads changed files until `shutdown`.
    pub(super) async fn follow(self: Arc<Self>, files: AccessFiles, shutdown: CancellationToken) {
        let apply = async |changes| self.apply(changes);
        peat_files::follow("files of API access", files, AccessFiles::check, apply, &shutdown).await;
    }

    fn apply(&self, changes: Changes) {
        let certificate = self.usable(FileKind::Certificate, changes.certificate);
        let client_ca = self.usable(FileKind::ClientCa, changes.client_ca);
        let tokens = self.usable(FileKind::Tokens, changes.tokens);
        if certificate.is_none() && client_ca.is_none() && tokens.is_none() {
            return;
        }
        self.credentials.send_modify(|current| {
            if let Some(mut tokens) = tokens {
                if let Some(old) = &current.tokens {
                    tokens.replace(old);
                }
                current.tokens = Some(Arc::new(tokens));
            }
            current.certificate = certificate.or_else(|| current.certificate.take());
            current.client_ca = client_ca.map(Arc::new).or_else(|| current.client_ca.take());
            if let Err(error) = current.rebuild_tls(&self.metrics) {
                tracing::error!(error = %ErrorChain(&error), "the API cannot use its new TLS settings");
            }
        });
    }

    /// Logs and counts a change. Returns the new content if it can be used.
    fn usable<T>(&self, kind: FileKind, checked: Option<Checked<T>>) -> Option<T> {
        self.metrics.set_stale(kind, checked.as_ref().is_some_and(|checked| checked.is_stale));
        let change = checked?.change?;
        self.metrics.count_reload(kind, change.is_ok());
        match change {
            Ok(value) => {
                tracing::info!(files = kind.name(), "reloaded access files of the API");
                Some(value)
            }
            Err(error) => {
                let error = ErrorChain(&error).to_string();
                tracing::warn!(
                    files = kind.name(),
                    error,
                    "cannot use new access files of the API: the old ones stay in use"
                );
                None
            }
        }
    }

    /// The later of the machine's time and the node's, so that setting the clock back revives no certificate.
    fn now(&self) -> UnixTime {
        let wall = UNIX_EPOCH.elapsed().unwrap_or_default();
        let of_node = match &self.clock {
            Some(clock) if clock.node.view().is_some() => clock.node.time(),
            Some(clock) => clock.checkpoint,
            None => wall,
        };
        UnixTime::since_unix_epoch(wall.max(of_node))
    }

    /// Whether the present authorities accept a chain now.
    fn accepts(&self, chain: &[CertificateDer<'_>]) -> bool {
        let client_ca = self.credentials.borrow().client_ca.clone();
        client_ca.is_some_and(|client_ca| client_ca.verify(chain, self.now()).is_ok())
    }

    /// A caller that shows no certificate.
    fn caller_without_certificate(self: &Arc<Self>) -> Caller {
        if self.accepts_tokens { Caller::Bearer(Arc::clone(self)) } else { Caller::Anonymous }
    }

    fn count_refusal(&self, refusal: Refusal) -> Refusal {
        tracing::debug!(reason = refusal.name(), "the API refused a caller");
        self.metrics.count_refusal(refusal);
        refusal
    }
}

impl Credentials {
    fn rebuild_tls(&mut self, metrics: &AccessMetrics) -> Result<(), FileError> {
        if let Some(certificate) = &self.certificate {
            metrics.set_certificate_expiry(certificate.not_after);
            self.tls = Some(tls::server_config(certificate, self.client_ca.clone().map(|ca| ca as _))?);
        }
        Ok(())
    }
}

//! The settings of the API: its listeners, which callers must authenticate there, and its limits.

use peat_files::pem::TlsFiles;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Configuration of the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiConfig {
    /// At least one listener.
    pub listen: Vec<Listen>,
    /// What they serve.
    pub surface: Surface,
    /// Permission bits of Unix sockets.
    pub socket_mode: u32,
    /// Whether callers from beyond loopback may call without authentication.
    pub is_exposed: bool,
    /// Whether the API answers as a registry of images.
    pub has_registry: bool,
    /// Whether that accepts pushes and deletes.
    pub accepts_pushes: bool,
    /// Authentication of callers.
    pub access: AccessConfig,
    /// Origins of web pages that may call, as browsers send them, or `*`.
    pub cors_origins: Vec<String>,
    /// Largest document in bytes of JSON.
    pub document_limit: usize,
    /// Deadline of a call whose caller sets none.
    pub default_timeout: Duration,
    /// Longest deadline of a call.
    pub max_timeout: Duration,
    /// Time to send the header of a request.
    pub header_read_timeout: Duration,
    /// Time without a call after which a connection is closed.
    pub max_idle: Duration,
    /// Most open connections. Further ones wait in the listener's backlog.
    pub max_connections: usize,
    /// Time between HTTP/2 pings.
    pub keepalive_interval: Duration,
    /// Time to answer an HTTP/2 ping.
    pub keepalive_timeout: Duration,
    /// Most concurrent calls on one HTTP/2 connection.
    pub max_streams: u32,
}

/// What an API serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Surface {
    /// Everything.
    All,
    /// Only the registry, with the images of the mesh.
    Registry,
    /// Only the registry, with the releases that the hub has delivered.
    Deliveries,
}

/// Address of a listener of the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listen {
    /// `tcp://IP:PORT`. Port 0 lets the system choose.
    Tcp(SocketAddr),
    /// `unix:///PATH`
    Unix(PathBuf),
}

impl Listen {
    /// Whether only callers on this machine, or in this pod, reach the listener.
    pub const fn is_local(&self) -> bool {
        match self {
            Self::Tcp(address) => address.ip().is_loopback(),
            Self::Unix(_) => true,
        }
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "tcp://{address}"),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// Which callers must authenticate: the value of `--api-auth`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthRule {
    /// Callers from beyond loopback, if tokens or certificate authorities are configured.
    Open,
    /// Callers from beyond loopback, over TLS.
    Required,
    /// All callers.
    All,
}

/// Which callers of the API must authenticate, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessConfig {
    /// Which callers.
    pub rule: AuthRule,
    /// TLS of the listeners that [`Self::applies_to`] selects. None: clear text. Certificates of its authorities admit a
    /// caller; without them, callers are not asked for one.
    pub tls: Option<TlsFiles>,
    /// File of bearer tokens, any of which admits a caller.
    pub token_file: Option<PathBuf>,
}

impl AccessConfig {
    /// Whether TLS and authentication apply to a listener.
    pub const fn applies_to(&self, listen: &Listen) -> bool {
        matches!(self.rule, AuthRule::All) || !listen.is_local()
    }
}

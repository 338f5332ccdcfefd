//! The configuration of agent sync.

use peat_files::pem::TlsFiles;
use rustls_pki_types::ServerName;
use std::fmt;
use std::time::Duration;

/// An agent whose state is copied into documents.
#[derive(Debug, Clone)]
pub struct AgentSyncConfig {
    /// The agent.
    pub agent: AgentAddress,
    /// Time between two polls.
    pub interval: Duration,
    /// The collection for the agent's status.
    pub status: StatusCollection,
}

/// The address of an agent.
#[derive(Debug, Clone)]
pub enum AgentAddress {
    /// HTTP/2 in clear text, at `HOST:PORT`.
    Plaintext(String),
    /// HTTP/2 by mutual TLS.
    Tls {
        /// `HOST:PORT`.
        address: String,
        /// The name that the agent's certificate must have.
        name: ServerName<'static>,
        /// The files of this node. Without authorities, those of the web are trusted.
        files: TlsFiles,
    },
}

impl fmt::Display for AgentAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plaintext(address) => write!(f, "http://{address}"),
            Self::Tls { address, .. } => write!(f, "https://{address}"),
        }
    }
}

/// The collection for the agent's status. Older readers expect it in `nodes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatusCollection {
    /// `platforms`
    Platforms,
    /// `nodes`
    Nodes,
}

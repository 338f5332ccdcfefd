//! Copies the state of a UDS Remote Agent into documents of a Peat mesh.
//!
//! So every node of the mesh knows what is deployed where, also at sites that are unreachable. The agent's status and
//! its lists of deployed and pulled packages are polled independently of each other. Documents are written to the
//! collections `platforms` (or `nodes`), `deployments` and `packages` through [`Documents`], like those of an
//! application. The agent is never changed, and its settings and credentials are not copied.
//!
//! The modules `documents`, `reconcile` and `outage` use neither clock nor network.

mod client;
mod config;
pub mod documents;
mod metrics;
mod outage;
mod poll;
mod reconcile;
mod response;
mod store;
mod tls;

pub use config::{AgentAddress, AgentSyncConfig, StatusCollection};
pub use metrics::AgentSyncMetrics;
pub use store::{DocumentError, Documents, StoredDocument};

use arc_swap::ArcSwap;
use client::{AgentClient, Endpoint};
use documents::DocumentMapper;
use outage::Outage;
use peat_files::FileError;
use peat_node_core::ids::NameError;
use poll::Poller;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Why agent sync cannot start.
#[derive(Debug, thiserror::Error)]
pub enum AgentSyncError {
    /// The name of the node cannot be part of a document id.
    #[error("--agent-addr: documents cannot be named after the node `{node_id}`: set another --node-id")]
    NodeId {
        /// The name.
        node_id: String,
        /// What is wrong with it.
        source: NameError,
    },
    /// A file of `--agent-tls-*` is invalid.
    #[error(transparent)]
    Files(#[from] FileError),
}

/// What the pollers share.
#[derive(Debug)]
struct Shared<D> {
    client: AgentClient,
    interval: Duration,
    mapper: DocumentMapper,
    documents: D,
    metrics: Arc<AgentSyncMetrics>,
    outage: Mutex<Outage>,
}

/// The node that stores the documents.
#[derive(Debug)]
pub struct Node<'a, D> {
    /// Its documents.
    pub documents: D,
    /// Its name, with which document ids begin.
    pub id: &'a str,
    /// Maximum size of a document in bytes.
    pub document_limit: usize,
}

/// Checks the files of `--agent-tls-*`.
///
/// # Errors
/// The flag, the file and what is wrong with it.
pub fn check_files(config: &AgentSyncConfig) -> Result<(), FileError> {
    match &config.agent {
        AgentAddress::Plaintext(_) => Ok(()),
        AgentAddress::Tls { files, .. } => tls::read(files).map(drop),
    }
}

/// Polls the agent until `stop`. An agent that does not answer is not an error.
///
/// Must be called within a Tokio runtime.
///
/// # Errors
/// [`AgentSyncError`] if the configuration is invalid. Then nothing is started.
pub fn start<D: Documents>(
    config: &AgentSyncConfig,
    node: Node<'_, D>,
    metrics: &Arc<AgentSyncMetrics>,
    stop: &CancellationToken,
) -> Result<(), AgentSyncError> {
    let AgentSyncConfig { agent, interval, status } = config;
    let Node { documents, id, document_limit } = node;
    let mapper = DocumentMapper::new(id, *status, document_limit);
    let mapper = mapper.map_err(|source| AgentSyncError::NodeId { node_id: id.to_owned(), source })?;
    let tls = match agent {
        AgentAddress::Plaintext(_) => None,
        AgentAddress::Tls { files, .. } => {
            let (files, tls) = tls::read(files)?;
            let tls = Arc::new(ArcSwap::from_pointee(tls));
            tokio::spawn(tls::watch(files, Arc::clone(&tls), stop.clone()));
            Some(tls)
        }
    };
    info!(%agent, "copying the state of an agent into documents");
    let shared = Arc::new(Shared {
        client: AgentClient::new(agent, tls),
        interval: *interval,
        mapper,
        documents,
        metrics: Arc::clone(metrics),
        outage: Mutex::default(),
    });
    for endpoint in Endpoint::ALL {
        tokio::spawn(Poller::new(Arc::clone(&shared), endpoint).run(stop.clone()));
    }
    Ok(())
}

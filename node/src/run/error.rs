//! Why a node does not start or cannot go on.

use peat_files::FileError;
use peat_node_api::ApiError;
use peat_node_identity::IdentityError;
use peat_node_service::driver::DriverError;
use peat_node_telemetry::TraceError;
use peat_node_transport::TransportError;
use peat_store::StoreError;
use peat_uds::AgentSyncError;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Why a node does not start or cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The node's key.
    #[error("--{flag}")]
    Identity {
        /// The flag that names its folder.
        flag: &'static str,
        /// The cause.
        source: IdentityError,
    },
    /// The certificate in the invitation or in the key folder is not this node's.
    #[error("{0}: invite the key that `peat-node id` prints for this directory, and name that text by --join-file")]
    Join(peat_federation::TrustError),
    /// A file in the data folder.
    #[error("--data-dir: read or write {}", path.display())]
    DataDir {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The API.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The server of health and metrics.
    #[error("--admin-listen: listen on {address}")]
    Admin {
        /// The address of `--admin-listen`.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The store.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The content of files.
    #[error("--files: open {}", path.display())]
    Content {
        /// Its folder.
        path: PathBuf,
        /// The cause.
        source: peat_content::OpenError,
    },
    /// The driver could not start.
    #[error(transparent)]
    Driver(#[from] DriverError),
    /// The mesh's sockets.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The file of mesh keys or the access policy has become invalid since the flags were checked.
    #[error(transparent)]
    File(#[from] FileError),
    /// The collector of traces.
    #[error(transparent)]
    Traces(#[from] TraceError),
    /// The agent sync.
    #[error(transparent)]
    AgentSync(#[from] AgentSyncError),
    /// The driver's thread ended by itself, which is a bug.
    #[error("the driver exited unexpectedly, which is a bug: restart the node, and report the log")]
    DriverEnded,
    /// The driver does not finish a turn, perhaps because of a deadlock in the store's engine.
    #[error("the driver is stuck: restart the node")]
    DriverStuck,
    /// The mesh's sockets could not be bound again after the network had changed.
    #[error("the UDP sockets of the mesh were lost: restart the node once its network address exists again")]
    SocketsLost,
    /// A part of the store became unreadable.
    #[error("a part of the store cannot be read: restart the node, which then copies the rest to a new store")]
    StoreDamaged,
    /// Writes to the open store would be lost.
    #[error("the directory `store` was removed or replaced while the node ran: restart the node")]
    StoreDisplaced,
    /// The store is open for reading only, and its disk seems to work again.
    #[error("the disk takes writes again: restart the node, which then opens its store for writing")]
    DiskRecovered,
}

impl RunError {
    /// Whether the configuration is wrong, so that a restart does not help.
    pub const fn is_configuration_error(&self) -> bool {
        matches!(self, Self::Store(StoreError::Key { .. }) | Self::Join(_) | Self::Traces(_) | Self::AgentSync(_))
    }
}

//! Errors of the store.

use crate::encryption::at_rest::StoreKeyError;
use peat_node_core::event::StorageFault;
use peat_node_core::ids::Key;
use std::io;
use std::path::{Path, PathBuf};

/// A cause of any type.
pub(crate) type Source = Box<dyn std::error::Error + Send + Sync>;

/// A failed call of the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process has the store open.
    #[error("another process holds the store {}", path.display())]
    Locked {
        /// Folder of the store.
        path: PathBuf,
    },
    /// Another release wrote the store.
    #[error("the store {} has format {found}, this release reads {known}", path.display())]
    Format {
        /// Folder of the store.
        path: PathBuf,
        /// Format of the store.
        found: String,
        /// Newest format that this release reads.
        known: u32,
    },
    /// The store is encrypted and its key is missing. Nothing was changed.
    #[error("cannot decrypt the store {}", path.display())]
    Key {
        /// Folder of the store.
        path: PathBuf,
        /// What is wrong with the keys.
        source: StoreKeyError,
    },
    /// The folder or its files could not be opened.
    #[error("open the store {}", path.display())]
    Open {
        /// Folder of the store.
        path: PathBuf,
        /// The cause.
        source: Source,
    },
    /// A read failed.
    #[error("read the store")]
    Read {
        /// The cause.
        source: Source,
    },
    /// A write failed: none of its rows counts as written.
    #[error("write {rows} rows to the store")]
    Commit {
        /// Rows of the batch.
        rows: usize,
        /// The cause.
        source: Source,
    },
    /// A row has a wrong checksum or cannot be parsed.
    #[error("the row of {key:?} is corrupt")]
    Corrupt {
        /// The document.
        key: Key,
        /// The cause.
        source: Source,
    },
    /// A failed write closed the store and it could not be opened again yet, or the process is shutting down.
    #[error("the store is closed")]
    Closed,
}

impl StoreError {
    pub(crate) fn open(path: &Path, source: impl Into<Source>) -> Self {
        Self::Open { path: path.to_owned(), source: source.into() }
    }

    pub(crate) fn read(source: impl Into<Source>) -> Self {
        Self::Read { source: source.into() }
    }

    /// Whether the disk is full, according to the innermost cause.
    pub fn fault(&self) -> StorageFault {
        if self.disk_error().is_some_and(is_full) { StorageFault::DiskFull } else { StorageFault::Failed }
    }

    /// The cause, if it is that the disk is full, read-only or failing.
    pub fn disk_error(&self) -> Option<&io::Error> {
        let causes = std::iter::successors(Some(self as &dyn std::error::Error), |error| error.source());
        causes.filter_map(|error| error.downcast_ref()).find(|error| is_disk_error(error))
    }

    /// The class of the failure, for metrics.
    pub fn category(&self) -> &'static str {
        match self {
            Self::Locked { .. } => "locked",
            Self::Format { .. } => "format",
            Self::Key { .. } => "key",
            Self::Open { .. } => "open",
            Self::Read { .. } => "read",
            Self::Commit { .. } if self.fault() == StorageFault::DiskFull => "full",
            Self::Commit { .. } => "commit",
            Self::Corrupt { .. } => "corrupt",
            Self::Closed => "stopped",
        }
    }
}

/// Whether the disk is full, read-only or failing. A missing permission is a fault of the set-up instead.
pub fn is_disk_error(error: &io::Error) -> bool {
    is_full(error) || error.kind() == io::ErrorKind::ReadOnlyFilesystem || crate::sectors::is_media_error(error)
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge)
}

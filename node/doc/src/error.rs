//! Why `doc` has failed.

use peat_client::{CallError, StreamError};
use std::io;

/// A `doc` command that failed.
#[derive(Debug, thiserror::Error)]
pub enum DocError {
    /// The arguments cannot be used.
    #[error("{0}")]
    Usage(String),
    /// The command cannot do what was asked.
    #[error("{0}")]
    Failed(String),
    /// The text of a document is not JSON.
    #[error("{from} is not valid JSON")]
    Json {
        /// The text, the file, or "standard input".
        from: String,
        /// The cause, with line and column.
        source: serde_json::Error,
    },
    /// A file or standard input cannot be read.
    #[error("read {from}")]
    Read {
        /// The file, or "standard input".
        from: String,
        /// The cause.
        source: io::Error,
    },
    /// The document does not exist.
    #[error("no document {collection}/{id}")]
    NotFound {
        /// Collection of the document.
        collection: String,
        /// Id of the document.
        id: String,
    },
    /// A document was written, but not stored by enough peers in time.
    #[error(
        "the document is written, but only {stored_by} of the peers for --stored-by stored it in time (--timeout, or \
             nearly the --rpc-max-timeout-secs of the node if that is less). It is still being sent: `peat-node drain` waits for that"
    )]
    WriteConcern {
        /// Number of peers that stored it.
        stored_by: u32,
    },
    /// A call failed, or the node did not answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The node ended a stream that has no end of its own.
    #[error("the node ended the stream")]
    StreamEnded,
    /// The result cannot be printed.
    #[error("write to standard output")]
    Print(#[from] io::Error),
}

impl From<StreamError> for DocError {
    fn from(error: StreamError) -> Self {
        match error {
            StreamError::Call(error) => error.into(),
            StreamError::Ended => Self::StreamEnded,
        }
    }
}

//! Errors of subcommands, and their exit codes.

use super::output::plural;
use connectrpc::ErrorCode;
use peat_client::lines::ImportError;
use peat_client::{CallError, StreamError};
use peat_doc::DocError;
use peat_node_identity::IdentityError;
use peat_store::backup::{BackupError, RestoreError};
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

/// Exit code if the node did not answer or the connection broke (`EX_UNAVAILABLE` of sysexits.h).
const EXIT_UNAVAILABLE: u8 = 69;

/// A command that failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The arguments cannot be used.
    #[error("{0}")]
    Usage(String),
    /// The command cannot do what was asked.
    #[error("{0}")]
    Failed(String),
    /// `doc` failed.
    #[error(transparent)]
    Doc(#[from] DocError),
    /// A file or standard input cannot be read.
    #[error("read {from}")]
    Read {
        /// The file, or "standard input".
        from: String,
        /// The cause.
        source: io::Error,
    },
    /// A file cannot be written.
    #[error("write {}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A call failed, or the node did not answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The backup that was written is not complete.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The backup is written without the damaged entries of the store.
    #[error(
        "{} is written, without {} of the store",
        path.display(),
        plural(*left_out, "damaged entry", "damaged entries")
    )]
    DamagedEntries {
        /// The backup.
        path: PathBuf,
        /// Number of damaged entries.
        left_out: u64,
    },
    /// The backup was not restored.
    #[error("restore {}", file.display())]
    Restore {
        /// The backup.
        file: PathBuf,
        /// The cause.
        source: RestoreError,
    },
    /// Some places could not be salvaged completely. Each was reported.
    #[error("{} could not be read completely", plural(*places, "place", "places"))]
    Salvage {
        /// Number of these places.
        places: u64,
    },
    /// A file cannot be imported.
    #[error("nothing is imported from {from}")]
    Refused {
        /// The file, or "standard input".
        from: String,
        /// The cause, and what to do.
        source: io::Error,
    },
    /// Some lines were not imported. The first ones were reported.
    #[error("{} not imported", plural(*lines, "line was", "lines were"))]
    Import {
        /// Number of these lines.
        lines: u64,
    },
    /// A call of an import failed. Earlier lines are done.
    #[error("stopped at line {line}; the lines before it are done: {error}")]
    ImportCall {
        /// The first line with an unknown outcome.
        line: u64,
        /// The error of the call.
        error: CallError,
    },
    /// A signal ended the command before its work was done.
    #[error("interrupted")]
    Interrupted,
    /// The node ended a stream that has no end of its own.
    #[error("the node ended the stream")]
    StreamEnded,
    /// The node's key cannot be read or created.
    #[error("--{flag}")]
    Key {
        /// The flag that names its folder.
        flag: &'static str,
        /// The cause.
        source: IdentityError,
    },
    /// The result cannot be printed.
    #[error("write to standard output")]
    Print(#[from] io::Error),
}

impl CommandError {
    /// The exit code of the process.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) | Self::Doc(DocError::Usage(_)) => peat_cli::EXIT_USAGE.into(),
            Self::Call(error) | Self::Doc(DocError::Call(error)) | Self::ImportCall { error, .. }
                if error.code == ErrorCode::Unavailable =>
            {
                EXIT_UNAVAILABLE.into()
            }
            // The reader of the pipe, such as `head`, has closed it.
            Self::Print(error) | Self::Doc(DocError::Print(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
                ExitCode::SUCCESS
            }
            _ => ExitCode::FAILURE,
        }
    }

    /// `from`: the file with the lines.
    pub(super) fn of_import(error: ImportError, from: String) -> Self {
        match error {
            ImportError::Read(source) => Self::Read { from, source },
            ImportError::NoExport { .. } => {
                let text = format!("{error}. For other JSON, and for CSV, name a collection with --collection");
                Self::Refused { from, source: io::Error::other(text) }
            }
            ImportError::Call { line, error } => Self::ImportCall { line, error },
            ImportError::Report(error) => Self::Print(error),
        }
    }
}

impl From<StreamError> for CommandError {
    fn from(error: StreamError) -> Self {
        match error {
            StreamError::Call(error) => error.into(),
            StreamError::Ended => Self::StreamEnded,
        }
    }
}

//! Errors of the configuration: one line with the flag, the value, the cause and what to do.

use peat_cli::config::{Origin, Settings};
use std::path::PathBuf;

/// A configuration that cannot be used. Flags are named without dashes.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A value is invalid.
    #[error("--{flag}: {reason}")]
    Invalid {
        /// The flag.
        flag: &'static str,
        /// The value, unless it may be secret, and what is wrong with it.
        reason: String,
    },
    /// A file cannot be read.
    #[error("--{flag}: read {}", path.display())]
    File {
        /// The flag that names the file.
        flag: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A flag of a mesh without the operator, in a mesh that the operator manages.
    #[error(
        "--{flag} cannot be combined with --{managed}, which makes the operator manage the mesh: remove one of them"
    )]
    Conflict {
        /// The flag of a mesh without the operator.
        flag: &'static str,
        /// The flag that the operator sets.
        managed: &'static str,
    },
    /// A flag that the operator sets is missing, although others are there.
    #[error("--{flag} is required with --{managed}: the operator sets both")]
    Missing {
        /// The missing flag.
        flag: &'static str,
        /// The flag that is there.
        managed: &'static str,
    },
    /// A flag of peat-node 0.4.15 for a feature that this node does not have.
    #[error("--{flag} is not available in this version: {alternative}")]
    Unsupported {
        /// The flag.
        flag: &'static str,
        /// What to do instead.
        alternative: &'static str,
    },
    /// An error in a value that the command line does not show.
    #[error("in {origin}")]
    Origin {
        /// The variable or file with the value.
        origin: Origin,
        /// The error.
        source: Box<Self>,
    },
}

impl ConfigError {
    /// Adds the variable or file that the flag's value came from.
    pub fn with_origin(self, settings: &Settings) -> Self {
        let flag = match &self {
            Self::Invalid { flag, .. }
            | Self::File { flag, .. }
            | Self::Conflict { flag, .. }
            | Self::Unsupported { flag, .. } => flag,
            Self::Missing { .. } | Self::Origin { .. } => return self,
        };
        match settings.origin(flag).cloned() {
            None | Some(Origin::Flag(_)) => self,
            Some(origin) => Self::Origin { origin, source: Box::new(self) },
        }
    }
}

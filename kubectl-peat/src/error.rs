//! Errors of the command, and their exit codes.

use std::io;
use std::path::PathBuf;

use connectrpc::ErrorCode;
use kube::client::AuthError;
use kube::config::{InferConfigError, KubeconfigError};
use peat_client::CallError;
use peat_doc::DocError;

use crate::manifests::ManifestError;

/// Exit code if there are findings, or if the answer is no.
pub const EXIT_NO: u8 = 1;
/// Exit code for other failures.
const EXIT_FAILED: u8 = 2;
/// Exit code if the API server or a node does not answer (`EX_UNAVAILABLE` of sysexits.h), as `peat-node` has it.
const EXIT_UNAVAILABLE: u8 = 69;

/// A command that failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments cannot be used.
    #[error("{0}")]
    Usage(String),
    /// The answer is no.
    #[error("{0}")]
    No(String),
    /// The command could not do its work.
    #[error("{0}")]
    Failed(String),
    /// The user may not read what is needed.
    #[error("you may not list {kinds} {}", forbidden_place(namespace.as_deref()))]
    Forbidden {
        /// The kinds of objects.
        kinds: String,
        /// Where. None: in all namespaces at once.
        namespace: Option<String>,
    },
    /// The namespace to look at does not exist.
    #[error("namespace {0} does not exist")]
    NoNamespace(String),
    /// The kubeconfig cannot be used.
    #[error("kubeconfig")]
    Kubeconfig(#[from] KubeconfigError),
    /// There is neither a kubeconfig nor a ServiceAccount.
    #[error("find a cluster")]
    Infer(#[from] InferConfigError),
    /// The API server refused a request or did not answer.
    #[error("{action}: {}", api_message(cause))]
    Api {
        /// What the request was for.
        action: String,
        /// The cause, which the text has already.
        cause: Box<kube::Error>,
    },
    /// The API server has not answered in time.
    #[error("no answer from the API server within {} s", .0.as_secs())]
    Timeout(std::time::Duration),
    /// `doc` failed.
    #[error(transparent)]
    Doc(#[from] DocError),
    /// A node refused a call or did not answer.
    #[error(transparent)]
    Node(#[from] CallError),
    /// A file or standard input cannot be read.
    #[error("read {from}")]
    Read {
        /// The file, or "standard input".
        from: String,
        /// The cause.
        source: io::Error,
    },
    /// The manifests cannot be used.
    #[error("{from}")]
    Manifests {
        /// The file, or "standard input".
        from: String,
        /// The cause.
        source: ManifestError,
    },
    /// A file cannot be written.
    #[error("write {}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The local port of a port-forward or of the dashboard cannot be opened.
    #[error("open a local port")]
    Port(#[source] io::Error),
    /// The result cannot be printed.
    #[error("write to standard output")]
    Print(#[from] io::Error),
}

impl Error {
    /// For `map_err` after a request to the API server. `action`: as in "list pods".
    pub fn api(action: impl Into<String>) -> impl FnOnce(kube::Error) -> Self {
        move |cause| Self::Api { action: action.into(), cause: Box::new(cause) }
    }

    /// The exit code of the process.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) | Self::Manifests { .. } | Self::Kubeconfig(_) | Self::Infer(_) => peat_cli::EXIT_USAGE,
            Self::Doc(DocError::Usage(_) | DocError::Json { .. }) => peat_cli::EXIT_USAGE,
            Self::No(_) | Self::Doc(DocError::NotFound { .. } | DocError::WriteConcern { .. }) => EXIT_NO,
            Self::Api { cause, .. } if !matches!(**cause, kube::Error::Api(_)) => EXIT_UNAVAILABLE,
            Self::Timeout(_) => EXIT_UNAVAILABLE,
            Self::Node(error) | Self::Doc(DocError::Call(error)) if error.code == ErrorCode::Unavailable => {
                EXIT_UNAVAILABLE
            }
            // The reader of the pipe, such as `head`, has closed it.
            Self::Print(error) | Self::Doc(DocError::Print(error)) if error.kind() == io::ErrorKind::BrokenPipe => 0,
            _ => EXIT_FAILED,
        }
    }
}

fn forbidden_place(namespace: Option<&str>) -> String {
    match namespace {
        Some(namespace) => format!("in namespace {namespace}: ask for the role view there"),
        None => "in all namespaces: name one with -n".to_owned(),
    }
}

/// The explanation of the API server, or why it did not answer.
fn api_message(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error {
        return status.message.clone();
    }
    // The library's own text has the plugin's environment and standard output, which may be secret.
    if let Some(AuthError::AuthExecRun { out, .. }) = credentials_error(error) {
        let complaint = peat_cli::output::printable(String::from_utf8_lossy(&out.stderr).trim());
        return format!("the credential plugin of the kubeconfig has failed ({}): {complaint}", out.status);
    }
    format!("no answer from the API server: {}", peat_cli::output::root_cause(error))
}

/// Why the kubeconfig has given no credentials, if that is the cause of `error`.
pub(crate) fn credentials_error(error: &kube::Error) -> Option<&AuthError> {
    match error {
        kube::Error::Auth(error) => Some(error),
        kube::Error::Service(error) => error.downcast_ref(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};
    use clap::Parser as _;

    #[test]
    fn doc_has_the_exit_codes_of_the_plugin() {
        let check = |args: &str| {
            let cli = Cli::try_parse_from(format!("kubectl-peat doc {args}").split(' ')).unwrap();
            let Command::Doc(command) = cli.command else { panic!() };
            command.check().map_or_else(|error| Error::from(error).exit_code(), |_| 0)
        };
        assert_eq!(["watch a b --pod p", "watch --collection a", "list a --where b=1"].map(check), [0; 3]);
        assert_eq!(["put a b {", "list a --where b"].map(check), [peat_cli::EXIT_USAGE; 2]);
        assert_eq!(["put a b @/no/such/file", "get a:b c", "watch a:b"].map(check), [EXIT_FAILED; 3]);
        let missing = DocError::NotFound { collection: "a".to_owned(), id: "b".to_owned() };
        assert_eq!(Error::from(missing).exit_code(), EXIT_NO);
    }
}

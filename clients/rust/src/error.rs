//! Errors of calls, with messages that name the node, the problem and the remedy.

use connectrpc::{ConnectError, ErrorCode};
use rustls::CertificateError;
use std::error::Error;
use std::io::{self, ErrorKind};

/// Message of connectrpc for a deadline that passed on the client. Only this text tells it from the node's.
pub(crate) const CLIENT_TIMEOUT: &str = "client-side deadline exceeded";

/// Starts of the messages of connectrpc for an HTTP/2 server that does not speak gRPC.
const NO_GRPC: [&str; 2] = ["HTTP error", "unexpected content-type"];

/// A call that failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", code.as_str())]
pub struct CallError {
    /// `Unavailable` if no node answered. `DeadlineExceeded` always comes from the node.
    pub code: ErrorCode,
    /// Explanation for people.
    pub message: String,
}

impl CallError {
    /// `address`: that of the node, as the message names it.
    pub(crate) fn new(address: &str, error: &ConnectError) -> Self {
        let message = error.message.as_deref().unwrap_or("no message");
        let unavailable = |message| Self { code: ErrorCode::Unavailable, message };
        if message == CLIENT_TIMEOUT {
            return unavailable(format!("no answer from {address} within the time of --timeout"));
        }
        if message.starts_with("failed to read response body") {
            return unavailable(format!("the connection to {address} broke"));
        }
        if NO_GRPC.iter().any(|start| message.starts_with(start)) {
            return unavailable(format!("{address} is not the API of a node: {message}"));
        }
        // The node's errors have no source.
        if let Some(cause) = error.source() {
            return unavailable(format!("no answer from {address}: {}", transport_error(cause)));
        }
        let message = match error.code {
            ErrorCode::Unimplemented => {
                format!("{address} does not know this call, so it runs another release: {message}")
            }
            ErrorCode::Unauthenticated => {
                format!("{message} (commands take the token from --api-token-file, a certificate from --api-cert)")
            }
            _ => message.to_owned(),
        };
        Self { code: error.code, message }
    }
}

/// Why there is no connection, and what to do about it.
fn transport_error(error: &(dyn Error + 'static)) -> String {
    let causes: Vec<_> = std::iter::successors(Some(error), |&error| error.source()).collect();
    if let Some(error) = causes.iter().find_map(|cause| cause.downcast_ref::<io::Error>()) {
        return io_error(error);
    }
    let text = causes.last().map(ToString::to_string).unwrap_or_default();
    if text.contains("invalid size") {
        "another program answers there, or a node with TLS: check the port, or write https://".to_owned()
    } else {
        format!("the connection broke ({text})")
    }
}

fn io_error(error: &io::Error) -> String {
    match (error.get_ref().and_then(|cause| cause.downcast_ref()), error.kind()) {
        (Some(rustls::Error::InvalidMessage(_)), _) => "it does not use TLS: write http://".to_owned(),
        (Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)), _) => {
            "its certificate is not signed by a CA in the file of --api-ca".to_owned()
        }
        (_, ErrorKind::ConnectionRefused | ErrorKind::NotFound) => {
            "nothing listens there. Start a node with `peat-node --data-dir DIR`, or name another address with --api"
                .to_owned()
        }
        (_, ErrorKind::PermissionDenied) => {
            format!("{error}. Run the command as the user of the node, or start the node with another --socket-mode")
        }
        (_, ErrorKind::TimedOut) => "it took longer than --timeout".to_owned(),
        // HTTP/2 passes on the text of a TLS error, not its type.
        _ if error.to_string().contains("fatal alert") => {
            format!("it refuses the certificate of --api-cert ({error})")
        }
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_the_node_keep_their_code() {
        let text = |error| CallError::new("http://h:1 (--api)", &error).to_string();
        assert_eq!(text(ConnectError::internal("internal error 7")), "internal: internal error 7");
        assert_eq!(text(ConnectError::unavailable("the store is opening")), "unavailable: the store is opening");
        assert!(text(ConnectError::unauthenticated("a token is needed")).contains("--api-token-file"));
        let other_release = text(ConnectError::unimplemented("method not found: peat.node.v1.Node/Later"));
        assert!(
            other_release.contains("http://h:1 (--api)") && other_release.contains("Node/Later"),
            "{other_release}"
        );
    }

    #[test]
    fn name_that_cannot_be_resolved_is_named() {
        let cause = io::Error::other("failed to lookup address information: Name or service not known");
        let error =
            CallError::new("http://nowhere:1", &ConnectError::unavailable_from_transport("h2 send failed", cause));
        assert!(error.message.starts_with("no answer from http://nowhere:1: failed to lookup"), "{error}");
    }
}

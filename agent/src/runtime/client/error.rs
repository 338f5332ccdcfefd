//! Causes of failed requests to Docker.

use bollard::errors::Error;
use peat_agent_core::failure::{Cause, Failure};

/// A failed request.
#[derive(Debug)]
pub(crate) enum ApiError {
    /// The daemon answered with this HTTP status and message.
    Answer(u16, String),
    /// There was no answer in time.
    Timeout,
    /// There is no connection.
    Unreachable(String),
}

/// The kind of request, on which the meaning of a status code depends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Request {
    /// To pull an image.
    Pull,
    /// To create a container.
    Create,
    /// To start a container.
    Start,
    /// Anything else.
    Other,
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        match error {
            Error::DockerResponseServerError { status_code, message } => Self::Answer(status_code, message),
            // The status was sent before the error.
            Error::DockerStreamError { error } => Self::Answer(200, error),
            Error::RequestTimeoutError => Self::Timeout,
            Error::SocketNotFoundError(path) => Self::Unreachable(format!("there is no socket {path}")),
            Error::UnsupportedURISchemeError { .. }
            | Error::HyperLegacyError { .. }
            | Error::HyperResponseError { .. }
            | Error::IOError { .. } => Self::Unreachable(peat_cli::output::root_cause(&error)),
            other => Self::Answer(200, other.to_string()),
        }
    }
}

impl ApiError {
    /// The HTTP status, if there was an answer.
    pub(crate) const fn status(&self) -> Option<u16> {
        match self {
            Self::Answer(status, _) => Some(*status),
            Self::Timeout | Self::Unreachable(_) => None,
        }
    }

    /// The failure of a step. `action` is for people, such as `start the container`.
    pub(crate) fn during(self, request: Request, action: &str) -> Failure {
        match self {
            Self::Answer(status, message) => {
                Failure::new(cause(request, status, &message), format!("{action}: {message}"))
            }
            Self::Timeout => Failure::new(Cause::Timeout, format!("{action}: Docker took too long")),
            Self::Unreachable(reason) => {
                Failure::new(Cause::Unreachable, format!("{action}: Docker does not answer: {reason}"))
            }
        }
    }
}

fn cause(request: Request, status: u16, message: &str) -> Cause {
    match (request, status) {
        (Request::Create | Request::Pull, 400) => Cause::InvalidSpec,
        (Request::Create, 404) => Cause::ImageMissing,
        // The image has no such command, or the host no such file.
        (Request::Start, 400) => Cause::Crashed,
        (_, 409) => Cause::Conflict,
        _ => cause_by_text(message).unwrap_or(match request {
            Request::Pull => Cause::ImageMissing,
            _ => Cause::Internal,
        }),
    }
}

/// The cause of errors that have the status 500 or come after the status 200. Only their text tells them apart: errors of
/// the kernel, of Docker's port allocator, and the codes of the registry protocol. Compose prints all of them as text.
///
/// No other function reads the text of Docker's errors. [`Cause::Drift`] means that only a new container can start.
pub(crate) fn cause_by_text(message: &str) -> Option<Cause> {
    const TEXTS: [(&str, Cause); 11] = [
        ("is already in use by container", Cause::Conflict),
        // The container whose network another one shares.
        ("no such container", Cause::Drift),
        ("port is already allocated", Cause::PortInUse),
        ("address already in use", Cause::PortInUse),
        ("no space left on device", Cause::NoSpace),
        ("unauthorized", Cause::ImageAccess),
        ("authentication required", Cause::ImageAccess),
        ("no basic auth credentials", Cause::ImageAccess),
        ("pull access denied", Cause::ImageAccess),
        // The containerd image store has only the registry's message, without its code.
        ("access to the resource is denied", Cause::ImageAccess),
        ("error from registry: denied", Cause::ImageAccess),
    ];
    let message = message.to_lowercase();
    let words: Vec<_> = message.split_whitespace().collect();
    // Docker never starts a container whose network was removed, even if there is a new one of that name. Nor does it
    // start one that has kept its task in containerd, because Docker was killed during a start.
    let is_stuck = words.windows(4).any(|words| match words {
        ["network", _, "not", last] => last.starts_with("found"),
        ["task", _, "already", last] => last.starts_with("exists"),
        _ => false,
    });
    TEXTS
        .into_iter()
        .find(|(text, _)| message.contains(text))
        .map(|(_, cause)| cause)
        .or_else(|| is_stuck.then_some(Cause::Drift))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Answers of Docker 20.10, and two in the form of the containerd image store.
    #[test]
    fn causes_of_real_answers() {
        for (request, status, message, expected) in [
            (Request::Create, 400, "invalid reference format: repository name must be lowercase", Cause::InvalidSpec),
            (Request::Create, 400, "Minimum memory limit allowed is 6MB", Cause::InvalidSpec),
            (Request::Create, 404, "No such image: 127.0.0.1:1/none:latest", Cause::ImageMissing),
            (
                Request::Create,
                409,
                "Conflict. The container name \"/web\" is already in use by container \"692e1cb6\". You have to remove \
                 (or rename) that container to be able to reuse that name.",
                Cause::Conflict,
            ),
            (
                Request::Start,
                400,
                "failed to create shim task: OCI runtime create failed: runc create failed: unable to start container \
                 process: exec: \"nothere\": executable file not found in $PATH: unknown",
                Cause::Crashed,
            ),
            (Request::Start, 404, "network front not found", Cause::Drift),
            (Request::Start, 500, "task 692e1cb6: already exists: unknown", Cause::Drift),
            (
                Request::Start,
                500,
                "driver failed programming external connectivity on endpoint web (11894018ce7e): Bind for \
                 0.0.0.0:8080 failed: port is already allocated",
                Cause::PortInUse,
            ),
            (
                Request::Start,
                500,
                "driver failed programming external connectivity on endpoint web (576f845c74ce): Error starting \
                 userland proxy: listen tcp4 0.0.0.0:8081: bind: address already in use",
                Cause::PortInUse,
            ),
            (
                Request::Start,
                500,
                "driver failed programming external connectivity on endpoint web (f9b9981d15de): Error starting \
                 userland proxy: listen tcp4 10.1.2.3:8082: bind: cannot assign requested address",
                Cause::Internal,
            ),
            (
                Request::Pull,
                500,
                "Head \"http://127.0.0.1:5000/v2/web/manifests/1\": no basic auth credentials",
                Cause::ImageAccess,
            ),
            (Request::Pull, 400, "invalid reference format: repository name must be lowercase", Cause::InvalidSpec),
            (Request::Pull, 500, "unauthorized", Cause::ImageAccess),
            (
                Request::Pull,
                404,
                "pull access denied for 127.0.0.1:5000/web, repository does not exist or may require 'docker login': \
                 denied: requested access to the resource is denied",
                Cause::ImageAccess,
            ),
            (Request::Pull, 404, "repository 127.0.0.1:5000/web not found: name unknown", Cause::ImageMissing),
            (Request::Pull, 500, "error from registry: Authentication required", Cause::ImageAccess),
            (Request::Pull, 500, "error from registry: requested access to the resource is denied", Cause::ImageAccess),
            (Request::Pull, 500, "manifest unknown", Cause::ImageMissing),
            (Request::Pull, 500, "toomanyrequests: slow down", Cause::ImageMissing),
            (
                Request::Pull,
                500,
                "Get \"http://127.0.0.1:1/v2/\": dial tcp 127.0.0.1:1: connect: connection refused",
                Cause::ImageMissing,
            ),
            (Request::Pull, 200, "unknown blob", Cause::ImageMissing),
            (
                Request::Pull,
                200,
                "Error processing tar file(exit status 1): write /big: no space left on device",
                Cause::NoSpace,
            ),
        ] {
            assert_eq!(cause(request, status, message), expected, "{message}");
        }
    }

    #[test]
    fn words_that_are_no_error_codes_do_not_decide() {
        for message in ["image port host bind", "this support report is invalid", "permission denied"] {
            assert_eq!(cause(Request::Create, 400, message), Cause::InvalidSpec);
            assert_eq!(cause(Request::Start, 500, message), Cause::Internal);
        }
    }
}

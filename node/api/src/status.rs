//! Conversion of errors to the gRPC status codes that callers see.
//!
//! INTERNAL is only for bugs of the node. Its message has an id that is also in the log.

use connectrpc::ConnectError;
use peat_cli::output::ErrorChain;
use peat_issuers::Refusal;
use peat_node_core::event::{RequestError, StorageFault};
use peat_node_query::QueryError;
use peat_node_service::call_memory::Shortage;
use peat_node_service::command_policy::CommandRefused;
use peat_node_service::handle::HandleError;
use peat_node_telemetry::FilterError;
use peat_proto::sidecar::peat::node::v1 as proto;
use peat_store::StoreError;
use std::fmt::Display;

/// Most characters of a value that an error shows.
const SHOWN_CHARS: usize = 80;

/// An error of another crate with a status for callers. The orphan rule forbids `From` for these.
pub(crate) trait IntoStatus {
    fn into_status(self) -> ConnectError;
}

/// Converts the error of a result by [`IntoStatus`].
pub(crate) trait OrStatus<T> {
    fn or_status(self) -> Result<T, ConnectError>;
}

impl<T, E: IntoStatus> OrStatus<T> for Result<T, E> {
    fn or_status(self) -> Result<T, ConnectError> {
        self.map_err(E::into_status)
    }
}

impl IntoStatus for HandleError {
    fn into_status(self) -> ConnectError {
        match self {
            Self::Starting | Self::Stopped | Self::ResyncRequired => ConnectError::unavailable(self.to_string()),
            Self::Memory(shortage) => shortage.into_status(),
            Self::Request(error) => request_error(&error),
            Self::Command(CommandRefused::Number(_) | CommandRefused::Issuer(Refusal::Format(_))) => {
                invalid_argument(self)
            }
            Self::Command(error) => ConnectError::permission_denied(error.to_string()),
            Self::Store(error) => store_error(&error),
            Self::Encrypt(error) => internal(&ErrorChain(&error).to_string()),
            Self::Drain(error) => ConnectError::deadline_exceeded(error.to_string()),
        }
    }
}

impl IntoStatus for Shortage {
    fn into_status(self) -> ConnectError {
        ConnectError::resource_exhausted(self.to_string())
    }
}

impl IntoStatus for QueryError {
    fn into_status(self) -> ConnectError {
        invalid_argument(self)
    }
}

impl IntoStatus for FilterError {
    fn into_status(self) -> ConnectError {
        let text = ErrorChain(&self).to_string();
        match self {
            Self::Parse { .. } | Self::Length => ConnectError::invalid_argument(text),
            Self::NotInstalled => ConnectError::failed_precondition(text),
            Self::Reload(_) => internal(&text),
        }
    }
}

fn request_error(error: &RequestError) -> ConnectError {
    let text = error.to_string();
    match error {
        RequestError::NoAddress(_) | RequestError::OwnEndpoint | RequestError::Shape(_) => {
            ConnectError::invalid_argument(text)
        }
        RequestError::Unreachable { .. } => ConnectError::unavailable(text),
        RequestError::Storage { fault, .. } => storage_error(*fault, text),
        RequestError::Revoked(_) | RequestError::Refused { .. } | RequestError::NotPermitted(_) => {
            ConnectError::permission_denied(text)
        }
        RequestError::Conflict { .. } | RequestError::Deleted => ConnectError::aborted(text),
        RequestError::Immutable(_)
        | RequestError::NotHeld(_)
        | RequestError::Quarantined { .. }
        | RequestError::Lost(_)
        | RequestError::Expired
        | RequestError::Encrypted
        | RequestError::Rule(_) => ConnectError::failed_precondition(text),
        RequestError::InEdit { cause, .. } => request_error(cause),
        RequestError::OverLimit { .. }
        | RequestError::AtomicTooLarge { .. }
        | RequestError::TooLarge { .. }
        | RequestError::Quota(_)
        | RequestError::MemoryFull { .. }
        | RequestError::Oversized(_)
        | RequestError::TooManyPeers { .. } => ConnectError::resource_exhausted(text),
    }
}

fn store_error(error: &StoreError) -> ConnectError {
    let text = ErrorChain(error).to_string();
    tracing::warn!(category = error.category(), error = %text, "a call failed because of the store");
    storage_error(error.fault(), text)
}

/// A full disk has its own code: a retry may help after any other storage fault, but not after this one.
fn storage_error(fault: StorageFault, text: String) -> ConnectError {
    match fault {
        StorageFault::DiskFull | StorageFault::MemoryFull | StorageFault::OverBudget | StorageFault::NoDeferred => {
            ConnectError::resource_exhausted(text)
        }
        StorageFault::Failed => ConnectError::unavailable(text),
    }
}

/// INVALID_ARGUMENT with the text of `error`.
fn invalid_argument(error: impl Display) -> ConnectError {
    ConnectError::invalid_argument(error.to_string())
}

/// INVALID_ARGUMENT with the text of `error` and the beginning of the value that the caller sent.
pub(super) fn invalid_value(error: impl Display, value: &str) -> ConnectError {
    let shown: String = value.chars().take(SHOWN_CHARS).flat_map(char::escape_debug).collect();
    if shown.is_empty() { invalid_argument(error) } else { invalid_argument(format_args!("{error}: `{shown}`")) }
}

/// The error of one document in a batch, with the name of its gRPC status code.
pub(super) fn to_proto_error(error: ConnectError) -> proto::Error {
    let code = error.code.as_str().to_ascii_uppercase();
    proto::Error { code, message: error.message.unwrap_or_default(), ..Default::default() }
}

/// INTERNAL for a bug of the node. The caller gets an id, the log the id and `cause`.
pub(super) fn internal(cause: &str) -> ConnectError {
    let id = uuid::Uuid::new_v4();
    tracing::error!(%id, cause, "internal error");
    ConnectError::internal(format!("internal error {id}: please report it with this id, which is also in the log"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use connectrpc::ErrorCode;
    use peat_node_core::ids::PeerId;

    #[test]
    fn each_request_error_has_its_code() {
        let id = PeerId([7; 32]);
        let code = |error: RequestError| HandleError::Request(error).into_status().code;
        assert_eq!(code(RequestError::NoAddress(id)), ErrorCode::InvalidArgument);
        assert_eq!(code(RequestError::OwnEndpoint), ErrorCode::InvalidArgument);
        assert_eq!(code(RequestError::Immutable("logs".into())), ErrorCode::FailedPrecondition);
        assert_eq!(code(RequestError::Shape("a path is too long".into())), ErrorCode::InvalidArgument);
        assert_eq!(code(RequestError::Revoked(id)), ErrorCode::PermissionDenied);
        assert_eq!(code(RequestError::Unreachable { peer: id, reason: "timeout".into() }), ErrorCode::Unavailable);
        let refused = RequestError::Refused { peer: id, reason: "wrong shared key or app id".into() };
        assert_eq!(code(refused), ErrorCode::PermissionDenied);
        let storage = |fault| RequestError::Storage { fault, reason: "disk".into() };
        assert_eq!(code(storage(StorageFault::Failed)), ErrorCode::Unavailable);
        assert_eq!(code(storage(StorageFault::DiskFull)), ErrorCode::ResourceExhausted);
        assert_eq!(code(RequestError::OverLimit { size: 2, limit: 1 }), ErrorCode::ResourceExhausted);
        assert_eq!(code(RequestError::TooLarge { size: 2, limit: 1 }), ErrorCode::ResourceExhausted);
        assert_eq!(code(RequestError::Quota("--quota-bytes".into())), ErrorCode::ResourceExhausted);
        assert_eq!(code(RequestError::TooManyPeers { limit: 1 }), ErrorCode::ResourceExhausted);
        assert_eq!(HandleError::Starting.into_status().code, ErrorCode::Unavailable);
    }

    #[test]
    fn store_error_includes_its_cause() {
        let error = StoreError::Read { source: "input/output error".into() };
        let status = HandleError::Store(error).into_status();
        assert_eq!(status.code, ErrorCode::Unavailable);
        assert_eq!(status.message.as_deref(), Some("read the store: input/output error"));
    }

    #[test]
    fn invalid_value_is_shown_on_one_line() {
        let message = |value: &str| invalid_value("collection is wrong", value).message.unwrap();
        assert_eq!(message("a:b"), "collection is wrong: `a:b`");
        assert_eq!(message("a\nb"), "collection is wrong: `a\\nb`");
        assert_eq!(message(""), "collection is wrong");
        assert!(message(&"x".repeat(1000)).len() < 120);
    }

    #[test]
    fn internal_error_hides_its_cause() {
        let status = internal("index out of bounds");
        assert_eq!(status.code, ErrorCode::Internal);
        assert!(!status.message.unwrap().contains("bounds"));
    }
}

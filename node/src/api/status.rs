//! Conversion of errors to the gRPC status codes that callers see.
//!
//! INTERNAL is only for bugs of the node. Its message has an id that is also in the log.

use super::query::QueryError;
use crate::command_policy::CommandRefused;
use crate::handle::HandleError;
use crate::telemetry::FilterError;
use connectrpc::ConnectError;
use peat_cli::output::ErrorChain;
use peat_issuers::Refusal;
use peat_node_core::event::{RequestError, StorageFault};
use peat_proto::sidecar::peat::node::v1 as proto;
use peat_store::StoreError;
use std::fmt::Display;

/// Most characters of a value that an error shows.
const SHOWN_CHARS: usize = 80;

impl From<HandleError> for ConnectError {
    fn from(error: HandleError) -> Self {
        match error {
            HandleError::Starting | HandleError::Stopped | HandleError::ResyncRequired => {
                Self::unavailable(error.to_string())
            }
            HandleError::Request(error) => request_error(&error),
            HandleError::Command(CommandRefused::Number(_) | CommandRefused::Issuer(Refusal::Format(_))) => {
                invalid_argument(error)
            }
            HandleError::Command(error) => Self::permission_denied(error.to_string()),
            HandleError::Store(error) => store_error(&error),
            HandleError::Encrypt(error) => internal(&ErrorChain(&error).to_string()),
            HandleError::Drain(error) => Self::deadline_exceeded(error.to_string()),
        }
    }
}

impl From<QueryError> for ConnectError {
    fn from(error: QueryError) -> Self {
        invalid_argument(error)
    }
}

impl From<FilterError> for ConnectError {
    fn from(error: FilterError) -> Self {
        let text = ErrorChain(&error).to_string();
        match error {
            FilterError::Parse { .. } | FilterError::Length => Self::invalid_argument(text),
            FilterError::NotInstalled => Self::failed_precondition(text),
            FilterError::Reload(_) => internal(&text),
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
        RequestError::Revoked(_) | RequestError::Refused { .. } => ConnectError::permission_denied(text),
        RequestError::Conflict { .. } | RequestError::Deleted => ConnectError::aborted(text),
        RequestError::Immutable(_) | RequestError::NotHeld(_) | RequestError::Encrypted | RequestError::Rule(_) => {
            ConnectError::failed_precondition(text)
        }
        RequestError::OverLimit { .. }
        | RequestError::TooLarge { .. }
        | RequestError::Quota(_)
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
        StorageFault::DiskFull => ConnectError::resource_exhausted(text),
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
        let code = |error: RequestError| ConnectError::from(HandleError::Request(error)).code;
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
        assert_eq!(ConnectError::from(HandleError::Starting).code, ErrorCode::Unavailable);
    }

    #[test]
    fn store_error_includes_its_cause() {
        let error = StoreError::Read { source: "input/output error".into() };
        let status = ConnectError::from(HandleError::Store(error));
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

//! Errors with the codes of the OCI distribution API.

use super::super::json_response;
use crate::status::IntoStatus as _;
use connectrpc::{ConnectError, ConnectRpcBody, ErrorCode};
use http::header::WWW_AUTHENTICATE;
use http::{HeaderValue, Response, StatusCode};
use peat_content::{ImageError, PutError};
use peat_node_service::handle::{FileError, ManifestError};
use serde_json::json;

/// An error of the API, and its code in a registry.
#[derive(Debug)]
pub(in crate::files) struct Refused {
    code: &'static str,
    pub(in crate::files) error: ConnectError,
}

impl Refused {
    pub(super) const fn new(code: &'static str, error: ConnectError) -> Self {
        Self { code, error }
    }

    pub(super) fn invalid(code: &'static str, reason: impl Into<String>) -> Self {
        Self::new(code, ConnectError::invalid_argument(reason))
    }

    /// The specification has no code for a full disk, and Docker shows no message of a status from 500 on.
    pub(in crate::files) fn of_push(self) -> Self {
        let is_full = self.error.code == ErrorCode::ResourceExhausted && self.code == "UNAVAILABLE";
        if is_full { Self::new("DENIED", self.error.with_http_status(StatusCode::FORBIDDEN)) } else { self }
    }

    pub(in crate::files) fn into_response(self) -> Response<ConnectRpcBody> {
        let status = if self.code == "UNSUPPORTED" { StatusCode::METHOD_NOT_ALLOWED } else { self.error.http_status() };
        let body = json!({ "errors": [{ "code": self.code, "message": self.error.message }] });
        let mut response = json_response(body.to_string());
        *response.status_mut() = status;
        if status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(r#"Basic realm="peat""#));
        }
        response
    }
}

impl From<ConnectError> for Refused {
    fn from(error: ConnectError) -> Self {
        let code = match error.code {
            ErrorCode::NotFound => "MANIFEST_UNKNOWN",
            ErrorCode::InvalidArgument => "NAME_INVALID",
            ErrorCode::Unauthenticated => "UNAUTHORIZED",
            ErrorCode::PermissionDenied => "DENIED",
            ErrorCode::Unimplemented | ErrorCode::FailedPrecondition => "UNSUPPORTED",
            ErrorCode::Aborted | ErrorCode::DeadlineExceeded => "BLOB_UPLOAD_INVALID",
            _ if error.http_status() == StatusCode::PAYLOAD_TOO_LARGE => "SIZE_INVALID",
            _ => "UNAVAILABLE",
        };
        Self::new(code, error)
    }
}

impl From<FileError> for Refused {
    fn from(error: FileError) -> Self {
        match error {
            FileError::Put(PutError::WrongHash(_)) => Self::new("DIGEST_INVALID", error.into_status()),
            _ => error.into_status().into(),
        }
    }
}

impl From<ImageError> for Refused {
    fn from(error: ImageError) -> Self {
        let text = error.to_string();
        match error {
            ImageError::NotFound(_) => ConnectError::not_found(text).into(),
            ImageError::Protected { .. } => ConnectError::permission_denied(text).into(),
            ImageError::Needed { .. } | ImageError::Description(_) => ConnectError::failed_precondition(text).into(),
        }
    }
}

impl From<ManifestError> for Refused {
    fn from(error: ManifestError) -> Self {
        let text = error.to_string();
        match error {
            ManifestError::Invalid(_) => Self::invalid("MANIFEST_INVALID", text),
            ManifestError::WrongDigest(_) => Self::invalid("DIGEST_INVALID", text),
            ManifestError::UnknownBlob(_) => Self::invalid("MANIFEST_BLOB_UNKNOWN", text),
            ManifestError::NotHere(_) => ConnectError::unavailable(text).into(),
            ManifestError::Image(error) => error.into(),
            ManifestError::File(error) => error.into(),
        }
    }
}

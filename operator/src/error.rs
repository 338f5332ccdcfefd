//! Classification and display of errors.

pub use peat_cli::output::ErrorChain;

/// Whether the object does not exist.
pub(crate) fn is_not_found(error: &kube::Error) -> bool {
    has_code(error, 404)
}

/// Whether the object already exists, or was changed by another writer.
pub(crate) fn is_conflict(error: &kube::Error) -> bool {
    has_code(error, 409)
}

/// Whether the API server refuses the request for now.
pub(crate) fn is_too_many_requests(error: &kube::Error) -> bool {
    has_code(error, 429)
}

fn has_code(error: &kube::Error, code: u16) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == code)
}

//! The state, progress and errors of a file, as the API reports them.

use crate::status::IntoStatus;
use connectrpc::ConnectError;
use http::header::RETRY_AFTER;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use peat_client::files::{FileInfo, PREVIOUS, PROGRESS_HEADER, STATE_HEADER};
use peat_content::{PutError, State, Status};
use peat_node_core::ids::Key;
use peat_node_service::handle::{File, FileError};
use std::io::ErrorKind;

/// The word for a state, and what it means for a caller that waits.
const fn explain(state: State) -> (&'static str, &'static str) {
    match state {
        State::Here => ("here", "it is here"),
        State::Fetching => ("fetching", "the node is still fetching it"),
        State::Searching => (
            "searching",
            "no node in reach has the rest, or a node on the way has no disk space; this node keeps asking",
        ),
        State::Elsewhere => ("elsewhere", "the node does not fetch it"),
        State::NoSpace => {
            ("no-space", "it does not fit: free the disk, or raise --disk-limit-bytes (or --files-max-bytes, if set)")
        }
        State::DiskError => ("disk-error", "the disk of the node has failed: see its log"),
        State::Invalid => ("invalid", "its content does not match the hash in its description: put it again"),
    }
}

pub(super) const fn word(state: State) -> &'static str {
    explain(state).0
}

/// The bytes of a file, or of its ciphertext if this node cannot decrypt it.
pub(super) fn size(file: &File) -> u64 {
    file.view.as_ref().map_or(file.description.content.size, |view| view.size)
}

/// `file`: None if its description is not valid.
pub(super) fn info(key: &Key, file: Option<&File>) -> FileInfo {
    let name = key.doc_id().to_owned();
    let Some(file @ File { description, view, status }) = file else {
        return FileInfo { name, state: explain(State::Invalid).0.to_owned(), ..FileInfo::default() };
    };
    let size = size(file);
    FileInfo {
        name,
        size,
        sha256: view.as_ref().map(|view| view.sha256.to_string()).unwrap_or_default(),
        content_type: view.as_ref().map(|view| view.content_type.clone()).unwrap_or_default(),
        priority: format!("{:?}", description.priority).to_lowercase(),
        targets: description.targets.clone(),
        state: explain(status.state).0.to_owned(),
        bytes_here: status.bytes_here.min(size),
        unconfirmed: status.is_unconfirmed,
        previous: None,
    }
}

pub(super) fn progress(status: Status, size: u64) -> HeaderMap {
    headers(word(status.state), status.bytes_here.min(size), size)
}

/// The headers of an answer with the last complete version of a file.
pub(super) fn previous(size: u64) -> HeaderMap {
    headers(PREVIOUS, size, size)
}

fn headers(state: &str, here: u64, size: u64) -> HeaderMap {
    let headers = [(STATE_HEADER, state.to_owned()), (PROGRESS_HEADER, format!("{here}/{size}"))];
    let header = |(name, value): (_, String)| Some((HeaderName::from_static(name), value.parse().ok()?));
    headers.into_iter().filter_map(header).collect()
}

/// [`missing`] for a file whose last complete version is here.
pub(super) fn missing_but_previous(status: Status, size: u64) -> ConnectError {
    let mut error = missing(status, size);
    let advice = ". The previous version is here: `file get --allow-stale` and the parameter `stale=true` read it";
    error.message.iter_mut().for_each(|text| *text += advice);
    error
}

/// The error for a file that is not whole on this node.
pub(super) fn missing(status: Status, size: u64) -> ConnectError {
    let here = status.bytes_here.min(size);
    let mut headers = progress(status, size);
    let text = format!("{here} of {size} bytes of the file are here; {}", explain(status.state).1);
    match status.state {
        State::NoSpace => no_space(text),
        State::Invalid => ConnectError::data_loss(text),
        State::Here | State::Fetching | State::Searching | State::Elsewhere | State::DiskError => {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
            ConnectError::unavailable(text)
        }
    }
    .with_headers(headers)
}

/// Connect's status for this code is 429, after which HTTP clients try again.
fn no_space(text: String) -> ConnectError {
    ConnectError::resource_exhausted(text).with_http_status(StatusCode::INSUFFICIENT_STORAGE)
}

impl IntoStatus for FileError {
    fn into_status(self) -> ConnectError {
        let text = self.to_string();
        match self {
            Self::Node(error) => error.into_status(),
            Self::Off | Self::Description(_) => ConnectError::failed_precondition(text),
            Self::Name(_) | Self::Put(PutError::WrongHash(_)) => ConnectError::invalid_argument(text),
            Self::Loading => ConnectError::unavailable(text),
            Self::NotFound => ConnectError::not_found(text),
            Self::Put(PutError::TooLarge) => {
                ConnectError::resource_exhausted(text).with_http_status(StatusCode::PAYLOAD_TOO_LARGE)
            }
            Self::Put(PutError::NoSpace(_)) => no_space(text),
            Self::Put(PutError::Disk(error)) => match error.kind() {
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => no_space(text),
                _ => ConnectError::unavailable(text),
            },
        }
    }
}

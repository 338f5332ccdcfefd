//! Files, which a node serves over plain HTTP on the address of its API.

use crate::{CallError, Client};
use bytes::Bytes;
use connectrpc::client::{ClientBody, ClientTransport as _, full_body};
use connectrpc::{ConnectError, ErrorCode};
use futures::{Stream, TryStreamExt as _};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, IF_MATCH, RANGE};
use http::request::Builder;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

/// The path below which files are.
pub const PATH: &str = "/files";
/// The header with [`FileInfo::state`].
pub const STATE_HEADER: &str = "peat-file-state";
/// The value of that header when the body is the last complete version, and not the newest.
pub const PREVIOUS: &str = "previous";
/// The header with [`FileInfo::bytes_here`], `/` and [`FileInfo::size`].
pub const PROGRESS_HEADER: &str = "peat-file-progress";

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');

/// Checks the name of a file. A valid one means the same in a URL and below a directory.
///
/// # Errors
/// What is wrong with it.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    match name {
        "" => Err("is empty"),
        _ if name.len() > 1024 => Err("is longer than 1024 bytes"),
        _ if name.chars().any(char::is_control) => Err("has a control character"),
        _ if name.split('/').any(str::is_empty) => Err("begins or ends with `/`, or has `//`"),
        _ if name.split('/').any(|part| part == "." || part == "..") => Err("has `.` or `..` as a part"),
        _ => Ok(()),
    }
}

/// A file, seen from one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FileInfo {
    /// Its name.
    pub name: String,
    /// Its bytes.
    pub size: u64,
    /// Their hash in hexadecimal. Empty if the node cannot decrypt the file.
    pub sha256: String,
    /// Its media type, or nothing.
    pub content_type: String,
    /// `bulk`, `low`, `routine`, `priority` or `critical`.
    pub priority: String,
    /// The nodes that fetch it in advance.
    pub targets: Vec<String>,
    /// `here`, `fetching`, `searching`, `elsewhere`, `no-space`, `disk-error` or `invalid`.
    pub state: String,
    /// Its bytes on this node.
    pub bytes_here: u64,
    /// Whether it was put on this node, and no node that keeps all files has reported a copy.
    pub unconfirmed: bool,
    /// The earlier version that this node can still serve, until the newest is here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<Previous>,
}

/// The last complete version of a file that has a newer one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Previous {
    /// Its bytes.
    pub size: u64,
    /// Their hash in hexadecimal.
    pub sha256: String,
}

/// A page of a list.
#[derive(Debug, Serialize, Deserialize)]
pub struct Page {
    /// In the byte order of their names.
    pub files: Vec<FileInfo>,
    /// The parameter `after` for the next page, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Whether the node may lack files with this prefix: it is a partial replica, or has lost their descriptions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// Whether the prefix is the directory of an image, which has no other blobs than those of this list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub complete: bool,
}

/// The metadata that a put sends with a file.
#[derive(Debug, Clone, Default)]
pub struct PutOptions {
    /// Its bytes, so that the node can refuse it at once.
    pub size: Option<u64>,
    /// Its media type.
    pub content_type: Option<String>,
    /// See [`FileInfo::priority`].
    pub priority: Option<String>,
    /// See [`FileInfo::targets`].
    pub targets: Vec<String>,
    /// It expires after this number of seconds.
    pub ttl_secs: Option<u64>,
    /// The hash that it must have, in hexadecimal.
    pub sha256: Option<String>,
}

/// The result of [`Client::get_file`].
#[derive(Debug)]
pub enum Fetched {
    /// The node has the file.
    Here(Download),
    /// The node does not have the whole file yet.
    Missing(Missing),
}

/// The progress of a node's download of a file.
#[derive(Debug)]
pub struct Missing {
    /// See [`FileInfo::state`].
    pub state: String,
    /// The bytes that it has.
    pub bytes_here: u64,
    /// All bytes.
    pub size: u64,
    /// The progress as a message for users.
    pub message: String,
}

/// The bytes of a file.
#[derive(Debug)]
pub struct Download {
    /// The hash of the whole file, in hexadecimal.
    pub sha256: String,
    /// How many bytes follow.
    pub bytes: u64,
    /// Whether the file has a newer version, which has not arrived.
    pub is_previous: bool,
    body: Incoming,
}

impl Download {
    /// The next bytes. None after the last.
    ///
    /// # Errors
    /// If the transfer was interrupted.
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        let broken = |_| CallError {
            code: ErrorCode::Unavailable,
            message: "the transfer failed: see the node's log".to_owned(),
        };
        let frame = self.body.frame().await.transpose().map_err(broken)?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }
}

impl Client {
    /// Stores a file. Returns when it is durable on the node. If `content` has an error, nothing is stored.
    ///
    /// # Errors
    /// The node refused the call, or did not answer.
    pub async fn put_file(
        &self,
        name: &str,
        options: &PutOptions,
        content: impl Stream<Item = io::Result<Bytes>> + Send + Sync + 'static,
    ) -> Result<FileInfo, CallError> {
        let ttl = options.ttl_secs.map(|seconds| seconds.to_string());
        let query = [("priority", &options.priority), ("ttl", &ttl), ("sha256", &options.sha256)].into_iter();
        let query = query.filter_map(|(name, value)| Some((name, value.as_deref()?)));
        let query: Vec<_> = query.chain(options.targets.iter().map(|target| ("to", target.as_str()))).collect();
        let mut request = self.request(Method::PUT, PATH, name, &query);
        for (header, value) in
            [(CONTENT_LENGTH, options.size.map(|size| size.to_string())), (CONTENT_TYPE, options.content_type.clone())]
        {
            request = value.into_iter().fold(request, |request, value| request.header(&header, value));
        }
        // A put has no time limit. Pings find out if the node is gone.
        self.call(async { json(self.send(request, body_of(content)).await?).await }).await
    }

    /// Makes the node fetch a file, and waits at most `wait` for it. `resume`: the hash of a file that was read in part,
    /// and the bytes read.
    ///
    /// # Errors
    /// The node refused the call, or did not answer. `Aborted` if the file does not have the hash of `resume` any more.
    pub async fn get_file(
        &self,
        name: &str,
        wait: Duration,
        resume: Option<(&str, u64)>,
    ) -> Result<Fetched, CallError> {
        self.download(name, &[], wait, resume).await
    }

    /// Like [`Self::get_file`], but if the file is not here after `wait`, gives its last complete version.
    ///
    /// # Errors
    /// As [`Self::get_file`].
    pub async fn get_file_or_previous(
        &self,
        name: &str,
        wait: Duration,
        resume: Option<(&str, u64)>,
    ) -> Result<Fetched, CallError> {
        self.download(name, &[("stale", "true")], wait, resume).await
    }

    async fn download(
        &self,
        name: &str,
        query: &[(&str, &str)],
        wait: Duration,
        resume: Option<(&str, u64)>,
    ) -> Result<Fetched, CallError> {
        let time = format!("{}ms", wait.as_millis());
        let mut request = self.request(Method::GET, PATH, name, &[query, &[("wait", &time)]].concat());
        if let Some((sha256, offset)) = resume {
            request = request.header(IF_MATCH, format!("\"{sha256}\"")).header(RANGE, format!("bytes={offset}-"));
        }
        let client = Self { timeout: self.timeout.saturating_add(wait), ..self.clone() };
        let response = client.start_stream(self.send(request, full_body(Bytes::new()))).await?;
        let header = |name: &str| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
        let progress = header(PROGRESS_HEADER)
            .and_then(|text| text.split_once('/').and_then(|(here, size)| here.parse().ok().zip(size.parse().ok())));
        match (response.status(), progress) {
            (StatusCode::OK | StatusCode::PARTIAL_CONTENT, Some((_, size))) => Ok(Fetched::Here(Download {
                sha256: header(ETAG.as_str()).unwrap_or_default().replace('"', ""),
                bytes: size - resume.map_or(0, |(_, offset)| offset.min(size)),
                is_previous: header(STATE_HEADER).is_some_and(|state| state == PREVIOUS),
                body: response.into_body(),
            })),
            (StatusCode::SERVICE_UNAVAILABLE, Some((bytes_here, size))) => {
                let state = header(STATE_HEADER).unwrap_or_default();
                let message = error(response).await.message.unwrap_or_default();
                Ok(Fetched::Missing(Missing { state, bytes_here, size, message }))
            }
            _ => Err(CallError::new(&self.address, &error(response).await)),
        }
    }

    /// All files whose names begin with `prefix`.
    ///
    /// # Errors
    /// The node refused the call, or did not answer.
    pub async fn list_files(&self, prefix: &str) -> Result<Vec<FileInfo>, CallError> {
        Ok(self.list_held_files(prefix).await?.files)
    }

    /// [`Self::list_files`] as one page, which also reports whether the node is a partial replica.
    ///
    /// # Errors
    /// The node refused the call, or did not answer.
    pub async fn list_held_files(&self, prefix: &str) -> Result<Page, CallError> {
        let mut files = Vec::new();
        let mut next = Some(String::new());
        let mut partial = false;
        let mut complete = false;
        while let Some(after) = next {
            let request = self.request(Method::GET, PATH, "", &[("prefix", prefix), ("after", &after)]);
            let page = async { json::<Page>(self.send(request, full_body(Bytes::new())).await?).await };
            let page = self.start_stream(page).await?;
            files.extend(page.files);
            next = page.next;
            partial = page.partial;
            complete = page.complete;
        }
        Ok(Page { files, next, partial, complete })
    }

    /// Deletes a file on all nodes.
    ///
    /// # Errors
    /// `NotFound` if there is no such file. Also fails if the node refuses the call or does not answer.
    pub async fn delete_file(&self, name: &str) -> Result<(), CallError> {
        self.change_file(self.request(Method::DELETE, PATH, name, &[])).await
    }

    /// Frees the space of a file on this node, if the node only has a cached copy. The file stays in the mesh.
    ///
    /// # Errors
    /// As [`Self::delete_file`]. A node of an earlier release refuses it.
    pub async fn evict_file(&self, name: &str) -> Result<(), CallError> {
        self.change_file(self.request(Method::POST, PATH, name, &[("evict", "true")])).await
    }

    async fn change_file(&self, request: Builder) -> Result<(), CallError> {
        let change = async {
            let response = self.send(request, full_body(Bytes::new())).await?;
            if response.status().is_success() { Ok(()) } else { Err(error(response).await) }
        };
        self.start_stream(change).await
    }

    pub(crate) fn request(&self, method: Method, path: &str, name: &str, query: &[(&str, &str)]) -> Builder {
        let escape = |text| utf8_percent_encode(text, ESCAPED);
        let query: Vec<_> = query.iter().map(|(name, value)| format!("{name}={}", escape(value))).collect();
        let base = self.config.base_uri().to_string();
        let uri = format!("{}{path}/{}?{}", base.trim_end_matches('/'), escape(name), query.join("&"));
        let request = Request::builder().method(method).uri(uri);
        self.config.default_headers().iter().fold(request, |request, (name, value)| request.header(name, value))
    }

    pub(crate) async fn send(&self, request: Builder, body: ClientBody) -> Result<Response<Incoming>, ConnectError> {
        let request = request.body(body).map_err(|error| ConnectError::invalid_argument(error.to_string()))?;
        self.connection.send(request).await
    }
}

pub(crate) fn body_of(content: impl Stream<Item = io::Result<Bytes>> + Send + Sync + 'static) -> ClientBody {
    StreamBody::new(content.map_ok(Frame::data).map_err(|error| ConnectError::aborted(error.to_string()))).boxed()
}

pub(crate) async fn json<T: DeserializeOwned>(response: Response<Incoming>) -> Result<T, ConnectError> {
    if response.status().is_success() { parse(response).await } else { Err(error(response).await) }
}

pub(crate) async fn error(response: Response<Incoming>) -> ConnectError {
    if response.status() == StatusCode::PRECONDITION_FAILED {
        return ConnectError::aborted("the file was replaced while it was read");
    }
    parse(response).await.unwrap_or_else(|error| error)
}

async fn parse<T: DeserializeOwned>(response: Response<Incoming>) -> Result<T, ConnectError> {
    let status = response.status();
    serde_json::from_slice(&bytes(response).await?).map_err(|_| ConnectError::unknown(format!("HTTP error {status}")))
}

pub(crate) async fn bytes(response: Response<Incoming>) -> Result<Bytes, ConnectError> {
    let body = Limited::new(response.into_body(), crate::MAX_RESPONSE_BYTES).collect().await;
    Ok(body.map_err(|_| ConnectError::unavailable("failed to read response body"))?.to_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_leave_a_folder() {
        for name in ["a", "photos/Ærø 1.jpg", ".hidden", "a..b/...", "100%?#"] {
            assert_eq!(check_name(name), Ok(()), "{name}");
        }
        for name in ["", "/a", "a/", "a//b", "..", "a/../b", "./a", "a\nb", &"a".repeat(1025)] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}

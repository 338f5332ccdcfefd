//! Files over plain HTTP: `PUT`, `GET`, `HEAD` and `DELETE` of `/files/NAME`, and `GET` of `/files/` for a list.
//!
//! Errors have the JSON of Connect. Images have a [`registry`].

mod conditions;
mod download;
mod query;
pub(super) mod registry;
mod report;

use super::access::{Authenticated, Refusal};
use crate::ApiConfig;
use crate::memory::RequestMemory;
use crate::status::{IntoStatus as _, OrStatus as _, internal};
use conditions::Answer;
use connectrpc::{ConnectError, ConnectRpcBody};
use download::Download;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::header::{
    ACCEPT_RANGES, ALLOW, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE,
    CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH, X_CONTENT_TYPE_OPTIONS,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Bytes};
use peat_client::files::{FileInfo, PATH, Page, Previous};
use peat_content::{DescriptionError, Reader, State, Upload, View};
use peat_node_core::ids::{Collection, FILE_COLLECTION, Key};
use peat_node_service::call_memory::{CallMemory, Reservation};
use peat_node_service::handle::{File, FileError, HandleError, NewFile, NodeHandle, file_key};
use percent_encoding::percent_decode_str;
use query::Query;
use registry::{Refused, Uploads};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// How long a request waits for the store to open, and by default for content.
const WAIT: Duration = Duration::from_secs(30);

/// A put ends when no byte arrives for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// An upload collects this many bytes before it writes them.
const CHUNK_BYTES: u64 = 256 * 1024;

/// The chunk that arrives, the one that is written, and its ciphertext.
const UPLOAD_CHUNKS: usize = 3;

/// Most files of one page of a list.
const PAGE: usize = 1000;

/// A response, and the bytes of a file if they are its body.
type Reply = (Response<ConnectRpcBody>, Option<BoxStream<'static, io::Result<Bytes>>>);

/// Whether a request is about files.
pub(super) fn is_for<B>(request: &Request<B>) -> bool {
    registry::is_for(request) || is_under(request, PATH) || is_under(request, peat_client::images::PATH)
}

/// Holds a call back while the node reads its catalog of files.
pub(crate) async fn wait_for_files(node: &NodeHandle) -> Result<(), ConnectError> {
    timeout(WAIT, node.wait_for_files()).await.map_err(|_| FileError::Loading).or_status()
}

/// Whether a request is for `path` or a path below it.
fn is_under<B>(request: &Request<B>, path: &str) -> bool {
    request.uri().path().strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Answers requests about files. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct FileApi {
    node: NodeHandle,
    config: Arc<ApiConfig>,
    /// Cancelled when the API stops.
    shutdown: CancellationToken,
    memory: CallMemory,
    uploads: Uploads,
}

impl FileApi {
    pub(super) fn new(
        node: NodeHandle,
        config: Arc<ApiConfig>,
        memory: CallMemory,
        shutdown: CancellationToken,
    ) -> Self {
        Self { node, config, shutdown, memory, uploads: Uploads::default() }
    }

    /// Ends abandoned uploads, until the API stops.
    pub(super) async fn run(self) {
        self.shutdown.run_until_cancelled(self.uploads.expire()).await;
    }

    /// Answers an authenticated request. It ends early if the API stops or the caller's credential is revoked.
    pub(super) async fn respond(&self, request: Request<impl Body<Data = Bytes> + Unpin>) -> Reply {
        let Authenticated(revoked, scope) = request.extensions().get().cloned().unwrap_or_default();
        let is_registry = registry::is_for(&request);
        let is_read = request.method().is_safe();
        let route = async {
            timeout(WAIT, self.node.wait_until_released()).await.map_err(|_| HandleError::Starting).or_status()?;
            wait_for_files(&self.node).await?;
            if is_under(&request, PATH) {
                return Ok(self.route(request, revoked.clone()).await?);
            }
            self.registry(request, scope, revoked.clone()).await
        };
        let result: Result<Reply, Refused> = tokio::select! {
            result = route => result,
            () = self.shutdown.cancelled() => Err(HandleError::Stopped.into_status().into()),
            () = revoked.cancelled() => Err(Refusal::Revoked.into_status().into()),
        };
        let result = result.and_then(|reply| {
            if is_read && let ConnectRpcBody::Full(body) = reply.0.body() {
                self.memory.check_answer(body.size_hint().lower() as usize).or_status()?;
            }
            Ok(reply)
        });
        match result {
            Ok(reply) => reply,
            Err(refused) if is_registry && is_read => (refused.into_response(), None),
            Err(refused) if is_registry => (refused.of_push().into_response(), None),
            Err(refused) => (refused.error.into_http_response(&HeaderMap::new()), None),
        }
    }

    async fn route(
        &self,
        request: Request<impl Body<Data = Bytes> + Unpin>,
        revoked: CancellationToken,
    ) -> Result<Reply, ConnectError> {
        let (request, body) = request.into_parts();
        let name = percent_decode_str(request.uri.path().get(PATH.len() + 1..).unwrap_or_default()).decode_utf8();
        let name = name.map_err(|_| FileError::Name("is not UTF-8")).or_status()?;
        let query = request.uri.query().unwrap_or_default();
        let headers = &request.headers;
        let unsupported = [IF_MATCH, IF_NONE_MATCH, CONTENT_RANGE, CONTENT_ENCODING];
        if let Some(header) = unsupported.iter().find(|name| !request.method.is_safe() && headers.contains_key(*name)) {
            return Err(ConnectError::invalid_argument(format!("{} does not support `{header}`", request.method)));
        }
        match request.method {
            Method::GET | Method::HEAD if name.is_empty() => {
                self.list(&Query::parse(query, &["prefix", "after", "limit"])?).await
            }
            Method::GET | Method::HEAD => {
                self.get(&file_key(&name).or_status()?, &Query::parse(query, &["wait", "stale"])?, &request, revoked)
                    .await
            }
            Method::PUT => {
                let new = Query::parse(query, &["priority", "to", "ttl", "sha256"])?.new_file(headers)?;
                self.put(file_key(&name).or_status()?, new, &request, body).await
            }
            Method::DELETE => {
                let key = file_key(&name).or_status()?;
                let _ = Query::parse(query, &[])?;
                self.node.get(key.clone()).await.or_status()?.ok_or(FileError::NotFound).or_status()?;
                self.node.delete(key).await.or_status()?;
                Ok((empty(StatusCode::NO_CONTENT), None))
            }
            Method::POST if query == "evict=true" => {
                let file = self.node.file(&file_key(&name).or_status()?).await.or_status()?;
                self.node.contents().or_status()?.discard(&file.description.content);
                Ok((empty(StatusCode::NO_CONTENT), None))
            }
            method => {
                let allow = HeaderMap::from_iter([(ALLOW, HeaderValue::from_static("GET, HEAD, PUT, DELETE"))]);
                let text = format!("files are not changed by {method}: use PUT, as in curl -T FILE URL");
                Err(ConnectError::method_not_allowed(text).with_headers(allow))
            }
        }
    }

    async fn list(&self, query: &Query) -> Result<Reply, ConnectError> {
        let limit = query.limit()?.unwrap_or(PAGE).min(PAGE);
        let prefix = query.text("prefix");
        let after = query.text("after");
        let collection = Collection::parse(FILE_COLLECTION).map_err(|error| internal(&error.to_string()))?;
        let partial = self.node.is_partial(&collection, prefix).await.or_status()?;
        let mut files: BTreeMap<_, _> =
            self.node.list_files(prefix, after, limit + 1).await.or_status()?.into_iter().collect();
        let of_image = self.node.files_of_image(prefix).or_status()?;
        let complete = of_image.is_some();
        for (key, file) in of_image.into_iter().flatten().filter(|(key, _)| key.doc_id() > after) {
            files.entry(key).or_insert(Ok(file));
        }
        let next =
            if files.len() > limit { files.keys().nth(limit - 1).map(|key| key.doc_id().to_owned()) } else { None };
        let files = files.iter().take(limit).map(|(key, file)| self.info(key, file.as_ref().ok())).collect();
        json(&Page { files, next, partial, complete })
    }

    fn info(&self, key: &Key, file: Option<&File>) -> FileInfo {
        let previous = self.node.contents().ok().and_then(|contents| contents.superseded(key.doc_id()));
        let previous = previous.map(|(view, _)| Previous { size: view.size, sha256: view.sha256.to_string() });
        FileInfo { previous, ..report::info(key, file) }
    }

    async fn put(
        &self,
        key: Key,
        new: NewFile,
        request: &Parts,
        body: impl Body<Data = Bytes> + Unpin,
    ) -> Result<Reply, ConnectError> {
        if new.sha256.is_some()
            && body.size_hint().exact() == Some(0)
            && let Some(file) = self.node.keep_file(&key, new.clone()).await.or_status()?
        {
            return json(&report::info(&key, Some(&file)));
        }
        let _buffers = reserve_upload(request, body.size_hint().exact()).await?;
        let upload = receive(self.node.upload(body.size_hint().lower()).or_status()?, body).await?;
        json(&report::info(&key, Some(&self.node.put_file(key.clone(), upload, new).await.or_status()?)))
    }

    async fn get(
        &self,
        key: &Key,
        query: &Query,
        request: &Parts,
        revoked: CancellationToken,
    ) -> Result<Reply, ConnectError> {
        let is_get = request.method == Method::GET;
        let allows_stale = query.flag("stale")?;
        // Without a time to wait, the content stays where it is.
        let (file, mut lease) = match query.wait()?.or_else(|| is_get.then_some(WAIT)) {
            Some(wait) => self.node.fetch_file(key, wait).await.map(|(file, lease)| (file, Some(lease))).or_status()?,
            None => (self.node.file(key).await.or_status()?, None),
        };
        let mut headers = report::progress(file.status, report::size(&file));
        let size = report::size(&file);
        let mut view = file.view.ok_or(FileError::Description(DescriptionError::NoKey)).or_status()?;
        if file.status.state != State::Here {
            match self.node.contents().ok().and_then(|contents| contents.superseded(key.doc_id())) {
                Some(previous) if allows_stale => {
                    view = previous.0;
                    lease = Some(previous.1);
                    headers = report::previous(view.size);
                }
                _ if lease.is_none() => {}
                Some(_) => return Err(report::missing_but_previous(file.status, size)),
                None => return Err(report::missing(file.status, size)),
            }
        }
        let lease = if is_get { lease } else { None };
        let reader = lease.map(|lease| |view, range| Reader::new(lease, view, range));
        let mut reply = self.content(view, &request.headers, reader, revoked);
        reply.0.headers_mut().extend(headers);
        Ok(reply)
    }

    /// Answers a read of `view` with the range that `request` asks for. Without a `reader`, the answer has no body.
    fn content(
        &self,
        view: View,
        request: &HeaderMap,
        reader: Option<impl FnOnce(View, Range<u64>) -> Reader>,
        revoked: CancellationToken,
    ) -> Reply {
        let tag = format!("\"{}\"", view.sha256);
        let (status, range) = match conditions::evaluate(request, &tag, view.size) {
            Answer::Whole => (StatusCode::OK, 0..view.size),
            Answer::Part(range) => (StatusCode::PARTIAL_CONTENT, range),
            Answer::Nothing(status) => (status, 0..0),
        };
        let size = view.size;
        let length = range.end - range.start;
        let content_range = match status {
            StatusCode::PARTIAL_CONTENT => Some(format!("bytes {}-{}/{size}", range.start, range.end - 1)),
            StatusCode::RANGE_NOT_SATISFIABLE => Some(format!("bytes */{size}")),
            _ => None,
        };
        let content_type = Some(view.content_type.as_str()).filter(|text| !text.is_empty());
        let values = [
            (ETAG, Some(tag.as_str())),
            (CONTENT_RANGE, content_range.as_deref()),
            (CONTENT_TYPE, content_type.or(Some("application/octet-stream"))),
            (ACCEPT_RANGES, Some("bytes")),
            (CACHE_CONTROL, Some("private, no-cache")),
            // A browser must not run a file as a page of the node, which could call the API.
            (CONTENT_DISPOSITION, Some("attachment")),
            (CONTENT_SECURITY_POLICY, Some("sandbox; default-src 'none'")),
            (X_CONTENT_TYPE_OPTIONS, Some("nosniff")),
        ];
        let header = |(name, value): (_, Option<&str>)| Some((name, HeaderValue::from_str(value?).ok()?));
        let mut headers: HeaderMap = values.into_iter().filter_map(header).collect();
        if status.is_success() {
            headers.insert(CONTENT_LENGTH, length.into());
        }
        let mut response = empty(status);
        *response.headers_mut() = headers;
        if length == 0 {
            return (response, None);
        }
        (response, reader.map(|reader| self.stream(reader(view, range), revoked)))
    }

    fn stream(&self, reader: Reader, revoked: CancellationToken) -> BoxStream<'static, io::Result<Bytes>> {
        let read = async |(mut reader, ends): (Download, [CancellationToken; 2])| {
            let next = ends[0].run_until_cancelled(ends[1].run_until_cancelled(reader.next())).await.flatten();
            Ok(next.ok_or(io::ErrorKind::ConnectionAborted)??.map(|bytes| (bytes, (reader, ends))))
        };
        stream::try_unfold((Download::new(reader, self.memory.clone()), [revoked, self.shutdown.clone()]), read).boxed()
    }
}

/// Waits for the memory that an upload needs until it is finished or suspended.
async fn reserve_upload(request: &Parts, length: Option<u64>) -> Result<Reservation, ConnectError> {
    let chunk = length.unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES) as usize;
    RequestMemory::of(&request.extensions).reserve_transfer(UPLOAD_CHUNKS * chunk).await.or_status()
}

/// Adds the body of a request to an upload.
async fn receive(mut upload: Upload, mut body: impl Body<Data = Bytes> + Unpin) -> Result<Upload, ConnectError> {
    while let Some(bytes) = next_bytes(&mut body).await? {
        upload = upload.write(&bytes).await.map_err(FileError::from).or_status()?;
    }
    Ok(upload)
}

/// The next bytes of a request. None at its end.
async fn next_bytes(body: &mut (impl Body<Data = Bytes> + Unpin)) -> Result<Option<Bytes>, ConnectError> {
    let stalled = |_| {
        ConnectError::deadline_exceeded(format!("the upload sent no data for {STALL_TIMEOUT:?}: nothing is stored"))
    };
    let broken = |_| ConnectError::aborted("the upload was interrupted: nothing is stored");
    let frame = timeout(STALL_TIMEOUT, body.frame()).await.map_err(stalled)?.transpose().map_err(broken)?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

fn empty(status: StatusCode) -> Response<ConnectRpcBody> {
    let mut response = Response::new(ConnectRpcBody::Full(Full::default()));
    *response.status_mut() = status;
    response
}

fn json(value: &impl serde::Serialize) -> Result<Reply, ConnectError> {
    let text = serde_json::to_string(value).map_err(|error| super::status::internal(&error.to_string()))? + "\n";
    Ok((json_response(text), None))
}

fn json_response(text: String) -> Response<ConnectRpcBody> {
    let mut response = Response::new(ConnectRpcBody::Full(Full::from(text)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

//! Files over plain HTTP: `PUT`, `GET`, `HEAD` and `DELETE` of `/files/NAME`, and `GET` of `/files/` for a list.
//!
//! Errors have the JSON of Connect. Images are also at `/v2/`, as in a [`registry`].

mod conditions;
mod query;
pub(super) mod registry;
mod report;

use super::access::{Authenticated, Refusal};
use crate::status::{IntoStatus as _, OrStatus as _};
use conditions::Answer;
use connectrpc::{ConnectError, ConnectRpcBody};
use futures::stream::{self, BoxStream, StreamExt as _};
use http::header::{
    ACCEPT_RANGES, ALLOW, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE,
    CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Bytes};
use peat_client::files::{PATH, Page};
use peat_content::{DescriptionError, Reader, State};
use peat_node_core::ids::FILE_COLLECTION;
use peat_node_core::ids::Key;
use peat_node_service::handle::{File, FileError, HandleError, NewFile, NodeHandle, file_key};
use percent_encoding::percent_decode_str;
use query::Query;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// How long a request waits for the store to open, and by default for content.
const WAIT: Duration = Duration::from_secs(30);

/// A put ends when no byte arrives for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Most puts at a time, each with about a MiB of memory. Further ones wait.
const MAX_PUTS: usize = 32;

/// Most files of one page of a list.
const PAGE: usize = 1000;

/// A response, and the bytes of a file if they are its body.
type Reply = (Response<ConnectRpcBody>, Option<BoxStream<'static, io::Result<Bytes>>>);

/// Whether a request is about files.
pub(super) fn is_for<B>(request: &Request<B>) -> bool {
    registry::is_for(request) || is_under(request, PATH)
}

/// Whether a request is for `path` or a path below it.
fn is_under<B>(request: &Request<B>, path: &str) -> bool {
    request.uri().path().strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Answers requests about files. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct FileApi {
    node: NodeHandle,
    has_registry: bool,
    /// Cancelled when the API stops.
    shutdown: CancellationToken,
    puts: Arc<Semaphore>,
}

impl FileApi {
    pub(super) fn new(node: NodeHandle, has_registry: bool, shutdown: CancellationToken) -> Self {
        Self { node, has_registry, shutdown, puts: Arc::new(Semaphore::new(MAX_PUTS)) }
    }

    /// Answers an authenticated request. It ends early if the API stops or the caller's credential is revoked.
    pub(super) async fn respond(&self, request: Request<impl Body<Data = Bytes> + Unpin>) -> Reply {
        let revoked = request.extensions().get::<Authenticated>().map(|found| found.0.clone()).unwrap_or_default();
        let is_pull = registry::is_for(&request);
        let result = tokio::select! {
            result = self.route(request, revoked.clone()) => result,
            () = self.shutdown.cancelled() => Err(HandleError::Stopped.into_status()),
            () = revoked.cancelled() => Err(Refusal::Revoked.into_status()),
        };
        match result {
            Ok(reply) => reply,
            Err(error) if is_pull => (registry::refuse(&error), None),
            Err(error) => (error.into_http_response(&HeaderMap::new()), None),
        }
    }

    async fn route(
        &self,
        request: Request<impl Body<Data = Bytes> + Unpin>,
        revoked: CancellationToken,
    ) -> Result<Reply, ConnectError> {
        timeout(WAIT, self.node.wait_until_released()).await.map_err(|_| HandleError::Starting).or_status()?;
        let is_pull = registry::is_for(&request);
        let (request, body) = request.into_parts();
        if is_pull {
            return self.pull(&request, revoked).await;
        }
        let name = percent_decode_str(request.uri.path().get(PATH.len() + 1..).unwrap_or_default()).decode_utf8();
        let name = name.map_err(|_| FileError::Name("is not UTF-8")).or_status()?;
        let (query, headers) = (request.uri.query().unwrap_or_default(), &request.headers);
        let unsupported = [IF_MATCH, IF_NONE_MATCH, CONTENT_RANGE, CONTENT_ENCODING];
        if let Some(header) = unsupported.iter().find(|name| !request.method.is_safe() && headers.contains_key(*name)) {
            return Err(ConnectError::invalid_argument(format!("{} does not support `{header}`", request.method)));
        }
        match request.method {
            Method::GET | Method::HEAD if name.is_empty() => {
                self.list(&Query::parse(query, &["prefix", "after", "limit"])?).await
            }
            Method::GET | Method::HEAD => {
                let wait = Query::parse(query, &["wait"])?.wait()?;
                let wait = wait.or_else(|| (request.method == Method::GET).then_some(WAIT));
                self.get(&file_key(&name).or_status()?, wait, (&request.method, headers), revoked).await
            }
            Method::PUT => {
                let new = Query::parse(query, &["priority", "to", "ttl", "sha256"])?.new_file(headers)?;
                self.put(file_key(&name).or_status()?, new, body).await
            }
            Method::DELETE => {
                let (key, _) = (file_key(&name).or_status()?, Query::parse(query, &[])?);
                self.node.get(key.clone()).await.or_status()?.ok_or(FileError::NotFound).or_status()?;
                self.node.delete(key).await.or_status()?;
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
        let files = self.node.list_files(query.text("prefix"), query.text("after"), limit + 1).await.or_status()?;
        let next = files.get(limit).map(|_| files[limit - 1].0.doc_id().to_owned());
        let files = files.iter().take(limit).map(|(key, file)| report::info(key, file.as_ref().ok())).collect();
        let partial = self.node.holds_part_of(FILE_COLLECTION, query.text("prefix")).or_status()?;
        json(&Page { files, next, partial })
    }

    async fn put(
        &self,
        key: Key,
        new: NewFile,
        mut body: impl Body<Data = Bytes> + Unpin,
    ) -> Result<Reply, ConnectError> {
        if new.sha256.is_some()
            && body.size_hint().exact() == Some(0)
            && let Some(file) = self.node.keep_file(&key, new.clone()).await.or_status()?
        {
            return json(&report::info(&key, Some(&file)));
        }
        let _permit = self.puts.acquire().await;
        let mut upload = self.node.upload(body.size_hint().lower()).or_status()?;
        let stalled =
            |_| ConnectError::deadline_exceeded(format!("no byte came for {STALL_TIMEOUT:?}: nothing is stored"));
        let broken = |_| ConnectError::aborted("the request broke off: nothing is stored");
        while let Some(frame) =
            timeout(STALL_TIMEOUT, body.frame()).await.map_err(stalled)?.transpose().map_err(broken)?
        {
            upload = upload.write(&frame.into_data().unwrap_or_default()).await.map_err(FileError::from).or_status()?;
        }
        json(&report::info(&key, Some(&self.node.put_file(key.clone(), upload, new).await.or_status()?)))
    }

    /// `wait`: None leaves the content where it is.
    async fn get(
        &self,
        key: &Key,
        wait: Option<Duration>,
        (method, request): (&Method, &HeaderMap),
        revoked: CancellationToken,
    ) -> Result<Reply, ConnectError> {
        let (file, lease) = match wait {
            Some(wait) => self.node.fetch_file(key, wait).await.map(|(file, lease)| (file, Some(lease))).or_status()?,
            None => (self.node.file(key).await.or_status()?, None),
        };
        if lease.is_some() && file.status.state != State::Here {
            return Err(report::missing(&file));
        }
        let mut headers = report::progress(&file);
        let File { view: Some(view), .. } = file else {
            return Err(FileError::from(DescriptionError::NoKey).into_status());
        };
        let tag = format!("\"{}\"", view.sha256);
        let (status, range) = match conditions::evaluate(request, &tag, view.size) {
            Answer::Whole => (StatusCode::OK, 0..view.size),
            Answer::Part(range) => (StatusCode::PARTIAL_CONTENT, range),
            Answer::Nothing(status) => (status, 0..0),
        };
        let (size, length) = (view.size, range.end - range.start);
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
        headers
            .extend(values.into_iter().filter_map(|(name, value)| Some((name, HeaderValue::from_str(value?).ok()?))));
        if status.is_success() {
            headers.insert(CONTENT_LENGTH, length.into());
        }
        let mut response = empty(status);
        *response.headers_mut() = headers;
        let reader = lease.filter(|_| method == Method::GET && length > 0).map(|lease| Reader::new(lease, view, range));
        Ok((response, reader.map(|reader| self.stream(reader, revoked))))
    }

    fn stream(&self, reader: Reader, revoked: CancellationToken) -> BoxStream<'static, io::Result<Bytes>> {
        let read = async |(mut reader, ends): (Reader, [CancellationToken; 2])| {
            if ends.iter().any(CancellationToken::is_cancelled) {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            Ok(reader.next().await?.map(|bytes| (bytes, (reader, ends))))
        };
        stream::try_unfold((reader, [revoked, self.shutdown.clone()]), read).boxed()
    }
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

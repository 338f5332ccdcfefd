//! Stores requests at a site, and answers as their protocol does.

use super::{HEADERS, paths};
use crate::config::telemetry::Protocol;
use crate::stream::format::{MAX_MESSAGE_BYTES, Message};
use crate::stream::writer::{Accepted, WriterHandle};
use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use http::{StatusCode, header};
use http_body_util::LengthLimitError;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The listener asks for a retry before the OpenTelemetry SDKs give up by themselves.
const STORE_TIMEOUT: Duration = Duration::from_secs(4);

const BODY_TIMEOUT: Duration = Duration::from_secs(20);

/// Bytes of all bodies in memory.
const MAX_BODIES: usize = 2 * MAX_MESSAGE_BYTES;

const PROTOBUF: &str = "application/x-protobuf";
const JSON: &str = "application/json";

struct Listener {
    protocol: Protocol,
    site: String,
    writer: WriterHandle,
    memory: Semaphore,
}

pub(crate) fn routes(protocol: Protocol, site: String, writer: WriterHandle) -> Router {
    let mut routes = Router::new();
    for path in paths(protocol) {
        routes = routes.route(path, post(accept));
    }
    let hint = format!("post to {}\n", paths(protocol).join(" or "));
    let listener = Listener { protocol, site, writer, memory: Semaphore::new(MAX_BODIES) };
    routes.fallback(async move || (StatusCode::NOT_FOUND, hint)).with_state(Arc::new(listener))
}

async fn accept(State(listener): State<Arc<Listener>>, request: Request) -> Response {
    let (request, body) = request.into_parts();
    let text = |name| request.headers.get(name).and_then(|value| value.to_str().ok());
    let success = match success(listener.protocol, text("content-type").unwrap_or_default()) {
        Ok(success) => success,
        Err(hint) => return (StatusCode::UNSUPPORTED_MEDIA_TYPE, hint).into_response(),
    };
    if listener.protocol == Protocol::RemoteWrite && !text("content-encoding").is_none_or(is_remote_write_encoding) {
        return (StatusCode::UNSUPPORTED_MEDIA_TYPE, "compress remote write with snappy\n").into_response();
    }
    let path = request.uri.path();
    let length = text("content-length").and_then(|text| text.parse().ok()).unwrap_or(MAX_MESSAGE_BYTES);
    if length > MAX_MESSAGE_BYTES {
        return listener.store(Message::placeholder(path), success).await;
    }
    let Ok(Ok(_memory)) = timeout(STORE_TIMEOUT, listener.memory.acquire_many(length as u32)).await else {
        return busy();
    };
    let payload = match timeout(BODY_TIMEOUT, axum::body::to_bytes(body, length)).await {
        Ok(Ok(payload)) => payload,
        Ok(Err(error)) if error.source().is_some_and(|cause| cause.is::<LengthLimitError>()) => {
            return listener.store(Message::placeholder(path), success).await;
        }
        Ok(Err(_)) | Err(_) => return busy(),
    };
    let headers = HEADERS.iter().filter_map(|name| Some(((*name).to_owned(), text(name)?.to_owned()))).collect();
    listener.store(Message { topic: path.to_owned(), payload, headers, ..Message::default() }, success).await
}

impl Listener {
    async fn store(&self, message: Message, success: Response) -> Response {
        match timeout(STORE_TIMEOUT, async { self.writer.send(&self.site, message).await.await }).await {
            Ok(Ok(Accepted::Stored)) => success,
            Ok(Ok(Accepted::Lost)) => too_large(),
            Ok(Err(_)) | Err(_) => busy(),
        }
    }
}

/// The answer to a request that is stored, or why its type is not taken.
fn success(protocol: Protocol, content_type: &str) -> Result<Response, &'static str> {
    let content_type = content_type.to_ascii_lowercase();
    let media_type = content_type.split(';').next().unwrap_or_default().trim();
    match (protocol, media_type) {
        // The answer of version 2 must count the stored samples, which only the hub's server can.
        (Protocol::RemoteWrite, PROTOBUF | "") if !content_type.contains("write.v2") => {
            Ok(StatusCode::NO_CONTENT.into_response())
        }
        (Protocol::RemoteWrite, _) => Err("send remote write 1.0: protobuf_message: prometheus.WriteRequest\n"),
        (Protocol::Otlp, PROTOBUF) => Ok(([(header::CONTENT_TYPE, PROTOBUF)], "").into_response()),
        (Protocol::Otlp, JSON) => Ok(([(header::CONTENT_TYPE, JSON)], "{}").into_response()),
        (Protocol::Otlp, _) => Err("send OTLP over HTTP, as application/x-protobuf or application/json\n"),
    }
}

/// Prometheus drops its samples on 429, and retries on 503.
fn busy() -> Response {
    let text = "the request is not stored in time: send it again. If /readyz of the bridge names no problem, too many came at once\n";
    (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], text).into_response()
}

fn too_large() -> Response {
    (StatusCode::PAYLOAD_TOO_LARGE, "a request may have 4 MiB, and 1 MiB when compressed: send smaller batches\n")
        .into_response()
}

/// Remote write requires Snappy. vmagent sends Zstandard, which the hub turns into Snappy.
fn is_remote_write_encoding(encoding: &str) -> bool {
    ["snappy", "zstd"].iter().any(|known| known.eq_ignore_ascii_case(encoding))
}

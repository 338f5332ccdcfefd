//! Errors for requests that are no valid call, with the form that is right.
//!
//! connectrpc answers some of them with a status and no text, so that curl prints nothing.

use super::json_lines;
use connectrpc::{CodecFormat, ConnectError, Dispatcher as _, MethodKind, Protocol, Router};
use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Version};
use hyper::body::Body;
use peat_cli::suggest;

/// How to call a method with curl.
const CURL: &str = "curl -H 'content-type: application/json' -d '{}' URL";

/// Longer paths are not compared with those of the methods, which takes time.
const MAX_COMPARED_PATH: usize = 200;

/// The error of gRPC over HTTP/1.1, where callers never see a status: it comes in trailers. To be sent as plain JSON.
pub(super) fn check_version<B>(request: &Request<B>) -> Option<ConnectError> {
    let is_grpc = Protocol::detect(request.headers()).is_some_and(|kind| kind.protocol == Protocol::Grpc);
    (is_grpc && request.version() < Version::HTTP_2).then(|| {
        let text = format!(
            "gRPC needs HTTP/2, and this request came by {:?}: let the client or the proxy before the node use HTTP/2 \
             (`h2c`), or send JSON, as in {CURL}",
            request.version()
        );
        ConnectError::unimplemented(text).with_http_status(StatusCode::HTTP_VERSION_NOT_SUPPORTED)
    })
}

/// The error of a request that no client library would send. None: connectrpc can answer it.
pub(super) fn check<B: Body>(request: &Request<B>, methods: &Router) -> Option<ConnectError> {
    let path = request.uri().path();
    let verb = request.method();
    let headers = request.headers();
    let path = path.strip_prefix('/').unwrap_or(path);
    let Some(method) = methods.lookup(path) else { return Some(unknown_path(path, methods)) };
    let name = last_segment(path);
    if verb == Method::GET && method.idempotent {
        return None;
    }
    if verb != Method::POST {
        let text = format!("{name} is called by POST, not by {verb}: {CURL}");
        let allow = HeaderMap::from_iter([(ALLOW, HeaderValue::from_static("POST"))]);
        return Some(ConnectError::method_not_allowed(text).with_headers(allow));
    }
    let Some(kind) = Protocol::detect(headers) else { return unknown_content_type(headers) };
    let is_stream = method.kind != MethodKind::Unary;
    let is_empty = request.body().is_end_stream();
    match (kind.protocol, kind.is_streaming) {
        (Protocol::Connect, true) if !is_stream => Some(ConnectError::unsupported_media_type(format!(
            "{name} is no stream: send `content-type: application/json`, and the message without an envelope"
        ))),
        (Protocol::Connect, false) if is_stream && !json_lines::is_requested(request, methods) => {
            Some(ConnectError::unsupported_media_type(format!(
                "{name} is a stream. To get its messages as lines of JSON, ask for `{}`: \
                 curl -N -H 'accept: {0}' -H 'content-type: application/json' -d '{{}}' URL",
                json_lines::JSON_LINES
            )))
        }
        (Protocol::Connect, false) if is_empty && kind.codec_format == CodecFormat::Json => {
            Some(ConnectError::invalid_argument(format!("the request has no body: send at least `{{}}`, as in {CURL}")))
        }
        (Protocol::Connect, false) if is_stream && request.body().size_hint().exact().is_none() => {
            let error = ConnectError::invalid_argument(format!("send `content-length` with a request of {name}"));
            Some(error.with_http_status(StatusCode::LENGTH_REQUIRED))
        }
        _ => None,
    }
}

fn unknown_content_type(headers: &HeaderMap) -> Option<ConnectError> {
    let sent = headers.get(CONTENT_TYPE).map(|value| String::from_utf8_lossy(value.as_bytes()));
    let problem = match &sent {
        // connectrpc answers in the form that gRPC clients read.
        Some(sent) if sent.starts_with("application/grpc") => return None,
        Some(sent) => format!("the content type `{sent}` is not supported"),
        None => "the request has no content type".to_owned(),
    };
    Some(ConnectError::unsupported_media_type(format!(
        "{problem}: send `content-type: application/json`, as in {CURL}"
    )))
}

fn unknown_path(path: &str, methods: &Router) -> ConnectError {
    let text = match nearest(path, methods.methods()) {
        Some(near) => format!("there is no method /{path}; did you mean /{near}?"),
        None => format!("there is no method /{path}: the path is /SERVICE/METHOD, as in /peat.node.v1.Node/Read"),
    };
    ConnectError::unimplemented(text).with_http_status(StatusCode::NOT_FOUND)
}

/// The method with the most similar name. Of several with the same name, the one with the most similar path.
fn nearest<'a>(path: &str, methods: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if path.len() > MAX_COMPARED_PATH {
        return None;
    }
    let path = path.trim_matches('/');
    let methods = methods.collect::<Vec<_>>();
    let name = suggest::nearest(last_segment(path), methods.iter().map(|method| last_segment(method)))?;
    methods
        .into_iter()
        .filter(|method| last_segment(method) == name)
        .min_by_key(|method| suggest::distance(path, method))
}

fn last_segment(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_grpc_needs_http_2() {
        for (content_type, version, is_refused) in [
            ("application/grpc", Version::HTTP_11, true),
            ("application/grpc+proto", Version::HTTP_10, true),
            ("application/grpc", Version::HTTP_2, false),
            ("application/grpc-web+proto", Version::HTTP_11, false),
            ("application/json", Version::HTTP_11, false),
        ] {
            let request = Request::post("/a/b").version(version).header(CONTENT_TYPE, content_type).body(()).unwrap();
            let error = check_version(&request);
            assert_eq!(error.is_some(), is_refused, "{content_type} {version:?}");
            assert!(error.is_none_or(|error| error.message.unwrap().contains("HTTP/2")));
        }
    }

    #[test]
    fn suggests_the_method_that_was_meant() {
        let methods = [
            "peat.sidecar.v1.PeatSidecar/PutDocument",
            "peat.sidecar.v1.PeatSidecar/GetDocument",
            "peat.sidecar.v1.PeatSidecar/ListDocuments",
            "peat.sidecar.v1.PeatSidecar/Subscribe",
            "peat.node.v1.Node/Watch",
            "grpc.health.v1.Health/Watch",
        ];
        for (path, near) in [
            ("peat.sidecar.v1.PeatSidecar/PutDocumnt", Some(methods[0])),
            ("peat.sidecar.v1.PeatSidecar/putdocument", Some(methods[0])),
            ("peat.sidecar.v1.PeatSidecar/GetDocument/", Some(methods[1])),
            ("ListDocuments", Some(methods[2])),
            ("peat.sidecar.PeatSidecar/Subscribe", Some(methods[3])),
            ("peat.sidecar.v1.PeatSidecar/Watch", Some(methods[4])),
            ("", None),
            ("metrics", None),
            ("status", None),
            ("favicon.ico", None),
            (&"PutDocument/".repeat(100), None),
        ] {
            assert_eq!(nearest(path, methods.into_iter()), near, "{path}");
        }
    }
}

//! Which web pages may call the API: the node's own, and by CORS those that `--api-cors-origin` names.

use connectrpc::{ConnectError, ConnectRpcBody};
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, VARY,
};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::Full;
use peat_serve::origin;
use std::sync::Once;

/// What clients of Connect and gRPC-Web send (<https://connectrpc.com/docs/cors>), tokens, trace contexts, and readers
/// of files.
const REQUEST_HEADERS: &str = "content-type, connect-protocol-version, connect-timeout-ms, grpc-timeout, x-grpc-web, \
                               x-user-agent, authorization, traceparent, tracestate, range, if-range, if-match, \
                               if-none-match";

/// What clients of gRPC-Web and readers of files read.
const RESPONSE_HEADERS: &str =
    "grpc-status, grpc-message, grpc-status-details-bin, etag, content-range, peat-file-state, peat-file-progress";

/// Checks a request by the headers that only browsers send.
///
/// Returns the origin of a page that may call, for [`allow`]. None: the request names none.
///
/// # Errors
/// PERMISSION_DENIED for other pages.
pub(super) fn check<B>(request: &Request<B>, allowed: &[String]) -> Result<Option<HeaderValue>, ConnectError> {
    origin::check(request, allowed).map_err(|site| refuse(&site))
}

/// Checks a request that has neither TLS nor a credential for signs of DNS rebinding.
///
/// # Errors
/// PERMISSION_DENIED if a browser has named the node by a name that a website may control.
pub(super) fn check_host<B>(request: &Request<B>, allowed: &[String]) -> Result<(), ConnectError> {
    origin::check_host(request, allowed).map_err(|site| refuse(&site))
}

fn refuse(site: &str) -> ConnectError {
    // Once: a page could fill the log.
    static LOGGED: Once = Once::new();
    LOGGED.call_once(|| {
        tracing::warn!("refused a web page of {site}: --api-cors-origin does not name its origin");
    });
    let text = format!("web pages of {site} may not call this node unless --api-cors-origin names their origin");
    ConnectError::permission_denied(text)
}

/// The response to a preflight request of an allowed origin.
pub(super) fn preflight() -> Response<ConnectRpcBody> {
    let mut response = Response::new(ConnectRpcBody::Full(Full::default()));
    *response.status_mut() = StatusCode::NO_CONTENT;
    response.headers_mut().extend([
        (ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST, PUT, DELETE")),
        (ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(REQUEST_HEADERS)),
        // Two hours, the most that Chrome accepts.
        (ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("7200")),
    ]);
    response
}

/// Lets a page of `origin` read a response.
pub(super) fn allow(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(RESPONSE_HEADERS));
    headers.append(VARY, HeaderValue::from_static("origin"));
}

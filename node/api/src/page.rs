//! The page that a browser shows at the address of the API.
//!
//! Its files contain nothing of the node. The script calls the API like any other client, so the same access rules
//! hold.

use connectrpc::ConnectRpcBody;
use http::header::{
    CACHE_CONTROL, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, Method, Request, Response};
use http_body_util::Full;
use hyper::body::Bytes;

/// Path, content type and content of each file.
const FILES: [(&str, &str, &str); 11] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/page/style.css", "text/css; charset=utf-8", include_str!("page/style.css")),
    ("/page/page.js", "text/javascript; charset=utf-8", include_str!("page/page.js")),
    ("/page/api.js", "text/javascript; charset=utf-8", include_str!("page/api.js")),
    ("/page/elements.js", "text/javascript; charset=utf-8", include_str!("page/elements.js")),
    ("/page/files.js", "text/javascript; charset=utf-8", include_str!("page/files.js")),
    ("/page/fleet.js", "text/javascript; charset=utf-8", include_str!("page/fleet.js")),
    ("/page/json.js", "text/javascript; charset=utf-8", include_str!("page/json.js")),
    ("/page/reports.js", "text/javascript; charset=utf-8", include_str!("page/reports.js")),
    ("/page/table.js", "text/javascript; charset=utf-8", include_str!("page/table.js")),
    ("/page/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
];

/// Only the page's own files and calls of its own node. Documents can never become markup or scripts.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

/// The response to GET or HEAD of a file of the page. None: the request is for the API.
pub(super) fn respond<B>(request: &Request<B>) -> Option<Response<ConnectRpcBody>> {
    let is_head = request.method() == Method::HEAD;
    if !is_head && request.method() != Method::GET {
        return None;
    }
    let (_, content_type, text) = FILES.into_iter().find(|(path, ..)| *path == request.uri().path())?;
    let body = if is_head { Bytes::new() } else { Bytes::from_static(text.as_bytes()) };
    let mut response = Response::new(ConnectRpcBody::Full(Full::new(body)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_LENGTH, text.len().into());
    headers.extend(
        [
            (CONTENT_TYPE, content_type),
            (CONTENT_SECURITY_POLICY, POLICY),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (REFERRER_POLICY, "no-referrer"),
            // The next release has other files under the same names.
            (CACHE_CONTROL, "no-cache"),
        ]
        .map(|(name, value)| (name, HeaderValue::from_static(value))),
    );
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(method: Method, path: &str) -> Option<Response<ConnectRpcBody>> {
        respond(&Request::builder().method(method).uri(path).body(()).unwrap())
    }

    #[test]
    fn only_reads_of_its_files_are_answered() {
        for (path, content_type, text) in FILES {
            for method in [Method::GET, Method::HEAD] {
                let response = answer(method, path).unwrap();
                assert_eq!(response.headers()[CONTENT_TYPE], content_type);
                assert_eq!(response.headers()[CONTENT_LENGTH], text.len().to_string());
            }
            assert!(answer(Method::POST, path).is_none(), "POST {path}");
        }
        for path in
            ["/index.html", "/page/", "/page/page.js/", "//", "/favicon.ico", "/peat.sidecar.v1.PeatSidecar/GetStatus"]
        {
            assert!(answer(Method::GET, path).is_none(), "{path}");
        }
        assert!(answer(Method::GET, "/?a=b").is_some(), "a query does not matter");
    }
}

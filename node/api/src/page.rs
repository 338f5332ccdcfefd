//! The page that a browser shows at the address of the API.
//!
//! Its files contain nothing of the node. The script calls the API like any other client, so the same access rules
//! hold.

use connectrpc::ConnectRpcBody;
use http::header::CONTENT_LENGTH;
use http::{HeaderValue, Method, Request, Response};
use http_body_util::Full;
use hyper::body::Bytes;
use peat_serve::page;

/// Path, content type and content of each file.
const FILES: [(&str, &str, &str); 12] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/page/base.css", "text/css; charset=utf-8", page::STYLE),
    ("/page/style.css", "text/css; charset=utf-8", include_str!("page/style.css")),
    ("/page/page.js", "text/javascript; charset=utf-8", include_str!("page/page.js")),
    ("/page/api.js", "text/javascript; charset=utf-8", include_str!("page/api.js")),
    // The scripts import it by its path in the repository, where the type checker finds it too.
    ("/lib/serve/src/page/elements.js", "text/javascript; charset=utf-8", page::ELEMENTS),
    ("/page/files.js", "text/javascript; charset=utf-8", include_str!("page/files.js")),
    ("/page/fleet.js", "text/javascript; charset=utf-8", include_str!("page/fleet.js")),
    ("/page/json.js", "text/javascript; charset=utf-8", include_str!("page/json.js")),
    ("/page/reports.js", "text/javascript; charset=utf-8", include_str!("page/reports.js")),
    ("/page/table.js", "text/javascript; charset=utf-8", include_str!("page/table.js")),
    ("/page/icon.svg", "image/svg+xml", page::ICON),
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
    headers.extend(page::headers(content_type, HeaderValue::from_static(POLICY)));
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::header::CONTENT_TYPE;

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

//! Health checks and metrics over HTTP, on a listener of their own, without authentication and without secrets.
//!
//! - `/livez` and `/readyz`: 200 with `ok`, or 503 with the reason.
//! - `/health`: the result of `/livez` as JSON.
//! - `/metrics`: OpenMetrics text.
//!
//! The origin and the host name of a request are not checked. All paths only read, and a web page can read no more than
//! everybody who reaches the listener.

use crate::accept;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use axum::{Json, Router};
use serde_json::json;
use std::fmt;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// What a program reports about itself. The error of a check is the reason of its failure.
pub trait Admin: Send + Sync + 'static {
    /// Ends the bodies of `/livez` and `/readyz`.
    const LINE_END: &str = "\n";

    /// Whether the process works, or is still starting. Fails only if a restart helps.
    fn liveness(&self) -> impl Future<Output = Result<(), String>> + Send;

    /// Whether the process can answer calls.
    fn readiness(&self) -> impl Future<Output = Result<(), String>> + Send;

    /// The metrics as OpenMetrics text.
    fn metrics(&self) -> impl Future<Output = Result<String, fmt::Error>> + Send;
}

/// The paths that every program has. A program may add its own.
pub fn routes<A: Admin>(admin: A) -> Router {
    Router::new()
        .route("/livez", any(async |admin: State<Arc<A>>| as_text::<A>(admin.liveness().await)))
        .route("/readyz", any(async |admin: State<Arc<A>>| as_text::<A>(admin.readiness().await)))
        .route("/health", any(async |admin: State<Arc<A>>| as_json(admin.liveness().await)))
        .route("/metrics", any(async |admin: State<Arc<A>>| as_open_metrics(admin.metrics().await)))
        .fallback(async || (StatusCode::NOT_FOUND, "see /livez, /readyz, /health and /metrics"))
        .with_state(Arc::new(admin))
}

/// Serves `routes` until `stop` is cancelled. Connections are limited in number and time.
pub async fn serve(listener: TcpListener, routes: Router, stop: CancellationToken) {
    accept::serve(listener, routes, accept::LIMITS, stop).await;
}

fn as_text<A: Admin>(check: Result<(), String>) -> Response {
    match check {
        Ok(()) => format!("ok{}", A::LINE_END).into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + A::LINE_END).into_response(),
    }
}

fn as_json(check: Result<(), String>) -> (StatusCode, Json<serde_json::Value>) {
    match check {
        Ok(()) => (StatusCode::OK, Json(json!({"status": "healthy"}))),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, Json(json!({"reason": reason, "status": "unhealthy"}))),
    }
}

fn as_open_metrics(text: Result<String, fmt::Error>) -> Response {
    match text {
        Ok(text) => ([(header::CONTENT_TYPE, OPEN_METRICS)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use tower::ServiceExt as _;

    /// Is either alive or ready.
    struct Program {
        is_alive: bool,
    }

    impl Admin for Program {
        async fn liveness(&self) -> Result<(), String> {
            if self.is_alive { Ok(()) } else { Err("stuck".into()) }
        }

        async fn readiness(&self) -> Result<(), String> {
            if self.is_alive { Err("starting".into()) } else { Ok(()) }
        }

        async fn metrics(&self) -> Result<String, fmt::Error> {
            Ok("# EOF\n".into())
        }
    }

    #[tokio::test]
    async fn each_path_answers_with_its_check() {
        for (is_alive, path, status, content_type, body) in [
            (true, "/livez", 200, "text/plain", "ok\n"),
            (false, "/livez", 503, "text/plain", "stuck\n"),
            (true, "/readyz", 503, "text/plain", "starting\n"),
            (false, "/readyz", 200, "text/plain", "ok\n"),
            (true, "/health", 200, "application/json", r#"{"status":"healthy"}"#),
            (false, "/health", 503, "application/json", r#"{"reason":"stuck","status":"unhealthy"}"#),
            (false, "/metrics", 200, "application/openmetrics-text", "# EOF\n"),
            (true, "/", 404, "text/plain", "see /livez, /readyz, /health and /metrics"),
        ] {
            let request = Request::get(path).body(Body::empty()).unwrap();
            let (head, found) = routes(Program { is_alive }).oneshot(request).await.unwrap().into_parts();
            assert!(head.headers[header::CONTENT_TYPE].to_str().unwrap().starts_with(content_type), "{path}");
            assert_eq!((head.status.as_u16(), to_bytes(found, 1024).await.unwrap()), (status, body.into()), "{path}");
        }
    }
}

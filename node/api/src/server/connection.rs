//! One HTTP connection of the API: HTTP/1.1 or HTTP/2 with prior knowledge, on any stream.

use super::activity::{Activity, IncomingRequest, RunningCall};
use super::body::{Encoding, RequestBody, ResponseBody, TextFailure};
use super::grpc_web_text::TextMode;
use super::header_timeout::HeaderTimeout;
use super::json_lines::{self, JsonLines};
use super::meter::BodyMeter;
use super::unsent::Unsent;
use super::{origin, usage};
use crate::access::{Authenticated, Caller, Scope};
use crate::files::{self, FileApi, registry};
use crate::memory::stalls::Stalls;
use crate::memory::{RequestMemory, WINDOW_BYTES};
use crate::metrics::ApiMetrics;
use crate::status::IntoStatus as _;
use crate::{ApiConfig, page};
use connectrpc::{ConnectError, ConnectRpcBody, ConnectRpcService};
use http::header::CONTENT_TYPE;
use hyper::body::{Body as _, Incoming};
use hyper::{HeaderMap, Method, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use peat_node_core::memory::REMEDY;
use peat_node_service::call_memory::CallMemory;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tower::Service as _;

/// How long a graceful shutdown of a connection may take. It has no running call, unless its certificate was revoked.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The default of h2 for calls that a caller may cancel before they are accepted. We allow no fewer.
const MIN_PENDING_RESETS: usize = 20;

/// What all connections of the API share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct HttpServer {
    pub(crate) service: ConnectRpcService,
    pub(crate) files: FileApi,
    pub(crate) config: Arc<ApiConfig>,
    pub(crate) metrics: Arc<ApiMetrics>,
    pub(crate) memory: CallMemory,
    /// The largest request, in bytes.
    pub(crate) request_limit: usize,
    /// Cancelled when the API stops.
    pub(crate) shutdown: CancellationToken,
}

/// What carries a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Channel {
    Plain,
    Tls,
}

/// Why a connection accepts no more calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloseReason {
    /// It had no call for [`ApiConfig::max_idle`].
    Idle,
    /// The certificate of its caller is no longer valid.
    Revoked,
    /// The API stops.
    Shutdown,
}

impl HttpServer {
    /// Serves one connection until it ends.
    pub(super) async fn serve<S>(self, stream: S, caller: Caller, channel: Channel)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Self { service, files, config, memory, request_limit, shutdown, .. } = self;
        let activity = Arc::new(Activity::default());
        let io = TokioIo::new(HeaderTimeout::new(stream, config.header_read_timeout, Arc::clone(&activity)));
        let calls = Arc::clone(&activity);
        let responder = Responder { service, files, caller: caller.clone(), channel, config: Arc::clone(&config) };
        let stalls = Stalls::default();
        let service = hyper::service::service_fn(|mut request: Request<Incoming>| {
            let progress = stalls.add_call();
            let unsent = Unsent::new(memory.clone(), Arc::clone(&progress));
            let held = RequestMemory::new(memory.clone(), progress);
            request.extensions_mut().insert(held.clone());
            let meter = BodyMeter::new(held, request.headers(), request.body().size_hint().exact(), request_limit);
            let running = RunningCall::new(&calls);
            let incoming = IncomingRequest::new(&calls);
            // It has some kilobytes, and hyper moves it several times.
            let response = Box::pin(responder.clone().respond(request, meter, incoming));
            async {
                let (response, encoding) = response.await;
                Ok::<_, Infallible>(response.map(|body| ResponseBody::new(body, encoding, unsent, running)))
            }
        });
        let builder = http_builder(&config);
        let mut connection = pin!(builder.serve_connection(io, service));
        let mut revoked = pin!(caller.revoked());
        let mut blocking = pin!(stalls.wait_until_blocking(&memory));
        let mut timer = pin!(tokio::time::sleep(config.max_idle));
        let mut finished_before = activity.finished();
        let mut closing = None;
        loop {
            tokio::select! {
                result = batch_writes(connection.as_mut(), &activity) => {
                    match result {
                        // Clients of a registry try TLS first.
                        Err(error) if !config.has_registry && error.downcast_ref().is_some_and(hyper::Error::is_parse) => tracing::info!(
                            %error, "an API client did not send HTTP: if its URL begins with https, it must be http"
                        ),
                        Err(error) => tracing::debug!(%error, "an API connection ended with an error"),
                        Ok(()) => {}
                    }
                    return;
                }
                () = blocking.as_mut() => {
                    tracing::warn!(remedy = REMEDY, "closed the connection of a stalled client: other calls need its memory");
                    return;
                }
                () = shutdown.cancelled(), if closing.is_none() => {
                    connection.as_mut().graceful_shutdown();
                    closing = Some(CloseReason::Shutdown);
                    // `Api::stop` decides how long running calls may take.
                    timer.as_mut().reset(far_future());
                }
                () = revoked.as_mut(), if matches!(closing, None | Some(CloseReason::Idle)) => {
                    connection.as_mut().graceful_shutdown();
                    closing = Some(CloseReason::Revoked);
                    timer.as_mut().reset(Instant::now() + CLOSE_TIMEOUT);
                }
                () = timer.as_mut() => {
                    let finished = activity.finished();
                    let was_idle = activity.running() == 0 && finished == finished_before;
                    let wait = match closing {
                        None if was_idle => {
                            connection.as_mut().graceful_shutdown();
                            closing = Some(CloseReason::Idle);
                            CLOSE_TIMEOUT
                        }
                        None => config.max_idle,
                        // The caller sent this call before it learned that the connection closes.
                        Some(CloseReason::Idle) if !was_idle => CLOSE_TIMEOUT,
                        Some(_) => return,
                    };
                    finished_before = finished;
                    timer.as_mut().reset(Instant::now() + wait);
                }
            }
        }
    }
}

/// Drives a connection. While it has several calls, all other tasks that are ready run first, so that the answers of one
/// commit share a write to the socket.
async fn batch_writes<F: Future + Unpin>(mut connection: F, activity: &Activity) -> F::Output {
    loop {
        if let Poll::Ready(result) = futures::poll!(&mut connection) {
            return result;
        }
        futures::pending!();
        if activity.running() > 1 {
            tokio::task::yield_now().await;
        }
    }
}

/// Answers the requests of one connection.
#[derive(Clone)]
struct Responder {
    service: ConnectRpcService,
    files: FileApi,
    caller: Caller,
    channel: Channel,
    config: Arc<ApiConfig>,
}

impl Responder {
    async fn respond(
        self,
        mut request: Request<Incoming>,
        meter: BodyMeter,
        incoming: IncomingRequest,
    ) -> (Response<ConnectRpcBody>, Encoding) {
        let text_mode = TextMode::detect(request.headers_mut());
        let is_head = request.method() == Method::HEAD;
        let (page, early) = match origin::check(&request, &self.config.cors_origins) {
            Ok(Some(page)) if request.method() == Method::OPTIONS => (Some(page), Some(origin::preflight())),
            Ok(page) => (page, self.respond_early(&mut request)),
            Err(error) => (None, Some(error.into_http_response(request.headers()))),
        };
        let (mut response, encoding) = match early {
            Some(response) => {
                // Reads the rest of the body in the background, so that the caller sees the response.
                drop(RequestBody::new(request.into_body(), meter, None, incoming));
                (response, None)
            }
            None if files::is_for(&request) => {
                // A file passes through a few chunks of memory, however large it is.
                meter.request().release();
                let (response, file) =
                    self.files.respond(request.map(|body| RequestBody::new(body, meter, None, incoming))).await;
                (response, Some(file.map_or(Encoding::Identity, Encoding::File)))
            }
            None => self.call(request, meter, incoming, text_mode).await,
        };
        // hyper drops the body only in HTTP/1.
        if is_head && !response.status().is_success() {
            *response.body_mut() = ConnectRpcBody::Full(http_body_util::Full::default());
        }
        if let Some(page) = page {
            origin::allow(response.headers_mut(), page);
        }
        let encoding = match encoding {
            Some(encoding) => encoding,
            None if text_mode.apply_to_response(response.headers_mut()) => Encoding::GrpcWebText,
            None => Encoding::Identity,
        };
        (response, encoding)
    }

    /// The response to a request that does not reach the service.
    fn respond_early(&self, request: &mut Request<Incoming>) -> Option<Response<ConnectRpcBody>> {
        if self.config.surface != crate::Surface::All && !registry::is_for(request) {
            return Some(registry::refuse(ConnectError::not_found("this port serves only the registry at /v2/")));
        }
        // A website has no credential, and the node has no certificate for a website's name.
        if self.channel == Channel::Plain
            && matches!(self.caller, Caller::Anonymous)
            && let Err(error) = origin::check_host(request, &self.config.cors_origins)
        {
            return Some(error.into_http_response(request.headers()));
        }
        // Before authentication: the page asks for the token.
        if let Some(response) = page::respond(request) {
            return Some(response);
        }
        if let Some(error) = usage::check_version(request) {
            return Some(error.into_http_response(&HeaderMap::new()));
        }
        if registry::is_for(request) {
            registry::accept_password(request.headers_mut());
        }
        let error = match self.caller.authenticate(request.headers_mut()) {
            Ok(Some(Authenticated(_, Scope::Pull | Scope::Push))) if !registry::is_for(request) => {
                ConnectError::permission_denied("this token is only for the registry at /v2/")
            }
            Ok(caller) => {
                if let Some(caller) = caller {
                    request.extensions_mut().insert(caller);
                }
                if files::is_for(request) {
                    return None;
                }
                usage::check(request, self.service.dispatcher())?
            }
            Err(refusal) if registry::is_for(request) => return Some(registry::refuse(refusal.into_status())),
            Err(refusal) => refusal.into_status(),
        };
        Some(error.into_http_response(request.headers()))
    }

    /// Passes a request to the service. Also returns the encoder of the response if it is to be lines of JSON.
    async fn call(
        mut self,
        mut request: Request<Incoming>,
        meter: BodyMeter,
        incoming: IncomingRequest,
        text_mode: TextMode,
    ) -> (Response<ConnectRpcBody>, Option<Encoding>) {
        let memory = meter.request();
        let text_failure = text_mode.request.then(TextFailure::default);
        let envelope =
            json_lines::is_requested(&request, self.service.dispatcher()).then(|| json_lines::wrap(&mut request));
        let content_type = request.headers().get(CONTENT_TYPE).cloned();
        let request = request
            .map(|body| RequestBody::new(body, meter, text_failure.clone(), incoming).with_head(envelope.clone()));
        let Ok(mut response) = self.service.call(request).await;
        memory.release();
        let failure = match text_failure.as_deref().and_then(OnceLock::get) {
            Some(error) => Some(ConnectError::invalid_argument(error.to_string())),
            None => memory.refusal().get().map(|shortage| shortage.into_status()),
        };
        if let Some(error) = failure {
            // The content type decides the form of an error.
            response = error.into_http_response(&HeaderMap::from_iter(content_type.map(|value| (CONTENT_TYPE, value))));
        }
        let lines = envelope.map(|_| Encoding::JsonLines(JsonLines::new(response.headers_mut())));
        (response, lines)
    }
}

fn http_builder(config: &ApiConfig) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    // hyper's timeout would also close idle connections: `HeaderTimeout` replaces it.
    builder.http1().header_read_timeout(None).max_buf_size(WINDOW_BYTES);
    let window = WINDOW_BYTES as u32;
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(config.max_streams)
        .max_send_buf_size(WINDOW_BYTES)
        // Every stream may wait for memory with a full window, and the others must still be able to send.
        .initial_stream_window_size(window)
        .initial_connection_window_size(config.max_streams.saturating_mul(window).clamp(window, i32::MAX as u32))
        // A caller may cancel all its calls at once. With more pending resets than this, h2 closes the connection.
        .max_pending_accept_reset_streams((config.max_streams as usize).max(MIN_PENDING_RESETS))
        .keep_alive_interval(config.keepalive_interval)
        .keep_alive_timeout(config.keepalive_timeout);
    builder
}

fn far_future() -> Instant {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
    Instant::now() + YEAR
}

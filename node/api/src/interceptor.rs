//! The interceptor of every call: checks the fields of JSON, turns panics into INTERNAL, records the outcome, ends
//! streams of revoked callers, and warns of responses that gRPC clients refuse.

use super::access::{Authenticated, Refusal};
use super::metrics::{ApiMetrics, CallRecorder};
use super::unknown_fields::UnknownFields;
use super::{json_error, status};
use connectrpc::interceptor::{PayloadStream, StreamRequest, StreamResponse, UnaryRequest, UnaryResponse};
use connectrpc::{ConnectError, Interceptor, Next, NextStream, Payload, Protocol, RequestContext, async_trait};
use futures::{FutureExt as _, StreamExt as _, stream};
use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Once, OnceLock};

/// Largest message that gRPC clients accept by default.
const GRPC_CLIENT_LIMIT: usize = 4 << 20;

/// Surrounds every call, health and reflection included.
#[derive(Debug, Default)]
pub(super) struct CallInterceptor {
    pub(super) metrics: Arc<ApiMetrics>,
    pub(super) fields: Arc<UnknownFields>,
}

#[async_trait]
impl Interceptor for CallInterceptor {
    async fn intercept_unary(&self, request: UnaryRequest, next: Next<'_>) -> Result<UnaryResponse, ConnectError> {
        let method = method(&request.ctx);
        let is_grpc = request.ctx.protocol() == Some(Protocol::Grpc);
        let mut recorder = self.metrics.unary_call(method, request.ctx.headers());
        let body = json_error::keep(&request.payload);
        let call = async {
            self.fields.check(method, &request.payload)?;
            next.run(request).await
        };
        // Unwind safe: calls share only the node's handle, which a panic cannot leave in an invalid state.
        let result = AssertUnwindSafe(call).catch_unwind().await;
        let result = result.unwrap_or_else(|panic| Err(panic_error(method, &*panic)));
        recorder.finish(code(result.as_ref().err()));
        if let Ok(response) = &result
            && is_grpc
        {
            warn_if_large(method, response.body.bytes().len());
        }
        result.map_err(|error| json_error::explain(error, &body))
    }

    async fn intercept_streaming(
        &self,
        request: StreamRequest,
        inbound: PayloadStream,
        next: NextStream<'_>,
    ) -> Result<StreamResponse, ConnectError> {
        let method = method(&request.ctx);
        let mut recorder = self.metrics.streaming_call(method, request.ctx.headers());
        let authenticated = request.ctx.extensions().get::<Authenticated>().cloned();
        let body = Arc::new(OnceLock::new());
        let first = Arc::clone(&body);
        let fields = Arc::clone(&self.fields);
        let inbound = inbound.map(move |message| {
            let message = message?;
            first.get_or_init(|| json_error::keep(&message));
            fields.check(method, &message).map(|()| message)
        });
        let result = AssertUnwindSafe(next.run(request, inbound.boxed())).catch_unwind().await;
        let result = result.unwrap_or_else(|panic| Err(panic_error(method, &*panic)));
        match result {
            Ok(response) => {
                Ok(response.map_body(|body| record_stream(until_revoked(body, authenticated), method, recorder)))
            }
            Err(error) => {
                recorder.finish(code(Some(&error)));
                Err(json_error::explain(error, body.get().map_or(&[], |body| body)))
            }
        }
    }
}

/// Names the remedy once in the log, because a client that refuses a response reports only the two sizes.
fn warn_if_large(method: &str, bytes: usize) {
    static WARNING: Once = Once::new();
    if bytes > GRPC_CLIENT_LIMIT {
        WARNING.call_once(|| {
            tracing::warn!(
                method,
                bytes,
                "gRPC clients refuse responses of more than 4 MiB by default: raise the limit of the client, or read the \
                 collection page by page with peat.node.v1.Node/List"
            );
        });
    }
}

/// Ends a stream with UNAUTHENTICATED when the credential of its caller is revoked.
fn until_revoked(body: PayloadStream, authenticated: Option<Authenticated>) -> PayloadStream {
    let Some(Authenticated(revocation, _)) = authenticated else { return body };
    Box::pin(stream::unfold(Some(body), move |body| {
        let revocation = revocation.clone();
        async move {
            let mut body = body?;
            tokio::select! {
                biased;
                () = revocation.cancelled() => Some((Err(Refusal::Revoked.into_status()), None)),
                item = body.next() => item.map(|item| (item, Some(body))),
            }
        }
    }))
}

/// Records the code with which a stream ends, and turns a panic into its last item.
fn record_stream(body: PayloadStream, method: &'static str, mut recorder: CallRecorder) -> PayloadStream {
    let items = AssertUnwindSafe(body).catch_unwind();
    let items = items.map(move |item| item.unwrap_or_else(|panic| Err(panic_error(method, &*panic))));
    // Marks the end of the stream: without an error before it, the call has succeeded.
    let end = stream::once(std::future::ready(None));
    Box::pin(items.map(Some).chain(end).filter_map(move |item: Option<Result<Payload, ConnectError>>| {
        match &item {
            Some(Ok(_)) => {}
            Some(Err(error)) => recorder.finish(code(Some(error))),
            None => recorder.finish(code(None)),
        }
        std::future::ready(item)
    }))
}

/// The method as the service declares it, never text from the caller.
fn method(ctx: &RequestContext) -> &'static str {
    ctx.spec().map_or("unknown", |spec| spec.procedure)
}

fn code(error: Option<&ConnectError>) -> &'static str {
    error.map_or("ok", |error| error.code.as_str())
}

fn panic_error(method: &str, panic: &(dyn Any + Send)) -> ConnectError {
    let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    status::internal(&format!("{method} panicked: {}", text.unwrap_or("no text")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use connectrpc::interceptor::{run_chain, run_chain_streaming};
    use connectrpc::{CodecFormat, ErrorCode};

    fn interceptors() -> Vec<Arc<dyn Interceptor>> {
        vec![Arc::new(CallInterceptor::default())]
    }

    #[tokio::test]
    async fn panic_becomes_internal_without_its_text() {
        let request = UnaryRequest::new(RequestContext::default(), Default::default(), CodecFormat::Proto);
        let error = run_chain(&interceptors(), request, |_| async { panic!("boom") }).await.err().unwrap();
        assert_eq!(error.code, ErrorCode::Internal);
        assert!(!error.message.unwrap().contains("boom"));
    }

    #[tokio::test]
    async fn panic_in_a_stream_ends_it_with_internal() {
        let request = StreamRequest::new(RequestContext::default());
        let inbound: PayloadStream = Box::pin(stream::empty());
        let interceptors = interceptors();
        let response = run_chain_streaming(&interceptors, request, inbound, |_, _| async {
            let body: PayloadStream = Box::pin(stream::poll_fn(|_| panic!("boom")));
            Ok(connectrpc::Response::new(body))
        });
        let items: Vec<_> = response.await.ok().unwrap().body.collect().await;
        assert_eq!(items.len(), 1);
        assert_eq!(items[0].as_ref().err().unwrap().code, ErrorCode::Internal);
    }

    #[tokio::test]
    async fn revoked_caller_ends_its_stream_with_unauthenticated() {
        let revocation = tokio_util::sync::CancellationToken::new();
        let mut context = RequestContext::default();
        context.extensions_mut().insert(Authenticated(revocation.clone(), Default::default()));
        let inbound: PayloadStream = Box::pin(stream::empty());
        let interceptors = interceptors();
        let response = run_chain_streaming(&interceptors, StreamRequest::new(context), inbound, |_, _| async {
            let body: PayloadStream = Box::pin(stream::pending());
            Ok(connectrpc::Response::new(body))
        });
        let mut body = response.await.ok().unwrap().body;
        assert!(body.next().now_or_never().is_none());
        revocation.cancel();
        assert_eq!(body.next().await.unwrap().err().unwrap().code, ErrorCode::Unauthenticated);
        assert!(body.next().await.is_none());
    }
}

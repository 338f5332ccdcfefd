//! Holds calls until the store is open, so that clients can use a node as soon as it answers.

use super::deadline::max_wait;
use crate::status::IntoStatus as _;
use connectrpc::interceptor::{PayloadStream, StreamRequest, StreamResponse, UnaryRequest, UnaryResponse};
use connectrpc::{ConnectError, Interceptor, Next, NextStream, RequestContext, async_trait};
use peat_node_service::handle::{HandleError, NodeHandle};
use peat_proto::sidecar::peat::node::v1::{NODE_PEERS_SPEC, NODE_SET_LOG_LEVEL_SPEC};
use peat_proto::sidecar::peat::sidecar::v1::{
    PEAT_SIDECAR_GET_STATUS_SPEC, PEAT_SIDECAR_GET_SYNC_STATS_SPEC, PEAT_SIDECAR_LIST_PEERS_SPEC,
};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Most calls that wait for the store. The memory budget does not count the smallest requests.
const MAX_WAITING: usize = 1_024;

/// Calls of the node's own services that need no store.
const WITHOUT_STORE: [&str; 5] = [
    PEAT_SIDECAR_GET_STATUS_SPEC.procedure,
    PEAT_SIDECAR_GET_SYNC_STATS_SPEC.procedure,
    PEAT_SIDECAR_LIST_PEERS_SPEC.procedure,
    NODE_PEERS_SPEC.procedure,
    NODE_SET_LOG_LEVEL_SPEC.procedure,
];

/// Lets calls through once the store is open. Health and reflection never wait.
#[derive(Debug)]
pub(crate) struct StartupGate {
    handle: NodeHandle,
    /// Cancelled when the API stops.
    shutdown: CancellationToken,
    waiting: Semaphore,
}

impl StartupGate {
    pub(crate) fn new(handle: NodeHandle, shutdown: CancellationToken) -> Self {
        Self { handle, shutdown, waiting: Semaphore::new(MAX_WAITING) }
    }

    /// Returns when the store is open. Fails with UNAVAILABLE shortly before the deadline of the call, and at once if
    /// too many calls wait already.
    async fn pass(&self, call: &RequestContext) -> Result<(), ConnectError> {
        let Err(starting) = self.handle.check_started() else { return Ok(()) };
        if !call.spec().is_some_and(|spec| needs_store(spec.procedure)) {
            return Ok(());
        }
        let Ok(_permit) = self.waiting.try_acquire() else { return Err(starting.into_status()) };
        // The deadline policy of the service gives every call a deadline.
        let limit = max_wait(call.time_remaining().unwrap_or_default());
        let started = self.shutdown.run_until_cancelled(self.handle.wait_until_released());
        match timeout(limit, started).await {
            Ok(Some(())) => Ok(()),
            Ok(None) => Err(HandleError::Stopped.into_status()),
            Err(_) if self.handle.kinds().is_ok() => Err(ConnectError::unavailable(
                "the node is starting: it waits for its initial sync. `peat-node status` shows its peers, and in a \
                 cluster `kubectl peat check` its stores",
            )),
            Err(_) => Err(starting.into_status()),
        }
    }
}

/// Whether a call must wait for the store. Services that are not Peat's own, such as health checks, never do.
fn needs_store(procedure: &str) -> bool {
    procedure.starts_with("/peat.") && !WITHOUT_STORE.contains(&procedure)
}

#[async_trait]
impl Interceptor for StartupGate {
    async fn intercept_unary(&self, request: UnaryRequest, next: Next<'_>) -> Result<UnaryResponse, ConnectError> {
        self.pass(&request.ctx).await?;
        next.run(request).await
    }

    async fn intercept_streaming(
        &self,
        request: StreamRequest,
        inbound: PayloadStream,
        next: NextStream<'_>,
    ) -> Result<StreamResponse, ConnectError> {
        self.pass(&request.ctx).await?;
        next.run(request, inbound).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use connectrpc::{ErrorCode, Spec};
    use futures::stream::{FuturesUnordered, StreamExt as _};
    use futures::{FutureExt as _, poll};
    use peat_node_core::ids::PeerId;
    use peat_node_messages::NoTraffic;
    use peat_proto::sidecar::grpc::health::v1::HEALTH_CHECK_SPEC;
    use peat_proto::sidecar::peat::sidecar::v1::PEAT_SIDECAR_PUT_DOCUMENT_SPEC;
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    fn gate() -> StartupGate {
        StartupGate::new(NodeHandle::starting(PeerId([7; 32]), Arc::new(NoTraffic)), CancellationToken::new())
    }

    fn call(spec: Spec) -> RequestContext {
        let deadline = Instant::now() + Duration::from_secs(100);
        RequestContext::default().with_spec(Some(spec)).with_deadline(Some(deadline))
    }

    #[tokio::test(start_paused = true)]
    async fn call_waits_for_most_of_its_time() {
        let began = tokio::time::Instant::now();
        let error = gate().pass(&call(PEAT_SIDECAR_PUT_DOCUMENT_SPEC)).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::Unavailable, "{error}");
        assert!((80..100).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    }

    #[tokio::test]
    async fn calls_without_a_store_do_not_wait() {
        for spec in [PEAT_SIDECAR_GET_STATUS_SPEC, NODE_PEERS_SPEC, HEALTH_CHECK_SPEC] {
            gate().pass(&call(spec)).now_or_never().unwrap().unwrap();
        }
    }

    #[tokio::test]
    async fn waiting_calls_are_limited_and_end_with_the_api() {
        let (gate, call) = (gate(), call(PEAT_SIDECAR_PUT_DOCUMENT_SPEC));
        let mut waiting: FuturesUnordered<_> = (0..MAX_WAITING).map(|_| gate.pass(&call)).collect();
        while gate.waiting.available_permits() > 0 {
            assert!(poll!(waiting.next()).is_pending());
            tokio::task::yield_now().await;
        }
        let refused = gate.pass(&call).now_or_never().unwrap().unwrap_err();
        assert_eq!(refused.code, ErrorCode::Unavailable);
        gate.shutdown.cancel();
        let ended: Vec<_> = waiting.collect().await;
        assert!(ended.len() == MAX_WAITING && ended.iter().all(Result::is_err));
    }
}

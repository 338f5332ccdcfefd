//! `grpc.health.v1.Health`, the standard health checks of gRPC.

use connectrpc::{ConnectError, RequestContext, Response, Router, ServiceRequest, ServiceResult, ServiceStream};
use futures::future::{BoxFuture, FutureExt as _, Shared};
use futures::stream::{self, StreamExt as _};
use peat_proto::sidecar::grpc::health::v1::health_check_response::ServingStatus;
use peat_proto::sidecar::grpc::health::v1::{Health, HealthCheckRequest, HealthCheckResponse, HealthExt as _};
use std::future::ready;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Adds the health of `services`, and of the server as a whole, to `router`. None is serving after `stop`.
///
/// A watch asks `is_serving` when it begins and when `started` resolves. It ends at `stop`.
pub fn register(
    router: Router,
    services: &'static [&'static str],
    is_serving: impl Fn() -> bool + Send + Sync + 'static,
    started: impl Future<Output = ()> + Send + 'static,
    stop: CancellationToken,
) -> Router {
    let is_serving = Arc::new(is_serving);
    let started = started.boxed().shared();
    Arc::new(HealthService { services, is_serving, started, stop }).register(router)
}

#[derive(Clone)]
struct HealthService {
    services: &'static [&'static str],
    is_serving: Arc<dyn Fn() -> bool + Send + Sync>,
    started: Shared<BoxFuture<'static, ()>>,
    stop: CancellationToken,
}

impl HealthService {
    fn status(&self, service: &str) -> ServingStatus {
        if !service.is_empty() && !self.services.contains(&service) {
            ServingStatus::SERVICE_UNKNOWN
        } else if (self.is_serving)() && !self.stop.is_cancelled() {
            ServingStatus::SERVING
        } else {
            ServingStatus::NOT_SERVING
        }
    }
}

#[allow(refining_impl_trait)] // Concrete response types are easier to read.
impl Health for HealthService {
    async fn check(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, HealthCheckRequest>,
    ) -> ServiceResult<HealthCheckResponse> {
        match self.status(request.service) {
            ServingStatus::SERVICE_UNKNOWN => {
                Err(ConnectError::not_found(format!("this server has no service {}", request.service)))
            }
            status => Response::ok(response(status)),
        }
    }

    async fn watch(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, HealthCheckRequest>,
    ) -> ServiceResult<ServiceStream<HealthCheckResponse>> {
        let health = self.clone();
        let service = request.service.to_owned();
        let until_stop = stream::once(ready(()))
            .chain(stream::once(self.started.clone()))
            .chain(stream::pending())
            .take_until(self.stop.clone().cancelled_owned());
        let statuses = until_stop.chain(stream::once(ready(()))).map(move |()| health.status(&service));
        // Send only changes.
        let changes = statuses.scan(None, |last, now| ready(Some((last.replace(now) != Some(now)).then_some(now))));
        Response::stream_ok(changes.filter_map(ready).map(|status| Ok(response(status))))
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into(), ..Default::default() }
}

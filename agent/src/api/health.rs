//! `grpc.health.v1.Health`: the agent serves until it stops. `HealthCheck` reports the runtimes.

use connectrpc::{ConnectError, RequestContext, Response, ServiceRequest, ServiceResult, ServiceStream};
use futures::stream::{self, StreamExt as _};
use peat_proto::agent::peat::agent::v1::AGENT_SERVICE_NAME;
use peat_proto::agent::persys::agent::v1::AGENT_SERVICE_SERVICE_NAME;
use peat_proto::sidecar::grpc::health::v1::health_check_response::ServingStatus;
use peat_proto::sidecar::grpc::health::v1::{Health, HealthCheckRequest, HealthCheckResponse};
use std::future::ready;
use tokio_util::sync::CancellationToken;

/// Answers until `stop`.
#[derive(Debug)]
pub(super) struct HealthService {
    pub(super) stop: CancellationToken,
}

#[allow(refining_impl_trait)] // Concrete response types are easier to read.
impl Health for HealthService {
    async fn check(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, HealthCheckRequest>,
    ) -> ServiceResult<HealthCheckResponse> {
        match status(request.service) {
            ServingStatus::SERVICE_UNKNOWN => {
                Err(ConnectError::not_found(format!("this agent has no service {}", request.service)))
            }
            status => Response::ok(response(status)),
        }
    }

    async fn watch(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, HealthCheckRequest>,
    ) -> ServiceResult<ServiceStream<HealthCheckResponse>> {
        let stopped = self.stop.clone().cancelled_owned();
        let last = stream::once(stopped).map(|()| ServingStatus::NOT_SERVING);
        let statuses = stream::once(ready(status(request.service))).chain(last);
        Response::stream_ok(statuses.map(|status| Ok(response(status))))
    }
}

fn status(service: &str) -> ServingStatus {
    let is_known = ["", AGENT_SERVICE_SERVICE_NAME, AGENT_SERVICE_NAME].contains(&service);
    if is_known { ServingStatus::SERVING } else { ServingStatus::SERVICE_UNKNOWN }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into(), ..Default::default() }
}

//! `persys.agent.v1.AgentService` and `peat.agent.v1.Agent`.
//!
//! Schedulers of the older agent rely on some texts and on what is an error of gRPC: an order that is not accepted is a
//! successful call with the reason in its message, and a workload that is gone is NOT_FOUND.

use super::access::may_be_scheduler;
use super::load::Load;
use crate::manager::{Action, Manager, Order, Outcome, Refusal};
use crate::metrics::Metrics;
use crate::runtime::{LogOptions, LogPart};
use connectrpc::{ConnectError, RequestContext, Response, ServiceRequest, ServiceResult, ServiceStream};
use futures::stream::{self, StreamExt as _};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::{IdError, WorkloadId};
use peat_agent_core::record::Desired;
use peat_agent_core::spec::{Compose, Kind, MeshFile, Spec, SpecError, check_fields, check_revision};
use peat_agent_core::status::is_scheduled;
use peat_proto::agent::peat::agent::v1::{
    Agent, CheckFieldsRequest, CheckFieldsResponse, DrainRequest, DrainResponse, LogsRequest, LogsResponse,
    PutFileRequest, PutFileResponse, RedeployAction, RedeployRequest, RedeployResponse,
};
use peat_proto::agent::persys::agent::v1::__buffa::oneof::workload_spec::Spec as OneSpec;
use peat_proto::agent::persys::agent::v1::{
    ActualState, AgentService, ApplyWorkloadRequest, ApplyWorkloadResponse, DeleteWorkloadRequest,
    DeleteWorkloadResponse, DesiredState, GetWorkloadStatusRequest, GetWorkloadStatusResponse, HealthCheckRequest,
    HealthCheckResponse, ListActionsRequest, ListActionsResponse, ListWorkloadsRequest, ListWorkloadsResponse,
    WorkloadStatus, WorkloadType,
};
use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Request metadata: how many milliseconds an order may wait until it has taken effect.
const WAIT_HEADER: &str = "x-wait-ms";

/// Request metadata: refuse other labels under the stored revision. See [`Order::ignores_labels`].
pub(crate) const STRICT_LABELS_HEADER: &str = "x-strict-labels";

/// Characters of an invalid id that an error repeats.
const MAX_ID_CHARS: usize = 64;

/// Both services of the agent.
#[derive(Debug)]
pub(super) struct Services {
    pub(super) manager: Arc<Manager>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) load: watch::Receiver<Load>,
    /// For `HealthCheck`.
    pub(super) version: String,
    /// Whether the agent registers with a scheduler of Persys Cloud.
    pub(super) is_registered: bool,
    /// Ends waits and streams.
    pub(super) stop: CancellationToken,
}

/// A request that no agent accepts.
#[derive(Debug, thiserror::Error)]
enum InvalidRequest {
    #[error("invalid request: {0}")]
    Id(#[from] IdError),
    #[error("invalid request: {0}")]
    Spec(#[from] SpecError),
}

#[allow(refining_impl_trait)] // Concrete response types are easier to read.
impl AgentService for Services {
    async fn apply_workload(
        &self,
        context: RequestContext,
        request: ServiceRequest<'_, ApplyWorkloadRequest>,
    ) -> ServiceResult<ApplyWorkloadResponse> {
        let refused = |message: String| Response::ok(ApplyWorkloadResponse { message, ..Default::default() });
        let is_scheduled = self.is_scheduler(&context);
        let order = match parse_order(request.to_owned_message(), is_scheduled) {
            Ok(order) => {
                Order { ignores_labels: context.header(STRICT_LABELS_HEADER).is_none(), is_scheduled, ..order }
            }
            Err(error) => {
                self.metrics.count_order("invalid");
                return refused(error.to_string());
            }
        };
        let id = order.id.clone();
        let outcome = match self.order(order).await {
            Ok(outcome) => outcome,
            Err(Refusal::NotFound(_)) => {
                return refused(format!("invalid request: spec: is missing, and there is no workload {id} to change"));
            }
            Err(refusal) => return refused(refusal.to_string()),
        };
        self.wait(&context, || is_settled(self.manager.status(&id))).await;
        let skipped = outcome == Outcome::Unchanged;
        let mut status = self.manager.status(&id);
        if let Some(status) = &mut status
            && !skipped
            && status.actual_state == ActualState::Unknown
        {
            // The runtime has not answered yet. Callers expect that the work begins.
            status.actual_state = ActualState::Pending.into();
        }
        let message = if skipped { "this revision is stored already" } else { "stored" };
        Response::ok(ApplyWorkloadResponse {
            applied: true,
            skipped,
            message: message.to_owned(),
            status: status.into(),
            ..Default::default()
        })
    }

    async fn delete_workload(
        &self,
        context: RequestContext,
        request: ServiceRequest<'_, DeleteWorkloadRequest>,
    ) -> ServiceResult<DeleteWorkloadResponse> {
        let answer =
            |success, message: String| Response::ok(DeleteWorkloadResponse { success, message, ..Default::default() });
        // A workload with an invalid id cannot exist, so that its caller is done with it too.
        let Ok(id) = WorkloadId::parse(request.id) else { return answer(true, not_found_text(request.id)) };
        let is_scheduled = self.is_scheduler(&context);
        if is_scheduled && self.status(&context, &id).is_none() {
            return answer(true, not_found_text(request.id));
        }
        let order = Order { is_scheduled, ..Order::new(id, Desired::Deleted) };
        let id = order.id.clone();
        match self.order(order).await {
            Ok(outcome) => {
                self.wait(&context, || self.manager.status(&id).is_none()).await;
                answer(true, if outcome == Outcome::Changed { "stored" } else { "nothing to do" }.to_owned())
            }
            Err(refusal) => answer(false, refusal.to_string()),
        }
    }

    async fn get_workload_status(
        &self,
        context: RequestContext,
        request: ServiceRequest<'_, GetWorkloadStatusRequest>,
    ) -> ServiceResult<GetWorkloadStatusResponse> {
        let status = WorkloadId::parse(request.id).ok().and_then(|id| self.status(&context, &id));
        let status = status.ok_or_else(|| ConnectError::not_found(not_found_text(request.id)))?;
        Response::ok(GetWorkloadStatusResponse { status: status.into(), ..Default::default() })
    }

    async fn list_workloads(
        &self,
        context: RequestContext,
        request: ServiceRequest<'_, ListWorkloadsRequest>,
    ) -> ServiceResult<ListWorkloadsResponse> {
        let mut workloads = self.manager.statuses(request.r#type.as_known().and_then(kind));
        if self.is_scheduler(&context) {
            workloads.retain(is_scheduled);
        }
        Response::ok(ListWorkloadsResponse { workloads, ..Default::default() })
    }

    async fn health_check(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, HealthCheckRequest>,
    ) -> ServiceResult<HealthCheckResponse> {
        let runtimes = self.manager.runtimes();
        let healthy = runtimes.values().all(Result::is_ok);
        let load = *self.load.borrow();
        Response::ok(HealthCheckResponse {
            healthy,
            version: self.version.clone(),
            runtime_status: runtimes
                .into_iter()
                .map(|(kind, result)| (kind.to_string(), health_text(result)))
                .collect(),
            memory_utilization: load.memory,
            cpu_utilization: load.cpu,
            disk_utilization: load.disk,
            ..Default::default()
        })
    }

    async fn list_actions(
        &self,
        context: RequestContext,
        request: ServiceRequest<'_, ListActionsRequest>,
    ) -> ServiceResult<ListActionsResponse> {
        let mut actions = self.manager.actions();
        actions.retain(|action| {
            passes_filter(request.workload_id, &action.workload_id)
                && passes_filter(request.action_type, &action.action_type)
                && passes_filter(request.status, &action.status)
        });
        if self.is_scheduler(&context) {
            let own: BTreeSet<_> =
                self.manager.statuses(None).into_iter().filter(is_scheduled).map(|it| it.id).collect();
            actions.retain(|action| own.contains(&action.workload_id));
        }
        if request.newest_first {
            actions.reverse();
        }
        if let Ok(limit @ 1..) = usize::try_from(request.limit) {
            actions.truncate(limit);
        }
        Response::ok(ListActionsResponse { actions, ..Default::default() })
    }
}

/// An empty filter is one that the caller has not set, so it accepts every value.
fn passes_filter(filter: &str, value: &str) -> bool {
    filter.is_empty() || filter == value
}

/// The state of a runtime, as the health check reports it.
fn health_text(result: Result<(), Failure>) -> String {
    match result {
        Ok(()) => "healthy".to_owned(),
        Err(reason) => format!("unhealthy: {reason}"),
    }
}

#[allow(refining_impl_trait)] // Concrete response types are easier to read.
impl Agent for Services {
    async fn logs(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, LogsRequest>,
    ) -> ServiceResult<ServiceStream<LogsResponse>> {
        let not_found = || ConnectError::not_found(not_found_text(request.id));
        let id = WorkloadId::parse(request.id).map_err(|_| not_found())?;
        let tail = Some(request.tail).filter(|lines| *lines > 0);
        let options = LogOptions { follow: request.follow, tail, since: request.since };
        let parts = self.manager.logs(&id, options).await.map_err(runtime_error)?.ok_or_else(not_found)?;
        let parts = parts.map(|part| part.map(log_response).map_err(runtime_error));
        let stop = self.stop.clone();
        let interrupted = stream::once(ready(())).filter_map(move |()| {
            ready(stop.is_cancelled().then(|| Err(ConnectError::unavailable("the agent is shutting down"))))
        });
        Response::stream_ok(parts.take_until(self.stop.clone().cancelled_owned()).chain(interrupted))
    }

    async fn redeploy(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, RedeployRequest>,
    ) -> ServiceResult<RedeployResponse> {
        let not_found = || ConnectError::not_found(not_found_text(request.id));
        let action = match request.action.as_known() {
            Some(RedeployAction::Restart) => Action::Restart,
            Some(RedeployAction::Pull) => Action::Pull,
            Some(RedeployAction::Rollback) => Action::Rollback,
            _ => return Err(ConnectError::invalid_argument("action: write restart, pull or rollback")),
        };
        let id = WorkloadId::parse(request.id).map_err(|_| not_found())?;
        match self.order(Order { action: Some(action), ..Order::new(id, Desired::Running) }).await {
            Ok(_) => Response::ok(RedeployResponse::default()),
            Err(Refusal::NotFound(_)) => Err(not_found()),
            Err(Refusal::Store(reason)) => Err(ConnectError::unavailable(reason)),
            Err(refusal) => Err(ConnectError::failed_precondition(refusal.to_string())),
        }
    }

    async fn check_fields(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, CheckFieldsRequest>,
    ) -> ServiceResult<CheckFieldsResponse> {
        let spec = serde_json::from_str(request.spec_json);
        let spec = spec.map_err(|error| ConnectError::invalid_argument(format!("spec_json: {error}")))?;
        check_fields(&spec).map_err(|error| ConnectError::invalid_argument(error.to_string()))?;
        Response::ok(CheckFieldsResponse::default())
    }

    async fn put_file(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, PutFileRequest>,
    ) -> ServiceResult<PutFileResponse> {
        let id = WorkloadId::parse(request.id).map_err(|error| ConnectError::invalid_argument(error.to_string()))?;
        let file = MeshFile::parse(request.file);
        let file = file.ok_or_else(|| ConnectError::invalid_argument("file: write `peat:SHA256:SIZE`"))?;
        if request.offset.saturating_add(request.data.len() as u64) > file.size {
            return Err(ConnectError::invalid_argument("data: it ends after the size of the file"));
        }
        let size = self.manager.put_file(&id, &file, request.offset, request.data).await.map_err(runtime_error)?;
        Response::ok(PutFileResponse { size, ..Default::default() })
    }

    async fn drain(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, DrainRequest>,
    ) -> ServiceResult<DrainResponse> {
        let running = self.manager.set_drained(request.drained).await;
        let running = running.map_err(|error| ConnectError::unavailable(error.to_string()))?;
        Response::ok(DrainResponse { running, ..Default::default() })
    }
}

impl Services {
    /// Whether a call is from the scheduler that the agent has registered with. Commands of `peat-agent` never are.
    fn is_scheduler(&self, context: &RequestContext) -> bool {
        self.is_registered && context.header(STRICT_LABELS_HEADER).is_none() && may_be_scheduler(context)
    }

    /// The status of a workload, if the caller may see it.
    fn status(&self, context: &RequestContext, id: &WorkloadId) -> Option<WorkloadStatus> {
        self.manager.status(id).filter(|status| is_scheduled(status) || !self.is_scheduler(context))
    }

    async fn order(&self, order: Order) -> Result<Outcome, Refusal> {
        let result = self.manager.order(order, None).await;
        self.metrics.count_order(match &result {
            Ok(Outcome::Changed) => "stored",
            Ok(Outcome::Unchanged) => "unchanged",
            Err(_) => "refused",
        });
        result
    }

    /// Waits for `is_done` as long as the caller allows. By default not at all.
    async fn wait(&self, context: &RequestContext, is_done: impl Fn() -> bool) {
        let header = context.header(WAIT_HEADER).and_then(|value| value.to_str().ok());
        let Some(wait) = header.and_then(|text| text.parse().ok()).map(Duration::from_millis) else { return };
        let mut changes = self.manager.changes();
        let done = async { while !is_done() && changes.changed().await.is_ok() {} };
        // In any case the answer has the present state.
        let _ = tokio::time::timeout(wait, self.stop.run_until_cancelled(done)).await;
    }
}

fn parse_order(mut request: ApplyWorkloadRequest, is_scheduled: bool) -> Result<Order, InvalidRequest> {
    let id = WorkloadId::parse(&request.id)?;
    // That scheduler calls every project `workload`, and its own agent uses the id instead.
    if let Some(OneSpec::Compose(compose)) = request.spec.get_or_insert_default().spec.as_mut()
        && is_scheduled
    {
        compose.project_name = Compose::default_name(&id);
    }
    let desired = match request.desired_state.as_known() {
        Some(DesiredState::Stopped) => Desired::Stopped,
        _ => Desired::Running,
    };
    let spec = match &request.spec.spec {
        Some(_) => Some(Spec::parse(&id, request.r#type.as_known().and_then(kind), &request.spec)?),
        None => None,
    };
    check_revision(&request.revision_id)?;
    let mut revision = request.revision_id.clone();
    if revision.is_empty()
        && let Some(spec) = spec.as_ref()
    {
        revision = spec.hash().revision();
    }
    // Without a spec the stored revision stays, whatever the request names.
    let revision = if spec.is_some() { revision } else { String::new() };
    Ok(Order { revision, spec, ..Order::new(id, desired) })
}

fn kind(workload_type: WorkloadType) -> Option<Kind> {
    match workload_type {
        WorkloadType::Unspecified => None,
        WorkloadType::Container => Some(Kind::Container),
        WorkloadType::Compose => Some(Kind::Compose),
        WorkloadType::Vm => Some(Kind::Vm),
        WorkloadType::System => Some(Kind::System),
    }
}

/// Schedulers take a workload for deleted if they find the first words.
fn not_found_text(id: &str) -> String {
    format!("status not found: {}", id.chars().take(MAX_ID_CHARS).collect::<String>())
}

fn log_response(part: LogPart) -> LogsResponse {
    let LogPart { data, is_stderr, service } = part;
    LogsResponse { data: data.into(), is_stderr, service, ..Default::default() }
}

fn runtime_error(failure: Failure) -> ConnectError {
    match failure.cause {
        Cause::Unreachable | Cause::Timeout => ConnectError::unavailable(failure.message),
        _ => ConnectError::failed_precondition(failure.message),
    }
}

/// Whether a workload is in a state that an apply can answer with, rather than on its way to one.
fn is_settled(status: Option<WorkloadStatus>) -> bool {
    let state = status.and_then(|status| status.actual_state.as_known());
    matches!(state, Some(ActualState::Running | ActualState::Stopped | ActualState::Failed))
}

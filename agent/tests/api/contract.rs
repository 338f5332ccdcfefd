//! What schedulers of the older agent rely on.

use super::{Agent, TIMEOUT};
use connectrpc::ErrorCode;
use connectrpc::client::CallOptions;
use peat_proto::agent::peat::agent::v1::LogsRequest;
use peat_proto::agent::persys::agent::v1::{
    ActualState, ApplyWorkloadRequest, ApplyWorkloadResponse, ContainerSpec, DeleteWorkloadRequest, DesiredState,
    GetWorkloadStatusRequest, HealthCheckRequest, ListActionsRequest, ListWorkloadsRequest, WorkloadSpec,
    WorkloadStatus, WorkloadType,
};
use peat_test_kit::agent::Client;
use std::time::Duration;
use tokio::time::{sleep, timeout};

fn order(id: &str, revision: &str, desired: DesiredState) -> ApplyWorkloadRequest {
    let container = ContainerSpec { image: format!("registry/{revision}"), ..Default::default() };
    ApplyWorkloadRequest {
        id: id.to_owned(),
        r#type: WorkloadType::Container.into(),
        revision_id: revision.to_owned(),
        desired_state: desired.into(),
        spec: WorkloadSpec { spec: container.into(), ..Default::default() }.into(),
        ..Default::default()
    }
}

async fn apply(client: &Client, request: ApplyWorkloadRequest) -> ApplyWorkloadResponse {
    client.workloads.apply_workload(request).await.unwrap().into_owned()
}

async fn status(client: &Client, id: &str) -> Result<WorkloadStatus, connectrpc::ConnectError> {
    let request = GetWorkloadStatusRequest { id: id.to_owned(), ..Default::default() };
    client.workloads.get_workload_status(request).await.map(|response| (*response.into_owned().status).clone())
}

async fn wait_for(client: &Client, id: &str, state: ActualState) -> WorkloadStatus {
    let found = async {
        loop {
            let status = status(client, id).await.unwrap();
            if status.actual_state == state {
                return status;
            }
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, found).await.unwrap()
}

/// Metadata that makes an order wait for its effect.
fn waiting() -> CallOptions {
    CallOptions::default().with_header("x-wait-ms", "30000")
}

#[tokio::test]
async fn order_is_accepted_at_once_and_its_effect_polled() {
    let agent = Agent::start(&[]).await;
    let client = agent.caller("");
    agent.runtime.stall_pulls(true);
    let answer = apply(&client, order("web", "r1", DesiredState::Running)).await;
    assert!(answer.applied && !answer.skipped, "{answer:?}");
    assert_eq!(answer.status.actual_state, ActualState::Pending);
    assert!(!answer.status.metadata["task_id"].is_empty() && !answer.status.metadata["task_status"].is_empty());
    agent.runtime.stall_pulls(false);
    assert_eq!(wait_for(&client, "web", ActualState::Running).await.revision_id, "r1");

    let answer = apply(&client, order("web", "r1", DesiredState::Running)).await;
    assert!(answer.applied && answer.skipped && answer.status.actual_state == ActualState::Running, "{answer:?}");

    assert!(apply(&client, order("web", "r1", DesiredState::Stopped)).await.applied);
    wait_for(&client, "web", ActualState::Stopped).await;
    assert_eq!(agent.runtime.world().steps, ["deploy web r1", "start web", "stop web"], "stopped, not made again");

    let request = DeleteWorkloadRequest { id: "web".to_owned(), ..Default::default() };
    assert!(client.workloads.delete_workload(request.clone()).await.unwrap().into_owned().success);
    let gone = async {
        loop {
            if let Err(error) = status(&client, "web").await {
                return error;
            }
            sleep(Duration::from_millis(5)).await;
        }
    };
    let error = timeout(TIMEOUT, gone).await.unwrap();
    assert_eq!((error.code, error.message.as_deref()), (ErrorCode::NotFound, Some("status not found: web")));
    assert!(client.workloads.delete_workload(request).await.unwrap().into_owned().success, "again");
    agent.stop().await;
}

#[tokio::test]
async fn order_waits_for_its_effect_if_asked() {
    let agent = Agent::start(&[]).await;
    let client = agent.caller("");
    let request = order("web", "r1", DesiredState::Running);
    let answer = client.workloads.apply_workload_with_options(request, waiting()).await.unwrap().into_owned();
    assert_eq!(answer.status.actual_state, ActualState::Running);
    let request = DeleteWorkloadRequest { id: "web".to_owned(), ..Default::default() };
    client.workloads.delete_workload_with_options(request, waiting()).await.unwrap();
    assert_eq!(status(&client, "web").await.unwrap_err().code, ErrorCode::NotFound);
    agent.stop().await;
}

#[tokio::test]
async fn refused_order_is_a_successful_call_with_the_reason() {
    let agent = Agent::start(&[]).await;
    let client = agent.caller("");
    apply(&client, order("web", "r1", DesiredState::Running)).await;
    let reused = ApplyWorkloadRequest { revision_id: "r1".to_owned(), ..order("web", "r2", DesiredState::Running) };
    let without_spec = |id: &str| ApplyWorkloadRequest { id: id.to_owned(), ..Default::default() };
    let mut without_image = order("db", "r1", DesiredState::Running);
    without_image.spec = WorkloadSpec { spec: ContainerSpec::default().into(), ..Default::default() }.into();
    for (request, reason) in [
        (order("../etc", "r1", DesiredState::Running), "invalid request: id: "),
        (without_image, "invalid request: container.image"),
        (without_spec("db"), "invalid request: spec: "),
        (reused, "revision reused"),
    ] {
        let answer = apply(&client, request).await;
        assert!(!answer.applied && !answer.skipped && answer.message.starts_with(reason), "{answer:?}");
    }
    let answer = apply(&client, without_spec("web")).await;
    assert!(answer.skipped, "without a spec the stored one stays: {answer:?}");
    agent.stop().await;
}

#[tokio::test]
async fn lists_have_what_their_filters_say() {
    let agent = Agent::start(&["--reported-version", "7.1"]).await;
    let client = agent.caller("");
    for id in ["db", "web"] {
        let request = order(id, "", DesiredState::Running);
        client.workloads.apply_workload_with_options(request, waiting()).await.unwrap();
    }
    let list = async |r#type: WorkloadType| {
        let request = ListWorkloadsRequest { r#type: r#type.into(), ..Default::default() };
        client.workloads.list_workloads(request).await.unwrap().into_owned().workloads
    };
    let workloads = list(WorkloadType::Unspecified).await;
    assert_eq!(workloads.iter().map(|status| status.id.as_str()).collect::<Vec<_>>(), ["db", "web"]);
    assert!(!workloads[0].revision_id.is_empty(), "derived from the spec");
    assert!(list(WorkloadType::Vm).await.is_empty());

    let actions = async |request: ListActionsRequest| {
        let actions = client.workloads.list_actions(request).await.unwrap().into_owned().actions;
        actions.into_iter().map(|action| action.workload_id).collect::<Vec<_>>()
    };
    let filter = ListActionsRequest { action_type: "apply_workload".to_owned(), ..Default::default() };
    assert_eq!(actions(filter.clone()).await, ["db", "web"]);
    assert_eq!(actions(ListActionsRequest { newest_first: true, limit: 1, ..filter.clone() }).await, ["web"]);
    assert_eq!(actions(ListActionsRequest { workload_id: "db".to_owned(), ..filter }).await, ["db"]);

    let health = client.workloads.health_check(HealthCheckRequest::default()).await.unwrap().into_owned();
    assert!(health.healthy && health.version == "7.1" && health.runtime_status["container"] == "healthy", "{health:?}");
    assert!((0.0..=100.0).contains(&health.memory_utilization));

    let text = agent.metrics.encode(&agent.manager).unwrap();
    for line in [
        r#"peat_agent_workloads{type="container",state="running"} 2"#,
        r#"peat_agent_runtime_up{runtime="container"} 1"#,
        r#"peat_agent_step_seconds_count{type="container",step="deploy",outcome="ok"} 2"#,
        r#"peat_agent_orders_total{outcome="stored"} 2"#,
        "peat_agent_certificate_expiry_seconds 1",
    ] {
        assert!(text.lines().any(|found| found.starts_with(line)), "{line} in {text}");
    }
    agent.stop().await;
}

#[tokio::test]
async fn logs_of_unknown_workloads_are_not_found() {
    let agent = Agent::start(&[]).await;
    let request = LogsRequest { id: "web".to_owned(), ..Default::default() };
    let client = Client::unix(&agent.socket());
    // The error may come with the headers or after them.
    let error = match client.machine.logs(request).await {
        Ok(mut stream) => stream.message().await.err().unwrap(),
        Err(error) => error,
    };
    assert_eq!((error.code, error.message.as_deref()), (ErrorCode::NotFound, Some("status not found: web")));
    agent.stop().await;
}

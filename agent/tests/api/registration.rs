//! An agent with `--register-with`, and the calls of a scheduler of Persys Cloud.

use connectrpc::{ConnectError, ConnectRpcService, RequestContext, Response, Router, ServiceRequest, ServiceResult};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use peat_proto::agent::persys::agent::v1::{ApplyWorkloadRequest, DeleteWorkloadRequest, ListWorkloadsRequest};
use peat_proto::control::persys::control::v1::{
    AgentControl, AgentControlExt as _, HeartbeatRequest, HeartbeatResponse, RegisterNodeRequest, RegisterNodeResponse,
};
use peat_test_kit::agent::{Client, Machine};
use peat_test_kit::{daemons::BUSYBOX, wait_for};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;

/// The latest calls. Without a registration it refuses heartbeats, as the real one does.
#[derive(Default)]
struct Scheduler {
    registration: Mutex<Option<RegisterNodeRequest>>,
    workloads: Mutex<Vec<String>>,
}

#[allow(refining_impl_trait)]
impl AgentControl for Scheduler {
    async fn register_node(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, RegisterNodeRequest>,
    ) -> ServiceResult<RegisterNodeResponse> {
        *self.registration.lock().unwrap() = Some(request.to_owned_message());
        Response::ok(RegisterNodeResponse { accepted: true, heartbeat_interval_seconds: 1, ..Default::default() })
    }

    async fn heartbeat(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, HeartbeatRequest>,
    ) -> ServiceResult<HeartbeatResponse> {
        self.registration.lock().unwrap().as_ref().ok_or_else(|| ConnectError::not_found("not registered"))?;
        let statuses = request.to_owned_message().workload_statuses;
        *self.workloads.lock().unwrap() =
            statuses.iter().map(|it| format!("{} {}", it.workload_id, it.state)).collect();
        Response::ok(HeartbeatResponse::default())
    }
}

impl Scheduler {
    /// Also returns its address.
    async fn start() -> (Arc<Self>, String) {
        let (scheduler, listener) = (Arc::new(Self::default()), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = listener.local_addr().unwrap().to_string();
        let service = TowerToHyperService::new(ConnectRpcService::new(Arc::clone(&scheduler).register(Router::new())));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let connection = Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), service.clone())
                    .into_owned();
                tokio::spawn(connection);
            }
        });
        (scheduler, address)
    }

    async fn registration(&self) -> RegisterNodeRequest {
        wait_for("a registration", async || self.registration.lock().unwrap().clone().ok_or("none")).await
    }
}

/// Returns the message of the answer.
async fn apply(client: &Client, id: &str, spec: Value) -> String {
    let request: ApplyWorkloadRequest = serde_json::from_value(json!({ "id": id, "spec": spec })).unwrap();
    client.workloads.apply_workload(request).await.unwrap().into_owned().message
}

async fn ids(client: &Client) -> Vec<String> {
    let listed = client.workloads.list_workloads(ListWorkloadsRequest::default()).await.unwrap().into_owned();
    listed.workloads.into_iter().map(|status| status.id).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scheduler_gets_heartbeats_and_sees_only_its_own_workloads() {
    let (scheduler, address) = Scheduler::start().await;
    let agent = super::Agent::start(&["--tls-enabled=false", "--register-with", &address]).await;
    let registration = scheduler.registration().await;
    assert_eq!((&*registration.node_id, &registration.grpc_endpoint), ("edge", &agent.address.to_string()));
    assert_eq!(registration.capabilities.supported_workload_types, ["container"]);

    let (local, remote) = (Client::unix(&agent.socket()), Client::plain(agent.address));
    let container = |image: &str| json!({ "container": { "image": image } });
    assert_eq!(apply(&local, "local", container("a")).await, "stored");
    assert_eq!(apply(&remote, "placed", container("a")).await, "stored");
    assert!(apply(&remote, "local", container("b")).await.starts_with("id in use"));
    assert_eq!(ids(&remote).await, ["placed"]);
    let delete = async |id: &str| {
        remote
            .workloads
            .delete_workload(DeleteWorkloadRequest { id: id.to_owned(), ..Default::default() })
            .await
            .unwrap();
    };
    delete("local").await;

    // The scheduler loses its state.
    *scheduler.registration.lock().unwrap() = None;
    scheduler.registration().await;
    let is_reported = async || match scheduler.workloads.lock().unwrap().join(", ") {
        reported if reported == "placed Running" => Ok(()),
        reported => Err(reported),
    };
    wait_for("a heartbeat", is_reported).await;
    delete("placed").await;
    wait_for("the delete", async || if ids(&local).await == ["local"] { Ok(()) } else { Err("others") }).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn projects_of_the_scheduler_are_named_after_their_ids() {
    let (scheduler, address) = Scheduler::start().await;
    let Some(compose) = peat_cluster::or_skip(peat_cluster::packages::compose().await) else { return };
    let Some(machine) = Machine::start("edge", &["--compose-binary", &compose, "--register-with", &address]).await
    else {
        return;
    };
    let remote = Client::plain(scheduler.registration().await.grpc_endpoint.parse().unwrap());
    let yaml = json!({ "services": { "web": { "image": BUSYBOX, "command": ["sleep", "1000"] } } }).to_string();
    for id in ["one", "two"] {
        apply(&remote, id, json!({ "compose": { "project_name": "workload", "compose_yaml": yaml } })).await;
        machine.wait_until(id, |status| status.is_some_and(|it| it.metadata.contains_key("compose.project"))).await;
        assert_eq!(machine.status(id).await.unwrap().metadata["compose.project"], id);
    }
}

//! Commands against an agent that has only its API.

use super::args::{ApiArgs, Command, Format, LogsArgs, MeshArgs, OrderAction, OrderArgs, SwitchArgs, WaitArgs};
use super::{CommandError, certs, order, run};
use crate::api::{accept_tls, serve};
use crate::mesh::issue::Issuer;
use connectrpc::{
    ConnectError, ConnectRpcService, RequestContext, Response, Router, ServiceRequest, ServiceResult, ServiceStream,
};
use futures::stream;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use peat_files::pem::{read_certificates, read_key, root_store};
use peat_proto::agent::peat::agent::v1::{self as peat};
use peat_proto::agent::persys::agent::v1::{self as persys, ActualState, DesiredState};
use rustls::server::WebPkiClientVerifier;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;

/// Workloads by id. A change takes effect at the second look.
#[derive(Debug, Default)]
struct FakeAgent {
    workloads: Mutex<BTreeMap<String, persys::WorkloadStatus>>,
    drains: Mutex<Vec<bool>>,
}

impl FakeAgent {
    fn workloads(&self) -> MutexGuard<'_, BTreeMap<String, persys::WorkloadStatus>> {
        self.workloads.lock().unwrap()
    }

    fn state(&self, id: &str) -> Option<ActualState> {
        self.workloads().get(id).and_then(|status| status.actual_state.as_known())
    }
}

#[allow(refining_impl_trait)] // Concrete response types are easier to read.
impl persys::AgentService for FakeAgent {
    async fn apply_workload(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, persys::ApplyWorkloadRequest>,
    ) -> ServiceResult<persys::ApplyWorkloadResponse> {
        let request = request.to_owned_message();
        let mut workloads = self.workloads();
        let known = workloads.get(&request.id).cloned();
        if known.is_none() && !request.spec.is_set() {
            let message = "there is no such workload".to_owned();
            return Response::ok(persys::ApplyWorkloadResponse { message, ..Default::default() });
        }
        let known = known.unwrap_or_default();
        let revision_id = if request.spec.is_set() { request.revision_id } else { known.revision_id.clone() };
        let skipped = known.revision_id == revision_id && known.desired_state == request.desired_state;
        let status = persys::WorkloadStatus {
            id: request.id.clone(),
            revision_id,
            desired_state: request.desired_state,
            actual_state: if skipped { known.actual_state } else { ActualState::Pending.into() },
            ..Default::default()
        };
        workloads.insert(request.id, status.clone());
        Response::ok(persys::ApplyWorkloadResponse {
            applied: true,
            skipped,
            status: status.into(),
            ..Default::default()
        })
    }

    async fn delete_workload(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, persys::DeleteWorkloadRequest>,
    ) -> ServiceResult<persys::DeleteWorkloadResponse> {
        self.workloads().remove(request.id);
        Response::ok(persys::DeleteWorkloadResponse { success: true, ..Default::default() })
    }

    async fn get_workload_status(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, persys::GetWorkloadStatusRequest>,
    ) -> ServiceResult<persys::GetWorkloadStatusResponse> {
        let mut workloads = self.workloads();
        let status = workloads.get_mut(request.id).ok_or_else(|| ConnectError::not_found("status not found"))?;
        let before = status.clone();
        status.actual_state = match status.desired_state.as_known() {
            _ if status.id == "broken" => ActualState::Failed.into(),
            Some(DesiredState::Stopped) => ActualState::Stopped.into(),
            _ => ActualState::Running.into(),
        };
        Response::ok(persys::GetWorkloadStatusResponse { status: before.into(), ..Default::default() })
    }

    async fn list_workloads(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, persys::ListWorkloadsRequest>,
    ) -> ServiceResult<persys::ListWorkloadsResponse> {
        let workloads = self.workloads().values().cloned().collect();
        Response::ok(persys::ListWorkloadsResponse { workloads, ..Default::default() })
    }

    async fn health_check(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, persys::HealthCheckRequest>,
    ) -> ServiceResult<persys::HealthCheckResponse> {
        Response::ok(persys::HealthCheckResponse { healthy: self.workloads().is_empty(), ..Default::default() })
    }

    async fn list_actions(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, persys::ListActionsRequest>,
    ) -> ServiceResult<persys::ListActionsResponse> {
        Response::ok(persys::ListActionsResponse::default())
    }
}

#[allow(refining_impl_trait)] // Concrete response types are easier to read.
impl peat::Agent for FakeAgent {
    /// As the first release.
    async fn check_fields(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, peat::CheckFieldsRequest>,
    ) -> ServiceResult<peat::CheckFieldsResponse> {
        Err(ConnectError::unimplemented("no such method"))
    }

    async fn put_file(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, peat::PutFileRequest>,
    ) -> ServiceResult<peat::PutFileResponse> {
        Err(ConnectError::unimplemented("no such method"))
    }

    async fn logs(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, peat::LogsRequest>,
    ) -> ServiceResult<ServiceStream<peat::LogsResponse>> {
        if !self.workloads().contains_key(request.id) {
            return Err(ConnectError::not_found("status not found"));
        }
        Response::stream_ok(stream::iter([Ok(peat::LogsResponse::default())]))
    }

    async fn redeploy(
        &self,
        _: RequestContext,
        _: ServiceRequest<'_, peat::RedeployRequest>,
    ) -> ServiceResult<peat::RedeployResponse> {
        Err(ConnectError::unimplemented("only a real agent is tested with it"))
    }

    async fn drain(
        &self,
        _: RequestContext,
        request: ServiceRequest<'_, peat::DrainRequest>,
    ) -> ServiceResult<peat::DrainResponse> {
        let mut drains = self.drains.lock().unwrap();
        drains.push(request.drained);
        // One workload runs at the first call.
        let running = u32::from(drains.len() == 1);
        Response::ok(peat::DrainResponse { running, ..Default::default() })
    }
}

fn service(agent: &Arc<FakeAgent>) -> ConnectRpcService {
    let router = persys::AgentServiceExt::register(Arc::clone(agent), Router::new());
    ConnectRpcService::new(peat::AgentExt::register(Arc::clone(agent), router))
}

/// An agent at a socket in a folder of its own.
struct Fixture {
    agent: Arc<FakeAgent>,
    folder: TempDir,
}

impl Fixture {
    fn start() -> Self {
        let (agent, folder) = (Arc::new(FakeAgent::default()), tempfile::tempdir().unwrap());
        let listener = UnixListener::bind(folder.path().join("sock")).unwrap();
        let service = TowerToHyperService::new(service(&agent));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = service.clone();
                tokio::spawn(async move {
                    let builder = Builder::new(TokioExecutor::new());
                    // It ends with the command.
                    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        Self { agent, folder }
    }

    fn api(&self) -> ApiArgs {
        api(&format!("unix://{}", self.folder.path().join("sock").display()))
    }

    /// Writes a manifest and returns its name.
    fn manifest(&self, text: &str) -> String {
        let path = self.folder.path().join("manifest.yaml");
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    async fn apply(&self, text: &str) -> Result<(), CommandError> {
        run(
            Command::Apply { filename: self.manifest(text), dry_run: false, wait: WAIT, api: self.api() },
            clap::Command::new(""),
        )
        .await
    }
}

const WAIT: WaitArgs = WaitArgs { wait: true, timeout: Duration::from_secs(30) };

fn api(address: &str) -> ApiArgs {
    ApiArgs { api: address.to_owned(), ca: None, cert: None, key: None, output: Format::Json }
}

async fn command(command: Command) -> Result<(), CommandError> {
    run(command, clap::Command::new("")).await
}

#[tokio::test]
async fn workload_is_applied_stopped_started_and_deleted() {
    let fixture = Fixture::start();
    fixture.apply("{id: web, container: {image: nginx}}").await.unwrap();
    assert_eq!(fixture.agent.state("web"), Some(ActualState::Running));
    let switch = || SwitchArgs { id: "web".to_owned(), wait: WAIT, api: fixture.api() };
    command(Command::Stop(switch())).await.unwrap();
    assert_eq!(fixture.agent.state("web"), Some(ActualState::Stopped));
    command(Command::Start(switch())).await.unwrap();
    assert_eq!(fixture.agent.state("web"), Some(ActualState::Running));
    command(Command::Ps { api: fixture.api() }).await.unwrap();
    command(Command::Status { id: "web".to_owned(), api: fixture.api() }).await.unwrap();
    let ids = vec!["web".to_owned()];
    command(Command::Delete { ids, wait: WAIT, api: fixture.api() }).await.unwrap();
    assert_eq!(fixture.agent.state("web"), None);
}

#[tokio::test]
async fn an_older_agent_gets_no_manifest_with_fields_that_it_would_ignore() {
    let fixture = Fixture::start();
    let error = fixture.apply("{id: web, container: {image: nginx, user: nobody}}").await.unwrap_err().to_string();
    assert!(error.starts_with("web: the agent is too old"), "{error}");
    assert_eq!(fixture.agent.state("web"), None);
}

#[tokio::test]
async fn failures_name_the_workload() {
    let fixture = Fixture::start();
    let error = fixture.apply("{id: broken, container: {image: nginx}}").await.unwrap_err().to_string();
    assert!(error.starts_with("broken failed"), "{error}");
    for failing in [
        Command::Start(SwitchArgs { id: "nobody".to_owned(), wait: WAIT, api: fixture.api() }),
        Command::Status { id: "nobody".to_owned(), api: fixture.api() },
    ] {
        let error = command(failing).await.unwrap_err().to_string();
        assert!(error.contains("nobody") && error.contains("there is no"), "{error}");
    }
    assert!(matches!(command(Command::Health { api: fixture.api() }).await, Err(CommandError::Failed(_))));
}

#[tokio::test]
async fn drain_waits_until_no_workload_runs() {
    let fixture = Fixture::start();
    command(Command::Drain { wait: WAIT, api: fixture.api() }).await.unwrap();
    command(Command::Undrain { api: fixture.api() }).await.unwrap();
    assert_eq!(*fixture.agent.drains.lock().unwrap(), [true, true, false]);
}

#[tokio::test]
async fn missing_agent_is_named_with_what_to_do() {
    let folder = tempfile::tempdir().unwrap();
    let address = format!("unix://{}/none", folder.path().display());
    let error = command(Command::Ps { api: api(&address) }).await.unwrap_err().to_string();
    assert!(error.contains(&address) && error.contains("start the agent"), "{error}");
    let error = command(Command::Ps { api: api("edge-7") }).await.unwrap_err().to_string();
    assert!(error.contains("--api") && error.contains("https://HOST:PORT"), "{error}");
}

/// The settings of a server that demands certificates.
fn server_config(folder: &Path) -> rustls::ServerConfig {
    let file = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let roots = Arc::new(root_store(read_certificates(&file("ca.crt")).unwrap()).unwrap());
    let clients = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider)).build().unwrap();
    let builder = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let (chain, key) = (read_certificates(&file("agent.crt")).unwrap(), read_key(&file("agent.key")).unwrap());
    let mut config = builder.with_client_cert_verifier(clients).with_single_cert(chain, key).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    config
}

#[tokio::test]
async fn generated_certificates_connect_both_sides() {
    let folder = tempfile::tempdir().unwrap();
    certs::create(folder.path(), Vec::new()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("https://localhost:{}", listener.local_addr().unwrap().port());
    let agent = Arc::new(FakeAgent::default());
    let config = Arc::new(server_config(folder.path()));
    let connections = accept_tls(listener, move || Arc::clone(&config));
    let service = TowerToHyperService::new(service(&agent));
    tokio::spawn(serve(connections, move |_| service.clone(), CancellationToken::new()));

    let file = |name: &str| Some(folder.path().join(name).to_str().unwrap().to_owned());
    let with_certificate =
        ApiArgs { ca: file("ca.crt"), cert: file("reader.crt"), key: file("reader.key"), ..api(&address) };
    command(Command::Health { api: with_certificate.clone() }).await.unwrap();
    let without = ApiArgs { cert: None, key: None, ..with_certificate.clone() };
    assert!(matches!(command(Command::Health { api: without }).await, Err(CommandError::NoAnswer { .. })));
    let without_ca = ApiArgs { ca: None, ..with_certificate };
    assert!(matches!(command(Command::Health { api: without_ca }).await, Err(CommandError::Usage(_))));
}

#[tokio::test]
async fn logs_end_with_the_stream() {
    let fixture = Fixture::start();
    let args = |id: &str| LogsArgs { id: id.to_owned(), follow: false, tail: None, since: None, api: fixture.api() };
    let error = command(Command::Logs(args("web"))).await.unwrap_err().to_string();
    assert!(error.contains("there is no workload \"web\""), "{error}");
    fixture.apply("{id: web, container: {image: nginx}}").await.unwrap();
    command(Command::Logs(args("web"))).await.unwrap();
}

#[test]
fn order_names_a_workload_or_the_machine() {
    let args = |action, id: Option<&str>| OrderArgs {
        known_agents: None,
        prefetch: false,
        agent_keys: None,
        seal: false,
        allow_unsealed_files: false,
        action,
        id: id.map(str::to_owned),
        filename: None,
        with_images: false,
        to: vec![vec!["edge-7".to_owned()]],
        wait: false,
        stages: Vec::new(),
        timeout: Duration::ZERO,
        tail: None,
        key: None,
        valid_for: None,
        disruption_valid_for: None,
        mesh: MeshArgs { node: None, output: Format::Text },
    };
    let parse = |action, id| order::parse(&args(Some(action), id), None);
    let (command_type, workloads) = parse(OrderAction::Stop, Some("web")).unwrap();
    assert_eq!((command_type, workloads[0].id.as_str()), ("workload.stop", "web"));
    assert_eq!(parse(OrderAction::Drain, None).unwrap().0, "node.drain");
    for (action, id) in [
        (Some(OrderAction::Drain), Some("web")),
        (Some(OrderAction::Delete), None),
        (Some(OrderAction::Delete), Some("../web")),
        (None, None),
    ] {
        assert!(matches!(order::parse(&args(action, id), None), Err(CommandError::Usage(_))), "{action:?} {id:?}");
    }
}

#[test]
fn issuer_has_the_name_of_its_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("hub.key");
    order::create_key(&path).unwrap();
    assert!(Issuer::read("hub", &path).unwrap().line().starts_with("hub "));
    assert!(matches!(order::create_key(&path), Err(CommandError::Write { .. })), "never replaced");
    assert!(matches!(order::create_key(&folder.path().join("a b.key")), Err(CommandError::Usage(_))));
}

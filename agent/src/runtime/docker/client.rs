//! Requests to the API of Docker, each with a deadline.

use super::failure::{ApiError, Request};
use super::{labels, podman, settings};
use crate::runtime::trial;
use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, ContainerSummary, ContainerSummaryStateEnum, ContainerUpdateBody,
    CreateImageInfo, EventMessage, NetworkConnectRequest, NetworkCreateRequest, Volume, VolumeCreateRequest,
};
use bollard::query_parameters::{
    CreateContainerOptions, CreateImageOptions, EventsOptions, ListContainersOptions, ListNetworksOptions,
    ListVolumesOptions, LogsOptions, RemoveContainerOptions, RemoveVolumeOptions, RenameContainerOptions,
};
use bollard::{API_DEFAULT_VERSION, Docker};
use futures::future::ready;
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use http::HeaderValue;
use peat_agent_core::failure::Failure;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::Restart;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// For requests that Docker answers from memory. They show whether it hangs.
const QUICK_DEADLINE: Duration = Duration::from_secs(10);

/// For all other requests. They write to a disk, or wait for the lock of a container: on an SD card, that takes minutes.
const DEADLINE: Duration = Duration::from_secs(300);

/// The delay before a request is repeated after a transient error.
const REPEAT_INTERVAL: Duration = Duration::from_millis(100);

/// How many lines of standard error are reported for a failed container.
const LAST_LINES: &str = "10";

/// Events after which a workload's state may differ. Health checks and `docker exec` cause many others.
const EVENTS: [&str; 8] = ["start", "die", "pause", "unpause", "rename", "update", "health_status", "destroy"];

/// Connects for each request, so that the daemon may start later and restart at any time.
#[derive(Debug)]
pub(super) struct Client {
    /// The path of Docker's socket.
    pub(super) socket: String,
    /// The node id in the labels of the containers.
    pub(super) node_id: String,
}

/// A container of this agent, as Docker lists it.
#[derive(Debug, Clone)]
pub(super) struct Container {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) workload: WorkloadId,
    pub(super) state: ContainerSummaryStateEnum,
    /// Such as `Up 5 minutes (healthy)`. It changes with every start, exit and change of health.
    pub(super) status: String,
}

/// What becomes of the anonymous volumes of a container that is removed. Named ones always stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Volumes {
    Keep,
    Remove,
}

impl Client {
    pub(super) async fn ping(&self) -> Result<(), Failure> {
        let answer = self.send(QUICK_DEADLINE, async |docker| docker.ping().await).await;
        answer.map(drop).map_err(|error| error.during(Request::Other, "ping"))
    }

    pub(super) async fn is_podman(&self) -> Result<bool, Failure> {
        let answer = self.send(DEADLINE, async |docker| docker.version().await).await;
        let parts = answer.map_err(|error| error.during(Request::Other, "ask for the version"))?.components;
        Ok(parts.into_iter().flatten().any(|part| part.name.starts_with("Podman")))
    }

    /// The containers of one workload or of all, also those that do not run.
    pub(super) async fn containers(&self, workload: Option<&WorkloadId>) -> Result<Vec<Container>, Failure> {
        let listed = self.list(HashMap::from([("label".to_owned(), self.labels(workload))])).await?;
        Ok(listed.into_iter().filter_map(Container::new).collect())
    }

    /// The names of running containers that publish one of these ports, such as `8080/tcp`.
    pub(super) async fn publishers(&self, ports: Vec<String>) -> Result<Vec<String>, Failure> {
        let filters = [("publish".to_owned(), ports), ("status".to_owned(), vec!["running".to_owned()])];
        Ok(self.list(filters.into()).await?.iter().map(name).collect())
    }

    async fn list(&self, filters: HashMap<String, Vec<String>>) -> Result<Vec<ContainerSummary>, Failure> {
        let options = ListContainersOptions { all: true, filters: Some(filters), ..Default::default() };
        let answer = self
            .send(QUICK_DEADLINE, async |docker| docker.list_containers(Some(options)).await.or_else(podman::reread))
            .await;
        answer.map_err(|error| error.during(Request::Other, "list containers"))
    }

    /// Returns `None` if there is no such container.
    pub(super) async fn inspect(&self, id: &str) -> Result<Option<ContainerInspectResponse>, Failure> {
        let answer =
            self.send(DEADLINE, async |docker| docker.inspect_container(id, None).await.or_else(podman::reread)).await;
        unless_missing(answer).map_err(|error| error.during(Request::Other, "inspect the container"))
    }

    /// Creates a container and returns its id.
    pub(super) async fn create(&self, name: &str, mut body: ContainerCreateBody) -> Result<String, Failure> {
        let mut answer = self.create_once(name, body.clone()).await;
        // Some log drivers of the daemon have no rotation, and refuse its options.
        if answer.as_ref().is_err_and(|error| error.status() == Some(400))
            && let Some(host) = &mut body.host_config
        {
            host.log_config = None;
            answer = self.create_once(name, body).await;
        }
        answer.map_err(|error| error.during(Request::Create, &format!("create the container {name}")))
    }

    async fn create_once(&self, name: &str, body: ContainerCreateBody) -> Result<String, ApiError> {
        let options = CreateContainerOptions { name: Some(name.to_owned()), ..Default::default() };
        Ok(self.send(DEADLINE, async |docker| docker.create_container(Some(options), body).await).await?.id)
    }

    /// The names of all networks, or of those that this agent created.
    pub(super) async fn networks(&self, only_own: bool) -> Result<Vec<String>, Failure> {
        let filters = only_own.then(|| [("label".to_owned(), self.labels(None))].into());
        let answer =
            self.send(DEADLINE, async |docker| docker.list_networks(Some(ListNetworksOptions { filters })).await);
        let networks = answer.await.map_err(|error| error.during(Request::Other, "list networks"))?;
        Ok(networks.into_iter().filter_map(|network| network.name).collect())
    }

    pub(super) async fn create_network(&self, name: &str, workload: &WorkloadId) -> Result<(), Failure> {
        let labels = [(labels::NODE, self.node_id.clone()), (labels::WORKLOAD, workload.to_string())];
        let labels = Some(labels.map(|(name, value)| (name.to_owned(), value)).into());
        let request = NetworkCreateRequest { name: name.to_owned(), labels, ..Default::default() };
        let answer = self.send(DEADLINE, async |docker| docker.create_network(request).await).await;
        answer.map(drop).map_err(|error| error.during(Request::Other, &format!("create the network {name}")))
    }

    /// Removes a network unless a container has it. Docker itself counts only those that run.
    pub(super) async fn remove_unused_network(&self, name: &str) -> Result<(), Failure> {
        if !self.list([("network".to_owned(), vec![name.to_owned()])].into()).await?.is_empty() {
            return Ok(());
        }
        let answer = self.send(DEADLINE, async |docker| docker.remove_network(name).await).await;
        unless_gone(answer)
            .map(drop)
            .map_err(|error| error.during(Request::Other, &format!("remove the network {name}")))
    }

    pub(super) async fn connect_to_network(&self, id: &str, network: &str) -> Result<(), Failure> {
        let request = NetworkConnectRequest { container: id.to_owned(), endpoint_config: None };
        let answer = self.send(DEADLINE, async |docker| docker.connect_network(network, request).await).await;
        answer.map_err(|error| error.during(Request::Other, &format!("connect the container to the network {network}")))
    }

    /// Succeeds if the container has the name already.
    pub(super) async fn rename(&self, id: &str, name: &str) -> Result<(), Failure> {
        let options = RenameContainerOptions { name: name.to_owned() };
        let Err(error) = self.send(DEADLINE, async |docker| docker.rename_container(id, options).await).await else {
            return Ok(());
        };
        let present = self.inspect(id).await?.and_then(|container| container.name).unwrap_or_default();
        if present.strip_prefix('/') == Some(name) {
            return Ok(());
        }
        Err(error.during(Request::Other, &format!("rename the container to {name}")))
    }

    /// Succeeds if the container runs already.
    pub(super) async fn start(&self, id: &str) -> Result<(), Failure> {
        // Docker answers when the volumes are mounted and the first process has started.
        let answer = self.send(DEADLINE, async |docker| docker.start_container(id, None).await).await;
        answer.map_err(|error| error.during(Request::Start, "start the container"))
    }

    /// Stops a container that was created with this grace period. Succeeds if it does not run.
    pub(super) async fn stop(&self, id: &str, grace: Duration) -> Result<(), Failure> {
        let answer = self.send(grace + DEADLINE, async |docker| docker.stop_container(id, None).await).await;
        unless_gone(answer).map(drop).map_err(|error| error.during(Request::Other, "stop the container"))
    }

    /// Succeeds if the container does not exist or is being removed.
    pub(super) async fn set_restart_policy(&self, id: &str, restart: Restart) -> Result<(), Failure> {
        let policy = Some(settings::restart_policy(restart));
        let body = ContainerUpdateBody { restart_policy: policy, ..Default::default() };
        // 500: the container ended while Docker changed it.
        let answer = repeat_on(500, || {
            let body = body.clone();
            self.send(DEADLINE, async |docker| docker.update_container(id, body).await)
        });
        unless_gone(answer.await).map(drop).map_err(|error| error.during(Request::Other, "set the restart policy"))
    }

    /// Removes a container and waits until it is gone. Succeeds if it does not exist.
    pub(super) async fn remove(&self, id: &str, volumes: Volumes) -> Result<(), Failure> {
        let options = RemoveContainerOptions { force: true, v: volumes == Volumes::Remove, ..Default::default() };
        // 409: Docker is removing it for an earlier request.
        let answer = repeat_on(409, || {
            let options = Some(options.clone());
            self.send(DEADLINE, async |docker| docker.remove_container(id, options).await)
        });
        unless_missing(answer.await).map(drop).map_err(|error| error.during(Request::Other, "remove the container"))
    }

    /// Returns `None` if the machine does not have the image.
    pub(super) async fn image_id(&self, image: &str) -> Result<Option<String>, Failure> {
        let answer = self.send(DEADLINE, async |docker| docker.inspect_image(image).await).await;
        let found = unless_missing(answer).map_err(|error| error.during(Request::Pull, "inspect the image"))?;
        Ok(found.map(|image| image.id.unwrap_or_default()))
    }

    /// Pulls an image. `deadline`: until the registry has answered. `credentials`: the value of `X-Registry-Auth`.
    pub(super) fn pull(
        &self,
        options: CreateImageOptions,
        credentials: Option<HeaderValue>,
        deadline: Duration,
    ) -> Result<BoxStream<'static, Result<CreateImageInfo, ApiError>>, ApiError> {
        let mut docker = self.connect(deadline)?;
        if let Some(credentials) = credentials {
            // bollard's own parameter encodes with `+` and `/`, which Docker cannot decode and treats as no credentials.
            docker = docker.with_request_modifier(move |mut request| {
                request.headers_mut().insert("x-registry-auth", credentials.clone());
                request
            });
        }
        Ok(docker.create_image(Some(options), None, None).map(|part| part.map_err(ApiError::from)).boxed())
    }

    /// Creates a volume unless it exists.
    pub(super) async fn create_volume(&self, request: VolumeCreateRequest) -> Result<Volume, ApiError> {
        self.send(DEADLINE, async |docker| docker.create_volume(request).await).await
    }

    /// The volumes that the agent created for a workload.
    pub(super) async fn volumes(&self, workload: &WorkloadId) -> Result<Vec<Volume>, Failure> {
        let filters = HashMap::from([("label".to_owned(), self.labels(Some(workload)))]);
        let options = ListVolumesOptions { filters: Some(filters) };
        let answer = self.send(DEADLINE, async |docker| docker.list_volumes(Some(options)).await).await;
        Ok(answer.map_err(|error| error.during(Request::Other, "list volumes"))?.volumes.unwrap_or_default())
    }

    /// Succeeds if the volume does not exist, and keeps it if a container uses it.
    pub(super) async fn remove_volume(&self, name: &str) -> Result<(), Failure> {
        let options = None::<RemoveVolumeOptions>;
        let answer = self.send(DEADLINE, async |docker| docker.remove_volume(name, options).await).await;
        unless_gone(answer)
            .map(drop)
            .map_err(|error| error.during(Request::Other, &format!("remove the volume {name}")))
    }

    /// Events of this agent's containers since a time in seconds. Ends with the connection.
    pub(super) fn events(&self, since: u64) -> Result<BoxStream<'static, EventMessage>, Failure> {
        let docker = self.connect(DEADLINE).map_err(|error| error.during(Request::Other, "watch containers"))?;
        let filters = [
            ("type".to_owned(), vec!["container".to_owned()]),
            ("label".to_owned(), self.labels(None)),
            ("event".to_owned(), EVENTS.map(str::to_owned).into()),
        ];
        let options = EventsOptions { since: Some(since.to_string()), until: None, filters: Some(filters.into()) };
        let events = docker.events(Some(options)).take_while(|event| ready(event.is_ok()));
        Ok(events.filter_map(|event| ready(event.ok())).boxed())
    }

    /// The output of a container.
    pub(super) fn logs(
        &self,
        id: &str,
        options: LogsOptions,
    ) -> Result<BoxStream<'static, Result<LogOutput, Failure>>, Failure> {
        let failure = |error: ApiError| error.during(Request::Other, "read the log");
        let docker = self.connect(DEADLINE).map_err(failure)?;
        Ok(docker.logs(id, Some(options)).map(move |part| part.map_err(|error| failure(error.into()))).boxed())
    }

    /// The last lines that a container wrote to standard error, as far as its log driver can return them.
    pub(super) async fn last_errors(&self, id: &str) -> String {
        let options = LogsOptions { stderr: true, tail: LAST_LINES.to_owned(), ..Default::default() };
        let lines = async { self.logs(id, options)?.try_collect::<Vec<_>>().await };
        match timeout(QUICK_DEADLINE, lines).await {
            Ok(Ok(lines)) => lines.iter().map(ToString::to_string).collect::<String>().trim().to_owned(),
            _ => String::new(),
        }
    }

    /// See [`trial::explain`].
    pub(super) async fn explain(&self, id: &str, reason: String) -> String {
        match self.connect(DEADLINE) {
            Ok(docker) => trial::explain(&docker, id, reason).await,
            Err(_) => reason,
        }
    }

    /// A filter for what this agent created.
    fn labels(&self, workload: Option<&WorkloadId>) -> Vec<String> {
        let node = format!("{}={}", labels::NODE, self.node_id);
        let workload = workload.map_or_else(|| labels::WORKLOAD.to_owned(), |id| format!("{}={id}", labels::WORKLOAD));
        vec![node, workload]
    }

    /// Sends a request and waits for its whole answer.
    async fn send<T>(
        &self,
        deadline: Duration,
        request: impl AsyncFnOnce(Docker) -> Result<T, Error>,
    ) -> Result<T, ApiError> {
        let docker = self.connect(deadline)?;
        Ok(timeout(deadline, request(docker)).await.map_err(|_| ApiError::Timeout)??)
    }

    /// `deadline` limits the time until the response begins.
    fn connect(&self, deadline: Duration) -> Result<Docker, ApiError> {
        Ok(Docker::connect_with_unix(&self.socket, deadline.as_secs(), API_DEFAULT_VERSION)?)
    }
}

impl Container {
    /// Returns `None` if its label is not a valid workload id.
    fn new(summary: ContainerSummary) -> Option<Self> {
        let workload = WorkloadId::parse(summary.labels.as_ref()?.get(labels::WORKLOAD)?).ok()?;
        let name = name(&summary);
        let (state, status) = (summary.state?, summary.status.unwrap_or_default());
        Some(Self { id: summary.id?, name, workload, state, status })
    }

    /// Whether it has processes.
    pub(super) const fn is_running(&self) -> bool {
        use ContainerSummaryStateEnum::{PAUSED, RESTARTING, RUNNING, STOPPING};
        matches!(self.state, RUNNING | PAUSED | RESTARTING | STOPPING)
    }
}

/// Names begin with `/`. Those with a second one are links of other containers.
fn name(summary: &ContainerSummary) -> String {
    let mut names = summary.names.iter().flatten().filter_map(|name| name.strip_prefix('/'));
    names.find(|name| !name.contains('/')).unwrap_or_default().to_owned()
}

/// Repeats a request while the answer has this transient status.
async fn repeat_on<T, F>(status: u16, request: impl Fn() -> F) -> Result<T, ApiError>
where
    F: Future<Output = Result<T, ApiError>>,
{
    let end = Instant::now() + QUICK_DEADLINE;
    loop {
        match request().await {
            Err(error) if error.status() == Some(status) && Instant::now() < end => sleep(REPEAT_INTERVAL).await,
            answer => return answer,
        }
    }
}

/// Like [`unless_missing`], but also `None` if the object is being removed or is in use.
fn unless_gone<T>(answer: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    match answer {
        Err(error) if error.status() == Some(409) => Ok(None),
        other => unless_missing(other),
    }
}

/// `None` if the daemon answers that the object does not exist.
fn unless_missing<T>(answer: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    match answer {
        Err(error) if error.status() == Some(404) => Ok(None),
        other => other.map(Some),
    }
}

//! The containers of compose projects, by the API of Docker.

pub(super) use crate::runtime::docker_failure as failure;
use crate::runtime::trial;
use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, ContainerSummary, ContainerSummaryStateEnum, ContainerUpdateBody,
    EventMessage, RestartPolicy,
};
use bollard::query_parameters::{
    EventsOptions, InspectContainerOptions, InspectNetworkOptions, ListContainersOptions, ListImagesOptions,
    ListNetworksOptions, ListVolumesOptions, RemoveContainerOptions, RenameContainerOptions, StopContainerOptions,
    TagImageOptions,
};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use peat_agent_core::failure::{Cause, Failure};
use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The name of the project.
pub(super) const PROJECT: &str = "com.docker.compose.project";
/// The folder of the project. Only ours are in the agent's own folder, whatever their names are.
pub(super) const FOLDER: &str = "com.docker.compose.project.working_dir";
/// The name of the service.
const SERVICE: &str = "com.docker.compose.service";
/// `True` for containers of `docker compose run`.
const ONE_OFF: &str = "com.docker.compose.oneoff";

/// The kind of hook that a container runs. Such a container has no [`FOLDER`], and is kept if it fails.
const HOOK: &str = "com.docker.compose.hook";

/// The timeouts of requests. That of a stop is longer, because it includes the container's grace period.
const TIMEOUT: Duration = Duration::from_secs(120);
const STOP_TIMEOUT: Duration = Duration::from_secs(600);

/// A container of a compose project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Container {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) project: String,
    pub(super) folder: String,
    pub(super) service: String,
    pub(super) state: State,
    /// How often Docker has started it again. 0 until [`Engine::complete`].
    pub(super) restarts: u32,
    /// For one that has been up for less than an hour: since when, in seconds. 0 until [`Engine::complete`].
    pub(super) up_since: Option<i64>,
    /// The container whose network it uses.
    pub(super) network_of: Option<String>,
    /// Whether that one has started again or is gone, which leaves this one without a network. False until
    /// [`Engine::complete`].
    pub(super) is_cut_off: bool,
    /// Whether it is one of `docker compose run` or of a hook, beside those of the services.
    pub(super) is_one_off: bool,
}

/// The state of a container. The state of a project is the greatest of its containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum State {
    /// Never started.
    Created,
    /// Ended with success.
    Completed,
    Running,
    /// Its health check has not passed yet.
    Starting,
    Unhealthy,
    Paused,
    /// Failed with this exit code. Docker starts it again after a pause.
    Restarting(i64),
    /// Ended with this exit code, and stays so.
    Failed(i64),
    Removing,
}

impl State {
    /// Whether the container has processes, or gets some soon.
    pub(super) const fn is_up(self) -> bool {
        matches!(self, Self::Running | Self::Starting | Self::Unhealthy | Self::Paused | Self::Restarting(_))
    }

    /// Whether the container has run, and Docker does not start it again.
    pub(super) const fn has_ended(self) -> bool {
        matches!(self, Self::Completed | Self::Failed(_))
    }

    /// Whether the container does not do what it should.
    pub(super) const fn is_bad(self) -> bool {
        matches!(self, Self::Unhealthy | Self::Restarting(_) | Self::Failed(_))
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Created => f.write_str("created"),
            Self::Completed => f.write_str("completed"),
            Self::Running => f.write_str("running"),
            Self::Starting => f.write_str("starting"),
            Self::Unhealthy => f.write_str("unhealthy"),
            Self::Paused => f.write_str("paused"),
            Self::Restarting(code) => write!(f, "restarting after exit code {code}"),
            Self::Failed(code) => write!(f, "failed with exit code {code}"),
            Self::Removing => f.write_str("removing"),
        }
    }
}

/// Docker's API.
#[derive(Debug)]
pub(super) struct Engine {
    host: String,
}

impl Engine {
    /// Connects with each call, so that Docker may start later.
    pub(super) const fn new(host: String) -> Self {
        Self { host }
    }

    /// A client whose streams have no deadline.
    pub(super) fn client(&self) -> Result<Docker, Failure> {
        Ok(Docker::connect_with_host(&self.host).map_err(failure)?.with_timeout(STOP_TIMEOUT))
    }

    pub(super) async fn ping(&self) -> Result<(), Failure> {
        answer(TIMEOUT, self.client()?.ping()).await.map(drop)
    }

    /// The containers with a label, also those that do not run. `label`: a name, or `name=value`.
    pub(super) async fn containers(&self, label: &str) -> Result<Vec<Container>, Failure> {
        let options = ListContainersOptions { all: true, filters: Some(by_label(label)), ..Default::default() };
        let containers = answer(TIMEOUT, self.client()?.list_containers(Some(options))).await?;
        Ok(containers.into_iter().map(Container::from).collect())
    }

    /// Fills in what lists do not have.
    pub(super) async fn complete(&self, containers: &mut [Container]) -> Result<(), Failure> {
        for container in containers {
            if container.state.is_bad() || container.up_since.is_some() {
                let inspected = self.inspect(&container.id).await?;
                container.restarts = trial::restarts(&inspected);
                let started_at = start_time(inspected).map(OffsetDateTime::unix_timestamp);
                container.up_since = container.up_since.and(started_at);
            }
            if let Some(other) = container.network_of.as_ref().filter(|_| container.state.is_up()) {
                let (own, other) = (self.started_at(&container.id).await?, self.started_at(other).await?);
                container.is_cut_off = other.is_none() || other > own;
            }
        }
        Ok(())
    }

    /// In nanoseconds since the Unix epoch. None if there is no such container.
    async fn started_at(&self, container: &str) -> Result<Option<i128>, Failure> {
        Ok(start_time(self.inspect(container).await?).map(|time| time.unix_timestamp_nanos().max(0)))
    }

    /// Whether somebody has stopped or killed a container since its start, as far as Docker still has the event.
    pub(super) async fn was_killed(&self, container: &str) -> Result<bool, Failure> {
        /// HUP, USR1, USR2 and WINCH, which ask a program to reload.
        const HARMLESS: [&str; 4] = ["1", "10", "12", "28"];
        let Some(started_at) = self.started_at(container).await? else { return Ok(true) };
        let time = |nanos: i128| Some(format!("{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000));
        let now = crate::clock::since_epoch().as_nanos().cast_signed();
        let filters = [("container", container), ("event", "kill")]
            .map(|(name, value)| (name.to_owned(), vec![value.to_owned()]));
        let options =
            EventsOptions { since: time(started_at.min(now)), until: time(now), filters: Some(filters.into()) };
        let events: Vec<_> = answer(TIMEOUT, self.client()?.events(Some(options)).try_collect()).await?;
        let mut signals = events.into_iter().filter_map(|event| event.actor?.attributes?.remove("signal"));
        Ok(signals.any(|signal| !HARMLESS.contains(&signal.as_str())))
    }

    /// Stops a container in its own grace period.
    pub(super) async fn stop(&self, container: &str) -> Result<(), Failure> {
        let client = self.client()?;
        answer(STOP_TIMEOUT, unless_missing(client.stop_container(container, None::<StopContainerOptions>))).await
    }

    /// An empty answer if there is no such container.
    pub(super) async fn inspect(&self, container: &str) -> Result<ContainerInspectResponse, Failure> {
        let client = self.client()?;
        answer(TIMEOUT, unless_missing(client.inspect_container(container, None::<InspectContainerOptions>))).await
    }

    pub(super) async fn set_restart_policy(&self, container: &str, policy: RestartPolicy) -> Result<(), Failure> {
        let body = ContainerUpdateBody { restart_policy: Some(policy), ..Default::default() };
        answer(TIMEOUT, self.client()?.update_container(container, body)).await
    }

    /// Stops a container in its own grace period and removes it. Its volumes stay.
    pub(super) async fn remove_container(&self, container: &str) -> Result<(), Failure> {
        let client = self.client()?;
        self.stop(container).await?;
        let force = Some(RemoveContainerOptions { force: true, ..Default::default() });
        answer(TIMEOUT, unless_missing(client.remove_container(container, force))).await
    }

    /// Removes the networks that compose made for a project.
    pub(super) async fn remove_networks(&self, project: &str) -> Result<(), Failure> {
        let client = self.client()?;
        let options = ListNetworksOptions { filters: Some(by_label(&format!("{PROJECT}={project}"))) };
        for network in answer(TIMEOUT, client.list_networks(Some(options))).await? {
            let id = network.id.unwrap_or_default();
            answer(TIMEOUT, unless_missing(client.remove_network(&id))).await?;
        }
        Ok(())
    }

    /// Whether compose has created a volume for a project.
    pub(super) async fn has_volumes(&self, project: &str) -> Result<bool, Failure> {
        let options = ListVolumesOptions { filters: Some(by_label(&format!("{PROJECT}={project}"))) };
        let listed = answer(TIMEOUT, self.client()?.list_volumes(Some(options))).await?;
        Ok(listed.volumes.is_some_and(|volumes| !volumes.is_empty()))
    }

    pub(super) async fn rename(&self, container: &str, name: &str) -> Result<(), Failure> {
        answer(TIMEOUT, self.client()?.rename_container(container, RenameContainerOptions { name: name.to_owned() }))
            .await
    }

    /// Makes a name refer to the image with this id, if that still exists.
    pub(super) async fn tag(&self, id: &str, name: &str) -> Result<(), Failure> {
        let (repo, tag) = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, "latest"));
        let options = TagImageOptions { repo: Some(repo.to_owned()), tag: Some(tag.to_owned()) };
        answer(TIMEOUT, unless_missing(self.client()?.tag_image(id, Some(options)))).await
    }

    /// Whether Docker's default for logs has no limit. Docker shows its options only in a container, so one is created.
    pub(super) async fn keeps_all_output(&self) -> Result<bool, Failure> {
        let client = self.client()?;
        if answer(TIMEOUT, client.info()).await?.logging_driver.as_deref() != Some("json-file") {
            return Ok(false);
        }
        // Docker takes an empty image name for an empty file system.
        let body = ContainerCreateBody {
            image: Some(String::new()),
            cmd: Some(vec!["none".to_owned()]),
            ..Default::default()
        };
        // As a task, so that an interrupted step leaves no container.
        let probe = tokio::spawn(async move {
            let id = client.create_container(None, body).await?.id;
            let inspected = client.inspect_container(&id, None).await;
            client.remove_container(&id, None).await.and(inspected)
        });
        let inspected = tokio::time::timeout(TIMEOUT, probe).await.ok().and_then(|joined| joined.ok()?.ok());
        let options = inspected.and_then(|container| container.host_config?.log_config?.config);
        Ok(!options.is_some_and(|options| options.contains_key("max-size")))
    }

    /// Whether an image has a label, given as `name=value`.
    pub(super) async fn has_image_with(&self, label: &str) -> Result<bool, Failure> {
        let options = ListImagesOptions { filters: Some(by_label(label)), ..Default::default() };
        Ok(!answer(TIMEOUT, self.client()?.list_images(Some(options))).await?.is_empty())
    }

    pub(super) async fn has_image(&self, image: &str) -> Result<bool, Failure> {
        let client = self.client()?;
        let inspect = async { client.inspect_image(image).await.map(|_| true) };
        answer(TIMEOUT, unless_missing(inspect)).await
    }

    /// A text that changes when Docker has stopped all containers and started again. Docker recreates its default bridge
    /// at each start, unless live restore has kept the containers running.
    pub(super) async fn run_id(&self) -> Result<String, Failure> {
        let client = self.client()?;
        let inspect = async {
            let bridge = client.inspect_network("bridge", None::<InspectNetworkOptions>).await?;
            Ok(bridge.id.unwrap_or_default())
        };
        answer(TIMEOUT, unless_missing(inspect)).await
    }

    /// Events of containers with a label, from a time in seconds since the Unix epoch. Docker keeps the latest, so that
    /// none is lost until the stream is polled.
    pub(super) async fn events(
        &self,
        label: &str,
        since: i64,
        actions: &[&str],
    ) -> Result<BoxStream<'static, Result<Event, Failure>>, Failure> {
        self.ping().await?;
        let mut filters = by_label(label);
        filters.insert("type".to_owned(), vec!["container".to_owned()]);
        filters.insert("event".to_owned(), actions.iter().map(|&action| action.to_owned()).collect());
        let options = EventsOptions { since: Some(since.to_string()), until: None, filters: Some(filters) };
        let events = self.client()?.events(Some(options));
        Ok(events.map(|event| event.map(Event::from).map_err(failure)).boxed())
    }
}

/// Something that happened to a container.
#[derive(Debug, Default)]
pub(super) struct Event {
    pub(super) container: String,
    pub(super) folder: String,
    pub(super) service: String,
    /// In nanoseconds since the Unix epoch.
    pub(super) time: i64,
}

impl From<EventMessage> for Event {
    fn from(event: EventMessage) -> Self {
        let actor = event.actor.unwrap_or_default();
        let mut attributes = actor.attributes.unwrap_or_default();
        Self {
            container: actor.id.unwrap_or_default(),
            folder: attributes.remove(FOLDER).unwrap_or_default(),
            service: attributes.remove(SERVICE).unwrap_or_default(),
            time: event.time_nano.unwrap_or_default(),
        }
    }
}

/// A filter of Docker's lists and events.
fn by_label(label: &str) -> HashMap<String, Vec<String>> {
    HashMap::from([("label".to_owned(), vec![label.to_owned()])])
}

/// The default value if Docker answers that the object does not exist.
async fn unless_missing<T: Default>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    match call.await {
        Err(Error::DockerResponseServerError { status_code: 404, .. }) => Ok(T::default()),
        result => result,
    }
}

async fn answer<T>(timeout: Duration, call: impl Future<Output = Result<T, Error>>) -> Result<T, Failure> {
    match tokio::time::timeout(timeout, call).await {
        Ok(result) => result.map_err(failure),
        Err(_) => Err(Failure::new(Cause::Timeout, format!("docker: no answer within {} s", timeout.as_secs()))),
    }
}

fn start_time(container: ContainerInspectResponse) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(&container.state?.started_at?, &Rfc3339).ok()
}

impl From<ContainerSummary> for Container {
    fn from(container: ContainerSummary) -> Self {
        let status = container.status.unwrap_or_default();
        let state = State::new(container.state, &status);
        let mut labels = container.labels.unwrap_or_default();
        let mut label = |name| labels.remove(name).unwrap_or_default();
        Self {
            id: container.id.unwrap_or_default(),
            // Names with a second `/` are links of other containers.
            name: container
                .names
                .iter()
                .flatten()
                .find_map(|name| name.strip_prefix('/').filter(|name| !name.contains('/')))
                .unwrap_or_default()
                .to_owned(),
            project: label(PROJECT),
            folder: label(FOLDER),
            service: label(SERVICE),
            state,
            restarts: 0,
            up_since: (state.is_up() && !trial::is_settled(&status)).then_some(0),
            network_of: container
                .host_config
                .and_then(|host| Some(host.network_mode?.strip_prefix("container:")?.to_owned())),
            is_cut_off: false,
            is_one_off: label(ONE_OFF) == "True" || !label(HOOK).is_empty(),
        }
    }
}

impl State {
    /// Lists of containers have the exit code and the health only in `status`, a text for people, in parentheses.
    fn new(state: Option<ContainerSummaryStateEnum>, status: &str) -> Self {
        use ContainerSummaryStateEnum as Docker;
        let detail = status.split_once('(').and_then(|(_, rest)| rest.split_once(')')).map_or("", |(detail, _)| detail);
        // Dead containers have no code: Docker failed to remove them.
        let code = detail.parse().unwrap_or(-1);
        match state {
            Some(Docker::RUNNING | Docker::STOPPING) => match detail {
                "health: starting" => Self::Starting,
                "unhealthy" => Self::Unhealthy,
                _ => Self::Running,
            },
            Some(Docker::PAUSED) => Self::Paused,
            Some(Docker::RESTARTING) => Self::Restarting(code),
            Some(Docker::REMOVING) => Self::Removing,
            Some(Docker::EXITED | Docker::DEAD) if code == 0 => Self::Completed,
            Some(Docker::EXITED | Docker::DEAD) => Self::Failed(code),
            Some(Docker::CREATED | Docker::EMPTY) | None => Self::Created,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_read_from_lists_of_docker() {
        use ContainerSummaryStateEnum as Docker;
        for (state, status, expected) in [
            (Docker::CREATED, "Created", State::Created),
            (Docker::RUNNING, "Up 5 seconds", State::Running),
            (Docker::RUNNING, "Up About an hour (healthy)", State::Running),
            (Docker::RUNNING, "Up Less than a second (health: starting)", State::Starting),
            (Docker::RUNNING, "Up 3 days (unhealthy)", State::Unhealthy),
            (Docker::PAUSED, "Up 2 weeks (Paused)", State::Paused),
            (Docker::RESTARTING, "Restarting (3) 1 second ago", State::Restarting(3)),
            (Docker::EXITED, "Exited (0) 27 seconds ago", State::Completed),
            (Docker::EXITED, "Exited (137) 4 months ago", State::Failed(137)),
            (Docker::REMOVING, "Removal In Progress", State::Removing),
            (Docker::DEAD, "Dead", State::Failed(-1)),
        ] {
            assert_eq!(State::new(Some(state), status), expected, "{status}");
        }
    }
}

//! The containers of compose projects, as Docker reports them.

use crate::runtime::client::{Client, Volumes, filters, name_of, restarts_of, start_of};
use crate::runtime::health_check_period;
use bollard::models::{ContainerCreateBody, ContainerSummary, ContainerSummaryStateEnum, EventMessage};
use futures::future::ready;
use futures::stream::{BoxStream, StreamExt as _};
use peat_agent_core::failure::Failure;
use peat_agent_core::record::Time;
use std::fmt;
use std::time::Duration;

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

/// The network modes of Docker and Podman that name no network of a project.
const BUILT_IN_NETWORKS: [&str; 8] = ["", "none", "host", "bridge", "default", "private", "pasta", "slirp4netns"];

/// The longest grace period that a stop waits for.
const GRACE: Duration = Duration::from_secs(300);

/// A container of a compose project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Container {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) project: String,
    pub(super) folder: String,
    pub(super) service: String,
    pub(super) state: State,
    /// How often Docker has started it again. 0 until [`complete`].
    pub(super) restarts: u32,
    /// The exit code before the latest of those starts, if that was recent. None until [`complete`].
    pub(super) last_exit_code: Option<i64>,
    /// For one that has been up for less than an hour: since when. 0 until [`complete`].
    pub(super) up_since: Option<Time>,
    /// The container whose network it uses.
    pub(super) network_of: Option<String>,
    /// Whether it runs, and that other container has started again or is gone. False until [`complete`].
    pub(super) is_cut_off: bool,
    /// The number of networks that it is connected to. None if it needs none of a project.
    pub(super) networks: Option<usize>,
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

/// The containers with a label, also those that do not run. `label`: a name, or `name=value`.
pub(super) async fn list(client: &Client, label: &str) -> Result<Vec<Container>, Failure> {
    Ok(client.containers(filters([("label", label)])).await?.into_iter().map(Container::from).collect())
}

/// Fills in what lists do not have. `inspects_all`: also for containers that have been up for an hour or longer.
pub(super) async fn complete(client: &Client, containers: &mut [Container], inspects_all: bool) -> Result<(), Failure> {
    for container in containers {
        if container.state.is_bad() || container.up_since.is_some() || inspects_all && container.state.is_up() {
            let inspected = client.inspect(&container.id).await?.unwrap_or_default();
            // Docker announces an exit before its list shows it.
            let ended = inspected.state.as_ref().filter(|it| it.running == Some(false) && container.state.is_up());
            match ended.and_then(|state| state.exit_code) {
                Some(0) => container.state = State::Completed,
                Some(code) => container.state = State::Failed(code),
                None => {}
            }
            container.restarts = restarts_of(&inspected);
            if container.restarts > 0 && container.up_since.is_some() && !container.state.is_bad() {
                container.last_exit_code = client.last_exit_code(&container.id).await;
            }
            container.up_since = container.state.is_up().then(|| Time(start_of(&inspected).as_millis() as u64));
        }
        if container.state.is_up()
            && let Some(other) = container.network_of.as_ref()
        {
            let own = started_at(client, &container.id).await?;
            let other = started_at(client, other).await?;
            container.is_cut_off = other.is_none() || other > own;
        }
    }
    Ok(())
}

/// None if there is no such container.
async fn started_at(client: &Client, id: &str) -> Result<Option<Duration>, Failure> {
    Ok(client.inspect(id).await?.as_ref().map(start_of))
}

impl Container {
    /// Whether somebody has stopped or killed it since its start, as far as Docker still has the event.
    pub(super) async fn was_killed(&self, client: &Client) -> Result<bool, Failure> {
        /// HUP, USR1, USR2 and WINCH, which ask a program to reload.
        const HARMLESS: [&str; 4] = ["1", "10", "12", "28"];
        let Some(started_at) = started_at(client, &self.id).await? else { return Ok(true) };
        let signals = client.past_events(&self.id, "kill", started_at, "signal").await?;
        Ok(signals.iter().any(|signal| !HARMLESS.contains(&signal.as_str())))
    }

    /// Whether it runs with fewer networks than its service `declares`. Compose disconnects containers from a network
    /// that it replaces, and does not connect them again if that fails.
    pub(super) fn lacks_network(&self, declares: usize) -> bool {
        self.is_cut_off || self.state.is_up() && self.networks.is_some_and(|connected| connected < declares.max(1))
    }

    /// Stops it in its own grace period.
    pub(super) async fn stop(&self, client: &Client) -> Result<(), Failure> {
        client.stop(&self.id, GRACE).await
    }

    /// Stops and removes it. Its volumes stay.
    pub(super) async fn remove(&self, client: &Client) -> Result<(), Failure> {
        self.stop(client).await?;
        client.remove(&self.id, Volumes::Keep).await
    }

    pub(super) fn is_among(&self, others: &[Self]) -> bool {
        others.iter().any(|other| other.id == self.id)
    }
}

/// Whether Docker's default for logs has no limit. Docker shows its options only in a container, so one is created.
pub(super) async fn keeps_all_output(client: &Client) -> Result<bool, Failure> {
    if client.info().await?.logging_driver.as_deref() != Some("json-file") {
        return Ok(false);
    }
    // Docker takes an empty image name for an empty file system.
    let body =
        ContainerCreateBody { image: Some(String::new()), cmd: Some(vec!["none".to_owned()]), ..Default::default() };
    let client = client.clone();
    // As a task, so that an interrupted step leaves no container.
    let probe = tokio::spawn(async move {
        let id = client.create_once("", body).await.ok()?;
        let inspected = client.inspect(&id).await;
        client.remove(&id, Volumes::Keep).await.and(inspected).ok()?
    });
    let options = probe.await.ok().and_then(|container| container?.host_config?.log_config?.config);
    Ok(!options.is_some_and(|options| options.contains_key("max-size")))
}

/// Events of containers with a label, from a time since the Unix epoch until the connection ends.
pub(super) fn events(
    client: &Client,
    label: &str,
    since: Duration,
    actions: &[&str],
) -> Result<BoxStream<'static, Event>, Failure> {
    let wanted = filters(actions.iter().map(|action| ("event", *action)).chain([("label", label)]));
    let events = client.events(wanted, since, None)?.take_while(|event| ready(event.is_ok()));
    Ok(events.filter_map(|event| ready(event.ok().map(Event::from))).boxed())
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

impl From<ContainerSummary> for Container {
    fn from(container: ContainerSummary) -> Self {
        let name = name_of(&container);
        let status = container.status.unwrap_or_default();
        let state = State::new(container.state, &status);
        let mut labels = container.labels.unwrap_or_default();
        let mut label = |name| labels.remove(name).unwrap_or_default();
        let mode = container.host_config.and_then(|host| host.network_mode).unwrap_or_default();
        let needs_network = !mode.contains(':') && !BUILT_IN_NETWORKS.contains(&mode.as_str());
        let networks = if needs_network { container.network_settings.and_then(|it| it.networks) } else { None };
        Self {
            id: container.id.unwrap_or_default(),
            name,
            project: label(PROJECT),
            folder: label(FOLDER),
            service: label(SERVICE),
            state,
            restarts: 0,
            last_exit_code: None,
            up_since: (state.is_up() && !health_check_period::is_settled(&status)).then_some(Time(0)),
            network_of: mode.strip_prefix("container:").map(str::to_owned),
            is_cut_off: false,
            networks: networks.map(|networks| networks.len()),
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

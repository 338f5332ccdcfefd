//! The agent's one client of Docker's API. Each request has a deadline.

mod containers;
mod error;
mod images;
mod podman;
mod resources;

pub(crate) use containers::{Volumes, name_of, restarts_of, start_of};
pub(crate) use error::{ApiError, Request, cause_by_text};

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{EventMessage, SystemInfo, SystemVersion};
use bollard::query_parameters::EventsOptions;
use futures::stream::{BoxStream, StreamExt as _};
use peat_agent_core::failure::Failure;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::timeout;

/// For requests that Docker answers from memory. They show whether it hangs.
const QUICK_DEADLINE: Duration = Duration::from_secs(10);

/// For all other requests. They write to a disk, or wait for the lock of a container: on an SD card, that takes minutes.
const DEADLINE: Duration = Duration::from_secs(300);

/// A filter of Docker's lists and events.
pub(crate) type Filters = HashMap<String, Vec<String>>;

/// A filter of names and values. A list has what matches all labels, and one value of each other name.
pub(crate) fn filters<'a>(pairs: impl IntoIterator<Item = (&'a str, impl ToString)>) -> Filters {
    let mut filters = Filters::new();
    for (name, value) in pairs {
        filters.entry(name.to_owned()).or_default().push(value.to_string());
    }
    filters
}

/// Connects for each request, so that the daemon may start later and restart at any time.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    /// As in `DOCKER_HOST`.
    host: String,
}

impl Client {
    pub(crate) fn new(host: &str) -> Self {
        Self { host: host.to_owned() }
    }

    pub(crate) async fn ping(&self) -> Result<(), Failure> {
        let answer = self.send(QUICK_DEADLINE, async |docker| docker.ping().await).await;
        answer.map(drop).map_err(|error| error.during(Request::Other, "ping"))
    }

    pub(crate) async fn version(&self) -> Result<SystemVersion, Failure> {
        self.call("ask for the version", async |docker| docker.version().await).await
    }

    pub(crate) async fn is_podman(&self) -> Result<bool, Failure> {
        Ok(self.version().await?.components.into_iter().flatten().any(|part| part.name.starts_with("Podman")))
    }

    pub(crate) async fn info(&self) -> Result<SystemInfo, Failure> {
        self.call("ask for the settings of Docker", async |docker| docker.info().await).await
    }

    /// Events of containers from a time since the Unix epoch. Docker keeps the latest, so that none is lost until the
    /// stream is polled. Without `until`, the stream ends with the connection.
    pub(crate) fn events(
        &self,
        mut filters: Filters,
        since: Duration,
        until: Option<Duration>,
    ) -> Result<BoxStream<'static, Result<EventMessage, Failure>>, Failure> {
        let failure = |error: ApiError| error.during(Request::Other, "watch containers");
        let time = |time: Duration| format!("{}.{:09}", time.as_secs(), time.subsec_nanos());
        filters.insert("type".to_owned(), vec!["container".to_owned()]);
        filters.get_mut("event").into_iter().for_each(podman::add_event_names);
        let options = EventsOptions { since: Some(time(since)), until: until.map(time), filters: Some(filters) };
        let events = self.connect(DEADLINE).map_err(failure)?.events(Some(options));
        Ok(events.map(move |event| event.map_err(|error| failure(error.into()))).boxed())
    }

    /// Sends a request whose errors have no special meaning. `action` is for people.
    async fn call<T>(&self, action: &str, request: impl AsyncFnOnce(Docker) -> Result<T, Error>) -> Result<T, Failure> {
        self.send(DEADLINE, request).await.map_err(|error| error.during(Request::Other, action))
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
        Ok(Docker::connect_with_host(&self.host)?.with_timeout(deadline))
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

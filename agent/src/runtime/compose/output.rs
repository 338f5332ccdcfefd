//! The output of a project: that of all its containers.

use super::engine::{Engine, failure};
use crate::runtime::{LogOptions, LogPart, LogStream};
use bollard::Docker;
use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::query_parameters::LogsOptions;
use futures::{StreamExt as _, future, stream};
use peat_agent_core::failure::Failure;

const NANOS: i64 = 1_000_000_000;

/// The output of the containers with a label, in order for each of them. Like `docker compose logs`, `tail` counts the
/// lines of each. Also follows containers that start later.
pub(super) async fn logs(engine: &Engine, label: &str, options: LogOptions) -> Result<LogStream, Failure> {
    let client = engine.client()?;
    let present = engine.containers(label).await?;
    let listed_at = crate::clock::since_epoch().as_nanos();
    let listed_at = i64::try_from(listed_at).unwrap_or(i64::MAX);

    let present = present.into_iter().map(move |container| (container.id, container.service, options));
    let mut sources = stream::iter(present).boxed();
    if options.follow {
        let starts = engine.events(label, listed_at / NANOS, &["start"]).await?;
        let starts = starts.take_while(|event| future::ready(event.is_ok()));
        let later = starts.filter_map(move |event| {
            let event = event.ok().filter(|event| event.time > listed_at);
            let options = |since| LogOptions { tail: None, since, ..options };
            future::ready(event.map(|event| (event.container, event.service, options(event.time / NANOS))))
        });
        sources = sources.chain(later).boxed();
    }
    let parts = move |(id, service, options): (String, String, LogOptions)| read(&client, &id, service, options);
    Ok(sources.flat_map_unordered(None, parts).boxed())
}

fn read(client: &Docker, container: &str, service: String, options: LogOptions) -> LogStream {
    let options = LogsOptions {
        follow: options.follow,
        stdout: true,
        stderr: true,
        since: options.since.try_into().unwrap_or_default(),
        tail: options.tail.map_or_else(|| "all".to_owned(), |lines| lines.to_string()),
        ..Default::default()
    };
    let part = move |output| match output {
        Ok(output) => {
            let is_stderr = matches!(output, LogOutput::StdErr { .. });
            Some(Ok(LogPart { data: LogOutput::into_bytes(output), is_stderr, service: service.clone() }))
        }
        // Removed since it was listed.
        Err(Error::DockerResponseServerError { status_code: 404 | 409, .. }) => None,
        Err(error) => Some(Err(failure(error))),
    };
    client.logs(container, Some(options)).filter_map(move |output| future::ready(part(output))).boxed()
}

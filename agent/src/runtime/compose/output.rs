//! The output of a project: that of all its containers.

use super::container;
use crate::runtime::client::Client;
use crate::runtime::{LogOptions, LogPart, LogStream};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use peat_agent_core::failure::Failure;

const NANOS: i64 = 1_000_000_000;

/// The output of the containers with a label, in order for each of them. Like `docker compose logs`, `tail` counts the
/// lines of each. Also follows containers that start later.
pub(super) async fn logs(client: &Client, label: &str, options: LogOptions) -> Result<LogStream, Failure> {
    let present = container::list(client, label).await?;
    let listed_at = crate::clock::since_epoch();

    let present = present.into_iter().map(move |container| (container.id, container.service, options));
    let mut sources = stream::iter(present).boxed();
    if options.follow {
        let later = container::events(client, label, listed_at, &["start"])?;
        let later = later
            .map(move |it| (it.container, it.service, LogOptions { tail: None, since: it.time / NANOS, ..options }));
        sources = sources.chain(later).boxed();
    }
    let client = client.clone();
    let parts = move |(id, service, options): (String, String, LogOptions)| {
        let parts = stream::once(future::ready(client.logs(&id, options))).try_flatten();
        parts.map_ok(move |part| LogPart { service: service.clone(), ..part }).boxed()
    };
    Ok(sources.flat_map_unordered(None, parts).boxed())
}

//! Starts, stops, renames and removes containers.

use super::containers::{Containers, previous_name};
use super::retained::RetainedVolumes;
use super::takeover::is_foreign;
use super::{instance, labels, settings, volumes};
use crate::runtime::anonymous_volumes;
use crate::runtime::client::{Client, Volumes, filters, name_of, restarts_of};
use bollard::models::ContainerInspectResponse;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::{Container as Spec, Restart, Spec as AnySpec};
use std::time::Duration;

/// Docker's grace period for a container that has none.
const DEFAULT_GRACE: i64 = 10;

/// Starts a container with the restart policy of its spec.
pub(super) async fn start(client: &Client, id: &str) -> Result<(), Failure> {
    let inspected = client.inspect(id).await?.unwrap_or_default();
    let spec = spec(&inspected).unwrap_or_default();
    let has_anonymous_volumes = !anonymous_volumes(&inspected).is_empty();
    let policy = inspected.host_config.as_ref().and_then(|host| host.restart_policy.as_ref());
    if policy != Some(&settings::restart_policy(spec.restart)) && !instance::keeps_policy(&inspected) {
        client.set_restart_policy(id, &settings::restart_policy(spec.restart)).await?;
    }
    let mut started = client.start(id).await;
    // Remove one that can never start, so that the next attempt recreates it, unless that would lose anonymous volumes.
    if started.as_ref().is_err_and(|failure| failure.cause == Cause::Drift) && !has_anonymous_volumes {
        client.remove(id, Volumes::Keep).await?;
    }
    let ports = settings::host_ports(&spec);
    if let Err(failure) = &mut started
        && failure.cause == Cause::PortInUse
        && !ports.is_empty()
        && let Ok(owners) = client
            .containers(filters(ports.iter().map(|port| ("publish", port.as_str())).chain([("status", "running")])))
            .await
    {
        let owners: Vec<_> = owners.iter().map(name_of).collect();
        failure.message += &match owners.as_slice() {
            [] => "; a process outside of Docker has it".to_owned(),
            owners => format!("; owner: {}", owners.join(", ")),
        };
    }
    started
}

/// Stops a container, so that it stays stopped when Docker restarts.
pub(super) async fn stop(client: &Client, id: &str) -> Result<(), Failure> {
    let inspected = client.inspect(id).await?.unwrap_or_default();
    let never = settings::restart_policy(Restart::No);
    let policy = if instance::keeps_policy(&inspected) { Ok(()) } else { client.set_restart_policy(id, &never).await };
    let grace = inspected.config.and_then(|config| config.stop_timeout).unwrap_or(DEFAULT_GRACE);
    client.stop(id, Duration::from_secs(grace.try_into().unwrap_or_default())).await?;
    // Docker refuses the change while it has not noticed that a container has ended. After the stop it has.
    if policy.is_err() { client.set_restart_policy(id, &never).await } else { Ok(()) }
}

/// Renames a container. Docker 20.10 cannot rename one that waits for its restart, so that one stops meanwhile.
pub(super) async fn rename(client: &Client, id: &str, name: &str) -> Result<(), Failure> {
    let Err(failure) = client.rename(id, name).await else { return Ok(()) };
    if failure.cause != Cause::Internal || client.inspect(id).await?.is_none_or(|it| restarts_of(&it) == 0) {
        return Err(failure);
    }
    stop(client, id).await?;
    let renamed = client.rename(id, name).await;
    renamed.and(start(client, id).await)
}

/// Removes everything of a workload but the volumes that outlive it.
pub(super) async fn remove(
    client: &Client,
    retained: &RetainedVolumes,
    node: &str,
    id: &WorkloadId,
) -> Result<(), Failure> {
    let mut unnamed = Vec::new();
    for container in Containers::find(client, node, id).await?.all() {
        if let Some(inspected) = client.inspect(&container.id).await? {
            let volumes = spec(&inspected).unwrap_or_default().volumes;
            volumes::record_uses(client, retained, id, &volumes).await?;
            unnamed.extend(anonymous_volumes(&inspected).into_values());
        }
        stop(client, &container.id).await?;
        client.remove(&container.id, Volumes::Remove).await?;
    }
    for volume in unnamed {
        client.remove_volume(&volume).await?;
    }
    volumes::remove(client, retained, node, id, |_| true).await
}

/// Lets a container run again whose takeover was interrupted by a delete.
pub(super) async fn give_back(client: &Client, id: &WorkloadId) -> Result<(), Failure> {
    let Some(old) = client.inspect(&previous_name(id)).await?.filter(is_foreign).and_then(|old| old.id) else {
        return Ok(());
    };
    client.start(&old).await?;
    rename(client, &old, id.as_str()).await
}

/// The spec that a container was made from.
fn spec(container: &ContainerInspectResponse) -> Option<Spec> {
    match labels::record(container)?.intent.spec {
        AnySpec::Container(spec) => Some(spec),
        _ => None,
    }
}

//! Starts, stops and removes containers.

use super::client::{Client, Volumes};
use super::containers::Containers;
use super::{anonymous, instance, settings, volumes};
use crate::runtime::has_lost_network;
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
    let has_anonymous_volumes = !anonymous::of(&inspected).is_empty();
    let policy = inspected.host_config.as_ref().and_then(|host| host.restart_policy.as_ref());
    if policy != Some(&settings::restart_policy(spec.restart)) && !instance::keeps_policy(&inspected) {
        client.set_restart_policy(id, spec.restart).await?;
    }
    let mut started = client.start(id).await;
    // A Docker that was killed during a start can leave a task in containerd, and then never starts this container.
    // Nor does it start one whose network was removed, even if there is a new one of that name.
    // Remove it so that the next attempt recreates it, unless that would lose anonymous volumes.
    let is_stuck = |failure: &Failure| {
        failure.message.contains(&format!("task {id}: already exists")) || has_lost_network(&failure.message)
    };
    if started.as_ref().is_err_and(is_stuck) && !has_anonymous_volumes {
        client.remove(id, Volumes::Keep).await?;
    }
    let ports = settings::host_ports(&spec);
    if let Err(failure) = &mut started
        && failure.cause == Cause::PortInUse
        && !ports.is_empty()
        && let Ok(owners) = client.publishers(ports).await
    {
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
    let policy =
        if instance::keeps_policy(&inspected) { Ok(()) } else { client.set_restart_policy(id, Restart::No).await };
    let grace = inspected.config.and_then(|config| config.stop_timeout).unwrap_or(DEFAULT_GRACE);
    client.stop(id, Duration::from_secs(grace.try_into().unwrap_or_default())).await?;
    // Docker refuses the change while it has not noticed that a container has ended. After the stop it has.
    if policy.is_err() { client.set_restart_policy(id, Restart::No).await } else { Ok(()) }
}

/// Removes everything of a workload but the volumes that outlive it.
pub(super) async fn remove(client: &Client, id: &WorkloadId) -> Result<(), Failure> {
    let (mut retained, mut unnamed) = (Vec::new(), Vec::new());
    for container in Containers::find(client, id).await?.all() {
        if let Some(inspected) = client.inspect(&container.id).await? {
            let volumes = spec(&inspected).unwrap_or_default().volumes;
            retained
                .extend(volumes.into_iter().filter(|volume| !volume.delete_with_workload).map(|volume| volume.name));
            unnamed.extend(anonymous::of(&inspected).into_values());
        }
        stop(client, &container.id).await?;
        client.remove(&container.id, Volumes::Remove).await?;
    }
    for volume in unnamed {
        client.remove_volume(&volume).await?;
    }
    volumes::remove(client, id, |name| !retained.contains(name)).await
}

/// The spec that a container was made from.
fn spec(container: &ContainerInspectResponse) -> Option<Spec> {
    match instance::record(container)?.intent.spec {
        AnySpec::Container(spec) => Some(spec),
        _ => None,
    }
}

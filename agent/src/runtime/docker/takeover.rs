//! Finds a container that no agent has created, and checks that a workload can replace it without losing data.

use super::containers::Container;
use super::labels;
use crate::runtime::client::Client;
use crate::runtime::{endpoints, is_anonymous};
use bollard::models::{ContainerInspectResponse, ContainerSummaryStateEnum as State};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::Container as Spec;
use std::collections::BTreeMap;
use std::path::Path;

/// Compose would create such a container again.
const COMPOSE_PROJECT: &str = "com.docker.compose.project";

/// The container of this name, if it belongs to no agent and no compose project.
///
/// # Errors
/// The workload may not replace it: its spec does not say so, and the Persys agent did not run it for this workload.
pub(super) async fn find(
    client: &Client,
    id: &WorkloadId,
    spec: &Spec,
    name: &str,
) -> Result<Option<Container>, Failure> {
    let Some(found) = client.inspect(name).await? else { return Ok(None) };
    // Docker also finds a container by the beginning of its id.
    let has_name = found.name.as_deref().is_some_and(|it| it.trim_start_matches('/') == name);
    if !has_name || !is_standalone(&found) {
        return Ok(None);
    }
    if name == id.as_str() && !spec.options.take_over && labels::get(&found, labels::PERSYS_WORKLOAD) != Some(name) {
        let message = format!("the agent did not create the container {name}: remove it, or write `take_over: true`");
        return Err(Failure::new(Cause::Conflict, message));
    }
    let is_running = found.state.is_some_and(|state| state.running == Some(true));
    let state = if is_running { State::RUNNING } else { State::EXITED };
    Ok(found.id.map(|found| Container {
        id: found,
        name: name.to_owned(),
        workload: id.clone(),
        state,
        status: String::new(),
    }))
}

/// Whether a container belongs neither to an agent nor to a compose project.
fn is_standalone(container: &ContainerInspectResponse) -> bool {
    is_foreign(container) && labels::get(container, COMPOSE_PROJECT).is_none()
}

pub(super) fn is_foreign(container: &ContainerInspectResponse) -> bool {
    labels::get(container, labels::NODE).is_none()
}

/// Checks that the spec has the networks of the old container, and all that it can write to. Returns the folders of the
/// host that become managed volumes, by the name of the volume: the Persys agent keeps its volumes in such folders.
pub(super) fn check(spec: &Spec, old: &ContainerInspectResponse) -> Result<BTreeMap<String, String>, Failure> {
    let mut folders = BTreeMap::new();
    let is_same = |a: &str, b: &str| Path::new(a) == Path::new(b);
    for mount in old.mounts.iter().flatten().filter(|mount| mount.rw != Some(false)) {
        let [name, source, path] =
            [&mount.name, &mount.source, &mount.destination].map(|it| it.as_deref().unwrap_or_default());
        let volume = spec.volumes.iter().find(|volume| is_same(&volume.path, path));
        let is_kept = match (mount.typ.as_deref(), volume) {
            (Some("volume"), _) => {
                let is_inherited = is_anonymous(name) && !spec.mounts_at(path);
                is_inherited || volume.is_some_and(|volume| volume.name == name)
            }
            (Some("bind"), Some(volume)) => {
                folders.extend((volume.driver == "local").then(|| (volume.name.clone(), source.to_owned())));
                true
            }
            (Some("bind"), None) => {
                spec.mounts.iter().any(|it| is_same(&it.host_path, source) && is_same(&it.container_path, path))
                    || spec.options.files.iter().any(|file| file.path == path)
            }
            _ => true,
        };
        if !is_kept {
            let (source, key) = if name.is_empty() { (source, "volumes") } else { (name, "managed_volumes") };
            return Err(refusal(&format!("it has {source} at {path}: add that to `{key}`")));
        }
    }
    let options = |name: &str| spec.options.network_options.get(name).cloned().unwrap_or_default();
    let lost = endpoints::lost(old, |name| spec.networks.iter().any(|it| it == name).then(|| options(name)));
    if !lost.is_empty() {
        return Err(refusal(&format!("it has {}: add that to `networks` and `network_options`", lost.join(", "))));
    }
    Ok(folders)
}

pub(super) fn refusal(reason: &str) -> Failure {
    Failure {
        is_final: true,
        ..Failure::new(Cause::Conflict, format!("the container is not taken over, because {reason}"))
    }
}

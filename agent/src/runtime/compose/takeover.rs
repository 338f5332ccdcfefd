//! Decides whether a workload may replace the containers of a project in another folder, and whether all data stays.

use super::container::Container;
use super::folder::Folder;
use super::model::Model;
use super::program::ComposeFile;
use crate::runtime::client::Client;
use crate::runtime::{endpoints, is_anonymous};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::Compose;
use std::fs;
use std::path::Path;

/// Has a folder for each project of the Persys agent.
const PERSYS_DIR: &str = "/var/lib/persys/compose";

/// Whether the workload may replace this container. One of another workload or agent is never replaced.
pub(super) fn is_allowed(id: &WorkloadId, spec: &Compose, container: &Container) -> bool {
    let folder = Path::new(&container.folder);
    (spec.take_over || folder == Path::new(PERSYS_DIR).join(id.as_str())) && !Folder::is_of_an_agent(folder)
}

/// Fails unless the project has the service of each old container, with its networks and all that it can write to.
pub(super) async fn check(
    client: &Client,
    old: &[Container],
    model: &Model,
    file: &ComposeFile<'_>,
) -> Result<(), Failure> {
    let refusal = |reason: String| Failure {
        is_final: true,
        ..Failure::new(Cause::Conflict, format!("the project is not taken over, because {reason}"))
    };
    for Container { id, service: name, .. } in old {
        let service =
            model.services.get(name).ok_or_else(|| refusal(format!("its service {name} would be removed")))?;
        let inspected = client.inspect(id).await?.unwrap_or_default();
        let lost = endpoints::lost(&inspected, |network| model.network_options(&file.name, name, network));
        if !lost.is_empty() {
            return Err(refusal(format!(
                "its service {name} has {}: write that into the compose file",
                lost.join(", ")
            )));
        }
        for mount in inspected.mounts.into_iter().flatten().filter(|mount| mount.rw != Some(false)) {
            let [volume, folder, path] = [mount.name, mount.source, mount.destination].map(Option::unwrap_or_default);
            let (is_kept, source) = match (mount.typ.as_deref(), service.source_at(&path)) {
                (Some("volume"), Some(key)) => (model.volume_name(&file.name, key) == volume, &volume),
                // Compose passes anonymous volumes on to the new container.
                (Some("volume"), None) => (is_anonymous(&volume), &volume),
                (Some("bind"), new) => {
                    (new.is_some_and(|new| keeps_data(Path::new(&folder), Path::new(new), file.folder)), &folder)
                }
                _ => continue,
            };
            if !is_kept {
                let reason = format!("its service {name} has {source} at {path}: write that into the compose file");
                return Err(refusal(reason));
            }
        }
    }
    Ok(())
}

/// Whether a container loses no data if its bind mount moves from `old` to `new`: the path is the same, or the files of
/// the order in the directory `project` are a copy.
fn keeps_data(old: &Path, new: &Path, project: &Path) -> bool {
    new == old || new.starts_with(project) && is_copy(old, new)
}

/// Whether the files of the order have all that is at `old`. They are small, so the comparison ends early otherwise.
fn is_copy(old: &Path, new: &Path) -> bool {
    match (fs::read_dir(old), fs::metadata(old), fs::metadata(new)) {
        (Ok(mut entries), ..) => {
            entries.all(|entry| entry.is_ok_and(|it| is_copy(&it.path(), &new.join(it.file_name()))))
        }
        (_, Ok(a), Ok(b)) if a.is_file() && a.len() == b.len() => {
            fs::read(old).is_ok_and(|it| Some(it) == fs::read(new).ok())
        }
        _ => false,
    }
}

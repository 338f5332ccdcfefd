//! Volumes that the agent creates for its containers.

use super::retained::{RetainedVolumes, VolumeUse};
use super::takeover::refusal;
use super::{Nfs, labels};
use crate::runtime::client::{Client, Request};
use bollard::models::VolumeCreateRequest;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::Record;
use peat_agent_core::spec::{Container, Volume};
use std::collections::{BTreeMap, HashMap};

/// Creates the volumes of a spec that do not exist. `folders`: those that are a folder of the host, by name.
pub(super) async fn create(
    client: &Client,
    retained: &RetainedVolumes,
    node: &str,
    nfs: Option<&Nfs>,
    record: &Record,
    spec: &Container,
    folders: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    for volume in &spec.volumes {
        let folder = folders.get(&volume.name);
        let bind = |folder| {
            [("type", "none"), ("o", "bind"), ("device", folder)].map(|it: (&str, &str)| (it.0.into(), it.1.into()))
        };
        let mut options = folder.map_or_else(|| driver_options(volume, nfs), |folder| Ok(bind(folder).into()))?;
        let request = |options| VolumeCreateRequest {
            name: Some(volume.name.clone()),
            driver_opts: Some(options),
            labels: Some(labels::of_volume(record, node, volume.delete_with_workload)),
            ..Default::default()
        };
        retained.forget_if_removed(client, &volume.name).await?;
        let mut answer = client.create_volume(request(options.clone())).await;
        // Docker limits the size on few file systems only, and refuses it on the others.
        if answer.as_ref().is_err_and(|error| error.status() == Some(400)) && options.remove("size").is_some() {
            answer = client.create_volume(request(options)).await;
        }
        let created =
            answer.map_err(|error| error.during(Request::Other, &format!("create the volume {}", volume.name)))?;
        if let Some(folder) = folder.filter(|folder| created.options.get("device") != Some(folder)) {
            return Err(refusal(&format!("its data is in {folder}, and there is another volume {}", volume.name)));
        }
    }
    record_uses(client, retained, &record.id, &spec.volumes).await
}

/// Records that a workload uses these volumes.
pub(super) async fn record_uses(
    client: &Client,
    retained: &RetainedVolumes,
    workload: &WorkloadId,
    volumes: &[Volume],
) -> Result<(), Failure> {
    let mut uses = Vec::new();
    for volume in volumes {
        let deleted_with = volume.delete_with_workload.then_some(workload);
        uses.push(VolumeUse { name: volume.name.clone(), deleted_with });
    }
    retained.record(client, &uses).await
}

/// Options of Docker's driver `local`, which also mounts NFS.
fn driver_options(volume: &Volume, nfs: Option<&Nfs>) -> Result<HashMap<String, String>, Failure> {
    let options = match (volume.driver.as_str(), nfs) {
        ("nfs", Some(nfs)) => vec![
            ("type", "nfs".to_owned()),
            ("o", format!("addr={}{}{}", nfs.server, if nfs.options.is_empty() { "" } else { "," }, nfs.options)),
            ("device", format!(":{}/{}", nfs.export.trim_end_matches('/'), volume.name)),
        ],
        ("nfs", None) => {
            let reason = "the agent's configuration has no NFS server";
            return Err(Failure::new(Cause::Internal, format!("create the volume {}: {reason}", volume.name)));
        }
        _ if volume.size_gb > 0 => vec![("size", format!("{}G", volume.size_gb))],
        _ => Vec::new(),
    };
    Ok(options.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// Removes the volumes that are deleted with their workload, unless they are retained, or another container uses them.
/// `may_remove` is false for volumes whose deletion the last spec does not ask for.
pub(super) async fn remove(
    client: &Client,
    retained: &RetainedVolumes,
    node: &str,
    id: &WorkloadId,
    may_remove: impl Fn(&String) -> bool,
) -> Result<(), Failure> {
    for volume in client.volumes(labels::own(node, Some(id))).await? {
        let is_marked = volume.labels.get(labels::DELETE_WITH_WORKLOAD).is_some_and(|value| value == "true");
        if !is_marked || !may_remove(&volume.name) {
            continue;
        }
        if retained.contains(&volume.name).await? {
            tracing::info!(workload = %id, volume = volume.name, "kept a volume that was shared or retained");
        } else {
            client.remove_volume(&volume.name).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nfs_volumes_are_folders_of_the_export() {
        let volume = Volume {
            name: "data".to_owned(),
            path: "/data".to_owned(),
            driver: "nfs".to_owned(),
            size_gb: 1,
            read_only: false,
            delete_with_workload: false,
        };
        let nfs = Nfs { server: "10.0.0.1".to_owned(), export: "/exports/".to_owned(), options: "vers=4.1".to_owned() };
        let options = driver_options(&volume, Some(&nfs)).unwrap();
        assert_eq!((options["o"].as_str(), options["device"].as_str()), ("addr=10.0.0.1,vers=4.1", ":/exports/data"));
        assert!(driver_options(&volume, None).unwrap_err().message.contains("no NFS server"));
    }
}

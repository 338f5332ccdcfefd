//! Labels by which the agent finds its containers and volumes.

pub(super) use crate::runtime::label::{NODE, RECORD, REVISION, SPEC_HASH, WORKLOAD};
use bollard::models::ContainerInspectResponse;
use peat_agent_core::record::Record;
use std::collections::HashMap;

/// Marks volumes that are removed with their workload.
pub(super) const DELETE_WITH_WORKLOAD: &str = "peat.delete-with-workload";

/// A hash of the secrets that a container was created with.
pub(super) const SECRETS: &str = "peat.secrets";

/// Marks containers of Podman, which before version 5.1 cannot change a restart policy.
pub(super) const FIXED_RESTART: &str = "peat.fixed-restart";

/// The id of the container that this one has taken over.
pub(super) const REPLACES: &str = "peat.replaces";

pub(super) const PERSYS_WORKLOAD: &str = "persys.workload_id";

/// The value of a label.
pub(super) fn get<'a>(container: &'a ContainerInspectResponse, name: &str) -> Option<&'a str> {
    container.config.as_ref()?.labels.as_ref()?.get(name).map(String::as_str)
}

/// The labels of a container, with those that dashboards of the Persys agent read.
pub(super) fn of_container(record: &Record, node_id: &str) -> HashMap<String, String> {
    let (id, revision) = (record.id.as_str(), record.intent.revision.as_str());
    [
        (WORKLOAD, id),
        (NODE, node_id),
        (REVISION, revision),
        (SPEC_HASH, &record.hash.0),
        (RECORD, &record.to_label()),
        ("persys.managed", "true"),
        (PERSYS_WORKLOAD, id),
        ("persys.revision_id", revision),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .into()
}

/// The labels of a volume.
pub(super) fn of_volume(record: &Record, node_id: &str, delete_with_workload: bool) -> HashMap<String, String> {
    [(WORKLOAD, record.id.as_str()), (NODE, node_id), (DELETE_WITH_WORKLOAD, &delete_with_workload.to_string())]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
}

//! Labels by which the agent finds its containers and volumes.

use crate::runtime::client::{Filters, filters};
use crate::runtime::label::RECORD;
pub(super) use crate::runtime::label::{NODE, REVISION, SPEC_HASH, WORKLOAD};
use crate::store::Key;
use bollard::models::{ContainerCreateBody, ContainerInspectResponse};
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::Record;
use std::collections::HashMap;

/// Marks volumes that are removed with their workload.
pub(super) const DELETE_WITH_WORKLOAD: &str = "peat.delete-with-workload";

/// A hash of the secrets that a container was created with, and of its [`key`], so that nobody can test a guess.
pub(super) const SECRETS: &str = "peat.secrets";

/// Marks containers of Podman, which before version 5.1 cannot change a restart policy.
pub(super) const FIXED_RESTART: &str = "peat.fixed-restart";

/// The id of the container that this one has taken over.
pub(super) const REPLACES: &str = "peat.replaces";

pub(super) const PERSYS_WORKLOAD: &str = "persys.workload_id";

/// The environment variable with the key of the label [`RECORD`]. Lists and events have the labels of a container, but
/// only those who can read its other variables can read this one. The key outlives the agent's own files there.
const RECORD_KEY: &str = "PEAT_RECORD_KEY=";

/// A filter for what an agent has created.
pub(super) fn own(node: &str, workload: Option<&WorkloadId>) -> Filters {
    let workload = workload.map_or_else(|| WORKLOAD.to_owned(), |id| format!("{WORKLOAD}={id}"));
    filters([("label", format!("{NODE}={node}")), ("label", workload)])
}

/// Adds the encrypted record to the request that creates its container.
pub(super) fn add_record(body: &mut ContainerCreateBody, record: &Record) -> std::io::Result<()> {
    let key = Key::generate()?;
    body.labels.get_or_insert_default().insert(RECORD.to_owned(), key.seal(&record.for_instance())?);
    body.env.get_or_insert_default().push(format!("{RECORD_KEY}{}", key.to_hex()));
    Ok(())
}

/// The key in the environment of a container. It is empty for one of an earlier release.
pub(super) fn key(variables: Option<&Vec<String>>) -> &str {
    variables.into_iter().flatten().rev().find_map(|variable| variable.strip_prefix(RECORD_KEY)).unwrap_or_default()
}

/// The record that a container was made from. None: its label cannot be read.
pub(super) fn record(container: &ContainerInspectResponse) -> Option<Record> {
    let label = get(container, RECORD)?;
    let key = Key::from_hex(key(container.config.as_ref()?.env.as_ref()));
    key.and_then(|key| key.open(label.as_bytes())).or_else(|| Record::from_label(label))
}

/// The value of a label.
pub(super) fn get<'a>(container: &'a ContainerInspectResponse, name: &str) -> Option<&'a str> {
    container.config.as_ref()?.labels.as_ref()?.get(name).map(String::as_str)
}

/// The labels of a container, with those that dashboards of the Persys agent read.
pub(super) fn of_container(record: &Record, node_id: &str) -> HashMap<String, String> {
    let id = record.id.as_str();
    let revision = record.intent.revision.as_str();
    [
        (WORKLOAD, id),
        (NODE, node_id),
        (REVISION, revision),
        (SPEC_HASH, &record.hash.0),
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

//! Describes the revisions of a deployment: a new one, and those of changes that another change has replaced.

use super::headquarters::Headquarters;
use peat_agent_core::command::{Command, STRICT_SPEC};
use peat_agent_core::fleet::deployment::{Deployment, REVISION, Revision};
use peat_agent_core::fleet::machine_record;
use peat_agent_core::fleet::view::View;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::Spec;
use peat_proto::agent::persys::agent::v1::{ApplyWorkloadRequest, DesiredState};
use serde_json::json;

/// The entry of the history for a workload. `id`: the generation of its change. `spec`: its parsed spec.
pub(super) fn describe(id: u64, workload: &ApplyWorkloadRequest, spec: &Spec) -> Revision {
    let fields = json!(workload.spec.as_option());
    Revision {
        id,
        name: workload.revision_id.clone(),
        hash: spec.hash().to_string(),
        is_stopped: workload.desired_state == DesiredState::Stopped,
        is_undone: false,
        is_system: matches!(spec, Spec::System(_)),
        variables: machine_record::variables(&fields),
        exposed: machine_record::exposed(&fields),
    }
}

/// The revisions that were deployed at another node at the same time as a change that has won.
///
/// The history of the deployment lacks them, but each has a document of its own.
pub(super) fn replaced(headquarters: &Headquarters, view: &View, name: &str, deployment: &Deployment) -> Vec<Revision> {
    let prefix = format!("{REVISION}:{name}:");
    let mut replaced = Vec::new();
    for (document, stored) in &view.revisions {
        let Some(id) = document.strip_prefix(&prefix).and_then(|id| id.parse().ok()) else { continue };
        if deployment.has_overwritten(id) && deployment.history.iter().all(|revision| revision.id != id) {
            replaced.extend(read(headquarters, &deployment.workload, id, stored));
        }
    }
    replaced
}

/// None unless the key of headquarters can read it.
fn read(headquarters: &Headquarters, workload: &str, id: u64, stored: &Command) -> Option<Revision> {
    let payload = headquarters.signers().ok()?.unseal(stored).ok()?;
    let fields = json!({
        "revision_id": payload["revision_id"], "desired_state": payload["desired_state"], "spec": payload[STRICT_SPEC],
    });
    let request: ApplyWorkloadRequest = serde_json::from_value(fields).ok()?;
    let spec = Spec::parse(&WorkloadId::parse(workload).ok()?, None, &request.spec).ok()?;
    Some(describe(id, &request, &spec))
}

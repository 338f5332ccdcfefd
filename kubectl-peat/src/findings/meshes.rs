//! Faults that PeatMeshes and PeatPeers report in their status.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use peat_crds::peer::PeerType;
use peat_crds::{PeatMesh, PeatPeer};
use peat_operator_core::federation::condition::{HUB_CONNECTED, HUB_STORES_WRITES};
use peat_operator_core::mesh::status::condition;

use super::{Finding, ObjectName, is_overdue, is_past_grace};
use crate::objects::Objects;

/// The condition that says whether documents would outlast all pods.
pub(super) const DURABLE: &str = "Durable";
/// Reason of the finding that they would not.
pub(super) const NOT_DURABLE: &str = "NotDurable";
/// The hint for a condition whose message says what to do.
const SEE_MESSAGE: &str = "follow the advice in the message";
/// Conditions that have findings of their own.
const EXPLAINED: [&str; 8] = [
    condition::DISK_AVAILABLE,
    condition::MEMORY_AVAILABLE,
    condition::ACCEPTED,
    condition::AUTHORITY_READY,
    condition::INJECTION_READY,
    DURABLE,
    HUB_CONNECTED,
    HUB_STORES_WRITES,
];
/// Conditions that are false for a moment in every rollout.
const SUMMARIES: [&str; 3] = [condition::PODS_INJECTED, condition::PODS_JOINED, condition::READY];

pub(super) fn find(objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let meshes = objects.meshes.iter().filter(|mesh| objects.is_in_scope(&mesh.metadata));
    let meshes = meshes.flat_map(|mesh| mesh_faults(objects, mesh, now));
    meshes.chain(objects.peers.iter().filter_map(|peer| external_peer(peer, now))).collect()
}

fn mesh_faults(objects: &Objects, mesh: &PeatMesh, now: Timestamp) -> Vec<Finding> {
    let object = || ObjectName::of("PeatMesh", &mesh.metadata);
    let conditions = conditions(mesh);
    let unmet = |kind: &str| mesh.condition(kind).filter(|condition| condition.status != "True");
    if let Some(ready) = unmet(condition::READY).filter(|ready| ready.reason == "NoOperator") {
        let hint = "install the operator again, or delete the mesh";
        return vec![Finding::new("MeshWithoutOperator", object(), ready.message.clone(), hint)];
    }
    if conditions.is_empty() && is_overdue(&mesh.metadata, now) {
        let hint = "check that the operator is ready, and read its log";
        return vec![Finding::new("MeshIgnored", object(), "the operator has not looked at it", hint)];
    }
    let mut findings = Vec::new();
    if let Some(accepted) = unmet(condition::ACCEPTED) {
        let hint = "correct the field that the message names";
        findings.push(Finding::new("MeshNotAccepted", object(), accepted.message.clone(), hint));
    }
    if let Some(authority) = unmet(condition::AUTHORITY_READY) {
        let (reason, hint) = match authority.reason.as_str() {
            "AuthorityLost" => (
                "AuthorityLost",
                "restore the Secret of its CA from a backup, or create a new CA as the message describes",
            ),
            "AuthorityPending" => {
                ("AuthorityPending", "wait a moment; if the finding remains, read the log of the operator")
            }
            _ => ("AuthorityFailed", "read the log of the operator"),
        };
        findings.push(Finding::new(reason, object(), authority.message.clone(), hint));
    }
    // With the configuration at hand, the finding about it says more.
    if let Some(webhook) = unmet(condition::INJECTION_READY)
        && !objects.is_known("webhooks")
    {
        let hint = "ask an administrator of the cluster to run kubectl peat check";
        findings.push(Finding::new("InjectionNotReady", object(), webhook.message.clone(), hint));
    }
    if mesh.spec.paused {
        let problem = "it is paused: the operator writes no stores, Services or ConfigMaps for it";
        let hint = "set spec.paused to false";
        findings.push(Finding::new("MeshPaused", object(), problem, hint));
    }
    if let Some(disk) = unmet(condition::DISK_AVAILABLE) {
        findings.push(Finding::new("DiskPressure", object(), disk.message.clone(), SEE_MESSAGE));
    }
    if let Some(memory) = unmet(condition::MEMORY_AVAILABLE) {
        findings.push(Finding::new("MemoryPressure", object(), memory.message.clone(), SEE_MESSAGE));
    }
    if let Some(durable) = unmet(DURABLE) {
        findings.push(match mesh.spec.stores() {
            Some(_) => Finding::new(NOT_DURABLE, object(), durable.message.clone(), SEE_MESSAGE),
            None => not_durable(mesh, &durable.message),
        });
    }
    if let Some(durable) = mesh.condition(DURABLE).filter(|durable| durable.reason == "Degraded") {
        findings.push(Finding::new("StoreDegraded", object(), durable.message.clone(), SEE_MESSAGE));
    }
    // The findings above name most causes of a stall.
    if findings.is_empty()
        && let Some(stalled) = mesh.condition(condition::STALLED)
    {
        findings.push(Finding::new("MeshStalled", object(), stalled.message.clone(), SEE_MESSAGE));
    }
    let others =
        conditions.iter().filter(|found| ![&EXPLAINED[..], &SUMMARIES].concat().contains(&found.type_.as_str()));
    let others = others.filter(|found| found.status == "False" || is_long_unmet(found, now));
    findings.extend(others.map(|found| unmet_condition(mesh, found)));
    findings
}

/// For each mesh, the first of the conditions that sum up its pods, if it stays unmet.
pub(super) fn not_ready(objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let meshes = objects.meshes.iter().filter(|mesh| objects.is_in_scope(&mesh.metadata));
    let faults = meshes.filter_map(|mesh| {
        let mut summaries = SUMMARIES.iter().filter_map(|kind| mesh.condition(kind));
        summaries.find(|found| is_long_unmet(found, now)).map(|found| unmet_condition(mesh, found))
    });
    faults.collect()
}

pub(super) fn not_durable(mesh: &PeatMesh, problem: &str) -> Finding {
    let hint = "run at least one node of the mesh with a volume, unless the documents may be lost with the pods";
    Finding::new(NOT_DURABLE, ObjectName::of("PeatMesh", &mesh.metadata), problem, hint)
}

fn is_long_unmet(condition: &Condition, now: Timestamp) -> bool {
    condition.status != "True" && is_past_grace(condition.last_transition_time.0, now)
}

fn unmet_condition(mesh: &PeatMesh, Condition { type_, status, reason, message, .. }: &Condition) -> Finding {
    let problem = format!("its condition {type_} is {status} ({reason}): {message}");
    let hint = "follow the advice in the message; kubectl describe peatmesh shows the Events of the mesh";
    Finding::new("MeshCondition", ObjectName::of("PeatMesh", &mesh.metadata), problem, hint)
}

fn external_peer(peer: &PeatPeer, now: Timestamp) -> Option<Finding> {
    if peer.spec.kind != PeerType::External {
        return None;
    }
    let object = ObjectName::of("PeatPeer", &peer.metadata);
    let conditions = peer.status.as_ref().map_or(&[][..], |status| status.conditions.as_slice());
    let (problem, hint) = match conditions.iter().find(|found| found.type_ == condition::READY) {
        Some(ready) if ready.status == "True" => return None,
        Some(ready) => (format!("{}: {}", ready.reason, ready.message), "correct the PeatPeer as the message says"),
        None if is_overdue(&peer.metadata, now) => {
            let hint = "check that the operator is ready, and that the mesh in spec.meshRef exists";
            ("the operator has not looked at it".to_owned(), hint)
        }
        None => return None,
    };
    Some(Finding::new("ExternalPeerNotReady", object, problem, hint))
}

fn conditions(mesh: &PeatMesh) -> &[Condition] {
    mesh.status.as_ref().map_or(&[], |status| status.conditions.as_slice())
}

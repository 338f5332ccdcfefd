//! Checks that the sidecar can run in a pod.

use k8s_openapi::api::core::v1::{Container, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec};
use peat_crds::names::{env, sidecar};

use super::{InjectError, pod_settings::containers};
use crate::names::NamespacedName;

/// Volumes that injection adds.
const SIDECAR_VOLUMES: [&str; 5] =
    [sidecar::VOLUME_KEYS, sidecar::VOLUME_RUN, sidecar::VOLUME_DATA, sidecar::VOLUME_TOKEN, sidecar::VOLUME_MESH];
/// Volumes that no other container may mount. The Peat node authenticates with its private key and its service account
/// token, and only one process may open its database.
const PRIVATE_VOLUMES: [&str; 3] = [sidecar::VOLUME_KEYS, sidecar::VOLUME_TOKEN, sidecar::VOLUME_DATA];
/// Annotation of a mirror pod, by which the API server shows a static pod.
const MIRROR_POD: &str = "kubernetes.io/config.mirror";
/// Labels with the operating system of a Kubernetes node.
const OS_LABELS: [&str; 2] = ["kubernetes.io/os", "beta.kubernetes.io/os"];
/// A label that only Windows nodes have.
const WINDOWS_BUILD: &str = "node.kubernetes.io/windows-build";

/// The mesh ID in the environment of the pod's Peat sidecar, or `None` if the pod has no such sidecar. Annotations
/// cannot show whether a pod has one: users copy them to other pods, and `kubectl debug --copy-to` drops them.
pub(super) fn injected_mesh_id(pod: &Pod) -> Option<&str> {
    let mut containers = pod.spec.as_ref()?.init_containers.iter().flatten();
    let sidecar = containers.find(|container| is_sidecar(container))?;
    sidecar.env.iter().flatten().find(|var| var.name == env::MESH_ID)?.value.as_deref()
}

/// Whether an init container is Peat's sidecar: it has the sidecar's name, and is a native sidecar.
fn is_sidecar(container: &Container) -> bool {
    container.name == sidecar::CONTAINER && container.restart_policy.as_deref() == Some("Always")
}

/// Returns the first reason why the sidecar of `mesh` cannot run in `pod`. `store_volume` is the volume that the pod
/// names for the node's database and private key, if any.
pub(super) fn check(pod: &Pod, mesh: &NamespacedName, store_volume: Option<&str>) -> Result<(), InjectError> {
    if pod.metadata.annotations.as_ref().is_some_and(|a| a.contains_key(MIRROR_POD)) {
        return Err(InjectError::StaticPod { mesh: mesh.clone() });
    }
    let Some(spec) = &pod.spec else {
        return Ok(());
    };
    if excludes_linux(spec) {
        return Err(InjectError::Windows { mesh: mesh.clone() });
    }
    if containers(spec).any(|c| c.name == sidecar::CONTAINER) {
        return Err(InjectError::ContainerConflict { mesh: mesh.clone() });
    }
    if let Some(volume) = store_volume {
        check_store_volume(spec, volume).map_err(|advice| InjectError::StoreVolume {
            mesh: mesh.clone(),
            volume: volume.to_owned(),
            advice,
        })?;
    }
    check_volumes(spec, mesh, store_volume)
}

/// Whether the pod cannot be scheduled to a Linux node. The pod's RuntimeClass needs no check, because the API server
/// merges its node selector into the pod before it calls the webhook.
fn excludes_linux(spec: &PodSpec) -> bool {
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    let windows_options = spec.security_context.as_ref().and_then(|context| context.windows_options.as_ref());
    spec.os.as_ref().is_some_and(|os| os.name == "windows")
        || windows_options.is_some_and(|options| options.host_process == Some(true))
        || spec.node_selector.iter().flatten().any(|(key, value)| requirement_excludes_linux(key, "In", value == "linux"))
        // A Kubernetes node needs to match only one term, so all terms must exclude Linux.
        || required.is_some_and(|required| required.node_selector_terms.iter().all(term_excludes_linux))
}

/// A Kubernetes node must match all expressions of a term, so one expression is enough to exclude Linux.
fn term_excludes_linux(term: &NodeSelectorTerm) -> bool {
    term.match_expressions.iter().flatten().any(|NodeSelectorRequirement { key, operator, values }| {
        requirement_excludes_linux(key, operator, values.iter().flatten().any(|value| value == "linux"))
    })
}

/// Whether no Linux node meets a requirement on the label `key`. `has_linux`: whether `linux` is among its values.
fn requirement_excludes_linux(key: &str, operator: &str, has_linux: bool) -> bool {
    match operator {
        "In" | "Exists" if key == WINDOWS_BUILD => true,
        "In" => OS_LABELS.contains(&key) && !has_linux,
        "NotIn" => OS_LABELS.contains(&key) && has_linux,
        _ => false,
    }
}

fn check_store_volume(spec: &PodSpec, name: &str) -> Result<(), &'static str> {
    let volume = spec.volumes.iter().flatten().find(|volume| volume.name == name);
    if volume.is_none_or(|volume| volume.persistent_volume_claim.is_none()) {
        return Err("write the name of a volume of the pod with a persistentVolumeClaim, or of a volumeClaimTemplate");
    }
    // The webhook does not set fsGroup itself, because that would change the owner of the application's files too.
    match spec.security_context.as_ref().and_then(|context| context.fs_group) {
        Some(_) => Ok(()),
        None => Err("set spec.securityContext.fsGroup of the pod, so that the sidecar can write to the volume"),
    }
}

/// Whether injection may add a volume of this name.
pub(super) fn is_sidecar_volume(name: &str) -> bool {
    SIDECAR_VOLUMES.contains(&name) || name.starts_with(sidecar::VOLUME_FILES_PREFIX)
}

/// Whether only the sidecar may mount this volume. That includes `store_volume`, which has the node's database and
/// private key.
fn is_private_volume(name: &str, store_volume: Option<&str>) -> bool {
    PRIVATE_VOLUMES.contains(&name) || store_volume == Some(name)
}

fn check_volumes(spec: &PodSpec, mesh: &NamespacedName, store_volume: Option<&str>) -> Result<(), InjectError> {
    if let Some(volume) = spec.volumes.iter().flatten().find(|volume| is_sidecar_volume(&volume.name)) {
        return Err(InjectError::VolumeConflict { mesh: mesh.clone(), volume: volume.name.clone() });
    }
    for container in containers(spec) {
        let mut mounts = container.volume_mounts.iter().flatten();
        if let Some(mount) = mounts.find(|mount| is_private_volume(&mount.name, store_volume)) {
            return Err(InjectError::PrivateVolume {
                mesh: mesh.clone(),
                container: container.name.clone(),
                volume: mount.name.clone(),
            });
        }
    }
    Ok(())
}

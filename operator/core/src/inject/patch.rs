//! Builds the JSON Patch (RFC 6902) of an admission response.
//!
//! The patch changes single elements and never replaces a list or the pod. This keeps what other admission plugins
//! added, and fields that this version of the Kubernetes API types does not know.

use std::ops::{Add as _, Sub as _};

use json_patch::{AddOperation, Patch, PatchOperation, RemoveOperation, jsonptr::PointerBuf};
use k8s_openapi::{
    api::core::v1::{Container, Pod, PodSpec, ResourceRequirements, VolumeMount},
    apimachinery::pkg::api::resource::Quantity,
};
use peat_crds::names::{annotation, label, sidecar};
use serde_json::{Value, json};

use super::{compatibility::is_sidecar_volume, pod_settings::PodSettings, sidecar::SidecarTemplate};
use crate::quantity::Amount;

/// Marks a pod as a member of the mesh. The operator finds the mesh's pods by the label `peat.mesh/mesh-uid`. It
/// detects an outdated sidecar by the hash in the annotation `peat.mesh/injected`.
pub(super) fn mark(pod: &Pod, template: &SidecarTemplate<'_>) -> Patch {
    let mut ops = set_annotation(pod, annotation::INJECTED, &template.hash()).0;
    // A copy of a pod whose injection failed still has that error in `peat.mesh/status`, where it is now wrong.
    if annotation(pod, annotation::STATUS).is_some() {
        ops.push(remove(&["metadata", "annotations", annotation::STATUS]));
    }
    if pod.metadata.labels.is_none() {
        ops.push(add(&["metadata", "labels"], json!({})));
    }
    ops.push(add(&["metadata", "labels", label::MESH_UID], json!(template.mesh().uid.0)));
    Patch(ops)
}

/// Adds the sidecar as the first init container, with the volumes that it needs. Also marks the pod, as `mark` does.
pub(super) fn add_sidecar(
    pod: &Pod,
    template: &SidecarTemplate<'_>,
    settings: &PodSettings,
    container: &Container,
) -> Patch {
    let mut ops = mark(pod, template).0;
    // Nobody sees the admission warnings for a pod that a controller creates, so they also go into an annotation.
    if !settings.warnings.is_empty() {
        ops.push(add(&["metadata", "annotations", annotation::STATUS], json!(settings.warnings.join("; "))));
    }
    ops.push(add(&["metadata", "annotations", annotation::EVICTABLE_VOLUMES], json!(evictable_volumes(pod, template))));
    let spec = pod.spec.as_ref();
    if spec.is_none_or(|s| s.init_containers.is_none()) {
        ops.push(add(&["spec", "initContainers"], json!([])));
    }
    if let (Some(of_pod), Some(of_sidecar)) = (spec.and_then(|s| s.resources.as_ref()), &container.resources) {
        ops.extend(change_pod_resources(&mut of_pod.clone(), of_sidecar, Amount::add));
    }
    // The sidecar starts first, so that the pod's own init containers can use the API too.
    ops.push(add(&["spec", "initContainers", "0"], json!(container)));
    if spec.is_none_or(|s| s.volumes.is_none()) {
        ops.push(add(&["spec", "volumes"], json!([])));
    }
    ops.extend(template.volumes().into_iter().map(|volume| add(&["spec", "volumes", "-"], json!(volume))));
    ops.extend(add_pull_secrets(spec, &template.mesh().sidecar.pull_secrets));
    if settings.is_api_port_taken || template.api_port().is_none() {
        // Without a TCP port, containers reach the Peat API only through its Unix socket. Users cannot write that mount
        // into their pod template: only injection adds the socket's volume, and Kubernetes rejects a template that
        // mounts an undefined volume.
        for (index, container) in spec.into_iter().flat_map(|spec| &spec.containers).enumerate() {
            ops.extend(mount_socket("containers", index, container));
        }
        // The patch has inserted the sidecar at index 0, so the pod's own init containers begin at index 1.
        for (index, container) in (1..).zip(spec.into_iter().flat_map(|spec| spec.init_containers.iter().flatten())) {
            ops.extend(mount_socket("initContainers", index, container));
        }
    }
    Patch(ops)
}

/// Removes the sidecar, its volumes, and its share of the pod-level resources. Returns the resulting pod, and the patch that does the same.
pub(super) fn remove_sidecar(pod: &Pod) -> (Pod, Patch) {
    let mut pod = pod.clone();
    let mut ops = Vec::new();
    if let Some(PodSpec { init_containers, volumes, resources, .. }) = &mut pod.spec {
        let container = init_containers.iter().flatten().find(|container| container.name == sidecar::CONTAINER);
        if let (Some(of_pod), Some(of_sidecar)) = (resources, container.and_then(|it| it.resources.as_ref())) {
            ops.extend(change_pod_resources(of_pod, of_sidecar, Amount::sub));
        }
        ops.extend(remove_all("initContainers", init_containers, |container| container.name == sidecar::CONTAINER));
        ops.extend(remove_all("volumes", volumes, |volume| is_sidecar_volume(&volume.name)));
    }
    (pod, Patch(ops))
}

/// Removes the matching elements from the list `field` of the spec.
fn remove_all<T>(field: &str, list: &mut Option<Vec<T>>, matches: impl Fn(&T) -> bool) -> Vec<PatchOperation> {
    let Some(list) = list else { return Vec::new() };
    // The last element goes first, because a removal shifts the indexes after it.
    let removed = list.iter().enumerate().rev().filter(|(_, element)| matches(element));
    let ops = removed.map(|(index, _)| remove(&["spec", field, &index.to_string()])).collect();
    list.retain(|element| !matches(element));
    ops
}

/// Adds the mesh's image pull Secrets to the pod, except those that the pod already lists.
fn add_pull_secrets(spec: Option<&PodSpec>, names: &[String]) -> Vec<PatchOperation> {
    let listed = spec.and_then(|spec| spec.image_pull_secrets.as_ref());
    let is_missing = |name: &&String| !listed.into_iter().flatten().any(|secret| secret.name == **name);
    let missing = names.iter().filter(is_missing);
    let mut ops: Vec<_> = missing.map(|name| add(&["spec", "imagePullSecrets", "-"], json!({"name": name}))).collect();
    if listed.is_none() && !ops.is_empty() {
        ops.insert(0, add(&["spec", "imagePullSecrets"], json!([])));
    }
    ops
}

/// The value of the annotation `safe-to-evict-local-volumes`: the volumes that the pod already lists there, and the
/// sidecar's `emptyDir` volumes.
///
/// The cluster autoscaler does not evict a pod with an `emptyDir` that is not listed. The sidecar should not prevent a
/// scale-down, because its documents are replicated to the other pods of the mesh.
fn evictable_volumes(pod: &Pod, template: &SidecarTemplate<'_>) -> String {
    let listed = annotation(pod, annotation::EVICTABLE_VOLUMES).unwrap_or_default().split(',').map(str::trim);
    let mut names: Vec<String> =
        listed.filter(|name| !name.is_empty() && !is_sidecar_volume(name)).map(str::to_owned).collect();
    let own = template.volumes().into_iter().filter(|volume| volume.empty_dir.is_some()).map(|volume| volume.name);
    names.extend(own);
    names.join(",")
}

/// Adds the sidecar's requests and limits to the pod-level ones in `spec.resources`, or subtracts them, as `change`
/// does. Changes `pod`, and returns the operations that do the same.
///
/// The API server rejects a pod whose containers together request more than `spec.resources`. It has already set
/// missing pod-level requests to the sum of the existing containers, which leaves nothing for the sidecar.
fn change_pod_resources(
    pod: &mut ResourceRequirements,
    sidecar: &ResourceRequirements,
    change: fn(Amount, Amount) -> Amount,
) -> Vec<PatchOperation> {
    let mut ops = Vec::new();
    for (field, amounts, preferred, fallback) in [
        ("requests", &mut pod.requests, &sidecar.requests, &sidecar.limits),
        ("limits", &mut pod.limits, &sidecar.limits, &sidecar.requests),
    ] {
        for (name, quantity) in amounts.iter_mut().flatten() {
            // If the sidecar has only a request or only a limit for this resource, that one stands for both.
            let share = [preferred, fallback].into_iter().flatten().find_map(|all| Amount::parse(all.get(name)?));
            if let (Some(amount), Some(share)) = (Amount::parse(quantity), share) {
                *quantity = Quantity::from(change(amount, share));
                ops.push(add(&["spec", "resources", field, name], json!(quantity)));
            }
        }
    }
    ops
}

/// Whether a container with this mount must not get the mount of the API socket. Either it has that volume already, or
/// it uses the path, and the API server rejects two mounts at one path.
fn conflicts_with_socket(mount: &VolumeMount) -> bool {
    mount.name == sidecar::VOLUME_RUN || mount.mount_path == sidecar::RUN_DIR
}

/// Mounts the API socket into the container at `index` of `list`, unless that has a mount of the same name or path.
fn mount_socket(list: &str, index: usize, container: &Container) -> Vec<PatchOperation> {
    if container.volume_mounts.iter().flatten().any(conflicts_with_socket) {
        return Vec::new();
    }
    let index = index.to_string();
    let mut ops = Vec::new();
    if container.volume_mounts.is_none() {
        ops.push(add(&["spec", list, &index, "volumeMounts"], json!([])));
    }
    let mount = json!({"name": sidecar::VOLUME_RUN, "mountPath": sidecar::RUN_DIR});
    ops.push(add(&["spec", list, &index, "volumeMounts", "-"], mount));
    ops
}

/// Sets an annotation. The patch is empty if the pod already has that value.
pub(super) fn set_annotation(pod: &Pod, key: &str, value: &str) -> Patch {
    let mut ops = Vec::new();
    match &pod.metadata.annotations {
        Some(annotations) if annotations.get(key).is_some_and(|v| v == value) => return Patch(ops),
        Some(_) => {}
        None => ops.push(add(&["metadata", "annotations"], json!({}))),
    }
    ops.push(add(&["metadata", "annotations", key], json!(value)));
    Patch(ops)
}

fn annotation<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

fn add(path: &[&str], value: Value) -> PatchOperation {
    PatchOperation::Add(AddOperation { path: PointerBuf::from_tokens(path.iter().copied()), value })
}

fn remove(path: &[&str]) -> PatchOperation {
    PatchOperation::Remove(RemoveOperation { path: PointerBuf::from_tokens(path.iter().copied()) })
}

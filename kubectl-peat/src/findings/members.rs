//! Faults that show only in all pods of a mesh together: no lasting store, no links, no ConfigMap.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, ResourceQuota};
use kube::ResourceExt as _;
use peat_crds::PeatMesh;
use peat_crds::names::{mesh_config_map, sidecar};
use peat_crds::peer::PeerType;
use peat_operator_core::peer::status::condition::FITS_SIDECARS;

use super::meshes::{DURABLE, not_durable};
use super::{Finding, ObjectName, gateways, is_overdue, network};
use crate::objects::{Objects, is_live, mesh_key, mesh_uid, sidecar_of};

pub(super) fn find(objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let mut members: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
    for pod in objects.pods.iter().filter(|pod| is_live(pod)) {
        if let Some(uid) = mesh_uid(&pod.metadata) {
            members.entry(uid).or_default().push(pod);
        }
    }
    let index = objects.mesh_index();
    let mut findings = Vec::new();
    for mesh in &objects.meshes {
        findings.extend(outgrown_sidecars(objects, mesh));
        let Some(Ok(valid)) = index.find(&mesh_key(mesh)) else { continue };
        let Some(pods) = members.get(valid.uid.0.as_str()) else { continue };
        findings.extend(pods.iter().filter_map(|pod| abandoned_store(pod)));
        findings.extend(gateways::blocked(objects, mesh, pods));
        findings.extend(missing_config_maps(objects, mesh, &valid.uid.0, pods, now));
        // Pods of namespaces that are not looked at may keep the documents, or connect the others.
        let counted = mesh.status.as_ref().and_then(|status| status.pods).map_or(0, |pods| pods.injected);
        if objects.scope.is_none() || usize::try_from(counted).is_ok_and(|counted| counted <= pods.len()) {
            findings.extend(without_lasting_store(objects, mesh, pods));
            findings.extend(network::unlinked(objects, pods));
        }
    }
    findings
}

/// The stores know before any sidecar does: a new one would stay in its initial sync.
fn outgrown_sidecars(objects: &Objects, mesh: &PeatMesh) -> Option<Finding> {
    let key = mesh_key(mesh);
    let in_namespace = objects.peers.iter().filter(|peer| peer.spec.mesh_ref.namespace == key.namespace);
    let peers = in_namespace.filter(|peer| peer.spec.mesh_ref.name == key.name);
    let mut conditions = peers.flat_map(|peer| &peer.status).flat_map(|it| &it.conditions);
    let found = conditions.find(|found| found.type_ == FITS_SIDECARS)?;
    let hint = "raise spec.sidecar.storage.sizeLimit, or let pods hold only what they need with spec.sidecar.hold";
    Some(Finding::new("SidecarsTooSmall", ObjectName::of("PeatMesh", &mesh.metadata), found.message.clone(), hint))
}

/// For an operator that does not report the condition `Durable`.
fn without_lasting_store(objects: &Objects, mesh: &PeatMesh, pods: &[&Pod]) -> Option<Finding> {
    let key = mesh_key(mesh);
    let mut external = objects.peers.iter().map(|peer| &peer.spec).filter(|peer| peer.kind == PeerType::External);
    let is_kept = pods.iter().any(|pod| store(pod) == Store::Lasting)
        || external.any(|peer| peer.mesh_ref.namespace == key.namespace && peer.mesh_ref.name == key.name);
    (!is_kept && mesh.condition(DURABLE).is_none())
        .then(|| not_durable(mesh, "no node of the mesh keeps its store, so the documents are lost with the last pod"))
}

fn abandoned_store(pod: &Pod) -> Option<Finding> {
    let problem = "peat.mesh/store-volume keeps nothing: the store is in a directory named after the pod, and its \
                   replacement gets another name";
    let hint = "use a StatefulSet, or remove the annotation; then delete the old directories in the volume";
    let object = ObjectName::of("Pod", &pod.metadata);
    (store(pod) == Store::Abandoned).then(|| Finding::new("StoreVolumeWithoutEffect", object, problem, hint))
}

/// What becomes of a sidecar's store when its pod is replaced.
#[derive(Debug, PartialEq, Eq)]
enum Store {
    Deleted,
    /// It stays in a volume, where no later pod finds it.
    Abandoned,
    Lasting,
}

fn store(pod: &Pod) -> Store {
    let mut mounts = sidecar_of(pod).into_iter().flat_map(|container| container.volume_mounts.iter().flatten());
    let Some(mount) = mounts.find(|mount| mount.mount_path == sidecar::DATA_DIR) else { return Store::Deleted };
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let keeps_name =
        pod.metadata.generate_name.is_none() || pod.owner_references().iter().any(|owner| owner.kind == "StatefulSet");
    match volumes.any(|volume| volume.name == mount.name && volume.persistent_volume_claim.is_some()) {
        false => Store::Deleted,
        true if keeps_name || mount.sub_path_expr.is_none() => Store::Lasting,
        true => Store::Abandoned,
    }
}

fn missing_config_maps(objects: &Objects, mesh: &PeatMesh, uid: &str, pods: &[&Pod], now: Timestamp) -> Vec<Finding> {
    if mesh.spec.paused || !objects.is_known("config_maps") {
        return Vec::new();
    }
    let name = mesh_config_map(&mesh.name_any(), uid);
    let mut namespaces: BTreeMap<String, bool> = BTreeMap::new();
    for pod in pods {
        *namespaces.entry(pod.namespace().unwrap_or_default()).or_default() |= is_overdue(&pod.metadata, now);
    }
    for found in objects.config_maps.iter().filter(|found| found.metadata.name.as_ref() == Some(&name)) {
        namespaces.remove(&found.namespace().unwrap_or_default());
    }
    let missing = namespaces.into_iter().filter_map(|(namespace, is_late)| {
        let mut quotas = objects.quotas.iter().filter(|quota| quota.metadata.namespace.as_ref() == Some(&namespace));
        let hint = match quotas.find(|quota| has_no_room_for_config_maps(quota)) {
            Some(quota) => format!("raise the number of ConfigMaps in ResourceQuota {namespace}/{}", quota.name_any()),
            None if is_late => "read the operator's log, which says why it cannot write the ConfigMap".to_owned(),
            None => return None,
        };
        let problem = "it does not exist, so the sidecars there would not learn of a new certificate of the operator";
        let object = ObjectName::new("ConfigMap", &namespace, &name);
        Some(Finding::new("ConfigMapMissing", object, problem, hint))
    });
    missing.collect()
}

fn has_no_room_for_config_maps(quota: &ResourceQuota) -> bool {
    let Some(status) = &quota.status else { return false };
    ["configmaps", "count/configmaps"].into_iter().any(|resource| {
        let [hard, used] = [&status.hard, &status.used].map(|all| all.as_ref()?.get(resource)?.0.parse::<u64>().ok());
        hard.is_some() && used >= hard
    })
}

//! The injection status of existing pods, and its counts per mesh.
//!
//! Reads metadata only, so that a metadata-only watch of pods is enough.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use peat_crds::{
    mesh::status::PodCounts,
    names::{annotation, label},
};

use super::{InjectConfig, InjectError, MeshSelection, select_mesh, sidecar::SidecarTemplate};
use crate::{
    mesh::{MeshIndex, NamespaceView, ValidatedMesh},
    names::NamespacedName,
};

/// The injection status of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodStatus {
    /// The pod requests no sidecar, or is being deleted.
    Ignored,
    /// The pod has the current sidecar of its mesh.
    Injected(NamespacedName),
    /// The pod has a sidecar, and would get another one if it were recreated.
    Outdated(NamespacedName),
    /// The pod requests a sidecar and has none.
    Missing {
        /// The mesh that counts the pod, if the request names an existing one.
        mesh: Option<NamespacedName>,
        /// Value of metric labels, from a fixed set; `restart_needed` if recreating the pod is enough.
        reason: &'static str,
        /// The reason, and how to resolve it.
        message: String,
    },
}

/// Whether `pod` has a sidecar, and its successor would get another one. That excludes a successor without any.
pub fn has_newer_sidecar(
    pod: &ObjectMeta,
    namespace: NamespaceView<'_>,
    meshes: &MeshIndex,
    config: &InjectConfig,
) -> bool {
    let Some(annotations) = &pod.annotations else { return false };
    let Some(injected) = annotations.get(annotation::INJECTED) else { return false };
    let MeshSelection::Mesh(mesh) = select_mesh(annotations, namespace, meshes) else { return false };
    SidecarTemplate::new(mesh, annotations, config).is_ok_and(|template| template.hash() != *injected)
}

impl PodStatus {
    /// Derives the status of a pod from its metadata. `pod.namespace` is not read.
    pub fn of(pod: &ObjectMeta, namespace: NamespaceView<'_>, meshes: &MeshIndex, config: &InjectConfig) -> Self {
        if pod.deletion_timestamp.is_some() {
            return Self::Ignored;
        }
        let no_annotations = BTreeMap::new();
        let annotations = pod.annotations.as_ref().unwrap_or(&no_annotations);
        match select_mesh(annotations, namespace, meshes) {
            MeshSelection::NotRequested | MeshSelection::OptedOut => Self::Ignored,
            MeshSelection::Mesh(mesh) => Self::in_mesh(pod, annotations, mesh, config),
            MeshSelection::Failed(error) => Self::failed(&error),
        }
    }

    fn in_mesh(
        pod: &ObjectMeta,
        annotations: &BTreeMap<String, String>,
        mesh: &ValidatedMesh,
        config: &InjectConfig,
    ) -> Self {
        let is_in_mesh = pod.labels.as_ref().and_then(|l| l.get(label::MESH_UID)) == Some(&mesh.uid.0);
        let template = SidecarTemplate::new(mesh, annotations, config);
        let injected_hash = if is_in_mesh { annotations.get(annotation::INJECTED) } else { None };
        match (injected_hash, template) {
            (Some(hash), Ok(template)) if *hash == template.hash() => Self::Injected(mesh.key.clone()),
            // Also if an annotation is invalid, since a new pod would get no sidecar.
            (Some(_), Ok(_) | Err(_)) => Self::Outdated(mesh.key.clone()),
            (None, Err(error)) => Self::failed(&error),
            (None, Ok(_)) => {
                let (reason, message) = match annotations.get(annotation::STATUS) {
                    Some(message) => ("refused", message.clone()),
                    None => ("restart_needed", format!("the pod is older than PeatMesh {}: recreate it", mesh.key)),
                };
                Self::Missing { mesh: Some(mesh.key.clone()), reason, message }
            }
        }
    }

    fn failed(error: &InjectError) -> Self {
        Self::Missing { mesh: error.existing_mesh().cloned(), reason: error.category(), message: error.to_string() }
    }

    /// Adds the pod to the counts of its mesh.
    pub fn count(&self, counts: &mut BTreeMap<NamespacedName, PodCounts>) {
        let (Self::Injected(mesh) | Self::Outdated(mesh) | Self::Missing { mesh: Some(mesh), .. }) = self else {
            return;
        };
        let counts = counts.entry(mesh.clone()).or_default();
        let is_missing = matches!(self, Self::Missing { .. });
        counts.matched += 1;
        counts.injected += i32::from(!is_missing);
        counts.missing += i32::from(is_missing);
        counts.outdated += i32::from(matches!(self, Self::Outdated(_)));
    }
}

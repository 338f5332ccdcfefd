//! Why a pod that requests a sidecar does not get one.

use crate::{mesh::ValidateError, names::NamespacedName};

/// Maximum length of a warning in characters. The API server may truncate longer ones.
const MAX_WARNING: usize = 256;

/// Why a pod that requests a sidecar does not get one. The text says how to resolve it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InjectError {
    /// The annotation does not name a mesh.
    #[error(
        "annotation peat.mesh/inject is {value:?}, which is not a mesh: write <mesh>, <namespace>/<mesh>, \"true\" or \
         \"false\""
    )]
    InvalidMeshName {
        /// Value of the annotation.
        value: String,
    },
    /// The mesh does not exist.
    #[error("PeatMesh {mesh} does not exist: {advice}")]
    UnknownMesh {
        /// The requested mesh.
        mesh: NamespacedName,
        /// How to resolve it.
        advice: String,
    },
    /// The annotation is `true`, and the namespace has no mesh.
    #[error("namespace {namespace} has no PeatMesh: create one, or write peat.mesh/inject: <namespace>/<mesh>")]
    NoMesh {
        /// Namespace of the pod.
        namespace: String,
    },
    /// The annotation is `true`, and the namespace has several meshes.
    #[error("namespace {namespace} has {count} PeatMeshes: select one with peat.mesh/inject: {names}")]
    AmbiguousMesh {
        /// Namespace of the pod.
        namespace: String,
        /// Number of meshes.
        count: usize,
        /// Names of the first few.
        names: String,
    },
    /// The mesh does not admit pods of this namespace.
    #[error(
        "PeatMesh {mesh} does not admit namespace {namespace}: select the namespace in its \
         spec.injection.allowedNamespaces, or request a mesh of {namespace}"
    )]
    NamespaceNotAdmitted {
        /// The requested mesh.
        mesh: NamespacedName,
        /// Namespace of the pod.
        namespace: String,
    },
    /// The spec of the mesh is invalid.
    #[error("PeatMesh {mesh} is invalid, fix it and recreate the pod: {error}")]
    InvalidMesh {
        /// The requested mesh.
        mesh: NamespacedName,
        /// The invalid field.
        error: Box<ValidateError>,
    },
    /// The pod has a container with the name of the sidecar.
    #[error("the pod already has a container named peat-node: rename it, the sidecar of {mesh} needs that name")]
    ContainerConflict {
        /// The requested mesh.
        mesh: NamespacedName,
    },
    /// The pod has a volume with the name of one of the sidecar's.
    #[error("the pod already has a volume named {volume}: rename it, the sidecar of {mesh} needs that name")]
    VolumeConflict {
        /// The requested mesh.
        mesh: NamespacedName,
        /// Name of the volume.
        volume: String,
    },
    /// A container mounts a volume that only the sidecar may mount.
    #[error("container {container} mounts {volume}, which only the Peat sidecar may mount: remove that volumeMount")]
    PrivateVolume {
        /// The requested mesh.
        mesh: NamespacedName,
        /// Name of the container.
        container: String,
        /// Name of the volume.
        volume: String,
    },
    /// The value of an annotation is invalid.
    #[error("annotation {annotation} is {value:?}: write {expected}, or remove the annotation")]
    InvalidAnnotation {
        /// The requested mesh.
        mesh: NamespacedName,
        /// Name of the annotation.
        annotation: &'static str,
        /// Its value.
        value: String,
        /// Description of valid values.
        expected: String,
    },
    /// The pod must not set this environment variable, or not to this value.
    #[error("annotation peat.mesh/env has an invalid {name}: {advice}")]
    InvalidEnvironment {
        /// The requested mesh.
        mesh: NamespacedName,
        /// Name of the variable.
        name: String,
        /// How to resolve it.
        advice: String,
    },
    /// The store cannot be in the volume that the pod names.
    #[error("annotation peat.mesh/store-volume names {volume}: {advice}")]
    StoreVolume {
        /// The requested mesh.
        mesh: NamespacedName,
        /// Name of the volume.
        volume: String,
        /// How to resolve it.
        advice: &'static str,
    },
    /// The namespace leaves too little of a resource for the sidecar.
    #[error(
        "the LimitRange or ResourceQuota of the namespace leaves too little {resource} for the sidecar of {mesh}: raise it"
    )]
    NoRoom {
        /// The requested mesh.
        mesh: NamespacedName,
        /// Name of the resource.
        resource: String,
    },
    /// The pod runs on Windows.
    #[error("the sidecar of {mesh} runs on Linux only: write peat.mesh/inject: \"false\" on pods for Windows")]
    Windows {
        /// The requested mesh.
        mesh: NamespacedName,
    },
    /// The pod is the mirror of a static pod.
    #[error(
        "static pods cannot join {mesh}, because the kubelet ignores the sidecar: remove peat.mesh/inject from the manifest"
    )]
    StaticPod {
        /// The requested mesh.
        mesh: NamespacedName,
    },
}

impl InjectError {
    /// Value of metric labels, from a fixed set.
    pub fn category(&self) -> &'static str {
        match self {
            Self::InvalidMeshName { .. } => "bad_value",
            Self::UnknownMesh { .. } => "unknown_mesh",
            Self::NoMesh { .. } => "no_mesh",
            Self::AmbiguousMesh { .. } => "ambiguous_mesh",
            Self::NamespaceNotAdmitted { .. } => "namespace_not_admitted",
            Self::InvalidMesh { .. } => "invalid_mesh",
            Self::ContainerConflict { .. } => "container_taken",
            Self::VolumeConflict { .. } => "volume_taken",
            Self::PrivateVolume { .. } => "private_volume",
            Self::InvalidAnnotation { .. } | Self::InvalidEnvironment { .. } | Self::StoreVolume { .. } => {
                "bad_annotation"
            }
            Self::NoRoom { .. } => "no_room",
            Self::Windows { .. } => "windows",
            Self::StaticPod { .. } => "static_pod",
        }
    }

    /// The mesh whose status counts the pod as missing, if the request names an existing one.
    pub fn existing_mesh(&self) -> Option<&NamespacedName> {
        match self {
            Self::InvalidMeshName { .. }
            | Self::UnknownMesh { .. }
            | Self::NoMesh { .. }
            | Self::AmbiguousMesh { .. } => None,
            Self::NamespaceNotAdmitted { mesh, .. }
            | Self::InvalidMesh { mesh, .. }
            | Self::ContainerConflict { mesh }
            | Self::VolumeConflict { mesh, .. }
            | Self::PrivateVolume { mesh, .. }
            | Self::InvalidAnnotation { mesh, .. }
            | Self::InvalidEnvironment { mesh, .. }
            | Self::StoreVolume { mesh, .. }
            | Self::NoRoom { mesh, .. }
            | Self::Windows { mesh }
            | Self::StaticPod { mesh } => Some(mesh),
        }
    }

    /// The warning for the admission response.
    pub fn warning(&self) -> String {
        truncate_warning(format!("no Peat sidecar: {self}"))
    }
}

/// Truncates a warning to the length that the API server passes on. Only very long names make one that long.
pub(super) fn truncate_warning(text: String) -> String {
    if text.chars().count() <= MAX_WARNING {
        return text;
    }
    let truncated: String = text.chars().take(MAX_WARNING - 1).collect();
    format!("{truncated}…")
}

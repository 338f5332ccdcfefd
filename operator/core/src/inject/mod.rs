//! Sidecar injection: the decision of the mutating admission webhook, as a pure function.
//!
//! The webhook calls `mutate_within` with a pod that is being created, and gets a JSON patch and warnings:
//!
//! 1. [`selection`] finds the mesh that the pod or its namespace requests.
//! 2. [`overrides`] reads the annotations that configure the sidecar.
//! 3. [`compatibility`] checks that the sidecar can run in the pod.
//! 4. [`pod_settings`] reads the pod's ports, user and QoS class, to which the sidecar adapts.
//! 5. [`sidecar`] builds the container and its volumes.
//! 6. [`limits`] fits its resources into the LimitRanges and quotas of the namespace.
//! 7. [`patch`] adds it to the pod.
//!
//! [`pod_status`] applies the same rules to pods that already exist.
//!
//! The sidecar runs a Peat *node*, which keeps its documents in a local database. By default that database is deleted
//! with the pod. To keep it, a pod names one of its persistent volumes in the annotation `peat.mesh/store-volume`.
//! Despite that name, such a pod is not one of the mesh's *stores*, the pods that the operator itself runs to keep the
//! documents on volumes.

mod compatibility;
mod error;
pub(crate) mod image;
mod limits;
mod overrides;
mod patch;
mod pod_settings;
pub mod pod_status;
mod selection;
mod sidecar;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use json_patch::Patch;
use k8s_openapi::{
    api::core::v1::{Pod, ResourceRequirements},
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::ObjectMeta},
};
use peat_crds::names::{annotation, label};

use crate::quantity::Amount;
pub use error::InjectError;
pub use limits::{Limits, Quota};
pub use selection::{MeshSelection, select_mesh};

use crate::{
    mesh::{MeshIndex, NamespaceView, ValidatedMesh},
    names::NamespacedName,
};
use pod_settings::PodSettings;
pub(crate) use sidecar::SidecarTemplate;

/// Warning for a pod that sets `peat.mesh/store-volume` and has a generated name. The pod that replaces it gets another
/// name, and therefore another directory on the volume.
const GENERATED_NAME: &str = "peat.mesh/store-volume keeps nothing for a pod with a generated name, because each pod has \
                              a directory of its own: set spec.persistence of the PeatMesh instead, or use a \
                              StatefulSet";

/// Name of a mesh that does not exist. The command `peat-operator check` uses it to test that the API server calls the
/// webhook: it creates a pod for this mesh in a dry run, and expects the webhook's error in the pod's annotation
/// `peat.mesh/status`. The command can read that annotation only if the pod is admitted. So the webhook never refuses a
/// pod because this mesh is missing.
pub const CHECK_MESH: &str = "peat-check-of-an-installation";

/// The operator's configuration for sidecars.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InjectConfig {
    /// Image of the sidecar, unless the mesh or the pod sets one.
    pub image: String,
    /// `https://host:port` of the operator's membership server, from which each node gets its certificate and its
    /// peers.
    pub membership_url: String,
    /// PEM certificates of the operator's certificate authority.
    pub membership_ca: String,
    /// Whether all pods of the cluster have an IPv6 address. If so, the sidecar listens on IPv6 too, because a pod may
    /// have no IPv4 address.
    pub has_ipv6: bool,
    /// The web proxy of the cluster. Only stores use it, and only if their mesh joins a mesh in another cluster and
    /// sets no proxy of its own.
    pub proxy: Option<peat_crds::mesh::federation::ProxySpec>,
}

/// The pod of an admission request, and everything the decision depends on.
#[derive(Debug, Clone, Copy)]
pub struct InjectRequest<'a> {
    /// The pod as sent. Its `metadata.namespace` may be empty and is not read.
    pub pod: &'a Pod,
    /// The namespace of the request.
    pub namespace: NamespaceView<'a>,
    /// All meshes of the cluster.
    pub meshes: &'a MeshIndex,
    /// The operator's configuration.
    pub config: &'a InjectConfig,
}

/// The answer to an admission request.
#[derive(Debug, Clone, PartialEq)]
pub enum Injection {
    /// The pod gets the sidecar, the label `peat.mesh/mesh-uid` and the annotation `peat.mesh/injected`. A pod made by
    /// `kubectl debug --copy-to` already has the sidecar, and gets only the label and the annotation.
    Injected {
        /// The mesh that the pod joins.
        mesh: NamespacedName,
        /// The JSON patch that makes these changes.
        patch: Patch,
        /// Warnings for the user, such as a port that the sidecar cannot use. Each has at most 256 characters.
        warnings: Vec<String>,
    },
    /// The pod needs no change.
    Skipped(SkipReason),
    /// The pod requests a sidecar that it cannot get.
    Failed {
        /// The reason, and how to resolve it.
        error: InjectError,
        /// Whether the API server must refuse the pod. If false, the pod is created without the requested sidecar.
        is_refused: bool,
        /// Writes the reason into the annotation `peat.mesh/status`. Empty if it is already there.
        patch: Patch,
    },
}

/// Why a pod needs no change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkipReason {
    /// Neither the pod nor its namespace requests a sidecar.
    NotRequested,
    /// The annotation is `peat.mesh/inject: "false"`.
    OptedOut,
    /// The pod already has the sidecar.
    AlreadyInjected,
}

impl Injection {
    /// The patch for the admission response, if the pod changes.
    pub fn patch(&self) -> Option<&Patch> {
        match self {
            Self::Injected { patch, .. } | Self::Failed { patch, .. } => Some(patch).filter(|p| !p.0.is_empty()),
            Self::Skipped(_) => None,
        }
    }

    /// Why the API server must refuse the pod, if it must.
    pub fn refusal(&self) -> Option<String> {
        match self {
            Self::Failed { error, is_refused: true, .. } => {
                Some(format!("with the profile Production, no pod starts without its Peat sidecar: {error}"))
            }
            Self::Failed { is_refused: false, .. } | Self::Injected { .. } | Self::Skipped(_) => None,
        }
    }

    /// The warnings for the admission response. Each has at most 256 characters, because the API server may truncate
    /// longer ones.
    pub fn warnings(&self) -> Vec<String> {
        match self {
            Self::Injected { warnings, .. } => warnings.clone(),
            Self::Failed { error, .. } => vec![error.warning()],
            Self::Skipped(_) => Vec::new(),
        }
    }

    /// Value of the metric label `outcome`, from a fixed set.
    pub fn outcome(&self) -> &'static str {
        match self {
            Self::Injected { .. } => "injected",
            Self::Skipped(SkipReason::NotRequested) => "not_asked",
            Self::Skipped(SkipReason::OptedOut) => "opted_out",
            Self::Skipped(SkipReason::AlreadyInjected) => "already_injected",
            Self::Failed { error, .. } => error.category(),
        }
    }
}

/// Decides how to change a pod that is being created.
///
/// Idempotent, as the API server may call the webhook again: a patched pod is [`SkipReason::AlreadyInjected`]. The
/// patch changes annotations and one label, and adds `initContainers/0`, volumes and image pull Secrets. It raises the
/// pod-level `resources`, if the pod has any. If the sidecar serves the Peat API on no TCP port, the patch also mounts
/// the API's Unix socket into the pod's containers.
pub fn mutate(request: &InjectRequest<'_>) -> Injection {
    mutate_within(request, &Limits::default())
}

/// Like [`mutate`], in a namespace that limits resources.
pub fn mutate_within(request: &InjectRequest<'_>, limits: &Limits) -> Injection {
    let no_annotations = BTreeMap::new();
    let annotations = request.pod.metadata.annotations.as_ref().unwrap_or(&no_annotations);
    let result = match select_mesh(annotations, request.namespace, request.meshes) {
        MeshSelection::NotRequested => return Injection::Skipped(SkipReason::NotRequested),
        MeshSelection::OptedOut => return Injection::Skipped(SkipReason::OptedOut),
        MeshSelection::Mesh(mesh) => match compatibility::injected_mesh_id(request.pod) {
            Some(id) if is_of_other_mesh(request.pod, id, mesh) => replace_sidecar(request, annotations, mesh, limits),
            Some(_) if !is_marked(&request.pod.metadata) => mark_copy(request, annotations, mesh),
            // The API server calls the webhook again after another one has changed the pod.
            Some(_) => return Injection::Skipped(SkipReason::AlreadyInjected),
            None => inject_sidecar(request, annotations, mesh, limits),
        },
        // No mesh could be selected, but the pod already has a sidecar, because it was copied or restored from a
        // backup. The pod keeps that sidecar, because a restore may create the PeatMesh after the pod.
        MeshSelection::Failed(_) if compatibility::injected_mesh_id(request.pod).is_some() => {
            return Injection::Skipped(SkipReason::AlreadyInjected);
        }
        MeshSelection::Failed(error) => Err(error),
    };
    result.unwrap_or_else(|error| {
        // Nobody sees the warning for a pod that a controller creates, so the pod also gets the reason as an
        // annotation.
        let patch = patch::set_annotation(request.pod, annotation::STATUS, &error.to_string());
        Injection::Failed { is_refused: must_refuse(&error, request), error, patch }
    })
}

/// Whether the pod's sidecar, which has the mesh ID `id`, was built for another mesh than `mesh`. Two meshes can set
/// the same `spec.meshID`, so this also compares the mesh UID in the pod's label.
fn is_of_other_mesh(pod: &Pod, id: &str, mesh: &ValidatedMesh) -> bool {
    id != mesh.id || mesh_label(&pod.metadata).is_some_and(|uid| *uid != mesh.uid.0)
}

/// Whether the webhook must refuse a pod that cannot get its sidecar. It must if the mesh has the profile Production. A
/// rollout then stalls, instead of replacing working pods with pods that have no sidecar.
fn must_refuse(error: &InjectError, request: &InjectRequest<'_>) -> bool {
    let InjectRequest { namespace, meshes, .. } = *request;
    // The label `peat.mesh/inject: enabled` on a namespace requests a sidecar for all its pods. Static pods and Windows
    // pods can never have one, so a refusal would block them for good.
    if is_static_or_windows(request) {
        return false;
    }
    // If the error names an existing mesh, the profile of that mesh decides.
    if let Some(mesh) = error.existing_mesh() {
        return meshes.is_production(mesh);
    }
    // `peat-operator check` must see the webhook's annotation, also in a namespace with a Production mesh.
    if let InjectError::UnknownMesh { mesh, .. } = error
        && mesh.name == CHECK_MESH
    {
        return false;
    }
    // The pod names no existing mesh. The name may have a typo, or the pod has `peat.mesh/inject: "true"` in a
    // namespace with several meshes. Such a mistake must not bypass the profile, so the pod is refused if it may have
    // meant a Production mesh.
    let annotations = request.pod.metadata.annotations.as_ref();
    let of_pod = annotations.and_then(|annotations| annotations.get(annotation::INJECT));
    selection::possibly_meant(of_pod, namespace, meshes).iter().any(|mesh| meshes.is_production(mesh))
}

/// Whether the pod can never have a sidecar, because it is a static pod or runs on Windows.
fn is_static_or_windows(request: &InjectRequest<'_>) -> bool {
    // `check` needs a mesh only to name it in its errors, so a placeholder is enough.
    let any_mesh = NamespacedName::new(request.namespace.name, "");
    let result = compatibility::check(request.pod, &any_mesh, None);
    matches!(result, Err(InjectError::Windows { .. } | InjectError::StaticPod { .. }))
}

/// Whether the pod already has a sidecar, but no mesh can be selected for it. This happens when a restore from a backup
/// creates the pod before its PeatMesh.
pub fn has_sidecar_without_mesh(request: &InjectRequest<'_>) -> bool {
    let no_annotations = BTreeMap::new();
    let annotations = request.pod.metadata.annotations.as_ref().unwrap_or(&no_annotations);
    compatibility::injected_mesh_id(request.pod).is_some()
        && matches!(select_mesh(annotations, request.namespace, request.meshes), MeshSelection::Failed(_))
}

fn mesh_label(pod: &ObjectMeta) -> Option<&String> {
    pod.labels.as_ref()?.get(label::MESH_UID)
}

/// Whether the pod has the annotation and the label of an injected pod.
fn is_marked(pod: &ObjectMeta) -> bool {
    mesh_label(pod).is_some() && pod.annotations.as_ref().is_some_and(|a| a.contains_key(annotation::INJECTED))
}

/// Replaces the sidecar of a pod that was injected for a different mesh than the one that it now requests. For example,
/// a pod from a backup may have the sidecar of an earlier PeatMesh with the same name.
fn replace_sidecar(
    request: &InjectRequest<'_>,
    annotations: &BTreeMap<String, String>,
    mesh: &ValidatedMesh,
    limits: &Limits,
) -> Result<Injection, InjectError> {
    let (pod, removal) = patch::remove_sidecar(request.pod);
    let mut injection = inject_sidecar(&InjectRequest { pod: &pod, ..*request }, annotations, mesh, limits)?;
    if let Injection::Injected { patch, .. } = &mut injection {
        // The new operations are for the pod without its old sidecar, so the removal comes first.
        patch.0.splice(..0, removal.0);
    }
    Ok(injection)
}

/// Adds the label `peat.mesh/mesh-uid` and the annotation `peat.mesh/injected` to a copy of an injected pod.
/// `kubectl debug --copy-to` copies the sidecar, but drops labels and annotations. The operator finds a pod's mesh by
/// that label, so the copy could not join without it.
fn mark_copy(
    request: &InjectRequest<'_>,
    annotations: &BTreeMap<String, String>,
    mesh: &ValidatedMesh,
) -> Result<Injection, InjectError> {
    let template = SidecarTemplate::new(mesh, annotations, request.config)?;
    let patch = patch::mark(request.pod, &template);
    Ok(Injection::Injected { mesh: mesh.key.clone(), patch, warnings: Vec::new() })
}

/// Steps 2 to 7, for a pod without a sidecar.
fn inject_sidecar(
    request: &InjectRequest<'_>,
    annotations: &BTreeMap<String, String>,
    mesh: &ValidatedMesh,
    limits: &Limits,
) -> Result<Injection, InjectError> {
    let template = SidecarTemplate::new(mesh, annotations, request.config)?;
    compatibility::check(request.pod, &mesh.key, template.store_volume())?;
    let mut settings = settings_of(request, &template);
    let mut container = template.container(&settings);
    if let (Some(resources), Some(spec)) = (&mut container.resources, &request.pod.spec) {
        let usual = resources.limits.clone().unwrap_or_default();
        // The API server would refuse the whole pod if its sidecar broke a LimitRange or a quota.
        limits.fit(resources, spec).map_err(|resource| InjectError::NoRoom { mesh: mesh.key.clone(), resource })?;
        settings.warnings.extend(changed_limits(&usual, resources));
        // Fitting may have lowered the limit of ephemeral storage, at which the kubelet evicts the pod. An environment
        // variable tells the Peat node how much disk space it may use, so the environment is built again.
        let fitted = resources.limits.as_ref().and_then(|limits| limits.get(sidecar::DISK));
        settings.fitted_disk_limit = fitted.and_then(Amount::parse);
        container.env = template.container(&settings).env;
    }
    let patch = patch::add_sidecar(request.pod, &template, &settings, &container);
    Ok(Injection::Injected { mesh: mesh.key.clone(), patch, warnings: settings.warnings })
}

/// The settings of the sidecar that depend on this pod, with their warnings.
fn settings_of(request: &InjectRequest<'_>, template: &SidecarTemplate<'_>) -> PodSettings {
    let spec = request.pod.spec.as_ref();
    let mut settings = match spec {
        Some(spec) => PodSettings::of(spec, template.api_port(), &request.config.membership_url),
        None => PodSettings::default(),
    };
    if let Some(warning) = crate::node_flags::log_warning(template.log_level()) {
        settings.warnings.push(error::truncate_warning(warning));
    }

    // A pod with `generateName` has no name yet: the API server generates it after the mutating webhooks.
    let name = request.pod.metadata.name.as_deref().unwrap_or_default();
    let account = spec.and_then(|spec| spec.service_account_name.as_deref()).unwrap_or("default");
    // The mesh's `spec.podRights` can restrict which documents a pod may read and write. If it does, the node must
    // delay API calls until it has received its rights, or it could accept a forbidden write.
    //
    // An empty `name` does no harm here. `restriction` needs the name only to exempt the mesh's stores, and a store
    // never has a generated name.
    settings.is_restricted = template.mesh().pod_rights.restriction(request.namespace.name, account, name).is_some();

    // On the volume that `peat.mesh/store-volume` names, the database's directory is named after the pod. So only a
    // replacement pod with the same name finds the data again.
    let has_generated_name = request.pod.metadata.generate_name.is_some() && name.is_empty();
    let has_store_volume = template.store_volume().is_some();
    settings.keeps_data = has_store_volume && !has_generated_name;
    if has_store_volume && has_generated_name {
        settings.warnings.push(GENERATED_NAME.to_owned());
    }
    settings
}

/// Returns a warning for each limit that was changed to fit a LimitRange or a quota. `usual` has the limits from before
/// that change.
fn changed_limits(usual: &BTreeMap<String, Quantity>, fitted: &ResourceRequirements) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, limit) in fitted.limits.iter().flatten() {
        if usual.get(name).is_some_and(|old| old != limit) {
            let Quantity(limit) = limit;
            warnings.push(format!(
                "the Peat sidecar has a limit of {limit} {name}, to fit the LimitRange or quota of the namespace"
            ));
        }
    }
    warnings
}

//! Selects the mesh that a pod requests, from the metadata of the pod and its namespace.
//!
//! | annotation `peat.mesh/inject` of the pod | mesh |
//! |---|---|
//! | `<mesh>` | in the namespace of the pod |
//! | `<namespace>/<mesh>` | in another namespace |
//! | `true` | the namespace's annotation `peat.mesh/inject` decides; without it, the only mesh in the namespace |
//! | `false` | none |
//!
//! A pod without the annotation counts as `true` if its namespace has the label `peat.mesh/inject: enabled`.
//!
//! A pod can join only a mesh that *admits* its namespace. Every mesh admits its own namespace. With
//! `spec.injection.allowedNamespaces`, it also admits those that match a label selector, or all namespaces.

use std::collections::BTreeMap;

use peat_crds::names::annotation;

use super::InjectError;
use crate::{
    labels,
    mesh::{MeshIndex, NamespaceView, ValidatedMesh},
    names::{NamespacedName, is_dns_label, is_dns_subdomain},
};

/// Maximum number of meshes that a message lists.
const MAX_LISTED: usize = 3;
/// Maximum number of characters of an invalid value that a message quotes.
pub(super) const MAX_QUOTED: usize = 64;

/// The mesh that a pod requests.
#[derive(Debug, Clone, PartialEq)]
pub enum MeshSelection<'a> {
    /// Neither the pod nor its namespace requests a sidecar.
    NotRequested,
    /// The annotation `peat.mesh/inject` is `false`, on the pod or on a namespace to which the pod leaves the choice.
    OptedOut,
    /// The pod requests this mesh and may join it.
    Mesh(&'a ValidatedMesh),
    /// The request is malformed or ambiguous, or the mesh is missing, is invalid, or does not admit the pod's
    /// namespace.
    Failed(InjectError),
}

/// Selects the mesh for a pod with these annotations in that namespace.
pub fn select_mesh<'a>(
    annotations: &BTreeMap<String, String>,
    namespace: NamespaceView<'_>,
    meshes: &'a MeshIndex,
) -> MeshSelection<'a> {
    let of_pod = annotations.get(annotation::INJECT);
    if of_pod.is_none() && !labels::is_injection_enabled(namespace.labels) {
        return MeshSelection::NotRequested;
    }
    let requested = deciding_value(of_pod, namespace);
    if requested == "false" {
        return MeshSelection::OptedOut;
    }
    match parse(requested, namespace, meshes).and_then(|key| find_admitting(&key, namespace, meshes)) {
        Ok(mesh) => MeshSelection::Mesh(mesh),
        Err(error) => MeshSelection::Failed(error),
    }
}

/// The value of `peat.mesh/inject` that applies to a pod. If the pod's annotation is missing or `true`, the namespace's
/// annotation applies. If that is missing too, the value is `true`.
fn deciding_value<'a>(of_pod: Option<&'a String>, namespace: NamespaceView<'a>) -> &'a str {
    match of_pod.map(|value| value.trim()) {
        None | Some("true") => namespace.annotations.get(annotation::INJECT).map_or("true", |value| value.trim()),
        Some(value) => value,
    }
}

/// The meshes that a pod may have meant if it requests no existing mesh. The webhook refuses the pod if one of them has
/// the profile Production. `of_pod` is the pod's annotation `peat.mesh/inject`.
///
/// These meshes count:
///
/// - Every mesh in the pod's namespace.
/// - Every mesh whose label selector matches the pod's namespace.
/// - A mesh that admits all namespaces, but only if it has the name or the namespace of the requested mesh, ignoring
///   case. Such a mesh may belong to another tenant, so it must not block unrelated pods.
pub(super) fn possibly_meant(
    of_pod: Option<&String>,
    namespace: NamespaceView<'_>,
    meshes: &MeshIndex,
) -> Vec<NamespacedName> {
    let requested = deciding_value(of_pod, namespace).to_lowercase();
    // Only `false` is a valid opt-out, but a user who writes one of these words clearly wants no sidecar. Such a pod
    // has meant no mesh, so the webhook does not refuse it.
    if ["false", "disabled", "no", "off"].contains(&requested.as_str()) {
        return Vec::new();
    }
    let (in_namespace, name) = requested.split_once('/').unwrap_or((namespace.name, &requested));
    let similar = meshes.named(name).chain(meshes.in_namespace(in_namespace));
    let admitting = similar.filter(|key| admits(key, namespace, meshes));
    meshes.in_namespace(namespace.name).chain(meshes.selecting(namespace)).chain(admitting).cloned().collect()
}

/// Whether the mesh with this key is valid, and admits pods of `namespace`.
fn admits(key: &NamespacedName, namespace: NamespaceView<'_>, meshes: &MeshIndex) -> bool {
    matches!(meshes.find(key), Some(Ok(mesh)) if mesh.admits(namespace.name, namespace.labels))
}

/// Resolves a value of `peat.mesh/inject` to the namespace and name of a mesh. That mesh may not exist.
fn parse(value: &str, namespace: NamespaceView<'_>, meshes: &MeshIndex) -> Result<NamespacedName, InjectError> {
    if value == "true" {
        return only_mesh(namespace.name, meshes);
    }
    let (in_namespace, name) = value.split_once('/').unwrap_or((namespace.name, value));
    if !is_dns_label(in_namespace) || !is_dns_subdomain(name) {
        return Err(InjectError::InvalidMeshName { value: value.chars().take(MAX_QUOTED).collect() });
    }
    Ok(NamespacedName::new(in_namespace, name))
}

fn only_mesh(namespace: &str, meshes: &MeshIndex) -> Result<NamespacedName, InjectError> {
    let mut keys = meshes.in_namespace(namespace);
    match (keys.next(), keys.count()) {
        (None, _) => Err(InjectError::NoMesh { namespace: namespace.to_owned() }),
        (Some(only), 0) => Ok(only.clone()),
        (Some(_), others) => Err(InjectError::AmbiguousMesh {
            namespace: namespace.to_owned(),
            count: others + 1,
            names: list_names(namespace, meshes),
        }),
    }
}

fn find_admitting<'a>(
    key: &NamespacedName,
    namespace: NamespaceView<'_>,
    meshes: &'a MeshIndex,
) -> Result<&'a ValidatedMesh, InjectError> {
    match meshes.find(key) {
        None => Err(InjectError::UnknownMesh { mesh: key.clone(), advice: advice(key, namespace, meshes) }),
        Some(Err(error)) => Err(InjectError::InvalidMesh { mesh: key.clone(), error: Box::new(error.clone()) }),
        Some(Ok(mesh)) if mesh.admits(namespace.name, namespace.labels) => Ok(mesh),
        Some(Ok(_)) => {
            Err(InjectError::NamespaceNotAdmitted { mesh: key.clone(), namespace: namespace.name.to_owned() })
        }
    }
}

/// How to resolve a reference to a mesh that does not exist. Prefers a mesh of the same name that admits the pod.
fn advice(key: &NamespacedName, namespace: NamespaceView<'_>, meshes: &MeshIndex) -> String {
    if let Some(other) = meshes.named(&key.name).find(|other| admits(other, namespace, meshes)) {
        return format!("write peat.mesh/inject: {other}");
    }
    match list_names(namespace.name, meshes) {
        names if names.is_empty() => "create it, or remove the annotation peat.mesh/inject".to_owned(),
        names => format!("create it, or write peat.mesh/inject: {names}"),
    }
}

/// The first meshes of a namespace, for a message. Empty if there are none.
fn list_names(namespace: &str, meshes: &MeshIndex) -> String {
    let names: Vec<&str> = meshes.in_namespace(namespace).take(MAX_LISTED).map(|key| key.name.as_str()).collect();
    names.join(" or ")
}

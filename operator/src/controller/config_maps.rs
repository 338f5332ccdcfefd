//! Writes the ConfigMaps of meshes by server-side apply.
//!
//! The operator writes and deletes ConfigMaps by name, so that it needs no permission to list them. Without a watch, it
//! does not notice if somebody edits or deletes one. So it applies each ConfigMap again from time to time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use peat_operator_core::resources::{Applied, Prepared, Resources};
use tokio::time::Instant;

use crate::error::{api_message, is_namespace_terminating, is_not_found};
use crate::reflector::Uid;

/// Field manager of the ConfigMaps.
const FIELD_MANAGER: &str = "peat-operator";
/// How long the operator skips a ConfigMap whose desired content has not changed. This is shorter than the controller's
/// `RESYNC_INTERVAL`, so that a resync after a quiet period applies the ConfigMap again.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2 * 60);

/// A ConfigMap could not be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot {verb} ConfigMap {namespace}/{name}")]
pub struct ApplyError {
    verb: &'static str,
    namespace: String,
    name: String,
    source: kube::Error,
}

impl ApplyError {
    /// The error with its cause, for users.
    pub(super) fn message(&self) -> String {
        format!("{self} ({})", api_message(&self.source))
    }
}

/// A ConfigMap as it was applied.
#[derive(Clone)]
struct AppliedConfigMap {
    content: ConfigMap,
    at: Instant,
}

impl AppliedConfigMap {
    /// Whether the operator can skip applying `desired`, because it has recently applied the same content. After
    /// `REPAIR_INTERVAL` it applies the content again, because somebody may have changed the stored ConfigMap.
    fn is_current(&self, desired: &ConfigMap) -> bool {
        self.content == *desired && self.at.elapsed() < REPAIR_INTERVAL
    }
}

/// The applied ConfigMaps of a mesh, by namespace.
type OfMesh = BTreeMap<String, AppliedConfigMap>;

/// Applies the ConfigMaps of meshes. It remembers them, to send few requests for unchanged ones.
pub(super) struct ConfigMapApplier {
    client: Client,
    /// By UID of the mesh.
    applied: Mutex<BTreeMap<Uid, OfMesh>>,
}

impl ConfigMapApplier {
    pub(super) fn new(client: Client) -> Self {
        Self { client, applied: Mutex::default() }
    }

    /// Applies the ConfigMaps in `prepared` for the mesh `uid`. Then deletes those that it has applied earlier in
    /// namespaces which are no longer in `prepared`.
    ///
    /// Skips namespaces that were deleted meanwhile. If a request fails, this continues with the other namespaces, and
    /// returns the errors with the applied ConfigMaps.
    pub(super) async fn apply(
        &self,
        uid: &str,
        prepared: Resources<Prepared>,
    ) -> (Resources<Applied>, Vec<ApplyError>) {
        let Resources { config_maps, stage: _ } = prepared;
        let previous = self.lock().get(uid).cloned().unwrap_or_default();
        let namespaces: BTreeSet<String> = config_maps.iter().filter_map(ResourceExt::namespace).collect();
        let mut applied = Vec::with_capacity(config_maps.len());
        let mut errors = Vec::new();
        for config_map in config_maps {
            let namespace = config_map.namespace().unwrap_or_default();
            if previous.get(&namespace).is_some_and(|last| last.is_current(&config_map)) {
                applied.push(config_map);
                continue;
            }
            match self.patch(&namespace, &config_map).await {
                Ok(Some(stored)) => {
                    let last = AppliedConfigMap { content: config_map, at: Instant::now() };
                    self.lock().entry(uid.to_owned()).or_default().insert(namespace, last);
                    applied.push(stored);
                }
                // The namespace is gone.
                Ok(None) => {}
                Err(error) => errors.push(error),
            }
        }
        for (namespace, last) in previous.iter().filter(|(namespace, _)| !namespaces.contains(*namespace)) {
            match self.delete(namespace, &last.content.name_any()).await {
                Ok(()) => drop(self.lock().entry(uid.to_owned()).or_default().remove(namespace)),
                Err(error) => errors.push(error),
            }
        }
        (Resources::applied(applied), errors)
    }

    /// Deletes a ConfigMap. Succeeds if it does not exist.
    pub(super) async fn delete(&self, namespace: &str, name: &str) -> Result<(), ApplyError> {
        let api: Api<ConfigMap> = Api::namespaced(self.client.clone(), namespace);
        match api.delete(name, &DeleteParams::default()).await {
            Ok(_) => Ok(()),
            Err(error) if is_not_found(&error) => Ok(()),
            Err(source) => Err(failed("delete", namespace, name, source)),
        }
    }

    /// Forgets a deleted mesh.
    pub(super) fn forget(&self, uid: &str) {
        self.lock().remove(uid);
    }

    /// Returns `None` if the namespace does not exist, or is being deleted.
    async fn patch(&self, namespace: &str, config_map: &ConfigMap) -> Result<Option<ConfigMap>, ApplyError> {
        let api: Api<ConfigMap> = Api::namespaced(self.client.clone(), namespace);
        let name = config_map.name_any();
        let params = PatchParams::apply(FIELD_MANAGER).force();
        match api.patch(&name, &params, &Patch::Apply(config_map)).await {
            Ok(stored) => Ok(Some(stored)),
            Err(error) if is_not_found(&error) || is_namespace_terminating(&error) => Ok(None),
            Err(source) => Err(failed("apply", namespace, &name, source)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uid, OfMesh>> {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn failed(verb: &'static str, namespace: &str, name: &str, source: kube::Error) -> ApplyError {
    ApplyError { verb, namespace: namespace.to_owned(), name: name.to_owned(), source }
}

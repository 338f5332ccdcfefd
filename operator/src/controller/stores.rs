//! Writes the StatefulSet and the PodDisruptionBudget of a mesh's stores.
//!
//! They are read and written by name, so that the operator needs its permissions only in namespaces with stores.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions};
use kube::core::NamespaceResourceScope;
use kube::{Client, Resource, ResourceExt};
use peat_operator_core::mesh::ValidatedMesh;
use peat_operator_core::names::store_name;
use peat_operator_core::store::{StoreObjects, is_own};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::error::{api_message, is_forbidden};
use crate::reflector::Uid;

/// Field manager of both objects.
const FIELD_MANAGER: &str = "peat-operator";
/// How long unchanged objects are not applied again. Shorter than the interval at which meshes are reconciled.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2 * 60);

/// Reason and message for the condition `Durable`.
pub(super) type StoreError = (&'static str, String);

/// Applies the stores of meshes. It remembers them, to send few requests for unchanged ones.
pub(super) struct StoreApplier {
    client: Client,
    /// By UID of the mesh.
    applied: Mutex<BTreeMap<Uid, (Option<StoreObjects>, Instant)>>,
}

impl StoreApplier {
    pub(super) fn new(client: Client) -> Self {
        Self { client, applied: Mutex::default() }
    }

    /// Applies `objects`, or deletes those of the mesh if there are none. The claims stay.
    pub(super) async fn apply(&self, mesh: &ValidatedMesh, objects: Option<StoreObjects>) -> Result<(), StoreError> {
        if self.lock().get(&mesh.uid.0).is_some_and(|(last, at)| *last == objects && at.elapsed() < REPAIR_INTERVAL) {
            return Ok(());
        }
        self.forget(&mesh.uid.0);
        let (client, name) = (&self.client, store_name(&mesh.key.name));
        write::<StatefulSet>(client, mesh, &name, objects.as_ref().map(|objects| &objects.stateful_set)).await?;
        write::<PodDisruptionBudget>(client, mesh, &name, objects.as_ref().map(|objects| &objects.budget)).await?;
        self.lock().insert(mesh.uid.0.clone(), (objects, Instant::now()));
        Ok(())
    }

    /// Makes the next call send requests.
    pub(super) fn forget(&self, mesh_uid: &str) {
        self.lock().remove(mesh_uid);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uid, (Option<StoreObjects>, Instant)>> {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Applies or deletes one object, unless somebody else has created one of that name. Returns what it applied.
pub(super) async fn write<K>(
    client: &Client,
    mesh: &ValidatedMesh,
    name: &str,
    desired: Option<&Value>,
) -> Result<Option<K>, StoreError>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    let (namespace, kind) = (&mesh.key.namespace, K::kind(&()));
    let api: Api<K> = Api::namespaced(client.clone(), namespace);
    let failed = |error| ("StoresRefused", format!("cannot write {kind} {name}: {}", api_message(&error)));
    let existing = match api.get_opt(name).await {
        Err(error) if is_forbidden(&error) && desired.is_none() => return Ok(None),
        Err(error) if is_forbidden(&error) => {
            let values = "persistence.enabled and persistence.namespaces of its chart";
            return Err(("NotPermitted", format!("the operator may not run stores in {namespace}: see {values}")));
        }
        result => result.map_err(failed)?,
    };
    let params = PatchParams::apply(FIELD_MANAGER);
    let written = match (existing, desired) {
        (Some(own), Some(desired)) if is_own(own.labels()) => {
            // With the UID, the API server rejects the patch for another object of the same name.
            let mut desired = desired.clone();
            desired["metadata"]["uid"] = json!(own.uid());
            api.patch(name, &params.force(), &Patch::Apply(desired)).await.map(Some)
        }
        (Some(own), None) if is_own(own.labels()) => {
            let preconditions = Preconditions { uid: own.uid(), resource_version: None };
            api.delete(name, &DeleteParams::background().preconditions(preconditions)).await.map(|_| None)
        }
        (Some(_), Some(_)) => {
            return Err(("NameTaken", format!("{kind} {name} is not the operator's: delete or rename it")));
        }
        // Without force, so that it conflicts with an object that somebody has created since.
        (None, Some(desired)) => api.patch(name, &params, &Patch::Apply(desired)).await.map(Some),
        (_, None) => Ok(None),
    };
    written.map_err(failed)
}

//! Reads and writes an object of a mesh by its name, and leaves one alone that somebody else has created.

use std::fmt::Debug;

use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions};
use kube::core::NamespaceResourceScope;
use kube::{Client, Resource, ResourceExt as _};
use peat_operator_core::mesh::{Problem, ValidatedMesh};
use peat_operator_core::store::is_own;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::error::{api_message, is_forbidden};

/// Field manager of the objects.
const FIELD_MANAGER: &str = "peat-operator";

/// Applies or deletes one object, unless somebody else has created one of that name. Returns what it applied.
pub(super) async fn write<K>(
    client: &Client,
    mesh: &ValidatedMesh,
    name: &str,
    desired: Option<&Value>,
) -> Result<Option<K>, Problem>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    let api: Api<K> = Api::namespaced(client.clone(), &mesh.key.namespace);
    match (read_own(&api, mesh, name).await, desired) {
        (existing, Some(desired)) => apply(&api, name, existing?.as_ref(), desired.clone()).await.map(Some),
        (Ok(Some(own)), None) => {
            let preconditions = Preconditions { uid: own.uid(), resource_version: None };
            let deleted = api.delete(name, &DeleteParams::background().preconditions(preconditions)).await;
            deleted.map(|_| None).map_err(|error| refused::<K>(name, &error))
        }
        (Ok(None) | Err(("NotPermitted" | "NameTaken", _)), None) => Ok(None),
        (Err(problem), None) => Err(problem),
    }
}

/// Reads an object, which must be the operator's.
pub(super) async fn read_own<K>(api: &Api<K>, mesh: &ValidatedMesh, name: &str) -> Result<Option<K>, Problem>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    match api.get_opt(name).await {
        Ok(Some(other)) if !is_own(other.labels()) => {
            Err(("NameTaken", format!("{} {name} is not the operator's: delete or rename it", K::kind(&()))))
        }
        Ok(own) => Ok(own),
        Err(error) if is_forbidden(&error) => {
            let namespace = &mesh.key.namespace;
            let values = "persistence.enabled and persistence.namespaces of its chart";
            Err(("NotPermitted", format!("the operator may not run stores in {namespace}: see {values}")))
        }
        Err(error) => Err(refused::<K>(name, &error)),
    }
}

pub(super) async fn apply<K>(api: &Api<K>, name: &str, existing: Option<&K>, mut desired: Value) -> Result<K, Problem>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    // Without force, a new object conflicts with one that somebody has created since.
    let mut params = PatchParams::apply(FIELD_MANAGER);
    if let Some(own) = existing {
        // With the UID, the API server rejects the patch for another object of the same name.
        desired["metadata"]["uid"] = json!(own.uid());
        params = params.force();
    }
    api.patch(name, &params, &Patch::Apply(desired)).await.map_err(|error| refused::<K>(name, &error))
}

pub(super) fn refused<K: Resource<DynamicType = ()>>(name: &str, error: &kube::Error) -> Problem {
    ("StoresRefused", format!("cannot write {} {name}: {}", K::kind(&()), api_message(error)))
}

//! Writes the status subresource of custom resources by server-side apply.

use std::fmt::Debug;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::api::{Api, Patch, PatchParams};
use kube::core::NamespaceResourceScope;
use kube::{Client, Resource, ResourceExt};
use peat_crds::PeatMesh;
use peat_operator_core::federation::condition::{HUB_CONNECTED, HUB_STORES_WRITES};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::error::{is_conflict, is_not_found};

/// Most writes of the PeatPeers of sites at a time. After a restart of the hub, all have a new status at once.
pub(crate) const CONCURRENT_WRITES: usize = 8;

/// Field manager of the connection between a hub and a site, in the status of both.
pub(crate) const CONNECTION_MANAGER: &str = "peat-operator-connection";

/// Field manager of the condition `ReleasesHealthy`, and of the deliveries in a site's PeatMesh.
pub(crate) const RELEASES_MANAGER: &str = "peat-operator-releases";

/// The conditions of a site's PeatMesh that [`CONNECTION_MANAGER`] owns.
pub(crate) fn link_conditions(mesh: &PeatMesh) -> impl Iterator<Item = &Condition> {
    [HUB_CONNECTED, HUB_STORES_WRITES].into_iter().filter_map(|kind| mesh.condition(kind))
}

/// Applies `status` to `object`. Returns false if the object was deleted, or if the API server reports a conflict, such
/// as a new object with the same name.
pub(crate) async fn apply_status<K, S>(
    client: &Client,
    object: &K,
    status: &S,
    field_manager: &str,
) -> Result<bool, kube::Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    S: Serialize,
{
    let name = object.name_any();
    let api: Api<K> = Api::namespaced(client.clone(), &object.namespace().unwrap_or_default());
    let patch = json!({
        "apiVersion": K::api_version(&()),
        "kind": K::kind(&()),
        // With the UID, the API server rejects the patch for a new object of the same name.
        "metadata": { "name": name, "uid": object.meta().uid },
        "status": status,
    });
    match api.patch_status(&name, &PatchParams::apply(field_manager).force(), &Patch::Apply(patch)).await {
        Ok(_) => Ok(true),
        Err(error) if is_not_found(&error) || is_conflict(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// The current time in whole seconds, as the API server stores it, so that an unchanged status compares equal.
pub(crate) fn now() -> Time {
    Time(Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default())
}

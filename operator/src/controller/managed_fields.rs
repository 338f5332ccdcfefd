//! Keeps the version `v1` out of `metadata.managedFields`, so that the CRDs can be rolled back (ADR 63).
//!
//! The API server records the version in which each client wrote. Server-side apply fails for an object that records a
//! version which its CRD lacks, and earlier operators write every status that way. Both versions have one schema, so a
//! record is just as true under the stored version.

use std::fmt::Debug;

use futures::StreamExt as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::api::{Api, Patch, PatchParams};
use kube::core::{NamespaceResourceScope, PartialObjectMeta};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{Config, watcher};
use kube::{Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::error::{ErrorChain, is_conflict, is_not_found};

/// Rewrites the records of each object of the kind `K`, now and after each change. Never resolves.
///
/// It has a watch of its own, because the caches drop these records.
pub(super) async fn keep_in_stored_version<K>(client: Client)
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let api = Api::<PartialObjectMeta<K>>::all(client.clone());
    let mut objects = std::pin::pin!(watcher(api, Config::default()).default_backoff().applied_objects());
    while let Some(object) = objects.next().await {
        // The watch of the cache of this kind fails for the same causes, and logs them.
        let Ok(object) = object else { continue };
        if let Err(error) = rewrite(&client, &object).await {
            tracing::warn!(
                kind = %K::kind(&()),
                namespace = object.namespace(),
                name = object.name_any(),
                error = %ErrorChain(&error),
                "cannot rewrite the managed fields, so release 753cf511 could not write the status of this object"
            );
        }
    }
}

async fn rewrite<K>(client: &Client, object: &PartialObjectMeta<K>) -> Result<(), kube::Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    let entries = in_version(object.managed_fields(), &K::api_version(&()));
    if entries == object.managed_fields() {
        return Ok(());
    }
    let api: Api<K> = Api::namespaced(client.clone(), &object.namespace().unwrap_or_default());
    let patch = json!({ "metadata": { "resourceVersion": object.resource_version(), "managedFields": entries } });
    match api.patch_metadata(&object.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await {
        // The watch reports the change that came in between.
        Err(error) if is_conflict(&error) || is_not_found(&error) => Ok(()),
        patched => patched.map(drop),
    }
}

/// `entries` under `api_version`. Those of one manager are merged, because the API server would keep only the last.
fn in_version(entries: &[ManagedFieldsEntry], api_version: &str) -> Vec<ManagedFieldsEntry> {
    let mut rewritten: Vec<ManagedFieldsEntry> = Vec::new();
    for entry in entries {
        match rewritten.iter_mut().find(|earlier| is_same_manager(earlier, entry)) {
            Some(earlier) => add_fields(earlier, entry),
            None => rewritten.push(ManagedFieldsEntry { api_version: Some(api_version.to_owned()), ..entry.clone() }),
        }
    }
    rewritten
}

fn is_same_manager(a: &ManagedFieldsEntry, b: &ManagedFieldsEntry) -> bool {
    a.manager == b.manager && a.operation == b.operation && a.subresource == b.subresource
}

/// The API server sorts entries by their time, so `later` has the time of the last write.
fn add_fields(entry: &mut ManagedFieldsEntry, later: &ManagedFieldsEntry) {
    if let Some(added) = &later.fields_v1 {
        json_patch::merge(&mut entry.fields_v1.get_or_insert_default().0, &added.0);
    }
    entry.time.clone_from(&later.time);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(manager: &str, version: &str, fields: &[&str]) -> ManagedFieldsEntry {
        let fields: serde_json::Map<_, _> = fields.iter().map(|name| (format!("f:{name}"), json!({}))).collect();
        let entry = json!({ "manager": manager, "operation": "Update", "apiVersion": version, "fieldsV1": { "f:spec": fields } });
        serde_json::from_value(entry).unwrap()
    }

    #[test]
    fn each_manager_keeps_its_fields_of_both_versions() {
        let mixed = [entry("kubectl", "old", &["a"]), entry("helm", "new", &["b"]), entry("kubectl", "new", &["c"])];
        let rewritten = [entry("kubectl", "old", &["a", "c"]), entry("helm", "old", &["b"])];
        assert_eq!(in_version(&mixed, "old"), rewritten);
        assert_eq!(in_version(&rewritten, "old"), rewritten);
    }
}

//! `peat-operator cleanup`: deletes the objects that the operator created. The chart runs it before an uninstall.
//!
//! It can be repeated after a failure. It does not change application pods, objects created by users, or the
//! CustomResourceDefinitions. If another installation manages the cluster, its objects stay. So does a
//! certificate authority that sites or a hub know.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Parser;
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod, Secret};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use kube::core::{DeserializeGuard, PartialObjectMeta, Selector};
use kube::{Client, ResourceExt};
use peat_crds::names::{annotation, label, mesh_config_map, secret};
use peat_crds::{PeatMesh, PeatPeer};
use peat_operator_core::labels::MANAGER;
use peat_operator_core::mesh::status::condition::{AUTHORITY_READY, READY};
use peat_operator_core::mesh::status::{AUTHORITY_LOST, NO_OPERATOR, uninstalled};
use serde_json::json;

use crate::controller::MESH_STATUS_MANAGER;
use crate::error::is_not_found;
use crate::installation;
use crate::lease;
use crate::records;
use crate::status::{apply_status, now};

/// Concurrent requests to delete ConfigMaps.
const CONCURRENT_DELETES: usize = 16;
/// Interval at which to poll the pods of the operator while they end.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Flags of `peat-operator cleanup`.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "peat-operator cleanup",
    about = "Deletes the objects that the operator created. The chart runs it before an uninstall"
)]
pub struct CleanupArgs {
    /// Namespace of the operator
    #[arg(long, env = "PEAT_OPERATOR_NAMESPACE")]
    pub namespace: String,
    /// Deployment of the operator; scaled to zero first
    #[arg(long, default_value = "peat-operator")]
    pub deployment: String,
    /// MutatingWebhookConfiguration of the operator; deleted before the operator stops, so that no pod waits for it
    #[arg(long, default_value = "peat-operator")]
    pub webhook_configuration: String,
    /// Delete nothing if this ConfigMap exists in the namespace. It shows that the chart's hooks were applied as plain
    /// manifests, and not run for an uninstall
    #[arg(long, value_name = "NAME")]
    pub unless_config_map: Option<String>,
    /// Timeout of the clean-up, in seconds
    #[arg(long, default_value_t = 25, value_parser = peat_cli::value::seconds)]
    pub timeout: u64,
}

/// The clean-up failed. It can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum CleanupError {
    /// The API server rejected a request or is unreachable.
    #[error("cannot {operation}")]
    Api {
        /// The operation.
        operation: &'static str,
        /// The cause.
        source: kube::Error,
    },
    /// The clean-up timed out.
    #[error("the clean-up timed out after {0:?}: run it again")]
    TimedOut(Duration),
}

/// Deletes all objects of the operator.
pub async fn run(args: CleanupArgs, client: Client) -> Result<(), CleanupError> {
    let limit = Duration::from_secs(args.timeout);
    tokio::time::timeout(limit, delete_all(&args, client)).await.unwrap_or(Err(CleanupError::TimedOut(limit)))
}

async fn delete_all(args: &CleanupArgs, client: Client) -> Result<(), CleanupError> {
    if let Some(name) = &args.unless_config_map {
        let found = Api::<ConfigMap>::namespaced(client.clone(), &args.namespace).get_opt(name).await;
        if found.map_err(failed("look for the ConfigMap of applied hooks"))?.is_some() {
            tracing::warn!(
                config_map = name,
                "this is not an uninstall, so nothing is deleted: render with --no-hooks"
            );
            return Ok(());
        }
    }
    let first = installation::find_first(&client, &args.webhook_configuration).await;
    let first = first.map_err(failed("look for other installations"))?;
    let configurations: Api<MutatingWebhookConfiguration> = Api::all(client.clone());
    let deleted = configurations.delete(&args.webhook_configuration, &DeleteParams::default()).await;
    ignore_not_found("delete the webhook configuration", deleted.map(drop))?;
    stop_operator(args, client.clone()).await?;
    if let Some(first) = first {
        // Installations in one namespace share this Secret.
        if first.namespace.as_ref() != Some(&args.namespace) {
            let secrets: Api<Secret> = Api::namespaced(client, &args.namespace);
            let deleted = secrets.delete(secret::OPERATOR_CA, &DeleteParams::default()).await;
            ignore_not_found("delete Secrets", deleted.map(drop))?;
        }
        tracing::info!(%first, "another operator manages this cluster, so the objects of meshes stay");
        return Ok(());
    }
    // A PeatMesh that the Rust types cannot parse still has ConfigMaps.
    let all = Api::<DeserializeGuard<PeatMesh>>::all(client.clone());
    let meshes = list(all, &ListParams::default(), "list PeatMeshes").await?;
    let authorities = list_authorities(&args.namespace, client.clone()).await?;
    write_uninstalled_status(&client, &meshes, &authorities).await?;
    let peers = delete_peers(client.clone()).await?;
    let config_maps = delete_config_maps(client.clone(), &meshes, &authorities).await?;
    let secrets = delete_secrets(&args.namespace, client.clone(), &authorities).await?;
    let leases: Api<Lease> = Api::namespaced(client, &args.namespace);
    ignore_not_found("delete the Lease", leases.delete(lease::NAME, &DeleteParams::default()).await.map(drop))?;
    tracing::info!(peers, config_maps, secrets, "deleted the objects of the operator");
    Ok(())
}

/// Scales the operator to zero and waits for its pods to end. Otherwise it would create the objects again.
async fn stop_operator(args: &CleanupArgs, client: Client) -> Result<(), CleanupError> {
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), &args.namespace);
    let zero = Patch::Merge(json!({ "spec": { "replicas": 0 } }));
    let scaled = deployments.patch_scale(&args.deployment, &PatchParams::default(), &zero).await;
    ignore_not_found("scale down the operator", scaled.map(drop))?;
    let pods: Api<Pod> = Api::namespaced(client, &args.namespace);
    loop {
        let found =
            deployments.get_opt(&args.deployment).await.map_err(failed("read the Deployment of the operator"))?;
        let Some(Deployment { spec: Some(spec), status, .. }) = found else { return Ok(()) };
        // Before Kubernetes 1.35, the status does not count pods that are being deleted.
        let selector = ListParams::default().labels_from(&Selector::try_from(spec.selector).unwrap_or_default());
        let running = selector.fields("status.phase!=Succeeded,status.phase!=Failed");
        let running = list(pods.clone(), &running, "list the pods of the operator").await?;
        if running.is_empty() && status.and_then(|status| status.replicas).unwrap_or(0) == 0 {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Must run before the Secrets are deleted: with the old status, a new operator would report the certificate
/// authorities as lost.
async fn write_uninstalled_status(
    client: &Client,
    meshes: &[DeserializeGuard<PeatMesh>],
    authorities: &[PartialObjectMeta<Secret>],
) -> Result<(), CleanupError> {
    for mesh in meshes.iter().filter_map(|mesh| mesh.0.as_ref().ok()) {
        let key = format!("{}/{}", mesh.namespace().unwrap_or_default(), mesh.name_any());
        let mut kept = authorities.iter().filter(|authority| is_kept(authority));
        let is_stored = kept.any(|authority| authority.annotations().get(annotation::MESH) == Some(&key));
        // Its Secret may be in the namespace of an earlier installation.
        let is_lost = mesh.condition(AUTHORITY_READY).is_some_and(|found| found.reason == AUTHORITY_LOST);
        // The clean-up may be repeated, and has then decided already.
        let is_uninstalled = mesh.condition(READY).is_some_and(|found| found.reason == NO_OPERATOR);
        let keeps_authority = is_stored || is_lost || is_uninstalled;
        let status = uninstalled(mesh.metadata.generation, mesh.status.as_ref(), keeps_authority, &now());
        apply_status(client, mesh, &status, MESH_STATUS_MANAGER)
            .await
            .map_err(failed("write the status of PeatMeshes"))?;
    }
    Ok(())
}

/// Deletes the PeatPeers that the operator created, not those of users.
async fn delete_peers(client: Client) -> Result<usize, CleanupError> {
    let created_by_operator = ListParams::default().labels(&format!("{}={MANAGER}", label::MANAGED_BY));
    let api = Api::<PartialObjectMeta<PeatPeer>>::all(client.clone());
    let peers = list(api, &created_by_operator, "list PeatPeers").await?;
    let namespaces: BTreeSet<String> = peers.iter().filter_map(ResourceExt::namespace).collect();
    for namespace in namespaces {
        let api: Api<PeatPeer> = Api::namespaced(client.clone(), &namespace);
        let deleted = api.delete_collection(&DeleteParams::default(), &created_by_operator).await;
        ignore_not_found("delete PeatPeers", deleted.map(drop))?;
    }
    Ok(peers.len())
}

/// The Secrets of the operator's authority and of those of meshes.
async fn list_authorities(namespace: &str, client: Client) -> Result<Vec<PartialObjectMeta<Secret>>, CleanupError> {
    let api = Api::<PartialObjectMeta<Secret>>::namespaced(client, namespace);
    let mut secrets = list(api, &ListParams::default(), "list Secrets").await?;
    secrets.retain(|found| {
        found.name_any() == secret::OPERATOR_CA || found.name_any().starts_with(secret::AUTHORITY_PREFIX)
    });
    Ok(secrets)
}

/// Deletes the ConfigMaps by name in every namespace, because the operator has no permission to list them. Their names
/// may have the UID of an earlier PeatMesh, which the authority has too.
async fn delete_config_maps(
    client: Client,
    meshes: &[DeserializeGuard<PeatMesh>],
    authorities: &[PartialObjectMeta<Secret>],
) -> Result<usize, CleanupError> {
    let namespaces = list(Api::<Namespace>::all(client.clone()), &ListParams::default(), "list namespaces").await?;
    let of_meshes = meshes.iter().filter_map(|mesh| Some(mesh_config_map(&mesh.name_any(), &mesh.uid()?)));
    let of_authorities = authorities.iter().filter_map(|authority| {
        let record = records::secret(authority.clone()).1?;
        Some(mesh_config_map(&record.mesh?.name, &record.mesh_uid))
    });
    let names: BTreeSet<String> = of_meshes.chain(of_authorities).collect();
    let in_all_namespaces = |name: String| namespaces.iter().map(move |namespace| (namespace.name_any(), name.clone()));
    let keys: Vec<(String, String)> = names.into_iter().flat_map(in_all_namespaces).collect();
    let deletions = futures::stream::iter(keys).map(|(namespace, name)| {
        let api: Api<ConfigMap> = Api::namespaced(client.clone(), &namespace);
        async move { ignore_not_found("delete ConfigMaps", api.delete(&name, &DeleteParams::default()).await.map(drop)) }
    });
    let existed: Vec<bool> = deletions.buffer_unordered(CONCURRENT_DELETES).try_collect().await?;
    Ok(existed.into_iter().filter(|existed| *existed).count())
}

async fn delete_secrets(
    namespace: &str,
    client: Client,
    authorities: &[PartialObjectMeta<Secret>],
) -> Result<usize, CleanupError> {
    let api: Api<Secret> = Api::namespaced(client, namespace);
    let (kept, authorities): (Vec<_>, Vec<_>) = authorities.iter().partition(|authority| is_kept(authority));
    for authority in kept {
        tracing::warn!(secret = authority.name_any(), "keeping a CA, for its sites or its hub");
    }
    for authority in &authorities {
        ignore_not_found(
            "delete Secrets",
            api.delete(&authority.name_any(), &DeleteParams::default()).await.map(drop),
        )?;
    }
    Ok(authorities.len())
}

/// Whether sites or a hub know the key of this CA.
fn is_kept(authority: &PartialObjectMeta<Secret>) -> bool {
    authority.annotations().contains_key(annotation::FEDERATED)
}

/// Lists objects. Returns none if the kind does not exist.
async fn list<K>(api: Api<K>, params: &ListParams, operation: &'static str) -> Result<Vec<K>, CleanupError>
where
    K: Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    match api.list(params).await {
        Ok(found) => Ok(found.items),
        Err(error) if is_not_found(&error) => Ok(Vec::new()),
        Err(error) => Err(failed(operation)(error)),
    }
}

/// Returns whether the object existed.
fn ignore_not_found(operation: &'static str, result: Result<(), kube::Error>) -> Result<bool, CleanupError> {
    match result {
        Ok(()) => Ok(true),
        Err(error) if is_not_found(&error) => Ok(false),
        Err(error) => Err(failed(operation)(error)),
    }
}

fn failed(operation: &'static str) -> impl FnOnce(kube::Error) -> CleanupError {
    move |source| CleanupError::Api { operation, source }
}

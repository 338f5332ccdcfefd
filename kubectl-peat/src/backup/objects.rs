//! The Kubernetes objects of a mesh in an archive.

use std::collections::BTreeSet;
use std::fmt::Debug;

use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::{ListParams, PostParams};
use kube::{Resource, ResourceExt as _};
use peat_crds::names::{label, secret};
use peat_crds::{PeatDelivery, PeatMesh, PeatPeer};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, list};
use crate::error::Error;
use crate::output::note;

/// It would repeat the object, and for a Secret its data.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The objects from which a mesh is rebuilt. It has no `Debug`, because it has Secrets.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MeshObjects {
    /// When the backup began.
    pub(crate) created: Time,
    pub(crate) mesh: PeatMesh,
    /// The PeatPeers of sites and external nodes.
    pub(crate) peers: Vec<PeatPeer>,
    /// The CA, with the record of the sites or of the hub.
    pub(crate) authority: Secret,
    /// The invitation of a site, if that still exists.
    pub(crate) invitation: Option<Secret>,
    /// Those in the namespace of the mesh that its spec names, such as the keys of an encrypted store.
    pub(crate) secrets: Vec<Secret>,
    pub(crate) config_maps: Vec<ConfigMap>,
    /// With their status, which has the releases for a rollback. Archives up to `753cf511` have none.
    #[serde(default)]
    pub(crate) deliveries: Vec<PeatDelivery>,
}

/// A kind of object in a namespace.
pub(crate) trait Object:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned
{
}

impl<K> Object for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned
{
}

impl MeshObjects {
    /// `pod`: one of the mesh, whose label names its authority.
    pub(crate) async fn read(cluster: &Cluster, mesh: PeatMesh, pod: &Pod) -> Result<Self, Error> {
        let own = mesh.namespace().unwrap_or_default();
        let operator = cluster.operator_namespace().await.map_err(|error| match error {
            Error::No(cause) => Error::No(format!(
                "a backup includes the CA of the mesh, which only an administrator of the cluster can read ({cause}). \
                 To save only the documents, use kubectl exec POD -c peat-node -- peat-node export"
            )),
            error => error,
        })?;
        let uid = pod.labels().get(label::MESH_UID).map_or("", String::as_str);
        let name = format!("{}{uid}", secret::AUTHORITY_PREFIX);
        let authority = get(cluster, &operator, &name).await?;
        let authority =
            authority.ok_or_else(|| Error::No(format!("Secret {operator}/{name}, the CA of the mesh, is missing")))?;
        let invitation = match &mesh.spec.join {
            Some(join) => get(cluster, &operator, &join.invitation_secret_name).await?,
            None => None,
        };
        let mut peers = cluster.peers_of(&mesh).await?;
        peers.retain(|peer| peer.spec.pod_ref.is_none() && peer.metadata.deletion_timestamp.is_none());
        let (secrets, config_maps) = named_by(&mesh);
        let secrets = all(cluster, &own, secrets).await?;
        let config_maps = all(cluster, &own, config_maps).await?;
        let deliveries = deliveries_of(cluster, &mesh).await?;
        let created = Time(Timestamp::now());
        Ok(Self { created, mesh, peers, authority, invitation, secrets, config_maps, deliveries })
    }

    pub(crate) fn sites(&self) -> usize {
        self.peers.iter().filter(|peer| peer.spec.site.is_some()).count()
    }
}

async fn deliveries_of(cluster: &Cluster, mesh: &PeatMesh) -> Result<Vec<PeatDelivery>, Error> {
    let api = cluster.within::<PeatDelivery>(&mesh.namespace().unwrap_or_default());
    let Some(mut deliveries) = list(api, &ListParams::default()).await? else {
        // The role of a backup job from an earlier release lacks this right.
        if mesh.spec.registry.is_some() {
            note("warning: the archive lacks the PeatDeliveries, because you may not list them");
        }
        return Ok(Vec::new());
    };
    deliveries.retain(|delivery| delivery.spec.mesh_ref.name == mesh.name_any());
    // Of two that conflict, the older one goes on. So they are restored in this order.
    deliveries.sort_by_key(|delivery| delivery.metadata.creation_timestamp.clone());
    Ok(deliveries)
}

/// The names of the Secrets and of the ConfigMaps that the spec names.
fn named_by(mesh: &PeatMesh) -> (BTreeSet<&str>, BTreeSet<&str>) {
    let sidecar = &mesh.spec.sidecar;
    let sources = || sidecar.env.iter().filter_map(|var| var.value_from.as_ref());
    let secrets = sources().filter_map(|source| Some(&source.secret_key_ref.as_ref()?.name));
    let secrets = secrets.chain(sidecar.volumes.iter().filter_map(|volume| Some(&volume.secret.as_ref()?.secret_name)));
    let secrets = secrets.chain(sidecar.image_pull_secrets.iter().map(|secret| &secret.name));
    let of_registry = mesh.spec.registry.iter().flat_map(|it| it.push_secret_name.iter().chain(&it.tls_secret_name));
    let of_proxy = mesh.spec.join.iter().flat_map(|join| &join.proxy).flat_map(|proxy| &proxy.secret_name);
    let secrets = secrets.chain(of_registry).chain(of_proxy);
    let maps = sources().filter_map(|source| Some(&source.config_map_key_ref.as_ref()?.name));
    let maps = maps.chain(sidecar.volumes.iter().filter_map(|volume| Some(&volume.config_map.as_ref()?.name)));
    (secrets.map(String::as_str).collect(), maps.map(String::as_str).collect())
}

async fn all<K: Object>(cluster: &Cluster, namespace: &str, names: BTreeSet<&str>) -> Result<Vec<K>, Error> {
    let mut found = Vec::new();
    for name in names {
        match get(cluster, namespace, name).await? {
            Some(object) => found.push(object),
            None => note(&format!("the archive lacks {} {namespace}/{name}, which does not exist", K::kind(&()))),
        }
    }
    Ok(found)
}

pub(crate) async fn get<K: Object>(cluster: &Cluster, namespace: &str, name: &str) -> Result<Option<K>, Error> {
    let found = cluster.within::<K>(namespace).get_opt(name).await;
    found.map_err(Error::api(format!("read {} {namespace}/{name}", K::kind(&()))))
}

/// Creates `object` in `namespace`, with none of the metadata that a cluster adds. Returns None if one of its name
/// exists, which stays as it is.
pub(crate) async fn create<K: Object>(
    cluster: &Cluster,
    namespace: &str,
    object: &K,
    params: &PostParams,
) -> Result<Option<K>, Error> {
    let mut new = object.clone();
    let ObjectMeta { name, labels, mut annotations, .. } = object.meta().clone();
    annotations.iter_mut().for_each(|all| drop(all.remove(LAST_APPLIED)));
    *new.meta_mut() = ObjectMeta { name, labels, annotations, ..ObjectMeta::default() };
    match cluster.within::<K>(namespace).create(params, &new).await {
        Ok(created) => Ok(Some(created)),
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(None),
        Err(error) => Err(Error::api(format!("create {} {namespace}/{}", K::kind(&()), object.name_any()))(error)),
    }
}

//! The connection to a cluster, and what is read from it.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ListParams};
use kube::{Client, Resource, ResourceExt as _};
use peat_crds::names::{annotation, label};
use peat_crds::{PeatMesh, PeatPeer};
use serde::de::DeserializeOwned;

use crate::cli::ClusterArgs;
use crate::connection;
use crate::error::Error;
use crate::objects::{Objects, api_port, is_restricted, is_sidecar_ready, mesh_key};

/// How long the stores of a mesh may take to restart.
const STORES_TIMEOUT: Duration = Duration::from_secs(300);
const STORES_INTERVAL: Duration = Duration::from_millis(200);

/// That of the manual, for an operator that runs outside the cluster.
const DEFAULT_OPERATOR_NAMESPACE: &str = "peat-system";

/// The value of the label [`label::NAME`] on the objects of the operator.
pub(crate) const OPERATOR_NAME: &str = "peat-operator";

/// A cluster, and the namespaces that the user looks at.
#[derive(Clone)]
pub struct Cluster {
    /// A client of its API server.
    pub client: Client,
    /// The namespace for objects that are named without one.
    pub namespace: String,
    /// The namespaces to list: this one, or all.
    pub scope: Option<String>,
}

impl Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster").field("namespace", &self.namespace).finish_non_exhaustive()
    }
}

impl Cluster {
    /// Reads the kubeconfig. `looks_everywhere`: whether the command lists all namespaces unless the user names one.
    ///
    /// # Errors
    /// The kubeconfig cannot be used.
    pub async fn connect(args: &ClusterArgs, looks_everywhere: bool) -> Result<Self, Error> {
        let client = connection::client(args).await?;
        let namespace = args.namespace.clone().unwrap_or_else(|| client.default_namespace().to_owned());
        let everywhere = args.all_namespaces || (looks_everywhere && args.namespace.is_none());
        Ok(Self { client, scope: (!everywhere).then(|| namespace.clone()), namespace })
    }

    /// The API of a kind in the namespaces to list.
    pub fn listed<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(&self) -> Api<K> {
        match &self.scope {
            Some(namespace) => Api::namespaced(self.client.clone(), namespace),
            None => Api::all(self.client.clone()),
        }
    }

    /// The API of a kind in one namespace.
    pub fn within<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// What decides about injection: webhooks, namespaces and meshes.
    ///
    /// # Errors
    /// The API server does not answer.
    pub async fn injection_objects(&self) -> Result<Objects, Error> {
        let all = ListParams::default();
        let client = || self.client.clone();
        let (webhooks, namespaces, meshes, peers) = tokio::try_join!(
            list(Api::all(client()), &all),
            list(Api::all(client()), &all),
            list(Api::all(client()), &all),
            list(self.listed(), &all),
        )?;
        let mut objects = Objects { scope: self.scope.clone(), ..Objects::default() };
        objects.webhooks = objects.unreadable.or_note("webhooks", webhooks);
        objects.namespaces = objects.unreadable.or_note("namespaces", namespaces);
        objects.meshes = objects.unreadable.or_note("meshes", meshes);
        objects.peers = objects.unreadable.or_note("peers", peers);
        // Users of a namespace may read its objects, but not those of the cluster.
        if !objects.is_known("meshes") {
            let own = list(self.within(&self.namespace), &all).await?;
            objects.meshes = objects.unreadable.or_note("meshes_of_the_namespace", own);
        }
        if !objects.is_known("namespaces") {
            let own = Api::<Namespace>::all(client()).get(&self.namespace).await;
            objects.namespaces.extend(own.ok());
        }
        Ok(objects)
    }

    /// What decides about injection, with the limits of namespaces, which the sidecar must fit.
    ///
    /// # Errors
    /// The API server does not answer.
    pub async fn injection_objects_with_limits(&self) -> Result<Objects, Error> {
        let own = &self.namespace;
        let all = &ListParams::default();
        let (mut objects, ranges, quotas) =
            tokio::try_join!(self.injection_objects(), self.visible(own, all), self.visible(own, all))?;
        objects.add_limits(ranges.unwrap_or_default(), quotas.unwrap_or_default(), own);
        Ok(objects)
    }

    /// The objects of a kind in all namespaces, or else in `namespace`. None if the user may read neither.
    async fn visible<K>(&self, namespace: &str, params: &ListParams) -> Result<Option<Vec<K>>, Error>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        match list(Api::all(self.client.clone()), params).await? {
            None => list(self.within(namespace), params).await,
            found => Ok(found),
        }
    }

    /// The namespace of the operator, from the webhook configuration, which only administrators can write.
    ///
    /// # Errors
    /// Also if there is no operator, or the user may not look for it.
    pub async fn operator_namespace(&self) -> Result<String, Error> {
        let forbidden = "cannot find the operator: you may not list MutatingWebhookConfigurations";
        let webhooks = list(Api::all(self.client.clone()), &ListParams::default()).await?;
        let mut objects =
            Objects { webhooks: webhooks.ok_or_else(|| Error::No(forbidden.into()))?, ..Objects::default() };
        // The first installation manages the cluster.
        objects.webhooks.sort_by_key(|found| found.metadata.creation_timestamp.clone());
        let webhook = objects.inject_webhooks().next();
        let webhook =
            webhook.ok_or_else(|| Error::No("the operator is not installed: see kubectl peat check".into()))?;
        Ok(webhook.client_config.service.as_ref().map_or(DEFAULT_OPERATOR_NAMESPACE, |it| &it.namespace).to_owned())
    }

    /// Everything that findings depend on.
    ///
    /// # Errors
    /// The API server does not answer.
    pub async fn objects(&self) -> Result<Objects, Error> {
        let mut objects = self.injection_objects().await?;
        let client = || self.client.clone();
        let all = ListParams::default();
        let of_operator = ListParams::default().labels(&format!("{}={OPERATOR_NAME}", label::NAME));
        let of_meshes = ListParams::default().labels(label::MESH_UID);
        let of_operator = tokio::try_join!(
            self.definitions(),
            list(Api::all(client()), &of_operator),
            list(Api::all(client()), &of_operator),
            list(Api::all(client()), &of_operator),
        )?;
        let unreadable = &mut objects.unreadable;
        objects.definitions = unreadable.or_note("definitions", of_operator.0);
        objects.operators = unreadable.or_note("operators", of_operator.1);
        objects.operator_pods = unreadable.or_note("operator_pods", of_operator.2);
        objects.endpoint_slices = unreadable.or_note("endpoint_slices", of_operator.3);
        let of_users = tokio::try_join!(
            list(self.listed(), &all),
            list(self.listed(), &all),
            list(self.listed(), &all),
            list(self.listed(), &of_meshes),
        )?;
        objects.pods = unreadable.or_note("pods", of_users.0);
        objects.network_policies = unreadable.or_note("network_policies", of_users.1);
        objects.quotas = unreadable.or_note("quotas", of_users.2);
        objects.config_maps = unreadable.or_note("config_maps", of_users.3);
        if objects.meshes.iter().any(|mesh| mesh.spec.registry.is_some()) {
            objects.deliveries = unreadable.or_note("deliveries", list(self.listed(), &all).await?);
        }
        self.add_controllers(&mut objects).await?;
        Ok(objects)
    }

    /// Adds the controllers of pods, and the Events about pods that they could not create or that lack a volume.
    ///
    /// # Errors
    /// The API server does not answer.
    pub async fn add_controllers(&self, objects: &mut Objects) -> Result<(), Error> {
        let all = ListParams::default();
        let failed_pods = ListParams::default().fields("reason=FailedCreate");
        let failed_mounts = ListParams::default().fields("reason=FailedMount");
        let (deployments, replica_sets, stateful_sets, daemon_sets, jobs, events, mounts) = tokio::try_join!(
            list(self.listed(), &all),
            list(self.listed(), &all),
            list(self.listed(), &all),
            list(self.listed(), &all),
            list(self.listed(), &all),
            list(self.listed(), &failed_pods),
            list(self.listed(), &failed_mounts),
        )?;
        let unreadable = &mut objects.unreadable;
        objects.deployments = unreadable.or_note("deployments", deployments);
        objects.replica_sets = unreadable.or_note("replica_sets", replica_sets);
        objects.stateful_sets = unreadable.or_note("stateful_sets", stateful_sets);
        objects.daemon_sets = unreadable.or_note("daemon_sets", daemon_sets);
        objects.jobs = unreadable.or_note("jobs", jobs);
        objects.events = unreadable.or_note("events", events);
        objects.events.extend(unreadable.or_note("events", mounts));
        Ok(())
    }

    /// Peat's CRDs that are installed. None if the user may not read them.
    pub(crate) async fn definitions(&self) -> Result<Option<Vec<CustomResourceDefinition>>, Error> {
        let api: Api<CustomResourceDefinition> = Api::all(self.client.clone());
        let mut found = Vec::new();
        for definition in peat_crds::all() {
            match api.get_opt(&definition.name_any()).await {
                Ok(installed) => found.extend(installed),
                Err(kube::Error::Api(status)) if status.is_forbidden() => return Ok(None),
                Err(error) => return Err(Error::api("read the CRDs")(error)),
            }
        }
        Ok(Some(found))
    }

    /// The meshes that `name` stands for, `MESH` or `NAMESPACE/MESH`; without it, those of the namespaces to list.
    ///
    /// # Errors
    /// The API server refuses or does not answer.
    pub async fn meshes(&self, name: Option<&str>) -> Result<Vec<PeatMesh>, Error> {
        let Some(name) = name else {
            let forbidden = || Error::Forbidden { kinds: "PeatMeshes".to_owned(), namespace: self.scope.clone() };
            return list(self.listed(), &ListParams::default()).await?.ok_or_else(forbidden);
        };
        let (namespace, name) = name.split_once('/').unwrap_or((&self.namespace, name));
        let found = self.within::<PeatMesh>(namespace).get_opt(name).await;
        Ok(found.map_err(Error::api(format!("read PeatMesh {namespace}/{name}")))?.into_iter().collect())
    }

    /// Like [`Self::meshes`], but one mesh that exists.
    ///
    /// # Errors
    /// Also if there is none, or several without a name.
    pub async fn mesh(&self, name: Option<&str>) -> Result<PeatMesh, Error> {
        let mut meshes = self.meshes(name).await?;
        match (meshes.pop(), name) {
            (Some(mesh), _) if meshes.is_empty() => Ok(mesh),
            (Some(mesh), _) => {
                let keys: Vec<String> = meshes.iter().chain([&mesh]).map(|mesh| mesh_key(mesh).to_string()).collect();
                Err(Error::Usage(format!("there are several meshes, name one with --mesh: {}", keys.join(", "))))
            }
            (None, Some(name)) => Err(Error::No(format!("PeatMesh {name} does not exist"))),
            (None, None) => {
                let place = self.scope.as_ref().map_or_else(|| "the cluster".to_owned(), |n| format!("namespace {n}"));
                Err(Error::No(format!("{place} has no PeatMesh: name one with --mesh NAMESPACE/MESH")))
            }
        }
    }

    /// The PeatPeers of a mesh that the user may see: those of all namespaces, or else those beside the mesh.
    ///
    /// # Errors
    /// The API server refuses or does not answer.
    pub async fn peers_of(&self, mesh: &PeatMesh) -> Result<Vec<PeatPeer>, Error> {
        self.labelled_peers_of(mesh, None).await
    }

    /// Those of them that a label `selector` matches.
    ///
    /// # Errors
    /// The API server refuses or does not answer.
    pub async fn labelled_peers_of(&self, mesh: &PeatMesh, selector: Option<String>) -> Result<Vec<PeatPeer>, Error> {
        let labelled = ListParams { label_selector: selector, ..ListParams::default() };
        let of_name = labelled.fields(&format!("spec.meshRef.name={}", mesh.name_any()));
        let peers = self.visible::<PeatPeer>(&mesh.namespace().unwrap_or_default(), &of_name).await?;
        let mut peers =
            peers.ok_or_else(|| Error::Forbidden { kinds: "peatpeers".to_owned(), namespace: mesh.namespace() })?;
        peers.retain(|peer| Some(&peer.spec.mesh_ref.namespace) == mesh.metadata.namespace.as_ref());
        Ok(peers)
    }

    /// The same for its pods. If the PeatMesh was created again, they have an earlier UID, which its `peers` name.
    ///
    /// # Errors
    /// The API server refuses or does not answer.
    pub async fn pods_of(&self, mesh: &PeatMesh, peers: &[PeatPeer]) -> Result<Vec<Pod>, Error> {
        let of_pods = peers.iter().filter(|peer| peer.spec.pod_ref.is_some());
        let uids: BTreeSet<_> = of_pods.filter_map(|peer| peer.spec.mesh_ref.uid.clone()).chain(mesh.uid()).collect();
        let selector = format!("{} in ({})", label::MESH_UID, Vec::from_iter(uids).join(","));
        let params = ListParams::default().labels(&selector);
        let pods = self.visible(&mesh.namespace().unwrap_or_default(), &params).await?;
        pods.ok_or_else(|| Error::Forbidden { kinds: "pods".to_owned(), namespace: mesh.namespace() })
    }

    /// The mesh, once its stores serve its registry. They restart when `spec.registry` is set.
    ///
    /// # Errors
    /// Also if it has no registry, or that takes too long.
    pub async fn mesh_with_registry(&self, mesh: &PeatMesh) -> Result<PeatMesh, Error> {
        let key = mesh_key(mesh);
        if mesh.spec.registry.is_none() {
            let patch = format!("kubectl patch -n {} peatmesh {} --type merge", key.namespace, key.name);
            return Err(Error::No(format!(
                "PeatMesh {key} has no registry: run {patch} -p 'spec: {{registry: {{}}}}'"
            )));
        }
        let began = Instant::now();
        let mut has_noted = false;
        loop {
            let mesh = self.mesh(Some(&key.to_string())).await?;
            let is_seen = mesh.status.as_ref().is_some_and(|it| it.observed_generation == mesh.metadata.generation);
            let progress = mesh.status.iter().flat_map(|it| &it.conditions).find(|it| it.type_ == "Reconciling");
            // A mesh that is stalled may still have a store.
            if is_seen && progress.is_none() {
                return Ok(mesh);
            }
            if began.elapsed() >= STORES_TIMEOUT {
                return Err(Error::No(format!("the stores of {key} have not settled: see `kubectl peat status`")));
            }
            if !has_noted && let Some(progress) = progress {
                crate::output::note(&format!("waiting for the stores: {}", progress.message));
                has_noted = true;
            }
            tokio::time::sleep(STORES_INTERVAL).await;
        }
    }

    /// A pod of the mesh with a ready sidecar, if possible one whose API has a port.
    ///
    /// # Errors
    /// Also if there is none.
    pub async fn any_pod_of(&self, mesh: &PeatMesh) -> Result<Pod, Error> {
        let peers = match self.peers_of(mesh).await {
            Err(Error::Forbidden { .. }) => Vec::new(),
            peers => peers?,
        };
        let pods = self.pods_of(mesh, &peers).await?;
        let usable = pods.into_iter().filter(is_sidecar_ready).min_by_key(rank);
        usable.ok_or_else(|| Error::No(format!("PeatMesh {} has no pod with a ready sidecar", mesh_key(mesh))))
    }
}

/// Orders pods for a call of their API, lowest first. A pod with all rights and all documents can answer more calls.
/// One without a port comes last but is not left out, because the error about it says what to do.
fn rank(pod: &Pod) -> (bool, bool, bool) {
    let is_partial = pod.annotations().contains_key(annotation::HOLD);
    (api_port(pod).is_none(), is_restricted(pod), is_partial)
}

/// Lists objects. None if the user may not. A kind that is not installed has none.
pub(crate) async fn list<K>(api: Api<K>, params: &ListParams) -> Result<Option<Vec<K>>, Error>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    match api.list(params).await {
        Ok(list) => Ok(Some(list.items)),
        Err(kube::Error::Api(status)) if status.is_forbidden() => Ok(None),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Some(Vec::new())),
        Err(error) => Err(Error::api(format!("list {}", K::plural(&())))(error)),
    }
}

/// Notes what the user may not read.
pub(crate) trait OrNote {
    fn or_note<T>(&mut self, field: &'static str, found: Option<Vec<T>>) -> Vec<T>;
}

impl OrNote for BTreeSet<&'static str> {
    fn or_note<T>(&mut self, field: &'static str, found: Option<Vec<T>>) -> Vec<T> {
        if found.is_none() {
            self.insert(field);
        }
        found.unwrap_or_default()
    }
}

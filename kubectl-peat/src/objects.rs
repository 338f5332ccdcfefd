//! The objects of a cluster that the findings depend on, and how injection sees them.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::admissionregistration::v1::{MutatingWebhook, MutatingWebhookConfiguration};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, Event, LimitRange, Namespace, Pod, PodTemplateSpec, ResourceQuota,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::{Selector, SelectorExt as _};
use peat_crds::names::{annotation, env, label, port, sidecar};
use peat_crds::{PeatDelivery, PeatMesh, PeatPeer};
use peat_operator_core::inject::{InjectConfig, InjectRequest, Injection, Limits, mutate_within};
use peat_operator_core::mesh::{KnownUids, MeshIndex, NamespaceView, validate};
use peat_operator_core::names::NamespacedName;

/// What was read from a cluster. Objects that belong to the operator are from its namespace, all others from the
/// namespaces that are looked at.
#[derive(Debug, Clone, Default)]
pub struct Objects {
    /// The only namespace that is looked at. None: all.
    pub scope: Option<String>,
    /// Peat's CRDs.
    pub definitions: Vec<CustomResourceDefinition>,
    /// All webhook configurations of the cluster.
    pub webhooks: Vec<MutatingWebhookConfiguration>,
    /// Deployments of the operator.
    pub operators: Vec<Deployment>,
    /// Pods of the operator.
    pub operator_pods: Vec<Pod>,
    /// Endpoints of the operator's Services.
    pub endpoint_slices: Vec<EndpointSlice>,
    /// Namespaces, of which labels and annotations count.
    pub namespaces: Vec<Namespace>,
    /// All meshes of the cluster.
    pub meshes: Vec<PeatMesh>,
    /// PeatPeers.
    pub peers: Vec<PeatPeer>,
    /// PeatDeliveries. Only read if a mesh has a registry.
    pub deliveries: Vec<PeatDelivery>,
    /// Pods.
    pub pods: Vec<Pod>,
    /// Deployments.
    pub deployments: Vec<Deployment>,
    /// StatefulSets.
    pub stateful_sets: Vec<StatefulSet>,
    /// DaemonSets.
    pub daemon_sets: Vec<DaemonSet>,
    /// ReplicaSets.
    pub replica_sets: Vec<ReplicaSet>,
    /// Jobs.
    pub jobs: Vec<Job>,
    /// The ConfigMaps of meshes.
    pub config_maps: Vec<ConfigMap>,
    /// ResourceQuotas.
    pub quotas: Vec<ResourceQuota>,
    /// What each namespace allows its pods. Only read for commands that build a sidecar.
    pub limits: BTreeMap<String, Limits>,
    /// NetworkPolicies.
    pub network_policies: Vec<NetworkPolicy>,
    /// Events.
    pub events: Vec<Event>,
    /// Names of the fields above that the user may not read. Nothing is reported as missing there.
    pub unreadable: BTreeSet<&'static str>,
}

/// A controller with a pod template.
#[derive(Debug, Clone, Copy)]
pub struct Workload<'a> {
    /// Its kind.
    pub kind: &'static str,
    /// Its metadata.
    pub meta: &'a ObjectMeta,
    /// The template of its pods.
    pub template: &'a PodTemplateSpec,
}

/// No labels or annotations.
static NONE: BTreeMap<String, String> = BTreeMap::new();

impl Objects {
    /// Adds limits of namespaces. `namespace`: of objects that name none.
    pub fn add_limits(&mut self, ranges: Vec<LimitRange>, quotas: Vec<ResourceQuota>, namespace: &str) {
        let of = |meta: &ObjectMeta| meta.namespace.clone().unwrap_or_else(|| namespace.to_owned());
        for LimitRange { metadata, spec } in ranges {
            self.limits.entry(of(&metadata)).or_default().ranges.extend(spec.unwrap_or_default().limits);
        }
        for quota in quotas {
            self.limits.entry(of(&quota.metadata)).or_default().quotas.push(quota.into());
        }
    }

    /// What the webhook would do with a pod.
    pub fn mutate(&self, request: &InjectRequest<'_>) -> Injection {
        let limits = self.limits.get(request.namespace.name).cloned().unwrap_or_default();
        let mut pod = request.pod.clone();
        pod.spec.iter_mut().for_each(|spec| limits.add_defaults(spec));
        mutate_within(&InjectRequest { pod: &pod, ..*request }, &limits)
    }

    /// Whether the field with this name could be read.
    pub fn is_known(&self, field: &str) -> bool {
        !self.unreadable.contains(field)
    }

    /// Whether a mesh may only seem to be missing, because the user may not read it. `reason`: of a refused sidecar.
    pub fn may_hide_mesh(&self, reason: &str) -> bool {
        (reason == "unknown_mesh" && !self.is_known("meshes"))
            || (reason == "no_mesh" && !self.is_known("meshes_of_the_namespace"))
    }

    /// The fields that the user may not read in the namespaces that are looked at. The others belong to the cluster.
    pub fn unreadable_in_scope(&self) -> Vec<&'static str> {
        let of_cluster = ["definitions", "webhooks", "operators", "operator_pods", "endpoint_slices", "namespaces"];
        let in_scope = self.unreadable.iter().filter_map(|field| match (*field, &self.scope) {
            ("meshes", Some(_)) | ("meshes_of_the_namespace", None) => None,
            ("meshes_of_the_namespace", Some(_)) => Some("meshes"),
            (field, _) => Some(field).filter(|field| !of_cluster.contains(field)),
        });
        in_scope.collect()
    }

    /// Whether the object is in a namespace that is looked at.
    pub fn is_in_scope(&self, meta: &ObjectMeta) -> bool {
        self.scope.is_none() || self.scope == meta.namespace
    }

    /// The meshes as the operator's webhook sees them. The peers tell which UID a mesh has kept that was created again.
    pub fn mesh_index(&self) -> MeshIndex {
        let of_pods = self.peers.iter().filter(|peer| peer.spec.pod_ref.is_some());
        let references: Vec<_> = of_pods
            .filter_map(|peer| {
                let mesh = &peer.spec.mesh_ref;
                Some((mesh.uid.as_deref()?, NamespacedName::new(&mesh.namespace, &mesh.name), &peer.metadata))
            })
            .collect();
        let mut known = KnownUids::default();
        self.meshes.iter().filter_map(|mesh| mesh.metadata.uid.as_deref()).for_each(|uid| known.add_object(uid));
        for (uid, mesh, meta) in &references {
            known.add_pod(uid, mesh, meta.creation_timestamp.as_ref());
        }
        let mut index = MeshIndex::default();
        for mesh in &self.meshes {
            let key = mesh_key(mesh);
            let uid = known.of_mesh(&key, mesh.metadata.uid.as_deref().unwrap_or_default());
            index.insert(key, &mesh.spec, validate(mesh).map(|valid| valid.with_adopted_uid(uid)));
        }
        index
    }

    /// The settings of the operator, as far as they decide whether a sidecar is current.
    pub fn inject_config(&self) -> InjectConfig {
        let follows_operator = |mesh: &&PeatMesh| mesh.spec.sidecar.image.is_none();
        let images = self.meshes.iter().filter(follows_operator).filter_map(|mesh| mesh.status.as_ref());
        let image = images.filter_map(|status| status.sidecar_image.clone()).next();
        inject_config(image)
    }

    /// Labels and annotations of a namespace. One that is not known has none.
    pub fn namespace<'a>(&'a self, name: &'a str) -> NamespaceView<'a> {
        let found = self.namespaces.iter().find(|namespace| namespace.metadata.name.as_deref() == Some(name));
        namespace_view(name, found)
    }

    /// The webhooks that inject sidecars.
    pub fn inject_webhooks(&self) -> impl Iterator<Item = &MutatingWebhook> {
        self.webhooks.iter().flat_map(|configuration| configuration.webhooks.iter().flatten()).filter(is_inject_webhook)
    }

    /// Whether the API server never sends pods of this namespace to the operator.
    pub fn is_excluded(&self, namespace: &str) -> bool {
        let Some(webhook) = self.inject_webhooks().find(|webhook| webhook.name.starts_with("pod.")) else {
            return false;
        };
        let selector = webhook.namespace_selector.clone().unwrap_or_default();
        let mut labels = self.namespace(namespace).labels.clone();
        // The API server sets it on every namespace, also on those that the user may not read.
        labels.insert("kubernetes.io/metadata.name".to_owned(), namespace.to_owned());
        Selector::try_from(selector).is_ok_and(|selector| !selector.matches(&labels))
    }

    /// The controllers with pod templates.
    pub fn workloads(&self) -> impl Iterator<Item = Workload<'_>> {
        let deployments = self.deployments.iter().filter_map(|object| {
            Some(Workload { kind: "Deployment", meta: &object.metadata, template: &object.spec.as_ref()?.template })
        });
        let stateful_sets = self.stateful_sets.iter().filter_map(|object| {
            Some(Workload { kind: "StatefulSet", meta: &object.metadata, template: &object.spec.as_ref()?.template })
        });
        let daemon_sets = self.daemon_sets.iter().filter_map(|object| {
            Some(Workload { kind: "DaemonSet", meta: &object.metadata, template: &object.spec.as_ref()?.template })
        });
        deployments.chain(stateful_sets).chain(daemon_sets)
    }
}

/// Names of fields of [`Objects`], as a list for people.
pub fn kind_names(fields: Vec<&str>) -> String {
    fields.join(", ").replace('_', " ")
}

/// Whether a webhook is one of the operator's.
pub fn is_inject_webhook(webhook: &&MutatingWebhook) -> bool {
    webhook.name.ends_with(".inject.peat.mesh")
}

/// Namespace and name of a mesh.
pub fn mesh_key(mesh: &PeatMesh) -> NamespacedName {
    let ObjectMeta { namespace, name, .. } = &mesh.metadata;
    NamespacedName::new(namespace.clone().unwrap_or_default(), name.clone().unwrap_or_default())
}

/// Settings of an operator that is installed as the chart does by default. `image`: of the sidecar, if it is known.
pub fn inject_config(image: Option<String>) -> InjectConfig {
    InjectConfig {
        image: image.unwrap_or_else(|| concat!("peat-node:", env!("CARGO_PKG_VERSION")).to_owned()),
        membership_url: format!("https://peat-operator-membership.peat-system.svc:{}", port::MEMBERSHIP),
        // Nodes prefer the one in the ConfigMap of their mesh.
        membership_ca: String::new(),
        // Only the operator knows whether all pods have an IPv6 address.
        has_ipv6: false,
        proxy: None,
    }
}

/// The namespace `name` as injection sees it.
pub fn namespace_view<'a>(name: &'a str, namespace: Option<&'a Namespace>) -> NamespaceView<'a> {
    let meta = namespace.map(|namespace| &namespace.metadata);
    NamespaceView {
        name,
        labels: meta.and_then(|meta| meta.labels.as_ref()).unwrap_or(&NONE),
        annotations: meta.and_then(|meta| meta.annotations.as_ref()).unwrap_or(&NONE),
    }
}

/// Whether the operator looks after the pod: it has a sidecar, requests one, or could not get one.
pub fn concerns_peat(pod: &ObjectMeta) -> bool {
    let annotations = pod.annotations.as_ref().unwrap_or(&NONE);
    let requests_sidecar = annotations.get(annotation::INJECT).is_some_and(|value| value != "false");
    requests_sidecar || annotations.contains_key(annotation::STATUS) || has_sidecar(pod)
}

/// Whether the operator injected the pod.
pub fn has_sidecar(pod: &ObjectMeta) -> bool {
    mesh_uid(pod).is_some()
}

/// The UID of the mesh for which the pod was injected.
pub fn mesh_uid(pod: &ObjectMeta) -> Option<&str> {
    pod.labels.as_ref()?.get(label::MESH_UID).map(String::as_str)
}

/// The container of the pod's node.
pub fn sidecar_of(pod: &Pod) -> Option<&Container> {
    let spec = pod.spec.as_ref()?;
    spec.init_containers.iter().flatten().chain(&spec.containers).find(|container| container.name == sidecar::CONTAINER)
}

/// The value of a variable of the pod's node.
pub fn sidecar_variable<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    sidecar_of(pod)?.env.iter().flatten().rfind(|variable| variable.name == name)?.value.as_deref()
}

/// The TCP port at which the pod's node serves its API. None if it has only a socket, or the pod no node.
pub fn api_port(pod: &Pod) -> Option<u16> {
    let Some(listeners) = sidecar_variable(pod, env::LISTEN) else { return sidecar_of(pod).map(|_| port::API) };
    listeners.split(',').find_map(|listener| listener.trim().strip_prefix("tcp://")?.rsplit_once(':')?.1.parse().ok())
}

/// Whether `spec.podRights` restricted the pod when it was created.
pub fn is_restricted(pod: &Pod) -> bool {
    sidecar_variable(pod, env::RESTRICTED).is_some()
}

/// Whether the pod uses the network of its Kubernetes node.
pub fn uses_host_network(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true))
}

/// Whether the pod can still run: it neither ended nor is being deleted.
pub fn is_live(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    pod.metadata.deletion_timestamp.is_none() && !matches!(phase, Some("Succeeded" | "Failed"))
}

/// Whether the API of the pod's sidecar answers.
pub fn is_sidecar_ready(pod: &Pod) -> bool {
    let statuses = pod.status.iter().flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    let sidecar = statuses.flatten().flatten().find(|status| status.name == sidecar::CONTAINER);
    is_live(pod) && sidecar.is_some_and(|status| status.ready)
}

//! An example fleet in an API server of its own. No operator runs there, so the test writes each status.

use std::process::Output;

use anyhow::Result;
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams, PostParams};
use peat_cluster::{Cluster, EnvtestOptions, wait_for_object};
use peat_crds::names::{label, mesh_config_map};
use peat_crds::{PeatDelivery, PeatMesh, PeatPeer};
use peat_tests::envtest::operator::install_definitions;
use serde_json::{Value, json};

use super::super::place::TIMEOUT;
use super::page::plugin;

const NAMESPACE: &str = "harbour";
const NAMES: [&str; 6] = ["aurora", "boreas", "castor", "dorado", "electra", "fulmar"];
const STORES: [&str; 2] = ["peat-store-coast-0", "peat-store-coast-1"];

pub(super) struct Fleet {
    pub(super) cluster: Cluster,
    client: kube::Client,
}

impl Fleet {
    /// The hub `harbour/coast` with two stores, three pods, two deliveries, and so many sites.
    pub(super) async fn start(sites: usize) -> Result<Self> {
        let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
        let fleet = Self { client: cluster.client().await?, cluster };
        install_definitions(&fleet.client).await?;
        fleet.cluster.kubectl(["create", "namespace", NAMESPACE]).await?;
        fleet.cluster.apply(&idle_webhook().to_string()).await?;
        let uid = fleet.create::<PeatMesh>(mesh()).await?;
        fleet.cluster.kubectl(["create", "configmap", &mesh_config_map("coast", &uid), "-n", NAMESPACE]).await?;
        fleet
            .cluster
            .kubectl(["label", "configmap", "--all", "-n", NAMESPACE, &format!("{}={uid}", label::MESH_UID)])
            .await?;
        wait_for_object(TIMEOUT, "the account", &fleet.api::<ServiceAccount>(), "default", |_| true).await?;
        for name in STORES.into_iter().chain(["lighthouse-0", "lighthouse-1", "pilot-0"]) {
            let pod_uid = fleet.create::<Pod>(pod(name, &uid)).await?;
            fleet.create::<PeatPeer>(pod_peer(name, &pod_uid, &uid)).await?;
        }
        let all = Vec::from_iter((0..sites).map(site));
        for delivery in deliveries(&all) {
            fleet.create::<PeatDelivery>(delivery).await?;
        }
        let created = futures::stream::iter(all).map(|site| fleet.create::<PeatPeer>(site));
        created.buffer_unordered(8).try_collect::<Vec<_>>().await?;
        Ok(fleet)
    }

    pub(super) async fn peat(&self, args: &[&str]) -> Result<Output> {
        Ok(plugin(&self.cluster).args(args).output().await?)
    }

    /// Merges `status` into that of an object.
    pub(super) async fn report<K: Object>(&self, name: &str, status: &Value) -> Result<()> {
        let patch = Patch::Merge(json!({"status": status}));
        self.api::<K>().patch_status(name, &PatchParams::default(), &patch).await?;
        Ok(())
    }

    /// Creates an object with its status, and returns its UID.
    async fn create<K: Object>(&self, object: Value) -> Result<String> {
        let created = self.api::<K>().create(&PostParams::default(), &serde_json::from_value(object.clone())?).await?;
        self.report::<K>(&created.name_any(), &object["status"]).await?;
        Ok(created.uid().unwrap_or_default())
    }

    fn api<K: Object>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), NAMESPACE)
    }
}

pub(super) trait Object:
    kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>
    + Clone
    + std::fmt::Debug
    + serde::Serialize
    + serde::de::DeserializeOwned
{
}

impl Object for Pod {}
impl Object for ServiceAccount {}
impl Object for PeatMesh {}
impl Object for PeatPeer {}
impl Object for PeatDelivery {}

fn minutes_ago(minutes: i64) -> String {
    (Timestamp::now() - SignedDuration::from_mins(minutes)).strftime("%FT%TZ").to_string()
}

pub(super) fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
    json!({
        "type": kind, "status": status, "reason": reason, "message": message,
        "lastTransitionTime": minutes_ago(3), "observedGeneration": 1,
    })
}

fn object(kind: &str, name: &str, spec: Value, status: Value) -> Value {
    json!({"apiVersion": "peat.mesh/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec, "status": status})
}

/// Stands for an operator outside the cluster. It has no rules, so the API server never calls it.
fn idle_webhook() -> Value {
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": "peat-operator"},
        "webhooks": [{
            "name": "pod.inject.peat.mesh", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": {"url": "https://operator.invalid", "caBundle": "UEVN"},
        }],
    })
}

fn mesh() -> Value {
    let spec = json!({"profile": "Production", "persistence": {"replicas": 2}, "registry": {}});
    let status = json!({
        "observedGeneration": 1, "summary": {"ready": "True", "pods": "3/3", "peers": "3/3"},
        "pods": {"matched": 3, "injected": 3},
        "conditions": [condition("Ready", "True", "Ready", ""), condition("Durable", "True", "Stored", "")],
    });
    object("PeatMesh", "coast", spec, status)
}

fn pod(name: &str, mesh_uid: &str) -> Value {
    let mut labels = json!({label::MESH_UID: mesh_uid});
    if STORES.contains(&name) {
        labels[label::STORE] = json!("peat-store-coast");
    }
    let container = json!({"name": "peat-node", "image": "peat-node", "imageID": "", "ready": true, "restartCount": 0});
    json!({
        "metadata": {"name": name, "labels": labels},
        "spec": {"containers": [{"name": "peat-node", "image": "peat-node"}]},
        "status": {"phase": "Running", "containerStatuses": [container]},
    })
}

fn pod_peer(name: &str, uid: &str, mesh_uid: &str) -> Value {
    let mesh = json!({"namespace": NAMESPACE, "name": "coast", "uid": mesh_uid});
    let spec = json!({"type": "Pod", "meshRef": mesh, "podRef": {"name": name, "uid": uid}});
    object("PeatPeer", name, spec, json!({"phase": "Registered", "sidecarVersion": "0.1.0"}))
}

/// Of each fifty sites, the second is away, the third has a full disk, and the fourth has failed a release. The
/// eleventh has been silent for days, and the twelfth is short of memory.
fn site(index: usize) -> Value {
    let name = NAMES.get(index).map_or_else(|| format!("ship-{index:04}"), |name| (*name).to_owned());
    let key = format!("{index:064x}");
    let mut link = condition("Connected", "True", "Connected", "");
    let mut seen = minutes_ago(1 + (index % 3) as i64);
    let mut health = json!({"version": "0.1.0", "disk": "Normal", "memory": "Normal", "damaged": false});
    let mut web = json!({"name": "web", "state": "Staged", "serving": "1.4.0", "pending": "1.4.1"});
    match index % 50 {
        0 => web = json!({"name": "web", "state": "Ready", "serving": "1.4.1"}),
        1 | 10 => {
            link = condition("Connected", "False", "Disconnected", "");
            seen = minutes_ago(if index % 50 == 1 { 40 } else { 3 * 24 * 60 });
            health["unsent"] = json!({"documents": 212, "reason": "InTransit"});
        }
        2 => link = condition("Connected", "True", "DiskFull", ""),
        3 => {
            web = json!({"name": "web", "state": "Failed", "serving": "1.4.1", "message": "the database is not ready"})
        }
        11 => health["memory"] = json!("NearlyFull"),
        _ => {}
    }
    let status = json!({
        "phase": "Registered", "conditions": [condition("Ready", "True", "Certified", ""), link], "health": health,
        "site": {"key": key, "certificateNotAfter": minutes_ago(-300 * 24 * 60), "hasConnected": true},
        "connection": {"gateway": STORES[index % 2], "lastSeen": seen, "roundTripMilliseconds": 620, "backlog": 0},
        "deliveries": [{"name": "charts", "state": "Ready", "serving": "2027.1"}, web],
    });
    let mesh = json!({"namespace": NAMESPACE, "name": "coast"});
    let spec = json!({"type": "Site", "meshRef": mesh, "site": {"type": "Cluster", "key": key}});
    let mut site = object("PeatPeer", &name, spec, status);
    site["metadata"]["labels"] = json!({"region": if index.is_multiple_of(2) { "north" } else { "south" }});
    site
}

fn deliveries(sites: &[Value]) -> [Value; 2] {
    let delivery = |name: &str, conditions: Value| {
        let is_ready = |it: &&Value| it["name"] == name && it["state"] == "Ready";
        let reports = sites.iter().filter_map(|site| site["status"]["deliveries"].as_array()).flatten();
        let status =
            json!({"conditions": conditions, "sites": format!("{}/{}", reports.filter(is_ready).count(), sites.len())});
        let spec = json!({"meshRef": {"name": "coast"}, "artifact": format!("apps/{name}:1"), "sites": {}});
        object("PeatDelivery", name, spec, status)
    };
    let halted = condition("Ready", "False", "Halted", "dorado: the database is not ready");
    [
        delivery("charts", json!([condition("Ready", "True", "Complete", "")])),
        delivery("web", json!([halted, condition("Stalled", "True", "Halted", "")])),
    ]
}

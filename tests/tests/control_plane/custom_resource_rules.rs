//! The schemas and CEL rules of PeatMesh and PeatPeer, checked by a real API server.

use std::fmt::Debug;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::core::NamespaceResourceScope;
use kube::{Client, Resource, ResourceExt};
use peat_cluster::{Cluster, EnvtestOptions, TestNamespace, or_skip};
use peat_crds::{PeatMesh, PeatPeer};
use peat_tests::envtest::operator::{UNCHECKED, install_definitions};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

struct Fixture {
    client: Client,
    namespace: TestNamespace,
}

impl Fixture {
    async fn new() -> Result<Self> {
        Self::on(Cluster::shared_envtest().await?).await
    }

    /// For a test that keeps a PeatPeer whose pod does not exist. The shared operator would delete it.
    async fn without_operator() -> Result<(Self, Cluster)> {
        let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
        Ok((Self::on(&cluster).await?, cluster))
    }

    async fn on(cluster: &Cluster) -> Result<Self> {
        let client = cluster.client().await?;
        install_definitions(&client).await?;
        Ok(Self { client, namespace: cluster.labelled_namespace("rules", &[UNCHECKED]).await? })
    }

    fn api<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), self.namespace.name())
    }

    /// Creates an object from raw JSON, which may be invalid for our types.
    async fn create(&self, kind: &str, name: &str, spec: &Value) -> Result<Value, kube::Error> {
        let plural = if kind == "PeatMesh" { "peatmeshes" } else { "peatpeers" };
        let object = json!({
            "apiVersion": "peat.mesh/v1alpha1", "kind": kind, "metadata": { "name": name }, "spec": spec,
        });
        let path =
            format!("/apis/peat.mesh/v1alpha1/namespaces/{}/{plural}?fieldValidation=Strict", self.namespace.name());
        let request = http::Request::post(path).header("content-type", "application/json");
        let request = request.body(object.to_string().into_bytes()).expect("the request is valid");
        self.client.request(request).await
    }

    async fn accepts(&self, kind: &str, name: &str, spec: Value) -> Result<Value> {
        self.create(kind, name, &spec).await.with_context(|| format!("rejected: {spec}"))
    }

    async fn rejects(&self, kind: &str, spec: Value, message: &str) -> Result<()> {
        expect_invalid(self.create(kind, "invalid", &spec).await, message).with_context(|| spec.to_string())
    }

    async fn patch<K>(&self, name: &str, patch: Value) -> Result<K, kube::Error>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned + Serialize,
    {
        self.api::<K>().patch(name, &PatchParams::default(), &Patch::Merge(patch)).await
    }

    async fn patch_status(&self, name: &str, patch: Value) -> Result<PeatPeer, kube::Error> {
        self.api::<PeatPeer>().patch_status(name, &PatchParams::default(), &Patch::Merge(patch)).await
    }
}

/// Fails unless the request was rejected as invalid with an error that contains `message`.
fn expect_invalid<T: Debug>(result: Result<T, kube::Error>, message: &str) -> Result<()> {
    match result {
        Err(kube::Error::Api(status)) if status.code == 422 => {
            ensure!(status.message.contains(message), "expected {message:?} in {:?}", status.message);
            Ok(())
        }
        other => anyhow::bail!("expected an error with {message:?}, got {other:?}"),
    }
}

fn pod_peer() -> Value {
    json!({
        "type": "Pod",
        "meshRef": { "namespace": "coast", "name": "harbour", "uid": "0f9a3c5d-1" },
        "podRef": { "name": "ferry-0", "uid": "uid-1" },
    })
}

fn external_peer() -> Value {
    json!({
        "type": "External",
        "meshRef": { "namespace": "coast", "name": "harbour" },
        "external": { "endpointID": "ab".repeat(32), "addresses": ["192.0.2.1:11204", "ferry.example:11204"] },
    })
}

/// Merges `changes` into `base`; null removes a field.
fn with(mut base: Value, changes: Value) -> Value {
    fn merge(base: &mut Value, changes: Value) {
        match (base, changes) {
            (Value::Object(base), Value::Object(changes)) => {
                for (key, change) in changes {
                    if change.is_null() {
                        base.remove(&key);
                    } else {
                        merge(base.entry(key).or_insert(Value::Null), change)
                    }
                }
            }
            (base, change) => *base = change,
        }
    }
    merge(&mut base, changes);
    base
}

#[tokio::test]
async fn empty_mesh_gets_defaults() -> Result<()> {
    let fixture = Fixture::new().await?;
    let stored = fixture.accepts("PeatMesh", "harbour", json!({})).await?;
    assert_eq!(stored["spec"]["identity"]["certificateTTL"], "24h");
    assert_eq!(stored["spec"]["discovery"]["bootstrapPeers"], 16);
    assert_eq!(stored["spec"]["injection"]["allowedNamespaces"]["from"], "Same");
    // Null stands for a missing spec.
    let bare = fixture.accepts("PeatMesh", "bare", Value::Null).await?;
    assert_eq!(bare["spec"], stored["spec"]);
    fixture.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn invalid_mesh_fields_are_rejected_with_a_hint() -> Result<()> {
    let fixture = Fixture::new().await?;
    for (name, good) in [
        ("id", json!({ "meshID": "north-sea" })),
        ("env", json!({ "sidecar": { "env": [{ "name": "RUST_BACKTRACE", "value": "1" }] } })),
        ("resources", json!({ "sidecar": { "resources": { "requests": { "cpu": "1" }, "limits": { "cpu": 1 } } } })),
        ("storage", json!({ "sidecar": { "storage": { "sizeLimit": "64Mi" } } })),
        ("all", json!({ "injection": { "allowedNamespaces": { "from": "All" } } })),
        (
            "selector",
            json!({ "injection": { "allowedNamespaces": { "from": "Selector", "selector": { "matchLabels": { "a": "b" } } } } }),
        ),
        ("peers", json!({ "discovery": { "bootstrapPeers": 1 } })),
        ("identity", json!({ "identity": { "certificateTTL": "1m", "expiryGrace": "0s" } })),
        ("level", json!({ "sidecar": { "logLevel": "info,iroh=debug" } })),
        ("socket", json!({ "sidecar": { "apiPort": 0 } })),
        ("files", json!({ "sidecar": { "volumes": [{ "name": "keys", "secret": { "secretName": "a" } }] } })),
        ("overrides", json!({ "sidecar": { "podOverrides": { "env": ["RUST_BACKTRACE"] } } })),
    ] {
        fixture.accepts("PeatMesh", name, good).await?;
    }
    for (bad, message) in [
        (json!({ "meshID": "North Sea" }), "spec.meshID"),
        (json!({ "sidecar": { "env": [{ "name": "PEAT_NODE_POD_UID", "value": "x" }] } }), "set by the injector"),
        (json!({ "sidecar": { "env": [{ "name": "A", "value": "1" }, { "name": "A", "value": "2" }] } }), "Duplicate"),
        (
            json!({ "sidecar": { "resources": { "requests": { "memory": "2Gi" }, "limits": { "memory": "1Gi" } } } }),
            "a request is above its limit",
        ),
        (json!({ "sidecar": { "storage": { "sizeLimit": "1Mi" } } }), "write 64Mi or more"),
        (json!({ "sidecar": { "image": "two words" } }), "spec.sidecar.image"),
        (json!({ "sidecar": { "imagePullPolicy": "Sometimes" } }), "Unsupported value"),
        (json!({ "sidecar": { "logLevel": "" } }), "spec.sidecar.logLevel"),
        (json!({ "sidecar": { "apiPort": 80 } }), "a port from 1024 on"),
        (json!({ "sidecar": { "volumes": [{ "name": "keys" }] } }), "write either secret or configMap"),
        (
            json!({ "sidecar": { "volumes": [{ "name": "mesh", "configMap": { "name": "a" } }] } }),
            "the directory mesh is in use",
        ),
        (json!({ "sidecar": { "env": [{ "name": "A", "valueFrom": {} }] } }), "write either secretKeyRef"),
        (json!({ "sidecar": { "podOverrides": { "env": ["PEAT_NODE_POD_UID"] } } }), "set by the injector"),
        (json!({ "sidecar": { "apiPort": 11205 } }), "for health and metrics"),
        (json!({ "injection": { "allowedNamespaces": { "from": "Selector" } } }), "go together"),
        (
            json!({ "injection": { "allowedNamespaces": { "from": "All", "selector": { "matchLabels": { "a": "b" } } } } }),
            "go together",
        ),
        (json!({ "discovery": { "bootstrapPeers": 17 } }), "spec.discovery.bootstrapPeers"),
        (json!({ "identity": { "certificateTTL": "7d" } }), "spec.identity.certificateTTL"),
        (json!({ "identity": { "certificateTTL": "10s" } }), "write a duration from 1m to 720h"),
        (json!({ "identity": { "expiryGrace": "9000h" } }), "write a duration from 0s to 2160h"),
    ] {
        fixture.rejects("PeatMesh", bad, message).await?;
    }
    fixture.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn mesh_id_is_immutable() -> Result<()> {
    let fixture = Fixture::new().await?;
    fixture.accepts("PeatMesh", "named", json!({ "meshID": "north-sea" })).await?;
    fixture.accepts("PeatMesh", "unnamed", json!({})).await?;
    let message = "cannot be added, changed or removed";
    expect_invalid(fixture.patch::<PeatMesh>("named", json!({ "spec": { "meshID": "south-sea" } })).await, message)?;
    expect_invalid(fixture.patch::<PeatMesh>("named", json!({ "spec": { "meshID": null } })).await, message)?;
    expect_invalid(fixture.patch::<PeatMesh>("unnamed", json!({ "spec": { "meshID": "north-sea" } })).await, message)?;
    fixture.patch::<PeatMesh>("named", json!({ "spec": { "paused": true } })).await?;
    fixture.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn peer_fields_must_match_its_type() -> Result<()> {
    let fixture = Fixture::new().await?;
    fixture.accepts("PeatPeer", "pod", pod_peer()).await?;
    fixture.accepts("PeatPeer", "external", external_peer()).await?;
    let upper = "AB".repeat(32);
    for (bad, message) in [
        (with(pod_peer(), json!({ "podRef": null })), "podRef goes with type: Pod"),
        (with(external_peer(), json!({ "podRef": { "name": "a", "uid": "b" } })), "podRef goes with type: Pod"),
        (with(external_peer(), json!({ "external": null })), "external goes with type: External"),
        (with(pod_peer(), json!({ "external": external_peer()["external"] })), "external goes with type: External"),
        (with(pod_peer(), json!({ "meshRef": { "uid": null } })), "names its mesh by UID too"),
        (with(external_peer(), json!({ "external": { "endpointID": "abc" } })), "spec.external.endpointID"),
        (with(external_peer(), json!({ "external": { "endpointID": upper } })), "spec.external.endpointID"),
        (with(external_peer(), json!({ "external": { "addresses": ["ferry"] } })), "spec.external.addresses"),
        (with(external_peer(), json!({ "external": { "relayURL": "ftp://relay" } })), "spec.external.relayURL"),
        (with(pod_peer(), json!({ "type": "Remote" })), "Unsupported value"),
    ] {
        fixture.rejects("PeatPeer", bad, message).await?;
    }
    let nine: Vec<String> = (1..=9).map(|n| format!("192.0.2.{n}:1")).collect();
    fixture
        .rejects("PeatPeer", with(external_peer(), json!({ "external": { "addresses": nine } })), "Too many")
        .await?;
    fixture.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn peer_identity_is_immutable() -> Result<()> {
    let (fixture, _cluster) = Fixture::without_operator().await?;
    fixture.accepts("PeatPeer", "pod", pod_peer()).await?;
    fixture.accepts("PeatPeer", "external", external_peer()).await?;
    for (name, patch, message) in [
        ("pod", json!({ "meshRef": { "name": "other" } }), "meshRef cannot change"),
        ("pod", json!({ "podRef": { "uid": "uid-2" } }), "podRef cannot change"),
        (
            "external",
            json!({ "type": "Pod", "external": null, "podRef": pod_peer()["podRef"], "meshRef": { "uid": "x" } }),
            "type cannot change",
        ),
        ("external", json!({ "external": { "endpointID": "cd".repeat(32) } }), "external.endpointID cannot change"),
    ] {
        let patched = fixture.patch::<PeatPeer>(name, json!({ "spec": patch })).await;
        expect_invalid(patched, message).with_context(|| patch.to_string())?;
    }
    let moved = json!({ "spec": { "external": { "addresses": ["192.0.2.9:11204"] } } });
    fixture.patch::<PeatPeer>("external", moved).await?;
    fixture.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn endpoint_id_is_write_once() -> Result<()> {
    let (fixture, _cluster) = Fixture::without_operator().await?;
    fixture.accepts("PeatPeer", "pod", pod_peer()).await?;
    let id = "ab".repeat(32);
    expect_invalid(
        fixture.patch_status("pod", json!({ "status": { "endpointID": "short" } })).await,
        "status.endpointID",
    )?;
    fixture.patch_status("pod", json!({ "status": { "phase": "Pending" } })).await?;
    fixture.patch_status("pod", json!({ "status": { "phase": "Registered", "endpointID": id } })).await?;
    let message = "written once";
    expect_invalid(fixture.patch_status("pod", json!({ "status": { "endpointID": "cd".repeat(32) } })).await, message)?;
    expect_invalid(fixture.patch_status("pod", json!({ "status": { "endpointID": null } })).await, message)?;
    expect_invalid(fixture.patch_status("pod", json!({ "status": null })).await, message)?;
    let kept = fixture.patch_status("pod", json!({ "status": { "addresses": ["10.0.0.1:11204"] } })).await?;
    assert_eq!(kept.status.and_then(|status| status.endpoint_id), Some(id));
    let written = fixture.patch::<PeatPeer>("pod", json!({ "metadata": { "labels": { "a": "b" } } })).await?;
    assert_eq!(written.labels().get("a").map(String::as_str), Some("b"));
    fixture.namespace.delete().await?;
    Ok(())
}

#[tokio::test]
async fn field_selectors_find_peers_by_pod_mesh_and_phase() -> Result<()> {
    let (fixture, _cluster) = Fixture::without_operator().await?;
    fixture.accepts("PeatPeer", "pod", pod_peer()).await?;
    fixture.accepts("PeatPeer", "external", external_peer()).await?;
    fixture.patch_status("pod", json!({ "status": { "phase": "Registered" } })).await?;
    for (selector, found) in [
        ("spec.podRef.uid=uid-1", vec!["pod"]),
        ("spec.meshRef.name=harbour", vec!["external", "pod"]),
        ("spec.meshRef.uid=0f9a3c5d-1", vec!["pod"]),
        ("status.phase=Registered", vec!["pod"]),
        ("status.phase=Rejected", vec![]),
    ] {
        let listed = fixture.api::<PeatPeer>().list(&kube::api::ListParams::default().fields(selector)).await?;
        let names: Vec<String> = listed.iter().map(ResourceExt::name_any).collect();
        assert_eq!(names, found, "{selector}");
    }
    // The API server does not check that the referenced pod exists.
    assert!(fixture.api::<Pod>().get_opt("ferry-0").await?.is_none());
    let mesh = PeatMesh::new("typed", peat_crds::PeatMeshSpec::default());
    fixture.api::<PeatMesh>().create(&PostParams::default(), &mesh).await?;
    fixture.namespace.delete().await?;
    Ok(())
}

/// It estimates the cost of rules higher than later versions do.
#[tokio::test]
async fn oldest_kubernetes_accepts_the_definitions() -> Result<()> {
    let Some(cluster) = or_skip(Cluster::oldest_envtest().await) else { return Ok(()) };
    ensure!(cluster.kubectl(["get", "--raw=/version"]).await?.contains("v1.33."));
    cluster
        .kubectl(["apply", "--server-side", "-f", concat!(env!("CARGO_MANIFEST_DIR"), "/../crds/yaml")])
        .await
        .map(drop)
}

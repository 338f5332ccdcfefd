//! `spec.persistence`: the objects of the stores, the condition `Durable`, and what nodes learn of stores and other pods.

use anyhow::Result;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{DeleteParams, Patch, PatchParams};
use peat_cluster::{RESTRICTED, wait_for_deletion, wait_for_object};
use peat_crds::PeatMesh;
use peat_proto::membership::join_request::Message as Request;
use peat_proto::membership::join_response::Message as Response;
use peat_proto::membership::{LinkState, MemoryPressure, StorageState};
use peat_tests::envtest::node::Membership;
use peat_tests::envtest::pods::{is_injected, pod, unique_ip};
use peat_tests::envtest::{Harness, TIMEOUT, condition, uid, wait_for_ready_mesh};
use serde_json::{Value, json};

pub(crate) const SET: &str = "peat-store-harbour";
pub(crate) const STORE: &str = "peat-store-harbour-0";

pub(crate) async fn set_persistence(harness: &Harness, value: Value) -> kube::Result<PeatMesh> {
    let patch = Patch::Merge(json!({ "spec": { "persistence": value } }));
    harness.api().patch("harbour", &PatchParams::default(), &patch).await
}

/// Joins as the node of a store, once its pod exists.
pub(crate) async fn join_store(harness: &Harness, mesh: &PeatMesh, ordinal: u8) -> Result<Membership> {
    let (name, ip) = (format!("{SET}-{ordinal}"), unique_ip());
    let pod: Pod = wait_for_object(TIMEOUT, "the store", &harness.api(), &name, |_| true).await?;
    harness.set_pod_ip(&name, ip).await?;
    harness.node(mesh, &pod, ip).await?.join_with_retry().await
}

/// Reports what the disk of a store has.
pub(crate) async fn report(store: &Membership, synced: bool, drain_obstacle: Option<&str>) {
    let storage =
        Some(StorageState { synced, drain_obstacle: drain_obstacle.map(str::to_owned), ..StorageState::default() });
    store.stream.send(Request::Link(LinkState { connected_peers: 1, uncovered: false, storage })).await;
}

#[tokio::test]
async fn store_runs_in_a_restricted_namespace_and_every_pod_dials_it() -> Result<()> {
    let harness = Harness::with_labels("stores", &[RESTRICTED, ("peat.mesh/inject", "enabled")]).await?;
    let spec = json!({ "persistence": { "replicas": 1 }, "discovery": { "bootstrapPeers": 1 } });
    let mesh = harness.create_ready_mesh("harbour", spec).await?;
    assert_eq!(condition(&mesh, "Durable"), Some("False"));
    let store: Pod = wait_for_object(TIMEOUT, "the store", &harness.api(), STORE, |_| true).await?;
    assert!(!is_injected(&store));
    harness.api::<PodDisruptionBudget>().get(SET).await?;
    let mut members = Vec::new();
    for name in ["ferry", "tug", "barge"] {
        members.push(harness.join_new_pod(name, &mesh).await?.2);
    }
    assert!(members.iter().all(|member| member.joined.expects_peers), "no store runs yet");

    let ip = unique_ip();
    harness.set_pod_ip(STORE, ip).await?;
    let node = harness.node(&mesh, &store, ip).await?;
    let joined = node.join_with_retry().await?;
    for member in &mut members {
        let mut dials_store = false;
        let select = |response: &Response| {
            let Response::Peers(delta) = response else { return None };
            dials_store |= delta.upserted.iter().any(|peer| peer.endpoint_id == node.public_key());
            (dials_store && !delta.expects_peers).then_some(())
        };
        member.stream.receive_until(TIMEOUT, select).await?;
    }
    report(&joined, false, None).await;
    harness.wait_for_reason("harbour", "Durable", "InitialSync").await?;
    // As a node of an earlier release, which cannot say what it has.
    joined.stream.send(Request::Link(LinkState { connected_peers: 3, ..LinkState::default() })).await;
    assert_eq!(harness.wait_for_reason("harbour", "Durable", "Stored").await?, "1 of 1 stores run");
    let summary = harness.api::<PeatMesh>().get("harbour").await?.status.and_then(|status| status.summary);
    assert_eq!(summary.map(|summary| (summary.pods, summary.peers)), Some(("3/3".into(), "3/3".into())));
    let (claims, claim) = (harness.api::<PersistentVolumeClaim>(), format!("data-{STORE}"));
    // As the pod has no Kubernetes node, it does not hold its claim.
    let held = Patch::Merge(json!({ "metadata": { "finalizers": ["peat.mesh/test"] } }));
    claims.patch(&claim, &PatchParams::default(), &held).await?;
    claims.delete(&claim, &DeleteParams::default()).await?;
    harness.wait_for_reason("harbour", "Durable", "ClaimDeleted").await?;
    let budgets = harness.api::<PodDisruptionBudget>();
    let allows = |pods: u8| move |budget: &PodDisruptionBudget| json!(budget.spec)["maxUnavailable"] == pods;
    wait_for_object(TIMEOUT, "a budget that keeps the only copy", &budgets, SET, allows(0)).await?;
    claims.patch(&claim, &PatchParams::default(), &Patch::Merge(json!({ "metadata": { "finalizers": null } }))).await?;
    wait_for_object(TIMEOUT, "the usual budget", &budgets, SET, allows(1)).await?;
    harness.namespace.delete().await
}

#[tokio::test]
async fn volume_of_a_pod_counts_only_while_its_sidecar_runs_and_has_joined() -> Result<()> {
    let harness = Harness::start("stores").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let mut ferry = pod("ferry", json!({ "peat.mesh/inject": "harbour", "peat.mesh/store-volume": "kept" }));
    ferry["spec"]["volumes"] = json!([{ "name": "kept", "persistentVolumeClaim": { "claimName": "kept" } }]);
    ferry["spec"]["securityContext"]["fsGroup"] = json!(1000);
    let (ferry, ip) = (harness.create_pod(&ferry).await?.pod, unique_ip());
    harness.set_pod_ip("ferry", ip).await?;
    let _joined = harness.node(&mesh, &ferry, ip).await?.join_with_retry().await?;
    for (ready, reason) in [(true, "PodVolumes"), (false, "NotConfigured")] {
        let sidecar = json!({ "name": "peat-node", "image": "i", "imageID": "i", "ready": ready, "restartCount": 0 });
        let status = Patch::Merge(json!({ "status": { "initContainerStatuses": [sidecar] } }));
        harness.api::<Pod>().patch_status("ferry", &PatchParams::default(), &status).await?;
        harness.wait_for_reason("harbour", "Durable", reason).await?;
    }
    harness.namespace.delete().await
}

#[tokio::test]
async fn mesh_names_a_pod_while_it_lacks_memory() -> Result<()> {
    let harness = Harness::start("stores").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let ferry = harness.join_new_pod("ferry", &mesh).await?.2;
    let link = |memory: MemoryPressure| {
        let storage = Some(StorageState { memory: memory.into(), ..StorageState::default() });
        Request::Link(LinkState { storage, ..LinkState::default() })
    };
    for (memory, reason) in [(MemoryPressure::NearlyFull, "NearlyFull"), (MemoryPressure::Full, "Full")] {
        ferry.stream.send(link(memory)).await;
        let message = harness.wait_for_reason("harbour", "MemoryAvailable", reason).await?;
        assert!(message.contains("ferry"), "{message}");
    }
    ferry.stream.send(link(MemoryPressure::Unspecified)).await;
    let has_recovered = |mesh: &PeatMesh| condition(mesh, "MemoryAvailable").is_none();
    wait_for_object(TIMEOUT, "enough memory", &harness.api(), "harbour", has_recovered).await?;
    harness.namespace.delete().await
}

#[tokio::test]
async fn stores_follow_the_spec_and_leave_their_claims() -> Result<()> {
    let harness = Harness::start("stores").await?;
    harness.create_ready_mesh("harbour", json!({ "persistence": { "nodeSelector": { "disk": "fast" } } })).await?;
    let (sets, claims) = (harness.api::<StatefulSet>(), harness.api::<PersistentVolumeClaim>());
    let name = format!("data-{STORE}");
    let claim = wait_for_object(TIMEOUT, "the claim", &claims, &name, |_| true).await?;
    set_persistence(&harness, json!({ "replicas": 3, "nodeSelector": null })).await?;
    let is_changed =
        |set: &StatefulSet| json!(set)["spec"]["replicas"] == 3 && !json!(set.spec).to_string().contains("fast");
    wait_for_object(TIMEOUT, "three stores anywhere", &sets, SET, is_changed).await?;

    set_persistence(&harness, Value::Null).await?;
    wait_for_deletion(TIMEOUT, &sets, SET).await?;
    wait_for_deletion(TIMEOUT, &harness.api::<PodDisruptionBudget>(), SET).await?;
    harness.wait_for_reason("harbour", "Durable", "NotConfigured").await?;
    let kept = claims.get(&name).await?;
    assert_eq!((uid(&kept), kept.metadata.owner_references), (uid(&claim), None));
    harness.namespace.delete().await
}

#[tokio::test]
async fn stateful_set_of_somebody_else_is_left_alone() -> Result<()> {
    let harness = Harness::start("stores").await?;
    let labels = json!({ "app": "other" });
    let template =
        json!({ "metadata": { "labels": labels }, "spec": { "containers": [{ "name": "a", "image": "a" }] } });
    let spec = json!({ "replicas": 0, "selector": { "matchLabels": labels }, "template": template });
    let other: StatefulSet = harness.create(&json!({ "metadata": { "name": SET }, "spec": spec })).await?;
    harness.create_ready_mesh("harbour", json!({ "persistence": {} })).await?;
    harness.wait_for_reason("harbour", "Durable", "NameTaken").await?;
    set_persistence(&harness, Value::Null).await?;
    harness.wait_for_reason("harbour", "Durable", "NotConfigured").await?;
    assert_eq!(harness.api::<StatefulSet>().get(SET).await?.spec, other.spec);
    harness.namespace.delete().await
}

#[tokio::test]
async fn end_of_the_last_copy_is_an_event() -> Result<()> {
    let harness = Harness::start("last").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let (_pod, _node, _membership) = harness.join_new_pod("ferry", &mesh).await?;
    harness.wait_for_reason("harbour", "PodsJoined", "Joined").await?;
    harness.api::<Pod>().delete("ferry", &DeleteParams::default()).await?;
    harness.wait_for_event("LastCopyEnded", "spec.persistence").await?;
    harness.namespace.delete().await
}

#[tokio::test]
async fn pod_that_is_deleted_with_unconfirmed_writes_is_an_event() -> Result<()> {
    let harness = Harness::start("unconfirmed").await?;
    harness.create_ready_mesh("harbour", json!({})).await?;
    let (ferry, _) = harness.create_member("ferry", "harbour").await?;
    let now = k8s_openapi::jiff::Timestamp::now();
    let ended = json!({ "exitCode": 0, "finishedAt": now, "message": "UnconfirmedWrites: two of them" });
    let sidecar = json!({ "name": "peat-node", "image": "i", "imageID": "i", "ready": false, "restartCount": 0,
                          "state": { "terminated": ended } });
    let status = Patch::Merge(json!({ "status": { "phase": "Succeeded", "initContainerStatuses": [sidecar] } }));
    harness.api::<Pod>().patch_status("ferry", &PatchParams::default(), &status).await?;
    harness.delete_pod(&ferry).await?;
    harness.wait_for_event("UnconfirmedWrites", "/ferry has terminated: two of them").await?;
    harness.namespace.delete().await
}

#[tokio::test]
async fn mesh_is_not_ready_while_a_pod_reaches_no_peer() -> Result<()> {
    let harness = Harness::start("unlinked").await?;
    let mesh = harness.create_ready_mesh("harbour", json!({})).await?;
    let (_, _, ferry) = harness.join_new_pod("ferry", &mesh).await?;
    let _tug = harness.join_new_pod("tug", &mesh).await?;
    ferry.stream.send(Request::Link(LinkState { connected_peers: 0, ..LinkState::default() })).await;
    let message = harness.wait_for_reason("harbour", "Ready", "PodsNotLinked").await?;
    assert!(message.contains("/ferry") && message.contains("11204/UDP"), "{message}");
    ferry.stream.send(Request::Link(LinkState { connected_peers: 1, ..LinkState::default() })).await;
    assert_eq!(condition(&wait_for_ready_mesh(&harness.api(), "harbour").await?, "PodsLinked"), None);
    harness.namespace.delete().await
}

#[tokio::test]
async fn stores_take_the_metadata_and_placement_that_a_cluster_demands() -> Result<()> {
    let harness = Harness::start("placed").await?;
    harness.cluster.kubectl(["create", "serviceaccount", "keeper", "-n", harness.namespace.name()]).await?;
    let term = json!({ "matchExpressions": [{ "key": "disk", "operator": "In", "values": ["fast"] }] });
    let required = json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } });
    let mut spread = json!({ "topologyKey": "rack", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule" });
    let persistence = json!({
        "replicas": 1,
        "labels": { "team": "pilots" },
        "annotations": { "backup.example/volumes": "data" },
        "affinity": { "nodeAffinity": required },
        "topologySpreadConstraints": [spread],
        "serviceAccountName": "keeper",
    });
    harness.create_mesh("coast", json!({ "persistence": persistence })).await?;
    let pod = wait_for_object(TIMEOUT, "the store", &harness.api::<Pod>(), "peat-store-coast-0", |_| true).await?;
    let pod = json!(pod);
    assert_eq!(pod["metadata"]["labels"]["team"], "pilots");
    assert_eq!(pod["metadata"]["annotations"]["backup.example/volumes"], "data");
    assert_eq!(pod["spec"]["affinity"], persistence["affinity"]);
    assert_eq!(pod["spec"]["serviceAccountName"], "keeper");
    spread["labelSelector"] = json!({ "matchLabels": { "peat.mesh/store": "peat-store-coast" } });
    assert_eq!(pod["spec"]["topologySpreadConstraints"], json!([spread]));
    let labelled = ["get", "statefulset", "-l=team=pilots", "-o=name", "-n", harness.namespace.name()];
    assert_eq!(harness.cluster.kubectl(labelled).await?.trim(), "statefulset.apps/peat-store-coast");
    harness.namespace.delete().await
}

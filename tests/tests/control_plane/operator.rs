//! The operator stops and starts again. Each test has its own control plane and operator.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use peat_cluster::{Cluster, EnvtestOptions, TestNamespace, wait_for, wait_for_deletion, wait_for_object};
use peat_crds::names::{annotation, label, mesh_config_map, secret};
use peat_crds::{PeatMesh, PeatPeer, PeatPeerSpec};
use peat_operator::check::{self, CheckArgs, CheckError};
use peat_operator::cleanup::{self, CleanupArgs};
use peat_operator_core::names::peer_name;
use peat_tests::CHART;
use peat_tests::envtest::operator::{NAMESPACE, RunningOperator, WEBHOOK_CONFIGURATION, wait_for_ca_bundle};
use peat_tests::envtest::pods::{annotated_pod, annotated_replica_set, is_injected, pod};
use peat_tests::envtest::{TIMEOUT, condition, uid, wait_for_ready_mesh, wait_for_reason};
use serde_json::json;

struct Fixture {
    cluster: Cluster,
    operator: RunningOperator,
    client: kube::Client,
    namespace: TestNamespace,
}

impl Fixture {
    async fn new() -> Result<Self> {
        let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
        let operator = RunningOperator::start(&cluster).await?;
        let client = cluster.client().await?;
        let namespace = cluster.namespace("operator").await?;
        Ok(Self { cluster, operator, client, namespace })
    }

    fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), self.namespace.name())
    }

    async fn create_ready_mesh(&self, name: &str) -> Result<PeatMesh> {
        let mesh = PeatMesh::new(name, peat_crds::PeatMeshSpec::default());
        self.api::<PeatMesh>().create(&PostParams::default(), &mesh).await?;
        wait_for_ready_mesh(&self.api(), name).await
    }

    /// The Secrets in the operator's namespace.
    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.client.clone(), NAMESPACE)
    }

    async fn create_pod(&self, name: &str, mesh: &str) -> Result<Pod> {
        let pod: Pod = serde_json::from_value(annotated_pod(name, mesh))?;
        Ok(self.api().create(&PostParams::default(), &pod).await?)
    }

    async fn wait_for_peers(&self, wanted: usize) -> Result<Vec<PeatPeer>> {
        let peers = self.api::<PeatPeer>();
        let found = wait_for(TIMEOUT, "the PeatPeers", async || {
            let found = peers.list(&Default::default()).await.map_err(|error| error.to_string())?.items;
            let names: Vec<String> = found.iter().map(ResourceExt::name_any).collect();
            if found.len() == wanted { Ok(found) } else { Err(format!("{names:?}")) }
        });
        found.await
    }

    async fn delete(self) -> Result<()> {
        self.operator.stop().await?;
        self.namespace.delete().await?;
        Ok(())
    }
}

#[tokio::test]
async fn restarted_operator_reconciles_missed_changes() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    let (kept, gone) = (fixture.create_ready_mesh("kept").await?, fixture.create_ready_mesh("gone").await?);
    let leaving = fixture.create_pod("leaving", "kept").await?;
    let staying = fixture.create_pod("staying", "kept").await?;
    fixture.wait_for_peers(2).await?;
    let secrets = fixture.secrets();
    let authority = format!("{}{}", secret::AUTHORITY_PREFIX, uid(&kept));
    let before = secrets.get(&authority).await?.data;

    fixture.operator.stop().await?;
    let now = DeleteParams::default().grace_period(0);
    fixture.api::<Pod>().delete(&leaving.name_any(), &now).await?;
    fixture.api::<PeatMesh>().delete("gone", &DeleteParams::default()).await?;
    // This PeatPeer has no owner reference, so the garbage collector does not delete it.
    let orphan: PeatPeerSpec = serde_json::from_value(json!({
        "type": "Pod",
        "meshRef": { "namespace": fixture.namespace.name(), "name": "kept", "uid": uid(&kept) },
        "podRef": { "name": "old", "uid": "uid-of-long-ago" },
    }))?;
    fixture.api::<PeatPeer>().create(&PostParams::default(), &PeatPeer::new("old-uid", orphan)).await?;

    fixture.operator = RunningOperator::start(&fixture.cluster).await?;
    let left = fixture.wait_for_peers(1).await?;
    assert_eq!(left[0].name_any(), peer_name("staying", &uid(&staying), 1));
    let lost = format!("{}{}", secret::AUTHORITY_PREFIX, uid(&gone));
    wait_for_deletion(TIMEOUT, &secrets, &lost).await?;
    assert_eq!(fixture.api::<ConfigMap>().get_opt(&mesh_config_map("gone", &uid(&gone))).await?, None);
    // The operator must not replace an authority that nodes trust.
    assert_eq!(secrets.get(&authority).await?.data, before);
    fixture.delete().await
}

#[tokio::test]
async fn lost_authority_is_replaced_only_on_request() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    let mesh = fixture.create_ready_mesh("harbour").await?;
    let secrets = fixture.secrets();
    let name = format!("{}{}", secret::AUTHORITY_PREFIX, uid(&mesh));
    fixture.operator.stop().await?;
    let backup = secrets.get(&name).await?.data;
    secrets.delete(&name, &DeleteParams::default()).await?;
    fixture.operator = RunningOperator::start(&fixture.cluster).await?;
    let meshes = fixture.api::<PeatMesh>();
    let has_lost_authority = |mesh: &PeatMesh| {
        let conditions = mesh.status.iter().flat_map(|status| &status.conditions);
        conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.reason == "AuthorityLost")
    };
    let lost = wait_for_object(TIMEOUT, "the reason AuthorityLost", &meshes, "harbour", has_lost_authority).await?;
    let key =
        |mesh: &PeatMesh| Some(mesh.status.as_ref()?.authority.as_ref()?.certificates.first()?.public_key.clone());
    let first = key(&mesh).context("no authority")?;
    assert_eq!(key(&lost), Some(first.clone()));
    assert_eq!(secrets.get_opt(&name).await?, None);

    // The authority returns from a backup, or is replaced after the user sets the annotation.
    let mut restored = Secret { data: backup, ..Secret::default() };
    restored.metadata.name = Some(name.clone());
    restored.metadata.labels = Some(BTreeMap::from([
        (label::COMPONENT.to_owned(), "authority".to_owned()),
        (label::MESH_UID.to_owned(), uid(&mesh)),
    ]));
    secrets.create(&PostParams::default(), &restored).await?;
    assert_eq!(key(&wait_for_ready_mesh(&fixture.api(), "harbour").await?), Some(first.clone()));

    fixture.operator.stop().await?;
    secrets.delete(&name, &DeleteParams::default()).await?;
    let replace = json!({ "metadata": { "annotations": { annotation::REPLACE_AUTHORITY: first } } });
    meshes.patch("harbour", &PatchParams::default(), &Patch::Merge(replace)).await?;
    fixture.operator = RunningOperator::start(&fixture.cluster).await?;
    let is_replaced = |mesh: &PeatMesh| key(mesh).is_some_and(|key| key != first);
    wait_for_object(TIMEOUT, "a new authority", &meshes, "harbour", is_replaced).await?;
    wait_for_ready_mesh(&fixture.api(), "harbour").await?;
    fixture.delete().await
}

#[tokio::test]
async fn stopped_operator_blocks_only_annotated_pods() -> Result<()> {
    let fixture = Fixture::new().await?;
    fixture.create_ready_mesh("harbour").await?;
    fixture.operator.stop().await?;
    let error = fixture.create_pod("blocked", "harbour").await.expect_err("the webhook is down").to_string();
    assert!(error.contains("failed calling webhook"), "{error}");
    let mut silent = annotated_pod("silent", "harbour");
    silent["metadata"]["annotations"] = json!({});
    let silent: Pod = serde_json::from_value(silent)?;
    let silent = fixture.api::<Pod>().create(&PostParams::default(), &silent).await?;
    assert!(!silent.annotations().contains_key(annotation::INJECTED));
    fixture.delete().await
}

#[tokio::test]
async fn removed_ca_bundle_is_restored() -> Result<()> {
    let fixture = Fixture::new().await?;
    let configurations: Api<MutatingWebhookConfiguration> = Api::all(fixture.client.clone());
    let mut wiped = configurations.get(WEBHOOK_CONFIGURATION).await?;
    let first = |c: &MutatingWebhookConfiguration| c.webhooks.as_ref()?.first()?.client_config.ca_bundle.clone();
    let before = first(&wiped).context("no bundle")?;
    for webhook in wiped.webhooks.iter_mut().flatten() {
        webhook.client_config.ca_bundle = None;
    }
    let wiped = configurations.replace(WEBHOOK_CONFIGURATION, &PostParams::default(), &wiped).await?;
    assert_eq!(first(&wiped), None);
    wait_for_ca_bundle(&fixture.client, WEBHOOK_CONFIGURATION).await?;
    assert_eq!(first(&configurations.get(WEBHOOK_CONFIGURATION).await?), Some(before));
    fixture.delete().await
}

#[tokio::test]
async fn mesh_reports_no_operator_after_cleanup_until_reinstall() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    let mesh = fixture.create_ready_mesh("harbour").await?;
    fixture.create_pod("ferry", "harbour").await?;
    fixture.wait_for_peers(1).await?;
    fixture.operator.stop().await?;
    let args = CleanupArgs {
        namespace: NAMESPACE.to_owned(),
        deployment: "peat-operator".to_owned(),
        webhook_configuration: WEBHOOK_CONFIGURATION.to_owned(),
        unless_config_map: None,
        timeout: TIMEOUT.as_secs(),
    };
    cleanup::run(args.clone(), fixture.client.clone()).await?;
    let left = fixture.api::<PeatMesh>().get("harbour").await?;
    assert_eq!(condition(&left, "Ready"), Some("False"));
    let status = left.status.context("no status")?;
    assert_eq!((status.summary.map(|summary| summary.ready), status.authority), (Some("NoOperator".to_owned()), None));
    fixture.wait_for_peers(0).await?;
    let name = mesh_config_map("harbour", &uid(&mesh));
    assert_eq!(fixture.api::<ConfigMap>().get_opt(&name).await?, None);
    let secrets = fixture.secrets();
    assert_eq!(secrets.list(&Default::default()).await?.items, []);

    fixture.operator = RunningOperator::start(&fixture.cluster).await?;
    let again = wait_for_ready_mesh(&fixture.api(), "harbour").await?;
    assert_ne!(
        again.status.and_then(|status| status.authority),
        mesh.status.clone().and_then(|status| status.authority)
    );

    // Without an authority, the running pod tells which mesh the new PeatMesh continues.
    fixture.operator.stop().await?;
    cleanup::run(args, fixture.client.clone()).await?;
    fixture.api::<PeatMesh>().delete("harbour", &DeleteParams::default()).await?;
    fixture.api::<PeatMesh>().create(&PostParams::default(), &PeatMesh::new("harbour", Default::default())).await?;
    fixture.operator = RunningOperator::start(&fixture.cluster).await?;
    let successor = wait_for_ready_mesh(&fixture.api(), "harbour").await?;
    assert_eq!(successor.status.and_then(|status| status.mesh_id), Some(uid(&mesh)));
    fixture.delete().await
}

#[tokio::test]
async fn installation_check_detects_stopped_operator() -> Result<()> {
    let fixture = Fixture::new().await?;
    let args = CheckArgs {
        membership_url: fixture.operator.membership_url.clone(),
        webhook_configuration: WEBHOOK_CONFIGURATION.to_owned(),
        pod_namespace: fixture.namespace.name().to_owned(),
        timeout: TIMEOUT.as_secs(),
    };
    check::run(args.clone(), fixture.client.clone()).await?;
    assert_eq!(fixture.api::<Pod>().list(&Default::default()).await?.items, []);
    let own = CheckArgs { pod_namespace: NAMESPACE.to_owned(), ..args.clone() };
    let error =
        check::run(own, fixture.client.clone()).await.expect_err("the webhook excludes the operator's namespace");
    assert!(matches!(error, CheckError::WebhookNotCalled(_)), "{error:?}");
    fixture.operator.stop().await?;
    let error = check::run(args, fixture.client.clone()).await.expect_err("the operator is stopped");
    assert!(matches!(error, CheckError::Membership { .. }), "{error:?}");
    fixture.delete().await
}

/// The operator runs stores only once the chart names their namespace. `name`: the flag with the name of the release.
async fn check_right_to_run_stores(fixture: &Fixture, name: &str) -> Result<()> {
    let namespace = fixture.cluster.namespace("stores").await?;
    let meshes: Api<PeatMesh> = Api::namespaced(fixture.client.clone(), namespace.name());
    let mesh = PeatMesh::new("kept", serde_json::from_value(json!({ "persistence": {} }))?);
    for (permitted, reason) in [("default", "NotPermitted"), (namespace.name(), "StoresStarting")] {
        let only = format!("--set=persistence.namespaces={{{permitted}}}");
        let args =
            ["template", "quay", CHART, "-n", NAMESPACE, "--show-only", "templates/rbac-stores.yaml", name, &only];
        fixture.cluster.apply(&fixture.cluster.helm(args).await?).await?;
        meshes.create(&PostParams::default(), &mesh).await?;
        wait_for_reason(&meshes, "kept", "Durable", reason).await?;
        meshes.delete("kept", &DeleteParams::default()).await?;
    }
    namespace.delete().await
}

/// In the other tests, the operator has the administrator's permissions.
#[tokio::test]
async fn chart_grants_all_permissions_the_operator_needs() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    fixture.operator.stop().await?;
    let name = format!("--set=fullnameOverride={WEBHOOK_CONFIGURATION}");
    let args = ["template", "quay", CHART, "--namespace", NAMESPACE, "--show-only", "templates/rbac.yaml", &name];
    fixture.cluster.apply(&fixture.cluster.helm(args).await?).await?;
    let user = format!("system:serviceaccount:{NAMESPACE}:{WEBHOOK_CONFIGURATION}");
    // The new webhook configuration has no CA bundle, so the operator must write it with these permissions.
    let configurations: Api<MutatingWebhookConfiguration> = Api::all(fixture.client.clone());
    configurations.delete(WEBHOOK_CONFIGURATION, &DeleteParams::default()).await?;
    fixture.operator = RunningOperator::start_as(&fixture.cluster, Some(user)).await?;

    let mesh = fixture.create_ready_mesh("harbour").await?;
    check_right_to_run_stores(&fixture, &name).await?;
    let secrets = fixture.secrets();
    let authority = format!("{}{}", secret::AUTHORITY_PREFIX, uid(&mesh));
    secrets.delete(&authority, &DeleteParams::default()).await?;
    wait_for_object(TIMEOUT, "the authority to be restored", &secrets, &authority, |_| true).await?;
    let pod = fixture.create_pod("ferry", "harbour").await?;
    fixture.wait_for_peers(1).await?;
    fixture.create_pod("lost", "nowhere").await?;
    let set: ReplicaSet = serde_json::from_value(annotated_replica_set("late", "nowhere"))?;
    fixture.api::<ReplicaSet>().create(&PostParams::default(), &set).await?;
    let events: Api<Event> = Api::namespaced(fixture.client.clone(), fixture.namespace.name());
    let missed = ListParams::default().fields("reason=PeatNotInjected");
    wait_for(TIMEOUT, "the event about the pod that has no sidecar", async || {
        let found = events.list(&missed).await.map_err(|error| error.to_string())?.items;
        if found.is_empty() { Err("none".to_owned()) } else { Ok(()) }
    })
    .await?;
    let pods = fixture.api::<Pod>();
    let wait_for_late_pod = async |injected: bool| {
        wait_for(TIMEOUT, "the pod of the ReplicaSet", async || {
            let late = ListParams::default().labels("app=late");
            let found = pods.list(&late).await.map_err(|error| error.to_string())?.items;
            if found.iter().any(|pod| is_injected(pod) == injected) { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await
    };
    wait_for_late_pod(false).await?;
    fixture.create_ready_mesh("nowhere").await?;
    wait_for_late_pod(true).await?;
    fixture.api::<ReplicaSet>().delete("late", &DeleteParams::default()).await?;
    fixture.api::<Pod>().delete(&pod.name_any(), &DeleteParams::default().grace_period(0)).await?;
    let spec: PeatPeerSpec = serde_json::from_value(json!({
        "type": "External",
        "meshRef": { "namespace": fixture.namespace.name(), "name": "harbour" },
        "external": { "endpointID": "cd".repeat(32), "addresses": ["192.0.2.9:4433"] },
    }))?;
    fixture.api::<PeatPeer>().create(&PostParams::default(), &PeatPeer::new("buoy", spec)).await?;
    let peers = fixture.api::<PeatPeer>();
    wait_for_object(TIMEOUT, "the status of the external peer", &peers, "buoy", |peer| peer.status.is_some()).await?;
    fixture.wait_for_peers(1).await?;
    fixture.api::<PeatMesh>().delete("harbour", &DeleteParams::default()).await?;
    wait_for_deletion(TIMEOUT, &secrets, &authority).await?;
    fixture.delete().await
}

#[tokio::test]
async fn health_endpoints_follow_operator_lifecycle() -> Result<()> {
    let fixture = Fixture::new().await?;
    assert_eq!(fixture.operator.get("/livez").await?, (200, "ok".to_owned()));
    assert_eq!(fixture.operator.get("/readyz").await?.0, 200);
    let (status, metrics) = fixture.operator.get("/metrics").await?;
    assert_eq!(status, 200);
    assert!(metrics.ends_with("# EOF\n"), "{metrics}");
    assert!(!metrics.contains("PRIVATE"));
    fixture.operator.stop().await?;
    assert!(fixture.operator.get("/livez").await.is_err());
    fixture.delete().await
}

#[tokio::test]
async fn operator_without_leader_election_delays_a_new_leader_but_no_renewal() -> Result<()> {
    const NAME: &str = "peat-operator";
    let fixture = Fixture::new().await?;
    let leases: Api<Lease> = Api::namespaced(fixture.client.clone(), NAMESPACE);
    let pods: Api<Pod> = Api::namespaced(fixture.client.clone(), NAMESPACE);
    let is_held = |lease: &Lease| lease.spec.as_ref().is_some_and(|spec| spec.holder_identity.is_some());
    wait_for_object(TIMEOUT, "a leader", &leases, NAME, is_held).await?;
    let mut earlier = pod("earlier", json!({}));
    earlier["metadata"]["labels"] = json!({ label::NAME: NAME, label::COMPONENT: "operator" });
    let earlier = serde_json::from_value(earlier)?;
    // The namespace may not have its ServiceAccount yet.
    wait_for(TIMEOUT, "the pod", async || {
        pods.create(&PostParams::default(), &earlier).await.map_err(|e| e.to_string())
    })
    .await?;
    let ready = json!({ "status": { "conditions": [{ "type": "Ready", "status": "True" }] } });
    pods.patch_status("earlier", &PatchParams::default(), &Patch::Merge(ready)).await?;
    // The first renewal may have begun before the pod was ready.
    for _ in 0..2 {
        let before = leases.get(NAME).await?.spec;
        wait_for_object(TIMEOUT, "a renewal", &leases, NAME, |lease| lease.spec != before).await?;
    }

    fixture.operator.stop().await?;
    let next = RunningOperator::start_replica(&fixture.cluster).await?;
    assert!(!is_held(&leases.get(NAME).await?));
    pods.delete("earlier", &DeleteParams::default().grace_period(0)).await?;
    wait_for_object(TIMEOUT, "the next leader", &leases, NAME, is_held).await?;
    next.stop().await?;
    fixture.delete().await
}

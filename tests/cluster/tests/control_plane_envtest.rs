//! The envtest control plane works, and leaves nothing behind.

#![allow(clippy::unwrap_used, reason = "test code outside #[test] functions")]

use std::time::Duration;

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use peat_cluster::binaries::{Binary, BinaryCache};
use peat_cluster::{Cluster, EnvtestOptions, Uplink, wait_for, wait_for_deletion};

/// Wide, because the machine may be compiling.
const TIMEOUT: Duration = Duration::from_secs(60);

const DEPLOYMENT: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec: {containers: [{name: app, image: "example.test/app:1"}]}
"#;

#[tokio::test]
async fn deployment_creates_replica_set() {
    let cluster = Cluster::shared_envtest().await.unwrap();
    let namespace = cluster.namespace("deployment").await.unwrap();
    let apply = ["-n", namespace.name(), "apply", "-f", "-"];
    cluster.kubectl_with_input(apply, DEPLOYMENT).await.unwrap();
    let sets: Api<ReplicaSet> = Api::namespaced(cluster.client().await.unwrap(), namespace.name());
    let found = wait_for(TIMEOUT, "the ReplicaSet", async || {
        let sets = sets.list(&ListParams::default()).await.map_err(|error| error.to_string())?;
        sets.items.into_iter().next().ok_or_else(|| "none".to_owned())
    });
    assert_eq!(found.await.unwrap().spec.unwrap().replicas, Some(1));
}

#[tokio::test]
async fn owned_objects_are_garbage_collected() {
    let cluster = Cluster::shared_envtest().await.unwrap();
    let namespace = cluster.namespace("owner").await.unwrap();
    let maps: Api<ConfigMap> = Api::namespaced(cluster.client().await.unwrap(), namespace.name());
    let map = |name: &str, owner: Option<&ConfigMap>| ConfigMap {
        metadata: kube::api::ObjectMeta {
            name: Some(name.to_owned()),
            owner_references: owner.map(|owner| vec![kube::Resource::owner_ref(owner, &()).unwrap()]),
            ..Default::default()
        },
        ..Default::default()
    };
    let owner = maps.create(&Default::default(), &map("owner", None)).await.unwrap();
    maps.create(&Default::default(), &map("owned", Some(&owner))).await.unwrap();
    maps.delete("owner", &DeleteParams::default()).await.unwrap();
    wait_for_deletion(TIMEOUT, &maps, "owned").await.unwrap();
}

#[tokio::test]
async fn delete_waits_for_end_of_namespace() {
    let cluster = Cluster::shared_envtest().await.unwrap();
    let namespace = cluster.namespace("short").await.unwrap();
    let name = namespace.name().to_owned();
    namespace.delete().await.unwrap();
    let error = cluster.kubectl(["get", "namespace", &name]).await.unwrap_err();
    assert!(format!("{:?}", error).contains("NotFound"), "{error:?}");
}

#[tokio::test]
async fn dropped_cluster_leaves_no_process_or_folder() {
    let root = std::env::temp_dir().join(format!("peat-envtest-{}", std::process::id()));
    let options = EnvtestOptions { root: root.clone(), ..EnvtestOptions::default() };
    let cluster = Cluster::envtest(options).await.unwrap();
    let state = cluster.kubeconfig().parent().unwrap().to_owned();
    assert!(processes_in(&state) >= 3, "etcd, API server and controller manager run");
    drop(cluster);
    assert_eq!(processes_in(&state), 0);
    assert!(!state.exists());
    std::fs::remove_dir_all(root).unwrap();
}

#[tokio::test]
async fn startup_error_contains_log_of_api_server() {
    let options = EnvtestOptions { api_server_flags: vec!["--no-such-flag".to_owned()], ..EnvtestOptions::default() };
    let error = Cluster::envtest(options).await.unwrap_err();
    assert!(format!("{error:?}").contains("unknown flag: --no-such-flag"), "{error:?}");
}

/// An aggregated API behind a Service. The API server dials it as it dials a webhook, and reports the result.
const API_BEHIND_A_SERVICE: &str = r#"
apiVersion: v1
kind: Service
metadata: {name: api, namespace: default}
spec: {ports: [{port: 443}]}
---
apiVersion: v1
kind: Endpoints
metadata: {name: api, namespace: default}
subsets: [{addresses: [{ip: 10.244.0.9}], ports: [{port: 443}]}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.example.test}
spec:
  {group: example.test, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {name: api, namespace: default}}
"#;

#[tokio::test]
async fn api_server_sends_nothing_to_the_address_of_a_service() {
    // Nothing can be downloaded later.
    BinaryCache::from_env().unwrap().ensure(Binary::CONTROL_PLANE).await.unwrap();
    let Some(uplink) = Uplink::of_own_machine().await else { return };
    let cluster = Cluster::envtest(EnvtestOptions::default()).await.unwrap();
    cluster.apply(API_BEHIND_A_SERVICE).await.unwrap();
    let has_dialled = "--for=jsonpath={.status.conditions[0].reason}=FailedDiscoveryCheck";
    cluster
        .kubectl(["wait", "apiservice.v1.apiregistration.k8s.io/v1.example.test", has_dialled, "--timeout=120s"])
        .await
        .unwrap();
    assert_eq!(uplink.packets().await.unwrap(), 0);
}

/// The number of processes whose working folder is `folder`.
fn processes_in(folder: &std::path::Path) -> usize {
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    processes.filter(|entry| std::fs::read_link(entry.path().join("cwd")).is_ok_and(|cwd| cwd == folder)).count()
}

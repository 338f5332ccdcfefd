//! Installations other than one `helm install`: applied manifests, and a second operator.

use anyhow::{Context as _, Result};
use clap::Parser as _;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::{Api, Client, ResourceExt as _};
use peat_cluster::{Cluster, EnvtestOptions, wait_for};
use peat_crds::PeatMesh;
use peat_crds::names::mesh_config_map;
use peat_operator::cleanup::{self, CleanupArgs, CleanupError};
use peat_tests::CHART;
use peat_tests::envtest::operator::{NAMESPACE, RunningOperator, WEBHOOK_CONFIGURATION};
use peat_tests::envtest::pods::{annotated_pod, is_injected};
use peat_tests::envtest::{TIMEOUT, uid, wait_for_ready_mesh};
use serde_json::json;

use crate::common::documents;

/// Name and namespace of the second installation. It sorts after the first, which may be of the same second.
const SECOND: &str = "team";

/// The chart with its objects called `name`. `only`: the templates, or none for all.
async fn render(cluster: &Cluster, name: &str, namespace: &str, only: &[&str]) -> Result<String> {
    let args = ["template", name, CHART, "--namespace", namespace, "--set=crds.enabled=false"].map(str::to_owned);
    let only = only.iter().map(|file| format!("--show-only=templates/{file}.yaml"));
    cluster.helm(args.into_iter().chain([format!("--set=fullnameOverride={name}")]).chain(only)).await
}

/// Does what the Job in these manifests does, with its arguments and permissions.
async fn run_job(cluster: &Cluster, manifests: &str, timeout: u64) -> Result<()> {
    let job = documents(manifests)?.into_iter().find(|document| document["kind"] == "Job").context("no Job")?;
    let pod = &job["spec"]["template"]["spec"];
    let args: Vec<String> = serde_json::from_value(pod["containers"][0]["args"].clone())?;
    let args = CleanupArgs { timeout, ..CleanupArgs::try_parse_from(args)? };
    let kubeconfig = kube::config::Kubeconfig::read_from(cluster.kubeconfig())?;
    let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await?;
    let account = pod["serviceAccountName"].as_str().context("no ServiceAccount")?;
    config.auth_info.impersonate = Some(format!("system:serviceaccount:{}:{account}", args.namespace));
    Ok(cleanup::run(args, Client::try_from(config)?).await?)
}

#[tokio::test]
async fn job_deletes_only_at_an_uninstall_and_after_the_last_pod() -> Result<()> {
    let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
    cluster.kubectl(["create", "namespace", NAMESPACE]).await?;
    cluster.kubectl(["create", "secret", "generic", "peat-operator-ca", "-n", NAMESPACE]).await?;
    let secrets: Api<Secret> = Api::namespaced(cluster.client().await?, NAMESPACE);
    let manifests = render(&cluster, WEBHOOK_CONFIGURATION, NAMESPACE, &[]).await?;
    let applied = cluster.apply(&manifests).await?;
    assert!(applied.find("hooks-applied").is_some_and(|marker| Some(marker) < applied.find("job.batch")), "{applied}");
    run_job(&cluster, &manifests, TIMEOUT.as_secs()).await?;
    cluster.kubectl(["get", "mutatingwebhookconfiguration", WEBHOOK_CONFIGURATION]).await?;
    secrets.get("peat-operator-ca").await?;

    // Helm and Argo CD do not create the ConfigMap. No status of the Deployment counts this pod, as in Kubernetes 1.33.
    cluster.kubectl(["delete", "configmap", "peat-operator-hooks-applied", "-n", NAMESPACE]).await?;
    let operator = documents(&manifests)?.into_iter().find(|found| found["kind"] == "Deployment").context("none")?;
    let mut pod = operator["spec"]["template"].clone();
    (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
    (pod["metadata"]["name"], pod["metadata"]["namespace"]) = (json!("ending"), json!(NAMESPACE));
    pod["metadata"]["finalizers"] = json!(["peat.example/hold"]);
    cluster.apply(&pod.to_string()).await?;
    cluster.kubectl(["delete", "pod", "ending", "-n", NAMESPACE, "--wait=false"]).await?;
    let error = run_job(&cluster, &manifests, 3).await.expect_err("a pod of the operator still runs");
    assert!(matches!(error.downcast_ref(), Some(CleanupError::TimedOut(_))), "{error:#}");
    secrets.get("peat-operator-ca").await?;
    let release = r#"--patch=[{"op":"remove","path":"/metadata/finalizers"}]"#;
    cluster.kubectl(["patch", "pod", "ending", "-n", NAMESPACE, "--type=json", release]).await?;
    run_job(&cluster, &manifests, TIMEOUT.as_secs()).await?;
    assert_eq!(secrets.get_opt("peat-operator-ca").await?, None);
    Ok(())
}

#[tokio::test]
async fn second_operator_stands_back_until_the_first_is_uninstalled() -> Result<()> {
    let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
    let (first, client) = (RunningOperator::start(&cluster).await?, cluster.client().await?);
    let meshes: Api<PeatMesh> = Api::default_namespaced(client.clone());
    meshes.create(&Default::default(), &PeatMesh::new("coast", Default::default())).await?;
    let before = wait_for_ready_mesh(&meshes, "coast").await?;
    cluster.kubectl(["create", "namespace", SECOND]).await?;
    let manifests = render(&cluster, SECOND, SECOND, &["rbac", "cleanup"]).await?;
    cluster.apply(&manifests).await?;
    let user = Some(format!("system:serviceaccount:{SECOND}:{SECOND}"));
    let second = RunningOperator::start_installation(&cluster, SECOND, user.clone()).await?;
    let configurations: Api<MutatingWebhookConfiguration> = Api::all(client.clone());
    let names_first = |found: &MutatingWebhookConfiguration| {
        found.annotations().get("peat.mesh/stands-back-for").is_some_and(|first| first.ends_with(WEBHOOK_CONFIGURATION))
    };
    peat_cluster::wait_for_object(TIMEOUT, "the annotation", &configurations, SECOND, names_first).await?;
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    let pod = serde_json::from_value(annotated_pod("ferry", "coast"))?;
    let pod = wait_for(TIMEOUT, "both webhooks", async || pods.create(&Default::default(), &pod).await).await?;
    assert!(is_injected(&pod) && serde_json::to_string(&pod)?.contains(&first.membership_url));

    second.stop().await?;
    run_job(&cluster, &manifests, TIMEOUT.as_secs()).await?;
    assert_eq!(Api::<Secret>::namespaced(client.clone(), SECOND).list(&Default::default()).await?.items, []);
    Api::<ConfigMap>::default_namespaced(client).get(&mesh_config_map("coast", &uid(&before))).await?;
    let authority = |mesh: PeatMesh| mesh.status.and_then(|status| status.authority);
    assert_eq!(authority(meshes.get("coast").await?), authority(before));

    let _second = RunningOperator::start_installation(&cluster, SECOND, user).await?;
    peat_cluster::wait_for_object(TIMEOUT, "the annotation", &configurations, SECOND, names_first).await?;
    first.stop().await?;
    let manifests = render(&cluster, WEBHOOK_CONFIGURATION, NAMESPACE, &["cleanup"]).await?;
    cluster.apply(&manifests).await?;
    run_job(&cluster, &manifests, TIMEOUT.as_secs()).await?;
    assert_eq!(authority(meshes.get("coast").await?), None);
    wait_for_ready_mesh(&meshes, "coast").await?;
    assert!(!names_first(&configurations.get(SECOND).await?));
    Ok(())
}

//! The chart `peat-agent`, rendered by helm and installed into a real API server without nodes; its alerts and dashboard.

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{Cluster, TestNamespace};
use regex::Regex;
use serde_json::{Value, json};

use super::common::{DRY_RUN, check_monitoring, check_rendered, check_runbooks, documents};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/peat-agent");
const ALERTS: &str = include_str!("../../../charts/peat-agent/files/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../charts/peat-agent/files/dashboard.json");
const RELEASE: &str = "harbour";
/// The name of the objects of [`RELEASE`].
const NAME: &str = "harbour-peat-agent";
/// The one value without a default.
const MINIMAL: &str = "--set=api.tlsSecretName=agent";
/// Every optional part, except for objects of the Prometheus operator, which is not installed here.
const PRODUCTION: &[&str] = &[
    "--set=api.tlsSecretName=agent,image.repository=registry.example/peat-agent,imagePullSecrets[0].name=registry",
    "--set=libvirt.enabled=true,libvirt.diskPaths={/var/lib/libvirt/images,/srv/disks}",
    "--set=mesh.nodeApi=https://127.0.0.1:50052,mesh.tlsSecretName=mesh,mesh.issuers={hub 5ArS1eclBFpF}",
    "--set=extraEnv[0].name=PEAT_AGENT_RECONCILE_INTERVAL,extraEnv[0].value=1m",
    "--set=extraVolumes[0].name=credentials,extraVolumes[0].secret.secretName=registry",
    "--set=extraVolumeMounts[0].name=credentials,extraVolumeMounts[0].mountPath=/root/.docker",
    "--set=priorityClassName=system-node-critical,nodeSelector.docker=yes,tolerations[0].operator=Exists",
    "--set=serviceAccount.name=pilot,podAnnotations.site=quay,podLabels.site=quay,grafanaDashboard.enabled=true",
];
/// The namespace label that the notes of the chart demand.
const PRIVILEGED: (&str, &str) = ("pod-security.kubernetes.io/enforce", "privileged");

async fn render(namespace: &str, flags: &[&str]) -> Result<String> {
    let args = ["template", RELEASE, CHART, "--namespace", namespace];
    Cluster::shared_envtest().await?.helm(args.iter().chain(flags)).await
}

/// Renders the chart, and returns the first object of `kind`.
async fn rendered(kind: &str, values: &str) -> Result<Value> {
    let manifests = render("default", &[MINIMAL, &format!("--set={values}")]).await?;
    let found = documents(&manifests)?.into_iter().find(|object| object["kind"] == kind);
    found.with_context(|| format!("{kind} is not rendered"))
}

#[tokio::test]
async fn strict_lint_passes() -> Result<()> {
    Cluster::shared_envtest().await?.helm(["lint", "--strict", CHART, MINIMAL]).await?;
    Ok(())
}

#[tokio::test]
async fn api_server_accepts_every_object() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let namespace = cluster.labelled_namespace("agent-chart", &[PRIVILEGED]).await?;
    for flags in [&[MINIMAL][..], PRODUCTION] {
        let manifests = render(namespace.name(), flags).await?;
        let accepted = cluster.kubectl_with_input(DRY_RUN, &manifests).await?;
        assert_eq!(accepted.lines().count(), documents(&manifests)?.len(), "{accepted}");
    }
    Ok(())
}

#[tokio::test]
async fn release_installs_upgrades_and_uninstalls_cleanly() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let namespace = cluster.labelled_namespace("agent-release", &[PRIVILEGED]).await?;
    let release = async |command: &str, flags: &[&str]| {
        cluster.helm([command, RELEASE, CHART, "--namespace", namespace.name()].iter().chain(flags)).await
    };
    release("install", &[MINIMAL]).await?;
    check_pod_is_admitted(cluster, &namespace).await?;
    release("upgrade", PRODUCTION).await?;
    check_pod_is_admitted(cluster, &namespace).await?;
    cluster.helm(["uninstall", RELEASE, "--namespace", namespace.name()]).await?;
    let kinds = "daemonsets,configmaps,serviceaccounts";
    let ours = "app.kubernetes.io/part-of=peat";
    let left = cluster.kubectl(["get", kinds, "-l", ours, "-o=name", "-n", namespace.name()]).await?;
    ensure!(left.trim().is_empty(), "left: {left}");
    Ok(())
}

/// Creates the pod itself, because a DaemonSet creates none without Kubernetes nodes.
async fn check_pod_is_admitted(cluster: &Cluster, namespace: &TestNamespace) -> Result<()> {
    let set = cluster.kubectl(["get", "daemonset", NAME, "-o=json", "-n", namespace.name()]).await?;
    let set: Value = serde_json::from_str(&set)?;
    let metadata = json!({ "name": "agent", "namespace": namespace.name() });
    let pod =
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": set["spec"]["template"]["spec"] });
    cluster.kubectl_with_input(["create", "--dry-run=server", "-f", "-"], &pod.to_string()).await?;
    Ok(())
}

#[tokio::test]
async fn refused_values_are_named_with_the_reason() -> Result<()> {
    for (values, words) in [
        ("api.tlsSecretName=", &["api.tlsSecretName", "peat-agent certs"][..]),
        ("docker.enabled=false", &["docker.enabled", "libvirt.enabled"]),
        ("mesh.nodeApi=https://node:50051", &["mesh.nodeApi", "mesh.tlsSecretName"]),
        ("mesh.issuers={hub 5ArS1eclBFpF}", &["mesh.issuers", "mesh.nodeApi"]),
        ("dockr.enabled=true", &["dockr"]),
        ("docker.socket=docker.sock", &["docker/socket"]),
    ] {
        let error = rendered("DaemonSet", values).await.err().with_context(|| format!("{values} was accepted"))?;
        let error = format!("{error:#}");
        // The command line, which comes first, names the values too.
        let (_, reason) = error.split_once(" failed with ").context("helm did not run")?;
        assert!(words.iter().all(|word| reason.contains(word)), "{values}: {reason}");
    }
    Ok(())
}

#[tokio::test]
async fn monitoring_is_off_by_default() -> Result<()> {
    let plain = documents(&render("default", &[MINIMAL]).await?)?.len();
    for switch in ["podMonitor", "prometheusRule", "grafanaDashboard"] {
        let flag = format!("--set={switch}.enabled=true");
        let manifests = render("default", &[MINIMAL, &flag]).await?;
        assert_eq!(documents(&manifests)?.len(), plain + 1, "{switch}");
    }
    Ok(())
}

#[tokio::test]
async fn pod_monitor_selects_the_agents() -> Result<()> {
    let values = "podMonitor.enabled=true,podMonitor.interval=30s,podMonitor.labels.release=prometheus";
    let monitor = rendered("PodMonitor", values).await?;
    assert_eq!(monitor["metadata"]["labels"]["release"], "prometheus");
    let endpoint = &monitor["spec"]["podMetricsEndpoints"][0];
    assert_eq!(endpoint["interval"], "30s");
    let pod = &rendered("DaemonSet", values).await?["spec"]["template"];
    let wanted = monitor["spec"]["selector"]["matchLabels"].as_object().context("no selector")?;
    assert!(wanted.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value), "{pod}");
    let ports = pod["spec"]["containers"][0]["ports"].as_array().context("no ports")?;
    assert!(ports.contains(&json!({ "name": endpoint["port"], "containerPort": 8089 })), "{ports:?}");
    Ok(())
}

#[tokio::test]
async fn rule_and_dashboard_have_the_content_of_their_files() -> Result<()> {
    check_rendered(rendered, ALERTS, "peat-agent.json", DASHBOARD).await
}

#[test]
fn alerts_and_dashboard_use_metrics_that_the_agent_registers() -> Result<()> {
    let source = concat!(
        include_str!("../../../agent/src/metrics.rs"),
        include_str!("../../../agent/src/mesh/rollout_metrics.rs")
    );
    let metrics = Regex::new(r"\bpeat_agent_(?<name>[a-z_]+?)(_info|_total|_seconds(_count|_bucket)?)?\b")?;
    for metric in metrics.captures_iter(ALERTS).chain(metrics.captures_iter(DASHBOARD)) {
        assert!(source.contains(&format!("(\"{}\", ", &metric["name"])), "{}", &metric[0]);
    }
    Ok(())
}

#[test]
fn every_alert_has_an_entry_in_the_manual() -> Result<()> {
    check_runbooks(ALERTS, "docs/workloads/monitoring.md")
}

#[tokio::test]
async fn alerts_fire_for_their_faults_only() -> Result<()> {
    check_monitoring(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/charts/agent/alerts.yaml"), DASHBOARD).await
}

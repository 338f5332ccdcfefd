//! The stages that get a cluster, which `PEAT_CLUSTER` selects: `local` (default), `kind`, or
//! `kubeconfig` for the user's own.

use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};
use peat_cluster::{Cluster, ClusterId, Flavor, Unsupported, kind, unless_unsupported};
use tokio::sync::Mutex;

use super::{Runner, programs::Env, results::Results, stage::Stage};
use crate::image;

/// The cluster of these stages. The demo has another one, which may be in use.
const CLUSTER: &str = "e2e";
const OPERATOR_IMAGE: &str = "PEAT_TEST_OPERATOR_IMAGE";
const NODE_IMAGE: &str = "PEAT_TEST_NODE_IMAGE";

/// Whether `PEAT_CLUSTER` selects kind.
pub(crate) fn is_kind() -> bool {
    std::env::var("PEAT_CLUSTER").is_ok_and(|choice| choice == "kind")
}

/// Whether `stage` gets a cluster here, and retries its failed tests while that runs.
pub(crate) fn has_cluster(stage: Stage) -> bool {
    stage == Stage::Pods || is_kind() && matches!(stage, Stage::ControlPlane | Stage::Chart)
}

/// Runs the tests with real pods on the selected cluster.
pub(crate) async fn run(runner: &Runner) -> Result<Results> {
    match std::env::var("PEAT_CLUSTER").unwrap_or_default().as_str() {
        "" | "local" => {
            require_local_cluster().context("PEAT_CLUSTER is neither kind nor kubeconfig")?;
            run_with_pods(runner, Flavor::Local).await
        }
        "kind" => run_with_pods(runner, Flavor::Kind).await,
        "kubeconfig" => {
            let is_set = |variable| std::env::var_os(variable).is_some_and(|value| !value.is_empty());
            let needs = format!("your cluster needs {OPERATOR_IMAGE} and {NODE_IMAGE}, images that it can pull");
            ensure!(is_set(OPERATOR_IMAGE) && is_set(NODE_IMAGE), Unsupported(needs));
            run_programs(runner, Stage::Pods, &[]).await
        }
        other => bail!("PEAT_CLUSTER is {other:?}, and must be local, kind or kubeconfig"),
    }
}

async fn run_with_pods(runner: &Runner, flavor: Flavor) -> Result<Results> {
    on_new_cluster(runner, flavor, async |cluster| {
        image::load(cluster, &image::write().await?).await?;
        let env = [("PEAT_CLUSTER_NAME", CLUSTER), (OPERATOR_IMAGE, image::OPERATOR), (NODE_IMAGE, image::NODE)];
        let results = run_programs(runner, Stage::Pods, &env).await;
        log_state(runner, cluster).await;
        results
    })
    .await
}

/// Runs a stage on kind's control plane. Its tests play the kubelet, so the scheduler is stopped.
pub(crate) async fn run_without_pods(runner: &Runner, stage: Stage) -> Result<Results> {
    on_new_cluster(runner, Flavor::Kind, async |cluster| {
        let stop = "rm /etc/kubernetes/manifests/kube-scheduler.yaml
                    timeout 120 sh -c 'while pgrep -x kube-scheduler; do sleep 0.2; done'";
        cluster.run_on(&format!("{CLUSTER}-control-plane"), stop).await?;
        // For the tests that need a control plane of their own.
        let programs = unless_unsupported("further control planes in kind's version", kind::kubernetes().await)?;
        let programs = programs.unwrap_or_default().display().to_string();
        run_programs(runner, stage, &[("PEAT_CONTROL_PLANE", CLUSTER), ("KUBEBUILDER_ASSETS", &programs)]).await
    })
    .await
}

/// Runs tests on a cluster that exists for them only. One such cluster runs at a time.
async fn on_new_cluster(
    runner: &Runner,
    flavor: Flavor,
    run: impl AsyncFnOnce(&Cluster) -> Result<Results>,
) -> Result<Results> {
    static IN_USE: Mutex<()> = Mutex::const_new(());
    let _guard = IN_USE.lock().await;
    let id = ClusterId::new(CLUSTER)?;
    // A crashed run may have left a cluster with pods of older images.
    id.down().await?;
    let results = async {
        runner.programs().await?;
        run(&id.up(flavor).await.context("start the cluster")?).await
    };
    let results = results.await;
    id.down().await.context("stop the cluster")?;
    results
}

/// Retries failed tests at once, while the cluster runs.
async fn run_programs(runner: &Runner, stage: Stage, env: Env<'_>) -> Result<Results> {
    let mut results = runner.run_programs(stage, env).await?;
    runner.programs().await?.retry(stage, &mut results, env, &runner.logs).await?;
    Ok(results)
}

/// A local cluster needs root, and a kernel that lets this root create namespaces, which most containers do not.
pub(crate) fn require_local_cluster() -> Result<()> {
    let needs = |what| Unsupported(format!("a cluster on this machine needs {what}"));
    ensure!(nix::unistd::geteuid().is_root(), needs("root on Linux"));
    let mut unshare = std::process::Command::new("unshare");
    let status = unshare.args(["--mount", "--net", "--pid", "--fork", "true"]).stderr(Stdio::null()).status();
    ensure!(status.is_ok_and(|status| status.success()), needs("namespaces, which root cannot create here"));
    Ok(())
}

/// Writes pods, events and the operator's log to a log of their own.
async fn log_state(runner: &Runner, cluster: &Cluster) {
    let commands: [&[&str]; 3] = [
        &["get", "pods", "-A", "-o=wide"],
        &["get", "events", "-A"],
        &["logs", "-n=peat-system", "-l", "app.kubernetes.io/component=operator", "--tail=500", "--prefix"],
    ];
    let mut text = String::new();
    for args in commands {
        let output = cluster.kubectl(args.iter().copied()).await.unwrap_or_else(|error| format!("{error:#}"));
        text.push_str(&format!("$ kubectl {}\n{output}\n", args.join(" ")));
    }
    runner.logs.write("pods-cluster", &text);
}

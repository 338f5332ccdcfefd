//! The stage with real pods, and the cluster that `PEAT_CLUSTER` selects for it: `local` (default), `kind`, or
//! `kubeconfig` for the user's own.

use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};
use peat_cluster::{Cluster, ClusterId, Flavor, Unsupported};

use super::{Runner, programs::Env, results::Results, stage::Stage};
use crate::image;

/// The cluster of this stage. The demo has another one, which may be in use.
const CLUSTER: &str = "e2e";
const OPERATOR_IMAGE: &str = "PEAT_TEST_OPERATOR_IMAGE";
const NODE_IMAGE: &str = "PEAT_TEST_NODE_IMAGE";

/// Runs the tests on the selected cluster.
pub(crate) async fn run(runner: &Runner) -> Result<Results> {
    match std::env::var("PEAT_CLUSTER").unwrap_or_default().as_str() {
        "" | "local" => {
            require_local_cluster().context("PEAT_CLUSTER is neither kind nor kubeconfig")?;
            on_new_cluster(runner, Flavor::Local).await
        }
        "kind" => on_new_cluster(runner, Flavor::Kind).await,
        "kubeconfig" => {
            let is_set = |variable| std::env::var_os(variable).is_some_and(|value| !value.is_empty());
            let needs = format!("your cluster needs {OPERATOR_IMAGE} and {NODE_IMAGE}, images that it can pull");
            ensure!(is_set(OPERATOR_IMAGE) && is_set(NODE_IMAGE), Unsupported(needs));
            run_programs(runner, &[]).await
        }
        other => bail!("PEAT_CLUSTER is {other:?}, and must be local, kind or kubeconfig"),
    }
}

/// Runs the tests on a cluster that exists for them only.
async fn on_new_cluster(runner: &Runner, flavor: Flavor) -> Result<Results> {
    let id = ClusterId::new(CLUSTER)?;
    // A crashed run may have left a cluster with pods of older images.
    id.down().await?;
    let results = async {
        runner.programs().await?;
        let cluster = id.up(flavor).await.context("start the cluster")?;
        image::load(&cluster, &image::write().await?).await?;
        let env = [("PEAT_CLUSTER_NAME", CLUSTER), (OPERATOR_IMAGE, image::OPERATOR), (NODE_IMAGE, image::NODE)];
        let results = run_programs(runner, &env).await;
        log_state(runner, &cluster).await;
        results
    };
    let results = results.await;
    id.down().await.context("stop the cluster")?;
    results
}

/// Retries failed tests at once, while the cluster runs.
async fn run_programs(runner: &Runner, env: Env<'_>) -> Result<Results> {
    let mut results = runner.run_programs(Stage::Pods, env).await?;
    runner.programs().await?.retry(Stage::Pods, &mut results, env, &runner.logs).await?;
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
        &["logs", "-A", "-l", "app.kubernetes.io/component=operator", "--tail=500", "--prefix"],
    ];
    let mut text = String::new();
    for args in commands {
        let output = cluster.kubectl(args.iter().copied()).await.unwrap_or_else(|error| format!("{error:#}"));
        text.push_str(&format!("$ kubectl {}\n{output}\n", args.join(" ")));
    }
    runner.logs.write("pods-cluster", &text);
}

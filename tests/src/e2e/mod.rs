//! Peat installed by its chart in a cluster with real pods.
//!
//! Images come from `PEAT_TEST_OPERATOR_IMAGE` and `PEAT_TEST_NODE_IMAGE`, by default those of `cargo xtask image --load`.

pub mod mesh;
pub mod pod;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::{apps::v1::Deployment, core::v1::Pod};
use kube::{
    Client, ResourceExt as _,
    api::{Api, ListParams},
};
use peat_cluster::{Cluster, Retryable, TestLock, cluster_for_pods, default_root, wait_for, wait_for_object};
use tokio::sync::OnceCell;

use crate::{CHART, metrics};

/// Namespace of the release.
pub const NAMESPACE: &str = "peat-system";
/// Name of the release, and of its objects.
pub const RELEASE_NAME: &str = "peat-operator";
/// The timeout of every wait. Wide, because the machine may be compiling.
pub const TIMEOUT: Duration = Duration::from_secs(180);

/// A release of the chart.
#[derive(Debug)]
pub struct Release {
    /// The cluster it is installed in.
    pub cluster: Cluster,
}

/// The lock that tests hold exclusively while they stop the operator, and that the others share.
const OPERATOR_LOCK: &str = "operator";

impl Release {
    /// The release that tests share, installed on first use. While the lock is held, no test stops the operator.
    pub async fn shared() -> Result<(&'static Self, TestLock)> {
        let lock = TestLock::shared(OPERATOR_LOCK).await?;
        Ok((Self::get_or_install().await.context(Retryable::SetUp)?, lock))
    }

    /// Like [`Release::shared`], for a test that stops the operator. While the lock is held, no other test runs.
    pub async fn exclusive() -> Result<(&'static Self, TestLock)> {
        let lock = TestLock::exclusive(OPERATOR_LOCK).await?;
        let release = Self::get_or_install().await.context(Retryable::SetUp)?;
        // If this test fails, it may leave no operator. So the next one installs again.
        std::fs::remove_file(record_of_installation())?;
        Ok((release, lock))
    }

    /// Installs the chart, unless a test of this run has done that.
    async fn get_or_install() -> Result<&'static Self> {
        static RELEASE: OnceCell<Release> = OnceCell::const_new();
        let release =
            RELEASE.get_or_try_init(async || cluster_for_pods().await.map(|cluster| Self { cluster })).await?;
        // Without `cargo xtask test`, all tests of a run are in one process.
        let run = std::env::var("PEAT_TEST_RUN").unwrap_or_else(|_| std::process::id().to_string());
        let _installing = TestLock::exclusive("installation").await?;
        if !std::fs::read_to_string(record_of_installation()).is_ok_and(|last_run| last_run == run) {
            release.install().await?;
            std::fs::write(record_of_installation(), run)?;
        }
        Ok(release)
    }

    /// Installs or upgrades the release and waits for the operator.
    pub async fn install(&self) -> Result<()> {
        let operator = image("PEAT_TEST_OPERATOR_IMAGE", "peat.local/peat-operator:dev");
        let (operator, operator_tag) = split_tag(&operator)?;
        let node = node_image();
        let (node, node_tag) = split_tag(&node)?;
        let images = format!(
            "--set=image.repository={operator},image.tag={operator_tag},sidecar.image.repository={node},sidecar.image.tag={node_tag}"
        );
        let flags = ["--namespace", NAMESPACE, "--create-namespace", "--set=logFormat=text", &images];
        self.cluster
            .helm(["upgrade", "--install", RELEASE_NAME, CHART].iter().chain(&flags))
            .await
            .context("install the chart")?;
        self.wait_for_operator().await
    }

    /// A client, bound to the test's runtime.
    pub async fn client(&self) -> Result<Client> {
        self.cluster.client().await
    }

    /// Sets the number of operator pods and waits until they are ready, or gone.
    pub async fn scale_operator(&self, replicas: u32) -> Result<()> {
        let flag = format!("--replicas={replicas}");
        self.cluster.kubectl(["scale", "deployment", RELEASE_NAME, "-n", NAMESPACE, &flag]).await?;
        if replicas > 0 {
            return self.wait_for_operator().await;
        }
        let pods = self.operator_pods().await?;
        wait_for(TIMEOUT, "the operator to be gone", async || {
            let left = pods.list(&operator_selector()).await.map_err(|error| error.to_string())?.items;
            if left.is_empty() { Ok(()) } else { Err(format!("{} pods", left.len())) }
        })
        .await?;
        Ok(())
    }

    /// Deletes the operator's pods and waits until new ones are ready.
    pub async fn restart_operator(&self) -> Result<()> {
        let pods = self.operator_pods().await?;
        let before: Vec<Option<String>> = pods.list(&operator_selector()).await?.iter().map(|pod| pod.uid()).collect();
        self.cluster.kubectl(["delete", "pod", "-n", NAMESPACE, "-l", SELECTOR, "--wait=true"]).await?;
        wait_for(TIMEOUT, "a new operator", async || {
            let now = pods.list(&operator_selector()).await.map_err(|error| error.to_string())?.items;
            let replaced = !now.is_empty() && now.iter().all(|pod| !before.contains(&pod.uid()));
            if replaced { Ok(()) } else { Err(format!("{} pods", now.len())) }
        })
        .await?;
        self.wait_for_operator().await
    }

    /// The value of an operator metric without labels, such as `peat_operator_streams`.
    pub async fn operator_metric(&self, name: &str) -> Result<f64> {
        let pods = self.operator_pods().await?.list(&operator_selector()).await?;
        let running =
            pods.iter().find(|pod| pod.metadata.deletion_timestamp.is_none()).context("the operator is not running")?;
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}:8080/proxy/metrics", running.name_any());
        metrics::value(&self.cluster.kubectl(["get", "--raw", &path]).await?, name)
    }

    async fn wait_for_operator(&self) -> Result<()> {
        let deployments: Api<Deployment> = Api::namespaced(self.client().await?, NAMESPACE);
        wait_for_object(TIMEOUT, "the operator to be ready", &deployments, RELEASE_NAME, is_rolled_out).await?;
        Ok(())
    }

    async fn operator_pods(&self) -> Result<Api<Pod>> {
        Ok(Api::namespaced(self.client().await?, NAMESPACE))
    }
}

/// Whether all replicas are of the current generation and ready, and no earlier one remains.
fn is_rolled_out(deployment: &Deployment) -> bool {
    let wanted = deployment.spec.as_ref().and_then(|spec| spec.replicas);
    deployment.status.as_ref().is_some_and(|status| {
        status.observed_generation == deployment.metadata.generation
            && status.updated_replicas == wanted
            && status.ready_replicas == wanted
            && status.replicas == wanted
    })
}

/// The file that names the run for which the release is installed.
fn record_of_installation() -> PathBuf {
    default_root().join(".installed")
}

/// Selects the pods of the operator.
pub const SELECTOR: &str = "app.kubernetes.io/name=peat-operator,app.kubernetes.io/component=operator";

fn operator_selector() -> ListParams {
    ListParams::default().labels(SELECTOR)
}

/// The image of the node. Applications in tests use it too, for its client.
pub fn node_image() -> String {
    image("PEAT_TEST_NODE_IMAGE", "peat.local/peat-node:dev")
}

/// An image with a shell and `kill`. Local clusters include one; others pull it.
pub fn shell_image() -> String {
    let local = matches!(std::env::var("PEAT_CLUSTER").as_deref(), Err(_) | Ok("" | "local"));
    image("PEAT_TEST_SHELL_IMAGE", if local { peat_cluster::local::BUSYBOX } else { "busybox:1.36" })
}

fn image(variable: &str, default: &str) -> String {
    std::env::var(variable).ok().filter(|value| !value.is_empty()).unwrap_or_else(|| default.to_owned())
}

/// Splits an image into repository and tag.
pub fn split_tag(image: &str) -> Result<(&str, &str)> {
    let (repository, tag) = image.rsplit_once(':').with_context(|| format!("{image} has no tag"))?;
    ensure!(!tag.contains('/'), "{image} has no tag");
    Ok((repository, tag))
}

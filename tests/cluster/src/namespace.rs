//! Namespaces for tests: unique names, deleted on drop.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::{Namespace, Pod, ServiceAccount};
use kube::api::{Api, DeleteParams, ListParams, ObjectMeta, PostParams};
use kube::{Client, ResourceExt as _};

use crate::client::{from_kubeconfig, wait_for_deletion, wait_for_object};
use crate::cluster::Cluster;

/// The label with which a namespace admits only pods of the Pod Security level "restricted".
pub const RESTRICTED: (&str, &str) = ("pod-security.kubernetes.io/enforce", "restricted");

/// The controller manager takes less than a second when idle, and several under load.
const SERVICE_ACCOUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// The namespace controller looks again after half of the longest grace period in the specs of the pods.
const DELETION_TIMEOUT: Duration = Duration::from_secs(120);

/// A namespace that is deleted when this value is dropped. [`TestNamespace::delete`] also waits for its end.
#[derive(Debug)]
pub struct TestNamespace {
    name: String,
    kubeconfig: PathBuf,
    deleted: bool,
}

impl Cluster {
    /// Creates a namespace with a unique name that starts with `prefix`, and waits until pods can be created in it.
    ///
    /// ```no_run
    /// # async fn test() -> anyhow::Result<()> {
    /// use peat_cluster::{Cluster, wait_for};
    /// use std::time::Duration;
    ///
    /// let cluster = Cluster::shared_envtest().await?; // about 5 s the first time
    /// let client = cluster.client().await?; // one per test: a client is bound to its runtime
    /// let namespace = cluster.namespace("inject").await?; // deleted on drop
    /// cluster.kubectl(["-n", namespace.name(), "create", "configmap", "a"]).await?;
    /// let maps: kube::Api<k8s_openapi::api::core::v1::ConfigMap> = kube::Api::namespaced(client, namespace.name());
    /// // `Err` means "not yet"; the timeout error contains its text.
    /// wait_for(Duration::from_secs(10), "the config map", async || maps.get("a").await).await.ok();
    /// # Ok(()) }
    /// ```
    pub async fn namespace(&self, prefix: &str) -> Result<TestNamespace> {
        self.labelled_namespace(prefix, &[]).await
    }

    /// Like [`Cluster::namespace`], with labels such as [`RESTRICTED`].
    pub async fn labelled_namespace(&self, prefix: &str, labels: &[(&str, &str)]) -> Result<TestNamespace> {
        let labels: BTreeMap<String, String> =
            labels.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
        TestNamespace::create(self.kubeconfig().to_owned(), prefix, labels).await
    }
}

impl TestNamespace {
    /// Creates `<prefix>-<random>` with `labels` and waits for its default ServiceAccount: pods are rejected before.
    async fn create(kubeconfig: PathBuf, prefix: &str, labels: BTreeMap<String, String>) -> Result<Self> {
        let client = from_kubeconfig(&kubeconfig).await?;
        let wanted = Namespace {
            metadata: ObjectMeta {
                generate_name: Some(format!("{prefix}-")),
                labels: Some(labels),
                ..ObjectMeta::default()
            },
            ..Namespace::default()
        };
        let created = Api::all(client.clone()).create(&PostParams::default(), &wanted).await;
        let created: Namespace = created.with_context(|| format!("create namespace {prefix}"))?;
        let namespace = Self { name: created.name_any(), kubeconfig, deleted: false };
        let accounts: Api<ServiceAccount> = Api::namespaced(client, &namespace.name);
        wait_for_object(SERVICE_ACCOUNT_TIMEOUT, "the default ServiceAccount", &accounts, "default", |_| true)
            .await
            .with_context(|| format!("wait for namespace {}", namespace.name))?;
        Ok(namespace)
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Deletes the namespace and waits until it and its content are gone.
    pub async fn delete(mut self) -> Result<()> {
        self.deleted = true;
        let client = from_kubeconfig(&self.kubeconfig).await?;
        request_deletion(client.clone(), &self.name).await?;
        // A sidecar that outlives the stores would wait for them for half of its grace period.
        let pods = Api::<Pod>::namespaced(client.clone(), &self.name);
        let at_once = DeleteParams::default().grace_period(1);
        pods.delete_collection(&at_once, &ListParams::default()).await.context("delete the pods")?;
        wait_for_deletion(DELETION_TIMEOUT, &Api::<Namespace>::all(client), &self.name).await
    }
}

impl Drop for TestNamespace {
    /// Requests the deletion without waiting for it. Errors are ignored: the cluster may be gone already.
    fn drop(&mut self) {
        if self.deleted {
            return;
        }
        let kubeconfig = self.kubeconfig.clone();
        let name = self.name.clone();
        // `drop` cannot await, and a second runtime needs a thread of its own.
        let request = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let request = async { request_deletion(from_kubeconfig(&kubeconfig).await?, &name).await };
            // The API server may be gone and never answer.
            let request = async { tokio::time::timeout(Duration::from_secs(5), request).await };
            runtime.map(|runtime| runtime.block_on(request))
        });
        let _ = request.join();
    }
}

async fn request_deletion(client: Client, name: &str) -> Result<()> {
    let namespaces: Api<Namespace> = Api::all(client);
    let deleted = namespaces.delete(name, &DeleteParams::default()).await;
    deleted.map(drop).with_context(|| format!("delete namespace {name}"))
}

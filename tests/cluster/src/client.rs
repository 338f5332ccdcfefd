//! Typed clients of the Kubernetes API, and waiting for objects with them.

use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde::de::DeserializeOwned;

use crate::cluster::Cluster;
use crate::retry::Retryable;
use crate::wait::wait_for;

impl Cluster {
    /// A new client with the administrator's permissions. It is bound to the current runtime: each test needs its own.
    pub async fn client(&self) -> Result<kube::Client> {
        from_kubeconfig(self.kubeconfig()).await
    }
}

/// Creates a client for the current context of a kubeconfig. It is bound to the current runtime.
pub(crate) async fn from_kubeconfig(path: &Path) -> Result<kube::Client> {
    let kubeconfig = Kubeconfig::read_from(path).with_context(|| format!("read the kubeconfig {}", path.display()))?;
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    Ok(kube::Client::try_from(config)?)
}

/// Waits until the object `name` exists and `condition` holds for it. The timeout error shows the object.
pub async fn wait_for_object<K>(
    timeout: Duration,
    what: &str,
    api: &Api<K>,
    name: &str,
    condition: impl Fn(&K) -> bool,
) -> Result<K>
where
    K: Clone + Debug + DeserializeOwned,
{
    wait_for(timeout, what, async || {
        let object = api.get(name).await.map_err(|error| error.to_string())?;
        if condition(&object) { Ok(object) } else { Err(format!("{object:?}")) }
    })
    .await
    .context(Retryable::Timeout)
}

/// Whether the pod's condition `Ready` is `True`.
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Waits until the object `name` no longer exists.
pub async fn wait_for_deletion<K>(timeout: Duration, api: &Api<K>, name: &str) -> Result<()>
where
    K: Clone + Debug + DeserializeOwned,
{
    wait_for(timeout, &format!("the deletion of {name}"), async || match api.get_opt(name).await {
        Ok(None) => Ok(()),
        Ok(Some(object)) => Err(format!("{object:?}")),
        Err(error) => Err(error.to_string()),
    })
    .await
    .context(Retryable::Timeout)
}

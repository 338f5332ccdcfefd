//! Fills the volume of the first store, through a pod that runs `peat-node restore` on it. The other stores get the
//! documents from that one.

use std::io;
use std::time::Duration;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use peat_crds::mesh::PersistenceSpec;
use peat_crds::names::annotation;
use peat_operator_core::mesh::{store_problem, validate};
use peat_operator_core::store;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::backup::objects::{MeshObjects, create, get};
use crate::backup::remote::Remote;
use crate::backup::{Archive, blocking};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::federation::wait;
use crate::objects::inject_config;
use crate::output::note;

/// The environment variable of the operator with the image of nodes.
const IMAGE_VARIABLE: &str = "PEAT_OPERATOR_SIDECAR_IMAGE";
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The claim of the first store, and the pod that fills it.
pub(super) struct Store<'a> {
    cluster: &'a Cluster,
    namespace: String,
    claim: PersistentVolumeClaim,
    pod: Pod,
    user: i64,
    /// Tells this backup from others.
    backup: String,
}

impl<'a> Store<'a> {
    pub(super) async fn new(
        cluster: &'a Cluster,
        objects: &MeshObjects,
        spec: &PersistenceSpec,
        operator: &str,
    ) -> Result<Self, Error> {
        let invalid = |reason: String| Error::No(format!("the PeatMesh of the archive is not valid here: {reason}"));
        let mesh = validate(&objects.mesh).map_err(|error| invalid(error.to_string()))?;
        let namespace = mesh.key.namespace.clone();
        let own = Cluster { namespace: namespace.clone(), ..cluster.clone() };
        let limits = own.injection_objects_with_limits().await?.limits.remove(&namespace).unwrap_or_default();
        let found = kube::Api::<Namespace>::all(cluster.client.clone()).get(&namespace).await;
        let found = found.map_err(Error::api(format!("read namespace {namespace}")))?;
        let spec = &store::in_namespace(spec, &found.metadata.annotations.unwrap_or_default());
        let config = inject_config(node_image(cluster, operator).await?);
        let (claim, pod) = store::restore_objects(&mesh, spec, &config, &limits).map_err(invalid)?;
        Ok(Self { cluster, namespace, claim, pod, user: spec.run_as_user, backup: objects.created.0.to_string() })
    }

    /// `parts` selects those of the archive. `limit`: how long the pod may take to start, and to end once it has them.
    pub(super) async fn fill(&self, archive: Archive, parts: fn(&str) -> bool, limit: Duration) -> Result<(), Error> {
        let cluster = self.cluster;
        let namespace = &self.namespace;
        let claim = self.claim.name_any();
        self.delete_pod(limit).await?;
        create(cluster, namespace, &self.claim, &PostParams::default()).await?;
        let found = get::<PersistentVolumeClaim>(cluster, namespace, &claim).await?;
        if found.is_some_and(|found| found.annotations().get(annotation::RESTORED) == Some(&self.backup)) {
            note(&format!("claim {claim} was filled from this archive before, and is kept"));
            return Ok(());
        }
        let filled = self.run_pod(archive, parts, limit).await;
        if filled.is_ok() {
            let patch = Patch::Merge(json!({"metadata": {"annotations": {annotation::RESTORED: self.backup}}}));
            let claims = cluster.within::<PersistentVolumeClaim>(namespace);
            claims
                .patch(&claim, &PatchParams::default(), &patch)
                .await
                .map_err(Error::api(format!("annotate claim {claim}")))?;
        }
        filled.and(self.delete_pod(limit).await)
    }

    async fn run_pod(&self, archive: Archive, parts: fn(&str) -> bool, limit: Duration) -> Result<(), Error> {
        let cluster = self.cluster;
        let claim = self.claim.name_any();
        note(&format!("filling claim {claim}"));
        let pod = self.create_pod(limit).await?;
        let pod = wait(cluster, &pod, limit, |pod| !matches!(phase(pod), "" | "Pending")).await?;
        if phase(&pod) != "Running" {
            let advice = "--storage-class and --size apply once the claim is deleted";
            return Err(Error::No(format!(
                "the pod for claim {claim} does not start: {}. {advice}",
                self.problem(&pod)
            )));
        }
        let mut remote = Remote::attach(cluster, &pod).await?;
        let input = remote.input();
        let sent = blocking(move || Ok(archive.send(input, parts))).await?;
        if let Some(error) = sent.err().filter(|error| error.kind() != io::ErrorKind::BrokenPipe) {
            return Err(Error::Read { from: "the archive".to_owned(), source: error });
        }
        let pod = wait(cluster, &pod, limit, |pod| phase(pod) != "Running").await?;
        (phase(&pod) == "Succeeded").then_some(()).ok_or_else(|| {
            let advice = "If the claim has data, delete it, or apply the PeatMesh to go on with that data";
            Error::Failed(format!("claim {claim} was not filled: {}. {advice}", self.problem(&pod)))
        })
    }

    /// A new namespace refuses pods until it has its ServiceAccount.
    async fn create_pod(&self, limit: Duration) -> Result<Pod, Error> {
        let end = tokio::time::Instant::now() + limit.min(Duration::from_secs(30));
        loop {
            match create(self.cluster, &self.namespace, &self.pod, &PostParams::default()).await {
                Err(error) if error.to_string().contains("service account") && tokio::time::Instant::now() < end => {}
                created => return created?.ok_or_else(|| Error::No("another restore is running".to_owned())),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn problem(&self, pod: &Pod) -> String {
        let problem = pod.status.as_ref().and_then(|status| store_problem(status, self.user));
        problem.map_or_else(|| format!("its pod is still {}", phase(pod)), |(_, message)| message)
    }

    /// Waits until it is gone, because it keeps the volume on its Kubernetes node.
    async fn delete_pod(&self, limit: Duration) -> Result<(), Error> {
        let pods = self.cluster.within::<Pod>(&self.namespace);
        let name = self.pod.name_any();
        let delete = async {
            loop {
                match pods.delete(&name, &DeleteParams::default()).await {
                    Err(kube::Error::Api(status)) if status.is_not_found() => return Ok(()),
                    deleted => deleted.map_err(Error::api(format!("delete pod {name}")))?,
                };
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(limit, delete).await.unwrap_or_else(|_| Err(Error::No(format!("pod {name} does not terminate"))))
    }
}

fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// The image that the operator gives to nodes. The cluster of the backup may have had another registry.
async fn node_image(cluster: &Cluster, operator: &str) -> Result<Option<String>, Error> {
    let selector = ListParams::default().labels("app.kubernetes.io/name=peat-operator");
    let found =
        cluster.within::<Deployment>(operator).list(&selector).await.map_err(Error::api("find the operator"))?;
    let containers = found.into_iter().filter_map(|found| found.spec?.template.spec).flat_map(|pod| pod.containers);
    Ok(containers
        .flat_map(|container| container.env.unwrap_or_default())
        .find(|var| var.name == IMAGE_VARIABLE)
        .and_then(|var| var.value))
}

//! The controllers: each processes the keys of a work queue and brings the objects of a key to their desired state.

mod config_maps;
mod delivery;
mod external_peer;
mod federation;
mod gateways;
mod lost_writes;
mod managed_fields;
mod mesh;
mod observation;
mod owned;
mod peer;
mod pod_replacer;
mod site_events;
mod stores;
mod uninjected_pod;
mod unstarted_pods;
mod upgrade;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use kube::runtime::events::{Recorder, Reporter};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use delivery::DeliveryController;
pub use external_peer::ExternalPeerController;
pub use federation::FederationController;
pub use mesh::MeshController;
pub(crate) use mesh::STATUS_MANAGER as MESH_STATUS_MANAGER;
pub use peer::PeerController;
pub use uninjected_pod::UninjectedPodController;
pub use watches::{CACHE_NAMES, Watches};

use crate::caches::Caches;
use crate::error::ErrorChain;
use crate::metrics::Metrics;
use crate::reflector::Uid;
use crate::workqueue::{Action, WorkQueue};

/// Workers per controller. They process different keys concurrently, and never the same one.
const WORKERS: usize = 4;

/// The work queues of the controllers.
#[derive(Debug, Default)]
pub struct Queues {
    /// UIDs of meshes, as labels of their objects have them, for [`MeshController`].
    pub meshes: WorkQueue<Uid>,
    /// UIDs of injected pods, for [`PeerController`].
    pub pods: WorkQueue<Uid>,
    /// UIDs of PeatPeers of type External, for [`ExternalPeerController`].
    pub external_peers: WorkQueue<Uid>,
    /// `namespace/name` of meshes, which need not exist, for [`FederationController`].
    pub federations: WorkQueue<Uid>,
    /// UIDs of pods that request a sidecar, for [`UninjectedPodController`]. It reports those outside their mesh.
    pub uninjected_pods: WorkQueue<Uid>,
    /// UIDs of PeatDeliveries, for [`DeliveryController`].
    pub deliveries: WorkQueue<Uid>,
    /// Pods that ended with unconfirmed writes, for [`MeshController`].
    lost_writes: lost_writes::LostWrites,
}

/// What all controllers share.
#[derive(Clone)]
pub struct Context {
    /// Client of the API server.
    pub client: Client,
    /// The watched objects.
    pub caches: Arc<Caches>,
    /// The work queues.
    pub queues: Arc<Queues>,
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Context").finish_non_exhaustive()
    }
}

impl Queues {
    /// Clears the queues that only the leader processes.
    pub(crate) fn clear_leader_queues(&self) {
        for queue in [&self.meshes, &self.federations, &self.pods, &self.uninjected_pods, &self.deliveries] {
            queue.clear();
        }
    }
}

impl Context {
    /// Requeues all meshes.
    pub fn requeue_meshes(&self) {
        for mesh in self.caches.all_meshes() {
            self.queues.meshes.add(mesh.uid.clone());
        }
    }

    /// Requeues everything, for a new leader. Secrets and PeatPeers lead to deleted meshes and pods.
    pub(crate) fn requeue_all(&self) {
        let Self { caches, queues, .. } = self;
        self.requeue_meshes();
        for secret in caches.secrets.all() {
            queues.meshes.add(secret.mesh_uid.clone());
        }
        for pod in caches.pods.all() {
            queues.pods.add(pod.uid.clone());
            queues.uninjected_pods.add(pod.uid.clone());
        }
        for pod in caches.uninjected_pods.all() {
            queues.uninjected_pods.add(pod.uid.clone());
        }
        for mesh in caches.all_meshes() {
            queues.federations.add(mesh.key.to_string());
        }
        for delivery in caches.deliveries.all() {
            queues.deliveries.add(delivery.uid.clone());
        }
        for peer in caches.peers.all() {
            match &peer.object.spec.pod_ref {
                Some(pod) => queues.pods.add(pod.uid.clone()),
                None if peer.is_site() => queues.federations.add(peer.index_key.clone()),
                None => queues.external_peers.add(peer.uid.clone()),
            }
        }
    }
}

/// Delay before a mesh is reconciled after changes of its pods and peers, to combine many changes into one status.
///
/// The status reads all pods. So above 2,000 pods the delay grows with them, and the work per second does not.
fn status_interval(caches: &Caches) -> Duration {
    Duration::from_millis(caches.pods.count().max(2000) as u64 / 2)
}

/// Publishes Events of the operator.
fn recorder(context: &Context) -> Recorder {
    Recorder::new(context.client.clone(), Reporter { controller: "peat-operator".to_owned(), instance: None })
}

/// A controller.
pub trait Reconciler: Send + Sync + 'static {
    /// Why a reconciliation failed.
    type Error: std::error::Error + 'static;
    /// Name in metrics and logs.
    const NAME: &'static str;
    /// The queue of keys to reconcile.
    fn queue(&self) -> &WorkQueue<Uid>;
    /// Brings the objects of a key to their desired state.
    fn reconcile(&self, key: &str) -> impl Future<Output = Result<Action, Self::Error>> + Send;
}

/// Tasks that end together.
#[derive(Debug, Default)]
pub struct Workers {
    tasks: TaskTracker,
    stop: CancellationToken,
    abort: CancellationToken,
}

impl Workers {
    /// Starts the workers of a controller.
    pub fn start<R: Reconciler>(&self, controller: R, metrics: &Arc<Metrics>) {
        let controller = Arc::new(controller);
        for _ in 0..WORKERS {
            self.spawn(|stop| work(Arc::clone(&controller), Arc::clone(metrics), stop));
        }
    }

    /// Starts a task that ends when its argument is cancelled.
    pub fn spawn<F>(&self, task: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(self.abort.clone().run_until_cancelled_owned(task(self.stop.clone())));
    }

    /// Waits until the workers have processed their current keys. Aborts them at `deadline`.
    pub async fn finish(self, deadline: Instant) {
        self.stop.cancel();
        self.tasks.close();
        if timeout_at(deadline, self.tasks.wait()).await.is_err() {
            self.abort().await;
        }
    }

    /// Aborts the tasks, with their requests.
    pub async fn abort(self) {
        self.abort.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// A key that a worker processes. It is retried if the worker is aborted.
struct Processing<'a> {
    queue: &'a WorkQueue<Uid>,
    key: Uid,
    action: Action,
}

impl Drop for Processing<'_> {
    fn drop(&mut self) {
        self.queue.done(&self.key, self.action);
    }
}

async fn work<R: Reconciler>(controller: Arc<R>, metrics: Arc<Metrics>, stop: CancellationToken) {
    let queue = controller.queue();
    while let Some(key) = stop.run_until_cancelled(queue.next()).await {
        let mut processing = Processing { queue, key, action: Action::Retry };
        match controller.reconcile(&processing.key).await {
            Ok(action) => {
                metrics.reconcile(R::NAME, "ok");
                processing.action = action;
            }
            Err(error) => {
                metrics.reconcile(R::NAME, "error");
                let key = &processing.key;
                let error = ErrorChain(&error);
                tracing::warn!(controller = R::NAME, key, %error, "reconciliation failed, retrying with backoff");
            }
        }
    }
}

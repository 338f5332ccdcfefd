//! Runs the controllers: all of them on the leader, and on other replicas only what their own answers need.
//!
//! Every replica serves the webhook and membership. A registration is written by the replica that the node is connected
//! to: all replicas choose the same names for PeatPeers, so the API server accepts each only once.

use std::sync::Arc;

use kube::Api;
use peat_operator_core::lease::RETRY_PERIOD;
use peat_operator_core::mesh::status::WebhookState;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::authority::mesh::MeshAuthorities;
use crate::controller::{
    Context, DeliveryController, ExternalPeerController, FederationController, MeshController, PeerController,
    UninjectedPodController, Workers,
};
use crate::lease::{LeaderLease, LeaseOperation};
use crate::metrics::Metrics;
use crate::readiness::Readiness;
use crate::settings::NodeSettings;
use crate::webhook::{ca_bundle, validation};

/// What the controllers need, and the Lease that decides which of them run.
pub(crate) struct Leadership {
    pub(crate) lease: LeaderLease,
    pub(crate) context: Context,
    pub(crate) authorities: Arc<MeshAuthorities>,
    pub(crate) settings: NodeSettings,
    pub(crate) webhook_configuration: String,
    pub(crate) webhook_state: watch::Sender<WebhookState>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) readiness: Readiness,
}

impl Leadership {
    /// Leads whenever this replica holds the Lease, until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let standby = self.start_workers(false);
            let is_leader = self.stand_by(&stop).await;
            standby.finish(self.lease.deadline()).await;
            if is_leader {
                self.metrics.set_leader(true);
                self.lead(&stop).await;
                self.metrics.set_leader(false);
            }
        }
        self.lease.release().await;
    }

    /// Waits for the caches and the Lease. Returns false at `stop`.
    async fn stand_by(&mut self, stop: &CancellationToken) -> bool {
        if stop.run_until_cancelled(self.readiness.complete()).await.is_none() {
            return false;
        }
        while self.lease.claim(LeaseOperation::Take).await != Some(true) {
            // A new leader requeues everything. Until then, the queues would only grow.
            self.context.queues.clear_leader_queues();
            if stop.run_until_cancelled(sleep(RETRY_PERIOD)).await.is_none() {
                return false;
            }
        }
        true
    }

    /// Runs all controllers until `stop`, or until this replica loses the Lease.
    async fn lead(&mut self, stop: &CancellationToken) {
        let workers = self.start_workers(true);
        self.start_leader_controllers(&workers);
        tokio::select! {
            () = stop.cancelled() => workers.finish(self.lease.deadline()).await,
            () = self.lease.keep() => {
                workers.abort().await;
                tracing::warn!("this replica does not lead any more");
            }
        }
    }

    /// Starts what runs on every replica, but writes less if it does not lead.
    fn start_workers(&self, is_leader: bool) -> Workers {
        let workers = Workers::default();
        let configurations = Api::all(self.context.client.clone());
        let name = self.webhook_configuration.clone();
        let state = self.webhook_state.clone();
        let ca_bundle = self.settings.ca_bundle.clone();
        workers.spawn(|stop| ca_bundle::keep_current(configurations, name, ca_bundle, state, is_leader, stop));
        workers.start(ExternalPeerController::new(self.context.clone(), is_leader), &self.metrics);
        workers
    }

    /// The controllers are new, so that they remember nothing that another leader has changed since.
    fn start_leader_controllers(&self, workers: &Workers) {
        let Self { context, settings, metrics, .. } = self;
        let authorities = Arc::clone(&self.authorities);
        let webhook_state = self.webhook_state.subscribe();
        let configurations = Api::all(context.client.clone());
        let name = self.webhook_configuration.clone();
        workers.spawn(|stop| validation::keep_registered(configurations, name, settings.ca_bundle.clone(), stop));
        requeue_meshes_on_change(workers, context, settings.ca_bundle.clone());
        requeue_meshes_on_change(workers, context, webhook_state.clone());
        let meshes =
            MeshController::new(context.clone(), authorities, settings.clone(), webhook_state, Arc::clone(metrics));
        workers.start(meshes, metrics);
        workers.start(FederationController::new(context.clone(), Arc::clone(&self.authorities)), metrics);
        workers.start(DeliveryController(context.clone()), metrics);
        workers.start(PeerController::new(context.clone()), metrics);
        let uninjected_pods = UninjectedPodController::new(context.clone(), settings.clone(), Arc::clone(metrics));
        workers.start(uninjected_pods, metrics);
        context.requeue_all();
    }
}

fn requeue_meshes_on_change<T: Send + Sync + 'static>(
    workers: &Workers,
    context: &Context,
    mut value: watch::Receiver<T>,
) {
    let context = context.clone();
    workers.spawn(|stop| async move {
        while let Some(Ok(())) = stop.run_until_cancelled(value.changed()).await {
            context.requeue_meshes();
        }
    });
}

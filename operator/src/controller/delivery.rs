//! The delivery controller: says why a PeatDelivery stands still. All else happens in [`crate::deliveries`].

use std::time::Duration;

use peat_operator_core::delivery::status::{conclude, obstacle};

use super::{Context, Reconciler};
use crate::deliveries::write_status;
use crate::reflector::Uid;
use crate::status::now;
use crate::workqueue::{Action, WorkQueue};

/// It reads only caches, so it need not be requeued for each change of a mesh or a store.
const INTERVAL: Duration = Duration::from_secs(3);

/// The delivery controller.
#[derive(Debug)]
pub struct DeliveryController(pub Context);

impl Reconciler for DeliveryController {
    type Error = kube::Error;
    const NAME: &'static str = "delivery";

    fn queue(&self) -> &WorkQueue<Uid> {
        &self.0.queues.deliveries
    }

    async fn reconcile(&self, uid: &str) -> Result<Action, kube::Error> {
        let Context { client, caches, .. } = &self.0;
        let Some(record) = caches.deliveries.get(uid) else { return Ok(Action::AwaitChange) };
        let mesh = caches.all_meshes().into_iter().find(|mesh| mesh.key.to_string() == record.mesh);
        let mesh = mesh.and_then(|mesh| caches.valid_mesh(&mesh.uid).ok());
        let object = &record.object;
        let has_store = mesh.as_ref().is_some_and(|it| caches.stores(it).first().is_some());
        if let Some(verdict) = obstacle(&object.spec.mesh_ref.name, mesh.as_deref(), has_store) {
            let old = object.status.clone().unwrap_or_default();
            let mut new = old.clone();
            conclude(&mut new, verdict, object.metadata.generation, &now());
            write_status(client, object, &old, &new).await?;
        }
        Ok(Action::RequeueAfter(INTERVAL))
    }
}

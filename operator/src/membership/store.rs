//! What the session of a store does in addition: it records what the store has, and asks it to hand that over.

use peat_operator_core::conditions::NewCondition;
use peat_operator_core::identity::PodIdentity;
use peat_operator_core::mesh::ValidatedMesh;
use peat_operator_core::names::store_ordinal;
use peat_operator_core::peer::status::{drained, outgrown_sidecars, synced};
use peat_proto::membership::{Drain, StorageState};

use super::site_statuses::SiteStatuses;
use crate::caches::Caches;

/// The state of a store's session.
pub(super) struct StoreSession {
    pub(super) ordinal: i32,
    /// `None` until the store sends anything about deliveries.
    pub(super) deliveries: Option<Box<crate::deliveries::Link>>,
    /// `None` until it reports about sites.
    pub(super) sites: Option<SiteStatuses>,
    is_draining: bool,
    /// The last report. `None` of an earlier release.
    storage: Option<Box<StorageState>>,
}

impl StoreSession {
    /// `None` unless `pod` is a store of `mesh`.
    pub(super) fn of(mesh: &ValidatedMesh, pod: &PodIdentity) -> Option<Self> {
        let ordinal = store_ordinal(&mesh.key, &pod.namespace, &pod.name)?;
        Some(Self { ordinal, deliveries: None, sites: None, is_draining: false, storage: None })
    }

    pub(super) fn receive(&mut self, storage: Option<StorageState>) {
        self.storage = storage.map(Box::new);
    }

    /// The request to send, if the store is to begin or end its handover.
    pub(super) fn next_request(&mut self, caches: &Caches, mesh_uid: &str) -> Option<Drain> {
        let mesh = caches.valid_mesh(mesh_uid).ok()?;
        let pods = caches.store_pods(&mesh).into_iter().map(|(ordinal, _)| ordinal);
        let wanted = caches.stores(&mesh).next_to_hand_over(pods) == Some(self.ordinal);
        if std::mem::replace(&mut self.is_draining, wanted) == wanted {
            return None;
        }
        self.storage.iter_mut().for_each(|storage| storage.drain_obstacle = None);
        Some(Drain { wanted })
    }

    /// The conditions for its PeatPeer, once it has reported.
    pub(super) fn conditions(&self, mesh: Option<&ValidatedMesh>) -> impl Iterator<Item = NewCondition> {
        let storage = self.storage.as_deref();
        let obstacle =
            if self.is_draining { storage.and_then(|storage| storage.drain_obstacle.as_deref()) } else { None };
        let outgrown = mesh.and_then(|mesh| outgrown_sidecars(mesh, storage?.document_mebibytes));
        [synced(storage.map(|storage| storage.synced))].into_iter().chain(obstacle.map(drained)).chain(outgrown)
    }
}

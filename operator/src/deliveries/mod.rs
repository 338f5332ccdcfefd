//! Advances PeatDeliveries at a hub, and reports on them at a site.
//!
//! The operator has no documents. The first healthy store of a mesh sends them, and writes what the operator answers. So
//! this runs on the replica that has the stream of that store, which need not be the leader.

mod hub;
mod pods;
mod site;
mod status;

pub(crate) use status::write_status;

use kube::Client;
use peat_delivery::link::{Tasks, Update};
use peat_operator_core::mesh::ValidatedMesh;

use crate::authority::CertificateAuthority;
use crate::caches::Caches;

/// What the answer to an update needs.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) client: &'a Client,
    pub(crate) caches: &'a Caches,
    pub(crate) mesh: &'a ValidatedMesh,
    pub(crate) authority: &'a CertificateAuthority,
}

/// What the operator remembers of the stream of one store.
#[derive(Default)]
pub(crate) struct Link {
    hub: hub::Hub,
    site: site::Site,
}

impl Link {
    /// `ordinal`: that of the store.
    pub(crate) async fn answer(&mut self, context: Context<'_>, ordinal: i32, update: Update) -> Tasks {
        let is_first = context.mesh.registry.is_some() && context.caches.stores(context.mesh).first() == Some(ordinal);
        if context.mesh.join.is_none() {
            return self.hub.answer(context, is_first, update).await;
        }
        let consent = site::consent(context);
        let tasks = if is_first { self.site.answer(context, &consent, update).await } else { Tasks::default() };
        Tasks { consent, ..tasks }
    }
}

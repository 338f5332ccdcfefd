//! The controller of external nodes: adds them to the peer directory, and writes the status of their PeatPeers.
//!
//! Every replica has a directory. Only the leader writes the status.

use peat_operator_core::discovery::Peer;
use peat_operator_core::names::NamespacedName;
use peat_operator_core::peer::{self, ExternalError, resolve_external, validate};

use super::{Context, Reconciler};
use crate::peers::peat_peer::STATUS_MANAGER;
use crate::records::PeerRecord;
use crate::reflector::Uid;
use crate::status::{apply_status, now};
use crate::workqueue::{Action, WorkQueue};

/// The status of a PeatPeer could not be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write the status of PeatPeer {namespace}/{name}")]
pub struct StatusError {
    namespace: String,
    name: String,
    source: kube::Error,
}

/// The controller of external nodes.
#[derive(Debug)]
pub struct ExternalPeerController {
    context: Context,
    is_leader: bool,
}

impl ExternalPeerController {
    /// `is_leader`: whether to write the status.
    pub fn new(context: Context, is_leader: bool) -> Self {
        Self { context, is_leader }
    }

    /// Adds the node to the directory if its PeatPeer is valid, and removes it otherwise.
    fn update_directory(&self, record: &PeerRecord) -> Result<Peer, ExternalError> {
        let directory = &self.context.caches.directory;
        let (mesh_uid, peer) = self.resolve(record).inspect_err(|_| directory.remove_external(&record.uid))?;
        let listed = directory.set_external(&record.uid, &mesh_uid, peer.clone());
        listed.map(|()| peer).map_err(|_| ExternalError::EndpointIdConflict)
    }

    /// Whether the mesh of the node has a hub or sites.
    fn is_federated(&self, record: &PeerRecord) -> bool {
        let caches = &self.context.caches;
        let mesh = &record.object.spec.mesh_ref;
        let key = NamespacedName::new(&mesh.namespace, &mesh.name);
        matches!(caches.mesh_index().find(&key), Some(Ok(mesh)) if mesh.join.is_some())
            || !caches.sites(&key).is_empty()
    }

    /// The UID of the mesh, and the peer to announce there.
    fn resolve(&self, record: &PeerRecord) -> Result<(Uid, Peer), ExternalError> {
        let peer = validate(&record.object).map_err(ExternalError::Invalid)?;
        let index = self.context.caches.mesh_index();
        let Some(Ok(mesh)) = index.find(&peer.mesh) else { return Err(ExternalError::NoMesh(peer.mesh)) };
        let admitted = self.context.caches.admits(mesh, &record.namespace);
        Ok((mesh.uid.0.clone(), resolve_external(peer, mesh, admitted)?))
    }
}

impl Reconciler for ExternalPeerController {
    type Error = StatusError;
    const NAME: &'static str = "external";

    fn queue(&self) -> &WorkQueue<Uid> {
        &self.context.queues.external_peers
    }

    async fn reconcile(&self, uid: &str) -> Result<Action, StatusError> {
        let Some(record) = self.context.caches.peers.get(uid).filter(|record| record.is_external()) else {
            self.context.caches.directory.remove_external(uid);
            return Ok(Action::AwaitChange);
        };
        let old = record.object.status.as_ref();
        let conditions = old.map_or(&[][..], |status| status.conditions.as_slice());
        let generation = record.object.metadata.generation;
        let status = match self.update_directory(&record) {
            Ok(peer) => peer::status::external(peer, self.is_federated(&record), generation, conditions, &now()),
            Err(error) => {
                let endpoint_id = old.and_then(|status| status.endpoint_id.clone());
                peer::status::rejected(&error, endpoint_id, generation, conditions, &now())
            }
        };
        if self.is_leader && old != Some(&status) {
            // If the PeatPeer has changed meanwhile, its watch requeues it.
            apply_status(&self.context.client, &record.object, &status, STATUS_MANAGER).await.map_err(|source| {
                StatusError { namespace: record.namespace.clone(), name: record.name.clone(), source }
            })?;
        }
        Ok(Action::AwaitChange)
    }
}

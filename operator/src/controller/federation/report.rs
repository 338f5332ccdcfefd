//! The federation controller's part of the status of a PeatMesh, and the time until it reconciles again.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use peat_crds::PeatMeshStatus;
use peat_operator_core::conditions::NewCondition;
use peat_operator_core::federation::condition::EXPOSED;
use peat_operator_core::federation::expose::{self, SiteReports, Store};
use peat_operator_core::federation::{health, join, seconds, site};
use peat_operator_core::mesh::{Problem, ValidatedMesh};
use peat_operator_core::names::MeshUid;

use super::super::gateways::{Exposure, PENDING_INTERVAL, POLL_INTERVAL};
use super::decision::Decision;
use crate::authority::mesh::secret_name;
use crate::records::PeerRecord;

/// Interval for a mesh without sites or hub, whose authority may still be due for rotation.
const IDLE_INTERVAL: Duration = Duration::from_secs(3600);

/// The state of the Services of `spec.expose`.
pub(super) enum Services {
    /// The mesh neither wants nor has any.
    None,
    /// The mesh is paused or being deleted.
    LeftAlone,
    /// They follow the spec.
    Applied(Result<Exposure, Problem>),
}

impl Services {
    pub(super) fn stores(&self) -> &[Store] {
        match self {
            Self::Applied(Ok(Exposure::Stores(stores))) => stores,
            Self::Applied(Ok(Exposure::Closed) | Err(_)) | Self::LeftAlone | Self::None => &[],
        }
    }
}

/// The outcome of a reconciliation.
pub(super) struct Outcome<'a> {
    pub(super) mesh: &'a ValidatedMesh,
    pub(super) services: &'a Services,
    pub(super) decision: &'a Decision,
    /// The PeatPeers of the sites.
    pub(super) peers: &'a [Arc<PeerRecord>],
    /// The UID of another CA for the name of the mesh.
    pub(super) second_authority: Option<MeshUid>,
    pub(super) now: &'a Time,
}

impl Outcome<'_> {
    /// The fields of the status, and its conditions `Exposed` and `Joined`.
    pub(super) fn status(&self) -> (PeatMeshStatus, Vec<NewCondition>) {
        let hub = self.decision.hub.as_ref().map(|hub| hub.status.clone());
        let mut status = PeatMeshStatus { hub, ..PeatMeshStatus::default() };
        let mut conditions = Vec::from_iter(self.exposed());
        match &self.decision.joined {
            Some(Ok(trust)) => {
                let (condition, join) = join::status(trust, seconds(self.now));
                status.join = join;
                let gateways = trust.gateways_to_dial().into_iter();
                status.hub_addresses = gateways.flat_map(|gateway| gateway.addresses).collect();
                conditions.push(condition);
            }
            Some(Err(refusal)) => conditions.push(refusal.condition()),
            None => {}
        }
        (status, conditions)
    }

    fn exposed(&self) -> Option<NewCondition> {
        let (spec, stores) = match (&self.mesh.expose, self.services) {
            (_, Services::Applied(Ok(Exposure::Closed))) => return Some(expose::closed()),
            (Some(spec), Services::Applied(Ok(Exposure::Stores(stores)))) => (spec, Ok(stores.as_slice())),
            (Some(spec), Services::Applied(Err(problem))) => (spec, Err(problem)),
            (_, Services::None) | (None, Services::Applied(Ok(_))) => return None,
            // The condition stays while Services are left to delete.
            (_, Services::LeftAlone) | (None, Services::Applied(Err(_))) => {
                return Some(NewCondition::unknown(
                    EXPOSED,
                    "NotApplied",
                    "the operator leaves the Services as they are",
                ));
            }
        };
        // Sites refuse a hub with the wrong CA at any address, so these faults come before those of the Services.
        if let Some(second) = &self.second_authority {
            return Some(expose::second_authority(&secret_name(&self.mesh.uid), &secret_name(second)));
        }
        if self.decision.hub.as_ref().is_some_and(|hub| hub.lacks_newest_key) {
            return Some(expose::outdated_authority(&secret_name(&self.mesh.uid)));
        }
        Some(expose::condition(spec, stores, &self.site_reports()))
    }

    fn site_reports(&self) -> SiteReports<'_> {
        let mut sites = SiteReports::default();
        for peer in self.peers {
            sites.was_reached |= site::last_seen(&peer.object, self.now) > 0;
            match (health::reported(&peer.object), site::live_connection(&peer.object)) {
                (Some(report), Some(_)) => sites.connected.push(report),
                (Some(report), None) => sites.offline.push((&peer.name, report)),
                (None, _) => {}
            }
        }
        sites
    }

    /// The operator watches neither Services nor the Secrets of invitations, so it polls while it waits for one.
    pub(super) fn interval(&self) -> Duration {
        let awaits_invitation = matches!(self.decision.joined, Some(Err(_)));
        let awaits_address = self.services.stores().iter().any(|store| store.addresses.is_empty());
        let awaits_peers = self.decision.hub.as_ref().is_some_and(|hub| hub.lacks_peers);
        if awaits_invitation || awaits_address || awaits_peers {
            return PENDING_INTERVAL;
        }
        let is_alone = matches!(self.services, Services::None) && self.peers.is_empty() && self.mesh.join.is_none();
        if is_alone { IDLE_INTERVAL } else { POLL_INTERVAL }
    }
}

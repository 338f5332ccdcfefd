//! The status of a mesh that is a site.

use peat_crds::mesh::federation::JoinStatus;
use peat_federation::{TrustError, TrustState};

use super::condition::{HUB_CONNECTED, JOINED};
use super::{not_at_hub, time};
use crate::conditions::NewCondition;

/// The condition `Joined`, and `status.join`.
pub fn status(trust: &TrustState, now: u64) -> (NewCondition, Option<JoinStatus>) {
    let Some(site) = trust.site() else {
        let message =
            "a pod of the mesh asks the hub for its certificate: the condition HubConnected shows the progress";
        return (NewCondition::unmet(JOINED, "Waiting", message), None);
    };
    let condition = match trust.check(&site, now) {
        Ok(()) => NewCondition::met(JOINED, "Certified", format!("the mesh is site {} of its hub", site.name)),
        Err(error) => {
            let reason = if matches!(error, TrustError::Expired(_)) { "CertificateExpired" } else { "ShutOut" };
            NewCondition::unmet(JOINED, reason, format!("{error}; the mesh asks the hub for another"))
        }
    };
    let certificate_not_after = time(site.not_after).0.to_string();
    let hub = hex::encode(&trust.hub.lineage.first);
    (condition, Some(JoinStatus { hub, site: site.name, certificate_not_after, may_order: site.may_order }))
}

/// The condition `HubConnected`, as the pod that dials the hub reports it.
pub fn hub_connected(pod: &str, is_connected: bool, is_refused: bool, reason: &str) -> NewCondition {
    let reason: String = reason.chars().take(1000).collect();
    match (is_connected, is_refused, reason.is_empty()) {
        (true, ..) => NewCondition::met(HUB_CONNECTED, "Connected", format!("through pod {pod}")),
        (false, true, _) => NewCondition::unmet(HUB_CONNECTED, "Refused", reason),
        (false, false, true) => NewCondition::unmet(HUB_CONNECTED, "Dialling", format!("pod {pod} dials the hub")),
        (false, false, false) => NewCondition::unmet(HUB_CONNECTED, "Unreachable", format!("pod {pod}: {reason}")),
    }
}

/// The conditions `HubConnected` and `HubStoresWrites` of a mesh without pods. A pod that has a usable invitation
/// replaces them.
pub fn without_pods(wants_stores: bool) -> Vec<NewCondition> {
    let message = match wants_stores {
        true => "no store has dialled the hub yet: see the conditions Durable and Joined",
        false => {
            "no pod has dialled the hub yet: see the condition Joined. If the mesh has no pod, set spec.persistence"
        }
    };
    vec![NewCondition::unmet(HUB_CONNECTED, "NoPods", message), not_at_hub::condition(None)]
}

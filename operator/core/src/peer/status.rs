//! Builds the status of a PeatPeer.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use peat_crds::peer::{MAX_ADDRESSES, PeatPeerStatus, PeerPhase, PeerSummary};
use peat_federation::PodRule;

use super::ExternalError;
use crate::{
    conditions::{self, NewCondition},
    discovery::Peer,
    disk::DiskPressure,
    mesh::{Handover, StorePod},
};

/// Condition types of a PeatPeer.
pub mod condition {
    /// The node proved possession of its key.
    pub const REGISTERED: &str = "Registered";
    /// The operator announces the peer to other nodes.
    pub const READY: &str = "Ready";
    /// The node is connected to a peer. Present only while it is false.
    pub const LINKED: &str = "Linked";
    /// The node holds a part, and a connected peer holds all of that. Present only while it is false.
    pub const COVERED: &str = "Covered";
    /// Those that the node's connections decide.
    pub const OF_LINKS: [&str; 2] = [LINKED, COVERED];
    /// A store has had the documents of the mesh. Unknown if its release does not say.
    pub const SYNCED: &str = "Synced";
    /// Other volumes have all data of a store. Present only while the operator waits for that.
    pub const DRAINED: &str = "Drained";
    /// The documents of a store would fit on the disk of a new sidecar. Present only while it is false.
    pub const FITS_SIDECARS: &str = "FitsSidecars";
    /// An entry of `spec.podRights` restricts the pod. Present only while it is true.
    pub const RESTRICTED: &str = "Restricted";
    /// The peers of a restricted pod accept all its writes. Present only while it is false.
    pub const WRITES_ACCEPTED: &str = "WritesAccepted";
    /// The node knows document format 2, and waits for an administrator to switch it on. Present only while it is true.
    pub const DOCUMENT_FORMAT_1: &str = "DocumentFormat1";
    /// Those that the session of the node writes, mostly from its reports.
    pub const REPORTED: [&str; 10] = [
        LINKED,
        COVERED,
        SYNCED,
        DRAINED,
        FITS_SIDECARS,
        RESTRICTED,
        WRITES_ACCEPTED,
        DOCUMENT_FORMAT_1,
        crate::disk::DISK_AVAILABLE,
        crate::memory::MEMORY_AVAILABLE,
    ];
}

/// Maximum number of characters of a node's words that a condition quotes.
const MAX_OBSTACLE: usize = 400;

/// The registration of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// Key, addresses, relay and zone. Addresses after the eighth are dropped.
    pub peer: Peer,
    /// Kubernetes node that the pod runs on.
    pub node_name: Option<String>,
    /// Version of `peat-node`.
    pub version: Option<String>,
}

/// The status of a node that proved its key.
///
/// `old`: the conditions in the current status. `generation`: of the PeatPeer.
pub fn registered(
    registration: Registration,
    generation: Option<i64>,
    old: &[Condition],
    now: &Time,
) -> PeatPeerStatus {
    let Registration { peer, node_name, version } = registration;
    let conditions = vec![
        NewCondition::met(condition::REGISTERED, "KeyProved", ""),
        NewCondition::met(condition::READY, "Registered", "the operator announces it to other nodes"),
    ];
    PeatPeerStatus {
        observed_generation: generation,
        conditions: conditions::merge(old, conditions, generation, now),
        node_name,
        sidecar_version: version,
        ..for_peer(peer)
    }
}

/// Those of [`condition::OF_LINKS`] that are `unmet`.
pub fn of_links(unmet: [bool; 2]) -> Vec<NewCondition> {
    let all = [
        NewCondition::unmet(condition::LINKED, "NoConnection", "the node reaches none of its peers"),
        NewCondition::unmet(condition::COVERED, "NoCoveringPeer", "no connected peer holds all that the node holds"),
    ];
    all.into_iter().zip(unmet).filter(|(_, is_unmet)| *is_unmet).map(|(it, _)| it).collect()
}

/// [`condition::RESTRICTED`] and [`condition::WRITES_ACCEPTED`] of a pod that `rule` restricts.
pub fn restricted(rule: &PodRule, has_refused_writes: bool) -> Vec<NewCondition> {
    let PodRule { namespace, service_account, .. } = rule;
    let message =
        format!("by the entry of spec.podRights for namespace {namespace} and service account {service_account}");
    let mut conditions = vec![NewCondition::met(condition::RESTRICTED, "PodRights", message)];
    if has_refused_writes {
        let message = "it has writes that spec.podRights does not allow, and no other pod has them";
        conditions.push(NewCondition::unmet(condition::WRITES_ACCEPTED, "Refused", message));
    }
    conditions
}

/// [`condition::DOCUMENT_FORMAT_1`] of a node that reports this format.
pub fn document_format(reported: u32) -> Option<NewCondition> {
    let message = "it converts no document to format 2, and may quarantine those of its peers: see spec.documentFormat";
    (reported == 1).then(|| NewCondition::met(condition::DOCUMENT_FORMAT_1, "Format2Off", message))
}

/// [`condition::SYNCED`] of a store. `None`: it is of an earlier release.
pub fn synced(is_synced: Option<bool>) -> NewCondition {
    match is_synced {
        Some(true) => NewCondition::met(condition::SYNCED, "Synced", "the store has had the documents of the mesh"),
        Some(false) => NewCondition::unmet(condition::SYNCED, "InitialSync", "the store lacks documents of its peers"),
        None => NewCondition::unknown(condition::SYNCED, "EarlierRelease", "its release does not report this"),
    }
}

/// [`condition::DRAINED`] of a store. `obstacle`: why it is not, else empty.
pub fn drained(obstacle: &str) -> NewCondition {
    match obstacle {
        "" => NewCondition::met(condition::DRAINED, "Drained", "other volumes have all its documents and files"),
        _ => NewCondition::unmet(condition::DRAINED, "NoCopy", obstacle.chars().take(MAX_OBSTACLE).collect::<String>()),
    }
}

/// The condition `FitsSidecars` of a store whose documents need so many mebibytes. None while they fit.
pub fn outgrown_sidecars(mesh: &crate::mesh::ValidatedMesh, mebibytes: u64) -> Option<NewCondition> {
    let limit = &mesh.sidecar.storage.0;
    // With its journals and its reserve, a sidecar then has used about 80 % of its budget.
    let most = crate::quantity::Amount::units_of(limit)? / 8 * 5;
    if !mesh.sidecar.hold.is_empty() || mebibytes.saturating_mul(1 << 20) <= most {
        return None;
    }
    let message = format!("the documents would nearly fill the {limit} of a sidecar, or not fit");
    Some(NewCondition::unmet(condition::FITS_SIDECARS, "TooLarge", message))
}

/// The pod of a store that has joined, with what the `conditions` of its PeatPeer say.
pub fn joined_store(pod: StorePod, conditions: &[Condition]) -> StorePod {
    let find = |kind: &str| conditions.iter().find(|found| found.type_ == kind);
    let synced = find(condition::SYNCED).map(|found| found.status.as_str());
    let handover = match find(condition::DRAINED) {
        _ if synced == Some("Unknown") => Handover::Unsupported,
        Some(drained) if drained.status == "True" => Handover::Done,
        Some(drained) => Handover::Waiting(drained.message.clone()),
        None => Handover::Unknown,
    };
    let is_full = DiskPressure::of(conditions) == Some(DiskPressure::Exhausted);
    StorePod { has_joined: true, is_synced: synced.is_some_and(|status| status != "False"), is_full, handover, ..pod }
}

/// The status of an external node that the operator announces. Nobody has proved possession of its key.
///
/// `is_federated`: whether the mesh has a hub or sites. Otherwise no node outside has a certificate that pods accept.
pub fn external(
    peer: Peer,
    is_federated: bool,
    generation: Option<i64>,
    old: &[Condition],
    now: &Time,
) -> PeatPeerStatus {
    let message = "a user declared the key; peers verify it when they connect";
    let ready = if is_federated {
        NewCondition::met(condition::READY, "External", "the operator tells pods of the mesh to dial it")
    } else {
        let advice = "pods dial it, and refuse it for lack of a certificate: admit it with kubectl peat invite";
        NewCondition::unmet(condition::READY, "NoCertificate", advice)
    };
    let conditions = vec![NewCondition::unknown(condition::REGISTERED, "External", message), ready];
    PeatPeerStatus {
        observed_generation: generation,
        conditions: conditions::merge(old, conditions, generation, now),
        ..for_peer(peer)
    }
}

/// The status of an external node that the operator does not announce. `endpoint_id` is kept, because it must not
/// change.
pub fn rejected(
    error: &ExternalError,
    endpoint_id: Option<String>,
    generation: Option<i64>,
    old: &[Condition],
    now: &Time,
) -> PeatPeerStatus {
    let conditions = vec![NewCondition::unmet(condition::READY, error.category(), error.to_string())];
    PeatPeerStatus {
        observed_generation: generation,
        phase: Some(PeerPhase::Rejected),
        conditions: conditions::merge(old, conditions, generation, now),
        endpoint_id,
        ..PeatPeerStatus::default()
    }
}

/// The fields that depend on the peer only.
fn for_peer(peer: Peer) -> PeatPeerStatus {
    let Peer { id, mut addresses, relay_url, zone } = peer;
    addresses.truncate(MAX_ADDRESSES);
    PeatPeerStatus {
        phase: Some(PeerPhase::Registered),
        endpoint_id: Some(id.to_string()),
        summary: Some(PeerSummary { endpoint: id.short(), addresses: addresses.join(",") }),
        addresses,
        relay_url,
        zone,
        ..PeatPeerStatus::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::EndpointId;

    fn now() -> Time {
        serde_json::from_value("2026-01-01T00:00:01Z".into()).unwrap()
    }

    fn registration(addresses: usize) -> Registration {
        let addresses = (0..addresses).map(|n| format!("192.0.2.{n}:11204")).collect();
        let peer = Peer { id: EndpointId([0xab; 32]), addresses, relay_url: None, zone: Some("east".into()) };
        Registration { peer, node_name: Some("worker".into()), version: Some("0.1.0".into()) }
    }

    #[test]
    fn registered_peer_has_key_and_addresses() {
        let status = registered(registration(1), Some(1), &[], &now());
        assert_eq!(status.phase, Some(PeerPhase::Registered));
        assert_eq!(status.endpoint_id, Some("ab".repeat(32)));
        let summary = status.summary.unwrap();
        assert_eq!((summary.endpoint.as_str(), summary.addresses.as_str()), ("ababababab", "192.0.2.0:11204"));
        assert!(status.conditions.iter().all(|c| c.status == "True"));
    }

    #[test]
    fn addresses_beyond_the_schema_limit_are_dropped() {
        assert_eq!(registered(registration(12), None, &[], &now()).addresses.len(), 8);
    }

    #[test]
    fn rejected_peer_keeps_its_endpoint_id() {
        let error = ExternalError::EndpointIdConflict;
        let status = rejected(&error, Some("ab".repeat(32)), None, &[], &now());
        assert_eq!(status.endpoint_id, Some("ab".repeat(32)));
        assert_eq!(status.phase, Some(PeerPhase::Rejected));
    }
}

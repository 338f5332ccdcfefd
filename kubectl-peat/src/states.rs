//! The states of meshes, sites and deliveries in one word, as the commands and the dashboard show them.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use peat_crds::delivery::SiteDelivery;
use peat_crds::{PeatDelivery, PeatMesh, PeatPeer};
use peat_operator_core::delivery;
use peat_operator_core::federation::health::{self, Fault};
use peat_operator_core::federation::site::{abandoned, is_disk_full, lacks_memory, live_connection};
use peat_operator_core::peer::status::condition::READY;

/// `True` if the mesh is ready. Otherwise the reason of the first condition that is not met.
pub(crate) fn mesh(mesh: &PeatMesh) -> &str {
    let Some(status) = &mesh.status else { return "NotObserved" };
    match status.summary.as_ref().map_or("", |summary| &summary.ready) {
        "" => "NotObserved",
        _ if status.observed_generation != mesh.metadata.generation => "Updating",
        reason => reason,
    }
}

/// Whether a site counts as connected, although a running operator would have confirmed or ended that by now. `sites`:
/// how many its mesh has, because the operator takes longer for more.
pub(crate) fn is_unconfirmed(peer: &PeatPeer, sites: usize, now: &Time) -> bool {
    abandoned(peer, |_| true, sites, now).is_some()
}

/// The state of a site. `sites`: as for [`is_unconfirmed`].
pub(crate) fn site(peer: &PeatPeer, sites: usize, now: &Time) -> String {
    let Some(status) = &peer.status else { return "Unknown".to_owned() };
    let Some(ready) = status.conditions.iter().find(|found| found.type_ == READY) else { return "Unknown".to_owned() };
    let is_connected = live_connection(peer).is_some();
    let has_connected = status.connection.is_some() || status.site.as_ref().is_some_and(|site| site.has_connected);
    let state = match health::fault(peer, now).map(|(fault, _)| fault) {
        _ if ready.status != "True" => &ready.reason,
        _ if is_unconfirmed(peer, sites, now) => "Unconfirmed",
        Some(Fault::ClockWrong) => "ClockWrong",
        _ if !is_connected && has_connected => "Away",
        _ if !is_connected => "NeverConnected",
        Some(Fault::Cloned) => "Cloned",
        Some(Fault::OverBudget) => "OverBudget",
        Some(Fault::DiskFull) => "DiskFull",
        Some(Fault::LacksMemory) => "LacksMemory",
        Some(Fault::Damaged) => "Damaged",
        Some(Fault::WritesBlocked) => "WritesBlocked",
        Some(_) | None => "Connected",
    };
    state.to_owned()
}

/// The number of writes that the hub lacks, as of the last report of the site.
pub(crate) fn reported_unsent(peer: &PeatPeer) -> Option<i64> {
    Some(health::reported(peer)?.unsent.as_ref().map_or(0, |unsent| unsent.documents))
}

/// The same, unless it would mislead: a site that has gone offline with none goes on writing.
pub(crate) fn unsent(peer: &PeatPeer) -> Option<i64> {
    reported_unsent(peer).filter(|count| live_connection(peer).is_some() || *count > 0)
}

/// The number of documents that wait for a site. None if it is offline, or refuses documents, which are then not counted.
pub(crate) fn waiting(peer: &PeatPeer) -> Option<i64> {
    let backlog = live_connection(peer)?.backlog;
    (!is_disk_full(peer) && !lacks_memory(peer)).then_some(backlog)
}

/// Why a site is in its state with a delivery, and which images its registry has refused.
pub(crate) fn notes(delivery: &SiteDelivery) -> String {
    let mut notes = Vec::from_iter(delivery.message.clone());
    if !delivery.refused_images.is_empty() {
        notes.push(format!("its registry has refused {}", delivery.refused_images.join(", ")));
    }
    notes.join("; ")
}

/// The reason and the message of the condition Ready of a delivery.
pub(crate) fn delivery(object: &PeatDelivery) -> (&str, &str) {
    object
        .condition(delivery::status::READY)
        .map_or(("Unknown", "the operator has not seen the last change"), |it| (&it.reason, &it.message))
}

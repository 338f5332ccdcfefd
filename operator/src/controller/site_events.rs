//! The Events of sites that join, are suspended, or are revoked.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource as _;
use kube::runtime::events::{Event, EventType, Recorder};
use peat_crds::{PeatMesh, PeatPeer};
use peat_federation::Access;

use crate::error::ErrorChain;

/// Most Events of one change. A prune may delete thousands of PeatPeers, and the log names all.
const MAX_EVENTS: usize = 50;

/// The sites that have lost their access, or have been revoked.
pub(super) fn losses(before: &BTreeMap<String, Access>, after: &BTreeMap<String, Access>) -> Vec<(String, Access)> {
    let is_news =
        |(name, access): &(&String, &Access)| **access != Access::Admitted && before.get(*name) != Some(access);
    after.iter().filter(is_news).map(|(name, access)| (name.clone(), *access)).collect()
}

pub(super) async fn publish_losses(recorder: &Recorder, mesh: &PeatMesh, losses: &[(String, Access)]) {
    for (number, (site, access)) in losses.iter().enumerate() {
        let (reason, note) = if *access == Access::Revoked {
            ("SiteRevoked", format!("the key of site {site} is revoked for good"))
        } else {
            ("SiteSuspended", format!("site {site} is suspended: `kubectl peat resume {site}` admits it again"))
        };
        tracing::warn!(mesh = mesh.metadata.name, namespace = mesh.metadata.namespace, "{note}");
        if number < MAX_EVENTS {
            publish(recorder, mesh, site, EventType::Warning, reason, note).await;
        }
    }
}

pub(super) async fn publish_join(recorder: &Recorder, mesh: &PeatMesh, site: &str, key: &str) {
    let note = format!("site {site} is admitted with the key {key}");
    publish(recorder, mesh, site, EventType::Normal, "SiteJoined", note).await;
}

/// All are about the PeatMesh, because the PeatPeer may be gone. Events of different sites are never merged.
async fn publish(recorder: &Recorder, mesh: &PeatMesh, site: &str, type_: EventType, reason: &str, note: String) {
    let peer = ObjectReference {
        api_version: Some(PeatPeer::api_version(&()).into_owned()),
        kind: Some(PeatPeer::kind(&()).into_owned()),
        namespace: mesh.metadata.namespace.clone(),
        name: Some(site.to_owned()),
        ..ObjectReference::default()
    };
    let event =
        Event { type_, reason: reason.to_owned(), note: Some(note), action: "Admit".into(), secondary: Some(peer) };
    if let Err(error) = recorder.publish(&event, &mesh.object_ref(&())).await {
        tracing::warn!(site, reason, error = %ErrorChain(&error), "cannot publish an Event");
    }
}

//! The Events of sites that join, of keys that lose their access, and of a CA that returns.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource as _;
use kube::runtime::events::{Event, EventType, Recorder};
use peat_crds::{PeatMesh, PeatPeer};
use peat_federation::{Access, SiteTable};

use crate::error::ErrorChain;

/// Most Events of one change. A prune may delete thousands of PeatPeers, and the log names all.
const MAX_EVENTS: usize = 50;

/// A key has lost its access, or has been revoked.
pub(super) struct Loss {
    site: String,
    reason: &'static str,
    note: String,
}

/// `has`: the access of the sites in `after`.
pub(super) fn losses(before: &SiteTable, after: &SiteTable, has: &BTreeMap<String, Access>) -> Vec<Loss> {
    let mut losses = Vec::new();
    if before == after {
        return losses;
    }
    for (site, was) in &before.access() {
        let key = |site_table: &SiteTable| {
            site_table.sites.get(site).map(|record| hex::encode(&record.key)).unwrap_or_default()
        };
        let (reason, note) = match has.get(site) {
            Some(Access::Revoked) if *was != Access::Revoked => {
                ("SiteRevoked", format!("the key of site {site} is revoked for good"))
            }
            Some(Access::Suspended) if *was == Access::Admitted => {
                ("SiteSuspended", format!("site {site} is suspended: `kubectl peat resume {site}` admits it again"))
            }
            _ if *was == Access::Admitted && key(before) != key(after) => {
                ("SiteKeyReplaced", format!("site {site} no longer admits the key {}", key(before)))
            }
            _ => continue,
        };
        losses.push(Loss { site: site.clone(), reason, note });
    }
    losses
}

pub(super) async fn publish_losses(recorder: &Recorder, mesh: &PeatMesh, losses: &[Loss]) {
    for (number, Loss { site, reason, note }) in losses.iter().enumerate() {
        tracing::warn!(mesh = mesh.metadata.name, namespace = mesh.metadata.namespace, "{note}");
        if number < MAX_EVENTS {
            publish(recorder, mesh, site, EventType::Warning, reason, note.clone()).await;
        }
    }
}

pub(super) async fn publish_join(recorder: &Recorder, mesh: &PeatMesh, site: &str, key: &str) {
    let note = format!("site {site} is admitted with the key {key}");
    publish(recorder, mesh, site, EventType::Normal, "SiteJoined", note).await;
}

pub(super) async fn publish_restored_authority(recorder: &Recorder, mesh: &PeatMesh, secret: &str) {
    let note = format!("the mesh has taken over the CA of Secret {secret}, which its sites or its hub know");
    tracing::warn!(mesh = mesh.metadata.name, namespace = mesh.metadata.namespace, "{note}");
    let event = Event {
        type_: EventType::Normal,
        reason: "AuthorityRestored".to_owned(),
        note: Some(note),
        action: "Restore".to_owned(),
        secondary: None,
    };
    send(recorder, mesh, &event).await;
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
    send(recorder, mesh, &event).await;
}

/// A failure is only logged, because the change that the Event reports is stored already.
async fn send(recorder: &Recorder, mesh: &PeatMesh, event: &Event) {
    if let Err(error) = recorder.publish(event, &mesh.object_ref(&())).await {
        let site = event.secondary.as_ref().and_then(|peer| peer.name.as_deref());
        tracing::warn!(site, reason = event.reason, error = %ErrorChain(&error), "cannot publish an Event");
    }
}

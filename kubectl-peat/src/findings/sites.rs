//! Faults of the sites of a hub, and of a site's connection to its hub.
//!
//! Sites are often away, so that alone is a finding only after a day.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use peat_crds::{PeatMesh, PeatPeer};
use peat_operator_core::federation::condition::{HUB_CONNECTED, HUB_STORES_WRITES};
use peat_operator_core::federation::health::{self, Fault};
use peat_operator_core::federation::not_at_hub::reason;
use peat_operator_core::federation::site::live_connection;
use peat_operator_core::peer::status::condition::READY;

use super::{Finding, ObjectName, is_overdue};
use crate::backup::revocations::lacks_newest_key;
use crate::federation::suspended_names;
use crate::objects::Objects;
use crate::output::plural;
use crate::states;

/// Receipts on a metered link take up to five minutes.
const IN_TRANSIT_FOR: SignedDuration = SignedDuration::from_mins(10);
const MAX_OFFLINE_TIME: SignedDuration = SignedDuration::from_hours(24);

pub(super) fn find(objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let meshes = objects.meshes.iter().filter(|mesh| objects.is_in_scope(&mesh.metadata));
    let sites = objects.peers.iter().filter(|peer| peer.spec.site.is_some());
    let of_meshes = meshes
        .flat_map(|mesh| [hub(mesh, now), blocked_writes(mesh), not_exposed(mesh, objects), outdated_backup(mesh)])
        .flatten();
    of_meshes.chain(sites.filter_map(|peer| site(peer, now))).collect()
}

/// A hub that had gateways, and still has sites.
fn not_exposed(mesh: &PeatMesh, objects: &Objects) -> Option<Finding> {
    let had_gateways = !mesh.status.as_ref()?.hub.as_ref()?.addresses.is_empty();
    let is_own = |peer: &&PeatPeer| {
        let reference = &peer.spec.mesh_ref;
        let own = &mesh.metadata;
        (Some(&reference.namespace), Some(&reference.name)) == (own.namespace.as_ref(), own.name.as_ref())
    };
    let has_sites = objects.peers.iter().filter(is_own).any(|peer| peer.spec.site.is_some());
    let object = ObjectName::of("PeatMesh", &mesh.metadata);
    let hint = "set spec.expose again, with the same ports";
    (had_gateways && has_sites && mesh.spec.expose.is_none())
        .then(|| Finding::new("HubNotExposed", object, "it has sites, but no gateways that they could reach", hint))
}

/// The operator also rotates a CA by itself, when nobody is there to read a warning.
fn outdated_backup(mesh: &PeatMesh) -> Option<Finding> {
    if mesh.status.as_ref()?.hub.is_none() || !lacks_newest_key(mesh) {
        return None;
    }
    let problem =
        "its CA was rotated after its last backup: if you restore that backup, all sites need new invitations";
    Some(Finding::new("BackupLacksKey", ObjectName::of("PeatMesh", &mesh.metadata), problem, "run kubectl peat backup"))
}

/// Writes that waiting does not bring to the hub.
fn blocked_writes(mesh: &PeatMesh) -> Option<Finding> {
    let writes = mesh.condition(HUB_STORES_WRITES).filter(|it| it.status == "False" && it.reason != reason::OFFLINE)?;
    let hint = "fix the cause, and keep the volumes of the site until the hub has confirmed the writes";
    let object = ObjectName::of("PeatMesh", &mesh.metadata);
    Some(Finding::new("WritesNotAtHub", object, writes.message.clone(), hint))
}

/// One line for each mesh whose hub may lack writes. That is no fault, but not "nothing wrong" either.
pub fn unconfirmed_writes(objects: &Objects, now: Timestamp) -> Vec<String> {
    let sites = objects.meshes.iter().filter(|mesh| mesh.spec.join.is_some() && objects.is_in_scope(&mesh.metadata));
    let lines = sites.filter(|mesh| blocked_writes(mesh).is_none()).filter_map(|mesh| {
        let oldest = mesh.status.as_ref().and_then(|status| status.not_at_hub.as_ref()?.oldest.as_ref());
        let is_late = oldest.is_some_and(|oldest| now.duration_since(oldest.0) > IN_TRANSIT_FOR);
        let text = match mesh.condition(HUB_STORES_WRITES) {
            Some(writes) if writes.status == "True" && !is_late => {
                let link = mesh.condition(HUB_CONNECTED).filter(|link| link.status != "True")?;
                &format!("it is not connected to its hub ({}): {}", link.reason, link.message)
            }
            Some(writes) => &writes.message,
            None => "it is unknown which writes the hub lacks: the operator has not reported that",
        };
        Some(format!("{}: {text}", ObjectName::of("PeatMesh", &mesh.metadata)))
    });
    let count = objects.peers.iter().filter(|peer| may_have_unsent_writes(peer, objects.peers.len(), now)).count();
    let text = "offline, behind, or of an earlier release that does not report its writes: see kubectl peat sites";
    lines.chain((count > 0).then(|| format!("{}: {text}", plural(count, "site")))).collect()
}

/// Only the report of a site that is connected right now shows that the hub has all its writes.
fn may_have_unsent_writes(peer: &PeatPeer, peers: usize, now: Timestamp) -> bool {
    let has_joined = peer.status.as_ref().is_some_and(|status| status.site.is_some());
    let is_connected = live_connection(peer).is_some() && !states::is_unconfirmed(peer, peers, &Time(now));
    let has_sent_all = is_connected && health::reported(peer).is_some_and(|it| it.unsent.is_none());
    has_joined && !has_sent_all
}

fn hub(mesh: &PeatMesh, now: Timestamp) -> Option<Finding> {
    let link = mesh.condition(HUB_CONNECTED).filter(|link| link.status != "True")?;
    let has_joined = mesh.status.as_ref().is_some_and(|status| status.join.is_some());
    // A site may be offline for a while. That is a fault only if it is refused, has never joined, or stays offline.
    let is_briefly_offline =
        link.reason != "Refused" && has_joined && now.duration_since(link.last_transition_time.0) < MAX_OFFLINE_TIME;
    let problem = format!("it is not connected to its hub ({}): {}", link.reason, link.message);
    let hint = "a pod of the mesh must reach a gateway of the hub by UDP, or the hub's relay";
    (!is_briefly_offline)
        .then(|| Finding::new("HubNotConnected", ObjectName::of("PeatMesh", &mesh.metadata), problem, hint))
}

/// Whether `check` has a finding for this site.
pub(crate) fn needs_attention(peer: &PeatPeer, now: Timestamp) -> bool {
    site(peer, now).is_some()
}

fn site(peer: &PeatPeer, now: Timestamp) -> Option<Finding> {
    let object = ObjectName::of("PeatPeer", &peer.metadata);
    let mut conditions = peer.status.iter().flat_map(|status| &status.conditions);
    if !conditions.any(|found| found.type_ == READY) && is_overdue(&peer.metadata, now) {
        let hint = "check that the operator is ready, and runs the same release as this command";
        return Some(Finding::new(Fault::NotReady.reason(), object, "the operator has not looked at it", hint));
    }
    let (fault, problem) = health::fault(peer, &Time(now))?;
    Some(Finding::new(fault.reason(), object, problem, hint(fault)))
}

const fn hint(fault: Fault) -> &'static str {
    match fault {
        Fault::NotReady => "follow the advice in the message",
        Fault::Adopted => {
            "if you recognise the site, remove the PeatPeer's annotation peat.mesh/adopted. Otherwise \
                           delete the PeatPeer"
        }
        Fault::Cloned => "start each copy with an empty data directory and an invitation of its own",
        Fault::OverBudget | Fault::NearBudget => {
            "delete some documents or files of its partition, enlarge the stores, or raise its spec.site.budget"
        }
        Fault::DiskFull => "delete documents or files, or enlarge its disk or its budget. It then catches up by itself",
        Fault::LacksMemory => "raise the memory limit of its nodes. `peat-node status` there has the details",
        Fault::ClockWrong => "correct its clock. If all sites have this finding, correct the hub's",
        Fault::Damaged => "keep it connected, so that the hub gets its writes, and plan to replace its disk",
        Fault::WritesBlocked => {
            "fix the cause, for example by granting the right, and keep the disk of the site until then. At the \
             site, `peat-node doc refused` lists and discards refused writes"
        }
        Fault::NearlyFull => "delete some of its documents or files, or raise its limit",
        Fault::CertificateEnding => {
            "connect the site to a gateway, which renews the certificate. If it has no link, run kubectl peat \
             invite --key again, and carry the new invitation to it"
        }
        Fault::Silent => {
            "check its network link; kubectl peat sites shows when it was last connected. It catches up by itself"
        }
        Fault::NeverConnected => {
            "check that it runs and can reach a gateway; `peat-node status` at the site shows why it cannot connect"
        }
    }
}

/// One line for each hub with suspended sites. That may be intended, so it is no finding.
pub fn suspended_sites(objects: &Objects) -> Vec<String> {
    let meshes = objects.meshes.iter().filter(|mesh| objects.is_in_scope(&mesh.metadata));
    let line = |mesh: &PeatMesh| {
        let names = suspended_names(mesh.status.as_ref()?.hub.as_ref()?)?;
        let advice = "`kubectl peat resume` admits a site again, and `kubectl peat revoke` ends its access permanently";
        Some(format!("{}: suspended: {names}. {advice}", ObjectName::of("PeatMesh", &mesh.metadata)))
    };
    meshes.filter_map(line).collect()
}

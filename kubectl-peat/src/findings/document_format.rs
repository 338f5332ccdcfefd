//! Says where document format 2 is off, and whether it can be switched on. That is a remark, and no fault.

use kube::ResourceExt as _;
use peat_crds::peer::PeerType;
use peat_crds::peer::site::SiteType;
use peat_crds::{PeatMesh, PeatPeer};
use peat_operator_core::federation::health;
use peat_operator_core::federation::site::live_connection;
use peat_operator_core::peer::status::condition::DOCUMENT_FORMAT_1;

use super::{Finding, ObjectName};
use crate::federation::suspended_names;
use crate::objects::Objects;

const REASON: &str = "DocumentFormatOff";
const MAX_NAMED: usize = 5;

/// At most one remark for each mesh.
pub fn document_formats(objects: &Objects) -> Vec<Finding> {
    let meshes = objects.meshes.iter().filter(|mesh| objects.is_in_scope(&mesh.metadata));
    meshes.filter_map(|mesh| remark(objects, mesh)).collect()
}

fn remark(objects: &Objects, mesh: &PeatMesh) -> Option<Finding> {
    let object = ObjectName::of("PeatMesh", &mesh.metadata);
    let peers: Vec<&PeatPeer> = objects.peers.iter().filter(|peer| is_peer_of(peer, &object)).collect();
    // With the setting, pods that still report format 1 have the finding SidecarOutdated.
    let is_off = mesh.spec.document_format != Some(2) && peers.iter().any(|peer| pod_has_format_1(peer));
    if !is_off {
        let sites: Vec<String> =
            peers.iter().filter(|peer| site_format(peer) == Some(1)).map(|peer| peer.name_any()).collect();
        if sites.is_empty() {
            return None;
        }
        let problem =
            format!("document format 2 is off at these sites, which may lack such documents: {}", list(&sites));
        let hint = "set spec.documentFormat: 2 or --document-format 2 there, which ends rollback";
        return Some(Finding::new(REASON, object, problem, hint));
    }
    let mut doubts: Vec<String> = peers.iter().filter_map(|peer| doubt(peer)).collect();
    let hub = mesh.status.as_ref().and_then(|status| status.hub.as_ref());
    doubts.extend(hub.and_then(suspended_names).map(|names| format!("suspended sites ({names})")));
    if mesh.spec.join.is_some() {
        doubts.push("the hub and its other sites (run check at the hub)".to_owned());
    }
    if !objects.is_known("peers") {
        doubts.push("pods in namespaces that you may not read".to_owned());
    }
    Some(if doubts.is_empty() {
        let problem = "document format 2 is off, and every member and site runs a release that knows it";
        Finding::new(REASON, object, problem, "you can set spec.documentFormat: 2, which ends rollback")
    } else {
        let problem = format!(
            "document format 2 is off, and these are not known to run a release that knows it: {}",
            list(&doubts)
        );
        Finding::new(REASON, object, problem, "once they do, set spec.documentFormat: 2, which ends rollback")
    })
}

/// Whether `peer` refers to `mesh`. Meshes in different namespaces may share a name.
fn is_peer_of(peer: &PeatPeer, mesh: &ObjectName) -> bool {
    peer.spec.mesh_ref.name == mesh.name && peer.spec.mesh_ref.namespace == mesh.namespace
}

/// Names a peer that may run an earlier release, with the cause of the doubt.
fn doubt(peer: &PeatPeer) -> Option<String> {
    const NO_REPORT: &str = "an earlier release, or no report yet";
    let name = peer.name_any();
    match peer.spec.kind {
        // A pod of this release that has met one with format 1 reports that format too.
        PeerType::Pod if pod_has_format_1(peer) => None,
        PeerType::Pod => {
            let pod = peer.spec.pod_ref.as_ref().map_or(&name, |pod| &pod.name);
            Some(format!("pod {}/{pod} ({NO_REPORT})", peer.namespace().unwrap_or_default()))
        }
        PeerType::External => Some(format!("external peer {name} (reports nothing)")),
        PeerType::Site => {
            // An invitation that nobody has used has no node.
            peer.status.as_ref()?.site.as_ref()?;
            let is_cluster = peer.spec.site.as_ref().is_some_and(|site| site.kind == SiteType::Cluster);
            let cause = match site_format(peer) {
                // It may have gone back since its last report.
                _ if live_connection(peer).is_none() => "offline",
                None => NO_REPORT,
                Some(1) if is_cluster => "only one of its pods reports: run check there",
                Some(_) => return None,
            };
            Some(format!("site {name} ({cause})"))
        }
    }
}

fn pod_has_format_1(peer: &PeatPeer) -> bool {
    peer.status.iter().flat_map(|status| &status.conditions).any(|found| found.type_ == DOCUMENT_FORMAT_1)
}

fn site_format(peer: &PeatPeer) -> Option<i32> {
    health::reported(peer)?.document_format
}

fn list(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMED) {
        Some((named, rest)) if !rest.is_empty() => format!("{} and {} more", named.join(", "), rest.len()),
        Some(_) | None => names.join(", "),
    }
}

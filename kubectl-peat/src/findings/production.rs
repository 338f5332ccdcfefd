//! What `check --production` adds: settings that work, but are not safe.

use kube::ResourceExt as _;
use peat_crds::mesh::PodRightsSpec;
use peat_crds::names::DELIVERY_COLLECTION;
use peat_crds::peer::site::{SiteSpec, SiteType};
use peat_crds::{PeatDelivery, PeatMesh, PeatPeer};
use peat_delivery::root;

use super::{Finding, ObjectName};
use crate::backup::revocations::missing_from_backup;
use crate::federation::{has_random_ports, site_rights};
use crate::objects::Objects;

pub(super) fn find(objects: &Objects) -> Vec<Finding> {
    let mut findings = Vec::new();
    for operator in objects.operators.iter().filter(|it| it.spec.as_ref().and_then(|spec| spec.replicas) == Some(1)) {
        let problem = "the operator has one replica: while it is down, no pod with a sidecar starts";
        let object = ObjectName::of("Deployment", &operator.metadata);
        findings.push(Finding::new("SingleOperator", object, problem, "set the chart's value replicas to 2"));
    }
    for mesh in objects.meshes.iter().filter(|mesh| objects.is_in_scope(&mesh.metadata)) {
        let peers = objects.peers.iter().filter(|peer| is_site_of(mesh, peer));
        findings.extend(of_mesh(mesh));
        findings.extend(unused_pod_rights(objects, mesh));
        let has_charts = objects.deliveries.iter().any(|delivery| is_chart_of(mesh, delivery));
        findings.extend(peers.filter_map(|peer| of_site(mesh, peer, peer.spec.site.as_ref()?, has_charts)));
    }
    findings
}

/// One line for each hub of machines that names no signer. A hub cannot see whether they run the agent, so it is no finding.
pub fn hubs_without_issuers(objects: &Objects) -> Vec<String> {
    let meshes = objects.meshes.iter().filter(|mesh| objects.is_in_scope(&mesh.metadata));
    let text = "if its machines run the workload agent, add the line of `peat-agent issuer-key` to spec.sites.issuers, and \
                run `peat-agent init --issuer LINE` on those that have joined. Otherwise they accept no orders";
    let lacking = meshes.filter(|mesh| has_machines(objects, mesh) && !has_issuers(mesh));
    lacking.map(|mesh| format!("{}: {text}", ObjectName::of("PeatMesh", &mesh.metadata))).collect()
}

fn has_machines(objects: &Objects, mesh: &PeatMesh) -> bool {
    let mut sites = objects.peers.iter().filter(|peer| is_site_of(mesh, peer)).flat_map(|peer| &peer.spec.site);
    sites.any(|site| site.kind == SiteType::Machine)
}

fn has_issuers(mesh: &PeatMesh) -> bool {
    mesh.spec.sites.as_ref().is_some_and(|sites| !sites.issuers.is_empty())
}

/// Whether a duration such as `0s` or `0h0m` is zero.
fn is_zero(time: &str) -> bool {
    !time.contains(|digit| ('1'..='9').contains(&digit))
}

fn is_site_of(mesh: &PeatMesh, peer: &PeatPeer) -> bool {
    peer.spec.mesh_ref.name == mesh.name_any() && peer.namespace() == mesh.namespace()
}

/// Whether a delivery of this mesh carries charts, and so may have values.
fn is_chart_of(mesh: &PeatMesh, delivery: &PeatDelivery) -> bool {
    let is_own = delivery.spec.mesh_ref.name == mesh.name_any() && delivery.namespace() == mesh.namespace();
    is_own && delivery.spec.artifact.starts_with(root::RELEASES)
}

/// The entries of `spec.podRights` that name a namespace that does not exist.
fn unused_pod_rights(objects: &Objects, mesh: &PeatMesh) -> Vec<Finding> {
    if !objects.is_known("namespaces") {
        return Vec::new();
    }
    let unused = mesh.spec.pod_rights.iter().filter(|entry| !names_a_namespace(objects, &entry.namespace));
    let to_finding = |entry: &PodRightsSpec| {
        let problem = format!("spec.podRights names the namespace {}, which does not exist", entry.namespace);
        let object = ObjectName::of("PeatMesh", &mesh.metadata);
        Finding::new("PodRightsUnused", object, problem, "correct the name, or remove the entry")
    };
    unused.map(to_finding).collect()
}

/// Whether `name` is that of a namespace, or `*` for all of them.
fn names_a_namespace(objects: &Objects, name: &str) -> bool {
    name == "*" || objects.namespaces.iter().any(|found| found.name_any() == name)
}

fn of_mesh(mesh: &PeatMesh) -> Vec<Finding> {
    let spec = &mesh.spec;
    let mut findings = Vec::new();
    let mut add = |is_found: bool, reason, problem: &str, hint: &str| {
        let object = ObjectName::of("PeatMesh", &mesh.metadata);
        findings.extend(is_found.then(|| Finding::new(reason, object, problem, hint)));
    };
    let problem = "it has no profile. The profile Production gives it stores, makes new pods wait for their initial \
                   sync, and restricts its sites";
    add(!spec.is_production(), "NoProfile", problem, "set spec.profile to Production");
    let problem = "it has one store: if that volume and the pods are lost, so are the documents";
    let is_single = spec.stores().is_some_and(|stores| stores.replicas == 1);
    add(is_single, "SingleStore", problem, "set spec.persistence.replicas to 2");
    let problem = "applications start before their sidecar has the documents";
    let skips_first_sync = spec.sidecar.first_sync_timeout.as_deref().is_some_and(is_zero);
    add(skips_first_sync, "NoInitialSync", problem, "remove spec.sidecar.firstSyncTimeout");
    let problem = "spec.sidecar.image pins its image, and stores of an earlier release do not restrict sites";
    let is_pinned = spec.expose.is_some() && spec.sidecar.image.is_some();
    add(is_pinned, "ImagePinned", problem, "remove spec.sidecar.image, and set the image in the chart");
    let has_default = spec.pod_rights.iter().any(|entry| entry.namespace == "*" && entry.service_account == "*");
    let problem = "pods that spec.podRights does not name may do everything, so a typo there restricts nobody";
    let hint = "add the entry {namespace: '*'} with the rights of all other pods";
    add(!spec.pod_rights.is_empty() && !has_default, "NoDefaultPodRights", problem, hint);
    let problem = "Kubernetes chose its node ports: a hub that is restored in another cluster may get different ones";
    let hint = "set spec.expose.port to the first port that `kubectl peat sites` shows";
    add(spec.expose.as_ref().is_some_and(has_random_ports), "PortsNotFixed", problem, hint);
    let missing = missing_from_backup(mesh);
    let problem = format!("a restore of its last backup would admit these revoked keys: {}", missing.join(", "));
    add(!missing.is_empty(), "BackupLacksRevocation", &problem, "run kubectl peat backup");
    findings
}

fn of_site(mesh: &PeatMesh, peer: &PeatPeer, site: &SiteSpec, has_charts: bool) -> Option<Finding> {
    let finding = |reason, problem: &str, hint: &str| {
        Some(Finding::new(reason, ObjectName::of("PeatPeer", &peer.metadata), problem, hint))
    };
    let shared = mesh.spec.sites.as_ref().map_or(&[][..], |sites| &sites.shared);
    let mut readable = site.read.iter().chain(&site.write).flatten().chain(shared);
    let reads_all_orders = readable.any(|entry| entry == "*" || entry == DELIVERY_COLLECTION);
    if site.member {
        // Its hub has the findings about the rights of its cluster.
        None
    } else if !mesh.spec.is_production() {
        let rights = site_rights(&peer.name_any(), site, shared);
        let problem =
            format!("it may read, change and delete all documents. With the profile it will write only {rights}");
        let hint = "grant any other collections that it needs in spec.site.read, spec.site.write or the mesh's \
                    spec.sites.shared, or list them in the site's own spec.exchange.local. Then set the profile";
        finding("SiteUnrestricted", &problem, hint)
    } else if site.write.iter().flatten().chain(shared).any(|entry| entry == "*") {
        finding(
            "SiteWritesAll",
            "it may change and delete the documents of all sites",
            "replace `*` in its rights with the entries that it needs",
        )
    } else if has_charts && reads_all_orders {
        let hint = "replace `*` or `peat.deliveries` in its rights with the entries that it needs, such as `*:SITE` to \
             forward the documents of one site";
        finding("SiteReadsValues", "it may read the values of the charts that are delivered to other sites", hint)
    } else {
        None
    }
}

//! The part of the page for each mesh: its picture, its tables and, at a site, its link to the hub.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use peat_crds::delivery::SiteDelivery;
use peat_crds::{PeatDelivery, PeatMesh, PeatPeer};
use peat_operator_core::federation::condition::{HUB_CONNECTED, HUB_STORES_WRITES, JOINED};
use peat_operator_core::names::NamespacedName;
use serde::Serialize;

use super::finding::{Problems, Source};
use super::picture::Picture;
use super::pod::Pod;
use super::site::{self, Column, Progress, Site};
use super::text::Text;
use super::tone::{Badge, Tone};
use crate::objects::{Objects, is_live, mesh_key, mesh_uid};
use crate::states;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Mesh {
    /// As `namespace/name`.
    name: Text,
    state: Badge,
    picture: Picture,
    /// Its stores and other pods, the worst first.
    pub(super) pods: Vec<Pod>,
    /// The number of its pods in namespaces that are not looked at.
    pods_elsewhere: usize,
    pub(super) sites: Vec<Site>,
    columns: Vec<Column>,
    /// Set if the mesh is a site.
    hub: Option<Hub>,
}

/// A site's own view of its hub.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Hub {
    /// The name that the site has there.
    site: Option<Text>,
    link: Badge,
    /// Since when the link has been in that state, in milliseconds since the Unix epoch.
    since: Option<i64>,
    messages: Vec<Text>,
    /// The documents whose writes the hub has not confirmed. None if that is unknown.
    unsent: Option<i64>,
    deliveries: Vec<Incoming>,
}

/// A delivery to this site.
#[derive(Debug, Serialize)]
struct Incoming {
    #[serde(flatten)]
    progress: Progress,
    /// The command that approves its release, if it awaits that.
    approval: Option<Text>,
}

/// The objects that belong to one mesh.
#[derive(Default)]
struct Members<'a> {
    /// None if only its members still name it.
    mesh: Option<&'a PeatMesh>,
    pods: Vec<Pod>,
    sites: Vec<&'a PeatPeer>,
    deliveries: Vec<&'a PeatDelivery>,
}

/// The meshes of the namespaces that are looked at, and those of which these have members.
pub(super) fn all(objects: &Objects, problems: &Problems<'_>, source: &Source, now: Timestamp) -> Vec<Mesh> {
    let mut meshes = BTreeMap::<NamespacedName, Members<'_>>::new();
    for peer in objects.peers.iter().filter(|peer| peer.spec.site.is_some()) {
        meshes.entry(mesh_of(peer)).or_default().sites.push(peer);
    }
    let peers = BTreeMap::from_iter(objects.peers.iter().filter_map(|it| Some((&it.spec.pod_ref.as_ref()?.uid, it))));
    for pod in objects.pods.iter().filter(|pod| is_live(pod)) {
        let Some(uid) = mesh_uid(&pod.metadata) else { continue };
        let peer = pod.metadata.uid.as_ref().and_then(|uid| peers.get(uid)).copied();
        // If a PeatMesh was created again, its pods have the earlier UID, and only their PeatPeers name it.
        let by_uid = || objects.meshes.iter().find(|mesh| mesh.metadata.uid.as_deref() == Some(uid)).map(mesh_key);
        if let Some(key) = peer.map(mesh_of).or_else(by_uid) {
            meshes.entry(key).or_default().pods.push(Pod::new(pod, peer, objects, problems));
        }
    }
    for mesh in &objects.meshes {
        if objects.is_in_scope(&mesh.metadata) || meshes.contains_key(&mesh_key(mesh)) {
            meshes.entry(mesh_key(mesh)).or_default().mesh = Some(mesh);
        }
    }
    for delivery in &objects.deliveries {
        let key = NamespacedName::new(delivery.namespace().unwrap_or_default(), &delivery.spec.mesh_ref.name);
        if let Some(members) = meshes.get_mut(&key) {
            members.deliveries.push(delivery);
        }
    }
    let context = Context { objects, problems, source, now: Time(now) };
    meshes.into_iter().map(|(key, members)| context.mesh(&key, members)).collect()
}

fn mesh_of(peer: &PeatPeer) -> NamespacedName {
    NamespacedName::new(&peer.spec.mesh_ref.namespace, &peer.spec.mesh_ref.name)
}

/// What all meshes of a view share.
struct Context<'a> {
    objects: &'a Objects,
    problems: &'a Problems<'a>,
    source: &'a Source,
    now: Time,
}

impl Context<'_> {
    fn mesh(&self, key: &NamespacedName, Members { mesh, mut pods, sites, deliveries }: Members<'_>) -> Mesh {
        pods.sort_by_key(|pod| pod.state.tone);
        let sites = site::rows(&sites, &deliveries, self.problems, &self.now);
        let injected = mesh.and_then(|mesh| mesh.status.as_ref()?.pods).map_or(0, |pods| pods.injected);
        let shown = pods.iter().filter(|pod| !pod.is_store).count();
        let pods_elsewhere = match self.objects.scope {
            Some(_) => usize::try_from(injected).unwrap_or(0).saturating_sub(shown),
            None => 0,
        };
        Mesh {
            name: Text::new(&key.to_string()),
            state: self.state(mesh),
            picture: Picture::new(&pods, &sites),
            columns: site::columns(&deliveries, &sites, self.problems),
            hub: mesh.filter(|mesh| mesh.spec.join.is_some()).map(|mesh| self.hub(mesh)),
            pods,
            pods_elsewhere,
            sites,
        }
    }

    fn state(&self, mesh: Option<&PeatMesh>) -> Badge {
        let Some(mesh) = mesh else {
            let is_missing = self.objects.is_known("meshes");
            return if is_missing { Badge::new(Tone::Bad, "NoMesh") } else { Badge::new(Tone::Absent, "Unknown") };
        };
        match (states::mesh(mesh), self.problems.of("PeatMesh", &mesh.metadata)) {
            ("True", None) => Badge::new(Tone::Good, "Ready"),
            ("True", Some(problem)) => Badge::new(Tone::Busy, &format!("Ready, but {}", problem.reason)),
            (reason, None) => Badge::new(Tone::Busy, reason),
            (reason, Some(_)) => Badge::new(Tone::Bad, reason),
        }
    }

    fn hub(&self, mesh: &PeatMesh) -> Hub {
        let status = mesh.status.clone().unwrap_or_default();
        let connected = mesh.condition(HUB_CONNECTED);
        let link = match connected {
            Some(link) if link.status == "True" => Badge::new(Tone::Good, &link.reason),
            Some(link) if link.reason == "Refused" => Badge::new(Tone::Bad, &link.reason),
            Some(link) => Badge::new(Tone::Absent, &link.reason),
            None => Badge::new(Tone::Absent, "Unknown"),
        };
        let conditions = [JOINED, HUB_CONNECTED, HUB_STORES_WRITES].into_iter().filter_map(|kind| mesh.condition(kind));
        let shown = conditions.filter(|found| found.reason != "Certified" && !found.message.is_empty());
        Hub {
            site: status.join.map(|join| Text::new(&join.site)),
            link,
            since: connected.map(|link| link.last_transition_time.0.as_millisecond()),
            messages: shown.map(|found| Text::new(&found.message)).collect(),
            unsent: status.not_at_hub.map(|writes| writes.documents),
            deliveries: status.deliveries.iter().map(|delivery| self.incoming(mesh, delivery)).collect(),
        }
    }

    fn incoming(&self, mesh: &PeatMesh, delivery: &SiteDelivery) -> Incoming {
        let key = mesh_key(mesh).to_string();
        let approve = || self.source.kubectl(&["peat", "updates", "approve", &delivery.name, "--mesh", &key]);
        // A site knows its own deliveries also without its hub.
        Incoming { progress: Progress::new(delivery, None, true), approval: (delivery.state == "Held").then(approve) }
    }
}

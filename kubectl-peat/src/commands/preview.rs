//! Shows what a change of a PeatDelivery does at each site, and asks before workloads restart.

use std::collections::BTreeMap;

use kube::ResourceExt as _;
use peat_cli::output::printable;
use peat_crds::delivery::PeatDeliverySpec;
use peat_crds::peer::site::SiteType;
use peat_crds::{PeatDelivery, PeatMesh, PeatPeer};
use peat_delivery::root;
use peat_operator_core::delivery::preview::{Effect, Site};
use peat_operator_core::delivery::spec::{Delivery, Labels, site_labels};
use peat_operator_core::federation::site::live_connection;

use crate::cli::ConsentArgs;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::output::note;

/// The most sites that a line names before a question. `--dry-run` names all.
const MAX_NAMES: usize = 10;

/// The clusters of a delivery's hub.
#[derive(Default)]
pub(super) struct Sites {
    /// None if the user may not read them.
    all: Option<Vec<Site>>,
    /// Whether one has failed with this delivery.
    has_failure: bool,
    /// That of the hub's registry, or nothing.
    host: String,
}

impl Sites {
    /// A user who may deliver does not need the permission to read the PeatMesh or its PeatPeers.
    pub(super) async fn read(cluster: &Cluster, delivery: &PeatDelivery) -> Result<Self, Error> {
        let Ok(mesh) = cluster.mesh(Some(&delivery.spec.mesh_ref.name)).await else { return Ok(Self::default()) };
        let peers = match clusters(cluster, &mesh).await {
            Err(Error::Forbidden { .. }) => return Ok(Self::default()),
            other => other?,
        };
        let name = delivery.name_any();
        let mut all = Vec::new();
        let mut has_failure = false;
        for (peer, labels) in peers {
            let row = peer.status.iter().flat_map(|status| &status.deliveries).find(|row| row.name == name);
            has_failure |= row.is_some_and(|row| row.state == "Failed");
            let serving = row.and_then(|row| row.serving.clone());
            let may_be_ahead = delivery.awaits_decision() && live_connection(&peer).is_none();
            all.push(Site { name: peer.name_any(), labels, serving, may_be_ahead });
        }
        let host = mesh.spec.registry.and_then(|registry| registry.host).unwrap_or_default();
        Ok(Self { all: Some(all), has_failure, host })
    }

    pub(super) const fn may_have_failure(&self) -> bool {
        self.has_failure || self.all.is_none()
    }

    /// Prints what the spec of `changed` would do. It goes to standard error, beside the object that a dry run prints.
    pub(super) fn print_preview(&self, changed: &PeatDelivery, others: &[PeatDelivery]) {
        if let Some(conflict) = self.conflict(changed, others) {
            return note(&printable(&format!("no site would change, because {conflict}")));
        }
        let effects = self.effects(changed);
        if effects.is_empty() && self.all.is_some() {
            note("it concerns no site");
        }
        for (effect, sites) in &effects {
            note(&line(effect, &sites.join(", "), &changed.spec));
        }
    }

    /// Prints which sites would switch to another release, and fails unless the user agrees.
    pub(super) fn confirm(&self, changed: &PeatDelivery, consent: ConsentArgs) -> Result<(), Error> {
        let effects = self.effects(changed);
        let may_restart = self.all.is_none() || effects.keys().any(Effect::may_restart);
        for (effect, sites) in &effects {
            if may_restart || matches!(effect, Effect::IsLeftOut(_)) {
                note(&line(effect, &first_names(sites), &changed.spec));
            }
        }
        if may_restart && !consent.yes && !peat_cli::consent::ask()? {
            return Err(Error::No("nothing is changed".to_owned()));
        }
        Ok(())
    }

    /// Why an older delivery of the same mesh would hold this one up.
    fn conflict(&self, changed: &PeatDelivery, others: &[PeatDelivery]) -> Option<String> {
        let delivery = Delivery::of(changed, &self.host).ok()?;
        let labels = Vec::from_iter(self.all.iter().flatten().map(|site| &site.labels));
        let mut older = others
            .iter()
            .filter(|other| takes_precedence(other, changed))
            .filter_map(|other| Delivery::of(other, &self.host).ok());
        older.find_map(|other| delivery.conflict(&other, &labels)).map(|(_, message)| message)
    }

    fn effects(&self, changed: &PeatDelivery) -> BTreeMap<Effect, Vec<&str>> {
        let Some(sites) = &self.all else {
            note("what changes at each site is unknown, because the PeatMesh or its PeatPeers cannot be read");
            return BTreeMap::new();
        };
        // The status of the delivery explains an invalid spec, which changes no site.
        let Ok(delivery) = Delivery::of(changed, &self.host) else { return BTreeMap::new() };
        delivery.preview(&changed.status.clone().unwrap_or_default(), sites)
    }
}

/// Whether `other` is an older delivery of the same mesh, which wins a conflict. A delivery that has not been created
/// yet is the newest.
fn takes_precedence(other: &PeatDelivery, changed: &PeatDelivery) -> bool {
    let is_earlier = changed.creation_timestamp().is_none_or(|own| other.creation_timestamp() < Some(own));
    is_earlier && other.spec.mesh_ref == changed.spec.mesh_ref
}

/// The sites of a hub that are clusters, by name, each with the labels by which deliveries select it.
pub(super) async fn clusters(cluster: &Cluster, mesh: &PeatMesh) -> Result<Vec<(PeatPeer, Labels)>, Error> {
    let mut peers = cluster.peers_of(mesh).await?;
    peers.retain(|peer| peer.spec.site.as_ref().is_some_and(|site| site.kind == SiteType::Cluster));
    peers.sort_by_key(PeatPeer::name_any);
    let with_labels = |peer: PeatPeer| {
        let labels = site_labels(&peer.name_any(), peer.labels());
        (peer, labels)
    };
    Ok(peers.into_iter().map(with_labels).collect())
}

fn first_names(sites: &[&str]) -> String {
    match sites.split_at_checked(MAX_NAMES) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => sites.join(", "),
    }
}

/// What becomes of the Helm releases of the charts that a site loses, unless they are upgraded.
fn fates_of_charts(lost: &[String], included: &[String]) -> Vec<String> {
    let mut fates = Vec::new();
    for (release, old) in lost.iter().filter_map(|name| root::chart(name)) {
        match included.iter().filter_map(|name| root::chart(name)).find(|(other, _)| *other == release) {
            None => {
                fates.push(format!("the Helm release {release} stays installed as it is, and gets no more updates"))
            }
            Some((_, new)) if new == old => {}
            Some((_, new)) => {
                fates.push(format!("the Helm release {release} is uninstalled, and gets {new} for {old}"))
            }
        }
    }
    fates
}

fn line(effect: &Effect, sites: &str, spec: &PeatDeliverySpec) -> String {
    let artifact = &spec.artifact;
    let text = match effect {
        Effect::Gains => format!("gains {}", [std::slice::from_ref(artifact), &spec.include].concat().join(", ")),
        Effect::Switches { from, gained, lost } => {
            let mut parts = vec![format!("switches from {from}, which may restart its workloads")];
            parts.extend(fates_of_charts(lost, &spec.include));
            if !gained.is_empty() {
                parts.push(format!("gains {}", gained.join(", ")));
            }
            if !lost.is_empty() {
                parts.push(format!("loses {}", lost.join(", ")));
            }
            if gained.is_empty() && lost.is_empty() {
                parts.push(format!("gets {artifact}"));
            }
            parts.join("; ")
        }
        Effect::ReplacesUnknown => {
            format!("is offline, and may have a later release than the backup; gets {artifact} when it returns")
        }
        Effect::Keeps(id) => format!("keeps {id}"),
        Effect::KeepsUnlessMoved(id) => format!("keeps {id}, unless a tag has moved"),
        Effect::IsLeftOut(id) => format!("is not selected, so it keeps {id} and gets no other release"),
        Effect::StopsServing(id) => format!("stops serving {id}, which stays installed"),
    };
    printable(&format!("{sites}: {text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_that_is_renamed_or_left_behind_is_named() {
        let chart = |path: &str| format!("peat.mesh/charts/{path}:1.0.0");
        let lost = ["a/db/01/db", "a/web/02/web", "b/web/02/web"].map(chart);
        let included = [chart("a/db/03/acme-db") + "@sha256:00", chart("a/web/04/web"), "web:1".to_owned()];
        let expected = [
            "the Helm release a/db is uninstalled, and gets acme-db for db",
            "the Helm release b/web stays installed as it is, and gets no more updates",
        ];
        assert_eq!(fates_of_charts(&lost, &included), expected);
    }
}

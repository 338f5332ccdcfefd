//! What a spec would change at each site.

use std::collections::BTreeMap;

use peat_crds::delivery::{PeatDeliveryStatus, ReleaseStatus};
use peat_delivery::Name;

use super::spec::{Delivery, Labels};

/// A cluster, as its PeatPeer shows it.
#[derive(Debug)]
pub struct Site {
    /// Its name.
    pub name: String,
    /// Those by which deliveries select it.
    pub labels: Labels,
    /// The id of the release that it serves for this delivery.
    pub serving: Option<String>,
    /// Whether it may serve a later one: the hub has been restored, and has no contact with it.
    pub may_be_ahead: bool,
}

/// What happens at a site. Each names the release that the site serves now.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// It gets its first release.
    Gains,
    /// It gets another release, which may restart its workloads.
    Switches {
        /// The present release.
        from: String,
        /// The names that only the new one has. Empty if the hub has forgotten the present one.
        gained: Vec<String>,
        /// The names that only the present one has.
        lost: Vec<String>,
    },
    /// It gets this release in place of one that the hub does not know, which may be a later one.
    ReplacesUnknown,
    /// It has these digests already.
    Keeps(String),
    /// It has these tags already. The hub resolves them again only after the change.
    KeepsUnlessMoved(String),
    /// It keeps its release, and gets no other.
    IsLeftOut(String),
    /// It no longer serves its release, which stays installed.
    StopsServing(String),
}

impl Effect {
    /// Whether the workloads of the site may restart.
    pub const fn may_restart(&self) -> bool {
        matches!(self, Self::Switches { .. } | Self::ReplacesUnknown)
    }
}

impl Delivery {
    /// The sites by what this spec does to them, without those that it does not concern. `status`: the present one.
    pub fn preview<'a>(&self, status: &PeatDeliveryStatus, sites: &'a [Site]) -> BTreeMap<Effect, Vec<&'a str>> {
        let mut effects = BTreeMap::<_, Vec<_>>::new();
        for site in sites {
            let is_selected = self.selects(&site.labels);
            let effect = match site.serving.clone() {
                _ if site.may_be_ahead && is_selected && !self.is_withdrawn => Effect::ReplacesUnknown,
                None if self.is_withdrawn || !is_selected => continue,
                None => Effect::Gains,
                Some(id) if self.is_withdrawn => Effect::StopsServing(id),
                Some(id) if !is_selected => Effect::IsLeftOut(id),
                Some(id) => self.effect_on(id, status),
            };
            effects.entry(effect).or_default().push(site.name.as_str());
        }
        effects
    }

    /// The effect on a selected site that serves the release `id`.
    fn effect_on(&self, id: String, status: &PeatDeliveryStatus) -> Effect {
        let is_present = status.release.as_ref().is_some_and(|release| release.id == id);
        if self.is_resolved(status) && is_present {
            return Effect::Keeps(id);
        }
        let mut known = status.release.iter().chain(&status.history).chain(&status.mandatory);
        let Some(served) = known.find(|release| release.id == id).map(names_of) else {
            return Effect::Switches { from: id, gained: Vec::new(), lost: Vec::new() };
        };
        let mut gained = self.names.clone();
        gained.retain(|new| !served.iter().any(|old| new.is_satisfied_by(old)));
        let mut lost = served;
        lost.retain(|old| !self.names.iter().any(|new| new.is_satisfied_by(old)));
        if !gained.is_empty() || !lost.is_empty() {
            let gained = gained.iter().map(short_name).collect();
            let lost = lost.iter().map(short_name).collect();
            return Effect::Switches { from: id, gained, lost };
        }
        // With the same source, the hub keeps the digests that it has, and those differ from the served ones.
        if self.is_resolved(status) {
            return Effect::Switches { from: id, gained: Vec::new(), lost: Vec::new() };
        }
        let is_pinned = self.names.iter().all(|name| name.digest.is_some());
        if is_pinned { Effect::Keeps(id) } else { Effect::KeepsUnlessMoved(id) }
    }
}

fn names_of(release: &ReleaseStatus) -> Vec<Name> {
    release.names.iter().filter_map(|text| Name::parse(text, "").ok()).collect()
}

/// Without the digest, if it has a tag.
fn short_name(name: &Name) -> String {
    match &name.tag {
        Some(tag) => format!("{}:{tag}", name.repository),
        None => name.to_string(),
    }
}

//! What the stores of a site have accepted and serve of one delivery. No I/O.
//!
//! They share it as one document, so they switch together. It consists of the hub's signed orders, so no other member of
//! the site can make them serve anything else, or take a running store back to an earlier release.

use peat_content::View;
use peat_delivery::link::Owner;
use peat_delivery::{Id, Order, Release, open};
use peat_federation::Lineage;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// In the document of an order, beside what is signed: the files of its locks, by their hashes.
pub(super) const LOCKS_FIELD: &str = "locks";

/// The time at which stored orders and reports are verified, so that they stay valid when their signer retires its key.
pub(super) const ALWAYS: u64 = 0;

/// An order that has been verified, with its document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Accepted {
    pub(super) order: Order,
    json: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct State {
    /// The newest order.
    pub(super) accepted: Option<Accepted>,
    /// The orders by which it has switched, the present one last, each with the file of its lock. One that withdraws the
    /// delivery has none.
    switches: Vec<(Accepted, Option<View>)>,
    /// By each of the [`Release::claims`]: the last order by which it has switched there. It outlasts the release, so that the tag `current`
    /// never returns to an earlier delivery.
    claims: BTreeMap<String, Accepted>,
}

/// What the other deliveries and the site's operator decide about one delivery.
#[derive(Debug, Clone, Default)]
pub(super) struct Situation {
    /// The delivery that has switched its repository since its last switch.
    pub(super) replaced_by: Option<Owner>,
    /// The delivery that has switched the repository of its newest order, by a later one.
    pub(super) outranked_by: Option<Owner>,
    /// The ids of the releases that must stay.
    pub(super) needed: BTreeSet<String>,
}

/// Format 1 of the document.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    order: String,
    switches: Vec<(String, Option<View>)>,
    /// The claims that are no longer among the switches.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    claims: BTreeSet<String>,
}

impl Accepted {
    fn open(id: Id<'_>, json: &str, hub: &Lineage, now: u64) -> Option<Self> {
        open(id, json, hub, now).map(|(order, _)| Self { order, json: json.to_owned() })
    }
}

impl State {
    /// Takes the document of an order if the hub has signed it, and it is newer. `now` is in seconds.
    pub(super) fn accept(&mut self, id: Id<'_>, json: &str, hub: &Lineage, now: u64) {
        let is_newer = |new: &Accepted| self.order().is_none_or(|old| new.order.outranks(old));
        let Some(new) = Accepted::open(id, json, hub, now).filter(is_newer) else { return };
        self.accepted = Some(new);
    }

    /// Takes from the shared document what is not older. `id`: that of the order.
    pub(super) fn merge(&mut self, id: Id<'_>, json: &str, hub: &Lineage) {
        let Stored { order, switches, claims } = serde_json::from_str(json).unwrap_or_default();
        self.accept(id, &order, hub, ALWAYS);
        let switches: Vec<_> =
            switches.into_iter().filter_map(|(json, view)| verify_switch(id, &json, view, hub)).collect();
        let claims = claims.iter().filter_map(|json| Accepted::open(id, json, hub, ALWAYS));
        for accepted in claims.chain(switches.iter().map(|(accepted, _)| accepted.clone())) {
            self.claim(&accepted);
        }
        let last = |switches: &[(Accepted, _)]| switches.last().map(|(accepted, _)| accepted.order.generation);
        if last(&switches) >= last(&self.switches) {
            self.switches = switches;
        }
    }

    fn claim(&mut self, accepted: &Accepted) {
        for claim in accepted.order.live.iter().flat_map(Release::claims) {
            if self.claim_on(&claim) < Some(accepted.order.generation) {
                self.claims.insert(claim, accepted.clone());
            }
        }
    }

    /// The generation of the last order by which it has switched one of the [`Release::claims`].
    pub(super) fn claim_on(&self, claim: &str) -> Option<u64> {
        self.claims.get(claim).map(|accepted| accepted.order.generation)
    }

    /// Switches to the release that the order names, if `staged` has the file of its lock. Of the earlier ones, it keeps
    /// the last, the one that a rollback needs, and those that `situation` needs.
    pub(super) fn advance(&mut self, situation: &Situation, staged: impl Fn(&Release) -> Option<View>) {
        let Some(accepted) = self.accepted.clone() else { return };
        let order = accepted.order.clone();
        if order.withdrawn && self.last_switch().is_some_and(|last| last.live.is_some()) {
            self.switches.push((accepted, None));
        } else if let Some(live) = &order.live
            && self.present(situation) != Some(live)
            && situation.outranked_by.is_none()
            && let Some(view) = staged(live)
        {
            let held: BTreeSet<String> = self.held(situation).map(|(release, _)| release.id.clone()).collect();
            self.switches
                .retain(|(old, _)| old.order.live.as_ref().is_some_and(|old| stays_after_switch(old, live, &held)));
            self.claim(&accepted);
            self.switches.push((accepted, Some(view)));
        }
        let last_two = self.switches.split_off(self.switches.len().saturating_sub(2));
        self.switches.retain(|(old, _)| old.order.live.as_ref().is_some_and(|old| is_needed(old, &order, situation)));
        self.switches.extend(last_two);
    }

    pub(super) fn order(&self) -> Option<&Order> {
        self.accepted.as_ref().map(|accepted| &accepted.order)
    }

    /// The file of a lock, as it came with the order.
    pub(super) fn lock(&self, hash: &str) -> Option<View> {
        let mut document: serde_json::Value = serde_json::from_str(&self.accepted.as_ref()?.json).ok()?;
        let view = serde_json::from_value(document.get_mut(LOCKS_FIELD)?.get_mut(hash)?.take()).ok();
        view.filter(|view: &View| view.sha256.to_string() == hash)
    }

    /// The order by which it has last switched, or was withdrawn.
    pub(super) fn last_switch(&self) -> Option<&Order> {
        self.switches.last().map(|(accepted, _)| &accepted.order)
    }

    /// The order by which it has last switched to a release, also if it was withdrawn since.
    pub(super) fn last_release(&self) -> Option<&Order> {
        self.switches.iter().map(|(accepted, _)| &accepted.order).rfind(|order| order.live.is_some())
    }

    /// Whether it has switched, or was withdrawn, since its first release.
    pub(super) const fn has_moved_on(&self) -> bool {
        self.switches.len() > 1
    }

    /// The release whose artifact has the tag `current`.
    pub(super) fn present(&self, situation: &Situation) -> Option<&Release> {
        match situation.replaced_by {
            Some(_) => None,
            None => self.last_switch()?.live.as_ref(),
        }
    }

    /// The releases that it serves in the order of their switches, each with the file of its lock. Without a present
    /// one, only those that are needed.
    pub(super) fn held<'a>(&'a self, situation: &'a Situation) -> impl Iterator<Item = (&'a Release, &'a View)> {
        let has_present = self.present(situation).is_some();
        let all = self.switches.iter().filter_map(|(accepted, view)| accepted.order.live.as_ref().zip(view.as_ref()));
        all.filter(move |(release, _)| has_present || situation.needed.contains(&release.id))
    }

    /// The order whose releases it fetches.
    pub(super) fn valid_order(&self, situation: &Situation) -> Option<&Order> {
        if situation.outranked_by.is_some() { None } else { self.order() }
    }

    /// The generation of [`Self::last_switch`].
    pub(super) fn switched(&self) -> u64 {
        self.last_switch().map_or(0, |order| order.generation)
    }

    /// The shared document.
    pub(super) fn document(&self) -> serde_json::Value {
        let switches = self.switches.iter().map(|(accepted, view)| (accepted.json.clone(), view.clone())).collect();
        let is_retired = |claim: &&Accepted| self.switches.iter().all(|(accepted, _)| accepted != *claim);
        serde_json::json!(Stored {
            order: self.accepted.as_ref().map(|it| it.json.clone()).unwrap_or_default(),
            switches,
            claims: self.claims.values().filter(is_retired).map(|claim| claim.json.clone()).collect(),
        })
    }
}

/// Whether an earlier release must be kept: `order` names it as live, next or the one for a rollback, or `situation`
/// needs it.
fn is_needed(old: &Release, order: &Order, situation: &Situation) -> bool {
    let ordered = [order.keep.as_ref(), order.live.as_ref().map(|it| &it.id), order.next.as_ref().map(|it| &it.id)];
    ordered.contains(&Some(&old.id)) || situation.needed.contains(&old.id)
}

/// Whether the switch to `old` is still recorded after one to `live`: the site must hold that release, and each has one
/// record.
fn stays_after_switch(old: &Release, live: &Release, held: &BTreeSet<String>) -> bool {
    old.id != live.id && held.contains(&old.id)
}

/// A stored switch, if the hub has signed its order and `view` is the lock that the order names. Only a withdrawal has
/// no lock.
fn verify_switch(id: Id<'_>, json: &str, view: Option<View>, hub: &Lineage) -> Option<(Accepted, Option<View>)> {
    let accepted = Accepted::open(id, json, hub, ALWAYS)?;
    let lock = accepted.order.live.as_ref().map(|live| live.lock.clone());
    let is_valid = lock == view.as_ref().map(|view| view.sha256.to_string());
    (is_valid && lock.is_none() == accepted.order.withdrawn).then_some((accepted, view))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use peat_delivery::{Statement as _, sign};
    use peat_federation::{SecretKey, Signer as _};
    use serde_json::json;

    pub(crate) fn release(number: u8) -> Release {
        Release {
            id: format!("r{number}"),
            lock: hex::encode([number; 32]),
            artifact: format!("apps/web:{number}"),
            ..Release::default()
        }
    }

    pub(crate) fn view(Release { lock, .. }: &Release) -> Option<View> {
        let content = json!({ "size": 1, "sha256": lock, "root": lock });
        Some(
            serde_json::from_value(json!({ "size": 1, "sha256": lock, "contentType": "", "content": content }))
                .unwrap(),
        )
    }

    #[test]
    fn only_newer_orders_of_the_hub_switch_and_three_releases_stay_at_most() {
        let [hub, other] = [1, 2].map(|seed| SecretKey::from_seed(&[seed; 32]).unwrap());
        let (keys, blank) = (Lineage::new(hub.key()), Order::default());
        let order = |number: u8| Order {
            generation: number.into(),
            live: Some(release(number)),
            keep: Some("r1".into()),
            ..blank.clone()
        };
        let follow = |state: &mut State, order: Order, key: &SecretKey| {
            state.accept(blank.id(), &sign(&order, &keys, key), &keys, 0);
            let situation = Situation::default();
            state.advance(&situation, view);
            Vec::from_iter(state.held(&situation).map(|(release, _)| release.id.as_str())).join(" ")
        };
        let mut state = State::default();
        assert_eq!(follow(&mut state, order(1), &hub), "r1");
        let earlier = state.document().to_string();
        (2..20).for_each(|number| drop(follow(&mut state, order(number), &hub)));
        assert_eq!(follow(&mut state, order(20), &other), "r1 r18 r19");
        assert_eq!(follow(&mut state, order(5), &hub), "r1 r18 r19");
        assert_eq!(follow(&mut state, Order { live: None, ..order(21) }, &hub), "r1 r18 r19");

        let (before, mut sibling) = (state.clone(), State::default());
        state.merge(blank.id(), &earlier, &keys);
        sibling.merge(blank.id(), &state.document().to_string(), &keys);
        assert_eq!([&state, &sibling], [&before; 2]);
        let mut forged = state.document();
        forged["switches"][2][1] = json!(view(&release(66)));
        state.merge(blank.id(), &forged.to_string(), &keys);
        assert_eq!(state, before);

        assert_eq!(follow(&mut state, Order { live: None, withdrawn: true, ..order(22) }, &hub), "");
        state.merge(blank.id(), &sibling.document().to_string(), &keys);
        assert_eq!(follow(&mut state, order(23), &hub), "r23");

        // A restored hub writes a later order, and then a person decides.
        assert_eq!(follow(&mut state, Order { decision: Some(22), ..order(24) }, &hub), "r23");
        assert_eq!(follow(&mut state, Order { decision: Some(25), ..order(25) }, &hub), "r23 r25");
    }
}

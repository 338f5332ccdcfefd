//! Decides which delivery owns each repository at a site, and which releases must stay. No I/O.
//!
//! The owner is the delivery that has switched the repository by the latest order. It remains the owner when it is
//! withdrawn or deleted. Otherwise the tag `current` would return to an older release, and Flux would apply that.

use super::state::{Situation, State};
use peat_delivery::link::Owner;
use peat_delivery::{Order, Release, Report};
use std::collections::{BTreeMap, BTreeSet};

/// The situation of each of `states`. All maps are by the name of the delivery.
pub(super) fn situations(
    states: &BTreeMap<String, State>,
    reports: &BTreeMap<String, Report>,
) -> BTreeMap<String, Situation> {
    let mut situations = BTreeMap::new();
    for (delivery, state) in states {
        let successors =
            state.last_switch().map(|order| rivals(states, order, order.live.as_ref())).unwrap_or_default();
        let replaced_by = successors.iter().max().cloned();
        let outranked_by = state.order().and_then(|order| rivals(states, order, order.newest()).into_iter().max());
        let mut needed = BTreeSet::new();
        // The first release under a new name keeps the one before it, as it would under the old name.
        let successor = replaced_by.as_ref().map(|owner| &owner.delivery);
        if successors.len() == 1 && successor.and_then(|name| states.get(name)).is_some_and(|it| !it.has_moved_on()) {
            needed.extend(state.last_switch().and_then(|order| order.live.as_ref()).map(|live| live.id.clone()));
        }
        if let Some(report) = reports.get(delivery) {
            needed.extend(report.in_use.iter().cloned());
            if successor.and_then(|name| reports.get(name)).is_none_or(|report| report.last_ready.is_none()) {
                needed.extend(report.last_ready.clone());
            }
        }
        situations.insert(delivery.clone(), Situation { replaced_by, outranked_by, needed });
    }
    situations
}

/// The other deliveries that have switched the repository of `release`, or one of its Helm releases, by a later order than `order`.
fn rivals(states: &BTreeMap<String, State>, order: &Order, release: Option<&Release>) -> Vec<Owner> {
    let own = Owner { generation: order.generation, delivery: order.delivery.clone() };
    states
        .iter()
        .filter_map(|(delivery, state)| latest_claim(delivery, state, release))
        .filter(|other| other.delivery != own.delivery && *other > own)
        .collect()
}

/// The latest order by which `delivery` has switched something that `release` claims too. None if they share nothing.
fn latest_claim(delivery: &str, state: &State, release: Option<&Release>) -> Option<Owner> {
    let generation = release?.claims().filter_map(|claim| state.claim_on(&claim)).max()?;
    Some(Owner { generation, delivery: delivery.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::super::state::tests::{release, view};
    use super::*;
    use peat_delivery::{Statement as _, sign};
    use peat_federation::{Lineage, SecretKey, Signer as _};
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    /// The stores of a site.
    #[derive(Default)]
    struct Site {
        states: BTreeMap<String, State>,
        reports: BTreeMap<String, Report>,
    }

    fn hub() -> (SecretKey, Lineage) {
        let key = SecretKey::from_seed(&[1; 32]).unwrap();
        let lineage = Lineage::new(key.key());
        (key, lineage)
    }

    /// Release N has the order with generation N.
    fn deliver(delivery: &str, number: u8) -> Order {
        Order { delivery: delivery.into(), generation: number.into(), live: Some(release(number)), ..Order::default() }
    }

    fn withdraw(delivery: &str, number: u8) -> Order {
        Order { live: None, withdrawn: true, ..deliver(delivery, number) }
    }

    impl Site {
        fn accept(&mut self, order: &Order) {
            let (key, lineage) = hub();
            let state = self.states.entry(order.delivery.clone()).or_default();
            state.accept(order.id(), &sign(order, &lineage, &key), &lineage, 0);
        }

        /// The releases of one delivery have arrived.
        fn advance(&mut self, delivery: &str) {
            let situations = situations(&self.states, &self.reports);
            if let Some(state) = self.states.get_mut(delivery) {
                state.advance(&situations[delivery], view);
            }
        }

        fn follow(&mut self, order: &Order) -> (Option<String>, String) {
            self.accept(order);
            self.advance(&order.delivery);
            (self.current(), Vec::from_iter(self.held()).join(" "))
        }

        fn restart(&mut self) {
            for (delivery, state) in &mut self.states {
                let document = std::mem::take(state).document().to_string();
                state.merge(deliver(delivery, 0).id(), &document, &hub().1);
            }
        }

        fn current(&self) -> Option<String> {
            let situations = situations(&self.states, &self.reports);
            let mut present = Vec::from_iter(self.states.iter().filter_map(|(name, it)| it.present(&situations[name])));
            assert!(present.len() <= 1, "{present:?}");
            present.pop().map(|release| release.id.clone())
        }

        fn held(&self) -> BTreeSet<String> {
            let situations = situations(&self.states, &self.reports);
            let held = self.states.iter().flat_map(|(name, state)| state.held(&situations[name]));
            held.map(|(release, _)| release.id.clone()).collect()
        }

        /// The operator reports that only this release is in use.
        fn run(&mut self, id: &str) {
            for delivery in self.states.keys() {
                self.reports.entry(delivery.clone()).or_default().in_use = [id.to_owned()].into();
            }
        }
    }

    #[test]
    fn current_never_returns_to_a_renamed_delivery_unless_a_new_order_says_so() {
        let mut site = Site::default();
        assert_eq!(site.follow(&deliver("old", 1)), (Some("r1".into()), "r1".into()));
        assert_eq!(site.follow(&deliver("new", 2)), (Some("r2".into()), "r1 r2".into()));
        site.run("r2");
        assert_eq!(site.follow(&withdraw("new", 3)), (None, "r2".into()));
        let elsewhere = Release { artifact: "apps/other:4".into(), ..release(4) };
        site.reports.clear();
        site.follow(&Order { live: Some(elsewhere), ..deliver("new", 4) });
        site.follow(&withdraw("new", 5));
        site.restart();
        assert_eq!(site.follow(&deliver("old", 1)), (None, String::new()));
        assert_eq!(site.follow(&Order { generation: 6, ..deliver("old", 1) }), (Some("r1".into()), "r1".into()));
    }

    #[test]
    fn delivery_that_takes_over_a_helm_release_replaces_the_earlier_one_for_good() {
        let carrying = |delivery: &str, number: u8, names: &[&str]| {
            let artifact = format!("{delivery}:{number}");
            let helm_releases = names.iter().map(ToString::to_string).collect();
            Order { live: Some(Release { artifact, helm_releases, ..release(number) }), ..deliver(delivery, number) }
        };
        let mut site = Site::default();
        site.follow(&carrying("old", 1, &["shop/db", "shop/web"]));
        assert_eq!(site.follow(&carrying("new", 2, &["shop/db"])).0.as_deref(), Some("r2"));
        (3..6).for_each(|number| drop(site.follow(&carrying("new", number, &["shop/till"]))));
        site.restart();
        assert_eq!(site.follow(&withdraw("new", 6)).0, None);
    }

    #[test]
    fn release_that_runs_and_the_last_ready_one_stay() {
        let mut site = Site::default();
        site.follow(&deliver("web", 1));
        site.reports.insert("web".into(), Report { last_ready: Some("r1".into()), ..Report::default() });
        site.follow(&deliver("web", 2));
        site.run("r2");
        (3..6).for_each(|number| drop(site.follow(&deliver("web", number))));
        assert_eq!(site.follow(&deliver("web", 6)).1, "r1 r2 r5 r6");
        site.reports.insert("web".into(), Report { last_ready: Some("r6".into()), ..Report::default() });
        assert_eq!(site.follow(&deliver("web", 6)).1, "r5 r6");
    }

    #[test]
    fn in_any_order_of_arrival_current_only_moves_forward_and_what_runs_stays() {
        for seed in 0..40 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut site = Site::default();
            let mut in_transit = Vec::new();
            let mut newest = 0;
            let mut running = None;
            for number in 1..100 {
                let delivery = ["a", "b", "c"][rng.random_range(0..3)];
                match rng.random_range(0..12) {
                    0..2 => in_transit.push(deliver(delivery, number)),
                    2 => in_transit.push(withdraw(delivery, number)),
                    3..6 if !in_transit.is_empty() => {
                        site.accept(&in_transit.remove(rng.random_range(0..in_transit.len())))
                    }
                    6 => site.restart(),
                    7 => running = site.current().or(running),
                    _ => site.advance(delivery),
                }
                running.iter().for_each(|id| site.run(id));
                if let Some(current) = site.current() {
                    let current = current[1..].parse().unwrap();
                    assert!(current >= newest, "seed {seed}: r{current} after r{newest}");
                    newest = current;
                }
                assert!(running.iter().all(|id| site.held().contains(id)), "seed {seed}: {running:?} is gone");
            }
        }
    }
}

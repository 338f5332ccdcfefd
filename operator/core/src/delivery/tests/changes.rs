//! Restores, changes of the selection, and what the preview says of them.

use peat_delivery::link::Resolved;
use serde_json::{Value, json};

use super::super::preview::{Effect, Site};
use super::super::spec::{Labels, SITE_NAME, site_labels};
use super::{World, digest};

fn by_name(names: &[&str]) -> Value {
    json!({ "matchExpressions": [{ "key": SITE_NAME, "operator": "In", "values": names }] })
}

impl World {
    /// What each site serves, as the hub's rows show it.
    fn shown(&mut self) -> Vec<Site> {
        let step = self.step();
        let site = |name: &String| {
            let row = step.rows.iter().chain(&step.unselected).find(|row| row.site == *name);
            let serving = row.and_then(|row| row.status.serving.clone());
            Site { name: name.clone(), labels: site_labels(name, &Labels::new()), serving, may_be_ahead: false }
        };
        self.sites.iter().map(|it| site(&it.0)).collect()
    }
}

#[test]
fn backup_of_any_moment_changes_no_site_until_a_person_decides() {
    for steps_before_backup in 0..3 {
        for (do_orders_return, is_marked) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut world = World::new(3);
            world.deliver(1);
            world.run(0);
            if steps_before_backup > 0 {
                world.deliver(2);
                world.plan();
            }
            if steps_before_backup > 1 {
                world.run(0);
            }
            let backup = (world.spec.clone(), world.status.clone(), world.generation, world.sites.clone());
            world.deliver(3);
            world.run(0);

            let sites;
            (world.spec, world.status, world.generation, sites) = backup;
            if !do_orders_return {
                world.sites.iter_mut().zip(sites).for_each(|(site, old)| site.1 = old.1);
            }
            // Only `kubectl peat restore` marks it. A snapshot of etcd does not.
            world.is_restored = is_marked;
            let step = world.step();
            assert_eq!(step.orders, []);
            let (reason, message) = world.delivery().verdict(&mut world.status, &step, None);
            assert_eq!(reason, "Restored");
            assert!(message.contains("3 of 3 sites have reported that they serve 3-"), "{message}");

            world.is_restored = false;
            world.deliver(3);
            world.plan();
            assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "333"));
            assert!(world.status.rollback_target().is_some());
        }
    }
}

#[test]
fn decision_after_a_restore_also_holds_for_a_site_that_returns_with_a_lost_order() {
    let mut world = World::new(2);
    world.deliver(1);
    world.run(0);
    let backup = (world.spec.clone(), world.status.clone(), world.generation, world.sites[1].clone());
    world.deliver(2);
    world.run(0);
    let offline = world.sites[1].clone();
    (world.spec, world.status, world.generation, world.sites[1]) = backup;
    world.sites[1].3 = false;
    assert_eq!((world.run(0), world.serving().as_str()), ("Restored", "21"));

    let mut sites = world.shown();
    sites[1].may_be_ahead = true;
    let effects = world.delivery().preview(&world.status, &sites);
    assert_eq!(effects[&Effect::ReplacesUnknown], ["s1"]);
    assert!(effects.keys().all(Effect::may_restart));

    world.deliver(1);
    assert_eq!(world.run(0), "Complete");
    world.sites[1] = offline;
    assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "11"));
}

#[test]
fn rollout_that_goes_on_from_a_snapshot_does_not_take_back_a_site_that_is_offline() {
    let mut world = World::new(2);
    world.deliver(1);
    world.run(0);
    world.deliver(2);
    world.plan();
    let backup = (world.spec.clone(), world.status.clone(), world.generation, world.sites.clone());
    world.sites[0].3 = false;
    world.deliver(3);
    world.run(0);
    let report = world.sites[1].2.clone();
    assert_eq!(world.serving(), "13");

    (world.spec, world.status, world.generation, world.sites) = backup;
    world.sites[1].3 = false;
    assert_eq!(world.run(0), "Complete");
    assert!(world.sites[1].1.as_ref().unwrap().generation > report.as_ref().unwrap().generation);
    (world.sites[1].2, world.sites[1].3) = (report, true);
    assert_eq!((world.run(0), world.serving().as_str()), ("Restored", "23"));
    let step = world.step();
    assert!(world.delivery().verdict(&mut world.status, &step, None).1.contains("s1 has followed a later change"));

    world.deliver(2);
    assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "22"));
}

#[test]
fn site_of_an_earlier_release_shows_a_restore_by_the_order_that_the_hub_has_lost() {
    let mut world = World::new(1);
    world.deliver(1);
    world.run(0);
    world.sites[0].2.as_mut().unwrap().decision = None;
    assert_eq!(world.plan(), "Complete");
    world.sites[0].2.as_mut().unwrap().generation += 1;
    assert_eq!(world.plan(), "Restored");
}

#[test]
fn site_that_has_lost_contact_is_not_blamed_for_its_settings() {
    let mut world = World::new(1);
    world.deliver(1);
    world.plan();
    let now = world.now + 300;
    let labels = site_labels("s0", &Labels::new());
    for (last_seen, expected) in [(now, "spec.registry"), (now - 200, "offline")] {
        let site =
            super::Site { name: "s0", labels: &labels, last_seen, order: world.sites[0].1.as_ref(), report: None };
        let step = world.delivery().advance(&mut world.status.clone(), &[site], now * 1000);
        assert!(step.rows[0].status.message.as_ref().unwrap().contains(expected), "{step:?}");
    }
}

#[test]
fn site_that_is_no_longer_selected_keeps_a_row_and_does_not_count() {
    let mut world = World::new(3);
    world.spec["sites"] = by_name(&["s0"]);
    world.spec["moreSites"] = json!([by_name(&["s1"])]);
    world.deliver(1);
    assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "11-"));
    world.spec["moreSites"] = json!([]);
    world.deliver(2);
    assert_eq!((world.run(0), world.serving().as_str()), ("Complete", "21-"));
    assert_eq!(world.status.sites.as_deref(), Some("1/1"));
    let rows = Vec::from_iter(world.step().unselected.into_iter().map(|row| (row.site, row.status.state)));
    assert_eq!(rows, [("s1".to_owned(), "NotSelected".to_owned())]);
}

#[test]
fn refusal_ends_when_the_release_includes_the_image_also_at_a_site_that_is_away() {
    let mut world = World::new(1);
    world.deliver(1);
    world.run(0);
    world.sites[0].2.as_mut().unwrap().refused = ["docker.io/library/helper:1".to_owned()].into();
    world.sites[0].3 = false;
    for (included, is_warned) in [("helper:2", true), ("helper:1", false)] {
        world.spec["include"] = json!([included]);
        assert_eq!(world.step().warning().is_some(), is_warned, "{included}");
    }
}

/// Tries each sequence of three changes of the release and the selection.
#[test]
fn sites_change_only_as_the_preview_has_said() {
    let selections: [&[&str]; 3] = [&["s0"], &["s1", "s2"], &["s0", "s1", "s2"]];
    let changes = Vec::from_iter((1..=3).flat_map(|version| selections.map(|names| (version, names))));
    for number in 0..changes.len().pow(3) {
        let mut world = World::new(3);
        world.spec["waves"] = json!([]);
        world.deliver(1);
        world.run(0);
        for position in 0..3 {
            let (version, names) = changes[number / changes.len().pow(position) % changes.len()];
            let before = world.shown();
            world.spec["artifact"] = format!("apps/web:{version}").into();
            world.spec["sites"] = by_name(names);
            let effects = world.delivery().preview(&world.status, &before);
            let resolved = Resolved { lock: digest(version), digests: vec![digest(version)], size: 1 };
            world.delivery().resolved(&mut world.status, resolved);
            world.run_for(4, 0);
            for (old, new) in before.iter().zip(world.shown()) {
                let effect = effects.iter().find(|(_, sites)| sites.contains(&old.name.as_str())).map(|(it, _)| it);
                let is_announced = matches!(effect, Some(Effect::Gains | Effect::Switches { .. }));
                // The hub cannot compare a release that has left its history.
                let is_forgotten = matches!(effect, Some(Effect::Switches { gained, .. }) if gained.is_empty());
                let has_changed = old.serving != new.serving;
                assert!(has_changed == is_announced || is_forgotten, "sequence {number}: {old:?} {effect:?} {new:?}");
            }
        }
    }
}

#[test]
fn preview_names_what_a_site_gains_and_loses() {
    let mut world = World::new(1);
    world.deliver(1);
    world.run(0);
    let sites = world.shown();
    let from = sites[0].serving.clone().unwrap();
    let mut effect = |field: &str, value: Value| {
        world.spec[field] = value;
        world.delivery().preview(&world.status, &sites).into_keys().next().unwrap()
    };
    assert_eq!(effect("paused", false.into()), Effect::Keeps(from.clone()));
    assert_eq!(effect("revision", "new".into()), Effect::KeepsUnlessMoved(from.clone()));
    let switch =
        Effect::Switches { from: from.clone(), gained: vec!["apps/web:2".into()], lost: vec!["apps/web:1".into()] };
    assert_eq!(effect("artifact", "apps/web:2".into()), switch);
    assert_eq!(effect("sites", by_name(&["other"])), Effect::IsLeftOut(from.clone()));
    assert_eq!(effect("withdrawn", true.into()), Effect::StopsServing(from));
}

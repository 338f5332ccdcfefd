use super::*;
use crate::spec::Hash;
use peat_node_core::event::FileCopy;
use peat_node_core::ids::ConnId;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use std::collections::BTreeMap;

const SIZE: u64 = 1000;

fn spec(number: u8) -> Spec {
    Spec { size: SIZE, sha256: Hash([number; 32]), root: Hash([number; 32]) }
}

fn content_ref(number: u8, is_target: bool) -> Option<ContentRef> {
    Some(ContentRef {
        spec: spec(number),
        priority: Priority::Routine,
        is_target,
        is_leftover: false,
        is_optional: false,
        is_transient: false,
    })
}

fn seconds(seconds: u8) -> Duration {
    Duration::from_secs(seconds.into())
}

/// A full catalog whose contents 0 to `count` are whole and described, and were used in that order.
fn full(mode: Mode, count: u8) -> Catalog {
    let mut catalog = Catalog::new(mode, disk_bytes(SIZE) * u64::from(count));
    for number in 0..count {
        catalog.describe(&number.to_string(), content_ref(number, false), seconds(number));
        catalog.update(spec(number).id(), |content| content.held = Some(Held::Whole));
    }
    catalog
}

#[test]
fn orphans_give_way_first_then_old_copies_and_never_what_is_kept() {
    let mut catalog = full(Mode::Wanted, 6);
    catalog.update(spec(0).id(), |content| content.is_unconfirmed = true);
    catalog.describe("1", content_ref(1, true), seconds(0));
    catalog.update(spec(2).id(), |content| content.leases = 1);
    catalog.describe("5", None, seconds(9));
    assert!(
        catalog.make_room(4 * disk_bytes(SIZE)) == Space::Lacking && catalog.removed.is_empty(),
        "nothing goes in vain"
    );
    assert_eq!(catalog.make_room(2 * disk_bytes(SIZE)), Space::Free);
    assert_eq!(catalog.removed, [spec(5).id(), spec(3).id()]);
    assert_eq!((catalog.used, catalog.room()), (4 * disk_bytes(SIZE), 3 * disk_bytes(SIZE)));
}

#[test]
fn node_that_keeps_all_waits_for_a_delete() {
    let mut catalog = full(Mode::All, 2);
    catalog.describe("new", content_ref(7, false), seconds(5));
    assert!(!catalog.admit(spec(7).id()));
    catalog.sweep(seconds(6));
    assert_eq!((catalog.totals().without_space, catalog.totals().here), (1, 2));
    catalog.describe("0", None, seconds(7));
    catalog.sweep(seconds(8));
    assert!(catalog.totals().without_space == 0 && catalog.admit(spec(7).id()));
    assert_eq!(catalog.removed, [spec(0).id()]);
}

#[test]
fn content_goes_an_hour_after_its_last_name_unless_a_put_has_it() {
    let mut catalog = full(Mode::All, 2);
    catalog.describe("second name", content_ref(0, false), seconds(2));
    ["0", "1"].into_iter().for_each(|name| catalog.describe(name, None, seconds(10)));
    catalog.update(spec(1).id(), |content| content.leases = 1);
    catalog.sweep(ORPHAN_TIME * 2);
    catalog.describe("second name", None, ORPHAN_TIME * 2);
    catalog.sweep(ORPHAN_TIME * 3 - seconds(1));
    assert_eq!(catalog.removed, []);
    catalog.sweep(ORPHAN_TIME * 3);
    assert_eq!((&catalog.removed[..], catalog.get(spec(0).id()).is_none()), (&[spec(0).id()][..], true));
}

#[test]
fn nothing_gives_way_until_the_catalog_is_read() {
    let mut catalog = full(Mode::Wanted, 2);
    catalog.describe("0", None, seconds(2));
    (catalog.is_loading, catalog.capacity) = (true, 0);
    catalog.sweep(ORPHAN_TIME * 2);
    assert_eq!((catalog.make_room(0), catalog.usage().1, catalog.removed.len()), (Space::Lacking, catalog.used, 0));
    catalog.is_loading = false;
    assert_eq!((catalog.make_room(0), catalog.removed.len()), (Space::Free, 2));
}

#[test]
fn engine_counts_the_files_that_the_library_keeps_in_memory() {
    let is_resident =
        |folder: &str| peat_node_core::memory::is_resident(&crate::file_key(&format!("{folder}a")).unwrap());
    assert_eq!([peat_images::FOLDER, crate::ATTACHMENTS, "charts/"].map(is_resident), [true, true, false]);
}

#[test]
fn sums_lists_and_counts_on_disk_equal_those_of_a_visit_of_all_contents() {
    let (folder, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(1));
    let mut catalog = Catalog::in_scratch(Mode::Wanted, Scratch::new(folder.path().to_owned()));
    let (mut files, mut now) = (BTreeMap::new(), Duration::ZERO);
    let sized = |number: u64| Spec { size: number, ..spec(0) };
    catalog.capacity = 1500 * disk_bytes(SIZE);
    for _ in 0..20_000 {
        now += seconds(1);
        let (spec, name) = (sized(rng.random_range(0..3000)), rng.random_range(0..4000).to_string());
        let origin = [Origin::Fetched, Origin::Put, Origin::Confirmed][rng.random_range(0..3)];
        match rng.random_range(0..40) {
            0..14 => {
                catalog.describe(
                    &name,
                    content_ref(0, rng.random_bool(0.1)).map(|content_ref| ContentRef { spec, ..content_ref }),
                    now,
                );
                files.insert(name, spec);
            }
            14..16 => {
                catalog.describe(&name, None, now);
                files.remove(&name);
            }
            16..26 => {
                catalog.upsert(spec, now, |content| {
                    content.held = Some(Held::Whole);
                    content.set_origin(origin);
                });
            }
            26..30 => _ = catalog.admit(spec.id()),
            30..34 => catalog.set_copy(spec.id(), [FileCopy::Missing, FileCopy::At(ConnId(1))][rng.random_range(0..2)]),
            34 => catalog.update(spec.id(), |content| content.obstacle = Some(Obstacle::Space)),
            35 => catalog.update(spec.id(), |content| content.leases = 1 - content.leases),
            36 => catalog.pause(spec.id(), now),
            37 => catalog.has_keeper = rng.random_bool(0.1),
            _ if rng.random_bool(0.02) => catalog.sweep(now),
            _ => {}
        }
    }
    let all: BTreeMap<_, _> = catalog.all().map(|(id, content)| (id, content.into_owned())).collect();
    let mut sums = Sums::default();
    all.values().for_each(|content| sums.count(content, Mode::Wanted, 1));
    assert_eq!(catalog.sums, sums);

    let mut order = Vec::from_iter(all.iter().filter(|(_, content)| content.is_freeable(Mode::Wanted, true)));
    order.sort_by_key(|(id, it)| (!it.is_orphan(), it.touched, it.needs_verified_copy(), **id));
    assert!(order.len() > 100 && catalog.lists.ids(Lists::eviction_order()).eq(order.iter().map(|(id, _)| **id)));

    for number in (0..3000).step_by(7) {
        catalog.update(sized(number).id(), |content| content.obstacle = Some(Obstacle::Space));
    }
    catalog.capacity = catalog.kept() + disk_bytes(1500);
    let waiting =
        catalog.all().map(|(_, it)| it).filter(|it| it.is_described() && it.obstacle == Some(Obstacle::Space));
    let too_large = waiting.filter(|content| !catalog.will_fit(&content.spec)).count();
    assert_eq!((catalog.totals().without_space, too_large > 0), (too_large as u64, true));

    let mut counts = BTreeMap::new();
    for (name, spec) in &files {
        assert!(catalog.spec_of(name) == Some(*spec) && catalog.names_of(spec.id()).any(|other| other == *name));
        *counts.entry(all[&spec.id()].copy).or_default() += 1;
    }
    counts.remove(&FileCopy::NotNeeded);
    assert_eq!((catalog.names().count(), &catalog.copies.counts), (files.len(), &counts));
}

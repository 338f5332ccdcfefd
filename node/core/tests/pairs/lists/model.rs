//! Three nodes edit a list of records, compact and meet at random. A model knows which versions a write has replaced.

use crate::merges::Mesh;
use rand::seq::SliceRandom as _;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// One version of a record: its id, and the step that wrote it.
type Version = (u64, u64);

fn version(item: &Value) -> Version {
    let (id, step) = item.as_str().or_else(|| item["note"].as_str()).unwrap().split_once(" at ").unwrap();
    (id.parse().unwrap(), step.parse().unwrap())
}

/// Every third record is a string, which a node can recognise only by its place.
fn record((id, step): Version) -> Value {
    let note = format!("{id} at {step}");
    if id % 3 == 2 { note.into() } else { json!({ "id": id, "step": step, "note": note }) }
}

/// What the applications have written.
#[derive(Default)]
struct Model {
    step: u64,
    ids: u64,
    written: BTreeSet<Version>,
    /// Versions that a write has seen, and replaced or removed.
    superseded: BTreeSet<Version>,
    /// The last step that removed the only version of each record that its node had.
    removed: BTreeMap<u64, u64>,
}

impl Model {
    fn insert(&mut self, items: &mut Vec<Value>, place: usize, count: usize) {
        let versions = Vec::from_iter((self.ids..).take(count).map(|id| (id, self.step)));
        self.ids += count as u64;
        self.written.extend(&versions);
        items.splice(place..place, versions.into_iter().map(record));
    }

    fn replace(&mut self, items: &mut [Value], places: &BTreeSet<usize>) {
        for &place in places {
            let old = version(&items[place]);
            // Of two versions of one record, a step changes one.
            if self.written.insert((old.0, self.step)) {
                self.superseded.insert(old);
                items[place] = record((old.0, self.step));
            }
        }
    }

    fn remove(&mut self, items: &mut Vec<Value>, places: &BTreeSet<usize>) {
        let gone = Vec::from_iter(places.iter().rev().map(|place| version(&items.remove(*place))));
        let left: BTreeSet<u64> = items.iter().map(|item| version(item).0).collect();
        self.removed.extend(gone.iter().filter(|(id, _)| !left.contains(id)).map(|(id, _)| (*id, self.step)));
        self.superseded.extend(gone);
    }

    /// Returns how many conflicts there are.
    fn check(&self, mesh: &mut Mesh, seed: u64) -> usize {
        let items = Vec::from_iter(mesh.items(0).iter().map(version));
        let conflicts = mesh.conflicts();
        let reported = |is_removal: bool| -> BTreeSet<Version> {
            let of_kind = conflicts.iter().filter(|(_, value)| value.is_none() == is_removal);
            of_kind.map(|(path, _)| items[path["/items/".len()..].parse::<usize>().unwrap()]).collect()
        };
        let lost_removals = reported(true);
        let lost_versions = reported(false);
        let has_lost_removal = |id: u64| lost_removals.range((id, 0)..(id + 1, 0)).next().is_some();
        let visible = BTreeSet::from_iter(items.iter().copied());
        assert_eq!(visible.len(), items.len(), "seed {seed}: a version is there twice");
        let missing = Vec::from_iter(&(&self.written - &self.superseded) - &visible);
        assert!(missing.is_empty(), "seed {seed}: lost {missing:?}");
        let mut unreported = BTreeMap::new();
        for &(id, step) in &items {
            let is_reported = has_lost_removal(id);
            assert!(is_reported || !self.superseded.contains(&(id, step)), "seed {seed}: {id} of {step} has returned");
            assert!(is_reported || self.removed.get(&id) < Some(&step), "seed {seed}: the removal of {id} is lost");
            if !lost_versions.contains(&(id, step)) && !lost_removals.contains(&(id, step)) {
                assert_eq!(unreported.insert(id, step), None, "seed {seed}: {id} is doubled");
            }
        }
        conflicts.len()
    }
}

/// Runs one seed on a list of `length`. A bulk edit changes one of `sizes` elements. `busiest`: most writes in a row
/// that remove one. Returns how many conflicts there are.
fn run(seed: u64, length: usize, sizes: &[usize], steps: usize, busiest: usize) -> usize {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut model = Model::default();
    let mut first = Vec::new();
    model.insert(&mut first, 0, length);
    let mut mesh = Mesh::new(3, &json!({ "items": first }));
    for _ in 0..steps {
        model.step += 1;
        let node = rng.random_range(0..3);
        let length = mesh.items(node).len();
        let size = sizes[rng.random_range(0..sizes.len())];
        let mut places = Vec::from_iter(0..length);
        places.shuffle(&mut rng);
        let places = BTreeSet::from_iter(places.into_iter().take(size));
        let action = rng.random_range(0..13);
        match action {
            0 | 1 => mesh.edit(node, |items| model.insert(items, rng.random_range(0..=length), size)),
            2..=4 => mesh.edit(node, |items| model.replace(items, &places)),
            5 => mesh.edit(node, |items| model.remove(items, &places)),
            6 => mesh.edit(node, |items| items.shuffle(&mut rng)),
            7 | 8 => mesh.keep_busy(node, rng.random_range(1..3)),
            9 => {
                for _ in 0..busiest {
                    model.step += 1;
                    mesh.edit(node, |items| model.insert(items, length, 1));
                    mesh.edit(node, |items| model.remove(items, &[length].into()));
                }
            }
            _ => mesh.meet(node, rng.random_range(0..3)),
        }
    }
    mesh.converge();
    model.check(&mut mesh, seed)
}

pub(crate) fn seeds(usual: u64) -> std::ops::Range<u64> {
    let factor = std::env::var("PEAT_SIM_SEEDS").map_or(100, |seeds| seeds.parse().unwrap());
    0..usual * factor / 100
}

#[test]
fn each_edit_of_a_short_list_is_visible_once_or_reported() {
    let conflicts: usize = seeds(150).chain([172]).map(|seed| run(seed, 8, &[1, 2], 30, 1)).sum();
    assert!(conflicts > 0);
}

/// One search of the diff ends at 256 insertions and deletions, earlier releases record 256 removals, and 1,365 of these
/// records make a document large.
#[test]
fn each_bulk_edit_is_visible_once_or_reported() {
    let conflicts: usize = seeds(8).map(|seed| run(seed, 1270, &[1, 128, 129, 256, 257], 14, 1)).sum();
    assert!(conflicts > 0);
}

/// A log records the removals of 256 writes.
#[test]
fn each_edit_outlasts_a_busy_list_or_is_reported() {
    let conflicts: usize = seeds(8).map(|seed| run(seed, 6, &[1], 20, [250, 270][seed as usize % 2])).sum();
    assert!(conflicts > 0);
}

//! Three nodes edit a keyed list, compact and meet at random. A model knows when each field was written.

use super::{lines, set_rule};
use crate::lists::model::seeds;
use crate::merges::Mesh;
use rand::seq::SliceRandom as _;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const FIELDS: [&str; 2] = ["price", "note"];

/// The steps at which an element was last removed, and each of its fields written. A field gets its step as its value.
#[derive(Default)]
struct Element {
    removed: Option<u64>,
    created: u64,
    written: BTreeMap<&'static str, u64>,
}

impl Element {
    fn edited(&self) -> u64 {
        self.written.values().copied().fold(self.created, u64::max)
    }
}

/// The keys of the elements for which a node shows a conflict.
fn in_conflict(mesh: &mut Mesh, node: usize) -> Vec<u64> {
    let items = mesh.items(node);
    let conflicts = mesh.nodes[node].conflicts("one");
    let places = conflicts.iter().filter_map(|conflict| conflict.path.strip_prefix("/items/")?.split('/').next());
    places.map(|place| items[place.parse::<usize>().unwrap()]["sku"].as_u64().unwrap()).collect()
}

/// `rule_arrives`: the step at which the first node gets the rule. The others get it when they meet.
fn run(seed: u64, rule_arrives: Option<u64>) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut mesh =
        if rule_arrives.is_some() { Mesh::new(3, &json!({ "items": lines(6) })) } else { super::keyed(3, 6) };
    let mut model: BTreeMap<u64, Element> = (0..6).map(|sku| (sku, Element::default())).collect();
    // A later edit of an element settles its conflicts.
    let mut reported = BTreeSet::new();
    for step in 100..130 {
        let node = rng.random_range(0..3);
        if rule_arrives == Some(step - 100) {
            set_rule(mesh.at(node), Some("/sku"));
        }
        let items = mesh.items(node);
        let place = rng.random_range(0..items.len().max(1));
        let sku = items.get(place).map(|item| item["sku"].as_u64().unwrap());
        // Two versions in a plain list are a conflict, which the model of plain lists covers.
        let sku = sku.filter(|sku| items.iter().filter(|item| item["sku"] == *sku).count() == 1);
        let action = rng.random_range(0..12);
        match (action, sku) {
            (0, _) => {
                model.insert(step, Element { created: step, ..Element::default() });
                mesh.edit(node, |items| items.insert(place, json!({ "sku": step })));
            }
            (1..=4, Some(sku)) => {
                let field = FIELDS[rng.random_range(0..2)];
                model.get_mut(&sku).unwrap().written.insert(field, step);
                mesh.edit(node, |items| items[place][field] = step.into());
            }
            (5, Some(sku)) => {
                model.get_mut(&sku).unwrap().removed = Some(step);
                mesh.edit(node, |items| drop(items.remove(place)));
            }
            (6, _) => mesh.edit(node, |items| items.shuffle(&mut rng)),
            (7 | 8, _) => mesh.keep_busy(node, rng.random_range(1..3)),
            _ => mesh.meet(node, rng.random_range(0..3)),
        }
        if rule_arrives.is_some() && mesh.nodes[node].has_format_2("one") {
            reported.extend(in_conflict(&mut mesh, node));
        }
    }
    let items = mesh.converge_after([0, 0]);
    // All nodes show the same conflicts.
    mesh.conflicts();
    reported.extend(in_conflict(&mut mesh, 0));
    for (sku, element) in &model {
        let found = Vec::from_iter(items.iter().filter(|item| item["sku"] == *sku));
        // Only a change of the form may excuse another result.
        if rule_arrives.is_some() && reported.contains(sku) {
            continue;
        }
        let is_removed = element.removed > Some(element.edited());
        assert_eq!(found.len(), usize::from(!is_removed), "seed {seed}: element {sku}");
        // An edit that brings an element back has the fields that its node knew.
        let fields = element.written.iter().filter(|(_, step)| element.removed < Some(**step));
        for (item, (field, step)) in found.into_iter().flat_map(|item| fields.clone().map(move |field| (item, field))) {
            assert_eq!(item[field], *step, "seed {seed}: {field} of element {sku}");
        }
    }
}

#[test]
fn keyed_list_has_the_last_write_of_each_field() {
    seeds(100).for_each(|seed| run(seed, None));
}

#[test]
fn list_that_becomes_keyed_has_the_last_write_of_each_field_or_a_conflict() {
    seeds(100).chain([525, 684, 1381, 2788, 2918]).for_each(|seed| run(seed, Some(seed % 20)));
}

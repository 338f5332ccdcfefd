//! Tells which of the elements that a change inserts into a list are new versions of those that it deletes.
//!
//! A plain list has no keys, so an element is recognised by a field whose value no other element has, or else by its
//! place. This only decides what is reported as a conflict, never what stays in a list.

use crate::docs::value::{Value, is_positional};
use automerge::legacy::OpId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

/// Most fields by which an element is recognised.
const MAX_TRAITS: usize = 64;

/// Most versions of one element that concurrent edits are taken to leave in a list.
const MAX_VERSIONS: usize = 64;

/// Hashes of the fields that may identify `value`: its plain members, and theirs. A row has its first cell.
pub(super) fn traits(value: &Value) -> Box<[u64]> {
    let mut traits = Vec::new();
    match &*value.opened() {
        Value::Object(members) => {
            let is_identifying = |(_, member): &(&String, &Value)| is_plain(member);
            traits.extend(members.iter().filter(is_identifying).take(MAX_TRAITS).map(hash));
            for (name, member) in members.iter().filter(|(_, member)| member.is_any_object()) {
                let member = member.opened();
                let inner = member.as_object().into_iter().flatten().filter(is_identifying);
                traits.extend(inner.take(MAX_TRAITS - traits.len()).map(|field| hash((name, field))));
            }
        }
        Value::Array(cells) if !is_positional(cells) => {
            traits.extend(cells.first().filter(|it| is_plain(it)).map(hash))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) | Value::Packed(_) => {}
    }
    traits.into()
}

const fn is_plain(value: &Value) -> bool {
    matches!(value, Value::String(_) | Value::Number(_))
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// One version of an element.
#[derive(Debug)]
pub(super) struct Version {
    pub(super) digest: u64,
    /// The digest of the first version.
    pub(super) origin: u64,
    pub(super) traits: Box<[u64]>,
    pub(super) is_deleted: bool,
}

/// The versions of one list by their traits and places. They are numbered in the order of their insertion.
#[derive(Default)]
pub(super) struct Lineage {
    holders: HashMap<u64, Vec<usize>>,
    /// How many versions `holders` covers. Most lists never need it.
    indexed: usize,
    /// All versions in the order of the list, also the deleted ones.
    first: Option<usize>,
    places: Vec<Place>,
}

struct Place {
    /// The operation that inserted the version.
    id: OpId,
    next: Option<usize>,
}

impl Lineage {
    /// Places a new version, which the operation `id` inserted `after` another one or at the start.
    pub(super) fn insert(&mut self, id: OpId, mut after: Option<usize>) {
        let mut next = after.map_or(self.first, |after| self.places[after].next);
        // Automerge puts the greater of two concurrent insertions first.
        while let Some(concurrent) = next.filter(|next| self.places[*next].id > id) {
            after = Some(concurrent);
            next = self.places[concurrent].next;
        }
        let number = Some(self.places.len());
        match after {
            Some(after) => self.places[after].next = number,
            None => self.first = number,
        }
        self.places.push(Place { id, next });
    }

    /// Pairs of a `deleted` version and the `inserted` one that replaces it. Both are ascending numbers of `versions`.
    pub(super) fn replacements(
        &mut self,
        versions: &[Version],
        deleted: &[usize],
        inserted: &[usize],
        uses_places: bool,
    ) -> Vec<(usize, usize)> {
        let Some(&first_new) = inserted.first() else { return Vec::new() };
        if deleted.is_empty() {
            return Vec::new();
        }
        let mut pairs = self.by_traits(versions, deleted, inserted, first_new);
        if !uses_places {
            return pairs;
        }
        let paired: HashSet<usize> = pairs.iter().flat_map(|(old, new)| [*old, *new]).collect();
        let unpaired = |numbers: &[usize]| Vec::from_iter(numbers.iter().copied().filter(|it| !paired.contains(it)));
        pairs.extend(self.by_places(versions, &unpaired(deleted), &unpaired(inserted), first_new));
        pairs
    }

    /// Pairs the versions between the same two untouched elements, in their order. A change inserts after an element
    /// that stays, so the new versions come before the deleted ones.
    fn by_places(
        &self,
        versions: &[Version],
        deleted: &[usize],
        inserted: &[usize],
        first_new: usize,
    ) -> Vec<(usize, usize)> {
        let mut pairs = Vec::new();
        let mut visited = HashSet::new();
        for &start in inserted {
            let mut waiting = VecDeque::new();
            for number in std::iter::successors(Some(start), |number| self.places[*number].next) {
                if inserted.binary_search(&number).is_ok() {
                    if !visited.insert(number) {
                        break;
                    }
                    waiting.push_back(number);
                } else if deleted.binary_search(&number).is_ok() {
                    pairs.extend(waiting.pop_front().map(|new| (number, new)));
                }
                let is_untouched = number < first_new && !versions[number].is_deleted;
                if is_untouched || waiting.is_empty() {
                    break;
                }
            }
        }
        pairs
    }

    fn by_traits(
        &mut self,
        versions: &[Version],
        deleted: &[usize],
        inserted: &[usize],
        first_new: usize,
    ) -> Vec<(usize, usize)> {
        for (number, version) in versions.iter().enumerate().take(first_new).skip(self.indexed) {
            for &held in &version.traits {
                self.holders.entry(held).or_default().push(number);
            }
        }
        self.indexed = first_new;
        let mut is_replaced = vec![false; deleted.len()];
        let mut pairs = Vec::new();
        for (new_rank, &new) in inserted.iter().enumerate() {
            // The ranks in `deleted`, and how many traits point to each.
            let mut votes: BTreeMap<usize, usize> = BTreeMap::new();
            for held in &versions[new].traits {
                for rank in self.deleted_holders(*held, versions, deleted) {
                    *votes.entry(rank).or_default() += 1;
                }
            }
            votes.retain(|rank, _| !is_replaced[*rank]);
            // A new price may equal the old price of another element. The nearer one is then more likely.
            let best = votes.into_iter().max_by_key(|(rank, votes)| (*votes, Reverse(rank.abs_diff(new_rank))));
            if let Some((rank, _)) = best {
                is_replaced[rank] = true;
                pairs.push((deleted[rank], new));
            }
        }
        pairs
    }

    /// The ranks of the `deleted` versions with the trait `held`, if only versions of one element had that.
    fn deleted_holders(&self, held: u64, versions: &[Version], deleted: &[usize]) -> Vec<usize> {
        let mut found: Vec<&Version> = Vec::new();
        let mut ranks = Vec::new();
        // The newest are most likely still in the list, and end the search for a common trait at once.
        for number in self.holders.get(&held).into_iter().flatten().rev() {
            let version = &versions[*number];
            let rank = deleted.binary_search(number).ok();
            if version.is_deleted && rank.is_none() {
                continue;
            }
            if found.len() == MAX_VERSIONS || found.iter().any(|other| other.origin != version.origin) {
                return Vec::new();
            }
            found.push(version);
            ranks.extend(rank);
        }
        ranks
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docs::value::digest;
    use serde_json::json;

    /// The replacements if a change deletes these places of `old`, and inserts `new` at its end.
    fn replacements(old: serde_json::Value, deleted: &[usize], new: serde_json::Value) -> Vec<(usize, usize)> {
        let last = old.as_array().unwrap().len() - 1;
        replacements_after(old, deleted, Some(last), new)
    }

    fn replacements_after(
        old: serde_json::Value,
        deleted: &[usize],
        after: Option<usize>,
        new: serde_json::Value,
    ) -> Vec<(usize, usize)> {
        let [old, new] = [old, new].map(|list| Value::from(list).as_array().unwrap().clone());
        let version = |(number, value): (usize, &Value)| Version {
            digest: digest(value),
            origin: digest(value),
            traits: traits(value),
            is_deleted: deleted.contains(&number),
        };
        let versions: Vec<Version> = old.iter().chain(&new).enumerate().map(version).collect();
        let mut lineage = Lineage::default();
        for number in 0..versions.len() {
            let id = OpId::new(number as u64 + 1, &automerge::ActorId::from([1]));
            lineage.insert(id, if number == old.len() { after } else { number.checked_sub(1) });
        }
        lineage.replacements(&versions, deleted, &Vec::from_iter(old.len()..versions.len()), true)
    }

    #[test]
    fn element_is_recognised_by_a_unique_field() {
        let items = json!([{ "sku": 1, "price": 10 }, { "sku": 2, "price": 20 }]);
        let repriced = json!([{ "sku": 1, "price": 20 }, { "sku": 2, "price": 30 }]);
        assert_eq!(replacements(items, &[0, 1], repriced), [(0, 2), (1, 3)]);
        let features = json!([{ "type": "F", "properties": { "id": 1 } }, { "type": "F", "properties": { "id": 2 } }]);
        assert_eq!(
            replacements(features, &[0, 1], json!([{ "type": "F", "properties": { "id": 2, "n": 1 } }])),
            [(1, 2)]
        );
        assert_eq!(replacements(json!([["a", 1], ["b", 1]]), &[1], json!([["b", 2]])), [(1, 2)]);
    }

    #[test]
    fn other_elements_are_recognised_by_their_places() {
        let old = || json!(["a", "b", "c", "d"]);
        assert_eq!(replacements_after(old(), &[1, 2], Some(0), json!(["x", "y", "z"])), [(1, 4), (2, 5)]);
        assert_eq!(replacements_after(old(), &[0, 1], None, json!(["x"])), [(0, 4)]);
        assert_eq!(replacements_after(old(), &[2], Some(0), json!(["x"])), [], "an element stands between them");
    }

    #[test]
    fn common_field_identifies_nothing() {
        let readings = json!([{ "sensor": "a", "at": 1 }, { "sensor": "a", "at": 2 }]);
        assert_eq!(replacements(readings, &[0], json!([{ "sensor": "a", "at": 3 }])), []);
        assert_eq!(replacements(json!([[1, 2]]), &[0], json!([[1, 3]])), []);
    }
}

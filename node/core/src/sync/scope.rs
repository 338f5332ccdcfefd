//! Sets of keys, given by collections and partitions.

use crate::base::ids::{Key, OTHER, partition_of};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// A set of collections.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CollectionSet {
    /// Whether the set contains the collections that `except` does not name.
    rest: bool,
    except: BTreeSet<Box<str>>,
}

impl CollectionSet {
    const NONE: Self = Self { rest: false, except: BTreeSet::new() };

    /// The collections that `has`, which treats all but `names` as it treats [`OTHER`].
    fn new(names: &BTreeSet<&str>, has: impl Fn(&str) -> bool) -> Self {
        let rest = has(OTHER);
        Self { rest, except: names.iter().filter(|name| has(name) != rest).map(|name| (*name).into()).collect() }
    }

    pub(crate) fn has(&self, collection: &str) -> bool {
        self.rest != self.except.contains(collection)
    }

    fn is_empty(&self) -> bool {
        !self.rest && self.except.is_empty()
    }
}

/// The keys of some collections, in one partition or in all. Each slice in use has one tree, whichever scopes need it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Slice {
    pub(crate) partition: Option<Box<str>>,
    pub(crate) collections: CollectionSet,
    /// Whether its keys are taken out of the other slices of the scope. Otherwise no other slice has them.
    pub(crate) is_subtracted: bool,
}

impl Slice {
    /// Its keys, whether they are subtracted or not.
    pub(crate) fn scope(&self) -> Scope {
        let slices = vec![Self { is_subtracted: false, ..self.clone() }];
        let collections = self.collections.clone();
        Scope(Arc::new(match &self.partition {
            None => Sets { rest: collections, partitions: BTreeMap::new(), slices },
            Some(name) => Sets { rest: CollectionSet::NONE, partitions: [(name.clone(), collections)].into(), slices },
        }))
    }

    /// The keys that it lacks, if those are the keys of some named collections.
    pub(crate) fn complement(&self) -> Option<Scope> {
        let collections = CollectionSet { rest: false, except: self.collections.except.clone() };
        let others = Self { partition: None, collections, is_subtracted: false };
        (self.partition.is_none() && self.collections.rest).then(|| others.scope())
    }
}

/// A set of keys. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Scope(Arc<Sets>);

#[derive(Debug, PartialEq, Eq)]
struct Sets {
    /// The collections in the partitions that `partitions` does not name.
    rest: CollectionSet,
    partitions: BTreeMap<Box<str>, CollectionSet>,
    slices: Vec<Slice>,
}

/// A Bloom filter of the collections and partitions that a scope names. It shows that a key is outside without following
/// a pointer, which a gateway must find out for each write and each of thousands of sites.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sketch(u128);

/// The bits of a key's collection, and those of its partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyBits([u128; 2]);

impl Sketch {
    pub(crate) const ALL: Self = Self(u128::MAX);

    /// False only if the scope lacks the key.
    pub(crate) fn may_have(self, key: KeyBits) -> bool {
        key.0.into_iter().any(|bits| self.0 & bits == bits)
    }
}

impl KeyBits {
    pub(crate) fn of(key: &Key) -> Self {
        Self([key.collection(), key.partition()].map(bits_of))
    }
}

fn bits_of(name: &str) -> u128 {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(name);
    hash.to_le_bytes()[..3].iter().fold(0, |bits, byte| bits | 1 << (byte % 128))
}

/// The names that matter to a scope. It treats all others alike.
#[derive(Debug, Default)]
pub(crate) struct Names<'a> {
    pub(crate) collections: BTreeSet<&'a str>,
    pub(crate) partitions: BTreeSet<&'a str>,
}

impl Scope {
    /// The keys for whose collection and partition `has` holds.
    pub(crate) fn new(names: &Names<'_>, has: impl Fn(&str, &str) -> bool) -> Self {
        let set = |has: &dyn Fn(&str) -> bool| CollectionSet::new(&names.collections, has);
        let rest = set(&|name| has(name, OTHER));
        let mut slices = vec![Slice { partition: None, collections: rest.clone(), is_subtracted: false }];
        let mut partitions = BTreeMap::new();
        for &partition in &names.partitions {
            let own = set(&|name| has(name, partition));
            if own == rest {
                continue;
            }
            for (with, without, is_subtracted) in [(&own, &rest, false), (&rest, &own, true)] {
                let collections = set(&|name| with.has(name) && !without.has(name));
                slices.push(Slice { partition: Some(partition.into()), collections, is_subtracted });
            }
            partitions.insert(partition.into(), own);
        }
        slices.retain(|slice| !slice.collections.is_empty());
        Self(Arc::new(Sets { rest, partitions, slices }))
    }

    /// The keys of whole collections.
    pub(crate) fn of_collections(collections: BTreeSet<&str>) -> Self {
        let names = Names { collections, ..Names::default() };
        Self::new(&names, |name, _| names.collections.contains(name))
    }

    /// The keys of two scopes that have none in common. It needs no trees besides theirs.
    pub(crate) fn union(&self, other: &Self, names: &Names<'_>) -> Self {
        if other.is_empty() {
            return self.clone();
        }
        let both = Self::new(names, |name, partition| self.has_in(name, partition) || other.has_in(name, partition));
        let rest = both.0.rest.clone();
        let partitions = both.0.partitions.clone();
        Self(Arc::new(Sets { rest, partitions, slices: [self.slices(), other.slices()].concat() }))
    }

    pub(crate) fn has(&self, key: &Key) -> bool {
        self.has_in(key.collection(), if self.0.partitions.is_empty() { OTHER } else { key.partition() })
    }

    pub(crate) fn has_in(&self, collection: &str, partition: &str) -> bool {
        self.0.partitions.get(partition).unwrap_or(&self.0.rest).has(collection)
    }

    /// For a scan in the order of keys: a text that is behind `key`, and before or at the next key of this scope. None if
    /// that may be the very next key.
    pub(crate) fn skip_from(&self, key: &Key) -> Option<String> {
        let name = key.collection();
        // Commands and files for everybody have ids with no common start.
        if self.has(key) || self.has_in(name, OTHER) || self.has_in(name, partition_of(name, "")) {
            return None;
        }
        let partitions = self.0.partitions.iter().filter(|(_, collections)| collections.has(name));
        let starts =
            partitions.flat_map(|(partition, _)| [format!("{name}\0{partition}"), format!("{name}\0{partition}:")]);
        let next = starts.filter(|start| start.as_bytes() > key.as_bytes()).min();
        // No name of a collection has a control character.
        Some(next.unwrap_or_else(|| format!("{name}\x01")))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.slices.is_empty()
    }

    pub(crate) fn sketch(&self) -> Sketch {
        if self.0.rest.rest {
            return Sketch::ALL;
        }
        let names = self.0.rest.except.iter().chain(self.0.partitions.keys());
        Sketch(names.fold(0, |bits, name| bits | bits_of(name)))
    }

    /// Its keys, as a sum.
    pub(crate) fn slices(&self) -> &[Slice] {
        &self.0.slices
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sketch_has_every_key_of_its_scope_and_few_others() {
        let names = Names { collections: ["charts"].into(), partitions: ["aurora"].into() };
        let key = |collection: &str, id: &str| {
            Key::new(&crate::base::ids::Collection::parse(collection).unwrap(), id).unwrap()
        };
        let others: Vec<Key> = (0..1000).map(|number| key("logs", &format!("site-{number}:1"))).collect();
        let named = [key("charts", "1"), key("charts", "aurora:1"), key("logs", "aurora:1")];
        for is_inverse in [false, true] {
            let scope = Scope::new(&names, |name, partition| (name == "charts" || partition == "aurora") != is_inverse);
            let may_have = |key: &&Key| scope.sketch().may_have(KeyBits::of(key));
            assert!(named.iter().chain(&others).filter(|key| scope.has(key)).all(|key| may_have(&key)));
            assert_eq!(others.iter().filter(may_have).count() < 10, !is_inverse);
        }
    }
}

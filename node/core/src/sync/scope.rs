//! Sets of keys, given by collections and partitions.

use crate::ids::{Key, OTHER, partition_of};
use std::collections::{BTreeMap, BTreeSet};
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
        let (rest, partitions) = (both.0.rest.clone(), both.0.partitions.clone());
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

    /// Its keys, as a sum.
    pub(crate) fn slices(&self) -> &[Slice] {
        &self.0.slices
    }
}

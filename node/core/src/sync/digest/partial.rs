//! Digests of a [`Scope`], for a neighbour that does not share everything.
//!
//! Neighbours compare digests to see whether they are in sync, so documents that one of them may not see, or does not
//! hold, must be in neither digest. Each slice of a scope has a [`PartialTree`], and their digests are combined by
//! exclusive or. So a thousand tablets share the tree of their charts, and a write visits the trees of its partition only.

use super::tree::PartialTree;
use super::{Bucket, DEPTH, Digest, FAN_OUT, Index, TreeKey, entry_hash};
use crate::docs::row::Version;
use crate::ids::Key;
use crate::sync::scope::{CollectionSet, Scope, Slice};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

/// Trees that are kept although no neighbour needs them now: building one may read every row.
const MAX_SPARE: usize = 16;

type Trees = BTreeMap<CollectionSet, PartialTree>;

/// All partial trees of an index.
#[derive(Debug, Default)]
pub(super) struct PartialTrees {
    /// Those of whole collections, and those of single partitions.
    whole: Trees,
    partitions: BTreeMap<Box<str>, Trees>,
    /// Their number now, and when all were in use.
    count: usize,
    used: usize,
    /// The [`place`] of each row, to find the rows of a partition. None until a tree needs that.
    places: Option<BTreeSet<u64>>,
}

/// A hash of a partition, whose last two bytes are replaced by a leaf.
fn place(partition: &str, leaf: u16) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(partition) << u16::BITS | u64::from(leaf)
}

impl PartialTrees {
    fn get(&self, slice: &Slice) -> Option<&PartialTree> {
        slice.partition.as_ref().map_or(Some(&self.whole), |name| self.partitions.get(name))?.get(&slice.collections)
    }

    fn trees_mut(&mut self, slice: &Slice) -> &mut Trees {
        slice.partition.clone().map_or(&mut self.whole, |name| self.partitions.entry(name).or_default())
    }
}

impl Index {
    /// As [`PartialTree::change`], in the trees that contain `key`, whose row has changed already.
    pub(super) fn change_partial_trees(&mut self, key: &Key, delta: Digest, [added, removed]: [u32; 2]) {
        let PartialTrees { whole, partitions, places, count, .. } = &mut self.partial_trees;
        if *count == 0 && places.is_none() {
            return;
        }
        let (collection, partition) = (key.collection(), key.partition());
        let trees = whole.iter_mut().chain(partitions.get_mut(partition).into_iter().flatten());
        trees.filter(|(set, _)| set.has(collection)).for_each(|(_, tree)| tree.change(key, delta, [added, removed]));
        if added == removed || places.is_none() {
            return;
        }
        let own = place(partition, key.leaf());
        let is_there = |(other, _): (&Key, _)| place(other.partition(), other.leaf()) == own;
        let is_taken = added > 0 || self.below(Bucket::of(key.leaf(), DEPTH), None).any(is_there);
        if let Some(places) = &mut self.partial_trees.places {
            if is_taken {
                places.insert(own)
            } else {
                places.remove(&own)
            };
        }
    }

    /// Builds the trees of these scopes if they are missing. One of whole collections reads every row.
    pub(crate) fn build_partial_trees<'a>(&mut self, scopes: impl Iterator<Item = &'a Scope>) {
        for slice in scopes.flat_map(Scope::slices) {
            if self.partial_trees.get(slice).is_some() {
                continue;
            }
            if slice.partition.is_some() && self.partial_trees.places.is_none() {
                self.partial_trees.places = Some(self.keys().map(|key| place(key.partition(), key.leaf())).collect());
            }
            let rows =
                self.rows_in(slice.partition.as_deref()).filter(|(key, _)| slice.collections.has(key.collection()));
            let tree = PartialTree::of(rows.map(|(key, version)| (key, entry_hash(key, version))));
            self.partial_trees.trees_mut(slice).insert(slice.collections.clone(), tree);
            self.partial_trees.count += 1;
        }
    }

    /// The rows of a partition, or all.
    fn rows_in<'a>(&'a self, partition: Option<&'a str>) -> Box<dyn Iterator<Item = (&'a Key, &'a Version)> + 'a> {
        let Some((name, places)) = partition.zip(self.partial_trees.places.as_ref()) else {
            return Box::new(self.below(Bucket::ROOT, None));
        };
        let leaves = places.range(place(name, 0)..=place(name, u16::MAX)).map(|place| Bucket::of(*place as u16, DEPTH));
        Box::new(leaves.flat_map(|leaf| self.below(leaf, None)).filter(move |(key, _)| key.partition() == name))
    }

    /// Drops the trees that no scope of `in_use` needs, if there may be many of them.
    pub(crate) fn drop_unused_trees<'a, I: Iterator<Item = &'a Scope>>(&mut self, in_use: impl FnOnce() -> I) {
        let all = &mut self.partial_trees;
        if all.count <= all.used + all.used / 4 + MAX_SPARE {
            return;
        }
        let mut kept = PartialTrees { places: all.places.take(), ..PartialTrees::default() };
        for slice in in_use().flat_map(Scope::slices) {
            if let Some((collections, tree)) = all.trees_mut(slice).remove_entry(&slice.collections) {
                kept.trees_mut(slice).insert(collections, tree);
                kept.count += 1;
            }
        }
        *all = PartialTrees { used: kept.count, ..kept };
    }

    /// A view of the rows in `scope`, or of all rows. The trees of the scope must have been built.
    pub(crate) fn view<'a>(&'a self, scope: Option<&'a Scope>) -> IndexView<'a> {
        IndexView { index: self, scope }
    }
}

/// An [`Index`] restricted to a scope.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IndexView<'a> {
    index: &'a Index,
    scope: Option<&'a Scope>,
}

impl<'a> IndexView<'a> {
    fn trees(self) -> impl Iterator<Item = (&'a Slice, &'a PartialTree)> {
        let slices = self.scope.into_iter().flat_map(Scope::slices);
        slices.filter_map(|slice| Some((slice, self.index.partial_trees.get(slice)?)))
    }

    fn digest_and_count(&self, bucket: Bucket) -> (Digest, usize) {
        if self.scope.is_none() {
            return (self.index.digest(bucket), self.index.count(bucket));
        }
        let (digest, count) = self.trees().fold((0, 0), |(digest, count): (Digest, u32), (slice, tree)| {
            let (own, rows) = tree.digest_and_count(bucket);
            (digest ^ own, if slice.is_subtracted { count.wrapping_sub(rows) } else { count.wrapping_add(rows) })
        });
        (digest, count as usize)
    }

    /// Digest of all rows in the view.
    pub(crate) fn root(&self) -> Digest {
        self.digest_and_count(Bucket::ROOT).0
    }

    /// As [`Index::short_digest`].
    pub(crate) fn short_digest(&self, bucket: Bucket) -> u64 {
        self.digest_and_count(bucket).0 as u64
    }

    /// As [`Index::children`].
    pub(crate) fn children(&self, bucket: Bucket) -> [u64; FAN_OUT] {
        let mut digests = [0; FAN_OUT];
        digests.iter_mut().zip(bucket.children()).for_each(|(digest, child)| *digest = self.short_digest(child));
        digests
    }

    /// Number of rows in a bucket.
    pub(crate) fn count(&self, bucket: Bucket) -> usize {
        self.digest_and_count(bucket).1
    }

    /// Sets of keys that have those of the view among them, if the trees know them.
    fn own_keys(self) -> Option<Vec<&'a BTreeSet<TreeKey>>> {
        self.scope?;
        self.trees().filter(|(slice, _)| !slice.is_subtracted).map(|(_, tree)| tree.keys.as_ref()).collect()
    }

    /// Whether to list the rows of a bucket instead of comparing further: there are at most `most`, and they are found
    /// without skipping many others.
    pub(crate) fn is_listable(&self, bucket: Bucket, most: usize) -> bool {
        let is_quick = || self.index.count(bucket) <= most.saturating_mul(64) || self.own_keys().is_some();
        bucket.level == DEPTH || (self.count(bucket) <= most && is_quick())
    }

    /// As [`Index::below`].
    pub(crate) fn below(
        self,
        bucket: Bucket,
        after: Option<&Key>,
    ) -> impl Iterator<Item = (&'a Key, &'a Version)> + use<'a> {
        let own_keys = self.own_keys();
        let all = own_keys.is_none().then(|| self.index.below(bucket, after));
        let within = |keys: &'a BTreeSet<TreeKey>| {
            keys.range(bucket.start(after)).take_while(move |TreeKey(key)| key.leaf() <= bucket.leaves().1)
        };
        let own: BTreeSet<&TreeKey> = own_keys.into_iter().flatten().flat_map(within).collect();
        let own = own.into_iter().filter_map(move |key| Some((&key.0, self.index.rows.get(key)?)));
        all.into_iter().flatten().chain(own).filter(move |(key, _)| self.scope.is_none_or(|scope| scope.has(key)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Collection;
    use crate::sync::digest::tree::MAX_KEYS;
    use crate::sync::scope::Names;

    fn key(collection: &str, id: &str) -> Key {
        Key::new(&Collection::parse(collection).unwrap(), id).unwrap()
    }

    /// All of `charts`, and one partition.
    fn tablet(site: &str) -> Scope {
        let names = Names { collections: ["charts"].into(), partitions: [site].into() };
        Scope::new(&names, |collection, partition| collection == "charts" || partition == site)
    }

    #[test]
    fn view_equals_an_index_of_its_rows_at_every_level() {
        let (mut index, mut only, scope) = (Index::default(), Index::default(), tablet("a"));
        let keys =
            |number| ["a", "b"].map(|site| ["charts", "logs"].map(|name| key(name, &format!("{site}:{number}"))));
        for (numbers, version) in [(0..300, Some([1; 16])), (200..400, Some([2; 16])), (100..250, None)] {
            for key in numbers.flat_map(keys).flatten() {
                index.set(&key, version);
                only.set(&key, version.filter(|_| scope.has(&key)));
            }
            index.build_partial_trees([&scope].into_iter());
        }
        let view = index.view(Some(&scope));
        assert_eq!((view.root(), view.count(Bucket::ROOT)), (only.root(), 750));
        for bucket in Bucket::ROOT.children().flat_map(Bucket::children) {
            assert_eq!((view.children(bucket), view.count(bucket)), (only.children(bucket), only.count(bucket)));
            assert!(view.below(bucket, None).eq(only.below(bucket, None)));
        }
    }

    #[test]
    fn few_rows_among_many_others_are_listed_only_while_their_tree_knows_them() {
        let (mut index, scope) = (Index::default(), tablet("a"));
        (0..5000).for_each(|n| index.set(&key("logs", &format!("b:{n}")), Some([1; 16])));
        index.build_partial_trees([&scope].into_iter());
        (0..MAX_KEYS).for_each(|n| index.set(&key("logs", &format!("a:{n}")), Some([1; 16])));
        let view = index.view(Some(&scope));
        let all: Vec<_> = view.below(Bucket::ROOT, None).collect();
        assert!(view.is_listable(Bucket::ROOT, 16) && all.len() == MAX_KEYS);
        assert_eq!(view.below(Bucket::ROOT, Some(all[2].0)).collect::<Vec<_>>(), all[3..]);
        index.set(&key("logs", "a"), Some([1; 16]));
        let view = index.view(Some(&scope));
        assert!(!view.is_listable(Bucket::ROOT, 16) && view.is_listable(Bucket::new(1, 0).unwrap(), 16));
    }

    #[test]
    fn tablets_share_a_tree_and_unused_ones_are_dropped() {
        let (mut index, stays) = (Index::default(), tablet("a"));
        for n in 0..100 {
            let scopes = [&stays, &tablet(&n.to_string())];
            index.build_partial_trees(scopes.into_iter());
            index.drop_unused_trees(|| scopes.into_iter());
            let trees = &index.partial_trees;
            assert!(trees.whole.len() == 1 && trees.partitions.len() <= MAX_SPARE + 2);
            assert!(scopes.iter().flat_map(|scope| scope.slices()).all(|slice| trees.get(slice).is_some()));
        }
    }
}

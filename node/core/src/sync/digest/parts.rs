//! What a [key set](super::key_set::KeySet) keeps in memory for neighbours that do not share everything.
//!
//! Neighbours compare digests to see whether they are in sync, so keys that one of them may not see, or does not hold,
//! must be in neither digest. Each slice of a scope has a [`Part`], and their digests are combined by exclusive or. So a
//! thousand tablets share the part of their charts, and a write visits the parts of its partition only.
//!
//! A part always has its total, which is all that a site needs while it is in sync. Its [`Detail`] is only cached.

use super::tree::{Total, Tree};
use super::{Bucket, Digest, TreeKey};
use crate::base::ids::Key;
use crate::sync::scope::{CollectionSet, Scope, Slice};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Parts that are kept although no neighbour needs them now. Each write visits all those of whole collections. One of a
/// partition saves a returning site the scan of its keys.
const MAX_SPARE_WHOLE: usize = 16;
const MAX_SPARE_PARTITIONS: usize = if cfg!(test) { 16 } else { 1 << 13 };

/// Memory of a key in a listing, besides its text.
const LISTED_KEY_BYTES: usize = 72;

/// The tree of a part with so many keys is never evicted, because building it takes a second.
const PINNED_KEYS: u32 = 1 << 20;

/// The keys of a part, each with its hash.
#[derive(Debug, Clone, Default)]
pub(super) struct Listing {
    hashes: BTreeMap<TreeKey, Digest>,
    bytes: usize,
}

impl Listing {
    pub(super) fn new(keys: Vec<(Key, Digest)>) -> Self {
        let bytes = keys.iter().map(|(key, _)| listed_bytes(key)).sum();
        Self { hashes: keys.into_iter().map(|(key, hash)| (TreeKey(key), hash)).collect(), bytes }
    }

    /// The keys of a bucket behind `after`, in tree order.
    pub(super) fn below(&self, bucket: Bucket, after: Option<&Key>) -> impl Iterator<Item = (&TreeKey, &Digest)> {
        let (_, last) = bucket.leaves();
        self.hashes.range(bucket.start(after)).take_while(move |(TreeKey(key), _)| key.leaf() <= last)
    }
}

pub(super) fn listed_bytes(key: &Key) -> usize {
    LISTED_KEY_BYTES + key.as_bytes().len()
}

/// What gives the totals of the buckets below the root.
#[derive(Debug, Clone)]
pub(super) enum Detail {
    Listing(Rc<Listing>),
    /// For a part with many keys. They are found among all others.
    Tree(Rc<Tree>),
}

impl Detail {
    pub(super) fn total(&self, bucket: Bucket) -> Total {
        match self {
            Self::Listing(listing) => {
                listing.below(bucket, None).fold(Total::default(), |total, (_, hash)| total.plus(Total::of(*hash)))
            }
            Self::Tree(tree) => tree.total(bucket),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Listing(listing) => listing.bytes,
            Self::Tree(_) => Tree::BYTES,
        }
    }
}

/// The keys of one slice.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) total: Total,
    detail: Option<Detail>,
    /// The number of the last view that has used the detail.
    last_used: u64,
}

impl Part {
    fn change(&mut self, key: &Key, change: Total, hash: Option<Digest>) {
        self.total = self.total.plus(change);
        match &mut self.detail {
            Some(Detail::Tree(tree)) => Rc::make_mut(tree).add(key.leaf(), change),
            Some(Detail::Listing(listing)) => {
                let listing = Rc::make_mut(listing);
                let before = match hash {
                    Some(hash) => listing.hashes.insert(TreeKey(key.clone()), hash),
                    None => listing.hashes.remove(&TreeKey(key.clone())),
                };
                listing.bytes += hash.map_or(0, |_| listed_bytes(key));
                listing.bytes -= before.map_or(0, |_| listed_bytes(key));
            }
            None => {}
        }
    }

    fn is_pinned(&self) -> bool {
        self.total.count >= PINNED_KEYS && matches!(self.detail, Some(Detail::Tree(_)))
    }
}

type ByCollections = BTreeMap<CollectionSet, Part>;

/// All parts of a key set.
#[derive(Debug, Default)]
pub(super) struct Parts {
    /// Those of whole collections, and those of single partitions.
    whole: ByCollections,
    partitions: BTreeMap<Box<str>, ByCollections>,
    /// The sizes of these two maps when all of their parts were in use.
    used_whole: usize,
    used_partitions: usize,
    /// Most bytes of all details, and about how many were added since that was checked.
    pub(super) cache_bytes: usize,
    added_bytes: usize,
    /// Counts views. The details of the present one are not evicted.
    pub(super) view: u64,
}

impl Parts {
    pub(super) fn new(cache_bytes: usize) -> Self {
        Self { cache_bytes, ..Self::default() }
    }

    pub(super) fn get(&mut self, slice: &Slice) -> Option<&mut Part> {
        match &slice.partition {
            None => self.whole.get_mut(&slice.collections),
            Some(name) => self.partitions.get_mut(name)?.get_mut(&slice.collections),
        }
    }

    pub(super) fn cached_detail(&mut self, slice: &Slice) -> Option<Detail> {
        let view = self.view;
        let part = self.get(slice)?;
        part.last_used = view;
        part.detail.clone()
    }

    pub(super) fn insert(&mut self, slice: &Slice, detail: Detail) {
        let bytes = detail.bytes();
        let part = Part { total: detail.total(Bucket::ROOT), detail: Some(detail), last_used: self.view };
        self.map_of(slice).insert(slice.collections.clone(), part);
        self.on_added(bytes);
    }

    fn map_of(&mut self, slice: &Slice) -> &mut ByCollections {
        match &slice.partition {
            None => &mut self.whole,
            Some(name) => self.partitions.entry(name.clone()).or_default(),
        }
    }

    /// Adds `change` to the parts that contain `key`, which now has this hash, or is gone.
    pub(super) fn change(&mut self, key: &Key, change: Total, hash: Option<Digest>) {
        if self.whole.is_empty() && self.partitions.is_empty() {
            return;
        }
        let collection = key.collection();
        let mut added = 0;
        for (collections, part) in
            self.whole.iter_mut().chain(self.partitions.get_mut(key.partition()).into_iter().flatten())
        {
            if collections.has(collection) {
                part.change(key, change, hash);
                if change.count == 1 && matches!(part.detail, Some(Detail::Listing(_))) {
                    added += listed_bytes(key);
                }
            }
        }
        if added > 0 {
            // No view exists during a change.
            self.view += 1;
            self.on_added(added);
        }
    }

    /// Evicts the details that were used least recently, if there may be too many.
    fn on_added(&mut self, bytes: usize) {
        self.added_bytes += bytes;
        if self.added_bytes <= self.cache_bytes / 8 {
            return;
        }
        self.added_bytes = 0;
        let all = self.whole.values_mut().chain(self.partitions.values_mut().flat_map(BTreeMap::values_mut));
        let mut cached: Vec<&mut Part> = all.filter(|part| part.detail.is_some() && !part.is_pinned()).collect();
        cached.sort_by_key(|part| std::cmp::Reverse(part.last_used));
        let mut kept = 0;
        for part in cached {
            let bytes = part.detail.as_ref().map_or(0, Detail::bytes);
            if kept + bytes <= self.cache_bytes || part.last_used == self.view {
                kept += bytes;
            } else {
                part.detail = None;
            }
        }
    }

    /// Drops the parts that no scope of `in_use` needs, if there may be many of them.
    pub(super) fn drop_unused<'a, I: Iterator<Item = &'a Scope>>(&mut self, in_use: impl FnOnce() -> I) {
        if !has_many(self.whole.len(), self.used_whole, MAX_SPARE_WHOLE)
            && !has_many(self.partitions.len(), self.used_partitions, MAX_SPARE_PARTITIONS)
        {
            return;
        }
        let mut kept =
            Self { cache_bytes: self.cache_bytes, added_bytes: self.added_bytes, view: self.view, ..Self::default() };
        for slice in in_use().flat_map(Scope::slices) {
            if let Some((collections, part)) = self.map_of(slice).remove_entry(&slice.collections) {
                kept.map_of(slice).insert(collections, part);
            }
        }
        kept.used_whole = kept.whole.len();
        kept.used_partitions = kept.partitions.len();
        *self = kept;
    }

    /// The number of parts, and the bytes of their details.
    #[cfg(test)]
    pub(super) fn size(&self) -> (usize, usize) {
        let all = || self.whole.values().chain(self.partitions.values().flat_map(BTreeMap::values));
        (all().count(), all().filter_map(|part| part.detail.as_ref()).map(Detail::bytes).sum())
    }
}

/// Whether `len` parts are enough to search for unused ones, if `used` of them were needed last time. The margin keeps
/// the searches rare.
const fn has_many(len: usize, used: usize, spare: usize) -> bool {
    len > used + used / 4 + spare
}

//! A set of keys in the ledger, with the hash tree over it in memory.

use super::parts::{Detail, Listing, Parts, listed_bytes};
use super::tree::{Total, Tree};
use super::{Bucket, DEPTH, Digest};
use crate::base::ids::Key;
use crate::docs::leb128;
use crate::policies::hold::Hold;
use crate::storage::ledger::{Ledger, Table, behind};
use crate::sync::scope::{Scope, Slice};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The work on one document asks for its key many times. More than a batch of documents need not stay.
const RECENT_KEYS: u32 = 1 << 11;

/// A part may always list this many keys. A larger one may while it has at most one of `SPARSE` keys of the set: finding
/// its keys among all others would then cost more than sending them.
const ALWAYS_LISTED: usize = if cfg!(test) { 8 } else { 1 << 14 };
const SPARSE: usize = 16;

/// What a set has of each key.
pub(crate) trait Member: Copy + PartialEq {
    /// The members by key, the keys by leaf, and the totals of the leaves.
    const BY_KEY: Table;
    const BY_LEAF: Table;
    const TOTALS: Table;

    /// Its share in the digests, which is part of the protocol.
    fn hash(&self, key: &Key) -> Digest;
    fn encode(&self) -> Vec<u8>;
    fn decode(value: &[u8]) -> Option<Self>;
}

/// Keys with a value each.
#[derive(Debug)]
pub(crate) struct KeySet<V> {
    ledger: Ledger,
    pub(super) tree: Tree,
    /// The leaves whose records are outdated.
    changed_leaves: BTreeSet<u16>,
    /// The last key that was asked for, by some bits of its hash.
    recent: RefCell<BTreeMap<u32, (Key, Option<V>)>>,
    pub(super) parts: RefCell<Parts>,
}

impl<V: Member> KeySet<V> {
    /// An empty set. `cache_bytes`: the memory for the parts of neighbours.
    pub(crate) fn new(ledger: Ledger, cache_bytes: usize) -> Self {
        Self {
            ledger,
            tree: Tree::default(),
            changed_leaves: BTreeSet::new(),
            recent: RefCell::default(),
            parts: RefCell::new(Parts::new(cache_bytes)),
        }
    }

    /// Makes an empty set the one that the ledger has.
    pub(crate) fn load(&mut self) {
        for record in self.ledger.scan(V::TOTALS, &[], None) {
            let leaf = record.name.try_into().ok().map(u16::from_be_bytes);
            if let Some((leaf, total)) = self.ledger.decoded(leaf.zip(decode_total(&record.value))) {
                self.tree.add(leaf, total);
            }
        }
    }

    /// Ends a batch.
    pub(crate) fn save(&mut self) {
        for leaf in std::mem::take(&mut self.changed_leaves) {
            let total = self.tree.total(Bucket::of(leaf, DEPTH));
            let value = if total.count == 0 { None } else { Some(encode_total(total)) };
            self.ledger.set(V::TOTALS, &leaf.to_be_bytes(), value.as_deref());
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.tree.total(Bucket::ROOT).count as usize
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Digest of all keys.
    pub(crate) fn root(&self) -> Digest {
        self.tree.total(Bucket::ROOT).digest
    }

    pub(crate) fn has(&self, key: &Key) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn get(&self, key: &Key) -> Option<V> {
        if self.tree.total(Bucket::of(key.leaf(), DEPTH)).count == 0 {
            return None;
        }
        if let Some((other, value)) = self.recent.borrow().get(&(key.short_hash() % RECENT_KEYS))
            && other == key
        {
            return *value;
        }
        let value = self.ledger.get(V::BY_KEY, key.as_bytes(), V::decode);
        self.remember(key, value);
        value
    }

    fn remember(&self, key: &Key, value: Option<V>) {
        self.recent.borrow_mut().insert(key.short_hash() % RECENT_KEYS, (key.clone(), value));
    }

    /// Sets or removes a member. Returns the one that it replaces.
    pub(crate) fn set(&mut self, key: &Key, value: Option<V>) -> Option<V> {
        let before = self.get(key);
        self.replace(key, before, value);
        before
    }

    /// Adds a key that the set does not have.
    pub(crate) fn add(&mut self, key: &Key, value: V) {
        self.replace(key, None, Some(value));
    }

    fn replace(&mut self, key: &Key, before: Option<V>, value: Option<V>) {
        if before == value {
            return;
        }
        self.remember(key, value);
        self.ledger.set(V::BY_KEY, key.as_bytes(), value.as_ref().map(V::encode).as_deref());
        if before.is_some() != value.is_some() {
            self.ledger.set(V::BY_LEAF, &leaf_name(key), value.map(|_| &[][..]));
        }
        let hash = value.map(|value| value.hash(key));
        let added = hash.map(Total::of).unwrap_or_default();
        let removed = before.map(|before| Total::of(before.hash(key))).unwrap_or_default();
        let change = added.plus(removed.negated());
        self.tree.add(key.leaf(), change);
        self.changed_leaves.insert(key.leaf());
        self.parts.get_mut().change(key, change, hash);
    }

    /// All keys behind `after`, in their own order.
    pub(crate) fn keys(&self, after: Option<&Key>) -> impl Iterator<Item = Key> + use<V> {
        self.ledger.scan_keys(V::BY_KEY, after, |_| None).map(|(key, _)| key)
    }

    /// The keys that `hold` does not have, in their order. Most of the others are not read.
    pub(crate) fn keys_outside<'a>(&self, hold: &'a Hold) -> impl Iterator<Item = Key> + use<'a, V> {
        let records = self.ledger.scan_keys(V::BY_KEY, None, |key| hold.end_of_held(key));
        records.map(|(key, _)| key).filter(|key| !hold.has(key))
    }

    /// The members of a scope, in the order of their keys.
    pub(crate) fn members_in(&self, scope: Scope) -> impl Iterator<Item = (Key, V)> + use<V> {
        let ledger = self.ledger.clone();
        let bounds = scope.clone();
        let records = self.ledger.scan_keys(V::BY_KEY, None, move |key| bounds.skip_from(key));
        let members = records.filter(move |(key, _)| scope.has(key));
        members.filter_map(move |(key, value)| Some((key, ledger.decoded(V::decode(&value))?)))
    }

    /// The keys of a bucket behind `after`, in tree order.
    pub(super) fn keys_below(&self, bucket: Bucket, after: Option<&Key>) -> impl Iterator<Item = Key> + use<V> {
        let (first_leaf, last_leaf) = bucket.leaves();
        let first = after.map_or_else(|| first_leaf.to_be_bytes().to_vec(), |key| behind(&leaf_name(key)));
        let end = last_leaf.checked_add(1).map(u16::to_be_bytes);
        let records = self.ledger.scan(V::BY_LEAF, &first, end.as_ref().map(|end| &end[..]));
        let ledger = self.ledger.clone();
        // An empty bucket is not searched for.
        let most = self.tree.total(bucket).count as usize;
        records.take(most).filter_map(move |record| ledger.key(record.name.get(2..)?))
    }

    /// The total of a slice. The first call reads its keys.
    pub(super) fn total_of(&self, slice: &Slice) -> Total {
        let known = self.parts.borrow_mut().get(slice).map(|part| part.total);
        known.unwrap_or_else(|| self.detail_of(slice).total(Bucket::ROOT))
    }

    pub(super) fn detail_of(&self, slice: &Slice) -> Detail {
        let cached = self.parts.borrow_mut().cached_detail(slice);
        cached.unwrap_or_else(|| {
            let detail = self.read_detail(slice);
            self.parts.borrow_mut().insert(slice, detail.clone());
            detail
        })
    }

    fn read_detail(&self, slice: &Slice) -> Detail {
        if self.is_empty() {
            return Detail::Listing(Rc::default());
        }
        if self.len() > ALWAYS_LISTED
            && let Some(others) = slice.complement()
        {
            // The named collections are mostly the smaller side.
            let mut tree = self.tree.clone();
            for (key, value) in self.members_in(others) {
                tree.add(key.leaf(), Total::of(value.hash(&key)).negated());
            }
            return Detail::Tree(Rc::new(tree));
        }

        let most_keys = ALWAYS_LISTED.max(self.len() / SPARSE);
        let most_bytes = self.parts.borrow().cache_bytes;
        let mut members = self.members_in(slice.scope()).map(|(key, value)| {
            let hash = value.hash(&key);
            (key, hash)
        });
        let mut listed = Vec::new();
        let mut bytes = 0;
        while listed.len() <= most_keys && bytes <= most_bytes {
            let Some((key, hash)) = members.next() else { return Detail::Listing(Rc::new(Listing::new(listed))) };
            bytes += listed_bytes(&key);
            listed.push((key, hash));
        }
        let mut tree = Tree::default();
        for (key, hash) in listed.into_iter().chain(members) {
            tree.add(key.leaf(), Total::of(hash));
        }
        Detail::Tree(Rc::new(tree))
    }

    /// Drops the parts that no scope of `in_use` needs, if there may be many of them.
    pub(crate) fn drop_unused_parts<'a, I: Iterator<Item = &'a Scope>>(&mut self, in_use: impl FnOnce() -> I) {
        self.parts.get_mut().drop_unused(in_use);
    }
}

fn leaf_name(key: &Key) -> Vec<u8> {
    [&key.leaf().to_be_bytes(), key.as_bytes()].concat()
}

/// The digest in sixteen bytes, and the number as LEB128.
fn encode_total(total: Total) -> Vec<u8> {
    let mut value = total.digest.to_be_bytes().to_vec();
    leb128::put(&mut value, total.count.into());
    value
}

fn decode_total(value: &[u8]) -> Option<Total> {
    let (digest, mut rest) = value.split_first_chunk()?;
    Some(Total { digest: Digest::from_be_bytes(*digest), count: leb128::take(&mut rest)?.try_into().ok()? })
}

//! All deleted and expired documents with the timestamps of their deletes, whether their tombstones are collected or not.
//!
//! The index forgets a collected tombstone, so comparisons of documents do not find it. Neighbours compare this set
//! instead, once for each connection: see `neighbour/deletes.rs`. Collection does not change the set, so two nodes that
//! collect at different times stay equal.
//!
//! [Plain expiries](Timestamp::is_plain_expiry) are kept apart. No node needs to learn of one, so only an earlier
//! release compares them.

use super::key_set::{KeySet, Member};
use super::view::View;
use super::{Bucket, Digest};
use crate::base::ids::Key;
use crate::base::timestamp::Timestamp;
use crate::storage::ledger::{Ledger, Table};
use crate::sync::scope::Scope;
use sha2::{Digest as _, Sha256};

#[derive(Debug)]
pub(crate) struct Deletes {
    /// Those that each holder of the key must have, or an older version could return.
    binding: KeySet<Timestamp>,
    plain: KeySet<PlainExpiry>,
}

impl Deletes {
    /// An empty set. `cache_bytes`: the memory for the parts of neighbours.
    pub(crate) fn new(ledger: Ledger, cache_bytes: usize) -> Self {
        Self { binding: KeySet::new(ledger.clone(), cache_bytes / 2), plain: KeySet::new(ledger, cache_bytes / 2) }
    }

    /// Makes an empty set the one that the ledger has.
    pub(crate) fn load(&mut self) {
        self.binding.load();
        self.plain.load();
    }

    /// Ends a batch.
    pub(crate) fn save(&mut self) {
        self.binding.save();
        self.plain.save();
    }

    /// The deletes without the plain expiries.
    pub(crate) const fn binding(&self) -> &KeySet<Timestamp> {
        &self.binding
    }

    pub(crate) fn len(&self) -> usize {
        self.binding.len() + self.plain.len()
    }

    pub(crate) fn has(&self, key: &Key) -> bool {
        self.binding.has(key) || self.has_plain_expiry(key)
    }

    pub(crate) fn has_plain_expiry(&self, key: &Key) -> bool {
        self.plain.has(key)
    }

    /// Sets or removes the delete of `key`.
    pub(crate) fn set(&mut self, key: &Key, deleted: Option<Timestamp>) {
        let (binding, plain) = match deleted {
            Some(expiry) if expiry.is_plain_expiry() => (None, Some(PlainExpiry(expiry))),
            deleted => (deleted, None),
        };
        self.binding.set(key, binding);
        self.plain.set(key, plain);
    }

    /// Adds a key that the set does not have.
    pub(crate) fn add(&mut self, key: &Key, deleted: Timestamp) {
        if deleted.is_plain_expiry() {
            self.plain.add(key, PlainExpiry(deleted));
        } else {
            self.binding.add(key, deleted);
        }
    }

    /// A view of the deletes in `scope`, or of all of them.
    pub(crate) fn view<'a>(&'a self, scope: Option<&'a Scope>, has_plain_expiries: bool) -> DeletesView<'a> {
        DeletesView { binding: self.binding.view(scope), plain: has_plain_expiries.then(|| self.plain.view(scope)) }
    }

    /// See [`KeySet::drop_unused_parts`].
    pub(crate) fn drop_unused_parts<'a, I: Iterator<Item = &'a Scope>>(&mut self, in_use: impl Fn() -> I) {
        self.binding.drop_unused_parts(&in_use);
        self.plain.drop_unused_parts(&in_use);
    }
}

/// The deletes as one neighbour compares them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeletesView<'a> {
    binding: View<'a, Timestamp>,
    plain: Option<View<'a, PlainExpiry>>,
}

impl<'a> DeletesView<'a> {
    pub(crate) fn short_digest(&self, bucket: Bucket) -> u64 {
        self.binding.short_digest(bucket) ^ self.plain.map_or(0, |plain| plain.short_digest(bucket))
    }

    pub(crate) fn count(&self, bucket: Bucket) -> usize {
        self.binding.count(bucket) + self.plain.map_or(0, |plain| plain.count(bucket))
    }

    pub(crate) fn keys(self, bucket: Bucket) -> impl Iterator<Item = Key> + use<'a> {
        let plain = self.plain.into_iter().flat_map(move |plain| plain.keys(bucket, None));
        self.binding.keys(bucket, None).chain(plain)
    }
}

impl Member for Timestamp {
    const BY_KEY: Table = Table::Deletes;
    const BY_LEAF: Table = Table::DeletesByLeaf;
    const TOTALS: Table = Table::DeleteTotals;

    fn hash(&self, key: &Key) -> Digest {
        let hash = Sha256::new().chain_update(self.0.to_be_bytes()).chain_update(key.as_bytes()).finalize();
        u64::from_be_bytes(hash.first_chunk().copied().unwrap_or_default()).into()
    }

    fn encode(&self) -> Vec<u8> {
        self.0.to_be_bytes().to_vec()
    }

    fn decode(value: &[u8]) -> Option<Self> {
        Some(Self(u64::from_be_bytes(value.try_into().ok()?)))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PlainExpiry(Timestamp);

impl Member for PlainExpiry {
    const BY_KEY: Table = Table::Expiries;
    const BY_LEAF: Table = Table::ExpiriesByLeaf;
    const TOTALS: Table = Table::ExpiryTotals;

    fn hash(&self, key: &Key) -> Digest {
        self.0.hash(key)
    }

    fn encode(&self) -> Vec<u8> {
        self.0.encode()
    }

    fn decode(value: &[u8]) -> Option<Self> {
        Timestamp::decode(value).map(Self)
    }
}

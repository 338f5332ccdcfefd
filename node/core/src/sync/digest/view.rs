//! A key set as one neighbour sees it.

use super::key_set::{KeySet, Member};
use super::parts::{Detail, Listing};
use super::tree::Total;
use super::{Bucket, DEPTH, Digest, FAN_OUT};
use crate::base::ids::Key;
use crate::sync::scope::Scope;
use std::rc::Rc;

/// A bucket is listed if that skips at most this many keys of others for each that may be listed.
const MAX_SKIPPED: usize = 64;

/// A [`KeySet`] restricted to a scope.
#[derive(Debug, Clone, Copy)]
pub(crate) struct View<'a, V> {
    set: &'a KeySet<V>,
    scope: Option<&'a Scope>,
}

impl<V: Member> KeySet<V> {
    /// A view of the keys in `scope`, or of all keys.
    pub(crate) fn view<'a>(&'a self, scope: Option<&'a Scope>) -> View<'a, V> {
        self.parts.borrow_mut().view += 1;
        View { set: self, scope }
    }
}

impl<'a, V: Member> View<'a, V> {
    fn total(&self, bucket: Bucket) -> Total {
        let all = self.set.tree.total(bucket);
        if all.count == 0 {
            return all;
        }
        let Some(scope) = self.scope else { return all };
        let mut sum = Total::default();
        for slice in scope.slices() {
            let mut total = self.set.total_of(slice);
            if bucket != Bucket::ROOT && total.count > 0 {
                total = self.set.detail_of(slice).total(bucket);
            }
            sum = sum.plus(if slice.is_subtracted { total.negated() } else { total });
        }
        sum
    }

    /// Digest of all keys in the view.
    pub(crate) fn root(&self) -> Digest {
        self.total(Bucket::ROOT).digest
    }

    /// The lower half of a bucket's digest.
    pub(crate) fn short_digest(&self, bucket: Bucket) -> u64 {
        self.total(bucket).digest as u64
    }

    /// Short digests of all children of a bucket.
    pub(crate) fn children(&self, bucket: Bucket) -> [u64; FAN_OUT] {
        let mut digests = [0; FAN_OUT];
        for (digest, child) in digests.iter_mut().zip(bucket.children()) {
            *digest = self.short_digest(child);
        }
        digests
    }

    /// Number of keys in a bucket.
    pub(crate) fn count(&self, bucket: Bucket) -> usize {
        self.total(bucket).count as usize
    }

    /// Listings that have the keys of the view among them. None if some keys must be found among all others.
    fn listings(&self) -> Option<Vec<Rc<Listing>>> {
        let mut listings = Vec::new();
        for slice in self.scope?.slices() {
            if slice.is_subtracted || self.set.total_of(slice).count == 0 {
                continue;
            }
            match self.set.detail_of(slice) {
                Detail::Listing(listing) => listings.push(listing),
                Detail::Tree(_) => return None,
            }
        }
        Some(listings)
    }

    /// Whether to list the keys of a bucket instead of comparing further: there are at most `most`, and they are found
    /// without skipping many others.
    pub(crate) fn is_listable(&self, bucket: Bucket, most: usize) -> bool {
        if bucket.level == DEPTH {
            return true;
        }
        let count = self.count(bucket);
        let all = self.set.tree.total(bucket).count as usize;
        count <= most && (count == 0 || all <= most.saturating_mul(MAX_SKIPPED) || self.listings().is_some())
    }

    /// The keys of a bucket behind `after`, in tree order.
    pub(crate) fn keys(self, bucket: Bucket, after: Option<&Key>) -> impl Iterator<Item = Key> + use<'a, V> {
        let count = self.count(bucket);
        let listings = if count == 0 { Some(Vec::new()) } else { self.listings() };
        let candidates: Box<dyn Iterator<Item = Key> + 'a> = match listings {
            Some(listings) => Box::new(merged(listings, bucket, after.cloned())),
            None => Box::new(self.set.keys_below(bucket, after)),
        };
        candidates.filter(move |key| self.scope.is_none_or(|scope| scope.has(key))).take(count)
    }

    /// The same with their values, which costs a read for each.
    pub(crate) fn members(self, bucket: Bucket, after: Option<&Key>) -> impl Iterator<Item = (Key, V)> + use<'a, V> {
        self.keys(bucket, after).filter_map(move |key| {
            let value = self.set.get(&key)?;
            Some((key, value))
        })
    }
}

/// The keys of a bucket that any of the listings has.
fn merged(listings: Vec<Rc<Listing>>, bucket: Bucket, mut after: Option<Key>) -> impl Iterator<Item = Key> {
    std::iter::from_fn(move || {
        let firsts = listings.iter().filter_map(|listing| listing.below(bucket, after.as_ref()).next());
        let key = firsts.map(|(key, _)| key).min()?.0.clone();
        after = Some(key.clone());
        Some(key)
    })
}

//! Digests and counts of some of the rows of an index.
//!
//! A tree stores sixteen siblings together, and only where there are rows: 352 bytes for each such group, so some hundred
//! bytes a row in a sparse tree, and at most 1.5 MB in total.

use super::{Bucket, DEPTH, Digest, FAN_OUT, TreeKey};
use crate::ids::Key;
use std::collections::{BTreeMap, BTreeSet};

/// A tree knows its keys up to this number, so that few rows are listed without reading past all others.
pub(super) const MAX_KEYS: usize = if cfg!(test) { 8 } else { 1 << 14 };

/// Digests and counts of the children of one bucket.
#[derive(Debug, Default)]
struct Siblings {
    digests: [Digest; FAN_OUT],
    counts: [u32; FAN_OUT],
}

#[derive(Debug)]
pub(super) struct PartialTree {
    digest: Digest,
    count: u32,
    siblings: BTreeMap<Bucket, Box<Siblings>>,
    /// None once there were more than [`MAX_KEYS`].
    pub(super) keys: Option<BTreeSet<TreeKey>>,
}

impl PartialTree {
    /// A tree of these keys, each with the hash of its row.
    pub(super) fn of<'a>(rows: impl Iterator<Item = (&'a Key, Digest)>) -> Self {
        let mut tree = Self { digest: 0, count: 0, siblings: BTreeMap::new(), keys: Some(BTreeSet::new()) };
        rows.for_each(|(key, hash)| tree.change(key, hash, [1, 0]));
        tree
    }

    /// Records a changed row. `delta`: how the digests change. `added` and `removed`: numbers of rows.
    pub(super) fn change(&mut self, key: &Key, delta: Digest, [added, removed]: [u32; 2]) {
        self.digest ^= delta;
        self.count = self.count + added - removed;
        for level in 1..=DEPTH {
            let (parent, at) = Bucket::of(key.leaf(), level).parent();
            let siblings = self.siblings.entry(parent).or_default();
            siblings.digests[at] ^= delta;
            siblings.counts[at] = siblings.counts[at] + added - removed;
            if siblings.counts == [0; FAN_OUT] {
                self.siblings.remove(&parent);
            }
        }
        if let Some(keys) = self.keys.as_mut().filter(|_| added != removed) {
            if added > 0 {
                keys.insert(TreeKey(key.clone()))
            } else {
                keys.remove(&TreeKey(key.clone()))
            };
        }
        self.keys.take_if(|keys| keys.len() > MAX_KEYS);
    }

    pub(super) fn digest_and_count(&self, bucket: Bucket) -> (Digest, u32) {
        if bucket == Bucket::ROOT {
            return (self.digest, self.count);
        }
        let (parent, at) = bucket.parent();
        self.siblings.get(&parent).map_or((0, 0), |siblings| (siblings.digests[at], siblings.counts[at]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::tests::key;

    #[test]
    fn emptied_tree_takes_no_memory() {
        let keys: Vec<Key> = (0..100).map(|n| key(&n.to_string())).collect();
        let mut tree = PartialTree::of(keys.iter().zip(1..));
        keys.iter().zip(1..).for_each(|(key, hash)| tree.change(key, hash, [0, 1]));
        assert!(tree.digest_and_count(Bucket::ROOT) == (0, 0) && tree.siblings.is_empty());
    }
}

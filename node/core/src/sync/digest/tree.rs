//! The digest and the number of the keys in each bucket.

use super::{Bucket, DEPTH, Digest};

/// Buckets of the whole tree.
const BUCKETS: usize = 4369 + 65_536;

/// The digest and the number of some keys. The number wraps, so that keys can be taken out in any order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Total {
    pub(super) digest: Digest,
    pub(super) count: u32,
}

impl Total {
    /// That of one key with this hash.
    pub(super) const fn of(hash: Digest) -> Self {
        Self { digest: hash, count: 1 }
    }

    pub(super) const fn plus(self, other: Self) -> Self {
        Self { digest: self.digest ^ other.digest, count: self.count.wrapping_add(other.count) }
    }

    /// What takes these keys out of a total.
    pub(super) const fn negated(self) -> Self {
        Self { digest: self.digest, count: self.count.wrapping_neg() }
    }
}

/// Two vectors of numbers, because the system then provides their memory only where it is written.
#[derive(Debug, Clone)]
pub(super) struct Tree {
    digests: Vec<Digest>,
    counts: Vec<u32>,
}

impl Default for Tree {
    fn default() -> Self {
        Self { digests: vec![0; BUCKETS], counts: vec![0; BUCKETS] }
    }
}

impl Tree {
    pub(super) const BYTES: usize = BUCKETS * (size_of::<Digest>() + size_of::<u32>());

    pub(super) fn total(&self, bucket: Bucket) -> Total {
        let slot = slot(bucket);
        Total { digest: self.digests[slot], count: self.counts[slot] }
    }

    /// Adds `change` to a leaf and to the buckets above it.
    pub(super) fn add(&mut self, leaf: u16, change: Total) {
        for level in 0..=DEPTH {
            let slot = slot(Bucket::of(leaf, level));
            self.digests[slot] ^= change.digest;
            self.counts[slot] = self.counts[slot].wrapping_add(change.count);
        }
    }
}

fn slot(bucket: Bucket) -> usize {
    // Levels are stored one after the other: 1, 16, 256, … buckets.
    const STARTS: [usize; DEPTH as usize + 1] = [0, 1, 17, 273, 4369];
    STARTS[usize::from(bucket.level)] + usize::from(bucket.index)
}

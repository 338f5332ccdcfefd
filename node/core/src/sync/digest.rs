//! Hash tree over all rows of a node, to find differences in few bytes.
//!
//! Two nodes with equal rows have equal roots. Where they differ, comparing children leads to the keys. The first 16
//! bits of a key's hash are its leaf, so the tree has the same shape on all nodes. The digest of a bucket is the
//! exclusive or of its rows' hashes, so a changed row touches five numbers. Peers are authenticated members and a row's
//! hash is 128 bits of SHA-256, so accidental collisions are no concern; a malicious member has easier ways to do harm.
//!
//! The keys are in the [ledger](crate::storage::ledger). Memory has the digests, and a bounded cache.
//!
//! Source: Merkle trees, as in Dynamo (SOSP 2007), section 4.7.

mod deletes;
mod index;
mod key_set;
mod parts;
mod tree;
mod view;

pub(crate) use deletes::{Deletes, DeletesView};
pub(crate) use index::{Index, IndexView, Indexed};
pub(crate) use key_set::Member;

use crate::base::ids::Key;
use crate::docs::row::Version;
use std::cmp::Ordering;
use std::ops::Bound;

/// Levels below the root. Each has sixteen times as many buckets as the one above.
pub const DEPTH: u8 = 4;
const FAN_OUT_BITS: u32 = 4;

/// Children of a bucket.
pub const FAN_OUT: usize = 1 << FAN_OUT_BITS;

/// The first eight bytes of a [`Version`]: enough to tell the rows of a short list apart.
pub type VersionPrefix = u64;

/// Digest of a bucket. Zero if it is empty.
pub type Digest = u128;

/// A node of the tree: all keys whose hashes are in one range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bucket {
    /// 0 for the root, [`DEPTH`] for a leaf.
    pub level: u8,
    /// Position within the level: below `16^level`.
    pub index: u16,
}

impl Bucket {
    /// The root.
    pub const ROOT: Self = Self { level: 0, index: 0 };

    /// A bucket named by a peer; none if it does not exist.
    pub fn new(level: u8, index: u16) -> Option<Self> {
        (level <= DEPTH && u32::from(index) < 1 << (FAN_OUT_BITS * u32::from(level))).then_some(Self { level, index })
    }

    /// The sixteen buckets below; none below a leaf.
    pub fn children(self) -> impl Iterator<Item = Self> {
        let level = self.level + 1;
        let (first, count) = if level <= DEPTH { (self.index << FAN_OUT_BITS, 16) } else { (0, 0) };
        (0..count).map(move |offset| Self { level, index: first + offset })
    }

    /// The bucket of this level that contains `leaf`.
    pub(crate) fn of(leaf: u16, level: u8) -> Self {
        let shift = FAN_OUT_BITS * u32::from(DEPTH - level);
        Self { level, index: leaf.checked_shr(shift).unwrap_or(0) }
    }

    /// First and last leaf in the bucket.
    pub(crate) fn leaves(self) -> (u16, u16) {
        let shift = FAN_OUT_BITS * u32::from(DEPTH - self.level);
        let first = u32::from(self.index) << shift;
        (first as u16, (first + ((1 << shift) - 1)) as u16)
    }

    /// The bucket above. Not for the root.
    pub(crate) const fn parent(self) -> Self {
        Self { level: self.level - 1, index: self.index >> FAN_OUT_BITS }
    }

    pub(crate) fn contains(self, key: &Key) -> bool {
        let (first, last) = self.leaves();
        (first..=last).contains(&key.leaf())
    }

    /// The keys behind `after`, or from the first of the bucket on.
    fn start(self, after: Option<&Key>) -> (Bound<TreeKey>, Bound<TreeKey>) {
        let first = || Bound::Included(TreeKey(Key::lowest(self.leaves().0)));
        (after.map_or_else(first, |key| Bound::Excluded(TreeKey(key.clone()))), Bound::Unbounded)
    }
}

/// The first eight bytes of `version`.
pub fn version_prefix(version: &Version) -> VersionPrefix {
    version.iter().take(8).fold(0, |prefix, byte| prefix << 8 | u64::from(*byte))
}

/// A key that sorts by its leaf.
#[derive(Debug, Clone, PartialEq, Eq)]
struct TreeKey(Key);

impl Ord for TreeKey {
    fn cmp(&self, other: &Self) -> Ordering {
        tree_order(&self.0).cmp(&tree_order(&other.0))
    }
}

impl PartialOrd for TreeKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The order of the keys in a bucket.
pub(crate) const fn tree_order(key: &Key) -> (u16, &Key) {
    (key.leaf(), key)
}

#[cfg(test)]
mod tests;

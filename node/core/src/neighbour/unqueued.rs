//! Documents that a neighbour lacks, and for which its send queue has no room yet.
//!
//! A new replica lacks all of them. Each bucket is remembered as one range of the index, so that its first sync costs
//! this node a bounded amount of memory.

use crate::base::ids::Key;
use crate::sync::digest::{Bucket, IndexView};
use crate::sync::send_queue::{SendQueue, Since};
use std::collections::BTreeMap;

/// The rest of a bucket.
#[derive(Debug)]
struct Rest {
    first: Key,
    /// How many of its rows the neighbour lacks.
    count: usize,
    lacks: Lacks,
}

#[derive(Debug)]
enum Lacks {
    /// The rows with these short hashes.
    Some(Vec<u32>),
    /// All but a few, which it then gets again. The preferred ones may be queued already.
    All { has_preferred: bool },
}

#[derive(Debug, Default)]
pub(super) struct Unqueued(BTreeMap<Bucket, Rest>);

impl Unqueued {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.values().map(|rest| rest.count).sum()
    }

    /// The neighbour lacks `key`. The keys of a bucket come in the order of the tree.
    pub(super) fn add(&mut self, bucket: Bucket, key: &Key) {
        let rest = self.0.entry(bucket).or_insert_with(|| Rest {
            first: key.clone(),
            count: 0,
            lacks: Lacks::Some(Vec::new()),
        });
        rest.count += 1;
        if let Lacks::Some(hashes) = &mut rest.lacks {
            hashes.push(key.short_hash());
        }
    }

    /// The neighbour lacks the `count` rows of a bucket from `first` on.
    pub(super) fn add_rest(&mut self, bucket: Bucket, first: Key, count: usize, has_preferred: bool) {
        self.0.insert(bucket, Rest { first, count, lacks: Lacks::All { has_preferred } });
    }

    /// The neighbour lists `bucket` again.
    pub(super) fn forget(&mut self, bucket: Bucket) {
        self.0.remove(&bucket);
    }

    /// Moves documents to `queue` until that has `most`.
    pub(super) fn refill(&mut self, queue: &mut SendQueue, most: usize, shared: IndexView<'_>) {
        while let Some((bucket, Rest { first, mut count, mut lacks })) = self.0.pop_first() {
            if let Lacks::Some(hashes) = &mut lacks {
                hashes.sort_unstable();
            }
            let later = shared.keys(bucket, Some(&first));
            for key in std::iter::once(first).chain(later) {
                if queue.len() >= most {
                    self.0.insert(bucket, Rest { first: key, count, lacks });
                    return;
                }
                let is_due = match &lacks {
                    Lacks::Some(hashes) => hashes.binary_search(&key.short_hash()).is_ok(),
                    Lacks::All { has_preferred } => !(*has_preferred && queue.is_preferred(&key)),
                };
                if is_due {
                    queue.add(&key, Since::Start);
                    count = count.saturating_sub(1);
                }
            }
        }
    }
}

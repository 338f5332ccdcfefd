//! Describes the copy of a collection to a node, so that a mirror gets only what differs.

use peat_proto::sidecar::peat::node::v1::KnownRange;
use sha2::{Digest as _, Sha256};

/// Documents of a range in a small collection. A changed document costs the others of its range.
const FIRST_LENGTH: u64 = 16;

/// Keep a request below the limits of the node.
const MAX_RANGES: usize = 16_384;
const MAX_ID_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
struct Range {
    last_id: String,
    digest: u128,
    documents: u64,
}

/// Builds `WatchRequest.known` from any number of documents, in bounded memory.
#[derive(Debug, Default)]
pub struct Known {
    ranges: Vec<Range>,
    /// How often the ranges were joined in pairs.
    joins: u32,
    /// Of the last ids of the ranges that are full.
    id_bytes: usize,
}

impl Known {
    /// Adds a document that exists in the copy. Call it in the order of the ids' bytes.
    pub fn add(&mut self, id: &str, version: &[u8]) {
        if self.ranges.len() >= MAX_RANGES || self.id_bytes >= MAX_ID_BYTES {
            self.join_pairs();
        }
        let hash = Sha256::new().chain_update(id).chain_update(version).finalize();
        let hash = hash.first_chunk().map_or(0, |half| u128::from_be_bytes(*half));
        match self.ranges.last_mut() {
            Some(range) if range.documents < FIRST_LENGTH << self.joins => {
                id.clone_into(&mut range.last_id);
                range.digest ^= hash;
                range.documents += 1;
            }
            full => {
                self.id_bytes += full.map_or(0, |range| range.last_id.len());
                self.ranges.push(Range { last_id: id.to_owned(), digest: hash, documents: 1 });
            }
        }
    }

    fn join_pairs(&mut self) {
        let mut ranges = std::mem::take(&mut self.ranges).into_iter();
        while let Some(mut range) = ranges.next() {
            if let Some(second) = ranges.next() {
                range.last_id = second.last_id;
                range.digest ^= second.digest;
                range.documents += second.documents;
            }
            self.ranges.push(range);
        }
        self.joins += 1;
        self.id_bytes = self.ranges.iter().map(|range| range.last_id.len()).sum();
    }

    /// The value for `WatchRequest.known`.
    pub fn into_ranges(self) -> Vec<KnownRange> {
        let message = |Range { last_id, digest, .. }| KnownRange {
            last_id,
            digest: digest.to_be_bytes().to_vec(),
            ..Default::default()
        };
        self.ranges.into_iter().map(message).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(numbers: std::ops::Range<u32>) -> Vec<KnownRange> {
        let mut known = Known::default();
        for number in numbers {
            known.add(&format!("{number:01000}"), b"version");
        }
        known.into_ranges()
    }

    #[test]
    fn long_ids_make_longer_ranges_with_the_same_digests() {
        let many = ranges(0..17_000);
        assert_eq!(many.len(), 17_000_usize.div_ceil(32));
        let digest = |range: &KnownRange| u128::from_be_bytes(range.digest[..].try_into().unwrap());
        let halves = ranges(0..32);
        assert_eq!(digest(&many[0]), digest(&halves[0]) ^ digest(&halves[1]));
        assert_eq!(many[0].last_id, halves[1].last_id);
    }
}

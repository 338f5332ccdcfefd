//! The removed leaves for whose markers a snapshot has no room.
//!
//! A node that has missed a removal still has the leaf, and would carry it over as one that the snapshot has never seen.
//! A hash of its path prevents that in six bytes, and without an operation. Earlier releases ignore the hashes.

use super::Timestamp;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Older removals are forgotten beyond this many. Those of one write stay together, however many they are.
const MAX_REMOVALS: usize = 4096;

/// They are also forgotten beyond this many writes. Otherwise a small document that replaces one field with each write
/// would have a snapshot of 40 kB.
const MAX_WRITES: usize = 256;

/// A document with so many removals is likely to forget some.
const MANY_REMOVALS: usize = 64;

/// Hexadecimal digits of a hash.
const DIGITS: usize = 12;

/// When each path was removed, by its hash.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::docs) struct Removals(BTreeMap<u64, Timestamp>);

impl Removals {
    pub(super) fn add(&mut self, path: &str, removed: Timestamp) {
        self.0.insert(hash(path), removed);
    }

    /// When the leaf at `path` was last removed, if that is known.
    pub(super) fn of(&self, path: &str) -> Option<Timestamp> {
        if self.0.is_empty() { None } else { self.0.get(&hash(path)).copied() }
    }

    pub(super) fn are_many(&self) -> bool {
        self.0.len() >= MANY_REMOVALS
    }

    /// The time of the newest one that `other` lacks.
    pub(super) fn newest_not_in(&self, other: &Self) -> Timestamp {
        let lacking = self.0.iter().filter(|(hash, removed)| other.0.get(hash) < Some(removed));
        lacking.map(|(_, removed)| *removed).max().unwrap_or_default()
    }

    /// Keeps the newest ones, and returns the time of the newest one that is forgotten.
    pub(super) fn shorten(&mut self) -> Timestamp {
        let mut timestamps: Vec<Timestamp> = self.0.values().copied().collect();
        timestamps.sort_unstable_by(|a, b| b.cmp(a));
        let last_removal = timestamps.get(MAX_REMOVALS - 1).copied().unwrap_or_default();
        timestamps.dedup();
        let oldest = timestamps.get(MAX_WRITES - 1).copied().unwrap_or_default().max(last_removal);
        self.0.retain(|_, removed| *removed >= oldest);
        timestamps.into_iter().find(|removed| *removed < oldest).unwrap_or_default()
    }

    /// For each timestamp: that in hexadecimal, a colon, and the hashes. Semicolons separate them.
    pub(super) fn encode(&self) -> String {
        let mut groups: BTreeMap<Timestamp, String> = BTreeMap::new();
        for (hash, removed) in &self.0 {
            // Writing to a string does not fail.
            let _ = write!(groups.entry(*removed).or_default(), "{hash:0DIGITS$x}");
        }
        let groups: Vec<String> = groups.iter().map(|(removed, hashes)| format!("{:x}:{hashes}", removed.0)).collect();
        groups.join(";")
    }

    /// None if `text` is malformed.
    pub(super) fn decode(text: &str) -> Option<Self> {
        let mut removals = Self::default();
        for group in text.split_terminator(';') {
            let (removed, hashes) = group.split_once(':')?;
            let removed = Timestamp(u64::from_str_radix(removed, 16).ok()?);
            for digits in hashes.as_bytes().chunks(DIGITS) {
                removals.0.insert(u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?, removed);
            }
        }
        Some(removals)
    }
}

fn hash(path: &str) -> u64 {
    u64::from_be_bytes(Sha256::digest(path).first_chunk().copied().unwrap_or_default()) >> (64 - 4 * DIGITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_removals_survive_their_encoding_and_those_of_one_write_stay_together() {
        let mut removals = Removals::default();
        removals.add("old", Timestamp(2));
        for number in 0..2 * MAX_REMOVALS {
            removals.add(&number.to_string(), Timestamp(4));
        }
        removals.add("new", Timestamp(6));
        assert_eq!(removals.shorten(), Timestamp(2));
        let decoded = Removals::decode(&removals.encode()).unwrap();
        assert_eq!(decoded.0.len(), 2 * MAX_REMOVALS + 1);
        assert_eq!(["old", "0", "new"].map(|path| decoded.of(path)), [None, Some(Timestamp(4)), Some(Timestamp(6))]);
        assert_eq!(Removals::decode("4:xyz"), None);
    }
}

//! The keys of an authority through all its rotations.

use crate::signed::{Key, Signed, Signer, Statement};
use prost::Message;

/// Most rotations of an authority. Handshakes carry its links.
pub const MAX_LINKS: usize = 32;

/// A key names its successor.
#[derive(Clone, PartialEq, Eq, Message)]
struct Link {
    #[prost(bytes, tag = "1")]
    key: Key,
    /// When the signing key stops being trusted.
    #[prost(uint64, tag = "2")]
    retired: u64,
}

impl Statement for Link {
    const PURPOSE: &'static str = "peat link 1";
}

/// A key, and links to all its successors. A party that knows any of the keys can follow to the newest.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Lineage {
    /// The oldest key.
    #[prost(bytes, tag = "1")]
    pub first: Key,
    /// Oldest first.
    #[prost(message, repeated, tag = "2")]
    pub links: Vec<Signed>,
}

impl Lineage {
    /// Of a key without successors.
    pub const fn new(first: Key) -> Self {
        Self { first, links: Vec::new() }
    }

    fn parsed(&self) -> impl Iterator<Item = Link> {
        self.links.iter().map(|link| link.unverified().unwrap_or_default())
    }

    /// All keys, oldest first.
    pub fn keys(&self) -> Vec<Key> {
        [self.first.clone()].into_iter().chain(self.parsed().map(|link| link.key)).collect()
    }

    /// The newest key.
    pub fn newest(&self) -> Key {
        self.parsed().last().map_or_else(|| self.first.clone(), |link| link.key)
    }

    /// The keys that are not retired, oldest first.
    pub fn trusted_keys(&self, now: u64) -> Vec<Key> {
        let ends = self.parsed().map(|link| link.retired).chain([u64::MAX]);
        self.keys().into_iter().zip(ends).filter(|(_, retired)| now < *retired).map(|(key, _)| key).collect()
    }

    /// Whether each key has signed the link to its successor.
    pub fn is_valid(&self) -> bool {
        self.first.len() == 32
            && self.links.len() <= MAX_LINKS
            && self.links.iter().zip(self.keys()).all(|(link, key)| link.verify::<Link>(&key).is_some())
    }

    /// Whether this is `other`, or a valid continuation of it.
    pub fn extends(&self, other: &Self) -> bool {
        self == other || self.first == other.first && self.links.starts_with(&other.links) && self.is_valid()
    }

    /// Adds `successor`. `newest` has the newest key so far, which is trusted until `retired`.
    pub fn push(&mut self, newest: &dyn Signer, successor: Key, retired: u64) {
        self.links.push(Signed::new(&Link { key: successor, retired }, newest));
    }

    /// The part that begins with `key`.
    pub fn since(&self, key: &[u8]) -> Option<Self> {
        let position = self.keys().iter().position(|found| found == key)?;
        Some(Self { first: key.to_vec(), links: self.links[position..].to_vec() })
    }
}

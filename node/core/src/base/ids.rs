//! Identities of peers, connections and documents. Constructors validate, so every value is well-formed.

pub use peat_names::FILE_COLLECTION;
pub use peat_names::hold::partition_of;
use sha2::{Digest as _, Sha256};
use std::fmt;
use std::sync::Arc;

/// A node of the mesh: its Ed25519 public key, which is also its Iroh endpoint id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerId(pub [u8; 32]);

impl PeerId {
    /// Reads 64 hexadecimal digits of either case.
    ///
    /// # Errors
    /// [`NameError::PeerId`] for any other text.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        let digits: Vec<u8> =
            text.chars().map(|c| c.to_digit(16).map(|d| d as u8)).collect::<Option<_>>().ok_or(NameError::PeerId)?;
        if digits.len() != 64 {
            return Err(NameError::PeerId);
        }
        let mut bytes = [0; 32];
        for (byte, pair) in bytes.iter_mut().zip(digits.chunks_exact(2)) {
            *byte = pair[0] << 4 | pair[1];
        }
        Ok(Self(bytes))
    }

    /// The first ten digits, for logs.
    pub fn short(&self) -> String {
        self.to_string()[..10].to_owned()
    }
}

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PeerId({})", self.short())
    }
}

/// A connection, numbered by the transport. Numbers are never reused within a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct ConnId(pub u64);

/// A request of a caller, numbered by the driver. Numbers are never reused within a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// A checked collection name: 1 to 255 bytes of UTF-8 without control characters and without `:`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Collection(Arc<str>);

impl Collection {
    /// Longest name in bytes.
    pub const MAX_BYTES: usize = 255;

    /// Checks `name`.
    ///
    /// # Errors
    /// [`NameError::Collection`] with what is wrong.
    pub fn parse(name: &str) -> Result<Self, NameError> {
        let wrong = match name {
            "" => "is empty",
            _ if name.len() > Self::MAX_BYTES => "is longer than 255 bytes",
            _ if name.chars().any(char::is_control) => "has a control character",
            _ if name.contains(':') => "has a `:`",
            _ => return Ok(Self(name.into())),
        };
        Err(NameError::Collection(wrong))
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The collection of policies. The id of a document in it is the collection that the policy is for. Applications cannot
/// write to it.
pub const POLICY_COLLECTION: &str = "peat.collections";

/// The collection of the nodes' addresses. The id of a document in it is the endpoint id of its node. Applications cannot
/// write to it.
pub const ADDRESS_COLLECTION: &str = "peat.addresses";

/// The collection in which nodes record the attachments that they send and get. Applications cannot write to it.
pub const RECEIPT_COLLECTION: &str = "peat.receipts";

pub use peat_names::DELIVERY_COLLECTION;
use peat_names::disk::DiskPriority;

/// Whether `collection` has documents of the nodes themselves.
pub fn is_reserved(collection: &str) -> bool {
    is_plain(collection)
        || matches!(collection, RECEIPT_COLLECTION | DELIVERY_COLLECTION | peat_names::STORE_COLLECTION)
}

/// Whether the documents of `collection` are never encrypted, because nodes without the key need them.
pub fn is_plain(collection: &str) -> bool {
    matches!(collection, POLICY_COLLECTION | ADDRESS_COLLECTION | FILE_COLLECTION)
}

/// Whether a node with a full disk takes documents of `collection`. They are few, and a policy may free space.
pub(crate) fn is_essential(collection: &str) -> bool {
    matches!(collection, POLICY_COLLECTION | ADDRESS_COLLECTION)
}

/// See [`DiskPriority::Deferred`].
pub(crate) fn is_deferred(key: &Key) -> bool {
    DiskPriority::of(key.collection(), key.doc_id()) == DiskPriority::Deferred
}

/// See [`DiskPriority::Releasing`].
pub fn releases_space(key: &Key) -> bool {
    DiskPriority::of(key.collection(), key.doc_id()) == DiskPriority::Releasing
}

/// Stands for the collections, or the partitions, that are not named. No name has a `:`.
pub(crate) const OTHER: &str = ":";

/// A document key: collection and id, joined by a NUL byte.
///
/// Byte order equals the order of (collection, id), because collection names contain no control characters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    text: Arc<str>,
    /// Derived from `text`, and cached because every lookup in the index starts with it.
    short_hash: u32,
}

impl Key {
    /// Longest document id in bytes.
    pub const MAX_ID_BYTES: usize = 1024;

    /// Checks a document id of 1 to 1024 bytes of UTF-8 without NUL.
    ///
    /// # Errors
    /// [`NameError::DocumentId`] with what is wrong.
    pub fn new(collection: &Collection, doc_id: &str) -> Result<Self, NameError> {
        let wrong = match doc_id {
            "" => "is empty",
            _ if doc_id.len() > Self::MAX_ID_BYTES => "is longer than 1024 bytes",
            _ if doc_id.contains('\0') => "has a NUL",
            _ => return Ok(Self::from_text(format!("{}\0{doc_id}", collection.as_str()))),
        };
        Err(NameError::DocumentId(wrong))
    }

    fn from_text(text: String) -> Self {
        let hash = Sha256::digest(&text);
        Self { text: text.into(), short_hash: u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]) }
    }

    /// Decodes the output of [`Key::as_bytes`], from disk or from a peer.
    ///
    /// # Errors
    /// [`NameError`] if a part is invalid or the separator is missing.
    pub fn decode(bytes: &[u8]) -> Result<Self, NameError> {
        let text = std::str::from_utf8(bytes).map_err(|_| NameError::DocumentId("is not UTF-8"))?;
        let (collection, id) = text.split_once('\0').ok_or(NameError::DocumentId("is missing"))?;
        Self::new(&Collection::parse(collection)?, id)
    }

    /// `collection`, NUL, `doc_id`: the key in the store and in the protocol.
    pub fn as_bytes(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// First four bytes of its SHA-256.
    pub(crate) const fn short_hash(&self) -> u32 {
        self.short_hash
    }

    /// First two bytes of its SHA-256: the leaf in the tree of [`crate::sync::digest`], equal on all nodes.
    pub(crate) const fn leaf(&self) -> u16 {
        (self.short_hash >> 16) as u16
    }

    /// A bound that sorts before every key in `leaf`. It is not the key of a document.
    pub(crate) fn lowest(leaf: u16) -> Self {
        Self { text: Arc::from(""), short_hash: u32::from(leaf) << 16 }
    }

    /// A bound that sorts before every key whose bytes begin with `text`, and after all that are less.
    pub(crate) fn bound(text: &str) -> Self {
        Self { text: text.into(), short_hash: 0 }
    }

    /// Common prefix of the keys of all documents in `collection`.
    pub fn prefix(collection: &Collection) -> Vec<u8> {
        let mut prefix = collection.as_str().as_bytes().to_vec();
        prefix.push(0);
        prefix
    }

    /// The collection's name.
    pub fn collection(&self) -> &str {
        self.text.split_once('\0').map_or("", |(collection, _)| collection)
    }

    /// The document's id.
    pub fn doc_id(&self) -> &str {
        self.text.split_once('\0').map_or("", |(_, id)| id)
    }

    /// The document's [partition](crate::hold).
    pub fn partition(&self) -> &str {
        self.text.split_once('\0').map_or("", |(collection, id)| partition_of(collection, id))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.collection(), self.doc_id())
    }
}

/// An invalid name or id. The text names the field and the reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// Rule of [`Collection::parse`].
    #[error("collection {0}")]
    Collection(&'static str),
    /// Rule of [`Key::new`].
    #[error("doc_id {0}")]
    DocumentId(&'static str),
    /// Rule of [`PeerId::parse`].
    #[error("endpoint_id is not 64 hexadecimal digits")]
    PeerId,
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The key of a document whose collection does not matter.
    pub(crate) fn key(id: &str) -> Key {
        Key::new(&Collection::parse("c").unwrap(), id).unwrap()
    }

    #[test]
    fn key_allows_colon_in_id_but_not_in_collection() {
        let agents = Collection::parse("agents").unwrap();
        let key = Key::new(&agents, "a:b/c").unwrap();
        assert_eq!((key.collection(), key.doc_id()), ("agents", "a:b/c"));
        assert_eq!(Key::decode(key.as_bytes()).unwrap(), key);
        assert_eq!(Collection::parse("a:b"), Err(NameError::Collection("has a `:`")));
    }

    #[test]
    fn names_are_limited_in_length() {
        let longest = Collection::parse(&"c".repeat(255)).unwrap();
        assert!(Collection::parse(&"c".repeat(256)).is_err());
        assert!(Key::new(&longest, &"d".repeat(1024)).is_ok());
        assert!(Key::new(&longest, &"d".repeat(1025)).is_err());
        assert!(Key::new(&longest, "").is_err());
        assert!(Key::new(&longest, "a\0b").is_err());
        assert!(Collection::parse("a\nb").is_err());
    }

    #[test]
    fn peer_id_round_trips_through_text() {
        let id = PeerId([0xa7; 32]);
        assert_eq!(PeerId::parse(&id.to_string()), Ok(id));
        assert_eq!(PeerId::parse("a7"), Err(NameError::PeerId));
        assert_eq!(PeerId::parse(&"é".repeat(32)), Err(NameError::PeerId));
    }
}

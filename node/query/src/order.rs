//! The order of a list, and the place of a document in it.

use super::key::{self, MISSING};
use super::path::FieldPath;
use super::time::is_time;
use peat_node_core::docs::value::{Map, Value};

/// Stands for [`MISSING`] in a descending list, where such documents come last too.
const MISSING_FIRST: u8 = 0;

/// By a field if there is one, and then by id.
#[derive(Debug, Clone, Default)]
pub struct Order {
    /// Documents without it come last in both directions.
    pub field: Option<FieldPath>,
    /// Reverses both.
    pub is_descending: bool,
    /// Whether strings in the field sort as their lower case does.
    pub ignores_case: bool,
}

/// The place of a document. Ranks ascend in the order of their list.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// The key of the field, the id and a zero. In a descending list, all bits are inverted.
    bytes: Vec<u8>,
    key_length: usize,
}

impl Order {
    /// The place of the document with this id.
    pub fn rank(&self, document: &Map, id: &str) -> Rank {
        let key = self
            .field
            .as_ref()
            .map(|field| field.find(document).map_or_else(|| vec![MISSING], |value| self.key_of(&value)));
        self.place(key.unwrap_or_default(), Some(id.as_bytes()))
    }

    /// The sort key of `value`. A time keeps its case, so that it is still sorted as a time.
    fn key_of(&self, value: &Value) -> Vec<u8> {
        match value {
            Value::String(text) if self.ignores_case && !is_time(text) => key::of(&Value::String(text.to_lowercase())),
            other => key::of(other),
        }
    }

    /// Without an id, it comes before all documents whose key begins with `key`.
    pub(super) fn place(&self, mut key: Vec<u8>, id: Option<&[u8]>) -> Rank {
        if self.is_descending && key == [MISSING] {
            key[0] = MISSING_FIRST;
        }
        let key_length = key.len();
        if let Some(id) = id {
            key.extend(id);
            key.push(0);
        }
        Rank { bytes: self.directed(key), key_length }
    }

    /// The key of a rank, and its id with the zero.
    pub(super) fn parts(&self, rank: &Rank) -> (Vec<u8>, Vec<u8>) {
        let mut key = self.directed(rank.bytes.clone());
        let id = key.split_off(rank.key_length);
        (if key == [MISSING_FIRST] { vec![MISSING] } else { key }, id)
    }

    fn directed(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        if self.is_descending {
            bytes.iter_mut().for_each(|byte| *byte = !*byte);
        }
        bytes
    }
}

impl Rank {
    /// Bytes that sort as ranks do.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// For a page token.
    pub fn encode(&self) -> Vec<u8> {
        [&(self.key_length as u32).to_be_bytes(), self.as_bytes()].concat()
    }

    /// Reads the result of [`Rank::encode`].
    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let (length, bytes) = encoded.split_first_chunk()?;
        let key_length = u32::from_be_bytes(*length) as usize;
        (key_length < bytes.len()).then(|| Self { bytes: bytes.to_vec(), key_length })
    }
}

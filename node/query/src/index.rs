//! The definition of an index, and the entries that it has for a document.
//!
//! An entry is the key of each field, the id, a zero, and the length of each key. So entries sort by their fields and
//! then by id. If the first field is a list, each of its elements has an entry too.

use super::key::{self, Key, MISSING};
use super::path::FieldPath;
use super::projection::Projection;
use peat_node_core::docs::{Document, encrypted};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

/// Most indexes of a collection, and most fields of one: each costs time in every write.
const MAX_INDEXES: usize = 8;
const MAX_FIELDS: usize = 4;

/// Longer keys are cut. The index then finds more documents than match, and the query reads those to decide.
pub(super) const MAX_KEY_BYTES: usize = 128;

/// Begins the entries of elements, and those that count encrypted documents.
pub(super) const ELEMENT: u8 = 0x10;
const UNDECRYPTED: u8 = 0x11;

/// The indexes of a collection are a document beside its policy, so that a change of one never undoes a change of the
/// other. Its id is the collection and this.
pub const INDEXES_SUFFIX: &str = ":indexes";

/// Their member in that document.
const MEMBER: &str = "indexes";

/// An entry of an index.
pub type Entry = Vec<u8>;

/// The fields of an index.
#[derive(Debug)]
pub struct Index {
    pub(super) fields: Vec<FieldPath>,
    projection: Projection,
}

/// Indexes that a collection cannot have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidIndex(String);

impl Index {
    /// Checks the indexes that an application sets, each as its paths. Repeated ones count once.
    ///
    /// # Errors
    /// [`InvalidIndex`].
    pub fn list(indexes: Vec<Vec<String>>) -> Result<Vec<Self>, InvalidIndex> {
        if indexes.len() > MAX_INDEXES {
            return Err(InvalidIndex(format!("there are {} indexes, over the limit of {MAX_INDEXES}", indexes.len())));
        }
        let mut seen = BTreeSet::new();
        let new = indexes.iter().enumerate().filter(|(_, paths)| seen.insert(*paths));
        new.map(|(at, paths)| Self::new(paths).map_err(|fault| InvalidIndex(format!("index {at}: {fault}")))).collect()
    }

    fn new(paths: &[String]) -> Result<Self, String> {
        if !(1..=MAX_FIELDS).contains(&paths.len()) || BTreeSet::from_iter(paths).len() < paths.len() {
            return Err("it needs one to four different paths".to_owned());
        }
        if paths.iter().any(|path| path.split('/').any(|name| name == "*")) {
            return Err("a path has a *: name one field, or a list to find its elements".to_owned());
        }
        let fields = paths.iter().map(|path| FieldPath::parse(path).map_err(|fault| format!("a path {fault}")));
        let fields = fields.collect::<Result<Vec<_>, _>>()?;
        Ok(Self { projection: Projection::new(&fields), fields })
    }

    /// The indexes in their document, without those that only a newer release knows.
    pub fn from_document(document: &Document) -> Vec<Self> {
        let member = document.get(MEMBER);
        let listed = member.as_ref().and_then(Value::as_array).into_iter().flatten();
        let index = |paths: &Value| Self::new(&serde_json::from_value::<Vec<String>>(paths.clone()).ok()?).ok();
        listed.filter_map(index).take(MAX_INDEXES).collect()
    }

    /// The document with these indexes.
    pub fn to_document(indexes: &[Self]) -> Document {
        Document::from_map([(MEMBER.to_owned(), indexes.iter().map(Self::paths).collect())].into_iter().collect())
    }

    /// Its fields as JSON Pointers.
    pub fn paths(&self) -> Vec<String> {
        self.fields.iter().map(FieldPath::to_string).collect()
    }

    /// The entries of a document, given as JSON or as ciphertext.
    pub fn entries(&self, id: &str, json: &str) -> BTreeSet<Entry> {
        let document = self.projection.read(json);
        let key = |field: &FieldPath| field.find(&document).map_or_else(|| vec![MISSING], |value| cut(key::of(&value)));
        let keys = Vec::from_iter(self.fields.iter().map(key));
        let entry = |first: &[u8]| {
            let keys = [first].into_iter().chain(keys[1..].iter().map(Vec::as_slice));
            let bytes = keys.clone().flatten().chain(id.as_bytes()).copied();
            bytes.chain([0]).chain(keys.map(|key| key.len() as u8)).collect()
        };
        let first = self.fields[0].find(&document).unwrap_or_default();
        let first = first.opened();
        let elements = first.as_array().into_iter().flatten();
        let elements = elements.map(|element| entry(&[&[ELEMENT], &cut(key::of(element))[..]].concat()));
        let undecrypted = json.starts_with(encrypted::PREFIX).then(|| entry(&[UNDECRYPTED]));
        elements.chain(undecrypted).chain([entry(&keys[0])]).collect()
    }

    /// The range with one entry for each document that the node cannot decrypt.
    pub fn undecrypted() -> Range<Entry> {
        vec![UNDECRYPTED]..vec![UNDECRYPTED + 1]
    }

    /// The lengths of the keys of an entry, and its id.
    pub(super) fn split<'a>(&self, entry: &'a [u8]) -> (&'a [u8], &'a [u8]) {
        let (rest, lengths) = entry.split_at(entry.len() - self.fields.len());
        (lengths, &rest[lengths.iter().map(|length| usize::from(*length)).sum()..rest.len() - 1])
    }
}

impl PartialEq for Index {
    fn eq(&self, other: &Self) -> bool {
        self.fields == other.fields
    }
}

/// Its paths, joined by commas.
impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.paths().join(","))
    }
}

pub(super) fn cut(mut key: Key) -> Key {
    key.truncate(MAX_KEY_BYTES);
    key
}

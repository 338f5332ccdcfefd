//! The clauses of a query, and which documents match them.

use super::key::{self, Key};
use super::path::FieldPath;
use peat_node_core::docs::value::{Map, Value};
use std::ops::Range;

/// A parsed query. It compares the sort keys of values, so `1` equals `1.0`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Query {
    /// The field has one of the keys, which are sorted.
    In(FieldPath, Vec<Key>),
    /// The field has a key in the range.
    Range(FieldPath, Range<Key>),
    /// The field is a list, and one of its elements has the key.
    Contains(FieldPath, Key),
    /// All clauses match. True without clauses.
    And(Vec<Self>),
    /// At least one clause matches. False without clauses.
    Or(Vec<Self>),
    /// The clause does not match.
    Not(Box<Self>),
}

impl Query {
    /// Whether a document matches. Deletes are not documents: callers send every delete.
    pub fn matches(&self, document: &Map) -> bool {
        match self {
            Self::In(path, keys) => path.any(document, &mut |found| keys.binary_search(&key::of(found)).is_ok()),
            Self::Range(path, keys) => path.any(document, &mut |found| keys.contains(&key::of(found))),
            Self::Contains(path, key) => {
                let has_key = |list: &Vec<Value>| list.iter().any(|element| key::of(element) == *key);
                path.any(document, &mut |found| found.opened().as_array().is_some_and(has_key))
            }
            Self::And(clauses) => clauses.iter().all(|clause| clause.matches(document)),
            Self::Or(clauses) => clauses.iter().any(|clause| clause.matches(document)),
            Self::Not(clause) => !clause.matches(document),
        }
    }

    /// The fields that [`Query::matches`] looks at.
    pub fn paths(&self) -> Vec<&FieldPath> {
        match self {
            Self::In(path, _) | Self::Range(path, _) | Self::Contains(path, _) => vec![path],
            Self::And(clauses) | Self::Or(clauses) => clauses.iter().flat_map(Self::paths).collect(),
            Self::Not(clause) => clause.paths(),
        }
    }
}

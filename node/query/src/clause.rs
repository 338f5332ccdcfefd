//! The clauses of a query, and which documents match them.

use super::order::compare;
use super::path::FieldPath;
use serde_json::{Map, Value};
use std::cmp::Ordering;
use std::ops::RangeInclusive;

/// A parsed query.
#[derive(Debug, Clone, PartialEq)]
pub enum Query {
    /// The field exists.
    Exists(FieldPath),
    /// The field equals one of the values, which are sorted. Numbers compare by value, so `1` equals `1.0`.
    In(FieldPath, Vec<Value>),
    /// Field and value are both numbers or both strings, and the field's order against the value is in the range.
    Compare(FieldPath, RangeInclusive<Ordering>, Value),
    /// All clauses match. True without clauses.
    And(Vec<Self>),
    /// At least one clause matches. False without clauses.
    Or(Vec<Self>),
    /// The clause does not match.
    Not(Box<Self>),
}

impl Query {
    /// Whether a document matches. Deletes are not documents: callers send every delete.
    pub fn matches(&self, document: &Map<String, Value>) -> bool {
        match self {
            Self::Exists(path) => path.find(document).is_some(),
            Self::In(path, values) => {
                path.find(document).is_some_and(|found| values.binary_search_by(|value| compare(value, found)).is_ok())
            }
            Self::Compare(path, wanted, value) => path.find(document).is_some_and(|found| {
                let is_comparable =
                    (found.is_number() && value.is_number()) || (found.is_string() && value.is_string());
                is_comparable && wanted.contains(&compare(found, value))
            }),
            Self::And(clauses) => clauses.iter().all(|clause| clause.matches(document)),
            Self::Or(clauses) => clauses.iter().any(|clause| clause.matches(document)),
            Self::Not(clause) => !clause.matches(document),
        }
    }

    /// The fields that [`Query::matches`] looks at.
    pub fn paths(&self) -> Vec<&FieldPath> {
        match self {
            Self::Exists(path) | Self::In(path, _) | Self::Compare(path, ..) => vec![path],
            Self::And(clauses) | Self::Or(clauses) => clauses.iter().flat_map(Self::paths).collect(),
            Self::Not(clause) => clause.paths(),
        }
    }
}

//! Counts the documents that match a query, and adds up their fields: in all, or for each value of a field.

use super::clause::Query;
use super::key::{self, Key, MISSING};
use super::parse::{QueryError, parse_field, parse_single_field};
use super::path::FieldPath;
use super::projection::Projection;
use peat_node_core::docs::value::Value;
use serde_json::Number;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Most fields that one request adds up.
const MAX_SUMS: usize = 16;

/// Most memory of all groups. That is about 10,000 groups with short values and one sum.
pub const MAX_GROUP_BYTES: usize = 2 << 20;

/// The memory of a group without its value and sums.
const GROUP_BYTES: usize = 128;

/// The values of `group_by` do not fit into an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("group_by has more than {0} different values, which do not fit into an answer: narrow the query")]
pub struct TooManyGroups(usize);

/// The result for one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Totals {
    /// The value of its documents as JSON. None if they lack the field, or if there are no groups.
    pub value: Option<String>,
    /// The number of its documents.
    pub count: u64,
    /// A JSON number for each field.
    pub sums: Vec<String>,
}

/// A sum whose integers are exact, and whose other numbers gather no rounding errors (Neumaier, 1974).
#[derive(Debug, Clone, Copy, Default)]
struct Sum {
    integers: i128,
    doubles: f64,
    lost: f64,
}

impl Sum {
    fn add(&mut self, number: &Number) {
        match number.as_i128() {
            Some(integer) => self.integers = self.integers.saturating_add(integer),
            None => self.add_double(number.as_f64().unwrap_or_default()),
        }
    }

    fn add_double(&mut self, double: f64) {
        let sum = self.doubles + double;
        self.lost +=
            if self.doubles.abs() >= double.abs() { self.doubles - sum + double } else { double - sum + self.doubles };
        self.doubles = sum;
    }

    /// None beyond the range of a double.
    fn to_json(mut self) -> Option<String> {
        if self.doubles + self.lost == 0.0 {
            return Some(self.integers.to_string());
        }
        self.add_double(self.integers as f64);
        Number::from_f64(self.doubles + self.lost).map(|number| number.to_string())
    }
}

#[derive(Debug)]
struct Group {
    value: Option<String>,
    count: u64,
    sums: Vec<Sum>,
}

/// The totals of the documents so far.
#[derive(Debug)]
pub struct Aggregation {
    query: Query,
    group_by: Option<FieldPath>,
    sums: Vec<FieldPath>,
    projection: Projection,
    groups: BTreeMap<Key, Group>,
    bytes: usize,
}

impl Aggregation {
    /// `group_by` and each of `sums` is a top-level name or a JSON Pointer. An empty `group_by` makes one group.
    ///
    /// # Errors
    /// [`QueryError`] for an invalid field, or too many.
    pub fn new(query: Query, group_by: &str, sums: &[String]) -> Result<Self, QueryError> {
        if sums.len() > MAX_SUMS {
            return Err(QueryError(format!("sum has {} fields, over the limit of {MAX_SUMS}", sums.len())));
        }
        let group_by = (!group_by.is_empty()).then(|| parse_single_field(group_by, "group_by")).transpose()?;
        let sums = sums.iter().enumerate().map(|(index, field)| parse_field(field, &format!("sum[{index}]")));
        let sums = sums.collect::<Result<Vec<_>, _>>()?;
        let projection = Projection::new(query.paths().into_iter().chain(&group_by).chain(&sums));
        let mut groups = BTreeMap::new();
        if group_by.is_none() {
            groups.insert(vec![MISSING], Group { value: None, count: 0, sums: vec![Sum::default(); sums.len()] });
        }
        Ok(Self { query, group_by, sums, projection, groups, bytes: 0 })
    }

    /// Adds a document, if it matches.
    ///
    /// # Errors
    /// [`TooManyGroups`].
    pub fn add(&mut self, json: &str) -> Result<(), TooManyGroups> {
        let fields = self.projection.read(json);
        if !self.query.matches(&fields) {
            return Ok(());
        }
        let value = self.group_by.as_ref().and_then(|field| field.find(&fields));
        let count = self.groups.len();
        let group = match self.groups.entry(value.as_deref().map_or_else(|| vec![MISSING], key::of)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let value = value.as_deref().map(Value::to_string);
                let text_bytes = new.key().len() + value.as_ref().map_or(0, String::len);
                self.bytes += GROUP_BYTES + text_bytes + self.sums.len() * size_of::<Sum>();
                if self.bytes > MAX_GROUP_BYTES {
                    return Err(TooManyGroups(count));
                }
                new.insert(Group { value, count: 0, sums: vec![Sum::default(); self.sums.len()] })
            }
        };
        group.count += 1;
        for (field, sum) in self.sums.iter().zip(&mut group.sums) {
            field.any(&fields, &mut |found| {
                if let Value::Number(number) = found {
                    sum.add(number);
                }
                false
            });
        }
        Ok(())
    }

    /// The groups, in the order of their values.
    ///
    /// # Errors
    /// [`QueryError`] if a sum is no JSON number.
    pub fn finish(self) -> Result<Vec<Totals>, QueryError> {
        let totals = |Group { value, count, sums }| {
            let to_json = |(index, sum): (usize, Sum)| {
                sum.to_json().ok_or_else(|| QueryError(format!("sum[{index}] is beyond the range of a double")))
            };
            Ok(Totals { value, count, sums: sums.into_iter().enumerate().map(to_json).collect::<Result<_, _>>()? })
        };
        self.groups.into_values().map(totals).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals(group_by: &str, sum: &str, documents: &[&str]) -> Vec<String> {
        let mut aggregation = Aggregation::new(Query::And(Vec::new()), group_by, &[sum.to_owned()]).unwrap();
        documents.iter().for_each(|json| aggregation.add(json).unwrap());
        let text = |it: Totals| format!("{} {} {}", it.value.unwrap_or_default(), it.count, it.sums[0]);
        aggregation.finish().unwrap().into_iter().map(text).collect()
    }

    #[test]
    fn sums_are_exact_and_skip_what_is_no_number() {
        assert_eq!(totals("", "n", &[]), [" 0 0"]);
        assert_eq!(totals("", "n", &[r#"{"n":0.1}"#; 10]), [" 10 1.0"]);
        let large = r#"{"n":18446744073709551615}"#;
        assert_eq!(totals("", "n", &[large, large, r#"{"n":"7"}"#, "{}"]), [" 4 36893488147419103230"]);
    }

    #[test]
    fn groups_are_by_value_and_sums_reach_into_lists_and_members() {
        let documents = [
            r#"{"deck":2,"lines":[{"n":1},{"n":2}]}"#,
            r#"{"lines":{"a":{"n":0.5}}}"#,
            r#"{"deck":2.0,"lines":{"a":{"n":4},"b":{}}}"#,
            r#"{"deck":1}"#,
        ];
        assert_eq!(totals("deck", "/lines/*/n", &documents), ["1 1 0", "2 2 7", " 1 0.5"]);
    }

    #[test]
    fn too_many_groups_are_refused() {
        let mut aggregation = Aggregation::new(Query::And(Vec::new()), "n", &[]).unwrap();
        let refused = (0..100_000).position(|n| aggregation.add(&format!(r#"{{"n":{n}}}"#)).is_err());
        assert!(refused.is_some_and(|count| count > 10_000), "{refused:?}");
    }
}

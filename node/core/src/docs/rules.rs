//! Merge rules that an application chooses for the fields of a collection. They are part of its policy document.

use super::{Document, path};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Most rules of a collection: a write compares every field with each.
const MAX_RULES: usize = 64;

/// Nodes that were apart may each have added so many.
const MAX_MERGED_RULES: usize = 4 * MAX_RULES;

/// Their member in a policy document.
pub(crate) const MEMBER: &str = "merge_rules";

/// How concurrent writes of a field merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// An object or a list is one value: the later write replaces the other.
    Whole,
    /// A list has each value once, and merges by its elements even if they are numbers.
    Set,
    /// An integer to which the increments of all nodes add up.
    Counter,
}

const NAMES: [(Rule, &str); 3] = [(Rule::Whole, "WHOLE"), (Rule::Set, "SET"), (Rule::Counter, "COUNTER")];

/// Rules by path: a JSON Pointer in which `*` stands for any one name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rules(Arc<[(String, Rule)]>);

/// Rules that a collection cannot have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRules {
    /// There are too many.
    #[error("there are {0} rules, over the limit of {MAX_RULES}")]
    Count(usize),
    /// The path of the rule with this index is invalid.
    #[error("the path of rule {0} is not a JSON Pointer such as /stock/count, or is too long")]
    Path(usize),
    /// Two rules apply to one field.
    #[error("{0:?} and {1:?} overlap: a field has one rule, and none inside it")]
    Overlap(String, String),
}

/// A write that the rules or the present value of a field do not allow.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// An increment of a field that is no counter.
    #[error("{0:?} has no merge rule COUNTER on this node: set one with SetCollectionConfig")]
    NoCounter(String),
    /// Rules or an increment for a document that does not merge by field.
    #[error("documents of this collection are last-writer-wins, so they have no merge rules or counters")]
    Replaced,
    /// Rules or an update on a node that encrypts documents.
    #[error(
        "this node encrypts documents, so they are last-writer-wins: they have no merge rules, increments or appends"
    )]
    Encrypted,
    /// The field, or one around it, has another type.
    #[error("{path:?} is not {wanted}")]
    Type {
        /// The field.
        path: String,
        /// The type that the write needs.
        wanted: &'static str,
    },
    /// A counter would leave its range.
    #[error("the counter {0:?} would not fit into a signed integer of 64 bits")]
    Overflow(String),
    /// A set with two equal elements.
    #[error("{0:?} has the merge rule SET, and would have an element twice")]
    Duplicate(String),
}

/// Whether two paths may name one field, or one inside the other.
pub fn overlap(one: &str, other: &str) -> bool {
    one.split('/').zip(other.split('/')).all(|(a, b)| a == b || a == "*" || b == "*")
}

impl Rules {
    /// Checks rules that an application sets.
    ///
    /// # Errors
    /// [`InvalidRules`].
    pub fn new(mut rules: Vec<(String, Rule)>) -> Result<Self, InvalidRules> {
        if rules.len() > MAX_RULES {
            return Err(InvalidRules::Count(rules.len()));
        }
        if let Some(index) = rules.iter().position(|(path, _)| path::depth(path).is_none()) {
            return Err(InvalidRules::Path(index));
        }
        rules.sort_by(|(one, _), (other, _)| one.cmp(other));
        for (index, (path, _)) in rules.iter().enumerate() {
            if let Some((other, _)) = rules[..index].iter().find(|(other, _)| overlap(path, other)) {
                return Err(InvalidRules::Overlap(other.clone(), path.clone()));
            }
        }
        Ok(Self(rules.into()))
    }

    /// These rules, with those of `wanted` at `paths`. Only what that adds is checked, because a merge may have left rules
    /// that overlap, or too many.
    ///
    /// # Errors
    /// [`InvalidRules`].
    pub fn with(&self, paths: &BTreeSet<String>, wanted: &Self) -> Result<Self, InvalidRules> {
        let kept = self.iter().filter(|(path, _)| !paths.contains(path));
        let mut rules: Vec<_> = kept.chain(wanted.iter().filter(|(path, _)| paths.contains(path))).cloned().collect();
        if rules.len() > MAX_RULES.max(self.0.len()) {
            return Err(InvalidRules::Count(rules.len()));
        }
        rules.sort_by(|(one, _), (other, _)| one.cmp(other));
        for (path, _) in rules.iter().filter(|rule| !self.0.contains(rule)) {
            if let Some((other, _)) = rules.iter().find(|(other, _)| other != path && overlap(path, other)) {
                return Err(InvalidRules::Overlap(other.clone(), path.clone()));
            }
        }
        Ok(Self(rules.into()))
    }

    /// The rules in a policy document, without those that only a newer release knows.
    pub fn of_policy(policy: &Document) -> Self {
        let members = policy.as_map().get(MEMBER).and_then(Value::as_object).into_iter().flatten();
        let rule = |name: &Value| NAMES.into_iter().find(|(_, known)| name == known).map(|(rule, _)| rule);
        Self(members.filter_map(|(path, name)| Some((path.clone(), rule(name)?))).take(MAX_MERGED_RULES).collect())
    }

    /// The policy document with these rules.
    pub fn add_to(&self, policy: Document) -> Document {
        let name = |rule: &Rule| NAMES.into_iter().find(|(known, _)| known == rule).map(|(_, name)| name);
        let rules: Map<_, _> = self.iter().map(|(path, rule)| (path.clone(), name(rule).into())).collect();
        let mut members = policy.into_map();
        members.extend((!rules.is_empty()).then(|| (MEMBER.to_owned(), rules.into())));
        Document::from_map(members)
    }

    /// The merge patch that gives a policy these rules at `paths`, and removes those that they lack.
    pub fn patch<'a>(&self, paths: impl Iterator<Item = &'a str>) -> Map<String, Value> {
        let all = self.add_to(Document::default());
        let rule = |path: &str| all.as_map().get(MEMBER).and_then(|rules| rules.get(path)).cloned().unwrap_or_default();
        let rules: Map<_, _> = paths.map(|path| (path.to_owned(), rule(path))).collect();
        (!rules.is_empty()).then(|| (MEMBER.to_owned(), rules.into())).into_iter().collect()
    }

    /// Each path with its rule.
    pub fn iter(&self) -> impl Iterator<Item = &(String, Rule)> {
        self.0.iter()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The rule of the field at `path`.
    pub(super) fn at(&self, path: &str) -> Option<Rule> {
        let matches = |pattern: &str| {
            let mut names = path.split('/');
            let is_prefix =
                pattern.split('/').all(|wanted| names.next().is_some_and(|name| wanted == name || wanted == "*"));
            is_prefix && names.next().is_none()
        };
        self.iter().find(|(pattern, _)| matches(pattern)).map(|(_, rule)| *rule)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(paths: &[&str]) -> Result<Rules, InvalidRules> {
        Rules::new(paths.iter().zip(NAMES.iter().cycle()).map(|(path, (rule, _))| ((*path).into(), *rule)).collect())
    }

    #[test]
    fn star_stands_for_exactly_one_name() {
        let rules = rules(&["/crew/*/dose", "/a~1b", "/count"]).unwrap();
        let found =
            ["/crew/ann/dose", "/a~1b", "/count", "/crew/dose", "/crew/a/b/dose", "/count/x"].map(|at| rules.at(at));
        assert_eq!(found, [Some(Rule::Whole), Some(Rule::Set), Some(Rule::Counter), None, None, None]);
        assert_eq!(Rules::of_policy(&rules.add_to(Document::default())), rules);
    }

    #[test]
    fn invalid_and_overlapping_paths_are_refused() {
        for path in ["", "count", "/a~b"] {
            assert_eq!(rules(&["/fine", path]), Err(InvalidRules::Path(1)));
        }
        for pair in [["/a", "/a"], ["/a", "/a/b"], ["/*/b", "/a/*"]] {
            assert_eq!(rules(&pair), Err(InvalidRules::Overlap(pair[0].into(), pair[1].into())));
        }
        assert_eq!(rules(&["/a"; 65]), Err(InvalidRules::Count(65)));
    }
}

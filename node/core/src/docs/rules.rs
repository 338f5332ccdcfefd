//! Merge rules that an application chooses for the fields of a collection. They are part of its policy document.

use super::{Document, path};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The longest key of an element of a keyed list. It is part of the path of each field, which has a limit too.
pub(super) const MAX_KEY_BYTES: usize = 400;

/// Most rules of a collection: a write compares every field with each.
const MAX_RULES: usize = 64;

/// Nodes that were apart may each have added so many.
const MAX_MERGED_RULES: usize = 4 * MAX_RULES;

/// Their member in a policy document.
pub(crate) const MEMBER: &str = "merge_rules";

/// How concurrent writes of a field merge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rule {
    /// An object or a list is one value: the later write replaces the other.
    Whole,
    /// A list has each value once, and merges by its elements even if they are numbers.
    Set,
    /// An integer to which the increments of all nodes add up.
    Counter,
    /// A list whose elements are known by the field at this JSON Pointer, and merge by their fields.
    Keyed(Arc<str>),
}

const NAMES: [(Rule, &str); 3] = [(Rule::Whole, "WHOLE"), (Rule::Set, "SET"), (Rule::Counter, "COUNTER")];

/// Stands before the key of [`Rule::Keyed`].
const KEYED: &str = "KEYED:";

impl Rule {
    fn name(&self) -> String {
        match self {
            Self::Keyed(pointer) => format!("{KEYED}{pointer}"),
            Self::Whole | Self::Set | Self::Counter => {
                NAMES.iter().filter(|(known, _)| known == self).map(|(_, name)| *name).collect()
            }
        }
    }

    fn of_name(name: &str) -> Option<Self> {
        match name.strip_prefix(KEYED) {
            Some(pointer) => path::depth(pointer).map(|_| Self::Keyed(pointer.into())),
            None => NAMES.into_iter().find(|(_, known)| name == *known).map(|(rule, _)| rule),
        }
    }
}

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
    /// The key of the rule with this index is invalid.
    #[error("the key of rule {0} is not a JSON Pointer such as /sku, or is too long")]
    Key(usize),
    /// Two rules apply to one field.
    #[error(
        "{0:?} and {1:?} overlap: a field can have only one merge rule, and the fields inside it none. Remove one of the two"
    )]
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
    /// An element of a keyed list without a key.
    #[error("{element:?} has no string or integer at {pointer:?}, which the merge rule KEYED names as its key")]
    NoKey {
        /// Its path.
        element: String,
        /// The key of the rule.
        pointer: String,
    },
    /// An element of a keyed list whose key is too long.
    #[error(
        "the key of {element:?} at {pointer:?} has more than {} bytes: shorten it, or name another field in the merge \
         rule KEYED",
        MAX_KEY_BYTES
    )]
    LongKey {
        /// Its path.
        element: String,
        /// The key of the rule.
        pointer: String,
    },
    /// A patch of an element that changes its key.
    #[error("the patch changes the key at {0:?}: remove the element, and append it with its new key")]
    ChangedKey(String),
    /// An element of a keyed list with the key of an earlier one.
    #[error(
        "{element:?} has the key {key}, as an earlier element does: the merge rule KEYED allows each key once, so write \
         the list with only one of them"
    )]
    RepeatedKey {
        /// Its path.
        element: String,
        /// As JSON.
        key: String,
    },
    /// An edit of an element of a list that has no keys.
    #[error("{0:?} has no merge rule KEYED on this node: set one with SetCollectionConfig")]
    NotKeyed(String),
    /// A patch for an element that the list lacks.
    #[error("{list:?} has no element with the key {key}: append one")]
    NoElement {
        /// The path of the list.
        list: String,
        /// As JSON.
        key: String,
    },
    /// A keyed rule on a node that would write plain lists.
    #[error("keyed lists need document format 2, which this node does not write: {}", super::format::REMEDY)]
    Format,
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
        if let Some(index) = rules.iter().position(|(_, rule)| Rule::of_name(&rule.name()).is_none()) {
            return Err(InvalidRules::Key(index));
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
        let rules = policy.get(MEMBER);
        let members = rules.as_ref().and_then(Value::as_object).into_iter().flatten();
        let known = members.filter_map(|(path, name)| Some((path.clone(), Rule::of_name(name.as_str()?)?)));
        Self(known.take(MAX_MERGED_RULES).collect())
    }

    /// The policy document with these rules.
    pub fn add_to(&self, policy: Document) -> Document {
        let rules: Map<_, _> = self.iter().map(|(path, rule)| (path.clone(), rule.name().into())).collect();
        let mut members = policy.into_members();
        members.extend((!rules.is_empty()).then(|| (MEMBER.to_owned(), Value::Object(rules).into())));
        Document::from_members(members)
    }

    /// The merge patch that gives a policy these rules at `paths`, and removes those that they lack.
    pub fn patch<'a>(&self, paths: impl Iterator<Item = &'a str>) -> Map<String, Value> {
        let rule = |path: &str| self.iter().find(|(known, _)| known == path).map(|(_, rule)| rule.name()).into();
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

    /// Whether one is [`Rule::Keyed`].
    pub fn has_keys(&self) -> bool {
        self.iter().any(|(_, rule)| matches!(rule, Rule::Keyed(_)))
    }

    /// Whether one applies to the field at `path`, or to one inside or around it.
    pub(super) fn apply_within(&self, path: &str) -> bool {
        self.iter().any(|(pattern, _)| overlap(pattern, path))
    }

    /// The rule of the field at `path`.
    pub(super) fn at(&self, path: &str) -> Option<Rule> {
        self.iter().find(|(pattern, _)| matches_pattern(path, pattern)).map(|(_, rule)| rule.clone())
    }
}

/// Whether `pattern` names exactly the field at `path`, and not one above it. A `*` stands for one name.
fn matches_pattern(path: &str, pattern: &str) -> bool {
    let mut names = path.split('/');
    let is_prefix = pattern.split('/').all(|wanted| names.next().is_some_and(|name| wanted == name || wanted == "*"));
    is_prefix && names.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(paths: &[&str]) -> Result<Rules, InvalidRules> {
        Rules::new(
            paths.iter().zip(NAMES.iter().cycle()).map(|(path, (rule, _))| ((*path).into(), rule.clone())).collect(),
        )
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

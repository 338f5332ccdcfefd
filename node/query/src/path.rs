//! The place of a field in a document.

use peat_node_core::docs::value::{Map, Value};
use std::borrow::Cow;
use std::fmt;

/// Most names of a path: the levels of a document.
const MAX_NAMES: usize = 127;

/// Stands for each member of an object, or each element of a list.
pub(super) const ANY: &str = "*";

/// Names of members and numbers of elements, from the top level down. Never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldPath(Vec<String>);

impl FieldPath {
    pub(super) fn top_level(name: &str) -> Self {
        Self(vec![name.to_owned()])
    }

    /// Parses a JSON Pointer (RFC 6901). The error says what is wrong with it.
    pub fn parse(pointer: &str) -> Result<Self, &'static str> {
        let names = pointer.strip_prefix('/').ok_or("does not begin with a slash, as /position/lat does")?;
        if names.split('~').skip(1).any(|rest| !rest.starts_with(['0', '1'])) {
            return Err("has a ~ that is not part of ~0 (for ~) or ~1 (for /)");
        }
        if names.split('/').nth(MAX_NAMES).is_some() {
            return Err("is deeper than a document can be");
        }
        if names.split('/').any(|name| name == "**" || name.ends_with("[*]")) {
            return Err("has a pattern: write one * for the members or elements of each level, as in /lines/*/part");
        }
        Ok(Self(names.split('/').map(|name| name.replace("~1", "/").replace("~0", "~")).collect()))
    }

    pub(super) fn names(&self) -> &[String] {
        &self.0
    }

    /// Whether it may name several values.
    pub(super) fn has_wildcard(&self) -> bool {
        self.0.iter().any(|name| name == ANY)
    }

    /// Whether `test` holds for one of the values that it names. It sees them in their order, until it does.
    pub(super) fn any(&self, document: &Map, test: &mut impl FnMut(&Value) -> bool) -> bool {
        match self.0.split_first() {
            Some((first, rest)) if first == ANY => document.values().any(|member| any_below(member, rest, test)),
            Some((first, rest)) => document.get(first).is_some_and(|member| any_below(member, rest, test)),
            None => false,
        }
    }

    /// The value of the field, if the document has it.
    pub fn find<'a>(&self, document: &'a Map) -> Option<Cow<'a, Value>> {
        let (first, rest) = self.0.split_first()?;
        rest.iter().try_fold(Cow::Borrowed(document.get(first)?), |value, name| match value {
            Cow::Borrowed(parsed @ (Value::Array(_) | Value::Object(_))) => child(parsed, name).map(Cow::Borrowed),
            other => child(&other.opened(), name).cloned().map(Cow::Owned),
        })
    }
}

/// The JSON Pointer.
impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|name| write!(f, "/{}", name.replace('~', "~0").replace('/', "~1")))
    }
}

fn any_below(value: &Value, names: &[String], test: &mut impl FnMut(&Value) -> bool) -> bool {
    let Some((name, rest)) = names.split_first() else { return test(value) };
    let mut below = |inner: &Value| any_below(inner, rest, test);
    match &*value.opened() {
        Value::Array(elements) if name == ANY => elements.iter().any(below),
        Value::Object(members) if name == ANY => members.values().any(below),
        other => child(other, name).is_some_and(&mut below),
    }
}

/// A member or an element of a value that is not packed.
fn child<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    match value {
        Value::Array(elements) => elements.get(index(name)?),
        Value::Object(members) => members.get(name),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Packed(_) => None,
    }
}

/// The number of an element has no sign and no leading zero.
fn index(name: &str) -> Option<usize> {
    if name == "0" || !name.starts_with(['0', '+']) { name.parse().ok() } else { None }
}

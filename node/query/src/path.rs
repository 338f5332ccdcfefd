//! The place of a field in a document.

use serde_json::{Map, Value};
use std::fmt;

/// Most names of a path: the levels of a document.
const MAX_NAMES: usize = 127;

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
        Ok(Self(names.split('/').map(|name| name.replace("~1", "/").replace("~0", "~")).collect()))
    }

    pub(super) fn names(&self) -> &[String] {
        &self.0
    }

    /// The value of the field, if the document has it.
    pub fn find<'a>(&self, document: &'a Map<String, Value>) -> Option<&'a Value> {
        let (first, rest) = self.0.split_first()?;
        rest.iter().try_fold(document.get(first)?, |value, name| match value {
            Value::Array(elements) => elements.get(index(name)?),
            other => other.get(name),
        })
    }
}

/// The JSON Pointer.
impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|name| write!(f, "/{}", name.replace('~', "~0").replace('/', "~1")))
    }
}

/// The number of an element has no sign and no leading zero.
fn index(name: &str) -> Option<usize> {
    name.parse().ok().filter(|_| name == "0" || !name.starts_with(['0', '+']))
}

//! Chooses the leaves of a document in format 2, so that its history has a bounded number of operations.
//!
//! The objects and lists inside the lists of a large document are packed. That changes no merge, because such elements
//! are replaced whole anyway. If too many operations remain, the deepest and widest objects and lists are packed too.
//! Each of those then merges as one value.

use super::FullError;
use super::assemble::stored_value;
use super::leaves::{Leaf, Leaves};
use crate::docs::Document;
use crate::docs::keyed::{self, Header, positions};
use crate::docs::path::{self, ShapeError};
use crate::docs::rules::{Rule, Rules};
use crate::docs::value::Value;
use crate::docs::weight::Weight;
use std::collections::BTreeMap;

/// Most operations for the content of a document. A node with 256 MiB can then merge two such histories.
pub(in crate::docs) const MAX_OPERATIONS: usize = 1 << 15;

/// Values by the keys of their leaves.
pub(super) type Layout = BTreeMap<String, Value>;

/// The leaves for `document`, in place of the `current` ones.
pub(super) fn leaves(document: &Document, current: &Leaves, rules: &Rules) -> Result<Layout, FullError> {
    let is_large = document.is_large();
    let mut plan = Plan { current, rules, is_large, waiting: BTreeMap::new(), leaves: Layout::new() };
    if document.members().len() > MAX_OPERATIONS {
        plan.leaves.insert(String::new(), document.packed());
        return Ok(plan.leaves);
    }
    let mut room = MAX_OPERATIONS - document.members().len();
    for (name, member) in document.members() {
        plan.add(path::member("", name)?, member.clone())?;
    }
    while let Some((Turn { path, operations, .. }, Container { value, keys })) = plan.waiting.pop_first() {
        if operations <= room {
            room -= operations;
            plan.open(path, value, keys)?;
        } else if keys.is_some() {
            // A plain list takes half as many operations.
            plan.wait(path, Container { value, keys: None });
        } else {
            plan.leaves.insert(path, value.packed());
        }
    }
    Ok(plan.leaves)
}

/// The weight of a history that has only `document`.
pub(crate) fn weight(document: &Document, rules: &Rules) -> Result<Weight, FullError> {
    // Whether its keys are valid depends on the stored list.
    let leaves =
        leaves(document, &Leaves::new(), rules).or_else(|_| leaves(document, &Leaves::new(), &Rules::default()))?;
    Ok(Weight::of_leaves(leaves.iter()))
}

/// Objects and lists are opened in this order, while there is room.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    /// A counter or a set needs its own leaves.
    has_no_rule: bool,
    depth: usize,
    /// Another form would count as a write of all that is inside.
    is_new: bool,
    operations: usize,
    path: String,
}

/// An object or a list that is not empty, or a keyed list.
struct Container {
    value: Value,
    keys: Option<Keys>,
}

struct Keys {
    header: Value,
    /// One for each element.
    keys: Vec<String>,
}

struct Plan<'a> {
    current: &'a Leaves,
    rules: &'a Rules,
    is_large: bool,
    waiting: BTreeMap<Turn, Container>,
    leaves: Layout,
}

impl Plan<'_> {
    fn stored(&self, key: &str) -> Option<&Value> {
        self.current.get(key).and_then(Leaf::shown)
    }

    /// Makes `value` a leaf, or lets it wait for its turn.
    fn add(&mut self, path: String, mut value: Value) -> Result<(), FullError> {
        let stored = self.stored(&path);
        // An unchanged value keeps its form, whatever the rules are now: another form would count as a write.
        if let Some(stored) = stored.filter(|stored| !stored.is_array() && **stored == value) {
            self.leaves.insert(path, stored.clone());
            return Ok(());
        }
        let keys = self.keys(&path, &mut value)?;
        let has_children = value.is_packed() || value.children() > 0;
        if keys.is_some() || (has_children && !self.is_whole(&path, &value)) {
            self.wait(path, Container { value, keys });
        } else {
            let value = self.one_value(value);
            self.leaves.insert(path, value);
        }
        Ok(())
    }

    /// Whether a rule makes `value` one leaf. An unchanged one keeps its form here too.
    fn is_whole(&self, path: &str, value: &Value) -> bool {
        self.rules.at(path) == Some(Rule::Whole) && stored_value(self.current, path).as_ref() != Some(value)
    }

    /// The form of a value whose parts never merge.
    fn one_value(&self, mut value: Value) -> Value {
        if self.is_large {
            return value.packed();
        }
        value.unpack();
        value
    }

    /// The keys, if `value` is to be a keyed list.
    fn keys(&self, path: &str, value: &mut Value) -> Result<Option<Keys>, FullError> {
        // A plain list is converted in a change of its own.
        if !value.is_any_list() || self.stored(path).is_some_and(Value::is_array) || keyed::split(path).is_some() {
            return Ok(None);
        }
        let stored = self.stored(&keyed::header_key(path));
        let stored_key = stored.and_then(Header::decode).map(|header| header.key);
        let pointer = match (self.rules.at(path), &stored_key) {
            (Some(Rule::Keyed(pointer)), _) => pointer.to_string(),
            // The rule may not have reached this node yet.
            (None, Some(pointer)) => pointer.clone(),
            (Some(Rule::Whole | Rule::Set | Rule::Counter), _) | (None, None) => return Ok(None),
        };
        let items = value.open().as_array().map_or(&[][..], Vec::as_slice);
        // Writes that break a rule were refused before.
        let Ok(keys) = keyed::unique_names(path, items, &pointer) else { return Ok(None) };
        let header = match stored {
            Some(header) if stored_key.as_ref() == Some(&pointer) => header.clone(),
            Some(_) | None => Header { key: pointer, ..Header::default() }.encode(),
        };
        Ok(Some(Keys { header, keys }))
    }

    fn wait(&mut self, path: String, container: Container) {
        let children = container.value.children();
        let operations = match container.keys {
            Some(_) => 2 * children * Weight::operations_of_leaf(path.len()),
            None if container.value.is_any_list() => children,
            None => children * Weight::operations_of_leaf(path.len()),
        };
        let is_open = self.stored(&path).is_some_and(Value::is_array)
            || path::inside(self.current, &path).any(|(_, leaf)| leaf.value.is_some());
        let has_no_rule = !self.rules.apply_within(&path);
        let turn = Turn { has_no_rule, depth: path.matches('/').count(), is_new: !is_open, operations, path };
        self.waiting.insert(turn, container);
    }

    fn open(&mut self, path: String, mut value: Value, keys: Option<Keys>) -> Result<(), FullError> {
        match (std::mem::take(value.open()), keys) {
            (Value::Array(items), Some(keys)) => self.open_keyed(&path, items, keys)?,
            (Value::Array(items), None) => {
                let items: Vec<Value> = items.into_iter().map(|item| self.one_value(item)).collect();
                self.leaves.insert(path, items.into());
            }
            (Value::Object(members), _) => {
                for (name, member) in members {
                    self.add(path::member(&path, &name)?, member)?;
                }
            }
            (plain, _) => drop(self.leaves.insert(path, plain)),
        }
        Ok(())
    }

    fn open_keyed(&mut self, list: &str, items: Vec<Value>, Keys { header, keys }: Keys) -> Result<(), FullError> {
        self.leaves.insert(keyed::header_key(list), header);
        let elements: Vec<String> = keys.iter().map(|key| keyed::element_path(list, key)).collect();
        let position_key = |element: &str| format!("{element}{}", keyed::POSITION);
        let present = |element: &str| self.stored(&position_key(element)).and_then(positions::decode);
        let wanted: Vec<_> = elements.iter().map(|element| (element.as_str(), present(element))).collect();
        for ((element, position), item) in elements.iter().zip(positions::assign(&wanted)).zip(items) {
            let content = format!("{element}{}", keyed::CONTENT);
            if content.len() > path::MAX_PATH_BYTES {
                return Err(ShapeError::too_long(&content).into());
            }
            self.leaves.insert(position_key(element), positions::encode(position));
            self.add(content, item)?;
        }
        Ok(())
    }
}

//! Edits that need no read: increments of counters and appends to lists.

use super::full::is_positional;
use super::json::{Document, MAX_DEPTH};
use super::path;
use super::rules::{Rule, RuleError, Rules};
use super::spelling::is_equal;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Changes of one document that are made together.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Update {
    /// A merge patch that is applied first.
    pub patch: Document,
    increments: BTreeMap<String, i64>,
    appends: Vec<(String, Value)>,
}

/// An increment or an append that no document can take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUpdate {
    /// Its path is invalid.
    #[error("the path is not a JSON Pointer such as /stock/count, or is too long")]
    Path,
    /// Its path is written as for JSON Patch.
    #[error("the path ends in /-: name the list itself")]
    End,
    /// The element would be too deep in the document.
    #[error("the document would have more than {MAX_DEPTH} levels")]
    Depth,
    /// The increments of one counter are too large together.
    #[error("the increments of one path do not fit into a signed integer of 64 bits")]
    Overflow,
}

impl Update {
    /// Adds `by` to the counter at `path`, which is 0 if the document lacks it.
    ///
    /// # Errors
    /// [`InvalidUpdate`].
    pub fn increment(&mut self, path: String, by: i64) -> Result<(), InvalidUpdate> {
        path::depth(&path).ok_or(InvalidUpdate::Path)?;
        let sum = self.increments.entry(path).or_default();
        *sum = sum.checked_add(by).ok_or(InvalidUpdate::Overflow)?;
        Ok(())
    }

    /// Adds `element` to the end of the list at `path`, which is empty if the document lacks it.
    ///
    /// # Errors
    /// [`InvalidUpdate`].
    pub fn append(&mut self, path: String, element: Value) -> Result<(), InvalidUpdate> {
        if path::depth(&path).ok_or(InvalidUpdate::Path)? + 1 + levels(&element) > MAX_DEPTH {
            return Err(InvalidUpdate::Depth);
        }
        if path.ends_with("/-") {
            return Err(InvalidUpdate::End);
        }
        self.appends.push((path, element));
        Ok(())
    }

    pub(crate) const fn increments(&self) -> &BTreeMap<String, i64> {
        &self.increments
    }

    /// What `document` must become first, in a change of its own, if the update needs two.
    ///
    /// A list that is created with its numbers is one value, like a position, and one that grows from empty merges. And
    /// an element that a set has already is removed and added again, so that it outlasts an earlier, concurrent removal.
    pub(crate) fn first_step(&self, document: &Document, rules: &Rules) -> Result<Option<Document>, RuleError> {
        let mut sets = self.appends.iter().filter(|(path, _)| rules.at(path) == Some(Rule::Set)).peekable();
        let mut is_needed = self.begins_numbers(document);
        if !is_needed && sets.peek().is_none() {
            return Ok(None);
        }
        let mut root = self.prepare(document.clone(), rules)?.into_map();
        for (path, element) in sets {
            is_needed |= list(&mut root, path)?.extract_if(.., |other| is_equal(other, element)).count() > 0;
        }
        Ok(is_needed.then(|| Document::from_map(root)))
    }

    /// Whether it creates a list with numbers in `document`.
    fn begins_numbers(&self, document: &Document) -> bool {
        let is_missing = |path: &str| {
            let mut names = path::parents(path).chain([path]).map(path::last_name);
            let first = names.next().and_then(|name| document.as_map().get(&name));
            names.fold(first, |value, name| value?.get(&name)).is_none()
        };
        self.appends.iter().any(|(path, element)| is_positional(std::slice::from_ref(element)) && is_missing(path))
    }

    /// Applies it to what readers see.
    pub(crate) fn apply(&self, document: Document, rules: &Rules) -> Result<Document, RuleError> {
        let mut root = self.prepare(document, rules)?.into_map();
        for (path, element) in &self.appends {
            let list = list(&mut root, path)?;
            if rules.at(path) != Some(Rule::Set) || !list.iter().any(|other| is_equal(other, element)) {
                list.push(element.clone());
            }
        }
        Ok(Document::from_map(root))
    }

    /// The same without the appended elements. Missing lists are created.
    fn prepare(&self, mut document: Document, rules: &Rules) -> Result<Document, RuleError> {
        document.merge(&self.patch);
        let mut root = document.into_map();
        let wrong_type = |path: &String, wanted| RuleError::Type { path: path.clone(), wanted };
        for (path, by) in &self.increments {
            if rules.at(path) != Some(Rule::Counter) {
                return Err(RuleError::NoCounter(path.clone()));
            }
            let counter = field(&mut root, path, 0.into())?;
            let count = counter.as_i64().ok_or_else(|| wrong_type(path, "a signed integer of 64 bits"))?;
            *counter = count.checked_add(*by).ok_or_else(|| RuleError::Overflow(path.clone()))?.into();
        }
        self.appends.iter().try_for_each(|(path, _)| list(&mut root, path).map(drop))?;
        Ok(Document::from_map(root))
    }
}

fn list<'a>(root: &'a mut Map<String, Value>, path: &str) -> Result<&'a mut Vec<Value>, RuleError> {
    let list = field(root, path, Value::Array(Vec::new()))?;
    list.as_array_mut().ok_or_else(|| RuleError::Type { path: path.to_owned(), wanted: "a list" })
}

/// The field at `path`. If it is missing, it is created as `default`, with the objects around it.
fn field<'a>(root: &'a mut Map<String, Value>, path: &str, default: Value) -> Result<&'a mut Value, RuleError> {
    let mut object = root;
    for parent in path::parents(path) {
        let member = object.entry(path::last_name(parent)).or_insert_with(|| Map::new().into());
        object =
            member.as_object_mut().ok_or_else(|| RuleError::Type { path: parent.to_owned(), wanted: "an object" })?;
    }
    Ok(object.entry(path::last_name(path)).or_insert(default))
}

/// Levels of objects and lists. The JSON parser limits them.
fn levels(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(levels).max().unwrap_or_default(),
        Value::Object(members) => 1 + members.values().map(levels).max().unwrap_or_default(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

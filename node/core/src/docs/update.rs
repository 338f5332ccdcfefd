//! Edits that need no read: increments of counters, appends to lists, and edits of the elements of keyed lists.

use super::json::{self, Document, MAX_DEPTH};
use super::rules::{Rule, RuleError, Rules};
use super::spelling::is_equal;
use super::value::{Map, Value, is_positional};
use super::{keyed, path};
use std::collections::BTreeMap;

/// Changes of one document that are made together.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Update {
    /// A merge patch that is applied first.
    pub patch: Document,
    increments: BTreeMap<String, i64>,
    appends: Vec<(String, Value)>,
    element: Option<ElementEdit>,
}

/// An edit of one element of a keyed list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ElementEdit {
    pub(super) list: String,
    /// As JSON.
    pub(super) key: String,
    /// A merge patch. None: the element is removed.
    pub(super) patch: Option<Document>,
}

/// An increment, an append or an edit of an element that no document can take.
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
    /// No element can have this key.
    #[error("the key is neither a string nor an integer")]
    Key,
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
    pub fn append(&mut self, path: String, element: impl Into<Value>) -> Result<(), InvalidUpdate> {
        let element = element.into();
        if path::depth(&path).ok_or(InvalidUpdate::Path)? + 1 + element.levels() > MAX_DEPTH {
            return Err(InvalidUpdate::Depth);
        }
        if path.ends_with("/-") {
            return Err(InvalidUpdate::End);
        }
        self.appends.push((path, element));
        Ok(())
    }

    /// Applies a merge `patch` to the element with this `key` in the keyed list at `path`. Without a patch, it removes the
    /// element if there is one.
    ///
    /// # Errors
    /// [`InvalidUpdate`].
    pub fn of_element(path: String, key: impl Into<Value>, patch: Option<Document>) -> Result<Self, InvalidUpdate> {
        let members = patch.iter().flat_map(|patch| patch.members().values());
        if path::depth(&path).ok_or(InvalidUpdate::Path)? + 2 + members.map(Value::levels).max().unwrap_or(0)
            > MAX_DEPTH
        {
            return Err(InvalidUpdate::Depth);
        }
        let key = keyed::key_text(&key.into()).ok_or(InvalidUpdate::Key)?;
        Ok(Self { element: Some(ElementEdit { list: path, key, patch }), ..Self::default() })
    }

    pub(crate) const fn element(&self) -> Option<&ElementEdit> {
        self.element.as_ref()
    }

    /// Whether it only removes an element, and so must not create a document.
    pub(crate) fn is_removal(&self) -> bool {
        self.element.as_ref().is_some_and(|edit| edit.patch.is_none())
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
        let mut root = self.prepare(document.clone(), rules)?.into_members();
        for (path, element) in sets {
            is_needed |= list(&mut root, path)?.extract_if(.., |other| is_equal(other, element)).count() > 0;
        }
        Ok(is_needed.then(|| Document::from_members(root)))
    }

    /// Whether it creates a list with numbers in `document`.
    fn begins_numbers(&self, document: &Document) -> bool {
        let is_missing = |path: &str| find(document.members(), path).is_none();
        self.appends.iter().any(|(path, element)| is_positional(std::slice::from_ref(element)) && is_missing(path))
    }

    /// Applies it to what readers see.
    pub(crate) fn apply(&self, document: Document, rules: &Rules) -> Result<Document, RuleError> {
        let mut root = self.prepare(document, rules)?.into_members();
        for (path, element) in &self.appends {
            let list = list(&mut root, path)?;
            if rules.at(path) != Some(Rule::Set) || !list.iter().any(|other| is_equal(other, element)) {
                list.push(element.clone());
            }
        }
        if let Some(edit) = &self.element {
            edit.apply(&mut root, rules)?;
        }
        Ok(Document::from_members(root))
    }

    /// The same without the appended elements. Missing lists are created.
    fn prepare(&self, mut document: Document, rules: &Rules) -> Result<Document, RuleError> {
        document.merge(&self.patch);
        let mut root = document.into_members();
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
        Ok(Document::from_members(root))
    }
}

impl ElementEdit {
    fn apply(&self, root: &mut Map, rules: &Rules) -> Result<(), RuleError> {
        let Some(Rule::Keyed(pointer)) = rules.at(&self.list) else {
            return Err(RuleError::NotKeyed(self.list.clone()));
        };
        let missing = || RuleError::NoElement { list: self.list.clone(), key: path::shown(&self.key) };
        if find(root, &self.list).is_none() {
            return if self.patch.is_some() { Err(missing()) } else { Ok(()) };
        }
        let items = list(root, &self.list)?;
        let has_key = |item: &Value| keyed::key_of(item, &pointer).as_ref() == Some(&self.key);
        // A list from before the rule may have a key twice.
        let mut places = (0..items.len()).filter(|place| has_key(&items[*place]));
        let first = places.next();
        if let Some(place) = places.next() {
            return Err(RuleError::RepeatedKey {
                element: format!("{}/{place}", self.list),
                key: path::shown(&self.key),
            });
        }
        let Some(patch) = &self.patch else {
            items.retain(|item| !has_key(item));
            return Ok(());
        };
        let element = &mut items[first.ok_or_else(missing)?];
        if let Value::Object(members) = element.open() {
            json::merge(members, patch.members());
        }
        // That would be a removal, which discards concurrent edits of the element.
        if !has_key(element) {
            return Err(RuleError::ChangedKey(pointer.to_string()));
        }
        Ok(())
    }
}

/// The field at `path`.
fn find(root: &Map, path: &str) -> Option<Value> {
    let mut names = path::names(path);
    root.get(&names.next()?)?.find(names)
}

fn list<'a>(root: &'a mut Map, path: &str) -> Result<&'a mut Vec<Value>, RuleError> {
    match field(root, path, Value::Array(Vec::new()))?.open() {
        Value::Array(items) => Ok(items),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) | Value::Packed(_) => {
            Err(RuleError::Type { path: path.to_owned(), wanted: "a list" })
        }
    }
}

/// The field at `path`. If it is missing, it is created as `default`, with the objects around it.
fn field<'a>(root: &'a mut Map, path: &str, default: Value) -> Result<&'a mut Value, RuleError> {
    let mut object = root;
    for parent in path::parents(path) {
        let member = object.entry(path::last_name(parent)).or_insert_with(|| Map::new().into());
        let Value::Object(members) = member.open() else {
            return Err(RuleError::Type { path: parent.to_owned(), wanted: "an object" });
        };
        object = members;
    }
    Ok(object.entry(path::last_name(path)).or_insert(default))
}

//! Changes the form of values without changing the document: plain lists become keyed, and what merges have made too
//! large is packed. Also checks the keys of the lists that a write changes.

use super::assemble::{stored_value, to_document};
use super::leaves::{Leaf, Leaves};
use super::notes::{LostValue, Notes};
use super::{Corrections, FullDoc, FullError, layout};
use crate::base::timestamp::Timestamp;
use crate::docs::keyed::{self, Header, Part};
use crate::docs::rules::{Rule, Rules};
use crate::docs::value::{Map, Value};
use crate::docs::{Document, path};
use std::collections::{BTreeMap, HashMap};

/// What the history of a plain list knows about it.
pub(crate) struct PlainList {
    /// When each element was added.
    pub(in crate::docs) added: Vec<Timestamp>,
    /// The places of the elements whose removal is an open conflict, with the time of that removal.
    pub(in crate::docs) lost_removals: Vec<(usize, Timestamp)>,
    /// The header of the keyed list, without its key.
    pub(in crate::docs) header: Header,
}

/// The paths of the plain lists that a write of `wanted` changes, and that have a key by `rules`.
///
/// # Errors
/// [`FullError::Rule`] for a missing or repeated key, unless the stored list has one too.
pub(super) fn changed_lists(wanted: &Document, current: &Leaves, rules: &Rules) -> Result<Vec<String>, FullError> {
    let mut lists = Vec::new();
    if rules.has_keys() {
        find_lists(wanted.members(), "", current, rules, &mut lists)?;
    }
    Ok(lists)
}

fn find_lists(
    members: &Map,
    parent: &str,
    current: &Leaves,
    rules: &Rules,
    lists: &mut Vec<String>,
) -> Result<(), FullError> {
    for (name, member) in members.iter().filter(|(_, member)| member.is_any_list() || member.is_any_object()) {
        let path = format!("{parent}/{}", path::escape(name));
        if !rules.apply_within(&path) {
            continue;
        }
        match (&*member.opened(), rules.at(&path)) {
            (Value::Object(inner), None) => find_lists(inner, &path, current, rules, lists)?,
            (Value::Array(items), Some(Rule::Keyed(pointer))) => {
                let is_plain = current.get(&path).and_then(Leaf::shown).is_some_and(Value::is_array);
                let has_keys = keyed::require_keys(&path, items, &pointer);
                let is_unique = keyed::unique_names(&path, items, &pointer);
                if has_keys.is_ok() && is_unique.is_ok() && !is_plain {
                    continue;
                }
                let stored = stored_value(current, &path).unwrap_or_default();
                let stored = stored.opened();
                let stored = stored.as_array().map_or(&[][..], Vec::as_slice);
                if stored == items {
                    continue;
                }
                if keyed::require_keys(&path, stored, &pointer).is_ok() {
                    has_keys?;
                }
                // A list with a repeated key stays plain.
                if keyed::unique_names(&path, stored, &pointer).is_ok() {
                    is_unique?;
                    lists.extend(is_plain.then_some(path));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

impl FullDoc {
    /// Writes the `plain` lists as keyed ones, and returns the changes. Each field gets the time of its element, so that
    /// the conversion beats no concurrent edit.
    pub(super) fn convert_lists(
        &mut self,
        plain: BTreeMap<String, PlainList>,
        rules: &Rules,
    ) -> Result<Vec<u8>, FullError> {
        let mut current = self.leaves();
        let document = to_document(current.clone());
        let lists: Vec<Option<Leaf>> = plain.keys().map(|path| current.remove(path)).collect();
        let converted = layout::leaves(&document, &current, rules)?;
        let mut dated = Corrections::new();
        let mut notes = Notes::default();
        for ((list, PlainList { added, lost_removals, header }), leaf) in plain.into_iter().zip(lists) {
            let header_key = keyed::header_key(&list);
            // A list without room for its keys stays plain.
            let Some(Header { key, .. }) = converted.get(&header_key).and_then(Header::decode) else { continue };
            let items = leaf.as_ref().and_then(Leaf::shown).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
            let names = keyed::names(items, &key);
            let elements: Vec<String> = names.iter().map(|name| keyed::element_path(&list, name)).collect();
            for (place, written) in lost_removals {
                let lost =
                    |path: &String| LostValue { found: header.converted, written, path: path.clone(), json: None };
                notes.lost.extend(elements.get(place).map(lost));
            }
            let added: HashMap<String, Timestamp> = elements.into_iter().zip(added).collect();
            for (leaf, value) in path::inside(&converted, &list) {
                if let Some((_, Part::Element { element, .. })) = keyed::split(leaf) {
                    let time = added.get(element).copied().unwrap_or(header.converted);
                    dated.insert(leaf.clone(), (time, Some(value.clone())));
                }
            }
            dated.insert(list, (header.converted, None));
            dated.insert(header_key, (header.converted, Some(Header { key, ..header }.encode())));
        }
        Ok([self.write_dated(dated)?, self.add_notes(&notes)?].concat())
    }

    /// Packs objects and lists until the content has no more operations than one write may leave. Returns the change,
    /// which is the same on every node.
    pub(crate) fn pack(&mut self, document: &Document, rules: &Rules) -> Result<Vec<u8>, FullError> {
        let current = self.leaves();
        let timestamp = self.last_timestamp();
        let mut dated = Corrections::new();
        for (key, value) in layout::leaves(document, &current, rules)? {
            let has_other_form = match current.get(&key).and_then(Leaf::shown) {
                Some(stored) => value.is_packed() && !stored.is_packed(),
                None => value.is_packed() || value.is_array(),
            };
            if has_other_form {
                let replaced = path::inside(&current, &key).filter(|(_, leaf)| leaf.value.is_some());
                dated.extend(replaced.map(|(key, _)| (key.clone(), (timestamp, None))));
                dated.insert(key, (timestamp, Some(value)));
            }
        }
        self.write_dated(dated)
    }
}

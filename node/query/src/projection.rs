//! Reads only some fields from the text of a document. Skipping the others is what makes a scan fast.

use super::path::{ANY, FieldPath};
use peat_node_core::docs::value::{Map, Value, scan};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Parsed, lists and objects take up to a hundred times their text. Beyond this many bytes of them, only their outermost
/// level is parsed, which can still take twenty times its text. So only one thread at a time has that much.
const LARGE_BYTES: usize = 32 * 1024;
static LARGE_FIELDS: Mutex<()> = Mutex::new(());

/// The fields of one document. Drop them before reading the next: large ones hold a lock.
#[derive(Debug, Default)]
pub struct Fields {
    values: Map,
    /// Bytes of the lists and objects among them, as text.
    nested_bytes: usize,
    lock: Option<MutexGuard<'static, ()>>,
}

impl Fields {
    /// Parses a list or an object.
    fn parse(&mut self, json: &str) -> Value {
        self.nested_bytes += json.len();
        if self.nested_bytes <= LARGE_BYTES {
            return serde_json::from_str(json).unwrap_or_default();
        }
        if self.lock.is_none() {
            self.lock = Some(LARGE_FIELDS.lock().unwrap_or_else(PoisonError::into_inner));
        }
        Value::of_stored(json).opened().into_owned()
    }
}

impl Deref for Fields {
    type Target = Map;

    fn deref(&self) -> &Self::Target {
        &self.values
    }
}

impl DerefMut for Fields {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.values
    }
}

/// The members of an object that are needed.
#[derive(Debug, Default)]
pub struct Projection {
    members: BTreeMap<String, Self>,
    /// A path ends here, so every member is needed.
    is_whole: bool,
}

impl Projection {
    /// The projection that keeps these fields.
    pub fn new<'a>(paths: impl IntoIterator<Item = &'a FieldPath>) -> Self {
        let mut root = Self::default();
        for path in paths {
            let fixed = path.names().iter().take_while(|name| *name != ANY);
            let end = fixed.fold(&mut root, |outer, name| outer.members.entry(name.clone()).or_default());
            end.is_whole = true;
        }
        root
    }

    /// A part of the document, in which each path finds what it finds in the whole. Empty for ciphertext.
    pub fn read(&self, json: &str) -> Fields {
        let mut fields = Fields::default();
        if !self.is_whole {
            fields.values = self.read_object(json, &mut fields);
        } else if let Value::Object(members) = fields.parse(json.trim_ascii_start()) {
            fields.values = members;
        }
        fields
    }

    fn read_object(&self, json: &str, fields: &mut Fields) -> Map {
        let mut found = Map::new();
        let mut members = scan::members(json);
        while found.len() < self.members.len()
            && let Some((name, value)) = members.next()
        {
            let needed = match plain_string(name) {
                Some(name) => self.members.get_key_value(name),
                None => serde_json::from_str::<String>(name).ok().and_then(|name| self.members.get_key_value(&name)),
            };
            if let Some((name, inner)) = needed {
                found.insert(name.clone(), inner.read_value(value, fields));
            }
        }
        found
    }

    fn read_value(&self, json: &str, fields: &mut Fields) -> Value {
        if json.starts_with('{') && !self.is_whole {
            return Value::Object(self.read_object(json, fields));
        }
        if json.starts_with(['{', '[']) {
            return fields.parse(json);
        }
        let simple = plain_string(json)
            .map(|text| Value::String(text.to_owned()))
            .or_else(|| json.parse::<i64>().ok().map(Value::from));
        simple.unwrap_or_else(|| serde_json::from_str(json).unwrap_or_default())
    }
}

/// The text of a string without escapes.
fn plain_string(json: &str) -> Option<&str> {
    match json.as_bytes() {
        [b'"', text @ .., b'"'] if !text.contains(&b'\\') => json.get(1..=text.len()),
        _ => None,
    }
}

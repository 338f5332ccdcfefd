//! Reads a YAML map and keeps its scalars as they are written: `0640` and `1.10` do not become numbers.

use serde::de::{Deserialize, DeserializeOwned, Deserializer, IgnoredAny, MapAccess, Visitor};
use std::fmt;
use std::marker::PhantomData;

/// A value as on the command line.
pub(super) struct Value {
    /// Items of a list are separated by commas, and those of a map have `=`.
    pub(super) text: String,
    /// Whether it was written as a list or a map.
    pub(super) is_list: bool,
    pub(super) is_map: bool,
}

/// The keys of a document, in their order.
pub(super) fn keys(document: &str) -> Result<Vec<String>, serde_yaml::Error> {
    let entries: Entries<IgnoredAny> = serde_yaml::from_str(document)?;
    Ok(entries.0.into_iter().map(|(key, _)| key).collect())
}

/// The value of a key.
pub(super) fn value(document: &str, key: &str) -> Result<Value, serde_yaml::Error> {
    // serde_yaml gives the text of a scalar only to a caller that asks for a string, so each form is tried in turn.
    let scalar = read::<Option<String>>(document, key);
    let scalar = scalar.map(|text| Value { text: text.flatten().unwrap_or_default(), is_list: false, is_map: false });
    scalar.or_else(|error| {
        let list =
            read::<Vec<Option<String>>>(document, key).map(|list| list.into_iter().flatten().flatten().collect());
        let is_map = list.is_err();
        let items: Result<Vec<String>, _> = list.or_else(|_| {
            let entries = read::<Entries<Option<String>>>(document, key)?.into_iter().flat_map(|map| map.0);
            Ok(entries.map(|(name, value)| format!("{name}={}", value.unwrap_or_default())).collect())
        });
        items.map(|items| Value { text: items.join(","), is_list: true, is_map }).map_err(|_: serde_yaml::Error| error)
    })
}

/// The value of a key as a `T`.
pub(super) fn read<T: DeserializeOwned>(document: &str, key: &str) -> Result<Option<T>, serde_yaml::Error> {
    let entries = serde_yaml::Deserializer::from_str(document).deserialize_map(Only(Some(key), PhantomData))?;
    Ok(entries.0.into_iter().next().map(|(_, value)| value))
}

/// The entries of a map, in their order.
struct Entries<T>(Vec<(String, T)>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Entries<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Only(None, PhantomData))
    }
}

/// Collects the entries with this key, or else all.
struct Only<'a, T>(Option<&'a str>, PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Only<'_, T> {
    type Value = Entries<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("lines `FLAG: VALUE`")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = map.next_key::<String>()? {
            if self.0.is_none_or(|only| only == key) {
                entries.push((key, map.next_value()?));
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(Entries(entries))
    }
}

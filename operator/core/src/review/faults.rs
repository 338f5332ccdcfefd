//! Values that Kubernetes would refuse, each with its field and cause.

use std::collections::BTreeMap;
use std::fmt;

use crate::names::is_dns_subdomain;
use crate::store::{KEY_ADVICE, VALUE_ADVICE, is_annotation_key, is_label_key, is_label_value};

/// Most characters of a value that a message quotes.
const MAX_QUOTED: usize = 64;
/// Most bytes of the keys and values of all annotations of an object.
const MAX_ANNOTATION_BYTES: usize = 256 * 1024;

/// One invalid field.
#[derive(Debug)]
pub(super) struct Fault {
    /// Its path, such as `spec.persistence.tolerations[0].effect`.
    field: String,
    /// The rest of the sentence: the cause, and how to resolve it.
    problem: String,
}

impl Fault {
    /// The path without indexes, which change when a list gets or loses another entry.
    fn field_in_any_entry(&self) -> String {
        self.field.replace(|c: char| c.is_ascii_digit(), "")
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.field, self.problem)
    }
}

/// The faults of one spec. A method that is named after a kind of value adds a fault unless the value is of that kind.
#[derive(Debug, Default)]
pub(super) struct Faults(Vec<Fault>);

impl Faults {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Fault> {
        self.0.iter()
    }

    /// Whether the same field has the same problem, in any entry of its list.
    pub(super) fn contains(&self, other: &Fault) -> bool {
        self.iter().any(|own| own.problem == other.problem && own.field_in_any_entry() == other.field_in_any_entry())
    }

    pub(super) fn add(&mut self, field: &str, problem: &str) {
        self.0.push(Fault { field: field.to_owned(), problem: problem.to_owned() });
    }

    pub(super) fn add_value(&mut self, field: &str, value: &str, advice: &str) {
        self.add(field, &format!("is {}: {advice}", quoted(value)));
    }

    pub(super) fn one_of(&mut self, field: &str, value: &str, words: &[&str]) {
        if !words.contains(&value) {
            self.add_value(field, value, &format!("write {}", words.join(" or ")));
        }
    }

    /// The name of a Secret, a StorageClass or most other objects.
    pub(super) fn object_name(&mut self, field: &str, name: &str) {
        if !is_dns_subdomain(name) {
            let advice =
                "no object can have this name, write lower-case letters and digits, with `-` or `.` between them";
            self.add_value(field, name, advice);
        }
    }

    pub(super) fn label_key(&mut self, field: &str, key: &str) {
        if !is_label_key(key) {
            self.add(field, &format!("has the key {}: {KEY_ADVICE}", quoted(key)));
        }
    }

    pub(super) fn label_value(&mut self, field: &str, value: &str) {
        if !is_label_value(value) {
            self.add(field, &format!("has the value {}: {VALUE_ADVICE}", quoted(value)));
        }
    }

    pub(super) fn annotation_keys(&mut self, field: &str, annotations: &BTreeMap<String, String>) {
        for key in annotations.keys().filter(|key| !is_annotation_key(key)) {
            self.add(field, &format!("has the key {}: {KEY_ADVICE}", quoted(key)));
        }
    }

    pub(super) fn annotation_size(&mut self, field: &str, annotations: &BTreeMap<String, String>) {
        let bytes: usize = annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
        if bytes > MAX_ANNOTATION_BYTES {
            self.add(field, "is too large: the annotations of an object may total at most 256Ki");
        }
    }
}

/// The beginning of `value` in quotes.
pub(super) fn quoted(value: &str) -> String {
    format!("{:?}", value.chars().take(MAX_QUOTED).collect::<String>())
}

/// Checks rows of a valid value, an invalid one, and a part of the only message about that. A value replaces `VALUE` in
/// the YAML of `spec`.
#[cfg(test)]
pub(super) fn assert_rows(spec: &str, rows: &[(&str, &str, &str)]) {
    let messages = |value: &str| -> Vec<String> {
        let text = format!("{{profile: Production, {}}}", spec.replace("VALUE", value));
        super::faults(&serde_yaml::from_str(&text).unwrap()).iter().map(Fault::to_string).collect()
    };
    for (valid, invalid, expected) in rows {
        assert_eq!(messages(valid), [""; 0]);
        let found = messages(invalid);
        assert!(found.len() == 1 && found[0].contains(expected), "{expected}: {found:?}");
    }
}

//! What headquarters keeps for one machine: labels, a maintenance window, and values for `${machine.KEY}`.
//!
//! The machine reads its labels and its window itself, so both hold while it is offline. The values are sealed to the
//! signers, and the controller fills them into the spec that it seals to the machine.

use super::deployment::{Deployment, Revision};
use crate::command::is_target;
use crate::spec::MACHINE_VARIABLE;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The end of the id of a record in `desired`, after the name of the machine. No workload has such an id.
pub const RECORD: &str = ".record";

/// The key whose value is the name of the machine.
pub const NAME: &str = "name";

/// The readable part of a record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineRecord {
    /// Grows with each change.
    pub generation: u64,
    /// They override the labels in the machine's configuration.
    pub labels: BTreeMap<String, String>,
    /// See [`peat_waves::window::is_open`]. Empty: the machine switches at any time.
    pub window: String,
    /// By key.
    pub values: BTreeMap<String, Entry>,
}

/// What everybody may know of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The generation that changed it last. A hash would let others guess a secret.
    pub generation: u64,
    /// Whether no command prints it.
    pub is_secret: bool,
}

impl MachineRecord {
    /// Whether a person has made its machine a member of a deployment: by its name, or by the labels of this record.
    pub fn makes_member(&self, agent: &str, deployment: &Deployment) -> bool {
        deployment.selector.iter().any(|target| self.is_selected_by(target, agent))
    }

    fn is_selected_by(&self, target: &str, agent: &str) -> bool {
        // `*` must not select a machine of which headquarters has no record.
        if target == "*" && self.is_empty() {
            return false;
        }
        is_target(target, agent, &self.labels)
    }

    /// Whether it has no effect, as after `machine delete`.
    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.window.is_empty() && self.values.is_empty()
    }

    /// A number that changes with the values of these keys, and is 0 without any.
    ///
    /// # Errors
    /// The first key that has no value.
    pub fn version_of<'a>(&self, keys: &'a BTreeSet<String>) -> Result<u64, &'a String> {
        let mut keys = keys.iter().filter(|key| *key != NAME);
        keys.try_fold(0, |newest, key| Ok(self.values.get(key).ok_or(key)?.generation.max(newest)))
    }

    /// Why the machine of this name cannot get a revision, as the rest of a sentence about it.
    pub fn variable_problem(&self, machine: &str, revision: &Revision) -> Option<String> {
        if let Err(key) = self.version_of(&revision.variables) {
            let command = format!("peat-agent machine set {machine}");
            return Some(format!("has no value for {key}: run `{command} {key}=VALUE`, or use `--secret {key}=FILE`"));
        }
        let key = revision.exposed.iter().find(|key| self.values.get(*key).is_some_and(|entry| entry.is_secret))?;
        Some(format!("has {key} as a secret, which an error could quote: use it only in `env`, files or cloud-init"))
    }
}

/// The fields of a spec that no message of a runtime quotes. Messages are readable in the mesh.
const PRIVATE_FIELDS: [&str; 5] = ["env", "content", "cloudInit", "cloudInitConfig", "system"];

/// Whether a text can be the key of a value.
pub fn is_key(text: &str) -> bool {
    (1..=63).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'))
}

/// Those of [`variables`] that must not be secrets.
pub fn exposed(spec: &Value) -> BTreeSet<String> {
    match spec {
        Value::Array(items) => items.iter().flat_map(exposed).collect(),
        Value::Object(fields) => {
            let public = fields.iter().filter(|(name, _)| !PRIVATE_FIELDS.contains(&name.as_str()));
            public.flat_map(|(_, field)| exposed(field)).collect()
        }
        text => variables(text),
    }
}

/// The keys of the variables in the proto JSON of a spec. That of a malformed variable fails [`is_key`].
pub fn variables(spec: &Value) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    fill(&mut spec.clone(), &mut |key| {
        keys.insert(key.to_owned());
        String::new()
    });
    keys
}

/// Replaces each variable in the texts and files of such a spec. A value stays a part of its text, whatever it has.
pub fn fill(spec: &mut Value, value_of: &mut impl FnMut(&str) -> String) {
    match spec {
        Value::String(text) => *text = fill_text(text, value_of),
        Value::Array(items) => items.iter_mut().for_each(|item| fill(item, value_of)),
        Value::Object(fields) => {
            let is_file = fields.contains_key("path") || fields.contains_key("containerPath");
            for (name, field) in fields {
                let file = if is_file && name == "content" { field.as_str() } else { None };
                match file.and_then(|content| BASE64.decode(content).ok()).filter(|bytes| !bytes.contains(&0)) {
                    Some(bytes) => *field = BASE64.encode(fill_file(&bytes, value_of)).into(),
                    None => fill(field, value_of),
                }
            }
        }
        _ => {}
    }
}

/// Bytes of another encoding, such as Latin-1, stay as they are.
fn fill_file(bytes: &[u8], value_of: &mut impl FnMut(&str) -> String) -> Vec<u8> {
    bytes.utf8_chunks().flat_map(|it| [fill_text(it.valid(), value_of).as_bytes(), it.invalid()].concat()).collect()
}

fn fill_text(mut rest: &str, value_of: &mut impl FnMut(&str) -> String) -> String {
    let mut filled = String::new();
    while let Some((before, after)) = rest.split_once(MACHINE_VARIABLE) {
        if let Some(before) = before.strip_suffix('$') {
            filled.extend([before, MACHINE_VARIABLE]);
            rest = after;
        } else {
            let (key, after) = after.split_once('}').unwrap_or(("", after));
            filled.extend([before, &value_of(key)]);
            rest = after;
        }
    }
    filled + rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values_fill_texts_and_files_and_stay_text() {
        let spec = |text: &str, file: &str| json!({ "env": { "A": text }, "files": [{ "path": "a", "content": BASE64.encode(file) }] });
        let mut filled = spec("${machine.a}-${machine.name} $${machine.b} ${HOME}", "port=${machine.c}\n");
        assert_eq!(Vec::from_iter(variables(&filled)), ["a", "c", "name"]);
        fill(&mut filled, &mut |key| if key == "a" { r#"", ${machine.c}"#.to_owned() } else { key.to_uppercase() });
        assert_eq!(filled, spec(r#"", ${machine.c}-NAME ${machine.b} ${HOME}"#, "port=C\n"));
    }

    #[test]
    fn files_of_any_encoding_are_filled_and_malformed_variables_are_found() {
        let file = |bytes: &[u8]| json!({ "path": "a", "content": BASE64.encode(bytes) });
        let mut filled = file(b"caf\xe9=${machine.a}");
        fill(&mut filled, &mut str::to_uppercase);
        assert_eq!(filled, file(b"caf\xe9=A"));
        for text in ["${machine.a:-b}", "${machine.a", "${machine.a }"] {
            assert!(variables(&json!(text)).iter().any(|key| !is_key(key)), "{text}");
        }
    }

    #[test]
    fn version_follows_only_the_keys_in_use() {
        let values = [("a", 1), ("b", 2)].map(|(key, generation)| (key.into(), Entry { generation, is_secret: false }));
        let record = MachineRecord { values: values.into(), ..Default::default() };
        let version = |keys: &str| record.version_of(&keys.split(' ').map(Into::into).collect()).map_err(Clone::clone);
        assert_eq!(["name", "a", "a b", "a c"].map(version), [Ok(0), Ok(1), Ok(2), Err("c".to_owned())]);
    }
}

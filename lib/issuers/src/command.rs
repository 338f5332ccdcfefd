//! The fields of a command that its signature covers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use peat_names::command::{COMMANDS, DESIRED, desired_target, desired_type};
use serde_json::{Map, Value, json};

const PAYLOAD: &str = "payload_json";

/// Begins every signed text, so that no signature for another purpose fits a command.
const SIGNED_PREFIX: &str = "peat-agent order 1";

/// Whether the documents of a collection need a signature.
pub fn has_commands(collection: &str) -> bool {
    matches!(collection, COMMANDS | DESIRED)
}

/// A document has something that no signature would cover. No text has its values, which may be secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// A field is unknown or has the wrong type, or `id` is not that of the document.
    #[error("{0:?}: a signed command has no such field, or not with this value; put your own data into payload_json")]
    Field(String),
    /// The payload has no place for a signature, or readers would not agree on its content.
    #[error("payload_json: that of a signed command must be a JSON object without duplicate keys")]
    Payload,
}

/// A command as it is signed: all of it but its status, which agents change.
#[derive(Debug)]
pub struct CommandFields<'a> {
    collection: &'a str,
    id: &'a str,
    document: &'a Map<String, Value>,
    payload: Map<String, Value>,
    /// In base64.
    signature: Option<Value>,
}

impl<'a> CommandFields<'a> {
    /// Reads a document of a collection that [`has_commands`].
    ///
    /// # Errors
    /// [`FormatError`]
    pub fn read(collection: &'a str, id: &'a str, document: &'a Map<String, Value>) -> Result<Self, FormatError> {
        let mut payload = if is_own_payload(collection, document) {
            document.clone()
        } else {
            if let Some((name, _)) = document.iter().find(|(name, value)| !is_known_field(collection, id, name, value))
            {
                return Err(FormatError::Field(name.chars().take(80).collect()));
            }
            parse_payload(text(document, PAYLOAD)).ok_or(FormatError::Payload)?
        };
        let signature = payload.remove("sig");
        Ok(Self { collection, id, document, payload, signature })
    }

    /// The document with the signature of `issuer` in place of any other. `sign` makes an Ed25519 signature.
    ///
    /// # Errors
    /// That of `sign`.
    pub fn sign<E>(
        mut self,
        issuer: &str,
        sign: impl FnOnce(&[u8]) -> Result<Vec<u8>, E>,
    ) -> Result<Map<String, Value>, E> {
        self.payload.insert("issuer".to_owned(), issuer.into());
        let signature = BASE64.encode(sign(self.signed_text().as_bytes())?);
        self.payload.insert("sig".to_owned(), signature.into());
        if is_own_payload(self.collection, self.document) {
            return Ok(self.payload);
        }
        let mut document = self.document.clone();
        document.insert(PAYLOAD.to_owned(), Value::from(self.payload).to_string().into());
        Ok(document)
    }

    /// The name of the issuer and its signature, as the command claims them.
    pub(crate) fn signature(&self) -> Option<(&str, Vec<u8>)> {
        let signature = BASE64.decode(self.signature.as_ref()?.as_str()?).unwrap_or_default();
        Some((self.payload.get("issuer")?.as_str()?, signature))
    }

    pub(crate) fn command_type(&self) -> &str {
        match self.collection {
            DESIRED => desired_type(self.payload.get("deleted") == Some(&Value::Bool(true))),
            _ => text(self.document, "command_type"),
        }
    }

    /// A JSON array without white space and with sorted keys. Numbers are as serde_json prints them.
    pub(crate) fn signed_text(&self) -> String {
        let Self { collection, id, document, payload, .. } = self;
        let time = |name| document.get(name).and_then(Value::as_i64).unwrap_or_default();
        let (target, created_at, expires_at) = match *collection {
            DESIRED => (desired_target(id).unwrap_or(id), 0, 0),
            _ => (text(document, "target_id"), time("created_at"), time("expires_at")),
        };
        json!([SIGNED_PREFIX, collection, id, target, self.command_type(), created_at, expires_at, payload]).to_string()
    }
}

/// Whether a command may have this field beside its payload, with a value of this type. Any other field is refused,
/// because the signature would not cover it.
fn is_known_field(collection: &str, id: &str, name: &str, value: &Value) -> bool {
    match (collection, name) {
        (_, PAYLOAD) | (COMMANDS, "target_id" | "command_type") => value.is_string(),
        (COMMANDS, "status" | "created_at" | "expires_at") => value.is_i64(),
        (COMMANDS, "id") => value == id,
        _ => false,
    }
}

fn is_own_payload(collection: &str, document: &Map<String, Value>) -> bool {
    collection == DESIRED && !document.contains_key(PAYLOAD)
}

fn text<'a>(document: &'a Map<String, Value>, name: &str) -> &'a str {
    document.get(name).and_then(Value::as_str).unwrap_or_default()
}

fn parse_payload(json: &str) -> Option<Map<String, Value>> {
    let payload = if json.is_empty() { Map::new() } else { serde_json::from_str(json).ok()? };
    // Of duplicate keys only the last would be signed, and some parsers, such as Go's, merge them.
    (count_keys(json) == count_keys(&serde_json::to_string(&payload).ok()?)).then_some(payload)
}

/// The keys of all objects in valid JSON: its colons outside of strings.
fn count_keys(json: &str) -> usize {
    let unescaped = json.replace(r"\\", "").replace(r#"\""#, "");
    unescaped.split('"').step_by(2).map(|outside| outside.matches(':').count()).sum()
}

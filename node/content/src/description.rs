//! The document that describes a file.

use crate::encryption::ContentKey;
use crate::spec::{Hash, MAX_CONTENT_BYTES, Spec};
use peat_node_core::docs::Document;
use peat_node_core::ids::{Collection, FILE_COLLECTION, Key, PeerId};
use peat_store::encryption::documents::DocumentCipher;
use serde::{Deserialize, Serialize};
use std::ops::Not;
use std::str::FromStr;
use std::time::SystemTime;

/// The folder of attachments among the files. Their names go on with `ID/PATH`.
pub const ATTACHMENTS: &str = "peat.attachments/";

/// Fewest digits by which a target names an endpoint id, as logs show it.
const SHORT_ID: usize = 10;

/// Nodes fetch content of a higher priority first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "the names say it all")]
pub enum Priority {
    Bulk,
    Low,
    #[default]
    Routine,
    Priority,
    Critical,
}

impl Priority {
    /// From the lowest to the highest.
    pub const ALL: [Self; 5] = [Self::Bulk, Self::Low, Self::Routine, Self::Priority, Self::Critical];
}

impl FromStr for Priority {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        serde_json::from_value(text.into()).map_err(|_| "is not `bulk`, `low`, `routine`, `priority` or `critical`")
    }
}

/// Why a description cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DescriptionError {
    /// Fields are missing or wrong.
    #[error("its description is not valid: {0}")]
    Invalid(String),
    /// This node cannot decrypt the file.
    #[error("it is encrypted with a key that this node does not have (--encryption-key-file)")]
    NoKey,
}

fn invalid(error: impl ToString) -> DescriptionError {
    DescriptionError::Invalid(error.to_string())
}

/// A document of `peat.files`. Its id is the name of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Description {
    /// The content as nodes store and send it: ciphertext if the file is encrypted.
    #[serde(flatten)]
    pub content: Spec,
    /// How soon nodes fetch it.
    #[serde(default)]
    pub priority: Priority,
    /// Nodes that fetch it unasked: node ids, endpoint ids or their first digits, or `*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    content_type: String,
    /// The [`View`] of an encrypted file, in an envelope of document encryption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encrypted: Option<String>,
    /// What a tag or a pin says about its image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) image: Option<Box<Image>>,
    /// Whether it is a blob in the directory of an image, which stays and travels by its tags and pins.
    #[serde(default, rename = "member", skip_serializing_if = "Not::not")]
    pub(crate) is_member: bool,
    /// Whether it belongs to an image that was put at a hub with a registry. The stores of sites do not keep that.
    #[serde(default, rename = "onDemand", skip_serializing_if = "Not::not")]
    pub(crate) is_on_demand: bool,
    /// For a file of an image: the time to live with which it is written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_secs: Option<u64>,
}

/// What a reader needs of a [`Description`] beside its content.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Details {
    content_type: String,
    encrypted: Option<String>,
}

impl Details {
    pub(crate) fn describe(self, content: Spec) -> Description {
        Description { content_type: self.content_type, encrypted: self.encrypted, ..Description::of(content) }
    }
}

/// A description with its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) name: String,
    pub(crate) description: Description,
    pub(crate) written: SystemTime,
}

/// What a tag or a pin says about its image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Image {
    /// All blobs but the manifest.
    pub(crate) parts: Vec<Part>,
    /// The id of the node that has set it, as that node reports it.
    pub(crate) set_by: String,
    /// The manifest that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<Hash>,
    /// Whether a pin stays until it is deleted, and not only as long as its subject.
    #[serde(default, rename = "pinned", skip_serializing_if = "Not::not")]
    pub(crate) is_pinned: bool,
    /// The names of the signatures and other referrers that the image had when this was written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) referrers: Vec<String>,
    /// Whether it is a referrer that was removed with its subject, and counts only if a tag or a pin lists it.
    #[serde(default, rename = "collected", skip_serializing_if = "Not::not")]
    pub(crate) is_collected: bool,
}

/// One blob of an image. The fields are those of a [`Description`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Part {
    #[serde(flatten)]
    pub(crate) content: Spec,
    #[serde(flatten)]
    pub(crate) usage: Usage,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    content_type: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encrypted: Option<String>,
}

/// What a blob is for in its image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    /// The platforms that need it. Empty: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<String>,
    /// Whether it is a layer, and no manifest or configuration.
    #[serde(rename = "layer", skip_serializing_if = "Not::not")]
    pub is_layer: bool,
    /// Whether only an attestation has it.
    #[serde(rename = "attestation", skip_serializing_if = "Not::not")]
    pub is_attestation: bool,
}

impl Part {
    pub(crate) fn new(
        name: &Key,
        view: &View,
        usage: Usage,
        cipher: &DocumentCipher,
    ) -> Result<Self, DescriptionError> {
        let Description { content, content_type, encrypted, .. } = Description::new(name, view, cipher)?;
        Ok(Self { content, usage, content_type, encrypted })
    }

    pub(crate) fn view(&self, name: &Key, cipher: &DocumentCipher) -> Result<View, DescriptionError> {
        let content_type = self.content_type.clone();
        let encrypted = self.encrypted.clone();
        Description { content_type, encrypted, ..Description::of(self.content) }.view(name, cipher)
    }
}

/// A file as applications see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct View {
    /// Its bytes.
    pub size: u64,
    /// Their hash.
    pub sha256: Hash,
    /// Its media type, or nothing.
    pub content_type: String,
    /// What nodes store and send.
    pub content: Spec,
    /// Decrypts that.
    pub key: Option<ContentKey>,
}

impl Description {
    /// Describes the file `name` with the default priority and no targets.
    ///
    /// # Errors
    /// [`DescriptionError::NoKey`] if the content is encrypted and `cipher` has no key.
    pub fn new(name: &Key, view: &View, cipher: &DocumentCipher) -> Result<Self, DescriptionError> {
        let (content_type, encrypted) = if view.key.is_some() {
            let envelope = cipher.encrypt(name, &to_document(view)?, None).map_err(invalid)?;
            (String::new(), Some(envelope.ok_or(DescriptionError::NoKey)?.as_str().to_owned()))
        } else {
            (view.content_type.clone(), None)
        };
        Ok(Self { content_type, encrypted, ..Self::of(view.content) })
    }

    /// Describes plain content, and says nothing else.
    pub(crate) fn of(content: Spec) -> Self {
        let (priority, targets, content_type, encrypted, image, is_member, is_on_demand, ttl_secs) = Default::default();
        Self { content, priority, targets, content_type, encrypted, image, is_member, is_on_demand, ttl_secs }
    }

    /// None unless a reader needs more of it than its content.
    pub(crate) fn into_details(self) -> Option<Details> {
        let Self { content_type, encrypted, .. } = self;
        (!content_type.is_empty() || encrypted.is_some()).then_some(Details { content_type, encrypted })
    }

    /// Reads the JSON of a document. Unknown fields are skipped.
    ///
    /// # Errors
    /// [`DescriptionError::Invalid`].
    pub fn parse(json: &str) -> Result<Self, DescriptionError> {
        let description: Self = serde_json::from_str(json).map_err(invalid)?;
        if description.contents().any(|content| content.size > MAX_CONTENT_BYTES) {
            return Err(invalid("size is over the limit"));
        }
        Ok(description)
    }

    /// Whether it is a referrer that a prune or a delete has removed together with its subject.
    pub fn is_collected(&self) -> bool {
        self.image.as_ref().is_some_and(|image| image.is_collected)
    }

    /// Its own content, and those of its image if it is a tag or a pin.
    pub fn contents(&self) -> impl Iterator<Item = Spec> {
        let parts = self.image.iter().flat_map(|image| &image.parts).map(|part| part.content);
        [self.content].into_iter().chain(parts)
    }

    /// The document.
    ///
    /// # Errors
    /// [`DescriptionError::Invalid`] if a text is too long for a document.
    pub fn to_document(&self) -> Result<Document, DescriptionError> {
        to_document(self)
    }

    /// Whether a target names this node.
    pub fn is_for(&self, node_id: &str, endpoint: &PeerId) -> bool {
        let endpoint = endpoint.to_string();
        self.targets.iter().any(|target| names_node(target, node_id, &endpoint))
    }

    /// The file `name` for applications.
    ///
    /// # Errors
    /// [`DescriptionError`].
    pub fn view(&self, name: &Key, cipher: &DocumentCipher) -> Result<View, DescriptionError> {
        let Self { content: content @ Spec { size, sha256, .. }, .. } = *self;
        let Some(envelope) = &self.encrypted else {
            return Ok(View { size, sha256, content_type: self.content_type.clone(), content, key: None });
        };
        let json = cipher.decrypt_text(name, envelope).ok_or(DescriptionError::NoKey)?;
        // An error of serde could quote the key.
        let view = serde_json::from_str(&json).ok().filter(|view: &View| view.content == content);
        view.ok_or_else(|| invalid("the encrypted part belongs to other content"))
    }
}

/// The key of the description of a file. None if no key can have this name.
pub fn file_key(name: &str) -> Option<Key> {
    Key::new(&Collection::parse(FILE_COLLECTION).ok()?, name).ok()
}

/// Whether a target of a description names the node with these ids.
pub fn names_node(target: &str, node_id: &str, endpoint: &str) -> bool {
    let is_endpoint = target.len() >= SHORT_ID
        && endpoint.get(..target.len()).is_some_and(|start| start.eq_ignore_ascii_case(target));
    target == "*" || target == node_id || is_endpoint
}

fn to_document(value: &impl Serialize) -> Result<Document, DescriptionError> {
    Document::parse(&serde_json::to_string(value).map_err(invalid)?).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT: Spec = Spec { size: 33, sha256: Hash([1; 32]), root: Hash([2; 32]) };

    fn name(name: &str) -> Key {
        Key::new(&Collection::parse("peat.files").unwrap(), name).unwrap()
    }

    #[test]
    fn encrypted_description_hides_the_file_and_is_bound_to_name_and_content() {
        let (old, rotated) = (DocumentCipher::of(&[[3; 32]]), DocumentCipher::of(&[[4; 32], [3; 32]]));
        let key = ContentKey::of(&old);
        let view = View { size: 5, sha256: Hash([9; 32]), content_type: "image/png".into(), content: CONTENT, key };
        let json = Description::new(&name("a"), &view, &old).unwrap().to_document().unwrap().to_json();
        assert!(!json.contains("png") && !json.contains("0909"), "{json}");
        let description = Description::parse(&json).unwrap();
        assert_eq!(description.view(&name("a"), &rotated).unwrap(), view);
        assert!(matches!(description.view(&name("a"), &DocumentCipher::default()), Err(DescriptionError::NoKey)));
        assert!(description.view(&name("b"), &old).is_err());
        let swapped = Description { content: Spec { size: 34, ..CONTENT }, ..description };
        assert!(matches!(swapped.view(&name("a"), &old), Err(DescriptionError::Invalid(_))));
    }

    #[test]
    fn targets_name_nodes_and_wrong_fields_are_refused() {
        let json = |more: &str| format!(r#"{{"sha256":"{0}","root":"{0}",{more}}}"#, Hash([1; 32]));
        let is_for = |target: &str| {
            let description = Description::parse(&json(&format!(r#""size":1,"later":1,"targets":["{target}"]"#)));
            description.unwrap().is_for("tablet", &PeerId([0xab; 32]))
        };
        assert_eq!(["*", "tablet", "ABABABABAB", "abab", "table"].map(is_for), [true, true, true, false, false]);
        for wrong in [r#""size":-1"#, r#""size":99999999999"#, r#""size":1,"priority":"soon""#] {
            assert!(Description::parse(&json(wrong)).is_err(), "{wrong}");
        }
    }
}

//! The documents of attachments. `docs/internals/files.md` describes their ids and fields.

use crate::changes::{CollectionFilter, FeedEvent};
use crate::handle::{FileError, HandleError, Items, NodeHandle, file_key};
use peat_content::{ATTACHMENTS, DescriptionError, Hash};
use peat_node_core::docs::Document;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::event::{Edit, WriteOptions};
use peat_node_core::ids::{Collection, FILE_COLLECTION, Key, RECEIPT_COLLECTION};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tracing::warn;

/// How long a distribution waits for nodes that are out of reach, and how long these count as having an inbox.
pub(super) const LIFETIME: Duration = Duration::from_secs(30 * 86_400);

/// The digits of an endpoint id that name a node in attachments.
pub(super) fn short(endpoint: &str) -> &str {
    endpoint.get(..10).unwrap_or(endpoint)
}

/// Whether the file `name` is a distribution.
pub(crate) fn is_attachment(name: &str) -> bool {
    name.starts_with(ATTACHMENTS)
}

/// Whether `text` has the form of [`Distribution::id`].
pub(super) fn is_distribution_id(text: &str) -> bool {
    text.split_once('-').is_some_and(|(sender, number)| is_hex(sender, 10) && is_hex(number, 16))
}

/// Whether `part` has exactly so many hexadecimal digits.
fn is_hex(part: &str, digits: usize) -> bool {
    part.len() == digits && part.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The status of a distribution, or of one of its receivers.
#[expect(missing_docs, reason = "the variants are those of `DistributionStatus` in the API")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Status {
    Pending,
    InProgress,
    Completed,
    Partial,
    Failed,
    Cancelled,
}

impl Status {
    /// Whether the distribution has ended.
    pub const fn is_final(self) -> bool {
        !matches!(self, Self::Pending | Self::InProgress)
    }
}

/// A node's report on one distribution. The announcement of an inbox has the same form, and is always pending.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Receipt {
    /// The node id of its writer.
    pub(super) node: String,
    pub(super) status: Status,
    pub(super) bytes: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
    /// A later file has taken its place, so the node has given up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) replaced: bool,
}

impl Receipt {
    pub(super) fn new(node: &str, status: Status, bytes: u64) -> Self {
        Self { node: node.to_owned(), status, bytes, error: None, replaced: false }
    }

    /// Whether the node needs the file no longer.
    pub(super) fn is_done(&self) -> bool {
        self.status == Status::Completed || self.replaced
    }
}

/// The files of one `SendAttachments`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    /// The hash of what makes two requests the same.
    pub(super) identity: Hash,
    /// As in a description.
    pub(super) targets: Vec<String>,
    /// In seconds since the Unix epoch.
    pub(super) sent: u64,
    pub files: Vec<Distribution>,
}

/// One file of a bundle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Distribution {
    /// Begins with the [`short`] id of the sender.
    pub id: String,
    /// Its place in an inbox.
    pub(super) path: String,
    pub(super) size: u64,
    pub sha256: Hash,
    /// The final status, and when it was reached.
    pub(super) end: Option<(Status, u64)>,
}

impl Distribution {
    /// A new one. A `name` that cannot be a path below an inbox is replaced.
    pub(super) fn new(sender: &str, name: &str, size: u64, sha256: Hash) -> Self {
        let id = format!("{sender}-{:016x}", rand::random::<u64>());
        let parts: Vec<&str> = name.split('/').filter(|part| !["", "."].contains(part)).collect();
        let mut file = Self { id, path: parts.join("/"), size, sha256, end: None };
        if name.starts_with('/') || file.key().is_err() {
            file.path = format!("{}.bin", file.id);
            let name: String = name.chars().take(1024).collect();
            warn!(
                ?name,
                sent_as = file.path,
                "the name of an attachment is absolute, too long, or has `..` or a control character"
            );
        }
        file
    }

    /// The key of its description.
    pub(super) fn key(&self) -> Result<Key, FileError> {
        Subject::File { id: &self.id, path: &self.path }.key()
    }
}

/// What a document is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject<'a> {
    /// The description of a distribution.
    File { id: &'a str, path: &'a str },
    /// A [`Receipt`].
    Receipt { id: &'a str, endpoint: &'a str },
    /// A node that has an inbox.
    Inbox { endpoint: &'a str },
    /// A [`Bundle`].
    Bundle { sender: &'a str, id: &'a str },
}

impl<'a> Subject<'a> {
    pub(super) fn of(key: &'a Key) -> Option<Self> {
        if key.collection() == FILE_COLLECTION {
            let (id, path) = key.doc_id().strip_prefix(ATTACHMENTS)?.split_once('/')?;
            return Some(Self::File { id, path });
        }
        Some(match key.doc_id().split_once('/')? {
            ("inbox", endpoint) => Self::Inbox { endpoint },
            ("bundle", rest) => rest.split_once('/').map(|(sender, id)| Self::Bundle { sender, id })?,
            (id, endpoint) => Self::Receipt { id, endpoint },
        })
    }

    pub(super) fn key(self) -> Result<Key, FileError> {
        let id = match self {
            Self::File { id, path } => return file_key(&format!("{ATTACHMENTS}{id}/{path}")),
            Self::Receipt { id, endpoint } => format!("{id}/{endpoint}"),
            Self::Inbox { endpoint } => format!("inbox/{endpoint}"),
            Self::Bundle { sender, id } => format!("bundle/{sender}/{id}"),
        };
        let key = Collection::parse(RECEIPT_COLLECTION).and_then(|collection| Key::new(&collection, &id));
        key.map_err(|_| FileError::Name("is too long"))
    }

    /// Writes the document. It expires after `ttl`, so that a node that vanishes leaves nothing for good.
    pub(super) async fn write(self, node: &NodeHandle, value: &impl Serialize, ttl: Duration) -> Result<(), FileError> {
        let invalid = |error: &dyn ToString| DescriptionError::Invalid(error.to_string());
        let json = serde_json::to_string(value).map_err(|error| invalid(&error))?;
        let edit = Edit::Put(Document::parse(&json).map_err(|error| invalid(&error))?);
        let options = WriteOptions { ttl: Ttl::from_secs(ttl.as_secs()), ..WriteOptions::default() };
        Ok(node.write(self.key()?, edit, options).await.map(drop)?)
    }
}

/// All descriptions and receipts, and then their changes.
pub(super) fn follow(node: &NodeHandle) -> Result<Items<FeedEvent>, HandleError> {
    let collections = [FILE_COLLECTION, RECEIPT_COLLECTION].into_iter().flat_map(Collection::parse);
    node.changes(None, CollectionFilter::new(collections, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_that_would_leave_the_inbox_is_replaced() {
        let file = |name: &str| Distribution::new("0123456789", name, 0, Hash([0; 32]));
        assert_eq!(file("./sub//Ø x.txt").path, "sub/Ø x.txt");
        for name in ["/etc/passwd", "a/../../b", "..", ".", "a\nb", &"x".repeat(1000)] {
            let file = file(name);
            assert_eq!(file.path, format!("{}.bin", file.id), "{name}");
        }
    }

    #[test]
    fn subject_is_read_from_its_key() {
        for subject in [
            Subject::File { id: "a-1", path: "b/c" },
            Subject::Receipt { id: "a-1", endpoint: "ab" },
            Subject::Inbox { endpoint: "ab" },
            Subject::Bundle { sender: "a", id: "day/1" },
        ] {
            assert_eq!(Subject::of(&subject.key().unwrap()), Some(subject));
        }
    }
}

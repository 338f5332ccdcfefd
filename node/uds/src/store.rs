//! The interface to the documents of a node.

use peat_node_core::docs::Document;
use peat_node_core::docs::row::Version;
use peat_node_core::event::{Condition, Edit};
use peat_node_core::ids::POLICY_COLLECTION;
use peat_node_core::ids::{Collection, Key};
use peat_node_core::policy::Policy;
use std::fmt;

/// A stored document that is not deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredDocument {
    /// Its key.
    pub key: Key,
    /// For [`Condition::Version`].
    pub version: Version,
    /// Canonical JSON. For a document that this node cannot decrypt: its envelope.
    pub json: String,
}

/// Why a document could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    /// The condition of a write does not hold.
    #[error("the document was changed since it was read")]
    Conflict,
    /// The disk failed. The document has either its new or its old content.
    #[error(transparent)]
    Storage(Box<dyn std::error::Error + Send + Sync>),
    /// Any other reason, for example a quota.
    #[error(transparent)]
    Refused(Box<dyn std::error::Error + Send + Sync>),
}

/// Access to the documents of a node. Clones share them.
pub trait Documents: Clone + fmt::Debug + Send + Sync + 'static {
    /// None if the document does not exist.
    fn get(&self, key: &Key) -> impl Future<Output = Result<Option<StoredDocument>, DocumentError>> + Send;

    /// The documents of `collection` whose ids begin with `prefix` and are longer than it. Corrupt ones are skipped.
    fn list(
        &self,
        collection: &Collection,
        prefix: &str,
    ) -> impl Future<Output = Result<Vec<StoredDocument>, DocumentError>> + Send;

    /// Applies `edit` durably if `condition` holds.
    fn write(
        &self,
        key: Key,
        edit: Edit,
        condition: Condition,
    ) -> impl Future<Output = Result<(), DocumentError>> + Send;
}

/// The policy of `collection`: the stored one, or the default for its name.
pub(crate) async fn policy(documents: &impl Documents, collection: &Collection) -> Result<Policy, DocumentError> {
    let name = collection.as_str();
    let stored = match Collection::parse(POLICY_COLLECTION).and_then(|reserved| Key::new(&reserved, name)) {
        Ok(key) => documents.get(&key).await?,
        Err(_) => None,
    };
    let document = stored.and_then(|stored| Document::parse(&stored.json).ok());
    Ok(document.and_then(|document| Policy::from_document(&document)).unwrap_or_else(|| Policy::built_in(name)))
}

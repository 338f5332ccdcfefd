//! Access of the agent sync to this node's documents.

use crate::changes::blocking;
use crate::handle::{HandleError, ListedDocument, NodeHandle};
use futures::stream::StreamExt as _;
use peat_node_core::event::{Condition, Edit, RequestError};
use peat_node_core::ids::{Collection, Key};
use peat_store::StoreError;
use peat_uds::{DocumentError, Documents, StoredDocument};

impl Documents for NodeHandle {
    async fn get(&self, key: &Key) -> Result<Option<StoredDocument>, DocumentError> {
        let node = self.clone();
        let key = key.clone();
        let read = blocking(move || Ok(node.get_blocking(&key).map(|found| (key, found)))).await;
        let (key, found) = match read.map_err(HandleError::from).flatten() {
            // The agent sync writes it again.
            Err(HandleError::Request(RequestError::Lost(_))) => return Ok(None),
            read => read.map_err(document_error)?,
        };
        Ok(found.map(|(content, version)| StoredDocument { key, version, json: content.to_json() }))
    }

    async fn list(&self, collection: &Collection, prefix: &str) -> Result<Vec<StoredDocument>, DocumentError> {
        let after = Key::new(collection, prefix).ok();
        let mut rows = self.list_documents(collection, after.as_ref()).map_err(document_error)?;
        let mut found = Vec::new();
        while let Some(row) = rows.next().await {
            match row {
                Ok(row) if !row.key.doc_id().starts_with(prefix) => break,
                Ok(ListedDocument { key, version, json }) => found.push(StoredDocument { key, version, json }),
                // The corrupt document is quarantined, and the agent sync writes it again if it still needs it.
                Err(HandleError::Store(StoreError::Corrupt { .. })) => {}
                Err(error) => return Err(document_error(error)),
            }
        }
        Ok(found)
    }

    async fn write(&self, key: Key, edit: Edit, condition: Condition) -> Result<(), DocumentError> {
        let written = match Self::write(self, key, edit.clone(), condition).await {
            // The agent is the source of these documents, so its state replaces a lost one.
            Err(HandleError::Request(RequestError::Lost(key))) if condition == Condition::Absent => {
                Self::write(self, key, edit, Condition::Always).await
            }
            written => written,
        };
        written.map(drop).map_err(document_error)
    }
}

fn document_error(error: HandleError) -> DocumentError {
    match error {
        HandleError::Request(RequestError::Conflict { .. }) => DocumentError::Conflict,
        HandleError::Request(RequestError::Storage { .. }) => DocumentError::Storage(error.into()),
        error => DocumentError::Refused(error.into()),
    }
}

//! Prepares writes, and queues them for the [driver](crate::driver).
//!
//! Most edits pass through unchanged. If the node encrypts documents, the engine sees only ciphertext and cannot merge.
//! The handle then reads the document's *row* (its stored form), merges the patch, and writes the result on the
//! condition that the row has not changed. If the row has changed, the handle tries again.

use super::documents::{content, parse};
use super::{HandleError, NodeHandle};
use crate::changes::blocking;
use peat_node_core::docs::Document;
use peat_node_core::docs::row::{RowView, Version};
use peat_node_core::docs::rules::RuleError;
use peat_node_core::event::{Condition, DocumentEdit, Edit, Reply, RequestError, WriteOptions};
use peat_node_core::ids::{Key, is_plain};
use peat_node_messages::Request;
use peat_store::encryption::documents::{Content, DocumentCipher};
use peat_store::{Present, Row, StoreError};
use std::collections::BTreeSet;

impl NodeHandle {
    /// Replaces a document. Returns when that is durable.
    ///
    /// # Errors
    /// [`HandleError::Request`] (`Storage`, `Quota`, `Shape`, `TooLarge`), `Store`, `Encrypt`, `Starting`, `Stopped`.
    pub async fn put(&self, key: Key, document: Document) -> Result<(), HandleError> {
        self.write(key, Edit::Put(document), Condition::Always).await.map(drop)
    }

    /// Deletes a document here and on all peers. Returns when that is durable. No effect if there is none.
    ///
    /// # Errors
    /// As [`NodeHandle::put`], and [`HandleError::Request`] with `Immutable`.
    pub async fn delete(&self, key: Key) -> Result<(), HandleError> {
        self.write(key, Edit::Delete, Condition::Always).await.map(drop)
    }

    /// Applies `edit` atomically with its precondition. Returns the new version when it is durable.
    ///
    /// # Errors
    /// As [`NodeHandle::delete`], and [`HandleError::Request`] with `Conflict`, which has the present version,
    /// `OverLimit` or `Encrypted`.
    pub async fn write(
        &self,
        key: Key,
        edit: Edit,
        options: impl Into<WriteOptions>,
    ) -> Result<Option<Version>, HandleError> {
        let wanted = self.authorize(DocumentEdit { key, edit, options: options.into() })?;
        if !self.encrypts(&wanted.key)? {
            return self.submit(wanted).await;
        }
        loop {
            let encrypted = self.encrypt(&wanted).await?;
            let has_added_condition = encrypted.options != wanted.options;
            match self.submit(encrypted).await {
                // `encrypt` has added the condition that the row is unchanged, and another write has changed the row
                // since. The caller did not ask for that condition, so the handle merges again.
                Err(HandleError::Request(RequestError::Conflict { .. })) if has_added_condition => {}
                result => return result,
            }
        }
    }

    /// Applies all of `edits` in one commit, or none. Returns their versions when that is durable.
    ///
    /// # Errors
    /// As [`NodeHandle::write`], together with the index of the edit that caused the error, if a single edit did.
    pub async fn write_all(
        &self,
        edits: Vec<DocumentEdit>,
    ) -> Result<Vec<Option<Version>>, (Option<usize>, HandleError)> {
        let authorize = |(index, edit)| self.authorize(edit).map_err(|error| (Some(index), error));
        let wanted: Vec<DocumentEdit> = edits.into_iter().enumerate().map(authorize).collect::<Result<_, _>>()?;
        if !self.backend().is_ok_and(|backend| backend.document_cipher.is_enabled()) {
            return self.submit_all(wanted).await;
        }
        // Each edit is merged with the stored document, so a second edit of that document would not see the first.
        let mut keys = BTreeSet::new();
        if let Some(index) = wanted.iter().position(|edit| !keys.insert(&edit.key)) {
            let reason = "this node encrypts documents, so an atomic write can have only one edit of each";
            return Err((Some(index), RequestError::Shape(reason.to_owned()).into()));
        }
        loop {
            let mut encrypted = Vec::with_capacity(wanted.len());
            for (index, edit) in wanted.iter().enumerate() {
                encrypted.push(self.encrypt(edit).await.map_err(|error| (Some(index), error))?);
            }
            let has_added_condition: Vec<bool> =
                encrypted.iter().zip(&wanted).map(|(encrypted, wanted)| encrypted.options != wanted.options).collect();
            match self.submit_all(encrypted).await {
                // As in `write`: the caller did not ask for the condition that has failed, so the handle merges again.
                Err((Some(index), HandleError::Request(RequestError::Conflict { .. })))
                    if has_added_condition[index] => {}
                result => return result,
            }
        }
    }

    /// Checks or adds the signature if the document is a *command*, an instruction that an application will execute,
    /// and the node's `CommandPolicy` requires one. Other edits pass through unchanged.
    fn authorize(&self, mut wanted: DocumentEdit) -> Result<DocumentEdit, HandleError> {
        if let Some(policy) = self.backend()?.policy_of(&wanted.key) {
            wanted.edit = policy.authorize(&wanted.key, wanted.edit)?;
        }
        Ok(wanted)
    }

    fn encrypts(&self, key: &Key) -> Result<bool, HandleError> {
        Ok(self.backend()?.document_cipher.is_enabled() && !is_plain(key.collection()))
    }

    /// Encrypts an edit for the engine. A merge becomes a put, on the condition that the row stays as it was read.
    async fn encrypt(&self, wanted: &DocumentEdit) -> Result<DocumentEdit, HandleError> {
        let DocumentEdit { key, edit, options } = wanted;
        let backend = self.backend()?;
        let node = self.clone();
        let row_key = key.clone();
        let is_merge = matches!(edit, Edit::Merge { .. });
        let row = blocking(move || Ok(node.row_to_encrypt(&row_key, is_merge))).await??;
        let document = EncryptedDocument { cipher: &backend.document_cipher, key, row: row.as_ref() };
        let (edit, condition) = match edit {
            Edit::Put(new) => (document.put(new)?, options.condition),
            Edit::Merge { patch, limit } => document.merge(patch, *limit, options.condition)?,
            // Encrypted documents are last-writer-wins, so concurrent increments or appends could not merge.
            Edit::Update { .. } => return Err(RequestError::Rule(RuleError::Encrypted).into()),
            Edit::Encrypt(_) | Edit::Delete => (edit.clone(), options.condition),
        };
        Ok(DocumentEdit { key: key.clone(), edit, options: WriteOptions { condition, ..*options } })
    }

    /// Reads the stored row. Blocks: call it on the blocking pool.
    fn row_to_encrypt(&self, key: &Key, is_merge: bool) -> Result<Option<Row>, HandleError> {
        let backend = self.backend()?;
        let row = backend.store.read(key)?;
        // The document may exist although this node lacks its content: the disk has lost the row, or the node could not
        // store a version from a peer. A merge would then drop the document's other fields. A put replaces them anyway.
        if is_merge {
            backend.check_not_missing(&Present(&*backend.store), key, row.is_some())?;
        }
        Ok(row)
    }

    async fn submit(&self, DocumentEdit { key, edit, options }: DocumentEdit) -> Result<Option<Version>, HandleError> {
        let reply = self.request(Request::Write { key, edit, options }).await?;
        Ok(if let Reply::Written(version) = reply { version } else { None })
    }

    async fn submit_all(&self, edits: Vec<DocumentEdit>) -> Result<Vec<Option<Version>>, (Option<usize>, HandleError)> {
        match self.request(Request::WriteAll { edits }).await {
            Ok(reply) => Ok(if let Reply::WrittenAll(versions) = reply { versions } else { Vec::new() }),
            Err(HandleError::Request(RequestError::InEdit { index, cause })) => Err((Some(index), (*cause).into())),
            Err(error) => Err((None, error)),
        }
    }
}

/// A document that this node encrypts.
struct EncryptedDocument<'a> {
    cipher: &'a DocumentCipher,
    key: &'a Key,
    /// The stored row, if there is one.
    row: Option<&'a Row>,
}

impl EncryptedDocument<'_> {
    fn view(&self) -> Result<Option<RowView<'_>>, StoreError> {
        self.row.map(|row| parse(self.key, row)).transpose()
    }

    fn put(&self, document: &Document) -> Result<Edit, HandleError> {
        let encrypted = self.cipher.encrypt(self.key, document, self.view()?.as_ref())?;
        // The cipher returns `None` only if the node has no encryption key.
        Ok(encrypted.map_or_else(|| Edit::Put(document.clone()), Edit::Encrypt))
    }

    /// Merges `patch` into the stored document. The returned condition is that the document has not changed since.
    fn merge(&self, patch: &Document, limit: usize, condition: Condition) -> Result<(Edit, Condition), HandleError> {
        let live = self.view()?.filter(|view| view.is_live());
        let version = live.as_ref().map(|view| view.version);
        let if_unchanged = match (version, condition) {
            (Some(version), _) => Condition::Version(version),
            // These two conditions already require an absent document. The engine must see them, because they may also
            // make it write a *default*: a document that loses against any write from another node.
            (None, Condition::AbsentOrDefault | Condition::AsDefault) => condition,
            (None, _) => Condition::Absent,
        };
        // The engine gets only `if_unchanged`, so the caller's condition must be checked here.
        let is_met = match condition {
            Condition::Always => true,
            Condition::Exists => version.is_some(),
            condition => condition == if_unchanged,
        };
        if !is_met {
            return Err(RequestError::Conflict { version }.into());
        }
        let stored = self.row.map(|row| content(self.cipher, self.key, row)).transpose()?.flatten();
        let mut document = match stored {
            None => Document::default(),
            Some((Content::Plain(document), _)) => document,
            Some((Content::Encrypted(_), _)) => return Err(RequestError::Encrypted.into()),
        };
        document.merge(patch);
        let size = document.to_json().len();
        if size > limit {
            return Err(RequestError::OverLimit { size, limit }.into());
        }
        Ok((self.put(&document)?, if_unchanged))
    }
}

//! Reads documents as they were at one moment, so that no caller sees half of a commit.

use super::documents::parse;
use super::{Backend, HandleError, NodeHandle};
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::docs::row::Version;
use peat_node_core::ids::Key;
use peat_store::{Moment, Present};

/// The documents of one moment. All calls block.
pub struct DocumentReader<'a> {
    backend: &'a Backend,
    store: &'a dyn Moment,
}

impl std::fmt::Debug for DocumentReader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DocumentReader").finish_non_exhaustive()
    }
}

impl DocumentReader<'_> {
    /// A document as its stored text, with its version and the time to live of its last write.
    ///
    /// # Errors
    /// As [`NodeHandle::get`].
    pub fn text(&self, key: &Key) -> Result<Option<(String, Version, Option<Ttl>)>, HandleError> {
        let Some(row) = self.backend.read(self.store, key)? else { return Ok(None) };
        let view = parse(key, &row)?;
        let text = self.backend.document_cipher.text(key, &view);
        Ok(text.map(|text| (text.into_owned(), view.version, view.revision.ttl())))
    }

    /// Whether a document exists.
    ///
    /// # Errors
    /// As [`NodeHandle::get`].
    pub fn exists(&self, key: &Key) -> Result<bool, HandleError> {
        let Some(row) = self.backend.read(self.store, key)? else { return Ok(false) };
        Ok(parse(key, &row)?.is_live())
    }

    /// See [`Moment::is_incomplete`].
    pub fn is_incomplete(&self, key: Option<&Key>) -> bool {
        self.store.is_incomplete(key)
    }
}

impl NodeHandle {
    /// Runs `read` with the documents as they are now. It must not wait for the node. Blocks: call it on the blocking pool.
    ///
    /// # Errors
    /// `Starting`.
    pub fn at_one_moment(&self, read: &mut dyn FnMut(&DocumentReader<'_>)) -> Result<(), HandleError> {
        let backend = self.backend()?;
        backend.store.at_one_moment(&mut |store| read(&DocumentReader { backend, store }));
        Ok(())
    }

    /// As [`DocumentReader::text`]. Blocks: call it on the blocking pool.
    ///
    /// # Errors
    /// As [`NodeHandle::get`].
    pub fn get_text(&self, key: &Key) -> Result<Option<(String, Version, Option<Ttl>)>, HandleError> {
        let backend = self.backend()?;
        DocumentReader { backend, store: &Present(&*backend.store) }.text(key)
    }
}

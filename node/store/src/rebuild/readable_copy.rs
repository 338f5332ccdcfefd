//! An openable copy of a store that cannot be opened.
//!
//! fjall opens a store completely or not at all, and changes files as it does. So the readable parts are put together
//! in a new store beside the damaged one, which is not changed: its keyspaces, with hard links to their tables, and the
//! intact batches of its journals. Keyspaces that prevent the copy from opening are left out; of those, only what the
//! journals contain is there.

use crate::StoreError;
use crate::db::{FjallStore, KEYSPACES, OpenError, copy_data_key_file};
use crate::encryption::at_rest::StoreKeys;
use crate::fjall_files::{Journals, copy_readable};
use crate::format;
use peat_node_core::event::StorageFault;
use std::borrow::Borrow;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use tracing::warn;

/// Stands for the journals in [`ReadableCopy::missing`].
pub(crate) const JOURNALS: &str = "journals";

/// The copy; its folder is removed with the value.
pub(crate) struct ReadableCopy {
    /// Dropped, and so closed, before its folder is removed.
    engine: FjallStore,
    /// Keyspaces that were left out, and [`JOURNALS`] if batches are missing.
    pub(crate) missing: Vec<&'static str>,
    _folder: TemporaryFolder,
}

/// One that a killed process left takes little space; the next copy replaces it.
struct TemporaryFolder(PathBuf);

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl ReadableCopy {
    /// Copies `store`, which no process may have open, to `at` on the same file system. Returns `None` if not even an
    /// empty store can be opened there.
    ///
    /// # Errors
    /// [`StoreError::Key`]; [`StoreError::Format`] for a store of another release; [`StoreError::Open`] when the disk
    /// fails or is full.
    pub(crate) fn create(store: &Path, at: &Path, keys: &StoreKeys) -> Result<Option<Self>, StoreError> {
        format::check(store)?;
        let folder = TemporaryFolder(at.to_owned());
        let found = Journals::scan(store).inspect_err(|error| {
            let error: &dyn std::error::Error = error;
            warn!(error, "the journals of a damaged store cannot be listed");
        });
        let found = found.ok();
        let all = KEYSPACES.map(|(id, _)| id);
        for journals in [found.as_ref(), None] {
            let open = |keyspaces: &[u64]| open_copy(store, at, keyspaces, journals, keys);
            let (mut engine, mut copied) = (open(&all)?, all.to_vec());
            if engine.is_none() {
                copied.clear();
                for id in all {
                    copied.extend(open(&[id])?.map(|_| id));
                }
                engine = open(&copied)?;
            }
            if let Some(engine) = engine {
                let keyspaces = KEYSPACES.into_iter().filter(|(id, _)| !copied.contains(id)).map(|(_, name)| name);
                let lacks_batches = journals.is_none_or(|journals| !journals.are_complete);
                let missing: Vec<_> = keyspaces.chain(lacks_batches.then_some(JOURNALS)).collect();
                warn!(?missing, "the readable parts of a damaged store were copied");
                return Ok(Some(Self { engine, missing, _folder: folder }));
            }
        }
        Ok(None)
    }
}

impl Borrow<FjallStore> for ReadableCopy {
    fn borrow(&self) -> &FjallStore {
        &self.engine
    }
}

/// Copies the given keyspaces and journals and opens the copy; `None` if their damage prevents that.
fn open_copy(
    store: &Path,
    at: &Path,
    keyspaces: &[u64],
    journals: Option<&Journals>,
    keys: &StoreKeys,
) -> Result<Option<FjallStore>, StoreError> {
    if let Err(source) = copy(store, at, keyspaces, journals) {
        let error = StoreError::open(at, source);
        if error.fault() == StorageFault::DiskFull {
            return Err(error);
        }
        // If the damage is what failed, the copy does not open, or opens with what is there.
        warn!(error = &error as &dyn std::error::Error, "a part of a damaged store could not be copied");
    }
    match FjallStore::open(at, keys) {
        Ok(engine) => Ok(Some(engine)),
        Err(OpenError::Fatal(StoreError::Key { source, .. })) => {
            Err(StoreError::Key { path: store.to_owned(), source })
        }
        Err(OpenError::Fatal(error @ StoreError::Open { .. })) => Err(error),
        Err(_) => Ok(None),
    }
}

fn copy(store: &Path, at: &Path, keyspaces: &[u64], journals: Option<&Journals>) -> io::Result<()> {
    if at.exists() {
        fs::remove_dir_all(at)?;
    }
    let new = FjallStore::open(at, &StoreKeys::default());
    drop(new.map_err(|error| io::Error::other(error.into_store_error(at)))?);
    copy_data_key_file(store, at);
    copy_readable(store, at, keyspaces, journals)
}

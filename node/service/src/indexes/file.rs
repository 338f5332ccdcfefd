//! The file of one build of an index, and its key.

use super::Indexes;
use peat_files::durable;
use peat_node_scratch::SetKey;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

/// The file is removed with the value, unless the process ends and the ledger names it.
pub(super) struct IndexFile {
    /// Random. In hexadecimal, it is the name of the file.
    pub(super) id: u64,
    /// The key follows from this and the keys of documents.
    pub(super) secret: [u8; 32],
    pub(super) key: SetKey,
    pub(super) path: PathBuf,
    /// Whether the ledger has records of it.
    pub(super) is_recorded: AtomicBool,
    pub(super) outlasts_process: AtomicBool,
}

impl std::fmt::Debug for IndexFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IndexFile").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Drop for IndexFile {
    fn drop(&mut self) {
        if !self.outlasts_process.load(Ordering::Relaxed) {
            // A small index has none. The next start removes one that stays.
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl Indexes {
    pub(super) fn file(&self, id: u64, secret: [u8; 32]) -> io::Result<IndexFile> {
        Ok(IndexFile {
            id,
            secret,
            key: SetKey::new(&self.cipher.key_for_index(&secret))?,
            path: self.folder.join(format!("{id:016x}")),
            is_recorded: AtomicBool::default(),
            outlasts_process: AtomicBool::default(),
        })
    }

    /// Removes the files of all other ids.
    pub(super) fn remove_files_except(&self, ids: &[u64]) {
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let id = entry.file_name().to_str().and_then(|name| u64::from_str_radix(name, 16).ok());
            if id.is_some_and(|id| !ids.contains(&id)) {
                // The disk may be read-only.
                let _ = durable::remove(&entry.path());
            }
        }
    }
}

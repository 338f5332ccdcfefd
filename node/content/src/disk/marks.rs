//! An empty file for each content that was put here. Without it, a lost one would look as never fetched, and one that was
//! evicted and read again as a cached copy. Marks are not durable: they only add a report or a verification.

use super::{Disk, EVICTED, PUT, absent};
use crate::spec::Id;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

impl Disk {
    fn mark(&self, folder: &str, id: Id) -> PathBuf {
        self.folder.join(folder).join(hex::encode(id.0))
    }

    pub(super) fn mark_as_put(&self, id: Id) {
        let _ = fs::create_dir_all(self.folder.join(PUT)).and_then(|()| File::create(self.mark(PUT, id)));
    }

    /// The content is removed on purpose.
    pub(super) fn mark_as_evicted(&self, id: Id) -> io::Result<()> {
        let put = self.mark(PUT, id);
        if !put.exists() {
            return Ok(());
        }
        let moved =
            fs::create_dir_all(self.folder.join(EVICTED)).and_then(|()| fs::rename(&put, self.mark(EVICTED, id)));
        // A full disk has no room for the folder, and must be able to free some.
        moved.or_else(|_| fs::remove_file(put).or_else(absent))
    }

    /// A content is whole again. Returns whether it was put here and then evicted.
    pub(crate) fn take_eviction_mark(&self, id: Id) -> bool {
        fs::rename(self.mark(EVICTED, id), self.mark(PUT, id)).is_ok()
    }

    /// Removes the marks of the evicted contents that are not `known` any more.
    pub(crate) fn remove_eviction_marks(&self, is_known: impl Fn(Id) -> bool) {
        for entry in fs::read_dir(self.folder.join(EVICTED)).into_iter().flatten().flatten() {
            let mut id = Id([0; 16]);
            if hex::decode_to_slice(entry.file_name().as_encoded_bytes(), &mut id.0).is_err() || !is_known(id) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

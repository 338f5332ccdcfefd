//! Finds the contents that earlier processes have left.

use super::{Blob, Disk, Draft, Finished, Found, KEEPS_ALL, Origin, PUT, TEMPORARY, WHOLE_AT};
use super::{absent, is_content, postpone};
use crate::spec::Id;
use peat_files::durable::{self, Mode};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirEntry, ReadDir};
use std::io;
use std::os::unix::fs::{DirEntryExt as _, FileExt as _};
use std::path::Path;
use tracing::{info, warn};

/// So many files are read in the order of their inodes.
const SORTED_FILES: usize = 1 << 14;

impl Disk {
    /// Passes each content to `visit`. If there are keys, plain content is encrypted now. Returns the
    /// contents whose header is beyond repair.
    ///
    /// It also records whether this process keeps all files. If only the last one did, other nodes may have dropped their
    /// copies of what is here, so that counts as put here.
    pub(crate) fn load(
        &self,
        keeps_all: bool,
        mut visit: impl FnMut(Found) -> io::Result<()>,
    ) -> io::Result<BTreeSet<Id>> {
        let mark = self.folder.join(KEEPS_ALL);
        let kept_all = mark.try_exists()?;
        if keeps_all && !kept_all {
            durable::replace(&mark, Mode::DEFAULT, &[])?;
        }
        let mut unreadable = BTreeSet::new();
        for entry in in_disk_order(fs::read_dir(&self.folder)?) {
            let entry = entry?;
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(TEMPORARY) || durable::is_temporary(&name) {
                fs::remove_file(path).or_else(absent).or_else(postpone)?;
            } else if is_content(&name) {
                let Some(mut found) = self.find(&path)? else {
                    unreadable.extend(id_in(&entry.file_name()));
                    continue;
                };
                if kept_all && !keeps_all && found.is_whole {
                    found.origin = Origin::Put;
                    self.set_origin(found.spec.id(), Origin::Put)?;
                }
                visit(found)?;
            }
        }
        if kept_all && !keeps_all {
            fs::remove_file(mark)?;
        }
        Ok(unreadable)
    }

    /// The contents that were put here and not evicted, also if their file has disappeared.
    pub(crate) fn puts(&self) -> impl Iterator<Item = Id> {
        let marks = fs::read_dir(self.folder.join(PUT)).into_iter().flatten().flatten();
        marks.filter_map(|mark| id_in(&mark.file_name()))
    }

    /// None if the header cannot be read.
    fn find(&self, path: &Path) -> io::Result<Option<Found>> {
        let mut read = self.read_header(path);
        // A content that seems plain beside a key may have a damaged flag. Encrypting it would destroy it.
        if !read.as_ref().is_ok_and(|(blob, _)| blob.key.is_some() == self.key.is_some()) {
            // What is still wrong after that is reported below.
            let _ = self.repair_header(path);
            read = self.read_header(path);
        }
        match read {
            Ok((blob, found)) if self.needs_encryption(&blob) => self.encrypt(&blob, found).map(Some),
            Ok((_, found)) => Ok(Some(found)),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                warn!(
                    path = %path.display(),
                    "the node may not open this file: give it to the node's user with `chown`, and restart the node"
                );
                Ok(None)
            }
            Err(error) => {
                warn!(path = %path.display(), %error, "skipped an unreadable file");
                Ok(None)
            }
        }
    }

    /// Whether `blob` is not encrypted although the node now has a key.
    fn needs_encryption(&self, blob: &Blob) -> bool {
        blob.key.is_none() && self.key.is_some()
    }

    fn encrypt(&self, plain: &Blob, mut found: Found) -> io::Result<Found> {
        info!(bytes = found.spec.size, "encrypting the content of a file, since --store-key-file is set");
        let Draft { blob, path, .. } = self.draft_of(found.spec)?;
        for piece in 0..found.spec.pieces() {
            match plain.read(piece) {
                Ok(bytes) => blob.write_unchecked(piece, bytes)?,
                Err(_) => found.is_whole = false,
            }
        }
        blob.file.write_all_at(&[found.is_whole.into(), found.origin as u8], WHOLE_AT as u64)?;
        blob.file.sync_all()?;
        self.publish(Finished { spec: found.spec, path })?;
        Ok(found)
    }
}

/// A folder lists its files by the hashes of their names, and reading them in that order seeks for each.
fn in_disk_order(mut entries: ReadDir) -> impl Iterator<Item = io::Result<DirEntry>> {
    let next_batch = move || {
        let mut batch = Vec::from_iter(entries.by_ref().take(SORTED_FILES));
        batch.sort_by_key(|entry| entry.as_ref().ok().map(DirEntry::ino));
        Some(batch).filter(|batch| !batch.is_empty())
    };
    std::iter::from_fn(next_batch).flatten()
}

fn id_in(name: &OsStr) -> Option<Id> {
    hex::FromHex::from_hex(name.as_encoded_bytes()).ok().map(Id)
}

//! Repairs the parts on which more than one chunk depends: the data key, a header, and a chunk list.
//!
//! Only the data key has a second copy. But a hash or an authentication tag confirms each, so a flipped bit is found by trying
//! all, and a list is computed again. Nothing is written without that confirmation.

use super::{Blob, Disk, HEADER_BYTES, OpenError, QUARANTINED, SEAL, SPARE_SEAL, open_blob, postpone, read_at};
use crate::spec::{Hash, Id};
use peat_files::durable::{self, Mode};
use peat_store::encryption::at_rest::{self, DataKey, StoreKeyError, StoreKeys};
use peat_store::sectors::is_start_unreadable;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};
use tracing::warn;

/// Each variant of `bytes` with one bit flipped.
fn with_one_bit_flipped(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..8 * bytes.len()).map(|bit| {
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        flipped
    })
}

/// As [`at_rest::data_key`], with the first copy in `folder` that opens.
pub(super) fn data_key(folder: &Path, keys: &StoreKeys) -> Result<Option<DataKey>, OpenError> {
    let first = match open_copy(&folder.join(SEAL), keys) {
        Some(Ok(key)) => return Ok(key),
        failed => failed,
    };
    match (first, open_copy(&folder.join(SPARE_SEAL), keys)) {
        (_, Some(Ok(key))) => {
            warn!("the data key of files is damaged, so its spare copy is used: check the disk");
            Ok(key)
        }
        (Some(failed), _) | (None, Some(failed)) => failed,
        (None, None) => Ok(at_rest::data_key(keys, None)?),
    }
}

/// None if this copy of the data key does not exist.
fn open_copy(path: &Path, keys: &StoreKeys) -> Option<Result<Option<DataKey>, OpenError>> {
    match fs::read(path) {
        Ok(seal) => Some(open_seal(keys, &seal).map_err(OpenError::from)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => Some(Err(error.into())),
    }
}

/// One bit of `seal` may be wrong. Earlier releases wrote no second copy.
fn open_seal(keys: &StoreKeys, seal: &[u8]) -> Result<Option<DataKey>, StoreKeyError> {
    at_rest::data_key(keys, Some(seal)).or_else(|error| {
        let mut variants = with_one_bit_flipped(seal);
        let key = variants.find_map(|seal| at_rest::data_key(keys, Some(&seal)).ok()).ok_or(error)?;
        warn!("corrected a flipped bit in the data key of files: check the disk");
        Ok(key)
    })
}

/// Writes both copies, unless they are there.
pub(super) fn write_data_key(folder: &Path, wrapped: &[u8]) -> io::Result<()> {
    write_copy(&folder.join(SEAL), wrapped)?;
    write_copy(&folder.join(SPARE_SEAL), wrapped).or_else(postpone)
}

/// Leaves an intact copy alone, so that a node starts on a disk that takes no writes.
fn write_copy(path: &Path, wrapped: &[u8]) -> io::Result<()> {
    match fs::read(path) {
        Ok(found) if found == wrapped => Ok(()),
        Ok(_) | Err(_) => durable::replace(path, Mode::DEFAULT, wrapped).map_err(|error| error.source),
    }
}

/// The contents in `folder` that were quarantined because of an unreadable sector.
pub fn quarantined_files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(QUARANTINED))
        .map(|entry| entry.path())
        .collect()
}

impl Disk {
    /// Renames a content whose header fails every read, so that it can be fetched again. Returns whether it did.
    pub(super) fn quarantine_if_unreadable(&self, id: Id) -> io::Result<bool> {
        let path = self.path(id);
        if !is_start_unreadable(&path)? {
            return Ok(false);
        }
        let _names = self.lock();
        // A put may have replaced the file meanwhile.
        if self.read_header(&path).is_ok() {
            return Ok(false);
        }
        warn!(path = %path.display(), "quarantining a file with an unreadable sector: check the disk");
        fs::rename(path, self.folder.join(format!("{QUARANTINED}{id}")))?;
        Ok(true)
    }

    /// Corrects one flipped bit in the header of a content, if that makes its first piece readable.
    pub(super) fn repair_header(&self, path: &Path) -> io::Result<()> {
        // A partial content may lack its first piece.
        if self.read_header(path).is_ok_and(|(blob, found)| !found.is_whole || blob.read(0).is_ok()) {
            return Ok(());
        }
        let file = open_blob(path)?;
        let mut header = [0; HEADER_BYTES];
        read_at(&file, &mut header, 0)?;
        for header in with_one_bit_flipped(&header) {
            let Ok((blob, _)) = self.parse_header(file.try_clone()?, path, &header) else { continue };
            match blob.read(0) {
                // If the piece is readable without the change too, the first read has only failed by chance.
                Ok(_) if self.read_header(path).is_ok_and(|(blob, _)| blob.read(0).is_ok()) => break,
                Ok(_) => {
                    warn!(path = %path.display(), "corrected a flipped bit in the header of a file: check the disk");
                    return file.write_all_at(&header, 0).and_then(|()| file.sync_data());
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl Blob {
    /// Computes a damaged chunk list again. That succeeds if all chunks are intact.
    pub(super) fn repair_list(&self) -> io::Result<()> {
        if !self.spec.has_list() || self.read(0).is_ok() {
            return Ok(());
        }
        let mut list = Vec::new();
        for piece in 1..self.spec.pieces() {
            list.extend(Hash::of(&self.read_unchecked(piece)?).0);
        }
        if self.write(0, list)? {
            self.file.sync_data()?;
            warn!(sha256 = %self.spec.sha256, "restored the damaged chunk list of a file: check the disk");
        }
        Ok(())
    }
}

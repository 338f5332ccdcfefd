//! Content on disk: one file for each, named by its id.
//!
//! A file has a header, the chunks, and then the chunk list. The header is [`MAGIC`], three bytes (encrypted, whole,
//! [`Origin`]), a salt of 16 bytes, and the [`Spec`]. With `--store-key-file`, each piece is encrypted
//! with AES-256-GCM, by a key from the salt and the data key in the file `seal`. Its place is its nonce: a piece is
//! checked before it is written, so one place only ever gets one plaintext.

pub(crate) mod backup;
mod base;
mod keepers;
mod load;
mod marks;
mod put_count;
mod repair;
mod verified;
mod versions;

pub use put_count::{HAS_FILES_FILE, is_outdated};
pub use repair::quarantined_files;

pub(crate) use keepers::Keeper;

use crate::encryption::{aead, failed};
use crate::spec::{CHUNK_BYTES, Hash, Hasher, Id, Spec};
use peat_files::durable::{self, DEFAULT_FOLDER_MODE};
use peat_files::portable::{self, drop_cache};
use peat_store::encryption::at_rest::{StoreKeyError, StoreKeys};
use peat_store::is_disk_error;
use put_count::PutCount;
use ring::aead::{Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;
use tempfile::TempPath;
use tracing::warn;
use verified::Verified;

/// Begins each file. The last byte is the number of the format.
const MAGIC: &[u8] = b"PEATFILE\x01";
const ENCRYPTED_AT: usize = MAGIC.len();
const WHOLE_AT: usize = ENCRYPTED_AT + 1;
const ORIGIN_AT: usize = WHOLE_AT + 1;
const SALT_AT: usize = ORIGIN_AT + 1;
const SPEC_AT: usize = SALT_AT + 16;
const HEADER_BYTES: usize = SPEC_AT + Spec::BYTES;

const SEAL: &str = "seal";
/// A second copy, because all encrypted files depend on the data key.
const SPARE_SEAL: &str = "seal.spare";
/// Exists if the last process kept all files.
const KEEPS_ALL: &str = "keeps-all";
const KEEPERS: &str = "keepers";
const VERSIONS: &str = "versions";
/// The folders of the [`marks`].
const PUT: &str = "put";
const EVICTED: &str = "evicted";
const TEMPORARY: &str = "new-";
/// Begins the name of a content whose header is in an unreadable sector.
const QUARANTINED: &str = "set-aside-";

/// Files that stay open with their chunk lists.
const OPEN_FILES: usize = 8;

/// Content leaves a tenth of the disk to documents, and at most this much.
const MAX_RESERVE: u64 = 1 << 30;

/// Why the folder of the content cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// It cannot be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is encrypted.
    #[error("it is encrypted, and cannot be opened")]
    Key(#[from] StoreKeyError),
}

/// The file of one content.
pub(crate) struct Blob {
    file: File,
    key: Option<LessSafeKey>,
    pub(crate) spec: Spec,
    list: OnceLock<Vec<u8>>,
}

/// A content that was on disk at the start.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) spec: Spec,
    pub(crate) is_whole: bool,
    pub(crate) origin: Origin,
}

/// How a content came to this node. The number stands in its header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Origin {
    Fetched = 0,
    /// It was put here, or a neighbour has handed it over.
    Put = 1,
    /// It was put, and a node that keeps all files has reported a copy.
    Confirmed = 2,
}

/// The result of [`Disk::check`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Checked {
    Whole,
    Missing(BTreeSet<u32>),
    /// Every piece is right, and the whole is not.
    Invalid,
}

/// A file that has no name yet, and is removed if it gets none.
pub(crate) struct Draft {
    blob: Blob,
    path: TempPath,
    salt: [u8; SPEC_AT - SALT_AT],
    hasher: Hasher,
}

/// A durable [`Draft`] of a whole content.
pub(crate) struct Finished {
    pub(crate) spec: Spec,
    path: TempPath,
}

pub(crate) struct Disk {
    folder: PathBuf,
    key: Option<[u8; 32]>,
    /// Also locked while a name changes.
    open: Mutex<VecDeque<(Id, Arc<Blob>)>>,
    verified: Mutex<Verified>,
    put_count: PutCount,
}

impl Disk {
    /// Opens or creates `folder`. [`Disk::load`] follows, before anything is written to it.
    pub(crate) fn open(folder: PathBuf, keys: &StoreKeys) -> Result<Self, OpenError> {
        durable::create_folder(&folder, DEFAULT_FOLDER_MODE).map_err(io::Error::from)?;
        // An earlier process may have been killed between creating the folder and syncing its name.
        durable::sync_parent(&folder).or_else(|error| postpone(error.source))?;
        durable::create_folder(&folder.join(PUT), DEFAULT_FOLDER_MODE).or_else(|error| postpone(error.source))?;
        let (key, wrapped) = repair::data_key(&folder, keys)?.unzip();
        if let Some(wrapped) = wrapped {
            repair::write_data_key(&folder, &wrapped)?;
        }
        Ok(Self::new(folder, key))
    }

    fn new(folder: PathBuf, key: Option<[u8; 32]>) -> Self {
        let put_count = PutCount::read(&folder);
        Self { folder, key, open: Mutex::default(), verified: Mutex::default(), put_count }
    }

    /// Bytes that content may take beside what it has. Negative if documents are short of space.
    pub(crate) fn spare_bytes(&self) -> io::Result<i128> {
        let found = nix::sys::statvfs::statvfs(&self.folder)?;
        let bytes = |blocks| i128::from(blocks) * i128::from(found.fragment_size());
        Ok(bytes(found.blocks_available()) - (bytes(found.blocks()) / 10).min(MAX_RESERVE.into()))
    }

    pub(crate) fn blob(&self, id: Id) -> io::Result<Arc<Blob>> {
        self.cached(&mut self.lock(), id)
    }

    /// The file of a content that is being fetched. A new one has all its space at once.
    pub(crate) fn blob_or_create(&self, spec: Spec) -> io::Result<Arc<Blob>> {
        let id = spec.id();
        match self.blob(id) {
            Err(error) if is_absent(&error) => {}
            Err(error) if is_disk_error(&error) && self.quarantine_if_unreadable(id)? => {}
            found => return found,
        }
        let Draft { blob, path, .. } = self.draft_of(spec)?;
        let length = blob.place(0).max(blob.place(spec.pieces() - 1));
        portable::reserve(&blob.file, length)?;
        let mut open = self.lock();
        // A put of the same content may have come first.
        if self.cached(&mut open, id).is_err_and(|error| is_absent(&error)) {
            path.persist(self.path(id))?;
        }
        self.cached(&mut open, id)
    }

    pub(crate) fn draft(&self) -> io::Result<Draft> {
        let (file, path) = tempfile::Builder::new().prefix(TEMPORARY).tempfile_in(&self.folder)?.into_parts();
        let salt: [u8; SPEC_AT - SALT_AT] = rand::random();
        let key = self.key.map(|key| aead(&key, &salt)).transpose()?;
        let blob = Blob { file, key, spec: Hasher::default().finish().0, list: OnceLock::new() };
        Ok(Draft { blob, path, salt, hasher: Hasher::default() })
    }

    fn draft_of(&self, spec: Spec) -> io::Result<Draft> {
        let mut draft = self.draft()?;
        draft.blob.spec = spec;
        draft.blob.write_header(&draft.salt, false)?;
        Ok(draft)
    }

    /// Gives a content its name, durably. It replaces a copy that may be partial or damaged.
    pub(crate) fn publish(&self, Finished { spec, path }: Finished) -> io::Result<()> {
        let id = spec.id();
        let mut open = self.lock();
        // Freeing a large file takes long, and happens when it is closed.
        let replaced = File::open(self.path(id));
        path.persist(self.path(id))?;
        open.retain(|(other, _)| *other != id);
        drop((open, replaced));
        durable::sync_folder(&self.folder)?;
        self.mark_as_put(id);
        self.put_count.add(&self.folder, id);
        Ok(())
    }

    /// Removes the name. The space is free when the result is dropped, which may take long.
    pub(crate) fn remove(&self, id: Id) -> io::Result<Option<File>> {
        let mut open = self.lock();
        let file = File::open(self.path(id)).ok();
        self.verified.lock().unwrap_or_else(PoisonError::into_inner).remove(id);
        open.retain(|(other, _)| *other != id);
        self.mark_as_evicted(id)?;
        fs::remove_file(self.path(id)).or_else(absent).map(|()| file)
    }

    /// Records the origin of a content. A confirmation need not be durable: if it is lost, the node asks again.
    pub(crate) fn set_origin(&self, id: Id, origin: Origin) -> io::Result<()> {
        let blob = self.blob(id)?;
        let mut before = [0];
        read_at(&blob.file, &mut before, ORIGIN_AT as u64)?;
        if before != [origin as u8] {
            blob.file.write_all_at(&[origin as u8], ORIGIN_AT as u64)?;
        }
        if origin == Origin::Put {
            blob.file.sync_data()?;
            // A neighbour that has handed a content over may drop its own copy.
            self.put_count.add(&self.folder, id);
        }
        Ok(())
    }

    /// Checks a content that counts as whole, unless an [earlier result](Verified) counts.
    pub(crate) fn verify(&self, spec: Spec) -> io::Result<Checked> {
        let verified = || self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        let modified = || fs::metadata(self.path(spec.id())).and_then(|found| found.modified()).ok();
        let started = Instant::now();
        if modified().is_some_and(|modified| verified().counts(spec.id(), modified, started)) {
            return Ok(Checked::Whole);
        }
        if let Ok(file) = File::open(self.path(spec.id())) {
            drop_cache(&file);
        }
        let checked = self.check(spec)?;
        if checked == Checked::Whole
            && let Some(modified) = modified()
        {
            verified().add(spec.id(), modified, started, Instant::now());
        }
        Ok(checked)
    }

    /// Reads the header and some pieces of a content from the disk, not from the kernel's cache, and checks them.
    pub(crate) fn scrub(&self, id: Id, mut pieces: std::ops::Range<u32>) -> io::Result<()> {
        let read = self.read_header(&self.path(id)).and_then(|(blob, _)| {
            if pieces.start == 0 {
                drop_cache(&blob.file);
            }
            pieces.try_for_each(|piece| blob.read(piece).map(drop))
        });
        if read.is_err() {
            self.verified.lock().unwrap_or_else(PoisonError::into_inner).remove(id);
        }
        read
    }

    /// Reads a content, and makes it durable if it is whole.
    pub(crate) fn check(&self, spec: Spec) -> io::Result<Checked> {
        // What a repair leaves damaged counts as missing below.
        let _ = self.repair_header(&self.path(spec.id()));
        // The open file may have a list that the disk has lost, or be one that somebody has deleted.
        self.lock().retain(|(other, _)| *other != spec.id());
        let blob = self.blob_or_create(spec)?;
        let was_whole = self.read_header(&self.path(spec.id())).is_ok_and(|(_, found)| found.is_whole);
        if was_whole {
            let _ = blob.repair_list();
        }
        let is_whole = blob.has_hash();
        // It was durable before it was marked as whole. So the check of an intact content works on a read-only disk.
        if is_whole && was_whole {
            return Ok(Checked::Whole);
        }
        if is_whole {
            blob.file.sync_all()?;
            durable::sync_folder(&self.folder)?;
        }
        // If this is lost, the next start or the next read checks again.
        if let Err(error) = blob.file.write_all_at(&[is_whole.into()], WHOLE_AT as u64) {
            warn!(%error, "cannot record whether the content of a file is whole");
        }
        if is_whole {
            return Ok(Checked::Whole);
        }
        let missing: BTreeSet<u32> = (0..spec.pieces()).filter(|piece| blob.read(*piece).is_err()).collect();
        // A read may have failed only once.
        Ok(if missing.is_empty() && !blob.has_hash() { Checked::Invalid } else { Checked::Missing(missing) })
    }

    fn cached(&self, open: &mut VecDeque<(Id, Arc<Blob>)>, id: Id) -> io::Result<Arc<Blob>> {
        let blob = match open.iter().position(|(other, _)| *other == id).and_then(|index| open.remove(index)) {
            Some((_, blob)) => blob,
            None => Arc::new(self.read_header(&self.path(id))?.0),
        };
        open.truncate(OPEN_FILES - 1);
        open.push_front((id, Arc::clone(&blob)));
        Ok(blob)
    }

    fn read_header(&self, path: &Path) -> io::Result<(Blob, Found)> {
        let file = open_blob(path)?;
        let mut header = [0; HEADER_BYTES];
        read_at(&file, &mut header, 0)?;
        self.parse_header(file, path, &header)
    }

    fn parse_header(&self, file: File, path: &Path, header: &[u8]) -> io::Result<(Blob, Found)> {
        let spec = Spec::from_bytes(&header[SPEC_AT..]);
        let spec = spec.filter(|spec| header.starts_with(MAGIC) && self.path(spec.id()) == path).ok_or_else(damaged)?;
        let key = match header[ENCRYPTED_AT] {
            0 => None,
            _ => Some(aead(&self.key.ok_or_else(damaged)?, &header[SALT_AT..SPEC_AT])?),
        };
        let origin = [Origin::Fetched, Origin::Confirmed].into_iter().find(|origin| *origin as u8 == header[ORIGIN_AT]);
        let origin = origin.unwrap_or(Origin::Put);
        let found = Found { spec, is_whole: header[WHOLE_AT] == 1, origin };
        Ok((Blob { file, key, spec, list: OnceLock::new() }, found))
    }

    fn path(&self, id: Id) -> PathBuf {
        self.folder.join(id.to_string())
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(Id, Arc<Blob>)>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether `error` means that there is no usable file. A file with invalid data is replaced, as a missing one is
/// created.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData)
}

impl Draft {
    pub(crate) const fn chunks(&self) -> u32 {
        self.hasher.chunks()
    }

    /// Adds a chunk. Only the last may be short.
    pub(crate) fn append(&mut self, chunk: Vec<u8>) -> io::Result<()> {
        let place = self.blob.place_of_chunk(self.chunks());
        self.hasher.add(&chunk);
        self.blob.write_at(place, chunk)
    }

    pub(crate) fn finish(self) -> io::Result<Finished> {
        let Self { mut blob, path, salt, hasher } = self;
        let (spec, list) = hasher.finish();
        blob.spec = spec;
        if spec.has_list() {
            blob.write_unchecked(0, list)?;
        }
        blob.write_header(&salt, true)?;
        blob.file.sync_all()?;
        Ok(Finished { spec, path })
    }
}

impl Blob {
    /// Reads a piece, and checks its hash.
    pub(crate) fn read(&self, piece: u32) -> io::Result<Vec<u8>> {
        let expected = self.hash_of(piece)?;
        Some(self.read_unchecked(piece)?).filter(|bytes| Hash::of(bytes) == expected).ok_or_else(damaged)
    }

    /// Writes a piece if it has the right hash, and returns whether it has.
    pub(crate) fn write(&self, piece: u32, bytes: Vec<u8>) -> io::Result<bool> {
        if Hash::of(&bytes) != self.hash_of(piece)? {
            return Ok(false);
        }
        self.write_unchecked(piece, bytes).map(|()| true)
    }

    fn has_hash(&self) -> bool {
        let mut whole = Context::new(&SHA256);
        let mut pieces = self.spec.piece_of(0)..self.spec.pieces();
        let read = pieces.try_for_each(|piece| self.read_unchecked(piece).map(|bytes| whole.update(&bytes)));
        read.is_ok() && self.read(0).is_ok() && Hash::finish(whole) == self.spec.sha256
    }

    fn hash_of(&self, piece: u32) -> io::Result<Hash> {
        let Some(chunk) = piece.checked_sub(1) else { return Ok(self.spec.root) };
        let list = match self.list.get() {
            Some(list) => list,
            None => self.read(0).map(|list| self.list.get_or_init(|| list))?,
        };
        list.as_chunks().0.get(chunk as usize).copied().map(Hash).ok_or_else(damaged)
    }

    fn read_unchecked(&self, piece: u32) -> io::Result<Vec<u8>> {
        let place = self.place(piece);
        let length = self.spec.piece_bytes(piece);
        let mut bytes = vec![0; length + self.tag_bytes()];
        read_at(&self.file, &mut bytes, place)?;
        if let Some(key) = &self.key {
            key.open_in_place(nonce(place), Aad::empty(), &mut bytes).map_err(failed)?;
        }
        bytes.truncate(length);
        Ok(bytes)
    }

    fn write_unchecked(&self, piece: u32, bytes: Vec<u8>) -> io::Result<()> {
        self.write_at(self.place(piece), bytes)
    }

    fn write_at(&self, place: u64, mut bytes: Vec<u8>) -> io::Result<()> {
        if let Some(key) = &self.key {
            key.seal_in_place_append_tag(nonce(place), Aad::empty(), &mut bytes).map_err(failed)?;
        }
        self.file.write_all_at(&bytes, place)
    }

    fn write_header(&self, salt: &[u8], is_put: bool) -> io::Result<()> {
        let flags = [self.key.is_some(), is_put, is_put].map(u8::from);
        self.file.write_all_at(&[MAGIC, &flags, salt, &self.spec.to_bytes()].concat(), 0)
    }

    fn place(&self, piece: u32) -> u64 {
        match self.spec.chunk_of(piece) {
            Some(chunk) => self.place_of_chunk(chunk),
            None => HEADER_BYTES as u64 + self.spec.size + u64::from(self.spec.chunks()) * self.tag_bytes() as u64,
        }
    }

    fn place_of_chunk(&self, chunk: u32) -> u64 {
        HEADER_BYTES as u64 + u64::from(chunk) * (CHUNK_BYTES + self.tag_bytes()) as u64
    }

    const fn tag_bytes(&self) -> usize {
        if self.key.is_some() { MAX_TAG_LEN } else { 0 }
    }
}

/// Whether the folder has any content. Changes nothing.
pub fn has_content(folder: &Path) -> bool {
    fs::read_dir(folder).into_iter().flatten().flatten().any(|entry| is_content(&entry.file_name().to_string_lossy()))
}

/// Whether a node has opened `folder`, and nobody has emptied it since. Also true if the disk cannot tell.
pub fn is_in_use(folder: &Path) -> bool {
    // Earlier releases would take a file with a new name for a content.
    folder.join(PUT).try_exists().unwrap_or(true)
}

fn is_content(name: &str) -> bool {
    !durable::is_temporary(name)
        && ![SEAL, KEEPS_ALL, KEEPERS, VERSIONS, PUT, EVICTED, TEMPORARY, QUARANTINED]
            .iter()
            .any(|other| name.starts_with(other))
}

/// Opens the file of a content, for reading only if the disk takes no writes.
fn open_blob(path: &Path) -> io::Result<File> {
    match File::options().read(true).write(true).open(path) {
        Err(error) if is_disk_error(&error) => File::open(path),
        opened => opened,
    }
}

/// Passes on any error but that of a disk that takes no writes. For steps that the next start repeats, and that must not
/// keep a node from serving what it has.
fn postpone(error: io::Error) -> io::Result<()> {
    if is_disk_error(&error) { Ok(()) } else { Err(error) }
}

fn nonce(place: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&place.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// A file that is too short is damaged.
fn read_at(file: &File, bytes: &mut [u8], place: u64) -> io::Result<()> {
    file.read_exact_at(bytes, place)
        .map_err(|error| if error.kind() == ErrorKind::UnexpectedEof { damaged() } else { error })
}

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the stored content is damaged")
}

/// Passes on any error but that of a missing file.
fn absent(error: io::Error) -> io::Result<()> {
    if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

#[cfg(test)]
mod tests;

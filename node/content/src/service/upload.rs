//! Stores the content of a new file while it arrives from a caller.

use super::space::FREE_POLL;
use super::{Contents, Lease};
use crate::catalog::{Content, Space, disk_bytes};
use crate::description::View;
use crate::disk::Draft;
use crate::encryption::ContentKey;
use crate::spec::{Hash, MAX_BYTES};
use ring::digest::{Context, SHA256};
use std::io;
use tokio::task::{JoinHandle, spawn_blocking};

/// Why content is not stored.
#[derive(Debug, thiserror::Error)]
pub enum PutError {
    /// It has more than [`MAX_BYTES`].
    #[error("the file is larger than the limit of {MAX_BYTES} bytes (16 GiB)")]
    TooLarge,
    /// The node has this many bytes for it.
    #[error(
        "the node has room for {0} more bytes of files: delete files, free its disk, or raise --disk-limit-bytes (or \
         --files-max-bytes, if set). A file that was put here gives way only while a neighbour with `--files all` is \
         connected, syncs, and has it"
    )]
    NoSpace(u64),
    /// It has this hash, and the caller expected another.
    #[error("the SHA-256 of the file is {0}, and not the expected one: nothing is stored")]
    WrongHash(Hash),
    /// The disk failed.
    #[error("write the file: {0}")]
    Disk(#[from] io::Error),
}

struct Writer {
    draft: Draft,
    /// The key, and the hash of the plaintext.
    encryption: Option<(ContentKey, Context)>,
}

impl Writer {
    fn append(mut self, plain: Vec<u8>) -> io::Result<Self> {
        let chunk = match &mut self.encryption {
            Some((key, hash)) => {
                hash.update(&plain);
                key.encrypt(self.draft.chunks(), plain)?
            }
            None => plain,
        };
        self.draft.append(chunk).map(|()| self)
    }
}

/// Space that an upload has taken.
struct Reservation {
    contents: Contents,
    bytes: u64,
}

impl Reservation {
    async fn grow_to(&mut self, size: u64) -> Result<(), PutError> {
        let more = disk_bytes(size) - self.bytes;
        loop {
            let space = self.contents.step(|exchange, _| {
                let space = exchange.catalog.make_room(more);
                if space == Space::Free {
                    exchange.catalog.used += more;
                    self.bytes += more;
                }
                space
            });
            match space {
                Space::Free => return Ok(()),
                Space::Pending => tokio::time::sleep(FREE_POLL).await,
                Space::Lacking => return Err(PutError::NoSpace(self.contents.room() + self.bytes)),
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.contents.step(|exchange, _| exchange.catalog.used -= self.bytes);
    }
}

/// A put that is under way. Nothing remains of it if it is dropped.
pub struct Upload {
    /// Writes the last chunk, while the next one arrives.
    writer: JoinHandle<io::Result<Writer>>,
    chunk: Vec<u8>,
    chunk_bytes: usize,
    size: u64,
    reservation: Reservation,
}

impl std::fmt::Debug for Upload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Upload").field("size", &self.size).finish_non_exhaustive()
    }
}

impl Contents {
    /// Begins a put. `size` is for a quick refusal, and 0 if it is not known. `key` encrypts the content.
    ///
    /// # Errors
    /// [`PutError`].
    pub fn upload(&self, size: u64, key: Option<ContentKey>) -> Result<Upload, PutError> {
        if size > MAX_BYTES {
            return Err(PutError::TooLarge);
        }
        self.step(|exchange, _| {
            let catalog = &mut exchange.catalog;
            let bytes = disk_bytes(size);
            let fits = catalog.used + bytes <= catalog.capacity || bytes <= catalog.room();
            if fits { Ok(()) } else { Err(PutError::NoSpace(catalog.room())) }
        })?;
        let contents = self.clone();
        let chunk_bytes = ContentKey::plain_bytes(key.as_ref());
        let encryption = key.map(|key| (key, Context::new(&SHA256)));
        let writer = spawn_blocking(move || Ok(Writer { draft: contents.0.disk.draft()?, encryption }));
        let reservation = Reservation { contents: self.clone(), bytes: 0 };
        Ok(Upload { writer, chunk: Vec::new(), chunk_bytes, size: 0, reservation })
    }
}

impl Upload {
    /// The bytes so far.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// Adds bytes.
    ///
    /// # Errors
    /// [`PutError`].
    pub async fn write(mut self, mut bytes: &[u8]) -> Result<Self, PutError> {
        self.size += bytes.len() as u64;
        if self.size > MAX_BYTES {
            return Err(PutError::TooLarge);
        }
        // The last chunk is left for `finish`, also if it is full.
        while let Some((part, rest)) = bytes.split_at_checked(self.chunk_bytes - self.chunk.len())
            && !rest.is_empty()
        {
            self.chunk.extend_from_slice(part);
            self.reservation.grow_to(self.size).await?;
            let writer = self.writer.await.map_err(io::Error::other)??;
            let chunk = std::mem::replace(&mut self.chunk, Vec::with_capacity(self.chunk_bytes));
            self.writer = spawn_blocking(|| writer.append(chunk));
            bytes = rest;
        }
        self.chunk.extend_from_slice(bytes);
        Ok(self)
    }

    /// Makes the content durable. The lease keeps it until its description is written.
    ///
    /// # Errors
    /// [`PutError`]; `WrongHash` if the file does not have the `expected` one.
    pub async fn finish(mut self, content_type: String, expected: Option<Hash>) -> Result<(View, Lease), PutError> {
        self.reservation.grow_to(self.size).await?;
        let Self { writer, chunk, size, reservation, .. } = self;
        let writer = writer.await.map_err(io::Error::other)??;
        // The commit is one step that cannot be cancelled, so that disk and catalog agree.
        let task = spawn_blocking(move || commit(writer, chunk, expected, reservation, size, content_type));
        task.await.map_err(io::Error::other)?
    }
}

/// Writes the last chunk and checks the hash. Then it publishes the content on disk, and records it in the catalog.
fn commit(
    writer: Writer,
    last_chunk: Vec<u8>,
    expected: Option<Hash>,
    reservation: Reservation,
    size: u64,
    content_type: String,
) -> Result<(View, Lease), PutError> {
    let Writer { draft, encryption } = writer.append(last_chunk)?;
    let finished = draft.finish()?;
    let content = finished.spec;
    let (key, hash) = encryption.unzip();
    // The caller expects the hash of the plaintext. Without encryption, that is the hash of the stored content.
    let sha256 = hash.map_or(content.sha256, Hash::finish);
    if expected.is_some_and(|expected| expected != sha256) {
        return Err(PutError::WrongHash(sha256));
    }
    let contents = reservation.contents.clone();
    let lease = contents.lease(content, |_| ());
    contents.0.disk.publish(finished)?;
    contents.step(|exchange, _| {
        exchange.catalog.update(lease.id, Content::set_put);
    });
    drop(reservation);
    contents.0.arrivals.notify_waiters();
    Ok((View { size, sha256, content_type, content, key }, lease))
}

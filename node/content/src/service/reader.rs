//! Reads a range of a file for a caller.

use super::Lease;
use crate::catalog::Content;
use crate::description::View;
use crate::encryption::ContentKey;
use crate::exchange::State;
use crate::spec::CHUNK_BYTES;
use bytes::Bytes;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking};

/// A read of content that is arriving ends when no byte arrives for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Reads a file. Each chunk is checked.
#[derive(Debug)]
pub struct Reader {
    lease: Arc<Lease>,
    view: View,
    range: Range<u64>,
    waits: bool,
    /// The reads of the next chunks, which are checked while the caller handles the last.
    ahead: VecDeque<JoinHandle<io::Result<Vec<u8>>>>,
}

impl Reader {
    /// Most chunks that are read at a time. Hashing them takes longer than sending them.
    pub const READ_AHEAD: usize = 4;

    /// Reads `range` of a file that is whole on this node. `lease` is that of its content.
    pub fn new(lease: Lease, view: View, range: Range<u64>) -> Self {
        Self { lease: Arc::new(lease), view, range, waits: false, ahead: VecDeque::new() }
    }

    /// Reads `range` of a file as it arrives. The last chunk comes when the whole has the right hash.
    pub fn streaming(lease: Lease, view: View, range: Range<u64>) -> Self {
        Self { waits: true, ..Self::new(lease, view, range) }
    }

    async fn wait_for(&self, piece: u32) -> io::Result<()> {
        let Lease { contents, id, .. } = &*self.lease;
        let spec = self.view.content;
        loop {
            let before = contents.status(&spec).bytes_here;
            if contents.wait_until(*id, |content| may_read(content, piece, spec.pieces()), STALL_TIMEOUT).await {
                return Ok(());
            } else if contents.status(&spec).bytes_here <= before {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the rest of the content does not arrive"));
            }
        }
    }

    /// The next bytes. None at the end of the range. No call may follow an error.
    ///
    /// # Errors
    /// If the content is damaged. The node then fetches it again. Also if it stops arriving.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if !self.wait_for_next().await? {
            return Ok(None);
        }
        self.read(Self::READ_AHEAD).await.map(Some)
    }

    /// About the memory of one chunk.
    pub fn chunk_bytes(&self) -> usize {
        self.view.size.min(CHUNK_BYTES as u64) as usize
    }

    /// The chunks that it has in memory, or is reading.
    pub fn chunks_ahead(&self) -> usize {
        self.ahead.len()
    }

    /// The first half of [`Self::next`]: waits until the next chunk is on this node. False at the end of the range.
    ///
    /// # Errors
    /// If the content stops arriving.
    pub async fn wait_for_next(&self) -> io::Result<bool> {
        if self.range.is_empty() {
            return Ok(false);
        }
        if self.waits && self.ahead.is_empty() {
            let chunk = self.range.start / ContentKey::plain_bytes(self.view.key.as_ref()) as u64;
            self.wait_for(self.view.content.piece_of(chunk as u32)).await?;
        }
        Ok(true)
    }

    /// The second half of [`Self::next`]. It begins no read while it has `chunks` in memory.
    ///
    /// # Errors
    /// If the content is damaged.
    pub async fn read(&mut self, chunks: usize) -> io::Result<Bytes> {
        let chunk_bytes = ContentKey::plain_bytes(self.view.key.as_ref()) as u64;
        let chunk = (self.range.start / chunk_bytes) as u32;
        let start = self.range.start % chunk_bytes;
        let piece = self.view.content.piece_of(chunk);
        let is_whole = self.lease.contents.status(&self.view.content).state == State::Here;
        let left = self.range.end.div_ceil(chunk_bytes) - u64::from(chunk);
        while (self.ahead.len() as u64) < if is_whole { left.min(chunks as u64) } else { 1 } {
            let lease = Arc::clone(&self.lease);
            let piece = piece + self.ahead.len() as u32;
            self.ahead.push_back(spawn_blocking(move || lease.contents.read_piece_blocking(lease.id, piece)));
        }
        let mut bytes =
            self.ahead.pop_front().ok_or(io::ErrorKind::UnexpectedEof)?.await.map_err(io::Error::other)??;
        if let Some(key) = &self.view.key {
            bytes = key.decrypt(chunk, bytes)?;
        }
        let length = (self.range.end - self.range.start).min(chunk_bytes - start);
        if (bytes.len() as u64) < start + length {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the content is shorter than its description says"));
        }
        self.range.start += length;
        let part = start as usize..(start + length) as usize;
        // A short range must not keep its whole chunk in memory.
        Ok(if part.len() == bytes.len() { bytes.into() } else { Bytes::copy_from_slice(&bytes[part]) })
    }
}

/// Whether a reader may have `piece`. The last of the `pieces` waits until the whole content is checked, so that no
/// read of a wrong content ends with success.
fn may_read(content: &Content, piece: u32, pieces: u32) -> bool {
    content.is_whole() || (piece + 1 < pieces && piece < content.first_pieces())
}

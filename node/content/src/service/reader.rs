//! Reads a range of a file for a caller.

use super::Lease;
use crate::description::View;
use crate::encryption::ContentKey;
use bytes::Bytes;
use std::io;
use std::ops::Range;

/// Reads a file whose content is whole on this node. Each chunk is checked.
#[derive(Debug)]
pub struct Reader {
    lease: Lease,
    view: View,
    range: Range<u64>,
}

impl Reader {
    /// Reads `range` of the file. `lease` is that of its content.
    pub const fn new(lease: Lease, view: View, range: Range<u64>) -> Self {
        Self { lease, view, range }
    }

    /// The next bytes. None at the end of the range.
    ///
    /// # Errors
    /// If the content is damaged. The node then fetches it again.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.range.is_empty() {
            return Ok(None);
        }
        let chunk_bytes = ContentKey::plain_bytes(self.view.key.as_ref()) as u64;
        let (chunk, start) = ((self.range.start / chunk_bytes) as u32, self.range.start % chunk_bytes);
        let mut bytes = self.lease.contents.read_piece(self.lease.id, self.view.content.piece_of(chunk)).await?;
        if let Some(key) = &self.view.key {
            bytes = key.decrypt(chunk, bytes)?;
        }
        let length = (self.range.end - self.range.start).min(chunk_bytes - start);
        if (bytes.len() as u64) < start + length {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the content is shorter than its description says"));
        }
        self.range.start += length;
        Ok(Some(Bytes::from(bytes).slice(start as usize..(start + length) as usize)))
    }
}

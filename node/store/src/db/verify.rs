//! Reads and checks all rows at the start.
//!
//! Two threads share the work, since it is most of the time that a start takes: one reads rows, and one checks them.

use super::FjallStore;
use crate::{RowVisitor, Usage};
use fjall::{Guard, KvPair, Readable as _};
use peat_node_core::ids::Key;
use std::sync::mpsc::{self, Receiver, SyncSender};

/// Rows that are passed between the threads at once, and about how many bytes.
const CHUNK_ROWS: usize = 256;
const CHUNK_BYTES: usize = 256 * 1024;

/// Chunks that may wait to be checked.
const QUEUED_CHUNKS: usize = 16;

impl FjallStore {
    /// Passes every intact row to `visit`. Returns the rows that are corrupt or that `visit` rejected, and the usage of
    /// the others.
    pub(crate) fn verify(&self, visit: &RowVisitor<'_>) -> fjall::Result<(Vec<KvPair>, Usage)> {
        std::thread::scope(|scope| {
            let (send, receive) = mpsc::sync_channel(QUEUED_CHUNKS);
            let check = scope.spawn(move || self.check_rows(&receive, visit));
            let read = self.read_rows(&send);
            drop(send);
            let checked = join(check);
            read.map(|()| checked)
        })
    }

    fn read_rows(&self, chunks: &SyncSender<Vec<KvPair>>) -> fjall::Result<()> {
        let snapshot = self.database.snapshot();
        let mut rows = snapshot.iter(&self.rows).map(Guard::into_inner);
        loop {
            let chunk = next_chunk(&mut rows)?;
            if chunk.is_empty() || chunks.send(chunk).is_err() {
                return Ok(());
            }
        }
    }

    fn check_rows(&self, chunks: &Receiver<Vec<KvPair>>, visit: &RowVisitor<'_>) -> (Vec<KvPair>, Usage) {
        let mut usage = Usage::default();
        let invalid = chunks.iter().flatten().filter(|pair| !self.check_row(pair, visit, &mut usage)).collect();
        (invalid, usage)
    }

    /// Returns whether the row can be decoded, and `visit` accepts it. Only then does it count in `usage`.
    fn check_row(&self, (raw, value): &KvPair, visit: &RowVisitor<'_>, usage: &mut Usage) -> bool {
        let Ok(key) = Key::decode(raw) else { return false };
        let Ok((_, row)) = self.codec.decode(raw, value) else { return false };
        let is_valid = visit(key, &row);
        if is_valid {
            usage.add(Usage::of_row(&row));
        }
        is_valid
    }
}

fn next_chunk(rows: &mut impl Iterator<Item = fjall::Result<KvPair>>) -> fjall::Result<Vec<KvPair>> {
    let mut chunk = Vec::new();
    let mut bytes = 0;
    while chunk.len() < CHUNK_ROWS && bytes < CHUNK_BYTES {
        let Some((key, value)) = rows.next().transpose()? else { break };
        bytes += key.len() + value.len();
        chunk.push((key, value));
    }
    Ok(chunk)
}

/// The result of a thread; passes its panic on.
fn join<T>(thread: std::thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_has_many_small_rows_or_one_large_one() {
        for (bytes, expected) in [(150, 256), (1_000_000, 1)] {
            let mut rows = std::iter::repeat_with(|| Ok(("key".into(), vec![0; bytes].into())));
            assert_eq!(next_chunk(&mut rows).unwrap().len(), expected);
        }
    }
}

//! Checks fjall's journals before fjall reads them, and tells damage from a torn end.
//!
//! fjall rejects a whole journal if the checksum of one batch is wrong, and silently truncates it at the first entry
//! that it cannot decode. Both are right for a batch that was being written when the process or the power ended, and
//! wrong for damage.
//!
//! What follows the last intact batch is *torn*, a write that was never acknowledged, in two cases. A killed process
//! leaves the beginning of one batch: the bytes end inside an entry, and no batch was finished. A power cut may lose
//! any sectors of one batch: some are zeros, and no batch was finished before the last byte. Everything else is
//! *damage*. Acknowledged batches that are missing at the end show in [`crate::high_water`].
//!
//! No checksum covers the sequence number of a batch. A changed one does harm only if it changes the order of batches,
//! which shows here, or if it is the first: see [`FirstRows`].

use super::batch::{BUFFER_BYTES, Batch, BatchReader, END_BYTES, Integrity, is_end};
use super::{Space, is_complete, journal, lock};
use crate::sectors::SectorFile;
use crate::{Seq, codec};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use tracing::warn;

/// A disk writes a sector completely or not at all.
const SECTOR: usize = 512;

/// Preallocated bytes have no blocks and are not read, except for this many: compressed files have few blocks too.
const LOOK_AHEAD: u64 = 1024 * 1024;

/// fjall panics at a sequence number of this size.
const SEQNO_LIMIT: u64 = 1 << 63;

/// What a journal contains besides intact batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// Nothing.
    Intact,
    /// A batch at its end that was never acknowledged.
    Torn,
    /// Damage; the first of it at this offset.
    Damaged(u64),
}

/// What was found in one journal.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Scan {
    /// Where the intact batches at its beginning end.
    end: u64,
    pub(super) state: State,
}

/// The keys and numbers of the rows that the first batch of the journals writes, and that no later batch changes.
///
/// If damage has lowered the sequence number of that batch, fjall takes it for one that the tables have, and skips it.
/// So the caller checks that the open store has these rows.
pub(crate) type FirstRows = BTreeMap<Vec<u8>, Seq>;

/// Checks every journal in `folder`, if no process has the store open, and removes torn ends, as fjall would.
///
/// # Errors
/// [`ErrorKind::InvalidData`] for damage; then that journal was not changed.
pub(super) fn verify(folder: &Path) -> io::Result<FirstRows> {
    let journals = journal::list(folder)?;
    if journals.is_empty() && !is_complete(folder) {
        return Ok(FirstRows::new());
    }
    let Some(_lock) = lock(folder)? else { return Ok(FirstRows::new()) };
    if journals.is_empty() {
        // fjall would number its batches from zero, and its scans would then miss the rows in tables.
        return Err(io::Error::new(ErrorKind::InvalidData, format!("{} has no journal", folder.display())));
    }
    let mut scanner = Scanner::default();
    // Anything else than a file is left for fjall to report.
    for path in journals.into_iter().filter(|path| path.is_file()) {
        let scan = scanner.scan(&path)?;
        match scan.state {
            State::Intact => {}
            State::Torn => remove_torn_end(&path, scan.end)?,
            State::Damaged(at) => {
                let wrong = format!("{} is damaged at byte {at}", path.display());
                return Err(io::Error::new(ErrorKind::InvalidData, wrong));
            }
        }
    }
    Ok(scanner.first_rows)
}

fn remove_torn_end(path: &Path, end: u64) -> io::Result<()> {
    warn!(journal = %path.display(), end, "a journal ends in an incomplete batch: removing it");
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(end)?;
    file.sync_all()
}

/// Scans the journals of one store, oldest first.
#[derive(Default)]
pub(super) struct Scanner {
    pub(super) last_seqno: Option<u64>,
    first_rows: FirstRows,
}

impl Scanner {
    pub(super) fn scan(&mut self, path: &Path) -> io::Result<Scan> {
        let file = SectorFile::open(path)?;
        let mut reader = BatchReader::new(&file);
        let mut end = 0;
        loop {
            let batch = reader.read(end)?;
            if batch.integrity != Integrity::Intact {
                return Ok(Scan { end, state: Tail::read(&file, end)?.state(&batch.place) });
            }
            let is_in_order = self.last_seqno.is_none_or(|last| last < batch.seqno) && batch.seqno < SEQNO_LIMIT;
            // An unreadable page that had only zeros leaves the checksum right, but fjall would fail at it.
            if !is_in_order || file.has_unreadable(batch.place.clone()) {
                return Ok(Scan { end, state: State::Damaged(end) });
            }
            end = batch.place.end;
            self.add(&file, batch)?;
        }
    }

    fn add(&mut self, file: &SectorFile, batch: Batch) -> io::Result<()> {
        let is_first = self.last_seqno.replace(batch.seqno).is_none();
        for row in batch.entries.into_iter().filter(|entry| entry.keyspace == Space::Rows as u64) {
            if !is_first || row.is_removal {
                self.first_rows.remove(&row.key);
            } else if let Some(seq) = codec::unchecked_seq(&file.read(row.value)?) {
                self.first_rows.insert(row.key, seq);
            }
        }
        Ok(())
    }
}

/// What follows the last intact batch.
#[derive(Default)]
pub(super) struct Tail {
    /// End of the last byte that is not zero, if there is one.
    pub(super) written: Option<u64>,
    /// End of the first bytes that look like the end of a batch.
    pub(super) finished: Option<u64>,
    /// Whether a sector of zeros precedes one with content.
    has_hole: bool,
    has_unreadable_page: bool,
}

impl Tail {
    pub(super) fn read(file: &SectorFile, from: u64) -> io::Result<Self> {
        let meta = &file.metadata;
        let limit = meta.len().min(from.max(meta.blocks() * SECTOR as u64) + LOOK_AHEAD);
        let mut tail = Self::default();
        let mut zeros = false;
        let mut at = from;
        while at < limit {
            // Overlaps the previous buffer, since the end of a batch may lie across.
            let begin = at.saturating_sub(END_BYTES as u64 - 1).max(from);
            let end = (at / BUFFER_BYTES as u64 + 1) * BUFFER_BYTES as u64;
            let buffer = file.read(begin..end.min(limit))?;
            tail.add_sectors(at, &buffer[(at - begin) as usize..], &mut zeros);
            if tail.finished.is_none() && tail.written.is_some_and(|written| written > at) {
                let found = buffer.windows(END_BYTES).position(is_end);
                tail.finished = found.map(|place| begin + (place + END_BYTES) as u64);
            }
            at = end;
        }
        tail.has_unreadable_page = file.has_unreadable(from..limit);
        Ok(tail)
    }

    fn add_sectors(&mut self, mut at: u64, mut bytes: &[u8], zeros: &mut bool) {
        while !bytes.is_empty() {
            let (sector, rest) = bytes.split_at(bytes.len().min(SECTOR - at as usize % SECTOR));
            // Comparing with zeros is much faster than the search, above all in builds without optimisation.
            if *sector == [0; SECTOR][..sector.len()] {
                *zeros = true;
            } else if let Some(last) = sector.iter().rposition(|byte| *byte != 0) {
                self.has_hole |= *zeros;
                self.written = Some(at + last as u64 + 1);
            }
            at += sector.len() as u64;
            bytes = rest;
        }
    }

    /// `batch`: the place of the batch at its beginning, which is not intact.
    pub(super) fn state(&self, batch: &Range<u64>) -> State {
        // It was read as zeros, but may have acknowledged batches.
        if self.has_unreadable_page {
            return State::Damaged(batch.start);
        }
        let Some(written) = self.written else { return State::Intact };
        let was_cut = batch.end > written && self.finished.is_none();
        let has_sectors_missing = self.has_hole && self.finished.is_none_or(|finished| finished == written);
        if was_cut || has_sectors_missing { State::Torn } else { State::Damaged(batch.start) }
    }
}

#[cfg(test)]
mod tests;

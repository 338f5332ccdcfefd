//! Finds every entry of the journals that a checksum confirms.
//!
//! | damage | cost |
//! |---|---|
//! | in a key or a value | that entry: rows and history records have checksums of their own |
//! | one bit of the framing | nothing: the batch's checksum shows which bit it is |
//! | a sequence number | nothing: the order in the file says the same |
//! | more of the framing, as by an unreadable sector | the entries from there up to the next batch |

use super::batch::{Batch, BatchReader, Bit, Entry, HEAD_BYTES, Integrity, START_BYTES};
use super::journal_scan::{State, Tail};
use super::{Space, journal};
use crate::codec;
use crate::sectors::SectorFile;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;

/// The last entry of each key in the journals of a store. The values stay on disk.
#[derive(Default)]
pub(super) struct Journals {
    files: Vec<SectorFile>,
    entries: [BTreeMap<Vec<u8>, LastEntry>; Space::ALL.len()],
    /// The sequence number of each batch that was used, in the order of the files.
    seqnos: Vec<u64>,
    /// Whether entries were left out.
    pub(super) lack_entries: bool,
    /// Whether it is unknown which ones.
    pub(super) have_gap: bool,
}

pub(super) struct LastEntry {
    file: usize,
    batch: usize,
    /// None for a removal.
    value: Option<Range<u64>>,
}

impl Journals {
    pub(super) fn read(folder: &Path) -> io::Result<Self> {
        let mut journals = Self::default();
        for path in journal::list(folder)?.into_iter().filter(|path| path.is_file()) {
            let file = SectorFile::open(&path)?;
            journals.add_file(&file)?;
            journals.files.push(file);
        }
        Ok(journals)
    }

    pub(super) const fn entries(&self, space: Space) -> &BTreeMap<Vec<u8>, LastEntry> {
        &self.entries[space.index()]
    }

    /// None for a removal.
    pub(super) fn value(&self, entry: &LastEntry) -> io::Result<Option<Vec<u8>>> {
        entry.value.clone().map(|place| self.files[entry.file].read(place)).transpose()
    }

    /// The number that decides between an entry and those of tables.
    ///
    /// Journals have all writes since their first batch, so a table is newer only where they have lost an entry. If a
    /// number may be damaged, the entry therefore wins.
    pub(super) fn seqno(&self, entry: &LastEntry) -> u64 {
        let seqno = self.seqnos[entry.batch];
        let may_be_too_low = match entry.batch.checked_sub(1) {
            Some(before) => self.seqnos[before] >= seqno,
            // Nothing confirms the first number. It is suspected unless the damage is known to be elsewhere.
            None => !self.lack_entries,
        };
        if may_be_too_low { u64::MAX } else { seqno }
    }

    fn add_file(&mut self, file: &SectorFile) -> io::Result<()> {
        let mut reader = BatchReader::new(file);
        let mut next = Some(0);
        while let Some(start) = next {
            let mut batch = reader.read(start)?;
            next = Some(batch.place.end);
            if batch.integrity != Integrity::Intact {
                let tail = Tail::read(file, start)?;
                if !matches!(tail.state(&batch.place), State::Damaged(_)) {
                    break;
                }
                if let Some(repaired) = repair_framing(file, &batch)? {
                    next = Some(repaired.place.end);
                    batch = repaired;
                } else {
                    self.lack_entries = true;
                    batch.entries = confirmed_entries(file, batch.entries)?;
                }
                if batch.integrity == Integrity::Broken {
                    self.have_gap = true;
                    next = next_batch(file, start + 1..tail.written.unwrap_or(start))?;
                }
            }
            self.add_batch(batch);
        }
        Ok(())
    }

    fn add_batch(&mut self, batch: Batch) {
        if batch.entries.is_empty() {
            return;
        }
        for entry in batch.entries {
            let Some(space) = Space::of_id(entry.keyspace) else { continue };
            let value = if entry.is_removal { None } else { Some(entry.value) };
            let last = LastEntry { file: self.files.len(), batch: self.seqnos.len(), value };
            self.entries[space.index()].insert(entry.key, last);
        }
        self.seqnos.push(batch.seqno);
    }
}

/// The intact batch that differs from a broken one in one bit, if there is one.
fn repair_framing(file: &SectorFile, batch: &Batch) -> io::Result<Option<Batch>> {
    if batch.integrity != Integrity::Broken {
        return Ok(None);
    }
    // The bit is where parsing stopped, or in what led there: the count of entries, or the length of the last key.
    let start = batch.place.start;
    let last = batch.entries.last();
    let stopped = last.map_or(start + START_BYTES, |last| last.value.end);
    let last_head = last.map(|last| last.start..last.start + HEAD_BYTES).unwrap_or_default();
    let mut reader = BatchReader::new(file);
    for offset in (stopped..stopped + HEAD_BYTES).chain(last_head).chain(start..start + START_BYTES) {
        for bit in 0..8 {
            reader.inverted = Some(Bit { offset, mask: 1 << bit });
            let repaired = reader.read(start)?;
            if repaired.integrity == Integrity::Intact {
                return Ok(Some(repaired));
            }
        }
    }
    Ok(None)
}

/// The entries of a damaged batch that can be used. Removals have no checksum, so they are left out.
fn confirmed_entries(file: &SectorFile, entries: Vec<Entry>) -> io::Result<Vec<Entry>> {
    let mut confirmed = Vec::new();
    let mut log_entry = None;
    let mut has_lost_row = false;
    for entry in entries {
        let space = if entry.is_removal { None } else { Space::of_id(entry.keyspace) };
        let is_record = codec::document_of_record(&entry.key).is_some();
        let is_in_its_space = space == Some(if is_record { Space::History } else { Space::Rows });
        let log_entry_before = log_entry.take();
        if is_in_its_space && codec::is_intact(&entry.key, &file.read(entry.value.clone())?) {
            confirmed.push(entry);
        } else if let Some(before) = log_entry_before {
            // A log entry has no checksum either, and precedes its row. The damage is in that row, so the log entry is
            // taken as right. It names the document that is lost.
            confirmed.push(before);
            has_lost_row = true;
        } else if has_lost_row && space == Some(Space::Meta) && entry.key.starts_with(codec::LEDGER_PREFIX) {
            // Likewise. These records only show whether a peer has that document, because the ledger is built again.
            confirmed.push(entry);
        } else if space == Some(Space::Log) && entry.key.len() == size_of::<crate::Seq>() {
            log_entry = Some(entry);
        }
    }
    Ok(confirmed)
}

/// Searches `range` for the first batch behind broken framing.
///
/// A document could imitate some batches, but the end of the real batch around it would follow them. So batches count
/// only if they reach the end of the journal, or an unreadable sector, which no document can imitate.
fn next_batch(file: &SectorFile, mut range: Range<u64>) -> io::Result<Option<u64>> {
    let mut reader = BatchReader::new(file);
    while let Some(start) = reader.find_start(range.clone())? {
        let mut after = reader.read(start)?;
        while after.integrity == Integrity::Intact {
            after = reader.read(after.place.end)?;
        }
        let end = after.place.start;
        if end > start && (file.has_unreadable(after.place) || Tail::read(file, end)?.finished.is_none()) {
            return Ok(Some(start));
        }
        range.start = end + 1;
    }
    Ok(None)
}

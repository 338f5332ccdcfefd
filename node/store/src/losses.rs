//! The documents that damage has cost, until they are written again: by a peer, an import or an application.
//!
//! The file `lost` in the store keeps them over a restart. It has the line `lost 1`, a line with each key in
//! hexadecimal, the line `unnamed` if more may be lost, and then the XXH3-64 of all that. With `lost 2`, a line may also
//! have the key and the version of an unsent write. A loss that is noticed outside of the store has [`UNNAMED_LOSS_FILE`].
//! Removing both files accepts the loss, also while the node runs.

use crate::sectors::read_if_exists;
use peat_files::durable::{self, Mode};
use peat_node_core::docs::row::{RowView, Version};
use peat_node_core::event::Write;
use peat_node_core::ids::Key;
use peat_node_core::unsent_version;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tracing::{info, warn};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) const FILE: &str = "lost";
const FIRST_LINE: &str = "lost 1\n";
const FIRST_LINE_WITH_UNSENT: &str = "lost 2\n";
const UNNAMED: &str = "unnamed";

/// A file in the data directory that exists if the node has lost writes and cannot tell which. Its content does not
/// matter, so that a rename can create it on a full disk.
pub const UNNAMED_LOSS_FILE: &str = "unnamed-loss";

/// What a store has lost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Losses {
    /// Documents whose last write or delete is lost.
    pub documents: BTreeSet<Key>,
    /// The lost versions that no peer had confirmed. Another version from a peer does not repair them.
    pub unsent: BTreeMap<Key, Version>,
    /// Whether further writes may be lost together with their names. Nothing shows when peers have repaired those.
    pub has_unnamed: bool,
}

impl Losses {
    /// Whether nothing is lost.
    pub fn is_empty(&self) -> bool {
        self.documents.is_empty() && self.unsent.is_empty() && !self.has_unnamed
    }

    /// The documents that a peer has returned, but not in the version that was lost.
    pub fn outdated(&self) -> impl Iterator<Item = &Key> {
        self.unsent.keys().filter(|key| !self.documents.contains(key))
    }

    /// `ledger_record` reads the ledger that was committed with the lost row.
    pub(crate) fn add<E>(&mut self, key: Key, ledger_record: impl Fn(&[u8]) -> Result<Option<Vec<u8>>, E>) {
        match unsent_version(&key, ledger_record) {
            Ok(Some(version)) => {
                self.unsent.insert(key.clone(), version);
            }
            Ok(None) => {}
            // The row may have been the only copy, and nothing shows whether a peer returns that version.
            Err(_) => self.has_unnamed = true,
        }
        self.documents.insert(key);
    }

    /// Whether an unsent write of `key` was lost, and `write` is that version or a new one of an application.
    fn is_repaired_by(&self, key: &Key, write: &Write) -> bool {
        let Some(lost) = self.unsent.get(key) else { return false };
        write.is_local || RowView::parse(&write.row).is_ok_and(|row| row.version == *lost)
    }

    /// The losses that are recorded in the store `folder`, or beside it.
    pub(crate) fn read(folder: &Path) -> Self {
        let parsed = match read_if_exists(&folder.join(FILE)) {
            Ok(None) => Some(Self::default()),
            Ok(Some(bytes)) => Self::parse(&bytes),
            Err(_) => None,
        };
        let mut losses = parsed.unwrap_or_else(|| Self { has_unnamed: true, ..Self::default() });
        losses.has_unnamed |= folder.with_file_name(UNNAMED_LOSS_FILE).exists();
        losses
    }

    pub(crate) fn write(&self, folder: &Path) -> io::Result<()> {
        let path = folder.join(FILE);
        if self.is_empty() {
            return if path.exists() { Ok(durable::remove(&path)?) } else { Ok(()) };
        }
        let mut text = if self.unsent.is_empty() { FIRST_LINE } else { FIRST_LINE_WITH_UNSENT }.to_owned();
        text.extend(self.documents.iter().map(|key| hex::encode(key.as_bytes()) + "\n"));
        for (key, version) in &self.unsent {
            text.extend([&hex::encode(key.as_bytes()), " ", &hex::encode(version), "\n"]);
        }
        if self.has_unnamed {
            text.extend([UNNAMED, "\n"]);
        }
        let checksum = format!("{:016x}", xxh3_64(text.as_bytes()));
        Ok(durable::replace(&path, Mode::DEFAULT, (text + &checksum).as_bytes())?)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (text, checksum) = bytes.split_last_chunk::<16>()?;
        if format!("{:016x}", xxh3_64(text)).as_bytes() != checksum {
            return None;
        }
        let mut losses = Self::default();
        let text = str::from_utf8(text).ok()?;
        let parse_key = |key| Key::decode(&hex::decode(key).ok()?).ok();
        for line in text.strip_prefix(FIRST_LINE).or_else(|| text.strip_prefix(FIRST_LINE_WITH_UNSENT))?.lines() {
            if line == UNNAMED {
                losses.has_unnamed = true;
            } else if let Some((key, version)) = line.split_once(' ') {
                losses.unsent.insert(parse_key(key)?, hex::decode(version).ok()?.try_into().ok()?);
            } else {
                losses.documents.insert(parse_key(line)?);
            }
        }
        Some(losses)
    }
}

/// The losses of an open store. Only its writer changes them.
pub(crate) struct LossRecord {
    folder: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    losses: Arc<Losses>,
    /// Whether a file records them. Only then does the absence of both files mean that the loss is accepted.
    has_file: bool,
}

impl LossRecord {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder, state: Mutex::default() }
    }

    /// Reads the file, which may still name documents that are stored again.
    pub(crate) fn load(&self, is_stored: impl Fn(&Key) -> bool) {
        let mut losses = Losses::read(&self.folder);
        let has_file = !losses.is_empty();
        losses.has_unnamed |= self.state().losses.has_unnamed;
        let stored: Vec<Key> = losses.documents.iter().filter(|key| is_stored(key)).cloned().collect();
        *self.state() = State { has_file, losses: Arc::new(losses) };
        self.remove(&stored);
    }

    /// See [`Store::report_unnamed_loss`](crate::Store::report_unnamed_loss).
    pub(crate) fn report_unnamed(&self) {
        Arc::make_mut(&mut self.state().losses).has_unnamed = true;
    }

    pub(crate) fn current(&self) -> Arc<Losses> {
        let mut state = self.state();
        if state.has_file && self.are_files_removed() {
            *state = State::default();
        }
        Arc::clone(&state.losses)
    }

    fn are_files_removed(&self) -> bool {
        let files = [self.folder.join(FILE), self.folder.with_file_name(UNNAMED_LOSS_FILE)];
        files.iter().all(|file| matches!(file.try_exists(), Ok(false)))
    }

    /// See [`Losses::add`].
    pub(crate) fn add<E>(&self, keys: Vec<Key>, ledger_record: impl Fn(&[u8]) -> Result<Option<Vec<u8>>, E>) {
        let mut losses = Arc::unwrap_or_clone(self.current());
        for key in keys {
            losses.add(key, &ledger_record);
        }
        self.save(losses);
    }

    /// These rows were committed.
    pub(crate) fn on_commit(&self, writes: &BTreeMap<Key, Write>) {
        self.remove(writes.keys());
        let known = Arc::clone(&self.state().losses);
        let repairs = writes.iter().filter(|(key, write)| known.is_repaired_by(key, write));
        let repaired: Vec<&Key> = repairs.map(|(key, _)| key).collect();
        if repaired.is_empty() {
            return;
        }
        let mut losses = Arc::unwrap_or_clone(self.current());
        for key in repaired {
            losses.unsent.remove(key);
        }
        self.save(losses);
    }

    /// These documents are stored. The file changes only with the last one, so that a repair costs no further syncs.
    fn remove<'a>(&self, keys: impl IntoIterator<Item = &'a Key>) {
        let mut state = self.state();
        if state.losses.documents.is_empty() {
            return;
        }
        for key in keys {
            if state.losses.documents.contains(key) {
                Arc::make_mut(&mut state.losses).documents.remove(key);
            }
        }
        if state.losses.documents.is_empty() {
            drop(state);
            info!("all documents that were known to be lost to damage are stored again");
            self.save(Arc::unwrap_or_clone(self.current()));
        }
    }

    fn save(&self, losses: Losses) {
        let written = losses.write(&self.folder);
        if let Err(error) = &written {
            warn!(error = error as &dyn std::error::Error, "the list of lost documents could not be written");
        }
        *self.state() = State { has_file: written.is_ok() && !losses.is_empty(), losses: Arc::new(losses) };
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_whose_record_cannot_be_read_may_have_been_the_only_copy() {
        for (record, has_unnamed) in [(Ok(None), false), (Err("no answer"), true)] {
            let mut losses = Losses::default();
            losses.add(Key::decode(b"logs\0a").unwrap(), |_| record.clone());
            assert_eq!((losses.documents.len(), losses.has_unnamed), (1, has_unnamed));
        }
    }
}

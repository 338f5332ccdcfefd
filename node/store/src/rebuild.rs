//! Replaces a store by a copy: a damaged one by its readable rows, a plain one by an encrypted one.
//!
//! A damaged store is renamed and never deleted. Whenever the process ends, either the store or its complete copy
//! exists; [`finish_interrupted`] gives the copy the store's name if need be.

mod readable_copy;

pub(crate) use readable_copy::{JOURNALS, ReadableCopy};

use crate::db::{BatchSize, FjallStore};
use crate::encryption::at_rest::StoreKeys;
use crate::fail_point::{FailPoint, reach};
use crate::{StoreError, StoreId, fjall_files};
use fjall::PersistMode;
use peat_files::durable;
use std::borrow::Borrow;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tracing::{debug, error, info, warn};

/// How long to wait for the lock of a damaged store that another process has.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// What the extension of a quarantined store begins with; the time in milliseconds follows.
pub(crate) const QUARANTINED: &str = "set-aside-";

/// Extensions of the store's folder: an openable copy of a damaged store, an unfinished copy, a complete one that does
/// not have the store's name yet, and the plain store that an encrypted one replaced.
const READABLE: &str = "replica";
const UNFINISHED: &str = "copy";
const COMPLETE: &str = "ready";
const PLAIN: &str = "clear";

/// Before a store is opened: finishes the renames of a process that was killed.
pub(crate) fn finish_interrupted(folder: &Path) -> Result<(), StoreError> {
    let (complete, plain) = (folder.with_extension(COMPLETE), folder.with_extension(PLAIN));
    let failed = |source: io::Error| StoreError::open(folder, source);
    if !folder.exists() && complete.exists() {
        rename(&complete, folder)?;
    }
    if folder.exists() && plain.exists() {
        fs::remove_dir_all(&plain).map_err(failed)?;
    }
    Ok(())
}

/// After a store was opened: removes unfinished copies, which may be as large as the store.
pub(crate) fn remove_leftovers(folder: &Path) {
    for leftover in [UNFINISHED, COMPLETE, READABLE].map(|extension| folder.with_extension(extension)) {
        if leftover.exists()
            && let Err(error) = fs::remove_dir_all(&leftover)
        {
            let error: &dyn std::error::Error = &error;
            warn!(error, leftover = %leftover.display(), "an unfinished copy of the store could not be removed");
        }
    }
}

/// Replaces a store that cannot be opened by what is readable of it, or by an empty one if nothing is.
///
/// # Errors
/// When the disk does not take the copy; then the damaged store keeps its place until there is space.
pub(crate) fn replace_unopenable(folder: &Path, keys: &StoreKeys) -> Result<FjallStore, StoreError> {
    // Another process may be about to do the same.
    let lock = wait_for_lock(folder)?;
    if let Some(copy) = ReadableCopy::create(folder, &folder.with_extension(READABLE), keys)? {
        return rebuild(copy, folder, keys);
    }
    quarantine_store(folder)?;
    drop(lock);
    warn!("nothing in the damaged store is readable: starting with an empty one");
    open(folder, keys)
}

/// Threads of fjall may hold the lock for a moment after a failed opening.
fn wait_for_lock(folder: &Path) -> Result<File, StoreError> {
    let end = Instant::now() + LOCK_TIMEOUT;
    loop {
        match fjall_files::lock(folder) {
            Ok(Some(lock)) => return Ok(lock),
            Ok(None) if Instant::now() < end => std::thread::sleep(Duration::from_millis(10)),
            Ok(None) => return Err(StoreError::Locked { path: folder.to_owned() }),
            Err(source) => return Err(StoreError::open(folder, source)),
        }
    }
}

/// Copies what is readable of a damaged store to a new one, quarantines the damaged one, and opens the new one.
pub(crate) fn rebuild(
    damaged: impl Borrow<FjallStore>,
    folder: &Path,
    keys: &StoreKeys,
) -> Result<FjallStore, StoreError> {
    copy(damaged.borrow(), folder, keys, None)?;
    drop(damaged);
    reach(FailPoint::BeforeMove);
    quarantine_store(folder)?;
    reach(FailPoint::BetweenNames);
    open_complete_copy(folder, keys)
}

/// Replaces a plain store by an encrypted one with the same rows, numbers and id.
pub(crate) fn encrypt(plain: FjallStore, folder: &Path, keys: &StoreKeys) -> Result<FjallStore, StoreError> {
    info!("encrypting the store, because it is plain and --store-key-file is set");
    let copied_all = copy(&plain, folder, keys, Some(plain.id))?;
    drop(plain);
    if copied_all {
        rename(folder, &folder.with_extension(PLAIN))?;
    } else {
        let kept = quarantine_store(folder)?;
        error!(kept = %kept.display(), "the plain store is damaged: it is kept, and is not encrypted");
    }
    let encrypted = open_complete_copy(folder, keys)?;
    finish_interrupted(folder)?;
    Ok(encrypted)
}

/// Makes a complete copy of what is readable. Returns whether that was everything; then the copy gets `id`, if given.
fn copy(from: &FjallStore, folder: &Path, keys: &StoreKeys, id: Option<StoreId>) -> Result<bool, StoreError> {
    let unfinished = folder.with_extension(UNFINISHED);
    for leftover in [&unfinished, &folder.with_extension(COMPLETE)] {
        if leftover.exists() {
            fs::remove_dir_all(leftover).map_err(|source| StoreError::open(&unfinished, source))?;
        }
    }
    let copied_all = fill(from, &unfinished, keys, id).inspect_err(|_| {
        // Frees the space on a full disk; the next attempt removes it as well.
        let _ = fs::remove_dir_all(&unfinished);
    })?;
    rename(&unfinished, &folder.with_extension(COMPLETE))?;
    Ok(copied_all)
}

fn fill(from: &FjallStore, unfinished: &Path, keys: &StoreKeys, id: Option<StoreId>) -> Result<bool, StoreError> {
    let failed = |source: fjall::Error| StoreError::open(unfinished, source);
    let mut to = open(unfinished, &StoreKeys::default())?;
    to.copy_data_key(from, keys).map_err(|error| error.into_store_error(unfinished))?;
    let copied_all = copy_rows(from, &to).map_err(failed)?;
    if copied_all && let Some(id) = id {
        to.set_id(id).map_err(failed)?;
        to.copy_incarnations(from).map_err(failed)?;
    }
    let stores = from.raise_quarantined_stores(0).unwrap_or(0);
    to.raise_quarantined_stores(stores).map_err(failed)?;
    // The newest row may be among those that were not copied. If the log is unreadable, the copied rows tell.
    to.set_last_seq(from.last_seq().unwrap_or(0)).map_err(failed)?;
    Ok(copied_all)
}

fn copy_rows(from: &FjallStore, to: &FjallStore) -> fjall::Result<bool> {
    let keyspaces = [(&from.quarantine, &to.quarantine), (&from.history, &to.history), (&from.rows, &to.rows)];
    let mut copied_all = true;
    for (source, target) in keyspaces {
        let new_batch = || to.database.batch().durability(Some(PersistMode::Buffer));
        let (mut batch, mut count, mut size) = (new_batch(), 0_usize, BatchSize::default());
        copied_all &= from.salvage(source, &mut |(key, value)| -> fjall::Result<()> {
            let encrypted = to.codec.upgrade(&key, &value).map_err(io::Error::other)?;
            let value = encrypted.map_or(value, Into::into);
            count += 1;
            let is_full = size.add(key.len() + value.len());
            if *target == to.rows {
                to.insert_row(&mut batch, key, value);
            } else {
                batch.insert(target, key, value);
            }
            if is_full { std::mem::replace(&mut batch, new_batch()).commit() } else { Ok(()) }
        })?;
        batch.commit()?;
        debug!(count, "records were copied");
    }
    to.sync()?;
    Ok(copied_all)
}

fn open_complete_copy(folder: &Path, keys: &StoreKeys) -> Result<FjallStore, StoreError> {
    rename(&folder.with_extension(COMPLETE), folder)?;
    open(folder, keys)
}

fn rename(from: &Path, to: &Path) -> Result<(), StoreError> {
    durable::rename(from, to).map_err(|error| StoreError::open(from, error.source))
}

fn open(folder: &Path, keys: &StoreKeys) -> Result<FjallStore, StoreError> {
    FjallStore::open(folder, keys).map_err(|error| error.into_store_error(folder))
}

/// Renames a damaged store, for `peat-node salvage`; returns its new path.
fn quarantine_store(folder: &Path) -> Result<PathBuf, StoreError> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let quarantined = folder.with_extension(format!("{QUARANTINED}{}", now.as_millis()));
    rename(folder, &quarantined)?;
    Ok(quarantined)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode_plain;
    use crate::disk::tests::{commit, empty_store, key};
    use crate::{DiskStore, FOLDER, Seq, Store as _};
    use std::collections::BTreeMap;

    /// Replaces a row by one with a wrong checksum.
    fn damage(data: &Path, id: &str, seq: Seq) {
        let engine = FjallStore::open(&data.join(FOLDER), &StoreKeys::default()).ok().unwrap();
        engine.rows.insert(key(id).as_bytes(), encode_plain(b"another key", seq, b"row")).unwrap();
    }

    #[test]
    fn quarantined_rows_change_store_id_and_keep_their_numbers() {
        let (data, store) = empty_store();
        let first = store.id().unwrap();
        assert_eq!(["a", "b", "c"].map(|id| commit(&store, id)), [1, 2, 3]);
        drop(store);
        damage(data.path(), "c", 3);
        let store = DiskStore::open(data.path()).unwrap();
        assert_eq!((store.id().unwrap(), store.last_seq()), (first, 3), "the damage was not found yet");
        store.load(&|_, _| true).unwrap();
        let second = store.id().unwrap();
        assert_ne!(first, second, "the log does not say that a document disappeared");
        assert_eq!(store.log(0, 9, 9).unwrap(), [(1, key("a")), (2, key("b"))]);
        drop(store);
        damage(data.path(), "b", 2);
        let store = DiskStore::open(data.path()).unwrap();
        assert_eq!((store.id().unwrap(), store.last_seq()), (second, 3));
        store.read(&key("b")).unwrap_err();
        assert_eq!(store.quarantine_damaged(&BTreeMap::new()).unwrap(), [key("b")]);
        assert_ne!(second, store.id().unwrap(), "a read found it");
        assert_eq!(commit(&store, "d"), 4);
    }

    #[test]
    fn rebuilt_store_never_reuses_numbers_of_lost_rows() {
        let data = tempfile::tempdir().unwrap();
        let folder = data.path().join(FOLDER);
        let store = DiskStore::open(data.path()).unwrap();
        assert_eq!(["a", "b"].map(|id| commit(&store, id)), [1, 2]);
        drop(store);
        let engine = FjallStore::open(&folder, &StoreKeys::default()).ok().unwrap();
        engine.rows.remove(key("b").as_bytes()).unwrap();
        // The number of a corrupt row does not count.
        engine.rows.insert(key("x").as_bytes(), encode_plain(b"another key", Seq::MAX, b"row")).unwrap();
        drop(rebuild(engine, &folder, &StoreKeys::default()).unwrap());
        let store = DiskStore::open(data.path()).unwrap();
        assert_eq!((store.last_seq(), store.log(0, 9, 9).unwrap()), (2, vec![(1, key("a"))]));
        assert_eq!(commit(&store, "c"), 3);
    }
}

//! Replaces a store by a copy: a damaged one by its readable rows, a plain one by an encrypted one, an old one by one
//! with the present options.
//!
//! A damaged store is renamed and never deleted. Whenever the process ends, either the store or its complete copy
//! exists; [`finish_interrupted`] gives the copy the store's name if need be.

use crate::StoreError;
use crate::db::{BatchSize, FjallStore};
use crate::encryption::at_rest::{StoreKeys, WrappedKey};
use crate::fail_point::{FailPoint, reach};
use crate::fjall_files::{self, Space};
use crate::losses::Losses;
use crate::recovery::Recovered;
use fjall::{Guard, KvPair, PersistMode};
use peat_files::durable;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tracing::{info, warn};

/// How long to wait for the lock of a damaged store that another process has.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait until the last rows of a copy are in tables. Any others are compared in memory.
const WRITE_OUT_TIMEOUT: Duration = Duration::from_secs(5);

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// What the extension of a quarantined store begins with; the time in milliseconds follows.
pub(crate) const QUARANTINED: &str = "set-aside-";

/// The keyspaces that a copy gets. Its log follows from its rows.
const COPIED: [Space; 3] = [Space::Quarantine, Space::History, Space::Rows];

/// Extensions of the store's folder: a temporary copy of an earlier release, an unfinished copy, a complete one that
/// does not have the store's name yet, and a sound store that its copy has replaced.
const READABLE: &str = "replica";
const UNFINISHED: &str = "copy";
const COMPLETE: &str = "ready";
const REPLACED: &str = "clear";

/// Whether the store in `folder` exists, perhaps as a complete copy that lacks only its name.
pub(crate) fn exists(folder: &Path) -> bool {
    fjall_files::has_database(folder) || folder.with_extension(COMPLETE).exists()
}

/// Before a store is opened: finishes the renames of a process that was killed.
pub(crate) fn finish_interrupted(folder: &Path) -> Result<(), StoreError> {
    let complete = folder.with_extension(COMPLETE);
    let replaced = folder.with_extension(REPLACED);
    let failed = |source: io::Error| StoreError::open(folder, source);
    if !folder.exists() && complete.exists() {
        rename(&complete, folder)?;
    }
    if folder.exists() && replaced.exists() {
        fs::remove_dir_all(&replaced).map_err(failed)?;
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

/// Threads of fjall may hold the lock for a moment after a failed opening.
pub(crate) fn wait_for_lock(folder: &Path) -> Result<File, StoreError> {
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

/// Copies what is readable of a damaged, closed store to a new one, quarantines the damaged one, and opens the new one.
///
/// # Errors
/// When the disk does not take the copy; then the damaged store keeps its place.
pub(crate) fn rebuild(folder: &Path, keys: &StoreKeys) -> Result<FjallStore, StoreError> {
    // Another process may be about to do the same.
    let _lock = wait_for_lock(folder)?;
    let from = Recovered::read(folder, keys)?;
    make_copy(folder, keys, from.data_key.as_ref(), &from.losses, |to| {
        if from.has_format_2 {
            to.raise_to_format_2()?;
        }
        for space in COPIED {
            copy_entries(from.entries(space).map(|entry| Ok(entry?)), to, space)?;
        }
        to.raise_quarantined_stores(from.quarantined_stores + 1)?;
        // The newest row may be among the lost ones.
        to.set_last_seq(from.last_seq)
    })?;
    reach(FailPoint::BeforeMove);
    let kept = quarantine_store(folder)?;
    reach(FailPoint::BetweenNames);
    warn!(
        lost_documents = from.losses.documents.len(),
        may_lack_more = from.losses.has_unnamed,
        kept = %kept.display(),
        "the readable parts of a damaged store were copied"
    );
    open_complete_copy(folder, keys)
}

/// Replaces a plain store by an encrypted one with the same rows, numbers and id.
pub(crate) fn encrypt(plain: FjallStore, folder: &Path, keys: &StoreKeys) -> Result<FjallStore, StoreError> {
    info!("encrypting the store, because it is plain and --store-key-file is set");
    make_copy(folder, keys, None, &Losses::read(folder), |to| {
        if plain.format().has_format_2 {
            to.raise_to_format_2()?;
        }
        for space in COPIED {
            copy_entries(plain.keyspace(space).iter().map(Guard::into_inner), to, space)?;
        }
        to.set_id(plain.id)?;
        to.copy_incarnations(&plain)?;
        to.raise_quarantined_stores(plain.raise_quarantined_stores(0)?)?;
        to.set_last_seq(plain.last_seq()?)?;
        compare(&plain, to)
    })?;
    drop(plain);
    replace_by_copy(folder, keys)
}

/// Makes a complete copy with the options of a new store, for [`replace_by_copy`].
pub(crate) fn copy_with_new_options(old: &FjallStore, folder: &Path, keys: &StoreKeys) -> Result<(), StoreError> {
    info!("copying the store once, because an earlier release has created it with options for small stores");
    make_copy(folder, keys, old.wrapped_data_keys().first(), &Losses::read(folder), |to| {
        if old.format().has_format_2 {
            to.raise_to_format_2()?;
        }
        for space in COPIED.into_iter().chain([Space::Meta]) {
            copy_entries(old.keyspace(space).iter().map(Guard::into_inner), to, space)?;
        }
        to.set_last_seq(old.last_seq()?)?;
        compare(old, to)
    })
}

/// Reads a copy back from its tables, before its original is removed.
fn compare(original: &FjallStore, copy: &FjallStore) -> fjall::Result<()> {
    info!("comparing the copy of the store with its original");
    copy.write_out(WRITE_OUT_TIMEOUT)?;
    for space in COPIED {
        let mut copied = copy.keyspace(space).iter().map(Guard::into_inner);
        for entry in original.keyspace(space).iter().map(Guard::into_inner) {
            let (key, value) = entry?;
            let is_equal = match copied.next().transpose()? {
                Some((other_key, _)) if other_key != key => false,
                Some((_, other)) if other == value => true,
                // The copy may be encrypted.
                Some((_, other)) => match (original.codec.decode(&key, &value), copy.codec.decode(&key, &other)) {
                    (Ok(value), Ok(other)) => value == other,
                    _ => false,
                },
                None => false,
            };
            if !is_equal {
                return Err(io::Error::other(format!("the copy differs in the keyspace {}", space.name())).into());
            }
        }
    }
    Ok(())
}

/// Gives the complete copy the name of a closed store, and removes that.
pub(crate) fn replace_by_copy(folder: &Path, keys: &StoreKeys) -> Result<FjallStore, StoreError> {
    rename(folder, &folder.with_extension(REPLACED))?;
    let copy = open_complete_copy(folder, keys)?;
    finish_interrupted(folder)?;
    Ok(copy)
}

/// Makes a new store beside `folder`, lets `fill` write to it, and names it as the complete copy.
fn make_copy(
    folder: &Path,
    keys: &StoreKeys,
    data_key: Option<&WrappedKey>,
    losses: &Losses,
    fill: impl FnOnce(&mut FjallStore) -> fjall::Result<()>,
) -> Result<(), StoreError> {
    let unfinished = folder.with_extension(UNFINISHED);
    for leftover in [&unfinished, &folder.with_extension(COMPLETE)] {
        if leftover.exists() {
            fs::remove_dir_all(leftover).map_err(|source| StoreError::open(&unfinished, source))?;
        }
    }
    let filled = open(&unfinished, &StoreKeys::default()).and_then(|mut to| {
        to.copy_data_key(data_key, keys).map_err(|error| error.into_store_error(&unfinished))?;
        fill(&mut to).and_then(|()| to.sync()).map_err(|source| StoreError::open(&unfinished, source))?;
        losses.write(&unfinished).map_err(|source| StoreError::open(&unfinished, source))
    });
    if let Err(error) = filled {
        // Frees the space on a full disk; the next attempt removes it as well.
        let _ = fs::remove_dir_all(&unfinished);
        return Err(error);
    }
    rename(&unfinished, &folder.with_extension(COMPLETE))
}

fn copy_entries(
    entries: impl Iterator<Item = fjall::Result<KvPair>>,
    to: &FjallStore,
    space: Space,
) -> fjall::Result<()> {
    let new_batch = || to.database.batch().durability(Some(PersistMode::Buffer));
    let mut batch = new_batch();
    let mut size = BatchSize::default();
    let mut reported = Instant::now();
    for (records, entry) in entries.enumerate() {
        let (key, value) = entry?;
        // The values of `meta` are not encoded.
        let encrypted =
            if space == Space::Meta { None } else { to.codec.upgrade(&key, &value).map_err(io::Error::other)? };
        let value = encrypted.map_or(value, Into::into);
        let is_full = size.add(key.len() + value.len());
        if space == Space::Rows {
            to.insert_row(&mut batch, key, value);
        } else {
            batch.insert(to.keyspace(space), key, value);
        }
        if is_full {
            std::mem::replace(&mut batch, new_batch()).commit()?;
            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                info!(keyspace = space.name(), records, "copying the store");
            }
        }
    }
    batch.commit()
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
        let db = FjallStore::open(&data.join(FOLDER), &StoreKeys::default()).ok().unwrap();
        db.rows.insert(key(id).as_bytes(), encode_plain(b"another key", seq, b"row")).unwrap();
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
    fn copy_with_a_changed_or_missing_row_is_refused() {
        let [(one, original), (other, copy)] = [empty_store(), empty_store()];
        for id in ["a", "b"] {
            commit(&original, id);
            commit(&copy, id);
        }
        drop((original, copy));
        let [original, copy] =
            [&one, &other].map(|data| open(&data.path().join(FOLDER), &StoreKeys::default()).unwrap());
        compare(&original, &copy).unwrap();
        copy.rows.insert(key("b").as_bytes(), "other").unwrap();
        compare(&original, &copy).unwrap_err();
        copy.rows.remove(key("b").as_bytes()).unwrap();
        compare(&original, &copy).unwrap_err();
    }

    #[test]
    fn rebuilt_store_never_reuses_numbers_of_lost_rows() {
        let data = tempfile::tempdir().unwrap();
        let folder = data.path().join(FOLDER);
        let store = DiskStore::open(data.path()).unwrap();
        assert_eq!(["a", "b"].map(|id| commit(&store, id)), [1, 2]);
        drop(store);
        let db = FjallStore::open(&folder, &StoreKeys::default()).ok().unwrap();
        db.rows.remove(key("b").as_bytes()).unwrap();
        // The number of a corrupt row does not count.
        db.rows.insert(key("x").as_bytes(), encode_plain(b"another key", Seq::MAX, b"row")).unwrap();
        drop(db);
        drop(rebuild(&folder, &StoreKeys::default()).unwrap());
        let store = DiskStore::open(data.path()).unwrap();
        assert_eq!((store.last_seq(), store.log(0, 9, 9).unwrap()), (2, vec![(1, key("a"))]));
        assert_eq!(commit(&store, "c"), 3);
    }
}

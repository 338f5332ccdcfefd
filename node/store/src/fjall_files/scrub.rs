//! Verifies the files of an open store against their checksums, so that damage is found while peers still have copies.
//!
//! fjall changes its files meanwhile, and a file that it is writing or has just removed looks damaged. So a finding
//! counts only if a second check gives the same.

use super::journal_scan::{Scanner, State};
use super::{journal, manifest};
use manifest::ListedTable;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Instant, SystemTime};
use tracing::error;

/// A verification counts for this many times as long as it took. However often peers ask, reading files again so takes
/// at most 0.5 % of the time.
const VALIDITY_FACTOR: u32 = 200;

/// How much of a store to verify.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// The next file in turn.
    NextFile,
    /// Every file that was not verified a moment ago.
    Everything,
}

/// The numbers of the last batches of an open store.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Batches {
    pub(crate) in_memory: Option<u64>,
    pub(crate) in_tables: Option<u64>,
}

/// Verifies one store.
pub(crate) struct Scrubber {
    folder: PathBuf,
    /// Locked during a verification.
    progress: Mutex<Progress>,
    /// The file that the last verification has found damaged.
    damaged: Mutex<Option<PathBuf>>,
}

#[derive(Default)]
struct Progress {
    /// The file of the last [`Extent::NextFile`].
    last: PathBuf,
    verified: BTreeMap<PathBuf, Verified>,
}

struct Verified {
    valid_until: Instant,
    /// None for a journal, which changes with each commit.
    modified: Option<SystemTime>,
}

enum Part {
    Table(ListedTable),
    /// All of them, under the path of the last one.
    Journals(Vec<PathBuf>),
    /// A list of tables that is known to be wrong.
    DamagedList,
}

impl Scrubber {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder, progress: Mutex::default(), damaged: Mutex::default() }
    }

    /// Never waits for the disk.
    pub(crate) fn damaged_file(&self) -> Option<PathBuf> {
        self.damaged.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes the next verification read its files, however recent the last one is.
    pub(crate) fn forget(&self) {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner).verified.clear();
    }

    /// Returns whether no damage is known. `finish_commit` waits until a batch that is being written is complete.
    pub(crate) fn verify(&self, extent: Extent, finish_commit: impl Fn() -> Batches) -> io::Result<bool> {
        let mut progress = self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        let mut parts = self.parts()?;
        // Damage ends only with its file, as when the journals are emptied.
        if self.damaged_file().is_some_and(|path| parts.contains_key(&path)) {
            return Ok(false);
        }
        self.set_damaged(None);
        progress.verified.retain(|_, verified| Instant::now() < verified.valid_until);
        if extent == Extent::NextFile {
            let next = parts.keys().find(|path| **path > progress.last).or_else(|| parts.keys().next());
            progress.last = next.cloned().unwrap_or_default();
            parts.retain(|path, _| *path == progress.last);
        }
        for (path, part) in parts {
            let modified = match part {
                Part::Table(_) | Part::DamagedList => fs::metadata(&path).and_then(|file| file.modified()).ok(),
                Part::Journals(_) => None,
            };
            if progress.verified.get(&path).is_some_and(|verified| verified.modified == modified) {
                continue;
            }
            let started = Instant::now();
            if self.is_damaged(&path, &part, &finish_commit)? {
                error!(path = %path.display(), "a file of the store is damaged: check the disk");
                self.set_damaged(Some(path));
                return Ok(false);
            }
            let valid_until = started + started.elapsed() * VALIDITY_FACTOR;
            progress.verified.insert(path, Verified { valid_until, modified });
        }
        Ok(true)
    }

    fn is_damaged(&self, path: &Path, part: &Part, finish_commit: impl Fn() -> Batches) -> io::Result<bool> {
        let Some(offset) = part.first_damage(path, &finish_commit)? else { return Ok(false) };
        let is_repeated = part.first_damage(path, &finish_commit)? == Some(offset);
        // Last: a table that a compaction has removed by now is not listed any more.
        Ok(is_repeated && self.parts()?.contains_key(path))
    }

    fn parts(&self) -> io::Result<BTreeMap<PathBuf, Part>> {
        let journals = journal::list(&self.folder)?;
        let last = journals.last().unwrap_or(&self.folder).clone();
        let mut parts = BTreeMap::from([(last, Part::Journals(journals))]);
        for keyspace in manifest::keyspaces(&self.folder)? {
            let tables = match manifest::listed_tables(&keyspace)? {
                // fjall may have replaced the list while it was read.
                None => manifest::listed_tables(&keyspace)?,
                listed => listed,
            };
            match tables {
                Some(tables) => parts.extend(tables.into_iter().map(|table| (table.path.clone(), Part::Table(table)))),
                None => parts.extend([(keyspace, Part::DamagedList)]),
            }
        }
        Ok(parts)
    }

    fn set_damaged(&self, path: Option<PathBuf>) {
        *self.damaged.lock().unwrap_or_else(PoisonError::into_inner) = path;
    }
}

impl Part {
    /// Where the damage begins: 0 in a file with only one checksum.
    fn first_damage(&self, path: &Path, finish_commit: impl Fn() -> Batches) -> io::Result<Option<u64>> {
        match self {
            Self::Table(table) => {
                drop_cache(path);
                Ok(if table.is_intact()? { None } else { Some(0) })
            }
            Self::DamagedList => Ok(Some(0)),
            Self::Journals(paths) => {
                let committed = finish_commit().in_memory;
                let mut scanner = Scanner::default();
                for path in paths {
                    drop_cache(path);
                    if let State::Damaged(offset) = scanner.scan(path)?.state {
                        return Ok(Some(offset));
                    }
                }
                // A damaged last batch looks like one that is being written.
                let on_disk = scanner.last_seqno.max(finish_commit().in_tables);
                Ok(if on_disk < committed { Some(0) } else { None })
            }
        }
    }
}

/// The kernel's cache may have what the disk has lost. If this fails, the cache is verified.
fn drop_cache(path: &Path) {
    if let Ok(file) = File::open(path) {
        peat_files::portable::drop_cache(&file);
    }
}

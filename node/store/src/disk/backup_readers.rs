//! Backups that are being read.
//!
//! A backup may be read for hours. It must not delay opening the database again, nor use tables of an old database,
//! whose files the new one may have replaced. And while it is not read, it keeps all replaced rows on the disk. So the
//! database's iterators are kept here, and are dropped with the database or when they are abandoned; their readers get
//! an error.

use crate::codec::BackupEntry;
use crate::{BackupEntries, StoreError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

/// A reader that takes nothing for this long is gone: even over a slow link, a piece takes seconds.
const ABANDONED_AFTER: Duration = Duration::from_secs(600);

enum Reader {
    /// Being read; the last entry was taken at `last_read`.
    Open { entries: Box<dyn Iterator<Item = fjall::Result<BackupEntry>> + Send>, last_read: Instant },
    /// Ended; the reader may not know yet.
    Ended(Ended),
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
enum Ended {
    #[error("the store was closed during the backup: try again")]
    Closed,
    #[error("the backup was not read for ten minutes: start again")]
    Abandoned,
}

/// All backups that are being read.
#[derive(Default)]
pub(super) struct BackupReaders(Mutex<Vec<Weak<Mutex<Reader>>>>);

impl BackupReaders {
    /// Returns the items of `entries` until the reader is ended.
    pub(super) fn add(
        &self,
        entries: impl Iterator<Item = fjall::Result<BackupEntry>> + Send + 'static,
    ) -> BackupEntries {
        let reader = Arc::new(Mutex::new(Reader::Open { entries: Box::new(entries), last_read: Instant::now() }));
        let mut readers = locked(&self.0);
        readers.retain(|reader| reader.strong_count() > 0);
        readers.push(Arc::downgrade(&reader));
        let mut is_done = false;
        Box::new(std::iter::from_fn(move || {
            let next = match &mut *locked(&reader) {
                _ if is_done => None,
                Reader::Open { entries, last_read } => {
                    *last_read = Instant::now();
                    entries.next().map(|entry| entry.map_err(StoreError::read))
                }
                Reader::Ended(reason) => Some(Err(StoreError::read(*reason))),
            };
            is_done = !matches!(next, Some(Ok(_)));
            next
        }))
    }

    pub(super) fn has_any(&self) -> bool {
        locked(&self.0).iter().any(|reader| reader.strong_count() > 0)
    }

    /// Before the database is closed.
    pub(super) fn end_all(&self) {
        for reader in locked(&self.0).drain(..).filter_map(|reader| reader.upgrade()) {
            *locked(&reader) = Reader::Ended(Ended::Closed);
        }
    }

    /// Called now and then while rows are replaced. Never waits for a reader.
    pub(super) fn end_abandoned(&self, now: Instant) {
        for reader in locked(&self.0).iter().filter_map(Weak::upgrade) {
            // A locked one is being read.
            if let Ok(mut reader) = reader.try_lock()
                && matches!(&*reader, Reader::Open { last_read, .. }
                    if now.saturating_duration_since(*last_read) > ABANDONED_AFTER)
            {
                *reader = Reader::Ended(Ended::Abandoned);
            }
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nine_entries() -> impl Iterator<Item = fjall::Result<BackupEntry>> + Send + 'static {
        (0..9).map(|_| Ok(BackupEntry::Row(b"key".to_vec(), b"value".to_vec())))
    }

    #[test]
    fn closing_the_engine_ends_unfinished_backups() {
        let readers = BackupReaders::default();
        let (mut unfinished, complete) = (readers.add(nine_entries()), readers.add(nine_entries()));
        assert_eq!(complete.filter(Result::is_ok).count(), 9);
        assert!(unfinished.next().is_some_and(|entry| entry.is_ok()));
        readers.end_all();
        assert!(matches!(unfinished.next(), Some(Err(StoreError::Read { .. }))));
        assert!(unfinished.next().is_none());
    }

    #[test]
    fn abandoned_backup_ends() {
        let readers = BackupReaders::default();
        let mut backup = readers.add(nine_entries());
        readers.end_abandoned(Instant::now() + ABANDONED_AFTER / 2);
        assert!(backup.next().is_some_and(|entry| entry.is_ok()), "its reader is slow");
        readers.end_abandoned(Instant::now() + ABANDONED_AFTER * 2);
        assert!(backup.next().is_some_and(|entry| entry.is_err()));
        assert!(backup.next().is_none());
    }
}

//! The thread that writes the state file. It commits waiting changes as a group, with one sync.

use super::key::Key;
use super::tables::Tables;
use super::{StoreError, file};
use redb::{Database, Durability};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tracing::{info, warn};

/// Changes that did not ask for a sync are synced after this much idle time.
const SYNC_INTERVAL: Duration = Duration::from_secs(10);

/// Most changes of one transaction.
const MAX_GROUP: usize = 256;

/// Runs when a change is committed.
pub(super) type Committed = Box<dyn FnOnce() + Send>;

type Apply = Box<dyn FnOnce(&mut Tables<'_>) -> Committed + Send>;

/// A change that waits for the thread.
pub(super) struct Change {
    pub(super) apply: Apply,
    /// Gets the reason if the change cannot be stored.
    pub(super) failed: oneshot::Sender<StoreError>,
}

/// A committed group of changes.
struct Group {
    committed: Vec<Committed>,
    is_synced: bool,
    is_last: bool,
}

/// Writes all changes of a queue.
pub(super) struct Writer {
    pub(super) path: PathBuf,
    /// None while the file cannot be written. Each transaction then tries to reopen it.
    pub(super) database: Option<Database>,
    pub(super) queue: Receiver<Change>,
    /// When the current transaction began, for the liveness check.
    pub(super) busy_since: watch::Sender<Option<Instant>>,
}

impl Writer {
    /// Returns when the store is closed or dropped.
    pub(super) fn run(mut self) {
        let mut is_synced = true;
        loop {
            self.busy_since.send_replace(None);
            let first =
                if is_synced { self.queue.recv().map_err(Into::into) } else { self.queue.recv_timeout(SYNC_INTERVAL) };
            self.busy_since.send_replace(Some(Instant::now()));
            let is_dropped = matches!(first, Err(RecvTimeoutError::Disconnected));
            let changes = first.into_iter().chain(self.queue.try_iter()).take(MAX_GROUP);
            let (changes, callers): (Vec<_>, Vec<_>) = changes.map(|change| (change.apply, change.failed)).unzip();
            let mut is_last = is_dropped;
            match self.commit(changes) {
                Ok(group) => {
                    is_synced = group.is_synced;
                    is_last |= group.is_last;
                    if is_last {
                        self.database = None;
                    }
                    group.committed.into_iter().for_each(|committed| committed());
                }
                Err(error) => {
                    is_synced = true;
                    // Callers that have gone need no answer.
                    callers.into_iter().for_each(|caller| _ = caller.send(error.clone()));
                }
            }
            if is_last {
                return;
            }
        }
    }

    fn commit(&mut self, changes: Vec<Apply>) -> Result<Group, StoreError> {
        let database = match self.database.take() {
            Some(database) => database,
            None => file::load(&self.path).inspect(|_| info!("the state of the agent can be written again"))?.0,
        };
        // An error drops the database: after a failed write, redb refuses everything until it is reopened.
        let group = transact(&database, &file::keys(&self.path), changes).inspect_err(|error| {
            warn!(%error, "cannot write the state of the agent: orders are refused until that works");
        })?;
        self.database = Some(database);
        Ok(group)
    }
}

/// Runs one transaction. An empty one syncs the earlier commits.
fn transact(database: &Database, keys: &Path, changes: Vec<Apply>) -> Result<Group, redb::Error> {
    let mut transaction = database.begin_write()?;
    let mut tables = Tables::open(&transaction, keys)?;
    let needs_sync = changes.is_empty();
    let committed = changes.into_iter().map(|change| change(&mut tables)).collect();
    let is_synced = needs_sync || tables.needs_sync;
    let is_last = tables.is_last;
    let unused_keys = std::mem::take(&mut tables.unused_keys);
    drop(tables);
    if !is_synced {
        transaction.set_durability(Durability::None)?;
    }
    transaction.commit()?;
    for error in unused_keys.iter().filter_map(|key| Key::destroy(key).err()) {
        warn!(%error, "the key of a deleted workload stays until the next start");
    }
    Ok(Group { committed, is_synced, is_last })
}

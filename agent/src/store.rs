//! The state of the agent on disk: records of workloads and commands, tombstones, and the latest actions.

mod file;
mod key;
mod tables;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use key::Key;
pub(crate) use tables::{MAX_ACTIONS, State, Tables};

use peat_agent_core::order::Refusal;
use peat_agent_core::record::CommandRecord;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use writer::{Change, Writer};

/// The most changes that may wait for the disk. More are refused, so that a slow disk cannot fill the memory.
const MAX_WAITING: usize = 4096;

/// The state cannot be read or written.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the state of the agent: {0}")]
pub struct StoreError(pub String);

impl From<redb::Error> for StoreError {
    fn from(error: redb::Error) -> Self {
        Self(error.to_string())
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        Self::Store(error.to_string())
    }
}

/// The state file. One thread owns it, and runs all transactions.
#[derive(Debug)]
pub struct Store {
    changes: SyncSender<Change>,
    busy_since: watch::Receiver<Option<Instant>>,
    loaded: State,
    folder: PathBuf,
}

impl Store {
    /// Opens or creates the state file. A damaged one is quarantined, and the agent starts with what the runtimes report.
    /// If the disk is full, the state is read, and orders are refused until there is space.
    ///
    /// # Errors
    /// The file cannot be read, created or renamed, or another program wrote or uses it.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let (database, loaded) = file::open(path)?;
        let (changes, queue) = sync_channel(MAX_WAITING);
        let (busy, busy_since) = watch::channel(None);
        let writer = Writer { path: path.to_owned(), database, queue, busy_since: busy };
        let thread = std::thread::Builder::new().name("state".to_owned());
        thread.spawn(move || writer.run()).map_err(|error| StoreError(format!("cannot start a thread: {error}")))?;
        Ok(Self { changes, busy_since, loaded, folder: file::folder(path).to_owned() })
    }

    /// The record of a command that the agent has accepted.
    ///
    /// # Errors
    /// [`StoreError`]
    pub async fn command(&self, id: &str) -> Result<Option<CommandRecord>, StoreError> {
        let id = id.to_owned();
        Ok(self.write(move |tables| tables.command(&id), |_| {}).await??)
    }

    /// How long the current transaction has been running: zero if there is none, and `None` if the thread has ended.
    pub(crate) fn busy_for(&self) -> Option<Duration> {
        self.busy_since.has_changed().ok()?;
        Some(self.busy_since.borrow().map(|since| since.elapsed()).unwrap_or_default())
    }

    /// The folder of the file.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Takes the content that the file had when it was opened.
    pub(crate) fn take_loaded(&mut self) -> State {
        std::mem::take(&mut self.loaded)
    }

    /// Runs `change` in a transaction, which concurrent changes may share. After the commit, the store's thread calls
    /// `on_commit`, in the order of the changes. The commit is synced to disk only if a change calls [`Tables::request_sync`].
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Tables<'_>) -> T + Send + 'static,
        on_commit: impl FnOnce(&T) + Send + 'static,
    ) -> Result<T, StoreError> {
        let (answer, answered) = oneshot::channel();
        let (failed, failure) = oneshot::channel();
        let apply = Box::new(move |tables: &mut Tables<'_>| {
            let result = change(tables);
            let finish = move || {
                on_commit(&result);
                // The caller may have gone.
                let _ = answer.send(result);
            };
            Box::new(finish) as writer::Committed
        });
        self.send(Change { apply, failed })?;
        match answered.await {
            Ok(result) => Ok(result),
            Err(_) => Err(failure.await.unwrap_or_else(|_| closed())),
        }
    }

    /// Queues a change without waiting for it. A crash within the next seconds may lose it.
    pub(crate) fn write_later(&self, change: impl FnOnce(&mut Tables<'_>) -> Result<(), redb::Error> + Send + 'static) {
        let apply = Box::new(move |tables: &mut Tables<'_>| {
            let result = change(tables);
            Box::new(move || log_failure(result.map_err(StoreError::from))) as writer::Committed
        });
        log_failure(self.send(Change { apply, failed: oneshot::channel().0 }));
    }

    /// Syncs and closes the file, after all queued changes.
    pub(crate) async fn close(&self) {
        // An error means that the thread has ended, which has closed the file too.
        let _ = self.write(|tables| tables.close(), |()| {}).await;
    }

    fn send(&self, change: Change) -> Result<(), StoreError> {
        self.changes.try_send(change).map_err(|error| match error {
            TrySendError::Full(_) => StoreError("too many changes wait for the disk: try again".to_owned()),
            TrySendError::Disconnected(_) => closed(),
        })
    }
}

fn closed() -> StoreError {
    StoreError("it is closed, because the agent stops".to_owned())
}

fn log_failure(result: Result<(), StoreError>) {
    if let Err(error) = result {
        tracing::debug!(%error, "a change of attempts or actions is not stored");
    }
}

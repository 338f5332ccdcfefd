//! The liveness check behind `/health` and systemd's watchdog. It does no I/O, and never blocks on a lock.

use super::Manager;
use std::sync::{Mutex, TryLockError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Locks are held for microseconds. The chart's readiness probe waits three seconds for an answer.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const LOCK_POLL: Duration = Duration::from_millis(10);

/// Generous, because a sync to an SD card can take many seconds while an image is unpacked.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why the agent needs a restart.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stuck {
    /// The task with this name has panicked.
    #[error("the task `{0}` has panicked")]
    Task(String),
    /// The lock on this data is not released.
    #[error("the lock on {0} has been held for more than {LOCK_TIMEOUT:?}")]
    Lock(&'static str),
    /// The store's thread has panicked, or the store is closed.
    #[error("the thread that writes the state file has exited")]
    WriterEnded,
    /// A transaction does not return.
    #[error("a write to the state file has been running for more than {WRITE_TIMEOUT:?}")]
    WriterHung,
}

pub(super) async fn check(manager: &Manager) -> Result<(), Stuck> {
    if let Some(task) = manager.dead_task.get() {
        return Err(Stuck::Task(task.clone()));
    }
    let deadline = Instant::now() + LOCK_TIMEOUT;
    for workload in try_lock(&manager.workloads, "the list of workloads", deadline, Clone::clone).await?.values() {
        try_lock(&workload.state, "a workload", deadline, |_| ()).await?;
    }
    try_lock(&manager.actions.0, "the actions", deadline, |_| ()).await?;
    for runtime in manager.runtimes.values() {
        try_lock(&runtime.health, "a runtime", deadline, |_| ()).await?;
    }
    match manager.store.busy_for() {
        None => Err(Stuck::WriterEnded),
        Some(time) if time > WRITE_TIMEOUT => Err(Stuck::WriterHung),
        Some(_) => Ok(()),
    }
}

/// Polls a lock until the deadline, and reads its data.
async fn try_lock<T, R>(
    mutex: &Mutex<T>,
    name: &'static str,
    deadline: Instant,
    read: fn(&T) -> R,
) -> Result<R, Stuck> {
    loop {
        match mutex.try_lock() {
            Ok(data) => return Ok(read(&data)),
            Err(TryLockError::Poisoned(data)) => return Ok(read(data.get_ref())),
            Err(TryLockError::WouldBlock) if Instant::now() >= deadline => return Err(Stuck::Lock(name)),
            Err(TryLockError::WouldBlock) => {}
        }
        sleep(LOCK_POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Store;

    #[tokio::test(start_paused = true)]
    #[allow(clippy::await_holding_lock, reason = "that is the fault under test")]
    async fn a_held_lock_and_a_hung_or_dead_writer_fail_the_check() {
        let folder = tempfile::tempdir().unwrap();
        let manager =
            Manager::start(Store::open(&folder.path().join("state.db")).unwrap(), [].into(), LOCK_POLL).unwrap();
        assert_eq!(check(&manager).await, Ok(()));
        let held = manager.workloads.lock();
        assert_eq!(check(&manager).await, Err(Stuck::Lock("the list of workloads")));
        drop(held);

        // The write blocks until the test receives both numbers, and panics if the receiver is dropped instead.
        let (sender, receiver) = std::sync::mpsc::sync_channel(0);
        manager.store.write_later(move |_| (0..2).try_for_each(|number| sender.send(number)).map(Ok).unwrap());
        receiver.recv().unwrap();
        tokio::time::advance(WRITE_TIMEOUT * 2).await;
        assert_eq!(check(&manager).await, Err(Stuck::WriterHung));
        drop(receiver);
        while check(&manager).await == Err(Stuck::WriterHung) {
            std::thread::yield_now();
        }
        assert_eq!(check(&manager).await, Err(Stuck::WriterEnded));
    }
}

//! Locks between tests, which run in processes of their own.

use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use crate::files;
use crate::state::default_root;

/// A lock with a name, for all tests of this work tree. It is released on drop, and when its process ends.
#[derive(Debug)]
pub struct TestLock {
    _file: File,
}

impl TestLock {
    /// Waits until no other test holds the lock.
    pub async fn exclusive(name: &str) -> Result<Self> {
        Self::acquire(name, File::lock).await
    }

    /// Waits until no other test holds the lock exclusively, or waits for that.
    pub async fn shared(name: &str) -> Result<Self> {
        Self::acquire(name, File::lock_shared).await
    }

    async fn acquire(name: &str, lock: fn(&File) -> std::io::Result<()>) -> Result<Self> {
        // The kernel lets new readers pass a waiting writer. So a waiter holds a second lock, at which later ones queue.
        let _queue = files::lock(&path(&format!("{name}.queue"))).await?;
        let file = files::open_lock(&path(name))?;
        let locked = tokio::task::spawn_blocking(move || lock(&file).map(|()| file)).await?;
        Ok(Self { _file: locked.with_context(|| format!("lock {name}"))? })
    }
}

fn path(name: &str) -> PathBuf {
    default_root().join(".locks").join(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn readers_share_a_lock_and_a_writer_has_it_alone() {
        let name = "test-of-locks";
        let readers = (TestLock::shared(name).await.unwrap(), TestLock::shared(name).await.unwrap());
        let other = files::open_lock(&path(name)).unwrap();
        assert!(other.try_lock().is_err());
        drop(readers);
        let _writer = TestLock::exclusive(name).await.unwrap();
        assert!(other.try_lock_shared().is_err());
    }
}

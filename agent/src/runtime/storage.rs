//! Durable writes for the tasks of the runtimes, and the failures that errors of the disk become.

use peat_agent_core::failure::{Cause, Failure};
use peat_files::durable::{self, Mode, WriteError};
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Makes a change on a thread that may block. The caller names the path in its [`failure`].
pub(super) async fn change(change: impl FnOnce() -> Result<(), WriteError> + Send + 'static) -> io::Result<()> {
    tokio::task::spawn_blocking(change).await?.map_err(|error| error.source)
}

/// Runs any work with files on a thread that may block.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Creates a folder and those above it that are missing.
pub(super) async fn create_folder(path: &Path, mode: u32) -> io::Result<()> {
    let path = path.to_owned();
    change(move || durable::create_folder(&path, mode)).await
}

/// Replaces a file, and creates its folder. Both are private.
pub(super) async fn replace(path: PathBuf, content: serde_json::Result<Vec<u8>>) -> io::Result<()> {
    let content = content?;
    change(move || {
        durable::create_folder(path.parent().unwrap_or(&path), 0o700)?;
        durable::replace(&path, Mode::PRIVATE, &content)
    })
    .await
}

/// The failure of a workload for an error of its files. `subject`: the path, or what was done with it.
pub(super) fn failure(subject: impl Display, error: &io::Error) -> Failure {
    let cause = if error.kind() == ErrorKind::StorageFull { Cause::NoSpace } else { Cause::Internal };
    Failure::new(cause, format!("{subject}: {error}"))
}

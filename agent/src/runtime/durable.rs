//! Small files that survive a crash.

use peat_agent_core::failure::{Cause, Failure};
use std::fmt::Display;
use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// Replaces a file, and creates its folder. Both are private. After a crash it has the old or the new content.
pub(super) async fn replace(path: PathBuf, content: serde_json::Result<Vec<u8>>) -> io::Result<()> {
    tokio::task::spawn_blocking(move || replace_now(&path, &content?)).await?
}

/// The same, on this thread.
pub(super) fn replace_now(path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    // Temporary files have mode 0600.
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(folder)?.sync_all()
}

/// The failure of a workload for an error of its files. `subject`: the path, or what was done with it.
pub(super) fn failure(subject: impl Display, error: &io::Error) -> Failure {
    let cause = if error.kind() == ErrorKind::StorageFull { Cause::NoSpace } else { Cause::Internal };
    Failure::new(cause, format!("{subject}: {error}"))
}

//! Notices that the database or the content of files has disappeared from a data directory that had it.
//!
//! The node then creates an empty one, which shows nothing of the loss. So the loss is recorded first.

use peat_files::durable::{self, Mode};
use peat_node_service::checkpoint::{self, last_seen};
use peat_store::salvage;
use std::io;
use std::path::Path;
use tracing::warn;

/// An empty file. It exists once the folder of the content does.
const HAS_FILES: &str = "has-files";

/// Its name from the loss of that folder until the store has recorded the loss.
const HAD_FILES: &str = "had-files";

/// Call this before the store is opened.
///
/// # Errors
/// The loss cannot be recorded. No store may be created then, because that would hide it.
pub(super) fn record_lost_database(data_dir: &Path) -> io::Result<()> {
    if peat_store::exists(data_dir) || !checkpoint::exists(data_dir) {
        return Ok(());
    }
    warn!("the database has disappeared from the data directory: the writes that no peer had are lost");
    last_seen::await_known_peers(data_dir)?;
    salvage::record_unnamed_loss(data_dir)
}

/// Call this while the store is open, and before it is loaded. So the store is not one of a later release, or of another
/// process. `uses_files`: false with `--files none`.
///
/// # Errors
/// The disk takes no writes. The next process tries again.
pub(super) fn record_lost_content(data_dir: &Path, uses_files: bool) -> io::Result<()> {
    let has_files = data_dir.join(HAS_FILES);
    let had_files = data_dir.join(HAD_FILES);
    if has_files.exists() && matches!(data_dir.join(peat_content::FOLDER).try_exists(), Ok(false)) {
        // Removing the folder is how the user of a node without files gives them up.
        if !uses_files {
            return Ok(durable::remove(&has_files)?);
        }
        warn!("the content of files has disappeared from the data directory: the files that no peer had are lost");
        // A full disk allows this, and it outlasts the creation of a new folder.
        durable::rename(&has_files, &had_files)?;
    }
    if had_files.exists() {
        salvage::record_unnamed_loss(data_dir)?;
        durable::remove(&had_files)?;
    }
    Ok(())
}

/// Call this when the folder of the content exists.
pub(super) fn mark_files(data_dir: &Path) {
    let mark = data_dir.join(HAS_FILES);
    if !mark.exists() {
        // The next process tries again.
        let _ = durable::replace(&mark, Mode::DEFAULT, &[]);
    }
}

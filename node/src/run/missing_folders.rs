//! Notices that the database or the content of files has disappeared from a data directory that had it.
//!
//! The node then creates an empty one, which shows nothing of the loss. So the loss is recorded first.

use peat_files::durable::{self, Mode};
use peat_node_service::checkpoint::{self, last_seen};
use peat_store::backup::RESTORED_FILE;
use peat_store::{Store, salvage};
use std::io;
use std::path::Path;
use tracing::warn;

/// An empty file. It exists once the folder of the content is in use.
const HAS_FILES: &str = "has-files";

/// Its name from the loss of that folder until the store has recorded the loss.
const HAD_FILES: &str = "had-files";

/// Call this before the store is opened.
///
/// # Errors
/// The loss cannot be recorded. No store may be created then, because that would hide it.
pub(super) fn record_lost_database(data_dir: &Path) -> io::Result<()> {
    if peat_store::exists(data_dir) || !has_had_store(data_dir) {
        return Ok(());
    }
    warn!("the database has disappeared from the data directory: the writes that no peer had are lost");
    last_seen::await_known_peers(data_dir)?;
    salvage::record_unnamed_loss(data_dir)
}

/// Whether the directory has something that only comes with a store.
fn has_had_store(data_dir: &Path) -> bool {
    checkpoint::exists(data_dir)
        || data_dir.join(RESTORED_FILE).exists()
        || peat_content::has_content(&data_dir.join(peat_content::FOLDER))
}

/// Call this when `store` is open, and before it is loaded. So it is not that of a later release, or of another process.
/// `uses_files`: false with `--files none`.
pub(super) fn record_lost_content(data_dir: &Path, store: &dyn Store, uses_files: bool) {
    let has_files = data_dir.join(HAS_FILES);
    let is_new_loss = has_files.exists() && !peat_content::is_in_use(&data_dir.join(peat_content::FOLDER));
    if is_new_loss && !uses_files {
        // Removing the folder is how the user of a node without files gives them up. The next process tries again.
        let _ = durable::remove(&has_files);
        return;
    }
    if !is_new_loss && !data_dir.join(HAD_FILES).exists() {
        return;
    }
    warn!("the content of files has disappeared from the data directory: the files that no peer had are lost");
    if let Err(error) = write_record(data_dir, is_new_loss) {
        // A node must start on a disk that takes no writes, so that its documents can be rescued.
        warn!(%error, "the loss could not be recorded: the next start tries again");
        store.report_unnamed_loss();
    }
}

fn write_record(data_dir: &Path, is_new_loss: bool) -> io::Result<()> {
    let had_files = data_dir.join(HAD_FILES);
    if is_new_loss {
        // A full disk allows this, and it outlasts the creation of a new folder.
        durable::rename(&data_dir.join(HAS_FILES), &had_files)?;
    }
    salvage::record_unnamed_loss(data_dir)?;
    Ok(durable::remove(&had_files)?)
}

/// Call this when the folder of the content has been opened.
pub(super) fn mark_files(data_dir: &Path) {
    let mark = data_dir.join(HAS_FILES);
    if !mark.exists() && peat_content::is_in_use(&data_dir.join(peat_content::FOLDER)) {
        // The next process tries again.
        let _ = durable::replace(&mark, Mode::DEFAULT, &[]);
    }
}

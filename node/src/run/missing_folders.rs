//! Notices that the database or the content of files has disappeared from a data directory that had it.
//!
//! The node then creates an empty one, which shows nothing of the loss. So the loss is recorded first.

use peat_files::durable::{self, Mode};
use peat_node_identity::CLOCK_FILE;
use peat_store::salvage;
use std::path::Path;
use tracing::warn;

/// An empty file. It exists once the folder of the content does.
const HAS_FILES: &str = "has-files";

/// Call this before the store is opened. `uses_files`: false with `--files none`.
pub(super) fn record_losses(data_dir: &Path, uses_files: bool) {
    // Only a process that has had a store writes a checkpoint.
    let has_lost_store = !peat_store::exists(data_dir) && data_dir.join(CLOCK_FILE).exists();
    let mark = data_dir.join(HAS_FILES);
    let lacks_content = mark.exists() && matches!(data_dir.join(peat_content::FOLDER).try_exists(), Ok(false));
    // Removing the folder is how the user of a node without files gives them up.
    let has_lost_content = lacks_content && uses_files;
    if has_lost_store {
        warn!("the database has disappeared from the data directory: the writes that no peer had are lost");
    }
    if has_lost_content {
        warn!("the content of files has disappeared from the data directory: the files that no peer had are lost");
    }
    if (has_lost_store || has_lost_content)
        && let Err(error) = salvage::record_unnamed_loss(data_dir)
    {
        // A node must start on a read-only disk. The next process tries again.
        warn!(%error, "the loss could not be recorded");
        return;
    }
    if lacks_content {
        // If it stays, a later process reports the loss once more.
        let _ = durable::remove(&mark);
    }
}

/// Call this when the folder of the content exists.
pub(super) fn mark_files(data_dir: &Path) {
    let mark = data_dir.join(HAS_FILES);
    if !mark.exists() {
        // The next process tries again.
        let _ = durable::replace(&mark, Mode::DEFAULT, &[]);
    }
}

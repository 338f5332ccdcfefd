//! Notices that a data directory has lost its database or the content of its files, or has an older copy of either.
//!
//! The node then goes on with what it finds, which shows nothing of the loss. So the loss is recorded first.

use peat_content::HAS_FILES_FILE;
use peat_files::durable::{self, Mode};
use peat_node_core::ids::{Collection, FILE_COLLECTION};
use peat_node_service::checkpoint::{self, last_seen};
use peat_store::backup::RESTORED_FILE;
use peat_store::{Position, Store, UNNAMED_LOSS_FILE, high_water};
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use tracing::warn;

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
    durable::replace(&data_dir.join(UNNAMED_LOSS_FILE), Mode::DEFAULT, &[])?;
    // The new store would otherwise be taken for an older copy, and the same loss logged twice.
    let _ = durable::remove(&data_dir.join(high_water::FILE));
    Ok(())
}

/// Whether the directory has something that only comes with a store.
fn has_had_store(data_dir: &Path) -> bool {
    checkpoint::exists(data_dir)
        || data_dir.join(RESTORED_FILE).exists()
        || high_water::read(data_dir) > 0
        || peat_content::has_content(&data_dir.join(peat_content::FOLDER))
}

/// Call this when `store` is open, and before it is loaded.
pub(super) fn record_older_database(data_dir: &Path, store: &dyn Store) {
    let Some(found) = store.seq_at_opening() else { return };
    let acknowledged = high_water::read(data_dir);
    if found < acknowledged {
        warn!(
            found,
            acknowledged, "the database is older than its data directory: later writes that no peer had are lost"
        );
        record_loss(data_dir, high_water::FILE, store);
    }
}

/// Call this when `store` is open, and before it is loaded. So it is not that of a later release, or of another process.
/// `uses_files`: false with `--files none`.
pub(super) fn record_lost_content(data_dir: &Path, store: &dyn Store, uses_files: bool) {
    let has_files = data_dir.join(HAS_FILES_FILE);
    let folder = data_dir.join(peat_content::FOLDER);
    let is_intact = peat_content::is_in_use(&folder) && !peat_content::is_outdated(&folder);
    if is_intact || !has_files.exists() {
        return;
    }
    if !uses_files {
        // Removing the folder is how the user of a node without files gives them up. The next process tries again.
        let _ = durable::remove(&has_files);
    } else if may_have_had_a_file(store) {
        warn!(
            "the content of files has disappeared from the data directory, or is an older copy: the files that no peer \
             had are lost"
        );
        record_loss(data_dir, HAS_FILES_FILE, store);
    }
}

/// False only if the store can be read, and has no row of a file.
fn may_have_had_a_file(store: &dyn Store) -> bool {
    let Ok(files) = Collection::parse(FILE_COLLECTION) else { return true };
    let stopped_at = store.scan(&Position::in_collection(&files), &mut |_, _, _| ControlFlow::Break(()));
    !matches!(stopped_at, Ok(None))
}

/// Renames `evidence`, the file that has revealed the loss. A full disk allows that, and no later start finds the same
/// loss again after the user has accepted it.
fn record_loss(data_dir: &Path, evidence: &str, store: &dyn Store) {
    if let Err(error) = durable::rename(&data_dir.join(evidence), &data_dir.join(UNNAMED_LOSS_FILE)) {
        // A node must start on a disk that takes no writes, so that its documents can be rescued.
        warn!(%error, "the loss could not be recorded: it is reported until this process ends");
        store.report_unnamed_loss();
    }
}

/// Call this when the folder of the content has been opened.
pub(super) fn mark_files(data_dir: &Path) {
    let mark = data_dir.join(HAS_FILES_FILE);
    if !mark.exists() && peat_content::is_in_use(&data_dir.join(peat_content::FOLDER)) {
        // The next process tries again.
        let _ = durable::replace(&mark, Mode::DEFAULT, &[]);
    }
}

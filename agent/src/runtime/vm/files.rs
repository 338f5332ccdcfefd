//! Files of virtual machines, with failures that name them.

use crate::runtime::storage;
use peat_agent_core::failure::Failure;
use peat_files::durable::{self, Mode};
use std::io;
use std::path::{Path, PathBuf};
use tokio::fs;

/// Creates a folder that QEMU's user can pass but not read.
pub(super) async fn create_folder(path: &Path) -> Result<(), Failure> {
    storage::create_folder(path, 0o711).await.map_err(|error| failed("create", path, &error))
}

/// The files in a folder, none if it does not exist.
pub(super) async fn list(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let read = async {
        let mut paths = Vec::new();
        let mut entries = fs::read_dir(folder).await?;
        while let Some(entry) = entries.next_entry().await? {
            paths.push(entry.path());
        }
        Ok::<_, io::Error>(paths)
    };
    match read.await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        paths => paths.map_err(|error| failed("read", folder, &error)),
    }
}

pub(super) async fn exists(path: &Path) -> Result<bool, Failure> {
    fs::try_exists(path).await.map_err(|error| failed("open", path, &error))
}

/// Writes a file that only root can read.
pub(super) async fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let target = path.to_owned();
    let text = text.to_owned();
    let written = storage::change(move || durable::replace(&target, Mode::PRIVATE, text.as_bytes())).await;
    written.map_err(|error| failed("write", path, &error))
}

/// Gives a complete file its name. A power cut cannot leave a part of it under that name, which would never be repaired.
pub(super) async fn rename(partial: &Path, path: &Path) -> Result<(), Failure> {
    let partial = partial.to_owned();
    let target = path.to_owned();
    storage::change(move || durable::publish(&partial, &target)).await.map_err(|error| failed("create", path, &error))
}

/// Removes a file, if there is one.
pub(super) async fn remove(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", path, &error)),
        _ => Ok(()),
    }
}

/// Removes the files of a folder that match a predicate.
pub(super) async fn remove_if(folder: &Path, is_to_go: impl Fn(&Path) -> bool) -> Result<(), Failure> {
    for path in list(folder).await?.iter().filter(|path| is_to_go(path)) {
        remove(path).await?;
    }
    Ok(())
}

pub(super) fn failed(action: &str, path: &Path, error: &io::Error) -> Failure {
    storage::failure(format!("{action} {}", path.display()), error)
}

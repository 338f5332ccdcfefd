//! Files of virtual machines, with failures that name them.

use crate::runtime::durable;
use peat_agent_core::failure::Failure;
use std::io;
use std::path::{Path, PathBuf};
use tokio::fs;
use tokio::io::AsyncWriteExt as _;

/// Creates a folder that QEMU's user can pass but not read.
pub(super) async fn create_folder(path: &Path) -> Result<(), Failure> {
    let created = fs::DirBuilder::new().recursive(true).mode(0o711).create(path).await;
    created.map_err(|error| failed("create", path, &error))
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
    let write = async {
        let mut file = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path).await?;
        file.write_all(text.as_bytes()).await?;
        file.flush().await
    };
    write.await.map_err(|error| failed("write", path, &error))
}

/// Gives a complete file its name.
pub(super) async fn rename(partial: &Path, path: &Path) -> Result<(), Failure> {
    fs::rename(partial, path).await.map_err(|error| failed("create", path, &error))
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
    durable::failure(format!("{action} {}", path.display()), error)
}

//! File operations whose errors name the action and the path.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use sha2::{Digest as _, Sha256};

use crate::Unsupported;

/// The user's cache folder: `$XDG_CACHE_HOME/peat`, else `~/.cache/peat`.
pub fn cache_root() -> Result<PathBuf> {
    let caches = folder_in_env("XDG_CACHE_HOME").or_else(|| folder_in_env("HOME").map(|home| home.join(".cache")));
    let unsupported = || Unsupported("find a cache folder: set HOME or XDG_CACHE_HOME".to_owned());
    Ok(caches.ok_or_else(unsupported)?.join("peat"))
}

pub(crate) fn folder_in_env(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// Adds the action and the path to an I/O error.
pub(crate) fn at<T>(action: &'static str, path: &Path, result: std::io::Result<T>) -> Result<T> {
    result.with_context(|| format!("{action} {}", path.display()))
}

/// Creates the folder `path` and its parents, unless they exist.
pub(crate) fn create_dir(path: &Path) -> Result<()> {
    at("create folder", path, fs::create_dir_all(path))
}

/// Reads a text file.
pub(crate) fn read(path: &Path) -> Result<String> {
    at("read", path, fs::read_to_string(path))
}

/// Atomically replaces a file, with mode 0644.
pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    write_with_mode(path, content.as_ref(), 0o644)
}

/// Atomically replaces a file, with mode 0600 for keys and kubeconfigs.
pub(crate) fn write_private(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    write_with_mode(path, content.as_ref(), 0o600)
}

/// Removes a folder and its content, if it exists.
pub(crate) fn remove_tree(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => at("remove folder", path, other),
    }
}

/// Removes a file, if it exists.
pub(crate) fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => at("remove", path, other),
    }
}

/// Opens a lock file, creating it if necessary. Dropping the file releases the lock.
pub(crate) fn open_lock(path: &Path) -> Result<fs::File> {
    let opened = fs::OpenOptions::new().create(true).truncate(false).read(true).write(true).open(path);
    at("open lock", path, opened)
}

/// Waits for the lock `path`, on a blocking thread: the holder may be a task of the current thread.
///
/// The holder may remove the lock file. A waiter that gets the lock of a removed file starts over with the new one.
pub(crate) async fn lock(path: &Path) -> Result<fs::File> {
    loop {
        if let Some(parent) = path.parent() {
            create_dir(parent)?;
        }
        let file = open_lock(path)?;
        let locked = tokio::task::spawn_blocking(move || file.lock().map(|()| file)).await;
        let file = at("lock", path, locked.unwrap_or_else(|stopped| Err(std::io::Error::other(stopped))))?;
        let held = at("stat", path, file.metadata())?;
        if fs::metadata(path).is_ok_and(|current| current.ino() == held.ino()) {
            return Ok(file);
        }
    }
}

/// The names in a folder, sorted. Empty if the folder does not exist.
pub(crate) fn entries(path: &Path) -> Result<Vec<String>> {
    let listing = match fs::read_dir(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => at("list folder", path, other)?,
    };
    let mut names: Vec<String> = listing.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    Ok(names)
}

/// A hash of texts in their order.
pub(crate) fn fingerprint<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let mut hash = Sha256::new();
    for text in texts {
        hash.update((text.len() as u64).to_le_bytes());
        hash.update(text);
    }
    hex::encode(hash.finalize())
}

/// Atomically replaces a file.
pub(crate) fn write_with_mode(path: &Path, content: &[u8], mode: u32) -> Result<()> {
    let temporary = temporary_beside(path);
    let written = fs::OpenOptions::new()
        .create(true)
        .truncate(true)
        .write(true)
        .mode(mode)
        .open(&temporary)
        .and_then(|mut file| {
            // `mode` above does not change the mode of a file that an interrupted run left.
            file.set_permissions(fs::Permissions::from_mode(mode))?;
            file.write_all(content)
        })
        .and_then(|()| fs::rename(&temporary, path));
    at("write", path, written)
}

/// A name in the same folder that no other process uses. A rename must not cross file systems.
pub(crate) fn temporary_beside(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(format!(".{}.tmp", std::process::id()));
    path.with_file_name(name)
}

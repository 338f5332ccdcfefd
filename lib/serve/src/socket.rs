//! Binds Unix sockets, and removes their files.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use tokio::net::UnixListener;

/// Why a path cannot be bound.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// The path exists and is not a socket. It is not removed: it may be a user's file.
    #[error("the file there is not a socket: remove it, or choose another path")]
    NotASocket,
    /// The system refused the path; with `AddrInUse` if another process listens there.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Listens at `path`, with the permission bits `mode`. Creates its folders, and replaces a socket that no process serves.
///
/// # Errors
/// [`SocketError`].
pub fn bind(path: &Path, mode: u32) -> Result<(UnixListener, SocketFile), SocketError> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    match fs::symlink_metadata(path) {
        Ok(file) if !file.file_type().is_socket() => return Err(SocketError::NotASocket),
        Ok(_) if UnixStream::connect(path).is_err() => fs::remove_file(path)?,
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    Ok((listener, SocketFile { path: path.to_owned(), device_and_inode: device_and_inode(path)? }))
}

/// The file of a bound socket. Removed when dropped, unless another process has replaced it.
#[derive(Debug)]
pub struct SocketFile {
    path: PathBuf,
    device_and_inode: (u64, u64),
}

impl SocketFile {
    /// The path of the socket.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if device_and_inode(&self.path).is_ok_and(|current| current == self.device_and_inode) {
            // A file that remains is removed at the next start.
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn device_and_inode(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unix_socket_has_its_mode_and_is_removed_with_its_listener() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("run/peat/peat.sock");
        let listener = bind(&path, 0o640).unwrap();
        let file = fs::metadata(&path).unwrap();
        assert!(file.file_type().is_socket());
        assert_eq!(file.permissions().mode() & 0o777, 0o640);
        drop(listener);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn only_a_stale_socket_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("peat.sock");
        // The standard library's listener leaves its file, as a killed process does.
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let listener = bind(&path, 0o640).unwrap();
        assert!(matches!(bind(&path, 0o640), Err(SocketError::Io(error)) if error.kind() == io::ErrorKind::AddrInUse));
        drop(listener);
        fs::write(&path, "a user's file").unwrap();
        assert!(matches!(bind(&path, 0o640), Err(SocketError::NotASocket)));
        assert_eq!(fs::read_to_string(&path).unwrap(), "a user's file");
    }

    #[tokio::test]
    async fn replaced_socket_file_is_not_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("peat.sock");
        let first = bind(&path, 0o640).unwrap();
        fs::remove_file(&path).unwrap();
        let second = bind(&path, 0o640).unwrap();
        drop(first);
        assert!(path.exists());
        drop(second);
        assert!(!path.exists());
    }
}

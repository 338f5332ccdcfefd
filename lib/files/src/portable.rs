//! Uses of a file for which Linux, macOS and Windows have different calls. All functions block.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

/// Options to write a file that only its owner can read, if it is new. On Windows it gets the rights of its folder.
pub fn write_private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Opens a file with [`write_private`], or returns `None` if another process has opened it by this function. The file
/// can be read, renamed and removed meanwhile.
///
/// # Errors
/// Those of the file system.
#[cfg(unix)]
pub fn write_alone(path: &Path) -> io::Result<Option<File>> {
    let file = write_private().open(path)?;
    // Some network file systems have no locks.
    let is_taken = matches!(file.try_lock(), Err(std::fs::TryLockError::WouldBlock));
    Ok((!is_taken).then_some(file))
}

/// The same on Windows, where a lock would also keep readers out.
///
/// # Errors
/// Those of the file system.
#[cfg(windows)]
pub fn write_alone(path: &Path) -> io::Result<Option<File>> {
    use std::os::windows::fs::OpenOptionsExt as _;
    const FILE_SHARE_READ: u32 = 1;
    const FILE_SHARE_DELETE: u32 = 4;
    const ERROR_SHARING_VIOLATION: i32 = 32;
    match write_private().share_mode(FILE_SHARE_READ | FILE_SHARE_DELETE).open(path) {
        Err(error) if error.raw_os_error() == Some(ERROR_SHARING_VIOLATION) => Ok(None),
        opened => opened.map(Some),
    }
}

/// Standard output, without the buffer that [`io::stdout`] has for lines.
///
/// # Errors
/// The process has no standard output, or too many open files.
pub fn standard_output() -> io::Result<File> {
    #[cfg(unix)]
    let output = std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned();
    #[cfg(windows)]
    let output = std::os::windows::io::AsHandle::as_handle(&io::stdout()).try_clone_to_owned();
    output.map(File::from)
}

/// Takes the space for the first `bytes` of a file at once, where the system can.
///
/// # Errors
/// Those of the file system, such as a full disk.
pub fn reserve(file: &File, bytes: u64) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    return match nix::fcntl::posix_fallocate(file, 0, i64::try_from(bytes).map_err(io::Error::other)?) {
        // ZFS cannot reserve space.
        Ok(()) | Err(nix::Error::EOPNOTSUPP | nix::Error::EINVAL) => Ok(()),
        Err(error) => Err(error.into()),
    };
    #[cfg(not(target_os = "linux"))]
    return file.set_len(bytes.max(file.metadata()?.len()));
}

/// Makes the next reads come from the disk. If that fails, and on other systems than Linux, they come from the kernel's
/// cache.
pub fn drop_cache(file: &File) {
    #[cfg(target_os = "linux")]
    let _ = nix::fcntl::posix_fadvise(file, 0, 0, nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}

//! Gives the files that root has created in a node's directory to the owner of that directory.
//!
//! The service runs as that user, and could not start with root's files. systemd corrects their owner only if the directory
//! itself has the wrong one.

use super::output::note;
use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

const ROOT: u32 = 0;

/// Hands over `paths`, which this command has created directly in `directory`, with all that they contain.
pub(super) fn hand_over(directory: &Path, paths: impl IntoIterator<Item = PathBuf>) {
    let Ok(parent) = File::open(directory) else { return };
    let Ok(owner) = parent.metadata() else { return };
    if owner.uid() == ROOT {
        return;
    }
    for path in paths {
        if let Err(error) = change_owner(&parent, &path, &owner) {
            let user = owner.uid();
            note(&format!(
                "cannot give {} to user {user}: {error}. Run `chown -R` if the node runs as that user",
                path.display()
            ));
            return;
        }
    }
}

/// Changes the entry of the open directory `parent` that has the last name of `path`.
///
/// The new owner can replace an entry by a link at any moment, and must not get a file elsewhere by that. So each entry is
/// opened relative to its parent, without following a link. `path` serves only to list names.
fn change_owner(parent: &File, path: &Path, owner: &Metadata) -> io::Result<()> {
    let Some(name) = path.file_name() else { return Ok(()) };
    // Without O_NONBLOCK, opening a named pipe would wait for a writer.
    let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let opened = match openat(parent, name, flags, Mode::empty()) {
        Err(Errno::ENOENT | Errno::ELOOP) => return Ok(()),
        opened => File::from(opened?),
    };
    let found = opened.metadata()?;
    let is_hard_link = !found.is_dir() && found.nlink() > 1;
    if found.uid() != ROOT || is_hard_link {
        return Ok(());
    }
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            change_owner(&opened, &entry?.path(), owner)?;
        }
    }
    fchown(&opened, Some(owner.uid()), Some(owner.gid()))
}

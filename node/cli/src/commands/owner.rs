//! Gives the files that root has created in a node's directory to the owner of that directory.
//!
//! The service runs as that user, and could not start with root's files. systemd corrects their owner only if the directory
//! itself has the wrong one.

use super::output::note;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

const ROOT: u32 = 0;

/// Hands over `paths`, which this command has created in `directory`, with all that they contain.
pub(super) fn hand_over(directory: &Path, paths: impl IntoIterator<Item = PathBuf>) {
    let Ok(owner) = fs::metadata(directory) else { return };
    if owner.uid() == ROOT {
        return;
    }
    for path in paths {
        if let Err(error) = change_owner(&path, &owner) {
            let user = owner.uid();
            note(&format!(
                "cannot give {} to user {user}: {error}. Run `chown -R` if the node runs as that user",
                path.display()
            ));
            return;
        }
    }
}

/// Follows no symbolic link. A directory comes after its content, so its new owner cannot replace an entry meanwhile.
fn change_owner(path: &Path, owner: &Metadata) -> io::Result<()> {
    let found = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    if found.uid() != ROOT {
        return Ok(());
    }
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            change_owner(&entry?.path(), owner)?;
        }
    }
    lchown(path, Some(owner.uid()), Some(owner.gid()))
}

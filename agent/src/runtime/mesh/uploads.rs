//! Receives the large files that `apply` sends ahead of its order. They then stand in for files of the mesh.

use super::{MeshSource, packing};
use crate::runtime::storage;
use peat_agent_core::failure::Failure;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::MeshFile;
use peat_files::durable;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::spawn_blocking;

/// Has a folder for each workload. No workload can have this id.
const UPLOADS: &str = ".uploads";

/// A later upload removes the files that no order has taken in this time.
const EXPIRY: Duration = Duration::from_secs(24 * 3600);

impl MeshSource {
    pub(super) fn uploads(&self, id: &WorkloadId) -> PathBuf {
        self.dir.join(UPLOADS).join(id.as_str())
    }

    /// See [`crate::runtime::Runtime::put_file`].
    pub(in crate::runtime) async fn put(
        &self,
        id: &WorkloadId,
        file: &MeshFile,
        offset: u64,
        data: &[u8],
    ) -> Result<u64, Failure> {
        if self.folder(id).join(file.id()).exists() {
            return Ok(file.size);
        }
        let all = self.dir.join(UPLOADS);
        let folder = self.uploads(id);
        let name = file.id();
        let data = data.to_vec();
        let writing = spawn_blocking(move || {
            if offset == 0 {
                remove_expired(&all);
            }
            create_folder(&folder)?;
            append(&folder.join(name), offset, &data)
        });
        let written: io::Result<_> = writing.await.unwrap_or_else(|error| Err(error.into()));
        written.map_err(|error| storage::failure(self.uploads(id).display(), &error))
    }

    /// Checks the upload of a file, if there is one, and moves it to the files of its workload.
    pub(super) async fn take_upload(&self, id: &WorkloadId, file: &MeshFile) -> io::Result<()> {
        let upload = self.uploads(id).join(file.id());
        let folder = self.folder(id);
        let file = file.clone();
        spawn_blocking(move || publish_if_complete(&upload, &file, &folder)).await?
    }
}

/// Moves a complete upload into `folder`. An incomplete one stays, so that the sender can continue it. One with other
/// content than `file` is deleted, so that the next attempt begins again.
fn publish_if_complete(upload: &Path, file: &MeshFile, folder: &Path) -> io::Result<()> {
    if !fs::metadata(upload).is_ok_and(|found| found.len() >= file.size) {
        return Ok(());
    }
    if packing::describe(upload)? != *file {
        fs::remove_file(upload)?;
        return Err(io::Error::new(ErrorKind::InvalidData, "it changed while it was sent: apply it again"));
    }
    create_folder(folder)?;
    Ok(durable::publish(upload, &folder.join(file.id()))?)
}

/// Appends `data` to an upload if it ends at `offset`. Returns its length, so that the sender of a repeated or
/// misplaced part learns where to continue.
fn append(upload: &Path, offset: u64, data: &[u8]) -> io::Result<u64> {
    let part = File::options().write(true).create(true).truncate(false).mode(0o600).open(upload)?;
    if part.metadata()?.len() == offset {
        part.write_all_at(data, offset)?;
    }
    Ok(part.metadata()?.len())
}

/// QEMU's user must be able to pass the folders above.
fn create_folder(path: &Path) -> io::Result<()> {
    Ok(durable::create_folder(path, 0o711)?)
}

fn remove_expired(uploads: &Path) {
    for folder in fs::read_dir(uploads).into_iter().flatten().flatten() {
        if folder.metadata().and_then(|it| it.modified()).is_ok_and(|time| time.elapsed().is_ok_and(|age| age > EXPIRY))
        {
            let _ = fs::remove_dir_all(folder.path());
        }
    }
}

//! A file that keeps some disk space, and is deleted when another program has filled the disk.
//!
//! The node and the agent can then still receive and store an undo, a stop or a delete.

use nix::fcntl::posix_fallocate;
use peat_agent::machine::Disk;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tracing::{debug, warn};

const FILE: &str = "reserve";
const BYTES: u64 = 32 << 20;

/// The disk counts as full below this much free space.
const FULL: u64 = BYTES / 8;

/// The file is created only if this much is free, so that it never causes a shortage itself.
const AMPLE: u64 = BYTES * 8;

const INTERVAL: Duration = Duration::from_secs(10);

/// Runs until it is dropped. `folder`: that of the state file.
pub(super) async fn keep(folder: PathBuf) {
    let path = folder.join(FILE);
    loop {
        if let Some(Disk { used, total }) = Disk::of(&folder)
            && let Err(error) = adjust(&path, total - used)
        {
            debug!(%error, "cannot adjust the reserve of disk space");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn adjust(path: &Path, free: u64) -> io::Result<()> {
    let size = fs::metadata(path).map_or(0, |metadata| metadata.len());
    if free < FULL && size > 0 {
        fs::remove_file(path)?;
        warn!("the disk is full: the agent has freed its reserve, so that it can stop, delete or undo a workload");
    } else if free >= AMPLE && size < BYTES {
        posix_fallocate(File::create(path)?, 0, BYTES.cast_signed())?;
    }
    Ok(())
}

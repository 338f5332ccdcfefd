//! A file that keeps some disk space, and shrinks when another program has filled the disk.
//!
//! The node and the agent can then still receive and store an undo, a stop or a delete.

use super::{Manager, lock};
use crate::machine::Disk;
use nix::fcntl::posix_fallocate;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::reserve::{Counters, PART, Reserve, SIZE, Step};
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

const FILE: &str = "reserve";

const INTERVAL: Duration = Duration::from_secs(10);

/// How long the next part waits for an evicted workload to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// Frees a part if the disk is full, so that the state file in `folder` can be opened.
pub fn free_if_full(folder: &Path) {
    let Some(Disk { used, total }) = Disk::of(folder) else { return };
    if Reserve::default().step(total - used, size(folder), Counters::new()) == Step::Free {
        free_part(folder).unwrap_or_else(log_failure);
    }
}

/// Runs until it is dropped.
pub async fn keep(manager: &Manager) {
    let folder = manager.folder();
    let mut reserve = Reserve::default();
    loop {
        if let Some(Disk { used, total }) = Disk::of(folder) {
            let free = total - used;
            let counters = if reserve.needs_counters(free) { read_counters(manager).await } else { Counters::new() };
            let result = match reserve.step(free, size(folder), counters) {
                Step::Wait => Ok(()),
                Step::Fill => {
                    end_evictions(manager);
                    fill(folder)
                }
                Step::Free => free_part(folder),
                Step::Evict(id) => {
                    evict(manager, &id).await;
                    free_part(folder)
                }
            };
            result.unwrap_or_else(log_failure);
        }
        sleep(INTERVAL).await;
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `unwrap_or_else`")]
fn log_failure(error: io::Error) {
    debug!(%error, "cannot adjust the reserve of disk space");
}

fn size(folder: &Path) -> u64 {
    fs::metadata(folder.join(FILE)).map_or(0, |metadata| metadata.len())
}

fn fill(folder: &Path) -> io::Result<()> {
    if size(folder) < SIZE {
        posix_fallocate(File::create(folder.join(FILE))?, 0, SIZE.cast_signed())?;
    }
    Ok(())
}

fn free_part(folder: &Path) -> io::Result<()> {
    File::options().write(true).open(folder.join(FILE))?.set_len(size(folder).saturating_sub(PART))?;
    warn!(
        "the disk is full: the agent has freed a part of its reserve, so that it can stop, delete or undo a workload"
    );
    Ok(())
}

async fn read_counters(manager: &Manager) -> Counters {
    // The kernel counts a write when it reaches the disk.
    if let Ok(folder) = File::open(manager.folder()) {
        _ = tokio::task::spawn_blocking(move || nix::unistd::syncfs(folder)).await;
    }
    let mut counters = Counters::new();
    for runtime in manager.runtimes.values().filter(|runtime| runtime.health().is_ok()) {
        for (id, usage) in runtime.driver.usage().await.unwrap_or_default() {
            counters.insert(id, usage.disk_write_bytes.try_into().unwrap_or_default());
        }
    }
    counters
}

/// Returns when the workload has stopped.
async fn evict(manager: &Manager, id: &WorkloadId) {
    let Some(workload) = manager.workload(id) else { return };
    warn!(workload = %id, "the agent stops a workload that keeps filling the disk");
    let mut changes = manager.changes();
    lock(&manager.evicted).insert(id.clone(), workload.record().updated_at);
    workload.wake();
    _ = timeout(STOP_TIMEOUT, changes.wait_for(|_| !workload.is_running())).await;
}

fn end_evictions(manager: &Manager) {
    let evicted = std::mem::take(&mut *lock(&manager.evicted));
    for workload in evicted.keys().filter_map(|id| manager.workload(id)) {
        workload.wake();
    }
}

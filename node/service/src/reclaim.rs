//! Measures the disk for the [budget](crate::budget), and frees it when it runs short.
//!
//! A delete frees little by itself. The history of the document stays until its tombstone is collected, and the old rows
//! stay until their tables are compacted. Near the budget, this task brings both forward. A store at [`rest`] gives space
//! back on any disk.

mod rest;

use crate::budget::{Budget, DiskUse, Level, Volume};
use crate::changes::blocking;
use crate::expiry;
use crate::indexes::Indexes;
use peat_cli::output::ErrorChain;
use peat_content::Contents;
use peat_names::disk::Threshold;
use peat_node_core::Input;
use peat_node_messages::Message;
use peat_store::disk_space::{allocated_bytes, free_bytes, journal_bytes};
use peat_store::{Footprint, Store, StoreError, Usage};
use rest::{Chores, Rest};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{debug, info, warn};

const TICK: Duration = Duration::from_millis(500);

/// A node whose store and files do not change measures after this many ticks. Other programs may fill its disk.
const IDLE_TICKS: u32 = 20;

/// After freeing space, the task pauses this many times as long as that took.
const PAUSE_FACTOR: u32 = 2;

/// The task and what it needs.
#[derive(Debug)]
pub struct Reclaimer {
    /// The store.
    pub store: Arc<dyn Store>,
    /// Its folder.
    pub folder: PathBuf,
    /// Its indexes.
    pub indexes: Arc<Indexes>,
    /// The content of files, if the node has any.
    pub contents: Option<Contents>,
    /// `--disk-limit-bytes`. None: the file system decides, or the claim if that is smaller.
    pub limit: Option<u64>,
    /// The file in which the operator names the size of a store's claim. Many storage classes do not enforce that size.
    pub claim_file: Option<PathBuf>,
    /// `--quota-bytes`.
    pub quota: Option<u64>,
    /// Receives the measurements.
    pub budget: Arc<Budget>,
    /// The driver's queue.
    pub messages: mpsc::Sender<Message>,
}

/// One measurement.
#[derive(Debug, Clone, Copy)]
struct Measured {
    volume: Volume,
    /// Bytes of the journals.
    journals: u64,
    /// Free bytes of the file system.
    free: u64,
}

impl Reclaimer {
    /// Measures once, so that the budget holds from the first write on. Returns the task, which never ends.
    pub async fn start(self) -> impl Future<Output = ()> {
        let first = self.measure().await;
        // A limit that was lowered below what the store needs is exceeded for a compaction, or it would stay exceeded.
        let DiskUse { used, .. } = self.budget.disk_use();
        let may_exceed = first.as_ref().is_ok_and(|first| used > first.volume.size);
        async move {
            let (measured, last) = watch::channel(first.ok());
            tokio::join!(self.keep_measuring(&measured), self.keep_freeing(&last, may_exceed));
        }
    }

    async fn measure(&self) -> io::Result<Measured> {
        let store = Arc::clone(&self.store);
        let indexes = Arc::clone(&self.indexes);
        let folder = self.folder.clone();
        let claim_file = self.claim_file.clone();
        let read = move || {
            let claim: Option<u64> = claim_file.and_then(|file| std::fs::read_to_string(file).ok()?.parse().ok());
            let sizes = [free_bytes(&folder)?, journal_bytes(&folder)?, allocated_bytes(folder)?, indexes.disk_bytes()];
            io::Result::Ok((sizes, store.footprint(), claim))
        };
        let ([free, journals, store, indexes], footprint, claim) =
            spawn_blocking(read).await.map_err(io::Error::other)??;
        // Until then, the volume seems smaller by the content that is not counted yet.
        let available = self.contents.iter().find(|contents| contents.is_available());
        let (all_files, files) = self.contents.as_ref().map(Contents::usage).unwrap_or_default();
        let file_system = free.saturating_add(store + all_files + indexes);
        let size = self.limit.unwrap_or_else(|| file_system.min(claim.unwrap_or(u64::MAX)));
        let keeps_files = self.contents.as_ref().is_some_and(Contents::keeps_all);
        let volume = Volume { size, store, files, indexes, keeps_files };
        self.budget.set_volume(volume);
        self.budget.set_footprint(footprint);
        available.iter().for_each(|contents| contents.set_allowance(volume.for_files(footprint)));
        Ok(Measured { volume, journals, free })
    }

    async fn keep_measuring(&self, measured: &watch::Sender<Option<Measured>>) {
        let mut seen = None;
        let mut idle = 0;
        let mut level = Level::Normal;
        loop {
            let DiskUse { level: now, used, budget, .. } = self.budget.disk_use();
            if now != level {
                // The driver reads the level in each turn.
                let _ = self.messages.send(Message::Event(Input::Tick)).await;
                match (level >= Level::Full, now >= Level::Full) {
                    (false, true) => warn!(used, budget, "the disk is full: puts are refused"),
                    (true, false) => info!(used, budget, "the disk has space for puts again"),
                    (false, false) if now > level => warn!(used, budget, "the disk is nearly full"),
                    (false, false) | (true, true) => {}
                }
                level = now;
            }
            sleep(TICK).await;
            let files = self.contents.as_ref().map(|contents| (contents.used_bytes(), contents.is_available()));
            let state = Some((self.store.usage(), files, self.indexes.disk_bytes()));
            let is_idle = std::mem::replace(&mut seen, state) == state && level == Level::Normal;
            idle = if is_idle { (idle + 1) % IDLE_TICKS } else { 0 };
            if idle == 0 {
                // The last figures stay. A disk that cannot be measured fails writes too, which are logged.
                let _ = self.measure().await.map(|volume| measured.send_replace(Some(volume)));
            }
        }
    }

    async fn keep_freeing(&self, measured: &watch::Receiver<Option<Measured>>, may_exceed: bool) {
        let mut measured = measured.clone();
        let mut has_compacted = false;
        let mut rest = Rest::default();
        while measured.changed().await.is_ok() {
            let Some(Measured { volume, journals, free }) = *measured.borrow_and_update() else { continue };
            // A store may learn only now that it is above its claim. Nothing evicts it for that.
            let is_above_claim = self.limit.is_none() && self.budget.disk_use().used > volume.size;
            let room = if may_exceed || is_above_claim {
                volume.files + volume.indexes + volume.store + free
            } else {
                volume.size
            };
            let started = Instant::now();
            if let Err(error) = self.free(volume, journals, room, &mut has_compacted, &mut rest).await {
                warn!(error = %ErrorChain(&error), "cannot free the disk space of deleted documents");
                sleep(TICK * IDLE_TICKS).await;
            }
            sleep(started.elapsed() * PAUSE_FACTOR).await;
        }
    }

    /// `room`: bytes that the node may take meanwhile.
    async fn free(
        &self,
        volume: Volume,
        journals: u64,
        room: u64,
        has_compacted: &mut bool,
        rest: &mut Rest,
    ) -> Result<(), StoreError> {
        if is_worth_collecting(self.store.usage(), self.budget.disk_use(), self.quota) {
            expiry::collect_early(&self.store, &self.messages).await;
        }
        let store = Arc::clone(&self.store);
        let disk = self.budget.disk_use();
        let is_first = !*has_compacted;
        let chores = rest.chores(store.usage(), journals, store.footprint().tables, Instant::now());
        let work = Work { volume, journals, room, disk, chores, is_first };
        *has_compacted |= blocking(move || reclaim_space(&*store, work)).await?;
        Ok(())
    }
}

/// The measurements by which [`reclaim_space`] decides.
struct Work {
    volume: Volume,
    /// Bytes in the journals.
    journals: u64,
    /// Bytes that the node may take meanwhile.
    room: u64,
    disk: DiskUse,
    chores: Chores,
    /// This process has not compacted yet.
    is_first: bool,
}

/// Empties the journals and compacts the store, each only if it is due and its temporary copy fits. Returns whether it
/// has compacted. Blocks.
fn reclaim_space(
    store: &dyn Store,
    Work { volume, journals, room, disk, chores, is_first }: Work,
) -> Result<bool, StoreError> {
    let mut footprint = store.footprint();
    // The rows of the journals go to tables first.
    let fits = volume.files + volume.indexes + journals + footprint.tables <= room;
    let is_urgent = volume.has_small_journals() && journals > volume.journals() / 4 * 3;
    if fits && (is_urgent || chores.empties_journals) {
        store.empty_journals(is_urgent)?;
    }
    // The garbage of earlier processes is not known.
    footprint.garbage += if is_first && disk.level >= Level::Full { footprint.tables } else { 0 };
    let compacts = (chores.compacts || is_worth_compacting(footprint, disk))
        && has_room(Volume { size: room, ..volume }, journals, footprint, store.usage());
    if compacts {
        debug!(footprint.tables, footprint.garbage, "compacting the store");
        store.compact()?;
    }
    Ok(compacts)
}

fn is_short(disk: DiskUse) -> bool {
    Threshold::Reclaim.is_reached(disk.used, disk.budget)
}

/// Collecting reads all rows. Under a quota, which counts only live documents, it keeps the disk bounded.
fn is_worth_collecting(Usage { bytes, deleted_bytes, .. }: Usage, disk: DiskUse, quota: Option<u64>) -> bool {
    disk.level >= Level::Full && deleted_bytes > 0
        || is_short(disk) && deleted_bytes > disk.budget / 32
        || quota.is_some_and(|quota| bytes + deleted_bytes > quota && deleted_bytes > quota / 16)
}

/// Compacting rewrites all rows. A full node does it whenever that may end the refusals.
fn is_worth_compacting(Footprint { tables, garbage, .. }: Footprint, disk: DiskUse) -> bool {
    disk.level >= Level::Full && garbage > (disk.used - disk.budget) / 8
        || is_short(disk) && garbage > (tables / 4).max(disk.budget / 32)
}

/// Whether the copy of what is left of the tables fits. Other programs may have taken its space.
fn has_room(volume: Volume, journals: u64, footprint: Footprint, usage: Usage) -> bool {
    let copy = footprint.largest.min(usage.bytes + usage.deleted_bytes);
    volume.files + volume.indexes + journals + footprint.tables + copy <= volume.size
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(used: u64) -> DiskUse {
        DiskUse { level: if used < 3200 { Level::Normal } else { Level::Full }, used, budget: 3200, for_documents: 0 }
    }

    #[test]
    fn tombstones_keep_their_time_unless_space_is_short() {
        let collects = |deleted_bytes, used, quota| {
            is_worth_collecting(Usage { documents: 1, bytes: 100, deleted_bytes }, disk(used), quota)
        };
        assert!(!collects(1000, 1900, None) && !collects(50, 3000, None) && !collects(0, 4000, Some(1)));
        assert!(collects(1000, 2000, None) && collects(1, 3200, None) && collects(1000, 0, Some(1000)));
    }

    #[test]
    fn full_store_is_not_rewritten_in_vain() {
        let compacts =
            |garbage, used| is_worth_compacting(Footprint { tables: 1000, largest: 500, garbage }, disk(used));
        assert!(!compacts(0, 3200) && !compacts(10, 4000) && !compacts(100, 3000) && !compacts(900, 1000));
        assert!(compacts(10, 3210) && compacts(300, 2000));
    }
}

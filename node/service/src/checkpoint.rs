//! A checkpoint in the data folder, from which the next process continues.
//!
//! - The time of the node, by which the next process judges the wall clock, and the machine's uptime then.
//! - The digest of the documents, if a peer had all of them. If the next process stops with the same documents before
//!   it meets a peer, it need not wait for one.
//!
//! Format of the file `clock`: milliseconds since the Unix epoch, boot id, uptime in milliseconds, and digest or `-`. A
//! second line has `time v1`, a checksum and the [`ClockCheckpoint`]. A third may have `lead v1`, a checksum and its lead
//! in milliseconds. The file is not synced to disk: an older checkpoint only delays expiry.
//!
//! Releases without a ledger wrote no second line. They continued the first with the two times of [`EarlierCounts`] in
//! seconds, and a number whose lower 64 bits are the hash of the sent collections.
//!
//! The file `first-sync-pending` is there from before the first write until after the first sync. It is empty until
//! that has begun.

pub mod document_format;
pub mod last_seen;
mod time;

pub use time::machine;

use crate::handle::NodeHandle;
use peat_files::durable::{self, Mode};
use peat_node_core::docs::format::FormatChoice;
use peat_node_core::wall_clock::ClockCheckpoint;
use peat_node_core::{EarlierCounts, FirstSync, Replication};
use peat_node_identity::{AWAITED_PEERS_FILE, CLOCK_FILE, FIRST_SYNC_FILE};
use peat_node_messages::NodeView;
use std::fs;
use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::Duration;
use time::MachineUptime;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use tracing::debug;

const BEGUN: &[u8] = b"begun\n";

/// How soon that file follows the first sync.
const MARK_INTERVAL: Duration = Duration::from_millis(100);

/// How soon the checkpoint follows when the clock jumps.
const JUMP_INTERVAL: Duration = Duration::from_secs(2);

const WRITE_INTERVAL: Duration = Duration::from_secs(120);

/// The state that the last process left.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Checkpoint {
    /// The time of the node, advanced to now.
    pub clock: Option<ClockCheckpoint>,
    /// What it knew about receipts, without its peers.
    pub counts: EarlierCounts,
    /// How far the first sync was.
    pub first_sync: FirstSync,
}

impl Checkpoint {
    /// Reads the file, as far as it can be read.
    pub fn read(data_dir: &Path) -> Self {
        let file = data_dir.join(CLOCK_FILE);
        let text = fs::read_to_string(&file).unwrap_or_default();
        let fields: Vec<&str> = text.lines().next().unwrap_or_default().split(' ').collect();
        let time = |field: usize| fields.get(field)?.parse().ok().map(Duration::from_secs);
        Self {
            clock: if file.exists() { MachineUptime::now().and_then(|now| time::read(&text, &now)) } else { None },
            counts: EarlierCounts {
                replicated_digest: fields.get(3).and_then(|digest| u128::from_str_radix(digest, 16).ok()),
                peers: Vec::new(),
                unsent_since: time(4),
                not_at_hub_since: time(5),
                sent_collections: fields.get(6).and_then(|hashes| NonZeroU64::new(hashes.parse::<u128>().ok()? as u64)),
            },
            first_sync: marked_first_sync(data_dir),
        }
    }
}

/// Whether a process has left a checkpoint, which only one with an open store does.
pub fn exists(data_dir: &Path) -> bool {
    data_dir.join(CLOCK_FILE).exists() || last_seen::exists(data_dir)
}

fn marked_first_sync(data_dir: &Path) -> FirstSync {
    match fs::metadata(data_dir.join(FIRST_SYNC_FILE)) {
        Ok(mark) if mark.len() == 0 => FirstSync::Waiting,
        Ok(_) => FirstSync::Running,
        Err(_) => FirstSync::Done,
    }
}

/// The next process repeats a first sync that was done. That counts as begun, because the store may have commands
/// without their results.
pub fn repeat_first_sync(data_dir: &Path) -> io::Result<()> {
    if marked_first_sync(data_dir) == FirstSync::Done {
        durable::replace(&data_dir.join(FIRST_SYNC_FILE), Mode::PRIVATE, BEGUN)?;
    }
    Ok(())
}

/// Creates, changes or removes the mark of a node that has not had its first sync.
pub fn mark_first_sync(data_dir: &Path, view: &NodeView) -> io::Result<()> {
    let awaited = data_dir.join(AWAITED_PEERS_FILE);
    if view.stats.first_sync == FirstSync::Done && awaited.exists() {
        durable::remove(&awaited)?;
    }
    let path = data_dir.join(FIRST_SYNC_FILE);
    let changed = match (view.stats.first_sync, marked_first_sync(data_dir)) {
        (now, marked) if now == marked => Ok(()),
        (FirstSync::Done, _) => durable::remove(&path),
        (FirstSync::Running, _) => durable::replace(&path, Mode::PRIVATE, BEGUN),
        (_, FirstSync::Done) => durable::replace(&path, Mode::PRIVATE, &[]),
        // While sync is off, a first sync that has begun counts as waiting.
        (_, FirstSync::Running) if view.stats.sync_active => durable::replace(&path, Mode::PRIVATE, &[]),
        (FirstSync::Alone | FirstSync::Waiting, _) => Ok(()),
    };
    Ok(changed?)
}

/// Writes checkpoints until `stop` is cancelled, and then a last one.
pub async fn run(data_dir: PathBuf, node: NodeHandle, stop: CancellationToken) {
    let mut ticks = interval(WRITE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut marked = marked_first_sync(&data_dir);
    let mut clock_changes = 0;
    let mut format = None;
    loop {
        let becomes_outdated = async {
            while node.view().is_none_or(|view| !is_outdated(&view, marked, clock_changes, format)) {
                sleep(if marked == FirstSync::Done { JUMP_INTERVAL } else { MARK_INTERVAL }).await;
            }
        };
        let is_last = tokio::select! {
            () = stop.cancelled() => true,
            () = becomes_outdated => false,
            _ = ticks.tick() => false,
        };
        if let Some(view) = node.view() {
            marked = view.stats.first_sync;
            format = Some(view.stats.format);
            if !view.stats.is_correcting_dates {
                clock_changes = view.stats.clock_changes;
            }
            let folder = data_dir.clone();
            let contacts = node.traffic().contacts();
            let write_all = move || {
                // First: a new node whose initial sync is done would begin format 2 after a kill.
                let recorded = document_format::record(&folder, view.stats.format);
                mark_first_sync(&folder, &view)?;
                write(&folder, &view)?;
                last_seen::write(&folder, &contacts)?;
                recorded
            };
            if let Ok(Err(error)) = spawn_blocking(write_all).await {
                debug!(%error, "the checkpoint could not be written");
            }
        }
        if is_last {
            return;
        }
    }
}

/// Whether `view` has a change that must not wait for the next regular checkpoint. The other arguments are the values
/// of the last one. A new time counts once the node has corrected its dates.
fn is_outdated(view: &NodeView, marked: FirstSync, clock_changes: u64, format: Option<FormatChoice>) -> bool {
    let has_new_time = view.stats.clock_changes != clock_changes && !view.stats.is_correcting_dates;
    view.stats.first_sync != marked || has_new_time || format != Some(view.stats.format)
}

fn write(data_dir: &Path, view: &NodeView) -> io::Result<()> {
    if view.stats.is_correcting_dates {
        return Ok(());
    }
    let Some(MachineUptime { boot_id, uptime }) = MachineUptime::now() else { return Ok(()) };
    // The view is some seconds old if the node is idle.
    let uptime = uptime.saturating_sub(view.published.elapsed());
    let digest = match view.stats.replication {
        Replication::Replicated => format!("{:x}", view.stats.digest),
        Replication::PeerLeaving | Replication::Unreplicated => "-".to_owned(),
    };
    let unfinished = data_dir.join(CLOCK_FILE).with_extension("new");
    let time = time::lines(&view.clock, uptime);
    let wall = view.clock.time().as_millis();
    let uptime = uptime.as_millis();
    fs::write(&unfinished, format!("{wall} {boot_id} {uptime} {digest}\n{time}"))?;
    fs::rename(unfinished, data_dir.join(CLOCK_FILE))
}

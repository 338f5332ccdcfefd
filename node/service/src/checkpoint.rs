//! A checkpoint in the data folder, from which the next process continues.
//!
//! - The time: a clock that is wrong by a year must not make documents expire, not even after a restart. So the file
//!   has the wall time that has certainly been reached, and the machine's uptime then. The next process adds the
//!   uptime since, unless the machine was rebooted.
//! - The digest of the documents, if a peer had all of them. If the next process stops with the same documents before
//!   it meets a peer, it need not wait for one.
//! - The time before which every write had a receipt. Later rows count as unsent until a peer confirms them.
//! - The same time for receipts of the hub, if the node belongs to a site, and a hash of the state for which it holds.
//!
//! Format of the file `clock`: milliseconds since the Unix epoch, boot id, uptime in milliseconds, digest or `-`, those
//! two times in seconds since the Unix epoch, and the hash. It is not synced to disk: an older checkpoint counts
//! more writes as unsent, unless receipts have become void since.
//!
//! The file `first-sync-pending` is there from before the first write until after the first sync. It is empty until
//! that has begun.

pub mod last_seen;

use crate::handle::NodeHandle;
use peat_files::durable::{self, Mode};
use peat_node_core::{FirstSync, HubBasis, Replication};
use peat_node_identity::FIRST_SYNC_FILE;
use peat_node_messages::NodeView;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use tracing::debug;

const FILE: &str = "clock";

const BEGUN: &[u8] = b"begun\n";

/// How soon that file follows the first sync.
const MARK_INTERVAL: Duration = Duration::from_millis(100);

/// How soon the checkpoint follows when receipts become void.
const VOID_INTERVAL: Duration = Duration::from_secs(2);

const WRITE_INTERVAL: Duration = Duration::from_secs(120);

/// The state that the last process left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Checkpoint {
    /// Wall time that has certainly been reached, since the Unix epoch. None after a reboot.
    pub clock: Option<Duration>,
    /// Digest of documents that a peer had completely.
    pub replicated_digest: Option<u128>,
    /// Wall time before which all writes had a receipt.
    pub unsent_since: Option<Duration>,
    /// Wall time before which the hub had confirmed all writes.
    pub not_at_hub_since: Option<Duration>,
    /// A hash of the rows and the sent collections for which that time holds.
    pub not_at_hub_basis: HubBasis,
    /// How far the first sync was.
    pub first_sync: FirstSync,
}

impl Checkpoint {
    /// Reads the file, as far as it can be read.
    pub fn read(data_dir: &Path) -> Self {
        let text = fs::read_to_string(data_dir.join(FILE)).unwrap_or_default();
        let digest = text.split_whitespace().nth(3).and_then(|digest| u128::from_str_radix(digest, 16).ok());
        let time = |field| text.split_whitespace().nth(field)?.parse().ok().map(Duration::from_secs);
        Self {
            clock: MachineUptime::now().and_then(|now| clock(&text, &now)),
            replicated_digest: digest,
            unsent_since: time(4),
            not_at_hub_since: time(5),
            not_at_hub_basis: text.split_whitespace().nth(6).and_then(|hash| hash.parse().ok()).unwrap_or_default(),
            first_sync: marked_first_sync(data_dir),
        }
    }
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

/// Uptime of the machine. Setting the clock does not change it, and it includes sleep.
#[derive(Debug, Clone, PartialEq, Eq)]
struct MachineUptime {
    boot_id: String,
    uptime: Duration,
}

impl MachineUptime {
    fn now() -> Option<Self> {
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned();
        let uptime = fs::read_to_string("/proc/uptime").ok()?;
        let seconds: f64 = uptime.split(' ').next()?.parse().ok()?;
        Some(Self { boot_id, uptime: Duration::try_from_secs_f64(seconds).ok()? })
    }
}

/// The wall time of the file's `text`, plus the uptime since.
fn clock(text: &str, now: &MachineUptime) -> Option<Duration> {
    let mut fields = text.split_whitespace();
    let wall = Duration::from_millis(fields.next()?.parse().ok()?);
    let boot_id = fields.next()?;
    let uptime = Duration::from_millis(fields.next()?.parse().ok()?);
    // It can be less than before: in a container, it may be the container's.
    let elapsed = now.uptime.checked_sub(uptime).filter(|_| boot_id == now.boot_id)?;
    wall.checked_add(elapsed)
}

/// Writes checkpoints until `stop` is cancelled, and then a last one.
pub async fn run(data_dir: PathBuf, node: NodeHandle, stop: CancellationToken) {
    let mut ticks = interval(WRITE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut marked, mut was_void) = (marked_first_sync(&data_dir), [false; 2]);
    loop {
        let is_outdated = |view: &NodeView| {
            let is_newly_void = has_void_receipts(view).into_iter().zip(was_void).any(|(is, was)| is && !was);
            view.stats.first_sync != marked || is_newly_void
        };
        let becomes_outdated = async {
            while node.view().is_none_or(|view| !is_outdated(&view)) {
                sleep(if marked == FirstSync::Done { VOID_INTERVAL } else { MARK_INTERVAL }).await;
            }
        };
        let is_last = tokio::select! {
            () = stop.cancelled() => true,
            () = becomes_outdated => false,
            _ = ticks.tick() => false,
        };
        if let Some(view) = node.view() {
            (marked, was_void) = (view.stats.first_sync, has_void_receipts(&view));
            let (folder, contacts) = (data_dir.clone(), node.traffic().contacts());
            let write_all = move || {
                mark_first_sync(&folder, &view)?;
                write(&folder, &view)?;
                last_seen::write(&folder, &contacts)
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

/// Whether a row of any age may need a receipt again: of any peer, and of the hub.
fn has_void_receipts(view: &NodeView) -> [bool; 2] {
    [view.stats.unsent_since, view.stats.not_at_hub_since].map(|since| since == Some(Duration::ZERO))
}

fn write(data_dir: &Path, view: &NodeView) -> io::Result<()> {
    let Some(MachineUptime { boot_id, uptime }) = MachineUptime::now() else { return Ok(()) };
    // The view is old if the node is idle.
    let uptime = uptime.saturating_sub(view.published.elapsed());
    let digest = match view.stats.replication {
        Replication::Replicated => format!("{:x}", view.stats.digest),
        Replication::PeerLeaving | Replication::Unreplicated => "-".to_owned(),
    };
    let unfinished = data_dir.join(FILE).with_extension("new");
    let (wall, uptime) = (view.known_time.as_millis(), uptime.as_millis());
    let unsent_since = view.stats.unsent_since.unwrap_or(view.known_time).as_secs();
    let not_at_hub_since = view.stats.not_at_hub_since.unwrap_or(view.known_time).as_secs();
    let hub = view
        .stats
        .not_at_hub
        .map(|_| format!(" {not_at_hub_since} {}", view.stats.not_at_hub_basis))
        .unwrap_or_default();
    fs::write(&unfinished, format!("{wall} {boot_id} {uptime} {digest} {unsent_since}{hub}\n"))?;
    fs::rename(unfinished, data_dir.join(FILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_advances_with_the_uptime_until_a_reboot() {
        let at = |boot: &str, seconds| MachineUptime { boot_id: boot.to_owned(), uptime: Duration::from_secs(seconds) };
        let text = "1700000000123 b1 60000\n";
        assert_eq!(clock(text, &at("b1", 60)), Some(Duration::from_millis(1_700_000_000_123)));
        assert_eq!(clock(text, &at("b1", 70)), Some(Duration::from_millis(1_700_000_010_123)));
        for unknown in [at("b2", 70), at("b1", 59)] {
            assert_eq!(clock(text, &unknown), None, "{unknown:?}");
        }
        for wrong in ["", "yesterday", "1700000000123", "1700000000123 b1", "1700000000123 b1 -1"] {
            assert_eq!(clock(wrong, &at("b1", 70)), None, "{wrong}");
        }
        assert!(MachineUptime::now().is_some_and(|now| !now.boot_id.is_empty() && !now.uptime.is_zero()));
    }
}

//! The health of a node in the form in which its operator and its hub get it.

use peat_node_core::memory::MemoryPressure;
use peat_node_core::quarantine::Cause;
use peat_node_core::{Obstacle, UnsentWrites};
use peat_node_service::budget::Level;
use peat_node_service::handle::NodeHandle;
use peat_proto::membership::{self as wire, DiskPressure, NotAtHub, UnsentReason};

pub(crate) const fn disk_pressure(level: Level) -> DiskPressure {
    match level {
        Level::Normal => DiskPressure::Unspecified,
        Level::NearlyFull => DiskPressure::NearlyFull,
        Level::Full => DiskPressure::Full,
        Level::Exhausted => DiskPressure::Exhausted,
    }
}

pub(crate) fn memory_pressure(node: &NodeHandle) -> wire::MemoryPressure {
    let Some(view) = node.view() else { return wire::MemoryPressure::Unspecified };
    let has_oversized = view.quarantined.iter().any(|(_, cause)| matches!(cause, Cause::Memory(_)));
    match view.stats.memory.pressure {
        MemoryPressure::Normal | MemoryPressure::NearlyFull if has_oversized => wire::MemoryPressure::Oversized,
        MemoryPressure::Normal => wire::MemoryPressure::Unspecified,
        MemoryPressure::NearlyFull => wire::MemoryPressure::NearlyFull,
        MemoryPressure::Full | MemoryPressure::Exhausted => wire::MemoryPressure::Full,
    }
}

/// 1 while document format 2 waits for an administrator, and otherwise 2. 0 until the node knows.
pub(crate) fn document_format(node: &NodeHandle) -> u32 {
    node.view().map_or(0, |view| if view.stats.format.is_ready() { 2 } else { 1 })
}

/// Whether the disk is read-only, or has damage that no peer has repaired.
pub(crate) fn is_damaged(node: &NodeHandle) -> bool {
    node.read_only_reason().is_some() || node.damage().count() > 0
}

pub(crate) fn not_at_hub(unsent: UnsentWrites) -> NotAtHub {
    let reason = match unsent.obstacle {
        _ if unsent.documents == 0 => UnsentReason::Unspecified,
        Obstacle::InTransit => UnsentReason::InTransit,
        Obstacle::Offline => UnsentReason::Offline,
        Obstacle::SyncOff => UnsentReason::SyncOff,
        Obstacle::Policy => UnsentReason::RefusedByPolicy,
        Obstacle::NotHeld => UnsentReason::NotHeld,
        Obstacle::DiskFull => UnsentReason::PeerDiskFull,
        Obstacle::DiskFailed => UnsentReason::PeerDiskFailed,
        Obstacle::Memory => UnsentReason::PeerMemory,
        Obstacle::Budget => UnsentReason::OverBudget,
        Obstacle::LinkBudget => UnsentReason::LinkBudget,
        Obstacle::Clock => UnsentReason::Clock,
        Obstacle::EarlierRelease => UnsentReason::EarlierRelease,
    };
    let oldest = unsent.oldest.map(|oldest| oldest.as_secs());
    NotAtHub { documents: unsent.documents as u64, oldest, reason: reason.into() }
}

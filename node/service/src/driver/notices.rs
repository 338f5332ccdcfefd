//! Logs the changes between two views that an administrator must act on.

use peat_node_core::ids::Key;
use peat_node_core::memory::{MemoryPressure, REMEDY};
use peat_node_core::quarantine::Cause;
use peat_node_core::wall_clock::ClockState;
use peat_node_core::{Obstacle, Stats};
use std::mem::discriminant;
use tracing::{info, warn};

pub(super) fn log_changes(before: &Stats, now: &Stats) {
    if now.timestamps_ahead > 0 && before.timestamps_ahead == 0 {
        warn!(
            "a peer sent a document with a timestamp more than five minutes ahead of this node's clock: check the \
             clocks of both. If this one is behind, documents written here with a TTL expire too early elsewhere"
        );
    }
    match (before.clock == ClockState::Wrong, now.clock == ClockState::Wrong) {
        (false, true) => warn!(
            "the clock of this machine has jumped or was never set, so the node counts on from its own time until a \
             time server or a peer confirms the clock: see docs/operate/clocks.md"
        ),
        (true, false) => info!("the node uses the clock of this machine again"),
        (false, false) | (true, true) => {}
    }
    if now.memory.pressure > before.memory.pressure {
        let effect = match now.memory.pressure {
            MemoryPressure::Normal | MemoryPressure::NearlyFull => "is nearly full",
            MemoryPressure::Full => "is full, so new images and attachments are refused",
            MemoryPressure::Exhausted => "is full, so documents of peers are refused too",
        };
        warn!(used = now.memory.used, budget = now.memory.budget, "the memory for keys {effect}: {REMEDY}");
    }
    let is_over_budget = |stats: &Stats| stats.not_at_hub.is_some_and(|writes| writes.obstacle == Obstacle::Budget);
    if is_over_budget(now) && !is_over_budget(before) {
        warn!(
            "this site has used up its budget at the hub, so its writes wait here: delete documents, or raise the budget there"
        );
    }
}

/// Logs each kind of cause for which the node has begun to quarantine documents.
pub(super) fn log_quarantine(before: &[(Key, Cause)], now: &[(Key, Cause)]) {
    let mut logged: Vec<_> = before.iter().map(|(_, cause)| discriminant(cause)).collect();
    for (_, cause) in now {
        if logged.contains(&discriminant(cause)) {
            continue;
        }
        logged.push(discriminant(cause));
        let problem = match cause {
            Cause::Memory(_) => "needs too much memory",
            Cause::Format => "has format 2, which is off here",
            Cause::Unknown => "was refused by a later release",
        };
        warn!("a document {problem}, so it does not sync. `peat-node status` names it: {}", cause.remedy());
    }
}

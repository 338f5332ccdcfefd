//! Ends the process when only a restart helps, so that a kubelet or systemd starts it again.
//!
//! There are three reasons. A part of the store is unreadable: the next start copies the rest to a new store. The store
//! is open for reading only, and its disk works again. Or the driver is stuck: it never answers again.

use super::RunError;
use peat_node_service::driver::DriverMetrics;
use peat_store::Store;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The driver is stuck if so many checks in a row, over ten minutes, find it in the same turn. On a busy machine a turn
/// may take minutes, and a restart would take longer.
const MAX_CHECKS: u32 = 120;

#[derive(Debug)]
pub(super) struct Watchdog {
    pub(super) store: Arc<dyn Store>,
    pub(super) metrics: Arc<DriverMetrics>,
}

impl Watchdog {
    /// Resolves with the reason when the process should end.
    pub(super) async fn watch(&self) -> RunError {
        let mut turns = TurnMonitor::default();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.store.is_displaced() {
                return RunError::StoreDisplaced;
            }
            if self.store.is_damaged() {
                return RunError::StoreDamaged;
            }
            if self.store.has_disk_recovered() {
                return RunError::DiskRecovered;
            }
            if turns.is_stuck(self.metrics.health().turn_number()) {
                return RunError::DriverStuck;
            }
        }
    }
}

/// Counts checks instead of time, since the driver makes no progress while the whole process is suspended.
#[derive(Debug, Default)]
struct TurnMonitor {
    turn: Option<u64>,
    checks: u32,
}

impl TurnMonitor {
    /// `turn`: the number of the driver's current turn.
    fn is_stuck(&mut self, turn: Option<u64>) -> bool {
        let is_same = turn.is_some() && turn == self.turn;
        self.turn = turn;
        self.checks = if is_same { self.checks + 1 } else { 0 };
        self.checks >= MAX_CHECKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn driver_is_stuck_in_one_turn_but_not_in_many_slow_ones() {
        let mut turns = TurnMonitor::default();
        assert!((0..MAX_CHECKS * 9).all(|check| !turns.is_stuck(Some(u64::from(check / 60)))), "slow turns");
        assert!((0..MAX_CHECKS * 9).all(|_| !turns.is_stuck(None)), "idle");
        assert_eq!((0..MAX_CHECKS * 9).find(|_| turns.is_stuck(Some(7))), Some(MAX_CHECKS));
    }
}

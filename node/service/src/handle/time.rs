//! The time of the node, for whatever removes something because of its age.

use super::NodeHandle;
use peat_node_core::wall_clock::ClockState;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

impl NodeHandle {
    /// The time by which documents are dated, since the Unix epoch. It is that of the wall clock unless that is wrong.
    pub fn time(&self) -> Duration {
        match self.view() {
            Some(view) => view.clock.time() + view.published.elapsed(),
            None => UNIX_EPOCH.elapsed().unwrap_or_default(),
        }
    }

    /// Whether a time server keeps the clock by which the node goes.
    pub fn has_time_server(&self) -> bool {
        self.view().is_some_and(|view| view.stats.clock == ClockState::Synchronised)
    }

    /// What was written before the result is certainly older than `age`.
    pub fn certainly_ago(&self, age: Duration) -> SystemTime {
        match self.view() {
            Some(view) => UNIX_EPOCH + view.clock.gaps().go_back(view.clock.time() + view.published.elapsed(), age),
            None => UNIX_EPOCH,
        }
    }
}

//! The documents that a site may not read any more, and the search for those that it can discard.

use super::neighbours::Neighbours;
use crate::base::ids::Key;
use crate::neighbour::Neighbour;
use crate::neighbour::local::Local;
use crate::policies::access::{Border, Visibility};
use std::time::Duration;

/// Hidden documents stay for so much uptime. If the right was withdrawn by mistake, they need not cross the link again.
const HIDDEN_TIME: Duration = Duration::from_secs(24 * 3600);

/// The search for them looks at so many keys at a time, with a pause in between.
const SEARCHED_KEYS: usize = 1024;
const SEARCH_PAUSE: Duration = Duration::from_millis(100);

/// The pause while it cannot go on.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// What the site hides. The search begins again whenever that changes.
#[derive(Debug, Default)]
pub(super) struct HiddenDocuments {
    visibility: Visibility,
    /// The uptime of the next step. None if nothing is hidden.
    due: Option<Duration>,
    /// The last key that the search has looked at.
    searched: Option<Key>,
    /// Grows when rows are discarded, or others are hidden.
    changes: u64,
}

impl HiddenDocuments {
    pub(super) const fn visibility(&self) -> &Visibility {
        &self.visibility
    }

    pub(super) const fn changes(&self) -> u64 {
        self.changes
    }

    pub(super) const fn deadline(&self) -> Option<Duration> {
        self.due
    }

    /// Hides what the new `border` does not let the site read.
    pub(super) fn set_border(&mut self, border: &Border, uptime: Duration) {
        let visibility = Visibility::of(border);
        if visibility.fingerprint() == self.visibility.fingerprint() {
            return;
        }
        self.due = (!visibility.is_all()).then(|| uptime + HIDDEN_TIME);
        self.searched = None;
        self.visibility = visibility;
        self.changes += 1;
    }

    pub(super) const fn on_rows_discarded(&mut self) {
        self.changes += 1;
    }

    /// The next keys to look at. Empty if no step of the search is due, or if the search must wait.
    pub(super) fn next_keys(&mut self, local: &Local, neighbours: &Neighbours) -> Vec<Key> {
        let uptime = local.uptime;
        if self.due.is_none_or(|due| uptime < due) {
            return Vec::new();
        }
        // Only a hub that is connected shows that the rights are its present ones, and that it has lost nothing.
        let has_hub = neighbours.hubs().any(Neighbour::has_compared_everything);
        if !has_hub || !neighbours.is_sync_active() || local.disk_fault.is_some() {
            self.due = Some(uptime + RETRY_PAUSE);
            return Vec::new();
        }
        self.due = Some(uptime + SEARCH_PAUSE);
        if neighbours.values().any(Neighbour::has_discards) {
            return Vec::new();
        }
        let keys: Vec<Key> = local.replica.keys(self.searched.as_ref()).take(SEARCHED_KEYS).collect();
        self.searched = keys.last().cloned();
        if keys.is_empty() {
            // The search has ended. It is repeated, because a sibling that was offline may bring documents back.
            self.due = Some(uptime + HIDDEN_TIME);
        }
        keys
    }
}

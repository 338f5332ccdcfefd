//! How much of its node's disk a stream may take.

use super::Settings;
use crate::node::Disk;
use crate::stream::epoch::Pending;
use peat_names::disk::Threshold;

/// A node counts each byte this many times in its disk budget, because it needs space to compact its tables.
const DISK_COPIES: u64 = 3;

/// A backlog at this share of the disk budget still stays below [`Threshold::PauseSenders`].
const MIN_DISK_SHARES: u64 = 5;

pub(super) struct Space {
    configured_limit: Option<u64>,
    disk_shares: u64,
    disk: Disk,
    /// A budget shrinks while another program fills the disk. Senders then wait, and the limit drops nothing more.
    highest_budget: u64,
    /// Bytes that were written since `disk` was read.
    written_since: u64,
    /// And in the interval before, which the node may not have measured yet.
    written_before: u64,
    /// By how much the backlog has grown at its limit, less what was dropped for that. A join may make it negative.
    growth: i64,
    /// The highest limit under which a part of the backlog was written.
    earlier_limit: u64,
}

impl Space {
    pub(super) const fn new(settings: &Settings, disk: Disk) -> Self {
        Self {
            configured_limit: settings.limit,
            disk_shares: settings.disk_shares,
            disk,
            highest_budget: disk.budget,
            written_since: 0,
            written_before: 0,
            growth: 0,
            earlier_limit: 0,
        }
    }

    pub(super) fn set_disk(&mut self, disk: Disk) {
        self.disk = disk;
        self.highest_budget = self.highest_budget.max(disk.budget);
        self.written_before = std::mem::take(&mut self.written_since);
    }

    pub(super) const fn record_write(&mut self, bytes: usize) {
        self.written_since += bytes as u64;
    }

    /// Bytes of all backlogs together.
    pub(super) fn limit(&self) -> u64 {
        self.configured_limit.unwrap_or(self.highest_budget / self.disk_shares).min(self.highest_limit())
    }

    pub(super) const fn highest_limit(&self) -> u64 {
        self.highest_budget / MIN_DISK_SHARES
    }

    pub(super) fn record_earlier_limit(&mut self, limit: u64) {
        self.earlier_limit = self.earlier_limit.max(limit);
    }

    pub(super) fn is_disk_nearly_full(&self) -> bool {
        let used = self.disk.used + DISK_COPIES * (self.written_before + self.written_since);
        Threshold::PauseSenders.is_reached(used, self.disk.budget)
    }

    /// New messages, a join or a drop have changed the bytes of the backlog.
    pub(super) fn record_change(&mut self, before: u64, after: u64) {
        self.growth = if after < self.limit() { 0 } else { self.growth + after.cast_signed() - before.cast_signed() };
    }

    /// Whether a backlog at its limit may give up a batch of this many bytes.
    ///
    /// A limit may be mistyped, or follow from one low reading of the disk. So it stops a backlog from growing, and
    /// never shrinks it. But a session can end two batches above its limit, which would add up over restarts.
    /// Those are dropped, unless the limit was at least halved.
    pub(super) fn may_drop(&self, bytes: u64, backlog: Pending) -> bool {
        let is_lowered = self.earlier_limit / 2 >= self.limit();
        bytes.cast_signed() <= self.growth || !is_lowered && backlog.bytes <= self.limit() + 2 * backlog.largest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_follows_a_larger_disk_and_not_a_fuller_one() {
        let settings = Settings {
            stream: String::new(),
            name: String::new(),
            site: None,
            limit: None,
            disk_shares: 10,
            when_full: Default::default(),
        };
        let mut space = Space::new(&settings, Disk { budget: 1000, used: 190 });
        space.set_disk(Disk { budget: 200, used: 190 });
        assert_eq!((space.limit(), space.is_disk_nearly_full()), (100, true));
        space.set_disk(Disk { budget: 5000, used: 190 });
        assert_eq!((space.limit(), space.is_disk_nearly_full()), (500, false));
    }
}

//! What the nodes of a site know about the writes that have not reached the hub.
//!
//! Each node counts the changes that it has made or got from its site. Only receipts of the hub remove them, and only
//! some nodes have a connection to it. So the nodes of a site send each other [reports](HubReport). A report is a
//! receipt of the hub at second hand: it counts if its sender has exactly the same rows and deletes, and sends the
//! same collections. Any node can therefore take over the connection during an outage, and continue the count.

use super::MeshEngine;
use crate::access::{Border, Place};
use crate::custody::Unconfirmed;
use crate::ids::PeerId;
use crate::local::Local;
use crate::neighbour::Neighbour;
use crate::sync::digest::{Bucket, Digest};
use crate::sync::frame::HubReport;
use crate::unsent::{Obstacle, UnsentWrites};
use std::fmt;
use std::num::{NonZeroU64, ParseIntError};
use std::str::FromStr;
use std::time::Duration;

/// Shortest time between two reports, and the time after which an unchanged one is repeated.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// Most nodes between one that shows a report and the hub. It ends a loop of reports after the connection is gone.
const MAX_HOPS: u8 = 4;

/// The state for which the time of a checkpoint holds, before which the hub had confirmed all writes.
///
/// As text it is one decimal number, with the hash of the rows in the upper 64 bits. Checkpoints store that text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HubBasis {
    /// A hash of the rows and deletes. None if the node counts nothing for a hub, or if some rows are in doubt.
    rows: Option<NonZeroU64>,
    /// A hash of the collections whose writes are counted. None: all of them.
    collections: Option<NonZeroU64>,
}

impl fmt::Display for HubBasis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = self.rows.map_or(0, NonZeroU64::get);
        let collections = self.collections.map_or(0, NonZeroU64::get);
        write!(f, "{}", (u128::from(rows) << 64) | u128::from(collections))
    }
}

impl FromStr for HubBasis {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number: u128 = text.parse()?;
        Ok(Self { rows: NonZeroU64::new((number >> 64) as u64), collections: NonZeroU64::new(number as u64) })
    }
}

/// When this node reports, and what it counts.
#[derive(Debug, Default)]
pub(super) struct State {
    last_report: Option<LastReport>,
    /// The uptime of the next reports. None while there is no sibling to report to.
    due: Option<Duration>,
    /// See [`HubBasis::collections`]. Before the first border, those of the previous process.
    counted: Option<NonZeroU64>,
}

#[derive(Debug)]
struct LastReport {
    summary: SiteSummary,
    sent_at: Duration,
}

/// What the reports to all siblings are made of. If it changes, they need new ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SiteSummary {
    /// The digest of all rows.
    root: Digest,
    /// The wall time of the oldest change that the hub has not confirmed.
    oldest: Option<Duration>,
    not_at_hub: NotAtHub,
    /// A sum over the connections to siblings. It changes with them, so that a new one soon gets a report.
    connections: u64,
}

/// What a node shows about its site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NotAtHub {
    /// The writes of the site that the hub has not confirmed.
    pub(super) unsent: UnsentWrites,
    /// The number of nodes between this one and the hub. None: it knows of no connection.
    hops: Option<u8>,
}

impl State {
    /// `earlier`: from the checkpoint of the previous process.
    pub(super) fn new(earlier: HubBasis) -> Self {
        Self { counted: earlier.collections, ..Self::default() }
    }

    pub(super) const fn deadline(&self) -> Option<Duration> {
        self.due
    }
}

impl MeshEngine {
    /// Applies a new border. The hub may lack every row of a node that joins, and of a collection that is newly sent.
    pub(super) fn set_border(&mut self, border: Border) {
        let before = std::mem::replace(&mut self.local.border, border);
        let Local { border, custody, replica, .. } = &mut self.local;
        if !matches!(border.place, Some(Place::Site(_))) {
            // Only a site has a hub.
            custody.not_at_hub = None;
            custody.doubtful = Unconfirmed::default();
            self.hub = State::default();
            return;
        }
        let has_counted = custody.not_at_hub.is_some();
        let mark = custody.next_mark();
        let not_at_hub = custody.not_at_hub.get_or_insert_default();

        // The hub need not have a collection that stays in the site.
        not_at_hub.retain(|key| border.sends(key.collection()));
        custody.doubtful.retain(|key| border.sends(key.collection()));

        let counted_before = self.hub.counted;
        self.hub.counted = NonZeroU64::new(border.sent_hash());
        if has_counted && (counted_before.is_none() || counted_before == self.hub.counted) {
            // All collections were counted, or the same ones, so none is new.
            return;
        }
        // The first border of a process replaces one that sends everything. Of the collections that the previous
        // process counted, only the hash is known, so any of them may be new.
        let knows_counted = has_counted && !before.sends_all();
        let new_rows = replica.keys().filter(|key| {
            let was_counted = knows_counted && before.sends(key.collection());
            border.sends(key.collection()) && !was_counted
        });
        not_at_hub.add_undated(new_rows, replica.wall_and_newest(), mark);
    }

    /// The state for which the present count holds.
    pub(super) fn not_at_hub_basis(&self) -> HubBasis {
        let Local { replica, custody, .. } = &self.local;
        let collections = self.hub.counted;
        // Rows in doubt are not in the count. Without a hash of the rows, the next process doubts them again.
        if custody.not_at_hub.is_none() || !custody.doubtful.is_empty() {
            return HubBasis { rows: None, collections };
        }
        let (deletes, _) = replica.deletes.summary(Bucket::ROOT, None);
        HubBasis { rows: NonZeroU64::new(replica.index.root() as u64 ^ deletes), collections }
    }

    /// None unless this node belongs to a site.
    pub(super) fn not_at_hub(&self) -> Option<NotAtHub> {
        let Some(Place::Site(_)) = self.local.border.place else {
            // A count from a checkpoint is not shown before the border confirms that this node is in a site.
            return None;
        };
        let own = self.local.custody.not_at_hub.as_ref()?;
        let obstacle = self.common_obstacle(self.neighbours.values().filter(|neighbour| neighbour.is_hub()));
        if obstacle != Some(Obstacle::Offline) {
            // This node is connected to the hub, or its sync is off. Either way it knows the reason best.
            let hops = if self.sync_active { Some(0) } else { None };
            return Some(NotAtHub { unsent: own.count(obstacle), hops });
        }
        let Some(nearest) = self.nearest_to_hub() else {
            return Some(NotAtHub { unsent: own.count(obstacle), hops: None });
        };
        if nearest.unsent.documents > 0 {
            // The node with the connection gets the hub's receipts, and knows why some are missing.
            return Some(nearest);
        }
        // Writes of this node may not have reached that one yet. The site is not offline, so they are in transit.
        Some(NotAtHub { unsent: own.count(None), hops: nearest.hops })
    }

    /// What the sibling that is nearest to the hub reports, with the hops from this node.
    fn nearest_to_hub(&self) -> Option<NotAtHub> {
        let mut nearest = None;
        let mut fewest_hops = MAX_HOPS;
        for neighbour in self.neighbours.values() {
            // Writes do not reach the hub through a sibling that stores nothing.
            if neighbour.obstacle().is_some() {
                continue;
            }
            if let Some(report) = neighbour.hub_report()
                && let Some(hops) = report.hops
                && hops < fewest_hops
            {
                fewest_hops = hops;
                nearest = Some(NotAtHub { unsent: report.unsent, hops: Some(hops + 1) });
            }
        }
        nearest
    }

    /// Counts the writes as stored at the hub that the last report of `peer` confirms.
    pub(super) fn apply_hub_report(&mut self, peer: &PeerId) {
        if self.local.custody.not_at_hub.as_ref().is_none_or(Unconfirmed::is_empty) {
            return;
        }
        let Some(sibling) = self.neighbours.get(peer) else { return };
        let Some(report) = sibling.hub_report() else { return };
        if report.root != subject(&self.local, sibling) {
            // The sibling has other rows or deletes, or sends other collections, so it does not count the same writes.
            return;
        }
        let Some(not_at_hub) = &mut self.local.custody.not_at_hub else { return };
        // Without a time, the hub has all rows of the sibling.
        let stored_before = report.stored_before.unwrap_or(Duration::MAX);
        // The report rests on earlier receipts, which a restored hub may have disproved. So what the hub has refused
        // stays counted.
        let hubs: Vec<&Neighbour> = self.neighbours.values().filter(|neighbour| neighbour.is_hub()).collect();
        not_at_hub.confirm_before(stored_before, sibling.flow().shared(), |key| {
            hubs.iter().any(|hub| hub.has_refused_by_policy(key))
        });
    }

    /// Applies the reports of the other nodes in the site, and queues new ones, if that is due.
    pub(super) fn exchange_hub_reports(&mut self) {
        let Some(summary) = self.site_summary() else {
            // There is no sibling to report to.
            self.hub.due = None;
            return;
        };
        let due = match &self.hub.last_report {
            None => Duration::ZERO,
            Some(last) if last.summary == summary => last.sent_at + REPEAT_INTERVAL,
            // Changes are rate-limited, so that a burst of writes costs one report.
            Some(last) => last.sent_at + REPORT_INTERVAL,
        };
        self.hub.due = Some(due);
        if self.local.uptime < due {
            return;
        }

        // Siblings rely on the report, so a row in doubt counts until the hub or one of them confirms it.
        let doubtful = std::mem::take(&mut self.local.custody.doubtful);
        if let Some(not_at_hub) = &mut self.local.custody.not_at_hub {
            not_at_hub.append(doubtful);
        }
        // The last reports may confirm these rows, or may match the rows here only now.
        let mut siblings = Vec::new();
        for (peer, neighbour) in &self.neighbours {
            if neighbour.is_sibling() {
                siblings.push(*peer);
            }
        }
        for peer in &siblings {
            self.apply_hub_report(peer);
        }
        self.send_hub_reports();
    }

    /// Queues a report of the present count for each sibling.
    fn send_hub_reports(&mut self) {
        let Some(summary) = self.site_summary() else { return };
        self.hub.last_report = Some(LastReport { summary, sent_at: self.local.uptime });
        self.hub.due = Some(self.local.uptime + REPEAT_INTERVAL);
        let NotAtHub { unsent, hops } = summary.not_at_hub;
        for neighbour in self.neighbours.values_mut() {
            if neighbour.is_sibling() {
                let root = subject(&self.local, neighbour);
                neighbour.report_hub(HubReport { root, stored_before: summary.oldest, hops, unsent });
            }
        }
    }

    /// None unless this node is in a site with other nodes.
    fn site_summary(&self) -> Option<SiteSummary> {
        let oldest = self.local.custody.not_at_hub.as_ref()?.oldest();
        let mut has_sibling = false;
        let mut connections: u64 = 0;
        for neighbour in self.neighbours.values() {
            if neighbour.is_sibling() {
                has_sibling = true;
                // One more than its number, so that connection 0 changes the sum too.
                connections = connections.wrapping_add(neighbour.conn().0 + 1);
            }
        }
        if !has_sibling {
            return None;
        }
        Some(SiteSummary { root: self.local.replica.index.root(), oldest, not_at_hub: self.not_at_hub()?, connections })
    }
}

/// A digest of all that a report to or from `neighbour` is about. The root alone leaves out collected deletes.
fn subject(local: &Local, neighbour: &Neighbour) -> Digest {
    let (deletes, _) = local.replica.deletes.summary(Bucket::ROOT, neighbour.flow().shared());
    neighbour.shared_root(local) ^ Digest::from(deletes ^ local.border.sent_hash())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn basis_keeps_the_text_of_earlier_checkpoints() {
        for (text, rows, collections) in [("0", 0, 0), ("7", 0, 7), ("36893488147419103239", 2, 7)] {
            let basis = HubBasis { rows: NonZeroU64::new(rows), collections: NonZeroU64::new(collections) };
            assert_eq!(text.parse(), Ok(basis));
            assert_eq!(basis.to_string(), text);
        }
    }
}

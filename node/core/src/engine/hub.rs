//! What the nodes of a site know about the writes that have not reached the hub.
//!
//! Each node counts the changes that it has made or got from its site. Only receipts of the hub remove them, and only
//! some nodes have a connection to it. So the nodes of a site send each other [reports](HubReport). A report is a
//! receipt of the hub at second hand: it counts if its sender has exactly the same rows and deletes, and sends the
//! same collections. Any node can therefore take over the connection during an outage, and continue the count.

use super::MeshEngine;
use crate::access::{Border, Place};
use crate::custody::Unconfirmed;
use crate::ids::{Key, PeerId};
use crate::local::Local;
use crate::neighbour::Neighbour;
use crate::sync::digest::{Bucket, Digest};
use crate::sync::frame::HubReport;
use crate::unsent::{Mark, Obstacle, UnsentWrites};
use std::time::Duration;

/// Shortest time between two reports, and the time after which an unchanged one is repeated.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// Most nodes between one that shows a report and the hub. It ends a loop of reports after the connection is gone.
const MAX_HOPS: u8 = 4;

/// When this node reports.
#[derive(Debug, Default)]
pub(super) struct State {
    /// What the last reports were made of, and the uptime at which they were.
    reported: Option<(Summary, Duration)>,
    /// The uptime of the next reports, if something has changed.
    due: Option<Duration>,
    /// A hash of the collections whose writes are counted. Before the first border, those of the previous process.
    counted: u64,
}

/// The root, the time of the oldest change, the state of the site, and a sum that changes with the connections.
type Summary = (Digest, Option<Duration>, (UnsentWrites, Option<u8>), usize);

impl State {
    pub(super) fn new(counted: u64) -> Self {
        Self { counted, ..Self::default() }
    }

    pub(super) const fn deadline(&self) -> Option<Duration> {
        self.due
    }
}

impl MeshEngine {
    /// Applies a new border. The hub may lack every row of a node that joins, and of a collection that is newly sent.
    pub(super) fn set_border(&mut self, border: Border) {
        let before = std::mem::replace(&mut self.local.border, border);
        if !matches!(self.local.border.place, Some(Place::Site(_))) {
            (self.local.custody.not_at_hub, self.hub) = (None, State::default());
            self.local.custody.doubtful = Unconfirmed::default();
            return;
        }
        let (has_counted, mark): (bool, Mark) =
            (self.local.custody.not_at_hub.is_some(), self.local.custody.next_mark());
        let unconfirmed = self.local.custody.not_at_hub.get_or_insert_with(Unconfirmed::default);
        for unconfirmed in [&mut *unconfirmed, &mut self.local.custody.doubtful] {
            unconfirmed.retain(|key| self.local.border.sends(key.collection()));
        }
        let counted = std::mem::replace(&mut self.hub.counted, self.local.border.sent_hash());
        if has_counted && [0, self.hub.counted].contains(&counted) {
            return;
        }
        // Of the list of the previous process, only the hash is known.
        let was_counted = |key: &Key| has_counted && !before.sends_all() && before.sends(key.collection());
        let is_new = |key: &Key| self.local.border.sends(key.collection()) && !was_counted(key);
        unconfirmed.add_undated(self.local.replica.keys().filter(is_new), self.local.replica.wall_and_newest(), mark);
    }

    /// A hash of the rows and deletes, unless some are in doubt, and in the lower half one of the counted collections.
    pub(super) fn not_at_hub_basis(&self) -> u128 {
        let Local { replica, custody, .. } = &self.local;
        let rows = || replica.index.root() as u64 ^ replica.deletes.summary(Bucket::ROOT, None).0;
        let rows = if custody.not_at_hub.is_some() && custody.doubtful.is_empty() { rows() } else { 0 };
        u128::from(rows) << 64 | u128::from(self.hub.counted)
    }

    /// The writes of the site that the hub has not confirmed, and the number of nodes between this one and the hub.
    pub(super) fn not_at_hub(&self) -> Option<(UnsentWrites, Option<u8>)> {
        let unconfirmed = self.local.custody.not_at_hub.as_ref().filter(|_| self.local.border.place.is_some())?;
        let obstacle = self.common_obstacle(self.neighbours.values().filter(|neighbour| neighbour.is_hub()));
        if obstacle != Some(Obstacle::Offline) {
            return Some((unconfirmed.count(obstacle), self.sync_active.then_some(0)));
        }
        let reports = self.neighbours.values().filter(|it| it.obstacle().is_none()).filter_map(|it| it.hub_report());
        let connected = reports.filter_map(|report| Some((report.hops.filter(|hops| *hops < MAX_HOPS)?, report)));
        Some(match connected.min_by_key(|(hops, _)| *hops) {
            Some((hops, report)) if report.unsent.documents > 0 => (report.unsent, Some(hops + 1)),
            Some((hops, _)) => (unconfirmed.count(None), Some(hops + 1)),
            None => (unconfirmed.count(obstacle), None),
        })
    }

    pub(super) fn apply_hub_report(&mut self, peer: &PeerId) {
        let is_counting = self.local.custody.not_at_hub.as_ref().is_some_and(|unconfirmed| !unconfirmed.is_empty());
        let Some(neighbour) = self.neighbours.get(peer).filter(|_| is_counting) else { return };
        let report = neighbour.hub_report().filter(|report| report.root == subject(&self.local, neighbour));
        if let Some((report, unconfirmed)) = report.zip(self.local.custody.not_at_hub.as_mut()) {
            // The report rests on earlier receipts, which a restored hub may have disproved.
            let hubs: Vec<&Neighbour> = self.neighbours.values().filter(|it| it.is_hub()).collect();
            let refused = |key: &Key| hubs.iter().any(|hub| hub.has_refused_by_policy(key));
            unconfirmed.confirm_before(
                report.stored_before.unwrap_or(Duration::MAX),
                neighbour.flow().shared(),
                refused,
            );
        }
    }

    /// Applies the reports of the other nodes in the site, and queues new ones, if anything has changed.
    pub(super) fn exchange_hub_reports(&mut self) {
        let Some(summary) = self.hub_summary() else { return self.hub.due = None };
        let (is_same, at) = self.hub.reported.map_or((false, None), |(last, at)| (last == summary, Some(at)));
        let due = at.map_or(Duration::ZERO, |at| at + if is_same { REPEAT_INTERVAL } else { REPORT_INTERVAL });
        self.hub.due = Some(due);
        if self.local.uptime < due {
            return;
        }
        // Siblings rely on the report, so a row in doubt counts until the hub or one of them confirms it.
        let doubtful = std::mem::take(&mut self.local.custody.doubtful);
        if let Some(unconfirmed) = &mut self.local.custody.not_at_hub {
            unconfirmed.append(doubtful);
        }
        let siblings = self.neighbours.iter().filter(|(_, neighbour)| neighbour.is_sibling());
        let siblings: Vec<PeerId> = siblings.map(|(peer, _)| *peer).collect();
        siblings.iter().for_each(|peer| self.apply_hub_report(peer));
        let Some(summary @ (_, stored_before, (unsent, hops), _)) = self.hub_summary() else { return };
        (self.hub.reported, self.hub.due) =
            (Some((summary, self.local.uptime)), Some(self.local.uptime + REPEAT_INTERVAL));
        for neighbour in self.neighbours.values_mut().filter(|neighbour| neighbour.is_sibling()) {
            neighbour.report_hub(HubReport { root: subject(&self.local, neighbour), stored_before, hops, unsent });
        }
    }

    /// None unless this node is in a site with other nodes.
    fn hub_summary(&self) -> Option<Summary> {
        let oldest = self.local.custody.not_at_hub.as_ref()?.oldest();
        let siblings = self.neighbours.values().filter(|neighbour| neighbour.is_sibling());
        let connections = siblings.map(|neighbour| neighbour.conn().0 as usize + 1).fold(0, usize::wrapping_add);
        (connections > 0).then_some((self.local.replica.index.root(), oldest, self.not_at_hub()?, connections))
    }
}

/// A digest of all that a report to or from `neighbour` is about. The root alone leaves out collected deletes.
fn subject(local: &Local, neighbour: &Neighbour) -> Digest {
    let (deletes, _) = local.replica.deletes.summary(Bucket::ROOT, neighbour.flow().shared());
    neighbour.shared_root(local) ^ Digest::from(deletes ^ local.border.sent_hash())
}

//! The nodes of a site send each other [reports](HubReport) of the writes that have not reached the hub.
//!
//! A report is a receipt of the hub at second hand: it counts if its sender has exactly the same rows and deletes, and
//! sends the same collections. Any node can therefore take over the connection during an outage, and continue the count.

use super::neighbours::Neighbours;
use crate::base::ids::{Key, PeerId};
use crate::custody::{RowFilter, Unconfirmed};
use crate::neighbour::Neighbour;
use crate::neighbour::local::Local;
use crate::policies::access::Place;
use crate::sync::digest::{Bucket, Digest};
use crate::sync::frame::{HubReport, MissingRows};
use crate::sync::unsent::{Obstacle, UnsentWrites};
use std::collections::BTreeSet;
use std::time::Duration;

/// Shortest time between two reports, and the time after which an unchanged one is repeated.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// Most nodes between one that shows a report and the hub. It ends a loop of reports after the connection is gone.
const MAX_HOPS: u8 = 4;

/// Every report names this many missing rows. It names more only to a sibling that counts too many, up to the limit
/// for its link.
const ALWAYS_NAMED: usize = 32;
const MAX_NAMED_THIN: usize = 1 << 10;
const MAX_NAMED: usize = 1 << 18;

/// Decides when this node reports to its siblings.
#[derive(Debug, Default)]
pub(super) struct HubReports {
    last_report: Option<LastReport>,
    /// The uptime of the next reports. None while there is no sibling to report to.
    due: Option<Duration>,
    /// Whether a sibling has reported since then that it counts too many rows.
    is_wanted: bool,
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
    /// How many rows this node counts, and a sum over the losses of the hub.
    counted: usize,
    losses: u64,
    backlog: HubBacklog,
    /// A sum over the connections to siblings. It changes with them, so that a new one soon gets a report.
    connections: u64,
}

/// The writes of a site that wait for its hub, and how far the hub is from this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HubBacklog {
    /// The writes of the site that the hub has not confirmed.
    pub(super) unsent: UnsentWrites,
    /// The number of nodes between this one and the hub. None: it knows of no connection.
    hops: Option<u8>,
}

impl HubReports {
    pub(super) const fn deadline(&self) -> Option<Duration> {
        self.due
    }

    /// `peer` has sent a report.
    pub(super) fn on_report(&mut self, peer: &PeerId, local: &mut Local, neighbours: &Neighbours) {
        apply_report(peer, local, neighbours);
        if let Some(sibling) = neighbours.get(peer)
            && let Some(not_at_hub) = local.custody.not_at_hub()
        {
            self.is_wanted |= counts_more(local, sibling, count_shared(not_at_hub, sibling));
        }
    }

    /// Applies the reports of the other nodes in the site, and queues new ones, if that is due.
    pub(super) fn exchange(&mut self, local: &mut Local, neighbours: &mut Neighbours) {
        let Some(summary) = site_summary(local, neighbours) else {
            // There is no sibling to report to.
            self.due = None;
            return;
        };
        let due = match &self.last_report {
            None => Duration::ZERO,
            Some(last) if last.summary == summary && !self.is_wanted => last.sent_at + REPEAT_INTERVAL,
            // Changes are rate-limited, so that a burst of writes costs one report.
            Some(last) => last.sent_at + REPORT_INTERVAL,
        };
        self.due = Some(due);
        if local.uptime < due {
            return;
        }

        // The last reports may match the rows here only now.
        let mut siblings = Vec::new();
        for (peer, neighbour) in neighbours.iter() {
            if neighbour.is_sibling() {
                siblings.push(*peer);
            }
        }
        for peer in &siblings {
            apply_report(peer, local, neighbours);
        }
        self.send(local, neighbours);
    }

    /// Queues a report of the present count for each sibling.
    fn send(&mut self, local: &Local, neighbours: &mut Neighbours) {
        let Some(summary) = site_summary(local, neighbours) else { return };
        self.last_report = Some(LastReport { summary, sent_at: local.uptime });
        self.due = Some(local.uptime + REPEAT_INTERVAL);
        self.is_wanted = false;
        let Some(not_at_hub) = local.custody.not_at_hub() else { return };
        let HubBacklog { unsent, hops } = summary.backlog;
        let stored_before = if not_at_hub.is_empty() { None } else { Some(Duration::ZERO) };
        for neighbour in neighbours.values_mut() {
            if neighbour.is_sibling() {
                let root = subject(local, neighbour);
                let missing = neighbour.names_commits().then(|| missing_rows(local, not_at_hub, neighbour));
                neighbour.report_hub(HubReport { root, stored_before, hops, unsent, missing });
            }
        }
    }
}

/// What this node shows about its site. None unless this node belongs to a site.
pub(super) fn backlog(local: &Local, neighbours: &Neighbours) -> Option<HubBacklog> {
    let Some(Place::Site(_)) = local.border.place else {
        // A count from the ledger is not shown before the border confirms that this node is in a site.
        return None;
    };
    let own = local.custody.not_at_hub()?;
    let obstacle = neighbours.obstacle_of_hubs();
    if obstacle != Some(Obstacle::Offline) {
        // This node is connected to the hub, or its sync is off. Either way it knows the reason best.
        let hops = if neighbours.is_sync_active() { Some(0) } else { None };
        return Some(HubBacklog { unsent: own.count(obstacle), hops });
    }
    let Some(nearest) = nearest_to_hub(neighbours) else {
        return Some(HubBacklog { unsent: own.count(obstacle), hops: None });
    };
    if nearest.unsent.documents > 0 {
        // The node with the connection gets the hub's receipts, and knows why some are missing.
        return Some(nearest);
    }
    // Writes of this node may not have reached that one yet. The site is not offline, so they are in transit.
    Some(HubBacklog { unsent: own.count(None), hops: nearest.hops })
}

/// What the sibling that is nearest to the hub reports, with the hops from this node.
fn nearest_to_hub(neighbours: &Neighbours) -> Option<HubBacklog> {
    let mut nearest = None;
    let mut fewest_hops = MAX_HOPS;
    for neighbour in neighbours.values() {
        // Writes do not reach the hub through a sibling that stores nothing.
        if neighbour.obstacle().is_some() {
            continue;
        }
        if let Some(report) = neighbour.hub_report()
            && let Some(hops) = report.hops
            && hops < fewest_hops
        {
            fewest_hops = hops;
            nearest = Some(HubBacklog { unsent: report.unsent, hops: Some(hops + 1) });
        }
    }
    nearest
}

/// Counts the writes as stored at the hub that the last report of `peer` confirms.
fn apply_report(peer: &PeerId, local: &mut Local, neighbours: &Neighbours) {
    let Some(sibling) = neighbours.get(peer) else { return };
    let Some(report) = sibling.hub_report() else { return };
    if let Some(missing) = &report.missing {
        local.custody.on_hub_losses(&missing.losses, &local.border, &local.replica);
    }
    if local.custody.not_at_hub().is_none_or(Unconfirmed::is_empty) {
        return;
    }
    let Some(hashes) = named_rows(report, &local.custody.hub_losses()) else { return };
    if report.root != subject(local, sibling) {
        // The sibling has other rows or deletes, or sends other collections, so it does not count the same writes.
        return;
    }
    // The report rests on earlier receipts, which a restored hub may have disproved. So what the hub has refused
    // stays counted.
    let hubs = neighbours.hubs();
    if hubs.clone().any(Neighbour::has_unlisted_refusals) {
        return;
    }
    let refused: BTreeSet<Key> = hubs.flat_map(Neighbour::refused_by_policy).cloned().collect();
    let hashes = hashes.to_vec();
    let rows = RowFilter::new(move |key, _| hashes.binary_search(&key.short_hash()).is_err() && !refused.contains(key));
    local.custody.accept_from_sibling(*peer, sibling.flow().shared().cloned(), rows, &local.replica);
}

/// None unless this node is in a site with other nodes.
fn site_summary(local: &Local, neighbours: &Neighbours) -> Option<SiteSummary> {
    let counted = local.custody.not_at_hub()?.len();
    let mut has_sibling = false;
    let mut connections: u64 = 0;
    for neighbour in neighbours.values() {
        if neighbour.is_sibling() {
            has_sibling = true;
            // One more than its number, so that connection 0 changes the sum too.
            connections = connections.wrapping_add(neighbour.conn().0 + 1);
        }
    }
    if !has_sibling {
        return None;
    }
    let losses = local.custody.hub_losses().into_iter().fold(0, u64::wrapping_add);
    Some(SiteSummary {
        root: local.replica.index.root(),
        counted,
        losses,
        backlog: backlog(local, neighbours)?,
        connections,
    })
}

/// A digest of all that a report to or from `neighbour` is about. The root alone leaves out collected deletes.
fn subject(local: &Local, neighbour: &Neighbour) -> Digest {
    let deletes = neighbour.deletes_in(neighbour.flow().shared(), &local.replica).short_digest(Bucket::ROOT);
    neighbour.shared_root(local) ^ Digest::from(deletes ^ local.border.sent_hash())
}

/// The hashes of all rows for which the sender of `report` has no receipt. None if it does not name them, or if its
/// receipts may be from before one of the `losses` of the hub.
fn named_rows<'a>(report: &'a HubReport, losses: &[u64]) -> Option<&'a [u32]> {
    match &report.missing {
        Some(missing) if missing.losses == losses => missing.hashes.as_deref(),
        // An earlier release names no rows and knows no losses. But while it is connected, it finds them by itself.
        None if report.stored_before.is_none() && (losses.is_empty() || report.hops == Some(0)) => Some(&[]),
        Some(_) | None => None,
    }
}

fn missing_rows(local: &Local, not_at_hub: Unconfirmed<'_>, sibling: &Neighbour) -> MissingRows {
    let count = count_shared(not_at_hub, sibling);
    let most = if sibling.has_thin_link() { MAX_NAMED_THIN } else { MAX_NAMED };
    let mut missing = MissingRows { count, losses: local.custody.hub_losses(), hashes: None };
    if (count <= ALWAYS_NAMED || (count <= most && counts_more(local, sibling, count)))
        && let Some(keys) = not_at_hub.all_within(sibling.flow().shared())
    {
        missing.hashes.insert(keys.map(Key::short_hash).collect()).sort_unstable();
    }
    missing
}

/// How many of the counted rows `sibling` shares with this node. Of very many, it may share fewer.
fn count_shared(not_at_hub: Unconfirmed<'_>, sibling: &Neighbour) -> usize {
    match sibling.flow().shared() {
        None => not_at_hub.len(),
        scope => not_at_hub.all_within(scope).map_or(not_at_hub.len(), Iterator::count),
    }
}

/// Whether `sibling` has the same rows as this node, and counts more than `count` of them.
fn counts_more(local: &Local, sibling: &Neighbour, count: usize) -> bool {
    let Some(report) = sibling.hub_report() else { return false };
    report.missing.as_ref().is_some_and(|missing| missing.count > count) && report.root == subject(local, sibling)
}

//! The reports of a gateway about the connections of its sites.

use peat_federation::{MAX_ANSWER_BYTES, Message as _};
use peat_node_core::access::{Origin, Place};
use peat_node_core::event::StorageFault;
use peat_node_core::timestamp::MAX_DRIFT;
use peat_node_messages::Svid;
use peat_node_service::handle::PeerDetail;
use peat_proto::membership::{SiteBudget, SiteClock, SiteLink, SiteLinks};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// A gateway reports its sites at least this often.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// And at most this often if only the use of their budgets has changed.
const BUDGET_INTERVAL: Duration = Duration::from_secs(10);

/// A message ends with the site that brings it to so many bytes.
const MESSAGE_BYTES: usize = MAX_ANSWER_BYTES / 4 * 3;

/// By the name of a site: the seconds by which its clock is ahead.
type Clocks = BTreeMap<String, i64>;

/// What one session has reported.
pub(super) struct LinkReports {
    /// The sites of the last report.
    sites: Option<BTreeMap<String, Reported>>,
    /// The sum of the figures of their budgets, and the time of that report.
    budgets: (u64, Instant),
    next_refresh: Instant,
    /// By site: its complete receipts at the last look. Under constant writes, only these show that it keeps up.
    receipts: BTreeMap<String, u64>,
    /// The messages of the last report that are yet to be sent.
    unsent: VecDeque<SiteLinks>,
}

/// What is reported at once when it changes.
#[derive(PartialEq, Eq)]
struct Reported {
    /// Whether the site has been up to date since the last refresh.
    up_to_date: bool,
    has_clone: bool,
    disk_full: bool,
    lacks_memory: bool,
    is_over_budget: bool,
    has_wrong_clock: bool,
}

impl LinkReports {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            sites: None,
            budgets: (0, now),
            next_refresh: now + REFRESH_INTERVAL,
            receipts: BTreeMap::new(),
            unsent: VecDeque::new(),
        }
    }

    /// The next message, if one is due. `observe` returns the peers, and the clocks that have kept sites out.
    pub(super) fn next(&mut self, observe: impl FnOnce() -> (Vec<PeerDetail>, Clocks)) -> Option<SiteLinks> {
        if self.unsent.is_empty() {
            let (peers, clocks) = observe();
            self.unsent = self.report(peers, clocks);
        }
        self.unsent.pop_front()
    }

    fn report(&mut self, peers: Vec<PeerDetail>, mut clocks: Clocks) -> VecDeque<SiteLinks> {
        let now = Instant::now();
        let is_due = self.next_refresh <= now;
        if is_due {
            self.next_refresh = now + REFRESH_INTERVAL;
        }
        let has_refusals = !clocks.is_empty();
        let links = self.observe(peers, &mut clocks, is_due);

        let mut sites = BTreeMap::new();
        let mut budgets: u64 = 0;
        for (name, &SiteLink { up_to_date, has_clone, disk_full, lacks_memory, budget, .. }) in &links {
            let SiteBudget { stored_bytes, limit_bytes, over: is_over_budget } = budget.unwrap_or_default();
            budgets = budgets.wrapping_add(stored_bytes).wrapping_add(limit_bytes.rotate_left(32));
            let has_wrong_clock = clocks.contains_key(name);
            let reported = Reported { up_to_date, has_clone, disk_full, lacks_memory, is_over_budget, has_wrong_clock };
            sites.insert(name.clone(), reported);
        }
        let is_changed = self.sites.replace(sites) != self.sites;
        let has_other_budgets = budgets != self.budgets.0 && now >= self.budgets.1 + BUDGET_INTERVAL;
        if !(is_changed || is_due || has_refusals || has_other_budgets) {
            return VecDeque::new();
        }
        self.budgets = (budgets, now);
        messages(links, clocks)
    }

    /// The connections of the sites among `peers`. Corrects `clocks` by what these sites report.
    fn observe(&mut self, peers: Vec<PeerDetail>, clocks: &mut Clocks, is_due: bool) -> BTreeMap<String, SiteLink> {
        let earlier = std::mem::take(&mut self.receipts);
        let mut links = BTreeMap::new();
        for PeerDetail { view, link, has_clone, contact, .. } in peers {
            let Some(link) = link else { continue };
            let name = match link.certificate {
                Some(svid) if svid.is_of_member() => contact.name,
                Some(Svid { origin: Origin::Other { place: Place::Site(name), .. }, .. }) => name.into(),
                Some(_) | None => continue,
            };
            match view.clock_offset {
                Some(offset) if offset.unsigned_abs() > MAX_DRIFT.as_secs() => clocks.insert(name.clone(), offset),
                Some(_) | None => clocks.remove(&name),
            };
            let disk_full = view.disk_fault == Some(StorageFault::DiskFull);
            let is_over_budget = view.budget.is_some_and(|budget| budget.is_over);
            let is_blocked = disk_full || view.lacks_memory || is_over_budget;
            let reported = self.sites.as_ref().and_then(|sites| sites.get(&name));
            let was_up_to_date = !is_due && !is_blocked && reported.is_some_and(|site| site.up_to_date);
            let has_receipt = !is_over_budget && view.complete_receipts > earlier.get(&name).copied().unwrap_or(0);
            self.receipts.insert(name.clone(), view.complete_receipts);
            let site = SiteLink {
                name: name.clone(),
                up_to_date: was_up_to_date || has_receipt || view.is_up_to_date && link.silent_for.is_none(),
                round_trip_ms: link.round_trip.unwrap_or_default().as_millis().try_into().unwrap_or(u32::MAX),
                backlog: view.backlog as u64,
                has_clone,
                disk_full,
                lacks_memory: view.lacks_memory,
                budget: view.budget.map(|it| SiteBudget {
                    stored_bytes: it.stored,
                    limit_bytes: it.limit,
                    over: it.is_over,
                }),
            };
            links.insert(name, site);
        }
        links
    }
}

/// Divides a report into ranges of names, which follow each other without a gap.
fn messages(mut links: BTreeMap<String, SiteLink>, clocks: Clocks) -> VecDeque<SiteLinks> {
    let names: BTreeSet<String> = links.keys().chain(clocks.keys()).cloned().collect();
    let mut messages = VecDeque::new();
    let mut message = SiteLinks::default();
    let mut bytes = 0;
    for name in names {
        if let Some(link) = links.remove(&name) {
            bytes += link.encoded_len();
            message.sites.push(link);
        }
        if let Some(&offset_seconds) = clocks.get(&name) {
            let clock = SiteClock { name: name.clone(), offset_seconds };
            bytes += clock.encoded_len();
            message.wrong_clocks.push(clock);
        }
        if bytes >= MESSAGE_BYTES {
            messages.push_back(SiteLinks { until: name.clone(), ..message });
            message = SiteLinks { after: name, ..SiteLinks::default() };
            bytes = 0;
        }
    }
    messages.push_back(message);
    messages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_of_the_largest_hub_fits_messages_that_cover_all_names() {
        let names = (0..peat_federation::MAX_SITES).map(|number| format!("{number:063}"));
        let link = |name: String| (name.clone(), SiteLink { name, backlog: u64::MAX, ..SiteLink::default() });
        let messages = Vec::from(messages(names.clone().map(link).collect(), names.map(|name| (name, -1)).collect()));
        assert!(messages.iter().all(|message| message.encoded_len() < MAX_ANSWER_BYTES));
        assert!(messages.windows(2).all(|pair| pair[0].until == pair[1].after && !pair[0].until.is_empty()));
        assert!(messages[0].after.is_empty() && messages[messages.len() - 1].until.is_empty());
        assert_eq!(messages.iter().map(|message| message.sites.len()).sum::<usize>(), peat_federation::MAX_SITES);
    }
}

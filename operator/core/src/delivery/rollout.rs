//! Derives the order of each site from the reports of all.
//!
//! Every selected site fetches a release at once. Its wave decides only when it switches. `peat_waves` has the rules
//! for waves, halts, retries and the history.

use std::collections::BTreeSet;

use peat_crds::delivery::{Goal, PeatDeliveryStatus, SiteDelivery};
use peat_delivery::{Order, Phase, Release, Report, root};
use peat_waves::{History, Member, Outcome, Policy, Switch};

use super::release::for_sites;
pub use super::site::Site;
use super::spec::{Delivery, Labels};
use super::{report, restore, stored};

/// Seconds for which a site may take to report on an order, before its wave goes on without it.
const REPORT_TIMEOUT: u64 = 300;

/// A site that was seen within so many seconds counts as connected.
const RECENT_CONTACT: u64 = 10;

/// Most bytes of labels in an order.
const MAX_LABEL_BYTES: usize = 4096;

/// The message for a site that is in contact, and has let that time pass.
const NOT_REPORTING: &str = "it does not report: its PeatMesh needs spec.registry, and its operator must run";

/// The same for one that has lost contact, and does not count as away yet.
const OFFLINE: &str = "it is offline, and gets its order when it returns";

/// The message for a site that a change of its labels or of the selector has left out.
const NOT_SELECTED: &str = "it is no longer selected: it keeps its release, and follows no `deliver` or `undo`";

/// What follows from the reports.
#[derive(Debug, Default)]
pub struct Step {
    /// The orders that have changed.
    pub orders: Vec<Order>,
    /// The selected sites.
    pub rows: Vec<Row>,
    /// The sites that still serve a release, and are no longer selected.
    pub unselected: Vec<Row>,
    pub(super) lacks_members: bool,
    /// Whether the delivery comes from a backup, so that it has given no order.
    pub(super) is_restored: bool,
    /// A site whose order shows that.
    pub(super) ahead: Option<String>,
}

/// One site of a rollout.
#[derive(Debug)]
pub struct Row {
    /// Its name.
    pub site: String,
    /// For its PeatPeer.
    pub status: SiteDelivery,
    pub(super) is_away: bool,
    /// None before its wave.
    pub(super) outcome: Option<Outcome>,
}

/// A site, and the release that is rolled out.
struct Candidate<'a> {
    delivery: &'a Delivery,
    target: &'a Release,
    /// The ids of the mandatory releases that it has passed.
    passed: &'a BTreeSet<String>,
    site: Site<'a>,
    /// In milliseconds, like `now`.
    decision: Option<u64>,
    now: u64,
}

impl Delivery {
    /// Whether no site may switch. One edit may end a pause and name another release, which is not resolved yet.
    fn is_held(&self, status: &PeatDeliveryStatus) -> bool {
        self.is_paused || !self.is_resolved(status) || self.lacks_mandatory(status).is_some()
    }

    /// Advances the rollout in `status`. `now` is in milliseconds.
    pub fn advance(&self, status: &mut PeatDeliveryStatus, sites: &[Site<'_>], now: u64) -> Step {
        let is_edited = status.observed_generation != self.generation;
        let ahead = sites.iter().find(|site| !is_edited && restore::is_ahead(site, status));
        if self.is_restored || ahead.is_some() {
            let rows = sites.iter().filter_map(|site| self.row_as_reported(site, now)).collect();
            return Step { rows, is_restored: true, ahead: ahead.map(|site| site.name.to_owned()), ..Step::default() };
        }
        if is_edited || status.last_decision.is_none() {
            restore::record_decision(status, sites, now);
        }
        self.roll_out(status, sites, now)
    }

    fn roll_out(&self, status: &mut PeatDeliveryStatus, sites: &[Site<'_>], now: u64) -> Step {
        let Some(target) = status.release.as_ref().map(for_sites) else { return Step::default() };
        self.record_mandatory(status);
        // The target of each site is the present release, or the next mandatory one on its way there.
        let mut targets = Vec::new();
        for site in sites {
            let (passed, next) = self.progress_through_mandatory(status, site.order, site.report);
            targets.push((passed, next.map(for_sites)));
        }
        let decision = restore::last_decision(status);
        let candidates = sites.iter().zip(&targets).map(|(site, (passed, next))| Candidate {
            delivery: self,
            target: next.as_ref().unwrap_or(&target),
            passed,
            site: *site,
            decision,
            now,
        });
        if self.is_withdrawn {
            return withdraw(candidates);
        }
        let mut step = Step::default();
        let mut selected = Vec::new();
        for candidate in candidates {
            if self.selects(candidate.site.labels) && *candidate.target != target {
                step.orders.extend(candidate.change(candidate.order_of_mandatory(status)));
                step.rows.push(candidate.row_of_mandatory());
            } else if self.selects(candidate.site.labels) {
                selected.push(candidate);
            } else if candidate.site.order.is_some_and(|order| !order.withdrawn) {
                // A site that is no longer selected keeps what it has, and gets nothing more.
                step.orders.extend(candidate.change(Order::default()));
                step.unselected.extend(candidate.row_of_unselected());
            }
        }

        let mut rollout = stored::load(status);
        rollout.set_attempt(self.retry.cast_unsigned());
        // First the sites that an unfinished rollout has left behind, and then those with the least to fetch.
        selected.sort_by_key(|candidate| (!candidate.is_left_behind(&rollout.history), candidate.bytes_to_fetch()));
        let sizes: Vec<_> = self.waves.iter().map(|wave| wave.size).collect();
        // A pause also holds after the last wave: a new site then fetches the release, and does not switch.
        let policy = Policy { waves: &sizes, max_failures: self.max_failures, is_paused: self.is_held(status) };
        let members: Vec<_> = selected.iter().map(Candidate::member).collect();
        let placement = rollout.advance(&policy, &members, |failed| selected[failed].failure());
        stored::save(&rollout, status);

        for (candidate, wave) in selected.iter().zip(placement.waves) {
            step.orders.extend(candidate.change(candidate.order(wave, status)));
            step.rows.push(candidate.row(wave));
        }
        // A site that is offline still reports the refusals from before a correction.
        for row in &mut step.rows {
            row.status.refused_images.retain(|image| !self.includes(image));
        }
        step.rows.sort_by(|a, b| a.site.cmp(&b.site));
        step.lacks_members = placement.lacks_members;
        step
    }

    /// `now` is in milliseconds.
    fn is_away(&self, site: &Site<'_>, now: u64) -> bool {
        let now = now / 1000;
        let mut last_contact = site.last_seen;
        // A store-and-forward node may bring reports. One from a clock that is ahead says nothing.
        if let Some(report) = site.report
            && report.at <= now + REPORT_TIMEOUT
        {
            last_contact = last_contact.max(report.at);
        }
        now >= last_contact + self.away_after
    }

    /// The state that a site has reported, whichever order that answers.
    fn row_as_reported(&self, site: &Site<'_>, now: u64) -> Option<Row> {
        let status = report::row(site.report?);
        Some(Row { site: site.name.to_owned(), status, is_away: self.is_away(site, now), outcome: None })
    }
}

/// Withdraws the delivery from every site that has an order, selected or not. There are no waves.
fn withdraw<'a>(candidates: impl Iterator<Item = Candidate<'a>>) -> Step {
    let mut step = Step::default();
    for candidate in candidates {
        if candidate.site.order.is_some() {
            step.orders.extend(candidate.change(Order { withdrawn: true, ..Order::default() }));
            step.rows.push(candidate.row(None));
        }
    }
    step
}

impl Candidate<'_> {
    /// The report, if it is about the target.
    fn report(&self) -> Option<&Report> {
        self.site.report.filter(|report| report.release == self.target.id)
    }

    fn serving(&self) -> Option<&Release> {
        self.site.report?.serving.as_ref()
    }

    fn serves(&self, release: &Release) -> bool {
        self.serving().is_some_and(|serving| serving.id == release.id)
    }

    /// The most for a site that has not reported on the target.
    fn bytes_to_fetch(&self) -> u64 {
        self.report().map_or(u64::MAX, |report| report.missing)
    }

    /// The wave in which the hub ordered it to switch to the target.
    fn wave(&self) -> Option<usize> {
        match self.site.order {
            Some(order) if order.live.as_ref().is_some_and(|live| live.id == self.target.id) => Some(order.wave),
            // The hub has lost the order, and the report shows the switch.
            None if self.serves(self.target) => Some(0),
            _ => None,
        }
    }

    /// The release of its order, if that is not the target and the site has switched to it.
    fn earlier_release(&self) -> Option<&Release> {
        let live = self.site.order?.live.as_ref()?;
        (live.id != self.target.id && self.serves(live)).then_some(live)
    }

    /// Whether it serves an earlier release that has not passed all waves.
    fn is_left_behind(&self, history: &History<String>) -> bool {
        self.earlier_release().is_some_and(|release| !history.contains(&release.id))
    }

    /// The release that it is to serve until its wave.
    fn fallback(&self, status: &PeatDeliveryStatus) -> Option<Release> {
        let earlier = self.earlier_release();
        let history = status.completed_ids();
        let id = history.fallback(earlier.map(|release| &release.id))?;
        match status.completed_release(id) {
            Some(completed) => Some(for_sites(completed)),
            None => earlier.cloned(),
        }
    }

    fn is_away(&self) -> bool {
        self.delivery.is_away(&self.site, self.now)
    }

    fn outcome(&self) -> Outcome {
        let Some(report) = self.report() else { return Outcome::Sent };
        // Until it has switched, its order can be recalled.
        if !self.serves(self.target) {
            return Outcome::Sent;
        }
        // A failure from before a retry, or with a lock that lacked a signature, must not halt the rollout again.
        let is_last_try = report.retry == self.delivery.retry && self.serving() == Some(self.target);
        match report.phase {
            Phase::Failed if is_last_try => Outcome::Failed,
            Phase::Ready if report.soaked => Outcome::Passed,
            Phase::Staged | Phase::Applying | Phase::Ready if self.delivery.goal == Goal::Staged => Outcome::Passed,
            Phase::Fetching
            | Phase::NoSpace
            | Phase::Staged
            | Phase::Applying
            | Phase::Ready
            | Phase::Failed
            | Phase::Withdrawn => Outcome::Pending,
        }
    }

    /// The reason of a halt that it has caused.
    fn failure(&self) -> String {
        let message = self.report().map_or("", |report| &report.message);
        format!("{}: {message}", self.site.name)
    }

    /// Whether its order for the target, or for the withdrawal, is older than [`REPORT_TIMEOUT`].
    fn is_late(&self) -> bool {
        let Some(order) = self.site.order else { return false };
        let is_current = match order.newest() {
            Some(release) => !self.delivery.is_withdrawn && release.id == self.target.id,
            None => self.delivery.is_withdrawn,
        };
        // The generation is the time of the order.
        is_current && self.now >= order.generation.saturating_add(REPORT_TIMEOUT * 1000)
    }

    /// Whether its wave should wait for it.
    fn may_answer(&self) -> bool {
        if self.is_away() {
            return false;
        }
        let Some(report) = self.report() else {
            // It gets no place in a wave before it has reported, and keeps one only for a while.
            return self.wave().is_some() && !self.is_late();
        };
        // A person must help a site that lacks space, does not switch, or at which nothing applies it.
        let is_not_applied = report.phase == Phase::Staged && self.outcome() == Outcome::Pending;
        report.phase != Phase::NoSpace && report.blocker.is_none() && !is_not_applied
    }

    fn member(&self) -> Member {
        Member {
            is_online: self.may_answer(),
            selected_for: self.delivery.wave_for(self.site.labels),
            switch: self.wave().map(|wave| Switch { wave, outcome: self.outcome() }),
        }
    }

    /// Its order, without the names and the generation.
    fn order(&self, wave: Option<usize>, status: &PeatDeliveryStatus) -> Order {
        let mut order = Order {
            keep: status.rollback_target().map(|release| release.id.clone()),
            wave: wave.unwrap_or_default(),
            deadline: self.delivery.deadline,
            retry: self.delivery.retry,
            ..Order::default()
        };
        if wave.is_some() {
            order.live = Some(self.target.clone());
        } else {
            order.next = Some(self.target.clone());
            // Without `live` it keeps what it serves, also if its report of a switch is still on the way.
            if !self.delivery.is_held(status) {
                order.live = self.fallback(status);
            }
        }
        if status.rollout.as_ref().is_some_and(|rollout| rollout.complete) {
            // Nothing waits for a soak time any more, and the end of the waves is no reason for a new order.
            if let Some(old) = self.site.order
                && old.live == order.live
            {
                order.soak = old.soak;
            }
        } else if let Some(wave) = wave.and_then(|wave| self.delivery.waves.get(wave)) {
            order.soak = wave.soak;
        }
        order
    }

    /// Its order if the target is a mandatory release. That has passed all waves, so the site waits for none.
    fn order_of_mandatory(&self, status: &PeatDeliveryStatus) -> Order {
        let Delivery { deadline, retry, waves, .. } = self.delivery;
        let soak = waves.first().map_or(0, |wave| wave.soak);
        let order = Order { soak, deadline: *deadline, retry: *retry, ..Order::default() };
        match self.delivery.is_held(status) && !self.serves(self.target) {
            true => Order { next: Some(self.target.clone()), ..order },
            false => Order { live: Some(self.target.clone()), ..order },
        }
    }

    fn row_of_mandatory(&self) -> Row {
        let mut row = self.row(None);
        let cause = row.status.message.map(|message| format!(": {message}")).unwrap_or_default();
        row.status.message = Some(format!("it takes the mandatory release {} first{cause}", self.target.id));
        Row { outcome: (self.outcome() == Outcome::Failed).then_some(Outcome::Failed), ..row }
    }

    /// None if it serves nothing, as after another delivery has taken over.
    fn row_of_unselected(&self) -> Option<Row> {
        let mut row = self.delivery.row_as_reported(&self.site, self.now)?;
        if row.status.serving.is_none() || row.status.state == "Withdrawn" {
            return None;
        }
        "NotSelected".clone_into(&mut row.status.state);
        row.status.message = Some(NOT_SELECTED.to_owned());
        Some(row)
    }

    /// Its labels, as far as an order has space for them.
    fn variables(&self) -> Labels {
        let mut bytes = 0;
        let mut labels = Labels::new();
        for (key, value) in self.site.labels.iter() {
            bytes += key.len() + value.len();
            if bytes > MAX_LABEL_BYTES {
                break;
            }
            labels.insert(key.clone(), value.clone());
        }
        labels
    }

    /// The order to write, unless the site has it.
    fn change(&self, new: Order) -> Option<Order> {
        let generation = self.site.order.map_or(0, |old| old.generation);
        let has_variables = new.live.as_ref().is_some_and(|live| root::object_name(live.repository()).is_some());
        let new = Order {
            site: self.site.name.to_owned(),
            delivery: self.delivery.name.clone(),
            generation,
            decision: self.site.order.and_then(|old| old.decision),
            labels: if has_variables { self.variables() } else { Labels::new() },
            passed: self.passed.clone(),
            ..new
        };
        // After a restore of the hub, the site may know a later order, and would refuse this one.
        let mut known = self.site.report.map_or(0, |report| report.generation);
        // So may another delivery have, from which this one takes the repository.
        if new.newest().is_some() {
            known =
                known.max(self.site.report.and_then(|report| report.outranked_by).map_or(0, |it| it.saturating_add(1)));
        }
        let is_refused = self.site.report.is_some_and(|report| report.decision > new.decision);
        if self.site.order == Some(&new) && known <= generation && !is_refused {
            return None;
        }
        let generation = self.now.max(generation.max(known).saturating_add(1));
        Some(Order { generation, decision: self.decision, ..new })
    }

    /// The report, if it answers the order that withdraws the delivery.
    fn report_on_withdrawal(&self) -> Option<&Report> {
        let order = self.site.order?;
        self.site.report.filter(|report| order.withdrawn && order.generation == report.generation)
    }

    fn row(&self, wave: Option<usize>) -> Row {
        let report = if self.delivery.is_withdrawn { self.report_on_withdrawal() } else { self.report() };
        let is_away = self.is_away();
        let outcome = self.outcome();
        let reported = self.site.report.map(report::row).unwrap_or_default();
        let state = match report.map(|report| report.phase) {
            Some(Phase::Failed) if outcome == Outcome::Failed => "Failed".to_owned(),
            Some(Phase::Withdrawn) => "Withdrawn".to_owned(),
            _ if is_away => "Away".to_owned(),
            None => "Sent".to_owned(),
            // The failure is from an earlier try.
            Some(Phase::Failed) => "Applying".to_owned(),
            Some(Phase::Ready) if outcome != Outcome::Passed => "Soaking".to_owned(),
            Some(Phase::Staged) => reported.state.clone(),
            Some(phase) => format!("{phase:?}"),
        };
        let message = match report {
            Some(report) if !report.message.is_empty() => Some(report.message.clone()),
            None if !is_away && self.is_late() => {
                let is_connected = self.site.last_seen + RECENT_CONTACT >= self.now / 1000;
                Some(if is_connected { NOT_REPORTING } else { OFFLINE }.to_owned())
            }
            _ => None,
        };
        let status = SiteDelivery {
            name: self.delivery.name.clone(),
            state,
            wave: wave.and_then(|wave| (wave + 1).try_into().ok()),
            bytes_to_go: report.and_then(|report| report.missing.try_into().ok()).filter(|bytes| *bytes > 0),
            message,
            ..reported
        };
        Row { site: self.site.name.to_owned(), status, is_away, outcome: wave.is_some().then_some(outcome) }
    }
}

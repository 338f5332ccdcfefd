//! Derives the order of each site from the reports of all.
//!
//! Every selected site fetches a release at once. Its wave decides only when it switches.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use peat_crds::delivery::{Goal, PeatDeliveryStatus, RolloutStatus, SiteDelivery};
use peat_delivery::{Order, Phase, Release, Report};
use peat_waves::{Member, Outcome, Policy, State};

use super::release::for_sites;
use super::spec::{Delivery, Labels};

/// Seconds for which a site may take to report on an order, before its wave goes on without it.
const ANSWER_TIME: u64 = 300;

/// A cluster that the hub has admitted.
#[derive(Debug, Clone, Copy)]
pub struct Site<'a> {
    /// Its name.
    pub name: &'a str,
    /// Those of its PeatPeer.
    pub labels: &'a Labels,
    /// When it was last connected, in seconds.
    pub last_seen: u64,
    /// Its order for this delivery.
    pub order: Option<&'a Order>,
    /// Its last report on this delivery.
    pub report: Option<&'a Report>,
}

/// What follows from the reports.
#[derive(Debug, Default)]
pub struct Step {
    /// The orders that have changed.
    pub orders: Vec<Order>,
    /// The selected sites.
    pub rows: Vec<Row>,
    pub(super) lacks_members: bool,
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
struct Standing<'a> {
    delivery: &'a Delivery,
    target: &'a Release,
    site: Site<'a>,
    /// In milliseconds.
    now: u64,
}

impl Delivery {
    /// Whether no site may switch. One edit may end a pause and name another release, which is not resolved yet.
    fn is_held(&self, status: &PeatDeliveryStatus) -> bool {
        self.is_paused || !self.is_resolved(status)
    }

    /// Advances the rollout in `status`. `now` is in milliseconds.
    pub fn advance(&self, status: &mut PeatDeliveryStatus, sites: &[Site<'_>], now: u64) -> Step {
        let Some(release) = status.release.clone() else { return Step::default() };
        let target = &for_sites(&release);
        let standings = sites.iter().map(|site| Standing { delivery: self, target, site: *site, now });
        let (mut selected, others): (Vec<_>, Vec<_>) = standings
            .partition(|it| if self.is_withdrawn { it.site.order.is_some() } else { self.selects(it.site.labels) });
        // A site that is no longer selected keeps what it has, and gets nothing more.
        let idle = Order { withdrawn: self.is_withdrawn, ..Order::default() };
        let has_left = others.iter().filter(|it| it.site.order.is_some_and(|order| !order.withdrawn));
        let mut step = Step { orders: has_left.filter_map(|it| it.change(idle.clone())).collect(), ..Step::default() };
        if self.is_withdrawn {
            step.orders.extend(selected.iter().filter_map(|it| it.change(idle.clone())));
            step.rows = selected.iter().map(|it| it.row(None)).collect();
            return step;
        }
        // First the sites that an unfinished rollout has left behind, and then those with the least to fetch.
        let rank = |it: &Standing<'_>| (it.unfinished(status).is_none(), it.report().map_or(u64::MAX, |it| it.missing));
        selected.sort_by_key(rank);
        let mut rollout = status.rollout.take().unwrap_or_default();
        rollout.halted.take_if(|_| std::mem::replace(&mut rollout.retry, self.retry) != self.retry);
        let wave = usize::try_from(rollout.wave - 1).unwrap_or_default();
        let state = State { wave, is_halted: rollout.halted.is_some(), is_complete: rollout.complete };
        let sizes: Vec<_> = self.waves.iter().map(|(size, ..)| *size).collect();
        let policy = Policy { waves: &sizes, max_failures: self.max_failures, is_paused: self.is_held(status) };
        let members: Vec<_> = selected.iter().map(Standing::member).collect();
        let plan = peat_waves::plan(&policy, state, &members);
        let failed = selected.iter().find(|it| it.wave().is_some() && it.outcome() == Outcome::Failed);
        let reason = failed.and_then(|it| Some(format!("{}: {}", it.site.name, it.report()?.message)));
        status.rollout = Some(RolloutStatus {
            wave: i32::try_from(plan.state.wave + 1).unwrap_or_default(),
            complete: plan.state.is_complete,
            halted: plan.state.is_halted.then(|| rollout.halted.or(reason).unwrap_or_default()),
            retry: self.retry,
        });
        if plan.state.is_complete && status.history.last().is_none_or(|last| last.id != release.id) {
            status.history = status.history.pop().into_iter().chain([release]).collect();
        }
        let mut waves: Vec<_> = selected.iter().map(Standing::wave).collect();
        plan.send.iter().for_each(|(index, wave)| waves[*index] = Some(*wave));
        plan.recall.iter().for_each(|index| waves[*index] = None);
        for (standing, wave) in selected.iter().zip(waves) {
            step.orders.extend(standing.change(standing.order(wave, status)));
            step.rows.push(standing.row(wave));
        }
        step.rows.sort_by(|a, b| a.site.cmp(&b.site));
        Step { lacks_members: plan.lacks_members, ..step }
    }
}

impl Standing<'_> {
    /// The report, if it is about the target.
    fn report(&self) -> Option<&Report> {
        self.site.report.filter(|report| report.release == self.target.id)
    }

    fn serving(&self) -> Option<&Release> {
        self.site.report?.serving.as_ref()
    }

    /// The wave in which the hub ordered it to switch. If that order is lost, its report shows the switch.
    fn wave(&self) -> Option<usize> {
        let (live, wave) =
            self.site.order.map_or_else(|| (self.serving(), 0), |order| (order.live.as_ref(), order.wave));
        live.filter(|live| live.id == self.target.id).map(|_| wave)
    }

    /// The release that it serves, if that has never passed all waves.
    fn unfinished(&self, status: &PeatDeliveryStatus) -> Option<&Release> {
        let live = self.site.order?.live.as_ref().filter(|live| live.id != self.target.id)?;
        let is_served = self.serving().is_some_and(|serving| serving.id == live.id);
        (is_served && status.history.iter().all(|old| old.id != live.id)).then_some(live)
    }

    fn is_away(&self) -> bool {
        let now = self.now / 1000;
        // A store-and-forward node may bring reports. One from a clock that is ahead says nothing.
        let reported = self.site.report.map(|report| report.at).filter(|at| *at <= now + ANSWER_TIME);
        now >= self.site.last_seen.max(reported.unwrap_or_default()) + self.delivery.away_after
    }

    fn outcome(&self) -> Outcome {
        let report = self.report().filter(|_| self.serving().is_some_and(|serving| serving.id == self.target.id));
        let Some(report) = report else { return Outcome::Sent };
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

    fn is_late(&self) -> bool {
        let awaited = (!self.delivery.is_withdrawn).then_some(&self.target.id);
        let order = self.site.order.filter(|order| order.newest().map(|release| &release.id) == awaited);
        order.is_some_and(|order| self.now >= order.generation.saturating_add(ANSWER_TIME * 1000))
    }

    fn member(&self) -> Member {
        let (wave, outcome) = (self.wave(), self.outcome());
        // A person must help a site that lacks space, or at which nothing applies the release.
        let is_held =
            |it: &Report| it.phase == Phase::NoSpace || it.phase == Phase::Staged && outcome == Outcome::Pending;
        let may_answer = self.report().map_or_else(|| wave.is_some() && !self.is_late(), |report| !is_held(report));
        Member {
            is_online: may_answer && !self.is_away(),
            selected_for: self.delivery.wave_for(self.site.labels),
            release: wave.map(|wave| (wave, outcome)),
        }
    }

    /// Its order, without the names and the generation.
    fn order(&self, wave: Option<usize>, status: &PeatDeliveryStatus) -> Order {
        let target = Some(self.target.clone());
        let (live, next) = match wave {
            Some(_) => (target, None),
            // It keeps what it serves, also if its report of a switch is still on the way.
            None if self.delivery.is_held(status) => (None, target),
            None => (self.unfinished(status).cloned().or_else(|| status.history.last().map(for_sites)), target),
        };
        let soak = if status.rollout.as_ref().is_some_and(|rollout| rollout.complete) {
            // Nothing waits for a soak time any more, and the end of the waves is no reason for a new order.
            self.site.order.filter(|old| old.live == live).map_or(0, |old| old.soak)
        } else {
            wave.and_then(|wave| self.delivery.waves.get(wave)).map_or(0, |(.., soak)| *soak)
        };
        let keep = status.rollback_target().map(|release| release.id.clone());
        Order { live, next, keep, wave: wave.unwrap_or_default(), soak, retry: self.delivery.retry, ..Order::default() }
    }

    /// The order to write, unless the site has it.
    fn change(&self, new: Order) -> Option<Order> {
        let generation = self.site.order.map_or(0, |old| old.generation);
        let new = Order { site: self.site.name.to_owned(), delivery: self.delivery.name.clone(), generation, ..new };
        // After a restore of the hub, the site may know a later order.
        let highest = generation.max(self.site.report.map_or(0, |report| report.generation));
        (self.site.order != Some(&new) || highest > generation)
            .then(|| Order { generation: self.now.max(highest.saturating_add(1)), ..new })
    }

    fn row(&self, wave: Option<usize>) -> Row {
        let has_order =
            |it: &&Report| self.site.order.is_some_and(|old| old.withdrawn && old.generation == it.generation);
        let report = if self.delivery.is_withdrawn { self.site.report.filter(has_order) } else { self.report() };
        let (is_away, outcome) = (self.is_away(), self.outcome());
        let state = match report.map(|report| report.phase) {
            Some(Phase::Failed) if outcome == Outcome::Failed => "Failed".to_owned(),
            Some(Phase::Withdrawn) => "Withdrawn".to_owned(),
            _ if is_away => "Away".to_owned(),
            None => "Sent".to_owned(),
            Some(Phase::Failed) => "Applying".to_owned(),
            Some(Phase::Ready) if outcome != Outcome::Passed => "Soaking".to_owned(),
            Some(phase) => format!("{phase:?}"),
        };
        let silence = "it does not report: its PeatMesh needs spec.registry, and its operator must run";
        let message =
            report.map(|it| it.message.clone()).or_else(|| (!is_away && self.is_late()).then(|| silence.into()));
        let time = |report: &Report| Timestamp::from_second(report.at.try_into().ok()?).ok().map(Time);
        let status = SiteDelivery {
            name: self.delivery.name.clone(),
            state,
            serving: self.serving().map(|serving| serving.id.clone()),
            wave: wave.and_then(|wave| (wave + 1).try_into().ok()),
            bytes_to_go: report.and_then(|report| report.missing.try_into().ok()).filter(|bytes| *bytes > 0),
            message: message.filter(|message| !message.is_empty()),
            reported_at: self.site.report.and_then(time),
        };
        Row { site: self.site.name.to_owned(), status, is_away, outcome: wave.map(|_| outcome) }
    }
}

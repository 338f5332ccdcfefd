//! The rows of the sites of a mesh, and their columns for deliveries.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use peat_crds::delivery::{Goal, SiteDelivery};
use peat_crds::{PeatDelivery, PeatPeer};
use peat_operator_core::federation::health;
use peat_operator_core::federation::site::live_connection;
use serde::Serialize;

use super::finding::{Problem, Problems};
use super::text::Text;
use super::tone::{Badge, Tone};
use crate::states;

/// A row of the table of sites.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Site {
    pub(super) name: Text,
    /// Each as `key=value`.
    labels: Vec<Text>,
    pub(super) state: Badge,
    /// Its finding, or else a delivery that fails there.
    pub(super) problem: Option<Problem>,
    /// Whether it counts as connected, although the operator should have confirmed or ended that by now.
    pub(super) is_overdue: bool,
    /// When the hub last saw it, in milliseconds since the Unix epoch.
    pub(super) seen_at: Option<i64>,
    /// The store that it is or was connected to.
    #[serde(skip)]
    pub(super) gateway: Option<Text>,
    unsent: Option<i64>,
    /// The documents that wait to be sent to it.
    waiting: Option<i64>,
    /// When it last had the same documents as its gateway.
    synced_at: Option<i64>,
    version: Option<Text>,
    deliveries: Vec<Progress>,
}

/// Where a site stands with a delivery.
#[derive(Debug, Serialize)]
pub(super) struct Progress {
    name: Text,
    state: Badge,
    serving: Option<Text>,
    pending: Option<Text>,
    applied: Option<Text>,
    message: Text,
}

/// The head of the column of a delivery.
#[derive(Debug, Serialize)]
pub(super) struct Column {
    name: Text,
    state: Badge,
    /// The sites that have reached the goal, such as `2/3`.
    sites: Option<Text>,
    message: Text,
}

/// The sites of one mesh, the worst first.
pub(super) fn rows(
    peers: &[&PeatPeer],
    deliveries: &[&PeatDelivery],
    problems: &Problems<'_>,
    now: &Time,
) -> Vec<Site> {
    let goals = BTreeMap::from_iter(deliveries.iter().map(|it| (it.name_any(), it.spec.goal)));
    let mut sites = Vec::from_iter(peers.iter().map(|peer| Site::new(peer, peers.len(), &goals, problems, now)));
    // The sort is stable, so equal sites stay in the order of their names.
    sites.sort_by_cached_key(Site::rank);
    sites
}

/// A column for each delivery, the worst first. There is one also for one that only the sites still name.
pub(super) fn columns(deliveries: &[&PeatDelivery], sites: &[Site], problems: &Problems<'_>) -> Vec<Column> {
    let mut columns = Vec::from_iter(deliveries.iter().map(|delivery| Column::new(delivery, problems)));
    let named = BTreeSet::from_iter(sites.iter().flat_map(|site| &site.deliveries).map(|progress| &progress.name));
    for name in named {
        if !columns.iter().any(|column| column.name == *name) {
            let state = Badge::new(Tone::Absent, "Unknown");
            let message = Text::new("its PeatDelivery is deleted, or you may not read it");
            columns.push(Column { name: name.clone(), state, sites: None, message });
        }
    }
    columns.sort_by_key(|column| column.state.tone);
    columns
}

impl Site {
    /// `count`: of the sites of its mesh.
    fn new(peer: &PeatPeer, count: usize, goals: &BTreeMap<String, Goal>, problems: &Problems<'_>, now: &Time) -> Self {
        let is_overdue = states::is_unconfirmed(peer, count, now);
        let is_present = live_connection(peer).is_some() && !is_overdue;
        let reports = peer.status.iter().flat_map(|status| &status.deliveries);
        let deliveries = Vec::from_iter(reports.map(|it| Progress::new(it, goals.get(&it.name).copied(), is_present)));
        let problem = problems.of("PeatPeer", &peer.metadata).or_else(|| deliveries.iter().find_map(Progress::failure));
        let state = states::site(peer, count, now);
        let tone = match (state.as_str(), &problem) {
            _ if !is_present => Tone::Absent,
            ("Connected", None) => Tone::Good,
            ("Connected", Some(_)) | (_, None) => Tone::Busy,
            (_, Some(_)) => Tone::Bad,
        };
        let connection = peer.status.as_ref().and_then(|status| status.connection.as_ref());
        Self {
            name: Text::new(&peer.name_any()),
            labels: peer.labels().iter().map(|(key, value)| Text::new(&format!("{key}={value}"))).collect(),
            state: Badge::new(tone, &state),
            problem,
            is_overdue,
            seen_at: connection.map(|last| last.last_seen.0.as_millisecond()),
            gateway: connection.map(|last| Text::new(&last.gateway)),
            unsent: states::unsent(peer),
            waiting: states::waiting(peer),
            synced_at: connection.and_then(|last| last.last_sync.as_ref()).map(|time| time.0.as_millisecond()),
            version: health::reported(peer).map(|health| Text::new(&health.version)),
            deliveries,
        }
    }

    /// Sorts faults before failed deliveries, those before warnings, and those before mere absence. Of absent sites,
    /// the longest absent comes first.
    fn rank(&self) -> (u8, Option<i64>) {
        let has_delivery = |tone| self.deliveries.iter().any(|progress| progress.state.tone == tone);
        let class = match (self.state.tone, self.problem.is_some()) {
            (Tone::Bad, _) => 0,
            (Tone::Absent, true) => 1,
            _ if has_delivery(Tone::Bad) => 2,
            (Tone::Busy, _) => 3,
            (Tone::Absent, false) => 4,
            (Tone::Good, _) if self.unsent > Some(0) || self.waiting > Some(0) => 5,
            (Tone::Good, _) if has_delivery(Tone::Busy) => 6,
            (Tone::Good, _) => 7,
        };
        // One that was never seen comes after those that have gone.
        let absent_since = (self.state.tone == Tone::Absent).then(|| self.seen_at.unwrap_or(i64::MAX));
        (class, absent_since)
    }
}

impl Progress {
    /// `is_present`: whether the report is current. That of an absent site is never green.
    pub(super) fn new(delivery: &SiteDelivery, goal: Option<Goal>, is_present: bool) -> Self {
        let tone = match delivery.state.as_str() {
            "Failed" | "NoSpace" | "Blocked" => Tone::Bad,
            _ if !is_present => Tone::Absent,
            "Away" | "NotSelected" | "Withdrawn" => Tone::Absent,
            // Pods that need those images cannot start.
            _ if !delivery.refused_images.is_empty() => Tone::Busy,
            "Ready" => Tone::Good,
            "Staged" if goal == Some(Goal::Staged) => Tone::Good,
            _ => Tone::Busy,
        };
        Self {
            name: Text::new(&delivery.name),
            state: Badge::new(tone, &delivery.state),
            serving: delivery.serving.as_deref().map(Text::new),
            pending: delivery.pending.as_deref().map(Text::new),
            applied: delivery.applied.as_deref().map(Text::new),
            message: Text::new(&states::notes(delivery)),
        }
    }

    fn failure(&self) -> Option<Problem> {
        let text = || Text::new(&format!("delivery {}: {}", self.name.as_str(), self.state.text.as_str()));
        (self.state.tone == Tone::Bad).then(|| Problem { reason: "DeliveryFailed", text: text() })
    }
}

impl Column {
    fn new(delivery: &PeatDelivery, problems: &Problems<'_>) -> Self {
        let (reason, message) = states::delivery(delivery);
        let tone = match reason {
            _ if problems.of("PeatDelivery", &delivery.metadata).is_some() => Tone::Bad,
            "Complete" => Tone::Good,
            "Withdrawn" | "Unknown" => Tone::Absent,
            _ => Tone::Busy,
        };
        Self {
            name: Text::new(&delivery.name_any()),
            state: Badge::new(tone, reason),
            sites: delivery.status.as_ref().and_then(|status| status.sites.as_deref()).map(Text::new),
            message: Text::new(message),
        }
    }
}

//! The report of a site on one delivery. It crosses the link, so it changes only when the hub needs to know.

use k8s_openapi::jiff::Timestamp;
use peat_delivery::link::Facts;
use peat_delivery::{Name, Phase, Report};
use serde_json::Value;

use super::appliers::{self, Object, Outcome};
use crate::conditions::NewCondition;

/// The condition of a site's PeatMesh that sums up its reports.
pub const RELEASES_HEALTHY: &str = "ReleasesHealthy";

/// Longest message in bytes.
const MAX_MESSAGE: usize = 500;

/// Progress is worth a report after so many seconds and bytes.
const PROGRESS: [(u64, u64); 2] = [(10, 256 << 10), (600, 0)];

/// Whether the report is about the release that the site serves, and so depends on Flux or Argo CD.
pub fn is_served(Facts { order, serving, .. }: &Facts) -> bool {
    serving.as_ref().is_some_and(|serving| order.newest().is_none_or(|newest| newest.id == serving.id))
}

/// Whether the objects of Flux and Argo CD have yet to be asked to try the release.
pub fn is_new(facts: &Facts, old: Option<&Report>) -> bool {
    let is_same = |old: &Report| old.serving.as_ref().is_some_and(|serving| serving.id == old.release);
    old.is_none_or(|old| !is_same(old) || old.serving != facts.serving || old.retry != facts.order.retry)
}

/// The report if it is to be written, and the objects to annotate before that. `objects`: the error says why they
/// cannot be read.
pub fn next<'a>(
    facts: &Facts,
    old: Option<&Report>,
    objects: Result<&'a [Object], &str>,
    now: Timestamp,
) -> (Option<Report>, Vec<(&'a Object, Value)>) {
    let (Facts { order, serving, .. }, is_new) = (facts, is_new(facts, old));
    let plain = |phase, message: &str| Outcome { phase, message: message.to_owned(), wake: Vec::new() };
    let artifact = serving.as_ref().filter(|_| is_served(facts)).and_then(|it| Name::parse(&it.artifact, "").ok());
    let Outcome { mut phase, mut message, wake } = match (artifact, objects, &facts.obstacle) {
        (Some(artifact), Ok(objects), _) => appliers::read(objects, &artifact, is_new, now),
        (Some(_), Err(error), _) => plain(Phase::Staged, error),
        (None, ..) if order.newest().is_none() => plain(Phase::Withdrawn, ""),
        (None, _, Some(obstacle)) => plain(Phase::NoSpace, obstacle),
        (None, ..) => plain(if facts.is_staged { Phase::Staged } else { Phase::Fetching }, ""),
    };
    // Flux shows no result while it repeats its work at each interval.
    if let Some(old) = old.filter(|old| !is_new && phase == Phase::Applying && is_final(old.phase)) {
        (phase, message) = (old.phase, old.message.clone());
    }
    message.truncate(message.trim_end().len());
    message.truncate(message.floor_char_boundary(MAX_MESSAGE));
    // The hub ignores an older report on the same order, so this time never goes back.
    let at = old.filter(|old| old.generation == order.generation).map_or(0, |old| old.at);
    let at = at.max(now.as_second().unsigned_abs());
    let release = order.newest().or(serving.as_ref()).map(|release| release.id.clone()).unwrap_or_default();
    let same = old.filter(|old| old.phase == phase && old.release == release);
    let since = same.map_or(at, |old| old.since.min(at));
    let new = Report {
        site: order.site.clone(),
        delivery: order.delivery.clone(),
        generation: order.generation,
        retry: order.retry,
        release,
        serving: serving.clone(),
        phase,
        missing: if phase == Phase::Fetching || phase == Phase::NoSpace { facts.missing } else { 0 },
        message,
        since,
        soaked: phase == Phase::Ready && at - since >= order.soak,
        at,
    };
    (old.is_none_or(|old| is_news(&new, old)).then_some(new), wake)
}

/// Names the first delivery that waits for a person at the site.
pub fn condition<'a>(mut reports: impl Iterator<Item = &'a Report>) -> NewCondition {
    let Some(report) = reports.find(|report| matches!(report.phase, Phase::NoSpace | Phase::Failed)) else {
        return NewCondition::met(RELEASES_HEALTHY, "NoFault", "no delivery has failed or lacks space");
    };
    let reason = if report.phase == Phase::Failed { "Failed" } else { "NoSpace" };
    NewCondition::unmet(RELEASES_HEALTHY, reason, format!("delivery {}: {}", report.delivery, report.message))
}

const fn is_final(phase: Phase) -> bool {
    matches!(phase, Phase::Ready | Phase::Failed)
}

fn is_news(new: &Report, old: &Report) -> bool {
    let (age, moved) = (new.at.abs_diff(old.at), new.missing.abs_diff(old.missing));
    // Messages of Flux have durations and counts, which change with each attempt.
    let has_details = moved > 0 || new.message != old.message;
    let is_due = PROGRESS.iter().any(|(seconds, bytes)| age >= *seconds && moved >= *bytes);
    let words = |report: &Report| report.message.replace(|c: char| !c.is_alphabetic(), "");
    let has_new_cause = new.phase != Phase::Failed || words(new) != words(old);
    let is_first = old.missing == 0 && moved > 0 || has_new_cause && moved == 0 && age >= PROGRESS[0].0;
    *old != Report { missing: old.missing, message: old.message.clone(), at: old.at, ..new.clone() }
        || has_details && (is_due || is_first)
}

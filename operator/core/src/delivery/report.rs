//! The report of a site on one delivery. It crosses the link, so it changes only when the hub needs to know.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use peat_crds::delivery::SiteDelivery;
use peat_crds::mesh::status::UpgradeStatus;
use peat_delivery::link::{Facts, Held};
use peat_delivery::{Blocker, Consent, Name, Phase, Report};
use peat_waves::health::{self, Limits, Observation, Verdict};
use serde_json::Value;

use super::appliers::{self, Object, Outcome};
use super::footprint::Footprint;
use super::pods::{Health, LivePod};
use crate::conditions::NewCondition;

/// The condition of a site's PeatMesh that sums up its reports.
pub const RELEASES_HEALTHY: &str = "ReleasesHealthy";

/// The state of a site that has a release, and waits for its crew.
pub(super) const HELD: &str = "Held";

/// The message for a release that is applied, and has lost its pods. An autoscaler may do that, so it is no failure.
pub(super) const NO_PODS: &str = "it is applied, but none of its pods is left: its workloads are deleted, or scaled to zero. \
     Any other release creates deleted ones again";

/// Longest message in bytes.
const MAX_MESSAGE: usize = 500;

/// Progress is worth a report after so many seconds and bytes.
const PROGRESS: [(u64, u64); 2] = [(10, 256 << 10), (600, 0)];

/// A release counts as in use until it has been unused for so many seconds. Objects may be missing for a moment.
const UNUSED_TIME: u64 = 120;

/// A fault of a pod fails a release only when that has been applied for so many seconds. Until then, it may be a pod of
/// the previous release, or one that starts after a power cut.
const SETTLING_TIME: u64 = 60;

/// A release that has failed is ready again when no pod has crashed for so many seconds.
const RECOVERY_TIME: u64 = 120;

/// Most refused images in a report.
const MAX_REFUSED: usize = 3;

/// What the operator sees of its cluster.
#[derive(Debug, Clone, Copy)]
pub struct Cluster<'a> {
    /// Those of Flux and Argo CD, or why they cannot be read.
    pub objects: Result<&'a [Object], &'a str>,
    /// Those of all namespaces.
    pub pods: &'a [&'a LivePod],
    /// The images that the site's registry has refused.
    pub refused: &'a BTreeSet<String>,
    /// When the site may switch.
    pub consent: &'a Consent,
    /// For how many seconds it has watched the pods. No earlier time counts towards a soak or a deadline.
    pub watched_for: u64,
    /// How far the stores are with a new image.
    pub upgrade: Option<&'a UpgradeStatus>,
}

/// Whether the report is about the release that the site serves, and so depends on Flux or Argo CD.
pub fn is_served(Facts { order, serving, .. }: &Facts) -> bool {
    serving.as_ref().is_some_and(|serving| order.newest().is_none_or(|newest| newest.id == serving.id))
}

/// Whether the objects of Flux and Argo CD have yet to be asked to try the release.
pub fn is_new(facts: &Facts, old: Option<&Report>) -> bool {
    let is_same = |old: &Report| old.serving.as_ref().is_some_and(|serving| serving.id == old.release);
    old.is_none_or(|old| !is_same(old) || old.serving != facts.serving || old.retry != facts.order.retry)
}

/// The report if it is to be written, and the objects to patch before that.
pub fn next<'a>(
    facts: &Facts,
    old: Option<&Report>,
    cluster: Cluster<'a>,
    now: Timestamp,
) -> (Option<Report>, Vec<(&'a Object, Value)>) {
    let Facts { order, serving, .. } = facts;
    let is_new = is_new(facts, old);
    let Outcome { phase, message, wake } = outcome(facts, cluster.objects, is_new, now);
    // The hub ignores an older report on the same order, so this time never goes back.
    let at = old.filter(|old| old.generation == order.generation).map_or(0, |old| old.at);
    let mut new = Report {
        site: order.site.clone(),
        delivery: order.delivery.clone(),
        generation: order.generation,
        decision: order.decision,
        retry: order.retry,
        release: order.newest().or(serving.as_ref()).map(|release| release.id.clone()).unwrap_or_default(),
        serving: serving.clone(),
        phase,
        message,
        missing: if phase == Phase::Fetching || phase == Phase::NoSpace { facts.missing } else { 0 },
        at: at.max(now.as_second().unsigned_abs()),
        ..Report::default()
    };
    if order.newest().is_some() {
        new.outranked_by = facts.rival.as_ref().map(|rival| rival.generation);
    }
    if !is_served(facts) && phase != Phase::Withdrawn {
        let objection = cluster.consent.objection(&order.delivery, &new.release, now.as_second().unsigned_abs());
        if facts.misfit.is_some() {
            new.blocker = Some(Blocker::Platform);
        } else if let Some(objection) = objection {
            new.blocker = Some(Blocker::Crew);
            if phase == Phase::Staged {
                new.message = format!("{} waits: {objection}", new.release);
            }
        }
    }
    // Flux shows no result while it repeats its work at each interval.
    if let Some(old) = old.filter(|old| !is_new && phase == Phase::Applying && is_final(old.phase)) {
        new.phase = old.phase;
        new.message = old.message.clone();
    }
    let mut footprint = Footprint::default();
    for artifact in facts.held.iter().filter_map(|held| Name::parse(&held.release.artifact, "").ok()) {
        footprint.add(cluster.objects.unwrap_or_default(), &artifact);
    }
    let health = health(facts, &footprint, cluster, now.as_second().unsigned_abs());
    judge(&mut new, old, facts, &health, cluster.watched_for);
    new.refused = health.refused.into_iter().take(MAX_REFUSED).collect();
    add_use(&mut new, old, facts, &footprint, cluster);
    new.message.truncate(new.message.trim_end().len());
    new.message.truncate(new.message.floor_char_boundary(MAX_MESSAGE));
    (old.is_none_or(|old| is_news(&new, old)).then_some(new), wake)
}

/// What the stores say, and then Flux or Argo CD.
fn outcome<'a>(facts: &Facts, objects: Result<&'a [Object], &str>, is_new: bool, now: Timestamp) -> Outcome<'a> {
    let plain = |phase, message: &str| Outcome { phase, message: message.to_owned(), wake: Vec::new() };
    if is_served(facts)
        && let Some(release) = &facts.serving
        && let Ok(artifact) = Name::parse(&release.artifact, "")
    {
        return match objects {
            Ok(objects) => appliers::read(objects, &artifact, is_new, now),
            Err(error) => plain(Phase::Staged, error),
        };
    }
    if let Some(rival) = &facts.rival {
        plain(Phase::Withdrawn, &format!("delivery {} has taken over its repository or a Helm release", rival.delivery))
    } else if facts.order.newest().is_none() {
        plain(Phase::Withdrawn, "")
    } else if let Some(misfit) = &facts.misfit {
        plain(Phase::Staged, misfit)
    } else if let Some(obstacle) = &facts.obstacle {
        plain(Phase::NoSpace, obstacle)
    } else {
        plain(if facts.is_staged { Phase::Staged } else { Phase::Fetching }, "")
    }
}

/// That of the release that the site serves.
fn health(facts: &Facts, footprint: &Footprint<'_>, cluster: Cluster<'_>, now: u64) -> Health {
    let mut health = Health::default();
    let Some(served) = facts.held.iter().find(|held| Some(&held.release) == facts.serving.as_ref()) else {
        return health;
    };
    let other_charts = footprint.other_charts(cluster.objects.unwrap_or_default());
    for pod in cluster.pods.iter().filter(|pod| footprint.namespaces.contains(pod.namespace.as_str())) {
        if other_charts.iter().any(|release| pod.is_of(release)) {
            continue;
        }
        health.add_pulls(pod, cluster.refused);
        if pod.fingerprints(&facts.host).any(|image| served.images.contains(&image)) {
            health.add_state(pod, now);
        }
    }
    let is_served =
        |image: &str| Name::parse(image, &facts.host).is_ok_and(|it| served.images.contains(&it.fingerprint()));
    if let Some(upgrade) = cluster.upgrade.filter(|upgrade| is_served(&upgrade.image)) {
        health.add_upgrade(upgrade);
    }
    health
}

/// Corrects the phase by the state of the pods and by the deadline. Sets `since` and `soaked`.
fn judge(new: &mut Report, old: Option<&Report>, facts: &Facts, health: &Health, watched_for: u64) {
    let soak = facts.order.soak;
    let old = old.filter(|old| old.release == new.release);
    let at = new.at;
    // Flux may wait a whole deadline for a broken release. Its correction gets its own, from the time that Flux begins.
    let deadline = facts.order.deadline_or_default().saturating_mul(if is_queued(new) { 2 } else { 1 });
    let has_begun = old.is_some_and(is_queued) && !is_queued(new);
    // Once Flux has begun, the time in the queue no longer counts.
    let continued = if has_begun { None } else { old };
    let since = |phase| health::since(continued.filter(|old| old.phase == phase).map(|old| old.since), at);
    let age = at - since(new.phase);
    let watched = age.min(watched_for);
    let was_soaked = old.is_some_and(|old| old.soaked) && age >= soak;
    let had_failed = old.filter(|old| old.phase == Phase::Failed && !is_new(facts, Some(old)));
    let trouble = health.trouble(at.saturating_sub(soak));
    let time = Duration::from_secs(watched);
    let is_well = new.phase == Phase::Ready && trouble.is_none();
    // The deadline of a release that is applied begins when its soak should have ended.
    let limits = Limits::from_secs(soak, if new.phase == Phase::Ready { soak + deadline } else { deadline });
    let verdict = limits.verdict(if is_well { Observation::WellFor(time) } else { Observation::UnwellAfter(time) });
    let late = |cause: &str| format!("it is not ready after spec.progressDeadline: {cause}");
    let failure = match new.phase {
        // Pods often crash until the rest of their release has started.
        Phase::Applying if verdict == Verdict::Missed => Some(late(health.trouble(at).unwrap_or(&new.message))),
        Phase::Ready if health.fault.is_some() && watched >= SETTLING_TIME => health.fault.clone(),
        Phase::Ready if had_failed.is_some() && health.trouble(at.saturating_sub(RECOVERY_TIME)).is_some() => {
            had_failed.map(|old| old.message.clone())
        }
        Phase::Ready if !was_soaked && verdict == Verdict::Missed => trouble.map(|cause| late(cause)),
        Phase::Applying | Phase::Ready | Phase::Failed => None,
        Phase::Fetching | Phase::NoSpace | Phase::Staged | Phase::Withdrawn => None,
    };
    if let Some(message) = failure {
        new.phase = Phase::Failed;
        new.message = message;
    }
    new.since = since(new.phase);
    if new.phase == Phase::Ready {
        new.soaked = was_soaked && !health.is_upgrading || verdict == Verdict::Stable;
        if !new.soaked
            && let Some(cause) = trouble
        {
            new.message.clone_from(cause);
        }
        new.had_workload = health.has_workload || old.is_some_and(|old| old.had_workload);
        if new.had_workload && !health.has_workload {
            NO_PODS.clone_into(&mut new.message);
        }
    }
}

/// Whether Flux is still busy with the previous release, and so has not begun with the reported one.
fn is_queued(report: &Report) -> bool {
    report.phase == Phase::Applying && report.message.contains(appliers::BUSY)
}

/// Sets which releases are applied, in use, and last ready.
fn add_use(new: &mut Report, old: Option<&Report>, facts: &Facts, footprint: &Footprint<'_>, cluster: Cluster<'_>) {
    let newest =
        |has: &dyn Fn(&Held) -> bool| facts.held.iter().rfind(|held| has(held)).map(|it| it.release.id.clone());
    let of_revision = |revision: &&str| {
        let digest = &revision[revision.rfind("sha256:")?..];
        newest(&|held| held.release.artifact.ends_with(digest))
    };
    let applied: BTreeSet<String> = footprint.applied.iter().filter_map(of_revision).collect();
    // If objects differ, the release of the one that is behind.
    new.applied = facts.held.iter().map(|held| &held.release.id).find(|id| applied.contains(*id)).cloned();
    new.in_use = applied;
    new.in_use.extend(footprint.begun.iter().filter_map(of_revision));
    // A site reports on a withdrawn delivery for good, and that needs no look at each pod.
    if !facts.held.is_empty() {
        let images: BTreeSet<u32> = cluster.pods.iter().flat_map(|pod| pod.fingerprints(&facts.host)).collect();
        new.in_use.extend(images.iter().filter_map(|image| newest(&|held| held.images.contains(image))));
    }

    let is_held = |id: &String| facts.held.iter().any(|held| held.release.id == *id);
    let unused = old.iter().flat_map(|old| &old.in_use).filter(|id| is_held(id) && !new.in_use.contains(*id));
    let unused = Vec::from_iter(unused.cloned());
    let since = health::since(old.and_then(|old| old.unused_since), new.at);
    if cluster.objects.is_err() {
        new.in_use.extend(unused);
    } else if !unused.is_empty() && (new.at - since).min(cluster.watched_for) < UNUSED_TIME {
        new.in_use.extend(unused);
        new.unused_since = Some(since);
    }
    let last_ready = if new.soaked { Some(&new.release) } else { old.and_then(|old| old.last_ready.as_ref()) };
    new.last_ready = last_ready.filter(|id| is_held(id) && !facts.order.withdrawn).cloned();
    if new.phase == Phase::Withdrawn && new.message.is_empty() && !new.in_use.is_empty() {
        let ids = Vec::from_iter(new.in_use.iter().map(String::as_str)).join(", ");
        new.message = format!("the site keeps {ids} while Flux, Argo CD or a pod uses it");
    }
}

/// The row of a site in a table of deliveries, as far as the report decides it.
pub fn row(report: &Report) -> SiteDelivery {
    let state = match (report.phase, report.blocker) {
        (Phase::Ready, _) if !report.soaked => "Soaking".to_owned(),
        (Phase::Staged, Some(Blocker::Platform)) => "Blocked".to_owned(),
        (Phase::Staged, Some(Blocker::Crew)) => HELD.to_owned(),
        (phase, _) => format!("{phase:?}"),
    };
    let is_pending =
        report.phase != Phase::Withdrawn && report.serving.as_ref().is_none_or(|it| it.id != report.release);
    SiteDelivery {
        name: report.delivery.clone(),
        state,
        serving: report.serving.as_ref().map(|serving| serving.id.clone()),
        pending: is_pending.then(|| report.release.clone()),
        applied: report.applied.clone(),
        refused_images: report.refused.iter().take(MAX_REFUSED).cloned().collect(),
        wave: None,
        bytes_to_go: report.missing.try_into().ok().filter(|bytes| *bytes > 0),
        message: Some(report.message.clone()).filter(|message| !message.is_empty()),
        reported_at: report.at.try_into().ok().and_then(|at| Timestamp::from_second(at).ok()).map(Time),
    }
}

/// Names the first delivery that waits for a person at the site.
pub fn condition<'a>(reports: impl Iterator<Item = &'a Report>) -> NewCondition {
    let healthy = || NewCondition::met(RELEASES_HEALTHY, "NoFault", "no delivery has failed, or lacks space or images");
    reports.filter_map(fault_condition).next().unwrap_or_else(healthy)
}

/// The condition for a delivery that waits for a person at the site. Other deliveries have none.
fn fault_condition(report: &Report) -> Option<NewCondition> {
    let (reason, message) = match (report.phase, report.refused.first()) {
        (Phase::Failed, _) => ("Failed", report.message.clone()),
        (Phase::NoSpace, _) => ("NoSpace", report.message.clone()),
        _ if report.blocker == Some(Blocker::Platform) => ("Blocked", report.message.clone()),
        (_, Some(image)) => ("ImageRefused", format!("a pod uses {image}, which no release includes")),
        (_, None) => return None,
    };
    Some(NewCondition::unmet(RELEASES_HEALTHY, reason, format!("delivery {}: {message}", report.delivery)))
}

const fn is_final(phase: Phase) -> bool {
    matches!(phase, Phase::Ready | Phase::Failed)
}

fn is_news(new: &Report, old: &Report) -> bool {
    let age = new.at.abs_diff(old.at);
    let moved = new.missing.abs_diff(old.missing);
    let has_details = moved > 0 || new.message != old.message;
    let is_due = PROGRESS.iter().any(|(seconds, bytes)| age >= *seconds && moved >= *bytes);
    let has_new_cause = new.phase != Phase::Failed || words(new) != words(old);
    let is_first = old.missing == 0 && moved > 0 || has_new_cause && moved == 0 && age >= PROGRESS[0].0;
    *old != Report { missing: old.missing, message: old.message.clone(), at: old.at, ..new.clone() }
        || has_details && (is_due || is_first)
}

/// The letters of a report's message. Messages of Flux have durations and counts, which change with each attempt
/// although the cause is the same.
fn words(report: &Report) -> String {
    report.message.replace(|c: char| !c.is_alphabetic(), "")
}

//! What the dashboard shows, as a pure function of the objects of a cluster.
//!
//! It has no second opinion: findings come from [`crate::findings`], and states from [`crate::states`]. It copies single
//! fields and never whole objects, so annotations, environment variables and URLs of relays stay out.

mod finding;
mod mesh;
mod picture;
mod pod;
mod site;
#[cfg(test)]
mod tests;
mod text;
mod tone;

use jiff::Timestamp;
use serde::Serialize;

pub(crate) use self::finding::Source;
use self::finding::{Card, Problems};
use self::mesh::Mesh;
use self::text::{Text, number};
use self::tone::{Badge, Tone};
use crate::error::Error;
use crate::findings::{Finding, Verdict, document_formats, find, suspended_sites, unconfirmed_writes};
use crate::objects::{Objects, kind_names};
use crate::output::plural;
use crate::redacted;

/// The content of the page.
#[derive(Debug, Serialize)]
pub(crate) struct View {
    /// The context and the namespaces that it is about.
    subject: Text,
    /// The verdict of `check`, and then the numbers of sites and pods.
    totals: Vec<Badge>,
    /// Why the states may be wrong or incomplete. While there is a doubt, the page shows nothing in green.
    pub(crate) doubts: Vec<String>,
    findings: Vec<Card>,
    /// What `check` prints besides its findings.
    remarks: Vec<Text>,
    meshes: Vec<Mesh>,
}

impl View {
    pub(crate) fn new(mut objects: Objects, source: &Source, now: Timestamp) -> Self {
        for event in &mut objects.events {
            redacted::refusal(event);
        }
        let findings = find(&objects, now);
        let meshes = mesh::all(&objects, &Problems::new(&findings), source, now);
        let namespaces = objects.scope.as_ref().map_or_else(|| "all namespaces".into(), |it| format!("namespace {it}"));
        let subject =
            Vec::from_iter(source.context.iter().map(|name| format!("context {name}")).chain([namespaces])).join(" · ");
        let doubts = [forbidden(&objects), stopped_operator(&objects, &findings), overdue_sites(&meshes)];
        let doubts = Vec::from_iter(doubts.into_iter().flatten());
        let verdict = verdict(Verdict::of(&findings, &objects, now), &doubts, &meshes);
        Self {
            subject: Text::new(&subject),
            totals: totals(verdict, &objects, &meshes),
            doubts,
            findings: findings.iter().map(|finding| Card::new(finding, source)).collect(),
            remarks: remarks(&objects, now),
            meshes,
        }
    }
}

/// The verdict of `check`. "Nothing wrong" is a promise, so the page makes it only if nothing else on it disagrees.
fn verdict(verdict: Verdict, doubts: &[String], meshes: &[Mesh]) -> Badge {
    let has_troubled_site = meshes.iter().flat_map(|mesh| &mesh.sites).any(|site| site.problem.is_some());
    let tone = match verdict {
        Verdict::Findings(_) => Tone::Bad,
        Verdict::Incomplete | Verdict::MayLackWrites | Verdict::Suspended => Tone::Busy,
        Verdict::NothingWrong if meshes.is_empty() => return Badge::new(Tone::Absent, "no finding, and no mesh"),
        Verdict::NothingWrong if !doubts.is_empty() => return Badge::new(Tone::Busy, "no finding, but states are old"),
        Verdict::NothingWrong if has_troubled_site => return Badge::new(Tone::Busy, "no finding, but a release fails"),
        Verdict::NothingWrong => Tone::Good,
    };
    Badge::new(tone, &verdict.to_string())
}

fn totals(verdict: Badge, objects: &Objects, meshes: &[Mesh]) -> Vec<Badge> {
    let mut totals = vec![verdict];
    let sites = Vec::from_iter(meshes.iter().flat_map(|mesh| &mesh.sites));
    let connected = sites.iter().filter(|site| site.state.tone != Tone::Absent).count();
    let troubled = sites.iter().filter(|site| site.problem.is_some()).count();
    if !objects.is_known("peers") {
        totals.push(Badge::new(Tone::Absent, "sites unknown"));
    } else if !sites.is_empty() {
        totals.push(share(connected, sites.len(), "sites connected"));
    }
    match troubled {
        0 => {}
        1 => totals.push(Badge::new(Tone::Bad, "1 site needs attention")),
        _ => totals.push(Badge::new(Tone::Bad, &format!("{} sites need attention", number(troubled)))),
    }
    let pods = Vec::from_iter(meshes.iter().flat_map(|mesh| &mesh.pods));
    if !objects.is_known("pods") {
        totals.push(Badge::new(Tone::Absent, "pods unknown"));
    } else if !pods.is_empty() {
        totals.push(share(pods.iter().filter(|pod| pod.state.tone == Tone::Good).count(), pods.len(), "pods healthy"));
    }
    totals
}

/// Green only if the part is the whole.
fn share(part: usize, whole: usize, words: &str) -> Badge {
    let tone = if part == whole { Tone::Good } else { Tone::Absent };
    Badge::new(tone, &format!("{} of {} {words}", number(part), number(whole)))
}

fn forbidden(objects: &Objects) -> Option<String> {
    let kinds = objects.unreadable_in_scope();
    if kinds.is_empty() {
        return None;
    }
    let error = Error::Forbidden { kinds: kind_names(kinds), namespace: objects.scope.clone() };
    Some(format!("This page is incomplete, because {error}."))
}

/// Only the operator writes the states. Without it, they stay as they were.
fn stopped_operator(objects: &Objects, findings: &[Finding]) -> Option<String> {
    let is_missing = findings.iter().any(|it| ["OperatorMissing", "MeshWithoutOperator"].contains(&it.reason));
    let mut ready = objects.operators.iter().filter_map(|operator| operator.status.as_ref()?.ready_replicas);
    let is_stopped = !objects.operators.is_empty() && !ready.any(|replicas| replicas > 0);
    (is_missing || is_stopped).then(|| "No operator is ready, so the states of sites and pods may be old.".to_owned())
}

/// The sign of an operator that has stopped, for a user who may not look at the operator.
fn overdue_sites(meshes: &[Mesh]) -> Option<String> {
    let count = meshes.iter().flat_map(|mesh| &mesh.sites).filter(|site| site.is_overdue).count();
    let sites = plural(count, "site");
    (count > 0).then(|| format!("The operator is late in confirming the connection of {sites}. See whether it runs."))
}

fn remarks(objects: &Objects, now: Timestamp) -> Vec<Text> {
    let mut lines = unconfirmed_writes(objects, now);
    lines.extend(suspended_sites(objects));
    for Finding { objects, problem, hint, .. } in document_formats(objects) {
        lines.extend(objects.iter().map(|object| format!("{object}: {problem}; {hint}")));
    }
    if !objects.unreadable.is_empty() {
        let kinds = kind_names(objects.unreadable.iter().copied().collect());
        lines.push(format!("Not checked, because you may not list them in the whole cluster: {kinds}"));
    }
    lines.iter().map(|line| Text::new(line)).collect()
}

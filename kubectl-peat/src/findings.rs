//! Finds what is wrong in an installation and its meshes, as a pure function of the objects that were read.

mod controllers;
mod deliveries;
mod document_format;
mod gateways;
mod installation;
mod members;
mod meshes;
mod network;
mod pods;
mod policies;
mod production;
mod sites;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;

use crate::objects::Objects;
use crate::output::plural;
pub use controllers::pods_not_created;
pub use document_format::document_formats;
pub use production::hubs_without_issuers;
pub(crate) use sites::needs_attention;
pub use sites::{suspended_sites, unconfirmed_writes};

/// Time in which pods join and the operator looks at new objects, in seconds.
const GRACE_SECONDS: i64 = 120;

/// One fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Its kind, from a fixed set, for scripts.
    pub reason: &'static str,
    /// The objects that have the fault.
    pub objects: Vec<ObjectName>,
    /// What is wrong.
    pub problem: String,
    /// What to do.
    pub hint: String,
    /// The section of the documentation that explains it.
    pub docs: String,
}

/// Kind, namespace and name of an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ObjectName {
    /// Its kind.
    pub kind: String,
    /// Its namespace. Empty for objects of the cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// The result of a check in a few words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// There are so many findings.
    Findings(usize),
    /// There is none, but the user may not read everything.
    Incomplete,
    /// There is none, but a hub may lack writes of its sites.
    MayLackWrites,
    /// There is none, but sites are suspended.
    Suspended,
    /// There is none, and no doubt.
    NothingWrong,
}

impl Verdict {
    /// Sums up the `findings` in these objects.
    pub fn of(findings: &[Finding], objects: &Objects, now: Timestamp) -> Self {
        match findings.len() {
            0 if !objects.unreadable.is_empty() => Self::Incomplete,
            0 if !unconfirmed_writes(objects, now).is_empty() => Self::MayLackWrites,
            0 if !suspended_sites(objects).is_empty() => Self::Suspended,
            0 => Self::NothingWrong,
            count => Self::Findings(count),
        }
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Findings(count) => f.write_str(&plural(*count, "finding")),
            Self::Incomplete => f.write_str("no finding in what you may read"),
            Self::MayLackWrites => f.write_str("no finding, but the hub may lack writes"),
            Self::Suspended => f.write_str("no finding, but sites are suspended"),
            Self::NothingWrong => f.write_str("nothing wrong"),
        }
    }
}

impl ObjectName {
    fn new(kind: &str, namespace: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub(crate) fn of(kind: &str, meta: &ObjectMeta) -> Self {
        Self::new(kind, meta.namespace.as_deref().unwrap_or_default(), meta.name.as_deref().unwrap_or_default())
    }
}

impl std::fmt::Display for ObjectName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { kind, namespace, name } = self;
        match namespace.as_str() {
            "" => write!(f, "{kind} {name}"),
            _ => write!(f, "{kind} {namespace}/{name}"),
        }
    }
}

impl Finding {
    fn new(reason: &'static str, object: ObjectName, problem: impl Into<String>, hint: impl Into<String>) -> Self {
        // A release is compiled with the address of its manual.
        let manual = option_env!("PEAT_MANUAL").unwrap_or("docs");
        let docs = format!("{manual}/reference/findings.md#{}", reason.to_lowercase());
        Self { reason, objects: vec![object], problem: problem.into(), hint: hint.into(), docs }
    }
}

/// The faults in these objects, those of the installation first. Objects with the same fault share a finding.
pub fn find(objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let all = installation::find(objects)
        .into_iter()
        .chain(meshes::find(objects, now))
        .chain(sites::find(objects, now))
        .chain(deliveries::find(objects))
        .chain(controllers::find(objects, now))
        .chain(pods::find(objects, now))
        .chain(members::find(objects, now));
    let mut all: Vec<Finding> = all.collect();
    // These conditions sum up other faults, whose findings say more.
    if all.iter().all(|finding| finding.reason == meshes::NOT_DURABLE) {
        all.extend(meshes::not_ready(objects, now));
    }
    grouped(all)
}

/// What is no fault, but stands between the meshes and safe ones.
pub fn find_for_production(objects: &Objects) -> Vec<Finding> {
    grouped(production::find(objects))
}

fn grouped(all: Vec<Finding>) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    // Each of thousands of sites may have a message of its own.
    let mut positions = BTreeMap::new();
    for finding in all {
        match positions.entry((finding.reason, finding.problem.clone(), finding.hint.clone())) {
            Entry::Vacant(position) => {
                position.insert(findings.len());
                findings.push(finding);
            }
            Entry::Occupied(position) => findings[*position.get()].objects.extend(finding.objects),
        }
    }
    findings
}

/// Whether the object was created so long ago that the operator must have looked at it.
fn is_overdue(meta: &ObjectMeta, now: Timestamp) -> bool {
    meta.creation_timestamp.as_ref().is_some_and(|created| is_past_grace(created.0, now))
}

fn is_past_grace(start: Timestamp, now: Timestamp) -> bool {
    now.as_second() - start.as_second() > GRACE_SECONDS
}

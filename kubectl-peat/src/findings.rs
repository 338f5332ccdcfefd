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
mod tests;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;

use crate::objects::Objects;
pub use controllers::pods_not_created;
pub use document_format::document_formats;
pub use production::hubs_without_issuers;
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

impl ObjectName {
    fn new(kind: &str, namespace: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    fn of(kind: &str, meta: &ObjectMeta) -> Self {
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
    for finding in all {
        let is_same = |other: &&mut Finding| {
            (other.reason, &other.problem, &other.hint) == (finding.reason, &finding.problem, &finding.hint)
        };
        match findings.iter_mut().find(is_same) {
            Some(other) => other.objects.extend(finding.objects),
            None => findings.push(finding),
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

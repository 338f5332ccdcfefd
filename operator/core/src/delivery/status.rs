//! The conditions of a PeatDelivery.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use peat_crds::delivery::PeatDeliveryStatus;
use peat_waves::Outcome;

use super::report::{HELD, NO_PODS};
use super::rollout::{Row, Step};
use super::spec::Delivery;
use crate::conditions::{self, NewCondition};
use crate::mesh::ValidatedMesh;

/// The type of the condition whose reason is the status of a delivery.
pub const READY: &str = "Ready";

/// The field manager of the status.
pub const MANAGER: &str = "peat-operator-delivery";

/// The reasons that last until a person acts.
const STALLED: [&str; 9] =
    ["Invalid", "Conflict", "NoMesh", "NoRegistry", "NotFound", "Halted", "Degraded", "Paused", "Restored"];

/// The reason and the message of the condition Ready.
pub type Verdict = (&'static str, String);

/// Why no store can advance a delivery. `mesh`: None if it is missing or invalid.
pub fn obstacle(name: &str, mesh: Option<&ValidatedMesh>, has_store: bool) -> Option<Verdict> {
    Some(match mesh {
        None => ("NoMesh", format!("this namespace has no valid PeatMesh {name}")),
        Some(mesh) if mesh.join.is_some() => {
            ("NoMesh", format!("{name} is a site: create the PeatDelivery at its hub"))
        }
        Some(mesh) if mesh.registry.is_none() => ("NoRegistry", format!("set spec.registry in the PeatMesh {name}")),
        Some(_) if !has_store => ("NoStore", format!("no store of {name} runs: see `kubectl peat status`")),
        Some(_) => return None,
    })
}

/// Sets the conditions.
pub fn conclude(status: &mut PeatDeliveryStatus, (reason, message): Verdict, generation: Option<i64>, now: &Time) {
    let new = if ["Complete", "Withdrawn"].contains(&reason) {
        vec![NewCondition::met(READY, reason, message)]
    } else {
        let kind = if STALLED.contains(&reason) { "Stalled" } else { "Reconciling" };
        vec![NewCondition::unmet(READY, reason, message), NewCondition::met(kind, reason, "")]
    };
    status.conditions = conditions::merge(&status.conditions, new, generation, now);
    status.observed_generation = generation;
}

impl Delivery {
    /// Sums up a step. `error`: why the hub's store could not lock the release.
    pub fn verdict(&self, status: &mut PeatDeliveryStatus, step: &Step, error: Option<&String>) -> Verdict {
        if step.is_restored {
            return step.verdict_after_restore(status);
        }
        let having = |outcome| step.rows.iter().filter(move |row| row.outcome == Some(outcome));
        let passed = having(Outcome::Passed).count();
        let failed = having(Outcome::Failed).count();
        status.sites = Some(format!("{passed}/{}", step.rows.len()));
        let mut counts = BTreeMap::<_, usize>::new();
        for row in &step.rows {
            *counts.entry(row.status.state.to_lowercase()).or_default() += 1;
        }
        let counts = Vec::from_iter(counts.iter().map(|(state, count)| format!("{count} {state}"))).join(", ");
        let explain = |row: &Row| Some(format!("{counts}; {}: {}", row.site, row.status.message.as_ref()?));
        let text = step.rows.iter().filter(|row| is_open(row)).find_map(explain).unwrap_or_else(|| counts.clone());
        let rollout = status.rollout.clone().unwrap_or_default();
        let in_wave = format!("wave {} of {}: {text}", rollout.wave, self.waves.len() + 1);
        match (error, rollout.halted) {
            _ if self.is_withdrawn && step.rows.iter().all(|row| row.status.state == "Withdrawn") => {
                ("Withdrawn", counts)
            }
            _ if self.is_withdrawn => ("Withdrawing", counts),
            (Some(error), _) => ("NotFound", error.clone()),
            _ if !self.is_resolved(status) => ("Resolving", "the hub is looking up the names".to_owned()),
            _ if let Some(reason) = self.lacks_mandatory(status) => ("Invalid", reason),
            _ if step.rows.is_empty() => ("Waiting", "spec.sites selects no cluster that has joined".to_owned()),
            (_, Some(reason)) if failed == 0 => {
                ("Halted", format!("no site fails any more, so resume it; it halted for {reason}"))
            }
            (_, Some(reason)) => ("Halted", reason),
            _ if !rollout.complete && self.is_paused => ("Paused", in_wave),
            _ if self.is_paused && passed < step.rows.len() => ("Paused", text),
            _ if !rollout.complete && step.lacks_members && !step.rows.iter().any(may_answer) => {
                ("Waiting", format!("no site can pass {in_wave}"))
            }
            _ if !rollout.complete => ("Rolling", in_wave),
            _ if failed > self.max_failures => {
                ("Degraded", having(Outcome::Failed).find_map(explain).unwrap_or(counts))
            }
            _ if step.rows.iter().any(is_awaited) => ("Rolling", text),
            _ if passed == 0 => ("Waiting", text),
            _ if self.is_paused => ("Complete", format!("{counts}; it is paused, so the next release will wait")),
            _ => ("Complete", counts),
        }
    }
}

impl Step {
    /// Names the releases of the sites that have moved on since the backup.
    fn verdict_after_restore(&self, status: &mut PeatDeliveryStatus) -> Verdict {
        status.sites = None;
        let restored = status.release.as_ref().map(|release| &release.id);
        let mut counts = BTreeMap::<&str, usize>::new();
        for row in self.rows.iter().filter(|row| row.status.serving.as_ref() != restored) {
            *counts.entry(row.status.serving.as_deref().unwrap_or("nothing")).or_default() += 1;
        }
        let mut message =
            "it comes from a backup, so no site changes until you run `deliver` or `rollout resume`".to_owned();
        if let Some(site) = &self.ahead {
            message = format!("{message}; {site} has followed a later change");
        }
        if let Some((release, count)) = counts.into_iter().max_by_key(|(_, count)| *count) {
            message =
                format!("{message}; {count} of {} sites have reported that they serve {release}", self.rows.len());
        }
        ("Restored", message)
    }

    /// Names a site whose pods are gone, or use an image that it was not sent.
    pub fn warning(&self) -> Option<String> {
        self.rows.iter().find_map(|row| {
            if row.status.message.as_deref() == Some(NO_PODS) {
                return Some(format!("{}: {NO_PODS}", row.site));
            }
            let image = row.status.refused_images.first()?;
            Some(format!("the registry of {} has refused {image}, which no release includes", row.site))
        })
    }
}

/// Whether a site is in contact, and has neither passed nor failed yet.
fn is_open(row: &Row) -> bool {
    !row.is_away && !matches!(row.outcome, Some(Outcome::Passed | Outcome::Failed))
}

/// Whether the delivery is not complete without this site. A crew may hold a release for weeks, so such a site counts like
/// one that is offline.
fn is_awaited(row: &Row) -> bool {
    is_open(row) && row.status.state != HELD
}

/// Whether a site has got its order, and nothing shows yet that it cannot report.
fn may_answer(row: &Row) -> bool {
    row.status.state == "Sent" && row.status.message.is_none()
}

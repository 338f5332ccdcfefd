//! Decides which revision a machine is assigned, and whether that needs a new document.
//!
//! The *terms* of an assignment are the settings that it copies from its deployment. A revision is *completed* once it
//! has passed all waves of a rollout. The *values* of a machine are those that `peat-agent machine set` has recorded
//! for the `${machine.KEY}` variables of a spec.

use super::candidate::Candidate;
use super::{Plan, Planner};
use crate::fleet::assignment::{Assignment, DeploymentTerms};
use crate::fleet::deployment::Revision;
use crate::fleet::machine_state::MachineState;
use crate::fleet::view::{Machine, Reported};
use peat_waves::Rollout;

impl Planner<'_> {
    /// The terms of a new assignment for a machine. None if its assignment stays as it is.
    ///
    /// A machine in a `wave` gets the desired revision. Any other machine gets the last completed revision, or keeps
    /// the one on which an unfinished rollout has left it.
    pub(super) fn new_terms(
        &self,
        candidate: &Candidate<'_>,
        wave: Option<usize>,
        rollout: &Rollout<u64>,
    ) -> Option<DeploymentTerms> {
        if candidate.exclusion.is_some() {
            return None;
        }
        let id = match wave {
            Some(_) => Some(rollout.release),
            // The machine's assignment comes from a change that this node lacks. The controller keeps that assignment,
            // because the last completed revision that this node knows may be older than the one on the machine.
            None if self.follows_lost_change(candidate.machine) => return None,
            None => rollout.history.fallback(installed(candidate)).copied(),
        };
        let Some(id) = id else {
            // No revision has completed, so there is none to return to. If the machine has not received its assignment
            // yet, the controller withdraws it, by replacing it with an assignment that has no revision.
            let is_recalled = candidate.has_revision && !has_received(candidate);
            return is_recalled.then(|| self.empty_terms(candidate.agent));
        };
        // The document with the spec may not have reached this node yet.
        let revision = self.revision(id)?;
        if !self.view.revisions.contains_key(&revision.document(self.name)) {
            return None;
        }

        // The machine's record has the values for the `${machine.KEY}` variables. If a value is missing, or is a secret
        // that the spec could expose, the machine keeps its present assignment.
        let record = &candidate.machine.record;
        if record.variable_problem(candidate.agent, revision).is_some() {
            return None;
        }
        let values = record.version_of(&revision.variables).ok()?;

        let terms = DeploymentTerms {
            revision: id,
            wave: wave.unwrap_or_default(),
            // Nothing waits for the soak time of a revision that has completed.
            soak_s: if rollout.history.newest() == Some(&id) { 0 } else { self.deployment.soak_s },
            key: candidate.heartbeat.seal_key.clone(),
            removals: self.deployment.removals,
            values,
            // With `is_undo`, the machine waits neither for disk space nor for a maintenance window. A machine without
            // a revision does not get the flag, because it has nothing to undo.
            is_undo: self.deployment.is_undo && wave.is_some() && candidate.has_revision,
            ..self.empty_terms(candidate.agent)
        };
        match candidate.terms {
            Some(old) if old.revision == id => reassign(candidate, old, terms, wave, rollout),
            Some(_) | None => Some(terms),
        }
    }

    /// Whether a machine's assignment comes from a change that is missing from the deployment, because a restore or a
    /// concurrent change has overwritten it.
    fn follows_lost_change(&self, machine: &Machine) -> bool {
        if self.view.has_workload_from_lost_change(machine, &self.deployment.workload) {
            return true;
        }
        let terms = self.assigned(machine).and_then(|assignment| assignment.deployment.as_ref());
        terms.is_some_and(|terms| self.deployment.has_overwritten(terms.newest_change()))
    }

    /// The name under which a machine gets a revision. A machine refuses an order that has the name of its present
    /// revision but a different spec. So the name gets a suffix in two cases where the spec can differ. If the spec
    /// uses the machine's values, their version is appended. If another deployment has given the machine a different
    /// spec under this name, the id of the revision is appended.
    fn revision_id(&self, machine: &Machine, revision: &Revision, values: u64) -> String {
        let name = if values == 0 { revision.name.clone() } else { format!("{}+{values:x}", revision.name) };
        let Some(Assignment { revision_id: old_name, deployment: Some(old), .. }) = self.signed_assignment(machine)
        else {
            return name;
        };
        if old.name == *self.name {
            let is_same = (old.revision, old.values) == (revision.id, values);
            return if is_same { old_name.clone() } else { name };
        }
        // The old assignment comes from another deployment, whose revisions may have the same names.
        let mut history = self.view.deployments.get(&old.name).into_iter().flat_map(|other| &other.history);
        let has_same_spec = history.any(|other| other.id == old.revision && other.hash == revision.hash);
        if *old_name == name && !has_same_spec { format!("{name}+{:x}", revision.id) } else { name }
    }

    /// Adds an assignment to the plan.
    pub(super) fn add_assignment(&self, agent: &str, machine: &Machine, terms: DeploymentTerms, plan: &mut Plan) {
        // A machine refuses a generation below the highest that it has seen. The controller's clock may be behind, so
        // the time alone is not enough.
        let mut highest = self.signed_assignment(machine).map_or(0, |old| old.generation);
        if let Reported::Current(report) = machine.reported(&self.deployment.workload) {
            highest = highest.max(report.generation);
        }
        if let Some(lost) = self.view.lost_assignment(machine, &self.deployment.workload) {
            highest = highest.max(lost);
        }
        let revision = self.revision(terms.revision);
        let assignment = Assignment {
            generation: self.now.0.max(highest.saturating_add(1)),
            revision_id: revision.map(|revision| self.revision_id(machine, revision, terms.values)).unwrap_or_default(),
            deleted: revision.is_none(),
            deployment: Some(DeploymentTerms { change: self.deployment.generation, ..terms }),
        };
        plan.assignments.insert((agent.to_owned(), self.deployment.workload.clone()), assignment);
    }
}

/// The new terms for a machine whose assignment, `old`, already has the right revision. None if it needs no new one.
fn reassign(
    candidate: &Candidate<'_>,
    old: &DeploymentTerms,
    mut terms: DeploymentTerms,
    wave: Option<usize>,
    rollout: &Rollout<u64>,
) -> Option<DeploymentTerms> {
    // Each new assignment crosses the machine's link, so the fields that need not change keep their old values.
    terms.wave = wave.unwrap_or(old.wave);
    terms.change = old.change;
    terms.removals = old.removals;
    // New values are an ordinary update and no part of an undo, so they wait for disk space and the maintenance window.
    terms.is_undo = old.is_undo && old.values == terms.values;
    // A new soak time matters only to a machine that a wave still waits for.
    let is_soaking = wave.is_some() && !rollout.state.is_complete && candidate.state != MachineState::Healthy;
    if !is_soaking {
        terms.soak_s = old.soak_s;
    }
    // To retry, the controller writes the assignment again even if the terms are unchanged. The higher generation makes
    // the machine try again.
    if candidate.needs_retry && wave.is_some() {
        return Some(terms);
    }
    // A person has set the machine's values since the restore, so they are newer than those of its lost assignment.
    if candidate.has_diverged && old.values != terms.values {
        return Some(terms);
    }
    // The old assignment stays in two cases. If the machine has followed a newer order, such as that of a person on
    // site, a new assignment would override that order. If the revision has failed there, a new assignment would repeat
    // the failure.
    let has_failed = candidate.state == MachineState::Failed && old.values == terms.values;
    let must_stay = candidate.state == MachineState::Overridden || has_failed;
    // A machine checks the selector in its assignment against its own labels, and removes the workload if they do not
    // match. So an assignment with such a selector is replaced in these two cases too.
    if must_stay && old.selects(candidate.agent, &candidate.heartbeat.labels) {
        return None;
    }
    (terms != *old).then_some(terms)
}

/// The revision of this deployment that a machine has, as far as headquarters must assume.
fn installed<'c>(candidate: &Candidate<'c>) -> Option<&'c u64> {
    let terms = candidate.terms?;
    has_received(candidate).then_some(&terms.revision)
}

/// Whether a machine has received its assignment and acted on it. Until then, the controller can replace the assignment
/// without changing what the machine runs.
const fn has_received(candidate: &Candidate<'_>) -> bool {
    !matches!(candidate.state, MachineState::Sent | MachineState::Blocked)
}

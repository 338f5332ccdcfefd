//! Decides which revision a machine is assigned, and whether that needs a new document.

use super::candidate::Candidate;
use super::{Plan, Planner};
use crate::fleet::assignment::{Assignment, Terms};
use crate::fleet::machine_state::MachineState;
use crate::fleet::view::{Machine, Reported};
use peat_waves::{History, Rollout};

impl Planner<'_> {
    /// The terms with the desired revision in `wave`, or else with what the machine runs until its wave. None if its
    /// assignment stays as it is.
    pub(super) fn new_terms(
        &self,
        candidate: &Candidate<'_>,
        wave: Option<usize>,
        rollout: &Rollout<u64>,
    ) -> Option<Terms> {
        if candidate.exclusion.is_some() {
            return None;
        }
        let id = match wave {
            Some(_) => Some(rollout.release),
            None => rollout.history.fallback(self.installed(candidate, &rollout.history)).copied(),
        };
        let Some(id) = id else {
            // There is nothing to return to, but it must not install a revision that it has not got yet.
            let is_recalled = candidate.has_revision && !has_received(candidate);
            return is_recalled.then(|| self.empty_terms(candidate.agent));
        };
        // The document with the spec may not have reached this node yet.
        let revision = self.revision(id)?;
        if !self.view.revisions.contains_key(&revision.document(self.name)) {
            return None;
        }

        let mut terms = Terms {
            revision: id,
            wave: wave.unwrap_or_default(),
            // Nothing waits for the soak time of a revision that has completed.
            soak_s: if rollout.history.newest() == Some(&id) { 0 } else { self.deployment.soak_s },
            key: candidate.heartbeat.seal_key.clone(),
            removals: self.deployment.removals,
            values: Some(&candidate.machine.record)
                .filter(|it| it.misfit(candidate.agent, revision).is_none())?
                .version_of(&revision.variables)
                .ok()?,
            is_undo: self.deployment.is_undo && wave.is_some() && candidate.has_revision,
            ..self.empty_terms(candidate.agent)
        };
        let Some(old) = candidate.terms.filter(|old| old.revision == id) else { return Some(terms) };

        // It has this revision. Each new assignment crosses its link, so what need not change stays.
        terms.wave = wave.unwrap_or(old.wave);
        terms.removals = old.removals;
        terms.is_undo = old.is_undo && old.values == terms.values;
        let is_soaking = wave.is_some() && !rollout.state.is_complete && candidate.state != MachineState::Healthy;
        if !is_soaking {
            terms.soak_s = old.soak_s;
        }
        // A retry is the same terms with a higher generation.
        if candidate.needs_retry && wave.is_some() {
            return Some(terms);
        }
        // A new assignment would outrank the order that the machine has followed since.
        if candidate.state == MachineState::Overridden && old.selects(candidate.agent, &candidate.heartbeat.labels) {
            return None;
        }
        (terms != *old).then_some(terms)
    }

    /// The revision of this deployment that a machine has, as far as headquarters must assume.
    fn installed<'c>(&self, candidate: &Candidate<'c>, history: &History<u64>) -> Option<&'c u64> {
        let id = &candidate.terms?.revision;
        // A change at a restored node may have dropped a later revision from the deployment. That is no recall.
        let is_lost = self.revision(*id).is_none() && history.newest().is_some_and(|newest| newest < id);
        (has_received(candidate) || is_lost).then_some(id)
    }

    /// Adds an assignment to the plan.
    pub(super) fn write(&self, agent: &str, machine: &Machine, terms: Terms, plan: &mut Plan) {
        // The machine follows only a generation above all that it knows, which a slow clock here would not reach.
        let mut highest = self.signed_assignment(machine).map_or(0, |old| old.generation);
        if let Reported::Current(report) = machine.reported(&self.deployment.workload) {
            highest = highest.max(report.generation);
        }
        let revision = self.revision(terms.revision);
        // A machine refuses another spec under a name that it knows.
        let suffix = if terms.values == 0 { String::new() } else { format!("+{:x}", terms.values) };
        let assignment = Assignment {
            generation: self.now.0.max(highest.saturating_add(1)),
            revision_id: revision.map(|revision| revision.name.clone() + &suffix).unwrap_or_default(),
            deleted: revision.is_none(),
            deployment: Some(terms),
        };
        plan.assignments.insert((agent.to_owned(), self.deployment.workload.clone()), assignment);
    }
}

/// Whether a machine has acted on its assignment. Until then, another one can replace it without effect.
const fn has_received(candidate: &Candidate<'_>) -> bool {
    !matches!(candidate.state, MachineState::Sent | MachineState::Blocked)
}

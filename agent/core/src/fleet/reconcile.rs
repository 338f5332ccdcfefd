//! Derives the state of each rollout, and the assignments to write, from a view of the mesh.
//!
//! `peat_waves` has the rules for waves, halts, retries and the history. This module converts the machines into the
//! input of those rules, and the result into assignments. The *terms* of an assignment are the settings that it copies
//! from its deployment, such as the revision and the selector. The *members* of a deployment are the machines that it
//! selects.

mod assign;
mod candidate;
mod removal;

pub use candidate::new_key;

use super::assignment::{Assignment, DeploymentTerms};
use super::clones;
use super::deployment::{Deployment, Revision, Rollout, Wave};
use super::machine_state::MachineState;
use super::view::{Identity, Machine, View};
use crate::command::{is_target, required_labels};
use crate::record::Time;
use candidate::Candidate;
use peat_waves::{Member, Policy, Size, Switch};
use serde::Serialize;
use std::collections::BTreeMap;

/// The maximum length in bytes of a *challenge*: a random text in a heartbeat, which the controller echoes to show the
/// machine that headquarters can reach it. The length is limited because any writer of the mesh can choose the text.
const MAX_CHALLENGE: usize = 64;

/// The keys of machines that headquarters has recorded.
#[derive(Debug, Default)]
pub struct Trust {
    /// The public key of each agent in base64, by the agent's name.
    pub keys: BTreeMap<String, String>,
    /// Whether `keys` is an allowlist, so that a machine gets no assignment unless its key is listed.
    pub is_strict: bool,
}

/// What the controller has to write.
#[derive(Debug, Default)]
pub struct Plan {
    /// The progress of each rollout, by the name of its deployment.
    pub progress: BTreeMap<String, Progress>,
    /// The new assignments, by agent and workload.
    pub assignments: BTreeMap<(String, String), Assignment>,
    /// The challenges to answer, by agent.
    pub answers: BTreeMap<String, String>,
}

/// The result of planning one rollout: its new state, and the state of each machine.
#[derive(Debug, Default)]
pub struct Progress {
    /// The new state of the rollout.
    pub rollout: Rollout,
    /// Whether the current wave waits for a machine to come online.
    pub lacks_members: bool,
    /// Whether this node lacks a later change of the deployment. Nothing may be written for it then.
    pub is_outdated: bool,
    /// The machines that the deployment selects, sorted by name.
    pub rows: Vec<Row>,
}

/// One machine of a rollout.
#[derive(Debug, Serialize)]
pub struct Row {
    /// The name of the machine.
    pub agent_id: String,
    /// The machine's wave, counted from 0. None until it is assigned the desired revision.
    pub wave: Option<usize>,
    /// The machine's state in this rollout.
    #[serde(rename = "standing")]
    pub state: MachineState,
    /// Whether the machine has missed two heartbeats.
    pub is_away: bool,
    /// Whether the wave waits for this machine, and counts its success. An offline machine, for example, does not
    /// count.
    pub counts: bool,
    /// Why the machine is in that state.
    pub message: String,
    /// Why the rollout is not complete although it does not wait for this machine. None if the machine is offline.
    #[serde(skip)]
    pub obstacle: Option<Obstacle>,
}

/// Why an online machine does not run what its deployment declares, although nobody has chosen that. The waves go on
/// without such a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// It follows an assignment that a restore has lost.
    Diverged,
    /// It cannot get the revision, for example because its key has changed. It counts towards `--max-failures` once all
    /// waves have passed.
    Unserved,
}

impl Row {
    /// The machine's state in one word. The last report of a machine that is offline says nothing about the present,
    /// unless it is a failure.
    pub fn shown_state(&self) -> String {
        let state = serde_json::json!(self.state);
        let is_unknown = self.is_away && self.state != MachineState::Failed;
        if is_unknown { "away" } else { state.as_str().unwrap_or_default() }.to_owned()
    }
}

/// Plans all deployments. The plan changes nothing for a deployment if this node lacks its documents, or has an older
/// version of the deployment than the one from which the stored rollout was planned.
pub fn reconcile(view: &View, trust: &Trust, now: Time) -> Plan {
    let mut plan = Plan::default();
    for (name, deployment) in &view.deployments {
        let mut rollout = view.rollout(name, deployment);
        let planner = Planner { view, trust, name, deployment, now };
        // The stored rollout was planned from a later change of the deployment, which this node lacks, as after a
        // restore. A plan from the older deployment would take machines back to an earlier revision.
        if deployment.generation < rollout.generation {
            let rows = planner.rows_when_outdated();
            plan.progress.insert(name.clone(), Progress { rollout, is_outdated: true, rows, ..Progress::default() });
            continue;
        }
        rollout.generation = deployment.generation;
        let kept = planner.remove_from_others(&mut plan);
        let progress = match deployment.revision() {
            Some(target) if !deployment.deleted => planner.advance(rollout, target, kept, &mut plan),
            _ => Progress { rollout, rows: planner.removing(), ..Progress::default() },
        };
        plan.progress.insert(name.clone(), progress);
    }
    for (agent, machine, heartbeat) in view.reporting() {
        if (1..=MAX_CHALLENGE).contains(&heartbeat.challenge.len()) && heartbeat.challenge != machine.answer {
            plan.answers.insert(agent.clone(), heartbeat.challenge.clone());
        }
    }
    plan
}

/// One deployment, with the inputs of its decisions.
struct Planner<'a> {
    view: &'a View,
    trust: &'a Trust,
    name: &'a String,
    deployment: &'a Deployment,
    now: Time,
}

impl<'a> Planner<'a> {
    /// Advances the rollout of the revision `target`, and adds its new assignments to `plan`. The caller passes `rows`
    /// for the machines that are no longer selected, but keep the workload because nobody has allowed its removal.
    fn advance(&self, mut stored: Rollout, target: &Revision, mut rows: Vec<Row>, plan: &mut Plan) -> Progress {
        let mut rollout = stored.load();
        // A revision skips the waves if `rollout undo` has chosen it, or if it is the last one that has completed a
        // rollout. Any other revision goes through the waves, even if it was deployed before.
        rollout.set_release(target.id, self.deployment.is_undo);
        let is_retry = rollout.set_attempt(self.deployment.attempt);

        let mut candidates = Vec::new();
        for candidate in self.candidates(target, is_retry) {
            // A selected machine is *excluded* if it must get nothing, for example because a newer deployment of the
            // workload selects it too. If it already has the revision, it stays in its wave, so that a failure on that
            // machine still counts towards a halt.
            if candidate.exclusion.is_none() || candidate.wave.is_some() {
                candidates.push(candidate);
            } else {
                rows.push(self.row(&candidate, None, false));
            }
        }
        // Waves take machines from the front of `candidates`. An unfinished rollout may have left some machines on a
        // revision that never passed all waves. They keep that unproven revision until a wave takes them, so they come
        // first.
        candidates.sort_by_key(|candidate| !candidate.is_left_behind(&rollout.history));
        let members: Vec<_> = candidates.iter().map(|candidate| self.member(candidate)).collect();
        let sizes: Vec<_> = self.deployment.waves.iter().map(size).collect();
        // A pause has no effect on a complete rollout, because a new machine gets the last completed revision in any
        // case.
        let is_paused = self.deployment.is_paused && !rollout.state.is_complete;
        let policy = Policy { waves: &sizes, max_failures: self.deployment.max_failures, is_paused };
        let placement = rollout.advance(&policy, &members, |failed| candidates[failed].failure());

        for (candidate, wave) in candidates.iter().zip(placement.waves) {
            let new_terms = self.new_terms(candidate, wave, &rollout);
            rows.push(self.row(candidate, wave, new_terms.is_some()));
            if let Some(terms) = new_terms {
                self.add_assignment(candidate.agent, candidate.machine, terms, plan);
            }
        }
        rows.sort_by(|a, b| a.agent_id.cmp(&b.agent_id));
        stored.save(rollout);
        Progress { rollout: stored, lacks_members: placement.lacks_members, is_outdated: false, rows }
    }

    /// The machines of a deployment whose latest change this node lacks.
    fn rows_when_outdated(&self) -> Vec<Row> {
        let mut rows = BTreeMap::new();
        let mut add = |agent: &String, state, message| {
            let agent_id = agent.clone();
            let row = Row { agent_id, wave: None, state, is_away: false, counts: false, message, obstacle: None };
            rows.insert(agent.clone(), row);
        };
        for (agent, machine) in &self.view.machines {
            if let Some(assignment) = self.assigned(machine).filter(|assignment| !assignment.deleted) {
                let message = format!("as far as this node knows, it has revision {}", assignment.revision_id);
                add(agent, MachineState::Waiting, message);
            }
            let workload = &self.deployment.workload;
            if self.assigned(machine).is_some() && self.view.has_workload_from_lost_change(machine, workload) {
                let message = "it has the workload from a change after the backup".to_owned();
                add(agent, MachineState::Overridden, message);
            }
        }
        for (agent, workload, terms) in self.view.unknown_changes() {
            if *workload != self.deployment.workload {
                continue;
            }
            let Some(assignment) = self.view.machines[agent].assignment(workload) else { continue };
            let message = if assignment.deleted {
                format!("a later change of {} has taken the workload from it", terms.name)
            } else {
                format!("a later change of {} has given it revision {}", terms.name, assignment.revision_id)
            };
            add(agent, MachineState::Overridden, message);
        }
        rows.into_values().collect()
    }

    fn member(&self, candidate: &Candidate<'_>) -> Member {
        let selected_for = self.deployment.waves.iter().position(|wave| match wave {
            Wave::Target(target) => is_target(target, candidate.agent, &candidate.heartbeat.labels),
            Wave::Sized(_) => false,
        });
        let outcome = candidate.state_in_this_attempt().outcome();
        let switch = candidate.wave.map(|wave| Switch { wave, outcome });
        Member { is_online: candidate.may_answer(), selected_for, switch }
    }

    /// Builds the row that shows the state of a machine. `is_written` is true if this plan gives it a new assignment.
    fn row(&self, candidate: &Candidate<'_>, wave: Option<usize>, is_written: bool) -> Row {
        let has_new_key = candidate.identity == Identity::Changed;
        let mut message = String::new();
        let state = if let Some(exclusion) = &candidate.exclusion {
            message.clone_from(exclusion.message());
            MachineState::Excluded
        } else if has_new_key && candidate.state != MachineState::Failed {
            MachineState::Unverified
        } else if candidate.heartbeat.has_clone && candidate.state != MachineState::Failed {
            clones::ADVICE.clone_into(&mut message);
            MachineState::Unverified
        } else if wave.is_none() {
            MachineState::Waiting
        } else if is_written || candidate.wave.is_none() {
            // The machine's reports are still about an earlier assignment.
            MachineState::Sent
        } else {
            candidate.message.clone_into(&mut message);
            candidate.state
        };
        if has_new_key {
            message = new_key(candidate.agent);
        }
        let agent_id = candidate.agent.clone();
        let obstacle = match state {
            _ if candidate.is_away => None,
            MachineState::Overridden if candidate.has_diverged => Some(Obstacle::Diverged),
            MachineState::Excluded | MachineState::Blocked if candidate.is_unserved(&self.deployment.workload) => {
                Some(Obstacle::Unserved)
            }
            _ => None,
        };
        Row { agent_id, wave, state, is_away: candidate.is_away, counts: candidate.may_answer(), message, obstacle }
    }

    /// The terms of an assignment that takes the workload from a machine.
    fn removal_terms(&self, agent: &str) -> DeploymentTerms {
        let selector = self.deployment.selector_for(agent);
        DeploymentTerms {
            name: self.name.clone(),
            created: self.deployment.created,
            selector,
            ..DeploymentTerms::default()
        }
    }

    /// The terms of an assignment for a member, without a revision.
    fn empty_terms(&self, agent: &str) -> DeploymentTerms {
        let mut terms = DeploymentTerms { has_siblings: self.siblings().next().is_some(), ..self.removal_terms(agent) };
        // Agents of earlier releases cannot match a target with several labels, and would remove the workload. So
        // `selector` gets only the first label of each target, and newer agents read `full_selector`.
        let with_one_label = Vec::from_iter(terms.selector.iter().map(|target| match required_labels(target) {
            Some(labels) => format!("label:{}", labels[0]),
            None => target.clone(),
        }));
        if with_one_label != terms.selector {
            terms.full_selector = std::mem::replace(&mut terms.selector, with_one_label);
        }
        terms
    }

    /// The other deployments of the workload.
    fn siblings(&self) -> impl Iterator<Item = &'a Deployment> {
        let others = self.view.deployments.iter().filter(|(name, _)| *name != self.name).map(|(_, other)| other);
        others.filter(|other| other.workload == self.deployment.workload && !other.deleted)
    }

    /// The assignment of a machine, if a deployment with this name has written it.
    fn assigned<'m>(&self, machine: &'m Machine) -> Option<&'m Assignment> {
        let assignment = self.signed_assignment(machine)?;
        (assignment.deployment.as_ref()?.name == *self.name).then_some(assignment)
    }

    /// The assignment of a machine for this workload, if a trusted signer has signed it.
    fn signed_assignment<'m>(&self, machine: &'m Machine) -> Option<&'m Assignment> {
        machine.assignment(&self.deployment.workload)
    }

    fn revision(&self, id: u64) -> Option<&'a Revision> {
        self.deployment.history.iter().find(|revision| revision.id == id)
    }
}

const fn size(wave: &Wave) -> Size {
    match wave {
        Wave::Sized(size) => *size,
        Wave::Target(_) => Size::Selected,
    }
}

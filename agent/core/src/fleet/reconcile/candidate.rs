//! Finds the machines that a deployment selects, and what is known of each.

use super::Planner;
use crate::admission::NO_ROOM;
use crate::command::{is_group, is_target};
use crate::fleet::assignment::{Assignment, DeploymentTerms};
use crate::fleet::deployment::Revision;
use crate::fleet::machine_record::NAME;
use crate::fleet::machine_state::MachineState;
use crate::fleet::report::Heartbeat;
use crate::fleet::view::{Identity, Machine, Reported};
use crate::spec::Kind;
use peat_waves::History;
use std::cmp::Ordering;

/// The explanation for a machine that follows a lost assignment.
const DIVERGED: &str = "it has followed a change after the backup. Repeat that `machine set` or `deploy`, or return \
                        to the backup's revision and values by `rollout resume`";

/// A machine that the deployment selects.
pub(super) struct Candidate<'a> {
    pub(super) agent: &'a String,
    pub(super) machine: &'a Machine,
    pub(super) heartbeat: &'a Heartbeat,
    pub(super) identity: Identity,
    pub(super) is_away: bool,
    /// Whether it is assigned a revision, by this deployment or by another one of a trusted signer and the same workload.
    pub(super) has_revision: bool,
    /// The terms of that assignment, if it is from this deployment.
    pub(super) terms: Option<&'a DeploymentTerms>,
    /// Its wave, if that assignment has the desired revision.
    pub(super) wave: Option<usize>,
    /// Its state with the assigned revision, which may not be the desired one.
    pub(super) state: MachineState,
    /// Its own explanation of that state.
    pub(super) message: &'a str,
    /// Whether it follows a [lost assignment](crate::fleet::view::View::lost_assignment) that differs from the stored
    /// one. Its state is then `Overridden`.
    pub(super) has_diverged: bool,
    /// Whether a person has just asked for a retry, and it has failed or has followed another order.
    pub(super) needs_retry: bool,
    /// Why it gets nothing.
    pub(super) exclusion: Option<Exclusion>,
}

/// Why a selected machine gets nothing, with the explanation for its row.
pub(super) enum Exclusion {
    /// A person has chosen it, by a later deployment, `--recorded-only` or `--agent-keys`.
    Chosen(String),
    /// Its report is forged, so it is unknown whether the machine answers.
    Forged(String),
    /// It needs a person's help.
    Fault(String),
}

impl Exclusion {
    pub(super) const fn message(&self) -> &String {
        let (Self::Chosen(message) | Self::Forged(message) | Self::Fault(message)) = self;
        message
    }
}

impl Candidate<'_> {
    /// A retry gives it a new assignment, so its earlier failure must not halt the rollout again.
    pub(super) const fn state_in_this_attempt(&self) -> MachineState {
        if self.needs_retry { MachineState::Sent } else { self.state }
    }

    /// Whether it is assigned a revision that has not passed all waves.
    pub(super) fn is_left_behind(&self, history: &History<u64>) -> bool {
        self.terms.is_some_and(|terms| !history.contains(&terms.revision))
    }

    /// Whether its wave should wait for it, and may pass by its report.
    pub(super) fn may_answer(&self) -> bool {
        if self.is_away || self.heartbeat.drained || self.exclusion.is_some() {
            return false;
        }
        // Another machine may pose as it.
        if self.identity == Identity::Changed || self.heartbeat.has_clone {
            return false;
        }
        // It will not run the desired revision until somebody acts.
        let is_stuck = matches!(self.state_in_this_attempt(), MachineState::Blocked | MachineState::Overridden);
        !(self.wave.is_some() && is_stuck)
    }

    /// Whether a fault keeps the desired revision from it. `workload` is that of the deployment.
    pub(super) fn is_unserved(&self, workload: &str) -> bool {
        // A person has taken it out of service.
        if self.heartbeat.drained {
            return false;
        }
        match self.exclusion {
            Some(Exclusion::Chosen(_) | Exclusion::Forged(_)) => false,
            // It may have got the revision before the fault.
            Some(Exclusion::Fault(_)) => {
                let is_running = matches!(self.state, MachineState::Healthy | MachineState::Soaking);
                self.wave.is_none() || !is_running
            }
            None if self.state != MachineState::Blocked => false,
            // An update may also wait for a maintenance window, which is no fault. A first installation never does.
            None => self.message.starts_with(NO_ROOM) || self.machine.reported(workload) == Reported::Absent,
        }
    }

    /// The reason of a halt that it has caused.
    pub(super) fn failure(&self) -> String {
        format!("{}: {}", self.agent, self.message)
    }
}

impl<'a> Planner<'a> {
    /// The machines that the deployment selects. `is_retry`: whether a person has just asked for a retry.
    pub(super) fn candidates(&self, target: &Revision, is_retry: bool) -> Vec<Candidate<'a>> {
        let mut candidates = Vec::new();
        for (agent, machine, heartbeat) in self.view.reporting() {
            // The labels of a forged report cannot be trusted, so they must not take a machine out of its rollout.
            let stays = is_forged(machine) && self.assigned(machine).is_some_and(|assignment| !assignment.deleted);
            if !self.deployment.selects(agent, &heartbeat.labels) && !stays {
                continue;
            }
            let assignment = self.signed_assignment(machine).filter(|assignment| !assignment.deleted);
            let any_terms = assignment.and_then(|assignment| assignment.deployment.as_ref());
            // A deleted deployment may have had the same name.
            let terms = any_terms.filter(|terms| terms.name == *self.name && terms.created == self.deployment.created);
            let revision = any_terms.and_then(|terms| self.revision(terms.revision));
            let is_stopped = revision.is_some_and(|revision| revision.is_stopped);
            let has_diverged = assignment.is_some_and(|assignment| self.has_diverged(machine, assignment, is_stopped));
            let (state, message) = match assignment {
                Some(_) if has_diverged => (MachineState::Overridden, DIVERGED),
                Some(assignment) => MachineState::of(machine, &self.deployment.workload, assignment, is_stopped),
                None => (MachineState::Waiting, ""),
            };
            let identity = machine.identity(self.trust.keys.get(agent));
            candidates.push(Candidate {
                agent,
                machine,
                heartbeat,
                identity,
                is_away: heartbeat.is_away(self.now.seconds()),
                has_revision: any_terms.is_some(),
                terms,
                wave: terms.filter(|terms| terms.revision == target.id).map(|terms| terms.wave),
                state,
                message,
                has_diverged,
                needs_retry: is_retry && matches!(state, MachineState::Failed | MachineState::Overridden),
                exclusion: self
                    .exclusion(agent, machine, heartbeat, identity)
                    .or_else(|| missing_requirement(target, agent, machine, heartbeat).map(Exclusion::Fault)),
            });
        }
        candidates
    }

    /// Whether a machine follows a lost assignment that may differ from `stored`, which is from the backup.
    fn has_diverged(&self, machine: &Machine, stored: &Assignment, is_stopped: bool) -> bool {
        let workload = &self.deployment.workload;
        let Some(lost) = self.view.lost_assignment(machine, workload) else { return false };
        let report = match machine.reported(workload) {
            Reported::Current(report) => report,
            Reported::Absent => return true,
            // The rollout waits for the report, which decides.
            Reported::Outdated => return false,
        };
        match report.generation.cmp(&lost) {
            // The machine has refused the lost assignment or holds it back, so its content is unknown.
            Ordering::Less => true,
            Ordering::Equal => MachineState::of(machine, workload, stored, is_stopped).0 == MachineState::Overridden,
            // A person has given an order since.
            Ordering::Greater => false,
        }
    }

    /// Why a selected machine gets nothing.
    fn exclusion(
        &self,
        agent: &str,
        machine: &Machine,
        heartbeat: &Heartbeat,
        identity: Identity,
    ) -> Option<Exclusion> {
        if let Some(other) = self.later_deployment_of_other_signer(machine).or_else(|| self.owner(agent, heartbeat))
            && other != self.name
        {
            return Some(Exclusion::Chosen(format!("it follows the later deployment {other}")));
        }
        if self.deployment.needs_records && !machine.record.makes_member(agent, self.deployment) {
            let message =
                format!("only its own report makes it a member: run `peat-agent machine set {agent} --label`");
            return Some(Exclusion::Chosen(message));
        }
        let is_in_group = self
            .deployment
            .selector
            .iter()
            .any(|target| is_group(target) && is_target(target, agent, &heartbeat.labels));
        match identity {
            Identity::Unsigned => Some(Exclusion::Fault("its agent does not sign reports: upgrade it".to_owned())),
            Identity::Forged => Some(Exclusion::Forged("its report has no valid signature".to_owned())),
            Identity::New if self.trust.is_strict => Some(Exclusion::Chosen("--agent-keys lacks its key".to_owned())),
            Identity::Changed if self.trust.is_strict => Some(Exclusion::Fault(new_key(agent))),
            // A label gives the spec to any new machine that claims it, so refusing a changed key would protect nothing.
            // But values and records are for one machine.
            Identity::Changed if is_in_group && !self.has_values() && !self.deployment.needs_records => None,
            Identity::Changed => Some(Exclusion::Fault(new_key(agent))),
            Identity::New | Identity::Known => None,
        }
    }

    fn has_values(&self) -> bool {
        self.deployment.history.iter().flat_map(|revision| &revision.variables).any(|key| key != NAME)
    }

    /// The name of that deployment, if it has assigned the workload. Two controllers would otherwise overwrite each other.
    fn later_deployment_of_other_signer<'m>(&self, machine: &'m Machine) -> Option<&'m String> {
        let (assignment, is_own) = machine.assignments.get(&self.deployment.workload)?;
        if *is_own || assignment.deleted {
            return None;
        }
        let terms = assignment.deployment.as_ref()?;
        (terms.created > self.deployment.created).then_some(&terms.name)
    }

    /// The deployment of this workload that a machine follows: the latest that selects it.
    pub(super) fn owner(&self, agent: &str, heartbeat: &Heartbeat) -> Option<&'a String> {
        let rivals = self.view.deployments.iter().filter(|(_, rival)| rival.workload == self.deployment.workload);
        let selecting = rivals.filter(|(_, rival)| rival.selects(agent, &heartbeat.labels));
        selecting.max_by_key(|(_, rival)| rival.created).map(|(name, _)| name)
    }
}

/// Why a machine cannot run a revision, if it lacks a runtime or a value.
fn missing_requirement(revision: &Revision, agent: &str, machine: &Machine, heartbeat: &Heartbeat) -> Option<String> {
    if revision.is_system && !heartbeat.runtimes.contains_key(Kind::System.name()) {
        return Some("it cannot upgrade itself: install the present packages there, with systemd".to_owned());
    }
    machine.record.variable_problem(agent, revision).map(|problem| format!("it {problem}"))
}

/// Whether the machine's report has no valid signature, so that its labels cannot be trusted.
pub(super) fn is_forged(machine: &Machine) -> bool {
    machine.identity(None) == Identity::Forged
}

/// What to do about a machine whose key has changed.
pub fn new_key(agent: &str) -> String {
    format!("its key has changed; if it has a new disk, run `peat-agent forget {agent}`")
}

//! Derives the state of each rollout, and the assignments to write, from a view of the mesh.

use super::assignment::{Assignment, Terms};
use super::deployment::{Deployment, Revision, Rollout, Wave};
use super::report::Heartbeat;
use super::standing::Standing;
use super::view::{Identity, Machine, Reported, View};
use crate::command::{is_group, is_target};
use crate::record::{CommandState, Time};
use peat_waves::{Member, Policy, Size, State};
use serde::Serialize;
use std::collections::BTreeMap;

/// The keys of machines that headquarters has recorded.
#[derive(Debug, Default)]
pub struct Trust {
    /// In base64, by agent.
    pub keys: BTreeMap<String, String>,
    /// Whether machines with other keys get nothing.
    pub is_strict: bool,
}

/// What the controller has to write.
#[derive(Debug, Default)]
pub struct Plan {
    /// By deployment.
    pub progress: BTreeMap<String, Progress>,
    /// By agent and workload.
    pub assignments: BTreeMap<(String, String), Assignment>,
}

/// One rollout, as it is before the assignments of its plan are written.
#[derive(Debug, Default)]
pub struct Progress {
    /// Its new state.
    pub rollout: Rollout,
    /// Whether its open wave waits for a machine to come online.
    pub lacks_members: bool,
    /// The machines that it selects, by name.
    pub rows: Vec<Row>,
}

/// One machine of a rollout.
#[derive(Debug, Serialize)]
pub struct Row {
    /// Its name.
    pub agent_id: String,
    /// Its wave, from 0, if it has got the desired revision.
    pub wave: Option<usize>,
    /// Its state.
    pub standing: Standing,
    /// Whether it has missed two heartbeats.
    pub is_away: bool,
    /// Whether it can block a wave, or let it pass.
    pub counts: bool,
    /// Why it is in that state.
    pub message: String,
}

/// Plans all deployments. A deployment whose documents are missing or older than its state changes nothing.
pub fn reconcile(view: &View, trust: &Trust, now: Time) -> Plan {
    let mut plan = Plan::default();
    for (name, deployment) in &view.deployments {
        let rollout = view.rollout(name, deployment);
        if deployment.generation < rollout.generation {
            continue;
        }
        let planner = Planner { view, trust, name, deployment, now };
        let kept = planner.remove_from_others(&mut plan);
        let progress = match deployment.revision().filter(|_| !deployment.deleted) {
            Some(target) => planner.advance(rollout, target, kept, &mut plan),
            None => {
                let rollout = Rollout { generation: deployment.generation, ..rollout };
                Progress { rollout, lacks_members: false, rows: planner.removing() }
            }
        };
        plan.progress.insert(name.clone(), progress);
    }
    plan
}

struct Planner<'a> {
    view: &'a View,
    trust: &'a Trust,
    name: &'a String,
    deployment: &'a Deployment,
    now: Time,
}

/// A machine that the deployment selects.
struct Candidate<'a> {
    agent: &'a String,
    machine: &'a Machine,
    heartbeat: &'a Heartbeat,
    /// The terms of its assignment, if that has a revision.
    terms: Option<&'a Terms>,
    /// Its standing with that revision.
    standing: (Standing, &'a str),
    identity: Identity,
    /// Why it gets nothing.
    exclusion: Option<String>,
}

impl<'a> Planner<'a> {
    fn advance(&self, rollout: Rollout, target: &'a Revision, mut rows: Vec<Row>, plan: &mut Plan) -> Progress {
        let is_retry = rollout.attempt != self.deployment.attempt;
        let mut rollout = self.begin(rollout, target);
        let needs_retry =
            |it: &Candidate<'_>| is_retry && matches!(it.standing.0, Standing::Failed | Standing::Overridden);
        let wave_of = |it: &Candidate<'_>| self.own_terms(it).filter(|it| it.revision == target.id).map(|it| it.wave);
        let (mut candidates, excluded): (Vec<_>, Vec<_>) =
            self.candidates().partition(|it| it.exclusion.is_none() || wave_of(it).is_some());
        // A new revision goes first to the machines that an unfinished rollout has left behind.
        candidates.sort_by_key(|it| self.own_terms(it).is_none_or(|it| rollout.completed.contains(&it.revision)));
        let member = |it: &Candidate<'_>| {
            let standing = if needs_retry(it) { Standing::Sent } else { it.standing.0 };
            let selects =
                |wave: &Wave| matches!(wave, Wave::Target(to) if is_target(to, it.agent, &it.heartbeat.labels));
            let is_held = wave_of(it).is_some() && matches!(standing, Standing::Blocked | Standing::Overridden);
            Member {
                is_online: !is_held && self.may_answer(it),
                selected_for: self.deployment.waves.iter().position(selects),
                release: wave_of(it).map(|wave| (wave, standing.outcome())),
            }
        };
        let members: Vec<_> = candidates.iter().map(member).collect();
        let size = |wave: &Wave| if let Wave::Sized(size) = wave { *size } else { Size::Selected };
        let waves: Vec<_> = self.deployment.waves.iter().map(size).collect();
        // A new machine gets the last completed revision in any case.
        let (max_failures, is_paused) =
            (self.deployment.max_failures, self.deployment.is_paused && !rollout.state.is_complete);
        let step = peat_waves::plan(&Policy { waves: &waves, max_failures, is_paused }, rollout.state, &members);
        let failed = candidates.iter().find(|it| wave_of(it).is_some() && it.standing.0 == Standing::Failed);
        if let Some(failed) = failed.filter(|_| step.state.is_halted && !rollout.state.is_halted) {
            rollout.reason = format!("{}: {}", failed.agent, failed.standing.1);
        }
        rollout.state = step.state;
        if rollout.state.is_complete && rollout.completed.last() != Some(&target.id) {
            rollout.completed = rollout.completed.last().into_iter().chain([&target.id]).copied().collect();
        }
        let mut waves: Vec<_> = candidates.iter().map(wave_of).collect();
        step.send.iter().for_each(|(index, wave)| waves[*index] = Some(*wave));
        step.recall.iter().for_each(|index| waves[*index] = None);
        rows.extend(excluded.iter().map(|it| self.row(it, None, false, false)));
        for ((candidate, wave), member) in candidates.iter().zip(waves).zip(members) {
            let is_written =
                candidate.exclusion.is_none() && self.assign(candidate, wave, &rollout, needs_retry(candidate), plan);
            rows.push(self.row(candidate, wave, is_written, member.is_online));
        }
        rows.sort_by(|a, b| a.agent_id.cmp(&b.agent_id));
        Progress { rollout, lacks_members: step.lacks_members, rows }
    }

    /// The state after the latest change of the deployment.
    fn begin(&self, mut rollout: Rollout, target: &Revision) -> Rollout {
        let Deployment { generation, attempt, is_undo, .. } = *self.deployment;
        if rollout.revision != target.id {
            rollout.state = State::default();
        }
        if rollout.attempt != attempt {
            (rollout.state.is_halted, rollout.reason) = (false, String::new());
        }
        rollout.state.is_complete |= is_undo || rollout.completed.last() == Some(&target.id);
        Rollout { generation, attempt, revision: target.id, ..rollout }
    }

    fn candidates(&self) -> impl Iterator<Item = Candidate<'a>> {
        let is_member = |(agent, machine, it): &(&String, &Machine, &Heartbeat)| {
            self.deployment.selects(agent, &it.labels)
                || is_forged(machine) && self.assigned(machine).is_some_and(|it| !it.deleted)
        };
        let members = self.view.reporting().filter(is_member);
        members.map(|(agent, machine, heartbeat)| {
            let assignment = self.own_assignment(machine).filter(|assignment| !assignment.deleted);
            let terms = assignment.and_then(|assignment| assignment.deployment.as_ref());
            let is_stopped = terms.and_then(|terms| self.revision(terms.revision)).is_some_and(|it| it.is_stopped);
            let standing = assignment.map(|it| Standing::of(machine, &self.deployment.workload, it, is_stopped));
            let (standing, identity) =
                (standing.unwrap_or((Standing::Waiting, "")), machine.identity(self.trust.keys.get(agent)));
            let exclusion = self.exclusion(agent, machine, heartbeat, identity);
            Candidate { agent, machine, heartbeat, terms, standing, identity, exclusion }
        })
    }

    fn exclusion(&self, agent: &str, machine: &Machine, heartbeat: &Heartbeat, identity: Identity) -> Option<String> {
        let foreign = machine.assignments.get(&self.deployment.workload).filter(|(it, is_own)| !is_own && !it.deleted);
        let foreign =
            foreign.and_then(|(it, _)| it.deployment.as_ref()).filter(|it| it.created > self.deployment.created);
        let other = foreign.map(|terms| &terms.name).or_else(|| self.owner(agent, heartbeat));
        // A label gives the spec to any new machine that claims it, so refusing a changed key would protect nothing.
        let is_in_group =
            self.deployment.selector.iter().any(|it| is_group(it) && is_target(it, agent, &heartbeat.labels));
        Some(match (other.filter(|other| *other != self.name), identity) {
            (Some(other), _) => format!("it follows the later deployment {other}"),
            (_, Identity::Unsigned) => "its agent does not sign reports: upgrade it".to_owned(),
            (_, Identity::Forged) => "its report has no valid signature".to_owned(),
            (_, Identity::New | Identity::Changed) if self.trust.is_strict => "--agent-keys lacks its key".to_owned(),
            (_, Identity::Changed) if !is_in_group => new_key(agent),
            _ => return None,
        })
    }

    /// The deployment of this workload that a machine follows.
    fn owner(&self, agent: &str, heartbeat: &Heartbeat) -> Option<&'a String> {
        let rivals = self.view.deployments.iter().filter(|(_, it)| it.workload == self.deployment.workload);
        let selecting = rivals.filter(|(_, it)| it.selects(agent, &heartbeat.labels));
        selecting.max_by_key(|(_, it)| it.created).map(|(name, _)| name)
    }

    fn may_answer(&self, Candidate { heartbeat, identity, exclusion, .. }: &Candidate<'_>) -> bool {
        !heartbeat.is_away(self.now.seconds())
            && !heartbeat.drained
            && exclusion.is_none()
            && *identity != Identity::Changed
    }

    /// Gives a machine the desired revision in `wave`, or else what it runs until its wave. Returns whether it writes.
    fn assign(
        &self,
        it: &Candidate<'_>,
        wave: Option<usize>,
        rollout: &Rollout,
        is_retry: bool,
        plan: &mut Plan,
    ) -> bool {
        let old = self.own_terms(it);
        let is_received = !matches!(it.standing.0, Standing::Sent | Standing::Blocked);
        // A change at a restored node may have dropped a later revision from the history.
        let is_lost = |id| self.revision(id).is_none() && rollout.completed.last().is_some_and(|last| *last < id);
        let unfinished =
            old.filter(|old| (is_received || is_lost(old.revision)) && !rollout.completed.contains(&old.revision));
        let id = wave.map(|_| rollout.revision).or_else(|| Some(unfinished?.revision));
        let Some(id) = id.or_else(|| rollout.completed.last().copied()) else {
            // It must not install a revision that it has not got yet.
            return it.terms.is_some() && !is_received && self.write(it.agent, it.machine, self.terms(it.agent), plan);
        };
        let same = old.filter(|old| old.revision == id);
        let is_soaking = wave.is_some() && !rollout.state.is_complete && it.standing.0 != Standing::Healthy;
        let terms = Terms {
            revision: id,
            wave: wave.or_else(|| Some(same?.wave)).unwrap_or_default(),
            soak_s: match same {
                Some(same) if !is_soaking => same.soak_s,
                _ if rollout.completed.last() == Some(&id) => 0,
                _ => self.deployment.soak_s,
            },
            key: it.heartbeat.seal_key.clone(),
            removals: same.map_or(self.deployment.removals, |same| same.removals),
            ..self.terms(it.agent)
        };
        // A new assignment would outrank the order that a machine has followed since.
        let selects = |old: &Terms| old.selector.iter().any(|target| is_target(target, it.agent, &it.heartbeat.labels));
        let is_overridden = it.standing.0 == Standing::Overridden && same.is_some_and(selects);
        let is_current = (same == Some(&terms) || is_overridden) && !(is_retry && wave.is_some());
        let has_spec = self.revision(id).is_some_and(|it| self.view.revisions.contains_key(&it.document(self.name)));
        !is_current && has_spec && self.write(it.agent, it.machine, terms, plan)
    }

    /// Takes the workload from the machines that have it from this deployment, and that no deployment selects. Returns
    /// those that keep it, because nobody has allowed the selector to drop them.
    fn remove_from_others(&self, plan: &mut Plan) -> Vec<Row> {
        let mut kept = Vec::new();
        for (agent, machine) in &self.view.machines {
            let Some(Assignment { deleted, deployment: Some(old), .. }) = self.assigned(machine) else { continue };
            let heartbeat = machine.heartbeat.as_ref().filter(|_| !is_forged(machine));
            if !heartbeat.map_or(self.deployment.deleted, |it| self.owner(agent, it).is_none()) {
                continue;
            }
            let is_allowed = *deleted || self.deployment.deleted || self.deployment.removals > old.removals;
            let is_dropped = |it: &&Heartbeat| old.selector.iter().any(|target| is_target(target, agent, &it.labels));
            if let Some(heartbeat) = heartbeat.filter(|it| !is_allowed && is_dropped(it)) {
                let (agent_id, is_away) = (agent.clone(), heartbeat.is_away(self.now.seconds()));
                let message = "--to no longer selects it: add it again, or deploy with --allow-removal".to_owned();
                kept.push(Row { agent_id, wave: None, standing: Standing::Excluded, is_away, counts: false, message });
            } else if !deleted || old.selector != self.deployment.selector_for(agent) {
                self.write(agent, machine, self.terms(agent), plan);
            }
        }
        kept
    }

    /// The machines that have yet to remove the workload.
    fn removing(&self) -> Vec<Row> {
        let row = |(agent, machine, heartbeat): (&String, &Machine, &Heartbeat)| {
            let (workload, assignment) = (&self.deployment.workload, self.assigned(machine)?);
            let result = machine.result(workload, assignment.generation).filter(|_| assignment.deleted);
            let is_declined = result.is_some_and(|result| result.state == CommandState::Cancelled);
            (machine.reported(workload) != Reported::Absent && !is_declined).then(|| Row {
                agent_id: agent.clone(),
                wave: None,
                standing: Standing::Removing,
                is_away: heartbeat.is_away(self.now.seconds()),
                counts: false,
                message: result.map(|result| result.reason.clone()).unwrap_or_default(),
            })
        };
        self.view.reporting().filter_map(row).collect()
    }

    fn write(&self, agent: &str, machine: &Machine, terms: Terms, plan: &mut Plan) -> bool {
        let reported = match machine.reported(&self.deployment.workload) {
            Reported::Current(report) => report.generation,
            Reported::Absent | Reported::Outdated => 0,
        };
        let highest = self.own_assignment(machine).map_or(0, |old| old.generation).max(reported);
        let revision = self.revision(terms.revision);
        let assignment = Assignment {
            generation: self.now.0.max(highest.saturating_add(1)),
            revision_id: revision.map(|revision| revision.name.clone()).unwrap_or_default(),
            deleted: revision.is_none(),
            deployment: Some(terms),
        };
        plan.assignments.insert((agent.to_owned(), self.deployment.workload.clone()), assignment);
        true
    }

    fn row(&self, it: &Candidate<'_>, wave: Option<usize>, is_written: bool, counts: bool) -> Row {
        let (standing, message) = match &it.exclusion {
            Some(reason) => (Standing::Excluded, reason.as_str()),
            None if it.identity == Identity::Changed && it.standing.0 != Standing::Failed => (Standing::Unverified, ""),
            None if wave.is_none() => (Standing::Waiting, ""),
            None if is_written
                || self.own_terms(it).map(|it| it.revision) != self.deployment.revision().map(|it| it.id) =>
            {
                (Standing::Sent, "")
            }
            None => it.standing,
        };
        let message = if it.identity == Identity::Changed { new_key(it.agent) } else { message.to_owned() };
        let is_away = it.heartbeat.is_away(self.now.seconds());
        Row { agent_id: it.agent.clone(), wave, standing, is_away, counts, message }
    }

    /// The terms of an assignment without a revision.
    fn terms(&self, agent: &str) -> Terms {
        let (name, selector) = (self.name.clone(), self.deployment.selector_for(agent));
        Terms { name, created: self.deployment.created, selector, ..Terms::default() }
    }

    /// The terms of a machine's assignment, if it has a revision of this deployment.
    fn own_terms<'c>(&self, candidate: &Candidate<'c>) -> Option<&'c Terms> {
        candidate.terms.filter(|terms| terms.name == *self.name && terms.created == self.deployment.created)
    }

    /// The assignment of a machine, if this deployment has written it.
    fn assigned<'m>(&self, machine: &'m Machine) -> Option<&'m Assignment> {
        self.own_assignment(machine).filter(|it| it.deployment.as_ref().is_some_and(|terms| terms.name == *self.name))
    }

    fn own_assignment<'m>(&self, machine: &'m Machine) -> Option<&'m Assignment> {
        machine.assignments.get(&self.deployment.workload).filter(|(_, is_own)| *is_own).map(|(it, _)| it)
    }

    fn revision(&self, id: u64) -> Option<&'a Revision> {
        self.deployment.history.iter().find(|revision| revision.id == id)
    }
}

/// Whether its labels say nothing.
fn is_forged(machine: &Machine) -> bool {
    machine.identity(None) == Identity::Forged
}

/// What to do about a machine whose key has changed.
pub fn new_key(agent: &str) -> String {
    format!("its key has changed; if it has a new disk, run `peat-agent forget {agent}`")
}

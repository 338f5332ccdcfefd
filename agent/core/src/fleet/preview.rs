//! What a change at headquarters will do to the machines, before it is stored.
//!
//! The controller's own [`reconcile`] plans a copy of the view that has the change, so no second set of rules exists.

use super::assignment::Assignment;
use super::deployment::Deployment;
use super::machine_record::MachineRecord;
use super::machine_state::MachineState;
use super::reconcile::{Trust, reconcile};
use super::view::{Machine, Reported, View};
use crate::command::Command;
use crate::record::Time;
use crate::spec::SYSTEM_ID;
use peat_waves::window::is_open;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;

/// What happens to one workload of one machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Effect {
    /// The name of its agent.
    pub machine: String,
    /// The id of the workload.
    pub workload: String,
    /// What the machine does.
    pub action: Action,
    /// The revision that it has.
    pub from: Option<String>,
    /// The revision that it gets.
    pub to: Option<String>,
}

/// What a machine does with a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// It has none so far.
    Install,
    /// It replaces it with another revision, or with other values.
    Update,
    /// It starts the revision that it has.
    Start,
    /// It stops the revision that it has.
    Stop,
    /// It removes it, and keeps its data.
    Remove,
}

impl Effect {
    /// Whether something that runs is stopped or restarted. Peat itself runs before its first revision too.
    pub fn is_disruption(&self) -> bool {
        matches!(self.action, Action::Update | Action::Stop | Action::Remove) || self.workload == SYSTEM_ID
    }
}

/// The effects of new versions of deployments, once all their waves have passed.
pub fn of_deployments(view: &View, trust: &Trust, changed: &[(String, Deployment)], now: Time) -> Vec<Effect> {
    let mut after = view.clone();
    for (name, deployment) in changed {
        if let Some(id) = deployment.revision().map(|revision| revision.document(name)) {
            // Its spec is stored only with the change, and planning does not read it.
            after.revisions.entry(id.clone()).or_insert_with(|| Command::desired(id, &json!({})));
        }
        // An undo has no waves.
        after.deployments.insert(name.clone(), Deployment { is_undo: true, is_paused: false, ..deployment.clone() });
    }
    let mut effects = effects(&after, trust, now);
    effects.retain(|effect| changed.iter().any(|(_, deployment)| deployment.workload == effect.workload));
    effects
}

/// The effects of a new record of the machine `agent`.
pub fn of_record(view: &View, trust: &Trust, agent: &str, record: &MachineRecord, now: Time) -> Vec<Effect> {
    let mut after = view.clone();
    let Some(machine) = after.machines.get_mut(agent) else { return Vec::new() };
    let labels = machine.labels_with(record);
    if let Some(heartbeat) = &mut machine.heartbeat {
        heartbeat.labels = labels;
    }
    let before = std::mem::replace(&mut machine.record, record.clone());
    let mut assignments = BTreeMap::new();
    let machine = &after.machines[agent];
    if record.window != before.window
        && (record.window.is_empty() || is_open(&record.window, now.0 / 1000) == Some(true))
    {
        assignments.extend(blocked(machine));
    }
    if record.labels != before.labels {
        assignments.extend(moves(&after, trust, agent, now));
    }
    // The machine first follows what the controller writes at once, unless that only tells it to wait for its wave.
    for (workload, new) in assignments_for(&after, trust, agent, now) {
        if effect(&after, agent, &workload, &new).is_some() {
            assignments.insert(workload, new);
        }
    }
    assignments.iter().filter_map(|(workload, new)| effect(&after, agent, workload, new)).collect()
}

/// The assignments that a machine holds back, by workload. Its maintenance window is one reason for that.
fn blocked(machine: &Machine) -> BTreeMap<String, Assignment> {
    let mut blocked = BTreeMap::new();
    for workload in machine.assignments.keys() {
        if let Some(assignment) = machine.assignment(workload)
            && MachineState::of(machine, workload, assignment, false).0 == MachineState::Blocked
        {
            blocked.insert(workload.clone(), assignment.clone());
        }
    }
    blocked
}

/// What a machine gets from the deployments that it joins, once their waves have passed. By workload.
fn moves(view: &View, trust: &Trust, agent: &str, now: Time) -> BTreeMap<String, Assignment> {
    let mut without_waves = view.clone();
    without_waves.rollouts.clear();
    for deployment in without_waves.deployments.values_mut() {
        deployment.is_undo = true;
        deployment.is_paused = false;
    }
    let mut assignments = assignments_for(&without_waves, trust, agent, now);
    assignments.retain(|workload, new| {
        let present = view.machines[agent].terms(workload).filter(|terms| terms.revision != 0);
        present.map(|terms| &terms.name) != new.deployment.as_ref().map(|terms| &terms.name)
    });
    assignments
}

/// The assignments that the controller would write for one machine, by workload.
fn assignments_for(view: &View, trust: &Trust, agent: &str, now: Time) -> BTreeMap<String, Assignment> {
    let all = reconcile(view, trust, now).assignments.into_iter();
    all.filter(|((machine, _), _)| machine == agent).map(|((_, workload), new)| (workload, new)).collect()
}

fn effects(view: &View, trust: &Trust, now: Time) -> Vec<Effect> {
    let assignments = reconcile(view, trust, now).assignments;
    assignments.iter().filter_map(|((agent, workload), new)| effect(view, agent, workload, new)).collect()
}

/// None if a new assignment leaves the workload as it is.
fn effect(view: &View, agent: &str, workload: &str, new: &Assignment) -> Option<Effect> {
    let machine = view.machines.get(agent)?;
    let terms = new.deployment.as_ref()?;
    let present = Present::of(machine, workload);
    let action = if new.deleted {
        let is_member = machine.heartbeat.as_ref().is_some_and(|heartbeat| terms.selects(agent, &heartbeat.labels));
        // Peat itself stays as it is without its deployment.
        (present.is_some() && !is_member && workload != SYSTEM_ID).then_some(Action::Remove)?
    } else {
        let mut history = view.deployments.get(&terms.name)?.history.iter();
        let is_stopped = history.find(|revision| revision.id == terms.revision)?.is_stopped;
        match &present {
            None => Action::Install,
            Some(present) if present.revision != new.revision_id => Action::Update,
            Some(present) if present.is_stopped == is_stopped => return None,
            Some(_) if is_stopped => Action::Stop,
            Some(_) => Action::Start,
        }
    };
    let from = present.map(|present| present.revision.to_owned());
    let to = (!new.deleted).then(|| new.revision_id.clone());
    Some(Effect { machine: agent.to_owned(), workload: workload.to_owned(), action, from, to })
}

/// A workload that a machine has, as far as headquarters knows.
struct Present<'a> {
    revision: &'a str,
    is_stopped: bool,
}

impl<'a> Present<'a> {
    fn of(machine: &'a Machine, workload: &str) -> Option<Self> {
        let assignment = machine.assignment(workload).filter(|assignment| !assignment.deleted);
        let assigned = assignment.map(|assignment| assignment.revision_id.as_str());
        match machine.reported(workload) {
            Reported::Current(report) => {
                Some(Self { revision: &report.revision, is_stopped: report.desired_state == "stopped" })
            }
            Reported::Outdated => Some(Self { revision: assigned.unwrap_or_default(), is_stopped: false }),
            // It may have installed its assignment since its last report.
            Reported::Absent => {
                let has_answered = assignment.is_some_and(|it| machine.result(workload, it.generation).is_some());
                if has_answered { None } else { Some(Self { revision: assigned?, is_stopped: false }) }
            }
        }
    }
}

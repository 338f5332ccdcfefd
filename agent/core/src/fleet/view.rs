//! The documents of a fleet as one node has them, and what can be trusted of them.

use super::assignment::{Assignment, DeploymentTerms};
use super::deployment::{DEPLOYMENT, Deployment, REVISION, ROLLOUT, Rollout};
use super::machine_record::{MachineRecord, RECORD};
use super::report::{AGENT_TYPE, ANSWER, DELETED, DEPLOYMENTS, Heartbeat, OrderResult, PLATFORMS, RESULTS, Report};
use crate::command::{Command, DESIRED};
use crate::record::CommandState;
use std::collections::BTreeMap;

/// The collections of a view.
pub const COLLECTIONS: [&str; 4] = [PLATFORMS, DEPLOYMENTS, RESULTS, DESIRED];

/// The documents, parsed. Other programs write these collections too.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// By the name of the agent.
    pub machines: BTreeMap<String, Machine>,
    /// By name. These and the next two have only what a trusted signer has signed.
    pub deployments: BTreeMap<String, Deployment>,
    /// By the name of the deployment.
    pub rollouts: BTreeMap<String, Rollout>,
    /// By the id of the document.
    pub revisions: BTreeMap<String, Command>,
    /// When the node was restored from a backup, in milliseconds, or 0.
    pub restored_at: u64,
}

/// The documents in the partition of one agent.
#[derive(Debug, Clone, Default)]
pub struct Machine {
    /// None if it has not reported.
    pub heartbeat: Option<Heartbeat>,
    is_signed: bool,
    /// By workload, each with its digest.
    reports: BTreeMap<String, (Report, String)>,
    /// By the key of the command.
    results: BTreeMap<String, OrderResult>,
    /// By workload, each with whether a trusted signer has signed it.
    pub assignments: BTreeMap<String, (Assignment, bool)>,
    /// Empty unless a trusted signer has written one.
    pub record: MachineRecord,
    /// The document of that record, which has its sealed values.
    pub record_document: Option<Command>,
    /// The last challenge that a controller has answered.
    pub answer: String,
}

/// Whether the heartbeat of a machine is its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Identity {
    /// It is signed by the pinned key.
    Known,
    /// It is signed, and no key is pinned.
    New,
    /// It is signed by another key: the machine has a new disk, or somebody poses as it.
    Changed,
    /// It is from an agent of an earlier release.
    Unsigned,
    /// Somebody has changed it.
    Forged,
}

/// What is known of one workload of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reported<'a> {
    /// The machine does not have it.
    Absent,
    /// The machine has it, and its present report has not arrived.
    Outdated,
    /// The report that the heartbeat names.
    Current(&'a Report),
}

impl View {
    /// A document is new, has changed, or is gone. `is_own` checks the signature of a document of `desired`.
    pub fn apply(&mut self, collection: &str, id: &str, json: Option<&str>, is_own: impl Fn(&Command) -> bool) {
        fn set<T>(map: &mut BTreeMap<String, T>, key: &str, value: Option<T>) {
            map.remove(key);
            map.extend(value.map(|value| (key.to_owned(), value)));
        }
        fn parse<T: serde::de::DeserializeOwned>(json: Option<&str>) -> Option<T> {
            serde_json::from_str(json?).ok()
        }
        let (agent, rest) = if collection == PLATFORMS { (id, "") } else { id.split_once(':').unwrap_or((id, "")) };
        let command =
            if collection == DESIRED { json.and_then(|json| Command::read(collection, id, json)) } else { None };
        let own = command.as_ref().filter(|command| is_own(command));
        let payload = own.map(|command| command.payload.as_str());
        match (collection, agent) {
            (DESIRED, DEPLOYMENT) => return set(&mut self.deployments, rest, parse(payload)),
            (DESIRED, ROLLOUT) => return set(&mut self.rollouts, rest, parse(payload)),
            (DESIRED, REVISION) => return set(&mut self.revisions, id, own.cloned()),
            _ => {}
        }
        let machine = self.machines.entry(agent.to_owned()).or_default();
        match collection {
            PLATFORMS => {
                machine.heartbeat = parse(json).filter(|it: &Heartbeat| it.platform_type == AGENT_TYPE);
                machine.is_signed = machine.heartbeat.as_ref().is_some_and(|it| it.is_signed_by(agent));
            }
            DEPLOYMENTS => {
                let report = parse(json).filter(|it: &Report| it.state != DELETED);
                set(&mut machine.reports, rest, report.map(|it| (it.digest(), it)).map(|(digest, it)| (it, digest)));
            }
            RESULTS => set(&mut machine.results, rest, parse(json).filter(|it: &OrderResult| it.command_id == rest)),
            _ if rest == RECORD => {
                machine.record = parse(payload).unwrap_or_default();
                machine.record_document = own.cloned();
            }
            _ if rest == ANSWER => {
                machine.answer = parse(payload).map(|it: Heartbeat| it.challenge).unwrap_or_default()
            }
            _ => {
                let assignment = command.as_ref().and_then(Assignment::of);
                set(&mut machine.assignments, rest, assignment.map(|it| (it, own.is_some())));
            }
        }
        let Machine { heartbeat, reports, results, assignments, record_document, answer, .. } = machine;
        let has_orders = !assignments.is_empty() || record_document.is_some() || !answer.is_empty();
        if heartbeat.is_none() && reports.is_empty() && results.is_empty() && !has_orders {
            self.machines.remove(agent);
        }
    }

    /// The machines that have reported.
    pub fn reporting(&self) -> impl Iterator<Item = (&String, &Machine, &Heartbeat)> {
        self.machines.iter().filter_map(|(agent, machine)| Some((agent, machine, machine.heartbeat.as_ref()?)))
    }

    /// The state of a deployment. That of a deleted one with the same name gives only its generation.
    ///
    /// The generation is the highest that any document shows. If that of `deployment` is lower, it is outdated. A restore
    /// counts as a change that the node lacks, because the machines that know of a real one may be offline. For a
    /// deleted deployment, it counts only if a machine has got the workload again since the backup.
    pub fn rollout(&self, name: &str, deployment: &Deployment) -> Rollout {
        let stored = self.rollouts.get(name).cloned().unwrap_or_default();
        let unknown = self.unknown_changes().filter(|(_, workload, _)| **workload == deployment.workload);
        let mut generation = unknown.map(|(_, _, terms)| terms.newest_change()).fold(stored.generation, u64::max);
        if !deployment.deleted || self.is_redeployed(name, &deployment.workload) {
            generation = generation.max(self.restored_at);
        }
        if stored.created == deployment.created {
            Rollout { generation, ..stored }
        } else {
            Rollout { generation, created: deployment.created, ..Rollout::default() }
        }
    }

    /// Whether this node lacks a later change of a deployment.
    pub fn is_outdated(&self, name: &str, deployment: &Deployment) -> bool {
        deployment.generation < self.rollout(name, deployment).generation
    }

    /// Whether a machine that the backup knows as a member of a deployment has its workload from a later change.
    fn is_redeployed(&self, name: &str, workload: &str) -> bool {
        self.machines.values().any(|machine| {
            let was_member = machine.terms(workload).is_some_and(|terms| terms.name == name);
            was_member && self.has_workload_from_lost_change(machine, workload)
        })
    }

    /// The generation of a machine's *lost assignment*: one that the controller wrote after the backup from which this
    /// node was restored. A site may not write `desired`, so its copy never returns, and only its result reveals it.
    pub fn lost_assignment(&self, machine: &Machine, workload: &str) -> Option<u64> {
        let stored = machine.assignments.get(workload).map_or(0, |(assignment, _)| assignment.generation);
        // Without a restore, a newer result has only overtaken the assignment of a controller at another node.
        if stored >= self.restored_at {
            return None;
        }
        let result = machine.results.get(&format!("{DESIRED}/{workload}"))?;
        let is_lost = result.generation > stored && machine.has_signed(result);
        is_lost.then_some(result.generation)
    }

    /// Whether a machine has a workload, and has followed a change that the restore has lost.
    pub fn has_workload_from_lost_change(&self, machine: &Machine, workload: &str) -> bool {
        if machine.reported(workload) == Reported::Absent {
            return false;
        }
        self.lost_assignment(machine, workload).is_some() || self.has_refused_restored_removal(machine, workload)
    }

    /// If the backup has a deletion but not its removals, the controller writes them after the restore. They replace
    /// the lost assignments, and a machine that has followed a later change refuses them.
    fn has_refused_restored_removal(&self, machine: &Machine, workload: &str) -> bool {
        let Some(Assignment { deleted: true, generation, deployment: Some(terms), .. }) = machine.assignment(workload)
        else {
            return false;
        };
        if terms.newest_change() >= self.restored_at {
            return false;
        }
        machine.result(workload, *generation).is_some_and(|result| result.state == CommandState::Failed)
    }

    /// The workloads that machines have from a lost change, and for which no deployment here selects them. Each has
    /// the number of those machines.
    pub fn orphaned_workloads(&self) -> BTreeMap<&String, usize> {
        let mut orphaned = BTreeMap::new();
        for (agent, machine, heartbeat) in self.reporting() {
            for workload in machine.workloads() {
                let mut deployments = self.deployments.values().filter(|it| it.workload == *workload);
                let is_selected = deployments.any(|it| it.selects(agent, &heartbeat.labels));
                if !is_selected && self.has_workload_from_lost_change(machine, workload) {
                    *orphaned.entry(workload).or_default() += 1;
                }
            }
        }
        orphaned
    }

    /// The assignments that follow from a change which this node lacks, each with its machine and its workload. After
    /// a restore, they return from the machines that may write `desired`. See also [`Self::lost_assignment`].
    pub fn unknown_changes(&self) -> impl Iterator<Item = (&String, &String, &DeploymentTerms)> {
        let signed = self.machines.iter().flat_map(|(agent, machine)| {
            machine.assignments.keys().filter_map(move |workload| Some((agent, workload, machine.terms(workload)?)))
        });
        signed.filter(|(_, _, terms)| {
            self.deployments.get(&terms.name).is_none_or(|known| known.generation < terms.newest_change())
        })
    }
}

impl Machine {
    /// `pinned`: the key that is recorded for it.
    pub fn identity(&self, pinned: Option<&String>) -> Identity {
        let key = self.heartbeat.as_ref().map(|heartbeat| &heartbeat.seal_key);
        match pinned {
            _ if self.is_unsigned() => Identity::Unsigned,
            _ if !self.is_signed => Identity::Forged,
            None => Identity::New,
            Some(_) if pinned == key => Identity::Known,
            Some(_) => Identity::Changed,
        }
    }

    /// Whether its agent may be of an earlier release. Only agents that sign get assignments.
    fn is_unsigned(&self) -> bool {
        self.heartbeat.as_ref().is_none_or(|heartbeat| heartbeat.sig.is_empty() && heartbeat.reports.is_empty())
            && self.assignments.values().all(|(assignment, _)| assignment.deployment.is_none())
    }

    /// Its assignment for a workload, if a trusted signer has signed it.
    pub fn assignment(&self, workload: &str) -> Option<&Assignment> {
        let (assignment, is_own) = self.assignments.get(workload)?;
        is_own.then_some(assignment)
    }

    /// The terms of that assignment, if it is from a deployment.
    pub fn terms(&self, workload: &str) -> Option<&DeploymentTerms> {
        self.assignment(workload)?.deployment.as_ref()
    }

    /// The labels that it would have with another record. Agents up to `753cf511` do not report their own labels that
    /// the present record hides.
    pub fn labels_with(&self, record: &MachineRecord) -> BTreeMap<String, String> {
        let reported = self.heartbeat.iter().flat_map(|heartbeat| &heartbeat.labels);
        let unhidden = reported.filter(|(key, _)| !self.record.labels.contains_key(*key));
        let own = unhidden.chain(self.heartbeat.iter().flat_map(|heartbeat| &heartbeat.own_labels));
        own.chain(&record.labels).map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// The ids of its workloads.
    pub fn workloads(&self) -> Vec<&String> {
        match &self.heartbeat {
            Some(heartbeat) if self.is_signed => heartbeat.reports.keys().collect(),
            _ => self.reports.keys().collect(),
        }
    }

    /// The report on a workload.
    pub fn reported(&self, workload: &str) -> Reported<'_> {
        let listed = self.heartbeat.as_ref().and_then(|heartbeat| heartbeat.reports.get(workload));
        match (self.reports.get(workload), listed) {
            (Some((report, _)), _) if self.is_unsigned() => Reported::Current(report),
            (Some((report, digest)), Some(listed)) if self.is_signed && digest == listed => Reported::Current(report),
            (None, None) => Reported::Absent,
            (_, None) if self.is_signed => Reported::Absent,
            _ => Reported::Outdated,
        }
    }

    /// The result of the assignment with this generation.
    pub fn result(&self, workload: &str, generation: u64) -> Option<&OrderResult> {
        let result = self.results.get(&format!("{DESIRED}/{workload}"));
        result.filter(|result| result.generation == generation && self.has_signed(result))
    }

    /// The result of its newest order.
    pub fn last_result(&self) -> Option<&OrderResult> {
        // An agent of an earlier release refuses its record, which it does not need for its values.
        let mut results: Vec<_> =
            self.results.values().filter(|it| it.command_id != format!("{DESIRED}/{RECORD}")).collect();
        results.sort_by_key(|result| std::cmp::Reverse(result.generation));
        results.into_iter().find(|result| self.has_signed(result))
    }

    fn has_signed(&self, result: &OrderResult) -> bool {
        self.is_unsigned() || self.is_signed && self.heartbeat.as_ref().is_some_and(|it| result.is_from(it))
    }
}

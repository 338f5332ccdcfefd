//! Ranks the commands of the mesh, which arrive in any sequence and in batches of any size.

use crate::command::{Command, Operation, Precedence};
use crate::id::WorkloadId;
use crate::order::{Action, Order};
use crate::record::Desired;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A valid command.
#[derive(Debug)]
pub struct Parsed {
    /// Its key in results.
    pub key: String,
    /// Its document.
    pub command: Command,
    /// What it orders.
    pub operation: Operation,
}

/// Sorts a batch for execution.
///
/// Applies and deletes come first, so that starts and stops find their workload. Within a workload the newest comes first,
/// so that superseded orders are never stored. Workloads that were ordered earlier get capacity first.
pub fn sort(batch: &mut [Parsed]) {
    let mut newest: BTreeMap<_, Precedence> = BTreeMap::new();
    for parsed in batch.iter() {
        let newest = newest.entry(changed_workload(parsed)).or_default();
        *newest = parsed.command.precedence().max(newest.clone());
    }
    batch.sort_by_cached_key(|parsed| {
        let workload = changed_workload(parsed);
        (workload.is_none(), newest.get(&workload).cloned(), Reverse(parsed.command.precedence()))
    });
}

/// The workload that a command applies, rolls back or deletes. None for other commands, which are executed later.
fn changed_workload(parsed: &Parsed) -> Option<WorkloadId> {
    Some(parsed.operation.order().filter(|order| order.sets_spec())?.id.clone())
}

/// The workloads whose commands must all be executed, from the oldest on, because a rollback returns to one of them.
pub fn rolled_back(batch: &[Parsed]) -> BTreeSet<WorkloadId> {
    let orders = batch.iter().filter_map(|parsed| parsed.operation.order());
    orders.filter(|order| order.action == Some(Action::Rollback)).map(|order| order.id.clone()).collect()
}

impl Parsed {
    /// Whether the effect of this command depends on the next older one, which must then be executed first.
    pub fn depends_on(&self, older: &Self) -> bool {
        let Some((order, older)) = self.operation.order().zip(older.operation.order()) else { return false };
        order.id == older.id && !order.revision.is_empty() && order.revision == older.revision
    }
}

/// The newest commands that are in force. A command that was refused or still waits supersedes no other.
#[derive(Debug, Default)]
pub struct Newest {
    /// Applies and deletes.
    specs: BTreeMap<WorkloadId, Precedence>,
    /// All orders.
    states: BTreeMap<WorkloadId, (Precedence, Desired)>,
    drain: Precedence,
}

impl Newest {
    /// Adds a command. It replaces older ones for the same subject.
    pub fn add(&mut self, Parsed { command, operation, .. }: &Parsed) {
        let precedence = command.precedence();
        match operation {
            Operation::Order(order, _) if order.action == Some(Action::Pull) => {}
            Operation::Order(order, _) => {
                if self.states.get(&order.id).is_none_or(|(newest, _)| *newest <= precedence) {
                    self.states.insert(order.id.clone(), (precedence.clone(), order.desired));
                }
                if order.sets_spec() && self.specs.get(&order.id) < Some(&precedence) {
                    self.specs.insert(order.id.clone(), precedence);
                }
            }
            Operation::Drain(_) => self.drain = precedence.max(self.drain.clone()),
            Operation::Prefetch(..) | Operation::Logs(..) | Operation::Inspect(..) => {}
        }
    }

    /// Whether a newer command leaves nothing of this one. A start or stop does not supersede an apply.
    pub fn supersedes(&self, Parsed { command, operation, .. }: &Parsed) -> bool {
        let newest = match operation {
            Operation::Order(order, _) if order.sets_spec() => self.specs.get(&order.id),
            Operation::Order(order, _) if order.action.is_some() => None,
            Operation::Order(order, _) => self.states.get(&order.id).map(|(newest, _)| newest),
            Operation::Drain(_) => Some(&self.drain),
            Operation::Prefetch(..) | Operation::Logs(..) | Operation::Inspect(..) => None,
        };
        newest > Some(&command.precedence())
    }

    /// The order of a command, with [`Order::newer_state`].
    pub fn complete(&self, command: &Command, order: &Order) -> Order {
        let newer = self.states.get(&order.id).filter(|(newest, _)| *newest > command.precedence());
        let newer = newer.filter(|(_, desired)| *desired != Desired::Deleted);
        Order { newer_state: newer.map(|((generation, ..), desired)| (*generation, *desired)), ..order.clone() }
    }
}

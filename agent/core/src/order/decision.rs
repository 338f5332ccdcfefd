//! Decides what an order changes in the agent's database, which has one *record* for each workload. The *generation* of
//! an order is a number that ranks it: a higher generation is newer. [`decide`] takes these steps, each of which is one
//! rule:
//!
//! 1. A command that was accepted before changes nothing ([`is_known_command`]).
//! 2. The order gets its generation ([`generation`]), and is refused if a stored one outranks it ([`is_stale`]).
//! 3. A deployment may delete only what a deployment has installed ([`Removal`]).
//! 4. A delete of an unknown workload leaves only a tombstone ([`delete_unknown`]).
//! 5. Any other order is merged with the stored record, and the result is checked ([`Change::decide`]).
//!
//! A workload has two last-writer-wins *registers*, each with a generation: its spec, and its desired state. "Which
//! order wins" in `docs/reference/orders.md` has the same rules for users.
//!
//! Orders are named after what they do. An *apply* sets the spec, and a *rollback* applies the previous one. A *start*,
//! a *stop* and a *delete* set the desired state. A *restart* and a *pull* are done only once. A pull fetches the
//! images again.
//!
//! The *instance* of a workload is what a runtime has created for it, such as a container. A workload is *unmanaged* if
//! no deployment has installed it. A deployment is *taking over* such a workload until its revision has replaced the
//! unmanaged one.

use super::{Action, Current, Decision, Order, Outcome, Refusal};
use crate::record::{CommandRecord, CommandState, Desired, Intent, Origin, Record, Refresh, Time};
use crate::spec::{Kind, Spec};
use std::cmp::Ordering;

/// Decides what an order changes. `command` is the command that carried it, if any.
///
/// # Errors
/// The order is stale, reuses a revision or the id of a command, or needs a workload that does not exist.
pub fn decide(order: Order, command: Option<CommandRecord>, current: &Current, now: Time) -> Result<Decision, Refusal> {
    if is_known_command(command.as_ref(), current)? {
        return Ok(Decision::default());
    }
    let generation = generation(&order, current, now);
    if is_stale(&order, generation, current) {
        return Err(Refusal::Stale(order.id));
    }

    let is_delete = order.desired == Desired::Deleted;
    if is_delete && order.follows_deployment {
        match Removal::of(current) {
            Removal::NothingToRemove => return Ok(Decision::default()),
            Removal::NotInstalledByDeployment => return Err(Refusal::Stale(order.id)),
            Removal::ReturnToUnmanaged(desired) => {
                let rollback = Order { desired, action: Some(Action::Rollback), follows_deployment: false, ..order };
                return decide(rollback, command, current, now);
            }
            Removal::Delete => {}
        }
    }
    if is_delete && current.record.is_none() {
        return Ok(delete_unknown(generation, command, current));
    }

    // A workload that is being deleted cannot be started or stopped, and an apply recreates it.
    let stored = if current.is_deleted() && !is_delete { None } else { current.record.as_ref() };
    Change { order: &order, generation, stored, current }.decide(command, now)
}

/// Whether this command has been accepted before.
///
/// # Errors
/// An earlier command had the same id and another content.
fn is_known_command(command: Option<&CommandRecord>, current: &Current) -> Result<bool, Refusal> {
    let Some(command) = command else { return Ok(false) };
    let Some(earlier) = &current.command else { return Ok(false) };
    if earlier.digest == command.digest {
        return Ok(true);
    }
    // A failed command had no effect, so its id may be used again.
    if earlier.state == CommandState::Failed {
        return Ok(false);
    }
    Err(Refusal::CommandReused(command.id.clone()))
}

/// The generation of an order. An order from the agent's API carries no generation, and counts as newer than every
/// stored order.
fn generation(order: &Order, current: &Current, now: Time) -> u64 {
    if let Some(generation) = order.generation {
        return generation;
    }
    // Senders in the mesh use the time as their generation. This machine's time alone is not enough here, because a
    // sender's clock may be ahead of it.
    let above_stored = latest_generation(current).map_or(0, |latest| latest.saturating_add(1));
    above_stored.max(now.0)
}

/// The generation of the newest stored order of any type.
fn latest_generation(current: &Current) -> Option<u64> {
    let of_record = current.record.as_ref().map(|record| record.intent.generation);
    of_record.max(current.tombstone)
}

/// Whether a stored order outranks this one.
fn is_stale(order: &Order, generation: u64, current: &Current) -> bool {
    // A newer order to start or to apply does not do the work of a restart or a pull. So only a delete makes a restart
    // or a pull obsolete.
    let is_restart_or_pull = matches!(order.action, Some(Action::Restart | Action::Pull));
    if is_restart_or_pull && !current.is_deleted() {
        return false;
    }
    let stored = if order.sets_spec() {
        // An apply, a rollback and a delete compete only with each other for the spec. A newer start or stop does not
        // make them stale.
        current.record.as_ref().map(Record::spec_generation).max(current.tombstone)
    } else {
        latest_generation(current)
    };
    let Some(stored) = stored else { return false };
    match generation.cmp(&stored) {
        Ordering::Less => true,
        Ordering::Equal => loses_tie(order, current),
        Ordering::Greater => false,
    }
}

/// Whether an order loses to the stored one with the same generation. A delete wins such a tie. Between other orders,
/// the one that arrives later wins.
fn loses_tie(order: &Order, current: &Current) -> bool {
    // The same assignment deletes the workload when the machine's labels stop matching its selector, and applies it
    // again when they match again. Both orders have the generation of that assignment, so the delete must not win the
    // tie.
    if order.follows_deployment {
        return false;
    }
    current.is_deleted() && order.desired != Desired::Deleted
}

/// What a deployment's order to delete means. A deployment removes only what a deployment has installed.
enum Removal {
    NothingToRemove,
    NotInstalledByDeployment,
    /// The deployment is still taking over an unmanaged workload. That workload stays, and returns to this desired
    /// state.
    ReturnToUnmanaged(Desired),
    Delete,
}

impl Removal {
    fn of(current: &Current) -> Self {
        let Some(record) = &current.record else { return Self::NothingToRemove };
        if !record.follows_deployment {
            return Self::NotInstalledByDeployment;
        }
        match &record.previous {
            Some(unmanaged) if record.is_taking_over() => Self::ReturnToUnmanaged(unmanaged.desired),
            _ => Self::Delete,
        }
    }
}

/// Deletes a workload that has no record. That leaves a tombstone, because an older order may still arrive, or a
/// runtime may have an orphaned instance.
fn delete_unknown(generation: u64, command: Option<CommandRecord>, current: &Current) -> Decision {
    let is_newest_delete = current.tombstone.is_none_or(|stored| stored < generation);
    let tombstone = is_newest_delete.then_some(generation);
    // Without a record, no reconciler runs that would complete the command later.
    let command = command.map(|command| CommandRecord { state: CommandState::Completed, ..command });
    Decision { tombstone, command, ..Decision::default() }
}

/// How an order differs from the stored one.
enum Difference {
    /// Not at all.
    Duplicate,
    /// It asks for the same, with another generation.
    OnlyGeneration,
    /// It asks again for what has failed.
    Retry,
    /// It has another revision, another desired state, or an action.
    Changed,
}

/// The value of the register for the spec.
#[derive(Clone, Copy)]
struct Revision<'a> {
    name: &'a str,
    spec: &'a Spec,
}

impl<'a> Revision<'a> {
    fn of(intent: &'a Intent) -> Self {
        Self { name: &intent.revision, spec: &intent.spec }
    }
}

/// The value of the register for the desired state.
#[derive(Clone, Copy)]
struct State {
    generation: u64,
    desired: Desired,
}

/// An order that is not stale, together with the workload that it changes.
struct Change<'a> {
    order: &'a Order,
    generation: u64,
    /// None if the order creates the workload. [`Current::record`] may then still have one that is being deleted.
    stored: Option<&'a Record>,
    current: &'a Current,
}

impl Change<'_> {
    /// Merges the order with the stored record, checks the result, and returns the rows to write.
    fn decide(&self, command: Option<CommandRecord>, now: Time) -> Result<Decision, Refusal> {
        self.check_scheduler()?;
        let intent = self.intent()?;
        self.check_system(&intent)?;
        self.check_origin(&intent)?;

        let mut new = Record::new(self.order.id.clone(), intent, self.time(now));
        new.is_scheduled = self.order.is_scheduled;
        let (outcome, record) = match self.stored {
            None => (Outcome::Changed, new),
            Some(stored) => match self.compare(stored, &new)? {
                Difference::Duplicate if command.is_none() => return Ok(Decision::default()),
                // The command or the generation must be stored. The rest of the record stays, so that the back-off
                // after failed attempts is not reset.
                Difference::Duplicate | Difference::OnlyGeneration => {
                    (Outcome::Unchanged, Record { intent: new.intent, ..stored.clone() })
                }
                // The new record has no failed attempts, so the reconciler tries again at once.
                Difference::Retry => (Outcome::Unchanged, self.replace(stored, new)),
                Difference::Changed => (Outcome::Changed, self.replace(stored, new)),
            },
        };
        Ok(Decision { outcome, record: Some(self.with_provenance(record)), tombstone: None, command })
    }

    fn is_pull(&self) -> bool {
        self.order.action == Some(Action::Pull)
    }

    /// Whether the order abandons a failed update. After a failed update, a start or a stop applies to the old
    /// revision, which is the one that runs.
    fn abandons_update(&self) -> bool {
        !self.order.sets_spec() && !self.is_pull() && self.stored.is_some_and(Record::is_rolled_back)
    }

    /// The agent may be registered with an external scheduler. That scheduler sees only the workloads that it has
    /// created, so it must not change any other.
    fn check_scheduler(&self) -> Result<(), Refusal> {
        if self.order.is_scheduled && self.stored.is_some_and(|stored| !stored.is_scheduled) {
            return Err(Refusal::NotScheduled(self.order.id.clone()));
        }
        Ok(())
    }

    /// The workload for Peat itself can only be deployed, rolled back or deleted.
    fn check_system(&self, intent: &Intent) -> Result<(), Refusal> {
        if intent.spec.kind() != Kind::System {
            return Ok(());
        }
        let is_restart_or_pull = matches!(self.order.action, Some(Action::Restart | Action::Pull));
        if intent.desired == Desired::Stopped || is_restart_or_pull {
            return Err(Refusal::System(self.order.id.clone()));
        }
        Ok(())
    }

    /// Refuses an assignment if the workload has already followed a later change of the same deployment. A controller
    /// that was restored from a backup may write such an assignment for an offline machine, before it learns of the
    /// later change.
    fn check_origin(&self, intent: &Intent) -> Result<(), Refusal> {
        let Some(origin) = &self.order.origin else { return Ok(()) };
        let Some(record) = &self.current.record else { return Ok(()) };
        let is_outdated = record.origin.as_ref().is_some_and(|followed| origin.precedes(followed));
        // An outdated assignment that asks for what the workload already has does no harm.
        let has_effect = record.intent.revision != intent.revision || record.intent.desired != intent.desired;
        if is_outdated && has_effect {
            return Err(Refusal::OutdatedDeployment(origin.deployment.clone()));
        }
        Ok(())
    }

    /// The values of both registers after the order.
    fn intent(&self) -> Result<Intent, Refusal> {
        let Revision { name, spec } = self.revision()?;
        let State { generation, desired } = self.state();
        Ok(Intent { desired, revision: name.to_owned(), generation, spec: spec.clone() })
    }

    /// The revision that is in force after the order.
    fn revision(&self) -> Result<Revision<'_>, Refusal> {
        let order = self.order;
        let in_order = order.spec.as_ref().map(|spec| Revision { name: &order.revision, spec });
        let Some(stored) = self.stored else {
            // Only an order with a spec can create a workload.
            return in_order.ok_or_else(|| Refusal::NotFound(order.id.clone()));
        };
        let present = Revision::of(&stored.intent);

        let requested = if self.abandons_update() || order.action == Some(Action::Rollback) {
            let previous = stored.previous.as_deref().ok_or_else(|| Refusal::NoPrevious(order.id.clone()))?;
            Revision::of(previous)
        } else if let Some(revision) = in_order {
            revision
        } else {
            return Ok(present);
        };
        // The stored spec describes the instance and the volumes that a delete has to remove.
        if order.desired == Desired::Deleted {
            return Ok(present);
        }
        // The scheduler changes the labels without changing the revision (`Order::ignores_labels`). The stored spec
        // stays, or `compare` would refuse the order for reusing a revision with another spec.
        if order.ignores_labels && requested.name == present.name && present.spec.differs_only_in_labels(requested.spec)
        {
            return Ok(present);
        }
        Ok(requested)
    }

    /// The desired state that is in force after the order.
    fn state(&self) -> State {
        let ordered = State { generation: self.generation, desired: self.order.desired };
        // A delete wins even over a newer start or stop, so that the result does not depend on which arrives first. A
        // start or stop that arrives after the delete does not bring the workload back either.
        if ordered.desired == Desired::Deleted {
            return ordered;
        }
        let kept = self.kept_state();
        // Orders can arrive out of order. If a newer start or stop arrived before this order, the caller passes it in
        // `newer_state`. The workload may not have existed when that start or stop arrived, so the start or stop takes
        // effect now.
        let unmatched = self.order.newer_state.map(|(generation, desired)| State { generation, desired });
        match (kept, unmatched) {
            (Some(kept), Some(unmatched)) if kept.generation > unmatched.generation => kept,
            (_, Some(unmatched)) => unmatched,
            (Some(kept), None) => kept,
            (None, None) => ordered,
        }
    }

    /// The stored desired state, if the order leaves it as it is. A pull never changes the desired state. An apply that
    /// arrives after a newer start or stop changes only the spec.
    fn kept_state(&self) -> Option<State> {
        let Intent { generation, desired, .. } = self.stored?.intent;
        let is_kept = self.is_pull() || generation > self.generation;
        is_kept.then_some(State { generation, desired })
    }

    /// The generation of the last order that has set the spec, which may be this one.
    fn spec_generation(&self) -> u64 {
        match self.stored {
            Some(stored) if !self.order.sets_spec() && !self.abandons_update() => stored.spec_generation(),
            _ => self.generation,
        }
    }

    /// The new [`Record::updated_at`]. The reconciler compares that field to detect a newer order, so it must increase
    /// even if the clock is set back.
    fn time(&self, now: Time) -> Time {
        self.current.record.as_ref().map_or(now, |record| record.updated_at.plus(1).max(now))
    }

    /// Compares the record for the order with the stored one.
    ///
    /// # Errors
    /// They have the same revision with different specs. A revision names exactly one spec.
    fn compare(&self, stored: &Record, new: &Record) -> Result<Difference, Refusal> {
        let is_same_revision = stored.intent.revision == new.intent.revision;
        if is_same_revision && stored.hash != new.hash {
            return Err(Refusal::RevisionReused(new.id.clone(), new.intent.revision.clone()));
        }
        if !is_same_revision || stored.intent.desired != new.intent.desired || self.order.action.is_some() {
            return Ok(Difference::Changed);
        }
        if stored.intent.generation == new.intent.generation {
            // If an apply of the stored revision arrives after a newer start or stop, it changes only the generation of
            // the spec.
            let is_duplicate = stored.spec_generation() == self.spec_generation();
            return Ok(if is_duplicate { Difference::Duplicate } else { Difference::OnlyGeneration });
        }
        // A new order for the same thing is how a sender asks for another attempt.
        Ok(if self.current.has_failed { Difference::Retry } else { Difference::OnlyGeneration })
    }

    /// The record that replaces `stored`, with its rollback target and any one-time work: a restart, or a refresh of
    /// images.
    fn replace(&self, stored: &Record, new: Record) -> Record {
        let mut record = new.replacing(stored);
        record.previous = rollback_target(stored, &record.intent.revision, self.current.has_failed);
        // A restart that arrives after a newer stop has nothing to restart.
        if self.order.action == Some(Action::Restart) && record.intent.desired == Desired::Running {
            record.must_restart = true;
        }
        let is_renamed = stored.intent.revision != record.intent.revision && stored.hash == record.hash;
        if self.is_pull() {
            record.pull_failure = None;
            record.refresh = Some(Refresh::Pull);
        } else if is_renamed {
            // The spec is the same, but its tags may name other images by now. So the agent compares the instance with
            // the local images. `max` keeps a pending pull, which includes that comparison.
            record.refresh = record.refresh.max(Some(Refresh::Local));
        }
        // A refresh compares container images, which a virtual machine does not have.
        if record.intent.spec.kind() == Kind::Vm {
            record.refresh = None;
        }
        record
    }

    /// Records who has set the spec and when, and which runtimes may still have an earlier instance.
    fn with_provenance(&self, mut record: Record) -> Record {
        record.follows_deployment = self.follows_deployment();
        record.origin = self.newest_origin().cloned();
        record.replaces_unmanaged = record.follows_deployment && self.stored.is_some_and(is_unmanaged);

        let spec_generation = self.spec_generation();
        record.applied_generation = (spec_generation != record.intent.generation).then_some(spec_generation);

        // This includes a record that is being deleted, because its instance may still exist.
        if let Some(earlier) = &self.current.record {
            record.former_kinds.clone_from(&earlier.former_kinds);
            record.former_kinds.insert(earlier.intent.spec.kind());
            record.former_kinds.remove(&record.intent.spec.kind());
        }
        record
    }

    /// Whether the spec that is in force after the order comes from a deployment.
    fn follows_deployment(&self) -> bool {
        match self.stored {
            // The workload returns to the unmanaged revision that the deployment has failed to replace.
            Some(stored) if self.abandons_update() && stored.is_taking_over() => false,
            // A start or a stop by a person does not take the workload out of its deployment.
            Some(stored) if !self.order.sets_spec() => stored.follows_deployment,
            _ => self.order.follows_deployment,
        }
    }

    /// The newest change of a deployment that the workload has followed. [`Self::check_origin`] relies on it, so
    /// neither an outdated assignment nor a local order may set it back.
    fn newest_origin(&self) -> Option<&Origin> {
        let followed = self.current.record.as_ref().and_then(|earlier| earlier.origin.as_ref());
        match (&self.order.origin, followed) {
            (Some(new), Some(followed)) if new.precedes(followed) => Some(followed),
            (Some(new), _) => Some(new),
            (None, _) => followed,
        }
    }
}

/// Whether the instance of a workload was installed by something other than a deployment.
const fn is_unmanaged(record: &Record) -> bool {
    !record.follows_deployment || record.is_taking_over()
}

/// The revision that a rollback returns to, once `revision` has replaced `stored`.
fn rollback_target(stored: &Record, revision: &str, has_failed: bool) -> Option<Box<Intent>> {
    // A rollback should return to a revision that has worked. A revision has not worked yet if it has failed, or if its
    // deployment is still taking over.
    let is_unproven = has_failed || stored.is_taking_over();
    let is_same_revision = stored.intent.revision == revision;
    let keeps_target = is_same_revision || (is_unproven && stored.previous.is_some());
    let target = if keeps_target { stored.previous.clone() } else { Some(Box::new(stored.intent.clone())) };
    // If `revision` is itself the target, the workload has just returned to it, and there is nothing left to roll back
    // to.
    target.filter(|target| target.revision != revision)
}

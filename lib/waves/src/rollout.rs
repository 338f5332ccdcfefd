//! The life of a rollout: a new release, a halt and its reason, a retry, and the end of the waves.

use crate::history::History;
use crate::planner::{Member, Outcome, Policy, State, plan};

#[cfg(test)]
mod tests;

/// What a caller stores between the steps. `Id` names a release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollout<Id> {
    /// The release that is rolled out.
    pub release: Id,
    /// How far its waves are.
    pub state: State,
    /// Why it has halted. It has a meaning only while [`State::is_halted`].
    pub halt_reason: String,
    /// The last value of [`Self::set_attempt`].
    pub attempt: u64,
    /// The releases that have passed all waves.
    pub history: History<Id>,
}

/// Which members are to have the release after a step.
#[derive(Debug, PartialEq, Eq)]
pub struct Placement {
    /// The wave of each member, in their order. None if it waits, or if the release is recalled from it.
    pub waves: Vec<Option<usize>>,
    /// Whether the open wave has no member that is online and may pass.
    pub lacks_members: bool,
}

impl<Id: Clone + PartialEq> Rollout<Id> {
    /// Follows the release that a person has asked for. Another one than before begins with the first wave.
    pub fn set_release(&mut self, release: Id, is_rollback: bool) {
        if self.release != release {
            self.release = release;
            self.state = State::default();
        }
        // A rollback is urgent. And members outside the waves get the newest completed release in any case, so waves
        // would hold back none of them.
        if is_rollback || self.history.newest() == Some(&self.release) {
            self.state.is_complete = true;
        }
    }

    /// Follows the number that a person changes to ask for a retry. Returns whether this is one.
    ///
    /// From then on, the caller must not report the failures of earlier attempts, or they halt the rollout again.
    pub fn set_attempt(&mut self, attempt: u64) -> bool {
        // Any other value counts, because one that is restored from a backup may be lower.
        if self.attempt == attempt {
            return false;
        }
        self.attempt = attempt;
        self.end_halt();
        true
    }

    /// Lets the waves go on. A halt never ends by itself, not even if the failed members recover.
    pub fn end_halt(&mut self) {
        self.state.is_halted = false;
        self.halt_reason.clear();
    }

    /// Takes the next step. A wave takes the first members that are online.
    ///
    /// `explain` gives the reason for a halt, from the index of the first member that has failed.
    pub fn advance(
        &mut self,
        policy: &Policy<'_>,
        members: &[Member],
        explain: impl FnOnce(usize) -> String,
    ) -> Placement {
        let plan = plan(policy, self.state, members);
        // The first reason stays, since its member may have recovered or left when a person reads it.
        let halts_now = plan.state.is_halted && !self.state.is_halted;
        if halts_now && let Some(failed) = members.iter().position(|member| member.outcome() == Some(Outcome::Failed)) {
            self.halt_reason = explain(failed);
        }
        self.state = plan.state;
        if self.state.is_complete {
            self.history.record(self.release.clone());
        }

        let mut waves: Vec<_> = members.iter().map(Member::wave).collect();
        for admission in plan.send {
            waves[admission.member] = Some(admission.wave);
        }
        for member in plan.recall {
            waves[member] = None;
        }
        Placement { waves, lacks_members: plan.lacks_members }
    }
}

//! The documents of a deployment at headquarters, and the changes that people make to them.
//!
//! *Headquarters* is where people run `peat-agent deploy` and the controller. Both sign the documents that they write,
//! and the owner of a signing key is a *signer*. The documents are stored in the collection `desired`, in partitions
//! that no machine replicates. The *partition* of a document is its ID up to the first colon.

use crate::command::{is_group, is_target};
use crate::record::Time;
use peat_waves::{History, Size, State};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// The partition of each [`Deployment`]. The id of the document is `peat.deployment:NAME`.
pub const DEPLOYMENT: &str = "peat.deployment";
/// The partition of each [`Rollout`]. The id of the document is `peat.rollout:NAME`, with the name of the deployment.
pub const ROLLOUT: &str = "peat.rollout";
/// The partition of the specs. See [`Revision::document`].
pub const REVISION: &str = "peat.revision";

/// How many revisions a deployment keeps, besides the last two that have completed a rollout.
const MAX_HISTORY: usize = 10;

/// How many of its earlier generations a deployment keeps.
const MAX_ANCESTORS: usize = 32;

/// The desired state of a workload across machines: which machines run it, in which revision, and how a new revision
/// rolls out. The machines that it selects are its *members*.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Deployment {
    /// The version of the deployment, which grows with each change. It is the time of the change in milliseconds, or
    /// higher if the clock is behind an earlier generation.
    pub generation: u64,
    /// The time of creation in milliseconds. If two deployments of one workload select a machine, the machine follows
    /// the newer deployment.
    pub created: u64,
    /// The id of the workload.
    pub workload: String,
    /// Names of agents, `*`, or `label:KEY=VALUE`, with commas between labels. A machine that any of them selects is a
    /// member.
    pub selector: Vec<String>,
    /// Whether labels and `*` select machines only by what a person has recorded with `peat-agent machine set`, and not
    /// by what a machine reports about itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_records: bool,
    /// The generation of the last change that allowed a narrower selector to remove the workload from machines. The
    /// controller requires this consent, because a person who edits an old copy of the deployment, as after a restore,
    /// may narrow the selector without knowing it.
    pub removals: u64,
    /// The waves in order. An implicit last wave takes all remaining machines.
    pub waves: Vec<Wave>,
    /// Seconds for which the machines of a wave must stay healthy.
    pub soak_s: u64,
    /// The rollout halts if more machines than this have failed.
    pub max_failures: usize,
    /// The revisions that the deployment keeps. The last one is the desired revision.
    pub history: Vec<Revision>,
    /// The generation of the change that started the latest *attempt* to roll out the desired revision. A new attempt
    /// ends a halt.
    pub attempt: u64,
    /// Whether `rollout undo` has chosen the desired revision. An undo is urgent, so the revision then goes to all
    /// machines at once.
    pub is_undo: bool,
    /// Whether `rollout pause` keeps the revision from going to further machines.
    pub is_paused: bool,
    /// Whether all machines remove the workload.
    pub deleted: bool,
    /// The generations of the latest changes that led to this one. If a recent change is not listed here, it was made
    /// concurrently at another node, and this deployment has overwritten it.
    pub ancestors: Vec<u64>,
    /// The public keys of the signers that were trusted where the last change was made. The machines are expected to
    /// trust the same signers, and to refuse any other signature. So only a controller with one of these keys advances
    /// the rollout.
    pub signers: Vec<String>,
}

/// One version of the workload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// The generation that added it.
    pub id: u64,
    /// The name that the manifest gives the revision.
    pub name: String,
    /// The hash of its spec.
    pub hash: String,
    /// Whether its manifest says `desired: stopped`.
    pub is_stopped: bool,
    /// Whether a person has undone it. `undo` then returns to it only if `--to-revision` names it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_undone: bool,
    /// Whether the revision updates Peat itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_system: bool,
    /// The keys of the `${machine.KEY}` variables in its spec.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub variables: BTreeSet<String>,
    /// The variables that must not be secrets, because they are in fields that an error message could quote.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub exposed: BTreeSet<String>,
}

/// The machines of one wave.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Wave {
    /// A number of machines, or a percentage of all members.
    Sized(Size),
    /// The machines that a name or a label selects.
    Target(String),
}

/// How far the controller has come with a deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rollout {
    /// The [`Deployment::generation`] from which the controller last planned. A deployment with a lower one is
    /// outdated.
    pub generation: u64,
    /// A copy of [`Deployment::created`]. It tells this rollout from that of a deleted deployment with the same name.
    pub created: u64,
    /// The last [`Deployment::attempt`] that the controller has acted on. Another value in the deployment requests a
    /// retry.
    pub attempt: u64,
    /// The id of the revision that it rolls out.
    pub revision: u64,
    /// The state of the waves.
    pub state: State,
    /// Why it has halted.
    pub reason: String,
    /// The ids of the last two revisions that have completed a rollout. A machine that no wave has taken yet normally
    /// gets the newer of the two. If an unfinished rollout has given it another revision, it keeps that one.
    pub completed: Vec<u64>,
}

/// Why a deployment is not changed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ChangeError {
    #[error("revision: the deployment already has {0:?} with another spec; choose a new revision")]
    RevisionReused(String),
    #[error("no earlier revision has completed a rollout: name one with --to-revision, or run `deployment delete`")]
    NoEarlierRevision,
    #[error("it has already returned to revision {0:?}; to go to another one, name that with --to-revision")]
    AlreadyUndone(String),
    #[error("--to-revision: the deployment has no revision {0:?}; `peat-agent rollout history` lists them")]
    UnknownRevision(String),
}

impl Default for Deployment {
    fn default() -> Self {
        Self {
            generation: 0,
            created: 0,
            workload: String::new(),
            selector: Vec::new(),
            needs_records: false,
            removals: 0,
            waves: vec![Wave::Sized(Size::Count(1)), Wave::Sized(Size::Percent(25))],
            soak_s: 60,
            max_failures: 0,
            history: Vec::new(),
            attempt: 0,
            is_undo: false,
            is_paused: false,
            deleted: false,
            ancestors: Vec::new(),
            signers: Vec::new(),
        }
    }
}

impl Deployment {
    /// The desired revision.
    pub fn revision(&self) -> Option<&Revision> {
        self.history.last()
    }

    /// Whether the history has the revision with this id.
    pub fn has_revision(&self, id: u64) -> bool {
        self.history.iter().any(|revision| revision.id == id)
    }

    /// Whether a machine is a member.
    pub fn selects(&self, agent: &str, labels: &BTreeMap<String, String>) -> bool {
        !self.deleted && self.selector.iter().any(|target| is_target(target, agent, labels))
    }

    /// The selector for the assignment of `agent`. It leaves out the names of other machines, which cannot match this
    /// one.
    pub fn selector_for(&self, agent: &str) -> Vec<String> {
        self.selector.iter().filter(|it| !self.deleted && (is_group(it) || *it == agent)).cloned().collect()
    }

    /// Begins a change. `rollout` is the stored state, which may be newer than a deployment from a backup.
    pub fn begin_change(&mut self, rollout: &Rollout, now: Time) {
        self.ancestors.push(self.generation);
        self.ancestors.drain(..self.ancestors.len().saturating_sub(MAX_ANCESTORS));
        self.generation = now.0.max(self.generation.max(rollout.generation).saturating_add(1));
    }

    /// Whether this deployment has overwritten the change with `generation`. That happens if two nodes change the
    /// deployment concurrently, so that neither change is an ancestor of the other.
    pub fn has_overwritten(&self, generation: u64) -> bool {
        // Only the latest ancestors are kept, so nothing is known about an older generation.
        let is_known = self.ancestors.first().is_some_and(|oldest| *oldest < generation);
        is_known && self.generation != generation && !self.ancestors.contains(&generation)
    }

    /// Makes a revision the desired one. If the history already has an equal revision, that entry is reused.
    ///
    /// # Errors
    /// The history has a revision with the same name and another spec.
    pub fn deploy(&mut self, new: Revision, rollout: &Rollout) -> Result<(), ChangeError> {
        if self.history.iter().any(|old| old.name == new.name && old.hash != new.hash) {
            return Err(ChangeError::RevisionReused(new.name));
        }
        let same = self.history.iter().position(|old| old.name == new.name && old.is_stopped == new.is_stopped);
        // A new attempt sends the revision again, also to machines where a person has given another order since. So a
        // command that changes only the settings starts no new attempt, unless the rollout has halted.
        let is_already_desired = same.is_some_and(|at| at + 1 == self.history.len());
        if !is_already_desired || rollout.state.is_halted {
            self.attempt = self.generation;
        }
        // An equal revision keeps its id, so that the machines that have it need no new assignment.
        let revision = match same {
            Some(at) => self.history.remove(at),
            None => new,
        };
        self.trim_history(rollout);
        self.history.push(Revision { is_undone: false, ..revision });
        self.is_undo = false;
        Ok(())
    }

    /// Drops the oldest revisions to make space for one more. The completed ones stay, because `undo` returns to them.
    fn trim_history(&mut self, rollout: &Rollout) {
        let first_kept = (self.history.len() + 1).saturating_sub(MAX_HISTORY);
        for (at, revision) in std::mem::take(&mut self.history).into_iter().enumerate() {
            if at >= first_kept || rollout.completed.contains(&revision.id) {
                self.history.push(revision);
            }
        }
    }

    /// Returns to the revision with this name, or else to the last other one that has completed a rollout.
    ///
    /// # Errors
    /// There is no such revision.
    pub fn undo(&mut self, name: Option<&str>, rollout: &Rollout) -> Result<(), ChangeError> {
        let at = match name {
            Some(name) => {
                let at = self.history.iter().rposition(|revision| revision.name == name);
                at.ok_or_else(|| ChangeError::UnknownRevision(name.to_owned()))?
            }
            None => self.undo_target(rollout)?,
        };
        if let Some(present) = self.history.last_mut() {
            present.is_undone = true;
        }
        self.history[at].is_undone = false;
        // This moves the target to the end, where the desired revision is.
        self.history[at..].rotate_left(1);
        self.is_undo = true;
        self.resume();
        Ok(())
    }

    /// The index of the revision that an `undo` without a name returns to.
    fn undo_target(&self, rollout: &Rollout) -> Result<usize, ChangeError> {
        let Some((present, earlier)) = self.history.split_last() else { return Err(ChangeError::NoEarlierRevision) };
        // Two people who see the same fault want the same revision, so a second `undo` does not go further back.
        if self.is_undo {
            return Err(ChangeError::AlreadyUndone(present.name.clone()));
        }
        let completed = History::new(rollout.completed.iter().copied());
        for id in completed.rollback_targets(Some(&present.id)) {
            // The history may lack a completed revision, if somebody has changed the deployment at a node that was
            // restored from a backup.
            if let Some(at) = earlier.iter().position(|revision| revision.id == *id && !revision.is_undone) {
                return Ok(at);
            }
        }
        Err(ChangeError::NoEarlierRevision)
    }

    /// Makes all machines remove the workload.
    pub fn delete(&mut self) {
        self.deleted = true;
        self.removals = self.generation;
        // Machines do not remove Peat itself. Its revisions stay in the history, so that the next one can be checked
        // against the one that the machines run.
        self.history.retain(|revision| revision.is_system);
    }

    /// Ends a pause and a halt. Machines that have failed, or have followed another order, get their revision again.
    pub const fn resume(&mut self) {
        self.attempt = self.generation;
        self.is_paused = false;
    }
}

impl Rollout {
    /// Converts the stored state into the type that `peat_waves` works on.
    pub(super) fn load(&self) -> peat_waves::Rollout<u64> {
        peat_waves::Rollout {
            release: self.revision,
            state: self.state,
            halt_reason: self.reason.clone(),
            attempt: self.attempt,
            history: History::new(self.completed.iter().copied()),
        }
    }

    /// Stores the state that `peat_waves` has computed.
    pub(super) fn save(&mut self, rollout: peat_waves::Rollout<u64>) {
        let peat_waves::Rollout { release, state, halt_reason, attempt, history } = rollout;
        self.revision = release;
        self.state = state;
        self.reason = halt_reason;
        self.attempt = attempt;
        self.completed = history.ids().to_vec();
    }
}

impl Revision {
    /// The id of the document with its spec.
    pub fn document(&self, deployment: &str) -> String {
        format!("{REVISION}:{deployment}:{}", self.id)
    }
}

impl FromStr for Wave {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let is_target = text.starts_with(char::is_alphanumeric)
            && text.contains(char::is_alphabetic)
            && text.contains('=') == text.starts_with("label:");
        match (text.strip_suffix('%').unwrap_or(text).parse(), text.ends_with('%')) {
            (Ok(percent @ 1..=100), true) => Ok(Self::Sized(Size::Percent(percent))),
            (Ok(count @ 1..), false) => Ok(Self::Sized(Size::Count(count))),
            (Err(_), false) if is_target => Ok(Self::Target(text.to_owned())),
            _ => Err("write a number of machines, a share such as 25%, the name of a machine, or label:NAME=VALUE"),
        }
    }
}

impl fmt::Display for Wave {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sized(Size::Count(count)) => write!(f, "{count}"),
            Self::Sized(Size::Percent(percent)) => write!(f, "{percent}%"),
            Self::Sized(Size::Selected) => Ok(()),
            Self::Target(target) => f.write_str(target),
        }
    }
}

impl TryFrom<String> for Wave {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Wave> for String {
    fn from(wave: Wave) -> Self {
        wave.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(id: u64, name: &str, hash: &str) -> Revision {
        Revision { id, name: name.to_owned(), hash: hash.to_owned(), ..Revision::default() }
    }

    #[test]
    fn undo_passes_over_revisions_that_never_completed_and_the_history_keeps_its_target() {
        let (mut deployment, mut rollout) = (Deployment::default(), Rollout::default());
        deployment.deploy(revision(1, "r1", "1"), &rollout).unwrap();
        assert_eq!(deployment.undo(None, &rollout), Err(ChangeError::NoEarlierRevision));
        rollout.completed = vec![1];
        (2..30).for_each(|id| deployment.deploy(revision(id, &format!("r{id}"), "x"), &rollout).unwrap());
        assert_eq!(deployment.history.len(), MAX_HISTORY + 1);
        deployment.undo(None, &rollout).unwrap();
        assert_eq!(deployment.revision().unwrap().name, "r1");
        assert_eq!(deployment.undo(Some("r2"), &rollout), Err(ChangeError::UnknownRevision("r2".into())));
        assert_eq!(deployment.deploy(revision(30, "r1", "2"), &rollout), Err(ChangeError::RevisionReused("r1".into())));
        deployment.deploy(revision(30, "r29", "x"), &rollout).unwrap();
        assert_eq!((deployment.revision().unwrap().id, deployment.is_undo), (29, false));
    }

    #[test]
    fn revision_that_was_undone_returns_only_by_its_name() {
        let (mut deployment, rollout) =
            (Deployment::default(), Rollout { completed: vec![1, 2], ..Rollout::default() });
        (1..=2).for_each(|id| deployment.deploy(revision(id, &format!("r{id}"), "x"), &rollout).unwrap());
        deployment.undo(None, &rollout).unwrap();
        assert_eq!(deployment.undo(None, &rollout), Err(ChangeError::AlreadyUndone("r1".into())));
        deployment.deploy(revision(3, "r1", "x"), &rollout).unwrap();
        assert_eq!(deployment.undo(None, &rollout), Err(ChangeError::NoEarlierRevision));
        deployment.undo(Some("r2"), &rollout).unwrap();
        assert_eq!(deployment.revision(), Some(&revision(2, "r2", "x")));
    }

    #[test]
    fn change_is_lost_if_a_later_one_does_not_build_on_it() {
        let mut deployment = Deployment::default();
        [10, 30, 40].into_iter().for_each(|now| deployment.begin_change(&Rollout::default(), Time(now)));
        assert_eq!(
            [10, 20, 40, 50].map(|generation| deployment.has_overwritten(generation)),
            [false, true, false, true]
        );
    }

    #[test]
    fn waves_are_read_as_they_are_written() {
        for text in ["1", "25%", "edge-7", "7a", "label:ring=canary"] {
            assert_eq!(text.parse::<Wave>().unwrap().to_string(), text);
        }
        for text in ["", "0", "101%", "-1", "1.5", "x%", "*", "ring=canary", "label:ring"] {
            assert!(text.parse::<Wave>().is_err(), "{text}");
        }
    }
}

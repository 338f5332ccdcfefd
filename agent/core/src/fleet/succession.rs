//! Compares a new revision of Peat itself with those that the machines have, from whichever deployment.
//!
//! A revision is complete, so an old or partial one would undo the removal of a signer, or a change of the mesh key.

use super::deployment::{Deployment, Revision};
use super::machine_state::MachineState;
use super::view::{Machine, Reported, View};
use crate::spec::{SYSTEM_ID, System};
use std::collections::{BTreeMap, BTreeSet};

/// The revisions of Peat that headquarters knows, and which of them the members of one deployment have.
#[derive(Debug, Default)]
pub struct Fleet<'a> {
    /// By id, so the oldest is first.
    specs: BTreeMap<u64, System>,
    members: Vec<Member<'a>>,
}

#[derive(Debug)]
struct Member<'a> {
    name: &'a str,
    /// The id of the revision that it has reported as running.
    running: Option<u64>,
    /// That of the revision which it may have switched to since.
    assigned: Option<u64>,
}

impl<'a> Fleet<'a> {
    /// `open` reads the spec of a revision of the deployment with this name.
    pub fn of(view: &'a View, deployment: &Deployment, open: impl Fn(&str, &Revision) -> Option<System>) -> Self {
        let mut fleet = Self::default();
        for (name, other) in view.deployments.iter().filter(|(_, other)| other.workload == SYSTEM_ID) {
            fleet.specs.extend(other.history.iter().filter_map(|revision| Some((revision.id, open(name, revision)?))));
        }
        for (name, machine, heartbeat) in view.reporting() {
            if deployment.selects(name, &heartbeat.labels) {
                fleet.members.push(Member { name, running: running(view, machine), assigned: assigned(view, machine) });
            }
        }
        fleet
    }

    /// The revisions that members have, or may have by now.
    pub fn present(&self) -> Vec<&System> {
        self.present_ids().iter().filter_map(|id| self.specs.get(id)).collect()
    }

    fn present_ids(&self) -> BTreeSet<u64> {
        self.members.iter().flat_map(|member| [member.running, member.assigned]).flatten().collect()
    }

    /// A signer or a mesh key in `new` that an earlier revision had, and a present one has dropped.
    pub fn brought_back(&self, new: &System) -> Option<String> {
        for id in self.present_ids() {
            let Some(present) = self.specs.get(&id) else { continue };
            if let Some((name, _)) = signers(new).find(|(_, key)| self.was_dropped(id, present, key, signing_keys)) {
                return Some(format!("the signer {name}, which was removed"));
            }
            if mesh_keys(new).into_iter().any(|key| self.was_dropped(id, present, key, mesh_keys)) {
                return Some("a mesh key that was retired".to_owned());
            }
        }
        None
    }

    /// Whether a revision before `id` had `key`, and `present`, the spec of `id`, has replaced it. A spec without any
    /// key of that kind drops none.
    fn was_dropped(&self, id: u64, present: &System, key: &str, keys_of: fn(&System) -> Vec<&str>) -> bool {
        let mut earlier = self.specs.range(..id).map(|(_, spec)| spec);
        let kept = keys_of(present);
        !kept.is_empty() && !kept.contains(&key) && earlier.any(|spec| keys_of(spec).contains(&key))
    }

    /// The members that cannot connect to a node with the mesh keys of `new`.
    pub fn stranded_by(&self, new: &System) -> Vec<&'a str> {
        let new = mesh_keys(new);
        let Some(presented) = new.first() else { return Vec::new() };
        // Without a revision, a machine has the key that it was installed with, and none that a revision has added.
        let was_added = self.specs.values().any(|spec| mesh_keys(spec).iter().skip(1).any(|key| key == presented));
        let mut stranded = Vec::new();
        for member in &self.members {
            let own = member.running.and_then(|id| self.specs.get(&id)).map(mesh_keys).unwrap_or_default();
            // A node presents its first key, and accepts all of its keys. Each side must accept the key of the other.
            let is_stranded = match own.first() {
                Some(own_first) => !new.contains(own_first) || !own.contains(presented),
                None => was_added,
            };
            if is_stranded {
                stranded.push(member.name);
            }
        }
        stranded
    }
}

/// The binaries that a present revision has, and `new` lacks.
pub fn dropped_binaries(present: &[&System], new: &System) -> Vec<&'static str> {
    dropped(present, new, [("agent", |it| it.agent.is_some()), ("node", |it| it.node.is_some())])
}

/// The lists of keys that a present revision has, and `new` lacks.
pub fn dropped_lists(present: &[&System], new: &System) -> Vec<&'static str> {
    dropped(present, new, [("signers", |it| !it.signers.is_empty()), ("mesh_key", |it| !it.mesh_key.is_empty())])
}

/// The name of a field, and whether a revision has it.
type Field = (&'static str, fn(&System) -> bool);

fn dropped(present: &[&System], new: &System, fields: [Field; 2]) -> Vec<&'static str> {
    let dropped = fields.into_iter().filter(|(_, is_set)| !is_set(new) && present.iter().any(|old| is_set(old)));
    dropped.map(|(name, _)| name).collect()
}

/// The name and the key of each signer.
fn signers(spec: &System) -> impl Iterator<Item = (&str, &str)> {
    spec.signers.iter().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let mut words = line.split_whitespace();
        words.next().zip(words.next())
    })
}

fn signing_keys(spec: &System) -> Vec<&str> {
    signers(spec).map(|(_, key)| key).collect()
}

fn mesh_keys(spec: &System) -> Vec<&str> {
    spec.mesh_key.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
}

fn running(view: &View, machine: &Machine) -> Option<u64> {
    let Reported::Current(report) = machine.reported(SYSTEM_ID) else { return None };
    let own = machine.terms(SYSTEM_ID).and_then(|terms| view.deployments.get(&terms.name));
    // It may still run the revision of the deployment from which it has moved.
    let deployments = own.into_iter().chain(view.deployments.values().filter(|it| it.workload == SYSTEM_ID));
    let mut revisions = deployments.flat_map(|deployment| &deployment.history);
    revisions.find(|revision| is_name_of(&report.revision, revision)).map(|revision| revision.id)
}

/// Whether a machine knows a revision under this name. The controller may have added a suffix that begins with `+`.
fn is_name_of(reported: &str, revision: &Revision) -> bool {
    reported.strip_prefix(&revision.name).is_some_and(|rest| rest.is_empty() || rest.starts_with('+'))
}

fn assigned(view: &View, machine: &Machine) -> Option<u64> {
    let (assignment, terms) = machine.assignment(SYSTEM_ID).zip(machine.terms(SYSTEM_ID))?;
    if assignment.deleted {
        // It has kept its revision, and no longer reports which one that is.
        return Some(view.deployments.get(&terms.name)?.revision()?.id);
    }
    let (state, _) = MachineState::of(machine, SYSTEM_ID, assignment, false);
    (state != MachineState::Failed).then_some(terms.revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Signers and keys are single letters.
    fn spec(signers: &str, keys: &str) -> System {
        System {
            signers: signers.chars().map(|name| format!("{name} key-{name}")).collect(),
            mesh_key: keys.chars().map(|key| format!("{key}\n")).collect(),
            ..System::default()
        }
    }

    /// One member, which runs the revision with this index.
    fn fleet(history: &[System], running: Option<u64>) -> Fleet<'static> {
        let members = vec![Member { name: "ship", running, assigned: None }];
        Fleet { specs: (0..).zip(history.iter().cloned()).collect(), members }
    }

    #[test]
    fn each_step_of_a_new_mesh_key_needs_the_step_before_it_on_every_member() {
        let steps = ["on", "no", "n"].map(|keys| spec("", keys));
        for (next, new) in steps.iter().enumerate() {
            for done in 0..=next {
                let stranded = fleet(&steps[..next], (done as u64).checked_sub(1)).stranded_by(new);
                assert_eq!(stranded.is_empty(), done == next, "step {next}, after {done} steps at the machine");
            }
        }
        assert!(fleet(&steps, Some(2)).stranded_by(&spec("", "")).is_empty());
    }

    #[test]
    fn signer_or_key_that_was_dropped_is_named_when_it_returns() {
        let history = [spec("ab", "on"), spec("a", "n")];
        for (running, new, expected) in [
            (1, spec("ab", "n"), Some("the signer b, which was removed")),
            (1, spec("a", "no"), Some("a mesh key that was retired")),
            (1, spec("ac", "nx"), None),
            (0, spec("ab", "on"), None),
        ] {
            assert_eq!(fleet(&history, Some(running)).brought_back(&new).as_deref(), expected, "{new:?}");
        }
    }
}

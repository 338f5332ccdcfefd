//! What `deploy` and `rollout undo` check in a revision of Peat itself, so that it opens no door and strands no machine.

use super::headquarters::Headquarters;
use super::output::warn;
use super::{CommandError, preview};
use peat_agent_core::fleet::deployment::{Deployment, Revision};
use peat_agent_core::fleet::succession::{self, Fleet};
use peat_agent_core::fleet::view::View;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::{Spec, System};
use peat_issuers::Issuers;
use peat_proto::agent::persys::agent::v1::WorkloadSpec;

/// What the person has allowed.
#[derive(Clone, Copy)]
pub(super) struct Consent<'a> {
    pub(super) allows_removal: bool,
    /// The machines that may lose contact.
    pub(super) given_up: &'a [String],
}

/// None for any other workload.
pub(super) fn parse(workload: &str, spec: &WorkloadSpec) -> Option<System> {
    system(Spec::parse(&WorkloadId::parse(workload).ok()?, None, spec).ok()?)
}

/// The spec of a stored revision of the deployment `name`.
pub(super) fn stored(headquarters: &Headquarters, view: &View, name: &str, revision: &Revision) -> Option<System> {
    system(headquarters.spec(view, name, revision)?)
}

fn system(spec: Spec) -> Option<System> {
    match spec {
        Spec::System(system) => Some(system),
        _ => None,
    }
}

/// `deployment` has its new selector, and still its present revision.
pub(super) fn check_deploy(
    headquarters: &Headquarters,
    view: &View,
    (name, deployment): (&str, &Deployment),
    new: &System,
    consent: Consent<'_>,
) -> Result<(), CommandError> {
    let refuse = |problem: String| Err(CommandError::Usage(format!("{name}: {problem}")));
    let fleet = Fleet::of(view, deployment, |name, revision| stored(headquarters, view, name, revision));
    let desired = view.deployments.get(name).and_then(|old| stored(headquarters, view, name, old.revision()?));
    let present: Vec<&System> = fleet.present().into_iter().chain(&desired).collect();
    if !consent.allows_removal {
        let dropped = [succession::dropped_binaries(&present, new), succession::dropped_lists(&present, new)].concat();
        if !dropped.is_empty() {
            return refuse(format!(
                "this revision leaves out {}, so the machines would return to what they were installed with. Keep \
                 that, or add --allow-removal",
                dropped.join(", ")
            ));
        }
        if let Some(removed) = fleet.brought_back(new) {
            return refuse(format!("this revision brings back {removed}. Remove that, or add --allow-removal"));
        }
    }
    if desired.is_none_or(|desired| desired.mesh_key != new.mesh_key) {
        let mut stranded = fleet.stranded_by(new);
        stranded.retain(|machine| !consent.given_up.iter().any(|given_up| given_up == machine));
        if !stranded.is_empty() {
            return refuse(format!(
                "this mesh_key would lock out {}, where the previous step of the key change does not run yet. \
                 Wait until it does, or name those machines with --give-up",
                preview::names(&stranded)
            ));
        }
    }
    check_signers_of_headquarters(headquarters, name, new, consent.allows_removal)
}

/// `deployment` has returned to an earlier revision. Other binaries are what an undo is for.
pub(super) fn check_undo(
    headquarters: &Headquarters,
    view: &View,
    (name, deployment): (&str, &Deployment),
) -> Result<(), CommandError> {
    let target = deployment.revision().filter(|revision| revision.is_system);
    let Some(new) = target.and_then(|revision| stored(headquarters, view, name, revision)) else { return Ok(()) };
    let fleet = Fleet::of(view, deployment, |name, revision| stored(headquarters, view, name, revision));
    let dropped = succession::dropped_lists(&fleet.present(), &new);
    let stranded = fleet.stranded_by(&new);
    let problem = if !dropped.is_empty() {
        format!("returns to the {} that the machines were installed with", dropped.join(" and "))
    } else if let Some(removed) = fleet.brought_back(&new) {
        format!("brings back {removed}")
    } else if !stranded.is_empty() && fleet.present().iter().any(|present| present.mesh_key != new.mesh_key) {
        format!("has a mesh_key that would lock out {}", preview::names(&stranded))
    } else {
        return Ok(());
    };
    Err(CommandError::Usage(format!(
        "{name}: the earlier revision {problem}. Deploy its binaries and settings with the present signers and \
         mesh_key, or add --allow-removal"
    )))
}

/// Removing a lost key from the machines alone would lock nobody out.
fn check_signers_of_headquarters(
    headquarters: &Headquarters,
    name: &str,
    new: &System,
    allows_removal: bool,
) -> Result<(), CommandError> {
    if new.signers.is_empty() {
        return Ok(());
    }
    let Ok(list) = Issuers::parse(&new.signers.join("\n")) else {
        return Ok(());
    };
    for signer in headquarters.signers()?.missing_from(&list) {
        let problem =
            format!("{name}: headquarters still trusts {signer}, and passes its deployments on to the machines");
        if !allows_removal {
            return Err(CommandError::Usage(format!(
                "{problem}. If that key is lost, first remove it from the signers of headquarters. Otherwise list it, \
                 or add --allow-removal"
            )));
        }
        warn(problem);
    }
    Ok(())
}

//! What `deploy` checks in a revision of Peat itself.

use super::CommandError;
use super::headquarters::Headquarters;
use super::output::warn;
use peat_agent_core::fleet::deployment::Revision;
use peat_agent_core::fleet::view::View;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::{Spec, System};
use peat_issuers::Issuers;
use peat_proto::agent::persys::agent::v1::{ApplyWorkloadRequest, WorkloadSpec};

/// None for any other workload.
pub(super) fn parse(workload: &str, spec: &WorkloadSpec) -> Option<System> {
    match Spec::parse(&WorkloadId::parse(workload).ok()?, None, spec).ok()? {
        Spec::System(system) => Some(system),
        _ => None,
    }
}

/// The spec of a stored revision of the deployment `name`.
pub(super) fn stored(headquarters: &Headquarters, view: &View, name: &str, revision: &Revision) -> Option<System> {
    let spec = headquarters.signers().ok()?.spec(view.revisions.get(&revision.document(name))?).ok()?;
    parse(&view.deployments.get(name)?.workload, &serde_json::from_value(spec).ok()?)
}

/// Refuses a revision that would bring back old binaries, signers or keys because it does not mention them, and one
/// that only seems to lock a signer out.
pub(super) fn check(
    headquarters: &Headquarters,
    view: &View,
    (name, workload): (&str, &ApplyWorkloadRequest),
    allows_removal: bool,
) -> Result<(), CommandError> {
    let Some(new) = parse(&workload.id, &workload.spec) else { return Ok(()) };
    let old = view.deployments.get(name).and_then(|it| stored(headquarters, view, name, it.revision()?));
    let parts = |it: &System| {
        let (has_signers, has_key) = (!it.signers.is_empty(), !it.mesh_key.is_empty());
        [("agent", it.agent.is_some()), ("node", it.node.is_some()), ("signers", has_signers), ("mesh_key", has_key)]
    };
    let dropped = old.iter().flat_map(parts).zip(parts(&new)).filter(|((_, had), (_, has))| *had && !has);
    let dropped = Vec::from_iter(dropped.map(|((field, _), _)| field)).join(", ");
    if !dropped.is_empty() && !allows_removal {
        return Err(CommandError::Usage(format!(
            "{name}: this revision leaves out {dropped}, so the machines would return to what they were installed \
             with. Keep that, or add --allow-removal"
        )));
    }
    let Some(list) = Issuers::parse(&new.signers.join("\n")).ok().filter(|_| !new.signers.is_empty()) else {
        return Ok(());
    };
    // Removing a lost key from the machines alone would lock nobody out.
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

//! `kubectl peat delivery` and `rollout`. The commands that only read are in [`deliveries`].

use kube::ResourceExt as _;
use kube::api::PostParams;
use peat_crds::delivery::{PeatDelivery, PeatDeliveryStatus, ReleaseStatus};
use peat_crds::names::annotation;

use super::deliveries::{self, follow, get, refused};
use super::mandatory;
use super::preview::Sites;
use crate::cli::{ChangeArgs, DeliveryCommand, Format, NamedArgs, RolloutCommand, WaitArgs};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::output::note;

/// How often a change is tried, because the operator may write the status meanwhile.
const ATTEMPTS: usize = 10;

pub(super) async fn run_delivery(cluster: &Cluster, format: Format, command: DeliveryCommand) -> Result<(), Error> {
    match command {
        DeliveryCommand::Get { name } => deliveries::list(cluster, format, name.as_deref()).await,
        DeliveryCommand::Describe(args) => deliveries::describe(cluster, format, &args.name).await,
        DeliveryCommand::Delete(args) | DeliveryCommand::Withdraw(args) => {
            change(cluster, format, args, Change::Withdraw).await
        }
        DeliveryCommand::Pause(args) => run_rollout(cluster, format, RolloutCommand::Pause(args)).await,
        DeliveryCommand::Resume(args) => run_rollout(cluster, format, RolloutCommand::Resume(args)).await,
        DeliveryCommand::Rollback(change) => {
            run_rollout(cluster, format, RolloutCommand::Undo { to_revision: None, change }).await
        }
    }
}

pub(super) async fn run_rollout(cluster: &Cluster, format: Format, command: RolloutCommand) -> Result<(), Error> {
    match command {
        RolloutCommand::Status { name, timeout } => {
            follow(cluster, format, &name, WaitArgs { wait: true, timeout }).await
        }
        RolloutCommand::History(args) => deliveries::history(cluster, format, &args.name).await,
        RolloutCommand::Pause(NamedArgs { name }) => {
            // A paused rollout does not complete, so there is nothing to wait for.
            let wait = WaitArgs { wait: false, timeout: None };
            let pause = |object: &mut PeatDelivery| {
                object.spec.paused = true;
                Ok(())
            };
            update(cluster, &name, pause).await?;
            follow(cluster, format, &name, wait).await
        }
        RolloutCommand::Resume(args) => change(cluster, format, args, Change::Resume).await,
        RolloutCommand::Undo { to_revision, change: args } => {
            change(cluster, format, args, Change::Undo { to_revision }).await
        }
    }
}

/// What a command does to an existing delivery, so that its sites may change.
enum Change {
    Resume,
    Undo { to_revision: Option<String> },
    Withdraw,
}

impl Change {
    fn apply(&self, object: &mut PeatDelivery, sites: &Sites) -> Result<(), Error> {
        end_restore(object);
        match self {
            Self::Withdraw => object.spec.withdrawn = true,
            Self::Resume => {
                retry(object, sites);
                object.spec.paused = false;
                object.spec.withdrawn = false;
            }
            Self::Undo { to_revision } => {
                let status = object.status.clone().unwrap_or_default();
                // The names have digests, so the release is the same even if its tags have moved.
                let target = undo_target(&status, to_revision.as_deref())?;
                mandatory::undo(object, target);
                let mut names = target.names.iter().cloned();
                object.spec.artifact = names.next().ok_or_else(no_earlier_release)?;
                object.spec.include = names.collect();
                object.spec.paused = false;
                object.spec.withdrawn = false;
            }
        }
        Ok(())
    }
}

async fn change(cluster: &Cluster, format: Format, args: ChangeArgs, change: Change) -> Result<(), Error> {
    let present = get(cluster, &args.name).await?;
    let sites = Sites::read(cluster, &present).await?;
    let mut changed = present.clone();
    change.apply(&mut changed, &sites)?;
    if changed.spec != present.spec {
        sites.confirm(&changed, args.consent)?;
    } else if matches!(change, Change::Resume) {
        note("there is nothing to resume: the delivery is not paused, and no site has failed");
    }
    update(cluster, &args.name, |object| change.apply(object, &sites)).await?;
    follow(cluster, format, &args.name, args.wait).await
}

/// Ends a halt, and asks the sites that have failed to try again. That includes those which `maxFailures` tolerates.
pub(super) fn retry(object: &mut PeatDelivery, sites: &Sites) {
    let mut conditions = object.status.iter().flat_map(|status| &status.conditions);
    let has_stopped = conditions.any(|condition| ["Halted", "Degraded"].contains(&condition.reason.as_str()));
    if has_stopped || object.status.is_some() && sites.may_have_failure() {
        raise_retry(object);
    }
}

/// Lets the sites follow a delivery that comes from a backup.
pub(super) fn end_restore(object: &mut PeatDelivery) {
    if object.awaits_decision() {
        object.annotations_mut().remove(annotation::RESTORED);
        // With a new generation, the next status is known to be about this decision.
        raise_retry(object);
    }
}

fn raise_retry(object: &mut PeatDelivery) {
    object.spec.retry = Some(object.spec.retry.unwrap_or_default().wrapping_add(1));
}

/// The release that `rollout undo` returns to. The status has the digests only of those in its history.
fn undo_target<'a>(status: &'a PeatDeliveryStatus, revision: Option<&str>) -> Result<&'a ReleaseStatus, Error> {
    if let Some(id) = revision {
        return status.history.iter().find(|release| release.id == id).ok_or_else(|| {
            let advice = "`kubectl peat rollout history` lists them";
            Error::No(format!("--to-revision: the delivery has no completed revision {id:?}; {advice}"))
        });
    }
    // If the spec cannot be resolved, the sites never left the present release.
    let is_refused = status.conditions.iter().any(|it| ["NotFound", "Invalid"].contains(&it.reason.as_str()));
    let target = if is_refused { status.history.last() } else { status.rollback_target() };
    target.ok_or_else(no_earlier_release)
}

fn no_earlier_release() -> Error {
    Error::No("no earlier release has passed all waves: deliver the one that you want".to_owned())
}

/// Reads, edits and replaces a PeatDelivery.
pub(super) async fn update(
    cluster: &Cluster,
    name: &str,
    edit: impl Fn(&mut PeatDelivery) -> Result<(), Error>,
) -> Result<PeatDelivery, Error> {
    let api = cluster.within::<PeatDelivery>(&cluster.namespace);
    let mut attempt = 1;
    loop {
        let mut object = get(cluster, name).await?;
        edit(&mut object)?;
        match api.replace(name, &PostParams::default(), &object).await {
            Ok(stored) => return Ok(stored),
            Err(kube::Error::Api(status)) if status.code == 409 && attempt < ATTEMPTS => attempt += 1,
            Err(error) => return Err(refused(name)(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undo_returns_only_to_a_completed_release() {
        let release = |id: &str| ReleaseStatus { id: id.to_owned(), ..ReleaseStatus::default() };
        let status = PeatDeliveryStatus {
            release: Some(release("3")),
            history: vec![release("1"), release("2")],
            ..PeatDeliveryStatus::default()
        };
        let target = |revision| undo_target(&status, revision).ok().map(|release| release.id.as_str());
        assert_eq!([target(None), target(Some("1")), target(Some("3"))], [Some("2"), Some("1"), None]);
    }
}

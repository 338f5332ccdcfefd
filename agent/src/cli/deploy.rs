//! `peat-agent deploy`, `deployment` and `rollout`. The commands that only read are in [`rollout`].
//!
//! A *workload* is something that a machine's agent runs, such as a container. A *revision* is one version of its spec.
//! A *deployment* says which machines run the workload, and in which revision. Each change gives the deployment a
//! higher *generation*. *Headquarters* is where people run these commands. A command reads the fleet's documents from
//! its Peat node into a `View`.
//!
//! A *rollout* brings a revision to the machines in *waves*, one group after another. A wave passes when its machines
//! have stayed healthy for the *soak time*. The controller, which `rollout run` starts, gives each machine its revision
//! in a document, the *assignment*. An *order* is a request to the machine's agent to apply, start, stop or delete a
//! workload.
//!
//! A rollout begins here, and takes this path. Files are below `agent/`, except those of `lib/waves`.
//!
//! 1. [`deploy`] writes two signed documents: the spec of the revision, and the deployment that names it
//!    (`core/src/fleet/deployment.rs`). The spec is also encrypted to the *signers*: the people whose keys may deploy.
//!    The command sends nothing to the machines themselves.
//! 2. The controller watches those documents and the reports of the machines, and plans again after each change
//!    (`src/mesh/controller.rs`, `core/src/fleet/reconcile.rs`).
//! 3. The rules of waves choose the machines that get the revision now (`lib/waves/src/planner.rs`). The controller
//!    writes an assignment for each (`core/src/fleet/reconcile/assign.rs`).
//! 4. The machine turns its assignment into an order (`src/mesh/orders.rs`, `core/src/fleet/assignment.rs`), and stores
//!    the order unless it has a newer one (`core/src/order/decision.rs`).
//! 5. The workload's reconciler plans the next step, and calls the runtime, such as Docker (`src/manager/reconcile.rs`,
//!    `core/src/plan.rs`).
//! 6. The runtime replaces the container, and watches it for the health check period. If the new container fails, the
//!    runtime starts the old one again (`src/runtime/docker/deploy.rs`, `src/runtime/health_check_period.rs`).
//! 7. The machine measures the soak time, and reports the health (`core/src/fleet/health.rs`, `src/mesh/report.rs`).
//! 8. The controller reads the report (`core/src/fleet/machine_state.rs`) and returns to step 2, where the wave passes
//!    or the rollout halts.

use super::deployment_args::{
    ChangeArgs, ConsentArgs, DeployArgs, DeploymentCommand, FollowArgs, NamedArgs, RolloutCommand, SignerArgs,
};
use super::headquarters::Headquarters;
use super::manifest::{self, Sources};
use super::output::{one_line, print, start_log, warn};
use super::rollout::{self, Followed};
use super::with_images::{self, Keep};
use super::{CommandError, deltas, image_tags, node, order, preview, revisions, system};
use crate::clock::now;
use crate::mesh::controller::Controller;
use crate::mesh::documents;
use crate::mesh::issue::spec_fields;
use crate::mesh::key_file::KeyFile;
use crate::mesh::rollout_metrics::RolloutMetrics;
use peat_agent_core::command::{Command, DESIRED, is_group, is_target};
use peat_agent_core::fleet::deployment::{ChangeError, DEPLOYMENT, Deployment, Revision, Rollout};
use peat_agent_core::fleet::machine_record;
use peat_agent_core::fleet::preview::of_deployments;
use peat_agent_core::fleet::view::View;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::{MACHINE_VARIABLE, Spec};
use peat_proto::agent::persys::agent::v1::__buffa::oneof::workload_spec::Spec as OneSpec;
use peat_proto::agent::persys::agent::v1::ApplyWorkloadRequest;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit::Condition;
use peat_serve::admin;
use peat_serve::shutdown::{AbortOn, on_signals};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tokio::net::TcpListener;

/// Makes each manifest the desired revision of its deployment.
pub(super) async fn deploy(args: DeployArgs) -> Result<(), CommandError> {
    let opened = open(&args.signer).await;
    // An error in `opened` is returned only after the manifests are read, so that the user learns of a mistake in a
    // manifest even if the node does not answer.
    let mut sources = sources(&args, opened.as_ref().ok());
    let mut workloads = manifest::read_for_mesh(&args.filename, Some(&mut sources))?;
    check_name_flag(&args, workloads.len())?;
    let (headquarters, mut view) = opened?;

    // All workloads are checked before the upload, so that nothing is sent if one of them is refused.
    for workload in &workloads {
        check_workload(&args, &headquarters, &view, workload)?;
    }
    let has_images = workloads.iter().any(|workload| sources.includes(&workload.id));
    if has_images || !sources.files.is_empty() {
        upload(&args, &headquarters, &view, &mut workloads, &sources).await?;
        // An upload can take long, and the deployments may have changed meanwhile.
        view = headquarters.read().await?;
    }

    let mut declared = Vec::new();
    for workload in &workloads {
        let name = deployment_name(&args, workload);
        let deployment = declare(&args, &name, workload, &view)?;
        let deployment = add_revision(deployment, &name, workload, &view)?;
        warn_of_empty_selections(&name, &deployment, &view);
        warn_of_risks(&args, &name, &deployment, workload);
        declared.push((name, deployment));
    }
    let effects = of_deployments(&view, &headquarters.trust()?, &declared, now());
    if args.dry_run {
        return preview::show(headquarters.format, &effects);
    }
    preview::confirm(&effects, args.consent.yes)?;

    let mut changes = Vec::new();
    for (workload, (name, deployment)) in workloads.iter().zip(declared) {
        let spec = with_images::parse(workload)?;
        if sources.includes(&workload.id) {
            image_tags::add(&headquarters.client, &name, &spec).await;
        }
        let change = publish(&headquarters, &view, (&name, deployment), workload, args.replace).await?;
        release_images(&headquarters, &view, &change, Some(&spec)).await;
        changes.push(change);
    }
    follow(&headquarters, &changes, args.wait).await
}

fn deployment_name(args: &DeployArgs, workload: &ApplyWorkloadRequest) -> String {
    args.name.clone().unwrap_or_else(|| workload.id.clone())
}

/// `--name` follows the rules for the id of a workload, and can name only one deployment.
fn check_name_flag(args: &DeployArgs, workloads: usize) -> Result<(), CommandError> {
    let Some(name) = &args.name else { return Ok(()) };
    WorkloadId::parse(name).map_err(|error| CommandError::Usage(error.to_string().replacen("id", "--name", 1)))?;
    if workloads > 1 {
        let message = "--name: the manifests have several workloads. Deploy them one by one, or leave out --name";
        return Err(CommandError::Usage(message.to_owned()));
    }
    Ok(())
}

/// Checks the flags against the present deployment. If the revision updates Peat's own software on the machines, it can
/// also set their trusted signers, and the shared keys with which their nodes authenticate. This function then checks
/// that the revision brings back no retired signer or key, and cuts no machine off from headquarters.
fn check_workload(
    args: &DeployArgs,
    headquarters: &Headquarters,
    view: &View,
    workload: &ApplyWorkloadRequest,
) -> Result<(), CommandError> {
    let name = deployment_name(args, workload);
    let deployment = declare(args, &name, workload, view)?;
    if let Some(new) = system::parse(&workload.id, &workload.spec) {
        let consent = system::Consent { allows_removal: args.allow_removal, given_up: &args.give_up };
        system::check_deploy(headquarters, view, (&name, &deployment), &new, consent)?;
    }
    Ok(())
}

/// Uploads images and files to the mesh, and rewrites the specs in `workloads` to refer to the uploaded copies.
async fn upload(
    args: &DeployArgs,
    headquarters: &Headquarters,
    view: &View,
    workloads: &mut [ApplyWorkloadRequest],
    sources: &Sources,
) -> Result<(), CommandError> {
    if args.dry_run {
        // The preview needs the specs as they would be sent.
        return with_images::put(&headquarters.client, workloads, sources, Keep::DryRun).await;
    }
    // A new binary of Peat itself is also uploaded as *deltas*: its differences from the binaries that the machines are
    // likely to have.
    for workload in workloads.iter() {
        deltas::put(headquarters, view, (&deployment_name(args, workload), workload), sources).await?;
    }
    with_images::put(&headquarters.client, workloads, sources, Keep::ByTags).await
}

/// Warns of a deployment that is valid, but protects less than its author may expect.
fn warn_of_risks(args: &DeployArgs, name: &str, deployment: &Deployment, workload: &ApplyWorkloadRequest) {
    if matches!(&workload.spec.spec, Some(OneSpec::Vm(vm)) if !vm.health_check.is_set()) {
        warn(format_args!("{name}: without `health_check`, a guest that does not boot passes its wave"));
    }
    let trusts_claimed_labels = !deployment.needs_records && deployment.selector.iter().any(|target| is_group(target));
    // An explicit `--recorded-only=false` accepts that risk.
    if trusts_claimed_labels && args.recorded_only.is_none() && order::has_variables(workload) {
        warn(format_args!(
            "{name}: any machine of the mesh can claim a label, and then read this `env`. To prevent that, label the \
             machines with `peat-agent machine set`, and add --recorded-only"
        ));
    }
}

/// Writes the spec and then the deployment. In this order, the controller finds the spec as soon as it needs it.
async fn publish(
    headquarters: &Headquarters,
    view: &View,
    (name, deployment): (&str, Deployment),
    workload: &ApplyWorkloadRequest,
    replaces_foreign: bool,
) -> Result<Followed, CommandError> {
    let new_document = store_revision(headquarters, view, (name, &deployment), workload).await?;
    let pause = if deployment.is_paused { ", but is paused until `peat-agent rollout resume`" } else { "" };
    let text = format!("rolls out revision {} to {}{pause}", workload.revision_id, deployment.selector.join(", "));
    let stored = store(headquarters, view, (name, deployment), replaces_foreign, &text).await;
    // If the deployment was refused, nothing names the new spec, and no later command would delete it. `Failed` is such
    // a refusal. After another error, such as a lost answer from the node, the deployment may be stored, so the spec
    // stays.
    if let Some(id) = new_document
        && matches!(stored, Err(CommandError::Failed(_)))
    {
        documents::write(&headquarters.client, [documents::delete(DESIRED, id)]).await?;
    }
    stored
}

async fn open(signer: &SignerArgs) -> Result<(Headquarters, View), CommandError> {
    let headquarters = Headquarters::open(signer)?;
    let view = headquarters.read_for_change().await?;
    Ok((headquarters, view))
}

/// Chooses the workloads whose images and files travel through the mesh. Without `--with-images`, each deployment keeps
/// the choice of its present revision.
fn sources(args: &DeployArgs, opened: Option<&(Headquarters, View)>) -> Sources {
    let (headquarters, view) = match (args.with_images, opened) {
        (Some(true), _) => return Sources::default(),
        (Some(false), _) | (None, None) => return Sources::only_for(BTreeSet::new()),
        (None, Some(opened)) => opened,
    };
    let mut workloads = BTreeSet::new();
    for (name, deployment) in &view.deployments {
        let is_addressed = name == args.name.as_ref().unwrap_or(&deployment.workload);
        let Some(present) = deployment.revision() else { continue };
        if !is_addressed || present.is_system {
            continue;
        }
        let Some(spec) = headquarters.spec(view, name, present) else { continue };
        if !spec.mesh_images().is_empty() || !spec.mesh_files().is_empty() {
            workloads.insert(deployment.workload.clone());
        }
    }
    Sources::only_for(workloads)
}

/// Writes the spec of the desired revision, and returns the id of the new document. Returns None if the node already
/// has that spec.
async fn store_revision(
    headquarters: &Headquarters,
    view: &View,
    (name, deployment): (&str, &Deployment),
    workload: &ApplyWorkloadRequest,
) -> Result<Option<String>, CommandError> {
    let Some(revision) = deployment.revision() else { return Ok(None) };
    if view.revisions.contains_key(&revision.document(name)) {
        return Ok(None);
    }
    let mut fields = spec_fields(workload);
    fields.insert("generation".to_owned(), deployment.generation.into());
    // A new revision has the generation of this change as its id. Two commands that run at the same time may choose the
    // same id, and the second must not replace the spec of the first.
    let condition = (revision.id == deployment.generation).then(|| Condition::IfAbsent(Box::default()));
    headquarters.write(Command::desired(revision.document(name), &fields.into()), condition).await?;
    Ok(Some(revision.document(name)))
}

/// Releases the images that no revision needs after `change`. The mesh keeps an image for as long as a deployment has a
/// tag on it, so this deletes those tags. `added` is the spec that `change` has added, which `view` lacks.
async fn release_images(headquarters: &Headquarters, view: &View, change: &Followed, added: Option<&Spec>) {
    let name = &change.name;
    let Some(old) = view.deployments.get(name) else { return };
    let Some(new) = &change.change else { return };
    let (kept, dropped): (Vec<_>, Vec<_>) = old.history.iter().partition(|revision| new.has_revision(revision.id));
    let Some(dropped) = image_tags::of_revisions(headquarters, view, name, dropped.into_iter()) else { return };
    if dropped.is_empty() {
        return;
    }
    // If the user's key cannot decrypt a remaining revision, all tags stay, because that revision may need any of the
    // images.
    let Some(mut kept) = image_tags::of_revisions(headquarters, view, name, kept.into_iter()) else { return };
    kept.extend(added.into_iter().flat_map(|spec| image_tags::of_spec(name, spec)));
    image_tags::remove(&headquarters.client, dropped.difference(&kept)).await;
}

/// Warns of targets and waves that select no machine. They are allowed, because a machine may join later, but more
/// often they are typing mistakes.
fn warn_of_empty_selections(name: &str, deployment: &Deployment, view: &View) {
    let mut has_members = false;
    for target in &deployment.selector {
        if view.reporting().any(|(agent, _, heartbeat)| is_target(target, agent, &heartbeat.labels)) {
            has_members = true;
        } else {
            let target = one_line(target);
            warn(format_args!(
                "{name}: the node knows no machine for --to {target} yet; `peat-agent fleet` lists them"
            ));
        }
    }
    if has_members && let Some(wave) = deployment.waves.iter().find(|wave| rollout::is_empty(wave, deployment, view)) {
        warn(format_args!("{name}: the wave {wave} selects no machine, and the rollout waits for one"));
    }
}

/// With `--wait`, waits for the rollouts of `changes`. Otherwise it only checks that a controller has seen the changes.
async fn follow(headquarters: &Headquarters, changes: &[Followed], args: FollowArgs) -> Result<(), CommandError> {
    if args.wait {
        rollout::wait(headquarters, changes, args.timeout).await
    } else {
        rollout::check_controller(headquarters, changes).await
    }
}

/// Builds the deployment of a workload from the flags of this command. A setting without a flag keeps its value.
fn declare(
    args: &DeployArgs,
    name: &str,
    workload: &ApplyWorkloadRequest,
    view: &View,
) -> Result<Deployment, CommandError> {
    let usage = |reason: &dyn std::fmt::Display| CommandError::Usage(format!("{name}: {reason}"));
    let mut deployment = match view.deployments.get(name) {
        None => Deployment { workload: workload.id.clone(), ..Deployment::default() },
        // The settings return to their defaults. The generation continues, because machines may still have assignments
        // of the deleted deployment.
        Some(old) if old.deleted => Deployment {
            generation: old.generation,
            removals: old.removals,
            ancestors: old.ancestors.clone(),
            workload: old.workload.clone(),
            ..Deployment::default()
        },
        Some(old) => old.clone(),
    };
    if deployment.workload != workload.id {
        return Err(usage(&format!(
            "this name belongs to the workload {}; choose another --name",
            deployment.workload
        )));
    }
    deployment.begin_change(&view.rollout(name, &deployment), now());
    if deployment.created == 0 {
        deployment.created = deployment.generation;
    }
    if !args.to.is_empty() {
        deployment.selector = args.to.concat();
    }
    if deployment.selector.is_empty() {
        return Err(usage(&"a new deployment needs --to, such as `--to '*'` or `--to kind=ship`"));
    }
    // `--to` replaces the selector, so a person who means to add machines could remove the workload from all others.
    let dropped = dropped(name, &deployment, view);
    if !dropped.is_empty() && !args.allow_removal {
        return Err(usage(&format!(
            "this --to would remove the workload from {}. Add --allow-removal, or --name for a second deployment",
            preview::names(&dropped)
        )));
    }
    if args.allow_removal {
        // This records the consent. Without it, the controller leaves the workload on machines that are no longer
        // selected.
        deployment.removals = deployment.generation;
    }
    if !args.waves.is_empty() {
        deployment.waves.clone_from(&args.waves);
    }
    deployment.needs_records = args.recorded_only.unwrap_or(deployment.needs_records);
    deployment.soak_s = args.soak.map_or(deployment.soak_s, |soak| soak.as_secs());
    deployment.max_failures = args.max_failures.unwrap_or(deployment.max_failures);
    Ok(deployment)
}

/// The machines that would lose the workload if `new` replaced the deployment `name`.
fn dropped<'a>(name: &str, new: &Deployment, view: &'a View) -> Vec<&'a str> {
    let Some(old) = view.deployments.get(name) else { return Vec::new() };
    let mut dropped = Vec::new();
    for (agent, machine, heartbeat) in view.reporting() {
        if !old.selects(agent, &heartbeat.labels) || new.selects(agent, &heartbeat.labels) {
            continue;
        }
        // With `--recorded-only`, a label counts only if a person has set it with `peat-agent machine set`. A machine
        // that this rule excludes, and that has no assignment, has no workload to lose.
        let is_excluded = old.needs_records && !machine.record.makes_member(agent, old);
        if is_excluded && machine.terms(&old.workload).is_none() {
            continue;
        }
        // A machine keeps the workload if a *sibling*, another deployment of the same workload, selects it.
        let mut siblings = view.deployments.iter().filter(|(other, it)| *other != name && it.workload == new.workload);
        let moves_to_sibling = siblings.any(|(_, sibling)| sibling.selects(agent, &heartbeat.labels));
        if !moves_to_sibling {
            dropped.push(agent.as_str());
        }
    }
    dropped
}

/// Makes the spec of a workload the desired revision.
fn add_revision(
    mut deployment: Deployment,
    name: &str,
    workload: &ApplyWorkloadRequest,
    view: &View,
) -> Result<Deployment, CommandError> {
    let usage = |reason: &dyn std::fmt::Display| CommandError::Usage(format!("{name}: {reason}"));
    let id = WorkloadId::parse(&workload.id).map_err(|error| usage(&error))?;
    let spec = Spec::parse(&id, None, &workload.spec).map_err(|error| usage(&error))?;
    if matches!(&spec, Spec::Compose(compose) if compose.yaml.replace("$$", "").contains(MACHINE_VARIABLE)) {
        return Err(usage(&"a Compose file cannot have ${machine.KEY}: write it into `env`, and use that variable"));
    }
    let revision = revisions::describe(deployment.generation, workload, &spec);
    if !revision.variables.iter().all(|key| machine_record::is_key(key)) {
        return Err(usage(
            &"write each variable as ${machine.KEY}, without a default. For the literal text, write $${machine.KEY}",
        ));
    }
    if let Some(problem) = variable_problems(&deployment, Some(&revision), view).first() {
        return Err(usage(problem));
    }
    let rollout = view.rollout(name, &deployment);
    deployment.deploy(revision, &rollout).map_err(|error| usage(&error))?;
    Ok(deployment)
}

/// Returns a message for each selected machine whose values do not fit the `${machine.KEY}` variables of `revision`. A
/// person sets those values with `peat-agent machine set`. A value does not fit if it is missing, or if it is a secret
/// and the spec uses it in a field that error messages can quote.
fn variable_problems(deployment: &Deployment, revision: Option<&Revision>, view: &View) -> Vec<String> {
    let members = view.reporting().filter(|(agent, _, it)| deployment.selects(agent, &it.labels));
    let problems =
        members.filter_map(|(agent, machine, _)| Some((agent, machine.record.variable_problem(agent, revision?)?)));
    problems.map(|(agent, problem)| one_line(&format!("{agent} {problem}"))).collect()
}

pub(super) async fn run_deployment(command: DeploymentCommand) -> Result<(), CommandError> {
    match command {
        DeploymentCommand::Get { name, signer } => rollout::list(&Headquarters::open(&signer)?, name.as_deref()).await,
        DeploymentCommand::Describe(args) => rollout::show(&Headquarters::open(&args.signer)?, &args.name).await,
        DeploymentCommand::Delete(args) => change(args, Change::Delete).await,
    }
}

pub(super) async fn run_rollout(command: RolloutCommand) -> Result<(), CommandError> {
    match command {
        RolloutCommand::Status { name, watch, timeout, signer } => {
            let headquarters = Headquarters::open(&signer)?;
            match name {
                Some(name) if watch => rollout::wait(&headquarters, &[Followed { name, change: None }], timeout).await,
                // These two arms are aliases of `deployment describe` and `deployment get`.
                Some(name) => rollout::show(&headquarters, &name).await,
                None => rollout::list(&headquarters, None).await,
            }
        }
        RolloutCommand::History(args) => rollout::history(&Headquarters::open(&args.signer)?, &args.name).await,
        RolloutCommand::Pause(deployment) => {
            // A paused rollout does not complete, so there is nothing to wait for.
            let wait = FollowArgs { wait: false, timeout: None };
            change(ChangeArgs { deployment, consent: ConsentArgs { yes: false }, wait }, Change::Pause).await
        }
        RolloutCommand::Resume(args) => change(args, Change::Resume).await,
        RolloutCommand::Undo { to_revision, allow_removal, change: args } => {
            change(args, Change::Undo { to_revision, allow_removal }).await
        }
        RolloutCommand::Delete(args) => change(args, Change::Delete).await,
        RolloutCommand::Run { metrics_listen, signer } => control(signer, metrics_listen).await,
    }
}

/// What a command does to an existing deployment.
enum Change {
    Pause,
    Resume,
    Undo { to_revision: Option<String>, allow_removal: bool },
    Delete,
}

impl Change {
    /// Returns what has happened to the deployment, for the output.
    fn apply(&self, deployment: &mut Deployment, rollout: &Rollout) -> Result<String, ChangeError> {
        match self {
            Self::Pause => {
                deployment.is_paused = true;
                Ok("is paused".to_owned())
            }
            Self::Resume => {
                deployment.resume();
                Ok("is resumed".to_owned())
            }
            Self::Undo { to_revision, .. } => {
                deployment.undo(to_revision.as_deref(), rollout)?;
                Ok(format!("returns to revision {}", deployment.revision().map_or("", |revision| &revision.name)))
            }
            Self::Delete => {
                deployment.delete();
                Ok("is deleted; its machines remove the workload, and keep its data".to_owned())
            }
        }
    }
}

async fn change(args: ChangeArgs, change: Change) -> Result<(), CommandError> {
    let NamedArgs { name, signer } = args.deployment;
    let (headquarters, view) = open(&signer).await?;
    let mut deployment = match change {
        Change::Delete => rollout::find_deletable(&view, &name)?.clone(),
        Change::Pause | Change::Resume | Change::Undo { .. } => rollout::find_live(&view, &name)?.clone(),
    };
    let rollout = view.rollout(&name, &deployment);
    // A deployment is *outdated* if this node lacks its latest change, as after a restore. `rollout.generation` reveals
    // that, because it is the highest generation that any document shows. The controller ignores an outdated
    // deployment. A pause would give the deployment the newest generation, and so put its old content into effect,
    // although the user only wants to stop the rollout.
    if matches!(change, Change::Pause) && deployment.generation < rollout.generation {
        return Err(CommandError::Failed(format!("{name} is outdated, so its rollout stands still already")));
    }
    // If two nodes deploy concurrently, one change overwrites the other. The history then lacks the revision of the
    // overwritten change, but its spec is still stored. If the user names that revision, it is put back into the
    // history.
    if let Change::Undo { to_revision: Some(wanted), .. } = &change
        && deployment.history.iter().all(|revision| revision.name != *wanted)
    {
        let replaced = revisions::replaced(&headquarters, &view, &name, &deployment);
        deployment.history.splice(..0, replaced.into_iter().find(|revision| revision.name == *wanted));
    }
    deployment.begin_change(&rollout, now());
    let done = change.apply(&mut deployment, &rollout);
    let text = done.map_err(|error| CommandError::Failed(format!("{name}: {error}")))?;
    if let Change::Undo { allow_removal: false, .. } = change {
        system::check_undo(&headquarters, &view, (&name, &deployment))?;
    }
    if matches!(change, Change::Undo { .. }) {
        // This is only a warning, because one machine must not keep the others from returning to the earlier revision.
        for problem in variable_problems(&deployment, deployment.revision(), &view) {
            warn(format_args!("{name}: a machine keeps its revision, because {problem}"));
        }
    }
    if !matches!(change, Change::Pause) {
        let effects = of_deployments(&view, &headquarters.trust()?, &[(name.clone(), deployment.clone())], now());
        preview::confirm(&effects, args.consent.yes)?;
    }
    let change = store(&headquarters, &view, (&name, deployment), false, &text).await?;
    release_images(&headquarters, &view, &change, None).await;
    follow(&headquarters, &[change], args.wait).await
}

/// Writes a deployment, unless it has changed since `view`, and deletes the specs of the revisions that it no longer
/// has. With `replaces_foreign`, it also overwrites a deployment that no trusted signer has signed.
///
/// It also signs and encrypts the remaining specs again where needed, so that they stay valid when their signer is no
/// longer trusted, and so that new signers can read them.
async fn store(
    headquarters: &Headquarters,
    view: &View,
    (name, mut deployment): (&str, Deployment),
    replaces_foreign: bool,
    text: &str,
) -> Result<Followed, CommandError> {
    let signers = headquarters.signers()?;
    let old = view.deployments.get(name);
    deployment.signers = signers.keys().into_iter().collect();
    let document = Command::desired(format!("{DEPLOYMENT}:{name}"), &json!(deployment));
    headquarters.replace(document, old.map(|old| old.generation), replaces_foreign).await?;
    let mut dropped = Vec::new();
    for revision in old.iter().flat_map(|old| &old.history) {
        let id = revision.document(name);
        if !deployment.has_revision(revision.id) {
            dropped.push(documents::delete(DESIRED, id));
        } else if let Some(stored) = view.revisions.get(&id).filter(|stored| signers.must_renew(stored))
            && let Ok(payload) = signers.unseal(stored)
            && let Err(error) = headquarters.write(Command::desired(id, &payload), None).await
        {
            warn(format_args!("{name}: other signers may be unable to read revision {}: {error}", revision.name));
        }
    }
    documents::write(&headquarters.client, dropped).await?;
    let revision = deployment.revision().map(|revision| &revision.name);
    print(headquarters.format, &json!({ "name": name, "revision": revision }), |_| {
        format!("deployment {name} {text}")
    })?;
    Ok(Followed { name: name.to_owned(), change: Some(deployment) })
}

async fn control(args: SignerArgs, metrics_listen: Option<SocketAddr>) -> Result<(), CommandError> {
    let Headquarters { signers, keys, .. } = Headquarters::open(&args)?;
    let signers = signers.ok_or_else(Headquarters::no_key)?;
    if keys.is_none() {
        return Err(CommandError::Usage(
            "the controller needs a file for the keys of machines: name one with --known-agents".to_owned(),
        ));
    }
    KeyFile::trust(keys.as_ref()).map_err(CommandError::usage)?;
    start_log()?;
    let stop = on_signals(AbortOn::AnySignal)?.stop;
    let options = node::options(args.mesh.node);
    let metrics = RolloutMetrics::default();
    if let Some(address) = metrics_listen {
        let failed = |error| CommandError::Failed(format!("--metrics-listen: cannot listen on {address}: {error}"));
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        tokio::spawn(admin::serve(listener, admin::routes(metrics.clone()), stop.clone()));
    }
    stop.run_until_cancelled(Controller { signers, keys, metrics }.run(|| peat_client::Client::new(&options))).await;
    Ok(())
}

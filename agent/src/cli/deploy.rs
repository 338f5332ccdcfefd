//! `peat-agent deploy`, `deployment` and `rollout`. The commands that only read are in [`rollout`].

use super::deployment_args::{
    ChangeArgs, DeployArgs, DeploymentCommand, FollowArgs, NamedArgs, RolloutCommand, SignerArgs,
};
use super::headquarters::Headquarters;
use super::manifest::{self, Sources};
use super::output::{one_line, print, warn};
use super::{CommandError, node, rollout, with_images};
use crate::clock::now;
use crate::mesh::controller::Controller;
use crate::mesh::documents;
use crate::mesh::issue::spec_fields;
use crate::mesh::key_file::KeyFile;
use peat_agent_core::command::{Command, DESIRED, is_target};
use peat_agent_core::fleet::deployment::{ChangeError, DEPLOYMENT, Deployment, Revision, Rollout};
use peat_agent_core::fleet::view::View;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::Spec;
use peat_cli::log::{Filter, Format, Log, Program};
use peat_proto::agent::persys::agent::v1::{ApplyWorkloadRequest, DesiredState};
use peat_serve::shutdown::{AbortOn, on_signals};
use serde_json::json;

pub(super) async fn deploy(args: DeployArgs) -> Result<(), CommandError> {
    let mut sources = args.with_images.then(Sources::default);
    let mut workloads = manifest::read_for_mesh(&args.filename, sources.as_mut())?;
    if let Some(name) = &args.name {
        WorkloadId::parse(name).map_err(|error| CommandError::Usage(error.to_string().replacen("id", "--name", 1)))?;
        if workloads.len() > 1 {
            return Err(CommandError::Usage("--name: the manifests have several workloads".to_owned()));
        }
    }
    let name_of = |workload: &ApplyWorkloadRequest| args.name.clone().unwrap_or_else(|| workload.id.clone());
    let headquarters = Headquarters::open(&args.signer)?;
    let mut view = headquarters.read_for_change().await?;
    // Nothing is sent if one workload cannot be.
    workloads.iter().try_for_each(|workload| declare(&args, &name_of(workload), workload, &view).map(drop))?;
    if let Some(sources) = &sources {
        with_images::put(&headquarters.client, &mut workloads, sources).await?;
        view = headquarters.read().await?;
    }
    let declared =
        workloads.iter().map(|it| add_revision(declare(&args, &name_of(it), it, &view)?, &name_of(it), it, &view));
    for (workload, deployment) in workloads.iter().zip(declared.collect::<Result<Vec<_>, _>>()?) {
        let (name, mut fields) = (name_of(workload), spec_fields(workload));
        fields.insert("generation".to_owned(), deployment.generation.into());
        let id = deployment.revision().map(|revision| revision.document(&name)).unwrap_or_default();
        if !view.revisions.contains_key(&id) {
            headquarters.write(Command::desired(id, &fields.into())).await?;
        }
        warn_of_empty_selections(&name, &deployment, &view);
        let pause = if deployment.is_paused { ", but is paused until `peat-agent rollout resume`" } else { "" };
        let text = format!("rolls out revision {} to {}{pause}", workload.revision_id, deployment.selector.join(", "));
        store(&headquarters, &view, &name, &deployment, &text).await?;
    }
    let names: Vec<_> = workloads.iter().map(name_of).collect();
    follow(&headquarters, &names, args.wait).await
}

/// These are no errors, because a machine may join later. But more often they are typing mistakes.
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

/// After a change: waits for its rollouts if that was asked for, and otherwise only for the controller to take it up.
async fn follow(headquarters: &Headquarters, names: &[String], args: FollowArgs) -> Result<(), CommandError> {
    if args.wait {
        rollout::wait(headquarters, names, args.timeout).await
    } else {
        rollout::check_controller(headquarters, names).await
    }
}

/// The deployment of a workload with the flags of this command. Those that are not given keep their earlier values.
fn declare(
    args: &DeployArgs,
    name: &str,
    workload: &ApplyWorkloadRequest,
    view: &View,
) -> Result<Deployment, CommandError> {
    let usage = |reason: &dyn std::fmt::Display| CommandError::Usage(format!("{name}: {reason}"));
    let old = view.deployments.get(name);
    let mut deployment = old.filter(|old| !old.deleted).cloned().unwrap_or_else(|| Deployment {
        generation: old.map_or(0, |old| old.generation),
        removals: old.map_or(0, |old| old.removals),
        workload: old.map_or(&workload.id, |old| &old.workload).clone(),
        ..Deployment::default()
    });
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
    let dropped = dropped(name, &deployment, view);
    if !dropped.is_empty() && !args.allow_removal {
        let more = if dropped.len() > 10 { format!(" and {} more", dropped.len() - 10) } else { String::new() };
        return Err(usage(&format!(
            "this --to would remove the workload from {}{more}. Add --allow-removal, or --name for a second deployment",
            one_line(&dropped[..dropped.len().min(10)].join(", "))
        )));
    }
    if args.allow_removal {
        deployment.removals = deployment.generation;
    }
    if !args.waves.is_empty() {
        deployment.waves.clone_from(&args.waves);
    }
    deployment.soak_s = args.soak.map_or(deployment.soak_s, |soak| soak.as_secs());
    deployment.max_failures = args.max_failures.unwrap_or(deployment.max_failures);
    Ok(deployment)
}

/// The members that would lose the workload with a new version of their deployment.
fn dropped<'a>(name: &str, new: &Deployment, view: &'a View) -> Vec<&'a str> {
    let others = || {
        view.deployments.iter().filter(|(other, it)| *other != name && it.workload == new.workload).map(|(_, it)| it)
    };
    let members = view
        .reporting()
        .filter(|(agent, _, it)| view.deployments.get(name).is_some_and(|old| old.selects(agent, &it.labels)));
    let dropped = members.filter(|(agent, _, it)| !others().chain([new]).any(|other| other.selects(agent, &it.labels)));
    dropped.map(|(agent, ..)| agent.as_str()).collect()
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
    let revision = Revision {
        id: deployment.generation,
        name: workload.revision_id.clone(),
        hash: Spec::parse(&id, None, &workload.spec).map_err(|error| usage(&error))?.hash().to_string(),
        is_stopped: workload.desired_state == DesiredState::Stopped,
    };
    let rollout = view.rollout(name, &deployment);
    deployment.deploy(revision, &rollout).map_err(|error| usage(&error))?;
    Ok(deployment)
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
                Some(name) if watch => rollout::wait(&headquarters, &[name], timeout).await,
                // The earlier forms of `deployment describe` and `deployment get`.
                Some(name) => rollout::show(&headquarters, &name).await,
                None => rollout::list(&headquarters, None).await,
            }
        }
        RolloutCommand::History(args) => rollout::history(&Headquarters::open(&args.signer)?, &args.name).await,
        RolloutCommand::Pause(deployment) => {
            // A paused rollout does not complete, so there is nothing to wait for.
            let wait = FollowArgs { wait: false, timeout: None };
            change(ChangeArgs { deployment, wait }, Change::Pause).await
        }
        RolloutCommand::Resume(args) => change(args, Change::Resume).await,
        RolloutCommand::Undo { to_revision, change: args } => change(args, Change::Undo { to_revision }).await,
        RolloutCommand::Delete(args) => change(args, Change::Delete).await,
        RolloutCommand::Run(args) => control(args).await,
    }
}

/// What a command does to an existing deployment.
enum Change {
    Pause,
    Resume,
    Undo { to_revision: Option<String> },
    Delete,
}

impl Change {
    /// Returns what has happened to the deployment, for the output.
    fn apply(self, deployment: &mut Deployment, rollout: &Rollout) -> Result<String, ChangeError> {
        match self {
            Self::Pause => {
                deployment.is_paused = true;
                Ok("is paused".to_owned())
            }
            Self::Resume => {
                deployment.resume();
                Ok("is resumed".to_owned())
            }
            Self::Undo { to_revision } => {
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
    let headquarters = Headquarters::open(&signer)?;
    let view = headquarters.read_for_change().await?;
    let mut deployment = rollout::find_live(&view, &name)?.clone();
    let rollout = view.rollout(&name, &deployment);
    deployment.begin_change(&rollout, now());
    let done = change.apply(&mut deployment, &rollout);
    let text = done.map_err(|error| CommandError::Failed(format!("{name}: {error}")))?;
    store(&headquarters, &view, &name, &deployment, &text).await?;
    follow(&headquarters, &[name], args.wait).await
}

/// Writes a deployment, and deletes the specs of the revisions that it no longer has.
async fn store(
    headquarters: &Headquarters,
    view: &View,
    name: &str,
    deployment: &Deployment,
    text: &str,
) -> Result<(), CommandError> {
    headquarters.write(Command::desired(format!("{DEPLOYMENT}:{name}"), &json!(deployment))).await?;
    let old = view.deployments.get(name).into_iter().flat_map(|old| &old.history);
    let dropped = old.filter(|revision| !deployment.history.contains(revision));
    documents::write(&headquarters.client, dropped.map(|it| documents::delete(DESIRED, it.document(name)))).await?;
    let revision = deployment.revision().map(|revision| &revision.name);
    print(headquarters.format, &json!({ "name": name, "revision": revision }), |_| format!("deployment {name} {text}"))
}

async fn control(args: SignerArgs) -> Result<(), CommandError> {
    let Headquarters { issuer, keys, .. } = Headquarters::open(&args)?;
    let issuer = issuer.ok_or_else(Headquarters::no_key)?;
    if keys.is_none() {
        return Err(CommandError::Usage("name a file for the keys of machines by --known-agents".to_owned()));
    }
    KeyFile::trust(keys.as_ref()).map_err(CommandError::usage)?;
    let filter = Filter::parse("info", Program::Agent).map_err(CommandError::usage)?;
    Log::start(&filter, Format::Text).map_err(CommandError::usage)?;
    let (stop, options) = (on_signals(AbortOn::AnySignal)?.stop, node::options(args.mesh.node));
    stop.run_until_cancelled(Controller { issuer, keys }.run(|| peat_client::Client::new(&options))).await;
    Ok(())
}

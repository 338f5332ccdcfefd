//! `peat-agent deploy`, `deployment` and `rollout`. The commands that only read are in [`rollout`].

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

pub(super) async fn deploy(args: DeployArgs) -> Result<(), CommandError> {
    let opened = open(&args.signer).await;
    // A mistake in a manifest is reported also if the node does not answer.
    let mut sources = sources(&args, opened.as_ref().ok());
    let mut workloads = manifest::read_for_mesh(&args.filename, Some(&mut sources))?;
    if let Some(name) = &args.name {
        WorkloadId::parse(name).map_err(|error| CommandError::Usage(error.to_string().replacen("id", "--name", 1)))?;
        if workloads.len() > 1 {
            return Err(CommandError::Usage("--name: the manifests have several workloads".to_owned()));
        }
    }
    let name_of = |workload: &ApplyWorkloadRequest| args.name.clone().unwrap_or_else(|| workload.id.clone());
    let (headquarters, mut view) = opened?;
    // Nothing is sent if one workload cannot be.
    for workload in &workloads {
        let name = name_of(workload);
        let deployment = declare(&args, &name, workload, &view)?;
        if let Some(new) = system::parse(&workload.id, &workload.spec) {
            let consent = system::Consent { allows_removal: args.allow_removal, given_up: &args.give_up };
            system::check_deploy(&headquarters, &view, (&name, &deployment), &new, consent)?;
        }
    }
    if workloads.iter().any(|workload| sources.includes(&workload.id)) || !sources.files.is_empty() {
        if !args.dry_run {
            for workload in &workloads {
                deltas::put(&headquarters, &view, (&name_of(workload), workload), &sources).await?;
            }
        }
        let keep = if args.dry_run { Keep::DryRun } else { Keep::ByTags };
        with_images::put(&headquarters.client, &mut workloads, &sources, keep).await?;
        view = headquarters.read().await?;
    }

    let mut declared = Vec::new();
    for workload in &workloads {
        let name = name_of(workload);
        let deployment = add_revision(declare(&args, &name, workload, &view)?, &name, workload, &view)?;
        warn_of_empty_selections(&name, &deployment, &view);
        if matches!(&workload.spec.spec, Some(OneSpec::Vm(vm)) if !vm.health_check.is_set()) {
            warn(format_args!("{name}: without `health_check`, a guest that does not boot passes its wave"));
        }
        let is_open = !deployment.needs_records && deployment.selector.iter().any(|target| is_group(target));
        if is_open && args.recorded_only.is_none() && order::has_variables(workload) {
            warn(format_args!(
                "{name}: any machine of the mesh can claim a label, and then read this `env`. To prevent that, label \
                 the machines with `peat-agent machine set`, and add --recorded-only"
            ));
        }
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
        let new_document = store_revision(&headquarters, &view, (&name, &deployment), workload).await?;
        let pause = if deployment.is_paused { ", but is paused until `peat-agent rollout resume`" } else { "" };
        let text = format!("rolls out revision {} to {}{pause}", workload.revision_id, deployment.selector.join(", "));
        let stored = store(&headquarters, &view, (&name, deployment), args.replace, &text).await;
        if let (Some(id), Err(CommandError::Failed(_))) = (new_document, &stored) {
            documents::write(&headquarters.client, [documents::delete(DESIRED, id)]).await?;
        }
        let change = stored?;
        release_images(&headquarters, &view, &change, Some(&spec)).await;
        changes.push(change);
    }
    follow(&headquarters, &changes, args.wait).await
}

async fn open(signer: &SignerArgs) -> Result<(Headquarters, View), CommandError> {
    let headquarters = Headquarters::open(signer)?;
    let view = headquarters.read_for_change().await?;
    Ok((headquarters, view))
}

/// Without `--with-images`, a deployment goes on as its present revision: with images and files in the mesh, or without.
fn sources(args: &DeployArgs, opened: Option<&(Headquarters, View)>) -> Sources {
    let (headquarters, view) = match (args.with_images, opened) {
        (Some(true), _) => return Sources::default(),
        (Some(false), _) | (None, None) => return Sources::only_for(BTreeSet::new()),
        (None, Some(opened)) => opened,
    };
    let mut workloads = BTreeSet::new();
    for (name, deployment) in &view.deployments {
        let is_meant = name == args.name.as_ref().unwrap_or(&deployment.workload);
        let present = deployment.revision().filter(|revision| is_meant && !revision.is_system);
        let spec = present.and_then(|revision| headquarters.spec(view, name, revision));
        if spec.is_some_and(|spec| !spec.mesh_images().is_empty() || !spec.mesh_files().is_empty()) {
            workloads.insert(deployment.workload.clone());
        }
    }
    Sources::only_for(workloads)
}

/// Writes the spec of the desired revision, unless the node has it. Returns the id of a new document.
async fn store_revision(
    headquarters: &Headquarters,
    view: &View,
    (name, deployment): (&str, &Deployment),
    workload: &ApplyWorkloadRequest,
) -> Result<Option<String>, CommandError> {
    let is_new = |revision: &&Revision| !view.revisions.contains_key(&revision.document(name));
    let Some(revision) = deployment.revision().filter(is_new) else { return Ok(None) };
    let mut fields = spec_fields(workload);
    fields.insert("generation".to_owned(), deployment.generation.into());
    // Two commands may choose the same id.
    let condition = (revision.id == deployment.generation).then(|| Condition::IfAbsent(Box::default()));
    headquarters.write(Command::desired(revision.document(name), &fields.into()), condition).await?;
    Ok(Some(revision.document(name)))
}

/// Deletes the tags of the images that only the revisions named which `change` has dropped. `added`: its new spec.
async fn release_images(headquarters: &Headquarters, view: &View, change: &Followed, added: Option<&Spec>) {
    let name = &change.name;
    let Some((old, new)) = view.deployments.get(name).zip(change.change.as_ref()) else { return };
    let tags = |is_kept: bool| {
        let revisions = old.history.iter().filter(|it| new.history.iter().any(|kept| kept.id == it.id) == is_kept);
        image_tags::of_revisions(headquarters, view, name, revisions)
    };
    let Some(dropped) = tags(false).filter(|dropped| !dropped.is_empty()) else { return };
    let Some(mut kept) = tags(true) else { return };
    kept.extend(added.into_iter().flat_map(|spec| image_tags::of_spec(name, spec)));
    image_tags::remove(&headquarters.client, dropped.difference(&kept)).await;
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
async fn follow(headquarters: &Headquarters, changes: &[Followed], args: FollowArgs) -> Result<(), CommandError> {
    if args.wait {
        rollout::wait(headquarters, changes, args.timeout).await
    } else {
        rollout::check_controller(headquarters, changes).await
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
        ancestors: old.map(|old| old.ancestors.clone()).unwrap_or_default(),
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
        return Err(usage(&format!(
            "this --to would remove the workload from {}. Add --allow-removal, or --name for a second deployment",
            preview::names(&dropped)
        )));
    }
    if args.allow_removal {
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

/// The members that would lose the workload with a new version of their deployment.
fn dropped<'a>(name: &str, new: &Deployment, view: &'a View) -> Vec<&'a str> {
    let others = || {
        view.deployments.iter().filter(|(other, it)| *other != name && it.workload == new.workload).map(|(_, it)| it)
    };
    let Some(old) = view.deployments.get(name) else { return Vec::new() };
    let members = view.reporting().filter(|(agent, machine, it)| {
        let is_excluded = old.needs_records && !machine.record.makes_member(agent, old);
        old.selects(agent, &it.labels) && (!is_excluded || machine.terms(&old.workload).is_some())
    });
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
    let spec = Spec::parse(&id, None, &workload.spec).map_err(|error| usage(&error))?;
    if matches!(&spec, Spec::Compose(compose) if compose.yaml.replace("$$", "").contains(MACHINE_VARIABLE)) {
        return Err(usage(&"a Compose file cannot have ${machine.KEY}: write it into `env`, and use that variable"));
    }
    let revision = revisions::describe(deployment.generation, workload, &spec);
    if !revision.variables.iter().all(|key| machine_record::is_key(key)) {
        return Err(usage(
            &"write each variable as ${machine.KEY}, without a default, or as $${machine. for plain text",
        ));
    }
    if let Some(misfit) = misfits(&deployment, Some(&revision), view).first() {
        return Err(usage(misfit));
    }
    let rollout = view.rollout(name, &deployment);
    deployment.deploy(revision, &rollout).map_err(|error| usage(&error))?;
    Ok(deployment)
}

/// A sentence about each member that cannot get a revision.
fn misfits(deployment: &Deployment, revision: Option<&Revision>, view: &View) -> Vec<String> {
    let members = view.reporting().filter(|(agent, _, it)| deployment.selects(agent, &it.labels));
    let misfits = members.filter_map(|(agent, machine, _)| Some((agent, machine.record.misfit(agent, revision?)?)));
    misfits.map(|(agent, misfit)| one_line(&format!("{agent} {misfit}"))).collect()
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
                // The earlier forms of `deployment describe` and `deployment get`.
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
    let mut deployment = rollout::find_live(&view, &name)?.clone();
    let rollout = view.rollout(&name, &deployment);
    // Any change makes an outdated deployment count again.
    if matches!(change, Change::Pause) && deployment.generation < rollout.generation {
        return Err(CommandError::Failed(format!("{name} is outdated, so it stands still already")));
    }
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
        // The others must be able to return all the same.
        for misfit in misfits(&deployment, deployment.revision(), &view) {
            warn(format_args!("{name}: a machine keeps its revision, because {misfit}"));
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

/// Writes a deployment, unless it has changed since `view`, and deletes the specs of the revisions that it no longer has.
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
        if deployment.history.iter().all(|kept| kept.id != revision.id) {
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
        return Err(CommandError::Usage("name a file for the keys of machines by --known-agents".to_owned()));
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

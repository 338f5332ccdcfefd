//! `peat-agent order` and `issuer-key`: orders for agents, as documents of the mesh.

use super::args::{OrderAction, OrderArgs};
use super::files::create;
use super::manifest::Sources;
use super::output::{one_line, print, warn};
use super::results::{self, Awaited};
use super::stages::{self, Target};
use super::{CommandError, manifest, node, with_images};
use crate::mesh::documents;
use crate::mesh::issue::{Issuer, command, name_of};
use crate::mesh::key_file::KeyFile;
use crate::mesh::seal::{AgentKeys, ReplyKey};
use crate::mesh::survey::Survey;
use connectrpc::ErrorCode;
use peat_agent_core::command::{COMMANDS, Command, is_group};
use peat_agent_core::fleet::view::Reported;
use peat_agent_core::id::WorkloadId;
use peat_client::Client;
use peat_proto::agent::persys::agent::v1::__buffa::oneof::workload_spec::Spec as OneSpec;
use peat_proto::agent::persys::agent::v1::ApplyWorkloadRequest;
use peat_proto::sidecar::peat::sidecar::v1::{DeleteDocumentRequest, PutDocumentRequest};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::Path;

/// Writes an order for each workload and target into the mesh, stage by stage.
pub(super) async fn send(args: OrderArgs) -> Result<(), CommandError> {
    let mut sources = args.with_images.then(Sources::default);
    let (command_type, mut workloads) = parse(&args, sources.as_mut())?;
    manifest::warn_of_variables(&workloads);
    let file = KeyFile::of(args.agent_keys.as_ref(), args.known_agents.as_ref());
    let mut pinned = file.as_ref().map(KeyFile::read).transpose().map_err(CommandError::usage)?.unwrap_or_default();
    let issuer = args.key.as_deref().map(Issuer::from_file).transpose()?;
    let reply_key = has_answer(&args).then(ReplyKey::generate).transpose();
    let reply_key = reply_key
        .map_err(|_| CommandError::Failed("cannot get random numbers from the operating system".to_owned()))?;
    let waits = args.wait || !args.stages.is_empty() || reply_key.is_some();
    let client = node::client(args.mesh.node.clone())?;
    let targets = args.to.concat();
    let survey = survey(&client, &targets).await?;
    if waits && targets.iter().any(|target| is_group(target)) && documents::is_partial(&client).await? {
        let reason = "nothing was sent: the node is a partial replica or lacks documents, and cannot wait for all \
                      agents of `*` or a label. Name the agents, or use a node that holds everything";
        return Err(CommandError::Failed(reason.to_owned()));
    }
    let stages = stages::stages(&targets, &args.stages, |target| survey.agents(target));
    if stages.is_empty() || waits && stages.iter().flatten().all(|target| target.agents.is_empty()) {
        return Err(CommandError::Failed("nothing was sent: the node knows no agent for --to".to_owned()));
    }
    if let Some(file) = file.filter(|file| !file.is_strict && args.filename.is_some()) {
        learn_keys(&file, &mut pinned, &survey, &targets)?;
    }
    // Nothing is sent if one workload cannot be.
    let mut exposed = BTreeSet::new();
    for (target, workload) in stages.iter().flatten().flat_map(|target| workloads.iter().map(move |it| (target, it))) {
        if keys_for(workload, target, &args, &pinned)?.is_none() && has_variables(workload) {
            exposed.insert(&workload.id);
        }
    }
    for id in exposed {
        warn(format_args!("{id}: every node that gets the order can read its `env`; --known-agents FILE seals it"));
    }
    if let Some(sources) = &sources {
        with_images::put(&client, &mut workloads, sources, with_images::Keep::Pinned).await?;
    }
    // All stages have one generation, so that a late stage does not undo an order that somebody has sent meanwhile.
    let templates: Vec<_> = workloads
        .iter()
        .map(|workload| order_template(workload, command_type, &args, &targets, &survey, reply_key.as_ref()))
        .collect();
    for (number, stage) in stages.iter().enumerate() {
        let mut awaited = Vec::new();
        for (target, index) in stage.iter().flat_map(|target| (0..workloads.len()).map(move |index| (target, index))) {
            let id = crate::mesh::issue::new_id(&target.name);
            let workload = &workloads[index];
            let mut order = Command { id, target: target.name.clone(), ..templates[index].clone() };
            if let Some(keys) = keys_for(workload, target, &args, &pinned)? {
                keys.seal(&mut order)
                    .map_err(|_| CommandError::Usage("--agent-keys: a key cannot be used".to_owned()))?;
            }
            if let Some(issuer) = &issuer {
                issuer.sign(&mut order)?;
            }
            let document = put(&client, &order).await?;
            if !waits {
                let to = if targets.len() > 1 { format!(" to {}", target.name) } else { String::new() };
                print(args.mesh.output, &document, |_| {
                    format!("order {}: {command_type} {}{to}", order.id, workload.id)
                })?;
            }
            if waits {
                awaited.extend(target.agents.iter().map(|agent| Awaited {
                    agent: agent.clone(),
                    order: order.id.clone(),
                    workload: workload.id.clone(),
                    signer: survey.signer(agent).cloned(),
                    result: Value::Null,
                }));
            }
        }
        // These orders are for single machines, so one that joins a group later would follow an older order to that.
        if number + 1 == stages.len() && command_type == "workload.apply" && !stage.iter().any(|it| is_group(&it.name))
        {
            let retired = workloads.iter().flat_map(|workload| survey.group_applies(&workload.id));
            documents::write(&client, retired.map(|id| documents::delete(COMMANDS, id.clone()))).await?;
        }
        let requests: BTreeSet<_> = match reply_key {
            Some(_) => awaited.iter().map(|it| it.order.clone()).collect(),
            None => BTreeSet::new(),
        };
        let failed = results::wait(&client, awaited, args.timeout, args.mesh.output, reply_key.as_ref()).await;
        withdraw(&client, requests).await;
        let mut failed = failed?;
        let (sent, later) = stages.split_at(number + 1);
        if failed.is_empty() && !later.is_empty() && command_type == "workload.apply" {
            failed.extend(unhealthy(&client, sent, &workloads).await?);
        }
        check(&failed, later)?;
    }
    Ok(())
}

/// The order for one workload, without a target. Each target gets a copy of it, with an id of its own.
fn order_template(
    workload: &ApplyWorkloadRequest,
    command_type: &str,
    args: &OrderArgs,
    targets: &[String],
    survey: &Survey,
    reply_key: Option<&ReplyKey>,
) -> Command {
    let is_disruption = matches!(args.action, Some(OrderAction::Drain | OrderAction::Restart));
    let default_validity = if is_disruption { args.disruption_valid_for } else { None };
    let valid_for = args.valid_for.or(default_validity);
    // Nobody reads an answer that comes after the timeout, so by default the request for it expires then.
    let valid_for = valid_for.or_else(|| reply_key.map(|_| args.timeout));
    let mut order = command("", command_type, workload, valid_for, survey.generation(&workload.id));

    let mut payload: Value = serde_json::from_str(&order.payload).unwrap_or_default();
    if let Some(key) = reply_key {
        payload["tail"] = args.tail.unwrap_or(100).into();
        payload["reply_key"] = key.public().into();
    }
    // A rollback of several machines names the revision that it undoes, because machines that the latest revision has
    // not reached must stay as they are.
    let is_rollback_of_several =
        args.action == Some(OrderAction::Rollback) && (targets.len() > 1 || targets.iter().any(|it| is_group(it)));
    if is_rollback_of_several && let Some(revision) = survey.newest_revision(&workload.id) {
        payload["from_revision"] = revision.into();
    }
    order.payload = payload.to_string();
    order
}

const fn has_answer(args: &OrderArgs) -> bool {
    matches!(args.action, Some(OrderAction::Logs | OrderAction::Inspect))
}

/// The agents of earlier stages on which a workload has failed since.
async fn unhealthy(
    client: &Client,
    sent: &[Vec<Target>],
    workloads: &[ApplyWorkloadRequest],
) -> Result<Vec<String>, CommandError> {
    let view = documents::read(client, None).await?;
    let mut failed = Vec::new();
    for agent in sent.iter().flatten().flat_map(|target| &target.agents) {
        for workload in workloads {
            if let Some(Reported::Current(report)) = view.machines.get(agent).map(|it| it.reported(&workload.id))
                && report.is_unhealthy()
            {
                warn(one_line(&format!("{agent}: {} is unhealthy: {}", workload.id, report.message)));
                failed.push(agent.clone());
            }
        }
    }
    Ok(failed)
}

/// Records the keys that the agents of `targets` report. A key that has changed is refused.
fn learn_keys(file: &KeyFile, keys: &mut AgentKeys, survey: &Survey, targets: &[String]) -> Result<(), CommandError> {
    let agents = targets.iter().flat_map(|target| survey.agents(target));
    for (agent, key) in agents.filter_map(|agent| AgentKeys::reported(&agent, survey.seal_key(&agent))) {
        let path = file.path.display();
        match keys.0.insert(agent.clone(), key) {
            Some(known) if known != key => {
                let advice =
                    format!("If it has a new disk, run `peat-agent forget {agent}`. Otherwise somebody poses as it");
                return Err(CommandError::Failed(format!(
                    "agent {agent:?} reports another key than {path} has. {advice}"
                )));
            }
            Some(_) => {}
            None => {
                let added = file.add(&AgentKeys([(agent.clone(), key)].into()));
                added.map_err(|error| CommandError::Failed(error.to_string()))?;
                warn(format_args!("added the key of agent {agent:?} to {path}"));
            }
        }
    }
    Ok(())
}

/// Returns the document.
async fn put(client: &Client, order: &Command) -> Result<Value, CommandError> {
    let document = order.document();
    let request = PutDocumentRequest {
        collection: COMMANDS.to_owned(),
        doc_id: order.id.clone(),
        json_data: document.to_string(),
        ..Default::default()
    };
    client.call(client.sidecar.put_document_with_options(request, client.deadline())).await?;
    Ok(document)
}

/// Deletes requests for output, so that the agents delete their answers. Nobody can open those any more.
async fn withdraw(client: &Client, orders: BTreeSet<String>) {
    for doc_id in orders {
        let request = DeleteDocumentRequest { collection: COMMANDS.to_owned(), doc_id, ..Default::default() };
        if let Err(error) = client.call(client.sidecar.delete_document_with_options(request, client.deadline())).await {
            warn(format_args!("the request and its sealed answer stay in the mesh: {error}"));
        }
    }
}

/// Ends the rollout unless every agent of a stage has completed its orders.
fn check(failed: &BTreeSet<String>, later: &[Vec<Target>]) -> Result<(), CommandError> {
    if failed.is_empty() {
        return Ok(());
    }
    let mut message = format!("not completed on {}", Vec::from_iter(failed.iter().map(String::as_str)).join(", "));
    if !later.is_empty() {
        let spared: Vec<_> = later.iter().flatten().map(|target| target.name.as_str()).collect();
        message += &format!("; the rollout has stopped, and nothing was sent to {}", spared.join(", "));
    }
    Err(CommandError::Failed(message))
}

pub(super) fn has_variables(workload: &ApplyWorkloadRequest) -> bool {
    match &workload.spec.spec {
        Some(OneSpec::Compose(compose)) => !compose.env.is_empty(),
        Some(OneSpec::Container(container)) => !container.env.is_empty(),
        _ => false,
    }
}

/// The keys to seal the spec of a workload to. None if it travels unsealed.
fn keys_for(
    workload: &ApplyWorkloadRequest,
    target: &Target,
    args: &OrderArgs,
    pinned: &AgentKeys,
) -> Result<Option<AgentKeys>, CommandError> {
    let file = match &workload.spec.spec {
        Some(OneSpec::Compose(compose)) => compose.files.iter().find(|file| !file.is_folder).map(|file| &file.path),
        Some(OneSpec::Container(container)) => {
            container.files.iter().find(|file| file.secret.is_empty()).map(|file| &file.container_path)
        }
        _ => None,
    };
    let secret = match file {
        Some(path) => format!("its files, such as {path}"),
        None if (args.seal || args.known_agents.is_some()) && workload.spec.is_set() => "its spec".to_owned(),
        None => return Ok(None),
    };
    // The mesh only chooses among the pinned keys, so a forged report reveals nothing to a stranger.
    let selected = pinned.0.iter().filter(|(agent, _)| target.name == "*" || target.agents.contains(agent));
    let keys = AgentKeys(selected.map(|(agent, key)| (agent.clone(), *key)).collect());
    let unpinned = target.agents.iter().find(|agent| !keys.0.contains_key(*agent));
    match unpinned.or_else(|| keys.0.is_empty().then_some(&target.name)) {
        None => Ok(Some(keys)),
        Some(_) if args.allow_unsealed_files => Ok(None),
        Some(agent) if args.known_agents.is_some() => Err(CommandError::Failed(format!(
            "{}: {agent:?} has reported no key to seal {secret} to: wait until `peat-agent fleet` lists it, upgrade it, \
             or give --allow-unsealed-files",
            workload.id
        ))),
        Some(agent) => Err(CommandError::Usage(format!(
            "{}: every node of the mesh could read {secret}: --agent-keys has no key for {agent:?}. Add the agent's seal.pub{}",
            workload.id,
            if args.seal { "" } else { ", or give --allow-unsealed-files" }
        ))),
    }
}

/// Reads what the mesh knows about the targets, and warns of those that select no agent.
async fn survey(client: &Client, targets: &[String]) -> Result<Survey, CommandError> {
    match Survey::read(client, targets).await {
        Ok(survey) => {
            for target in targets.iter().filter(|target| survey.agents(target).is_empty()) {
                let is_label = target.contains('=') && !target.starts_with("label:");
                let hint = if is_label { "write `label:NAME=VALUE`" } else { "`peat-agent fleet` lists them" };
                warn(format_args!("the node knows no agent for {target:?}; {hint}"));
            }
            Ok(survey)
        }
        Err(error) if error.code == ErrorCode::Unavailable => Err(error.into()),
        // The sender may have the right to write orders, and none to read.
        Err(error) => {
            warn(format_args!(
                "cannot read agents and earlier orders, so this machine's clock ranks the order: {error}"
            ));
            Ok(Survey::default())
        }
    }
}

/// The type of the order, and its workloads. One without an id is the machine.
pub(super) fn parse(
    args: &OrderArgs,
    sources: Option<&mut Sources>,
) -> Result<(&'static str, Vec<ApplyWorkloadRequest>), CommandError> {
    if args.tail.is_some() && !has_answer(args) {
        return Err(CommandError::Usage("--tail is for `order logs` and `order inspect`".to_owned()));
    }
    let command_type = match (args.action, &args.filename) {
        (None, Some(filename)) if args.prefetch => {
            return Ok(("image.prefetch", manifest::read_for_mesh(filename, sources)?));
        }
        (None, Some(filename)) => return Ok(("workload.apply", manifest::read_for_mesh(filename, sources)?)),
        (None, None) => {
            let advice = "write an action such as `stop ID`; `peat-agent deploy` sends manifests";
            return Err(CommandError::Usage(advice.to_owned()));
        }
        (Some(OrderAction::Start), _) => "workload.start",
        (Some(OrderAction::Stop), _) => "workload.stop",
        (Some(OrderAction::Restart), _) => "workload.restart",
        (Some(OrderAction::Pull), _) => "workload.pull",
        (Some(OrderAction::Rollback), _) => "workload.rollback",
        (Some(OrderAction::Delete), _) => "workload.delete",
        (Some(OrderAction::Logs), _) => "workload.logs",
        (Some(OrderAction::Inspect), _) => "node.inspect",
        (Some(OrderAction::Drain), _) => "node.drain",
        (Some(OrderAction::Undrain), _) => "node.undrain",
    };
    let is_for_machine =
        if args.action == Some(OrderAction::Inspect) { args.id.is_none() } else { command_type.starts_with("node.") };
    let id = match (is_for_machine, &args.id) {
        (true, None) => String::new(),
        (true, Some(_)) => return Err(CommandError::Usage("`drain` and `undrain` take no workload".to_owned())),
        (false, None) => return Err(CommandError::Usage("name the workload, as in `order stop web`".to_owned())),
        (false, Some(id)) => WorkloadId::parse(id).map_err(|error| CommandError::Usage(error.to_string()))?.into(),
    };
    Ok((command_type, vec![ApplyWorkloadRequest { id, ..Default::default() }]))
}

/// Creates the key of an issuer, and prints the line that agents need to follow its orders.
pub(super) fn create_key(path: &Path) -> Result<(), CommandError> {
    let issuer = Issuer::generate(name_of(path).map_err(CommandError::usage)?)?;
    create(path, 0o600, &issuer.private_key())?;
    writeln!(io::stdout(), "{}", issuer.line())?;
    Ok(())
}

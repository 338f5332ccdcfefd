//! `peat-agent order` and `issuer-key`: orders for agents, as documents of the mesh.

use super::args::{OrderAction, OrderArgs};
use super::files::create;
use super::output::{print, warn};
use super::{CommandError, manifest};
use crate::mesh::issue::{Issuer, command};
use crate::mesh::seal::AgentKeys;
use crate::mesh::survey::Survey;
use connectrpc::ErrorCode;
use peat_agent_core::command::COMMANDS;
use peat_agent_core::id::WorkloadId;
use peat_client::{Client, Options};
use peat_proto::agent::persys::agent::v1::__buffa::oneof::workload_spec::Spec as OneSpec;
use peat_proto::agent::persys::agent::v1::ApplyWorkloadRequest;
use peat_proto::sidecar::peat::sidecar::v1::PutDocumentRequest;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

/// Variables of `peat-node`, so that its commands and this one reach the node alike.
const NODE_VARIABLES: [&str; 4] =
    ["PEAT_NODE_API_CA", "PEAT_NODE_API_CERT", "PEAT_NODE_API_KEY", "PEAT_NODE_API_TOKEN_FILE"];

/// Writes an order for each workload into the mesh.
pub(super) async fn send(args: OrderArgs) -> Result<(), CommandError> {
    let (command_type, workloads) = parse(&args)?;
    let pinned = args.agent_keys.as_deref().map(read_agent_keys).transpose()?.unwrap_or_default();
    let issuer = args.key.as_deref().map(|path| Ok::<_, CommandError>(Issuer::read(issuer_name(path)?, path)?));
    let issuer = issuer.transpose()?;
    let [ca, certificate, key, token_file] = NODE_VARIABLES.map(|name| std::env::var(name).ok());
    let options = Options {
        api: args.node.clone(),
        api_source: "--node".to_owned(),
        ca,
        certificate,
        key,
        token_file,
        ..Default::default()
    };
    let client = Client::new(&options).map_err(|error| {
        CommandError::Usage(format!("PEAT_NODE_{}: {}", error.flag.to_uppercase().replace('-', "_"), error.reason))
    })?;
    let survey = survey(&client, &args.to).await?;
    // Nothing is sent if one workload cannot be.
    let sealing = workloads.iter().map(|workload| keys_for(workload, &args, &pinned, &survey));
    for (workload, keys) in workloads.iter().zip(sealing.collect::<Result<Vec<_>, _>>()?) {
        let mut order = command(&args.to, command_type, workload, args.valid_for, survey.generation(&workload.id));
        if let Some(keys) = keys {
            keys.seal(&mut order).map_err(|_| CommandError::Usage("--agent-keys: a key cannot be used".to_owned()))?;
        }
        if let Some(issuer) = &issuer {
            issuer.sign(&mut order)?;
        }
        let document = order.document();
        let request = PutDocumentRequest {
            collection: COMMANDS.to_owned(),
            doc_id: order.id.clone(),
            json_data: document.to_string(),
            ..Default::default()
        };
        client.call(client.sidecar.put_document_with_options(request, client.deadline())).await?;
        print(args.output, &document, |_| format!("order {}: {command_type} {}", order.id, workload.id))?;
    }
    Ok(())
}

fn read_agent_keys(path: &Path) -> Result<AgentKeys, CommandError> {
    let usage = |reason: String| CommandError::Usage(format!("--agent-keys: {}: {reason}", path.display()));
    let text = File::open(path).and_then(peat_files::text::read).map_err(|error| usage(error.to_string()))?;
    AgentKeys::parse(&text).map_err(|error| usage(error.to_string()))
}

/// The keys to seal the spec of a workload to. None if it travels unsealed.
fn keys_for(
    workload: &ApplyWorkloadRequest,
    args: &OrderArgs,
    pinned: &AgentKeys,
    survey: &Survey,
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
        None if args.seal && workload.spec.is_set() => "its spec".to_owned(),
        None => return Ok(None),
    };
    // The mesh only chooses among the pinned keys, so a forged report reveals nothing to a stranger.
    let mut keys = pinned.clone();
    keys.0.retain(|agent, _| args.to == "*" || args.to == *agent || survey.agents.contains(agent));
    let unpinned = survey.agents.iter().find(|agent| !keys.0.contains_key(*agent));
    match unpinned.or_else(|| keys.0.is_empty().then_some(&args.to)) {
        None => Ok(Some(keys)),
        Some(_) if args.allow_unsealed_files => Ok(None),
        Some(agent) => Err(CommandError::Usage(format!(
            "{}: every node of the mesh could read {secret}: --agent-keys has no key for {agent:?}. Add the agent's seal.pub{}",
            workload.id,
            if args.seal { "" } else { ", or give --allow-unsealed-files" }
        ))),
    }
}

/// Reads what the mesh knows about a target, and warns if that is nothing.
async fn survey(client: &Client, target: &str) -> Result<Survey, CommandError> {
    match Survey::read(client, target).await {
        Ok(survey) => {
            if survey.agents.is_empty() {
                let hint = if target.contains('=') && !target.starts_with("label:") {
                    "write `label:NAME=VALUE`"
                } else {
                    "`peat-node doc list platforms` lists them"
                };
                warn(format_args!("the node knows no agent for {target:?}, so the order waits for one; {hint}"));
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
pub(super) fn parse(args: &OrderArgs) -> Result<(&'static str, Vec<ApplyWorkloadRequest>), CommandError> {
    let command_type = match (args.action, &args.filename) {
        (None, Some(filename)) if args.prefetch => return Ok(("image.prefetch", manifest::read(filename)?)),
        (None, Some(filename)) => return Ok(("workload.apply", manifest::read(filename)?)),
        (None, None) => return Err(CommandError::Usage("write `-f FILE`, or an action such as `stop ID`".to_owned())),
        (Some(OrderAction::Start), _) => "workload.start",
        (Some(OrderAction::Stop), _) => "workload.stop",
        (Some(OrderAction::Restart), _) => "workload.restart",
        (Some(OrderAction::Pull), _) => "workload.pull",
        (Some(OrderAction::Rollback), _) => "workload.rollback",
        (Some(OrderAction::Delete), _) => "workload.delete",
        (Some(OrderAction::Drain), _) => "node.drain",
        (Some(OrderAction::Undrain), _) => "node.undrain",
    };
    let id = match (command_type.starts_with("node."), &args.id) {
        (true, None) => String::new(),
        (true, Some(_)) => return Err(CommandError::Usage("`drain` and `undrain` take no workload".to_owned())),
        (false, id) => {
            let id = WorkloadId::parse(id.as_deref().unwrap_or_default());
            id.map_err(|error| CommandError::Usage(error.to_string()))?.into()
        }
    };
    Ok((command_type, vec![ApplyWorkloadRequest { id, ..Default::default() }]))
}

/// Creates the key of an issuer, and prints the line that agents need to follow its orders.
pub(super) fn create_key(path: &Path) -> Result<(), CommandError> {
    let issuer = Issuer::generate(issuer_name(path)?)?;
    create(path, 0o600, &issuer.private_key())?;
    writeln!(io::stdout(), "{}", issuer.line())?;
    Ok(())
}

/// The name of an issuer is that of its file, without the extension.
fn issuer_name(path: &Path) -> Result<&str, CommandError> {
    let name = path.file_stem().and_then(|name| name.to_str()).filter(|name| !name.contains(char::is_whitespace));
    name.ok_or_else(|| {
        CommandError::Usage(format!("{}: the name of the issuer has blanks or is no text", path.display()))
    })
}

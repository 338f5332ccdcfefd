//! What the commands for deployments share: a node, a signing key, and the recorded keys of machines.

use super::deployment_args::SignerArgs;
use super::output::warn;
use super::{CommandError, Format, node};
use crate::clock::now;
use crate::mesh::documents;
use crate::mesh::issue::Issuer;
use crate::mesh::key_file::KeyFile;
use peat_agent_core::command::{Command, DESIRED};
use peat_agent_core::fleet::reconcile::{Plan, reconcile};
use peat_agent_core::fleet::view::View;
use peat_client::Client;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a command waits for the initial sync of its node.
const SYNC_TIME: Duration = Duration::from_secs(20);

pub(super) struct Headquarters {
    pub(super) client: Client,
    /// Only changes need it.
    pub(super) issuer: Option<Issuer>,
    pub(super) keys: Option<KeyFile>,
    pub(super) format: Format,
}

impl Headquarters {
    pub(super) fn open(args: &SignerArgs) -> Result<Self, CommandError> {
        Ok(Self {
            client: node::client(args.mesh.node.clone())?,
            issuer: args.key.as_deref().map(Issuer::from_file).transpose()?,
            keys: KeyFile::of(args.agent_keys.as_ref(), args.known_agents.as_ref()),
            format: args.mesh.output,
        })
    }

    pub(super) fn no_key() -> CommandError {
        CommandError::Usage("deployments are signed: give --key, or run this where `init` created the key".to_owned())
    }

    /// Refuses a node that may lack deployments or machines.
    pub(super) async fn read(&self) -> Result<View, CommandError> {
        if documents::is_partial(&self.client).await? {
            return Err(CommandError::Failed("the node is a partial replica: use one that holds everything".into()));
        }
        let began = Instant::now();
        while self.client.lacks_documents().await? {
            if began.elapsed() >= SYNC_TIME {
                let reason = "the node has not finished its initial sync: see `peat-node first-sync`";
                return Err(CommandError::Failed(reason.to_owned()));
            }
            sleep(SYNC_TIME / 100).await;
        }
        Ok(documents::read(&self.client, self.issuer.as_ref()).await?)
    }

    pub(super) async fn read_for_change(&self) -> Result<View, CommandError> {
        self.issuer.as_ref().ok_or_else(Self::no_key)?;
        if !documents::has_peers(&self.client).await? {
            warn("the node has no peer. If it is new or restored, `rollout undo` loses the revisions that it lacks");
        }
        self.read().await
    }

    /// The view, and what the controller would do with it now.
    pub(super) async fn plan(&self) -> Result<(View, Plan), CommandError> {
        let (view, trust) = (self.read().await?, KeyFile::trust(self.keys.as_ref()).map_err(CommandError::usage)?);
        let plan = reconcile(&view, &trust, now());
        Ok((view, plan))
    }

    /// Seals the spec of a document to the signer, signs it, and writes it.
    pub(super) async fn write(&self, mut command: Command) -> Result<(), CommandError> {
        let issuer = self.issuer.as_ref().ok_or_else(Self::no_key)?;
        issuer.seal_key().and_then(|key| key.seal_to_self(&mut command)).map_err(CommandError::usage)?;
        issuer.sign(&mut command)?;
        documents::write(&self.client, [documents::put(&command)]).await?;
        let mut is_kept = false;
        let check = |id: &str, json: &str| {
            is_kept |= id == command.id && Command::read(DESIRED, id, json).is_some_and(|it| issuer.has_signed(&it));
        };
        documents::for_each(&self.client, DESIRED, &command.id, check).await?;
        let advice = "the node has replaced the signature: add this signer to its --command-issuers";
        if is_kept { Ok(()) } else { Err(CommandError::Failed(advice.to_owned())) }
    }
}

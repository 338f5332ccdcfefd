//! What the commands for deployments share: a node, a signing key, and the recorded keys of machines.

use super::deployment_args::SignerArgs;
use super::output::warn;
use super::{CommandError, Format, node};
use crate::clock::now;
use crate::mesh::documents;
use crate::mesh::issue::Issuer;
use crate::mesh::key_file::KeyFile;
use crate::mesh::signers::Signers;
use connectrpc::ErrorCode;
use peat_agent_core::command::Command;
use peat_agent_core::fleet::deployment::Revision;
use peat_agent_core::fleet::reconcile::{Plan, Trust, reconcile};
use peat_agent_core::fleet::view::View;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::Spec;
use peat_client::Client;
use peat_proto::agent::persys::agent::v1::WorkloadSpec;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit::Condition;
use peat_proto::sidecar::peat::node::v1::Edit;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a command waits for the initial sync of its node.
const SYNC_TIME: Duration = Duration::from_secs(20);

pub(super) struct Headquarters {
    pub(super) client: Client,
    /// Only changes need it.
    pub(super) signers: Option<Signers>,
    pub(super) keys: Option<KeyFile>,
    pub(super) format: Format,
}

impl Headquarters {
    pub(super) fn open(args: &SignerArgs) -> Result<Self, CommandError> {
        let own = args.key.as_deref().map(Issuer::from_file).transpose()?;
        Ok(Self {
            client: node::client(args.mesh.node.clone())?,
            signers: own
                .map(|own| Signers::open(own, args.signers.clone()))
                .transpose()
                .map_err(CommandError::usage)?,
            keys: KeyFile::of(args.agent_keys.as_ref(), args.known_agents.as_ref()),
            format: args.mesh.output,
        })
    }

    pub(super) fn no_key() -> CommandError {
        CommandError::Usage("deployments are signed: give --key, or run this where `init` created the key".to_owned())
    }

    pub(super) fn signers(&self) -> Result<&Signers, CommandError> {
        self.signers.as_ref().ok_or_else(Self::no_key)
    }

    /// Refuses a node that may lack deployments or machines.
    pub(super) async fn read(&self) -> Result<View, CommandError> {
        if documents::is_partial(&self.client).await? {
            let reason =
                "the node is a partial replica, or has quarantined or lost documents: use one that has everything";
            return Err(CommandError::Failed(reason.into()));
        }
        let began = Instant::now();
        while self.client.lacks_documents().await? {
            if began.elapsed() >= SYNC_TIME {
                let reason = "the node has not finished its initial sync: see `peat-node first-sync`";
                return Err(CommandError::Failed(reason.to_owned()));
            }
            sleep(SYNC_TIME / 100).await;
        }
        Ok(documents::read(&self.client, self.signers.as_ref()).await?)
    }

    pub(super) async fn read_for_change(&self) -> Result<View, CommandError> {
        self.signers()?;
        if !documents::has_peers(&self.client).await? {
            warn("the node has no peer. If it is new or restored, `rollout undo` loses the revisions that it lacks");
        }
        self.read().await
    }

    /// The view, and what the controller would do with it now.
    pub(super) async fn plan(&self) -> Result<(View, Plan), CommandError> {
        let view = self.read().await?;
        let plan = reconcile(&view, &self.trust()?, now());
        Ok((view, plan))
    }

    pub(super) fn trust(&self) -> Result<Trust, CommandError> {
        KeyFile::trust(self.keys.as_ref()).map_err(CommandError::usage)
    }

    /// The spec of a stored revision of the deployment `name`, if this key can read it.
    pub(super) fn spec(&self, view: &View, name: &str, revision: &Revision) -> Option<Spec> {
        let spec = self.signers().ok()?.spec(view.revisions.get(&revision.document(name))?).ok()?;
        let id = WorkloadId::parse(&view.deployments.get(name)?.workload).ok()?;
        Spec::parse(&id, None, &serde_json::from_value::<WorkloadSpec>(spec).ok()?).ok()
    }

    /// Writes a document in place of the one with this generation, or as a new one. It fails if another command has
    /// been faster. `replaces_foreign`: whether one that no trusted signer has signed may be lost.
    pub(super) async fn replace(
        &self,
        command: Command,
        read: Option<u64>,
        replaces_foreign: bool,
    ) -> Result<(), CommandError> {
        let signers = self.signers()?;
        let stored = documents::get(&self.client, &command.id).await?;
        let is_foreign = stored.as_ref().is_some_and(|(stored, _)| !signers.have_signed(stored));
        if is_foreign && !replaces_foreign {
            return Err(CommandError::Failed(format!(
                "nothing was changed: no trusted signer has signed the present {}. Pass a file that \
                 lists its signer with --signers, or overwrite it with --replace",
                command.id
            )));
        }
        if let Some(distrust) = signers.distrust() {
            if !replaces_foreign && stored.as_ref().is_some_and(|(stored, _)| !signers.own.has_signed(stored)) {
                let reason = format!("nothing was changed, because the other signers would lose {}", command.id);
                return Err(CommandError::Failed(format!("{reason}. {distrust}")));
            }
            warn(format_args!("only a controller with this key follows {}. {distrust}", command.id));
        }
        let generation = if is_foreign { None } else { stored.as_ref().map(|(stored, _)| stored.generation()) };
        if generation != read {
            return Err(Self::conflict());
        }
        // A node before its first sync would store a write with `IfAbsent` as a default, which loses to any other.
        self.write(command, stored.map(|(_, version)| Condition::IfVersion(version))).await
    }

    fn conflict() -> CommandError {
        CommandError::Failed(
            "nothing was changed: another command has made a change at the same time; run this one again".to_owned(),
        )
    }

    /// Seals the spec of a document to the signers, signs it, and writes it.
    pub(super) async fn write(&self, mut command: Command, condition: Option<Condition>) -> Result<(), CommandError> {
        let signers = self.signers()?;
        signers.seal(&mut command).map_err(CommandError::usage)?;
        signers.own.sign(&mut command)?;
        match documents::write(&self.client, [Edit { condition, ..documents::put(&command) }]).await {
            Err(error) if matches!(error.code, ErrorCode::Aborted | ErrorCode::AlreadyExists) => {
                return Err(Self::conflict());
            }
            written => written?,
        }
        let stored = documents::get(&self.client, &command.id).await?;
        if stored.is_some_and(|(stored, _)| signers.have_signed(&stored)) {
            return Ok(());
        }
        Err(CommandError::Failed(
            "the node has replaced the signature: add this signer to its --command-issuers-file".to_owned(),
        ))
    }
}

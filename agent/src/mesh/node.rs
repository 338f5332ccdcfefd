//! The client of the local Peat node.
//!
//! A legacy node has only `peat.sidecar.v1`. Its stream can drop events silently, so the agent also polls it.

use super::agent::Agent;
use super::documents;
use connectrpc::ErrorCode;
use peat_agent_core::command::{COMMANDS, Command, DESIRED};
use peat_agent_core::record::Time;
use peat_client::{CallError, Client, StreamError};
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_proto::sidecar::peat::node::v1::{ClockState, Edit, ListRequest, PeersRequest, ReadRequest, WatchRequest};
use peat_proto::sidecar::peat::sidecar::v1::{
    self as sidecar, ChangeType, DeleteDocumentRequest, GetCommandsRequest, GetDocumentRequest, ListDocumentsRequest,
    PutDocumentRequest, SubscribeRequest,
};
use serde_json::{Map, Value};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::Sender;
use tokio::time::{MissedTickBehavior, interval};

/// How often all commands of a legacy node are listed.
const LIST_INTERVAL: Duration = Duration::from_secs(15);

/// A connection to the local node.
#[derive(Debug, Clone)]
pub(super) struct Node {
    client: Client,
    is_legacy: bool,
}

/// The time by which orders expire.
#[derive(Debug, Clone, Copy)]
pub(super) struct OrderTime {
    pub(super) now: Time,
    /// Whether the true time may be earlier.
    pub(super) is_in_doubt: bool,
}

impl OrderTime {
    pub(super) fn of_machine() -> Self {
        Self { now: crate::clock::now(), is_in_doubt: false }
    }
}

/// Changes of commands that are processed together.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) changes: Vec<Change>,
    /// Whether the batch has all commands, so that any others have been deleted.
    pub(super) is_snapshot: bool,
    /// Resumes the watch after this batch.
    pub(super) token: Vec<u8>,
}

impl Batch {
    /// One batch in place of several, with only the last version of each command.
    pub(super) fn merge(batches: impl Iterator<Item = Self>) -> Self {
        let mut merged = Self::default();
        for batch in batches {
            if batch.is_snapshot {
                merged = batch;
                continue;
            }
            merged.changes.extend(batch.changes);
            merged.token = batch.token;
        }
        let mut later = std::collections::HashSet::new();
        merged.changes.reverse();
        merged.changes.retain(|change| later.insert(change.key.clone()));
        merged.changes.reverse();
        merged
    }
}

/// A command that was created, changed or deleted.
#[derive(Debug)]
pub(super) struct Change {
    /// See [`Agent::key`].
    pub(super) key: String,
    /// None if it was deleted.
    pub(super) command: Option<Command>,
    /// The version of its document, for conditional writes. Empty if it is unknown.
    pub(super) version: Vec<u8>,
}

impl Node {
    /// Connects, and detects a legacy node.
    pub(super) async fn connect(client: Client) -> Result<Self, CallError> {
        let call = client.node.read_with_options(ReadRequest::default(), client.deadline());
        match client.call(call).await {
            Ok(_) => Ok(Self { client, is_legacy: false }),
            Err(error) if error.code == ErrorCode::Unimplemented => Ok(Self { client, is_legacy: true }),
            Err(error) => Err(error),
        }
    }

    /// The time of the node, which judges the clock of the machine. Earlier releases do not.
    pub(super) async fn time(&self) -> OrderTime {
        if self.is_legacy {
            return OrderTime::of_machine();
        }
        let call = self.client.node.peers_with_options(PeersRequest::default(), self.client.deadline());
        let Ok(response) = self.client.call(call).await else {
            return OrderTime { is_in_doubt: true, ..OrderTime::of_machine() };
        };
        let state = response.into_owned();
        let Some(time) = state.time.as_option() else { return OrderTime::of_machine() };
        OrderTime {
            now: Time(time.seconds.unsigned_abs().saturating_mul(1000)),
            is_in_doubt: state.clock == ClockState::CLOCK_STATE_UNCONFIRMED,
        }
    }

    /// Sends a snapshot of the commands for `agent`, or resumes after a token, and then every change until an error.
    pub(super) async fn watch_commands(self, agent: Arc<Agent>, after: Vec<u8>, batches: Sender<Batch>) -> CallError {
        let watched = if self.is_legacy {
            self.watch_legacy(&agent, &batches).await
        } else {
            self.watch(&agent, after, &batches).await
        };
        watched.err().unwrap_or_else(|| CallError {
            code: ErrorCode::Unavailable,
            message: "the node ended the stream".to_owned(),
        })
    }

    async fn watch(&self, agent: &Agent, after: Vec<u8>, batches: &Sender<Batch>) -> Result<(), CallError> {
        let mut is_in_snapshot = after.is_empty();
        let collections = [COMMANDS, DESIRED].map(str::to_owned).to_vec();
        let request = WatchRequest { collections, after, ..Default::default() };
        let mut stream = self.client.call(self.client.node.watch(request)).await?;
        let mut batch = Batch::default();
        while let Some(event) = self.client.call(stream.message()).await? {
            let event = event.to_owned_message();
            batch.is_snapshot = event.snapshot_complete;
            batch.token = event.token;
            if event.partial {
                self.check_part(agent).await?;
            }
            if event.snapshot_complete {
                is_in_snapshot = false;
            } else {
                batch.changes.extend(change(agent, &event.collection, &event.doc_id, event.json_data, event.version));
            }
            if !is_in_snapshot && batches.send(std::mem::take(&mut batch)).await.is_err() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Fails, with the node's advice, unless it holds the orders that are named after `agent`.
    async fn check_part(&self, agent: &Agent) -> Result<(), CallError> {
        for collection in [COMMANDS, DESIRED].map(str::to_owned) {
            let request = ListRequest { collection, id_prefix: agent.prefix(), page_size: 1, ..Default::default() };
            self.client.call(self.client.node.list_with_options(request, self.client.deadline())).await?;
        }
        Ok(())
    }

    async fn watch_legacy(&self, agent: &Agent, batches: &Sender<Batch>) -> Result<(), CallError> {
        let collections = [COMMANDS, DESIRED].map(str::to_owned).to_vec();
        let mut changes = self.client.subscribe(SubscribeRequest { collections, ..Default::default() }).await?;
        let mut lists = interval(LIST_INTERVAL);
        lists.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let batch = tokio::select! {
                biased;
                _ = lists.tick() => self.list_commands(agent).await?,
                event = changes.next() => {
                    let event = match event {
                        Ok(event) => event,
                        Err(StreamError::Call(error)) => return Err(error),
                        Err(StreamError::Ended) => return Ok(()),
                    };
                    // A delete may arrive twice: first as an update without content.
                    if event.json_data.is_none() && event.change_type != ChangeType::Delete {
                        continue;
                    }
                    let change = change(agent, &event.collection, &event.doc_id, event.json_data, Vec::new());
                    Batch { changes: change.into_iter().collect(), ..Default::default() }
                }
            };
            if batches.send(batch).await.is_err() {
                return Ok(());
            }
        }
    }

    /// All commands for `agent`.
    async fn list_commands(&self, agent: &Agent) -> Result<Batch, CallError> {
        let call = self.client.sidecar.get_commands_with_options(GetCommandsRequest::default(), self.client.deadline());
        let commands = self.client.call(call).await?.into_owned().commands.into_iter().map(from_proto);
        let mut changes: Vec<Change> = commands
            .filter(|command| agent.is_target(command))
            .map(|command| Change { key: command.id.clone(), command: Some(command), version: Vec::new() })
            .collect();
        for (id, json) in self.list(DESIRED, &agent.prefix()).await? {
            changes.extend(change(agent, DESIRED, &id, Some(json), Vec::new()));
        }
        Ok(Batch { changes, is_snapshot: true, token: Vec::new() })
    }

    /// The documents of a collection whose ids begin with `prefix`, by id.
    pub(super) async fn list(&self, collection: &str, prefix: &str) -> Result<Vec<(String, String)>, CallError> {
        let mut documents = Vec::new();
        if !self.is_legacy {
            let add = |id: &str, json: &str| documents.push((id.to_owned(), json.to_owned()));
            return documents::for_each(&self.client, collection, prefix, add).await.map(|()| documents);
        }
        let request = ListDocumentsRequest { collection: collection.to_owned(), ..Default::default() };
        let call = self.client.sidecar.list_documents_with_options(request, self.client.deadline());
        let ids = self.client.call(call).await?.into_owned().doc_ids;
        for id in ids.into_iter().filter(|id| id.starts_with(prefix)) {
            if let Some(json) = self.get(collection, &id).await? {
                documents.push((id, json));
            }
        }
        Ok(documents)
    }

    /// The canonical JSON of a document.
    pub(super) async fn get(&self, collection: &str, id: &str) -> Result<Option<String>, CallError> {
        let request =
            GetDocumentRequest { collection: collection.to_owned(), doc_id: id.to_owned(), ..Default::default() };
        let call = self.client.sidecar.get_document_with_options(request, self.client.deadline());
        Ok(self.client.call(call).await?.into_owned().json_data)
    }

    /// Whether the node is connected to others.
    pub(super) async fn has_peers(&self) -> Result<bool, CallError> {
        documents::has_peers(&self.client).await
    }

    /// Writes edits. Returns for each edit the error, if the node refused it.
    pub(super) async fn write(&self, edits: Vec<Edit>) -> Result<Vec<Option<CallError>>, CallError> {
        if self.is_legacy {
            let mut refusals = Vec::new();
            for edit in edits {
                refusals.push(match self.write_legacy(edit).await {
                    Err(error) if error.code == ErrorCode::Unavailable => return Err(error),
                    written => written.err(),
                });
            }
            return Ok(refusals);
        }
        documents::try_write(&self.client, edits).await
    }

    async fn write_legacy(&self, edit: Edit) -> Result<(), CallError> {
        let Edit { collection, doc_id, .. } = edit;
        let json_data = match edit.edit {
            Some(edit::Edit::PutJson(json)) => json,
            Some(edit::Edit::MergeJson(patch)) => {
                let Some(json) = self.get(&collection, &doc_id).await? else { return Ok(()) };
                let fields = |json: &str| serde_json::from_str::<Map<String, Value>>(json).unwrap_or_default();
                let mut document = fields(&json);
                document.extend(fields(&patch));
                Value::from(document).to_string()
            }
            Some(edit::Edit::Update(_) | edit::Edit::Element(_)) => {
                return Err(CallError { code: ErrorCode::Unimplemented, message: "the node has no updates".into() });
            }
            Some(edit::Edit::Delete(_)) | None => {
                let request = DeleteDocumentRequest { collection, doc_id, ..Default::default() };
                let call = self.client.sidecar.delete_document_with_options(request, self.client.deadline());
                return self.client.call(call).await.map(drop);
            }
        };
        let request = PutDocumentRequest { collection, doc_id, json_data, ..Default::default() };
        let call = self.client.sidecar.put_document_with_options(request, self.client.deadline());
        self.client.call(call).await.map(drop)
    }
}

/// The change that an event reports, unless the command is for another agent.
fn change(agent: &Agent, collection: &str, id: &str, json: Option<String>, version: Vec<u8>) -> Option<Change> {
    let command = match json {
        None => None,
        Some(json) => Some(Command::read(collection, id, &json).filter(|command| agent.is_target(command))?),
    };
    Some(Change { key: agent.key(collection, id)?, command, version })
}

fn from_proto(command: sidecar::Command) -> Command {
    Command {
        collection: COMMANDS,
        status: command.status.to_i32().into(),
        id: command.id,
        target: command.target_id,
        command_type: command.command_type,
        created_at: command.created_at,
        expires_at: command.expires_at,
        payload: if command.payload_json.is_empty() { "{}".to_owned() } else { command.payload_json },
    }
}

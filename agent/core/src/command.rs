//! Orders that arrive as documents of the mesh: what they order, for which agents, and which of them is the newest.
//!
//! A document of [`COMMANDS`] orders one thing once. A document of [`DESIRED`] says what a workload shall be from then on.

#[cfg(test)]
mod tests;

use crate::id::{IdError, WorkloadId};
use crate::record::{Desired, Time};
use crate::spec::{Kind, Spec, SpecError};
use peat_proto::agent::persys::agent::v1::{self as proto, ActualState, DesiredState, WorkloadType};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// The collection of single orders, which has the fields of `peat.sidecar.v1.Command`.
pub const COMMANDS: &str = "commands";

/// The collection of what shall run where. The id of a document is `AGENT:WORKLOAD`.
pub const DESIRED: &str = "desired";

/// Families of command types. All others are for other programs.
const FAMILIES: [&str; 3] = ["workload.", "node.", "image."];

/// How long after its expiry a command is still executed, because clocks differ.
const CLOCK_ALLOWANCE: u64 = 5 * 60 * 1000;

/// No agent ran before 2026. A clock that shows an earlier time was never set: many devices boot in 1970 or 2000.
const EARLIEST: Time = Time(1_767_225_600_000);

/// Seconds of the year 5138. Some programs write milliseconds into fields for seconds.
const MAX_SECONDS: u64 = 100_000_000_000;

/// An order as its document has it. Nothing is checked before [`Self::order`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// [`COMMANDS`] or [`DESIRED`].
    pub collection: &'static str,
    /// The id of the document.
    pub id: String,
    /// The id of an agent, `*` for all, or `label:KEY=VALUE` for those with a label.
    pub target: String,
    /// Such as `workload.apply`. In [`DESIRED`] that or `workload.delete`.
    pub command_type: String,
    /// In seconds since the Unix epoch, 0 if unknown.
    pub created_at: i64,
    /// In seconds since the Unix epoch, 0 for never.
    pub expires_at: i64,
    /// A number of `peat.sidecar.v1.CommandStatus`.
    pub status: i64,
    /// A JSON object with the fields of [`Payload`].
    pub payload: String,
}

/// Seconds for which the document of an expired command is kept, so that its sender can read the status.
const KEPT_EXPIRED: u64 = 7 * 24 * 3600;

/// The payload of an order, beside the fields of `persys.agent.v1.ApplyWorkloadRequest` in proto JSON. Its `id` is
/// `workload_id` here.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
struct Payload {
    workload_id: Option<String>,
    generation: u64,
    /// Only in [`DESIRED`].
    deleted: bool,
    /// Instead of `spec`.
    spec_ref: Option<Reference>,
}

/// Names the document that has the spec of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
struct Reference {
    collection: String,
    doc: String,
    sha256: String,
}

/// What a command orders. Every field is checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// See [`Command::generation`].
    pub generation: u64,
    /// What to do.
    pub action: Action,
}

/// What to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Starts or ends maintenance of the machine.
    Drain(bool),
    /// Pulls the images of a spec, and changes no workload.
    Prefetch {
        /// The workload that will need them.
        id: WorkloadId,
        /// Its future spec.
        spec: SpecSource,
    },
    /// Changes a workload.
    Workload {
        /// Which one.
        id: WorkloadId,
        /// Whether it shall run.
        desired: Desired,
        /// The caller's name for the spec; empty without a spec.
        revision: String,
        /// None: that of the workload stays.
        spec: Option<SpecSource>,
    },
}

/// Where the spec of a workload is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SpecSource {
    /// In the order.
    Inline(Box<Spec>),
    /// In another document, which may arrive later than the order.
    Document(SpecDocument),
}

/// A document that has the spec of a workload as proto JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpecDocument {
    /// Its collection.
    pub collection: String,
    /// Its id.
    pub id: String,
    /// SHA-256 of its canonical JSON, in hexadecimal digits.
    pub sha256: String,
    kind: Option<Kind>,
}

/// Why a command cannot be executed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The payload is no JSON object, or a field has another type. The text is left out, because specs have secrets.
    #[error("payload_json: not the JSON of an order at line {line} column {column}")]
    Payload {
        /// From 1.
        line: usize,
        /// From 1.
        column: usize,
    },
    /// This release has no such type.
    #[error("command_type: this agent does not support {0:?}")]
    Type(String),
    /// The workload is not named, or in a way that cannot be used. The text of [`IdError`] begins with `id: `.
    #[error("workload_{0}")]
    Id(#[from] IdError),
    /// The id of the document names another workload.
    #[error("workload_id: {0:?} is not the workload in the id of the document")]
    OtherWorkload(String),
    /// Nothing tells which order is newer.
    #[error("generation: missing; write a number that grows with each order, such as the time in milliseconds")]
    Generation,
    /// The spec has no name.
    #[error("revision_id: missing; write a text that changes with the spec")]
    Revision,
    /// There is nothing to run.
    #[error("spec: missing; write `spec` with container, compose or vm, or `spec_ref`")]
    NoSpec,
    /// A field of the spec cannot be used.
    #[error(transparent)]
    Spec(#[from] SpecError),
}

impl From<serde_json::Error> for CommandError {
    fn from(error: serde_json::Error) -> Self {
        Self::Payload { line: error.line(), column: error.column() }
    }
}

impl Command {
    /// Reads a document. None: it is in another collection, or no order.
    pub fn read(collection: &str, id: &str, json: &str) -> Option<Self> {
        let document: Map<String, Value> = serde_json::from_str(json).ok()?;
        let text = |name: &str| document.get(name).and_then(Value::as_str);
        let number = |name: &str| document.get(name).and_then(Value::as_i64).unwrap_or_default();
        let id = id.to_owned();
        match collection {
            COMMANDS => Some(Self {
                collection: COMMANDS,
                id,
                target: text("target_id")?.to_owned(),
                command_type: text("command_type")?.to_owned(),
                created_at: number("created_at"),
                expires_at: number("expires_at"),
                status: number("status"),
                payload: text("payload_json").filter(|text| !text.is_empty()).unwrap_or("{}").to_owned(),
            }),
            DESIRED => {
                // One text is replaced whole, while fields of two writers would merge.
                let payload = text("payload_json").unwrap_or(json);
                let is_deleted = serde_json::from_str(payload).is_ok_and(|Payload { deleted, .. }| deleted);
                Some(Self {
                    collection: DESIRED,
                    target: id.split_once(':')?.0.to_owned(),
                    id,
                    command_type: if is_deleted { "workload.delete" } else { "workload.apply" }.to_owned(),
                    created_at: 0,
                    expires_at: 0,
                    status: 0,
                    payload: payload.to_owned(),
                })
            }
            _ => None,
        }
    }

    /// The content of the document that [`Self::read`] reads.
    pub fn document(&self) -> Value {
        self.fields().into()
    }

    /// The fields of that document.
    pub fn fields(&self) -> Map<String, Value> {
        let mut fields = vec![("payload_json", json!(self.payload))];
        if self.collection == COMMANDS {
            fields.extend([
                ("id", json!(self.id)),
                ("target_id", json!(self.target)),
                ("command_type", json!(self.command_type)),
                ("status", json!(self.status)),
                ("created_at", json!(self.created_at)),
                ("expires_at", json!(self.expires_at)),
            ]);
        }
        fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Whether the command is for the agent with this id and these labels.
    pub fn is_for(&self, agent: &str, labels: &BTreeMap<String, String>) -> bool {
        let is_known = FAMILIES.iter().any(|family| self.command_type.starts_with(family));
        let has_label = |label: &str| {
            label.split_once('=').is_some_and(|(key, value)| labels.get(key).is_some_and(|found| found == value))
        };
        is_known
            && (self.target == agent || self.target == "*" || self.target.strip_prefix("label:").is_some_and(has_label))
    }

    /// Whether the command came too late. Never, if the clock of this machine was not set.
    pub fn is_expired(&self, now: Time) -> bool {
        let end = millis(self.expires_at);
        end > 0 && now >= EARLIEST && now.0 > end.saturating_add(CLOCK_ALLOWANCE)
    }

    /// For how many seconds its document is kept: a week longer than it is valid. 0: for ever.
    pub fn seconds_kept(&self, now: Time) -> u64 {
        match millis(self.expires_at) {
            0 => 0,
            end => (end.saturating_sub(now.0) / 1000 + KEPT_EXPIRED).min(u32::MAX.into()),
        }
    }

    /// Differs between commands with the same id but another content. The status is no part of it.
    pub fn digest(&self) -> String {
        let content =
            json!([self.target, self.command_type, self.created_at, self.expires_at, self.payload]).to_string();
        hex::encode(Sha256::digest(content))
    }

    /// Later orders for the same workload have a higher one. Without one in the payload it is the time of creation in
    /// milliseconds, and 0 if there is neither.
    pub fn generation(&self) -> u64 {
        match serde_json::from_str(&self.payload) {
            Ok(Payload { generation: generation @ 1.., .. }) => generation,
            _ => millis(self.created_at),
        }
    }

    /// The order in the payload.
    ///
    /// # Errors
    /// The first field that cannot be used.
    pub fn order(&self) -> Result<Order, CommandError> {
        let payload: Payload = serde_json::from_str(&self.payload)?;
        let generation = self.generation();
        if generation == 0 {
            return Err(CommandError::Generation);
        }
        let keep_spec = |desired| {
            let id = self.workload(payload.workload_id.as_deref())?;
            Ok::<_, CommandError>(Action::Workload { id, desired, revision: String::new(), spec: None })
        };
        let action = match self.command_type.as_str() {
            "node.drain" => Action::Drain(true),
            "node.undrain" => Action::Drain(false),
            "workload.delete" => keep_spec(Desired::Deleted)?,
            "workload.stop" => keep_spec(Desired::Stopped)?,
            "workload.start" => keep_spec(Desired::Running)?,
            "workload.apply" => self.apply(payload)?,
            "image.prefetch" => {
                let id = self.workload(payload.workload_id.as_deref())?;
                let spec = SpecSource::new(&id, payload.spec_ref, &serde_json::from_str(&self.payload)?)?;
                Action::Prefetch { id, spec }
            }
            other => return Err(CommandError::Type(other.to_owned())),
        };
        Ok(Order { generation, action })
    }

    fn apply(&self, payload: Payload) -> Result<Action, CommandError> {
        let request: proto::ApplyWorkloadRequest = serde_json::from_str(&self.payload)?;
        let id = self.workload(payload.workload_id.as_deref())?;
        if request.revision_id.is_empty() {
            return Err(CommandError::Revision);
        }
        let desired = match request.desired_state.as_known() {
            Some(DesiredState::Stopped) => Desired::Stopped,
            _ => Desired::Running,
        };
        let spec = SpecSource::new(&id, payload.spec_ref, &request)?;
        Ok(Action::Workload { id, desired, revision: request.revision_id, spec: Some(spec) })
    }

    /// The workload: named by the payload, and in [`DESIRED`] by the id of the document.
    fn workload(&self, name: Option<&str>) -> Result<WorkloadId, CommandError> {
        let in_id = self.id.split_once(':').filter(|_| self.collection == DESIRED).map(|(_, workload)| workload);
        match (in_id, name) {
            (Some(in_id), Some(name)) if name != in_id => Err(CommandError::OtherWorkload(name.to_owned())),
            (in_id, name) => Ok(WorkloadId::parse(in_id.or(name).unwrap_or_default())?),
        }
    }
}

impl SpecSource {
    fn new(
        id: &WorkloadId,
        reference: Option<Reference>,
        request: &proto::ApplyWorkloadRequest,
    ) -> Result<Self, CommandError> {
        let kind = match request.r#type.as_known() {
            Some(WorkloadType::Container) => Some(Kind::Container),
            Some(WorkloadType::Compose) => Some(Kind::Compose),
            Some(WorkloadType::Vm) => Some(Kind::Vm),
            _ => None,
        };
        if let Some(Reference { collection, doc, sha256 }) = reference {
            return Ok(Self::Document(SpecDocument { collection, id: doc, sha256, kind }));
        }
        let spec = request.spec.as_option().ok_or(CommandError::NoSpec)?;
        Ok(Self::Inline(Box::new(Spec::parse(id, kind, spec)?)))
    }
}

impl SpecDocument {
    /// Reads the spec from the document's JSON. None: the document has another content, such as an earlier one.
    ///
    /// # Errors
    /// The first field that cannot be used.
    pub fn parse(&self, workload: &WorkloadId, json: &str) -> Result<Option<Spec>, CommandError> {
        if !self.sha256.eq_ignore_ascii_case(&hex::encode(Sha256::digest(json))) {
            return Ok(None);
        }
        let spec: proto::WorkloadSpec = serde_json::from_str(json)?;
        Ok(Some(Spec::parse(workload, self.kind, &spec)?))
    }
}

/// Orders the commands for one workload or for the machine: a command replaces those that are less.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Precedence {
    generation: u64,
    created_at: u64,
    id: String,
}

impl Precedence {
    /// The precedence of a command.
    pub fn new(command: &Command, order: &Order) -> Self {
        Self { generation: order.generation, created_at: millis(command.created_at), id: command.id.clone() }
    }
}

/// The newest command for each workload, and for the machine.
#[derive(Debug, Default)]
pub struct Newest(BTreeMap<Option<WorkloadId>, Precedence>);

impl Newest {
    /// Adds a command. False: a newer one is known, so that this one has no effect.
    pub fn add(&mut self, command: &Command, order: &Order) -> bool {
        let subject = match &order.action {
            Action::Prefetch { .. } => return true,
            Action::Drain(_) => None,
            Action::Workload { id, .. } => Some(id.clone()),
        };
        let precedence = Precedence::new(command, order);
        let newest = self.0.entry(subject).or_insert_with(|| precedence.clone());
        if precedence >= *newest {
            *newest = precedence;
            return true;
        }
        false
    }
}

/// How far a command is. The numbers are those of `peat.sidecar.v1.CommandStatus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum State {
    /// Something is missing that may come, such as the document with the spec.
    Pending = 1,
    /// The agent has stored it, and works on it.
    Executing,
    /// The workload is as ordered, or was never touched because a newer order had come before.
    Completed,
    /// Refused, or trying again cannot help.
    Failed,
    /// Replaced by a newer order before it was done.
    Cancelled,
}

impl State {
    /// Whether it stays so.
    pub const fn is_final(self) -> bool {
        !matches!(self, Self::Pending | Self::Executing)
    }
}

/// The reason of a command that a newer order has replaced.
pub const SUPERSEDED: &str = "superseded by a newer order";

/// The generation of the latest order that a workload has.
pub fn latest_generation(status: &proto::WorkloadStatus) -> Option<u64> {
    status.metadata.get("generation")?.parse().ok()
}

/// How far a stored order is, by the state of its workload, with a reason if there is one.
pub fn progress(desired: Desired, generation: u64, status: Option<&proto::WorkloadStatus>) -> (State, String) {
    let done = (State::Completed, String::new());
    let Some(status) = status else {
        return if desired == Desired::Deleted { done } else { (State::Executing, String::new()) };
    };
    let metadata = |name: &str| status.metadata.get(name).map(String::as_str);
    let latest = latest_generation(status);
    if latest > Some(generation) {
        return (State::Cancelled, SUPERSEDED.to_owned());
    }
    let is_current = latest == Some(generation) && metadata("target_revision").is_none();
    match (desired, status.actual_state.as_known()) {
        (_, Some(ActualState::Failed)) if latest == Some(generation) => (State::Failed, status.message.clone()),
        (Desired::Running, Some(ActualState::Running)) | (Desired::Stopped, Some(ActualState::Stopped))
            if is_current =>
        {
            done
        }
        // A job that ended with success, unlike a workload that waits for the end of a maintenance.
        (Desired::Running, Some(ActualState::Stopped)) if metadata("reason") == Some("finished") => done,
        _ => (State::Executing, metadata("failure_message").unwrap_or_default().to_owned()),
    }
}

/// Milliseconds since the Unix epoch of a field in seconds.
fn millis(seconds: i64) -> u64 {
    match u64::try_from(seconds).unwrap_or_default() {
        seconds @ ..MAX_SECONDS => seconds * 1000,
        millis => millis,
    }
}

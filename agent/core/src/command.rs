//! Parses commands, the documents of the mesh that carry orders.
//!
//! A document of [`COMMANDS`] is executed once. A document of [`DESIRED`] stays in force until it changes.

#[cfg(test)]
mod tests;

use crate::id::{IdError, WorkloadId};
use crate::order::{Action, Order};
use crate::record::{CommandState, Desired, Time};
use crate::spec::{Kind, Spec, SpecError, check_fields, check_revision};
use crate::status::{generation_of, spec_generation_of};
pub use peat_names::command::{COMMANDS, DESIRED};
use peat_names::command::{desired_target, desired_type};
use peat_proto::agent::persys::agent::v1::{self as proto, DesiredState, WorkloadType};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// Prefixes of the agent's command types. Other types are for other programs.
const TYPE_PREFIXES: [&str; 3] = ["workload.", "node.", "image."];

/// The field of a payload for a spec whose every field must be known. The first release finds no spec in such an order.
pub const STRICT_SPEC: &str = "strict_spec";

/// Milliseconds for which an expired command is still executed, to allow for clock skew.
const MAX_CLOCK_SKEW: u64 = 5 * 60 * 1000;

/// No agent ran before 2026. A clock that shows an earlier time was never set: many devices boot in 1970 or 2000.
const MIN_VALID_TIME: Time = Time(1_767_225_600_000);

/// Seconds of the year 5138. Some programs write milliseconds into fields for seconds.
const MAX_SECONDS: u64 = 100_000_000_000;

/// A document of [`COMMANDS`] or [`DESIRED`]. Nothing is validated before [`Self::parse`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// [`COMMANDS`] or [`DESIRED`].
    pub collection: &'static str,
    /// The id of the document.
    pub id: String,
    /// The id of an agent, `*` for all, or `label:KEY=VALUE` for those with a label.
    pub target: String,
    /// Such as `workload.apply`. In [`DESIRED`] it is `workload.apply` or `workload.delete`.
    pub command_type: String,
    /// In seconds since the Unix epoch, 0 if unknown.
    pub created_at: i64,
    /// In seconds since the Unix epoch, 0 for never.
    pub expires_at: i64,
    /// A number of `peat.sidecar.v1.CommandStatus`.
    pub status: i64,
    /// A JSON object that names the workload and has its spec.
    pub payload: String,
}

/// Seconds for which the document of an expired command is kept, so that its sender can read the status.
const EXPIRED_RETENTION_SECS: u64 = 7 * 24 * 3600;

/// The fields that a payload has in addition to those of `persys.agent.v1.ApplyWorkloadRequest`. `workload_id` replaces
/// that request's `id`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
struct Payload {
    workload_id: Option<String>,
    generation: u64,
    /// Only in [`DESIRED`].
    deleted: bool,
    /// Instead of `spec`.
    spec_ref: Option<Reference>,
    /// Only in a rollback. See [`Order::undoes`].
    from_revision: Option<String>,
}

/// The fields of a `workload.logs` or a `node.inspect` besides its workload.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct LogRequest {
    /// The number of last lines.
    pub tail: u32,
    /// The public key that the answer is sealed to, in base64.
    pub reply_key: String,
}

/// Names the document that has the spec of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
struct Reference {
    collection: String,
    doc: String,
    sha256: String,
}

/// What a command tells the agent to do, with every field validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Change a workload. If the spec is in another document, the order has none until that document is fetched.
    Order(Box<Order>, Option<SpecDocument>),
    /// Pull the images of a workload's future spec, without changing the workload.
    Prefetch(WorkloadId, SpecSource),
    /// Start or end maintenance of the machine.
    Drain(bool),
    /// Answer with the end of a workload's output.
    Logs(WorkloadId, LogRequest),
    /// Answer with the state of the machine, and of one workload or all.
    Inspect(Option<WorkloadId>, LogRequest),
}

impl Operation {
    /// The order, if the operation changes a workload.
    pub fn order(&self) -> Option<&Order> {
        match self {
            Self::Order(order, _) => Some(order),
            Self::Prefetch(..) | Self::Drain(_) | Self::Logs(..) | Self::Inspect(..) => None,
        }
    }
}

/// Where the spec of a workload is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SpecSource {
    /// In the command.
    Inline(Box<Spec>),
    /// In another document, which may arrive later than the command.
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
    /// The id of the workload is missing or invalid. The text of [`IdError`] begins with `id: `.
    #[error("workload_{0}")]
    Id(#[from] IdError),
    /// The id of the document names another workload.
    #[error("workload_id: {0:?} is not the workload in the id of the document")]
    OtherWorkload(String),
    /// The command has neither a generation nor a time of creation.
    #[error("generation: missing; write a number that grows with each order, such as the time in milliseconds")]
    Generation,
    /// The spec has no revision.
    #[error("revision_id: missing; write a text that changes with the spec")]
    Revision,
    /// There is nothing to run.
    #[error("spec: missing; write `spec` with container, compose or vm, or `spec_ref`")]
    NoSpec,
    /// A request for output lacks a field.
    #[error("tail, reply_key: write the number of lines, and the public key for the answer")]
    Logs,
    /// The command arrived after its `expires_at`.
    #[error("expired before the agent received it")]
    Expired,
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
    /// Reads a document. Returns `None` if it is not a command.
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
                // Writers may wrap the payload in one string, so that concurrent writes do not merge field by field.
                let payload = text("payload_json").unwrap_or(json);
                let is_deleted = serde_json::from_str(payload).is_ok_and(|Payload { deleted, .. }| deleted);
                Some(Self {
                    collection: DESIRED,
                    target: desired_target(&id)?.to_owned(),
                    id,
                    command_type: desired_type(is_deleted).to_owned(),
                    created_at: 0,
                    expires_at: 0,
                    status: 0,
                    payload: payload.to_owned(),
                })
            }
            _ => None,
        }
    }

    /// A document of [`DESIRED`]. It is of no use without an id that has a `:`.
    pub fn desired(id: String, payload: &Value) -> Self {
        Self {
            collection: DESIRED,
            target: desired_target(&id).unwrap_or_default().to_owned(),
            id,
            command_type: desired_type(payload["deleted"] == true).to_owned(),
            created_at: 0,
            expires_at: 0,
            status: 0,
            payload: payload.to_string(),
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
        self.is_for_agents() && is_target(&self.target, agent, labels)
    }

    /// Whether its type is one for workload agents.
    pub fn is_for_agents(&self) -> bool {
        TYPE_PREFIXES.iter().any(|prefix| self.command_type.starts_with(prefix))
    }

    /// Whether the command has expired. Always false if the clock of this machine was never set.
    fn is_expired(&self, now: Time) -> bool {
        let end = millis(self.expires_at);
        end > 0 && now >= MIN_VALID_TIME && now.0 > end.saturating_add(MAX_CLOCK_SKEW)
    }

    /// The time to live of its document: until a week after the command expires. 0 means unlimited.
    pub fn ttl_secs(&self, now: Time) -> u64 {
        match millis(self.expires_at) {
            0 => 0,
            end => (end.saturating_sub(now.0) / 1000 + EXPIRED_RETENTION_SECS).min(u32::MAX.into()),
        }
    }

    /// A hash of the content without the status. It tells apart commands that reuse an id.
    pub fn digest(&self) -> String {
        let content =
            json!([self.target, self.command_type, self.created_at, self.expires_at, self.payload]).to_string();
        hex::encode(Sha256::digest(content))
    }

    /// The generation in the payload, or else the time of creation in milliseconds, or else 0.
    pub fn generation(&self) -> u64 {
        match serde_json::from_str(&self.payload) {
            Ok(Payload { generation: generation @ 1.., .. }) => generation,
            _ => millis(self.created_at),
        }
    }

    /// Ranks the command among those for the same workload.
    pub fn precedence(&self) -> Precedence {
        (self.generation(), self.command_type == desired_type(true), millis(self.created_at), self.id.clone())
    }

    /// Whether the agent ignores the command: it has failed here, or it had ended before this agent saw it. `result` is
    /// the final state that this agent has reported for it.
    /// A command that this agent has completed or cancelled is not ignored, so that it still outranks older ones.
    pub fn is_ignored(&self, result: Option<CommandState>) -> bool {
        result.map_or(self.status > CommandState::Executing as i64, |result| result == CommandState::Failed)
    }

    /// Parses a command that has no final result yet. `status` looks up the status of a workload.
    ///
    /// # Errors
    /// A field cannot be used, or the command has expired.
    pub fn parse_unexpired(
        &self,
        now: Time,
        status: impl Fn(&WorkloadId) -> Option<proto::WorkloadStatus>,
    ) -> Result<Operation, CommandError> {
        let operation = self.parse()?;
        // The agent may have stored the order in time, and restarted before it could report that.
        if self.is_expired(now) && !is_stored(&operation, status) { Err(CommandError::Expired) } else { Ok(operation) }
    }

    /// Parses and validates the payload.
    ///
    /// # Errors
    /// The first field that cannot be used.
    pub fn parse(&self) -> Result<Operation, CommandError> {
        let Payload { workload_id, spec_ref, from_revision, .. } = serde_json::from_str(&self.payload)?;
        let generation @ 1.. = self.generation() else { return Err(CommandError::Generation) };
        let id = || self.workload(workload_id.as_deref());
        let order = |id, desired| Order { generation: Some(generation), ..Order::new(id, desired) };
        let action = |id, action| with_action(order(id, Desired::Running), action, from_revision);
        Ok(match self.command_type.as_str() {
            "node.drain" => Operation::Drain(true),
            "node.undrain" => Operation::Drain(false),
            "workload.delete" => Operation::Order(order(id()?, Desired::Deleted).into(), None),
            "workload.stop" => Operation::Order(order(id()?, Desired::Stopped).into(), None),
            "workload.start" => Operation::Order(order(id()?, Desired::Running).into(), None),
            "workload.restart" => action(id()?, Action::Restart),
            "workload.pull" => action(id()?, Action::Pull),
            "workload.rollback" => action(id()?, Action::Rollback),
            "workload.logs" => Operation::Logs(id()?, serde_json::from_str(&self.payload).or(Err(CommandError::Logs))?),
            "node.inspect" => {
                let id = workload_id.is_some().then(id).transpose()?;
                Operation::Inspect(id, serde_json::from_str(&self.payload).or(Err(CommandError::Logs))?)
            }
            "workload.apply" => {
                let request = self.request()?;
                apply(order(id()?, Desired::Running), request, spec_ref)?
            }
            "image.prefetch" => {
                let id = id()?;
                let spec = SpecSource::new(&id, spec_ref, &self.request()?)?;
                Operation::Prefetch(id, spec)
            }
            other => return Err(CommandError::Type(other.to_owned())),
        })
    }

    /// The fields of the payload that the API has too.
    fn request(&self) -> Result<proto::ApplyWorkloadRequest, CommandError> {
        let mut request: proto::ApplyWorkloadRequest = serde_json::from_str(&self.payload)?;
        if let Some(spec) = serde_json::from_str::<Value>(&self.payload)?.get(STRICT_SPEC) {
            check_fields(spec)?;
            request.spec = proto::WorkloadSpec::deserialize(spec)?.into();
        }
        Ok(request)
    }

    /// The workload that the command names, if any.
    pub fn workload_id(&self) -> Option<WorkloadId> {
        let Payload { workload_id, .. } = serde_json::from_str(&self.payload).ok()?;
        self.workload(workload_id.as_deref()).ok()
    }

    /// The workload: named by the payload, and in [`DESIRED`] by the id of the document.
    fn workload(&self, name: Option<&str>) -> Result<WorkloadId, CommandError> {
        let in_id =
            if self.collection == DESIRED { self.id.split_once(':').map(|(_, workload)| workload) } else { None };
        match (in_id, name) {
            (Some(in_id), Some(name)) if name != in_id => Err(CommandError::OtherWorkload(name.to_owned())),
            (in_id, name) => Ok(WorkloadId::parse(in_id.or(name).unwrap_or_default())?),
        }
    }
}

/// The operation of a command that carries an action. Only a rollback has a revision to undo.
fn with_action(order: Order, action: Action, from_revision: Option<String>) -> Operation {
    let undoes = if action == Action::Rollback { from_revision } else { None };
    Operation::Order(Order { action: Some(action), undoes, ..order }.into(), None)
}

/// Whether a target may select more than one agent.
pub fn is_group(target: &str) -> bool {
    target == "*" || target.starts_with("label:")
}

/// Whether a target selects the agent with this id and these labels. `label:A=1,B=2` requires both labels.
pub fn is_target(target: &str, agent: &str, labels: &BTreeMap<String, String>) -> bool {
    target == agent
        || target == "*"
        || required_labels(target).is_some_and(|all| all.into_iter().all(|label| has_label(labels, label)))
}

/// Whether `labels` has `label`, which is written as `KEY=VALUE`. A text without `=` matches nothing.
fn has_label(labels: &BTreeMap<String, String>, label: &str) -> bool {
    label.split_once('=').is_some_and(|(key, value)| labels.get(key).is_some_and(|found| found == value))
}

/// Each `NAME=VALUE` of a target with labels. A comma belongs to a value unless every part has an equals sign.
pub fn required_labels(target: &str) -> Option<Vec<&str>> {
    let labels = target.strip_prefix("label:")?;
    let is_list = labels.split(',').all(|part| part.contains('='));
    Some(if is_list { labels.split(',').collect() } else { vec![labels] })
}

/// Completes the order of a `workload.apply` with the revision, the desired state and the spec of the request.
fn apply(
    mut order: Order,
    request: proto::ApplyWorkloadRequest,
    spec_ref: Option<Reference>,
) -> Result<Operation, CommandError> {
    if request.revision_id.is_empty() {
        return Err(CommandError::Revision);
    }
    check_revision(&request.revision_id)?;
    if request.desired_state == DesiredState::Stopped {
        order.desired = Desired::Stopped;
    }
    let (spec, document) = match SpecSource::new(&order.id, spec_ref, &request)? {
        SpecSource::Inline(spec) => (Some(*spec), None),
        SpecSource::Document(document) => (None, Some(document)),
    };
    Ok(Operation::Order(Order { revision: request.revision_id, spec, ..order }.into(), document))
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
            Some(WorkloadType::System) => Some(Kind::System),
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
    /// Reads the spec from the document's JSON. Returns `None` if the hash differs, as for an earlier version.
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

/// Generation, whether it is a delete, time of creation and id of a command. The greatest precedence wins.
pub type Precedence = (u64, bool, u64, String);

/// Converts a time field to milliseconds, unless its writer has put milliseconds into it.
fn millis(seconds: i64) -> u64 {
    match u64::try_from(seconds).unwrap_or_default() {
        seconds @ ..MAX_SECONDS => seconds * 1000,
        millis => millis,
    }
}

/// Whether the status of its workload shows that the agent has stored the order of an operation.
fn is_stored(operation: &Operation, status: impl Fn(&WorkloadId) -> Option<proto::WorkloadStatus>) -> bool {
    let Operation::Order(order, _) = operation else { return false };
    let Some(status) = status(&order.id) else { return false };
    let stored = if order.sets_spec() { spec_generation_of(&status) } else { generation_of(&status) };
    stored == order.generation
}

//! The records that the agent stores: one for each workload, and one for each command. Their JSON is a stored format.

use crate::failure::Failure;
use crate::id::WorkloadId;
use crate::spec::{Kind, Spec, SpecHash};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::de::IntoDeserializer as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;

/// Milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Time(pub u64);

impl Time {
    /// Whole seconds, as the API has them.
    pub const fn seconds(self) -> i64 {
        (self.0 / 1000).cast_signed()
    }

    /// This time and `millis` more.
    #[must_use]
    pub const fn plus(self, millis: u64) -> Self {
        Self(self.0.saturating_add(millis))
    }
}

/// The desired state of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Desired {
    /// It runs.
    Running,
    /// It is stopped, and keeps its data.
    Stopped,
    /// Its instance is removed, and a tombstone replaces its record.
    Deleted,
}

/// The sum of all orders for a workload: the latest desired state and generation, with the latest spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    /// The desired state.
    pub desired: Desired,
    /// The caller's name for this spec.
    pub revision: String,
    /// That of the newest order. A start or stop with a lower generation is stale, however late it arrives.
    pub generation: u64,
    /// What to run.
    pub spec: Spec,
}

/// A workload as it is stored. Written before a caller gets an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Its id.
    pub id: WorkloadId,
    /// What was ordered.
    pub intent: Intent,
    /// [`Spec::hash`] of the intent's spec.
    pub hash: SpecHash,
    /// When it was first ordered.
    pub created_at: Time,
    /// When it was last ordered. It differs for each order, and so identifies the latest one.
    pub updated_at: Time,
    /// Failures since the last success or order.
    #[serde(default)]
    pub attempts: Attempts,
    /// Attempts to keep the old instance running while an update fails. They have a back-off of their own.
    #[serde(default, skip_serializing_if = "Attempts::is_first")]
    pub restores: Attempts,
    /// Earlier types of the workload. Their runtimes may still have an instance of it, which is removed first.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_kinds: BTreeSet<Kind>,
    /// Whether the workload was running before this order. The old instance then keeps running if the update fails.
    #[serde(default)]
    pub was_running: bool,
    /// The generation of the latest apply, if a start or stop is newer. See [`Self::spec_generation`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_generation: Option<u64>,
    /// The revision that a rollback returns to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Box<Intent>>,
    /// Whether this spec is to replace that of `previous`, and has not been deployed yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_update: bool,
    /// Why the workload must be deployed even if its instance has this spec. A successful deployment clears it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refresh: Option<Refresh>,
    /// Why the latest pull has failed. It is not repeated, so that it holds up no other order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull_failure: Option<String>,
    /// Whether a restart was ordered and the instance has not been stopped for it yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub must_restart: bool,
    /// Whether the scheduler that the agent has registered with created it. That scheduler deletes every workload that it
    /// sees and does not know, so it sees only these.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_scheduled: bool,
    /// Whether a deployment has set its spec, or has removed it. Such a removal keeps all volumes, disks and files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_deployment: bool,
    /// The newest change of a deployment that the workload has followed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// Whether no deployment had installed what this spec is to replace. It matters only while `is_update`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces_unmanaged: bool,
    /// The last revision that has failed for good. Later orders keep it, so that it can be examined after an undo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<Box<FailedRevision>>,
}

/// One change of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The name of the deployment.
    pub deployment: String,
    /// Its [generation](crate::fleet::deployment::Deployment::generation) after the change.
    pub generation: u64,
}

impl Origin {
    /// Whether `other` is a later change of the same deployment.
    pub fn precedes(&self, other: &Self) -> bool {
        self.deployment == other.deployment && self.generation < other.generation
    }
}

/// What is left of a revision that has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRevision {
    /// Its name.
    pub revision: String,
    /// When it failed.
    pub at: Time,
    /// See [`Failure::message`].
    pub message: String,
    /// See [`Failure::output`].
    pub output: String,
}

/// What becomes of the data of a workload that is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// The retain policy of each volume decides.
    ByPolicy,
    /// All volumes and disks stay, and a later apply uses them again.
    Keep,
}

/// Which images a deployment compares with those of the instance. A tag may name another image by now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Refresh {
    /// Those on the machine.
    Local,
    /// Those in their registries.
    Pull,
}

/// Consecutive failed attempts. [`crate::plan`] updates them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Attempts {
    /// How many.
    pub count: u32,
    /// When the next one is due.
    pub retry_at: Time,
    /// The last failure.
    pub last: Option<Failure>,
    /// Whether to start the instance regardless of its restart policy. A new order sets it, and so does a stop by the
    /// agent.
    pub must_start: bool,
    /// For a job (a container that runs once): Docker's start time of its previous run, empty if there was none. If
    /// Docker reports another time, the job has run, even if the agent crashed before it could record that.
    #[serde(rename = "run_before_start", skip_serializing_if = "Option::is_none")]
    pub previous_started_at: Option<String>,
}

impl Attempts {
    const fn is_first(&self) -> bool {
        self.count == 0
    }
}

impl Record {
    /// The record for a new order.
    pub fn new(id: WorkloadId, intent: Intent, now: Time) -> Self {
        let hash = intent.spec.hash();
        let attempts = Attempts { must_start: true, ..Attempts::default() };
        Self {
            id,
            intent,
            hash,
            created_at: now,
            updated_at: now,
            attempts,
            restores: Attempts::default(),
            former_kinds: BTreeSet::new(),
            was_running: false,
            applied_generation: None,
            previous: None,
            is_update: false,
            refresh: None,
            pull_failure: None,
            must_restart: false,
            is_scheduled: false,
            follows_deployment: false,
            origin: None,
            replaces_unmanaged: false,
            failed: None,
        }
    }

    /// Whether its update has failed for good, so that the previous revision stays.
    pub fn is_rolled_back(&self) -> bool {
        self.is_update && self.previous.is_some() && self.attempts.is_permanent()
    }

    /// Whether a deployment has yet to replace a workload that it did not install.
    pub const fn is_taking_over(&self) -> bool {
        self.follows_deployment && self.replaces_unmanaged && self.is_update
    }

    /// The generation of the latest apply or delete. An apply or delete is stale only if it is older than this one.
    pub fn spec_generation(&self) -> u64 {
        self.applied_generation.unwrap_or(self.intent.generation)
    }

    /// Carries over from the previous record what an order does not change.
    #[must_use]
    pub fn replacing(self, previous: &Self) -> Self {
        let has_run = !previous.attempts.must_start || previous.was_running;
        let was_running = previous.intent.desired == Desired::Running && has_run;
        let refresh = if previous.attempts.is_permanent() { None } else { previous.refresh };
        let must_restart = previous.must_restart && self.intent.desired == Desired::Running;
        let is_update = previous.is_update || previous.hash != self.hash;
        let created_at = previous.created_at;
        let is_scheduled = previous.is_scheduled;
        let pull_failure = previous.pull_failure.clone();
        let failed = previous.failed.clone();
        Self { created_at, was_running, is_update, refresh, pull_failure, must_restart, is_scheduled, failed, ..self }
    }

    /// The part that runtimes keep beside an instance: without the previous revision and one-time orders.
    #[must_use]
    pub fn for_instance(&self) -> Self {
        Self {
            previous: None,
            is_update: false,
            refresh: None,
            pull_failure: None,
            must_restart: false,
            failed: None,
            ..self.clone()
        }
    }

    /// Whether the record only names images to fetch ahead. Every order has a revision.
    pub const fn is_prefetch(&self) -> bool {
        self.intent.revision.is_empty()
    }

    /// What to deploy if an update fails and the old instance is gone. A job is not repeated.
    pub fn fallback(&self) -> Option<Self> {
        let old = if self.is_update { self.previous.as_deref()? } else { self.refresh.map(|_| &self.intent)? };
        let intent = Intent { desired: Desired::Running, ..old.clone() };
        let Self { is_scheduled, follows_deployment, .. } = *self;
        (old.spec.kind() == self.intent.spec.kind() && !old.spec.is_job()).then(|| Self {
            is_scheduled,
            follows_deployment,
            ..Self::new(self.id.clone(), intent, self.updated_at)
        })
    }

    /// What the removal of its instance does with its data.
    pub fn data(&self) -> Data {
        if self.intent.desired == Desired::Deleted && self.follows_deployment { Data::Keep } else { Data::ByPolicy }
    }

    /// The label `peat.record` in format 1, which anybody can read.
    pub fn to_label(&self) -> String {
        // Maps are sorted and no field can fail to serialize.
        BASE64.encode(serde_json::to_vec(&self.for_instance()).unwrap_or_default())
    }

    /// Reads the text of [`Self::to_label`]. Returns `None` for any other text.
    pub fn from_label(text: &str) -> Option<Self> {
        serde_json::from_slice(&BASE64.decode(text).ok()?).ok()
    }
}

/// A command of the mesh, stored so that it is never executed twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandRecord {
    /// The id of its document.
    pub id: String,
    /// SHA-256 of its content. Another command with the same id is refused.
    pub digest: String,
    /// The id of its workload.
    pub workload: String,
    /// The generation of its order.
    pub generation: u64,
    /// Its state, which the state file has in lower case.
    #[serde(serialize_with = "to_lowercase", deserialize_with = "from_lowercase")]
    pub state: CommandState,
    /// Why it failed or was cancelled.
    pub reason: String,
    /// When the agent accepted it.
    pub at: Time,
}

/// The state of a command. The numbers are those of `peat.sidecar.v1.CommandStatus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum CommandState {
    /// Not stored yet: it waits for something, such as the document with its spec.
    Pending = 1,
    /// Stored, but the workload is not yet as ordered.
    Executing,
    /// The workload is as ordered.
    Completed,
    /// Refused, or failed permanently.
    Failed,
    /// Superseded by a newer order before it was done.
    Cancelled,
}

impl CommandState {
    /// Whether the state can no longer change.
    pub const fn is_final(self) -> bool {
        !matches!(self, Self::Pending | Self::Executing)
    }
}

fn to_lowercase<S: Serializer>(state: &CommandState, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&format!("{state:?}").to_lowercase())
}

fn from_lowercase<'de, D: Deserializer<'de>>(deserializer: D) -> Result<CommandState, D::Error> {
    CommandState::deserialize(String::deserialize(deserializer)?.to_uppercase().into_deserializer())
}

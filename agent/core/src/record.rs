//! What the agent stores about a workload.

use crate::failure::Failure;
use crate::id::WorkloadId;
use crate::spec::{Kind, Spec, SpecHash};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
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

/// Whether a workload shall run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Desired {
    /// It runs.
    Running,
    /// It is stopped, and keeps its data.
    Stopped,
    /// It is removed, then forgotten.
    Deleted,
}

/// What a caller ordered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    /// Whether it shall run.
    pub desired: Desired,
    /// The caller's name for this spec.
    pub revision: String,
    /// Orders the intents of one workload: an older one never replaces a newer one, however late it arrives.
    pub generation: u64,
    /// What shall run.
    pub spec: Spec,
}

/// A workload as it is stored. Written before a caller gets an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Its id.
    pub id: WorkloadId,
    /// The latest order.
    pub intent: Intent,
    /// [`Spec::hash`] of the intent's spec.
    pub hash: SpecHash,
    /// When it was first ordered.
    pub created_at: Time,
    /// When it was last ordered.
    pub updated_at: Time,
    /// Failures since the last success or order.
    #[serde(default)]
    pub attempts: Attempts,
    /// Other types that the workload had. Their runtimes may still have its instance, which is removed first.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_kinds: BTreeSet<Kind>,
    /// Whether the workload was to run before this order. Its instance then goes on until this order is carried out.
    #[serde(default)]
    pub was_running: bool,
}

/// Failed attempts in a row. The planner has their rules.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Attempts {
    /// How many.
    pub count: u32,
    /// When the next one is due.
    pub retry_at: Time,
    /// The last failure.
    pub last: Option<Failure>,
    /// Whether the instance is to be started whatever its restart policy says: since the last start there was a new
    /// order, or the agent stopped it.
    pub must_start: bool,
    /// The last run of a job before the agent began to start it. Another run proves that start, also after a crash.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_before_start: Option<String>,
}

impl Record {
    /// A new order for a workload.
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
            former_kinds: BTreeSet::new(),
            was_running: false,
        }
    }

    /// Takes over what the new order does not change.
    #[must_use]
    pub fn replacing(self, previous: &Self) -> Self {
        let has_run = !previous.attempts.must_start || previous.was_running;
        let was_running = previous.intent.desired == Desired::Running && has_run;
        Self { created_at: previous.created_at, was_running, ..self }
    }

    /// The text that runtimes keep beside an instance, as the label `peat.record`.
    pub fn to_label(&self) -> String {
        // Maps are sorted and no field can fail to serialize.
        BASE64.encode(serde_json::to_vec(self).unwrap_or_default())
    }

    /// Reads the text of [`Self::to_label`]. None: somebody else wrote it.
    pub fn from_label(text: &str) -> Option<Self> {
        serde_json::from_slice(&BASE64.decode(text).ok()?).ok()
    }
}

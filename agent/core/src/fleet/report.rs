//! The documents in which a machine reports, and their signatures.
//!
//! A machine signs with its key for sealed specs, by XEdDSA, so that one pinned key serves both purposes. Its heartbeat
//! lists a digest of each workload's report. That exposes a report that is forged, and one that is out of date.

use super::health::Health;
use crate::record::CommandState;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use xeddsa::xed25519::{PrivateKey, PublicKey};
use xeddsa::{Sign as _, Verify as _};
use xeddsa_rand::SeedableRng as _;
use xeddsa_rand::rngs::StdRng;

/// The collection with the heartbeat of each agent.
pub const PLATFORMS: &str = "platforms";
/// The collection with the report of each workload.
pub const DEPLOYMENTS: &str = "deployments";
/// The collection with the result of each command.
pub const RESULTS: &str = "command_results";

/// The `platform_type` of a workload agent.
pub const AGENT_TYPE: &str = "peat-agent";
/// The state of a workload that was deleted.
pub const DELETED: &str = "deleted";

/// Seconds that a report may take through the mesh.
const DELAY: i64 = 60;

/// The end of the id of a document of `desired`, after the name of a machine, that repeats its [`Heartbeat::challenge`].
pub const ANSWER: &str = ".answer";

/// The fields of a document of [`PLATFORMS`] that headquarters reads. Its signature covers those up to `reports`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "docs/reference/orders.md describes the document")]
pub struct Heartbeat {
    pub agent_id: String,
    #[serde(skip_serializing)]
    pub platform_type: String,
    #[serde(skip_serializing)]
    pub seal_key: String,
    pub labels: BTreeMap<String, String>,
    pub last_seen: i64,
    pub heartbeat_s: i64,
    pub drained: bool,
    pub runtimes: BTreeMap<String, String>,
    /// The [`Report::digest`] of each workload.
    #[serde(skip_serializing)]
    pub reports: BTreeMap<String, String>,
    #[serde(skip_serializing)]
    pub sig: String,
    pub version: String,
    /// The labels of its configuration, which those of its record override. Only previews use them.
    #[serde(skip_serializing)]
    pub own_labels: BTreeMap<String, String>,
    /// Differs for each process. Agents of earlier releases have none.
    #[serde(skip_serializing)]
    pub run_id: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_clone: bool,
    /// A random text. By the controller's [`ANSWER`], the machine knows that headquarters can reach it now.
    #[serde(skip_serializing)]
    pub challenge: String,
}

/// The fields of a document of [`DEPLOYMENTS`] that its digest covers. It serializes as `peat-agent fleet` prints it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "docs/reference/orders.md describes the document")]
pub struct Report {
    #[serde(rename(deserialize = "package"))]
    pub id: String,
    #[serde(rename(deserialize = "version"))]
    pub revision: String,
    #[serde(rename(deserialize = "actual"))]
    pub state: String,
    pub reason: String,
    pub message: String,
    pub generation: u64,
    #[serde(rename(deserialize = "desired"), skip_serializing)]
    pub desired_state: String,
    #[serde(skip_serializing)]
    pub target_revision: String,
    /// Only if a start or a stop is newer than the latest apply. No digest covers it.
    #[serde(skip_serializing)]
    spec_generation: Option<u64>,
    /// None from agents of earlier releases.
    pub health: Option<Health>,
}

/// The fields of a document of [`RESULTS`] that its signature covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "docs/reference/orders.md describes the document")]
pub struct OrderResult {
    pub command_id: String,
    pub state: CommandState,
    pub reason: String,
    pub generation: u64,
    #[serde(default, skip_serializing)]
    pub sig: String,
}

impl Heartbeat {
    /// Whether it has missed two heartbeats. `now`: seconds since the Unix epoch.
    pub const fn is_away(&self, now: i64) -> bool {
        now.saturating_sub(self.last_seen) > self.heartbeat_s.saturating_mul(2).saturating_add(DELAY)
    }

    /// The state of the machine in one word, if the heartbeat is its own.
    pub fn status(&self, now: i64) -> &'static str {
        match () {
            () if self.is_away(now) => "away",
            () if self.has_clone => "cloned",
            () if self.drained => "drained",
            () if self.runtimes.values().any(|health| health != "healthy") => "degraded",
            () => "ready",
        }
    }

    /// The text that `sig` signs.
    pub fn signed_text(&self) -> String {
        let Self { agent_id, last_seen, heartbeat_s, drained, .. } = self;
        let [labels, runtimes, reports] = [&self.labels, &self.runtimes, &self.reports].map(Vec::from_iter);
        json!(["peat-agent heartbeat 1", agent_id, last_seen, heartbeat_s, drained, labels, runtimes, reports])
            .to_string()
    }

    /// Whether it is the heartbeat of `agent`, and signed by the key that it has.
    pub fn is_signed_by(&self, agent: &str) -> bool {
        self.agent_id == agent && verify(&self.seal_key, &self.signed_text(), &self.sig)
    }
}

impl Report {
    /// The first 96 bits of a SHA-256, in base64.
    pub fn digest(&self) -> String {
        let Self { id, revision, state, reason, message, generation, desired_state, target_revision, health, .. } =
            self;
        let text = json!([id, revision, state, reason, message, generation, desired_state, target_revision, health]);
        BASE64.encode(&Sha256::digest(text.to_string())[..12])
    }

    /// A report that only says why nothing is known of a workload.
    pub fn unknown(id: &str, state: &str, message: &str) -> Self {
        Self { id: id.to_owned(), state: state.to_owned(), message: message.to_owned(), ..Self::default() }
    }

    /// The generation of its latest apply.
    pub fn spec_generation(&self) -> u64 {
        self.spec_generation.unwrap_or(self.generation)
    }

    /// The revision of its latest order, which may not run yet.
    pub fn ordered_revision(&self) -> &str {
        if self.target_revision.is_empty() { &self.revision } else { &self.target_revision }
    }

    /// Whether the workload has failed, or has crashed since its start. Also for agents of earlier releases.
    pub fn is_unhealthy(&self) -> bool {
        let by_reason = matches!(self.reason.as_str(), "rolled_back" | "restarting" | "unhealthy" | "crashed");
        self.health == Some(Health::Failed) || self.state == "failed" || by_reason
    }
}

impl OrderResult {
    /// The text that `sig` signs.
    pub fn signed_text(&self, agent: &str) -> String {
        json!(["peat-agent result 1", agent, self.command_id, self.state, self.reason, self.generation]).to_string()
    }

    /// Whether it is signed by the key of a heartbeat.
    pub fn is_from(&self, machine: &Heartbeat) -> bool {
        verify(&machine.seal_key, &self.signed_text(&machine.agent_id), &self.sig)
    }
}

/// A signature by a private key of X25519, in base64. `random` must be secret.
pub fn sign(key: &[u8; 32], text: &str, random: [u8; 32]) -> String {
    let signature: [u8; 64] = PrivateKey::from(key).sign(text.as_bytes(), StdRng::from_seed(random));
    BASE64.encode(signature)
}

fn verify(key: &str, text: &str, signature: &str) -> bool {
    fn decode<const N: usize>(text: &str) -> Option<[u8; N]> {
        BASE64.decode(text).ok()?.try_into().ok()
    }
    let decoded = decode(key).map(PublicKey).zip(decode::<64>(signature));
    decoded.is_some_and(|(key, signature)| key.verify(text.as_bytes(), &signature).is_ok())
}

//! `--command-issuers-file`: applications read and write only commands that an issuer has signed.
//!
//! Other commands of peers are stored and passed on like any document, because replicas that differ would compare for
//! ever: docs/adr/0018-command-issuers.md.

use peat_files::FileError;
use peat_issuers::{CommandFields, Issuers, IssuersFile, Refusal};
use peat_node_core::docs::json::{Document, JsonError};
use peat_node_core::event::Edit;
use peat_node_core::ids::Key;
use peat_node_identity::Identity;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;
use tracing::warn;

/// Why an application may not write a command.
#[derive(Debug, thiserror::Error)]
pub enum CommandRefused {
    /// It is not from an issuer.
    #[error("--command-issuers-file refuses the command: {0}")]
    Issuer(Refusal),
    /// A merge would break its signature.
    #[error("with --command-issuers-file, a merge may only set the `status` of a command: put the whole document")]
    Merge,
    /// Signing would change a number in the payload.
    #[error("payload_json: {0}")]
    Number(JsonError),
}

/// Metrics of the policy.
#[derive(Debug, Default)]
pub struct CommandMetrics {
    withheld: Counter,
}

impl CommandMetrics {
    /// Adds the metrics to the node's registry.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Times that a command was withheld from an application, because no issuer has signed it";
        registry.register("commands_withheld", help, self.withheld.clone());
    }
}

/// Reads the file of `--command-issuers-file`.
pub fn open(path: &Path) -> Result<IssuersFile, FileError> {
    IssuersFile::open("command-issuers-file", path)
}

/// Checks and signs commands.
#[derive(Debug)]
pub struct CommandPolicy {
    /// The issuers that the file names at present.
    pub issuers: watch::Receiver<Issuers>,
    /// The key with which this node signs.
    pub identity: Identity,
    /// Counters.
    pub metrics: Arc<CommandMetrics>,
}

impl CommandPolicy {
    /// Whether applications may read a command.
    pub(crate) fn allows(&self, key: &Key, document: &Document) -> bool {
        let Err(reason) = self.issuers.borrow().check(key.collection(), key.doc_id(), &document.to_map()) else {
            return true;
        };
        // Ever more rarely, since each poll of an application finds it again.
        if (self.metrics.withheld.inc() + 1).is_power_of_two() {
            warn!(?key, reason = reason.to_string(), "withheld a command from applications");
        }
        false
    }

    /// The edit of an application as it is stored: signed by this node if it is an issuer, and no other has signed it.
    pub(crate) fn authorize(&self, key: &Key, edit: Edit) -> Result<Edit, CommandRefused> {
        match edit {
            Edit::Put(document) => self.sign(&self.issuers.borrow(), key, document).map(Edit::Put),
            Edit::Merge { patch, .. } if !patch.to_map().iter().all(|(name, value)| is_status(key, name, value)) => {
                Err(CommandRefused::Merge)
            }
            Edit::Update { .. } => Err(CommandRefused::Merge),
            other => Ok(other),
        }
    }

    fn sign(&self, issuers: &Issuers, key: &Key, document: Document) -> Result<Document, CommandRefused> {
        let collection = key.collection();
        let id = key.doc_id();
        let fields = &document.to_map();
        let Err(refusal) = issuers.check(collection, id, fields) else { return Ok(document) };
        let (Some(name), Ok(command)) =
            (issuers.name_of(&self.identity.id().0), CommandFields::read(collection, id, fields))
        else {
            return Err(CommandRefused::Issuer(refusal));
        };
        if let Some(payload) = fields.get("payload_json").and_then(Value::as_str).filter(|json| !json.is_empty()) {
            Document::parse_exact(payload).map_err(CommandRefused::Number)?;
        }
        let signed = command.sign(name, |text| Ok(self.identity.sign(text).to_vec()))?;
        issuers.check(collection, id, &signed).map_err(CommandRefused::Issuer)?;
        Ok(Document::from_map(signed))
    }
}

/// Whether a field is the numeric status of a command, which is the only field that a merge may set.
fn is_status(key: &Key, name: &str, value: &Value) -> bool {
    key.collection() == "commands" && name == "status" && value.is_i64()
}

//! Buffers the documents that this agent writes. While the node is unreachable, only the latest value of each is kept.

use super::node::Node;
use connectrpc::ErrorCode;
use peat_agent_core::command::COMMANDS;
use peat_agent_core::fleet::report::{DELETED, DEPLOYMENTS, Heartbeat, PLATFORMS};
use peat_client::CallError;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_proto::sidecar::peat::node::v1::Edit;
use serde::Deserialize as _;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use tracing::warn;

/// The time of writing, in seconds since the Unix epoch.
pub(super) const LAST_SEEN: &str = "last_seen";
/// The field of a deployment that holds its state, or [`DELETED`].
pub(super) const STATUS: &str = "status";
/// The field with the signature, which differs each time.
pub(super) const SIGNATURE: &str = "sig";

/// Seconds after which an unchanged document is written again, so that readers know that it is current.
const REFRESH_SECS: u64 = 600;

/// Seconds for which others can read that a workload was deleted.
const DELETED_TTL_SECS: u64 = 24 * 3600;

/// Edits in one call. Documents of this agent are small.
const MAX_EDITS: usize = 500;

/// Collection and id of a document.
pub(super) type Key = (&'static str, String);

/// The status of a command, for its document.
#[derive(Debug, Clone)]
pub(super) struct CommandStatus {
    pub(super) status: i64,
    /// The version of the document. The write is conditional on it.
    pub(super) version: Vec<u8>,
    /// A write without a time to live would clear the expiry that the sender has set.
    pub(super) ttl_secs: u64,
}

/// This agent's documents as the node has them, and the pending edits.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    stored: BTreeMap<Key, Value>,
    pending: BTreeMap<Key, Pending>,
    /// The reason that was logged last.
    refusal: String,
    /// The heartbeat that has replaced this agent's last.
    pub(super) foreign: Option<Heartbeat>,
}

#[derive(Debug)]
enum Pending {
    Put(Value),
    Delete,
    Status(CommandStatus),
}

impl WriteBuffer {
    /// Reads the documents of this agent that the node has. Returns whether another writer has changed its reports.
    ///
    /// They may also arrive from an earlier disk of this machine. The next reports replace whatever differs.
    pub(super) async fn load(
        &mut self,
        agent: &str,
        node: &Node,
        collections: &[&'static str],
    ) -> Result<bool, CallError> {
        let mut found = BTreeMap::new();
        for collection in collections {
            for (id, json) in node.list(collection, &format!("{agent}:")).await? {
                let document = serde_json::from_str::<Map<String, Value>>(&json).unwrap_or_default();
                found.insert((*collection, id), Value::from(document));
            }
        }
        let mut reports = found.iter().filter(|(key, _)| key.0 == DEPLOYMENTS);
        let mut has_changed = reports.any(|(key, report)| self.stored.get(key) != Some(report));
        self.stored.retain(|(collection, _), _| !collections.contains(collection));
        self.stored.append(&mut found);
        let key = (PLATFORMS, agent.to_owned());
        let heartbeat =
            node.get(PLATFORMS, agent).await?.and_then(|json| serde_json::from_str::<Heartbeat>(&json).ok());
        if self.stored.get(&key).is_some_and(|own| Heartbeat::deserialize(own).ok() != heartbeat) {
            self.stored.remove(&key);
            has_changed |= heartbeat.is_some();
            self.foreign = heartbeat;
        }
        Ok(has_changed)
    }

    /// The documents of a collection that the node has, by id.
    pub(super) fn stored(&self, collection: &'static str) -> impl Iterator<Item = (&str, &Value)> {
        let documents = self.stored.iter().filter(move |((found, _), _)| *found == collection);
        documents.map(|((_, id), document)| (id.as_str(), document))
    }

    /// Writes a document with the next flush, unless the node has it.
    pub(super) fn put(&mut self, collection: &'static str, id: String, document: Value) {
        let key = (collection, id);
        if self.stored.get(&key).is_some_and(|stored| is_current(stored, &document)) {
            self.pending.remove(&key);
        } else {
            self.pending.insert(key, Pending::Put(document));
        }
    }

    /// Deletes a document with the next flush.
    pub(super) fn delete(&mut self, collection: &'static str, id: String) {
        self.pending.insert((collection, id), Pending::Delete);
    }

    /// Sets the status of a command with the next flush.
    pub(super) fn set_status(&mut self, command: String, status: CommandStatus) {
        self.pending.insert((COMMANDS, command), Pending::Status(status));
    }

    /// Writes the pending edits. Those that the node refuses are tried again with the next flush.
    pub(super) async fn flush(&mut self, node: &Node) -> Result<(), CallError> {
        let keys: Vec<Key> = self.pending.keys().cloned().collect();
        for keys in keys.chunks(MAX_EDITS) {
            let edits = keys.iter().filter_map(|key| Some(to_edit(key, self.pending.get(key)?))).collect();
            let refusals = node.write(edits).await?;
            for (key, refusal) in keys.iter().zip(refusals) {
                self.written(key, refusal);
            }
        }
        Ok(())
    }

    fn written(&mut self, key: &Key, refusal: Option<CallError>) {
        match refusal {
            // The command has changed meanwhile. The watch delivers that change, which queues the status again.
            Some(error) if error.code == ErrorCode::Aborted => {
                self.pending.remove(key);
            }
            // A restricted site may not write commands. The result has the same status.
            Some(error) if error.code == ErrorCode::PermissionDenied && key.0 == COMMANDS => {
                self.pending.remove(key);
            }
            Some(error) => {
                if self.refusal != error.message {
                    warn!(collection = key.0, document = key.1, %error, "the node refuses a document of this agent");
                    self.refusal = error.message;
                }
            }
            None => {
                match self.pending.remove(key) {
                    Some(Pending::Put(document)) => self.stored.insert(key.clone(), document),
                    _ => self.stored.remove(key),
                };
            }
        }
    }
}

/// Whether two documents differ only in their time and signature, and the stored one is not too old.
fn is_current(stored: &Value, document: &Value) -> bool {
    let seen = |document: &Value| document[LAST_SEEN].as_u64().unwrap_or_default();
    content(stored) == content(document) && seen(stored).abs_diff(seen(document)) < REFRESH_SECS
}

/// The fields of a document without its time and signature, which change even if nothing else does.
fn content(document: &Value) -> Map<String, Value> {
    let fields =
        document.as_object().into_iter().flatten().filter(|(name, _)| *name != LAST_SEEN && *name != SIGNATURE);
    fields.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn to_edit((collection, id): &Key, pending: &Pending) -> Edit {
    let mut edit = Edit { collection: (*collection).to_owned(), doc_id: id.clone(), ..Default::default() };
    edit.edit = Some(match pending {
        Pending::Put(document) => {
            if document[STATUS] == DELETED {
                edit.ttl_secs = DELETED_TTL_SECS;
            }
            edit::Edit::PutJson(document.to_string())
        }
        Pending::Delete => edit::Edit::Delete(Box::default()),
        Pending::Status(CommandStatus { status, version, ttl_secs }) => {
            edit.ttl_secs = *ttl_secs;
            // A repeated status must not beat a later one.
            edit.only_changes = true;
            // An unconditional edit would bring back a deleted command.
            edit.condition = Some(edit::Condition::IfVersion(version.clone()));
            edit::Edit::MergeJson(json!({ "status": status }).to_string())
        }
    });
    edit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_written_when_they_change_or_get_old() {
        let document = |status: &str, last_seen: u64| json!({ "status": status, "last_seen": last_seen });
        for (now, is_written) in [
            (document("running", 1_000), false),
            (document("running", 1_599), false),
            (document("running", 1_600), true),
            (document("running", 400), true),
            (document("failed", 1_000), true),
            (json!({ "status": "running", "last_seen": 1_000, "reason": "oom" }), true),
            (json!({ "last_seen": 1_000 }), true),
        ] {
            let mut write_buffer = WriteBuffer::default();
            let id = || "aurora:web".to_owned();
            write_buffer.stored.insert((DEPLOYMENTS, id()), document("running", 1_000));
            write_buffer.put(DEPLOYMENTS, id(), now.clone());
            assert_eq!(write_buffer.pending.len(), usize::from(is_written), "{now}");
            write_buffer.put(DEPLOYMENTS, id(), document("running", 1_001));
            assert!(write_buffer.pending.is_empty(), "the last value is the stored one");
        }
    }
}

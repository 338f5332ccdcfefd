//! Who this agent is in the mesh: its name, its key, its labels, and the record that headquarters has sent it.

use super::seal::SealKey;
use peat_agent_core::command::{COMMANDS, Command, DESIRED};
use peat_agent_core::fleet::machine_record::MachineRecord;
use peat_files::durable::{self, Mode};
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tracing::{info, warn};

/// A copy of the record, beside the state file. Without it, a node that has lost its documents would change the labels.
const RECORD_FILE: &str = "record.json";

#[derive(Debug)]
pub(super) struct Agent {
    pub(super) id: String,
    /// None if it can neither be read nor created.
    pub(super) seal_key: Option<SealKey>,
    /// Those of its configuration.
    pub(super) own_labels: BTreeMap<String, String>,
    record: Mutex<MachineRecord>,
    /// Why a newer record does not count.
    refusal: Mutex<Option<String>>,
    folder: PathBuf,
}

impl Agent {
    /// `folder`: that of the state file.
    pub(super) fn open(id: String, own_labels: BTreeMap<String, String>, folder: &Path) -> Self {
        // A full disk must not keep the agent from starting.
        let seal_key = SealKey::open(folder, &id);
        let seal_key = seal_key.inspect_err(|error| warn!(%error, "no key for sealed orders: they will fail")).ok();
        let record = std::fs::read(folder.join(RECORD_FILE)).ok().and_then(|json| serde_json::from_slice(&json).ok());
        let record = Mutex::new(record.unwrap_or_default());
        let refusal = Mutex::default();
        Self { id, seal_key, own_labels, record, refusal, folder: folder.to_owned() }
    }

    fn record(&self) -> MutexGuard<'_, MachineRecord> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn labels(&self) -> BTreeMap<String, String> {
        self.own_labels.clone().into_iter().chain(self.record().labels.clone()).collect()
    }

    pub(super) fn record_generation(&self) -> u64 {
        self.record().generation
    }

    fn refusal(&self) -> MutexGuard<'_, Option<String>> {
        self.refusal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Empty if it has none. An error if headquarters counts on one that this machine has refused.
    pub(super) fn window(&self) -> Result<String, String> {
        let refusal = self.refusal().clone();
        refusal.map_or_else(|| Ok(self.record().window.clone()), Err)
    }

    /// A record has no trusted signature.
    pub(super) fn refuse(&self, record: &MachineRecord, reason: &dyn Display) {
        warn!(%reason, "the record of this machine is refused");
        let own = self.record().clone();
        let matters = record.generation > own.generation && record.window != own.window;
        let advice = format!("run `peat-agent machine set {}` with a key that it trusts", self.id);
        *self.refusal() = matters.then(|| format!("it has refused its new window: {reason}; {advice}"));
    }

    /// Takes a record, unless it has a newer one. Returns whether its labels have changed.
    pub(super) fn accept(&self, record: MachineRecord) -> bool {
        *self.refusal() = None;
        if record.generation <= self.record().generation {
            return false;
        }
        let labels = self.labels();
        let json = json!(record).to_string();
        if let Err(error) = durable::replace(&self.folder.join(RECORD_FILE), Mode::DEFAULT, json.as_bytes()) {
            warn!(%error, "cannot store the record of this machine");
        }
        info!(labels = ?record.labels, window = record.window, "headquarters has changed the record of this machine");
        *self.record() = record;
        self.labels() != labels
    }

    /// The beginning of the ids of this agent's documents.
    pub(super) fn prefix(&self) -> String {
        format!("{}:", self.id)
    }

    /// The signature of a report. Empty without a key.
    pub(super) fn sign(&self, text: &str) -> String {
        self.seal_key.as_ref().and_then(|key| key.sign(text)).unwrap_or_default()
    }

    pub(super) fn is_target(&self, command: &Command) -> bool {
        command.is_for(&self.id, &self.labels())
    }

    /// The key of a command in results: its id, or `desired/WORKLOAD`. None for another agent's document of `desired`.
    pub(super) fn key(&self, collection: &str, id: &str) -> Option<String> {
        match collection {
            COMMANDS => Some(id.to_owned()),
            _ => id.strip_prefix(&self.prefix()).map(|workload| format!("{DESIRED}/{workload}")),
        }
    }
}

/// Deletes the key and the record that a copied disk has from its original.
pub(crate) fn forget_identity(folder: &Path) -> io::Result<()> {
    super::seal::delete_key(folder)?;
    Ok(Some(folder.join(RECORD_FILE)).filter(|file| file.exists()).map_or(Ok(()), |file| durable::remove(&file))?)
}

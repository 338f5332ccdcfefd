//! What is wrong with the node's disk, for its status, its metrics and its operator.

use super::NodeHandle;
use peat_content::Contents;
use peat_store::Losses;
use std::sync::Arc;

/// Most documents, and most files, that a report names.
const MAX_NAMED: usize = 45;

/// Damage that nothing has repaired so far.
#[derive(Debug, Default)]
pub struct Damage {
    losses: Arc<Losses>,
    /// Names of files that lack damaged chunks.
    files: Vec<String>,
    /// A damaged file of the store. Only a restart shows what that costs.
    store_file: Option<std::path::PathBuf>,
}

impl Damage {
    /// Lost documents and damaged files. Damage of unknown extent counts as one.
    pub fn count(&self) -> usize {
        let unknown = usize::from(self.losses.has_unnamed) + usize::from(self.store_file.is_some());
        self.losses.documents.len() + self.losses.outdated().count() + self.files.len() + unknown
    }

    /// One sentence for each, but at most 100.
    pub fn sentences(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        if let Some(path) = &self.store_file {
            sentences.push(format!("{} is damaged: the repair needs a restart, and space for a copy", path.display()));
        }
        if self.losses.has_unnamed {
            sentences.push("some writes were lost, unless a peer had them: the node cannot tell which. `peat-node reset quarantine` accepts the loss".to_owned());
        }
        let lost = self.losses.documents.iter().map(|key| (key, "is lost"));
        let outdated = self.losses.outdated().map(|key| (key, "may lack its last write, which no peer had confirmed"));
        for (key, state) in lost.chain(outdated).take(MAX_NAMED) {
            sentences.push(format!("document {}/{} {state}", key.collection(), key.doc_id().escape_debug()));
        }
        for name in self.files.iter().take(MAX_NAMED) {
            sentences
                .push(format!("file {} is damaged or unreadable: the node's log has the cause", name.escape_debug()));
        }
        let more = self.count() - sentences.len();
        if more > 0 {
            sentences.push(format!("{more} more documents or files are lost or damaged"));
        }
        sentences
    }
}

impl NodeHandle {
    /// The error of the disk for which the node refuses all writes.
    pub fn read_only_reason(&self) -> Option<String> {
        self.backend().ok()?.store.read_only_reason()
    }

    /// The damage that is known and not repaired. None until the store is open.
    pub fn damage(&self) -> Damage {
        let Ok(backend) = self.backend() else { return Damage::default() };
        Damage {
            losses: backend.store.losses(),
            store_file: backend.store.damaged_file(),
            files: backend.contents.as_ref().map(Contents::damaged_files).unwrap_or_default(),
        }
    }
}

//! Peat itself as a workload: its binaries, settings, trusted signers and mesh key.

use super::MeshFile;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The id of that workload. A machine has only one.
pub const SYSTEM_ID: &str = "peat-system";

/// What is left out is as the packages and the files in `/etc` have it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct System {
    /// The binary `peat-agent`.
    pub agent: Option<MeshFile>,
    /// The binary `peat-node`.
    pub node: Option<MeshFile>,
    /// By the name of a flag of the agent.
    pub agent_settings: BTreeMap<String, String>,
    /// By the name of a flag of the node.
    pub node_settings: BTreeMap<String, String>,
    /// The lines of the file of trusted signers.
    pub signers: Vec<String>,
    /// The content of the file of mesh keys.
    pub mesh_key: String,
    /// The time in which the machine must reach headquarters again.
    pub deadline_seconds: u32,
}

impl System {
    /// The binaries that it has, each with its name.
    pub fn binaries(&self) -> impl Iterator<Item = (&'static str, &MeshFile)> {
        let all = [("peat-agent", &self.agent), ("peat-node", &self.node)];
        all.into_iter().filter_map(|(name, file)| Some((name, file.as_ref()?)))
    }
}

//! The arguments that all commands for a mesh share.

use clap::{Args, ValueEnum};

/// The targets in one value of `--to`.
pub type Targets = Vec<String>;

/// How to reach the mesh.
#[derive(Debug, Clone, Args)]
pub struct MeshArgs {
    /// API of any node of the mesh. For `https://` and tokens, set the environment variables of `peat-node status`,
    /// such as PEAT_NODE_API_CA [default: http://127.0.0.1:50051]
    #[arg(long, value_name = "URL", env = "PEAT_NODE_API", hide_env_values = true)]
    pub node: Option<String>,
    /// Format of results: `text` for people, `json` for scripts
    #[arg(short, long, value_name = "FORMAT", default_value = "text")]
    pub output: Format,
}

/// Format of results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people
    Text,
    /// The answers of the API, one on each line
    Json,
}

/// Splits a list of targets. After a label, a comma could be a part of its value, so only another label may follow.
pub(super) fn targets(text: &str) -> Result<Targets, &'static str> {
    let mut targets: Targets = Vec::new();
    for part in text.split(',') {
        match targets.last_mut().filter(|last| last.starts_with("label:") && !part.trim().starts_with("label:")) {
            Some(_) if part.contains('=') => return Err("a target has one label: write `label:` before each"),
            Some(label) => *label += &format!(",{part}"),
            None if part.trim().is_empty() => return Err("a target is empty"),
            None => targets.push(part.trim().to_owned()),
        }
    }
    Ok(targets)
}

//! The peers: separate programs that run the workload and print their results as JSON.
//!
//! Their dependencies are pinned, and installed into the user's cache.

use super::super::document;
use super::super::hop::WARM_UP;
use super::super::latency::Latencies;
use super::{Results, Workload};
use anyhow::{Context as _, Result, ensure};
use peat_cluster::packages::Packages;
use serde::Deserialize;
use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

/// A peer that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(300);

/// A store that replicates.
#[derive(Debug)]
pub(super) struct Peer {
    /// Its name in the report.
    pub(super) name: &'static str,
    /// When a put becomes durable.
    pub(super) durability: &'static str,
    packages: Packages,
    /// The interpreter, if the program needs one.
    interpreter: Option<&'static str>,
    /// Path of the program in the folder of its packages.
    program: &'static str,
}

/// Every peer.
pub(super) const ALL: &[Peer] = &[
    Peer {
        name: "automerge-repo",
        durability: "written within 0.1 s, never synced",
        packages: Packages {
            name: "npm-automerge-repo",
            files: &[
                ("package.json", include_str!("automerge_repo/package.json")),
                ("package-lock.json", include_str!("automerge_repo/package-lock.json")),
                // A module finds its packages beside it.
                ("pair.mjs", include_str!("automerge_repo/pair.mjs")),
            ],
            install: Packages::NPM,
        },
        interpreter: Some("node"),
        program: "pair.mjs",
    },
    Peer {
        name: "iroh-docs",
        durability: "on disk within 0.5 s",
        packages: Packages {
            name: "cargo-iroh-docs",
            files: &[
                ("Cargo.toml", include_str!("iroh_docs/Cargo.toml")),
                ("Cargo.lock", include_str!("iroh_docs/Cargo.lock")),
                ("main.rs", include_str!("iroh_docs/main.rs")),
            ],
            install: &[&["cargo", "build", "--release", "--locked", "--quiet", "--target-dir", "target"]],
        },
        interpreter: None,
        program: "target/release/pair",
    },
];

/// The output of a program.
#[derive(Debug, Deserialize)]
struct Output {
    hop_ms: Vec<f64>,
    burst_ms: f64,
    edits_ms: f64,
    first_sync_ms: f64,
    memory_mib: Option<f64>,
}

impl Peer {
    /// Runs the workload. Returns the reason as the inner error if the peer cannot be installed. The first run installs
    /// it, which takes minutes.
    pub(super) async fn run(&self, folder: &Path, workload: Workload) -> Result<Result<Results, String>> {
        let program = match self.packages.ensure().await {
            Ok(packages) => packages.join(self.program),
            Err(error) => return Ok(Err(format!("{error:#}"))),
        };
        let stores = tempfile::tempdir_in(folder)?;
        let mut command = Command::new(self.interpreter.map_or(program.as_os_str(), OsStr::new));
        if self.interpreter.is_some() {
            command.arg(&program);
        }
        command.arg(stores.path()).arg(document::json(0));
        command.args([WARM_UP + workload.hops, workload.burst, workload.edits].map(|count| count.to_string()));
        let ran = command.stdin(Stdio::null()).kill_on_drop(true).output();
        let ran = tokio::time::timeout(TIMEOUT, ran).await.with_context(|| format!("{} timed out", self.name))??;
        ensure!(ran.status.success(), "{}: {}", self.name, String::from_utf8_lossy(&ran.stderr));
        let output: Output = serde_json::from_slice(last_line(&ran.stdout))
            .with_context(|| format!("parse the output of {}", self.name))?;
        Ok(Ok(Results::from(output)))
    }
}

/// The last line of a program's output. Libraries may print other lines before it.
fn last_line(output: &[u8]) -> &[u8] {
    output.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default()
}

impl From<Output> for Results {
    fn from(output: Output) -> Self {
        let Output { hop_ms, burst_ms, edits_ms, first_sync_ms, memory_mib } = output;
        let time = |millis: f64| Duration::from_secs_f64(millis / 1e3);
        Self {
            hops: Latencies::of(hop_ms.into_iter().skip(WARM_UP).map(time).collect()),
            burst: time(burst_ms),
            edits: time(edits_ms),
            first_sync: time(first_sync_ms),
            memory: memory_mib,
        }
    }
}

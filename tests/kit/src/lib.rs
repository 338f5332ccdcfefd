//! Real processes for tests and benchmarks. A set-up that fails panics, and so fails its test.
#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    clippy::panic,
    clippy::new_without_default,
    missing_docs,
    missing_debug_implementations,
    reason = "a test harness"
)]

pub mod agent;
pub mod browser;
pub mod cgroup;
pub mod daemons;
pub mod fleet;
pub mod go;
pub mod headquarters;
pub mod link;
pub mod machine;
pub mod node;
pub mod pki;
pub mod port;
pub mod postgres;
pub mod shell;

use std::fmt::Display;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

/// How long [`wait_for`] waits, on a busy machine too.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// The folder of the programs under test. By default that of this build.
pub static BINARIES: OnceLock<PathBuf> = OnceLock::new();

/// The path of `peat-node` or `peat-agent`. `PEAT_NODE` and `PEAT_AGENT` name others, for manual tests of a release.
pub fn program(name: &str) -> PathBuf {
    // Test programs are in `deps`, below the binaries.
    let folder = BINARIES.get_or_init(|| std::env::current_exe().unwrap().ancestors().nth(2).unwrap().to_owned());
    let path = std::env::var_os(name.to_uppercase().replace('-', "_")).map_or_else(|| folder.join(name), PathBuf::from);
    assert!(path.exists(), "no {}: run `cargo build --bin {name}`", path.display());
    path
}

/// Calls `check` until it returns `Ok`. Panics with its last error after [`TIMEOUT`].
pub async fn wait_for<T, S: Display>(what: &str, check: impl AsyncFnMut() -> Result<T, S>) -> T {
    peat_cluster::wait_for(TIMEOUT, what, check).await.unwrap()
}

/// Runs a command and returns its output. Panics if it fails.
pub fn run(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{command:?}: {}\n{out}\n{err}", output.status);
    out.into_owned()
}

//! Writes the directory of a revision, and checks what can be checked without a restart.

use super::folder::{AGENT_VARIABLES, Folder, ISSUERS, ISSUERS_VARIABLE, KEY, PACKAGED, environment_file};
use crate::runtime::storage;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::record::Record;
use peat_agent_core::secrets::with_output;
use peat_agent_core::spec::System;
use peat_files::durable::{self, Mode};
use peat_issuers::Issuers;
use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

/// For a binary that only prints its version or its settings.
const CHECK_TIME: Duration = Duration::from_secs(60);

/// `fetched`: the directory that has its binaries.
pub(super) async fn stage(folder: &Folder, record: &Record, spec: &System, fetched: &Path) -> Result<(), Failure> {
    Issuers::parse(&spec.signers.join("\n")).map_err(|reason| refusal(format!("signers: the list {reason}")))?;
    let dir = folder.0.join(&record.hash.0);
    super::fallbacks::make_room_for(folder, &record.hash.0).map_err(|error| storage::failure(dir.display(), &error))?;
    let target = dir.clone();
    let owned = spec.clone();
    let fetched = fetched.to_owned();
    let written = storage::blocking(move || write(&target, &owned, &fetched)).await;
    written.map_err(|error| storage::failure(dir.display(), &error))?;
    for (name, settings) in [("peat-agent", &spec.agent_settings), ("peat-node", &spec.node_settings)] {
        let binary = Some(dir.join(name)).filter(|it| it.exists()).unwrap_or_else(|| Path::new(PACKAGED).join(name));
        check(name, &binary, settings).await?;
    }
    Ok(())
}

fn write(dir: &Path, spec: &System, fetched: &Path) -> io::Result<()> {
    // The node runs as another user.
    durable::create_folder(dir, 0o711)?;
    for (name, file) in spec.binaries() {
        let from = fetched.join(file.id());
        let to = dir.join(name);
        fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).map(drop))?;
        fs::set_permissions(&to, Permissions::from_mode(0o755))?;
        File::open(&to)?.sync_all()?;
    }
    let write = |name: &str, mode, text: &str| durable::replace(&dir.join(name), mode, text.as_bytes());
    let mut agent = variables("peat-agent", &spec.agent_settings);
    if !spec.signers.is_empty() {
        write(ISSUERS, Mode::DEFAULT, &(spec.signers.join("\n") + "\n"))?;
        agent.insert(ISSUERS_VARIABLE.to_owned(), dir.join(ISSUERS).display().to_string());
    }
    if !spec.mesh_key.is_empty() {
        write(KEY, Mode::PRIVATE, &spec.mesh_key)?;
    }
    write(AGENT_VARIABLES, Mode::PRIVATE, &environment_file(&agent))?;
    Ok(write("peat-node.env", Mode::PRIVATE, &environment_file(&variables("peat-node", &spec.node_settings)))?)
}

/// The environment variable of a setting, which overrides the configuration file.
fn variable(program: &str, setting: &str) -> String {
    format!("{program}-{setting}").to_ascii_uppercase().replace('-', "_")
}

fn variables(program: &str, settings: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    settings.iter().map(|(name, value)| (variable(program, name), value.clone())).collect()
}

/// Checks that a binary runs here, is the program of this name, and reads each setting.
async fn check(name: &str, binary: &Path, settings: &BTreeMap<String, String>) -> Result<(), Failure> {
    if !run_with_flag(name, binary, settings, "--version").await?.starts_with(name) {
        return Err(refusal(format!("the binary for {name} is another program")));
    }
    if settings.is_empty() {
        return Ok(());
    }
    let printed = run_with_flag(name, binary, settings, "--print-config").await?;
    settings
        .keys()
        .find(|setting| !has_read(name, setting, &printed))
        .map_or(Ok(()), |setting| Err(refusal(format!("{name} has no setting {setting}: `{name} --help` lists them"))))
}

/// Runs a binary with one flag and returns its output. The environment has only the settings.
async fn run_with_flag(
    name: &str,
    binary: &Path,
    settings: &BTreeMap<String, String>,
    flag: &str,
) -> Result<String, Failure> {
    let mut command = Command::new(binary);
    command.arg(flag).env_clear().envs(variables(name, settings)).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(CHECK_TIME, command.output()).await.unwrap_or_else(|late| Err(late.into()));
    let output = output.map_err(|error| refusal(format!("{name} does not run on this machine: {error}")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(refusal(with_output(&format!("`{name} {flag}` has failed with {}", output.status), errors.trim())))
}

/// Whether the program `name` has read a setting. Each line that `--print-config` has `printed` ends with the origin of
/// its value.
fn has_read(name: &str, setting: &str, printed: &str) -> bool {
    printed.lines().any(|line| line.ends_with(&format!("# {}", variable(name, setting))))
}

fn refusal(reason: String) -> Failure {
    Failure { is_final: true, ..Failure::new(Cause::InvalidSpec, reason) }
}

//! The services of the packages, by `systemctl` and `journalctl`.

use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::upgrade::Service;
use peat_cli::EXIT_USAGE;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;
use tracing::warn;

const NODE: &str = "peat-node.service";
const AGENT: &str = "peat-agent.service";
const GUARD: &str = "peat-upgrade.service";
const WATCHDOG: &str = "peat-watchdog.service";

/// A node may take half a minute to stop, and after a boot it waits for the network.
const DEADLINE: Duration = Duration::from_secs(180);

pub(super) async fn run(program: &str, args: &[&str]) -> Result<String, Failure> {
    let failed =
        |reason: &str| Failure::new(Cause::Internal, format!("{program} {}: {}", args.join(" "), reason.trim()));
    let output = Command::new(program).args(args).stdin(Stdio::null()).kill_on_drop(true).output();
    let output = timeout(DEADLINE, output).await.map_err(|_| failed("it takes too long"))?;
    let output = output.map_err(|error| failed(&error.to_string()))?;
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

pub(super) async fn start_guard() -> Result<(), Failure> {
    run("systemctl", &["start", "--no-block", GUARD]).await.map(drop)
}

/// Packages up to `753cf511` lack its unit, and only a visit could install another package. There, this binary runs it.
pub(super) async fn start_watchdog(dir: &Path) -> Result<(), Failure> {
    let Err(failure) = run("systemctl", &["start", "--no-block", WATCHDOG]).await else { return Ok(()) };
    let binary = std::env::current_exe().map_err(|_| failure)?;
    let [binary, dir] = [&binary, dir].map(Path::to_string_lossy);
    run("systemd-run", &["--no-block", "--collect", "--unit", WATCHDOG, &binary, "watchdog", &dir]).await.map(drop)
}

/// The node comes first, so that the new agent cannot confirm a revision through the old node.
pub(super) async fn restart_services() {
    // `reset-failed` also ends a limit of starts, and sets the count of restarts to 0.
    for args in [&["reset-failed", NODE, AGENT][..], &["restart", NODE], &["restart", "--no-block", AGENT]] {
        if let Err(failure) = run("systemctl", args).await {
            warn!(%failure, "a service does not restart");
        }
    }
}

/// Without an answer, the deadline of the trial decides.
pub(super) async fn services() -> Vec<Service<'static>> {
    let mut services = Vec::new();
    for name in [NODE, AGENT] {
        let shown = run("systemctl", &["show", "--property=ActiveState,NRestarts,ExecMainStatus", name])
            .await
            .unwrap_or_default();
        let restarts = shown.lines().find_map(|line| line.strip_prefix("NRestarts=")?.parse().ok());
        let has_failed = shown.lines().any(|line| line == "ActiveState=failed");
        let has_bad_settings = shown.lines().any(|line| line == format!("ExecMainStatus={EXIT_USAGE}"));
        services.push(Service { name, has_failed, restarts: restarts.unwrap_or_default(), has_bad_settings });
    }
    services
}

/// The last lines of all three services. `since`: seconds since the Unix epoch.
pub(super) async fn journal(lines: u32, since: i64) -> Result<String, Failure> {
    let lines = format!("--lines={lines}");
    let since = format!("--since=@{since}");
    run("journalctl", &["--no-pager", "--quiet", "-u", NODE, "-u", AGENT, "-u", GUARD, &lines, &since]).await
}

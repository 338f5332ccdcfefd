//! Runs one command with its output in a file, measures it, and stops it if it hangs.

use std::{
    fs::File,
    path::Path,
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tokio::{
    process::{Child, Command},
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};

/// Time between SIGTERM and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(20);

/// Runs its arguments, and writes their processor time to the file `$0`. With the trap, it outlives them at a signal.
const MEASURE: &str = r#"trap : TERM; "$@"; code=$?; times > "$0"; exit $code"#;

/// After SIGINT or SIGTERM no further command starts.
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// How a command may use the machine.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// After this time it is stopped.
    pub(crate) timeout: Duration,
    /// Whether it gets only the processor time that others leave.
    pub(crate) is_background: bool,
}

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    Success,
    Failure,
    /// It was stopped at its time limit.
    Stopped,
}

/// What a command took.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cost {
    pub(crate) elapsed: Duration,
    /// The processor time of the command, and of all children for which it has waited.
    pub(crate) cpu: Duration,
}

/// Runs `command` with both of its streams in `output`.
pub(crate) async fn run(command: &Command, output: File, limits: Limits) -> Result<(Exit, Cost)> {
    ensure!(!IS_INTERRUPTED.load(Ordering::Relaxed), "interrupted");
    let times = tempfile::NamedTempFile::new().context("create a file for the processor time")?;
    let mut command = measured(command.as_std(), times.path(), limits);
    // The process group has the children of the command too, so that none is left behind.
    command.stdin(Stdio::null()).stderr(output.try_clone().context("share the log")?).stdout(output).process_group(0);
    let start = Instant::now();
    let mut child = command.spawn().context("start sh")?;
    let exit = wait(&mut child, limits.timeout).await?;
    let times = std::fs::read_to_string(times.path()).context("read the processor time")?;
    Ok((exit, Cost { elapsed: start.elapsed(), cpu: sum_of_times(&times) }))
}

/// The same command below [`MEASURE`].
fn measured(command: &std::process::Command, times: &Path, limits: Limits) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", MEASURE]).arg(times);
    if limits.is_background {
        shell.args(["nice", "-n", "19"]);
    }
    shell.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    if let Some(folder) = command.get_current_dir() {
        shell.current_dir(folder);
    }
    shell
}

/// Adds up what the shell's `times` prints: user and system time of itself and its children, such as `1m2.500000s`.
fn sum_of_times(times: &str) -> Duration {
    times.split_whitespace().filter_map(parse_time).sum()
}

fn parse_time(time: &str) -> Option<Duration> {
    let (minutes, seconds) = time.strip_suffix('s')?.split_once('m')?;
    let minutes: f64 = minutes.parse().ok()?;
    // bash writes the decimal separator of the locale.
    let seconds: f64 = seconds.replace(',', ".").parse().ok()?;
    Duration::try_from_secs_f64(minutes * 60.0 + seconds).ok()
}

async fn wait(child: &mut Child, limit: Duration) -> Result<Exit> {
    let mut interrupt = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    tokio::select! {
        status = child.wait() => {
            let is_success = status.context("wait for the command")?.success();
            return Ok(if is_success { Exit::Success } else { Exit::Failure });
        }
        () = sleep(limit) => {
            stop(child).await?;
            return Ok(Exit::Stopped);
        }
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    IS_INTERRUPTED.store(true, Ordering::Relaxed);
    stop(child).await?;
    bail!("interrupted")
}

/// Ends the process group of `child`.
async fn stop(child: &mut Child) -> Result<()> {
    let Some(id) = child.id().and_then(|id| i32::try_from(id).ok()) else { return Ok(()) };
    // Signals fail when the group has already exited.
    let _ = killpg(Pid::from_raw(id), Signal::SIGTERM);
    if timeout(GRACE_PERIOD, child.wait()).await.is_err() {
        let _ = killpg(Pid::from_raw(id), Signal::SIGKILL);
        child.wait().await.context("wait for the killed command")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run_script(script: &str, timeout: Duration) -> (String, Exit, Cost) {
        let output = tempfile::NamedTempFile::new().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", script]).env("WORD", "two");
        let limits = Limits { timeout, is_background: false };
        let (exit, cost) = run(&command, output.reopen().unwrap(), limits).await.unwrap();
        (std::fs::read_to_string(output.path()).unwrap(), exit, cost)
    }

    #[tokio::test]
    async fn output_has_both_streams() {
        let (text, exit, _) = run_script("echo one; echo $WORD >&2; exit 3", Duration::from_secs(60)).await;
        assert_eq!((text.as_str(), exit), ("one\ntwo\n", Exit::Failure));
    }

    #[tokio::test]
    async fn processor_time_includes_children() {
        // The kernel ends the inner shell after one second of processor time.
        let script = "sh -c 'ulimit -c 0; ulimit -t 1; while :; do :; done'; true";
        let (_, exit, cost) = run_script(script, Duration::from_secs(120)).await;
        assert_eq!(exit, Exit::Success);
        assert!((800..2000).contains(&cost.cpu.as_millis()), "{cost:?}");
        assert_eq!(sum_of_times("0m0.250000s 0m0,250s\n1m2.000000s 0m0.500000s\n"), Duration::from_secs(63));
    }

    #[tokio::test]
    async fn hanging_command_is_stopped_with_its_children() {
        let (text, exit, _) = run_script("sleep 600 & echo $!; wait", Duration::from_secs(2)).await;
        assert_eq!(exit, Exit::Stopped);
        let stat = format!("/proc/{}/stat", text.trim().parse::<u32>().unwrap_or(0));
        // Until its new parent collects it, an exited child is a zombie.
        let is_running = || std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z"));
        let deadline = Instant::now() + Duration::from_secs(30);
        while is_running() {
            assert!(Instant::now() < deadline, "{stat} is still there");
            tokio::task::yield_now().await;
        }
    }
}

//! A sandbox: PID and mount namespaces whose processes end together.
//!
//! When its first process dies, the kernel kills all others, containers included, and removes their mounts. Tear-down is
//! therefore one signal, and works after a crash of whatever started them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};

use crate::files;
use crate::launcher::Launcher;
use crate::process::{ProcessId, Program, start_detached};
use crate::state::StateDir;
use crate::wait::wait_for;

/// The first process of a sandbox: sets up the mounts, writes its PID, then reaps orphaned processes.
///
/// Arguments: the PID file, then pairs of mount source and target. `/proc/self/stat` is read before the new `/proc` is
/// mounted, so the PID is the host's. `-n` keeps `mount` from writing to the host's `/run`. Mounts do not propagate to
/// the host, but do propagate inside, as kubelet and containers require.
const INIT: &str = r#"
set -eu
read -r id rest < /proc/self/stat
ready=$1; shift
mount -n -t proc proc /proc
mount -n --make-rshared /
while [ $# -gt 0 ]; do
  case $1 in
    tmpfs) mount -n -t tmpfs -o mode=755,nosuid,nodev tmpfs "$2" ;;
    *) mount -n --bind "$1" "$2" ;;
  esac
  shift 2
done
echo "$id" > "$ready.new"; mv "$ready.new" "$ready"
while :; do sleep 3600 & wait; done
"#;
/// The search path inside. A root shell's PATH often lacks the second half.
const PATH: &str = "PATH=/usr/local/bin:/usr/bin:/bin:/usr/local/sbin:/usr/sbin:/sbin";
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The kernel needs a moment to kill a node with many pods.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// A mount that a sandbox sets up before its programs start.
#[derive(Debug, Clone)]
pub(crate) enum Mount {
    /// An empty file system in memory.
    Memory(&'static str),
    /// A folder or file of the host, at another path.
    Bind(PathBuf, &'static str),
}

/// Running namespaces that programs can be started in.
#[derive(Debug, Clone)]
pub(crate) struct Sandbox {
    /// The first process, by its PID on the host.
    init: ProcessId,
}

impl Sandbox {
    /// Starts the sandbox `name` in the network namespace of the file `netns`.
    pub(crate) async fn start(state: &StateDir, name: &'static str, netns: &Path, mounts: &[Mount]) -> Result<Self> {
        let pid_file = state.path().join(format!("{name}.init"));
        files::remove(&pid_file)?;
        let mut line = vec!["nsenter".to_owned(), format!("--net={}", netns.display())];
        line.extend(
            ["unshare", "--mount", "--propagation=private", "--pid", "--fork", "--kill-child=KILL"].map(str::to_owned),
        );
        line.extend(["sh", "-c", INIT, "init"].map(str::to_owned));
        line.push(pid_file.display().to_string());
        for mount in mounts {
            let (source, target) = match mount {
                Mount::Memory(target) => ("tmpfs".to_owned(), target),
                Mount::Bind(source, target) => (source.display().to_string(), target),
            };
            if !Path::new(target).exists() {
                files::create_dir(Path::new(target))?;
            }
            line.extend([source, (*target).to_owned()]);
        }
        let program = Program { name, line, dir: state.path().to_owned(), log: state.log(name) };
        // `unshare` stays outside, as the parent of the sandbox's first process.
        let outer = start_detached(&program, &state.pid_dir())?;
        let started = wait_for(START_TIMEOUT, "its first process", async || {
            if !outer.is_running() {
                return Ok(None);
            }
            let id = files::read(&pid_file).map_err(|error| error.to_string())?;
            id.trim().parse().ok().and_then(ProcessId::of).map(Some).ok_or(id)
        });
        match started.await {
            Ok(Some(init)) => Ok(Self { init }),
            Ok(None) => {
                bail!("start the sandbox {name}: {}", files::read(&state.log(name)).unwrap_or_default())
            }
            Err(error) => Err(error.context(format!("see {}", state.log(name).display()))),
        }
    }

    /// Finds the sandbox `name`; `None` if it is not running.
    pub(crate) fn find(state: &StateDir, name: &str) -> Option<Self> {
        // The outer process exits with the inner one, so while it runs, the PID in the second file is valid.
        ProcessId::from_pid_file(&state.pid_dir().join(name)).filter(|outer| outer.is_running())?;
        let id = files::read(&state.path().join(format!("{name}.init"))).ok()?;
        Some(Self { init: id.trim().parse().ok().and_then(ProcessId::of)? })
    }

    /// The command prefix that runs a program inside, in the folder `dir`.
    pub(crate) fn enter(&self, dir: &Path) -> Vec<String> {
        vec![
            "nsenter".to_owned(),
            format!("--target={}", self.init.pid),
            "--net".to_owned(),
            "--mount".to_owned(),
            "--pid".to_owned(),
            "env".to_owned(),
            // Not nsenter's `--wd`, which opens the folder before it enters.
            format!("--chdir={}", dir.display()),
            PATH.to_owned(),
        ]
    }

    /// A launcher for long-lived programs inside.
    pub(crate) fn launcher(&self, state: &StateDir) -> Launcher {
        Launcher::detached(state.pid_dir(), self.enter(state.path()))
    }

    /// Kills all processes in the sandbox `name`, if it runs, and waits until the kernel has removed them.
    pub(crate) async fn stop(state: &StateDir, name: &str) -> Result<()> {
        let Some(sandbox) = Self::find(state, name) else { return Ok(()) };
        sandbox.init.kill();
        let ended = wait_for(STOP_TIMEOUT, "the end of its processes", async || {
            if sandbox.init.is_running() { Err("running") } else { Ok(()) }
        });
        ended.await
    }
}

/// Kills every process in the network namespace of the file `netns`. This finds sandboxes whose PID files are lost.
pub(crate) async fn kill_all_in(netns: &Path) -> Result<()> {
    use std::os::unix::fs::MetadataExt as _;
    let Ok(kept) = std::fs::metadata(netns) else { return Ok(()) };
    let inside = || {
        let pids =
            files::entries(Path::new("/proc")).unwrap_or_default().into_iter().filter_map(|name| name.parse().ok());
        let of_this =
            |pid: &i32| std::fs::metadata(format!("/proc/{pid}/ns/net")).is_ok_and(|found| found.ino() == kept.ino());
        pids.filter(of_this).filter_map(ProcessId::of).collect::<Vec<_>>()
    };
    let gone = wait_for(STOP_TIMEOUT, "the end of all processes in the namespace", async || {
        let left = inside();
        left.iter().for_each(|process| process.kill());
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
    gone.await
}

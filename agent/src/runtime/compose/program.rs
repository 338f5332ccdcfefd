//! Runs the user's compose program: `docker compose`, a plugin of Docker, or `docker-compose`, its version 1.

use crate::runtime::client::cause_by_text;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::secrets;
use peat_agent_core::spec::{Compose, ProjectFile};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio::sync::OnceCell;
use tokio::time::timeout;

/// Variables of the agent that the program needs: to find programs and files.
const INHERITED: [&str; 3] = ["PATH", "HOME", "TMPDIR"];

/// Variables that Docker, Python, the shell or the loader take as settings of their own, besides `COMPOSE_*` and `LD_*`.
const RESERVED: [&str; 14] = [
    "BASH_ENV",
    "DOCKER_API_VERSION",
    "DOCKER_CERT_PATH",
    "DOCKER_CONFIG",
    "DOCKER_CONTEXT",
    "DOCKER_HOST",
    "DOCKER_TLS",
    "DOCKER_TLS_VERIFY",
    "HOME",
    "PATH",
    "PYTHONHOME",
    "PYTHONPATH",
    "PYTHONUSERBASE",
    "TMPDIR",
];

/// The longest output that is read, also from a file whose aliases multiply.
const OUTPUT_BYTES: u64 = 16 << 20;
/// How much of the messages is kept.
const MESSAGE_BYTES: usize = 16 << 10;
const MESSAGE_LINES: usize = 8;

/// How BuildKit and the classic builder report a failed step, also within `up`.
const BUILD_ERRORS: [&str; 2] = ["failed to solve", "returned a non-zero code"];

/// A command of compose.
#[derive(Debug)]
pub(super) struct Task {
    args: &'static [&'static str],
    timeout: Duration,
    /// The cause if the program ends with an error that [`cause_by_text`] does not know.
    cause: Cause,
}

impl Task {
    const fn new(args: &'static [&'static str], minutes: u64, cause: Cause) -> Self {
        Self { args, timeout: Duration::from_secs(60 * minutes), cause }
    }
}

// Every version of compose understands these arguments, so that nothing else depends on it. Version 1 refuses `--detach`
// beside `--no-start`, and can only pull images that are missing if their services are named.

/// Shows that the program works.
const VERSION: Task = Task::new(&["version"], 5, Cause::Unreachable);
/// Prints the file with its variables replaced.
pub(super) const CONFIG: Task = Task::new(&["config"], 5, Cause::InvalidSpec);
/// Pulls the images of services.
pub(super) const PULL: Task = Task::new(&["pull", "--quiet"], 60, Cause::ImageMissing);
/// Builds the images of services.
pub(super) const BUILD: Task = Task::new(&["build"], 60, Cause::Internal);
/// Creates, replaces and starts what is not as in the file.
pub(super) const UP: Task = Task::new(&["up", "--detach", "--remove-orphans"], 15, Cause::Internal);
/// Creates and replaces what is not as in the file, and starts nothing.
pub(super) const CREATE: Task = Task::new(&["up", "--no-start", "--remove-orphans"], 15, Cause::Internal);
/// Creates and starts what is missing of some services, in the order of their dependencies. `start` would also start the
/// jobs that they depend on.
pub(super) const REPAIR: Task = Task::new(&["up", "--detach", "--no-deps", "--no-recreate"], 15, Cause::Internal);
/// Replaces the containers of some services.
pub(super) const RECREATE: Task = Task::new(&["up", "--detach", "--no-deps", "--force-recreate"], 15, Cause::Internal);
/// Replaces all containers with new ones that have their anonymous volumes, and starts nothing.
pub(super) const REPLACE: Task = Task::new(&["up", "--no-start", "--force-recreate"], 15, Cause::Internal);
/// Stops services in the opposite order.
pub(super) const STOP: Task = Task::new(&["stop"], 15, Cause::Internal);
/// Stops and removes containers and networks. Volumes stay.
pub(super) const DOWN: Task = Task::new(&["down", "--remove-orphans"], 15, Cause::Internal);

/// A compose file for the program.
#[derive(Debug)]
pub(super) struct ComposeFile<'a> {
    pub(super) spec: &'a Compose,
    /// The name of the project.
    pub(super) name: String,
    /// The compose file and its overrides.
    pub(super) paths: Vec<PathBuf>,
    /// Relative paths in the file begin here.
    pub(super) folder: &'a Path,
}

/// The compose program of this machine.
#[derive(Debug)]
pub(super) struct Program {
    binary: Option<String>,
    /// Variables for the program.
    settings: Vec<(&'static str, OsString)>,
    /// The command that works, with its first arguments.
    found: OnceCell<String>,
}

impl Program {
    /// `binary`: None for the first one that works.
    pub(super) const fn new(binary: Option<String>, settings: Vec<(&'static str, OsString)>) -> Self {
        Self { binary, settings, found: OnceCell::const_new() }
    }

    /// Finds the compose command, and caches it once one works.
    pub(super) async fn find(&self) -> Result<&str, Failure> {
        Ok(self.found.get_or_try_init(|| self.first_working()).await?)
    }

    /// Tries each name of the compose command, and returns the first that reports its version.
    async fn first_working(&self) -> Result<String, Failure> {
        // Docker looks for the user's plugins in `DOCKER_CONFIG`, which `--docker-config` may have moved.
        let plugin = std::env::home_dir().map(|home| home.join(".docker/cli-plugins/docker-compose"));
        let plugin = plugin.as_deref().filter(|path| path.exists()).and_then(Path::to_str);
        let defaults = || [Some("docker compose"), plugin, Some("docker-compose")].into_iter().flatten().collect();
        let names = self.binary.as_deref().map_or_else(defaults, |name| vec![name]);
        let mut reasons = Vec::new();
        for name in names {
            let mut command = self.command(name);
            command.args(VERSION.args);
            match execute(command, &VERSION, &BTreeMap::new()).await {
                Ok(_) => return Ok(name.to_owned()),
                Err(failure) => reasons.push(format!("{name}: {failure}")),
            }
        }
        Err(Failure::new(Cause::Unreachable, format!("no compose program works: {}", reasons.join("; "))))
    }

    /// Runs a task for a file, and returns its output. `services`: all if empty.
    pub(super) async fn run(&self, task: &Task, file: &ComposeFile<'_>, services: &[&str]) -> Result<Vec<u8>, Failure> {
        let command = self.command_for(task, file, services).await?;
        execute(command, task, &file.spec.variables().0).await.map_err(|failure| {
            // A build prints the output of its steps, and a syntax error quotes the line, also that of an `env_file`.
            let may_quote = task.args == CONFIG.args
                || task.args == BUILD.args
                || BUILD_ERRORS.iter().any(|it| failure.message.contains(it));
            match failure.message.split_once(": ") {
                Some((task, output)) if may_quote && failure.cause != Cause::Timeout => Failure::new(
                    failure.cause,
                    secrets::with_output(&format!("{task} failed"), &without_values(output, file.spec)),
                ),
                Some(_) | None => failure,
            }
        })
    }

    /// The command that [`Program::run`] would run.
    pub(super) async fn command_for(
        &self,
        task: &Task,
        file: &ComposeFile<'_>,
        services: &[&str],
    ) -> Result<Command, Failure> {
        check_variables(&file.spec.env)?;
        let mut command = self.command(self.find().await?);
        command.args(["-p", &file.name]).args(file.paths.iter().flat_map(|path| [Path::new("-f"), path]));
        command.arg("--project-directory").arg(file.folder);
        command.args(task.args).args(services).envs(&file.spec.env);
        Ok(command)
    }

    fn command(&self, name: &str) -> Command {
        let mut words = name.split_whitespace();
        let mut command = Command::new(words.next().unwrap_or_default());
        // Not the other variables of the agent: a compose file could read its secrets.
        let inherited = INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        command.args(words).env_clear().envs(inherited).envs(self.settings.iter().cloned());
        command
    }
}

/// Runs a command with the timeout of its task, and returns its output. `env`: its variables, which may be secrets.
async fn execute(mut command: Command, task: &Task, env: &BTreeMap<String, String>) -> Result<Vec<u8>, Failure> {
    let failed = |cause, reason: &str| Failure::new(cause, format!("compose {}: {reason}", task.args.join(" ")));
    let broken = |error: std::io::Error| failed(Cause::Internal, &error.to_string());
    command.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut group = Group(command.spawn().map_err(broken)?);
    let stdout = group.0.stdout.take();
    let stderr = group.0.stderr.take();
    let ended = async { tokio::try_join!(read_start(stdout), read_end(stderr), group.0.wait()) };
    let Ok(ended) = timeout(task.timeout, ended).await else {
        return Err(failed(Cause::Timeout, &format!("killed after {} s", task.timeout.as_secs())));
    };
    let (output, messages, status) = ended.map_err(broken)?;
    if status.success() {
        return Ok(output);
    }
    let message = last_lines(&String::from_utf8_lossy(&messages), env);
    // Without an exit code it was killed, which says nothing about the project.
    let unknown = if status.code().is_some() { task.cause } else { Cause::Internal };
    // Compose has the same exit code for all causes. A file that it refuses may have any words.
    let known = if task.args != CONFIG.args { cause_by_text(&message) } else { None };
    Err(failed(known.unwrap_or(unknown), if message.is_empty() { "failed without a message" } else { &message }))
}

/// Kills the program with all that it has started, unless it has ended.
struct Group(Child);

impl Drop for Group {
    fn drop(&mut self) {
        // A child that was waited for has no id, so that no other process can be hit.
        if let Some(id) = self.0.id().and_then(|id| i32::try_from(id).ok()) {
            let _ = killpg(Pid::from_raw(id), Signal::SIGKILL);
        }
    }
}

async fn read_start(reader: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(reader) = reader {
        reader.take(OUTPUT_BYTES).read_to_end(&mut bytes).await?;
    }
    Ok(bytes)
}

async fn read_end(reader: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(mut reader) = reader {
        while reader.read_buf(&mut bytes).await? > 0 {
            bytes.drain(..bytes.len().saturating_sub(MESSAGE_BYTES));
        }
    }
    Ok(bytes)
}

/// Refuses variables that would change the program instead of the compose file.
fn check_variables(env: &BTreeMap<String, String>) -> Result<(), Failure> {
    let refused =
        |name: &str, reason: &str| Err(Failure::new(Cause::InvalidSpec, format!("compose.env: {name:?} {reason}")));
    for (name, value) in env {
        if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
            return refused(name, "is not a valid environment variable: '=' in a name and NUL cannot be used");
        }
        let is_setting = name.starts_with("COMPOSE_") && name != "COMPOSE_PROFILES" || name.starts_with("LD_");
        if is_setting || RESERVED.contains(&name.as_str()) {
            return refused(name, "is a setting of the compose program; choose another name");
        }
    }
    Ok(())
}

/// Replaces what follows a `=` in the files of a project. The syntax error of an `env_file` quotes that.
fn without_values(output: &str, spec: &Compose) -> String {
    let contents = spec.files.values().filter_map(ProjectFile::content).filter_map(|it| String::from_utf8(it).ok());
    contents.fold(output.to_owned(), |output, content| {
        let pairs = content.lines().filter_map(|line| line.trim().trim_start_matches("export ").split_once('='));
        let values = pairs
            .filter(|(name, _)| is_variable_name(name))
            .map(|(name, it)| (name.to_owned(), it.trim_matches(['"', '\'']).to_owned()));
        secrets::redact(&output, &values.collect())
    })
}

/// Whether the text before a `=` can be the name of an environment variable, so that the rest may be a secret.
fn is_variable_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
}

/// The last lines of the messages, with the names of variables in place of their values, which may be secrets.
fn last_lines(messages: &str, env: &BTreeMap<String, String>) -> String {
    let messages = secrets::redact(messages, env);
    let lines: Vec<_> = messages.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
    lines[lines.len().saturating_sub(MESSAGE_LINES)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    /// A compose program in a shell. It is in a folder that is removed with the first value.
    fn script(text: &str) -> (tempfile::TempDir, Program) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("docker");
        let script =
            format!("#!/bin/sh\ncd {}\ntest \"$1 $2\" = 'compose version' && exit\n{text}\n", folder.path().display());
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o700)).unwrap();
        let name = format!("{} compose", path.display());
        (folder, Program::new(Some(name), vec![("DOCKER_HOST", "unix:///there/is/none".into())]))
    }

    async fn run(program: &Program, task: &Task, env: BTreeMap<String, String>) -> Result<Vec<u8>, Failure> {
        let spec = Compose { env, ..Compose::default() };
        let file = ComposeFile {
            spec: &spec,
            name: "shop".to_owned(),
            paths: vec!["/shop/compose.yaml".into()],
            folder: Path::new("/shop"),
        };
        program.run(task, &file, &["web"]).await
    }

    fn env(name: &str, value: &str) -> BTreeMap<String, String> {
        BTreeMap::from([(name.to_owned(), value.to_owned())])
    }

    #[tokio::test]
    async fn a_program_over_its_deadline_is_killed_with_its_children() {
        let (folder, program) = script("sleep 1000 & echo $! > child; wait");
        let task = Task { timeout: Duration::from_millis(500), ..CONFIG };
        let failure = run(&program, &task, BTreeMap::new()).await.unwrap_err();
        assert_eq!(failure.cause, Cause::Timeout, "{failure}");

        let child = std::fs::read_to_string(folder.path().join("child")).unwrap();
        let stat = format!("/proc/{}/stat", child.trim());
        // A zombie has ended, even if nothing waits for it.
        let is_running = || std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z "));
        let ended = async {
            while is_running() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), ended).await.unwrap();
    }

    #[tokio::test]
    async fn the_program_gets_the_project_before_the_command() {
        let (_folder, program) = script("echo \"$*\"; echo $DOCKER_HOST");
        let expected = "compose -p shop -f /shop/compose.yaml --project-directory /shop up --detach --remove-orphans web\n\
                        unix:///there/is/none\n";
        assert_eq!(run(&program, &UP, BTreeMap::new()).await.unwrap(), expected.as_bytes());
    }

    #[tokio::test]
    async fn variables_reach_the_program_as_they_are() {
        let value = "a\nB=c $HOME \"'`id`";
        let (_folder, program) = script("printf %s \"$A\"");
        assert_eq!(run(&program, &CONFIG, env("A", value)).await.unwrap(), value.as_bytes());
    }

    #[tokio::test]
    async fn a_failure_has_the_last_messages_without_the_values_of_variables() {
        let (_folder, program) = script("seq 20000 >&2; echo \"cannot use $A\" >&2; exit 1");
        let failure = run(&program, &CONFIG, env("A", "hunter2\nhunter3")).await.unwrap_err();
        assert_eq!(failure.cause, Cause::InvalidSpec);
        assert!(failure.message.ends_with("\n20000\ncannot use ${A}\n${A}"), "{failure}");
        assert!(!failure.message.contains("19000"), "{failure}");
    }

    #[tokio::test]
    async fn a_program_that_was_killed_says_nothing_about_the_file() {
        let (_folder, program) = script("kill -KILL $$");
        assert_eq!(run(&program, &CONFIG, BTreeMap::new()).await.unwrap_err().cause, Cause::Internal);
    }

    #[test]
    fn variables_that_are_settings_of_the_program_are_refused() {
        for name in
            ["COMPOSE_FILE", "COMPOSE_PROJECT_NAME", "DOCKER_HOST", "PATH", "LD_PRELOAD", "PATH=/tmp", "", "A\0"]
        {
            assert_eq!(check_variables(&env(name, "x")).unwrap_err().cause, Cause::InvalidSpec, "{name:?}");
        }
        for name in ["COMPOSE_PROFILES", "DOCKER_TAG", "PYTHON_VERSION", "Path"] {
            assert_eq!(check_variables(&env(name, "x\n$y")), Ok(()), "{name}");
        }
    }

    #[test]
    fn causes_are_found_in_messages_of_docker() {
        for (message, expected) in [
            ("Error starting userland proxy: listen tcp4 0.0.0.0:80: bind: address already in use", Cause::PortInUse),
            ("endpoint a_web_1 (7b21): Bind for 127.0.0.1:80 failed: port is already allocated", Cause::PortInUse),
            (
                "Conflict. The container name \"/web\" is already in use by container \"fcf2\". You have to remove (or \
                 rename) that container to be able to reuse that name.",
                Cause::Conflict,
            ),
            ("failed to register layer: write /bin/a: no space left on device", Cause::NoSpace),
        ] {
            assert_eq!(cause_by_text(message), Some(expected), "{message}");
        }
        assert_eq!(cause_by_text("Unsupported config option for services.a: 'report'"), None);
    }
}

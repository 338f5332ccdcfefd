//! Processes that end with their test, and a mesh whose link a test cuts.

use peat_test_kit::node::{KEY, Node, admin_get};
use peat_test_kit::port::free_address;
use peat_test_kit::shell::Shell;
use peat_test_kit::{program, wait_for};
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use tempfile::TempDir;

/// A process with a folder of its own. Its log is printed if the test fails.
pub(crate) struct Process {
    pub(crate) folder: TempDir,
    child: Option<Child>,
    /// The signal that ends it at once.
    pub(crate) fatal_signal: &'static str,
}

impl Process {
    pub(crate) fn new() -> Self {
        Self { folder: tempfile::tempdir().unwrap(), child: None, fatal_signal: "KILL" }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        std::fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    pub(crate) fn spawn(&mut self, command: &mut Command) {
        assert!(self.child.is_none(), "already running");
        let log = File::options().create(true).append(true).open(self.path("log")).unwrap();
        command.current_dir(self.folder.path()).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.child = Some(command.spawn().unwrap());
    }

    pub(crate) fn signal(&self, signal: &str) {
        if let Some(child) = &self.child {
            Command::new("sh").args(["-c", &format!("kill -{signal} {}", child.id())]).status().unwrap();
        }
    }

    /// Returns the exit code.
    pub(crate) fn wait(&mut self) -> Option<i32> {
        self.child.take()?.wait().unwrap().code()
    }

    pub(crate) fn end(&mut self, signal: &str) -> Option<i32> {
        self.signal(signal);
        self.wait()
    }

    pub(crate) fn kill(&mut self) {
        self.end(self.fatal_signal);
    }

    /// In bytes.
    pub(crate) fn peak_memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.as_ref().unwrap().id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.path("log")).unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- {}\n{}", self.folder.path().display(), lines[lines.len().saturating_sub(25)..].join("\n"));
        }
    }
}

pub(crate) async fn wait_for_port(address: SocketAddr) {
    wait_for("a listener", async || tokio::net::TcpStream::connect(address).await).await;
}

pub(crate) struct Bridge {
    pub(crate) process: Process,
    pub(crate) api: String,
    admin: SocketAddr,
    flags: Vec<String>,
    /// Environment variables of later starts.
    pub(crate) environment: Vec<(&'static str, PathBuf)>,
}

impl Bridge {
    /// Starts a bridge, and returns when all its routes work.
    pub(crate) async fn ready(node: &Node, config: &str) -> Self {
        let bridge = Self::spawned(&node.api_url(), config, &[]);
        bridge.wait_until_ready().await;
        bridge
    }

    /// An empty `config` makes no file.
    pub(crate) fn spawned(api: &str, config: &str, flags: &[&str]) -> Self {
        let flags = flags.iter().map(ToString::to_string).collect();
        let mut bridge = Self {
            process: Process::new(),
            api: api.to_owned(),
            admin: free_address(),
            flags,
            environment: Vec::new(),
        };
        if !config.is_empty() {
            bridge.process.write("config.yaml", config);
        }
        bridge.spawn();
        bridge
    }

    fn command(&self) -> Command {
        self.with_environment(Command::new(program("peat-bridge")))
    }

    /// A shell in which `peat-bridge` has the same configuration.
    pub(crate) fn shell(&self) -> Shell {
        let mut bash = self.with_environment(Command::new("/bin/bash"));
        Shell::start(bash.env("PATH", program("peat-bridge").with_file_name("")))
    }

    fn with_environment(&self, mut command: Command) -> Command {
        let config = self.process.path("config.yaml");
        command
            .env_clear()
            .envs(self.environment.clone())
            .env("PEAT_NODE_API", &self.api)
            .envs(Path::exists(&config).then_some(("PEAT_BRIDGE_CONFIG", config)));
        command
    }

    pub(crate) fn spawn(&mut self) {
        let mut command = self.command();
        self.process.spawn(command.args(["--admin-listen", &self.admin.to_string()]).args(&self.flags));
    }

    /// Edits the configuration of a bridge that is stopped, and starts it.
    pub(crate) fn spawn_with(&mut self, text: &str, replacement: &str) {
        let config = std::fs::read_to_string(self.process.path("config.yaml")).unwrap();
        self.process.write("config.yaml", &config.replace(text, replacement));
        self.spawn();
    }

    pub(crate) fn kill_and_spawn(&mut self) {
        self.process.kill();
        self.spawn();
    }

    /// Runs a subcommand with the same configuration.
    pub(crate) fn try_run(&self, args: &[&str]) -> Output {
        self.command().args(args).output().unwrap()
    }

    pub(crate) fn run(&self, args: &[&str]) -> String {
        peat_test_kit::run(self.command().args(args))
    }

    /// Repeats a subcommand until it succeeds.
    pub(crate) async fn run_when_possible(&self, args: &[&str]) {
        wait_for(args[0], async || Some(self.try_run(args)).filter(|it| it.status.success()).ok_or("refused")).await;
    }

    pub(crate) async fn wait_until_ready(&self) {
        self.wait_for_readiness("200 OK").await;
    }

    /// Waits until the answer of `/readyz` has `text`.
    pub(crate) async fn wait_for_readiness(&self, text: &str) {
        wait_for(text, async || {
            let answer = admin_get(self.admin, "/readyz").await.unwrap_or_default();
            if answer.contains(text) { Ok(()) } else { Err(answer) }
        })
        .await;
    }

    pub(crate) const fn admin(&self) -> SocketAddr {
        self.admin
    }

    pub(crate) async fn metric(&self, name: &str, route: &str) -> u64 {
        let start = format!("peat_bridge_{name}{{route=\"{route}\"}} ");
        wait_for(&start, async || {
            let text = admin_get(self.admin, "/metrics").await.unwrap_or_default();
            let value = text.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok());
            value.ok_or(text)
        })
        .await
    }

    pub(crate) async fn wait_for_metric(&self, name: &str, route: &str, expected: u64) {
        wait_for(&format!("{name} of {route} to be {expected}"), async || {
            let value = self.metric(name, route).await;
            if value == expected { Ok(()) } else { Err(value) }
        })
        .await;
    }
}

/// A node of a mesh with a shared key.
pub(crate) async fn node(peer: Option<&Node>, flags: &[&str]) -> Node {
    let mut node = Node::prepare(&["--shared-key", KEY]);
    node.add_flags(flags);
    if let Some(peer) = peer {
        node.add_flags(&["--peer", &peer.address()]);
    }
    node.start(&[]).await;
    node
}

pub(crate) async fn cut(node: &Node) {
    node.client().stop_sync(Default::default()).await.unwrap();
}

pub(crate) async fn restore(node: &Node) {
    node.client().start_sync(Default::default()).await.unwrap();
}

pub(crate) async fn kill_and_start(node: &mut Node) {
    node.kill();
    node.start(&[]).await;
}

/// Waits until `read` gives `expected`.
pub(crate) async fn wait_for_equal<T: PartialEq<E> + std::fmt::Debug, E>(
    what: &str,
    expected: E,
    mut read: impl AsyncFnMut() -> T,
) {
    wait_for(what, async || {
        let found = read().await;
        if found == expected { Ok(()) } else { Err(format!("{found:?}").chars().take(2000).collect::<String>()) }
    })
    .await;
}

/// The ids of the batches of a stream.
pub(crate) async fn batches(node: &Node, stream: &str) -> Vec<String> {
    let ids = node.list(&format!("peat.bridge.stream.{stream}")).await;
    ids.into_iter().filter(|id| id.split(':').nth(3).is_some_and(|slot| slot.parse::<u32>().is_ok())).collect()
}

/// Waits until a stream has no batch left.
pub(crate) async fn wait_until_freed(node: &Node, stream: &str) {
    wait_for_equal("the deletes of all batches", Vec::<String>::new(), async || batches(node, stream).await).await;
}

//! A real `peat-node` process that tests can kill and restart.

mod calls;
pub mod network;
mod strace;

pub use calls::put;

use crate::cgroup::MemoryGroup;
use crate::port::Port;
use crate::{program, run};
use connectrpc::client::SharedHttp2Connection;
use peat_proto::sidecar::peat::sidecar::v1::{GetStatusRequest, NodePhase, PeatSidecarClient};
use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub type Client = PeatSidecarClient<SharedHttp2Connection>;

/// The mesh key of the tests: 32 bytes in base64.
pub const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// Another key: 32 bytes of `*`.
pub const OTHER_KEY: &str = "KioqKioqKioqKioqKioqKioqKioqKioqKioqKioqKio=";

/// How long a test waits for a condition, on a busy machine too.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A node with a data folder, key and port of its own. Dropping it kills the process and removes the folder.
pub struct Node {
    dir: TempDir,
    program: PathBuf,
    args: Vec<String>,
    child: Option<Child>,
    /// Size of a separate disk for the data folder, in the format of `mount`.
    disk: Option<&'static str>,
    /// A process whose network namespace the node joins.
    network: Option<u32>,
    /// A replacement for the system's resolv.conf. Needs `network`.
    resolver: Option<PathBuf>,
    group: Option<MemoryGroup>,
    /// libfaketime; see [`Node::with_clock`].
    clock: Option<PathBuf>,
    /// Further environment variables.
    variables: Vec<(String, String)>,
    /// Fail point at which the store of the next process kills it.
    pub fail_at: Option<&'static str>,
    /// Fail point at which the store of the next process waits, with a colon and milliseconds.
    pub slow_at: Option<&'static str>,
    pub id: String,
    pub port: u16,
    _reserved: Port,
}

/// Mounts a tmpfs of the size `$0` at `$1` in its own namespace, then runs the other arguments.
const ON_DISK: &str = r#"mount -t tmpfs -o size="$0" tmpfs "$1" && shift && exec "$@""#;

/// Mounts the file `$0` over resolv.conf in its own namespace, then runs the other arguments.
const WITH_RESOLVER: &str = r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#;

/// Joins the control group `$0`, then runs the other arguments.
const IN_GROUP: &str = r#"echo $$ >"$0/cgroup.procs" && exec "$@""#;

impl Node {
    /// Creates the folder, key and port of a node, and does not start it.
    pub fn prepare(args: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let id = run(peat_node(&["id", "--data-dir"]).arg(dir.path().join("data"))).trim().to_owned();
        let port = Port::reserve();
        Self {
            dir,
            program: program("peat-node"),
            args: args.iter().map(ToString::to_string).collect(),
            child: None,
            disk: None,
            network: None,
            resolver: None,
            group: None,
            clock: None,
            variables: Vec::new(),
            fail_at: None,
            slow_at: None,
            id,
            port: port.number,
            _reserved: port,
        }
    }

    /// Prepares a node and starts it.
    pub async fn started(args: &[&str]) -> Self {
        let mut node = Self::prepare(args);
        node.start(&[]).await;
        node
    }

    /// Like [`Node::prepare`], with the data on a small disk that exists as long as the process.
    pub fn prepare_on_disk(args: &[&str], size: &'static str) -> Self {
        let mut node = Self::prepare(args);
        node.disk = Some(size);
        node
    }

    /// Lets later starts and [`Node::command`] use another binary, such as that of an earlier release.
    pub fn with_program(&mut self, program: &Path) {
        self.program = program.to_owned();
    }

    /// Like [`peat_node`], with the binary of this node.
    pub fn command(&self, args: &[&str]) -> Command {
        isolated(&self.program, args)
    }

    /// Lets later starts join the network and user namespaces of another process.
    pub fn in_network_of(&mut self, process: u32) {
        self.network = Some(process);
    }

    /// Lets later starts run in this group, and in no namespace of their own.
    pub fn in_group(&mut self, group: MemoryGroup) {
        self.group = Some(group);
    }

    /// Lets later starts use this resolv.conf. Needs [`Node::in_network_of`].
    pub fn with_resolver(&mut self, file: &Path) {
        self.resolver = Some(file.to_owned());
    }

    /// Gives later starts a wall clock that [`Node::set_clock`] sets, also while the node runs. `library` is
    /// libfaketime. Monotonic clocks are not affected.
    pub fn with_clock(&mut self, library: &Path) {
        self.clock = Some(library.to_owned());
        self.set_clock("+0");
    }

    /// Lets later starts have these variables set but empty, as compose files and charts may leave them.
    pub fn with_empty(&mut self, variables: Vec<String>) {
        self.variables = variables.into_iter().map(|name| (name, String::new())).collect();
    }

    /// Lets later starts have this environment variable.
    pub fn with_variable(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Sets the offset of the wall clock from the real one, such as `-1h` or `+365d`.
    pub fn set_clock(&self, offset: &str) {
        let next = self.dir().join("clock.next");
        std::fs::write(&next, offset).unwrap();
        // Atomically: the process reads the file at each look at the clock.
        std::fs::rename(next, self.dir().join("clock")).unwrap();
    }

    /// Environment variables for libfaketime, which give a process the clock of this node.
    pub fn clock_env(&self) -> Vec<(&'static str, PathBuf)> {
        let Some(library) = &self.clock else { return Vec::new() };
        let on = || PathBuf::from("1");
        vec![
            ("LD_PRELOAD", library.clone()),
            ("FAKETIME_TIMESTAMP_FILE", self.dir().join("clock")),
            ("FAKETIME_NO_CACHE", on()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", on()),
            ("NO_FAKE_STAT", on()),
        ]
    }

    /// Adds flags for later starts.
    pub fn add_flags(&mut self, args: &[&str]) {
        self.args.extend(args.iter().map(ToString::to_string));
    }

    /// The data folder on the small disk, which only the mount namespace of the process has.
    pub fn data_on_disk(&self) -> PathBuf {
        let data = self.dir.path().join("data");
        Path::new("/proc").join(self.pid().to_string()).join("root").join(data.strip_prefix("/").unwrap())
    }

    /// The command that runs the program, in its own namespaces if it needs any. They need no root, only a kernel that
    /// allows user namespaces.
    fn launcher(&self) -> Command {
        if let Some(group) = &self.group {
            let mut command = isolated(Path::new("/bin/sh"), &["-c", IN_GROUP]);
            command.arg(group.path()).arg(&self.program);
            return command;
        }
        if let Some(process) = self.network {
            let mut command = within(process);
            if let Some(file) = &self.resolver {
                command.args(["unshare", "--mount", "--", "sh", "-c", WITH_RESOLVER]).arg(file);
            }
            command.arg(&self.program);
            return command;
        }
        let Some(size) = self.disk else { return self.command(&[]) };
        let mut command = Command::new("unshare");
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("RUST_BACKTRACE", "0");
        command.args(["--mount", "--map-root-user", "--", "sh", "-c", ON_DISK, size]);
        command.arg(self.dir.path().join("data")).arg(&self.program);
        command
    }

    /// `id@host:port`, for another node's `--peer`.
    pub fn address(&self) -> String {
        format!("{}@127.0.0.1:{}", self.id, self.port)
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The data folder.
    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Starts the process and returns at once.
    pub fn spawn(&mut self, more: &[&str]) {
        assert!(self.child.is_none(), "already running");
        let log = std::fs::OpenOptions::new().create(true).append(true).open(self.dir.path().join("log")).unwrap();
        let child = self
            .launcher()
            .envs(self.fail_at.map(|place| ("PEAT_FAIL_AT", place)))
            .envs(self.slow_at.map(|place| ("PEAT_SLOW_AT", place)))
            // With a single asynchronous thread, any blocking read or write on it delays all calls.
            .envs(self.slow_at.map(|_| ("TOKIO_WORKER_THREADS", "1")))
            .envs(self.clock_env())
            .envs(self.variables.iter().cloned())
            .arg("--data-dir")
            .arg(self.dir.path().join("data"))
            .arg("--listen")
            .arg(self.api_url())
            .arg("--iroh-udp-port")
            .arg(self.port.to_string())
            .args(&self.args)
            .args(more)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.child = Some(child);
    }

    /// Starts the process and returns when its API answers.
    pub async fn start(&mut self, more: &[&str]) {
        self.spawn(more);
        wait_for("the API to answer", || async {
            match self.client().get_status(GetStatusRequest::default()).await {
                Ok(status) => (status.view().phase.to_i32() > NodePhase::NODE_PHASE_INITIALIZING as i32).then_some(()),
                Err(_) => None,
            }
        })
        .await;
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
            self.forget_clock(child.id());
        }
    }

    /// Removes the shared memory that libfaketime leaves behind for a killed process.
    fn forget_clock(&self, process: u32) {
        for name in self.clock.iter().flat_map(|_| ["faketime_shm_", "sem.faketime_sem_"]) {
            // It does not exist if the process ended by itself.
            let _ = std::fs::remove_file(format!("/dev/shm/{name}{process}"));
        }
    }

    /// The value of a line in `/proc/PID/status`, such as `VmRSS:`, in KiB.
    pub fn memory(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap()
    }

    /// Sends a signal by the name that `kill` uses. After `STOP` this returns once all threads are stopped.
    pub fn signal(&self, name: &str) {
        run(Command::new("kill").args(["-s", name, &self.pid().to_string()]));
        let end = Instant::now() + TIMEOUT;
        while name == "STOP" && !self.is_stopped() {
            assert!(Instant::now() < end, "waited {TIMEOUT:?} for the process to stop");
            std::thread::yield_now();
        }
    }

    /// Whether all threads are stopped. On a busy machine some run on for a while after the signal.
    fn is_stopped(&self) -> bool {
        let mut threads = std::fs::read_dir(format!("/proc/{}/task", self.pid())).unwrap();
        threads.all(|thread| {
            let stat = std::fs::read_to_string(thread.unwrap().path().join("stat")).unwrap_or_default();
            // The state follows the name, which is in parentheses.
            stat.rsplit_once(')').is_none_or(|(_, rest)| rest.starts_with(" T"))
        })
    }

    /// Stops the node with SIGTERM, and checks that it exits in order.
    pub async fn shut_down(&mut self) {
        self.signal("TERM");
        assert_eq!(self.wait_for_exit().await, Some(0), "exit code after SIGTERM");
    }

    /// Waits until the process ends by itself. Returns its exit code, or none if a signal ended it.
    pub async fn wait_for_exit(&mut self) -> Option<i32> {
        let child = std::sync::Mutex::new(self.child.take().unwrap());
        let gone = || async { child.lock().unwrap().try_wait().unwrap() };
        wait_for("the node to end", gone).await.code()
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    /// The exit code if the process has ended, -1 if a signal ended it.
    pub fn exited(&mut self) -> Option<i32> {
        self.child.as_mut()?.try_wait().unwrap().map(|status| status.code().unwrap_or(-1))
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// The Unix socket of the API.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join("peat.sock")
    }

    /// The URL of [`Node::socket`], for `--api`.
    pub fn api_url(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// The address of the API's TCP listener, from the log. Needs `--listen tcp://…`.
    pub fn api_address(&self) -> SocketAddr {
        let log = self.log();
        let last_start = log.lines().rev().find_map(|line| line.split("Tcp(").nth(1));
        last_start.and_then(|rest| rest.split(')').next()).unwrap().parse().unwrap()
    }
}

/// The `peat-node` program with an empty environment and no input.
pub fn peat_node(args: &[&str]) -> Command {
    isolated(&program("peat-node"), args)
}

fn isolated(program: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("RUST_BACKTRACE", "0").args(args).stdin(Stdio::null());
    command
}

/// Sends GET to a path of the admin port. Returns the whole HTTP response, or none if the node does not answer.
pub async fn admin_get(admin: SocketAddr, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(admin).await.ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await.ok()?;
    Some(text)
}

/// A command that runs its arguments in the network and user namespaces of a process.
pub fn within(process: u32) -> Command {
    let mut command = Command::new("nsenter");
    command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("RUST_BACKTRACE", "0");
    command.args(["--target", &process.to_string(), "--user", "--net", "--preserve-credentials", "--"]);
    command
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let tail: Vec<&str> = log.lines().rev().take(40).collect();
            eprintln!("last lines of node {}:", &self.id[..10]);
            tail.into_iter().rev().for_each(|line| eprintln!("  {line}"));
        }
    }
}

/// Polls `ask` until it returns a value, for at most [`TIMEOUT`].
pub async fn wait_for<T, F: Future<Output = Option<T>>>(what: &str, ask: impl Fn() -> F) -> T {
    wait_every(Duration::from_millis(20), what, ask).await
}

/// Polls until a condition holds, for at most [`TIMEOUT`].
pub async fn wait_until(what: &str, holds: impl AsyncFn() -> bool) {
    wait_for(what, || async { holds().await.then_some(()) }).await;
}

/// Like [`wait_for`], with a longer pause, for questions that cost the nodes much.
pub async fn wait_every<T, F: Future<Output = Option<T>>>(pause: Duration, what: &str, ask: impl Fn() -> F) -> T {
    let start = Instant::now();
    loop {
        if let Some(answer) = ask().await {
            return answer;
        }
        assert!(start.elapsed() < TIMEOUT, "waited {TIMEOUT:?} for {what}");
        // Questions take processor time from the nodes, so a long wait asks less often.
        tokio::time::sleep(pause.max((start.elapsed() / 10).min(Duration::from_millis(200)))).await;
    }
}

/// Checks for a while that something does not happen.
pub async fn never_for(time: Duration, what: &str, happened: impl AsyncFn() -> bool) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        assert!(!happened().await, "{what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

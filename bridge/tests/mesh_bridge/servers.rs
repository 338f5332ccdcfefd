//! Real servers on ports of their own. Each constructor returns none if the test is skipped.

use crate::harness::{Process, wait_for_port};
use peat_cluster::packages::NATS;
use peat_cluster::{apt, or_skip};
use peat_test_kit::port::free_address;
use peat_test_kit::{run, wait_for};
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

/// A server that keeps its data and its port when it is started again.
pub(crate) struct Server {
    pub(crate) process: Process,
    pub(crate) address: SocketAddr,
    command: Command,
}

impl Server {
    async fn started(process: Process, address: SocketAddr, command: Command) -> Self {
        let mut server = Self { process, address, command };
        server.start().await;
        server
    }

    pub(crate) async fn start(&mut self) {
        self.process.spawn(&mut self.command);
        wait_for_port(self.address).await;
    }

    /// Lets it save its data first.
    pub(crate) async fn restart(&mut self) {
        self.process.end("TERM");
        self.start().await;
    }
}

/// `settings` follow its listener.
pub(crate) async fn mosquitto(settings: &str) -> Option<Server> {
    let mut command = Command::new(or_skip(apt::tool("mosquitto").await)?);
    let process = Process::new();
    let address = free_address();
    let usual = "user root\nallow_anonymous true\npersistence true\nmax_queued_messages 0";
    command
        .arg("-c")
        .arg(process.write("mosquitto.conf", &format!("{usual}\nlistener {} 127.0.0.1\n{settings}\n", address.port())));
    Some(Server::started(process, address, command).await)
}

pub(crate) async fn nats(flags: &[&str]) -> Option<Server> {
    let mut command = Command::new(or_skip(NATS.ensure().await)?.join("nats-server"));
    let address = free_address();
    command
        .args(["--addr=127.0.0.1", &format!("--port={}", address.port()), "--jetstream", "--store_dir=."])
        .args(flags);
    Some(Server::started(Process::new(), address, command).await)
}

pub(crate) async fn prometheus(config: &str) -> Option<Server> {
    prometheus_with(config, &[]).await
}

pub(crate) async fn prometheus_with(config: &str, flags: &[&str]) -> Option<Server> {
    let mut command = Command::new(or_skip(apt::tool("promtool").await)?.with_file_name("prometheus"));
    let process = Process::new();
    let address = free_address();
    command.args(flags).arg("--config.file").arg(process.write("prometheus.yaml", config));
    command.args([
        "--storage.tsdb.path=data",
        "--web.enable-remote-write-receiver",
        &format!("--web.listen-address={address}"),
    ]);
    Some(Server::started(process, address, command).await)
}

/// The user `nobody`, because PostgreSQL refuses root.
const NOBODY: u32 = 65_534;

pub(crate) struct Postgres(pub(crate) Server);

impl Postgres {
    pub(crate) async fn start() -> Option<Self> {
        Self::with_files(&[]).await
    }

    /// Adds texts to files of its data directory, such as `postgresql.conf`.
    pub(crate) async fn with_files(files: &[(&str, &str)]) -> Option<Self> {
        or_skip(apt::tool("pg_ctlcluster").await)?;
        let versions = std::fs::read_dir("/usr/lib/postgresql").unwrap().map(|entry| entry.unwrap().path());
        let programs =
            std::env::var_os("PEAT_POSTGRES").map(PathBuf::from).or_else(|| versions.max()).unwrap().join("bin");
        let mut process = Process::new();
        // Its children end with it only on this signal. It saves nothing first.
        process.fatal_signal = "QUIT";
        let owner = (process.folder.path().metadata().unwrap().uid() == 0).then_some(NOBODY);
        chown(process.folder.path(), owner, None).unwrap();
        let command = |name: &str| {
            let mut command = Command::new(programs.join(name));
            command.current_dir(process.folder.path()).env_clear().args(["-D", "data"]);
            if let Some(owner) = owner {
                command.uid(owner);
            }
            command
        };
        run(command("initdb").args([
            "--no-sync",
            "--username=postgres",
            "--encoding=UTF8",
            "--locale=C",
            "--auth=trust",
        ]));
        for (name, text) in files {
            let path = process.path("data").join(name);
            std::fs::write(&path, format!("{text}\n{}", std::fs::read_to_string(&path).unwrap_or_default())).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
            chown(&path, owner, None).unwrap();
        }
        let address = free_address();
        let mut server = command("postgres");
        server.args(["-h", "127.0.0.1", "-k", "", "-F", "-p", &address.port().to_string(), "-c", "wal_level=logical"]);
        server.args([
            "-c",
            "shared_buffers=16MB",
            "-c",
            "dynamic_shared_memory_type=mmap",
            "-c",
            "TimeZone=Asia/Tokyo",
        ]);
        let postgres = Self(Server::started(process, address, server).await);
        postgres.connect().await;
        Some(postgres)
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://postgres@{}/postgres", self.0.address)
    }

    pub(crate) async fn connect(&self) -> Client {
        let url = self.url();
        let (client, connection) = wait_for("PostgreSQL", async || tokio_postgres::connect(&url, NoTls).await).await;
        tokio::spawn(connection);
        client
    }

    /// The rows of `statements`, each with its values joined by `|`.
    pub(crate) async fn sql(&self, statements: &str) -> Vec<String> {
        let answers = self.connect().await.simple_query(statements).await.unwrap();
        let text = |answer| match answer {
            SimpleQueryMessage::Row(row) => {
                Some((0..row.len()).map(|index| row.get(index).unwrap_or("NULL")).collect::<Vec<_>>().join("|"))
            }
            _ => None,
        };
        answers.into_iter().filter_map(text).collect()
    }

    pub(crate) async fn kill_and_start(&mut self) {
        self.0.process.kill();
        self.0.start().await;
    }
}

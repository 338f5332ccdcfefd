//! The API of the agent, over real sockets with real certificates.
#![allow(clippy::unwrap_used, missing_docs, unreachable_pub, reason = "a test suite")]

mod access;
mod contract;
mod program;
mod registration;
mod released;
mod scheduler;

use clap::Parser;
use peat_agent::api::{Api, Identity, Listeners};
use peat_agent::config::Config;
use peat_agent::manager::{self, Manager, Runtimes};
use peat_agent::metrics::Metrics;
use peat_agent::store::Store;
use peat_agent_core::spec::Kind;
use peat_fake_runtime::Fake;
use peat_test_kit::{agent::Client, pki::Authority};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// For everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Parser)]
struct Flags {
    #[command(flatten)]
    config: Config,
}

/// An agent whose containers are in memory.
struct Agent {
    folder: tempfile::TempDir,
    authority: Authority,
    address: SocketAddr,
    runtime: Fake,
    manager: Arc<Manager>,
    metrics: Arc<Metrics>,
    api: Api,
}

impl Agent {
    async fn start(flags: &[&str]) -> Self {
        let (folder, authority, runtime) = (tempfile::tempdir().unwrap(), Authority::new("authority"), Fake::new());
        let identity = authority.issue("");
        let file = |name: &str, content: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, content).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let files = [
            ("--tls-cert", file("agent.crt", &identity.chain)),
            ("--tls-key", file("agent.key", &identity.key)),
            ("--tls-ca", file("ca.crt", &authority.pem())),
            ("--socket", folder.path().join("agent.sock").to_str().unwrap().to_owned()),
        ];
        let files = files.iter().flat_map(|(flag, path)| [*flag, path.as_str()]);
        let own = ["peat-agent", "--grpc-addr", "127.0.0.1", "--grpc-port", "0"].into_iter();
        let config = Flags::parse_from(own.chain(files).chain(flags.iter().copied())).config;
        let store = Store::open(&folder.path().join("state.db")).unwrap();
        let metrics = Arc::new(Metrics::default());
        let runtimes = Runtimes::from([(Kind::Container, metrics.measure(Kind::Container, Arc::new(runtime.clone())))]);
        // The disk of the machine that runs the tests may be full.
        let limits = manager::Config { disk_reserve: 0, ..Duration::from_secs(3600).into() };
        let manager = Manager::start(store, runtimes, limits).unwrap();
        let listeners = Listeners::open(config.api).await.unwrap();
        let listeners = listeners.registering(Identity { node_id: "edge".to_owned(), ..Identity::default() });
        let address = listeners.address();
        let api = listeners.serve(Arc::clone(&manager), Arc::clone(&metrics)).unwrap();
        Self { folder, authority, address, runtime, manager, metrics, api }
    }

    fn socket(&self) -> PathBuf {
        self.folder.path().join("agent.sock")
    }

    /// A caller with a certificate that has this URI.
    fn caller(&self, uri: &str) -> Client {
        Client::tls(self.address, &[&self.authority], Some(&self.authority.issue(uri)))
    }

    async fn stop(self) {
        tokio::time::timeout(TIMEOUT, self.api.stop()).await.unwrap();
        self.manager.stop().await;
    }
}

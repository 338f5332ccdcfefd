//! TLS files that change while calls run.

use super::*;
use crate::manager::Runtimes;
use crate::store::Store;
use clap::Parser;
use connectrpc::ErrorCode;
use peat_proto::agent::persys::agent::v1::HealthCheckRequest;
use peat_test_kit::{agent::Client, pki::Authority};
use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ROTATIONS: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Parser)]
struct Flags {
    #[command(flatten)]
    config: ApiConfig,
}

/// An agent without runtimes, whose files the test writes and reads.
struct Agent {
    folder: tempfile::TempDir,
    address: SocketAddr,
    tls: Arc<Tls>,
    files: TlsFiles,
    _api: Api,
}

fn write_files(folder: &Path, issuer: &Authority, callers: &[&Authority]) {
    let identity = issuer.issue("");
    let callers: String = callers.iter().map(|authority| authority.pem()).collect();
    for (name, content) in [("crt", &identity.chain), ("key", &identity.key), ("ca", &callers)] {
        fs::write(folder.join(name), content).unwrap();
    }
}

impl Agent {
    async fn start(authority: &Authority) -> Self {
        let folder = tempfile::tempdir().unwrap();
        write_files(folder.path(), authority, &[authority]);
        let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
        let [crt, key, ca, socket] = ["crt", "key", "ca", "socket"].map(path);
        let args = ["", "--grpc-addr", "127.0.0.1", "--grpc-port", "0", "--socket", &socket];
        let config =
            Flags::parse_from(args.into_iter().chain(["--tls-cert", &crt, "--tls-key", &key, "--tls-ca", &ca]));
        let (files, _) = Credentials::open(&config.config).unwrap();
        let listeners = Listeners::open(config.config).await.unwrap();
        let (address, tls) = (listeners.address(), Arc::clone(&listeners.tls.as_ref().unwrap().0));
        let store = Store::open(&folder.path().join("state.db")).unwrap();
        let manager = Manager::start(store, Runtimes::new(), TIMEOUT).unwrap();
        let api = listeners.serve(manager, Arc::default()).unwrap();
        Self { folder, address, tls, files, _api: api }
    }

    /// Reads the files as `follow` does, without its pauses.
    fn reload(&mut self) {
        assert!(self.files.check().change.is_none());
        self.tls.replace(self.files.check().change.unwrap().unwrap());
    }
}

async fn call(client: &Client) -> Result<(), connectrpc::ConnectError> {
    client.workloads.health_check(HealthCheckRequest::default()).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_while_certificates_and_authorities_rotate() {
    let authorities: Arc<Vec<Authority>> = Arc::new((0..=ROTATIONS).map(|_| Authority::new("authority")).collect());
    let mut agent = Agent::start(&authorities[0]).await;
    let (current, is_done) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
    let callers = [false, true, true].map(|reconnects| {
        let (authorities, current, is_done) = (Arc::clone(&authorities), Arc::clone(&current), Arc::clone(&is_done));
        let (calls, address) = (Arc::new(AtomicUsize::new(0)), agent.address);
        let count = Arc::clone(&calls);
        let task = tokio::spawn(async move {
            let all: Vec<&Authority> = authorities.iter().collect();
            let mut used = usize::MAX;
            let mut client = Client::tls(address, &all, None);
            while !is_done.load(Ordering::SeqCst) {
                let latest = current.load(Ordering::SeqCst);
                if reconnects || latest != used {
                    client = Client::tls(address, &all, Some(&authorities[latest].issue("")));
                    used = latest;
                }
                call(&client).await.unwrap();
                count.fetch_add(1, Ordering::SeqCst);
            }
        });
        (calls, task)
    });
    for latest in 1..=ROTATIONS {
        write_files(agent.folder.path(), &authorities[latest], &[&authorities[latest - 1], &authorities[latest]]);
        agent.reload();
        current.store(latest, Ordering::SeqCst);
        // Each caller has the new certificate before the old authority is removed.
        let deadline = Instant::now() + TIMEOUT;
        for (calls, _) in &callers {
            let before = calls.load(Ordering::SeqCst);
            while calls.load(Ordering::SeqCst) < before + 2 {
                assert!(Instant::now() < deadline, "a caller has stopped");
                sleep(Duration::from_millis(1)).await;
            }
        }
    }
    is_done.store(true, Ordering::SeqCst);
    for (_, task) in callers {
        task.await.unwrap();
    }
}

#[tokio::test]
async fn removed_authority_ends_the_rights_of_open_connections() {
    let [old, new] = [(); 2].map(|()| Authority::new("authority"));
    let mut agent = Agent::start(&old).await;
    let client = Client::tls(agent.address, &[&old, &new], Some(&old.issue("")));
    call(&client).await.unwrap();
    write_files(agent.folder.path(), &new, &[&new]);
    agent.reload();
    assert_eq!(call(&client).await.unwrap_err().code, ErrorCode::Unauthenticated);
}

#[tokio::test]
async fn unusable_files_leave_the_old_ones_in_use() {
    let authority = Authority::new("authority");
    let mut agent = Agent::start(&authority).await;
    let key = fs::read_to_string(agent.folder.path().join("key")).unwrap();
    for (name, content, reason) in [
        ("key", &key[..key.len() / 2], "--tls-key: "),
        ("key", &authority.issue("").key, "is not the key of the certificate"),
        ("ca", "", "--tls-ca: "),
    ] {
        let path = agent.folder.path().join(name);
        let before = fs::read(&path).unwrap();
        fs::write(&path, content).unwrap();
        assert!(agent.files.check().change.is_none());
        let error = agent.files.check().change.unwrap().unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        call(&Client::tls(agent.address, &[&authority], Some(&authority.issue("")))).await.unwrap();
        fs::write(&path, before).unwrap();
    }
}

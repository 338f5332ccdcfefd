//! A node from start to shutdown.
//!
//! The API opens first, so that applications find it however long the disk and the network take.

mod error;
mod former_peers;
mod mesh;
mod missing_folders;
mod termination;
mod watchdog;

pub use error::RunError;

use crate::access_policy;
use crate::admin::{self, AdminState};
use crate::config::{Config, IdentitySource, Mode};
use crate::memory_limit;
use crate::metrics::Metrics;
use crate::shutdown::{calls_timeout, drain_timeout};
use mesh::Mesh;
use peat_files::FileError;
use peat_files::durable::{self, DEFAULT_FOLDER_MODE};
use peat_node_api::{About, Api, Listen};
use peat_node_identity::{Identity, NODE_ID_FILE};
use peat_node_messages::RadioSilence;
use peat_node_service::attachments::{self, Sender};
use peat_node_service::call_memory::CallMemory;
use peat_node_service::checkpoint::{Checkpoint, document_format};
use peat_node_service::command_policy;
use peat_node_service::handle::NodeHandle;
use peat_node_telemetry::traces;
use peat_node_transport::ConnectionStats;
use peat_serve::shutdown::Shutdown;
use peat_store::{Store, StoreError};
use peat_uds::Node as SyncedNode;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::info;
use watchdog::Watchdog;

/// How long a shutdown waits for the disk to take the rest of a radio silence.
const SAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks the files that the node follows while it runs.
///
/// # Errors
/// The first file that is missing or invalid, with its flag.
pub fn check_files(config: &Config) -> Result<(), FileError> {
    peat_node_api::check_files(&config.api.access)?;
    if let Some(path) = &config.mesh.access_policy_file {
        access_policy::read(path)?;
    }
    if let Some(path) = &config.mesh.command_issuers_file {
        command_policy::open(path)?;
    }
    config.agent_sync.as_ref().map_or(Ok(()), peat_uds::check_files)
}

/// Runs a node until a request to stop, then shuts it down in order.
///
/// # Errors
/// [`RunError`] if a part cannot start, or if the node cannot go on. All parts are stopped by then.
pub async fn run(config: Config, shutdown: Shutdown) -> Result<(), RunError> {
    let mut node = tokio::select! {
        biased;
        () = shutdown.stop.cancelled() => {
            // Opening a large or damaged store may take longer than the grace period, and can be aborted at any point.
            info!("stopped before the node was running");
            return Ok(());
        }
        started = Node::start(&config) => started?,
    };
    node.abort = shutdown.abort;
    let result = tokio::select! {
        () = shutdown.stop.cancelled() => Ok(()),
        reason = node.failed() => Err(reason),
    };
    node.shut_down().await;
    traces::flush().await;
    result
}

/// A running node. Dropping it stops it without closing connections gracefully.
#[derive(Debug)]
pub struct Node {
    handle: NodeHandle,
    api: Api,
    registry: Option<Api>,
    admin: Option<AdminServer>,
    mesh: Mesh,
    watchdog: Watchdog,
    /// Stops agent sync and attachments when dropped: before the rest, so that they write nothing while the node drains.
    writers_guard: DropGuard,
    /// Stops all other tasks when dropped.
    guard: DropGuard,
    /// Time between SIGTERM and SIGKILL.
    grace: Duration,
    /// Ends the waits of [`Self::shut_down`], so that it only closes the store.
    abort: CancellationToken,
    /// Keeps `peat-node reset` away, also if somebody removes the store with its lock.
    data_dir_lock: Option<File>,
}

impl Node {
    /// Starts all parts. The API answers while the others still start.
    ///
    /// # Errors
    /// [`RunError`] of the first part that cannot start. All parts are stopped by then.
    pub async fn start(config: &Config) -> Result<Self, RunError> {
        let identity = match &config.identity {
            IdentitySource::Own => {
                let flag = if config.key_dir == config.data_dir { "data-dir" } else { "key-dir" };
                Identity::load_or_generate(&config.key_dir).map_err(|source| RunError::Identity { flag, source })?
            }
            IdentitySource::Derived { key, node_id } => Identity::derived(key, node_id),
        };
        let traffic = Arc::new(ConnectionStats::default());
        let handle = NodeHandle::starting(identity.id(), traffic.clone());
        let waits_for_first_sync = !config.first_sync_timeout.is_zero();
        // It would otherwise acknowledge writes that no peer accepts.
        let waits_for_rights = matches!(&config.mode, Mode::Managed(mesh) if mesh.is_restricted);
        if waits_for_first_sync || waits_for_rights {
            handle.hold_calls();
        }
        let metrics = Arc::new(Metrics::default());
        metrics.set_data_dir(config.data_dir.clone());
        let silence = match config.mode {
            Mode::Managed(_) => RadioSilence::default(),
            Mode::Unmanaged(_) => RadioSilence::of_machine(&config.data_dir),
        };
        if let Some(endpoint) = &config.otlp_endpoint {
            // The collector of a pod is in its cluster.
            let silence = if silence.is_of_machine() { silence.clone() } else { RadioSilence::default() };
            traces::start(endpoint, &identity.id(), &metrics.spans, silence)?;
        }
        let node_id = match &config.node_id {
            Some(node_id) => node_id.clone(),
            None => load_or_generate_node_id(&config.data_dir)?,
        };
        let sender = Sender::new(&config.attachments, &handle);
        let memory = CallMemory::new(memory_limit::budget());
        let about = About {
            node_id: node_id.clone(),
            restored_at: peat_store::backup::restored_at(&config.data_dir),
            checkpoint_time: Checkpoint::read(&config.data_dir).clock.unwrap_or_default().time(),
        };
        let api = Api::start(
            &config.api,
            about.clone(),
            handle.clone(),
            sender.clone(),
            Arc::clone(&metrics.calls),
            memory.clone(),
        )?;
        let registry = |config| Api::start(config, about.clone(), handle.clone(), None, Arc::default(), memory.clone());
        let registry = config.registry.as_ref().map(registry).transpose()?;
        registry.iter().for_each(|registry| info!(listen = ?registry.addresses(), "the store serves a registry"));
        let version = env!("CARGO_PKG_VERSION");
        info!(endpoint = %identity.id(), version, listen = ?api.addresses(), "peat-node starts");
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        tokio::spawn(stop.child_token().run_until_cancelled_owned(silence.clone().count_down()));
        let admin = match config.admin_listen {
            Some(address) => Some(AdminServer::start(address, &handle, &metrics, &stop).await?),
            None => None,
        };
        let store = open_store(config).await?;
        let data_dir_lock = peat_store::lock::share_data_dir(&config.data_dir);
        // The lock of the store keeps a second node from doing the same.
        peat_node_identity::repair_files(&config.key_dir, &config.data_dir);
        let watchdog = Watchdog { store: Arc::clone(&store), metrics: Arc::clone(&metrics.driver) };
        let setup = mesh::Setup {
            config,
            identity: &identity,
            node_id: &node_id,
            node: &handle,
            traffic: &traffic,
            store,
            metrics: &metrics,
            silence,
            stop: &stop,
        };
        let mesh = Mesh::start(setup).await?;
        if waits_for_first_sync || waits_for_rights {
            let rights_known = waits_for_rights.then(|| mesh.rights_known());
            let first_sync = waits_for_first_sync.then(|| {
                let limit = config.first_sync_timeout;
                handle.clone().wait_for_first_sync(limit, mesh.is_managed(), config.first_sync_without_hub)
            });
            let release = release_calls(handle.clone(), rights_known, first_sync);
            tokio::spawn(stop.clone().run_until_cancelled_owned(release));
        }
        let stop_writers = stop.child_token();
        attachments::start(&config.attachments, sender, (&handle, &node_id), &config.data_dir, &stop_writers);
        if let Some(agent) = &config.agent_sync {
            let node =
                SyncedNode { documents: handle.clone(), id: &node_id, document_limit: config.api.document_limit };
            peat_uds::start(agent, node, &metrics.agent_sync, &stop_writers)?;
        }
        let writers_guard = stop_writers.drop_guard();
        let grace = config.grace_period;
        let abort = CancellationToken::new();
        Ok(Self { handle, api, registry, admin, mesh, watchdog, writers_guard, guard, grace, abort, data_dir_lock })
    }

    /// The node's handle.
    pub fn handle(&self) -> &NodeHandle {
        &self.handle
    }

    /// Addresses of the API.
    pub fn api(&self) -> &[Listen] {
        self.api.addresses()
    }

    /// Address of health and metrics.
    pub fn admin(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|admin| admin.address)
    }

    /// Addresses of the mesh's UDP sockets.
    pub fn udp(&self) -> Vec<SocketAddr> {
        self.mesh.udp()
    }

    /// Resolves with the reason when only a restart helps.
    pub async fn failed(&mut self) -> RunError {
        tokio::select! {
            reason = self.mesh.failed() => reason,
            reason = self.watchdog.watch() => reason,
        }
    }

    /// Shuts down in order: running calls finish, a peer gets the documents that only this node has, and connections
    /// are closed.
    pub async fn shut_down(self) {
        let Self { handle, api, registry, admin, mesh, watchdog: _, writers_guard, guard, grace, abort, data_dir_lock } =
            self;
        drop(writers_guard);
        handle.set_stopping();
        let for_calls = calls_timeout(grace);
        let for_peers = drain_timeout(grace);
        info!(
            "the node waits up to {for_calls:.0?} for running calls, then up to {for_peers:.0?} until a peer has stored all \
             documents; Ctrl-C (again) stops it at once"
        );
        let stops = [Some(api), registry].into_iter().flatten().map(|api| api.stop(for_calls));
        abort.run_until_cancelled(futures::future::join_all(stops)).await;
        mesh.leave(for_peers, &abort).await;
        if let Ok(silence) = handle.radio_silence() {
            // A disk that hangs must not keep the process from ending.
            let _ = tokio::time::timeout(SAVE_TIMEOUT, silence.save_time_left()).await;
        }
        drop(guard);
        if let Some(admin) = admin {
            admin.task.abort();
        }
        drop(data_dir_lock);
        info!("the node has shut down");
    }
}

/// The server of health and metrics.
#[derive(Debug)]
struct AdminServer {
    address: SocketAddr,
    task: JoinHandle<()>,
}

impl AdminServer {
    async fn start(
        address: SocketAddr,
        node: &NodeHandle,
        metrics: &Arc<Metrics>,
        stop: &CancellationToken,
    ) -> Result<Self, RunError> {
        let failed = |source| RunError::Admin { address, source };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let admin = AdminState { node: node.clone(), metrics: Arc::clone(metrics) };
        Ok(Self { address, task: tokio::spawn(admin::serve(listener, admin, stop.child_token())) })
    }
}

/// Lets calls through once the node has all that it waits for.
async fn release_calls(
    handle: NodeHandle,
    rights_known: Option<impl Future<Output = ()>>,
    first_sync: Option<impl Future<Output = ()>>,
) {
    if let Some(rights_known) = rights_known {
        info!("calls wait until the operator has sent the rights of this pod");
        rights_known.await;
    }
    if let Some(first_sync) = first_sync {
        first_sync.await;
    }
    handle.release_calls();
}

async fn open_store(config: &Config) -> Result<Arc<dyn Store>, RunError> {
    let folder = config.data_dir.clone();
    let keys = config.store_keys.clone();
    let limit = config.disk_limit;
    let uses_files = config.files.is_some();
    let open = move || {
        document_format::mark_new_store(&folder);
        missing_folders::record_lost_database(&folder)
            .map_err(|source| RunError::DataDir { path: folder.join(peat_store::FOLDER), source })?;
        let store = peat_store::open(&folder, &keys, limit)?;
        missing_folders::record_older_database(&folder, &*store);
        missing_folders::record_lost_content(&folder, &*store, uses_files);
        Ok(store)
    };
    spawn_blocking(open).await.map_err(|_| StoreError::Closed)?
}

fn load_or_generate_node_id(data_dir: &Path) -> Result<String, RunError> {
    let path = data_dir.join(NODE_ID_FILE);
    let failed = |source| RunError::DataDir { path: path.clone(), source };
    match peat_node_identity::read_node_id(data_dir) {
        Ok(node_id) if !node_id.trim().is_empty() => Ok(node_id.trim().to_owned()),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
        Ok(_) | Err(_) => {
            let node_id = uuid::Uuid::new_v4().to_string();
            let written = durable::create_folder(data_dir, DEFAULT_FOLDER_MODE)
                .and_then(|()| durable::replace(&path, durable::Mode::PRIVATE, node_id.as_bytes()));
            match written.map_err(|error| error.source) {
                // A rescue needs no lasting name.
                Err(error) if peat_store::is_disk_error(&error) && data_dir.join(peat_store::FOLDER).exists() => {
                    tracing::warn!(path = %path.display(), %error, "cannot store a new node id, so it ends with this process");
                }
                written => written.map_err(failed)?,
            }
            Ok(node_id)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::fcntl::OFlag;
    use nix::sys::stat::Mode;
    use peat_store::DiskStore;
    use std::ffi::OsString;
    use std::fs::{self, OpenOptions};
    use std::os::unix::fs::OpenOptionsExt as _;
    use tokio::task::yield_now;
    use tokio::time::timeout;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Configures a node with its API at `peat.sock`.
    fn config(folder: &Path) -> Config {
        let (listen, data) = (format!("unix://{}", folder.join("peat.sock").display()), folder.join("data"));
        let args = ["peat-node", "--listen", &listen, "--mesh-listen", "127.0.0.1", "--data-dir"].map(OsString::from);
        let args = args.into_iter().chain([data.into_os_string()]).collect();
        Config::read(peat_node_cli::parse(args, |_| None).unwrap()).unwrap()
    }

    #[tokio::test]
    async fn stop_before_the_start_creates_no_files() {
        let folder = tempfile::tempdir().unwrap();
        let shutdown = Shutdown::default();
        shutdown.stop.cancel();
        timeout(TIMEOUT, run(config(folder.path()), shutdown)).await.unwrap().unwrap();
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn lost_folder_of_files_changes_no_store_that_does_not_open() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let _other_process = DiskStore::open(&data).unwrap();
        fs::write(data.join("has-files"), "").unwrap();
        let refused = open_store(&config(folder.path())).await;
        assert!(matches!(refused, Err(RunError::Store(StoreError::Locked { .. }))), "{refused:?}");
        assert!(!data.join("unnamed-loss").exists());
    }

    #[tokio::test]
    async fn no_store_replaces_a_lost_one_before_the_loss_is_recorded() {
        for trace in ["clock", "last-seen", "restored-at", "files/45401388d4ebce72251c080011bb5faf"] {
            let folder = tempfile::tempdir().unwrap();
            let data = folder.path().join("data");
            // No file can replace a folder.
            let obstacle = data.join("unnamed-loss");
            fs::create_dir_all(&obstacle).unwrap();
            fs::create_dir(data.join("files")).unwrap();
            fs::write(data.join(trace), "").unwrap();
            open_store(&config(folder.path())).await.unwrap_err();
            assert!(!peat_store::exists(&data), "{trace}");

            fs::remove_dir(&obstacle).unwrap();
            let store = open_store(&config(folder.path())).await.unwrap();
            store.load(&|_, _| true).unwrap();
            assert!(store.losses().has_unnamed, "{trace}");
        }
    }

    #[test]
    fn stop_while_the_store_opens_removes_the_socket() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("peat.sock");
        // A pipe in place of a file of the store, so that opening the store blocks.
        drop(DiskStore::open(&folder.path().join("data")).unwrap());
        let format = folder.path().join("data/store/format");
        fs::remove_file(&format).unwrap();
        nix::unistd::mkfifo(&format, Mode::S_IRWXU).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let pipe = runtime.block_on(async {
            let shutdown = Shutdown::default();
            let stop = async {
                // Opening it fails until the node reads from it.
                let open = || OpenOptions::new().write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&format);
                let pipe = loop {
                    match open() {
                        Ok(pipe) => break pipe,
                        Err(_) => yield_now().await,
                    }
                };
                // The store checks again whether it exists.
                fs::remove_file(&format).unwrap();
                assert!(socket.exists(), "the API opens before the store");
                shutdown.stop.cancel();
                pipe
            };
            let both = async { tokio::join!(run(config(folder.path()), shutdown.clone()), stop) };
            let (ended, pipe) = timeout(TIMEOUT, both).await.unwrap();
            ended.unwrap();
            pipe
        });
        // The runtime waits for the thread that opens the store, and that thread for the pipe.
        drop(pipe);
        drop(runtime);
        assert!(!socket.exists());
    }
}

//! The agent from start to shutdown.

mod systemd;

use anyhow::Context as _;
use peat_agent::api::{ApiError, Identity, Listeners};
use peat_agent::config::{AgentConfig, Config, RuntimesConfig};
use peat_agent::manager::{Manager, Runtimes, reserve};
use peat_agent::mesh;
use peat_agent::metrics::{Metrics, Monitoring};
use peat_agent::runtime::Runtime;
use peat_agent::runtime::collector::Collector;
use peat_agent::runtime::compose::{self, Compose};
use peat_agent::runtime::docker::{self, Docker, Files, Nfs};
use peat_agent::runtime::mesh::MeshSource;
use peat_agent::runtime::system::{self, Contact, System};
use peat_agent::runtime::vm::{self, Vm};
use peat_agent::store::Store;
use peat_agent_core::spec::Kind;
use peat_files::durable::{self, DEFAULT_FOLDER_MODE, Mode};
use peat_serve::admin;
use peat_serve::shutdown::{self, AbortOn};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// How long running calls may delay the end of the agent. Those that wait are ended at once.
const CALLS_TIMEOUT: Duration = Duration::from_secs(1);

/// Exit code after a second Ctrl-C: 128 and the number of SIGINT, as shells have it.
const EXIT_ABORTED: u8 = 130;

/// A flag or file that cannot be used, so that a restart does not help.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UsageError(String);

impl UsageError {
    fn new(error: impl Into<anyhow::Error>) -> Self {
        Self(format!("{:#}", error.into()))
    }
}

/// Runs the agent until SIGTERM or SIGINT. The workloads go on.
pub(crate) async fn run(config: Config) -> anyhow::Result<ExitCode> {
    let shutdown = shutdown::on_signals(AbortOn::AnySignal).context("listen for signals")?;
    let has_port = config.api.grpc_enabled;
    let listeners = Listeners::open(config.api).await.map_err(|error| match error {
        ApiError::File(error) => UsageError::new(error).into(),
        error => anyhow::Error::from(error),
    })?;
    let metrics_listener = metrics_listener(&config.agent).await?;
    // Absolute, because Docker and libvirt have another working folder.
    let folder = std::path::absolute(config.agent.data_dir()).context("--state-path")?;
    durable::create_folder(&folder, DEFAULT_FOLDER_MODE)
        .map_err(|error| error.source)
        .with_context(|| format!("--state-path: create {}", folder.display()))?;
    let node_id = node_id(&config.agent, config.mesh.node_api.is_some())?;
    info!(node_id, version = env!("CARGO_PKG_VERSION"), "peat-agent starts");

    reserve::free_if_full(&folder);
    let metrics = Arc::new(Metrics::default());
    let store = Store::open(&config.agent.state_path)?;
    let has_nfs = config.runtimes.storage_nfs_server.is_some();
    let listeners = listeners.registering(Identity { node_id: node_id.clone(), labels: config.mesh.labels(), has_nfs });
    let resync = config.runtimes.resync();
    let contact = Arc::new(Contact::default());
    let mesh = config.mesh.connection(config.agent.node_name.unwrap_or_else(|| node_id.clone()));
    let mesh =
        mesh.map(|mesh| mesh::Config { metrics: metrics.rollouts.clone(), contact: Arc::clone(&contact), ..mesh });
    let source = MeshSource {
        node: mesh.as_ref().map(|mesh| mesh.options.clone()),
        docker_host: config.runtimes.docker_host.clone(),
        dir: folder.join("mesh"),
    };
    let runtimes = runtimes(config.runtimes, &node_id, &folder, source.into(), contact, &metrics)?;
    let manager = Manager::start(store, runtimes, resync)?;
    let address = has_port.then(|| tracing::field::display(listeners.address()));
    let api = listeners.serve(Arc::clone(&manager), Arc::clone(&metrics))?;
    let stop = CancellationToken::new();
    if let Some(listener) = metrics_listener {
        tokio::spawn(admin::serve(listener, admin::routes(Monitoring(metrics, Arc::clone(&manager))), stop.clone()));
    }
    if let Some(config) = mesh {
        // Its errors name the flags of peat-node's own client.
        let started = mesh::start(config, Arc::clone(&manager), &stop);
        started.map_err(|error| UsageError(UsageError::new(error).0.replace("--api", "--node-api")))?;
    }
    info!(address, "the agent is ready");
    systemd::notify("READY=1");

    tokio::select! {
        () = shutdown.stop.cancelled() => {}
        () = systemd::report_life(&manager) => {}
        () = reserve::keep(&manager) => {}
    }
    info!("the agent stops, the workloads go on; Ctrl-C (again) makes it exit at once");
    systemd::notify("STOPPING=1");
    stop.cancel();
    let stopped = async {
        if tokio::time::timeout(CALLS_TIMEOUT, api.stop()).await.is_err() {
            warn!("connections were still open when the agent stopped");
        }
        manager.stop().await;
    };
    tokio::select! {
        () = stopped => Ok(ExitCode::SUCCESS),
        () = shutdown.abort.cancelled() => Ok(EXIT_ABORTED.into()),
    }
}

/// If the port is taken, the agent runs without it, unless a probe needs it: monitoring must not stop workloads.
async fn metrics_listener(config: &AgentConfig) -> anyhow::Result<Option<TcpListener>> {
    let address = SocketAddr::new(config.metrics_addr, config.metrics_port);
    match TcpListener::bind(address).await.with_context(|| format!("--metrics-port: cannot listen on {address}")) {
        Err(error) if !config.metrics_required => {
            warn!("no metrics and no /health: {error:#}; choose another port");
            Ok(None)
        }
        listener => listener.map(Some),
    }
}

fn runtimes(
    config: RuntimesConfig,
    node_id: &str,
    folder: &Path,
    mesh: Arc<MeshSource>,
    contact: Arc<Contact>,
    metrics: &Metrics,
) -> Result<Runtimes, UsageError> {
    let node_id = || node_id.to_owned();
    let collector = Arc::new(Collector::new(config.docker_host.clone(), folder.join("images.json")));
    let mut runtimes = Runtimes::new();
    let mut add = |kind, runtime: Arc<dyn Runtime>| runtimes.insert(kind, metrics.measure(kind, runtime));
    // Without a mesh, nobody could confirm a revision.
    if mesh.node.is_some()
        && let Some(dir) = config.system_dir
    {
        let mesh = Arc::clone(&mesh);
        add(
            Kind::System,
            Arc::new(System::new(system::Config { dir, health_check_period: config.trial_time, mesh, contact })),
        );
    }
    let files_dir = folder.join("files");
    if config.docker_enabled {
        let docker = Docker::new(docker::Config {
            host: config.docker_host.clone(),
            node_id: node_id(),
            credentials: config.docker_config.join("config.json"),
            files: Files { dir: files_dir.clone(), secrets: config.secrets_dir },
            health_check_period: config.trial_time,
            collector: Arc::clone(&collector),
            mesh: Arc::clone(&mesh),
            nfs: config.storage_nfs_server.map(|server| Nfs {
                server,
                export: config.storage_nfs_export,
                options: config.storage_nfs_options,
            }),
        });
        let docker = docker.map_err(|error| UsageError(format!("--docker-host: {error}")))?;
        add(Kind::Container, Arc::new(docker));
    }
    if config.compose_enabled {
        add(
            Kind::Compose,
            Arc::new(Compose::new(compose::Config {
                binary: config.compose_binary,
                docker_config: compose_docker_config(config.docker_config),
                collector,
                mesh: Arc::clone(&mesh),
                health_check_period: config.trial_time,
                docker_host: config.docker_host,
                node_id: node_id(),
                dir: folder.join("compose"),
                files_dir,
            })),
        );
    }
    if config.vm_enabled {
        add(
            Kind::Vm,
            Arc::new(Vm::new(vm::Config {
                uri: config.libvirt_uri,
                node_id: node_id(),
                dir: folder.join("vms"),
                acceleration: config.vm_acceleration,
                health_check_period: config.trial_time,
                mesh,
            })),
        );
    }
    Ok(runtimes)
}

/// The configured name of this machine, or that of its first start: workloads are found again by it.
fn node_id(config: &AgentConfig, is_in_mesh: bool) -> anyhow::Result<String> {
    // `auto` is a value of the older agent.
    if let Some(node_id) = config.node_id.as_ref().filter(|node_id| *node_id != "auto") {
        return Ok(node_id.clone());
    }
    let path = config.data_dir().join("node-id");
    match fs::read_to_string(&path) {
        // A power cut could leave the file of an earlier release empty, and an agent without a name cannot join a mesh.
        // The name is derived as it was then. Outside a mesh the agent has run since, and its workloads have no name.
        Ok(text) if text.is_empty() && is_in_mesh => {}
        Ok(text) => return Ok(text.trim().to_owned()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        // With another name, the agent would not find its workloads.
        Err(error) => return Err(error).with_context(|| format!("read {}", path.display())),
    }
    let host = fs::read_to_string("/proc/sys/kernel/hostname").context("read the host name")?;
    let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    let node_id = match machine.get(..12) {
        Some(machine) => format!("{}-{machine}", host.trim()),
        None => host.trim().to_owned(),
    };
    durable::replace(&path, Mode::DEFAULT, node_id.as_bytes())?;
    Ok(node_id)
}

/// The folder of `--docker-config`, unless this user may not look into it: compose then keeps to the user's own.
fn compose_docker_config(folder: PathBuf) -> PathBuf {
    let is_denied = fs::metadata(&folder).is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied);
    if is_denied && let Some(home) = std::env::home_dir() {
        return home.join(".docker");
    }
    folder
}

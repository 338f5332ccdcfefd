//! The configuration of the agent: its flags, as typed values.
//!
//! [`LAYERS`] completes them by environment variables and a file. A flag is named after the variable of the Persys compute
//! agent that it replaces: `--grpc-port` for `PERSYS_GRPC_PORT`.

mod layers;
mod mesh;
mod older;

pub(crate) use layers::deployed_signers;
pub use layers::{LAYERS, ignored_variables};
pub use mesh::MeshConfig;

use crate::runtime::vm::Acceleration;
use clap::{ArgAction, Args};
use peat_cli::config::{Origin, Settings};
use peat_cli::hidden;
use peat_cli::log::{self, Filter, Program};
use peat_cli::value;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The socket of the API without `--socket`.
pub const DEFAULT_SOCKET: &str = "/run/peat-agent.sock";

/// The resync interval if the runtimes are not asked regularly: a year.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// All flags of the agent.
#[derive(Debug, Clone, Args)]
pub struct Config {
    /// Identity, state and log.
    #[command(flatten, next_help_heading = "Agent")]
    pub agent: AgentConfig,
    /// Listeners and authentication.
    #[command(flatten, next_help_heading = "API")]
    pub api: ApiConfig,
    /// What runs the workloads.
    #[command(flatten, next_help_heading = "Runtimes")]
    pub runtimes: RuntimesConfig,
    /// The connection to a Peat node.
    #[command(flatten, next_help_heading = "Mesh")]
    pub mesh: MeshConfig,
}

/// Identity, state and log.
#[derive(Debug, Clone, Args)]
pub struct AgentConfig {
    /// Name of this machine in the mesh. The agent marks its workloads with it, and leaves those with another name
    /// alone [default: host name and machine id, kept beside the state file]
    #[arg(long, value_name = "NAME")]
    pub node_id: Option<String>,
    /// Name in the mesh, if it differs from --node-id. A copied disk needs one, because its workloads keep the old
    /// --node-id
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// State file, which stores orders and results. Its directory also holds the files of Compose projects and virtual
    /// machines
    #[arg(long, value_name = "FILE", alias = "state-store-path", default_value = "/var/lib/persys/state.db")]
    pub state_path: PathBuf,
    /// Log level (`error`, `warn`, `info`, `debug` or `trace`), or a filter such as `info,peat_agent=debug`
    #[arg(long, value_name = "FILTER", default_value = "info", value_parser = |text: &str| Filter::parse(text, Program::Agent))]
    pub log_level: Filter,
    /// Format of the log on standard error: `text` or `json`
    #[arg(long, value_name = "FORMAT", default_value = "text", hide_possible_values = true)]
    pub log_format: log::Format,
    /// Address of the metrics for Prometheus
    #[arg(long, value_name = "IP", default_value_t = Ipv4Addr::UNSPECIFIED.into())]
    pub metrics_addr: IpAddr,
    /// Port of the metrics for Prometheus: `http://ADDRESS:PORT/metrics`
    #[arg(long, value_name = "PORT", default_value_t = 8089)]
    pub metrics_port: u16,
    /// Exit if --metrics-port is in use, instead of running without metrics. Set this if a probe checks `/health` on
    /// that port
    #[arg(long, value_name = "BOOL", default_value = "false", action = ArgAction::Set, value_parser = value::boolean)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    pub metrics_required: bool,
    /// YAML file with values for these flags, such as `grpc-port: 50052`. Flags and environment variables win over it
    #[arg(long, value_name = "FILE", alias = "config-file")]
    pub config: Option<PathBuf>,
    /// Print the value of every flag and its origin, and exit
    #[arg(long, value_name = "BOOL", default_value = "false", action = ArgAction::Set, value_parser = value::boolean)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    pub print_config: bool,
    /// Of the older agent, which otherwise registers with a scheduler. This one needs `--register-with`.
    #[arg(long, hide = true, help_heading = hidden::OBSOLETE)]
    pub standalone: bool,
}

/// Listeners and authentication.
#[derive(Debug, Clone, Args)]
pub struct ApiConfig {
    /// Whether to open the port for schedulers and other machines. Without it, the agent needs no certificates
    #[arg(long, value_name = "BOOL", default_value = "true", action = ArgAction::Set, value_parser = value::boolean)]
    pub grpc_enabled: bool,
    /// Address of the API for schedulers [default: 0.0.0.0, or 127.0.0.1 with --tls-enabled=false]
    #[arg(long, value_name = "IP")]
    pub grpc_addr: Option<IpAddr>,
    /// Port of the API for schedulers. A Peat node on the same machine has 50051 too: change one of them
    #[arg(long, value_name = "PORT", default_value_t = 50051)]
    pub grpc_port: u16,
    /// Whether callers need a certificate signed by --tls-ca. If false, anybody who can reach the port controls this
    /// machine
    #[arg(long, value_name = "BOOL", default_value = "true", action = ArgAction::Set, value_parser = value::boolean)]
    pub tls_enabled: bool,
    /// Certificate chain of the agent, PEM. The agent reloads this file, --tls-key and --tls-ca when they change
    #[arg(long, value_name = "FILE", alias = "tls-cert-path", default_value = "/etc/persys/certs/agent.crt")]
    pub tls_cert: PathBuf,
    /// Private key of --tls-cert, PEM
    #[arg(long, value_name = "FILE", alias = "tls-key-path", default_value = "/etc/persys/certs/agent.key")]
    pub tls_key: PathBuf,
    /// CA certificates of callers, PEM
    #[arg(long, value_name = "FILE", alias = "tls-ca-path", default_value = "/etc/persys/certs/ca.crt")]
    pub tls_ca: PathBuf,
    /// Refuse certificates without a role. By default, those have full access. A role is a URI in the certificate:
    /// `spiffe://DOMAIN/role/` followed by `scheduler`, `operator` (cannot delete) or `reader`
    #[arg(long, value_name = "BOOL", default_value = "false", action = ArgAction::Set, value_parser = value::boolean)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    pub require_role: bool,
    /// Unix socket of the API for commands on this machine. Only the agent's user can open it [default:
    /// /run/peat-agent.sock, if that can be created]
    #[arg(long, value_name = "PATH")]
    pub socket: Option<PathBuf>,
    /// Version that `HealthCheck` reports [default: that of this program]
    #[arg(long, value_name = "TEXT", hide = true, help_heading = hidden::PERSYS)]
    pub reported_version: Option<String>,
    /// Persys Cloud scheduler to register with, using the --tls-* files. It sees only the workloads that it has created
    /// [default: none]
    #[arg(long, value_name = "HOST:PORT", value_parser = host_and_port, hide = true, help_heading = hidden::PERSYS)]
    pub register_with: Option<String>,
    /// Address at which that scheduler reaches this agent [default: the local address of the route to the scheduler,
    /// with --grpc-port]
    #[arg(long, value_name = "HOST:PORT", hide = true, help_heading = hidden::PERSYS)]
    pub agent_grpc_endpoint: Option<String>,
}

/// What runs the workloads.
#[derive(Debug, Clone, Args)]
pub struct RuntimesConfig {
    /// Whether to run containers
    #[arg(long, value_name = "BOOL", default_value = "true", action = ArgAction::Set, value_parser = value::boolean)]
    pub docker_enabled: bool,
    /// Address of Docker, also for compose projects
    #[arg(long, value_name = "URL", alias = "docker-endpoint", default_value = "unix:///var/run/docker.sock")]
    pub docker_host: String,
    /// Directory of the file `config.json` in which `docker login` keeps credentials for registries
    #[arg(long, value_name = "DIR", default_value = "/root/.docker")]
    pub docker_config: PathBuf,
    /// Directory whose files containers may use as secrets. Everybody who may order a container can read them [default:
    /// no secrets]
    #[arg(long, value_name = "DIR")]
    pub secrets_dir: Option<PathBuf>,
    /// Whether to run compose projects
    #[arg(long, value_name = "BOOL", default_value = "true", action = ArgAction::Set, value_parser = value::boolean)]
    pub compose_enabled: bool,
    /// Command for compose projects [default: `docker compose`, or else `docker-compose`]
    #[arg(long, value_name = "COMMAND")]
    pub compose_binary: Option<String>,
    /// How long a workload must be up and healthy without a restart before its order is done, unless
    /// its manifest has `stable_seconds`
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = interval)]
    pub trial_time: Duration,
    /// Whether to run virtual machines
    #[arg(long, value_name = "BOOL", default_value = "true", action = ArgAction::Set, value_parser = value::boolean)]
    pub vm_enabled: bool,
    /// Address of libvirt
    #[arg(long, value_name = "URI", default_value = "qemu:///system")]
    pub libvirt_uri: String,
    /// How the CPUs of virtual machines are run
    #[arg(long, value_name = "KIND", default_value = "auto")]
    pub vm_acceleration: Acceleration,
    /// Directory for revisions of Peat itself. The packages set it [default: the machine cannot upgrade itself]
    #[arg(long, value_name = "DIR")]
    pub system_dir: Option<PathBuf>,
    /// Server of managed volumes with the driver `nfs`
    #[arg(long, value_name = "HOST")]
    pub storage_nfs_server: Option<String>,
    /// Path that the NFS server exports. Each volume is a subdirectory, which must already exist
    #[arg(long, value_name = "PATH", default_value = "/")]
    pub storage_nfs_export: String,
    /// NFS mount options, separated by commas
    #[arg(long, value_name = "OPTIONS", default_value = "")]
    pub storage_nfs_options: String,
    /// Whether to poll the runtimes for the state of all workloads, in addition to watching their events
    #[arg(long, value_name = "BOOL", default_value = "true", action = ArgAction::Set, value_parser = value::boolean)]
    pub reconcile_enabled: bool,
    /// Time between two polls of the runtimes, such as `30s` or `5m`
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = interval)]
    pub reconcile_interval: Duration,
}

/// A time between repetitions. Timers cannot wait for much longer than the limit.
fn interval(text: &str) -> Result<Duration, &'static str> {
    let time = value::duration(text).ok().filter(|time| (1..=u64::from(u32::MAX) * 3600).contains(&time.as_secs()));
    time.ok_or("write a time of at least 1s, such as `30s` or `5m`")
}

fn host_and_port(text: &str) -> Result<String, &'static str> {
    let has_port = text.parse::<http::uri::Authority>().is_ok_and(|authority| authority.port().is_some());
    if has_port { Ok(text.to_owned()) } else { Err("write a host and a port, such as `scheduler.example:8085`") }
}

impl Config {
    /// Chooses the address of the API, which depends on who switched TLS off. Returns warnings for the log.
    ///
    /// Without TLS the API is on loopback unless an address is set. Callers of the older agent are on other machines,
    /// so that its variable leaves the port open to them.
    pub fn choose_address(&mut self, settings: &Settings) -> Option<String> {
        if !self.api.grpc_enabled || self.api.tls_enabled {
            return None;
        }
        let origin = settings.origin("tls-enabled")?;
        if matches!(origin, Origin::Variable(name) if name.starts_with("PERSYS_")) {
            self.api.grpc_addr.get_or_insert_with(|| Ipv4Addr::UNSPECIFIED.into());
        }
        let address = self.api.address();
        let who = if address.ip().is_loopback() { "every user of this machine" } else { "everybody in the network" };
        Some(format!("TLS IS OFF, by {origin}: {who} can run programs as root through {address}"))
    }
}

impl AgentConfig {
    /// The folder of the state file, for everything that the agent keeps.
    pub fn data_dir(&self) -> &Path {
        self.state_path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
    }
}

impl ApiConfig {
    /// The address for schedulers.
    pub fn address(&self) -> SocketAddr {
        let default = if self.tls_enabled { Ipv4Addr::UNSPECIFIED } else { Ipv4Addr::LOCALHOST };
        SocketAddr::new(self.grpc_addr.unwrap_or_else(|| default.into()), self.grpc_port)
    }
}

impl RuntimesConfig {
    /// How often the runtimes are asked for all workloads.
    pub const fn resync(&self) -> Duration {
        if self.reconcile_enabled { self.reconcile_interval } else { NEVER }
    }
}

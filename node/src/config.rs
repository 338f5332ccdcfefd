//! The configuration of a node: every flag parsed and checked.
//!
//! Files of keys are read here. Certificates, tokens and the access policy are only named: see `run::check_files`.

mod agent_sync;
mod api;
mod attachments;
mod discovery;
mod files;
mod hold;
mod join;
mod mesh;
mod registry;
mod relay;
mod tariff;
mod unsupported;

pub use discovery::{Discovery, DnsService};
pub use join::Join;
pub use mesh::{ConfiguredPeer, IdentitySource, ManagedMesh, MeshConfig, MeshKey, Mode, UnmanagedMesh};

pub(crate) use relay::relay_of_hub;

use peat_cli::config::Settings;
use peat_cli::log::{Filter, Format, Program};
use peat_names::flags;
use peat_node_api::ApiConfig;
use peat_node_cli::value::{
    ConfigError, boolean, check_name, choice, document_encryption, given, invalid, limit, list, number, parsed, path,
    seconds, store_keys,
};
use peat_node_cli::{DEFAULT_DATA_DIR, DocumentFlags, NodeFlags, Parsed, RawArgs};
use peat_node_core::docs::Kinds;
use peat_node_core::event::MAX_DOCUMENT_BYTES;
use peat_node_core::ids::Collection;
use peat_node_messages::address::check_host_port;
use peat_node_service::attachments::AttachmentConfig;
use peat_node_service::expiry::GcConfig;
use peat_node_service::quota::QuotaLimits;
use peat_node_telemetry::LogConfig;
use peat_store::encryption::at_rest::StoreKeys;
use peat_store::encryption::documents::DocumentCipher;
use peat_uds::AgentSyncConfig;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

const _: () = assert!(flags::MAX_DOCUMENT_BYTES.max == MAX_DOCUMENT_BYTES as u64);

/// A `--tombstone-ttl-hours` below this causes a warning.
const SHORT_TOMBSTONE_HOURS: u64 = 24;

/// The configuration of a node.
#[derive(Debug, Clone)]
pub struct Config {
    /// How new documents merge, by collection: `--latest-collections`.
    pub kinds: Kinds,
    /// Name of the node. None: a random one, kept in the data folder.
    pub node_id: Option<String>,
    /// Folder of the store.
    pub data_dir: PathBuf,
    /// Keys that encrypt the store on disk. Empty: it is not encrypted.
    pub store_keys: StoreKeys,
    /// Folder of the node's private key.
    pub key_dir: PathBuf,
    /// Source of the node's private key.
    pub identity: IdentitySource,
    /// How nodes are admitted to the mesh.
    pub mode: Mode,
    /// Sync and sockets of the mesh.
    pub mesh: MeshConfig,
    /// Address of health checks and metrics.
    pub admin_listen: Option<SocketAddr>,
    /// The content of files. None: `--files none`.
    pub files: Option<peat_content::Config>,
    /// Attachments.
    pub attachments: AttachmentConfig,
    /// Quotas on puts.
    pub quotas: QuotaLimits,
    /// The size of the volume, if its file system does not decide.
    pub disk_limit: Option<u64>,
    /// Encryption of documents.
    pub document_cipher: DocumentCipher,
    /// Garbage collection of tombstones.
    pub gc: GcConfig,
    /// Time from SIGTERM until the process is killed.
    pub grace_period: Duration,
    /// How long calls wait for the first sync. Zero: they do not.
    pub first_sync_timeout: Duration,
    /// Whether that wait ends without the hub.
    pub first_sync_without_hub: bool,
    /// The API.
    pub api: ApiConfig,
    /// The registry of `spec.registry`.
    pub registry: Option<ApiConfig>,
    /// Sync with a UDS Remote Agent.
    pub agent_sync: Option<AgentSyncConfig>,
    /// The log.
    pub log: LogConfig,
    /// `http://HOST:PORT` of a collector of traces.
    pub otlp_endpoint: Option<String>,
    /// Whether to print the configuration instead of running.
    pub print: bool,
    /// All flags with their values and origins, to be printed.
    pub settings: Settings,
    /// Warnings for the log.
    pub warnings: Vec<String>,
}

impl Config {
    /// Checks the values that [`peat_node_cli::parse`] collected.
    ///
    /// # Errors
    /// The first value that cannot be used, with its origin.
    pub fn read(parsed: Parsed) -> Result<Self, ConfigError> {
        let Parsed { cli, settings, warnings } = parsed;
        let mut config = Self::parse(&cli.run).map_err(|error| error.with_origin(&settings))?;
        config.warnings.extend(warnings);
        let older_variables: Vec<&str> =
            settings.variables().filter(|name| name.starts_with("PEAT_SIDECAR_")).collect();
        if !older_variables.is_empty() {
            let names = older_variables.join(", ");
            config
                .warnings
                .push(format!("older environment variables are in use, please rename them to PEAT_NODE_*: {names}"));
        }
        Ok(Self { settings, ..config })
    }

    fn parse(flags: &RawArgs) -> Result<Self, ConfigError> {
        let RawArgs { node, api, documents, files, attachments, mesh, unmanaged, agent, managed, unsupported } = flags;
        let mut warnings = unsupported::check(unsupported)?;
        let document_limit = number(flags::MAX_DOCUMENT_BYTES, &documents.max_document_bytes)?;
        let api = api::parse(api, document_limit, &mut warnings)?;
        let admin_listen = parsed("admin-listen", &node.admin_listen, "IP:PORT, such as 127.0.0.1:11205")?;

        let data_dir = path(&node.data_dir).unwrap_or_else(|| DEFAULT_DATA_DIR.into());
        let key_dir = path(&node.key_dir).unwrap_or_else(|| data_dir.clone());
        let mut mesh = MeshConfig::parse(mesh, &mut warnings)?;
        let mut mode = Mode::parse(managed, unmanaged, &mut mesh.relay, &key_dir)?;
        let mut join = if let Mode::Unmanaged(UnmanagedMesh { key: MeshKey::Site(join), .. }) = &mut mode {
            Some(&mut **join)
        } else {
            None
        };
        Join::keep_local(join.as_deref_mut(), &unmanaged.local_collections)?;
        mesh.part = hold::parse(&flags.mesh.hold, join.as_deref(), &data_dir)?;
        let (pod_name, discovery) = match &mode {
            Mode::Unmanaged(mode) => (None, Some(&mode.discovery)),
            Mode::Managed(mode) => (Some(mode.pod_name.clone()), None),
        };
        let node_id = given(&node.node_id).map(|text| check_name("node-id", text)).transpose()?.or(pod_name);
        warnings.extend(discovery::dns_warning(unmanaged, discovery, admin_listen).map(str::to_owned));
        if matches!(&mode, Mode::Unmanaged(UnmanagedMesh { key: MeshKey::Absent, .. })) {
            let text = "no --shared-key-file or --join-file: this node has no peers";
            warnings.push(text.to_owned());
        }
        let identity = IdentitySource::parse(unmanaged, &mode, node_id.as_deref())?;
        if matches!(identity, IdentitySource::Derived { .. }) {
            let text = "--identity derived: everybody with the mesh key can compute this node's private key";
            warnings.push(text.to_owned());
        }

        let document_cipher = document_encryption(&documents.encryption_key, &documents.encryption_key_file)?;
        if document_cipher.is_enabled() {
            warnings
                .push("encrypted documents do not merge by field: concurrent writes are last-writer-wins".to_owned());
        }
        let (role, registry) = registry::parse(managed, &api)?;
        if role.is_some() && !matches!(mode, Mode::Managed(_)) {
            return Err(invalid("deliveries", "is only for the stores that the operator runs"));
        }
        warnings.extend(hold::warnings(&mesh.part.hold));
        let attachments = attachments::parse(attachments, &mut warnings);
        if attachments.is_on() {
            hold::check_attachments(&mesh.part.hold)?;
        }

        Ok(Self {
            kinds: kinds(&documents.latest_collections)?,
            agent_sync: agent_sync::parse(agent, node_id.as_deref(), &mut warnings)?,
            node_id,
            key_dir,
            data_dir,
            store_keys: store_keys(&documents.store_key_file)?,
            identity,
            mode,
            mesh,
            admin_listen,
            files: files::parse(files, api.has_registry, attachments.is_on(), role, &mut warnings)?,
            attachments,
            quotas: quotas(documents)?,
            disk_limit: limit(flags::DISK_LIMIT, &documents.disk_limit_bytes)?,
            document_cipher,
            gc: gc(documents, &mut warnings)?,
            grace_period: seconds(flags::GRACE_PERIOD, &node.grace_period_secs)?,
            first_sync_timeout: seconds(flags::FIRST_SYNC_TIMEOUT, &node.first_sync_timeout_secs)?,
            first_sync_without_hub: boolean("first-sync-without-hub", &node.first_sync_without_hub, false)?,
            api,
            registry,
            log: log(node)?,
            otlp_endpoint: otlp_endpoint(&node.otlp_endpoint)?,
            print: boolean("print-config", &node.print_config, false)?,
            settings: Settings::default(),
            warnings,
        })
    }
}

/// Printed as a configuration file with the same meaning, except for secrets.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.settings)?;
        self.warnings.iter().try_for_each(|warning| writeln!(f, "# {warning}"))
    }
}

/// Parses `--latest-collections`.
fn kinds(names: &[String]) -> Result<Kinds, ConfigError> {
    let collections = list(names).map(|name| {
        Collection::parse(name).map_err(|error| invalid("latest-collections", format!("`{name}`: {error}")))
    });
    let collections = collections.collect::<Result<Vec<_>, _>>()?;
    Ok(if collections.is_empty() { Kinds::default() } else { Kinds::with_latest(&collections) })
}

fn quotas(flags: &DocumentFlags) -> Result<QuotaLimits, ConfigError> {
    Ok(QuotaLimits {
        bytes: limit(flags::QUOTA_BYTES, &flags.quota_bytes)?,
        documents: limit(flags::QUOTA_DOCUMENTS, &flags.quota_documents)?,
        put_rate: limit(flags::QUOTA_PUT_RATE, &flags.quota_put_rate)?,
    })
}

fn log(flags: &NodeFlags) -> Result<LogConfig, ConfigError> {
    let level = given(&flags.log_level).unwrap_or("info").to_owned();
    let filter = Filter::parse(&level, Program::Node).map_err(|error| invalid("log-level", error.to_string()))?;
    Ok(LogConfig { level, filter, format: choice(flags::LOG_FORMAT, &flags.log_format, [Format::Text, Format::Json])? })
}

fn gc(flags: &DocumentFlags, warnings: &mut Vec<String>) -> Result<GcConfig, ConfigError> {
    let hours: u64 = number(flags::TOMBSTONE_TTL, &flags.tombstone_ttl_hours)?;
    if hours < SHORT_TOMBSTONE_HOURS {
        warnings.push(format!(
            "--tombstone-ttl-hours={hours}: a field that was removed can return from a node that is offline for longer"
        ));
    }
    Ok(GcConfig {
        tombstone_ttl: Duration::from_secs(hours * 3600),
        interval: seconds(flags::GC_INTERVAL, &flags.gc_interval_secs)?,
        batch: number(flags::GC_BATCH_SIZE, &flags.gc_batch_size)?,
    })
}

/// Accepts only `http://HOST:PORT`. Errors do not show the URL, which may contain a password.
fn otlp_endpoint(text: &Option<String>) -> Result<Option<String>, ConfigError> {
    let Some(text) = given(text) else { return Ok(None) };
    let address = text.strip_prefix("http://").map(|rest| rest.strip_suffix('/').unwrap_or(rest));
    match address.map(check_host_port) {
        Some(Ok(())) => Ok(Some(text.to_owned())),
        Some(Err(_)) | None => Err(invalid("otlp-endpoint", "is not http://HOST:PORT (IPv6 in brackets)")),
    }
}

#[cfg(test)]
mod tests;

//! The settings of a container for devices, privileges, files and secrets.

use super::Stability;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::ser::Error as _;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

/// Default values are those of Docker and the image.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "`ContainerSpec` of the API describes the fields")]
pub struct Options {
    pub devices: Vec<Device>,
    pub device_cgroup_rules: Vec<String>,
    pub privileged: bool,
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    pub user: String,
    pub group_add: Vec<String>,
    /// Mount options by path.
    pub tmpfs: BTreeMap<String, String>,
    pub shm_size_bytes: i64,
    pub cpu_millicores: i64,
    pub init: bool,
    pub health_check: Option<HealthCheck>,
    pub gpus: Option<Gpus>,
    pub runtime: String,
    pub extra_hosts: Vec<String>,
    pub dns: Vec<String>,
    pub hostname: String,
    pub working_dir: String,
    pub read_only: bool,
    pub security_opt: Vec<String>,
    pub sysctls: BTreeMap<String, String>,
    pub ulimits: Vec<Ulimit>,
    pub pid: String,
    pub ipc: String,
    pub tty: bool,
    pub stdin_open: bool,
    pub stop_signal: String,
    pub files: Vec<File>,
    pub secret_env: BTreeMap<String, String>,
    pub take_over: bool,
    pub stability: Stability,
    pub network_options: BTreeMap<String, NetworkOptions>,
}

impl Options {
    /// The names of the secrets that variables and files refer to.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        let in_files = self.files.iter().filter_map(|file| match &file.content {
            Content::Secret(name) => Some(name),
            Content::Base64(_) => None,
        });
        self.secret_env.values().chain(in_files)
    }
}

/// Leaves out the fields that have their default, so that a new field does not change the hash of a spec.
pub(super) fn without_defaults<S: Serializer>(options: &Options, serializer: S) -> Result<S::Ok, S::Error> {
    let json = |options| serde_json::to_value(options).map_err(S::Error::custom);
    let defaults = Options::default();
    let mut value = json(options)?;
    let defaults = json(&defaults)?;
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|name, value| defaults[name] != *value);
    }
    value.sort_all_objects();
    value.serialize(serializer)
}

/// How a container joins a network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NetworkOptions {
    /// None: chosen by Docker.
    pub ipv4_address: Option<Ipv4Addr>,
    /// None: chosen by Docker.
    pub ipv6_address: Option<Ipv6Addr>,
    /// Its further names in the network.
    pub aliases: Vec<String>,
}

/// A device of the host in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// Absolute.
    pub host_path: String,
    /// Absolute.
    pub container_path: String,
    /// Some of `r`, `w` and `m`.
    pub permissions: String,
}

/// A health check. Zero is the value of the image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    /// As Docker takes it: `NONE`, or `CMD` or `CMD-SHELL` and arguments. Empty: that of the image.
    pub test: Vec<String>,
    /// Seconds between two checks.
    pub interval: u32,
    /// Seconds for one check.
    pub timeout: u32,
    /// Seconds after the start in which failures do not count.
    pub start_period: u32,
    /// Failures in a row that make it unhealthy.
    pub retries: u32,
}

/// The GPUs of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Gpus {
    /// This many GPUs, or all for -1.
    Count(i64),
    /// Those with these indexes or UUIDs.
    Devices(Vec<String>),
}

/// A resource limit of the container's processes. -1 is unlimited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    /// Such as `nofile`.
    pub name: String,
    /// The limit in force.
    pub soft: i64,
    /// The most that a process may raise it to.
    pub hard: i64,
}

/// A file that is mounted read-only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    /// Absolute, in the container.
    pub path: String,
    /// What it has.
    pub content: Content,
    /// Its permissions.
    pub mode: u32,
    /// Its owner. 0: the agent's user.
    pub uid: u32,
    /// Its group. 0: the agent's group.
    pub gid: u32,
}

/// The content of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Content {
    /// Sent with the order.
    Base64(String),
    /// The name of a secret on the machine.
    Secret(String),
}

impl Content {
    /// The bytes, given the values of the secrets by name.
    pub fn bytes(&self, secrets: &BTreeMap<String, Vec<u8>>) -> Vec<u8> {
        match self {
            Self::Base64(text) => BASE64.decode(text).unwrap_or_default(),
            Self::Secret(name) => secrets.get(name).cloned().unwrap_or_default(),
        }
    }
}

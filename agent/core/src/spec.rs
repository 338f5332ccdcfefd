//! What a workload consists of, in the form that the agent stores.
//!
//! [`Spec::hash`] is part of every instance at the runtimes. If a release changed the JSON of an unchanged spec, all
//! workloads would be replaced by the upgrade: new fields need `skip_serializing_if`, so that they are absent by default.

mod compose;
mod compose_memory;
mod mesh;
mod options;
mod parse;
mod system;

pub use compose::{Compose, MAX_PROJECT_BYTES, Owner, ProjectFile, compose_documents};
pub use mesh::{MeshFile, MeshImage};
pub use options::{Content, Device, File, Gpus, HealthCheck, NetworkOptions, Options, Ulimit};
pub use parse::{SpecError, check_fields, check_revision};
pub use system::{SYSTEM_ID, System};

use crate::id::WorkloadId;
use peat_proto::agent::persys::agent::v1::WorkloadType;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

/// Begins a variable that the controller fills in for each machine. After another `$`, it is plain text.
pub const MACHINE_VARIABLE: &str = "${machine.";

/// The type of a workload, which decides the runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// One container.
    Container,
    /// A compose project.
    Compose,
    /// A virtual machine.
    Vm,
    /// Peat itself.
    System,
}

impl Kind {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Container, Self::Compose, Self::Vm, Self::System];

    /// The key in `HealthCheckResponse.runtime_status`, and the value in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Container => "container",
            Self::Compose => "compose",
            Self::Vm => "vm",
            Self::System => "system",
        }
    }
}

impl From<Kind> for WorkloadType {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Container => Self::Container,
            Kind::Compose => Self::Compose,
            Kind::Vm => Self::Vm,
            Kind::System => Self::System,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The content of a workload. Input from callers is validated by [`Spec::parse`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Spec {
    /// One container.
    Container(Container),
    /// A compose project.
    Compose(Compose),
    /// A virtual machine.
    Vm(Vm),
    /// Peat itself.
    System(System),
}

/// The SHA-256 of a spec, in hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SpecHash(pub String);

/// Digits of a hash that serve as revision.
pub const REVISION_DIGITS: usize = 12;

impl SpecHash {
    /// The revision of an order whose caller names none.
    pub fn revision(&self) -> String {
        self.0.chars().take(REVISION_DIGITS).collect()
    }
}

impl fmt::Display for SpecHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Spec {
    /// The type of the workload.
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Container(_) => Kind::Container,
            Self::Compose(_) => Kind::Compose,
            Self::Vm(_) => Kind::Vm,
            Self::System(_) => Kind::System,
        }
    }

    /// Whether it is a container that runs to completion.
    pub const fn is_job(&self) -> bool {
        matches!(self, Self::Container(container) if container.is_job())
    }

    /// The times that it sets for its health check period.
    pub fn stability(&self) -> Stability {
        match self {
            Self::Container(container) => container.options.stability,
            Self::Compose(compose) => compose.stability,
            Self::Vm(vm) => vm.health.as_ref().map(|health| health.stability).unwrap_or_default(),
            Self::System(_) => Stability::default(),
        }
    }

    /// The most memory that the workload may take, 0 if it has no limit.
    pub fn memory_bytes(&self) -> u64 {
        match self {
            Self::Container(container) => container.limits.memory_bytes.try_into().unwrap_or_default(),
            Self::Compose(compose) => compose_memory::sum_of_limits(compose.documents(), &compose.variables()),
            Self::Vm(vm) => vm.memory_mb.saturating_mul(1 << 20),
            Self::System(_) => 0,
        }
    }

    /// Whether it has fields that the first release does not know. That release would ignore them, and run the rest.
    pub fn has_new_fields(&self) -> bool {
        match self {
            Self::Container(Container { image, options, ports, mounts, .. }) => {
                !is_default(options)
                    || MeshImage::parse(image).is_some()
                    || ports.iter().any(|port| port.further > 0)
                    || mounts.iter().any(|mount| !mount.options.is_empty())
            }
            // Owners and `overwrite` need files.
            Self::Compose(Compose { files, take_over, images, stability, .. }) => {
                !files.is_empty() || *take_over || !images.is_empty() || !is_default(stability)
            }
            Self::Vm(vm) => vm.uefi || vm.health.is_some() || !self.mesh_files().is_empty(),
            Self::System(_) => true,
        }
    }

    /// Whether two specs are equal apart from their labels.
    pub fn differs_only_in_labels(&self, other: &Self) -> bool {
        self.without_labels() == other.without_labels()
    }

    /// A copy without labels. Only the labels of a container are removed.
    fn without_labels(&self) -> Self {
        match self {
            Self::Container(container) => Self::Container(Container { labels: BTreeMap::new(), ..container.clone() }),
            other => other.clone(),
        }
    }

    /// Equal for equal specs, in every release.
    pub fn hash(&self) -> SpecHash {
        // Maps are sorted and no field can fail to serialize.
        SpecHash(hex::encode(Sha256::digest(serde_json::to_vec(self).unwrap_or_default())))
    }
}

/// The times by which a revision is judged. Zero is the default of [`crate::status::stability::Rule`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Stability {
    /// How long it must be up and healthy without a restart.
    pub stable_seconds: u32,
    /// The time from its first start in which it must become stable.
    pub deadline_seconds: u32,
}

/// One container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Container {
    /// The reference of the image, as Docker takes it.
    pub image: String,
    /// Replaces the image's entrypoint unless empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub entrypoint: Vec<String>,
    /// `command` and `args` of the request; replaces the image's command unless empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// Environment variables.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Folders and files of the host.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    /// Volumes that the runtime keeps.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Volume>,
    /// Published ports. One container port may have several host ports.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<Port>,
    /// Limits; zero is none.
    #[serde(skip_serializing_if = "is_default")]
    pub limits: Limits,
    /// What to do when the container ends by itself.
    pub restart: Restart,
    /// The user's labels.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Networks to join; none is the default bridge.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
    /// Seconds from SIGTERM to SIGKILL.
    pub stop_seconds: u32,
    /// The settings that most containers do not have.
    #[serde(skip_serializing_if = "is_default", serialize_with = "options::without_defaults")]
    pub options: Box<Options>,
}

impl Container {
    /// Whether it mounts anything at this path.
    pub fn mounts_at(&self, path: &str) -> bool {
        self.mounts.iter().any(|mount| mount.container_path == path)
            || self.volumes.iter().any(|volume| volume.path == path)
            || self.options.tmpfs.contains_key(path)
    }

    /// Whether it runs to completion, and is not restarted after a successful exit.
    pub const fn is_job(&self) -> bool {
        matches!(self.restart, Restart::No | Restart::OnFailure { .. })
    }
}

/// A folder or file of the host in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// Absolute, without `..`.
    pub host_path: String,
    /// Absolute.
    pub container_path: String,
    /// Whether the container may not write.
    pub read_only: bool,
    /// Docker's words for an SELinux label and a propagation.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub options: Vec<String>,
}

/// A volume that the runtime creates and keeps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// The name at the runtime.
    pub name: String,
    /// Where the workload sees it. Empty for a virtual machine: it is a further disk there.
    pub path: String,
    /// `local` or `nfs`.
    pub driver: String,
    /// 0: unlimited.
    pub size_gb: u64,
    /// Whether the workload may not write.
    pub read_only: bool,
    /// Whether the volume is removed when the workload is deleted. Never otherwise.
    pub delete_with_workload: bool,
}

/// A published port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// 0: chosen by the runtime.
    pub host: u16,
    /// The port in the container.
    pub container: u16,
    /// `tcp` or `udp`.
    pub protocol: Protocol,
    /// None: all addresses.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub address: Option<IpAddr>,
    /// For a range: how many ports follow this one.
    #[serde(skip_serializing_if = "is_default", default)]
    pub further: u16,
}

impl Port {
    /// The single ports of a range.
    pub fn each(&self) -> impl Iterator<Item = Self> {
        (0..=self.further).map(|offset| Self {
            host: if self.host == 0 { 0 } else { self.host.saturating_add(offset) },
            container: self.container.saturating_add(offset),
            further: 0,
            ..*self
        })
    }
}

/// A transport protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// TCP
    Tcp,
    /// UDP
    Udp,
}

/// Limits of a container. Zero is none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Limits {
    /// The weight against other containers; Docker's default is 1024.
    pub cpu_shares: i64,
    /// Memory.
    pub memory_bytes: i64,
    /// Memory and swap; -1: unlimited swap.
    pub memory_swap_bytes: i64,
}

/// Docker's restart policies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Restart {
    /// Stays as it ended.
    No,
    /// Always starts again.
    Always,
    /// Starts again after an exit code other than 0.
    OnFailure {
        /// 0: unlimited.
        max_retries: u32,
    },
    /// As `Always`, but not if it was stopped before the daemon started.
    #[default]
    UnlessStopped,
}

/// A virtual machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Vm {
    /// The name in libvirt.
    pub name: String,
    /// Virtual processors.
    pub vcpus: u32,
    /// Memory.
    pub memory_mb: u64,
    /// In the order of the request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<Disk>,
    /// In the order of the request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<Interface>,
    /// None: no seed image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cloud_init: Option<CloudInit>,
    /// A kernel that is booted directly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kernel: Option<Kernel>,
    /// Further disks that the agent keeps.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Volume>,
    /// The user's metadata.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Whether it boots by UEFI although there is a BIOS.
    #[serde(skip_serializing_if = "is_default")]
    pub uefi: bool,
    /// None: the guest counts as healthy while its process runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<GuestCheck>,
}

/// The health check of a virtual machine. All parts that are set must pass.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GuestCheck {
    /// A port on which the guest accepts connections, or 0.
    pub tcp_port: u16,
    /// A text that it has printed on its console since its start, or nothing.
    pub console: String,
    /// Whether its QEMU guest agent must answer.
    pub guest_agent: bool,
    /// The times by which a revision is judged.
    pub stability: Stability,
}

impl Vm {
    /// This spec with default MAC addresses that differ between agents, since one order may reach several agents in one
    /// network. `in_use`: the addresses that the guest already has, which stay.
    #[must_use]
    pub fn on_node(&self, node_id: &str, id: &WorkloadId, in_use: &[String]) -> Self {
        let mut vm = self.clone();
        for (index, Interface { mac, .. }) in vm.networks.iter_mut().enumerate() {
            if *mac == derived_mac(id.as_str(), index) && !in_use.contains(mac) {
                *mac = derived_mac(&format!("{node_id}/{id}"), index);
            }
        }
        vm
    }
}

/// A MAC address with QEMU's prefix for a network card of `owner`.
fn derived_mac(owner: &str, index: usize) -> String {
    let digest = Sha256::digest(format!("{owner}/{index}"));
    format!("52:54:00:{:02x}:{:02x}:{:02x}", digest[0], digest[1], digest[2])
}

/// A disk of a virtual machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// Absolute and without `..`, or a [`MeshFile`].
    pub path: String,
    /// Such as `vda`.
    pub device: String,
    /// The format of the file.
    pub format: DiskFormat,
    /// The size with which a missing disk is created. 0: it must exist.
    pub size_gb: u64,
    /// Whether the guest sees a CD.
    pub is_cdrom: bool,
    /// Whether the guest boots from it.
    pub is_boot: bool,
}

/// The format of a disk's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskFormat {
    /// QEMU's own format.
    Qcow2,
    /// Plain bytes, also those of an ISO image.
    Raw,
}

/// A network interface of a virtual machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    /// A libvirt network, or a bridge of the host.
    pub network: String,
    /// `52:54:00:…`. Derived from the id of the workload if the request has none; see [`Vm::on_node`].
    pub mac: String,
    /// An address that the network's DHCP server shall give.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub address: Option<IpAddr>,
}

/// Files of cloud-init.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CloudInit {
    /// `user-data`
    pub user_data: String,
    /// `meta-data`; the agent adds `instance-id` and `local-hostname` if they are missing.
    pub meta_data: String,
    /// `network-config`
    pub network_config: String,
    /// `vendor-data`
    pub vendor_data: String,
}

/// A kernel that is booted without a boot loader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kernel {
    /// Path of the kernel.
    pub image: String,
    /// Path of the initial RAM disk, or empty.
    pub initrd: String,
    /// The command line.
    pub cmdline: String,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

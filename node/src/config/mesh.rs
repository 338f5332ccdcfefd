//! The mesh of a node: its sockets, and how nodes are admitted.

use super::discovery::{Discovery, is_discovery_on};
use super::join::Join;
use super::{relay, tariff};
use peat_names::flags;
use peat_node_cli::value::{
    ConfigError, boolean, check_name, choice, given, invalid, list, number, parsed, path, read_keys, secret,
};
use peat_node_cli::{ManagedFlags, MeshFlags, UnmanagedFlags};
use peat_node_core::docs::format::FormatChoice;
use peat_node_core::event::Address;
use peat_node_core::ids::PeerId;
use peat_node_identity::hold::Part;
use peat_node_identity::{SharedKey, SharedKeys, is_public_key};
use peat_node_messages::address::{is_dialable, is_relay_url, parse_peer_address};
use peat_node_transport::{Proxy, Relay, Tariff};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// Sync and sockets, in every mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshConfig {
    /// UDP port. 0 lets the system choose.
    pub udp_port: u16,
    /// IP address to bind. None: all, IPv4 and IPv6.
    pub bind: Option<IpAddr>,
    /// Whether the node exchanges documents from the start.
    pub auto_sync: bool,
    /// What `--document-format` says. None: the data directory decides.
    pub document_format: Option<FormatChoice>,
    /// File with the access policy for peers. None: they may read and write everything.
    pub access_policy_file: Option<PathBuf>,
    /// File with those who may issue commands. None: everybody may.
    pub command_issuers_file: Option<PathBuf>,
    /// Relay for peers that cannot be reached directly.
    pub relay: Option<Relay>,
    /// The web proxy before it.
    pub proxy: Proxy,
    /// The value of `--metered`.
    pub is_metered: bool,
    /// Which paths cost money.
    pub tariff: Tariff,
    /// What the node holds.
    pub part: Part,
}

impl MeshConfig {
    /// Whether the node sends little to all its peers. For a pod, a tariff holds only on the way to its hub.
    pub(crate) const fn is_all_metered(&self, mode: &Mode) -> bool {
        self.is_metered || self.tariff.is_paid && matches!(mode, Mode::Unmanaged(_))
    }

    /// The settings that the transport needs.
    pub(crate) fn transport(&self, mode: &Mode, data_dir: &Path) -> peat_node_transport::Config {
        peat_node_transport::Config {
            udp_port: self.udp_port,
            bind: self.bind,
            relay: self.relay.clone(),
            proxy: self.proxy.clone(),
            is_metered: self.is_all_metered(mode),
            tariff: Tariff { data_dir: data_dir.to_owned(), ..self.tariff.clone() },
            is_partial: !self.part.hold.is_all(),
            is_ephemeral: mode.is_ephemeral(),
            memory_limit: crate::memory_limit::budget().limit,
        }
    }

    pub(super) fn parse(flags: &MeshFlags, warnings: &mut Vec<String>) -> Result<Self, ConfigError> {
        let is_metered = boolean("metered", &flags.metered, false)?;
        Ok(Self {
            udp_port: number(flags::UDP_PORT, &flags.iroh_udp_port)?,
            bind: parsed("mesh-listen", &flags.mesh_listen, "an IP address")?,
            auto_sync: boolean("auto-sync", &flags.auto_sync, true)?,
            document_format: given(&flags.document_format)
                .map(|_| choice(flags::DOCUMENT_FORMAT, &flags.document_format, [FormatChoice::Off, FormatChoice::On]))
                .transpose()?,
            access_policy_file: path(&flags.access_policy_file).or_else(|| path(&flags.rights_file)),
            command_issuers_file: path(&flags.command_issuers_file),
            relay: relay::parse(&flags.relay, &flags.relay_ca)?,
            proxy: relay::parse_proxy(flags, |name| std::env::var(name).ok(), warnings)?,
            is_metered,
            tariff: tariff::parse(flags, is_metered)?,
            // That needs the invitation.
            part: Part::default(),
        })
    }
}

/// How nodes are admitted to the mesh.
#[derive(Debug, Clone)]
pub enum Mode {
    /// By a shared key, in a mesh that is configured by flags.
    Unmanaged(UnmanagedMesh),
    /// By certificates of the operator.
    Managed(Box<ManagedMesh>),
}

/// A mesh that is configured by flags.
#[derive(Debug, Clone)]
pub struct UnmanagedMesh {
    /// Whether the data directory ends with the pod or container.
    pub is_ephemeral: bool,
    /// Name of the mesh.
    pub app_id: String,
    /// What nodes prove to each other.
    pub key: MeshKey,
    /// File of the keys, which may change while the node runs.
    pub key_file: Option<PathBuf>,
    /// Peers to stay connected to.
    pub peers: Vec<ConfiguredPeer>,
    /// How further peers are found.
    pub discovery: Discovery,
}

/// What nodes of a mesh without the operator prove to each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MeshKey {
    /// That they have one of these keys.
    Shared(SharedKeys),
    /// That a hub has admitted them.
    Site(Box<Join>),
    /// Only the name of the mesh (`--allow-empty-key`).
    Empty,
    /// No key is set, so the node has no peers.
    Absent,
}

/// A peer of `--peer`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfiguredPeer {
    /// Endpoint id of the peer.
    pub id: PeerId,
    /// `HOST:PORT` or the URL of the relay. None: only discovery or a caller can provide it.
    pub address: Option<Address>,
}

/// A mesh that the operator manages, as its webhook describes it to the sidecar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManagedMesh {
    /// Name of the pod.
    pub pod_name: String,
    /// Namespace of the pod.
    pub pod_namespace: String,
    /// UID of the pod.
    pub pod_uid: String,
    /// IP address of the pod, if the kubelet knew it.
    pub pod_ip: Option<IpAddr>,
    /// Name of the Kubernetes node.
    pub kube_node: Option<String>,
    /// Whether the data directory ends with the pod.
    pub is_ephemeral: bool,
    /// Whether `spec.podRights` restricted the pod when it was created.
    pub is_restricted: bool,
    /// Trust domain of the certificates: `spec.meshID`, else the mesh's UID. Flags and protocol say `mesh_uid`.
    pub mesh_id: String,
    /// `NAMESPACE/NAME` of the mesh, for people.
    pub mesh_name: String,
    /// `https://HOST:PORT` of the membership server.
    pub membership_url: String,
    /// PEM of the authorities of the membership server.
    pub membership_ca: String,
    /// File with the service account token.
    pub token_file: PathBuf,
    /// The mounted ConfigMap of the mesh. If it exists, it replaces URL and authorities.
    pub mesh_dir: Option<PathBuf>,
}

impl Mode {
    /// Whether the data directory ends with the pod.
    pub(crate) fn is_ephemeral(&self) -> bool {
        match self {
            Self::Managed(mesh) => mesh.is_ephemeral,
            Self::Unmanaged(mesh) => mesh.is_ephemeral,
        }
    }

    /// The operator manages the mesh if any of its flags is set, apart from those that only describe the pod. A machine
    /// without a `relay` gets that of its hub.
    pub(super) fn parse(
        managed: &ManagedFlags,
        unmanaged: &UnmanagedFlags,
        relay: &mut Option<Relay>,
        key_dir: &Path,
    ) -> Result<Self, ConfigError> {
        let operator_flags = [
            ("mesh-uid", &managed.mesh_uid),
            ("membership-url", &managed.membership_url),
            ("membership-ca", &managed.membership_ca),
            ("token-file", &managed.token_file),
            ("mesh-name", &managed.mesh_name),
            ("mesh-dir", &managed.mesh_dir),
        ];
        let Some((managed_flag, _)) = operator_flags.into_iter().find(|(_, text)| given(text).is_some()) else {
            let is_ephemeral = boolean("ephemeral", &managed.ephemeral, false)?;
            return UnmanagedMesh::parse(unmanaged, is_ephemeral, relay, key_dir).map(Self::Unmanaged);
        };
        match unmanaged_flag(unmanaged)? {
            Some(flag) => Err(ConfigError::Conflict { flag, managed: managed_flag }),
            None => ManagedMesh::parse(managed, managed_flag).map(|mode| Self::Managed(Box::new(mode))),
        }
    }
}

/// The first flag that is set of those for meshes without the operator.
fn unmanaged_flag(flags: &UnmanagedFlags) -> Result<Option<&'static str>, ConfigError> {
    let set = [
        ("join-file", given(&flags.join_file).is_some()),
        ("app-id", given(&flags.app_id).is_some()),
        ("shared-key", secret(&flags.shared_key).is_some()),
        ("shared-key-file", given(&flags.shared_key_file).is_some()),
        ("allow-empty-key", boolean("allow-empty-key", &flags.allow_empty_key, false)?),
        ("peer", !flags.peer.is_empty()),
        ("discovery-mode", is_discovery_on(flags)?),
        ("identity", given(&flags.identity).is_some()),
    ];
    Ok(set.into_iter().find(|(_, is_set)| *is_set).map(|(flag, _)| flag))
}

impl ManagedMesh {
    /// `managed_flag`: the flag by which the operator manages the mesh, for errors about missing ones.
    fn parse(flags: &ManagedFlags, managed_flag: &'static str) -> Result<Self, ConfigError> {
        let required = |flag, text: &Option<String>| {
            given(text).map(str::to_owned).ok_or(ConfigError::Missing { flag, managed: managed_flag })
        };
        let membership_url = required("membership-url", &flags.membership_url)?;
        let uri = membership_url.parse::<http::Uri>();
        if !uri.is_ok_and(|uri| uri.scheme_str() == Some("https") && uri.host().is_some()) {
            return Err(invalid("membership-url", format!("`{membership_url}` is not https://HOST:PORT")));
        }
        let membership_ca = required("membership-ca", &flags.membership_ca)?;
        if !membership_ca.contains("-----BEGIN CERTIFICATE-----") {
            return Err(invalid("membership-ca", "has no PEM certificate"));
        }
        let pod_name = required("pod-name", &flags.pod_name)?;
        // Operators of earlier releases do not set the flag.
        let is_ephemeral = boolean("ephemeral", &flags.ephemeral, !pod_name.starts_with(peat_names::STORE_PREFIX))?;
        Ok(Self {
            pod_name,
            is_ephemeral,
            is_restricted: boolean("restricted", &flags.restricted, false)?,
            pod_namespace: required("pod-namespace", &flags.pod_namespace)?,
            pod_uid: required("pod-uid", &flags.pod_uid)?,
            pod_ip: parsed("pod-ip", &flags.pod_ip, "an IP address")?,
            kube_node: given(&flags.node_name).map(str::to_owned),
            mesh_id: required("mesh-uid", &flags.mesh_uid)?,
            mesh_name: given(&flags.mesh_name).unwrap_or_default().to_owned(),
            membership_url,
            membership_ca,
            token_file: required("token-file", &flags.token_file)?.into(),
            mesh_dir: path(&flags.mesh_dir),
        })
    }
}

impl UnmanagedMesh {
    fn parse(
        flags: &UnmanagedFlags,
        is_ephemeral: bool,
        relay: &mut Option<Relay>,
        key_dir: &Path,
    ) -> Result<Self, ConfigError> {
        let app_id = check_name("app-id", given(&flags.app_id).unwrap_or("peat-default"))?;
        let key = match (MeshKey::parse(flags)?, given(&flags.join_file)) {
            (MeshKey::Absent, _) => {
                Join::read(&flags.join_file, key_dir)?.map(Box::new).map_or(MeshKey::Absent, MeshKey::Site)
            }
            (key, None) => key,
            (_, Some(_)) => {
                return Err(invalid("join-file", "replaces the shared key: remove --shared-key or --shared-key-file"));
            }
        };
        if let (MeshKey::Site(join), None) = (&key, &relay) {
            *relay = join.relay();
        }
        let relay = relay.as_ref();
        let peers = list(&flags.peer).map(|text| ConfiguredPeer::parse(text, relay)).collect::<Result<Vec<_>, _>>()?;
        if !peers.is_empty() && key == MeshKey::Absent {
            return Err(invalid("peer", NEEDS_KEY));
        }
        let discovery = Discovery::parse(flags, &app_id)?;
        if (discovery.mdns || discovery.dns.is_some()) && key == MeshKey::Absent {
            return Err(invalid("discovery-mode", NEEDS_KEY));
        }
        Ok(Self { is_ephemeral, app_id, key, key_file: path(&flags.shared_key_file), peers, discovery })
    }
}

const NEEDS_KEY: &str = "needs --shared-key-file, --shared-key or --join-file";

impl MeshKey {
    fn parse(flags: &UnmanagedFlags) -> Result<Self, ConfigError> {
        match (secret(&flags.shared_key), given(&flags.shared_key_file)) {
            (Some(_), Some(_)) => {
                Err(invalid("shared-key-file", "cannot be combined with --shared-key: remove one of them"))
            }
            (Some(text), None) => {
                let first = SharedKey::parse(text).map_err(|reason| invalid("shared-key", reason))?;
                Ok(Self::Shared(SharedKeys { first, others: Vec::new() }))
            }
            (None, Some(path)) => {
                let keys = SharedKeys::parse(&read_keys("shared-key-file", path)?);
                keys.map(Self::Shared).map_err(|reason| invalid("shared-key-file", format!("{path} {reason}")))
            }
            (None, None) if boolean("allow-empty-key", &flags.allow_empty_key, false)? => Ok(Self::Empty),
            (None, None) => Ok(Self::Absent),
        }
    }
}

impl ConfiguredPeer {
    /// Parses `ID`, `ID@HOST:PORT` or `ID@https://RELAY`. `relay`: that of this node, the only one that it dials.
    fn parse(text: &str, relay: Option<&Relay>) -> Result<Self, ConfigError> {
        let (id, address) = text.split_once('@').map_or((text, None), |(id, address)| (id, Some(address)));
        let id = PeerId::parse(id).map_err(|_| {
            let reason =
                "is not 64 hexadecimal digits: write ID@HOST:PORT, with the ID that `peat-node id` prints there";
            invalid("peer", format!("`{id}` {reason}"))
        })?;
        if !is_public_key(&id) {
            return Err(invalid("peer", format!("`{id}` is not a public key")));
        }
        let Some(text) = address else { return Ok(Self { id, address: None }) };
        // The URL of a relay is not shown, since it may contain a password.
        let shown = if is_relay_url(text) { "the relay" } else { text };
        let address = parse_peer_address(text).map_err(|reason| invalid("peer", format!("`{shown}` {reason}")))?;
        if !is_dialable(&address, relay.map(Relay::address).as_ref()) {
            return Err(invalid("peer", "the relay of a peer must be that of --relay"));
        }
        Ok(Self { id, address: Some(address) })
    }
}

/// The source of the node's private key.
#[derive(Debug, Clone)]
pub enum IdentitySource {
    /// A file in the key folder, which the node creates at its first start.
    Own,
    /// Computed from the mesh key, as by peat-node 0.4.15. Everybody with that key can compute it too.
    Derived {
        /// The mesh key.
        key: SharedKey,
        /// Name of the node.
        node_id: String,
    },
}

impl IdentitySource {
    pub(super) fn parse(flags: &UnmanagedFlags, mode: &Mode, node_id: Option<&str>) -> Result<Self, ConfigError> {
        match (given(&flags.identity).unwrap_or("own"), mode, node_id) {
            ("own", _, _) => Ok(Self::Own),
            ("derived", Mode::Unmanaged(UnmanagedMesh { key: MeshKey::Shared(keys), .. }), Some(node_id)) => {
                Ok(Self::Derived { key: keys.first.clone(), node_id: node_id.to_owned() })
            }
            ("derived", _, _) => {
                Err(invalid("identity", "`derived` needs --node-id, and --shared-key-file or --shared-key"))
            }
            (other, _, _) => Err(invalid("identity", format!("`{other}` is neither `own` nor `derived`"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{ID, KEY, read, refusal};
    use super::*;

    /// What the operator sets.
    const MANAGED: [&str; 9] = [
        "--pod-name=ferry-0",
        "--pod-namespace=harbour",
        "--pod-uid=0f9a3c5d",
        "--pod-ip=fd00::7",
        "--mesh-uid=mesh-uid",
        "--mesh-name=harbour/fleet",
        "--membership-url=https://peat-operator.peat-system.svc:8443",
        "--membership-ca=-----BEGIN CERTIFICATE-----\nMA==\n-----END CERTIFICATE-----\n",
        "--token-file=/var/run/peat/token/token",
    ];

    fn flags_mode(args: &[&str]) -> UnmanagedMesh {
        let Mode::Unmanaged(mode) = read(args).unwrap().mode else { unreachable!() };
        mode
    }

    fn key() -> MeshKey {
        MeshKey::Shared(SharedKeys { first: SharedKey::from([0x2a; 32]), others: Vec::new() })
    }

    #[test]
    fn mesh_without_operator_has_key_and_peers() {
        let peers = format!("{ID}@host.example:11204,{ID}@[::1]:1,{ID}");
        let mode = flags_mode(&["--shared-key", KEY, "--peer", &peers]);
        assert_eq!(mode.key, key());
        let addresses: Vec<_> = mode.peers.iter().map(|peer| peer.address.as_deref()).collect();
        assert_eq!(addresses, [Some("host.example:11204"), Some("[::1]:1"), None]);
        assert!(!format!("{mode:?}").contains("42, 42"), "a key does not print");
    }

    #[test]
    fn peer_id_must_be_a_public_key() {
        let (keys, others): (Vec<_>, Vec<_>) = (0..=u8::MAX).map(|byte| PeerId([byte; 32])).partition(is_public_key);
        let args = |ids: &[PeerId]| {
            let peers: Vec<_> = ids.iter().map(|id| format!("{id}@1.2.3.4:5")).collect();
            ["--allow-empty-key".to_owned(), format!("--peer={}", peers.join(","))]
        };
        assert_eq!(flags_mode(&args(&keys).each_ref().map(String::as_str)).peers.len(), keys.len());
        for id in others {
            let error = refusal(&args(&[id]).each_ref().map(String::as_str));
            assert_eq!(error, format!("--peer: `{id}` is not a public key"));
        }
    }

    #[test]
    fn peer_may_use_only_the_own_relay() {
        let peer = format!("{ID}@https://relay.example");
        let args = |relay| ["--allow-empty-key", "--relay", relay, "--peer", &peer];
        assert_eq!(flags_mode(&args("https://relay.example:443/")).peers.len(), 1);
        for relay in ["", "https://other.example"] {
            assert!(refusal(&args(relay)).starts_with("--peer: the relay"), "{relay}");
        }
    }

    #[test]
    fn mesh_key_may_come_from_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let forms = [
            format!("{KEY}\n").into_bytes(),
            utf16(&format!("\u{feff}{KEY}\r\n")),
            [b"# f\xe4hre\n", KEY.as_bytes()].concat(),
        ];
        for content in forms {
            std::fs::write(path, &content).unwrap();
            assert_eq!(flags_mode(&["--shared-key-file", path]).key, key(), "{content:?}");
        }
        std::fs::write(path, [0xff; 32]).unwrap();
        let error = refusal(&["--shared-key-file", path]);
        assert!(
            error.starts_with(&format!("--shared-key-file: {path} has a line 1 that is not 32 bytes in base64")),
            "{error}"
        );
        assert_eq!(refusal(&["--shared-key-file", "/nowhere/key"]), "--shared-key-file: read /nowhere/key");
    }

    #[test]
    fn derived_identity_needs_mesh_key_and_name() {
        let args = |identity, node_id, key| ["--identity", identity, "--node-id", node_id, "--shared-key", key];
        assert!(matches!(read(&args("", "node-a", KEY)).unwrap().identity, IdentitySource::Own));
        let derived = read(&args("derived", "node-a", KEY)).unwrap();
        assert!(matches!(&derived.identity, IdentitySource::Derived { node_id, .. } if node_id == "node-a"));
        assert!(derived.warnings.iter().any(|line| line.contains("private key")), "{:?}", derived.warnings);
        for invalid in [args("derived", "", KEY), args("derived", "node-a", ""), args("borrowed", "node-a", KEY)] {
            assert!(refusal(&invalid).starts_with("--identity: "));
        }
    }

    #[test]
    fn operator_flags_select_the_managed_mode() {
        let config = read(&MANAGED).unwrap();
        let Mode::Managed(mode) = config.mode else { unreachable!() };
        assert_eq!(mode.mesh_id, "mesh-uid");
        assert_eq!(mode.pod_ip, Some("fd00::7".parse().unwrap()));
        assert_eq!(config.node_id.as_deref(), Some("ferry-0"), "the node has the name of its pod");
        assert!(matches!(read(&["--pod-name=ferry-0"]).unwrap().mode, Mode::Unmanaged(_)), "the pod alone does not");
    }

    #[test]
    fn flags_of_both_modes_are_refused() {
        let (key, peer) = (format!("--shared-key={KEY}"), format!("--peer={ID}"));
        for flag in ["--allow-empty-key", "--identity=derived", &key, &peer] {
            let error = refusal(&[&MANAGED[..], &[flag]].concat());
            let name = flag.split('=').next().unwrap();
            assert!(error.starts_with(&format!("{name} cannot be combined with --mesh-uid")), "{error}");
        }
    }

    #[test]
    fn missing_operator_flag_is_named() {
        for flag in ["--token-file", "--pod-uid"] {
            let args: Vec<_> = MANAGED.into_iter().filter(|arg| !arg.starts_with(flag)).collect();
            assert!(refusal(&args).starts_with(&format!("{flag} is required")));
            let empty = format!("{flag}=");
            assert!(refusal(&[&args[..], &[empty.as_str()]].concat()).starts_with(&format!("{flag} is required")));
        }
    }
}

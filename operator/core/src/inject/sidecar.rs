//! Builds the sidecar container and its volumes.
//!
//! Both comply with the Pod Security Standard `restricted`. The sidecar usually runs as the application's user, whose
//! ID differs between pods. The volumes that injection adds must therefore work for any user ID.
//!
//! A pod's environment cannot change. So the sidecar also mounts the *mesh's ConfigMap*, in which the operator keeps
//! the current URL and CA of its membership server.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{
        Capabilities, ConfigMapVolumeSource, Container, ContainerPort, EmptyDirVolumeSource, EnvVar, EnvVarSource,
        ExecAction, ObjectFieldSelector, Probe, ProjectedVolumeSource, ResourceRequirements, SeccompProfile,
        SecurityContext, ServiceAccountTokenProjection, Volume, VolumeMount, VolumeProjection,
    },
    apimachinery::pkg::api::resource::Quantity,
};
use peat_crds::names::{self, env, port, sidecar};
use sha2::{Digest as _, Sha256};

use super::{
    InjectConfig, InjectError,
    overrides::Overrides,
    pod_settings::{PodSettings, UserIds},
};
use crate::{mesh::ValidatedMesh, node_flags, quantity::Amount};

/// Size limit of the volumes for the node's private key and its Unix sockets, which hold a few small files.
const MEMORY_VOLUME_SIZE: &str = "1Mi";
/// The resource against which the kubelet counts disk-backed `emptyDir` volumes.
pub(super) const DISK: &str = "ephemeral-storage";
/// Name of the container port for health and metrics.
const ADMIN_PORT_NAME: &str = "peat-admin";
/// Name of the container port for QUIC.
const MESH_PORT_NAME: &str = "peat-mesh";
/// Interval of the startup probe, in seconds. Applications start after the first success.
const STARTUP_PERIOD_SECONDS: i32 = 1;
/// Failures until the kubelet restarts the sidecar. Checking the database after a crash may take minutes.
const STARTUP_FAILURES: i32 = 300;
/// Seconds for one probe, which starts a process on a machine that may be busy.
const STARTUP_TIMEOUT_SECONDS: i32 = 10;
/// Interval and timeout of the liveness probe, in seconds. Each probe starts a process, which may be slow in a busy
/// sidecar.
const LIVENESS_SECONDS: i32 = 30;
/// Failures until the kubelet restarts the sidecar, which has then not answered for two minutes.
const LIVENESS_FAILURES: i32 = 4;
/// CPU request and limit of the sidecar in a Guaranteed pod, clamped between the configured request and limit.
/// Reserving the whole configured limit could make the pod too large for its Kubernetes node.
const GUARANTEED_CPU: Amount = Amount::milli(200);
/// Maximum grace period that the node accepts, in seconds.
const MAX_GRACE_PERIOD: i64 = names::flags::GRACE_PERIOD.max.cast_signed();

/// The sidecar of a mesh, with the overrides of one pod.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SidecarTemplate<'a> {
    mesh: &'a ValidatedMesh,
    config: &'a InjectConfig,
    image: String,
    overrides: Overrides,
}

impl<'a> SidecarTemplate<'a> {
    /// Fails if the settings of the mesh or the annotations of the pod are invalid.
    pub(super) fn new(
        mesh: &'a ValidatedMesh,
        annotations: &BTreeMap<String, String>,
        config: &'a InjectConfig,
    ) -> Result<Self, InjectError> {
        if let Some(error) = &mesh.sidecar_error {
            return Err(InjectError::InvalidMesh { mesh: mesh.key.clone(), error: Box::new(error.clone()) });
        }
        let overrides = Overrides::read(mesh, annotations)?;
        let image = overrides.image.as_ref().or(mesh.sidecar.image.as_ref()).unwrap_or(&config.image).clone();
        Ok(Self { mesh, config, image, overrides })
    }

    /// The container and the volumes for a store of the mesh, which runs as `user`.
    ///
    /// A store has no application that needs the mesh's documents when it starts, so its node serves the API without
    /// waiting for them. If the mesh lets applications share files in addition to documents, a store keeps all such
    /// files that fit on its volume.
    pub(crate) fn for_store(
        mesh: &'a ValidatedMesh,
        config: &'a InjectConfig,
        user: i64,
    ) -> Result<(Container, Vec<Volume>), InjectError> {
        let mut template = Self::new(mesh, &BTreeMap::new(), config)?;
        template.overrides.first_sync_timeout = 0;
        let ids = UserIds { user: Some(user), group: Some(user) };
        let mut container = template.container(&PodSettings { ids, keeps_data: true, ..PodSettings::default() });
        if let Some(vars) = container.env.as_mut().filter(|vars| has_files(vars)) {
            vars.retain(|var| ![env::FILES, env::FILES_MAX_BYTES].contains(&var.name.as_str()));
            vars.push(value(env::FILES, "all"));
        }
        Ok((container, template.volumes()))
    }

    /// The TCP port of the API, or `None` if the sidecar serves the API only at its Unix socket.
    pub(super) fn api_port(&self) -> Option<u16> {
        self.overrides.api_port.unwrap_or(self.mesh.sidecar.api_port)
    }

    /// The log filter from the pod's annotation, or else the mesh's.
    pub(super) fn log_level(&self) -> &str {
        self.overrides.log_level.as_ref().unwrap_or(&self.mesh.sidecar.log_level)
    }

    /// Name of the pod's volume for the node's database and private key. `None`: both are deleted with the pod.
    pub(super) fn store_volume(&self) -> Option<&str> {
        self.overrides.store_volume.as_deref()
    }

    pub(super) fn mesh(&self) -> &'a ValidatedMesh {
        self.mesh
    }

    /// Hash of the template, 16 hexadecimal digits, for the annotation `peat.mesh/injected`. It changes when a
    /// recreated pod would get another sidecar.
    ///
    /// The hash leaves out the URL and CA of the membership server, because running nodes read new values from the
    /// mesh's ConfigMap. It also leaves out [`PodSettings`], which come from the pod's spec. `pod_status.rs` must
    /// compute the same hash for existing pods, and has only their metadata.
    pub(super) fn hash(&self) -> String {
        let mut container = self.container(&PodSettings::default());
        let from_config_map = [env::MEMBERSHIP_URL, env::MEMBERSHIP_CA];
        for var in container.env.iter_mut().flatten().filter(|var| from_config_map.contains(&var.name.as_str())) {
            var.value = None;
        }
        let pull_secrets = &self.mesh.sidecar.pull_secrets;
        let spec = serde_json::json!({"container": container, "volumes": self.volumes(), "pullSecrets": pull_secrets});
        hex::encode(&Sha256::digest(spec.to_string())[..8])
    }

    pub(super) fn container(&self, settings: &PodSettings) -> Container {
        let sidecar = &self.mesh.sidecar;
        Container {
            name: sidecar::CONTAINER.into(),
            image: Some(self.image.clone()),
            image_pull_policy: sidecar.pull_policy.map(|policy| policy.as_str().to_owned()),
            // A native sidecar: it starts before and stops after the other containers, and does not keep a Job from
            // completing.
            restart_policy: Some("Always".into()),
            env: Some(self.env(settings)),
            ports: ports(settings),
            resources: Some(self.resources(settings)),
            security_context: Some(security_context(self.ids(settings.ids))),
            startup_probe: Some(startup_probe(self.overrides.first_sync_timeout)),
            liveness_probe: Some(liveness_probe()),
            volume_mounts: Some(self.volume_mounts()),
            ..Container::default()
        }
    }

    fn resources(&self, settings: &PodSettings) -> ResourceRequirements {
        let own = &self.overrides.resources;
        let mut resources = if settings.is_guaranteed { guaranteed(own) } else { own.clone() };
        let has_own_disk = own.limits.iter().chain(&own.requests).any(|amounts| amounts.contains_key(DISK));
        // The kubelet evicts a pod whose disk usage exceeds the sum of its containers' limits. That usage includes the
        // `emptyDir` of the sidecar's database, so the sidecar adds the size of that volume to the sum.
        if settings.limits_disk && self.store_volume().is_none() && !has_own_disk {
            resources.limits.get_or_insert_default().insert(DISK.into(), self.mesh.sidecar.storage.clone());
            // Without a request, Kubernetes would set it to the limit, and reserve that much disk space for the pod.
            resources.requests.get_or_insert_default().insert(DISK.into(), Amount::EIGHT_MEBIBYTES.into());
        }
        resources
    }

    /// The ids that the container sets. Without any, the pod, the cluster or the image decides.
    fn ids(&self, application: UserIds) -> UserIds {
        match application.user {
            Some(user) if user != 0 => application,
            // The default sidecar image has a numeric user other than root, so the container needs to set no ids.
            None if self.image == self.config.image => application,
            // With `runAsNonRoot`, the kubelet starts no container whose user is root or is not numeric. Here the
            // application runs as root, or a custom image may set such a user. So the sidecar gets fixed IDs.
            Some(_) | None => UserIds { user: Some(sidecar::UID), group: Some(sidecar::UID) },
        }
    }

    fn env(&self, settings: &PodSettings) -> Vec<EnvVar> {
        let Self { mesh, config, image: _, overrides } = self;
        let socket = format!("unix://{}", sidecar::SOCKET);
        let any_address = if config.has_ipv6 { "[::]" } else { "0.0.0.0" };
        let mut listen = self.tcp_addresses(settings);
        listen.push(socket.clone());
        // The liveness probe has its own socket, because an application may use up all connections of the other one.
        listen.push(format!("unix://{}", sidecar::PROBE_SOCKET));
        // With port 0, the system chooses a free one.
        let mesh_port = if settings.is_mesh_port_taken { 0 } else { port::MESH };
        let mut vars = vec![
            pod_field(env::POD_NAME, "metadata.name"),
            pod_field(env::POD_NAMESPACE, "metadata.namespace"),
            pod_field(env::POD_UID, "metadata.uid"),
            pod_field(env::POD_IP, "status.podIP"),
            pod_field(env::NODE_NAME, "spec.nodeName"),
            // The mesh ID is part of the name in each node's certificate. It is the mesh's UID, unless the user has set
            // `spec.meshID` because another system relies on these names.
            value(env::MESH_ID, &mesh.id),
            value(env::MESH_NAME, &mesh.key.to_string()),
            value(env::MEMBERSHIP_URL, &config.membership_url),
            value(env::MEMBERSHIP_CA, &config.membership_ca),
            value(env::TOKEN_FILE, sidecar::TOKEN_FILE),
            value(env::KEY_DIR, sidecar::KEY_DIR),
            value(env::MESH_DIR, sidecar::MESH_DIR),
            value(env::DATA_DIR, sidecar::DATA_DIR),
            value(env::LISTEN, &listen.join(",")),
            value(env::IROH_UDP_PORT, &mesh_port.to_string()),
            value(env::LOG_LEVEL, node_flags::log_filter(self.log_level()).as_deref().unwrap_or("info")),
            value(env::EPHEMERAL, if settings.keeps_data { "false" } else { "true" }),
            // All users may connect to the API socket, because the pod's containers may run as any user. That is safe,
            // because no other pod can mount the socket's volume.
            value(env::SOCKET_MODE, "0666"),
            // Commands that a user runs in the sidecar, such as `peat-node doc`, call the API at this address.
            value(env::API, &socket),
        ];
        if !settings.is_admin_port_taken {
            vars.push(value(env::ADMIN_LISTEN, &format!("{any_address}:{}", port::NODE_ADMIN)));
        }
        if let Some(seconds) = settings.grace_period {
            vars.push(value(env::GRACE_PERIOD, &seconds.min(MAX_GRACE_PERIOD).to_string()));
        }
        if overrides.first_sync_timeout > 0 {
            vars.push(value(env::FIRST_SYNC_TIMEOUT, &overrides.first_sync_timeout.to_string()));
        }
        if settings.is_restricted {
            vars.push(value(env::RESTRICTED, "true"));
        }
        if !overrides.hold.is_empty() {
            vars.push(value(env::HOLD, &overrides.hold.join(",")));
        }
        if let Some(format) = mesh.document_format {
            vars.push(value(env::DOCUMENT_FORMAT, &format.to_string()));
        }
        vars.extend(mesh.sidecar.env.iter().chain(&overrides.env).cloned());
        // Only a database in an `emptyDir` counts towards the disk usage at which the kubelet evicts the pod. A
        // database on a persistent volume therefore gets no limit here. A store reads the size of its volume from
        // another entry of the mesh's ConfigMap, which the operator can change without restarting the store.
        if self.store_volume().is_none() && !settings.keeps_data {
            self.limit_disk(&mut vars, settings.fitted_disk_limit);
        }
        vars
    }

    /// The TCP addresses of the API. They are on the loopback interface, so that other pods cannot reach them.
    fn tcp_addresses(&self, settings: &PodSettings) -> Vec<String> {
        if settings.is_api_port_taken {
            return Vec::new();
        }
        let Some(port) = self.api_port() else { return Vec::new() };
        let mut addresses = vec![format!("tcp://127.0.0.1:{port}")];
        // A node exits if it cannot listen on one of the addresses, so `::1` needs a cluster with IPv6.
        if self.config.has_ipv6 {
            addresses.push(format!("tcp://[::1]:{port}"));
        }
        addresses
    }

    /// Passes the node the disk usage at which the kubelet evicts its pod. The node cannot find that limit itself,
    /// because the file system of an `emptyDir` does not report it.
    fn limit_disk(&self, vars: &mut Vec<EnvVar>, fitted: Option<Amount>) {
        let own = self.overrides.resources.limits.as_ref().and_then(|limits| limits.get(DISK));
        let Some(limit) =
            own.into_iter().chain([&self.mesh.sidecar.storage]).filter_map(Amount::parse).chain(fitted).min()
        else {
            return;
        };
        // A custom image may be an earlier release of the node, which ignores `DISK_LIMIT`. Such a release still obeys
        // `FILES_MAX_BYTES`, the limit for the files that applications share through the mesh. So if the node stores
        // such files, they get half of the limit (500 thousandths), and the database can use the other half.
        let may_be_earlier = self.image != self.config.image && has_files(vars);
        let mut shares = vec![(env::DISK_LIMIT, 1000)];
        if may_be_earlier {
            shares.push((env::FILES_MAX_BYTES, 500));
        }
        for (name, thousandths) in shares {
            let bytes = limit.times(Amount::milli(thousandths), Amount::mebibytes(1)).max(Amount::EIGHT_MEBIBYTES);
            // A value that the mesh or the pod has set wins.
            if vars.iter().all(|var| var.name != name) {
                vars.push(value(name, &Quantity::from(bytes).0));
            }
        }
    }

    pub(super) fn volumes(&self) -> Vec<Volume> {
        let config_map = ConfigMapVolumeSource {
            name: names::mesh_config_map(&self.mesh.key.name, &self.mesh.uid.0),
            default_mode: Some(0o444),
            // Outside the mesh's own namespace, the operator creates the ConfigMap only after the first pod exists. The
            // volume is optional, so that this pod starts without waiting. Its environment has the same URL and CA.
            optional: Some(true),
            ..ConfigMapVolumeSource::default()
        };
        let mut volumes = vec![
            memory_volume(sidecar::VOLUME_KEYS),
            memory_volume(sidecar::VOLUME_RUN),
            Volume {
                name: sidecar::VOLUME_DATA.into(),
                empty_dir: Some(EmptyDirVolumeSource {
                    medium: None,
                    size_limit: Some(self.mesh.sidecar.storage.clone()),
                }),
                ..Volume::default()
            },
            token_volume(),
            Volume { name: sidecar::VOLUME_MESH.into(), config_map: Some(config_map), ..Volume::default() },
        ];
        if self.store_volume().is_some() {
            volumes.retain(|volume| ![sidecar::VOLUME_KEYS, sidecar::VOLUME_DATA].contains(&volume.name.as_str()));
        }
        volumes.extend(self.mesh.sidecar.volumes_by_mount_path.values().cloned());
        volumes
    }

    fn volume_mounts(&self) -> Vec<VolumeMount> {
        let mount = |name: &str, path: &str, read_only: Option<bool>| VolumeMount {
            name: name.into(),
            mount_path: path.into(),
            read_only,
            ..VolumeMount::default()
        };
        let mut mounts = vec![
            mount(sidecar::VOLUME_KEYS, sidecar::KEY_DIR, None),
            mount(sidecar::VOLUME_RUN, sidecar::RUN_DIR, None),
            mount(sidecar::VOLUME_DATA, sidecar::DATA_DIR, None),
            mount(sidecar::VOLUME_TOKEN, sidecar::TOKEN_DIR, Some(true)),
            mount(sidecar::VOLUME_MESH, sidecar::MESH_DIR, Some(true)),
        ];
        if let Some(store_volume) = self.store_volume() {
            for mount in &mut mounts {
                if [sidecar::VOLUME_KEYS, sidecar::VOLUME_DATA].contains(&mount.name.as_str()) {
                    // Several pods may mount the volume, but they must not share a database or a key. So each pod gets
                    // subdirectories that are named after it.
                    mount.sub_path_expr = Some(format!("{}-$({})", mount.name, env::POD_NAME));
                    mount.name = store_volume.into();
                }
            }
        }
        mounts.extend(
            self.mesh.sidecar.volumes_by_mount_path.iter().map(|(path, volume)| mount(&volume.name, path, Some(true))),
        );
        mounts
    }
}

/// Whether a node with these environment variables stores the content of files. If a name occurs twice, the last value
/// wins. The operator does not see a value that comes from a Secret or ConfigMap, and assumes that it enables files.
fn has_files(vars: &[EnvVar]) -> bool {
    let var = vars.iter().rfind(|var| var.name == env::FILES);
    var.is_some_and(|var| {
        var.value_from.is_some() || matches!(var.value.as_deref().map(str::trim), Some("wanted" | "all"))
    })
}

fn value(name: &str, value: &str) -> EnvVar {
    EnvVar { name: name.into(), value: Some(value.into()), value_from: None }
}

fn pod_field(name: &str, path: &str) -> EnvVar {
    let field_ref = ObjectFieldSelector { api_version: Some("v1".into()), field_path: path.into() };
    let source = EnvVarSource { field_ref: Some(field_ref), ..EnvVarSource::default() };
    EnvVar { name: name.into(), value: None, value_from: Some(source) }
}

fn ports(settings: &PodSettings) -> Option<Vec<ContainerPort>> {
    let port = |name: &str, number: u16, protocol: &str| ContainerPort {
        name: Some(name.into()),
        container_port: number.into(),
        protocol: Some(protocol.into()),
        ..ContainerPort::default()
    };
    let mut ports = Vec::new();
    if !settings.is_admin_port_taken {
        ports.push(port(ADMIN_PORT_NAME, port::NODE_ADMIN, "TCP"));
    }
    if !settings.is_mesh_port_taken {
        ports.push(port(MESH_PORT_NAME, port::MESH, "UDP"));
    }
    if ports.is_empty() { None } else { Some(ports) }
}

/// The settings that the Pod Security Standard `restricted` requires, and a read-only root file system.
fn security_context(ids: UserIds) -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        capabilities: Some(Capabilities { add: None, drop: Some(vec!["ALL".into()]) }),
        read_only_root_filesystem: Some(true),
        run_as_group: ids.group,
        run_as_non_root: Some(true),
        run_as_user: ids.user,
        seccomp_profile: Some(SeccompProfile { localhost_profile: None, type_: "RuntimeDefault".into() }),
        ..SecurityContext::default()
    }
}

/// The command of the startup probe and the liveness probe. It succeeds if the node has opened its database and serves
/// the API, even without peers. A partial replica refuses to list a collection that it does not replicate. So the
/// command lists `PROBED_COLLECTION`, which every node replicates.
///
/// The probes run a command instead of connecting to a port, because service meshes redirect connections to a proxy.
/// That proxy starts after the sidecar and may demand mutual TLS. The command exists in every release of the node, so
/// it also works if the mesh or the pod sets an older image.
fn api_check(socket: &str) -> ExecAction {
    let api = format!("--api=unix://{socket}");
    let command = ["peat-node", "doc", "list", &api, names::hold::PROBED_COLLECTION].map(str::to_owned);
    ExecAction { command: Some(command.into()) }
}

/// The kubelet runs the liveness probe only after the startup probe has succeeded, so a slow start cannot fail it.
fn liveness_probe() -> Probe {
    Probe {
        exec: Some(api_check(sidecar::PROBE_SOCKET)),
        period_seconds: Some(LIVENESS_SECONDS),
        timeout_seconds: Some(LIVENESS_SECONDS),
        failure_threshold: Some(LIVENESS_FAILURES),
        ..Probe::default()
    }
}

/// The node may wait up to `first_sync_timeout` seconds for its first sync before it serves the API. The probe runs
/// once a second, so it allows that many additional failures.
fn startup_probe(first_sync_timeout: u64) -> Probe {
    Probe {
        exec: Some(api_check(sidecar::SOCKET)),
        period_seconds: Some(STARTUP_PERIOD_SECONDS),
        timeout_seconds: Some(STARTUP_TIMEOUT_SECONDS),
        failure_threshold: Some(STARTUP_FAILURES.saturating_add(first_sync_timeout.try_into().unwrap_or(i32::MAX))),
        ..Probe::default()
    }
}

/// Makes requests and limits equal, so that the pod keeps the QoS class Guaranteed.
///
/// Each request is raised to its limit. Only the CPU limit is lowered first, towards `GUARANTEED_CPU`, because less CPU
/// only slows the sidecar down.
fn guaranteed(resources: &ResourceRequirements) -> ResourceRequirements {
    let mut even = resources.clone();
    let requests = even.requests.get_or_insert_default();
    let limits = even.limits.get_or_insert_default();
    for (name, limit) in limits {
        let request = requests.get(name).unwrap_or(&*limit);
        if name == "cpu"
            && let (Some(least), Some(most)) = (Amount::parse(request), Amount::parse(limit))
        {
            *limit = GUARANTEED_CPU.min(most).max(least).into();
        }
        requests.insert(name.clone(), limit.clone());
    }
    even
}

/// An `emptyDir` in memory. Its files, such as the private key, are not written to the disk of the Kubernetes node.
fn memory_volume(name: &str) -> Volume {
    let source =
        EmptyDirVolumeSource { medium: Some("Memory".into()), size_limit: Some(Quantity(MEMORY_VOLUME_SIZE.into())) };
    Volume { name: name.into(), empty_dir: Some(source), ..Volume::default() }
}

/// The service account token with which the node authenticates to the operator.
///
/// The mode 0444 lets the sidecar read the file if containers run as different users and the pod has no `fsGroup`. If
/// the pod has a single user or an `fsGroup`, the kubelet ignores this mode, and sets 0600 with the right owner or
/// group (`volumeutil.FsUserFrom` and `projected.go` of kubelet 1.36).
fn token_volume() -> Volume {
    let projection = ServiceAccountTokenProjection {
        audience: Some(names::TOKEN_AUDIENCE.into()),
        expiration_seconds: Some(sidecar::TOKEN_SECONDS),
        path: "token".into(),
    };
    let source = VolumeProjection { service_account_token: Some(projection), ..VolumeProjection::default() };
    let projected = ProjectedVolumeSource { default_mode: Some(0o444), sources: Some(vec![source]) };
    Volume { name: sidecar::VOLUME_TOKEN.into(), projected: Some(projected), ..Volume::default() }
}

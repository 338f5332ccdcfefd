//! Parses a PeatMesh into a [`ValidatedMesh`].
//!
//! The current CustomResourceDefinition (CRD) has most of these rules too, but the cluster may have an older one. Some
//! rules for sidecar settings exist only here. Adding them to the CRD would make the API server reject objects that
//! earlier releases accepted.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::{
    api::core::v1::{
        ConfigMapKeySelector, ConfigMapVolumeSource, EnvVar, EnvVarSource, ResourceRequirements, SecretKeySelector,
        SecretVolumeSource, Volume,
    },
    apimachinery::pkg::api::resource::Quantity,
};
use kube::core::{Selector, SelectorExt as _};
use peat_crds::names::hold::{self, HoldError};
use peat_crds::{
    PeatMesh,
    mesh::{
        self, AllowedNamespaces, IdentitySpec, ImagePullPolicy, NamespacesFrom, PeatMeshSpec, PersistenceSpec,
        Resources, SidecarSpec, SitesSpec,
        federation::{ExchangeSpec, ExposeSpec, JoinSpec},
        sidecar::{KeyRef, PodOverrides, SidecarVolume, ValueSource},
    },
    names::{annotation, env, port, sidecar},
};

use crate::{
    names::{MeshUid, NamespacedName, is_dns_subdomain},
    node_flags,
    quantity::Amount,
};

/// Why a PeatMesh is invalid. The operator does not retry; it waits for a change of the object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValidateError {
    /// The object was not read from an API server.
    #[error("the PeatMesh has no metadata.{0}")]
    Metadata(&'static str),
    /// The value is not a duration.
    #[error("{field} is {value:?}, which is not a duration: write hours, minutes and seconds, such as 24h or 1h30m")]
    Duration {
        /// Path of the field.
        field: &'static str,
        /// Value of the field.
        value: String,
    },
    /// The duration is too short.
    #[error("{field} is {value:?}: write {min} or more")]
    DurationTooShort {
        /// Path of the field.
        field: &'static str,
        /// Value of the field.
        value: String,
        /// Minimum.
        min: &'static str,
    },
    /// The selector is missing or invalid.
    #[error("spec.injection.allowedNamespaces.selector is invalid: {0}")]
    Selector(String),
    /// The number is not within 1 to 16.
    #[error("spec.discovery.bootstrapPeers is {0}: write 1 to 16")]
    PeersPerNode(i32),
    /// No container can have this resource.
    #[error("{parent}.resources.{field} has {name}: {value:?}: {advice}")]
    Resource {
        /// `spec.sidecar` or `spec.persistence`.
        parent: &'static str,
        /// `requests` or `limits`.
        field: &'static str,
        /// Name of the resource.
        name: String,
        /// Its amount.
        value: String,
        /// How to resolve it.
        advice: &'static str,
    },
    /// The sidecar cannot serve the API on this port.
    #[error("spec.sidecar.apiPort is {0}: write 0, or a port from 1024 to 65535 except 11205")]
    ApiPort(i32),
    /// Part of the log filter is invalid.
    #[error(
        "spec.sidecar.logLevel has {0:?}: write error, warn, info, debug, trace, or a filter such as info,iroh=debug"
    )]
    LogLevel(String),
    /// The node would exit because of this entry.
    #[error("spec.sidecar.hold: {0}")]
    Hold(HoldError),
    /// The node would exit because of this environment variable.
    #[error("spec.sidecar.env has an invalid {name}: {advice}")]
    Environment {
        /// Name of the variable.
        name: String,
        /// How to resolve it.
        advice: String,
    },
}

impl ValidateError {
    /// Reason of the condition `Accepted`, from a fixed set.
    pub fn category(&self) -> &'static str {
        match self {
            Self::Metadata(_) => "InvalidMetadata",
            Self::Duration { .. } | Self::DurationTooShort { .. } => "InvalidDuration",
            Self::Selector(_) => "InvalidSelector",
            Self::PeersPerNode(_) => "InvalidBootstrapPeers",
            Self::Resource { .. } => "InvalidResources",
            Self::ApiPort(_) => "InvalidAPIPort",
            Self::LogLevel(_) => "InvalidLogLevel",
            Self::Hold(_) => "InvalidHold",
            Self::Environment { .. } => "InvalidEnvironment",
        }
    }
}

/// A valid mesh.
#[derive(Debug, Clone, PartialEq)]
pub struct ValidatedMesh {
    /// Namespace and name.
    pub key: NamespacedName,
    /// The UID in labels and names of the mesh's objects. It is `metadata.uid`, unless the PeatMesh was recreated and
    /// has adopted the UID of its deleted predecessor. See [`KnownUids`](super::KnownUids).
    pub uid: MeshUid,
    /// `spec.meshID`, else the UID. Nodes and certificates use it.
    pub id: String,
    /// `metadata.generation`.
    pub generation: Option<i64>,
    /// Settings of the sidecar.
    pub sidecar: SidecarSettings,
    /// Why new pods cannot get the sidecar. This error does not make the whole mesh invalid, because the operator
    /// renews no certificates for an invalid mesh. A wrong sidecar setting must not disconnect the running nodes.
    pub sidecar_error: Option<ValidateError>,
    /// The stores, if the mesh has any.
    pub persistence: Option<PersistenceSpec>,
    /// How sites reach the stores. A site is another cluster or a machine that joins this mesh, which is then its hub.
    pub expose: Option<ExposeSpec>,
    /// The hub that this mesh joins as a site.
    pub join: Option<JoinSpec>,
    /// Restricts the collections whose documents the mesh sends to, and accepts from, its hub or its sites.
    pub exchange: ExchangeSpec,
    /// The container image registry that the mesh's stores serve.
    pub registry: Option<peat_crds::mesh::RegistrySpec>,
    /// Settings for all sites that join this mesh.
    pub sites: SitesSpec,
    /// Whether the mesh has the profile Production. A hub with this profile restricts the rights of its sites.
    pub is_production: bool,
    /// Lifetime of the certificates of sites.
    pub site_certificate_ttl: Duration,
    /// The annotation `peat.mesh/rotate-authority`, with which a user requests a new key for the mesh's certificate
    /// authority (CA). Its value is the CA's newest public key, so the request no longer applies after one rotation.
    pub rotate_authority: Option<String>,
    /// Namespaces whose pods may join.
    pub namespaces: AdmittedNamespaces,
    /// Which documents the pods of the mesh may read and write.
    pub pod_rights: peat_federation::PodRights,
    /// `spec.documentFormat`: the version of the format in which the nodes write documents. Users raise it once all
    /// nodes are upgraded.
    pub document_format: Option<i32>,
    /// How many members the operator tells each node to dial, 1 to 16. The value comes from
    /// `spec.discovery.bootstrapPeers`. Despite its name, that field does not affect the bootstrap peers in the mesh's
    /// ConfigMap.
    pub peers_per_node: usize,
    /// Lifetime of a node certificate.
    pub certificate_ttl: Duration,
    /// How long a node still accepts the expired certificate of a peer that is already on its list of peers to dial.
    /// This keeps the mesh connected while the operator is unavailable and renews no certificates.
    pub expiry_grace: Duration,
    /// `spec.paused`. If true, the operator writes no ConfigMaps and no stores for this mesh, and leaves the PeatPeers
    /// of running pods unchanged.
    pub paused: bool,
}

/// Settings of the sidecars of a mesh.
#[derive(Debug, Clone, PartialEq)]
pub struct SidecarSettings {
    /// Image, if the mesh sets one.
    pub image: Option<String>,
    /// Pull policy, if the mesh sets one.
    pub pull_policy: Option<ImagePullPolicy>,
    /// Log filter.
    pub log_level: String,
    /// TCP port of the API. `None`: there is only the socket.
    pub api_port: Option<u16>,
    /// How long applications wait for the first sync.
    pub first_sync_timeout: Duration,
    /// The documents that the nodes replicate if they are partial replicas. Empty: they replicate all documents.
    pub hold: Vec<String>,
    /// Requests and limits.
    pub resources: ResourceRequirements,
    /// Additional environment variables.
    pub env: Vec<EnvVar>,
    /// Additional volumes, by their mount path in the sidecar.
    pub volumes_by_mount_path: BTreeMap<String, Volume>,
    /// Names of Secrets with which the kubelet pulls the image.
    pub pull_secrets: Vec<String>,
    /// What pods may override.
    pub overrides: PodOverrides,
    /// Size limit of the `emptyDir` volume for the sidecar's database.
    pub storage: Quantity,
}

/// Namespaces whose pods may join a mesh. Its own namespace always may.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdmittedNamespaces {
    /// Only the namespace of the mesh.
    Same,
    /// Also namespaces with matching labels.
    Matching(Selector),
    /// Every namespace.
    All,
}

impl SidecarSettings {
    /// Names and values of the variables. The value is empty if it is in a Secret or ConfigMap.
    pub(crate) fn variables(&self) -> Vec<(&str, &str)> {
        self.env.iter().map(|var| (var.name.as_str(), var.value.as_deref().unwrap_or_default())).collect()
    }

    /// Whether a file can exist at `path` in the sidecar, for checking environment variables that name files. With the
    /// default sidecar image, the file must be on a mounted volume. A custom image may contain any file.
    pub(crate) fn may_have_file(&self, path: &str) -> bool {
        // Kubernetes mounts the files of the pod's service account below `/var/run/secrets`.
        let folders = [sidecar::MESH_DIR, sidecar::TOKEN_DIR, "/var/run/secrets"].into_iter();
        let mut folders = folders.chain(self.volumes_by_mount_path.keys().map(String::as_str));
        self.image.is_some() || folders.any(|folder| is_below(path, folder))
    }
}

/// Whether `path` is inside `directory`. A common prefix is not enough: `/data2/key` is not inside `/data`.
fn is_below(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

impl ValidatedMesh {
    /// Returns the mesh with the UID of a deleted PeatMesh of the same name. Running pods still have that UID in their
    /// labels, volumes and certificates, so they stay members only if the new mesh uses it too.
    pub fn with_adopted_uid(self, uid: &str) -> Self {
        let id = if self.id == self.uid.0 { uid.to_owned() } else { self.id };
        Self { uid: MeshUid(uid.to_owned()), id, ..self }
    }

    /// Whether pods of the namespace with this name and these labels may join.
    pub fn admits(&self, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
        namespace == self.key.namespace
            || match &self.namespaces {
                AdmittedNamespaces::Same => false,
                AdmittedNamespaces::Matching(selector) => selector.matches(labels),
                AdmittedNamespaces::All => true,
            }
    }

    /// Whether the mesh has chosen a namespace with these labels by a selector.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        matches!(&self.namespaces, AdmittedNamespaces::Matching(selector) if selector.matches(labels))
    }
}

/// Parses a PeatMesh. Returns the first invalid field as an error.
pub fn validate(mesh: &PeatMesh) -> Result<ValidatedMesh, ValidateError> {
    let metadata = &mesh.metadata;
    let name = metadata.name.clone().ok_or(ValidateError::Metadata("name"))?;
    let namespace = metadata.namespace.clone().ok_or(ValidateError::Metadata("namespace"))?;
    let uid = metadata.uid.clone().ok_or(ValidateError::Metadata("uid"))?;
    // Destructured without `..`, so that a new field cannot be forgotten. `profile` and `persistence` are read below,
    // by `is_production()` and `stores()`. Only the code for software deliveries needs `updates`, and reads it from the
    // PeatMesh.
    let PeatMeshSpec {
        updates: _,
        profile: _,
        mesh_id,
        sidecar: sidecar_spec,
        persistence: _,
        sites,
        expose,
        join,
        exchange,
        registry,
        injection,
        document_format,
        pod_rights,
        discovery,
        identity,
        paused,
    } = &mesh.spec;
    let IdentitySpec { certificate_ttl, expiry_grace, site_certificate_ttl } = identity;
    let site_ttl = site_certificate_ttl.as_deref().unwrap_or("8760h");
    let peers_per_node = usize::try_from(discovery.peers_per_node)
        .ok()
        .filter(|k| (1..=16).contains(k))
        .ok_or(ValidateError::PeersPerNode(discovery.peers_per_node))?;
    let sidecar_spec =
        &if mesh.spec.is_production() { for_production(sidecar_spec, join.is_some()) } else { sidecar_spec.clone() };
    let sidecar = parse_sidecar(sidecar_spec)?;
    let key = NamespacedName { namespace, name };
    Ok(ValidatedMesh {
        pod_rights: super::pod_rights::parse(pod_rights, &key),
        document_format: *document_format,
        key,
        id: mesh_id.clone().unwrap_or_else(|| uid.clone()),
        uid: MeshUid(uid),
        generation: metadata.generation,
        sidecar_error: check_sidecar(sidecar_spec, &sidecar).err(),
        sidecar,
        persistence: mesh.spec.stores(),
        sites: sites.clone().unwrap_or_default(),
        is_production: mesh.spec.is_production(),
        expose: expose.clone(),
        join: join.clone(),
        registry: registry.clone(),
        exchange: exchange.clone().unwrap_or_default(),
        site_certificate_ttl: duration("spec.identity.siteCertificateTTL", site_ttl, Duration::from_secs(10), "10s")?,
        rotate_authority: metadata.annotations.as_ref().and_then(|all| all.get(annotation::ROTATE_AUTHORITY)).cloned(),
        namespaces: parse_namespaces(&injection.allowed_namespaces)?,
        peers_per_node,
        certificate_ttl: duration("spec.identity.certificateTTL", certificate_ttl, Duration::from_secs(60), "1m")?,
        expiry_grace: duration("spec.identity.expiryGrace", expiry_grace, Duration::ZERO, "0s")?,
        paused: *paused,
    })
}

/// Adds the defaults of the profile Production, unless `spec` sets another value:
///
/// - Applications wait up to 24 hours for the documents of their own cluster. They never wait for the hub, which may be
///   offline for weeks.
/// - Applications can share files through the mesh.
/// - Only the collection `platforms` is last-writer-wins: there, the later write replaces the whole document. That
///   suits its status reports, each of which one node writes repeatedly. All other collections merge field by field,
///   including those that are last-writer-wins by the node's own default.
/// - The stores of a site fetch container images only for their own operating system and CPU architecture.
fn for_production(spec: &SidecarSpec, is_site: bool) -> SidecarSpec {
    let mut spec = spec.clone();
    spec.first_sync_timeout.get_or_insert_with(|| "24h".to_owned());
    let last_writer_wins = (env::LATEST_COLLECTIONS, peat_crds::names::REPLACED_WHOLE);
    let platforms = is_site.then_some((env::IMAGE_PLATFORMS, "native"));
    for (name, value) in
        [(env::FILES, "wanted"), (env::FIRST_SYNC_WITHOUT_HUB, "true"), last_writer_wins].into_iter().chain(platforms)
    {
        if spec.env.iter().all(|var| var.name != name) {
            spec.env.push(mesh::EnvVar { name: name.to_owned(), value: value.to_owned(), value_from: None });
        }
    }
    spec
}

fn parse_sidecar(spec: &SidecarSpec) -> Result<SidecarSettings, ValidateError> {
    let SidecarSpec {
        image,
        image_pull_policy,
        image_pull_secrets,
        log_level,
        api_port,
        first_sync_timeout,
        hold,
        resources,
        env,
        volumes,
        pod_overrides,
        storage,
    } = spec;
    Ok(SidecarSettings {
        image: image.clone(),
        pull_policy: *image_pull_policy,
        log_level: log_level.clone(),
        api_port: parse_api_port(&api_port.to_string()).ok_or(ValidateError::ApiPort(*api_port))?,
        first_sync_timeout: duration(
            "spec.sidecar.firstSyncTimeout",
            first_sync_timeout.as_deref().unwrap_or("0s"),
            Duration::ZERO,
            "0s",
        )?,
        hold: hold.clone(),
        resources: requirements(&with_default_requests(resources)),
        env: env.iter().map(parse_env).collect(),
        volumes_by_mount_path: volumes.iter().map(parse_volume).collect(),
        pull_secrets: image_pull_secrets.iter().map(|secret| secret.name.clone()).collect(),
        overrides: pod_overrides.clone(),
        storage: storage.size_limit.clone(),
    })
}

/// Adds the default request for each limit that has none. Otherwise Kubernetes would set the request to the limit, and
/// reserve that much for every pod.
fn with_default_requests(resources: &Resources) -> Resources {
    let mut completed = resources.clone();
    for (name, default) in Resources::default().requests {
        let Some(limit) = resources.limits.get(&name) else { continue };
        let request = if Amount::parse(limit) < Amount::parse(&default) { limit.clone() } else { default };
        completed.requests.entry(name).or_insert(request);
    }
    completed
}

/// Converts the `resources` of a PeatMesh to the Kubernetes type for a container.
pub(crate) fn requirements(resources: &Resources) -> ResourceRequirements {
    ResourceRequirements {
        requests: Some(resources.requests.clone()).filter(|r| !r.is_empty()),
        limits: Some(resources.limits.clone()).filter(|l| !l.is_empty()),
        claims: None,
    }
}

fn parse_env(var: &mesh::EnvVar) -> EnvVar {
    let mesh::EnvVar { name, value, value_from } = var;
    let source = value_from.as_ref().map(|ValueSource { secret_key_ref, config_map_key_ref }| EnvVarSource {
        secret_key_ref: secret_key_ref.clone().map(|KeyRef { name, key }| SecretKeySelector {
            name,
            key,
            optional: None,
        }),
        config_map_key_ref: config_map_key_ref.clone().map(|KeyRef { name, key }| ConfigMapKeySelector {
            name,
            key,
            optional: None,
        }),
        ..EnvVarSource::default()
    });
    EnvVar { name: name.clone(), value: source.is_none().then(|| value.clone()), value_from: source }
}

/// Returns the mount path and the volume. The sidecar may run as any user, so the files are readable for all users.
fn parse_volume(volume: &SidecarVolume) -> (String, Volume) {
    let SidecarVolume { name, secret, config_map } = volume;
    let default_mode = Some(0o444);
    let volume = Volume {
        name: format!("{}{name}", sidecar::VOLUME_FILES_PREFIX),
        secret: secret.clone().map(|secret| SecretVolumeSource {
            secret_name: Some(secret.secret_name),
            default_mode,
            ..SecretVolumeSource::default()
        }),
        config_map: config_map.clone().map(|map| ConfigMapVolumeSource {
            name: map.name,
            default_mode,
            ..ConfigMapVolumeSource::default()
        }),
        ..Volume::default()
    };
    (format!("{}/{name}", sidecar::FILES_DIR), volume)
}

/// Parses the TCP port of the API. Returns `Some(None)` for 0, which turns TCP off. Returns `None` if the text is not a
/// port on which the sidecar can serve the API. Ports below 1024 are privileged, and the sidecar serves health and
/// metrics on `NODE_ADMIN`.
pub(crate) fn parse_api_port(text: &str) -> Option<Option<u16>> {
    match text.parse::<u16>().ok()? {
        0 => Some(None),
        port @ 1024.. if port != port::NODE_ADMIN => Some(Some(port)),
        _ => None,
    }
}

/// Finds settings with which the API server would reject every injected pod, or the node would exit.
fn check_sidecar(spec: &SidecarSpec, settings: &SidecarSettings) -> Result<(), ValidateError> {
    check_resources("spec.sidecar", &spec.resources)?;
    node_flags::log_filter(&spec.log_level).map_err(ValidateError::LogLevel)?;
    hold::entries(spec.hold.iter().map(String::as_str)).map_err(ValidateError::Hold)?;
    node_flags::check(&settings.variables(), |path| settings.may_have_file(path))
        .map_err(|(name, advice)| ValidateError::Environment { name: name.to_owned(), advice })
}

/// Checks `resources` against the API server's rules for containers. Also rejects a memory limit that is too low for
/// the node to start.
pub(crate) fn check_resources(parent: &'static str, resources: &Resources) -> Result<(), ValidateError> {
    for (field, amounts) in [("requests", &resources.requests), ("limits", &resources.limits)] {
        for (name, quantity) in amounts {
            let error = |advice| ValidateError::Resource {
                parent,
                field,
                name: name.clone(),
                value: quantity.0.clone(),
                advice,
            };
            let amount = Amount::parse(quantity).filter(|amount| *amount >= Amount::ZERO);
            let amount = amount.ok_or_else(|| error("write an amount such as 100m or 64Mi"))?;
            let limit = resources.limits.get(name).and_then(Amount::parse);
            let is_extended =
                name.split_once('/').is_some_and(|(domain, rest)| is_dns_subdomain(domain) && !rest.is_empty());
            let can_overcommit = ["cpu", "memory", "ephemeral-storage"].contains(&name.as_str());
            if !can_overcommit && !is_extended && !name.starts_with("hugepages-") {
                return Err(error(
                    "there is no such resource, write cpu, memory, ephemeral-storage or <domain>/<name>",
                ));
            }
            if is_extended && !amount.is_whole() {
                return Err(error("write a whole number"));
            }
            if !can_overcommit && limit != Some(amount) {
                return Err(error("write a limit of the same amount"));
            }
            if limit.is_some_and(|limit| limit < amount) {
                return Err(error("write at most the limit of the same name"));
            }
            if field == "limits" && name == "memory" && amount < Amount::EIGHT_MEBIBYTES {
                return Err(error("the node does not start with less than 8Mi"));
            }
        }
    }
    Ok(())
}

fn parse_namespaces(spec: &AllowedNamespaces) -> Result<AdmittedNamespaces, ValidateError> {
    match (spec.from, &spec.selector) {
        (NamespacesFrom::Same, _) => Ok(AdmittedNamespaces::Same),
        (NamespacesFrom::All, _) => Ok(AdmittedNamespaces::All),
        (NamespacesFrom::Selector, None) => Err(ValidateError::Selector("from: Selector needs one".into())),
        (NamespacesFrom::Selector, Some(selector)) => Selector::try_from(selector.clone())
            .map(AdmittedNamespaces::Matching)
            .map_err(|error| ValidateError::Selector(error.to_string())),
    }
}

fn duration(field: &'static str, text: &str, min: Duration, min_text: &'static str) -> Result<Duration, ValidateError> {
    let parsed: kube::core::Duration =
        text.parse().map_err(|_| ValidateError::Duration { field, value: text.to_owned() })?;
    let value = Duration::from(parsed);
    if parsed.is_negative() || value < min {
        return Err(ValidateError::DurationTooShort { field, value: text.to_owned(), min: min_text });
    }
    Ok(value)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn mesh(spec: &str) -> PeatMesh {
        let text = format!(
            "{{apiVersion: peat.mesh/v1alpha1, kind: PeatMesh, \
             metadata: {{name: harbour, namespace: coast, uid: 0f9a3c5d-1, generation: 7}}, spec: {spec}}}"
        );
        serde_yaml::from_str(&text).unwrap()
    }

    pub(in crate::mesh) fn valid_mesh(spec: &str) -> ValidatedMesh {
        validate(&mesh(spec)).unwrap()
    }

    fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn empty_spec_gets_the_defaults() {
        let mesh = valid_mesh("{}");
        assert_eq!(mesh.key.to_string(), "coast/harbour");
        assert_eq!((mesh.id.as_str(), mesh.uid.0.as_str()), ("0f9a3c5d-1", "0f9a3c5d-1"));
        assert_eq!(mesh.certificate_ttl, Duration::from_secs(24 * 3600));
        assert_eq!(mesh.expiry_grace, Duration::from_secs(7 * 24 * 3600));
        assert_eq!(mesh.peers_per_node, 16);
        assert!(mesh.sidecar.resources.limits.is_some() && mesh.sidecar.resources.requests.is_some());
    }

    #[test]
    fn limit_without_a_request_reserves_no_more_than_the_default() {
        for (resources, requests) in [
            ("{limits: {cpu: '1', memory: 512Mi}}", "{cpu: 20m, memory: 64Mi}"),
            ("{limits: {cpu: 10m, memory: 32Mi}}", "{cpu: 10m, memory: 32Mi}"),
            ("{limits: {cpu: '1', memory: 1Gi}, requests: {memory: 1Gi}}", "{cpu: 20m, memory: 1Gi}"),
            ("{limits: {memory: 1Gi}}", "{memory: 64Mi}"),
            ("{}", "null"),
        ] {
            let found = valid_mesh(&format!("{{sidecar: {{resources: {resources}}}}}")).sidecar.resources.requests;
            assert_eq!(found, serde_yaml::from_str(requests).unwrap(), "{resources}");
        }
    }

    #[test]
    fn mesh_id_replaces_uid_as_identity() {
        let mesh = valid_mesh("{meshID: north-sea}");
        assert_eq!((mesh.id.as_str(), mesh.uid.0.as_str()), ("north-sea", "0f9a3c5d-1"));
    }

    #[test]
    fn mesh_admits_its_own_and_allowed_namespaces() {
        let pilots = labels(&[("team", "pilots")]);
        let admits = |spec: &str, namespace: &str| validate(&mesh(spec)).unwrap().admits(namespace, &pilots);
        let selector = |team: &str| {
            format!(
                "{{injection: {{allowedNamespaces: {{from: Selector, selector: {{matchLabels: {{team: {team}}}}}}}}}}}"
            )
        };
        assert!(admits("{}", "coast") && !admits("{}", "inland"));
        assert!(admits("{injection: {allowedNamespaces: {from: All}}}", "inland"));
        assert!(admits(&selector("pilots"), "inland") && !admits(&selector("cooks"), "inland"));
        assert!(admits(&selector("cooks"), "coast"));
    }

    #[test]
    fn values_that_an_older_schema_accepts_are_rejected() {
        let error = |spec: &str| validate(&mesh(spec)).unwrap_err();
        for (spec, category) in [
            ("{identity: {certificateTTL: 7d}}", "InvalidDuration"),
            ("{identity: {certificateTTL: 5s}}", "InvalidDuration"),
            ("{identity: {expiryGrace: -1h}}", "InvalidDuration"),
            ("{discovery: {bootstrapPeers: 0}}", "InvalidBootstrapPeers"),
            ("{injection: {allowedNamespaces: {from: Selector}}}", "InvalidSelector"),
            (
                "{injection: {allowedNamespaces: {from: Selector, selector: {matchExpressions: [{key: a, operator: Near}]}}}}",
                "InvalidSelector",
            ),
        ] {
            assert_eq!(error(spec).category(), category, "{spec}");
        }
        assert!(error("{identity: {certificateTTL: 7d}}").to_string().contains("such as 24h"));
    }

    #[test]
    fn sidecar_that_no_pod_can_have_is_found() {
        let error = |sidecar: &str| validate(&mesh(&format!("{{sidecar: {sidecar}}}"))).unwrap().sidecar_error;
        for (sidecar, category, advice) in [
            ("{resources: {limits: {cpus: 1}}}", "InvalidResources", "limits has cpus: \"1\": there is no such"),
            ("{resources: {limits: {cpu: '-1'}}}", "InvalidResources", "such as 100m"),
            ("{resources: {requests: {cpu: 2}, limits: {cpu: 1}}}", "InvalidResources", "write at most the limit"),
            ("{resources: {limits: {memory: 2}}}", "InvalidResources", "less than 8Mi"),
            ("{resources: {requests: {nvidia.com/gpu: 1}}}", "InvalidResources", "a limit of the same amount"),
            ("{logLevel: 'info,iroh=loud'}", "InvalidLogLevel", "\"iroh=loud\""),
            ("{env: [{name: PEAT_NODE_MAX_DOCUMENT_BYTES, value: 5MB}]}", "InvalidEnvironment", "from 1024 to 2097152"),
            ("{env: [{name: PEAT_NODE_SHARED_KEY, value: x}]}", "InvalidEnvironment", "without the operator"),
            ("{env: [{name: PEAT_NODE_RIGHTS_FILE, value: /x}]}", "InvalidEnvironment", "no such file"),
            (
                "{volumes: [{name: a, secret: {secretName: s}}], env: [{name: PEAT_NODE_CONFIG, value: /etc/peat/ab}]}",
                "InvalidEnvironment",
                "no such file",
            ),
        ] {
            let error = error(sidecar).unwrap_or_else(|| panic!("{sidecar}"));
            assert_eq!(error.category(), category, "{sidecar}");
            assert!(error.to_string().contains(advice), "{error}");
        }
        for sidecar in [
            "{resources: {limits: {cpu: 1, memory: 1Gi, ephemeral-storage: 1Gi}}}",
            "{resources: {requests: {nvidia.com/gpu: 1}, limits: {nvidia.com/gpu: '1'}}}",
            "{resources: {requests: {}, limits: {}}}",
            "{logLevel: verbose}",
            "{volumes: [{name: a, configMap: {name: m}}], env: [{name: PEAT_NODE_CONFIG, value: /etc/peat/a/b}]}",
            "{env: [{name: PEAT_NODE_ENCRYPTION_KEY, valueFrom: {secretKeyRef: {name: s, key: k}}}]}",
            "{image: 'own/image:1', env: [{name: PEAT_NODE_RELAY_CA, value: /own/ca.pem}]}",
            "{env: [{name: PEAT_NODE_RELAY_CA, value: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}]}",
        ] {
            assert_eq!(error(sidecar), None, "{sidecar}");
        }
    }

    #[test]
    fn object_without_uid_is_rejected() {
        let mut mesh = mesh("{}");
        mesh.metadata.uid = None;
        assert_eq!(validate(&mesh), Err(ValidateError::Metadata("uid")));
    }
}

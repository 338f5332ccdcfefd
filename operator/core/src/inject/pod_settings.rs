//! Reads the settings of a pod on which its sidecar depends.

use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use peat_crds::names::{annotation, port, sidecar};

use super::error::truncate_warning;
use crate::quantity::Amount;

/// `terminationGracePeriodSeconds` of a pod that does not set it.
const DEFAULT_GRACE_PERIOD: i64 = 30;

/// Settings of a pod that change how its sidecar is configured. The default value results in the standard sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct PodSettings {
    /// A container declares the API's TCP port, or the pod uses the host network. The sidecar then serves the API only
    /// at its Unix socket.
    pub(super) is_api_port_taken: bool,
    /// A container declares the admin port, or the pod uses the host network. The sidecar then serves no health and
    /// metrics endpoints.
    pub(super) is_admin_port_taken: bool,
    /// A container declares the mesh's UDP port, or the pod uses the host network. The sidecar then accepts QUIC at an
    /// ephemeral port.
    pub(super) is_mesh_port_taken: bool,
    /// The pod's `terminationGracePeriodSeconds`. When the pod stops, the Peat node waits at most this long until a
    /// peer has stored the node's documents. `None` for the default, which the node assumes anyway, and for 0, which
    /// the node does not accept.
    pub(super) grace_period: Option<i64>,
    /// The ids with which the application runs.
    pub(super) ids: UserIds,
    /// The pod has the QoS class Guaranteed. To keep that class, the sidecar's requests must equal its limits.
    pub(super) is_guaranteed: bool,
    /// A container limits its ephemeral storage. The kubelet then evicts the pod if its disk usage exceeds the sum of
    /// its containers' limits. The sidecar's database counts as usage, so the sidecar needs a limit too.
    pub(super) limits_disk: bool,
    /// The sidecar's limit of ephemeral storage, once it has been fitted to the namespace's LimitRanges and quotas.
    pub(super) fitted_disk_limit: Option<Amount>,
    /// The node's data outlives the pod. That holds for the mesh's stores, and for a pod with a stable name that sets
    /// `peat.mesh/store-volume`.
    pub(super) keeps_data: bool,
    /// The mesh's `spec.podRights` restricts which documents the pod may read and write. The node then delays API calls
    /// until it has received these rights from the operator.
    pub(super) is_restricted: bool,
    /// How the sidecar differs from the usual one, and what to do about it.
    pub(super) warnings: Vec<String>,
}

/// User and group of the application, as far as the pod or the cluster sets them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct UserIds {
    /// User id. The cluster's admission policies may allow only a range of user ids. The application's id is in that
    /// range, so the sidecar uses it too.
    pub(super) user: Option<i64>,
    /// Group id.
    pub(super) group: Option<i64>,
}

impl PodSettings {
    /// Reads the settings from `spec`. `api_port` is the TCP port on which the sidecar should serve the API. If the
    /// operator's `membership_url` names a Service, a pod that cannot resolve Services gets a warning.
    pub(super) fn of(spec: &PodSpec, api_port: Option<u16>, membership_url: &str) -> Self {
        let mut warnings = Vec::new();
        // Fixed ports would clash between the pods of a Kubernetes node.
        let host_network = spec.host_network.unwrap_or_default();
        if host_network {
            warnings.push(format!(
                "with hostNetwork, containers reach the Peat API only at unix://{}, and the sidecar serves no metrics",
                sidecar::SOCKET
            ));
        }
        let only_socket = format!(
            "containers reach the Peat API only at unix://{}: set {} to a free port to have TCP too",
            sidecar::SOCKET,
            annotation::API_PORT
        );
        let is_api_port_taken =
            api_port.is_some_and(|port| is_port_taken(spec, port, "TCP", &only_socket, &mut warnings));
        let is_admin_port_taken =
            is_port_taken(spec, port::NODE_ADMIN, "TCP", "the Peat sidecar serves no metrics", &mut warnings);
        let ephemeral = "the Peat sidecar uses an ephemeral port: allow it in NetworkPolicies, or change the port of the \
                         container";
        let is_mesh_port_taken = is_port_taken(spec, port::MESH, "UDP", ephemeral, &mut warnings);
        if let Some(advice) = dns_advice(spec, host_network)
            && membership_url.contains(".svc")
        {
            warnings.push(format!(
                "the Peat sidecar cannot resolve the operator's Service and does not join its mesh: set {advice}"
            ));
        }
        Self {
            is_api_port_taken,
            is_admin_port_taken,
            is_mesh_port_taken,
            fitted_disk_limit: None,
            grace_period: spec
                .termination_grace_period_seconds
                .filter(|seconds| *seconds > 0 && *seconds != DEFAULT_GRACE_PERIOD),
            ids: UserIds::of(spec),
            is_guaranteed: is_guaranteed(spec),
            limits_disk: containers(spec).any(|container| {
                let limits = container.resources.as_ref().and_then(|resources| resources.limits.as_ref());
                limits.is_some_and(|limits| limits.contains_key("ephemeral-storage"))
            }),
            keeps_data: false,
            is_restricted: false,
            warnings: warnings.into_iter().map(truncate_warning).collect(),
        }
    }
}

impl UserIds {
    /// The ids of the first container that runs as a user other than root, because the sidecar never runs as root. If
    /// no container has a user id, this returns no ids.
    ///
    /// If the only user id is 0, this returns 0, so that `sidecar.rs` gives the sidecar a fixed user other than root.
    /// If this returned no ids instead, the sidecar could inherit root from the pod's security context.
    ///
    /// This reads the security context of each container as well as the pod's, because OpenShift assigns ids from the
    /// namespace's range to each container before it calls webhooks.
    fn of(spec: &PodSpec) -> Self {
        let of_pod = spec.security_context.as_ref();
        let ids = spec.containers.iter().map(|container| {
            let own = container.security_context.as_ref();
            Self {
                user: own.and_then(|own| own.run_as_user).or_else(|| of_pod?.run_as_user),
                group: own.and_then(|own| own.run_as_group).or_else(|| of_pod?.run_as_group),
            }
        });
        ids.filter(|ids| ids.user.is_some()).min_by_key(|ids| ids.user == Some(0)).unwrap_or_default()
    }
}

/// All containers of a pod.
pub(super) fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

/// Whether the sidecar must do without this port. If a container declares it, adds a warning that ends with `effect`.
fn is_port_taken(spec: &PodSpec, port: u16, protocol: &str, effect: &str, warnings: &mut Vec<String>) -> bool {
    // With `hostNetwork` the sidecar uses no fixed port at all, and the caller has one warning for that.
    if spec.host_network.unwrap_or_default() {
        return true;
    }
    let Some(container) = containers(spec).find(|container| declares_port(container, port, protocol)) else {
        return false;
    };
    warnings.push(format!("container {} declares {port}/{protocol}, so {effect}", container.name));
    true
}

/// Whether the container declares this port. Kubernetes treats a port without a protocol as TCP.
fn declares_port(container: &Container, port: u16, protocol: &str) -> bool {
    let mut ports = container.ports.iter().flatten();
    ports.any(|p| p.container_port == i32::from(port) && p.protocol.as_deref().unwrap_or("TCP") == protocol)
}

/// Returns the DNS setting that the pod needs to resolve Services, or `None` if it can already resolve them.
fn dns_advice(spec: &PodSpec, host_network: bool) -> Option<&'static str> {
    let searches = spec.dns_config.as_ref().and_then(|config| config.searches.as_ref());
    match (spec.dns_policy.as_deref(), host_network) {
        (Some("ClusterFirstWithHostNet"), _) | (Some("ClusterFirst") | None, false) => None,
        // This function does not know the cluster's domain, so it assumes that the pod's search domains include it.
        (Some("None"), _) if searches.is_some_and(|domains| !domains.is_empty()) => None,
        (Some("None"), _) => Some("the cluster's domain in dnsConfig.searches"),
        (_, true) => Some("dnsPolicy: ClusterFirstWithHostNet"),
        (_, false) => Some("dnsPolicy: ClusterFirst"),
    }
}

/// Whether the pod has the QoS class Guaranteed. If the pod has pod-level resources (`spec.resources`), those of its
/// containers do not count.
fn is_guaranteed(spec: &PodSpec) -> bool {
    match &spec.resources {
        Some(resources) if resources.limits.is_some() || resources.requests.is_some() => requests_its_limits(resources),
        Some(_) | None => {
            containers(spec).all(|container| container.resources.as_ref().is_some_and(requests_its_limits))
        }
    }
}

/// Whether CPU and memory have limits, and equal requests. Kubernetes sets a missing request to the limit.
fn requests_its_limits(resources: &ResourceRequirements) -> bool {
    ["cpu", "memory"].into_iter().all(|name| {
        let limit = resources.limits.as_ref().and_then(|limits| limits.get(name));
        let request = resources.requests.as_ref().and_then(|requests| requests.get(name)).or(limit);
        limit.is_some() && limit.and_then(Amount::parse) == request.and_then(Amount::parse)
    })
}

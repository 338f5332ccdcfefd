//! Pods that cannot reach the operator or each other, by their DNS policy or by NetworkPolicies.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::ResourceExt as _;
use peat_crds::names::{env, port};

use super::policies::{Direction, Port, blocking};
use super::{Finding, ObjectName};
use crate::objects::{Objects, sidecar_variable};

const MEMBERSHIP: Port = Port { protocol: "TCP", number: port::MEMBERSHIP, name: "membership" };
pub(super) const MESH: Port = Port { protocol: "UDP", number: port::MESH, name: "peat-mesh" };

/// Why a pod that has not joined cannot reach the operator.
pub(super) fn unreachable_operator(objects: &Objects, pod: &Pod) -> Option<Finding> {
    let spec = pod.spec.as_ref()?;
    let object = ObjectName::of("Pod", &pod.metadata);
    let uses_service_name = sidecar_variable(pod, env::MEMBERSHIP_URL).is_some_and(|url| url.contains(".svc"));
    if uses_service_name && !resolves_services(spec) {
        let policy = spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
        let problem = format!("with dnsPolicy {policy} its sidecar cannot resolve the operator's Service");
        let hint = match spec.host_network {
            Some(true) => "set dnsPolicy: ClusterFirstWithHostNet",
            _ => "set dnsPolicy: ClusterFirst, or remove it",
        };
        return Some(Finding::new("DnsPolicy", object, problem, hint));
    }
    // Without the operator's pods, no rule can be judged.
    let policy = blocking(objects, pod, Direction::Egress, objects.operator_pods.first()?, MEMBERSHIP)?;
    let problem = format!("NetworkPolicy {policy} does not allow its sidecar to reach the operator");
    let hint = format!("allow egress to the pods of the operator at TCP port {}", port::MEMBERSHIP);
    Some(Finding::new("NetworkPolicy", object, problem, hint))
}

/// The pods of a mesh that NetworkPolicies cut off from the others. A link needs only one side that can dial.
pub(super) fn unlinked(objects: &Objects, pods: &[&Pod]) -> Vec<Finding> {
    // Pods of one controller are alike for policies, so one stands for all.
    let by_owner = pods.iter().map(|pod| {
        let owner = pod.owner_references().first().map(|owner| &owner.uid).or(pod.metadata.name.as_ref());
        ((&pod.metadata.namespace, owner), *pod)
    });
    let mut apart: Vec<&Pod> = by_owner.collect::<BTreeMap<_, _>>().into_values().collect();
    let Some(first) = apart.first().copied() else { return Vec::new() };
    // The only controller's pods must link with each other, and with their replacements.
    if apart.len() > 1 {
        let mut linked = vec![apart.remove(0)];
        while let Some(pod) = linked.pop() {
            linked.extend(apart.extract_if(.., |other| {
                obstacle(objects, pod, other).is_none() || obstacle(objects, other, pod).is_none()
            }));
        }
    }
    let findings = apart.into_iter().filter_map(|pod| {
        let (namespace, policy, direction) = obstacle(objects, first, pod)?;
        let problem = format!(
            "NetworkPolicy {namespace}/{policy} keeps its sidecar from connecting to the other pods of its mesh"
        );
        let hint = format!("allow {direction} at {}/UDP between the pods of the mesh", port::MESH);
        Some(Finding::new("NetworkPolicy", ObjectName::of("Pod", &pod.metadata), problem, hint))
    });
    findings.collect()
}

/// The namespace, name and direction of a NetworkPolicy that keeps `from` from dialling `to`. Both the ingress of one
/// pod and the egress of the other must allow it.
fn obstacle(objects: &Objects, from: &Pod, to: &Pod) -> Option<(String, String, &'static str)> {
    let side = |pod: &Pod, direction, other: &Pod, word| {
        Some((pod.namespace()?, blocking(objects, pod, direction, other, MESH)?, word))
    };
    side(to, Direction::Ingress, from, "ingress").or_else(|| side(from, Direction::Egress, to, "egress"))
}

fn resolves_services(spec: &PodSpec) -> bool {
    match spec.dns_policy.as_deref() {
        // With None the user names the servers.
        Some("ClusterFirstWithHostNet" | "None") => true,
        None | Some("ClusterFirst") => spec.host_network != Some(true),
        Some(_) => false,
    }
}

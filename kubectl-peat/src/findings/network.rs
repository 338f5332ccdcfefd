//! Pods that cannot reach the operator, by their DNS policy or by NetworkPolicies.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::api::networking::v1::{NetworkPolicyEgressRule, NetworkPolicyPeer, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use kube::core::{Selector, SelectorExt as _};
use peat_crds::names::{env, port, sidecar};

use super::{Finding, ObjectName};
use crate::objects::Objects;

const JOIN: &str = "docs/kubernetes/sidecars.md#how-a-pod-joins";

/// Why a pod that has not joined cannot reach the operator.
pub(super) fn unreachable_operator(objects: &Objects, pod: &Pod) -> Option<Finding> {
    let spec = pod.spec.as_ref()?;
    let object = ObjectName::of("Pod", &pod.metadata);
    if uses_service_name(spec) && !resolves_services(spec) {
        let policy = spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
        let problem = format!("with dnsPolicy {policy} its sidecar cannot resolve the operator's Service");
        let hint = match spec.host_network {
            Some(true) => "set dnsPolicy: ClusterFirstWithHostNet",
            _ => "set dnsPolicy: ClusterFirst, or remove it",
        };
        return Some(Finding::new("DnsPolicy", object, problem, hint, JOIN));
    }
    // NetworkPolicies do not apply to the network of the Kubernetes node.
    let policy = blocking_policy(objects, pod).filter(|_| spec.host_network != Some(true))?;
    let problem = format!("NetworkPolicy {policy} does not allow its sidecar to reach the operator");
    let hint = format!("allow egress to the pods of the operator at TCP port {}", port::MEMBERSHIP);
    Some(Finding::new("NetworkPolicy", object, problem, hint, JOIN))
}

/// Whether the sidecar was given the DNS name of a Service.
fn uses_service_name(spec: &PodSpec) -> bool {
    let containers = spec.init_containers.iter().flatten().filter(|container| container.name == sidecar::CONTAINER);
    let mut variables = containers.flat_map(|container| container.env.iter().flatten());
    let url = variables.find(|variable| variable.name == env::MEMBERSHIP_URL).and_then(|url| url.value.as_deref());
    url.is_some_and(|url| url.contains(".svc"))
}

fn resolves_services(spec: &PodSpec) -> bool {
    match spec.dns_policy.as_deref() {
        // With None the user names the servers.
        Some("ClusterFirstWithHostNet" | "None") => true,
        None | Some("ClusterFirst") => spec.host_network != Some(true),
        Some(_) => false,
    }
}

/// The first policy for egress of the pod, if no policy allows the operator's port.
fn blocking_policy(objects: &Objects, pod: &Pod) -> Option<String> {
    let selects = |policy: &&k8s_openapi::api::networking::v1::NetworkPolicy| {
        let spec = policy.spec.as_ref();
        policy.namespace() == pod.namespace()
            && spec.is_some_and(|spec| limits_egress(spec) && matches(spec.pod_selector.as_ref(), pod.labels()))
    };
    let policies: Vec<_> = objects.network_policies.iter().filter(selects).collect();
    let mut rules = policies.iter().filter_map(|policy| policy.spec.as_ref()).flat_map(|s| s.egress.iter().flatten());
    let first = policies.first()?.name_any();
    // Without the operator's pods, no rule can be judged.
    let operator = objects.operator_pods.first()?;
    (!rules.any(|rule| allows(objects, rule, operator))).then_some(first)
}

fn limits_egress(spec: &NetworkPolicySpec) -> bool {
    match &spec.policy_types {
        Some(types) => types.iter().any(|kind| kind == "Egress"),
        None => spec.egress.is_some(),
    }
}

fn allows(objects: &Objects, rule: &NetworkPolicyEgressRule, operator: &Pod) -> bool {
    let membership = i32::from(port::MEMBERSHIP);
    let ports = rule.ports.as_deref().unwrap_or_default();
    let allows_port = ports.iter().any(|allowed| {
        allowed.protocol.as_deref().unwrap_or("TCP") == "TCP"
            && match &allowed.port {
                None => true,
                Some(IntOrString::Int(first)) => (*first..=allowed.end_port.unwrap_or(*first)).contains(&membership),
                Some(IntOrString::String(name)) => name == "membership",
            }
    });
    let peers = rule.to.as_deref().unwrap_or_default();
    (ports.is_empty() || allows_port)
        && (peers.is_empty() || peers.iter().any(|peer| includes(objects, peer, operator)))
}

/// Whether the peer of a rule stands for the operator's pod. Of addresses nothing is known, so they may.
fn includes(objects: &Objects, peer: &NetworkPolicyPeer, operator: &Pod) -> bool {
    let namespace = operator.namespace().unwrap_or_default();
    peer.ip_block.is_some()
        || (peer.namespace_selector.is_some()
            && matches(peer.namespace_selector.as_ref(), objects.namespace(&namespace).labels)
            && matches(peer.pod_selector.as_ref(), operator.labels()))
}

/// Whether the selector matches. An empty or missing one matches everything.
fn matches(selector: Option<&LabelSelector>, labels: &BTreeMap<String, String>) -> bool {
    let selector = selector.cloned().unwrap_or_default();
    Selector::try_from(selector).is_ok_and(|selector| selector.matches(labels))
}

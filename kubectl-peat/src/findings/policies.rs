//! Decides whether NetworkPolicies allow traffic between two pods, or with the outside.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use kube::core::{Selector, SelectorExt as _};

use crate::objects::{Objects, uses_host_network};

/// The direction of traffic, as the pod of a policy sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Ingress,
    Egress,
}

/// The port at which traffic arrives.
#[derive(Debug, Clone, Copy)]
pub(super) struct Port {
    pub(super) protocol: &'static str,
    pub(super) number: u16,
    pub(super) name: &'static str,
}

/// The first policy that limits this direction of `pod`, if none allows traffic with `other`.
pub(super) fn blocking(objects: &Objects, pod: &Pod, direction: Direction, other: &Pod, port: Port) -> Option<String> {
    first_unless_allowed(objects, pod, direction, port, |peer| includes(objects, pod, peer, other))
}

/// The same for traffic with something outside the cluster, at `address` if that is known.
pub(super) fn blocking_outside(
    objects: &Objects,
    pod: &Pod,
    direction: Direction,
    address: Option<IpAddr>,
    port: Port,
) -> Option<String> {
    let has = |cidr: &String, address| cidr.parse::<IpNet>().is_ok_and(|network| network.contains(&address));
    first_unless_allowed(objects, pod, direction, port, |peer| {
        let Some(block) = &peer.ip_block else { return false };
        address.is_none_or(|it| has(&block.cidr, it) && !block.except.iter().flatten().any(|cidr| has(cidr, it)))
    })
}

fn first_unless_allowed(
    objects: &Objects,
    pod: &Pod,
    direction: Direction,
    port: Port,
    is_other: impl Fn(&NetworkPolicyPeer) -> bool,
) -> Option<String> {
    // NetworkPolicies do not apply to the network of the Kubernetes node.
    if uses_host_network(pod) {
        return None;
    }
    let mut first = None;
    for policy in objects.network_policies.iter().filter(|policy| policy.metadata.namespace == pod.metadata.namespace) {
        let Some(spec) = policy.spec.as_ref().filter(|spec| applies(spec, pod, direction)) else { continue };
        let is_allowed = match direction {
            Direction::Ingress => {
                spec.ingress.iter().flatten().any(|rule| allows(&rule.ports, &rule.from, port, &is_other))
            }
            Direction::Egress => {
                spec.egress.iter().flatten().any(|rule| allows(&rule.ports, &rule.to, port, &is_other))
            }
        };
        if is_allowed {
            return None;
        }
        first.get_or_insert_with(|| policy.name_any());
    }
    first
}

/// A rule allows traffic only if both its ports and its peers match.
fn allows(
    ports: &Option<Vec<NetworkPolicyPort>>,
    peers: &Option<Vec<NetworkPolicyPeer>>,
    port: Port,
    is_other: impl Fn(&NetworkPolicyPeer) -> bool,
) -> bool {
    is_any(ports, |allowed| has_port(allowed, port)) && is_any(peers, is_other)
}

/// Whether a policy selects `pod` and limits this direction. Other policies neither block nor allow its traffic.
fn applies(spec: &NetworkPolicySpec, pod: &Pod, direction: Direction) -> bool {
    limits(spec, direction) && matches(&spec.pod_selector, pod.labels())
}

fn limits(spec: &NetworkPolicySpec, direction: Direction) -> bool {
    match (&spec.policy_types, direction) {
        (Some(types), Direction::Ingress) => types.iter().any(|kind| kind == "Ingress"),
        (Some(types), Direction::Egress) => types.iter().any(|kind| kind == "Egress"),
        (None, Direction::Ingress) => true,
        (None, Direction::Egress) => spec.egress.is_some(),
    }
}

/// An empty list of a rule stands for everything.
fn is_any<T>(list: &Option<Vec<T>>, matches: impl Fn(&T) -> bool) -> bool {
    list.as_ref().is_none_or(|list| list.is_empty() || list.iter().any(matches))
}

fn has_port(allowed: &NetworkPolicyPort, port: Port) -> bool {
    allowed.protocol.as_deref().unwrap_or("TCP") == port.protocol
        && match &allowed.port {
            None => true,
            Some(IntOrString::Int(first)) => {
                (*first..=allowed.end_port.unwrap_or(*first)).contains(&port.number.into())
            }
            Some(IntOrString::String(name)) => name == port.name,
        }
}

/// Whether the peer in a policy of `pod` stands for `other`. Addresses and unreadable namespaces may.
fn includes(objects: &Objects, pod: &Pod, peer: &NetworkPolicyPeer, other: &Pod) -> bool {
    let namespace = other.namespace().unwrap_or_default();
    let labels = objects.namespace(&namespace).labels;
    let is_in_namespace = match peer.namespace_selector {
        Some(_) => labels.is_empty() || matches(&peer.namespace_selector, labels),
        None => pod.metadata.namespace == other.metadata.namespace,
    };
    peer.ip_block.is_some() || (is_in_namespace && matches(&peer.pod_selector, other.labels()))
}

/// Whether the selector matches. An empty or missing one matches everything.
fn matches(selector: &Option<LabelSelector>, labels: &BTreeMap<String, String>) -> bool {
    Selector::try_from(selector.clone().unwrap_or_default()).is_ok_and(|selector| selector.matches(labels))
}

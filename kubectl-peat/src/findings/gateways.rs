//! NetworkPolicies that keep the sites from a hub's gateways, or a site from its hub.

use http::Uri;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use peat_crds::PeatMesh;
use peat_crds::names::{env, label, port};
use peat_operator_core::federation::condition::HUB_CONNECTED;

use super::network::MESH;
use super::policies::{Direction, Port, blocking_outside};
use super::{Finding, ObjectName};
use crate::objects::{Objects, sidecar_of, sidecar_variable};

/// `pods`: those of the mesh.
pub(super) fn blocked(objects: &Objects, mesh: &PeatMesh, pods: &[&Pod]) -> Vec<Finding> {
    let stores = Vec::from_iter(pods.iter().copied().filter(|pod| pod.labels().contains_key(label::STORE)));
    let mut findings = Vec::new();
    if mesh.spec.expose.is_some() {
        findings.extend(stores.iter().filter_map(|store| closed_gateway(objects, store)));
    }
    if mesh.condition(HUB_CONNECTED).is_some_and(|condition| condition.status != "True") {
        // Another pod dials the hub only if there is no store.
        let dialling = stores.first().or_else(|| pods.first());
        findings.extend(dialling.and_then(|pod| closed_uplink(objects, mesh, pod)));
    }
    findings
}

fn closed_gateway(objects: &Objects, store: &Pod) -> Option<Finding> {
    let policy = blocking_outside(objects, store, Direction::Ingress, None, MESH)?;
    let problem = format!("NetworkPolicy {policy} does not allow sites to reach this gateway");
    let hint = format!("allow ingress at {}/UDP from any address, or from those of the sites", port::MESH);
    Some(Finding::new("NetworkPolicy", ObjectName::of("Pod", &store.metadata), problem, hint))
}

/// None if one way to the hub is open.
fn closed_uplink(objects: &Objects, mesh: &PeatMesh, pod: &Pod) -> Option<Finding> {
    let direct = mesh.status.iter().flat_map(|status| &status.hub_addresses).map(|address| ("UDP", address.as_str()));
    let has_secret_proxy =
        sidecar_of(pod)?.env.iter().flatten().any(|it| it.name.ends_with("_PROXY") && it.value.is_none());
    let proxy = ["HTTPS_PROXY", "HTTP_PROXY"].into_iter().find_map(|name| sidecar_variable(pod, name));
    let relay = sidecar_variable(pod, env::RELAY).map(|relay| ("TCP", proxy.unwrap_or(relay)));
    let mut policy = None;
    let mut ports = Vec::new();
    let relay = if has_secret_proxy { None } else { relay };
    for (protocol, address) in direct.chain(relay) {
        let address: Uri = address.parse().ok()?;
        let number = address.port_u16().unwrap_or_else(|| if address.scheme_str() == Some("https") { 443 } else { 80 });
        let ip = address.host()?.trim_matches(['[', ']']).parse().ok();
        policy = Some(blocking_outside(objects, pod, Direction::Egress, ip, Port { protocol, number, name: "" })?);
        ports.push(format!("{number}/{protocol}"));
    }
    ports.dedup();
    let problem = format!("NetworkPolicy {} does not allow it to reach its hub", policy?);
    let hint = format!("allow egress to the hub at {}", ports.join(" or "));
    Some(Finding::new("NetworkPolicy", ObjectName::of("Pod", &pod.metadata), problem, hint))
}

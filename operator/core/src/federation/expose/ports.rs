//! The ports of the Services of the stores. Sites that are offline know only the ports that they have dialled last.

use k8s_openapi::api::core::v1::Service;
use peat_crds::mesh::federation::ExposeSpec;
use peat_crds::names::{annotation, port};
use peat_federation::Gateway;

/// The port of a store's load balancer. `existing`: the Services of the stores, up to this one.
///
/// Each store gets its own port, because k3s makes it a host port of every Kubernetes node. But a store that sites
/// already dial at the first port keeps that one.
pub fn balancer_port(spec: &ExposeSpec, index: usize, existing: &[Option<Service>], announced: &[Gateway]) -> i32 {
    let first = spec.port.unwrap_or_else(|| i32::from(port::MESH));
    let has_first = |address: &String| address.ends_with(&format!(":{first}"));
    let is_spec_unchanged = present_port(existing, 0).is_none_or(|port| port == first);
    let keeps_first = match (present_port(existing, index), spec.addresses.get(index)) {
        (Some(port), _) if is_spec_unchanged => port == first,
        (_, Some(named)) => has_first(named),
        // A gateway has no index, but those that share the first port are the lowest stores.
        (_, None) => {
            index < announced.iter().filter(|gateway| gateway.addresses.first().is_some_and(has_first)).count()
        }
    };
    if keeps_first { first } else { first + index as i32 }
}

/// The port that the load balancer of store `index` has now. None if its Service is missing or of another type.
fn present_port(existing: &[Option<Service>], index: usize) -> Option<i32> {
    let service = existing.get(index)?.as_ref()?.spec.as_ref()?;
    let port = service.ports.as_ref()?.first()?.port;
    (service.type_.as_deref() == Some("LoadBalancer")).then_some(port)
}

/// The node port that a Service has had first. It returns to that one when `spec.expose.port` is removed again.
pub fn first_node_port(service: &Service) -> Option<i32> {
    let recorded = service.metadata.annotations.as_ref().and_then(|all| all.get(annotation::FIRST_NODE_PORT));
    recorded.and_then(|text| text.parse().ok()).or_else(|| service.spec.as_ref()?.ports.as_ref()?.first()?.node_port)
}

/// The port at which sites dial a store. A Service that was deleted asks for that one again.
pub fn announced_port(index: usize, announced: &[Gateway]) -> Option<i32> {
    port_of(announced.get(index)?.addresses.first()?).map(i32::from)
}

/// The port of `host:port`.
pub(crate) fn port_of(address: &str) -> Option<u16> {
    address.rsplit(':').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn gateways(addresses: &[&str]) -> Vec<Gateway> {
        let gateway =
            |list: &&str| Gateway { id: vec![1; 32], addresses: list.split(',').map(str::to_owned).collect() };
        addresses.iter().map(gateway).collect()
    }

    #[test]
    fn balancers_get_their_own_ports_unless_sites_dial_the_first() {
        let second = |spec: &str, kind: &str, ports: &[i32], announced: &[&str]| {
            let service = |port: &i32| json!({"spec": {"type": kind, "ports": [{"port": port}]}});
            let existing: Vec<Option<Service>> =
                ports.iter().map(|port| Some(serde_json::from_value(service(port)).unwrap())).collect();
            balancer_port(&serde_yaml::from_str(spec).unwrap(), 1, &existing, &gateways(announced))
        };
        let kind = "LoadBalancer";
        assert_eq!(second("{}", kind, &[], &[]), 11205);
        assert_eq!(second("{port: 443}", kind, &[443], &["a:443,b:443"]), 444);
        assert_eq!(second("{}", kind, &[11204, 11204], &[]), 11204);
        assert_eq!(second("{}", kind, &[11204, 11205], &["a:11204", "b:11204"]), 11205);
        assert_eq!(second("{}", kind, &[], &["a:11204", "b:11204"]), 11204);
        assert_eq!(second("{}", kind, &[], &["a:11204", "a:11205"]), 11205);
        assert_eq!(second("{addresses: ['a:11204', 'b:11204']}", kind, &[], &[]), 11204);
        assert_eq!(second("{addresses: ['a:11204', 'a:11205']}", kind, &[], &[]), 11205);
        assert_eq!(second("{port: 11205}", kind, &[11204, 11205], &["a:11204", "a:11205"]), 11206);
        assert_eq!(second("{}", "NodePort", &[11204, 11204], &[]), 11205);
    }

    #[test]
    fn first_node_port_is_the_recorded_one_or_else_the_present_one() {
        let of = |annotations: serde_json::Value| {
            let service =
                json!({"metadata": {"annotations": annotations}, "spec": {"ports": [{"port": 1, "nodePort": 31000}]}});
            first_node_port(&serde_json::from_value(service).unwrap())
        };
        assert_eq!(of(json!({})), Some(31000));
        assert_eq!(of(json!({annotation::FIRST_NODE_PORT: "30728"})), Some(30728));
        assert_eq!(of(json!({annotation::FIRST_NODE_PORT: "edited"})), Some(31000));
    }

    #[test]
    fn announced_port_is_that_of_the_first_address_of_the_store() {
        let announced = gateways(&["[2001:db8::1]:30001,standby:7", "10.0.0.1:30002"]);
        assert_eq!([0, 1, 2].map(|index| announced_port(index, &announced)), [Some(30001), Some(30002), None]);
    }
}

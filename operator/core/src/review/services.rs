//! The API server's rules for the Services of `spec.expose` and `spec.registry`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use peat_crds::PeatMeshSpec;
use peat_crds::mesh::federation::{ExposeSpec, ServiceType};

use super::faults::{Faults, quoted};
use crate::federation::expose::ports::port_of;
use crate::store::is_label_key;

/// The range of node ports, unless the API server is configured with another.
const USUAL_NODE_PORTS: RangeInclusive<i32> = 30_000..=32_767;
/// An annotation whose value the API server checks.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

pub(super) fn check(spec: &PeatMeshSpec, faults: &mut Faults) {
    let cluster_ip = spec.registry.as_ref().and_then(|registry| registry.cluster_ip.as_ref());
    if let Some(address) = cluster_ip.filter(|address| parse_ip(address).is_none()) {
        faults.add_value(
            "spec.registry.clusterIP",
            address,
            "write an IP address from the cluster's range for Services",
        );
    }
    let (Some(expose), Some(stores)) = (&spec.expose, spec.stores()) else { return };
    if let Some(ports) = ports(expose, stores.replicas).filter(|ports| *ports.end() > i32::from(u16::MAX)) {
        faults.add("spec.expose.port", &format!("gives the last store the port {}: the highest is 65535", ports.end()));
    }
    for (field, addresses) in [("addresses", &expose.addresses), ("standbyAddresses", &expose.standby_addresses)] {
        for (index, address) in addresses.iter().enumerate().filter(|(_, address)| port_of(address).is_none()) {
            faults.add_value(&format!("spec.expose.{field}[{index}]"), address, "the highest port is 65535");
        }
    }
    if let Some(class) = balancer_class(expose).filter(|class| !is_label_key(class)) {
        faults.add_value("spec.expose.loadBalancerClass", class, "write a name such as example.org/internal");
    }
    check_annotations("spec.expose.annotations", &expose.annotations, expose.kind, faults);
    faults.annotation_size("spec.expose.annotations", &expose.annotations);
    // An entry without a store reaches no Service.
    for (index, own) in (0..stores.replicas).zip(&expose.store_annotations) {
        let field = format!("spec.expose.storeAnnotations[{index}]");
        check_annotations(&field, own, expose.kind, faults);
        let mut all = expose.annotations.clone();
        all.extend(own.clone());
        faults.annotation_size(&field, &all);
    }
}

/// Settings that have no effect, or that Kubernetes refuses only in some clusters or for a Service that exists.
pub(super) fn warnings(new: &PeatMeshSpec, old: Option<&PeatMeshSpec>) -> Vec<String> {
    let mut warnings = Vec::new();
    if let (Some(expose), Some(stores)) = (&new.expose, new.stores())
        && expose.kind == ServiceType::NodePort
    {
        if let Some(ports) = ports(expose, stores.replicas)
            && let Some(port) = [ports.start(), ports.end()].into_iter().find(|port| !USUAL_NODE_PORTS.contains(port))
        {
            warnings.push(format!(
                "spec.expose.port gives a store the node port {port}. Kubernetes refuses a port outside 30000-32767, \
                 unless the cluster has another range"
            ));
        }
        // The operator leaves it out of the Services. Such a mesh works, so a restore must be able to create it.
        if expose.load_balancer_class.is_some() {
            warnings.push("spec.expose.loadBalancerClass has no effect with type: NodePort: remove it".to_owned());
        }
    }
    if let Some(before) = old.and_then(|old| old.expose.as_ref())
        && let Some(after) = &new.expose
        && [before.kind, after.kind] == [ServiceType::LoadBalancer; 2]
        && before.load_balancer_class != after.load_balancer_class
    {
        let advice = "Kubernetes cannot change the class of a Service, so delete each Service that has another class";
        warnings.push(format!("spec.expose.loadBalancerClass has changed. {advice}"));
    }
    warnings
}

/// The class that the Services get.
fn balancer_class(expose: &ExposeSpec) -> Option<&str> {
    match expose.kind {
        ServiceType::LoadBalancer => expose.load_balancer_class.as_deref(),
        ServiceType::NodePort => None,
    }
}

/// The ports of the first to the last store, if the spec chooses them.
fn ports(expose: &ExposeSpec, stores: i32) -> Option<RangeInclusive<i32>> {
    expose.port.map(|first| first..=first.saturating_add(stores.saturating_sub(1)))
}

fn check_annotations(field: &str, annotations: &BTreeMap<String, String>, kind: ServiceType, faults: &mut Faults) {
    faults.annotation_keys(field, annotations);
    let Some(ranges) = annotations.get(SOURCE_RANGES) else { return };
    if kind != ServiceType::LoadBalancer {
        faults.add(field, &format!("has {SOURCE_RANGES}, which needs type: LoadBalancer"));
    } else if !ranges.trim().is_empty() && !ranges.split(',').all(|range| is_cidr(range.trim())) {
        faults
            .add(field, &format!("has {SOURCE_RANGES}: {}: write ranges such as 10.0.0.0/8,fd00::/8", quoted(ranges)));
    }
}

fn is_cidr(text: &str) -> bool {
    let Some((address, length)) = text.split_once('/') else { return false };
    let most = if address.contains(':') { 128 } else { 32 };
    parse_ip(address).is_some() && length.parse::<u8>().is_ok_and(|length| length <= most)
}

/// Accepts leading zeros, as the API server does unless its feature gate `StrictIPCIDRValidation` is on.
fn parse_ip(text: &str) -> Option<IpAddr> {
    const SEPARATORS: [char; 2] = ['.', ':'];
    let mut plain = String::new();
    for mut part in text.split_inclusive(SEPARATORS) {
        while part.starts_with('0') && part.trim_end_matches(SEPARATORS).len() > 1 {
            part = &part[1..];
        }
        plain.push_str(part);
    }
    plain.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::super::faults::assert_rows;
    use super::*;

    #[test]
    fn cluster_ip_is_an_address() {
        let field = "spec.registry.clusterIP is";
        assert_rows(
            "registry: {clusterIP: 'VALUE'}",
            &[("10.0.0.255", "10.0.0.256", field), ("010.0.00.1", "10.0.1", field), ("fd00::0a", "fd00:::a", field)],
        );
    }

    #[test]
    fn last_store_needs_a_port() {
        for kind in ["LoadBalancer", "NodePort"] {
            let spec = format!("persistence: {{replicas: 3}}, expose: {{type: {kind}, port: VALUE}}");
            assert_rows(&spec, &[("65533", "65534", "spec.expose.port gives the last store the port 65536")]);
        }
    }

    #[test]
    fn address_needs_a_port_that_a_site_can_dial() {
        for field in ["addresses", "standbyAddresses"] {
            let spec = format!("expose: {{{field}: ['hub.example:VALUE']}}");
            assert_rows(&spec, &[("65535", "65536", &format!("spec.expose.{field}[0] is"))]);
        }
    }

    #[test]
    fn class_and_annotations_follow_the_api_server() {
        assert_rows(
            "expose: {VALUE}",
            &[
                ("loadBalancerClass: service.k8s.aws/nlb", "loadBalancerClass: a/b/c", "loadBalancerClass is"),
                ("type: NodePort, loadBalancerClass: a b", "loadBalancerClass: a b", "loadBalancerClass is"),
                ("annotations: {Example.org/a: b c}", "annotations: {a b: c}", "annotations has the key \"a b\""),
                ("storeAnnotations: [{}, {}, {a b: c}]", "storeAnnotations: [{}, {a b: c}]", "storeAnnotations[1] has"),
            ],
        );
        assert_rows(
            &format!("expose: {{annotations: {{{SOURCE_RANGES}: 'VALUE'}}}}"),
            &[
                ("10.0.0.0/32, fd00::/128", "10.0.0.0/33", "write ranges"),
                (" ", "fd00::/129", "write ranges"),
                ("10.0.0.1/8", "10.0.0.1", "write ranges"),
            ],
        );
        let spec = format!("expose: {{type: VALUE, annotations: {{{SOURCE_RANGES}: 10.0.0.0/8}}}}");
        assert_rows(&spec, &[("LoadBalancer", "NodePort", "needs type: LoadBalancer")]);
        let text = |bytes| "a".repeat(bytes);
        assert_rows(
            "expose: {annotations: {k: VALUE}}",
            &[(&text(262_143), &text(262_144), "annotations is too large")],
        );
        let spec = "expose: {annotations: {a: b}, storeAnnotations: [{k: VALUE}]}";
        assert_rows(spec, &[(&text(262_141), &text(262_142), "storeAnnotations[0] is too large")]);
    }

    #[test]
    fn doubtful_settings_get_a_warning() {
        let parse = |spec: &str| serde_yaml::from_str(&format!("{{profile: Production, {spec}}}")).unwrap();
        for (old, new, expected) in [
            ("", "expose: {type: NodePort}", None),
            ("", "expose: {type: NodePort, port: 29999}", Some("node port 29999")),
            ("", "expose: {type: NodePort, port: 30000}", None),
            ("", "expose: {type: NodePort, port: 32766}", None),
            ("", "expose: {type: NodePort, port: 32767}", Some("node port 32768")),
            ("", "expose: {type: NodePort, port: 32767}, persistence: {replicas: 1}", None),
            ("", "expose: {port: 11204, loadBalancerClass: a}", None),
            ("", "expose: {type: NodePort, loadBalancerClass: a}", Some("no effect")),
            ("expose: {}", "expose: {loadBalancerClass: a}", Some("loadBalancerClass has changed")),
            ("expose: {type: NodePort}", "expose: {loadBalancerClass: a}", None),
            ("expose: {loadBalancerClass: a}", "expose: {loadBalancerClass: a}", None),
        ] {
            let found = warnings(&parse(new), Some(&parse(old)));
            assert_eq!(found.len(), usize::from(expected.is_some()), "{new}: {found:?}");
            assert!(expected.is_none_or(|part| found[0].contains(part)), "{found:?}");
        }
    }
}

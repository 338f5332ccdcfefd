//! The Services of `spec.expose`, and the gateways that result.
//!
//! Each store has a Service of its own: a site dials a key, so a balancer over several stores would reach the wrong one.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::{NodeAddress, Service};
use peat_crds::mesh::federation::{ExposeSpec, ServiceType};
use peat_crds::names::port;
use peat_crds::peer::site::SiteHealth;
use peat_federation::Gateway;
use serde_json::{Value, json};

use super::condition::EXPOSED;
use crate::conditions::NewCondition;
use crate::mesh::ValidatedMesh;
use crate::names::{EndpointId, store_name};
use crate::store::metadata;

/// Most stores of a mesh.
pub const MAX_STORES: usize = 7;
/// Most addresses of one gateway. A site asks at all of them in each dial.
const MAX_ADDRESSES: usize = 4;
const MAX_WITH_EARLIER: usize = 8;

const AWS_SCHEME: &str = "service.beta.kubernetes.io/aws-load-balancer-scheme";
const AWS_INTERNAL: &str = "service.beta.kubernetes.io/aws-load-balancer-internal";

/// The name of a store's pod, and of its Service.
pub fn name(mesh: &ValidatedMesh, index: usize) -> String {
    format!("{}-{index}", store_name(&mesh.key.name))
}

/// The port of a store's load balancer. `existing`: the Services of the stores, up to this one.
///
/// Each store gets its own port, because k3s makes it a host port of every Kubernetes node. But a store that sites
/// already dial at the first port keeps that one.
pub fn balancer_port(spec: &ExposeSpec, index: usize, existing: &[Option<Service>], announced: &[Gateway]) -> i32 {
    let first = spec.port.unwrap_or_else(|| i32::from(port::MESH));
    let port_of = |index: usize| {
        let service = existing.get(index)?.as_ref()?.spec.as_ref()?;
        let port = service.ports.as_ref()?.first()?.port;
        (service.type_.as_deref() == Some("LoadBalancer")).then_some(port)
    };
    let has_first = |address: &String| address.ends_with(&format!(":{first}"));
    let is_spec_unchanged = port_of(0).is_none_or(|port| port == first);
    let keeps_first = match (port_of(index), spec.addresses.get(index)) {
        (Some(port), _) if is_spec_unchanged => port == first,
        (_, Some(named)) => has_first(named),
        // A gateway has no index, but those that share the first port are the lowest stores.
        (_, None) => {
            index < announced.iter().filter(|gateway| gateway.addresses.first().is_some_and(has_first)).count()
        }
    };
    if keeps_first { first } else { first + index as i32 }
}

/// The Service of a store, for server-side apply. The PeatMesh with the UID `owner` owns it.
pub fn service(mesh: &ValidatedMesh, spec: &ExposeSpec, index: usize, balancer_port: i32, owner: &str) -> Value {
    let name = name(mesh, index);
    let mut port = json!({"name": "mesh", "protocol": "UDP", "port": port::MESH, "targetPort": port::MESH});
    match (spec.kind, spec.port) {
        (ServiceType::LoadBalancer, _) => port["port"] = json!(balancer_port),
        (ServiceType::NodePort, Some(first)) => port["nodePort"] = json!(i64::from(first) + index as i64),
        (ServiceType::NodePort, None) => {}
    }
    let mut service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(mesh, &name, owner),
        "spec": {
            "type": spec.kind,
            "selector": {"statefulset.kubernetes.io/pod-name": name},
            "ports": [port],
            // A store answers sites before the kubelet has probed it.
            "publishNotReadyAddresses": true,
        },
    });
    service["metadata"]["annotations"] = json!(annotations(spec, index));
    if let Some(class) = spec.load_balancer_class.as_ref().filter(|_| spec.kind == ServiceType::LoadBalancer) {
        service["spec"]["loadBalancerClass"] = json!(class);
    }
    service
}

fn annotations(spec: &ExposeSpec, index: usize) -> BTreeMap<&String, &String> {
    spec.annotations.iter().chain(spec.store_annotations.get(index).into_iter().flatten()).collect()
}

/// Whether a store has a load balancer of AWS whose scheme nobody has chosen. The controller of AWS then makes an internal
/// one, whose name looks like that of any other.
fn may_be_internal(spec: &ExposeSpec, index: usize, store: &Store) -> bool {
    let is_of_aws = |address: &String| address.contains(".elb.") && address.contains(".amazonaws.com");
    let has_scheme = annotations(spec, index).into_keys().any(|key| key == AWS_SCHEME || key == AWS_INTERNAL);
    spec.addresses.get(index).is_none() && store.addresses.iter().any(is_of_aws) && !has_scheme
}

/// Where sites reach a store. `node`: the addresses of the Kubernetes node that it runs on.
pub fn addresses(spec: &ExposeSpec, index: usize, service: &Service, node: &[NodeAddress]) -> Vec<String> {
    if let Some(named) = spec.addresses.get(index) {
        return vec![named.clone()];
    }
    let port = service.spec.as_ref().and_then(|spec| spec.ports.as_ref()?.first());
    let (hosts, port): (Vec<&String>, _) = match spec.kind {
        ServiceType::LoadBalancer => {
            let ingress = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
            let hosts = ingress.into_iter().flatten().filter_map(|found| found.hostname.as_ref().or(found.ip.as_ref()));
            (hosts.collect(), port.map(|port| port.port))
        }
        ServiceType::NodePort => {
            let of_type = |kind| node.iter().filter(move |found| found.type_ == kind).map(|found| &found.address);
            (of_type("ExternalIP").chain(of_type("InternalIP")).collect(), port.and_then(|port| port.node_port))
        }
    };
    let Some(port) = port.and_then(|port| u16::try_from(port).ok()) else { return Vec::new() };
    let with_port = |host: &String| match host.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    };
    hosts.into_iter().take(MAX_ADDRESSES).map(with_port).collect()
}

/// A store as the operator sees it now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    /// Name of its pod.
    pub name: String,
    /// None unless it runs and has joined.
    pub id: Option<EndpointId>,
    /// Empty while its Service has none.
    pub addresses: Vec<String>,
    /// Its entry of `spec.expose.standbyAddresses`.
    pub standby: Option<String>,
}

/// The gateways to announce. A store that restarts keeps its entry of `before`, so that no site needs a new notice.
/// Sites know the hub by these alone, so the last ones stay when there are no stores.
pub fn gateways(stores: &[Store], before: &[Gateway]) -> Vec<Gateway> {
    let current = |store: &Store| {
        let standby = store.standby.iter().filter(|standby| !store.addresses.contains(standby));
        Some(Gateway { id: store.id?.0.to_vec(), addresses: store.addresses.iter().chain(standby).cloned().collect() })
    };
    let is_same = |store: &Store, old: &Gateway| {
        store.id.is_some_and(|id| old.id == id.0) || old.addresses.iter().any(|old| store.addresses.contains(old))
    };
    let entry = |store: &Store| {
        let current = current(store).filter(|_| !store.addresses.is_empty());
        current.or_else(|| before.iter().find(|old| is_same(store, old)).cloned())
    };
    let gateways: Vec<Gateway> = stores.iter().filter_map(entry).collect();
    if gateways.is_empty() { before.to_vec() } else { gateways }
}

/// Adds the addresses that the gateways had `before`, for sites that do not remember which have worked.
pub fn keep_earlier_addresses(gateways: &mut [Gateway], before: &[Gateway]) {
    for (index, gateway) in gateways.iter_mut().enumerate() {
        // A store that has lost its volume has a new key.
        let earlier = before.iter().find(|old| old.id == gateway.id).or_else(|| before.get(index));
        for address in earlier.into_iter().flat_map(|old| &old.addresses) {
            if gateway.addresses.len() < MAX_WITH_EARLIER && !gateway.addresses.contains(address) {
                gateway.addresses.push(address.clone());
            }
        }
    }
}

/// The condition `Exposed` of a mesh whose CA was restored after sites had joined a new one.
pub fn second_authority(used: &str, unused: &str) -> NewCondition {
    let message = format!(
        "the mesh uses Secret {used}, but its sites may know only {unused}. To return to that one, delete the PeatMesh \
         and then {used}, and apply the PeatMesh again. Otherwise delete {unused}"
    );
    NewCondition::unmet(EXPOSED, "SecondAuthority", message)
}

/// The condition `Exposed` of a mesh whose authority is from a backup that is older than its last rotation.
pub fn outdated_authority(secret: &str) -> NewCondition {
    let message = format!(
        "the sites know a newer key than Secret {secret} has, so they learn of no new gateway or revocation: restore \
         the mesh from a backup made after the last rotation. Without one, create a new mesh and invite \
         the sites again"
    );
    NewCondition::unmet(EXPOSED, "AuthorityOutdated", message)
}

/// The condition `Exposed`. `stores`: or the reason and message of a Service that cannot be written. `sites`: the
/// reports of those that are connected. `was_reached`: whether any site has ever connected.
pub fn condition(
    spec: &ExposeSpec,
    stores: Result<&[Store], &(&'static str, String)>,
    sites: &[&SiteHealth],
    was_reached: bool,
) -> NewCondition {
    let stores = match stores {
        Ok(stores) => stores,
        Err((reason, message)) => return NewCondition::unmet(EXPOSED, reason, message.clone()),
    };
    let has_port = |address: &&String| address.rsplit(':').next().is_some_and(|port| port.parse::<u16>().is_ok());
    if let Some(address) = spec.addresses.iter().find(|address| !has_port(address)) {
        let message = format!("spec.expose.addresses has {address}, but the highest port is 65535");
        return NewCondition::unmet(EXPOSED, "InvalidAddress", message);
    }
    let is_unassigned = |store: &&Store| store.addresses.is_empty() && spec.kind == ServiceType::LoadBalancer;
    if let Some(Store { name, .. }) = stores.iter().find(is_unassigned) {
        let advice = "if the cluster has no load balancer for UDP, write spec.expose.type: NodePort, or name \
                      spec.expose.addresses";
        return NewCondition::unmet(EXPOSED, "NoAddress", format!("Service {name} has no external address: {advice}"));
    }
    if let Some(Store { name, .. }) = stores.iter().find(|store| store.id.is_none() || store.addresses.is_empty()) {
        return NewCondition::unmet(
            EXPOSED,
            "StoreNotRunning",
            format!("{name} has not joined: see the condition Durable"),
        );
    }
    if let Some(message) = stores.iter().find_map(|store| unreachable(store, sites)) {
        return NewCondition::unmet(EXPOSED, "Unreachable", message);
    }
    let internal = stores.iter().enumerate().find(|(index, store)| may_be_internal(spec, *index, store));
    if let Some((_, Store { name, .. })) = internal.filter(|_| !was_reached) {
        let message = format!(
            "the load balancer of Service {name} is probably internal, which is the default of AWS. Write {AWS_SCHEME}: \
             internet-facing into spec.expose.annotations, or `internal` if the sites are in its network"
        );
        return NewCondition::unmet(EXPOSED, "SchemeNotChosen", message);
    }
    let addresses: Vec<&str> = stores.iter().flat_map(|store| &store.addresses).map(String::as_str).collect();
    NewCondition::met(EXPOSED, "Announced", format!("sites dial {} by UDP", addresses.join(", ")))
}

/// A message if sites have tried all addresses of `store`, and none has got an answer.
fn unreachable(store: &Store, sites: &[&SiteHealth]) -> Option<String> {
    let is_reached = |site: &&SiteHealth| store.addresses.iter().any(|it| site.reached_addresses.contains(it));
    let has_tried = |site: &&SiteHealth| store.addresses.iter().all(|it| site.silent_addresses.contains(it));
    if sites.iter().any(is_reached) || !sites.iter().any(has_tried) {
        return None;
    }
    Some(format!(
        "no site gets an answer from {} at {} (UDP). Connected sites keep an address that works, but new ones may not \
         find the hub: check spec.expose and the firewall",
        store.name,
        store.addresses.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(id: Option<u8>, address: &str) -> Store {
        let addresses = address.split_terminator(',').map(str::to_owned).collect();
        Store { name: "store".into(), id: id.map(|id| EndpointId([id; 32])), addresses, standby: None }
    }

    #[test]
    fn load_balancer_of_aws_counts_as_exposed_once_its_scheme_is_chosen_or_a_site_has_come() {
        let stores = [store(Some(1), "k8s-harbour-0123.elb.eu-west-1.amazonaws.com:11204")];
        let reason = |spec: &str, was_reached| {
            condition(&serde_yaml::from_str(spec).unwrap(), Ok(&stores), &[], was_reached).reason
        };
        let chosen = format!("{{storeAnnotations: [{{{AWS_SCHEME}: internal}}]}}");
        let reasons = [reason("{}", false), reason("{}", true), reason(&chosen, false)];
        assert_eq!(reasons, ["SchemeNotChosen", "Announced", "Announced"]);
    }

    #[test]
    fn addresses_come_from_spec_balancer_or_node() {
        let service: Service = serde_yaml::from_str(
            "{spec: {ports: [{port: 443, nodePort: 30001}]}, \
             status: {loadBalancer: {ingress: [{ip: '2001:db8::1'}, {hostname: lb.example}]}}}",
        )
        .unwrap();
        let node = "[{type: Hostname, address: n}, {type: InternalIP, address: 10.0.0.1}, {type: ExternalIP, address: 192.0.2.1}]";
        let node: Vec<NodeAddress> = serde_yaml::from_str(node).unwrap();
        let of = |spec: &str, index| addresses(&serde_yaml::from_str(spec).unwrap(), index, &service, &node);
        assert_eq!(of("{}", 0), ["[2001:db8::1]:443", "lb.example:443"]);
        assert_eq!(of("{type: NodePort, addresses: ['hub.example:7']}", 0), ["hub.example:7"]);
        assert_eq!(of("{type: NodePort, addresses: ['hub.example:7']}", 1), ["192.0.2.1:30001", "10.0.0.1:30001"]);
    }

    #[test]
    fn balancers_get_their_own_ports_unless_sites_dial_the_first() {
        let second = |spec: &str, kind: &str, ports: &[i32], announced: &[&str]| {
            let service = |port: &i32| json!({"spec": {"type": kind, "ports": [{"port": port}]}});
            let existing: Vec<Option<Service>> =
                ports.iter().map(|port| Some(serde_json::from_value(service(port)).unwrap())).collect();
            let stores: Vec<Store> = announced.iter().map(|address| store(Some(1), address)).collect();
            balancer_port(&serde_yaml::from_str(spec).unwrap(), 1, &existing, &gateways(&stores, &[]))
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
    fn port_that_cannot_be_dialled_is_not_announced() {
        let reason = |address: &str| {
            let spec = ExposeSpec { addresses: vec![address.to_owned()], ..ExposeSpec::default() };
            condition(&spec, Ok(&[store(Some(1), address)]), &[], true).reason
        };
        assert_eq!([reason("[::1]:65535"), reason("hub:65536")], ["Announced", "InvalidAddress"]);
    }

    #[test]
    fn store_is_unreachable_if_no_site_reaches_any_of_its_addresses() {
        let list = |text: &str| text.split_terminator(',').map(str::to_owned).collect();
        let site = |reached, silent| SiteHealth {
            reached_addresses: list(reached),
            silent_addresses: list(silent),
            ..SiteHealth::default()
        };
        let reason = |sites: &[&SiteHealth]| {
            condition(&ExposeSpec::default(), Ok(&[store(Some(1), "a:1,b:1")]), sites, true).reason
        };
        let (blocked, outside) = (site("", "a:1,b:1"), site("a:1", "b:1"));
        assert_eq!(reason(&[&blocked, &site("", "")]), "Unreachable");
        assert_eq!([reason(&[&blocked, &outside]), reason(&[&site("", "earlier:1")])], ["Announced"; 2]);
    }

    #[test]
    fn earlier_addresses_stay_behind_the_present_ones() {
        let mut announced = gateways(&[store(Some(1), "right:1")], &[]);
        for (id, address) in [(1, "typo:1"), (2, "typo:2"), (2, "typo:2")] {
            let before = std::mem::replace(&mut announced, gateways(&[store(Some(id), address)], &[]));
            keep_earlier_addresses(&mut announced, &before);
        }
        assert_eq!(announced[0].addresses, ["typo:2", "typo:1", "right:1"]);
    }

    #[test]
    fn gateways_change_only_for_a_new_key_or_address() {
        let before = gateways(&[store(Some(1), "a:1"), store(Some(2), "b:1")], &[]);
        assert_eq!(gateways(&[store(None, "a:1"), store(Some(2), "")], &before), before);
        assert_eq!(gateways(&[], &before), before);
        let after = gateways(&[store(Some(3), "a:1")], &before);
        assert_eq!(after, [Gateway { id: vec![3; 32], addresses: vec!["a:1".into()] }]);
    }
}

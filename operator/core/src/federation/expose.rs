//! The Services of `spec.expose`, and the gateways that result.
//!
//! Each store has a Service of its own: a site dials a key, so a balancer over several stores would reach the wrong one.

pub mod ports;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::{NodeAddress, Service};
use peat_crds::mesh::federation::{ExposeSpec, ServiceType};
use peat_crds::names::{annotation, label, port};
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

/// The ports of a store's Service, as far as the spec leaves them open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// See [`ports::balancer_port`].
    pub balancer: i32,
    /// See [`ports::first_node_port`]. None lets Kubernetes choose.
    pub first_node_port: Option<i32>,
}

/// The Service of a store, for server-side apply. The PeatMesh with the UID `owner` owns it.
pub fn service(mesh: &ValidatedMesh, spec: &ExposeSpec, index: usize, ports: Ports, owner: &str) -> Value {
    let name = name(mesh, index);
    let mut port = json!({"name": "mesh", "protocol": "UDP", "port": port::MESH, "targetPort": port::MESH});
    match (spec.kind, spec.port, ports.first_node_port) {
        (ServiceType::LoadBalancer, _, _) => port["port"] = json!(ports.balancer),
        (ServiceType::NodePort, Some(first), _) => port["nodePort"] = json!(i64::from(first) + index as i64),
        (ServiceType::NodePort, None, Some(earlier)) => port["nodePort"] = json!(earlier),
        (ServiceType::NodePort, None, None) => {}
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
    if let Some(first) = ports.first_node_port {
        service["metadata"]["annotations"][annotation::FIRST_NODE_PORT] = json!(first.to_string());
    }
    if spec.kind == ServiceType::LoadBalancer
        && let Some(class) = spec.load_balancer_class.as_ref()
    {
        service["spec"]["loadBalancerClass"] = json!(class);
    }
    service
}

/// A merge patch after which a Service leads to no pod. It keeps its address, which a new Service might not get again.
pub fn closing_patch() -> Value {
    json!({"spec": {"selector": {label::CLOSED: "true"}}})
}

/// The condition `Exposed` of a mesh without `spec.expose`, whose Services are closed.
pub fn closed() -> NewCondition {
    let message = "the Services of the gateways lead to no store. They keep their addresses while the hub has sites: \
                   set spec.expose again, or delete the Services to give the addresses up";
    NewCondition::unmet(EXPOSED, "Closed", message)
}

fn annotations(spec: &ExposeSpec, index: usize) -> BTreeMap<&String, &String> {
    spec.annotations.iter().chain(spec.store_annotations.get(index).into_iter().flatten()).collect()
}

/// Whether a store has a load balancer of AWS whose scheme nobody has chosen. The controller of AWS then makes an internal
/// one, whose name looks like that of any other.
fn may_be_internal(spec: &ExposeSpec, index: usize, store: &Store) -> bool {
    let has_scheme = annotations(spec, index).into_keys().any(|key| key == AWS_SCHEME || key == AWS_INTERNAL);
    spec.addresses.get(index).is_none()
        && store.addresses.iter().any(|address| is_aws_load_balancer(address))
        && !has_scheme
}

/// Whether an address has the form of the DNS names that AWS gives its load balancers.
fn is_aws_load_balancer(address: &str) -> bool {
    address.contains(".elb.") && address.contains(".amazonaws.com")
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
    hosts.into_iter().take(MAX_ADDRESSES).map(|host| with_port(host, port)).collect()
}

/// Writes `host:port`. An IPv6 address needs brackets.
fn with_port(host: &str, port: u16) -> String {
    match host.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    }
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
    let mut gateways = Vec::new();
    for store in stores {
        gateways
            .extend(current_gateway(store).or_else(|| before.iter().find(|old| is_gateway_of(store, old)).cloned()));
    }
    if gateways.is_empty() { before.to_vec() } else { gateways }
}

/// None while the store has not joined, or its Service has no address.
fn current_gateway(store: &Store) -> Option<Gateway> {
    if store.addresses.is_empty() {
        return None;
    }
    let standby = store.standby.iter().filter(|standby| !store.addresses.contains(standby));
    Some(Gateway { id: store.id?.0.to_vec(), addresses: store.addresses.iter().chain(standby).cloned().collect() })
}

/// Whether `old` was announced for `store`. Either its key or its addresses may be unknown now, so one match is enough.
fn is_gateway_of(store: &Store, old: &Gateway) -> bool {
    store.id.is_some_and(|id| old.id == id.0) || old.addresses.iter().any(|old| store.addresses.contains(old))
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
        "the mesh uses Secret {used}, but its sites may know only {unused}. To return to {unused}, delete the \
         PeatMesh and then {used}, and apply the PeatMesh again. Otherwise delete {unused}"
    );
    NewCondition::unmet(EXPOSED, "SecondAuthority", message)
}

/// The condition `Exposed` of a mesh whose authority is from a backup that is older than its last rotation.
pub fn outdated_authority(secret: &str) -> NewCondition {
    let message = format!(
        "the sites know a newer key than Secret {secret} has, so they learn of no new gateway or revocation: \
         restore the mesh from a backup made after the last rotation. If you have no such backup, create a new mesh \
         and invite the sites again"
    );
    NewCondition::unmet(EXPOSED, "AuthorityOutdated", message)
}

/// What the hub knows about how its sites reach it.
#[derive(Debug, Default)]
pub struct SiteReports<'a> {
    /// The reports of the sites that are connected.
    pub connected: Vec<&'a SiteHealth>,
    /// The names and last reports of the others.
    pub offline: Vec<(&'a str, &'a SiteHealth)>,
    /// Whether any site has ever connected.
    pub was_reached: bool,
}

/// The condition `Exposed`. `stores`: or the reason and message of a Service that cannot be written.
pub fn condition(
    spec: &ExposeSpec,
    stores: Result<&[Store], &(&'static str, String)>,
    sites: &SiteReports<'_>,
) -> NewCondition {
    let stores = match stores {
        Ok(stores) => stores,
        Err((reason, message)) => return NewCondition::unmet(EXPOSED, reason, message.clone()),
    };
    if let Some(address) = spec.addresses.iter().find(|address| ports::port_of(address).is_none()) {
        let message = format!("spec.expose.addresses has {address}, but the highest port is 65535");
        return NewCondition::unmet(EXPOSED, "InvalidAddress", message);
    }
    if let Some(Store { name, .. }) = stores.iter().find(|store| awaits_load_balancer(spec, store)) {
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
    if let Some(message) = stores.iter().find_map(|store| unreachable(store, &sites.connected)) {
        return NewCondition::unmet(EXPOSED, "Unreachable", message);
    }
    if let Some(message) = left_behind(spec, stores, &sites.offline) {
        return NewCondition::unmet(EXPOSED, "AddressesChanged", message);
    }
    let internal = stores.iter().enumerate().find(|(index, store)| may_be_internal(spec, *index, store));
    if let Some((_, Store { name, .. })) = internal
        && !sites.was_reached
    {
        let message = format!(
            "the load balancer of Service {name} is probably internal, which is the default of AWS. Write {AWS_SCHEME}: \
             internet-facing into spec.expose.annotations, or `internal` if the sites are in its network"
        );
        return NewCondition::unmet(EXPOSED, "SchemeNotChosen", message);
    }
    let addresses: Vec<&str> = stores.iter().flat_map(|store| &store.addresses).map(String::as_str).collect();
    NewCondition::met(EXPOSED, "Announced", format!("sites dial {} by UDP", addresses.join(", ")))
}

/// Whether a store's Service still waits for its load balancer, as it does forever in a cluster that has none.
fn awaits_load_balancer(spec: &ExposeSpec, store: &Store) -> bool {
    store.addresses.is_empty() && spec.kind == ServiceType::LoadBalancer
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

/// A message if Kubernetes has given the gateways other addresses than all that an offline site knows.
fn left_behind(spec: &ExposeSpec, stores: &[Store], offline: &[(&str, &SiteHealth)]) -> Option<String> {
    // Only the administrator knows whether an earlier address of the spec still works. A relay needs no address.
    if !spec.addresses.is_empty() || spec.relay.is_some() {
        return None;
    }
    let present: Vec<&String> = stores.iter().flat_map(|store| store.addresses.iter().chain(&store.standby)).collect();
    let mut stranded = Vec::new();
    for (name, report) in offline {
        let mut known = report.reached_addresses.iter().chain(&report.silent_addresses);
        if !report.reached_addresses.is_empty() && !known.any(|address| still_works(spec.kind, &present, address)) {
            stranded.push((name, &report.reached_addresses));
        }
    }
    let (name, addresses) = stranded.first()?;
    Some(format!(
        "{} offline site(s) know no present address of the hub. For example, {name} dials {}. Give the gateways those \
         addresses again, or name them in spec.expose.standbyAddresses if they still lead here. Otherwise carry a new \
         invitation to each site",
        stranded.len(),
        addresses.join(", ")
    ))
}

/// Whether an address that a site knows still leads to the hub. `present`: the addresses that the gateways have now.
fn still_works(kind: ServiceType, present: &[&String], known: &String) -> bool {
    match kind {
        ServiceType::LoadBalancer => present.contains(&known),
        // Every Kubernetes node forwards a node port.
        ServiceType::NodePort => present.iter().any(|address| ports::port_of(address) == ports::port_of(known)),
    }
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
            condition(
                &serde_yaml::from_str(spec).unwrap(),
                Ok(&stores),
                &SiteReports { was_reached, ..SiteReports::default() },
            )
            .reason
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
    fn port_that_cannot_be_dialled_is_not_announced() {
        let reason = |address: &str| {
            let spec = ExposeSpec { addresses: vec![address.to_owned()], ..ExposeSpec::default() };
            condition(&spec, Ok(&[store(Some(1), address)]), &SiteReports::default()).reason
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
            let sites = SiteReports { connected: sites.to_vec(), ..SiteReports::default() };
            condition(&ExposeSpec::default(), Ok(&[store(Some(1), "a:1,b:1")]), &sites).reason
        };
        let (blocked, outside) = (site("", "a:1,b:1"), site("a:1", "b:1"));
        assert_eq!(reason(&[&blocked, &site("", "")]), "Unreachable");
        assert_eq!([reason(&[&blocked, &outside]), reason(&[&site("", "earlier:1")])], ["Announced"; 2]);
    }

    #[test]
    fn offline_site_that_knows_no_present_address_is_reported() {
        let stores = [Store { standby: Some("standby:3".into()), ..store(Some(1), "a:1") }, store(Some(2), "b:2")];
        for (spec, reached, silent, expected) in [
            ("{}", "old:1", "", "AddressesChanged"),
            ("{}", "old:1,b:2", "", "Announced"),
            ("{}", "old:1", "b:2", "Announced"),
            ("{}", "standby:3", "", "Announced"),
            ("{}", "", "", "Announced"),
            ("{type: NodePort}", "a:7", "", "AddressesChanged"),
            ("{type: NodePort}", "other-node:1", "", "Announced"),
            ("{addresses: ['a:1', 'b:2']}", "old:1", "", "Announced"),
            ("{relay: {url: 'https://relay.example.org'}}", "old:1", "", "Announced"),
        ] {
            let report = SiteHealth {
                reached_addresses: store(None, reached).addresses,
                silent_addresses: store(None, silent).addresses,
                ..SiteHealth::default()
            };
            let sites = SiteReports { offline: vec![("aurora", &report)], ..SiteReports::default() };
            let found = condition(&serde_yaml::from_str(spec).unwrap(), Ok(&stores), &sites);
            assert_eq!(found.reason, expected, "{spec} {reached} {silent}");
        }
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

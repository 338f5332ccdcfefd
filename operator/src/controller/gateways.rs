//! Writes the Services of `spec.expose`, and reads where sites reach each store.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, NodeAddress, Service};
use kube::api::{Api, ListParams, Patch, PatchParams};
use peat_crds::mesh::federation::{ExposeSpec, ServiceType};
use peat_federation::Gateway;
use peat_operator_core::federation::expose::{self, MAX_STORES, Ports, Store, ports};
use peat_operator_core::mesh::{Problem, ValidatedMesh};
use tokio::time::Instant;

use super::Context;
use super::owned::{apply, read_own, refused, write};
use crate::error::api_message;
use crate::reflector::Uid;

/// The operator does not watch Services. It reads them again after this time, and sooner while one has no address.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(60);
pub(super) const PENDING_INTERVAL: Duration = Duration::from_secs(2);

/// All that the Services and their addresses depend on, but for the Services themselves.
#[derive(PartialEq)]
struct Inputs {
    spec: Option<ExposeSpec>,
    /// The Kubernetes node of each store.
    nodes: Vec<Option<String>>,
    has_sites: bool,
}

struct Applied {
    inputs: Inputs,
    addresses: Vec<Vec<String>>,
    has_closed_services: bool,
    until: Instant,
}

/// What the Services of a mesh do.
pub(super) enum Exposure {
    /// They expose these stores. There are none without `spec.expose`.
    Stores(Vec<Store>),
    /// They only keep their addresses, for the sites that know them.
    Closed,
}

/// The Services of all meshes.
#[derive(Default)]
pub(super) struct Gateways(Mutex<BTreeMap<Uid, Applied>>);

impl Gateways {
    /// Applies the Services of `mesh`, and closes or deletes those that it no longer has. `owner`: UID of the PeatMesh.
    /// `announced`: the gateways that sites know.
    pub(super) async fn apply(
        &self,
        context: &Context,
        mesh: &ValidatedMesh,
        owner: &str,
        announced: &[Gateway],
    ) -> Result<Exposure, Problem> {
        let replicas = match &mesh.persistence {
            Some(spec) if mesh.expose.is_some() => spec.replicas,
            Some(_) | None => 0,
        };
        let names: Vec<String> = (0..usize::try_from(replicas).unwrap_or(0)).map(|n| expose::name(mesh, n)).collect();
        let mut pods = context.caches.pods.by_index(&mesh.uid.0);
        pods.retain(|pod| pod.is_live() && pod.namespace == mesh.key.namespace);
        let pods: Vec<_> = names.iter().map(|name| pods.iter().find(|pod| pod.name == *name)).collect();
        let inputs = Inputs {
            spec: mesh.expose.clone(),
            nodes: pods.iter().map(|pod| pod.and_then(|pod| pod.node.clone())).collect(),
            has_sites: !context.caches.sites(&mesh.key).is_empty(),
        };
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&mesh.uid.0);
        let applied = match known.filter(|known| known.inputs == inputs && Instant::now() < known.until) {
            Some(known) => known,
            None => write_services(context, mesh, owner, announced, inputs).await?,
        };
        let mut standby = mesh.expose.iter().flat_map(|spec| spec.standby_addresses.iter().cloned());
        let stores = names.into_iter().zip(pods).zip(&applied.addresses).map(|((name, pod), addresses)| {
            let peers = pod.map(|pod| context.caches.peers.by_index(&pod.uid)).unwrap_or_default();
            let id = peers.iter().find_map(|peer| peer.registered_node()).map(|node| node.peer.id);
            Store { name, id, addresses: addresses.clone(), standby: standby.next() }
        });
        let exposure = if applied.has_closed_services { Exposure::Closed } else { Exposure::Stores(stores.collect()) };
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, other| Instant::now() < other.until);
        all.insert(mesh.uid.0.clone(), applied);
        Ok(exposure)
    }
}

async fn write_services(
    context: &Context,
    mesh: &ValidatedMesh,
    owner: &str,
    announced: &[Gateway],
    inputs: Inputs,
) -> Result<Applied, Problem> {
    let api: Api<Service> = Api::namespaced(context.client.clone(), &mesh.key.namespace);
    let mut existing = Vec::new();
    let mut addresses = Vec::new();
    let mut has_closed_services = false;
    for index in 0..MAX_STORES {
        let name = expose::name(mesh, index);
        let Some((spec, node)) = inputs.spec.as_ref().zip(inputs.nodes.get(index)) else {
            // Without any gateway, the sites could not learn the addresses of later ones.
            if inputs.has_sites && inputs.nodes.is_empty() {
                has_closed_services |= close(&api, mesh, &name).await?;
            } else {
                write::<Service>(&context.client, mesh, &name, None).await?;
            }
            continue;
        };
        existing.push(read_own(&api, mesh, &name).await?);
        let service = apply_service(&api, mesh, spec, owner, &existing, announced).await?;
        let node = match node {
            Some(name) if spec.kind == ServiceType::NodePort => node_addresses(context, name).await?,
            Some(_) | None => Vec::new(),
        };
        addresses.push(expose::addresses(spec, index, &service, &node));
    }
    let interval = if addresses.iter().any(Vec::is_empty) { PENDING_INTERVAL } else { POLL_INTERVAL };
    Ok(Applied { inputs, addresses, has_closed_services, until: Instant::now() + interval })
}

/// `existing`: the Services of the stores, up to the one to apply.
async fn apply_service(
    api: &Api<Service>,
    mesh: &ValidatedMesh,
    spec: &ExposeSpec,
    owner: &str,
    existing: &[Option<Service>],
    announced: &[Gateway],
) -> Result<Service, Problem> {
    let index = existing.len() - 1;
    let name = expose::name(mesh, index);
    let own = existing[index].as_ref();
    let balancer = ports::balancer_port(spec, index, existing, announced);
    let apply_with = async |first_node_port| {
        apply(api, &name, own, expose::service(mesh, spec, index, Ports { balancer, first_node_port }, owner)).await
    };
    let is_left_to_kubernetes = spec.kind == ServiceType::NodePort && spec.port.is_none();
    let earlier_port = match own {
        Some(service) => ports::first_node_port(service),
        None if is_left_to_kubernetes => ports::announced_port(index, announced),
        None => None,
    };
    match apply_with(earlier_port).await {
        // Another Service has that port now, or it is no node port. `Exposed` names the sites that still dial it.
        Err((_, message)) if is_left_to_kubernetes && message.contains("nodePort: Invalid value") => {
            apply_with(None).await
        }
        result => result,
    }
}

/// Returns whether the Service exists.
async fn close(api: &Api<Service>, mesh: &ValidatedMesh, name: &str) -> Result<bool, Problem> {
    match read_own(api, mesh, name).await {
        Ok(Some(_)) => {
            let patched = api.patch(name, &PatchParams::default(), &Patch::Merge(expose::closing_patch())).await;
            patched.map(|_| true).map_err(|error| refused::<Service>(name, &error))
        }
        Ok(None) | Err(("NotPermitted" | "NameTaken", _)) => Ok(false),
        Err(problem) => Err(problem),
    }
}

async fn node_addresses(context: &Context, name: &str) -> Result<Vec<NodeAddress>, Problem> {
    // The operator may list nodes, and not get them.
    let params = ListParams::default().fields(&format!("metadata.name={name}"));
    let nodes = Api::<Node>::all(context.client.clone()).list(&params).await;
    let nodes = nodes.map_err(|error| ("NoAddress", format!("cannot read node {name}: {}", api_message(&error))))?;
    Ok(nodes.into_iter().filter_map(|node| node.status?.addresses).flatten().collect())
}

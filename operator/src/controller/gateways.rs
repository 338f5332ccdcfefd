//! Writes the Services of `spec.expose`, and reads where sites reach each store.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, NodeAddress, Service};
use kube::api::{Api, ListParams};
use peat_crds::mesh::federation::{ExposeSpec, ServiceType};
use peat_federation::Gateway;
use peat_operator_core::federation::expose::{self, MAX_STORES, Store};
use peat_operator_core::mesh::{Problem, ValidatedMesh};
use tokio::time::Instant;

use super::Context;
use super::owned::{read_own, write};
use crate::error::api_message;
use crate::reflector::Uid;

/// The operator does not watch Services. It reads them again after this time, and sooner while one has no address.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(60);
pub(super) const PENDING_INTERVAL: Duration = Duration::from_secs(2);

/// All that the addresses depend on, but for the Services: the spec, and the Kubernetes node of each store.
type Inputs = (Option<ExposeSpec>, Vec<Option<String>>);

struct Applied {
    inputs: Inputs,
    addresses: Vec<Vec<String>>,
    until: Instant,
}

/// The Services of all meshes.
#[derive(Default)]
pub(super) struct Gateways(Mutex<BTreeMap<Uid, Applied>>);

impl Gateways {
    /// Applies the Services of `mesh`, deletes those that it no longer has, and returns the exposed stores. `owner`: UID
    /// of the PeatMesh. `announced`: the gateways that sites know.
    pub(super) async fn apply(
        &self,
        context: &Context,
        mesh: &ValidatedMesh,
        owner: &str,
        announced: &[Gateway],
    ) -> Result<Vec<Store>, Problem> {
        let replicas = mesh.persistence.as_ref().filter(|_| mesh.expose.is_some()).map_or(0, |spec| spec.replicas);
        let names: Vec<String> = (0..usize::try_from(replicas).unwrap_or(0)).map(|n| expose::name(mesh, n)).collect();
        let mut pods = context.caches.pods.by_index(&mesh.uid.0);
        pods.retain(|pod| pod.is_live() && pod.namespace == mesh.key.namespace);
        let pods: Vec<_> = names.iter().map(|name| pods.iter().find(|pod| pod.name == *name)).collect();
        let inputs = (mesh.expose.clone(), pods.iter().map(|pod| pod.and_then(|pod| pod.node.clone())).collect());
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
        let stores = stores.collect();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, other| Instant::now() < other.until);
        all.insert(mesh.uid.0.clone(), applied);
        Ok(stores)
    }
}

async fn write_services(
    context: &Context,
    mesh: &ValidatedMesh,
    owner: &str,
    announced: &[Gateway],
    inputs: Inputs,
) -> Result<Applied, Problem> {
    let (spec, nodes) = &inputs;
    let api: Api<Service> = Api::namespaced(context.client.clone(), &mesh.key.namespace);
    let (mut existing, mut addresses) = (Vec::new(), Vec::new());
    for index in 0..MAX_STORES {
        let (name, wanted) = (expose::name(mesh, index), spec.as_ref().zip(nodes.get(index)));
        let mut desired = None;
        if let Some((spec, _)) = wanted {
            existing.push(read_own(&api, mesh, &name).await?);
            let port = expose::balancer_port(spec, index, &existing, announced);
            desired = Some(expose::service(mesh, spec, index, port, owner));
        }
        let service: Option<Service> = write(&context.client, mesh, &name, desired.as_ref()).await?;
        let Some(((spec, node), service)) = wanted.zip(service) else { continue };
        let node = match node.as_ref().filter(|_| spec.kind == ServiceType::NodePort) {
            Some(name) => node_addresses(context, name).await?,
            None => Vec::new(),
        };
        addresses.push(expose::addresses(spec, index, &service, &node));
    }
    let interval = if addresses.iter().any(Vec::is_empty) { PENDING_INTERVAL } else { POLL_INTERVAL };
    Ok(Applied { inputs, addresses, until: Instant::now() + interval })
}

async fn node_addresses(context: &Context, name: &str) -> Result<Vec<NodeAddress>, Problem> {
    // The operator may list nodes, and not get them.
    let params = ListParams::default().fields(&format!("metadata.name={name}"));
    let nodes = Api::<Node>::all(context.client.clone()).list(&params).await;
    let nodes = nodes.map_err(|error| ("NoAddress", format!("cannot read node {name}: {}", api_message(&error))))?;
    Ok(nodes.into_iter().filter_map(|node| node.status?.addresses).flatten().collect())
}

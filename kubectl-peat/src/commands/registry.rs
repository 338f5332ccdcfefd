//! `kubectl peat registry`.

mod bootstrap;
mod setup;
mod verify;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, ListParams};

use crate::cli::RegistryCommand;
use crate::cluster::Cluster;
use crate::error::Error;

pub(super) async fn run(cluster: &Cluster, command: RegistryCommand) -> Result<(), Error> {
    match command {
        RegistryCommand::Setup(args) => setup::run(cluster, args).await,
        RegistryCommand::Verify(args) => verify::run(cluster, args).await,
        RegistryCommand::Bootstrap(args) => bootstrap::run(cluster, args).await,
    }
}

/// The Kubernetes nodes that run Linux.
async fn nodes(cluster: &Cluster) -> Result<Vec<Node>, Error> {
    let params = ListParams::default().labels("kubernetes.io/os=linux");
    let nodes = Api::<Node>::all(cluster.client.clone()).list(&params).await.map_err(Error::api("list nodes"))?.items;
    if nodes.is_empty() {
        Err(Error::No("the cluster has no Kubernetes node with Linux".to_owned()))
    } else {
        Ok(nodes)
    }
}

fn architecture(node: &Node) -> &str {
    node.status.as_ref().and_then(|status| status.node_info.as_ref()).map_or("", |info| &info.architecture)
}

async fn all_pods(cluster: &Cluster) -> Result<Vec<Pod>, Error> {
    let pods = Api::<Pod>::all(cluster.client.clone()).list(&ListParams::default()).await;
    Ok(pods.map_err(Error::api("list pods"))?.items)
}

fn images(pod: &Pod) -> impl Iterator<Item = &String> {
    let containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    containers.filter_map(|container| container.image.as_ref())
}

//! A client of the node in a pod, through a port-forward of the API server.

use std::net::Ipv4Addr;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::Api;
use peat_client::{Client, Options};
use peat_crds::names::sidecar;
use tokio::io::copy_bidirectional;
use tokio::net::TcpListener;

use crate::cluster::Cluster;
use crate::error::Error;
use crate::objects::{api_port, sidecar_of};
use crate::output::note;

/// Connects to the API of the pod's sidecar. `timeout`: that of each call.
///
/// # Errors
/// The API server refuses the port-forward, or the pod has no port for it.
pub async fn connect(cluster: &Cluster, pod: &Pod, timeout: Duration) -> Result<Client, Error> {
    let namespace = pod.namespace().unwrap_or_default();
    let name = pod.name_any();
    if sidecar_of(pod).is_none() {
        return Err(Error::No(format!("pod {namespace}/{name} has no sidecar")));
    }
    let Some(port) = api_port(pod) else {
        return Err(Error::No(format!(
            "the API of pod {namespace}/{name} is only at a socket: kubectl exec -n {namespace} {name} -c {} -- \
             peat-node doc --help",
            sidecar::CONTAINER
        )));
    };
    let pods: Api<Pod> = cluster.within(&namespace);
    let forwarder = pods.portforward(&name, &[port]).await;
    let mut forwarder = forwarder.map_err(Error::api(format!("forward a port to pod {namespace}/{name}")))?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Error::Port)?;
    let address = listener.local_addr().map_err(Error::Port)?;
    let stream = forwarder.take_stream(port);
    let error = forwarder.take_error(port);
    tokio::spawn(async move {
        let (Some(mut remote), Some(error)) = (stream, error) else { return };
        // The client has one connection.
        let Ok((mut local, _)) = listener.accept().await else { return };
        drop(listener);
        tokio::select! {
            Some(message) = error => note(&format!("kubectl peat: port-forward: {}", message.trim())),
            _ = copy_bidirectional(&mut local, &mut remote) => {}
        }
        forwarder.abort();
    });
    let api_source = format!("pod {namespace}/{name}");
    let client =
        Client::new(&Options { api: Some(format!("http://{address}")), api_source, timeout, ..Options::default() });
    client.map_err(|error| Error::Usage(error.reason))
}

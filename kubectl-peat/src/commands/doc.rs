//! `kubectl peat doc`: finds a pod, and runs the command of [`peat_doc`] through a port-forward to it.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use peat_doc::{DocCommand, Output, Program};

use crate::cli::{Format, NodeArgs};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::{forward, output};

pub(super) async fn run(cluster: &Cluster, format: Format, command: DocCommand<NodeArgs>) -> Result<(), Error> {
    let (request, node) = command.check()?;
    let pod = match &node.pod {
        Some(name) => {
            let found = cluster.within::<Pod>(&cluster.namespace).get(name).await;
            found.map_err(Error::api(format!("read pod {}/{name}", cluster.namespace)))?
        }
        None => cluster.any_pod_of(&cluster.mesh(node.mesh.as_deref()).await?).await?,
    };
    let client = forward::connect(cluster, &pod, peat_cli::value::call_timeout(node.timeout)).await?;
    // The user may not know which pod was chosen.
    if client.lacks_documents().await.unwrap_or_default() {
        output::note(&format!("pod {} has not finished its initial sync, so it may lack documents", pod.name_any()));
    }
    Ok(request.send(&client, Output { program: Program::Plugin, is_json: format == Format::Json }).await?)
}

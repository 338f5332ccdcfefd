//! The guides for Kubernetes that take minutes, by the commands that they show. `examples` has the tutorials.

mod deliveries;
mod installation;
mod stores;

use std::panic::AssertUnwindSafe;

use anyhow::{Result, anyhow};
use futures::FutureExt as _;
use peat_cluster::Cluster;
use peat_test_kit::shell::{block, read, steps};
use peat_tests::e2e::shell_image;

use super::fleet::sites::load_images;
use super::fleet::with_cluster;
use super::reader::Reader;
use super::volumes;

const OPERATOR_IMAGE: &str = "peat.local/peat-operator:dev";
const NODE_IMAGE: &str = "peat.local/peat-node:dev";

fn guide(name: &str) -> String {
    read(&format!("docs/{name}.md")).replace("busybox:1.37", &shell_image())
}

/// Runs `test` in a new cluster that has Peat's images, so that the names and ports of the guides are free.
async fn in_own_cluster(name: &str, test: impl AsyncFnOnce(&Cluster, &mut Reader) -> Result<()>) -> Result<()> {
    with_cluster(name, async |cluster| {
        load_images(&cluster).await?;
        let mut reader = Reader::of(&cluster).await?;
        reader.run("HOME=$PWD");
        // The shell panics if a command fails, and the cluster must stop then too.
        let outcome = AssertUnwindSafe(Box::pin(test(&cluster, &mut reader))).catch_unwind().await;
        outcome.map_err(|_| {
            anyhow!("a step failed\n{}", reader.shell.run("kubectl get pods -A; kubectl peat check; true"))
        })?
    })
    .await
}

/// Puts the operator's chart into the reader's directory, with this image for sidecars.
fn package_operator(reader: &mut Reader, sidecar: &str) -> Result<()> {
    let relay = "peat.local/peat-relay:dev";
    reader.package("peat-operator", &[("/image", OPERATOR_IMAGE), ("/sidecar/image", sidecar), ("/relay/image", relay)])
}

/// Creates the mesh `harbour/coast` of the first tutorial.
async fn create_first_mesh(cluster: &Cluster, reader: &mut Reader) -> Result<()> {
    volumes::provide(cluster, "harbour", &["data-peat-store-coast-0", "data-peat-store-coast-1"]).await?;
    reader.follow(&steps(&guide("kubernetes/first-mesh"), "## Create a mesh")).await;
    Ok(())
}

/// Applies the Deployment `ferry` of the guide for sidecars.
fn deploy_ferry(reader: &mut Reader, namespace: &str) -> Result<()> {
    reader.save("ferry.yaml", &block(&guide("kubernetes/sidecars"), "", "yaml").replace("harbour", namespace))?;
    reader.run("kubectl apply -f ferry.yaml && kubectl rollout status -f ferry.yaml --timeout=3m");
    Ok(())
}

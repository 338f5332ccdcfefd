//! The manifests of `config/samples` and of the README, and the first tutorial, with an image that the cluster has.

use std::process::Command;

use anyhow::{Result, ensure};
use peat_cluster::binaries::{Binary, BinaryCache};
use peat_cluster::wait_for;
use peat_test_kit::shell::{Shell, block, read, steps};
use peat_tests::e2e::{Release, TIMEOUT, shell_image};

use super::volumes;

/// Applies `manifests`, writes a document in the pod of `deployment`, and reads it in a store of `mesh`.
async fn share_a_document(manifests: &str, mesh: &str, deployment: &str) -> Result<()> {
    let (Release { cluster }, _operator) = Release::shared().await?;
    let namespace = cluster.namespace("examples").await?;
    let kubectl = async |line: &str| cluster.kubectl(["-n", namespace.name()].into_iter().chain(line.split(' '))).await;
    let claims = [0, 1].map(|index| format!("data-peat-store-{mesh}-{index}"));
    let volumes = volumes::provide(cluster, namespace.name(), &[&claims[0], &claims[1]]).await?;
    let manifests = manifests.replace("namespace: default", &format!("namespace: {}", namespace.name()));
    cluster.kubectl_with_input(["apply", "-n", namespace.name(), "-f", "-"], &manifests).await?;
    let merge = format!("exec deployment/{deployment} -c peat-node -- peat-node doc merge ferries one {{\"a\":1}}");
    wait_for(TIMEOUT, "a sidecar", async || kubectl(&merge).await).await?;
    let get = format!("exec peat-store-{mesh}-1 -- peat-node doc get ferries one");
    let document = wait_for(TIMEOUT, "the document in a store", async || kubectl(&get).await).await?;
    ensure!(document.trim() == "{\"a\":1}", "{document}");
    namespace.delete().await?;
    volumes::remove(cluster, volumes).await
}

#[tokio::test]
async fn samples_make_a_mesh() -> Result<()> {
    let samples =
        ["peatmesh", "peatpeer-external", "deployment"].map(|name| read(&format!("config/samples/{name}.yaml")));
    share_a_document(&samples.join("---\n").replace("busybox:1.37", &shell_image()), "harbour", "ferry").await
}

#[tokio::test]
async fn manifests_of_the_readme_make_a_mesh() -> Result<()> {
    let application = format!("{}\n          command: [sh, -c, 'trap exit TERM; sleep 3600 & wait']", shell_image());
    let manifests = block(&read("README.md"), "Create a mesh", "yaml").replace("your-application", &application);
    share_a_document(&manifests, "coast", "lighthouse").await
}

#[tokio::test(flavor = "multi_thread")]
async fn tutorial_of_the_first_mesh_works() -> Result<()> {
    let (Release { cluster }, _operator) = Release::shared().await?;
    let volumes =
        volumes::provide(cluster, "tutorial", &["data-peat-store-coast-0", "data-peat-store-coast-1"]).await?;
    let kubectl = BinaryCache::from_env()?.ensure(&[Binary::Kubectl]).await?.path(Binary::Kubectl);
    let mut shell = Shell::start(Command::new("bash").env("KUBECONFIG", cluster.kubeconfig()));
    shell.run(&format!("PATH={}:$PATH", kubectl.with_file_name("").display()));
    let page =
        read("docs/kubernetes/first-mesh.md").replace("harbour", "tutorial").replace("busybox:1.37", &shell_image());
    for section in page.split("\n## ").filter(|section| section.contains("```console")) {
        for step in steps(section, "") {
            shell.follow(&step).await;
        }
    }
    volumes::remove(cluster, volumes).await
}

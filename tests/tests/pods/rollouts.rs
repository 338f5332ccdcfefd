//! The example of a controller for deployments to machines.

use anyhow::{Result, ensure};
use peat_cluster::image::Image;
use peat_test_kit::{fleet::signed_heartbeat, program, run};
use peat_tests::e2e::{Release, mesh::Mesh};
use std::process::Command;

use super::volumes;

const EXAMPLE: &str = include_str!("../../../examples/rollout-controller.yaml");
const IMAGE: &str = "peat.local/peat-agent:controller";

#[tokio::test]
async fn controller_in_a_pod_sends_a_deployment_to_a_machine() -> Result<()> {
    let (release, _guard) = Release::shared().await?;
    let (cluster, mesh, folder) = (&release.cluster, Mesh::create(release, "rollouts").await?, tempfile::tempdir()?);
    let (namespace, archive, key) = (mesh.namespace.name(), folder.path().join("tar"), folder.path().join("hub.key"));
    let image = Image::new(IMAGE).file("/usr/bin/peat-agent", &program("peat-agent"));
    image.entrypoint(["/usr/bin/peat-agent"]).write(&archive).await?;
    cluster.load_image(&archive).await?;
    run(Command::new(program("peat-agent")).arg("issuer-key").arg(&key));
    let volumes = volumes::provide(cluster, namespace, &["state-rollouts-0"]).await?;
    let from = format!("--from-file={}", key.display());
    cluster.kubectl(["create", "secret", "generic", "peat-issuer", "-n", namespace, &from]).await?;
    let example = EXAMPLE.replace("image: peat-agent", &format!("image: {IMAGE}"));
    cluster.kubectl_with_input(["apply", "-n", namespace, "-f-"], &example).await?;

    let member = mesh.wait_for_members(namespace, "rollouts", 1).await?.remove(0);
    member.put("platforms", "aurora", &signed_heartbeat("aurora", &[]).to_string()).await?;
    let exec = ["exec", "-i", "-n", namespace, "rollouts-0", "--", "peat-agent"];
    let deploy = exec.into_iter().chain(["deploy", "-f", "-", "--to", "aurora"]);
    cluster.kubectl_with_input(deploy, "{id: web, revision: r1, container: {image: web}}").await?;
    ensure!(member.wait_for_document("desired", "aurora:web").await?.contains("r1"));
    mesh.namespace.delete().await?;
    volumes::remove(cluster, volumes).await
}

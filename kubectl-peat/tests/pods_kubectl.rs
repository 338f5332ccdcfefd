//! The binary with real pods: documents and connections, through port-forwards.

use anyhow::{Result, ensure};
use peat_tests::e2e::Release;
use peat_tests::e2e::mesh::{Mesh, NAME};
use tokio::process::Command;

/// Runs the binary in the namespace of the mesh, and returns its output.
async fn run(mesh: &Mesh, args: &[&str]) -> Result<String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-peat"));
    command.arg("--kubeconfig").arg(mesh.release.cluster.kubeconfig()).args(["-n", mesh.namespace.name()]).args(args);
    let output = command.output().await?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{args:?}: {text}{}", String::from_utf8_lossy(&output.stderr));
    Ok(text)
}

#[tokio::test]
async fn documents_are_written_and_read_through_pods() -> Result<()> {
    let (release, _guard) = Release::shared().await?;
    let mesh = Mesh::create(release, "kubectl").await?;
    let members = mesh.deploy(mesh.namespace.name(), "ferry", 2).await?;
    run(&mesh, &["status", NAME, "--wait", "--timeout", "3m"]).await?;
    run(&mesh, &["doc", "put", "ferries", "aurora", r#"{"name":"Aurora"}"#, "--pod", &members[0].name]).await?;
    members[1].wait_for_document("ferries", "aurora").await?;
    let read = run(&mesh, &["doc", "get", "ferries", "aurora", "--pod", &members[1].name]).await?;
    assert_eq!(read.trim(), r#"{"name":"Aurora"}"#);
    assert_eq!(run(&mesh, &["doc", "list", "ferries"]).await?, "aurora\n");
    assert_eq!(run(&mesh, &["doc", "list", "ferries", "--where", "name=Aurora"]).await?, "aurora\n");
    assert_eq!(run(&mesh, &["doc", "list", "ferries", "--where", "name=Boreas"]).await?, "");
    // `peat-node doc` prints nothing in the first case, and one line in the second.
    assert_eq!(run(&mesh, &["doc", "delete", "ferries", "none"]).await?, "deleted ferries/none\n");
    assert_eq!(run(&mesh, &["doc", "delete", "ferries", "none", "-o", "json"]).await?.lines().count(), 4);
    run(&mesh, &["doc", "delete", "ferries", "aurora", "--pod", &members[0].name]).await?;
    assert_eq!(run(&mesh, &["doc", "list", "ferries", "--pod", &members[0].name]).await?, "");
    let peers = run(&mesh, &["peers", NAME]).await?;
    assert!(peers.contains("connected") && members.iter().all(|member| peers.contains(&member.name)), "{peers}");
    let check = run(&mesh, &["check"]).await.expect_err("no node has a volume").to_string();
    assert!(check.contains("NotDurable") && check.contains("1 finding in 1 mesh and 2 pods"), "{check}");
    Ok(())
}

#[tokio::test]
async fn documents_are_read_from_a_pod_that_holds_everything() -> Result<()> {
    let (release, _guard) = Release::shared().await?;
    let mesh = Mesh::create(release, "kubectl-parts").await?;
    let namespace = mesh.namespace.name();
    // Its name comes first.
    mesh.deploy(namespace, "buoy", 0).await?;
    let patch = r#"{"spec":{"template":{"metadata":{"annotations":{"peat.mesh/hold":"*:aurora"}}}}}"#;
    release.cluster.kubectl(["-n", namespace, "patch", "deployment/buoy", "--type=merge", "-p", patch]).await?;
    mesh.scale(namespace, "buoy", 1).await?;
    mesh.deploy(namespace, "hub", 1).await?.remove(0).put("logs", "borealis:1", "{}").await?;
    assert_eq!(run(&mesh, &["doc", "list", "logs"]).await?, "borealis:1\n");
    Ok(())
}

//! The binary with the rights of a namespace's users, and behind a proxy.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Result;
use peat_cluster::wait_for;
use peat_tests::CHART;
use peat_tests::envtest::pods::annotated_replica_set;
use peat_tests::envtest::{Harness, TIMEOUT};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufStream, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use super::{expect, run};

#[tokio::test]
async fn check_succeeds_only_if_it_could_read_the_namespace() -> Result<()> {
    let harness = Harness::start("kubectl").await?;
    let (cluster, namespace) = (harness.cluster, harness.namespace.name());
    expect(&run(&harness, &["check"]).await?, 0, &["nothing wrong"]);
    expect(&run(&harness, &["check", "-n", "nowhere"]).await?, 2, &["namespace nowhere does not exist"]);
    expect(&run(&harness, &["check", "--as", "dev"]).await?, 2, &["you may not list", "pods", namespace]);
    expect(&run(&harness, &["check", "--as", "dev", "--as-group", "system:masters"]).await?, 0, &["nothing wrong"]);

    // Nothing aggregates roles here, so the user gets both parts of `view`.
    let roles = cluster.helm(["template", "peat-operator", CHART, "--show-only", "templates/user-roles.yaml"]).await?;
    cluster.apply(&roles).await?;
    for (name, role) in [("builtin", "system:aggregate-to-view"), ("peat", "peat-operator-view")] {
        cluster.kubectl(["create", "rolebinding", name, "-n", namespace, "--user=dev", "--clusterrole", role]).await?;
    }
    let checked = wait_for(TIMEOUT, "the roles to apply", async || match run(&harness, &["check", "--as=dev"]).await {
        Ok(output) if output.status.success() => Ok(output),
        other => Err(format!("{other:?}")),
    });
    expect(&checked.await?, 0, &["no finding in what you may read", "webhooks"]);

    let template = &annotated_replica_set("ferry", "elsewhere/coast")["spec"];
    let metadata = json!({"name": "ferry", "namespace": namespace});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": template});
    cluster.apply(&deployment.to_string()).await?;
    expect(&run(&harness, &["explain", "deploy/ferry", "--as=dev"]).await?, 0, &["not known"]);
    harness.namespace.delete().await
}

#[tokio::test]
async fn cluster_is_reached_through_a_proxy_unless_it_is_local() -> Result<()> {
    let harness = Harness::start("kubectl").await?;
    let server: SocketAddr = harness.cluster.server().trim_start_matches("https://").parse()?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let proxy = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(tunnel(client, server));
        }
    });
    let check = async |password: &str, flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-peat"));
        command.env("KUBECONFIG", harness.cluster.kubeconfig()).env("NO_PROXY", format!("{},", server.ip()));
        command.env("HTTPS_PROXY", format!("http://pilot:{password}@{proxy}"));
        command.args(["check", "-n", harness.namespace.name()]).args(flags).output().await
    };
    // Only the proxy knows this name.
    let remote = ["--server=https://cluster.localhost:1", &format!("--tls-server-name={}", server.ip())];
    expect(&check("a%40b", &remote).await?, 0, &["nothing wrong"]);
    let refused = check("hunter2", &remote).await?;
    expect(&refused, 69, &["no answer"]);
    assert!(!String::from_utf8_lossy(&refused.stderr).contains("hunter2"));
    expect(&check("hunter2", &[]).await?, 0, &["nothing wrong"]);
    harness.namespace.delete().await
}

/// Answers a CONNECT of `pilot` with the password `a@b` by a connection to `server`.
async fn tunnel(client: TcpStream, server: SocketAddr) -> Result<()> {
    let (mut client, mut head) = (BufStream::new(client), String::new());
    while client.read_line(&mut head).await? > "\r\n".len() {}
    if head.starts_with("CONNECT cluster.localhost:1 ") && head.contains("Basic cGlsb3Q6YUBi") {
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        client.flush().await?;
        copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?).await?;
    }
    Ok(())
}

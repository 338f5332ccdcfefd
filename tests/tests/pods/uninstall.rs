//! `helm uninstall` leaves only the CRDs and running applications.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use peat_cluster::wait_for;
use peat_tests::e2e::{
    NAMESPACE, RELEASE_NAME, Release, TIMEOUT,
    mesh::{self, Mesh},
};

const UNINSTALL_LIMIT: Duration = Duration::from_secs(30);

/// Prints the names of Secrets, except authorities that sites know, which stay. Another test has a hub.
const OTHER_SECRETS: &str = r#"-o=go-template={{range .items}}{{$kept := false}}
    {{range $key, $value := .metadata.annotations}}{{if eq $key "peat.mesh/federated"}}{{$kept = true}}{{end}}{{end}}
    {{if not $kept}}{{.metadata.name}}{{end}}{{end}}"#;

#[tokio::test]
async fn uninstall_leaves_only_crds_and_running_pods() -> Result<()> {
    uninstall_and_install_again().await.map(drop)
}

/// Beside other tests, this would measure the load of the machine. `make test-pod-faults` runs it alone.
#[tokio::test]
#[ignore = "long"]
async fn uninstall_takes_at_most_30_seconds() -> Result<()> {
    let took = uninstall_and_install_again().await?;
    ensure!(took <= UNINSTALL_LIMIT, "the uninstall took {took:?}");
    Ok(())
}

/// Returns the time that the uninstall took.
async fn uninstall_and_install_again() -> Result<Duration> {
    let (release, _guard) = Release::exclusive().await?;
    let mesh = Mesh::create(release, "farewell").await?;
    let namespace = mesh.namespace.name();
    let members = mesh.deploy(namespace, "buoy", 2).await?;
    members[0].wait_for_connections(&members.iter().collect::<Vec<_>>()).await?;
    let started = Instant::now();
    release.cluster.helm(["uninstall", RELEASE_NAME, "--namespace", NAMESPACE, "--wait"]).await?;
    let took = started.elapsed();
    writeln!(std::io::stderr(), "the uninstall took {took:?}")?;
    check_nothing_is_left(release).await?;
    // Documents do not pass through the operator.
    members[0].put("soundings", "after", "{}").await?;
    members[1].wait_for_document("soundings", "after").await?;
    for member in &members {
        ensure!(member.restart_count().await? == 0, "{} was restarted", member.name);
    }
    ensure!(mesh.get().await.is_ok(), "the mesh was deleted with the release");
    check_webhook_is_gone(release, namespace).await?;
    release.install().await?;
    // The documented order: pods are restarted after they have joined the new installation.
    mesh.wait_until("both pods to join", |summary| summary.peers == "2/2").await?;
    for member in mesh.restart(namespace, "buoy", 2).await? {
        member.wait_for_document("soundings", "after").await?;
    }
    Ok(took)
}

async fn check_nothing_is_left(release: &Release) -> Result<()> {
    let queries: [&[&str]; 6] = [
        &[
            "get",
            "all,serviceaccounts,roles,rolebindings",
            "-n",
            NAMESPACE,
            "-l",
            "app.kubernetes.io/part-of=peat",
            "-o=name",
        ],
        &["get", "secrets", "-n", NAMESPACE, OTHER_SECRETS],
        &[
            "get",
            "clusterroles,clusterrolebindings,mutatingwebhookconfigurations",
            "-l",
            "app.kubernetes.io/part-of=peat",
            "-o=name",
        ],
        // The PeatPeers of sites belong to the user, and stay. Another test may have left some.
        &["get", "peatpeers", "-A", "-l", "app.kubernetes.io/managed-by=peat-operator", "-o=name"],
        &["get", "configmaps", "-A", "-l", "app.kubernetes.io/part-of=peat", "-o=name"],
        &["get", "pods", "-n", NAMESPACE, "-o=name"],
    ];
    for query in queries {
        wait_for(TIMEOUT, &format!("no output of kubectl {}", query.join(" ")), async || {
            match release.cluster.kubectl(query.iter().copied()).await {
                Ok(left) if left.trim().is_empty() => Ok(()),
                Ok(left) => Err(left),
                Err(error) => Err(format!("{error:#}")),
            }
        })
        .await?;
    }
    Ok(())
}

/// A left-over webhook configuration would reject this annotated pod.
async fn check_webhook_is_gone(release: &Release, namespace: &str) -> Result<()> {
    let pod = serde_json::json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": "late", "namespace": namespace, "annotations": { "peat.mesh/inject": mesh::NAME } },
        "spec": mesh::job_pod_spec(&["--version"]),
    });
    release.cluster.apply(&pod.to_string()).await?;
    Ok(())
}

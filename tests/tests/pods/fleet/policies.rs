//! A hub and a site whose namespaces deny all traffic but that of the chart's NetworkPolicies, which are enforced.

use std::time::Duration;

use anyhow::{Result, ensure};
use peat_cluster::{Cluster, wait_for};
use peat_test_kit::program;
use peat_tests::CHART;
use peat_tests::e2e::{Release, TIMEOUT};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::timeout;

use super::super::volumes;
use super::sites::{RELAY_VALUES, own_release, plugin, prepare_relay, run_agent, site_release};
use super::{load_agent_image, peat_node, with_cluster, with_ship};

const NAMESPACE: &str = "fleet";
const RELAY_PORT: u16 = 30443;

#[tokio::test]
#[ignore = "long"]
async fn site_syncs_directly_and_through_the_relay_while_policies_are_enforced() -> Result<()> {
    with_ship(async |ship| with_cluster("guarded", async |harbour| Box::pin(run(harbour, ship)).await).await).await
}

async fn run(harbour: Cluster, ship: Cluster) -> Result<()> {
    let _enforcers = (harbour.enforce_network_policies().await?, ship.enforce_network_policies().await?);
    load_agent_image([&harbour, &ship]).await?;
    let (harbour, ship) = tokio::try_join!(own_release(harbour), site_release(ship))?;
    let (host, ca) = prepare_relay(&harbour.cluster, "peat-system").await?;
    let [hub_port, site_port] = [
        format!("--set=relay.service.nodePort={RELAY_PORT}"),
        format!("--set=networkPolicy.sidecars.relayPorts={{{RELAY_PORT}}}"),
    ];
    let (hub_values, site_values) = ([RELAY_VALUES, &hub_port], [site_port.as_str()]);
    tokio::try_join!(deny_all_but_peat(&harbour, &hub_values), deny_all_but_peat(&ship, &site_values))?;
    let (harbour, ship) = (&harbour.cluster, &ship.cluster);

    let relay = json!({ "url": format!("https://{host}:{RELAY_PORT}"), "ca": ca });
    let stores = json!({ "replicas": 1 });
    let expose = json!({ "type": "NodePort", "relay": relay });
    let hub = json!({ "profile": "Production", "persistence": stores, "registry": {}, "expose": expose });
    tokio::try_join!(
        run_agent(harbour, NAMESPACE, hub, "harbour", "cranes"),
        run_agent(ship, NAMESPACE, json!({ "persistence": stores }), "ship", "radar")
    )?;
    kubectl(harbour, "wait peatmesh/fleet --for=condition=Exposed --timeout=180s").await?;
    ensure!(!accepts(harbour, "agent", 8080).await?, "the policies are not enforced");
    ensure!(accepts(harbour, "peat-store-fleet-0", 11206).await?, "the registry is blocked");

    let invitation = tempfile::NamedTempFile::new()?;
    std::fs::write(invitation.path(), plugin(harbour, NAMESPACE, &["invite", "aurora", "--type=cluster"]).await?)?;
    plugin(ship, NAMESPACE, &["join", &invitation.path().to_string_lossy(), "--timeout=180s"]).await?;
    let crosses = async |id: &str| {
        peat_node(ship, NAMESPACE, "agent", &["doc", "put", "logs", id, "{}"]).await?;
        peat_node(harbour, NAMESPACE, "agent", &["doc", "get", "logs", id]).await
    };
    crosses("aurora:joined").await?;
    // The stores have restarted for the relay by now.
    kubectl(ship, "rollout status statefulset/peat-store-fleet --timeout=180s").await?;
    wait_for(TIMEOUT, "a direct connection", async || {
        let peers = kubectl(ship, "exec peat-store-fleet-0 -- peat-node peers").await.unwrap_or_default();
        if peers.contains(&format!(" {host}:")) { Ok(()) } else { Err(peers) }
    })
    .await?;
    ship.set_site_link(false).await?;
    crosses("aurora:relayed").await?;
    ship.set_site_link(true).await?;
    for cluster in [harbour, ship] {
        let findings = check(cluster).await?;
        ensure!(!findings.contains("NetworkPolicy"), "{findings}");
    }

    // A connection that exists outlasts a new policy.
    kubectl(ship, "delete networkpolicy/peat-operator-stores-egress pod/peat-store-fleet-0").await?;
    kubectl(harbour, "delete networkpolicy/peat-operator-sidecars-ingress").await?;
    for (cluster, problem) in [(ship, "its hub"), (harbour, "does not allow sites to reach this gateway")] {
        wait_for(TIMEOUT, problem, async || {
            let findings = check(cluster).await.unwrap_or_default();
            let is_it = |line: &str| line.contains("NetworkPolicy") && line.contains(problem);
            if findings.lines().any(is_it) { Ok(()) } else { Err(findings) }
        })
        .await?;
    }
    Ok(())
}

async fn deny_all_but_peat(release: &Release, values: &[&str]) -> Result<()> {
    let cluster = &release.cluster;
    cluster.kubectl(["create", "namespace", NAMESPACE]).await?;
    volumes::provide(cluster, NAMESPACE, &["data-peat-store-fleet-0"]).await?;
    for (namespace, directions) in [(NAMESPACE, &["Ingress", "Egress"][..]), ("peat-system", &["Ingress"])] {
        let policy = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": { "name": "deny-all", "namespace": namespace },
            "spec": { "podSelector": {}, "policyTypes": directions },
        });
        cluster.apply(&policy.to_string()).await?;
    }
    let policies =
        "--set=networkPolicy.enabled=true,networkPolicy.sidecars.ingress={fleet},networkPolicy.sidecars.egress={fleet}";
    let upgrade = ["upgrade", "peat-operator", CHART, "--namespace=peat-system", "--reuse-values", "--wait", policies];
    cluster.helm(upgrade.iter().chain(values)).await.map(drop)
}

async fn kubectl(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.kubectl(["-n", NAMESPACE].into_iter().chain(line.split(' '))).await
}

/// Whether this machine, which is outside the cluster, can connect to a port of a pod.
async fn accepts(cluster: &Cluster, pod: &str, port: u16) -> Result<bool> {
    let ip = kubectl(cluster, &format!("get pod/{pod} -o=jsonpath={{.status.podIP}}")).await?;
    Ok(matches!(timeout(Duration::from_secs(5), TcpStream::connect((ip.trim(), port))).await, Ok(Ok(_))))
}

/// What `kubectl peat check` prints, whatever its exit code is.
async fn check(cluster: &Cluster) -> Result<String> {
    let mut command = Command::new(program("kubectl-peat"));
    let output = command.env("KUBECONFIG", cluster.kubeconfig()).args(["-n", NAMESPACE, "check"]).output().await?;
    Ok(String::from_utf8(output.stdout)?)
}

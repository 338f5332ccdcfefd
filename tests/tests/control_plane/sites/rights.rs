//! What sites and users may not do.

use anyhow::Result;
use peat_cluster::{Cluster, EnvtestOptions, wait_for};
use peat_test_kit::node::{Node, peat_node};
use peat_tests::CHART;
use peat_tests::envtest::operator::install_definitions;
use serde_json::json;

use super::place::{Place, TIMEOUT, crosses, invited, refusal, wait_for_document, wait_for_log, wait_for_peers};

#[tokio::test(flavor = "multi_thread")]
async fn only_listed_collections_cross_and_orders_only_from_those_who_may() -> Result<()> {
    let exchange = json!({ "send": ["logs", "commands"], "receive": ["logs", "commands", "desired"] });
    let (hub, [gateway]) = Place::hub(json!({ "exchange": exchange })).await?;
    let mut office = invited(Node::prepare(&[]), &hub.peat(&["invite", "office", "--may-order"]).await?);
    office.start(&[]).await;
    let tablet = hub.machine("tablet", &[]).await?;
    for collection in ["commands", "desired", "gossip"] {
        tablet.put(collection, "of the tablet", "{}").await;
    }
    gateway.put("wages", "of the hub", "{}").await;
    office.put("commands", "of the office", "{}").await;
    wait_for_document(&tablet, "commands", "of the office").await?;
    crosses(&tablet, &gateway, "later").await?;
    crosses(&gateway, &tablet, "still later").await?;
    assert_eq!(gateway.list("commands").await, ["of the office"]);
    for (node, collection) in [(&gateway, "desired"), (&gateway, "gossip"), (&tablet, "wages")] {
        assert_eq!(node.list(collection).await, [""; 0], "{collection}");
    }
    let drain = async |node: &Node| {
        let mut command = tokio::process::Command::from(peat_node(&["drain", "--timeout=8", "--api", &node.api_url()]));
        command
            .output()
            .await
            .map(|output| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    let (of_tablet, of_office) = tokio::try_join!(drain(&tablet), drain(&office))?;
    assert!(of_tablet.contains("no connected peer may have some documents"), "{of_tablet}");
    assert_eq!(of_office, "a peer has stored all documents\n");
    hub.patch(json!({ "exchange": null })).await?;
    wait_for_document(&tablet, "wages", "of the hub").await?;
    wait_for_document(&gateway, "gossip", "of the tablet").await?;
    assert_eq!(gateway.list("desired").await, [""; 0]);
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_site_is_shut_out_everywhere_also_through_a_carrier() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    // The island has no socket for the address of the gateway, so it meets only other sites.
    let island = Node::prepare(&["--mesh-listen=::1"]);
    let (address, text) =
        (format!("{}@[::1]:{}", island.id, island.port), hub.peat(&["invite", "island", "--key", &island.id]).await?);
    let mut island = invited(island, &text);
    island.start(&[]).await;
    let mut carrier = hub.machine("carrier", &[]).await?;
    let lost = hub.machine("lost", &["--peer", &address, "--peer", &carrier.address()]).await?;
    wait_for_peers(&lost, 3).await?;
    let record = hub.kubectl(&["get", "peatpeer", "lost", "-o=json"]).await?;

    hub.kubectl(&["delete", "peatpeer", "lost"]).await?;
    wait_for_log(&lost, "the hub has suspended site lost").await?;
    wait_for_peers(&carrier, 1).await?;
    carrier.shut_down().await;
    carrier.start(&["--peer", &address]).await;
    wait_for_peers(&lost, 0).await?;
    carrier.shut_down().await;
    island.shut_down().await;
    island.start(&[]).await;
    let refused = lost_connects(&lost, &island).await;
    assert!(refused.contains("the hub has withdrawn the certificate of site lost"), "{refused}");

    let mut record: serde_json::Value = serde_json::from_str(&record)?;
    record["metadata"] = json!({ "name": "lost", "namespace": hub.namespace.name() });
    hub.cluster.apply(&record.to_string()).await?;
    crosses(&gateway, &island, "through the site that is back").await?;
    hub.namespace.delete().await
}

/// Why `lost` cannot connect to `island` now.
async fn lost_connects(lost: &Node, island: &Node) -> String {
    let request = peat_proto::sidecar::peat::sidecar::v1::ConnectPeerRequest {
        endpoint_id: island.id.clone(),
        ..Default::default()
    };
    let refused = async || match lost.client().connect_peer(request.clone()).await.map(drop) {
        Err(error) if error.to_string().contains("refused") => Ok(error.to_string()),
        other => Err(format!("{other:?}")),
    };
    wait_for(TIMEOUT, "the refusal", refused).await.unwrap_or_else(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_of_another_hub_is_refused() -> Result<()> {
    let ((hub, [gateway]), other) = tokio::try_join!(Place::hub(json!({})), Place::new(json!({})))?;
    let stranger = Node::prepare(&[]);
    let text = other.peat(&["invite", "tablet", "--key", &stranger.id]).await?;
    let mut stranger = invited(stranger, &text);
    stranger.start(&[]).await;
    let refused = stranger.connect(&gateway).await.expect_err("it was accepted").to_string();
    assert!(refused.contains("not signed by the hub of this node"), "{refused}");
    tokio::try_join!(hub.namespace.delete(), other.namespace.delete()).map(drop)
}

/// With its own cluster, because the policy is for all namespaces.
#[tokio::test]
async fn editors_can_neither_invite_nor_join_nor_expose_nor_deliver() -> Result<()> {
    let cluster = Cluster::envtest(EnvtestOptions::default()).await?;
    install_definitions(&cluster.client().await?).await?;
    let templates = ["--show-only=templates/user-roles.yaml", "--show-only=templates/federation.yaml"];
    cluster.apply(&cluster.helm(["template", "peat-operator", CHART].iter().chain(&templates)).await?).await?;
    let bind = async |role: &str| {
        cluster
            .kubectl(["create", "rolebinding", role, "--user=dev", "--clusterrole", &format!("peat-operator-{role}")])
            .await
    };
    tokio::try_join!(bind("view"), bind("edit"))?;
    let object = |kind: &str, spec| json!({ "apiVersion": "peat.mesh/v1alpha1", "kind": kind, "metadata": { "name": "coast" }, "spec": spec });
    let apply = async |object: &serde_json::Value, flags: &[&str]| {
        cluster.kubectl_with_input(["apply", "--as=dev", "-f", "-"].iter().chain(flags), &object.to_string()).await
    };
    let site = json!({ "type": "Site", "meshRef": { "namespace": "default", "name": "coast" }, "site": { "key": "cd".repeat(32) } });
    let protected = [
        object("PeatPeer", site),
        object("PeatMesh", json!({ "join": { "invitationSecretName": "s" } })),
        object("PeatMesh", json!({ "persistence": {}, "expose": {}, "exchange": { "send": ["logs"] } })),
        object("PeatMesh", json!({ "profile": "Production", "registry": {} })),
        object("PeatDelivery", json!({ "meshRef": { "name": "coast" }, "artifact": "web:1", "sites": {} })),
    ];
    for object in &protected {
        let is_refused = async || match apply(object, &["--dry-run=server"]).await {
            Err(error) if format!("{error:#}").contains("need the verb federate") => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait_for(TIMEOUT, "the refusal", is_refused).await?;
    }
    apply(&object("PeatMesh", json!({ "persistence": {} })), &[]).await?;
    cluster
        .kubectl([
            "patch",
            "peatmesh",
            "coast",
            "--type=merge",
            "-p",
            &json!({ "spec": protected[2]["spec"] }).to_string(),
        ])
        .await?;
    let patch = async |spec: &str| {
        cluster.kubectl(["patch", "peatmesh", "coast", "--as=dev", "--type=merge", "-p", spec]).await
    };
    patch(r#"{"spec":{"paused":true}}"#).await?;
    assert!(refusal(patch(r#"{"spec":{"exchange":null}}"#).await).contains("need the verb federate"));
    bind("federate").await?;
    wait_for(TIMEOUT, "the right", async || apply(&protected[0], &[]).await).await.map(drop)
}

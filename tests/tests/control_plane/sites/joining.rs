//! The ways in which clusters and machines join, and what crosses then.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use peat_cluster::{wait_for, wait_for_deletion, wait_for_object};
use peat_crds::PeatMesh;
use peat_crds::mesh::federation::NotAtHub;
use peat_crds::names::secret::LEDGER;
use peat_federation::{Message as _, SiteTable};
use peat_proto::sidecar::peat::node::v1::{PeersRequest, UnsentReason};
use peat_test_kit::agent::{Machine, SERVE};
use peat_test_kit::node::{KEY, Node};
use peat_tests::envtest::operator::NAMESPACE;
use serde_json::{Value, json};

use super::place::{
    MESH, Place, TIMEOUT, crosses, invited, refusal, wait_for_document, wait_for_log, wait_for_peers, wait_for_text,
};

#[tokio::test(flavor = "multi_thread")]
async fn running_clusters_with_equal_ids_share_their_documents_over_one_connection() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({ "meshID": "fleet" })).await?;
    let ship = Place::new(json!({ "meshID": "fleet" })).await?;
    let (office, mut pods) = (hub.pod("office").await?, vec![ship.pod("bridge").await?, ship.pod("engine").await?]);
    office.put("logs", "ashore", "{}").await;
    pods[0].put("logs", "aboard", "{}").await;
    let invitation = hub.peat(&["invite", "aurora", "--type=cluster"]).await?;
    assert!(refusal(hub.join(&invitation, &[]).await).contains("has issued this invitation"));
    assert!(ship.join(&invitation, &[]).await?.contains("is site aurora of its hub, and connected"));
    wait_for_document(&office, "logs", "aboard").await?;
    for pod in &pods {
        wait_for_document(pod, "logs", "ashore").await?;
    }
    assert_eq!(gateway.peers().await, 2, "the office, and one pod of the ship");
    hub.wait_for_site("aurora", "Connected").await?;
    assert!(hub.peat(&["sites"]).await?.lines().any(|line| line.starts_with("aurora") && line.contains("Connected")));
    assert!(refusal(ship.peat(&["invite", "dinghy"]).await).contains("is a site itself"));

    // The pod with the smaller id has the connection.
    pods.sort_by_key(|pod| pod.id.clone());
    hub.patch(json!({ "exchange": { "receive": ["logs"] } })).await?;
    // The gateway applies that a moment later. Until then it stores each new version.
    let versions = AtomicU32::new(0);
    wait_for(TIMEOUT, "the refusal", async || {
        pods[1].put("gossip", "galley", &json!({ "version": versions.fetch_add(1, Relaxed) }).to_string()).await;
        lacks(&pods[1], 1, UnsentReason::UNSENT_REASON_REFUSED_BY_POLICY).await
    })
    .await?;
    let first = wait_for_not_at_hub(&ship, &pods, 1, "").await?;
    assert!(first.oldest.is_some_and(|oldest| oldest <= first.reported_at));
    assert!(ship.wait_for_reason("HubStoresWrites", "RefusedByPolicy").await?.contains("not confirmed 1 document,"));
    assert!(refusal(ship.peat(&["check"]).await).contains("WritesNotAtHub"));
    assert!(ship.peat(&["status"]).await?.contains("refused by an access policy"));

    pods.remove(0).shut_down().await;
    crosses(&pods[0], &office, "taken over").await?;
    wait_for_not_at_hub(&ship, &pods, 1, &first.pod).await?;
    hub.patch(json!({ "exchange": null })).await?;
    wait_for_not_at_hub(&ship, &pods, 0, &first.pod).await?;
    ship.wait_for_reason("HubStoresWrites", "UpToDate").await?;
    assert_eq!(gateway.list("gossip").await, ["galley"]);

    let stored = ship.api::<PeatMesh>().get(MESH).await?.spec.join.context("no join")?.invitation_secret_name;
    ship.patch(json!({ "join": null })).await?;
    let has_no_count = |mesh: &PeatMesh| mesh.status.as_ref().is_some_and(|status| status.not_at_hub.is_none());
    wait_for_object(TIMEOUT, "the count to go", &ship.api(), MESH, has_no_count).await?;
    wait_for_peers(&gateway, 1).await?;
    hub.wait_for_site("aurora", "Disconnected").await?;
    hub.patch(json!({ "expose": null })).await?;
    hub.wait_for_reason("Exposed", "Closed").await?;

    let secrets = Api::<Secret>::namespaced(hub.client.clone(), NAMESPACE);
    let authority = hub.kubectl(&["get", "peatmesh", MESH, "-o=jsonpath=peat-authority-{.metadata.uid}"]).await?;
    tokio::try_join!(hub.namespace.delete(), ship.namespace.delete())?;
    let ledger = SiteTable::decode(&secrets.get(&authority).await?.data.unwrap_or_default()[LEDGER].0[..])?;
    assert!(!ledger.sites["aurora"].is_removed, "the deletion of a namespace revokes no site");
    wait_for_deletion(TIMEOUT, &secrets, &stored).await?;
    Ok(())
}

/// Whether the API of `node` counts so many documents that the hub lacks, for this reason.
async fn lacks(node: &Node, documents: u64, reason: UnsentReason) -> Result<(), String> {
    let peers =
        node.node_client().peers(PeersRequest::default()).await.map_err(|error| error.to_string())?.into_owned();
    let found = peers.not_at_hub.as_option().map(|it| (it.documents, it.reason.as_known(), it.oldest.is_set()));
    if found == Some((documents, Some(reason), documents > 0)) { Ok(()) } else { Err(format!("{found:?}")) }
}

/// Waits until all `pods` and the PeatMesh count so many refused documents, by a report that is not from `earlier_pod`.
async fn wait_for_not_at_hub(ship: &Place<'_>, pods: &[Node], documents: u8, earlier_pod: &str) -> Result<NotAtHub> {
    let (in_api, in_status) = match documents {
        0 => (UnsentReason::UNSENT_REASON_UNSPECIFIED, None),
        _ => (UnsentReason::UNSENT_REASON_REFUSED_BY_POLICY, Some("RefusedByPolicy")),
    };
    wait_for(TIMEOUT, &format!("{documents} documents that the hub lacks"), async || {
        for pod in pods {
            lacks(pod, documents.into(), in_api).await?;
        }
        let mesh = ship.api::<PeatMesh>().get(MESH).await.map_err(|error| error.to_string())?;
        match mesh.status.and_then(|status| status.not_at_hub) {
            Some(it)
                if (it.documents, it.reason.as_deref()) == (documents.into(), in_status) && it.pod != earlier_pod =>
            {
                Ok(it)
            }
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_come_from_git_in_any_order_and_again() -> Result<()> {
    let ((hub, [gateway]), ship) = tokio::try_join!(Place::hub(json!({})), Place::new(json!({})))?;
    let (bridge, folder) = (ship.pod("bridge").await?, tempfile::tempdir()?);
    let [of_hub, of_ship] = ["hub.yaml", "ship.yaml"].map(|name| folder.path().join(name).display().to_string());
    let invitation = hub.peat(&["invite", "aurora", "--type=cluster", "--manifest", &of_hub]).await?;
    ship.join(&invitation, &["--manifest", &of_ship]).await?;
    let manifests = std::fs::read_to_string(&of_ship)?;
    let (secret, mesh) = manifests.split_once("---\n").context("one document")?;
    ship.cluster.apply(mesh).await?;
    ship.wait_for_reason("Joined", "InvitationMissing").await?;
    ship.cluster.apply(secret).await?;
    assert!(
        ship.wait_for_reason("HubConnected", "Refused").await?.contains("knows neither this key nor this invitation")
    );
    hub.kubectl(&["apply", "-f", &of_hub]).await?;
    crosses(&bridge, &gateway, "first").await?;

    hub.kubectl(&["delete", "-f", &of_hub]).await?;
    ship.wait_for_reason("Joined", "ShutOut").await?;
    hub.kubectl(&["apply", "-f", &of_hub]).await?;
    ship.cluster.apply(&manifests).await?;
    crosses(&gateway, &bridge, "second").await?;
    let again = hub.peat(&["invite", "aurora", "--type=cluster", "--manifest", &of_hub]).await;
    assert!(refusal(again).contains("has joined already"));
    let other = Place::new(json!({})).await?;
    let _pod = other.pod("bridge").await?;
    other.join(&invitation, &["--timeout=0s"]).await.expect_err("it cannot be connected");
    assert!(other.wait_for_reason("HubConnected", "Refused").await?.contains("was used by another key"));
    tokio::try_join!(hub.namespace.delete(), ship.namespace.delete(), other.namespace.delete()).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn sites_with_carried_certificates_meet_without_any_gateway() -> Result<()> {
    let (hub, ship) = tokio::try_join!(Place::new(json!({})), Place::new(json!({})))?;
    assert!(refusal(hub.peat(&["invite", "buoy"]).await).contains("set spec.expose"));
    let (bridge, buoy) = (ship.pod("bridge").await?, Node::prepare(&[]));
    let text = hub.peat(&["invite", "buoy", "--key", &buoy.id]).await?;
    let mut thief = invited(Node::prepare(&[]), &text);
    thief.spawn(&[]);
    assert_eq!(thief.wait_for_exit().await, Some(64), "{}", thief.log());
    // The ship is admitted under a newer key of the hub, and rotates its own afterwards.
    hub.peat(&["rotate-authority"]).await?;
    let described: Value = serde_json::from_str(&ship.peat(&["sites", "-o=json"]).await?)?;
    let key = described["key"].as_str().context("no key")?;
    ship.join(&hub.peat(&["invite", "aurora", "--type=cluster", "--key", key]).await?, &[]).await?;
    ship.peat(&["rotate-authority"]).await?;

    let mut buoy = invited(buoy, &text);
    buoy.start(&["--peer", &bridge.address()]).await;
    crosses(&buoy, &bridge, "sighting").await?;
    assert!(refusal(hub.peat(&["invite", "aurora", "--key", key]).await).contains("invited with --type cluster"));
    assert!(refusal(hub.peat(&["invite", "twin", "--key", &buoy.id]).await).contains("is rejected"));
    assert!(!hub.peat(&["sites"]).await?.contains("twin"));
    assert_ne!(hub.peat(&["invite", "buoy", "--key", &buoy.id]).await?, text, "a new certificate");
    tokio::try_join!(hub.namespace.delete(), ship.namespace.delete()).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn site_takes_another_name_or_hub_only_on_request() -> Result<()> {
    let ((hub, [_gateway]), (other, [second]), ship) =
        tokio::try_join!(Place::hub(json!({})), Place::hub(json!({})), Place::new(json!({})))?;
    let (bridge, mut tablet) = (ship.pod("bridge").await?, hub.machine("tablet", &[]).await?);
    ship.join(&hub.peat(&["invite", "aurora", "--type=cluster"]).await?, &[]).await?;
    crosses(&bridge, &tablet, "first").await?;

    let renamed = hub.peat(&["invite", "borealis", "--type=cluster"]).await?;
    assert!(refusal(ship.join(&renamed, &[]).await).contains("is site aurora of this hub already"));
    assert!(refusal(ship.join(&renamed, &["--replace", "--timeout=2s"]).await).contains("is still site aurora"));
    hub.kubectl(&["delete", "peatpeer", "aurora"]).await?;
    assert!(ship.join(&renamed, &["--replace", "--timeout=180s"]).await?.contains("is site borealis of its hub"));

    let moved = other.peat(&["invite", "borealis", "--type=cluster"]).await?;
    assert!(refusal(hub.join(&moved, &[]).await).contains("a hub cannot join another"));
    assert_eq!(hub.kubectl(&["get", "peatmesh", "-o=jsonpath={.items[*].spec.join}"]).await?, "");
    assert!(refusal(ship.join(&moved, &[]).await).contains("is site borealis of another hub"));
    tablet.kill();
    std::fs::write(tablet.dir().join("invitation"), other.peat(&["invite", "tablet"]).await?)?;
    tablet.spawn(&[]);
    assert_eq!(tablet.wait_for_exit().await, Some(64), "{}", tablet.log());
    assert_eq!(second.get("logs", "first").await, None);
    std::fs::remove_file(tablet.data().join("site"))?;
    tablet.start(&[]).await;
    ship.join(&moved, &["--replace", "--timeout=180s"]).await?;
    crosses(&bridge, &second, "of the ship").await?;
    crosses(&tablet, &second, "of the tablet").await?;
    tokio::try_join!(hub.namespace.delete(), ship.namespace.delete(), other.namespace.delete()).map(drop)
}

/// The steps of docs/kubernetes/sites.md.
#[tokio::test(flavor = "multi_thread")]
async fn mesh_with_a_shared_key_joins_node_by_node_without_losing_a_document() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    let mut nodes = [Node::prepare(&[]), Node::prepare(&[])];
    let first = nodes[0].address();
    nodes[0].start(&["--shared-key", KEY]).await;
    nodes[1].start(&["--shared-key", KEY, "--peer", &first]).await;
    crosses(&nodes[0], &nodes[1], "before").await?;
    let mut joined = Vec::new();
    for (name, mut node) in ["one", "two"].into_iter().zip(nodes) {
        node.put("logs", name, "{}").await;
        node.kill();
        let mut node = invited(node, &hub.peat(&["invite", name]).await?);
        node.start(&["--peer", &first]).await;
        joined.push(node);
    }
    for node in joined.iter().chain([&gateway]) {
        let has_all = async || Some(node.list("logs").await).filter(|ids| ids != &["before", "one", "two"]);
        wait_for(TIMEOUT, "all documents", async || has_all().await.map_or(Ok(()), |ids| Err(format!("{ids:?}"))))
            .await?;
    }
    wait_for_peers(&joined[1], 2).await?;
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn invitation_serves_one_machine_which_then_needs_no_file() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    let described: Value = serde_json::from_str(&hub.peat(&["invite", "tablet", "-o=json"]).await?)?;
    let text = described["invitation"].as_str().context("no invitation")?;
    let (mut tablet, mut copy) = (invited(Node::prepare(&[]), text), invited(Node::prepare(&[]), text));
    tablet.start(&[]).await;
    crosses(&gateway, &tablet, "chart").await?;
    copy.start(&[]).await;
    wait_for_log(&copy, "was used by another key").await?;
    assert_eq!(copy.get("logs", "chart").await, None);
    assert!(refusal(hub.peat(&["invite", "tablet"]).await).contains("--replace"));
    let secret = text.trim().trim_start_matches("peat-invitation-1.");
    assert!([&tablet, &copy, &gateway].iter().all(|node| !node.log().contains(secret)));

    tablet.kill();
    std::fs::remove_file(tablet.dir().join("invitation"))?;
    tablet.start(&[]).await;
    crosses(&tablet, &gateway, "report").await?;

    copy.kill();
    for file in ["endpoint.key", "site"] {
        std::fs::copy(tablet.data().join(file), copy.data().join(file))?;
    }
    copy.start(&[]).await;
    for (command, text) in [("sites", "Cloned"), ("check", "two nodes have its key")] {
        let output = async || hub.peat(&[command]).await.unwrap_or_else(|error| error.to_string());
        wait_for(TIMEOUT, text, async || Some(output().await).filter(|out| !out.contains(text)).map_or(Ok(()), Err))
            .await?;
    }
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn order_of_the_hub_runs_a_container_on_a_joined_machine() -> Result<()> {
    let (hub, [_gateway]) = Place::hub(json!({})).await?;
    let (office, node) = (hub.pod("office").await?, hub.machine("kiosk", &[]).await?);
    let Some(kiosk) = Machine::start("kiosk", &["--compose-enabled=false", "--node-api", &node.api_url()]).await else {
        return Ok(());
    };
    let payload =
        json!({ "workload_id": "web", "revision_id": "r1", "generation": 1, "spec": kiosk.container("web", SERVE) });
    let order = json!({ "target_id": "kiosk", "command_type": "workload.apply", "status": 1, "payload_json": payload.to_string() });
    office.put("commands", "web", &order.to_string()).await;
    let result = async || office.get("command_results", "kiosk:web").await.unwrap_or_default();
    wait_for(TIMEOUT, "the result", async || {
        Some(result().await).filter(|text| !text.contains("COMPLETED")).map_or(Ok(()), Err)
    })
    .await?;
    assert_eq!(kiosk.starts(), ["web"]);
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_invitation_admits_a_batch_of_machines() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    let text = hub.peat(&["invite", "sensors", "--count=2"]).await?;
    let folder = tempfile::tempdir()?;
    std::fs::write(folder.path().join("mail"), &text)?;
    let mut init = peat_test_kit::node::peat_node(&["init", "mail", "--name=17", "--dir=."]);
    assert!(init.current_dir(folder.path()).output()?.status.success());
    let named = std::fs::read_to_string(folder.path().join("invite"))?;
    let mut machines = [&named, &text, &text].map(|text| invited(Node::prepare(&[]), text));
    for (number, machine) in machines[..2].iter_mut().enumerate() {
        machine.start(&[]).await;
        crosses(machine, &gateway, &number.to_string()).await?;
    }
    for name in ["sensors-17".to_owned(), format!("sensors-{}", &machines[1].id[..8])] {
        let peer = hub.wait_for_site(&name, "Connected").await?;
        assert_eq!(json!(peer.metadata.labels), json!({ "peat.mesh/invitation": "sensors" }));
        // It has reported before it had a PeatPeer.
        let version = ["get", "peatpeer", &name, "-o=jsonpath={.status.health.version}"];
        wait_for_text(env!("CARGO_PKG_VERSION"), async || hub.kubectl(&version).await).await?;
    }
    hub.wait_for_site("sensors", "InvitationEnded").await?;
    machines[2].start(&[]).await;
    wait_for_log(&machines[2], "as many machines as it may").await?;
    hub.peat(&["revoke", "sensors", "--yes"]).await?;
    crosses(&gateway, &machines[0], "afterwards").await?;
    hub.namespace.delete().await
}

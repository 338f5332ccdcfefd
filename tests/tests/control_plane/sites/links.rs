//! What a site may send over its link to the hub: radio silence, a budget, and a web proxy.

use anyhow::Result;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use peat_test_kit::node::never_for;
use serde_json::json;
use std::time::Duration;

use super::place::{MESH, Place, command, crosses, refusal, wait_for_document, wait_for_peers, wait_for_text};

#[tokio::test(flavor = "multi_thread")]
async fn silent_cluster_leaves_its_hub_and_its_pods_go_on() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    let ship = Place::new(json!({})).await?;
    let (bridge, galley) = (ship.pod("bridge").await?, ship.pod("galley").await?);
    ship.join(&hub.peat(&["invite", "aurora", "--type=cluster"]).await?, &[]).await?;
    crosses(&bridge, &gateway, "before").await?;
    assert!(refusal(command(&bridge, &["radio-silence", "on"]).await).contains("spec.join.radioSilence"));

    ship.patch(json!({ "join": { "radioSilence": true } })).await?;
    wait_for_peers(&gateway, 0).await?;
    crosses(&bridge, &galley, "silent").await?;
    never_for(Duration::from_secs(5), "a connection to the hub", async || gateway.peers().await > 0).await;
    assert_eq!(gateway.get("logs", "silent").await, None);

    ship.patch(json!({ "join": { "radioSilence": false } })).await?;
    wait_for_document(&gateway, "logs", "silent").await?;

    // The end is set only when the silence has begun, so a slow machine cannot miss it.
    ship.patch(json!({ "join": { "radioSilenceUntil": "2999-12-31T23:59:59Z" } })).await?;
    wait_for_peers(&gateway, 0).await?;
    let end = Timestamp::now() + SignedDuration::from_secs(5);
    ship.patch(json!({ "join": { "radioSilenceUntil": format!("{end:.0}") } })).await?;
    crosses(&bridge, &gateway, "after the end").await?;
    ship.namespace.delete().await?;
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn hub_still_controls_a_site_whose_budget_is_used_up() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({ "profile": "Production" })).await?;
    let tablet = hub.machine("tablet", &["--metered-budget=100kB"]).await?;
    crosses(&tablet, &gateway, "tablet:early").await?;
    for id in 0..300 {
        let noise = Vec::from_iter((0..100).map(|_| rand::random::<u32>()));
        tablet.put("alerts", &format!("tablet:{id}"), &json!({ "noise": noise }).to_string()).await;
    }
    wait_for_text("only urgent documents and orders pass", async || command(&tablet, &["peers"]).await).await?;
    wait_for_document(&gateway, "alerts", "tablet:299").await?;
    tablet.put("logs", "tablet:late", "{}").await;
    wait_for_text("the budget of a metered link", async || command(&tablet, &["status"]).await).await?;

    let write = async || command(&tablet, &["doc", "put", "tides", "a", "{}"]).await;
    assert!(refusal(write().await).contains("does not let site tablet write"));
    hub.kubectl(&["patch", "peatpeer", "tablet", "--type=merge", "-p", "spec: {site: {write: [tides]}}"]).await?;
    wait_for_text("stored tides/a", write).await?;
    assert_eq!(gateway.get("logs", "tablet:late").await, None);
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_of_a_site_get_its_proxy() -> Result<()> {
    let join = json!({ "invitationSecretName": "invitation", "proxy": { "url": "http://squid:3128" } });
    let ship = Place::new(json!({ "persistence": { "replicas": 1 } })).await?;
    ship.patch(json!({ "join": join })).await?;
    let (set, path) = (format!("statefulset/peat-store-{MESH}"), "{.spec.template.spec.containers[0].env}");
    let variables = async || ship.kubectl(&["get", &set, &format!("-o=jsonpath={path}")]).await;
    wait_for_text(r#"{"name":"HTTPS_PROXY","value":"http://squid:3128"}"#, variables).await?;
    ship.patch(json!({ "join": { "proxy": { "secretName": "proxy" } } })).await?;
    wait_for_text(r#"{"secretKeyRef":{"key":"url","name":"proxy","optional":true}}"#, variables).await?;
    let with_password = ship.patch(json!({ "join": { "proxy": { "url": "http://me:secret@squid:3128" } } })).await;
    assert!(refusal(with_password).contains("spec.join.proxy.url"));
    ship.namespace.delete().await
}

//! What a site may store at its hub.

use anyhow::Result;
use serde_json::json;

use super::place::{LOOPBACK, Place, command, crosses, refusal, wait_for_document, wait_for_log, wait_for_text};

/// 200 kB that no compression shrinks to less than half.
fn noise() -> String {
    json!({ "x": hex::encode(Vec::from_iter((0..100_000).map(|_| rand::random::<u8>()))) }).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn site_over_its_budget_is_named_harms_no_other_and_resumes() -> Result<()> {
    let flags = ["--disk-limit-bytes=48Mi"];
    let spec = json!({ "profile": "Production", "sites": { "budget": "1Mi" }, "sidecar": { "storage": { "sizeLimit": "64Mi" } } });
    let (hub, [mut gateway]) = Place::hub_with(spec, &flags).await?;
    let (loud, quiet) = tokio::try_join!(hub.machine("loud", &[]), hub.machine("quiet", &[]))?;
    crosses(&gateway, &loud, "all:1").await?;
    for number in 0..10 {
        loud.put("debug", &format!("loud:{number}"), &noise()).await;
    }
    let is_paused =
        async || wait_for_text("over its budget at the hub", async || command(&loud, &["status"]).await).await;
    is_paused().await?;
    wait_for_log(&loud, "has used up its budget").await?;
    assert!(refusal(hub.patch(json!({ "sites": { "budget": "500" } })).await).contains("write a size such as 500Mi"));
    let status = hub.wait_for_site("loud", "OverBudget").await?.status.and_then(|status| status.connection).unwrap();
    assert_eq!(status.budget_bytes, Some(1 << 20));
    assert!((1 << 20..3 << 19).contains(&status.stored_bytes.unwrap()), "{status:?}");
    wait_for_text("SiteOverBudget", async || hub.peat(&["check"]).await).await?;
    crosses(&quiet, &gateway, "quiet:1").await?;
    crosses(&gateway, &loud, "all:2").await?;

    let stored = gateway.list("debug").await.len();
    gateway.kill();
    hub.run_store(0, &mut gateway, LOOPBACK).await?;
    crosses(&gateway, &loud, "all:restarted").await?;
    is_paused().await?;
    assert_eq!(gateway.list("debug").await.len(), stored, "a restart gives no new budget");

    hub.kubectl(&["patch", "peatpeer", "loud", "--type=merge", "-p", "spec: {site: {budget: 10Mi}}"]).await?;
    for number in 0..10 {
        wait_for_document(&gateway, "debug", &format!("loud:{number}")).await?;
    }
    wait_for_text("of 10.4 MB", async || hub.peat(&["sites"]).await).await?;

    // Without a budget, it would fill the disk twice.
    hub.kubectl(&["patch", "peatpeer", "loud", "--type=merge", "-p", "spec: {site: {budget: null}}"]).await?;
    hub.patch(json!({ "sites": { "budget": null } })).await?;
    for number in 10..100 {
        loud.put("debug", &format!("loud:{number}"), &noise()).await;
    }
    let is_at_default = async || {
        let peer = hub.wait_for_site("loud", "OverBudget").await?;
        let budget = peer.status.and_then(|status| status.connection?.budget_bytes).unwrap_or(0);
        Ok(format!("default {}", budget > 1 << 20 && budget != 10 << 20))
    };
    wait_for_text("default true", is_at_default).await?;
    crosses(&quiet, &gateway, "quiet:2").await?;
    crosses(&gateway, &quiet, "all:3").await?;
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn check_warns_before_the_documents_outgrow_a_sidecar() -> Result<()> {
    let (hub, [store]) = Place::hub(json!({ "sidecar": { "storage": { "sizeLimit": "64Mi" } } })).await?;
    for number in 0..60 {
        store.put("scans", &number.to_string(), &noise()).await;
    }
    let has_finding = async || {
        let output = hub.peat(&["check"]).await.unwrap_or_else(|error| error.to_string());
        Ok(format!("{} {output}", if output.contains("SidecarsTooSmall") { "<found>" } else { "<absent>" }))
    };
    wait_for_text("<found>", has_finding).await?;
    hub.patch(json!({ "sidecar": { "storage": { "sizeLimit": "1Gi" } } })).await?;
    wait_for_text("<absent>", has_finding).await?;
    hub.namespace.delete().await
}

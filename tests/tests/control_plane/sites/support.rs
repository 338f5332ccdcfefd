//! What the hub can learn about a site that nobody visits.

use anyhow::Result;
use peat_proto::sidecar::peat::node::v1::GetSiteBundleRequest;
use serde_json::json;

use super::place::{Place, crosses, refusal, wait_for_text};

#[tokio::test(flavor = "multi_thread")]
async fn hub_has_the_last_errors_of_a_site_and_fetches_its_bundle() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({})).await?;
    let mut tablet = hub.machine("tablet", &["--quota-documents=2"]).await?;
    crosses(&tablet, &gateway, "one").await?;
    tablet.put("logs", "two", r#"{"text":"for the crew only"}"#).await;
    let errors = ["get", "peatpeer", "tablet", "-o=jsonpath={.status.health.lastErrors[*].message}"];
    wait_for_text("a quota is nearly used up", async || hub.kubectl(&errors).await).await?;

    let request = GetSiteBundleRequest { site: "tablet".to_owned(), ..Default::default() };
    let files = gateway.node_client().get_site_bundle(request.clone()).await?.into_owned().files;
    let text = |name: &str| &files.iter().find(|file| file.name == name).unwrap().text;
    assert!(text("log").contains(r#"quota="documents" used=2 limit=2"#), "{}", text("log"));
    assert!(text("metrics.txt").contains("peat_node_quota_limit"));
    assert!(text("status.json").contains(&tablet.id));
    let invitation = std::fs::read_to_string(tablet.dir().join("invitation"))?;
    assert!(files.iter().all(|file| !file.text.contains(invitation.trim()) && !file.text.contains("crew")));

    let of_hub = GetSiteBundleRequest { site: "hub".to_owned(), ..Default::default() };
    assert!(tablet.node_client().get_site_bundle(of_hub).await.is_err(), "only a gateway asks");
    hub.wait_for_site("tablet", "Connected").await?;
    tablet.shut_down().await;
    hub.wait_for_site("tablet", "Disconnected").await?;
    let offline = gateway.node_client().get_site_bundle(request).await.map(drop).map_err(Into::into);
    assert!(refusal(offline).contains("not connected"));
    assert!(refusal(hub.peat(&["gather", "--site=tablett"]).await).contains("there is no site tablett"));
    hub.namespace.delete().await
}

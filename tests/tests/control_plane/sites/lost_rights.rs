//! What becomes of the documents and writes of a site that loses a right.

use std::fs::File;
use std::io::Read as _;

use anyhow::Result;
use peat_proto::sidecar::peat::node::v1::WatchRequest;
use peat_test_kit::node::Node;
use peat_test_kit::shell::{Step, block};
use serde_json::{Value, json};

use super::place::{Place, command, crosses, invited, refusal, wait_for_document, wait_for_text};

async fn set_rights(hub: &Place<'_>, rights: &str) -> Result<String> {
    hub.kubectl(&["patch", "peatpeer", "ship", "--type=merge", "-p", &format!("spec: {{site: {rights}}}")]).await
}

/// A document that the hub has counts as refused too, as long as its receipt has not arrived.
async fn wait_for_receipts(ship: &Node) -> Result<()> {
    let not_at_hub = async || {
        let status: Value = serde_json::from_str(&command(ship, &["status", "--output=json"]).await?)?;
        Ok(format!("({})", status["notAtHub"]["documents"]))
    };
    wait_for_text("(0)", not_at_hub).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn site_hides_what_it_may_not_read_and_discards_what_it_may_not_write() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({ "profile": "Production" })).await?;
    let text = hub.peat(&["invite", "ship", "--read=charts", "--write=tides"]).await?;
    let mut ship = invited(Node::prepare(&[]), &text);
    ship.start(&[]).await;
    for (collection, id) in [("charts", "a"), ("charts", "b"), ("tides", "a")] {
        gateway.put(collection, id, r#"{"v":1}"#).await;
        wait_for_document(&ship, collection, id).await?;
    }
    let charts = WatchRequest { collections: vec!["charts".to_owned()], ..Default::default() };
    let mut watch = ship.node_client().watch(charts.clone()).await?;
    let mut token = Vec::new();
    while token.is_empty() {
        token = watch.message().await?.unwrap().to_owned_message().token;
    }

    ship.client().stop_sync(Default::default()).await?;
    ship.put("tides", "a", r#"{"v":2}"#).await;
    ship.put("tides", "new", r#"{"v":3}"#).await;
    ship.put("tides", "short", "{}").await;
    ship.delete("tides", "short").await;
    set_rights(&hub, "{read: [tides], write: []}").await?;
    assert!(refusal(watch.message().await.map(drop).map_err(Into::into)).contains("the site has other rights"));
    ship.client().start_sync(Default::default()).await?;
    let resumed = async {
        ship.node_client().watch(WatchRequest { after: token, ..charts }).await?.message().await?;
        Ok(())
    };
    assert!(refusal(resumed.await).contains("token"));

    gateway.put("charts", "a", r#"{"v":2}"#).await;
    command(&gateway, &["doc", "delete", "charts", "b"]).await?;
    crosses(&gateway, &ship, "all:1").await?;
    ship.shut_down().await;
    ship.start(&[]).await;
    assert_eq!((ship.get("charts", "a").await, ship.list("charts").await.len()), (None, 0));
    assert_eq!(command(&ship, &["doc", "count", "charts"]).await?.trim(), "0");

    assert_eq!(command(&ship, &["doc", "refused"]).await?, "tides/a\ntides/new\ntides/short (deleted)\n");
    assert_eq!(command(&ship, &["doc", "refused", "tides", "short", "--export", "--discard"]).await?, "");
    let exported = command(&ship, &["doc", "refused", "tides", "new", "--export", "--discard"]).await?;
    assert_eq!(exported, "{\"collection\":\"tides\",\"docId\":\"new\",\"document\":{\"v\":3}}\n");
    assert_eq!(command(&ship, &["doc", "refused", "tides", "--discard"]).await?, "tides/a\ntides/short (deleted)\n");
    command(&ship, &["drain", "--timeout=120"]).await?;
    wait_for_text(r#"{"v":1}"#, async || command(&ship, &["doc", "get", "tides", "a"]).await).await?;

    set_rights(&hub, "{read: [charts], write: [tides]}").await?;
    wait_for_text(r#"{"v":2}"#, async || command(&ship, &["doc", "get", "charts", "a"]).await).await?;
    wait_for_text("[\"a\"]", async || Ok(format!("{:?}", ship.list("charts").await))).await?;
    crosses(&ship, &gateway, "ship:1").await?;
    assert_eq!(gateway.list("tides").await, ["a"]);
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_of_the_guide_list_save_and_discard_a_refused_write() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({ "profile": "Production" })).await?;
    let mut ship = invited(Node::prepare(&[]), &hub.peat(&["invite", "ship", "--write=charts"]).await?);
    ship.start(&[]).await;
    crosses(&gateway, &ship, "all:1").await?;
    ship.client().stop_sync(Default::default()).await?;
    ship.put("charts", "a", r#"{"v":1}"#).await;
    set_rights(&hub, "{write: []}").await?;

    let page = hub.guide("kubernetes/production");
    let commands = Vec::from_iter(block(&page, "### When a site loses a right", "sh").lines());
    let [list, export, discard] = commands[..] else { unreachable!("{commands:?}") };
    let mut shell = hub.shell(&ship).await?;
    shell.follow(&Step { command: list.to_owned(), output: vec!["charts/a".to_owned()], is_root: false }).await;
    shell.run(export);
    assert_eq!(shell.run("cat charts.jsonl"), "{\"collection\":\"charts\",\"docId\":\"a\",\"document\":{\"v\":1}}\n");
    shell.run(discard);
    assert_eq!(command(&ship, &["doc", "refused"]).await?, "");
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_file_can_be_saved_and_goes_only_when_it_is_named() -> Result<()> {
    let (hub, [gateway]) = Place::hub(json!({ "profile": "Production" })).await?;
    let mut ship = invited(Node::prepare(&["--files=all"]), &hub.peat(&["invite", "ship", "--write=*:crew"]).await?);
    ship.start(&[]).await;
    crosses(&ship, &gateway, "crew:1").await?;
    wait_for_receipts(&ship).await?;
    ship.client().stop_sync(Default::default()).await?;
    let [source, saved] = ["source", "saved"].map(|name| ship.dir().join(name).to_string_lossy().into_owned());
    std::fs::write(&source, "the only copy")?;
    command(&ship, &["file", "put", &source, "crew:list"]).await?;
    set_rights(&hub, "{write: []}").await?;
    wait_for_text("peat.files/crew:list", async || command(&ship, &["doc", "refused"]).await).await?;

    assert!(refusal(command(&ship, &["doc", "refused", "--discard"]).await).contains("COLLECTION"));
    assert_eq!(command(&ship, &["doc", "refused", "peat.files", "--export", "--discard"]).await?, "");
    command(&ship, &["file", "get", "crew:list", &saved]).await?;
    assert_eq!(std::fs::read_to_string(&saved)?, "the only copy");
    command(&ship, &["doc", "refused", "peat.files", "--discard"]).await?;
    assert_eq!(command(&ship, &["doc", "refused"]).await?, "");
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn file_whose_right_is_lost_during_its_transfer_is_a_refused_write() -> Result<()> {
    let (hub, [gateway]) = Place::hub_with(json!({ "profile": "Production" }), &["--files=all"]).await?;
    let invitation = hub.peat(&["invite", "ship", "--write=*:crew"]).await?;
    let mut ship = invited(Node::prepare(&["--files=wanted", "--files-rate=20kB"]), &invitation);
    ship.start(&[]).await;
    let [source, saved] = ["source", "saved"].map(|name| ship.dir().join(name).to_string_lossy().into_owned());
    std::io::copy(&mut File::open("/dev/urandom")?.take(8 << 20), &mut File::create(&source)?)?;
    command(&ship, &["file", "put", &source, "crew:film"]).await?;
    wait_for_text("fetching", async || command(&gateway, &["file", "list"]).await).await?;
    wait_for_receipts(&ship).await?;

    set_rights(&hub, "{write: []}").await?;
    wait_for_text("peat.files/crew:film", async || command(&ship, &["doc", "refused"]).await).await?;
    wait_for_text("SiteWritesBlocked", async || hub.peat(&["check"]).await).await?;
    command(&ship, &["file", "get", "crew:film", &saved]).await?;
    assert!(std::fs::read(&saved)? == std::fs::read(&source)?);
    hub.namespace.delete().await
}

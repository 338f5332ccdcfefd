//! Sites that get only their partition: by a policy with `$site`, and by their invitations.

use anyhow::Result;
use peat_crds::PeatMesh;
use peat_test_kit::node::{Node, put};
use peat_test_kit::shell;
use serde_json::json;

use super::place::{MESH, Place, crosses, invited, refusal, wait_for_document};

#[tokio::test(flavor = "multi_thread")]
async fn site_that_holds_everything_reads_and_writes_only_its_partition() -> Result<()> {
    let policy = tempfile::NamedTempFile::new()?;
    let page = shell::read("docs/reference/other-ways.md");
    std::fs::write(&policy, shell::block(&page, "### A policy for sites", "text"))?;
    let flag = format!("--access-policy-file={}", policy.path().display());
    let (hub, [gateway]) = Place::hub_with(json!({}), &[&flag]).await?;
    let (aurora, named_all) = tokio::try_join!(hub.machine("aurora", &[]), hub.machine("all", &[]))?;
    let of_hub = [("logs", "borealis:1"), ("commands", "borealis:1"), ("commands", "0b1f"), ("charts", "north")];
    for (collection, id) in of_hub {
        gateway.put(collection, id, "{}").await;
    }
    for (collection, id) in [("logs", "borealis:2"), ("logs", "aurora2"), ("logs", "all:1"), ("charts", "aurora")] {
        aurora.put(collection, id, "{}").await;
    }
    named_all.put("logs", "all:2", "{}").await;
    wait_for_document(&aurora, "commands", "0b1f").await?;
    wait_for_document(&aurora, "charts", "north").await?;
    crosses(&gateway, &named_all, "all:3").await?;
    crosses(&aurora, &gateway, "aurora:1").await?;
    crosses(&gateway, &aurora, "aurora:2").await?;
    assert_eq!(gateway.list("logs").await, ["all:3", "aurora:1", "aurora:2", "borealis:1"]);
    assert_eq!(
        (gateway.list("charts").await, aurora.list("commands").await),
        (vec!["north".into()], vec!["0b1f".into()])
    );
    assert_eq!(aurora.get("logs", "borealis:1").await, None);
    hub.namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn invitation_names_what_a_machine_or_a_cluster_holds() -> Result<()> {
    let ((hub, [gateway]), ship) = tokio::try_join!(Place::hub(json!({})), Place::new(json!({})))?;
    assert!(refusal(hub.peat(&["invite", "buoy", "--hold=logs:*"]).await).contains("is a pattern"));
    let mut buoy = invited(Node::prepare(&[]), &hub.peat(&["invite", "buoy", "--hold=charts,*:buoy"]).await?);
    for (id, flags) in [("buoy:1", &[][..]), ("buoy:2", &["--hold=*:buoy"]), ("buoy:3", &[])] {
        buoy.start(flags).await;
        crosses(&gateway, &buoy, id).await?;
        let refused = put(&buoy.client(), "logs", "aurora:1", "{}").await.expect_err("it holds everything");
        assert!(refused.to_string().contains("does not hold `logs:aurora`"), "{refused}");
        buoy.kill();
        // The part outlasts the invitation, and a start with another.
        let _ = std::fs::remove_file(buoy.dir().join("invitation"));
    }
    let _pod = ship.pod("ferry").await?;
    ship.join(&hub.peat(&["invite", "aurora", "--type=cluster", "--hold=*:aurora"]).await?, &[]).await?;
    assert_eq!(ship.api::<PeatMesh>().get(MESH).await?.spec.sidecar.hold, ["*:aurora"]);
    tokio::try_join!(hub.namespace.delete(), ship.namespace.delete()).map(drop)
}

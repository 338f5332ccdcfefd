//! The values of a release reach its sites and their carriers, and no other site.

use anyhow::{Context as _, Result};
use peat_cluster::wait_for;
use peat_test_kit::node::Node;

use super::super::place::{TIMEOUT, command, invited, refusal};
use super::Hub;

impl Hub {
    async fn machine(&self, invite: &str, flags: &[&str]) -> Result<Node> {
        let mut node = invited(Node::prepare(flags), &self.peat(&format!("invite {invite}")).await?);
        node.start(&[]).await;
        Ok(node)
    }
}

/// The name of the file with this digest, once its description has arrived.
async fn name_of(node: &Node, digest: &str) -> Result<String> {
    let hex = digest.trim().trim_start_matches("sha256:");
    wait_for(TIMEOUT, "the description", async || {
        let names = node.list("peat.files").await;
        names.into_iter().find(|name| name.ends_with(&format!("/{hex}"))).context("it is not there")
    })
    .await
}

async fn get(node: &Node, name: &str, wait: &str) -> Result<String> {
    command(node, &["file", "get", name, "-", "--wait", wait]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_site_with_the_right_to_an_order_gets_its_values() -> Result<()> {
    let mut hub = Hub::start(&[]).await?;
    let ship = hub.ship("aurora", 1, &[]).await?;
    let tablet = hub.machine("tablet", &["--files=wanted"]).await?;
    let keeper = hub.machine("keeper", &["--files=all"]).await?;
    let ferry = hub.machine("ferry --write=*:aurora", &["--files=all"]).await?;
    let auditor = hub.machine("auditor --read=*", &["--files=wanted"]).await?;

    let artifact = "peat.mesh/releases/shop:1";
    hub.shell.run("echo 'password: s3cret' > values");
    hub.shell.run(&format!("oras push $HUB/{artifact} values:application/vnd.cncf.flux.content.v1.tar+gzip"));
    // The site needs the blobs of a referrer too, although no order names that.
    hub.shell.run(&format!("echo checked > note && oras attach --artifact-type=a/b $HUB/{artifact} note"));
    let values = name_of(&tablet, &hub.shell.run("sha256sum values | cut -d' ' -f1")).await?;
    let manifest = name_of(&tablet, &hub.digest(artifact)).await?;
    get(&tablet, &manifest, "2m").await?;
    refusal(get(&tablet, &values, "2s").await);

    hub.peat(&format!("deliver shop {artifact} --to=aurora --goal=staged --waves=none --wait --timeout=2m")).await?;
    assert_eq!(hub.pull(&ship, artifact), [hub.digest(artifact)]);
    let carries = async || {
        let files = command(&ferry, &["file", "list"]).await?;
        files.lines().find(|line| line.contains(&values) && line.ends_with(" here")).map(drop).context(files.clone())
    };
    wait_for(TIMEOUT, "the values at their carrier", carries).await?;
    assert_eq!(get(&auditor, &values, "2m").await?, "password: s3cret\n");
    refusal(get(&tablet, &values, "2s").await);

    // A node that keeps all files does not wait for those that it may not have.
    let has_the_rest = async || {
        let files = command(&keeper, &["file", "list"]).await?;
        let is_here = |name: &str| files.lines().any(|line| line.contains(name) && line.ends_with(" here"));
        let is_done = is_here(&manifest) && is_here("peat.releases/") && !files.contains("searching");
        if is_done && !is_here(&values) { Ok(()) } else { Err(anyhow::anyhow!(files)) }
    };
    wait_for(TIMEOUT, "all other files", has_the_rest).await?;

    let findings = refusal(hub.peat("check --production").await);
    let finding = findings.split("\n\n").find(|text| text.contains("SiteReadsValues")).context(findings.clone())?;
    assert!(finding.contains("auditor") && !finding.contains("ferry"), "{findings}");
    tokio::try_join!(hub.place.namespace.delete(), ship.place.namespace.delete()).map(drop)
}

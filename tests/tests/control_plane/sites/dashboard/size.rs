//! A large fleet: what it costs the API server, and how soon its page opens.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Instant;

use anyhow::Result;
use peat_cluster::{Cluster, wait_for};
use peat_crds::PeatPeer;
use serde_json::json;

use super::super::place::TIMEOUT;
use super::example::Fleet;
use super::page::{Dashboard, Page};

/// The kinds that `check` lists.
const KINDS: usize = 16;

#[tokio::test(flavor = "multi_thread")]
async fn many_sites_are_grouped_and_cost_one_watch_for_each_kind() -> Result<()> {
    open_fleet(200, "192 of 200").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn five_thousand_sites_open_with_one_watch_for_each_kind() -> Result<()> {
    open_fleet(5_000, "4,800 of 5,000").await
}

async fn open_fleet(sites: usize, connected: &str) -> Result<()> {
    let fleet = Fleet::start(sites).await?;
    let Some(mut page) = Page::blank().await else { return Ok(()) };
    let before = watches(&fleet.cluster).await?;
    let began = Instant::now();
    let dashboard = Dashboard::start(&fleet.cluster, &[]).await?;
    page.go_to(&dashboard.url);
    page.sees(&format!("{connected} sites connected"));
    let from_command = began.elapsed();
    let Some(mut second) = Page::blank().await else { return Ok(()) };
    let began = Instant::now();
    second.go_to(&dashboard.url);
    second.sees(&format!("{connected} sites connected"));
    writeln!(
        std::io::stderr(),
        "{sites} sites: {from_command:.2?} from the command, {:.2?} in a new tab",
        began.elapsed()
    )?;

    let boxes = page.run("[...document.querySelectorAll('.picture .sites li')].map((it) => it.box.filter)");
    let groups =
        ["DiskFull attention", "Connected attention", "Away attention", "Away !attention", "Connected !attention"];
    assert_eq!(boxes, json!(groups));
    assert_eq!(page.sites().len(), 100);
    page.run("document.querySelector('#tables .sites .more').focus()");
    page.press("Enter", 13, "\r");
    assert_eq!(page.run("document.activeElement.sectionRowIndex"), 100, "the keyboard continues with the new rows");
    let is_in_sight = "document.querySelector('#tables thead th').getBoundingClientRect().top
        >= document.querySelector('#tables .frame').getBoundingClientRect().top";
    assert_eq!(page.run(is_in_sight), true, "the headings stay");
    // The filter also finds the last of all sites.
    let last = format!("ship-{:04}", sites - 1);
    page.press("/", 191, "/");
    page.send("Input.insertText", json!({"text": last}));
    fleet.report::<PeatPeer>(&last, &json!({"health": {"damaged": true}})).await?;
    page.follows("one site of the fleet", |page| page.sees_row(&last, "Damaged"));

    wait_for(TIMEOUT, "one watch for each kind, with two pages open", async || {
        let mut added = watches(&fleet.cluster).await.map_err(|error| error.to_string())?;
        for (kind, count) in &mut added {
            *count -= before.get(kind).unwrap_or(&0);
        }
        added.retain(|_, count| *count != 0);
        let is_one_each = added.len() == KINDS && added.values().all(|count| *count == 1);
        if is_one_each { Ok(()) } else { Err(format!("{added:?}")) }
    })
    .await
}

/// The open watches of each kind, by the metrics of the API server.
async fn watches(cluster: &Cluster) -> Result<BTreeMap<String, i64>> {
    // The garbage collector and the quota controller each begin to watch a new kind within half a minute.
    let has_settled = async || {
        let counts = count_watches(&cluster.kubectl(["get", "--raw=/metrics"]).await?);
        let kinds = ["peatmeshes", "peatpeers", "peatdeliveries"];
        anyhow::ensure!(kinds.iter().all(|kind| counts.get(*kind) > Some(&0)), "{counts:?}");
        Ok(counts)
    };
    wait_for(TIMEOUT, "the watches of the controllers", has_settled).await
}

fn count_watches(metrics: &str) -> BTreeMap<String, i64> {
    let mut counts = BTreeMap::new();
    for line in metrics.lines().filter(|it| it.starts_with("apiserver_longrunning_requests{") && it.contains("WATCH")) {
        let kind = line.split(",resource=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap_or_default();
        let count: i64 = line.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or_default();
        *counts.entry(kind.to_owned()).or_default() += count;
    }
    counts
}

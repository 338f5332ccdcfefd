//! Nodes with `--hold`: what a tablet pays at a large hub and at a small one, and what many tablets cost their hub.

use super::latency::{Latencies, millis};
use super::node::{Node, NodeConfig, put};
use super::{Figure, Plan, Quantity, Report, document, load};
use anyhow::{Result, ensure};
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit;
use peat_proto::sidecar::peat::node::v1::{Edit, WriteRequest};
use std::path::Path;
use std::time::{Duration, Instant};

const COLLECTION: &str = "reports";
/// Documents of each site, and sites of the small hub.
const DOCUMENTS: usize = 200;
const FEW_SITES: usize = 50;
/// Tablets that are measured one after the other; a figure is their median.
const TIMES: usize = 9;
/// How long a tablet's traffic is counted while other sites write. A multiple of the times between pings and comparisons.
const QUIET: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(300);
const CONNECTED: &str = "peat_node_peers_connected";

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    let sites = plan.sizes.sites;
    let small = {
        let (config, hub) = filled(plan, FEW_SITES).await?;
        tablet_costs(plan, &config, &hub, FEW_SITES).await?
    };
    let (config, hub) = filled(plan, sites).await?;
    for ((what, large), (_, small)) in tablet_costs(plan, &config, &hub, sites).await?.into_iter().zip(small) {
        report.add(
            Figure::new(format!("a tablet at a hub with {sites} sites: {what}"), large)
                .against(format!("with {FEW_SITES}"), small)
                .budget("≤ 1.1 ×", |_, ratio| ratio <= 1.1),
        );
    }
    hub_costs(plan, report, &config, hub).await
}

/// A hub with the documents of `sites`, after a restart.
async fn filled(plan: &Plan, sites: usize) -> Result<(NodeConfig, Node)> {
    let config = NodeConfig::new(&plan.node, &plan.folder)?;
    let hub = Node::start(&config, &[]).await?;
    let client = hub.node_client()?;
    let fill = async |site: usize| {
        let edit = |n| Edit {
            collection: COLLECTION.to_owned(),
            doc_id: format!("site-{site}:{n}"),
            edit: Some(edit::Edit::PutJson(document::json(n))),
            ..Default::default()
        };
        let request = WriteRequest { edits: (0..DOCUMENTS).map(edit).collect(), ..Default::default() };
        let results = client.write(request).await?.into_owned().results;
        ensure!(results.iter().all(|result| !result.error.is_set()), "a write failed: {results:?}");
        Ok(())
    };
    load::closed_loop(sites, 4, &fill).await?;
    hub.process.stop().await?;
    let hub = Node::start(&config, &[]).await?;
    hub.wait_for_metric("peat_node_rows", (sites * DOCUMENTS) as f64, TIMEOUT).await?;
    Ok((config, hub))
}

/// Starts the tablet of a site. Also returns the time until it has its documents.
async fn tablet(plan: &Plan, hub: &NodeConfig, site: usize) -> Result<(NodeConfig, Node, Duration)> {
    let mut config = NodeConfig::new(&plan.node, &plan.folder)?;
    config.flags.push(format!("--hold=charts,*:site-{site}"));
    let started = Instant::now();
    let node = Node::start(&config, &[hub]).await?;
    node.wait_for_metric("peat_node_rows", DOCUMENTS as f64, TIMEOUT).await?;
    Ok((config, node, started.elapsed()))
}

async fn tablet_costs(
    plan: &Plan,
    config: &NodeConfig,
    hub: &Node,
    sites: usize,
) -> Result<[(&'static str, Quantity); 4]> {
    let mut times = Vec::new();
    let mut received = 0.0;
    let mut disk = 0;
    for site in 0..TIMES {
        let (config, node, time) = tablet(plan, config, site).await?;
        times.push(time);
        received += node.traffic().await? / TIMES as f64;
        node.process.stop().await?;
        disk += size(config.folder())? / TIMES as u64;
    }
    let (_folder, node, _) = tablet(plan, config, 0).await?;
    let client = hub.client()?;
    let before = node.traffic().await?;
    // Every other site reports once in that time.
    let report = |n| {
        let client = client.clone();
        let id = format!("site-{}:0", 1 + n % (sites - 1));
        async move { put(&client, COLLECTION, &id, &document::json(DOCUMENTS + n)).await }
    };
    load::open_loop(u32::try_from(sites.div_ceil(QUIET.as_secs() as usize))?, QUIET, report).await?;
    let hourly = (node.traffic().await? - before) * 3600.0 / QUIET.as_secs_f64();
    Ok([
        ("from its start to its documents", Latencies::of(times).percentile(50)),
        ("traffic of that", Quantity::kibibytes(received / 1024.0)),
        ("disk", Quantity::kibibytes(disk as f64 / 1024.0)),
        ("traffic in an hour", Quantity::kibibytes(hourly / 1024.0)),
    ])
}

async fn hub_costs(plan: &Plan, report: &mut Report, config: &NodeConfig, hub: Node) -> Result<()> {
    let count = plan.sizes.tablets;
    let (_folder, lone) = filled(plan, plan.sizes.sites).await?;
    hub.wait_until_metric(CONNECTED, TIMEOUT, |connected| connected < 1.0).await?;
    let before = hub.process.own_mib()?;
    let mut tablets = Vec::new();
    for site in 0..count {
        tablets.push(tablet(plan, config, site).await?);
    }
    hub.wait_for_metric(CONNECTED, count as f64, TIMEOUT).await?;
    let each = Quantity::mebibytes((hub.process.own_mib()? - before) / count as f64);
    let [among, alone] = puts_in_turn(plan, [&hub, &lone]).await?;
    report.add(
        Figure::new(format!("a put at the hub, {count} tablets connected"), among.percentile(50))
            .note(format!("{}; without: {}", among.summary(), alone.summary()))
            .against("at a hub without them", alone.percentile(50))
            .budget("≤ 1.5 ×", |_, ratio| ratio <= 1.5),
    );
    let memory = Figure::new("memory of the hub for each tablet", each).note(format!("{before:.0} MiB without them"));
    report.add(memory.budget("≤ 1 MiB", |mib, _| mib <= 1.0));

    drop(hub);
    let hub = Node::start(config, &[]).await?;
    let started = Instant::now();
    hub.wait_for_metric(CONNECTED, count as f64, TIMEOUT).await?;
    report.add(Figure::new("until all are back after a kill of the hub", Quantity::millis(millis(started.elapsed()))));
    Ok(())
}

/// Puts to two hubs in turn, since the speed of disk and processors changes from minute to minute.
async fn puts_in_turn(plan: &Plan, hubs: [&Node; 2]) -> Result<[Latencies; 2]> {
    let clients = [hubs[0].client()?, hubs[1].client()?];
    let mut times = [Vec::new(), Vec::new()];
    for n in 0..plan.sizes.puts / 2 {
        // A prime spreads them over the sites.
        let id = format!("site-{}:1", n * 7919 % plan.sizes.sites);
        let json = document::json(DOCUMENTS + n);
        for (client, times) in clients.iter().zip(&mut times) {
            let started = Instant::now();
            put(client, COLLECTION, &id, &json).await?;
            times.push(started.elapsed());
        }
    }
    Ok(times.map(Latencies::of))
}

/// The bytes that the files below a folder take on the disk.
fn size(path: &Path) -> Result<u64> {
    if !path.is_dir() {
        return Ok(std::os::unix::fs::MetadataExt::blocks(&path.metadata()?) * 512);
    }
    std::fs::read_dir(path)?.map(|entry| size(&entry?.path())).sum()
}

//! Many documents: memory, startup, list, first sync and catch-up.
//!
//! After each measurement of a sync, the received documents are compared with those sent.

use super::latency::{Latencies, millis};
use super::load;
use super::node::{Client, Node, NodeConfig, put};
use super::{Figure, Plan, Quantity, Report, bare_automerge, document, queries};
use anyhow::{Context as _, Result, ensure};
use peat_proto::sidecar::peat::sidecar::v1::{GetDocumentRequest, ListDocumentsRequest, SubscribeRequest};
use std::time::{Duration, Instant};

const COLLECTION: &str = "reports";
/// Concurrent callers.
const IN_FLIGHT: usize = 64;
/// A step that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(180);
/// Repetitions of short steps; the figure is the median.
const TIMES: usize = 3;
/// Added to the content of changed documents, so that it differs from every old one.
const CHANGED: usize = 1_000_000_000;
const ROWS: &str = "peat_node_rows";
const CONNECTED: &str = "peat_node_peers_connected";

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    let count = plan.sizes.documents;
    let config = NodeConfig::new(&plan.node, &plan.folder)?;
    let puts = {
        let a = Node::start(&config, &[]).await?;
        let client = a.client()?;
        let puts = load::closed_loop(count, IN_FLIGHT, |n| write(&client, n, n)).await?;
        list(report, &a, count).await?;
        snapshot(report, &a, count).await?;
        queries::measure(report, &a, COLLECTION, count).await?;
        a.process.stop().await?;
        puts
    };
    let a = restart(report, &config, count).await?;
    let config_b = NodeConfig::new(&plan.node, &plan.folder)?;
    let b = Node::start(&config_b, &[&config]).await?;
    b.wait_for_metric(CONNECTED, 1.0, TIMEOUT).await?;
    let started = Instant::now();
    b.wait_for_metric(ROWS, count as f64, TIMEOUT).await?;
    let rate = Quantity::per_second(count as f64 / started.elapsed().as_secs_f64());
    report.add(
        Figure::new(format!("first sync of {count} documents"), rate)
            .against("the puts that made them", Quantity::per_second(puts.rate))
            .budget("≥ 20000/s", |rate, _| rate >= 20_000.0),
    );
    b.process.stop().await?;
    catch_up(report, &a, &config, &config_b, count).await
}

async fn list(report: &mut Report, node: &Node, count: usize) -> Result<()> {
    let client = node.client()?;
    let before = node.process.resident_mib()?;
    let mut times = Vec::with_capacity(TIMES);
    for _ in 0..TIMES {
        let request = ListDocumentsRequest { collection: COLLECTION.to_owned(), ..Default::default() };
        let started = Instant::now();
        let found = client.list_documents(request).await?.into_owned().doc_ids.len();
        times.push(started.elapsed());
        ensure!(found == count, "the node lists {found} of {count} documents");
    }
    let median = Latencies::of(times).percentile(50).value / 1e3;
    report.add(
        Figure::new(format!("list {count} keys"), Quantity::per_second(count as f64 / median))
            .note(format!("memory {:.0} MiB before, {:.0} MiB after", before, node.process.resident_mib()?))
            .budget("≥ 500000/s", |rate, _| rate >= 500_000.0),
    );
    Ok(())
}

/// Measures the snapshot at the start of a subscription: every document with its content.
async fn snapshot(report: &mut Report, node: &Node, count: usize) -> Result<()> {
    let client = node.client()?;
    let before = node.process.resident_mib()?;
    let mut times = Vec::with_capacity(TIMES);
    for _ in 0..TIMES {
        let request = SubscribeRequest { collections: vec![COLLECTION.to_owned()], ..Default::default() };
        let started = Instant::now();
        let mut events = client.subscribe(request).await?;
        for _ in 0..count {
            let next = tokio::time::timeout(TIMEOUT, events.message()).await.context("no event in time")??;
            next.context("the subscription ended")?;
        }
        times.push(started.elapsed());
    }
    let median = Latencies::of(times).percentile(50).value / 1e3;
    report.add(
        Figure::new(format!("snapshot of {count} documents with content"), Quantity::per_second(count as f64 / median))
            .note(format!("memory {:.0} MiB before, {:.0} MiB after", before, node.process.resident_mib()?)),
    );
    Ok(())
}

/// Starts the node [`TIMES`] times on the filled store, and returns the last one.
async fn restart(report: &mut Report, config: &NodeConfig, count: usize) -> Result<Node> {
    let mut starts = Vec::with_capacity(TIMES);
    for _ in 1..TIMES {
        let node = Node::start(config, &[]).await?;
        starts.push(node.startup);
        node.process.stop().await?;
    }
    let node = Node::start(config, &[]).await?;
    starts.push(node.startup);
    let start = Latencies::of(starts).percentile(50);
    report.add(
        Figure::new(format!("start, {count} documents stored"), start)
            .note(format!("median of {TIMES}"))
            .budget("≤ 300 ms", |ms, _| ms <= 300.0),
    );
    node.wait_for_metric(ROWS, count as f64, TIMEOUT).await?;
    let memory = Quantity::mebibytes(node.process.resident_mib()?);
    report.add(
        Figure::new(format!("memory with {count} documents stored, after a start"), memory)
            .budget("≤ 120 MiB", |mib, _| mib <= 120.0),
    );
    Ok(node)
}

/// Edits one document in a hundred while the peer is stopped, then measures its catch-up.
async fn catch_up(
    report: &mut Report,
    a: &Node,
    config_a: &NodeConfig,
    config_b: &NodeConfig,
    count: usize,
) -> Result<()> {
    a.wait_until_metric(CONNECTED, TIMEOUT, |connected| connected < 1.0).await?;
    let edits = (count / 100).max(1);
    let client = a.client()?;
    load::closed_loop(edits, IN_FLIGHT, |n| write(&client, n * 100, CHANGED + n)).await?;
    let before = a.traffic().await?;
    let b = Node::start(config_b, &[config_a]).await?;
    b.wait_for_metric(CONNECTED, 1.0, TIMEOUT).await?;
    let started = Instant::now();
    b.wait_for_metric("peat_node_rows_written_total", edits as f64, TIMEOUT).await?;
    let took = Quantity::millis(millis(started.elapsed()));
    let peer = b.client()?;
    load::closed_loop(edits, IN_FLIGHT, |n| check_document(&peer, n * 100, CHANGED + n)).await?;
    let bytes = Quantity::kibibytes((a.traffic().await? - before) / 1024.0);
    let changes = Quantity::kibibytes((edits * bare_automerge::edit_size()?) as f64 / 1024.0);
    let work = format!("catch-up, {edits} of {count} documents differ");
    report.add(Figure::new(&work, took).budget("≤ 1 s", |ms, _| ms <= 1_000.0));
    report.add(
        Figure::new(format!("{work}, traffic both ways"), bytes)
            .against("the changes", changes)
            .budget("≤ 1.5 × the changes + 64 KiB", |kib, _| kib <= 1.5 * changes.value + 64.0),
    );
    Ok(())
}

async fn write(client: &Client, id: usize, content: usize) -> Result<()> {
    put(client, COLLECTION, &format!("document-{id}"), &document::json(content)).await
}

async fn check_document(client: &Client, id: usize, content: usize) -> Result<()> {
    let collection = COLLECTION.to_owned();
    let doc_id = format!("document-{id}");
    let request = GetDocumentRequest { collection, doc_id, ..Default::default() };
    let found = client
        .get_document(request)
        .await?
        .into_owned()
        .json_data
        .with_context(|| format!("document-{id} is missing"))?;
    let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text);
    ensure!(parse(&found)? == parse(&document::json(content))?, "document-{id} differs from the peer's: {found}");
    Ok(())
}

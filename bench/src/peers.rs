//! Replication of the same documents by two nodes and by other stores.
//!
//! All write to the same disk with their own defaults. A document has arrived when a reader has its content. The notes
//! say what is on disk by then. The peers are called as libraries, and the nodes by their API.

mod programs;

use super::hop::{self, WARM_UP};
use super::latency::Latencies;
use super::node::{Client, Node, NodeConfig, put};
use super::{Figure, Plan, Quantity, Report, document};
use anyhow::{Context as _, Result};
use peat_proto::sidecar::peat::sidecar::v1::SubscribeRequest;
use programs::Peer;
use std::time::{Duration, Instant};

const COLLECTION: &str = "peers";
/// Added to the content of edits, so that it differs from every put.
const EDITED: usize = 1_000_000_000;
/// Every peer completes a burst of this size in seconds, also on a busy machine.
const BURST: usize = 1_000;
/// A step that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The sizes of the workloads.
#[derive(Debug, Clone, Copy)]
struct Workload {
    /// Documents put one at a time, after [`WARM_UP`] others.
    hops: usize,
    /// Documents put as fast as possible.
    burst: usize,
    /// Consecutive edits of one field of one document.
    edits: usize,
}

impl Workload {
    /// The number of documents that a later reader receives.
    fn documents(self) -> usize {
        WARM_UP + self.hops + self.burst
    }
}

/// The results of the workloads.
#[derive(Debug)]
struct Results {
    /// Times from before a put until the reader has the content.
    hops: Latencies,
    /// Time from before the first put until the reader has all contents.
    burst: Duration,
    /// Time from before the first edit until the reader has the last one.
    edits: Duration,
    /// Time from the connection of a new reader until it has all documents.
    first_sync: Duration,
    /// Resident memory of the writer at the end, in MiB, if it has its own process.
    memory: Option<f64>,
}

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    let workload = Workload { hops: plan.sizes.hops / 2, burst: BURST, edits: plan.sizes.edits / 10 };
    let ours = run_nodes(plan, workload).await?;
    for peer in programs::ALL {
        match peer.run(&plan.folder, workload).await {
            Ok(Ok(theirs)) => compare(report, workload, &ours, peer, &theirs),
            Ok(Err(reason)) => report.leave_out(peer.name, reason),
            Err(error) => report.fail(format!("{}: {error:#}", peer.name)),
        }
    }
    Ok(())
}

fn compare(report: &mut Report, workload: Workload, ours: &Results, peer: &Peer, theirs: &Results) {
    let median = |results: &Results| results.hops.percentile(50);
    let rate = |count: usize, took: Duration| Quantity::per_second(count as f64 / took.as_secs_f64());
    let Workload { hops: _, burst, edits } = workload;
    let documents = workload.documents();
    let mut rows = vec![
        ("one hop, put to visible, p50".to_owned(), median(ours), median(theirs)),
        (format!("burst of {burst} new documents, arrived"), rate(burst, ours.burst), rate(burst, theirs.burst)),
        (format!("{edits} edits of one document, arrived"), rate(edits, ours.edits), rate(edits, theirs.edits)),
        (
            format!("first sync of {documents} documents"),
            rate(documents, ours.first_sync),
            rate(documents, theirs.first_sync),
        ),
    ];
    if let (Some(our), Some(their)) = (ours.memory, theirs.memory) {
        rows.push(("memory of the writer".to_owned(), Quantity::mebibytes(our), Quantity::mebibytes(their)));
    }
    for (work, our, their) in rows {
        let note = format!("ours durable; theirs {}", peer.durability);
        report.add(Figure::new(format!("{work}, beside {}", peer.name), our).note(note).against(peer.name, their));
    }
}

/// Runs the workload with two nodes, and a third that starts later.
async fn run_nodes(plan: &Plan, workload: Workload) -> Result<Results> {
    let config = || NodeConfig::new(&plan.node, &plan.folder);
    let config_a = config()?;
    let config_b = config()?;
    let config_c = config()?;
    let a = Node::start(&config_a, &[]).await?;
    let b = Node::start(&config_b, &[&config_a]).await?;
    b.wait_for_metric("peat_node_peers_connected", 1.0, TIMEOUT).await?;
    let from = a.client()?;
    let to = b.client()?;
    let hops = hop::hops(&from, &to, COLLECTION, workload.hops).await?;
    let (_, burst) = hop::burst(&from, &to, "burst", workload.burst).await?;
    let edits =
        tokio::time::timeout(TIMEOUT, edits(&from, &to, workload.edits)).await.context("not all edits arrived")??;
    let c = Node::start(&config_c, &[&config_a]).await?;
    c.wait_for_metric("peat_node_peers_connected", 1.0, TIMEOUT).await?;
    let started = Instant::now();
    c.wait_for_metric("peat_node_rows", workload.documents() as f64, TIMEOUT).await?;
    Ok(Results { hops, burst, edits, first_sync: started.elapsed(), memory: Some(a.process.resident_mib()?) })
}

/// Edits one field of a document that both sides have.
async fn edits(from: &Client, to: &Client, count: usize) -> Result<Duration> {
    let request = SubscribeRequest { collections: vec![COLLECTION.to_owned()], ..Default::default() };
    let mut events = to.subscribe(request).await?;
    let last = format!("\"speed\":{},", EDITED + count);
    let started = Instant::now();
    let write = async {
        for n in 1..=count {
            put(from, COLLECTION, "0", &document::json(EDITED + n)).await?;
        }
        Ok(())
    };
    let arrived = async {
        loop {
            let event = events.message().await?.context("the subscription ended")?.to_owned_message();
            if event.json_data.is_some_and(|json| json.contains(&last)) {
                return Ok::<_, anyhow::Error>(started.elapsed());
            }
        }
    };
    let ((), took) = tokio::try_join!(write, arrived)?;
    Ok(took)
}

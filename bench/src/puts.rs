//! Durable puts, compared with etcd and with the limits of disk and Automerge.
//!
//! Node and etcd get the same values from the same number of callers over the same number of connections, each after a
//! warm-up. At the end, each store must list every acknowledged document.

use super::disk::Write;
use super::etcd::{self, Etcd};
use super::grpc::Connection;
use super::load::{self, ClosedLoop};
use super::node::{Node, NodeConfig};
use super::{Figure, Plan, Quantity, Report, bare_automerge, disk, document};
use anyhow::{Result, ensure};
use buffa::Message as _;
use futures::future::try_join_all;
use peat_proto::sidecar::peat::sidecar::v1::{ListDocumentsRequest, PutDocumentRequest};
use std::time::Duration;

/// Concurrent callers of the second half of the runs.
const MANY: usize = 64;
/// Connections that the callers share, as in etcd's own benchmark.
const CONNECTIONS: usize = 8;
/// The kinds of collections, with one of each: `latest` keeps the last write, `full` merges concurrent ones.
const KINDS: [(&str, &str); 2] = [("latest", "tracks"), ("full", "reports")];

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    if disk::is_memory(&plan.folder)? {
        report.leave_out("the disk", "the folder is in memory, where durable writes cost nothing; set --dir");
    }
    for (place, write) in [("in place", Write::InPlace), ("at the end of a file", Write::Append)] {
        let run = disk::synced_writes(&plan.folder, write)?;
        let work = format!("limit: write 300 bytes {place}, fdatasync");
        report.add(Figure::new(work, Quantity::per_second(run.rate)).note(run.latencies.summary()));
    }
    let commits = Quantity::per_second(bare_automerge::create_documents(plan.sizes.puts)?.rate);
    report.add(Figure::new("limit: Automerge alone, new documents of 8 fields", commits).note("one core"));
    let etcd = Etcd::start_or_leave_out(plan, report).await?;
    let config = NodeConfig::new(&plan.node, &plan.folder)?;
    let node = Node::start(&config, &[]).await?;
    let connection = Connection::open(node.api).await?;
    let status = async |_| connection.call("/peat.sidecar.v1.PeatSidecar/GetStatus", &[]).await.map(drop);
    let empty = load::closed_loop(measured(1, plan.sizes.puts), 1, status).await?;
    report.add(Figure::new("limit: a call without the store (GetStatus), p50", empty.latencies.percentile(50)));
    let sync = disk::sync_time(&plan.folder)?;
    for in_flight in [1, MANY] {
        let etcd_run = match &etcd {
            Some(etcd) => Some(etcd_puts(etcd, in_flight, plan.sizes.puts).await?),
            None => None,
        };
        if let Some(run) = &etcd_run {
            let work = format!("peer: etcd put, {in_flight} in flight");
            report.add(Figure::new(work, Quantity::per_second(run.calls.rate)).note(run.note()));
        }
        for (kind, collection) in KINDS {
            let run = node_puts(&node, collection, in_flight, plan.sizes.puts).await?;
            add_node_figures(report, kind, in_flight, &run, etcd_run.as_ref(), sync);
        }
    }
    for (_, collection) in KINDS {
        check_document_count(&node, collection, total(plan.sizes.puts)).await?;
    }
    let mut memory =
        Figure::new("memory of the node after its puts", Quantity::mebibytes(node.process.resident_mib()?))
            .note(format!("{} documents", 2 * total(plan.sizes.puts)));
    if let Some(etcd) = &etcd {
        let keys = etcd::count(etcd.port).await?;
        ensure!(usize::try_from(keys)? == total(plan.sizes.puts), "etcd has {keys} keys");
        memory = memory.against(format!("etcd with {keys} keys,"), Quantity::mebibytes(etcd.process.resident_mib()?));
    }
    report.add(memory);
    Ok(())
}

/// The number of measured puts, smaller for a single caller.
fn measured(in_flight: usize, puts: usize) -> usize {
    if in_flight == 1 { puts / 5 } else { puts }
}

/// The number of puts before `count` measured ones.
fn warm_up(count: usize) -> usize {
    count / 10
}

/// The number of documents in a collection after all runs.
fn total(puts: usize) -> usize {
    [1, MANY].map(|in_flight| measured(in_flight, puts)).iter().map(|count| count + warm_up(*count)).sum()
}

/// The result of the measured puts.
struct Run {
    calls: ClosedLoop,
    /// Processor time of the server per put.
    processor: Duration,
}

impl Run {
    fn note(&self) -> String {
        format!("{}, {} µs of processor each", self.calls.latencies.summary(), self.processor.as_micros())
    }

    /// Measures `put`, which gets a unique key and the number of the document.
    async fn measure(
        in_flight: usize,
        puts: usize,
        processor_time: impl Fn() -> Result<Duration>,
        put: impl AsyncFn(String, usize) -> Result<()>,
    ) -> Result<Self> {
        let count = measured(in_flight, puts);
        load::closed_loop(warm_up(count), in_flight, |n| put(format!("warm-{in_flight}-{n}"), n)).await?;
        let before = processor_time()?;
        let calls = load::closed_loop(count, in_flight, |n| put(format!("put-{in_flight}-{n}"), n)).await?;
        Ok(Self { calls, processor: (processor_time()? - before) / u32::try_from(count)? })
    }
}

async fn connect(port: u16, in_flight: usize) -> Result<Vec<Connection>> {
    try_join_all((0..in_flight.min(CONNECTIONS)).map(|_| Connection::open(port))).await
}

async fn node_puts(node: &Node, collection: &str, in_flight: usize, puts: usize) -> Result<Run> {
    let connections = connect(node.api, in_flight).await?;
    let put = async |doc_id: String, n: usize| {
        let collection = collection.to_owned();
        let json_data = document::json(n);
        let request = PutDocumentRequest { collection, doc_id, json_data, ..Default::default() }.encode_to_vec();
        connections[n % connections.len()].call("/peat.sidecar.v1.PeatSidecar/PutDocument", &request).await.map(drop)
    };
    Run::measure(in_flight, puts, || node.process.processor_time(), put).await
}

async fn etcd_puts(etcd: &Etcd, in_flight: usize, puts: usize) -> Result<Run> {
    let connections = connect(etcd.port, in_flight).await?;
    let put =
        async |key: String, n: usize| etcd::put(&connections[n % connections.len()], key, document::json(n)).await;
    Run::measure(in_flight, puts, || etcd.process.processor_time(), put).await
}

fn add_node_figures(report: &mut Report, kind: &str, in_flight: usize, run: &Run, etcd: Option<&Run>, sync: Quantity) {
    let work = format!("durable put, {kind}, {in_flight} in flight");
    let rate = Figure::new(&work, Quantity::per_second(run.calls.rate)).note(run.note());
    let factor = if in_flight == MANY { 1.5 } else { 1.0 };
    report.add(match etcd {
        Some(etcd) => rate
            .against("etcd", Quantity::per_second(etcd.calls.rate))
            .budget(format!("≥ {factor} × etcd"), |_, ratio| ratio >= factor),
        None => rate,
    });
    if in_flight == 1 {
        let median = Figure::new(format!("{work}, p50"), run.calls.latencies.percentile(50));
        report.add(median.against("fdatasync", sync).budget("≤ 2.5 × fdatasync", |_, ratio| ratio <= 2.5));
    }
}

/// Fails unless the node lists exactly as many documents as it acknowledged.
async fn check_document_count(node: &Node, collection: &str, count: usize) -> Result<()> {
    let request = ListDocumentsRequest { collection: collection.to_owned(), ..Default::default() };
    let found = node.client()?.list_documents(request).await?.into_owned().doc_ids.len();
    ensure!(found == count, "the node acknowledged {count} documents of {collection} and lists {found}");
    Ok(())
}

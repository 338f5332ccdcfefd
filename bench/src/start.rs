//! Startup time of a node with an empty store, and its idle memory, compared with etcd.

use super::etcd::Etcd;
use super::latency::{Latencies, millis};
use super::node::{Node, NodeConfig};
use super::{Figure, Plan, Quantity, Report};
use anyhow::Result;
use std::time::Duration;

/// The figure is the median of this many starts.
const STARTS: usize = 7;
/// Delay between the start of a process and the reading of its memory.
const SETTLE: Duration = Duration::from_secs(2);

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    let mut starts = Vec::with_capacity(STARTS);
    for _ in 0..STARTS {
        let config = NodeConfig::new(&plan.node, &plan.folder)?;
        starts.push(Node::start(&config, &[]).await?.startup);
    }
    let starts = Latencies::of(starts);
    let config = NodeConfig::new(&plan.node, &plan.folder)?;
    let node = Node::start(&config, &[]).await?;
    let etcd = Etcd::start_or_leave_out(plan, report).await?;
    tokio::time::sleep(SETTLE).await;
    let mut start = Figure::new("start, empty store", starts.percentile(50)).note(format!("median of {STARTS}"));
    let mut memory = Figure::new("memory of a node, idle", Quantity::mebibytes(node.process.resident_mib()?));
    if let Some(etcd) = &etcd {
        start = start.against("etcd", Quantity::millis(millis(etcd.startup)));
        memory = memory.against("etcd", Quantity::mebibytes(etcd.process.resident_mib()?));
    }
    report.add(start.budget("≤ 50 ms", |ms, _| ms <= 50.0));
    report.add(memory.budget("≤ 25 MiB", |mib, _| mib <= 25.0));
    let own = Figure::new("memory of a node, idle, without its program", Quantity::mebibytes(node.process.own_mib()?));
    report.add(own.budget("≤ 4 MiB", |mib, _| mib <= 4.0));
    Ok(())
}

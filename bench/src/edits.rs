//! Repeated edits of one document: does an edit cost more as the history grows?

use super::latency::millis;
use super::node::{Node, NodeConfig, put};
use super::{Figure, Plan, Quantity, Report, bare_automerge, document};
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};

/// A figure is the median of this many edits around the given one.
const WINDOW: usize = 200;

pub(super) async fn measure(plan: &Plan, report: &mut Report) -> Result<()> {
    let last = plan.sizes.edits;
    let first = last / 10;
    ensure!(first >= WINDOW / 2, "--edits must be at least {}", WINDOW * 5);
    let bare = bare_automerge::edits(last + WINDOW / 2)?;
    report.add(growth("limit: edit by Automerge alone", &bare, first, last));
    let config = NodeConfig::new(&plan.node, &plan.folder)?;
    let node = Node::start(&config, &[]).await?;
    let client = node.client()?;
    let mut times = Vec::with_capacity(last + WINDOW / 2);
    for n in 0..last + WINDOW / 2 {
        let json = document::json(n);
        let started = Instant::now();
        put(&client, "reports", "one", &json).await?;
        times.push(started.elapsed());
    }
    report.add(
        growth("durable edit of one field, full", &times, first, last)
            .budget(format!("≤ 1.5 × the {first}th"), |_, ratio| ratio <= 1.5),
    );
    let resident = Quantity::mebibytes(node.process.resident_mib()?);
    report.add(Figure::new(format!("memory of the node after {last} edits of one document"), resident));
    Ok(())
}

fn growth(work: &str, times: &[Duration], first: usize, last: usize) -> Figure {
    let early = median_around(times, first);
    let late = median_around(times, last);
    Figure::new(format!("{work}, the {last}th"), late).against(format!("the {first}th"), early)
}

fn median_around(times: &[Duration], at: usize) -> Quantity {
    let mut window = times[at - WINDOW / 2..at + WINDOW / 2].to_vec();
    window.sort_unstable();
    Quantity::millis(millis(window[WINDOW / 2]))
}

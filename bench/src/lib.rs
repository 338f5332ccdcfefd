//! Benchmarks of real processes. Each figure is compared with a peer or a bare limit that the same run measured.
//!
//! Machines are noisy, so compare ratios, not figures. Each group has a file with a `measure` function. The other files
//! hold the measured processes ([`node`], [`etcd`], [`operator`]), the limits ([`disk`], [`bare_automerge`], [`quic`])
//! and the load generators ([`load`]).

mod agent;
mod bare_automerge;
mod disk;
mod document;
mod edits;
mod etcd;
mod figure;
mod fleet;
mod grpc;
mod hop;
mod large;
mod latency;
mod load;
mod members;
mod node;
mod operator;
mod parts;
mod peers;
mod plan;
mod pods;
mod process;
mod puts;
mod queries;
mod quic;
mod report;
mod scale;
mod start;
mod versions;
mod volume;
mod webhook;

pub use plan::{Group, Plan, Sizes};
pub use report::{LeftOut, Machine, Report};

use figure::{Figure, Quantity};
use std::time::Instant;

use anyhow::Result;
use peat_cluster::Unsupported;
use peat_cluster::binaries::{Binaries, Binary, BinaryCache};

/// Measures `groups` one after the other. A failed group is reported, and the next one runs.
pub async fn run(plan: &Plan, groups: &[Group], report: &mut Report) {
    for (index, &group) in groups.iter().enumerate() {
        eprintln!("[{}/{}] {group}: {}", index + 1, groups.len(), group.purpose());
        let started = Instant::now();
        report.start_group(group);
        let measured = match group {
            Group::Start => start::measure(plan, report).await,
            Group::Puts => puts::measure(plan, report).await,
            Group::Hop => hop::measure(plan, report).await,
            Group::Large => large::measure(plan, report).await,
            Group::Edits => edits::measure(plan, report).await,
            Group::Volume => volume::measure(plan, report).await,
            Group::Parts => parts::measure(plan, report).await,
            Group::Peers => peers::measure(plan, report).await,
            Group::Webhook => webhook::measure(plan, report).await,
            Group::Scale => scale::measure(plan, report).await,
            Group::Fleet => fleet::measure(plan, report).await,
            Group::Agent => agent::measure(plan, report).await,
            Group::Pods => pods::measure(plan, report).await,
        };
        if let Err(error) = measured {
            report.fail(format!("{error:#}"));
        }
        eprintln!("      {group} took {:.0} s", started.elapsed().as_secs_f64());
    }
}

/// Finds or builds Kubernetes binaries. Without a Go toolchain, `what` is left out of the report.
async fn ensure_binaries(
    report: &mut Report,
    what: &str,
    cache: BinaryCache,
    wanted: &[Binary],
) -> Result<Option<Binaries>> {
    match cache.ensure(wanted).await {
        Ok(binaries) => Ok(Some(binaries)),
        Err(error) => {
            report.leave_out(what, error.downcast::<Unsupported>()?.to_string());
            Ok(None)
        }
    }
}

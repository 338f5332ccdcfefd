//! `cargo xtask bench`: runs the benchmarks and prints one table. It fails if a measurement fails, not on a missed budget.
#![allow(clippy::print_stdout, reason = "the report goes to standard output")]

use anyhow::{Context as _, Result, ensure};
use clap::{Parser, ValueEnum as _};
use peat_bench::{Group, Machine, Plan, Report, Sizes, run};
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  cargo xtask bench                                   # everything, about an hour
  cargo xtask bench --quick                           # smaller, without real pods and containers
  cargo xtask bench --only puts --puts 50000
  cargo xtask bench --only volume --documents 10000
  cargo xtask bench --only scale --members 2000,10000
  cargo xtask bench --only fleet --fleet 500,5000
  cargo xtask bench --only peers                      # the first run installs automerge-repo and compiles iroh-docs
  cargo xtask bench limits keys files                 # large nodes under a memory limit; it has its own --help
  cargo xtask bench --json figures.json               # also as JSON; without this flag in target/bench.json

Puts run with 1 and with 64 concurrent callers; the 64 share 8 connections, for Peat and for etcd. Documents have 8
fields, about 190 bytes. A row shows the figure, the peer or limit that the same run measured, their ratio, and the
budget of the design. Machines are noisy: compare ratios, not figures, and check the load in the first line.";

/// Measures Peat, its peers and the limits of this machine.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask bench", bin_name = "cargo xtask bench", after_help = EXAMPLES, max_term_width = 120)]
struct Args {
    /// Measure only this group; repeat the flag or separate groups by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Group>,
    /// Use smaller sizes, and leave out real pods and the workload agent
    #[arg(long)]
    quick: bool,
    /// Puts at 64 in flight; a fifth of this at 1 [default: 10000, quick 2000]
    #[arg(long)]
    puts: Option<usize>,
    /// Single hops per kind of document [default: 1000, quick 200]
    #[arg(long)]
    hops: Option<usize>,
    /// Documents of each burst [default: 2000,10000, quick 2000]
    #[arg(long, value_delimiter = ',', value_name = "COUNT")]
    burst: Vec<usize>,
    /// Edits of one document, at least 1000 [default: 10000, quick 2000]
    #[arg(long)]
    edits: Option<usize>,
    /// Documents of the group `volume` [default: 100000, quick 10000]
    #[arg(long)]
    documents: Option<usize>,
    /// Duration of the admission reviews in seconds [default: 20, quick 5]
    #[arg(long)]
    review_seconds: Option<u32>,
    /// Members of each mesh of the group `scale` [default: 2000, quick 200]
    #[arg(long, value_delimiter = ',', value_name = "COUNT")]
    members: Vec<usize>,
    /// Sites of each hub of the group `fleet` [default: 500,5000, quick 20]
    #[arg(long, value_delimiter = ',', value_name = "COUNT")]
    fleet: Vec<usize>,
    /// Seconds for which each such hub is measured. The status of a site is written every 600 [default: 600, quick 60]
    #[arg(long)]
    fleet_seconds: Option<u64>,
    /// Pods that are timed, one after the other [default: 3]
    #[arg(long)]
    pods: Option<usize>,
    /// Folder for stores, on the disk to measure [default: the folder of this program]
    #[arg(long, value_name = "FOLDER")]
    dir: Option<PathBuf>,
    /// Folder of peat-node, peat-operator and peat-agent [default: the folder of this program]
    #[arg(long, value_name = "FOLDER")]
    binaries: Option<PathBuf>,
    /// Folder of the images for real pods [default: ../images from the binaries]
    #[arg(long, value_name = "FOLDER")]
    images: Option<PathBuf>,
    /// File to write the report to, as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

// One thread leaves the other cores to the servers, and adds no switch between threads to a latency.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args = Args::parse();
    let plan = plan(&args)?;
    let groups = groups(&args.only);
    let stores = tempfile::Builder::new().prefix("bench-").tempdir_in(&plan.folder)?;
    let plan = Plan { folder: stores.path().to_owned(), ..plan };
    let mut report = Report::new(Machine::current()?, plan.sizes.clone());
    tokio::select! {
        () = run(&plan, &groups, &mut report) => {}
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.context("listen for interrupts")?;
            eprintln!("interrupted; `cargo xtask cluster down --name bench` removes the cluster of the group `pods`");
        }
    }
    println!("{report}");
    if let Some(path) = &args.json {
        write(path, &report)?;
    }
    ensure!(report.failed.is_empty(), "{} groups failed", report.failed.len());
    Ok(())
}

fn plan(args: &Args) -> Result<Plan> {
    let Args { quick, puts, hops, burst, edits, documents, review_seconds, pods, dir, binaries, images, .. } = args;
    let default = |full, small| default_size(*quick, full, small);
    let default_bursts = &[2_000, 10_000][..default(2, 1)];
    let bursts = if burst.is_empty() { default_bursts.to_vec() } else { burst.clone() };
    let sizes = Sizes {
        puts: puts.unwrap_or_else(|| default(10_000, 2_000)),
        hops: hops.unwrap_or_else(|| default(1_000, 200)),
        bursts,
        edits: edits.unwrap_or_else(|| default(10_000, 2_000)),
        documents: documents.unwrap_or_else(|| default(100_000, 10_000)),
        sites: default(5_000, 200),
        tablets: default(250, 20),
        review_seconds: review_seconds.unwrap_or(if *quick { 5 } else { 20 }),
        members: if args.members.is_empty() { vec![default(2_000, 200)] } else { args.members.clone() },
        fleets: match &args.fleet[..] {
            [] if *quick => vec![20],
            [] => vec![500, 5_000],
            given => given.to_vec(),
        },
        fleet_seconds: args.fleet_seconds.unwrap_or(if *quick { 60 } else { 600 }),
        pods: pods.unwrap_or(3),
    };
    let program_folder = std::env::current_exe()?.parent().context("find the folder of this program")?.to_owned();
    let binaries = binaries.clone().unwrap_or_else(|| program_folder.clone());
    let folder = dir.clone().unwrap_or(program_folder);
    std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    let images = images.clone().unwrap_or_else(|| binaries.join("../images"));
    let program = |name: &str| {
        let path = binaries.join(name);
        ensure!(path.exists(), "no {name} in {}: build it with `cargo build --workspace --bins`", binaries.display());
        Ok(path)
    };
    let node = program("peat-node")?;
    let operator = program("peat-operator")?;
    Ok(Plan { node, operator, images, folder, sizes, quick: *quick })
}

/// The size that applies without a flag: `--quick` takes the small one.
const fn default_size(is_quick: bool, full: usize, small: usize) -> usize {
    if is_quick { small } else { full }
}

fn groups(only: &[Group]) -> Vec<Group> {
    Group::value_variants().iter().copied().filter(|group| only.is_empty() || only.contains(group)).collect()
}

fn write(path: &Path, report: &Report) -> Result<()> {
    std::fs::write(path, serde_json::to_vec_pretty(report)?).with_context(|| format!("write {}", path.display()))
}

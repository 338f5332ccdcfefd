//! `cargo xtask`: a command for each developer job.

mod bench;
mod cargo;
mod cgroup2;
mod cluster;
mod demo;
mod dependencies;
mod generate;
mod image;
mod imports;
mod policy;
mod release;
mod scripts;
mod sim;
mod soak;
mod sources;
mod statements;
mod test;
mod tools;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Parser, Subcommand};

/// Developer jobs of Peat for Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Args {
    #[command(subcommand)]
    job: Job,
}

#[derive(Debug, Subcommand)]
enum Job {
    /// Starts or stops a Kubernetes cluster on this machine, or shows its status.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Runs every check and test that this machine can run, and prints a summary.
    Test(test::Args),
    /// Runs sidecar injection and the agent on cgroup v2, in a virtual machine; needs root.
    Cgroup2,
    /// Starts a local cluster with the chart, a mesh and pods that exchange documents; the cluster keeps running.
    Demo,
    /// Removes the cluster of the demo.
    DemoDown,
    /// Builds both images without a container engine.
    Image(image::Args),
    /// Writes everything that users install into one folder: images, charts, manifests, archives and packages.
    Release(release::Args),
    /// Pushes the images and charts of a release to their registry.
    Publish(release::PublishArgs),
    /// Writes the generated files: custom resource definitions and docs/reference.
    Generate {
        /// Write nothing; fail if a file is out of date.
        #[arg(long)]
        check: bool,
    },
    /// Fails if sibling modules import each other in a circle.
    Imports,
    /// Fails if a source packs several steps into one statement.
    Statements,
    /// Checks dependencies against deny.toml, and lock files.
    Policy,
    /// Checks dependencies against the advisories of RustSec, which it downloads.
    Advisories,
    /// Runs the linters and type checkers of Python, JavaScript, TypeScript, Go, shell and workflows.
    Scripts,
    /// Installs the tools of the tests that take minutes.
    Tools(tools::Args),
    /// Simulates meshes of many nodes under faults.
    Sim(sim::Args),
    /// Runs nodes under mixed load and fails if memory, disk or open files grow.
    Soak(soak::Args),
    /// Measures the node and the operator, next to the limits of this machine.
    Bench(bench::Args),
}

#[tokio::main]
async fn main() -> Result<()> {
    match Args::parse().job {
        Job::Cluster(command) => cluster::run(command).await,
        Job::Test(args) => test::run(args).await,
        Job::Cgroup2 => cgroup2::run().await,
        Job::Demo => demo::run().await,
        Job::DemoDown => demo::down().await,
        Job::Image(args) => image::run(args).await,
        Job::Release(args) => release::run(args).await,
        Job::Publish(args) => release::publish(args).await,
        Job::Generate { check } => generate::run(check).await,
        Job::Imports => imports::run(),
        Job::Statements => statements::run(),
        Job::Policy => policy::run().await,
        Job::Advisories => policy::advisories().await,
        Job::Scripts => scripts::run().await,
        Job::Tools(args) => tools::run(args).await,
        Job::Sim(args) => sim::run(args).await,
        Job::Soak(args) => soak::run(args).await,
        Job::Bench(args) => bench::run(args).await,
    }
}

/// The root of the work tree from which this program was built.
fn root() -> Result<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("find the root of the work tree")?;
    Ok(root.to_owned())
}

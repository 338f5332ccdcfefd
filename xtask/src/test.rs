//! `cargo xtask test`: every check and test that this machine can run, with one summary.
//!
//! Each stage has a log in `target/test-logs`. What this machine cannot run is listed as skipped and never counted as
//! passed; with `CI=true` it fails.

mod logs;
mod pods;
mod programs;
mod results;
mod stage;
mod summary;

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{
    apt,
    binaries::{Binary, BinaryCache},
    docker,
    packages::RELAY,
};
use tokio::{process::Command, sync::OnceCell};

pub(crate) use self::pods::{is_kind, require_local_cluster};
use self::{
    logs::Logs,
    programs::{Env, Programs},
    results::Results,
    stage::{LONG, PREPARATION, SUITES, Stage},
    summary::{Report, Summary},
};

/// Which tests to run.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Run this stage only; may be given more than once.
    #[arg(long, value_enum)]
    only: Vec<Stage>,
    /// Run only tests whose name contains this text, also long ones.
    #[arg(long)]
    filter: Option<String>,
    /// Run the long tests and stages too, which `make test` leaves to `make test-long`.
    #[arg(long)]
    long: bool,
}

/// Runs the stages, prints the summary, and exits with code 1 if a stage failed.
pub(crate) async fn run(args: Args) -> Result<()> {
    let logs = Logs::new(crate::root()?.join("target/test-logs")).context("create the folder of the logs")?;
    let runner = Runner { args, logs, built: OnceCell::new(), start: Instant::now() };
    let [a, b, c] = PREPARATION.map(|lane| runner.lane(lane));
    let preparation = <[_; 3]>::from(tokio::join!(a, b, c));
    let [a, b, c, d] = SUITES.map(|lane| runner.lane(lane));
    let suites = <[_; 4]>::from(tokio::join!(a, b, c, d));
    let mut reports: Vec<Report> = preparation.into_iter().chain(suites).flatten().collect();
    reports.sort_by_key(|report| report.stage);
    if let Some((_, programs)) = runner.built.get() {
        // Only now does a test have the machine to itself.
        for report in reports.iter_mut().filter(|report| !pods::has_cluster(report.stage)) {
            programs.retry(report.stage, &mut report.results, &[], &runner.logs).await?;
        }
    }
    let summary = Summary(reports);
    summary.print().context("print the summary")?;
    if summary.has_failed() {
        std::process::exit(1);
    }
    ensure!(!summary.is_empty(), "--filter selects no test");
    Ok(())
}

/// What the stages share.
struct Runner {
    args: Args,
    logs: Logs,
    /// The result of the build, and the test programs.
    built: OnceCell<(Results, Programs)>,
    start: Instant,
}

impl Runner {
    /// Runs the selected ones of `stages`, one after the other.
    async fn lane(&self, stages: &[Stage]) -> Vec<Report> {
        let mut reports = Vec::new();
        let Args { only, long, .. } = &self.args;
        let is_default = |stage: &Stage| only.is_empty() && (*long || !LONG.contains(stage));
        for &stage in stages.iter().filter(|stage| only.contains(stage) || is_default(stage)) {
            self.progress(&format!("{stage:<14} {}", stage.purpose()));
            let start = Instant::now();
            let results = Results::of_stage(stage, self.run(stage).await);
            let report = Report { stage, duration: start.elapsed(), results, log: self.logs.path(stage) };
            self.progress(&report.line());
            reports.push(report);
        }
        reports
    }

    fn progress(&self, line: &str) {
        let seconds = self.start.elapsed().as_secs();
        eprintln!("{:02}:{:02} {line}", seconds / 60, seconds % 60);
    }

    async fn run(&self, stage: Stage) -> Result<Results> {
        match stage {
            Stage::Format => {
                let mut format = crate::cargo::command();
                format.args(["fmt", "--all", "--check", "--", "--color=never"]);
                self.check(stage, format.into()).await
            }
            Stage::Imports | Stage::Policy | Stage::Scripts => {
                // The job of this program that has the name of the stage, so that its output becomes the log.
                let mut job = Command::new(std::env::current_exe().context("find this program")?);
                job.arg(stage.to_string());
                self.check(stage, job).await
            }
            Stage::Lints => {
                let mut clippy = crate::cargo::workspace("clippy")?;
                // With --keep-going, one run shows the warnings of every crate.
                clippy.args(["--all-targets", "--keep-going", "--", "-D", "warnings"]);
                self.check(stage, clippy).await
            }
            Stage::Rustdoc => {
                let mut doc = crate::cargo::workspace("doc")?;
                doc.args(["--no-deps", "--document-private-items", "--keep-going"]);
                doc.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links");
                self.check(stage, doc).await
            }
            Stage::Tools => install_tools().await.map(|()| Results { passed: 1, ..Results::default() }),
            Stage::Build => Ok(self.build().await?.0.clone()),
            Stage::Documentation => {
                let output = self.logs.run(stage, crate::cargo::test(&["--doc", "--no-fail-fast"])?).await?;
                Ok(Results::of_tests("doc", &output))
            }
            Stage::Generated | Stage::Unit | Stage::Simulator | Stage::Nodes | Stage::Workloads => {
                self.run_programs(stage, &[]).await
            }
            Stage::ControlPlane | Stage::Chart => {
                BinaryCache::from_env()?.ensure(&[Binary::CONTROL_PLANE, &[Binary::Helm]].concat()).await?;
                if pods::is_kind() {
                    return pods::run_without_pods(self, stage).await;
                }
                self.run_programs(stage, &[]).await
            }
            Stage::LocalClusters => {
                require_local_cluster()?;
                self.run_programs(stage, &[]).await
            }
            Stage::Pods => pods::run(self).await,
        }
    }

    /// Runs a check that passes or fails as a whole.
    async fn check(&self, stage: Stage, mut command: Command) -> Result<Results> {
        command.current_dir(crate::root()?);
        Ok(Results::of_check(stage, &self.logs.run(stage, command).await?))
    }

    /// Builds the test programs and the binaries that they start, unless that was done.
    async fn build(&self) -> Result<&(Results, Programs)> {
        self.built.get_or_try_init(|| Programs::build(&self.logs)).await
    }

    async fn programs(&self) -> Result<&Programs> {
        Ok(&self.build().await?.1)
    }

    async fn run_programs(&self, stage: Stage, env: Env<'_>) -> Result<Results> {
        let filter = self.args.filter.as_deref().or_else(|| self.args.long.then_some(""));
        self.programs().await?.run(stage, filter, env, &self.logs).await
    }
}

/// Installs, during the build, the tools that take minutes. Tests would install them too, and wait meanwhile.
async fn install_tools() -> Result<()> {
    let kubernetes = async { BinaryCache::from_env()?.ensure(Binary::NODE).await.map(drop) };
    let packages = async { apt::install_missing(|_| true).await.and(docker::path().await) };
    let (packages, kubernetes, relay) = tokio::join!(packages, kubernetes, RELAY.ensure());
    packages.and(relay).and(kubernetes)
}

#[cfg(test)]
mod tests {
    #[test]
    fn all_missing_prerequisites_are_named_at_once() {
        for job in ["demo", "test"] {
            let mut shell = std::process::Command::new("/bin/sh");
            shell.args(["-c", include_str!("prerequisites.sh"), "sh", job]).env("PATH", "/none");
            let output = shell.output().unwrap();
            let text = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success(), "{text}");
            assert!(["Rust", "C compiler", "Go 1.26"].iter().all(|name| text.contains(name)), "{text}");
        }
    }
}

//! `cargo xtask test`: every check and test that this machine can run, with one summary.
//!
//! Each stage has a log below `target/test-logs`. What this machine cannot run is listed as skipped and never counted as
//! passed; with `CI=true` it fails.

mod clusters;
mod logs;
mod outcome;
mod process;
mod programs;
mod results;
mod schedule;
mod stage;
mod summary;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use tokio::{process::Command, sync::OnceCell};

pub(crate) use self::clusters::{is_kind, require_local_cluster};
use self::{
    logs::Logs,
    programs::Programs,
    results::Results,
    schedule::{Scheduler, Suite},
    stage::{PHASES, Stage},
    summary::{Report, Summary},
};

/// How long a test of `make test` may run: many times the slowest, and short enough that CI can still name it.
const TEST_TIMEOUT: Duration = Duration::from_secs(20 * 60);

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

impl Args {
    fn selects(&self, stage: Stage) -> bool {
        if !self.only.is_empty() {
            return self.only.contains(&stage);
        }
        if self.filter.is_some() {
            return stage.has_tests();
        }
        self.long || !stage.is_long()
    }

    fn has_long_tests(&self) -> bool {
        self.long || self.filter.is_some()
    }
}

/// Runs the stages, prints the summary, and exits with code 1 if a stage failed.
pub(crate) async fn run(args: Args) -> Result<()> {
    let logs = Logs::new(&crate::root()?.join("target/test-logs")).context("create the folder of the logs")?;
    eprintln!("The logs of this run are in {}.", logs.folder().display());
    let scheduler = Scheduler::new(if args.has_long_tests() { logs::TIMEOUT } else { TEST_TIMEOUT });
    let runner = Runner { args, logs, scheduler, built: OnceCell::new(), start: Instant::now() };
    let mut reports: Vec<Report> = Vec::new();
    for lanes in PHASES {
        reports.extend(join_all(lanes.iter().map(|lane| runner.lane(lane))).await.into_iter().flatten());
    }
    reports.sort_by_key(|report| report.stage);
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
    scheduler: Scheduler,
    /// The result of the build, and the test programs.
    built: OnceCell<(Results, Programs)>,
    start: Instant,
}

impl Runner {
    /// Runs the selected ones of `stages`, one after the other.
    async fn lane(&self, stages: &[Stage]) -> Vec<Report> {
        let mut reports = Vec::new();
        for &stage in stages.iter().filter(|stage| self.args.selects(**stage)) {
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
            Stage::Imports | Stage::Statements | Stage::Policy | Stage::Scripts | Stage::Tools => {
                // The job of this program that has the name of the stage, so that its output becomes the log.
                let mut job = Command::new(std::env::current_exe().context("find this program")?);
                job.arg(stage.to_string());
                if stage == Stage::Tools && self.args.long {
                    job.arg("--long");
                }
                self.check(stage, job).await
            }
            Stage::Lints => self.check(stage, crate::cargo::clippy()?).await,
            Stage::Rustdoc => {
                let mut doc = crate::cargo::workspace("doc")?;
                doc.args(["--no-deps", "--document-private-items", "--keep-going"]);
                doc.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links");
                self.check(stage, doc).await
            }
            Stage::Documentation => self.check(stage, crate::cargo::test(&["--doc", "--no-fail-fast"])?).await,
            Stage::Build => Ok(self.build().await?.0.clone()),
            Stage::Generated
            | Stage::Unit
            | Stage::Simulator
            | Stage::Nodes
            | Stage::Workloads
            | Stage::ControlPlane
            | Stage::Chart
            | Stage::LocalClusters
            | Stage::Pods => self.test(stage).await,
        }
    }

    /// Runs a check that passes or fails as a whole.
    async fn check(&self, stage: Stage, mut command: Command) -> Result<Results> {
        command.current_dir(crate::root()?);
        Ok(Results::of_check(stage, &self.logs.run_check(stage, &command).await?))
    }

    /// Builds the test programs and the binaries that they start, unless that was done.
    async fn build(&self) -> Result<&(Results, Programs)> {
        self.built.get_or_try_init(|| Programs::build(&self.logs)).await
    }

    /// Runs the selected tests of `stage`, with the cluster that they need.
    async fn test(&self, stage: Stage) -> Result<Results> {
        let (_, programs) = self.build().await?;
        let mut tests = programs.tests(stage, &self.logs).await?;
        if let Some(text) = &self.args.filter {
            tests.retain(|test| test.name().contains(text));
        }
        let all = tests.len();
        tests.retain(|test| !test.is_long || self.args.has_long_tests());
        let long = all - tests.len();

        let suite = Suite { stage, tests, scheduler: &self.scheduler, logs: &self.logs };
        let mut results = if suite.tests.is_empty() { Results::default() } else { clusters::run(&suite).await? };
        if long > 0 {
            results.skipped.push(format!("{long} of its tests are long: `--long` runs them"));
        }
        Ok(results)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn nightly_runs_each_part_of_the_long_tests() {
        let (_, parts) = include_str!("../../Makefile").split_once("\nLONG = ").unwrap();
        let (parts, _) = parts.split_once("\n.PHONY").unwrap();
        let parts: Vec<&str> = parts.split_whitespace().filter(|word| *word != "\\").collect();
        let nightly = include_str!("../../.github/workflows/nightly.yml");
        let jobs = nightly.lines().filter_map(|line| line.trim().strip_prefix("- "));
        assert_eq!(jobs.filter(|job| job.starts_with("test-")).collect::<Vec<_>>(), parts);
    }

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

    #[test]
    fn machine_that_cannot_run_the_demo_is_told_what_to_type() {
        use std::os::unix::fs::PermissionsExt as _;
        // Each program is a script of one line. An empty one removes it.
        let check = |programs: &[(&str, &str)], sudo_user: &str| {
            let folder = tempfile::tempdir().unwrap();
            let usual =
                [("uname", "echo Linux"), ("id", "echo 1000"), ("rustc", "echo rustc 1.95.0"), ("go", "echo go1.26")];
            let tools = [
                ("cargo", ":"),
                ("cc", ":"),
                ("bash", ":"),
                ("docker", ":"),
                ("sed", r#"PATH=/usr/bin:/bin sed "$@""#),
            ];
            let all: std::collections::BTreeMap<_, _> = usual.iter().chain(&tools).chain(programs).copied().collect();
            for (name, line) in all.into_iter().filter(|(_, line)| !line.is_empty()) {
                std::fs::write(folder.path().join(name), format!("#!/bin/sh\n{line}\n")).unwrap();
                std::fs::set_permissions(folder.path().join(name), std::fs::Permissions::from_mode(0o755)).unwrap();
            }
            let mut shell = std::process::Command::new("/bin/sh");
            shell.args(["xtask/src/prerequisites.sh", "demo"]).current_dir(crate::root().unwrap()).env_clear();
            let output = shell.env("PATH", folder.path()).env("SUDO_USER", sudo_user).output().unwrap();
            assert_eq!(output.status.success(), output.stderr.is_empty(), "{output:?}");
            String::from_utf8(output.stderr).unwrap()
        };
        assert_eq!(check(&[], ""), "");
        assert!(check(&[("uname", "echo Darwin")], "").contains("needs Linux"));
        assert!(check(&[("rustc", "echo rustc 1.75.0")], "").contains("`rustc` is 1.75"));
        assert!(check(&[("cargo", "")], "mate").contains(r#"sudo env "PATH=$PATH""#));
        let firewalld = [("id", "echo 0"), ("firewall-cmd", r#"[ "$1" = --state ]"#)];
        assert!(check(&firewalld, "").contains("--zone=trusted --add-source=10.211.0.0/16"));
        assert_eq!(check(&[("id", "echo 0"), ("firewall-cmd", ":")], ""), "");
    }
}

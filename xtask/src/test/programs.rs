//! Builds every test program of the workspace once, and runs those of a stage.

use std::{path::PathBuf, time::Duration};

use anyhow::{Result, ensure};
use serde::Deserialize;
use tokio::process::Command;

use super::{
    logs::{Logs, TIMEOUT},
    results::Results,
    stage::Stage,
};

/// A program with more failures than this is broken, not flaky, and none of its tests runs again.
const MAX_RETRIES: usize = 2;

/// How long a whole test program may run: short enough that CI has time to run a test again that hung. Selected tests,
/// such as those of `make test-long`, get more.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Further variables of a test program.
pub(crate) type Env<'a> = &'a [(&'a str, &'a str)];

/// The test programs of the workspace.
#[derive(Debug)]
pub(crate) struct Programs(Vec<Program>);

/// One test program.
#[derive(Debug)]
struct Program {
    name: String,
    stage: Stage,
    executable: PathBuf,
    /// The folder of its crate, in which cargo would run it.
    folder: PathBuf,
}

impl Programs {
    /// Compiles all test programs, and the binaries that they start.
    pub(crate) async fn build(logs: &Logs) -> Result<(Results, Self)> {
        let targets = ["--tests", "--no-run", "--message-format", "json-render-diagnostics"];
        let output = logs.run(Stage::Build, crate::cargo::test(&targets)?).await?;
        // After a failed build, some binaries may be outdated.
        let messages = output.text.lines().filter(|_| output.is_success);
        let mut programs: Vec<Program> = messages.filter_map(Program::from_message).collect();
        programs.sort_by(|a, b| a.name.cmp(&b.name));
        Ok((Results::of_check(Stage::Build, &output), Self(programs)))
    }

    /// Runs the programs of `stage`. With a `filter`: their tests whose name contains it, also the long ones.
    pub(crate) async fn run(&self, stage: Stage, filter: Option<&str>, env: Env<'_>, logs: &Logs) -> Result<Results> {
        ensure!(!self.0.is_empty(), "the test programs do not compile: see {}", logs.path(Stage::Build).display());
        let mut results = Results::default();
        for program in self.of(stage) {
            results.add(program.run(filter.as_slice(), env, logs).await?);
        }
        Ok(results)
    }

    /// Runs a few failed tests of `stage` again, one by one.
    pub(crate) async fn retry(&self, stage: Stage, results: &mut Results, env: Env<'_>, logs: &Logs) -> Result<()> {
        for program in self.of(stage) {
            program.retry(results, async |test| program.run(&["--exact", test], env, logs).await).await?;
        }
        Ok(())
    }

    fn of(&self, stage: Stage) -> impl Iterator<Item = &Program> {
        self.0.iter().filter(move |program| program.stage == stage)
    }
}

impl Program {
    /// The test program that a line of cargo's JSON output names, if it does.
    fn from_message(line: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Message {
            manifest_path: PathBuf,
            target: Target,
            profile: Profile,
            executable: PathBuf,
        }
        #[derive(Deserialize)]
        struct Target {
            name: String,
        }
        #[derive(Deserialize)]
        struct Profile {
            test: bool,
        }
        let Message { manifest_path, target, profile, executable } = serde_json::from_str(line).ok()?;
        let folder = manifest_path.parent().filter(|_| profile.test)?.to_owned();
        // With the crate, because node and agent both have a program `api`.
        let name = format!("{}/{}", folder.file_name()?.display(), target.name);
        Some(Self { name, stage: Stage::of(&target.name), executable, folder })
    }

    async fn run(&self, args: &[&str], env: Env<'_>, logs: &Logs) -> Result<Results> {
        let mut command = Command::new(&self.executable);
        // The one ignored test among the unit tests is a part of another.
        command.args((!args.is_empty() && self.stage != Stage::Unit).then_some("--include-ignored"));
        command.args(args).current_dir(&self.folder).env("CARGO_MANIFEST_DIR", &self.folder);
        // A backtrace has forty lines of the harness below each message.
        command.env("RUST_BACKTRACE", "0").envs(env.iter().copied());
        // Kubernetes and the other programs in Go then take more memory, and less processor time.
        command.env("GOGC", "400");
        command.envs((self.stage == Stage::Simulator).then_some(crate::sim::MEMORY));
        let timeout = if args.is_empty() { PROGRAM_TIMEOUT } else { TIMEOUT };
        Ok(Results::of_tests(&self.name, &logs.run_for(timeout, self.stage, command).await?))
    }

    /// Whether timing can make its tests fail. The cores have no clock, and the simulator depends on its seed only.
    fn can_be_flaky(&self) -> bool {
        self.stage != Stage::Simulator && !self.folder.ends_with("core")
    }

    /// Calls `run` with each failed test of this program. One that passes then is flaky.
    async fn retry(&self, results: &mut Results, run: impl AsyncFn(&str) -> Result<Results>) -> Result<()> {
        let prefix = format!("{}: ", self.name);
        let failures: Vec<String> = results.failed.iter().filter(|name| name.starts_with(&prefix)).cloned().collect();
        if !self.can_be_flaky() || failures.len() > MAX_RETRIES {
            return Ok(());
        }
        for failure in failures {
            eprintln!("      {failure} failed and runs again");
            // A failure without a name selects no test, so that none passes.
            if run(&failure[prefix.len()..]).await?.passed == 1 {
                results.failed.retain(|name| *name != failure);
                results.passed += 1;
                results.flaky.push(failure);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_test_programs_are_found_in_the_output_of_cargo() {
        let message = |kind: &str, is_test: bool| {
            format!(
                r#"{{"reason":"compiler-artifact","manifest_path":"/w/tests/Cargo.toml","executable":"/t/sim_loss-1",
                "target":{{"name":"sim_loss","kind":["{kind}"]}},"profile":{{"test":{is_test}}}}}"#
            )
        };
        let program = Program::from_message(&message("test", true)).unwrap();
        assert_eq!((program.name.as_str(), program.stage), ("tests/sim_loss", Stage::Simulator));
        assert!(Program::from_message(&message("bin", false)).is_none());
        assert!(Program::from_message("   Compiling peat-node v0.1.0").is_none());
    }

    #[tokio::test]
    async fn failed_test_that_passes_alone_is_flaky() {
        let retry = async |stage| {
            let program = Program { name: "p".to_owned(), stage, executable: PathBuf::new(), folder: PathBuf::new() };
            let mut results =
                Results { failed: ["p: a", "p: b", "q: a"].map(String::from).into(), ..Results::default() };
            let run = async |test: &str| Ok(Results { passed: usize::from(test == "a"), ..Results::default() });
            program.retry(&mut results, run).await.unwrap();
            (results.flaky.join(","), results.failed.join(","))
        };
        assert_eq!(retry(Stage::Nodes).await, ("p: a".to_owned(), "p: b,q: a".to_owned()));
        assert_eq!(retry(Stage::Simulator).await.0, "");
    }
}

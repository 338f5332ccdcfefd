//! Builds every test program of the workspace once, and lists their tests.

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use tokio::process::Command;

use super::{logs::Logs, process::Exit, results::Results, stage::Stage};

/// The test programs of the workspace.
#[derive(Debug)]
pub(crate) struct Programs(Vec<Arc<Program>>);

/// One test program.
#[derive(Debug)]
pub(crate) struct Program {
    pub(crate) name: String,
    pub(crate) stage: Stage,
    pub(crate) executable: PathBuf,
    /// The folder of its crate, in which cargo would run it.
    pub(crate) folder: PathBuf,
}

/// One test of a program.
#[derive(Debug, Clone)]
pub(crate) struct Test {
    pub(crate) program: Arc<Program>,
    /// Its path in the program, as in `killed::nothing_is_lost`.
    pub(crate) path: String,
    /// Whether it is marked `#[ignore = "long"]`.
    pub(crate) is_long: bool,
}

impl Programs {
    /// Compiles all test programs, and the binaries that they start.
    pub(crate) async fn build(logs: &Logs) -> Result<(Results, Self)> {
        let targets = ["--tests", "--no-run", "--message-format", "json-render-diagnostics"];
        let output = logs.run_check(Stage::Build, &crate::cargo::test(&targets)?).await?;
        let mut programs: Vec<Arc<Program>> = Vec::new();
        // After a failed build, some binaries may be outdated.
        if output.exit == Exit::Success {
            programs.extend(output.text.lines().filter_map(Program::from_message).map(Arc::new));
            crate::dependencies::offer()?;
        }
        programs.sort_by(|a, b| a.name.cmp(&b.name));
        Ok((Results::of_check(Stage::Build, &output), Self(programs)))
    }

    /// All tests of `stage`.
    pub(crate) async fn tests(&self, stage: Stage, logs: &Logs) -> Result<Vec<Test>> {
        ensure!(!self.0.is_empty(), "the test programs do not compile: see {}", logs.path(Stage::Build).display());
        let mut tests = Vec::new();
        for program in self.0.iter().filter(|program| program.stage == stage) {
            let long = program.list(&["--ignored"]).await?;
            for path in program.list(&[]).await? {
                tests.push(Test { program: Arc::clone(program), is_long: long.contains(&path), path });
            }
        }
        Ok(tests)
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
        if !profile.test {
            return None;
        }
        let folder = manifest_path.parent()?.to_owned();
        // With the crate, because node and agent both have a program `api`.
        let name = format!("{}/{}", folder.file_name()?.display(), target.name);
        Some(Self { name, stage: Stage::of(&target.name), executable, folder })
    }

    async fn list(&self, flags: &[&str]) -> Result<Vec<String>> {
        let output = Command::new(&self.executable).args(["--list", "--format=terse"]).args(flags).output().await;
        let output = output.with_context(|| format!("start {}", self.name))?;
        ensure!(output.status.success(), "{} lists no tests: {}", self.name, String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }
}

impl Test {
    /// Its name in logs and in the summary.
    pub(crate) fn name(&self) -> String {
        format!("{}: {}", self.program.name, self.path)
    }

    /// The command that runs this test alone.
    pub(crate) fn command(&self) -> Command {
        let Program { executable, folder, stage, .. } = &*self.program;
        let mut command = Command::new(executable);
        // Without capturing, so that the log has what a test printed before it hung or was killed.
        command.args(["--exact", &self.path, "--include-ignored", "--nocapture"]);
        command.current_dir(folder).env("CARGO_MANIFEST_DIR", folder);
        // A backtrace has forty lines of the harness below each message.
        command.env("RUST_BACKTRACE", "0").envs([peat_cluster::GO_MEMORY]);
        if *stage == Stage::Simulator {
            command.envs([crate::sim::MEMORY]);
        }
        command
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
}

//! Runs each test in a process of its own, several at a time. `docs/adr/0038-test-runner.md` has the reasons.

use std::{cell::Cell, time::Duration};

use anyhow::Result;
use futures::{StreamExt as _, stream};
use tokio::sync::Semaphore;

use super::{
    logs::{self, Logs, Output, with_progress},
    outcome::Outcome,
    programs::Test,
    results::{Failure, Results},
    stage::Stage,
};

/// Most tests wait for a process or a timer, so that it takes several to keep a core busy. More would not shorten the
/// run, because the stages in the background use what is left. They would only make each test miss deadlines.
const TESTS_PER_CORE: usize = 3;

/// If more tests of a stage could not finish, its set-up is broken, and none runs again.
const MAX_RETRIES: usize = 3;

/// Further variables of the tests of a stage.
pub(crate) type Env<'a> = &'a [(&'a str, &'a str)];

/// Shares the machine between the tests of all stages.
#[derive(Debug)]
pub(crate) struct Scheduler {
    cores: usize,
    slots: Semaphore,
    /// After this time a test is stopped.
    timeout: Duration,
}

impl Scheduler {
    pub(crate) fn new(timeout: Duration) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { cores, slots: Semaphore::new(cores * TESTS_PER_CORE), timeout }
    }
}

/// The selected tests of one stage.
#[derive(Debug)]
pub(crate) struct Suite<'a> {
    pub(crate) stage: Stage,
    pub(crate) tests: Vec<Test>,
    pub(crate) scheduler: &'a Scheduler,
    pub(crate) logs: &'a Logs,
}

/// One run of a test.
struct Run<'a> {
    test: &'a Test,
    output: Output,
    outcome: Outcome,
}

impl Suite<'_> {
    /// Runs all tests, and then once more each one that could not finish.
    pub(crate) async fn run(&self, env: Env<'_>) -> Result<Results> {
        let ended = &Cell::new(0);
        let runs = stream::iter(&self.tests).map(|test| async move {
            let run = self.run_one(test, env, None).await;
            ended.set(ended.get() + 1);
            run
        });
        // All are awaited, also after an error, so that each stops its own process at an interrupt.
        let runs = runs.buffer_unordered(self.stage.parallel_tests(self.scheduler.cores)).collect();
        let runs: Vec<_> = with_progress(self.stage, runs, || format!("{} of {}", ended.get(), self.tests.len())).await;

        let runs = runs.into_iter().collect::<Result<Vec<Run<'_>>>>()?;
        let unfinished = runs.iter().filter(|run| matches!(run.outcome, Outcome::Unfinished { .. }));
        let may_retry = unfinished.count() <= MAX_RETRIES;
        let mut results = Results::default();
        for mut run in runs {
            if may_retry && let Outcome::Unfinished { cause, seed } = run.outcome {
                results.retried.push(format!("{} {cause}", run.test.name()));
                run = self.run_one(run.test, env, seed.as_deref()).await?;
            }
            record(&mut results, run);
        }
        Ok(results)
    }

    async fn run_one<'a>(&self, test: &'a Test, env: Env<'_>, seed: Option<&str>) -> Result<Run<'a>> {
        let stage = self.stage;
        // A test in the background takes no time from others, and would hold a slot for as long as they are busy.
        let _slot = if stage.is_background() { None } else { Some(self.scheduler.slots.acquire().await?) };
        let mut command = test.command();
        command.envs(env.iter().copied());
        if let Some(seed) = seed {
            command.env("PEAT_SEED", seed);
        }
        // A test in the background may get almost no processor time until all others have ended.
        let timeout = if stage.is_background() { logs::TIMEOUT } else { self.scheduler.timeout };
        let output = self.logs.run_test(stage, &test.name(), &command, timeout).await?;
        let outcome = Outcome::of(output.exit, &output.text);
        match &outcome {
            Outcome::Failed => eprintln!("      {stage}: {} FAILED", test.name()),
            Outcome::Unfinished { cause, .. } => eprintln!("      {stage}: {} {cause}", test.name()),
            Outcome::Passed | Outcome::Skipped(_) => {}
        }
        Ok(Run { test, output, outcome })
    }
}

/// Adds the last run of a test to `results`.
fn record(results: &mut Results, Run { test, output, outcome }: Run<'_>) {
    results.costs.push((test.name(), output.cost));
    results.cpu += output.cost.cpu;
    match outcome {
        Outcome::Passed => results.passed += 1,
        Outcome::Skipped(reasons) => results.skipped.extend(reasons),
        Outcome::Unfinished { .. } | Outcome::Failed => results.failed.push(Failure::new(&test.name(), &output)),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path, sync::Arc};

    use peat_cluster::{Retryable, SEED_LINE};

    use super::{super::programs::Program, *};

    /// Runs a test that prints `error` and fails the first time, and then passes. Returns the seed of each run too.
    async fn run_failing_once(error: &str) -> (Results, String) {
        let folder = tempfile::tempdir().unwrap();
        let script = format!(
            r#"#!/bin/sh
            echo "${{PEAT_SEED:-none}}" >> seeds
            test -e ran && echo "test result: ok. 1 passed; 0 failed" && exit
            touch ran; echo "{SEED_LINE}17"; echo "Error: {error}"; exit 101"#
        );
        write_program(&folder.path().join("program"), &script);
        let executable = folder.path().join("program");
        let program = Program { name: "p".to_owned(), stage: Stage::Nodes, executable, folder: folder.path().into() };
        let test = Test { program: Arc::new(program), path: "a".to_owned(), is_long: false };
        let logs = Logs::new(&folder.path().join("logs")).unwrap();
        let scheduler = Scheduler::new(Duration::from_secs(60));
        let suite = Suite { stage: Stage::Nodes, tests: vec![test], scheduler: &scheduler, logs: &logs };
        let results = suite.run(&[("PEAT_SEED", "")]).await.unwrap();
        (results, fs::read_to_string(folder.path().join("seeds")).unwrap())
    }

    /// By another process: a file that this one had open for writing could be busy in a child of another test.
    fn write_program(path: &Path, script: &str) {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", r#"printf '%s\n' "$1" > "$0" && chmod +x "$0""#]).arg(path).arg(script);
        assert!(shell.status().unwrap().success());
    }

    #[tokio::test]
    async fn broken_invariant_is_not_retried_although_it_would_pass() {
        let (results, seeds) = run_failing_once("an acknowledged write is missing").await;
        assert_eq!((results.passed, results.failed.len(), seeds.as_str()), (0, 1, "none\n"));
        assert!(results.failed[0].output.ends_with("an acknowledged write is missing"));
    }

    #[tokio::test]
    async fn failed_set_up_is_retried_with_the_same_seed_and_named() {
        let (results, seeds) = run_failing_once(&Retryable::SetUp.to_string()).await;
        assert_eq!((results.passed, results.failed.len(), seeds.as_str()), (1, 0, "none\n17\n"));
        assert_eq!(results.retried, ["p: a [the set-up failed]"]);
    }
}

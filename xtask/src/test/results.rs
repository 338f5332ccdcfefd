//! What passed, failed or was skipped in a stage.

use std::time::Duration;

use peat_cluster::unless_unsupported;

use super::{
    logs::{Output, readable_lines},
    outcome::skipped,
    process::{Cost, Exit},
    stage::Stage,
};

/// How many lines of the output of a failure the summary shows.
const SHOWN_LINES: usize = 60;

/// Results of one stage.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Results {
    pub(crate) passed: usize,
    pub(crate) failed: Vec<Failure>,
    /// Each test that ran a second time, with the reason.
    pub(crate) retried: Vec<String>,
    /// What did not run, each with the reason.
    pub(crate) skipped: Vec<String>,
    /// The name and the cost of each run of a test.
    pub(crate) costs: Vec<(String, Cost)>,
    /// The processor time of all its tests, or of its check. That of a cluster which they share is not included.
    pub(crate) cpu: Duration,
}

/// A test or check that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) name: String,
    /// The last lines of its output.
    pub(crate) output: String,
}

impl Failure {
    pub(crate) fn new(name: &str, output: &Output) -> Self {
        let lines: Vec<&str> = readable_lines(output.text.trim()).collect();
        let name = match output.exit {
            Exit::Stopped => format!("{name} (stopped after {} s)", output.cost.elapsed.as_secs()),
            Exit::Success | Exit::Failure => name.to_owned(),
        };
        Self { name, output: lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n") }
    }
}

impl Results {
    /// The results of a stage, which is skipped if this machine lacks something for it.
    pub(crate) fn of_stage(stage: Stage, results: anyhow::Result<Self>) -> Self {
        let reason = results.as_ref().err().map(|error| format!("{error:#}"));
        match unless_unsupported(&stage.to_string(), results) {
            Ok(Some(results)) => results,
            Ok(None) => Self { skipped: reason.into_iter().collect(), ..Self::default() },
            Err(error) => {
                let failure = Failure { name: format!("{error:#}"), output: String::new() };
                Self { failed: vec![failure], ..Self::default() }
            }
        }
    }

    /// The result of a check that passes or fails as a whole.
    pub(crate) fn of_check(stage: Stage, output: &Output) -> Self {
        let cpu = output.cost.cpu;
        if output.exit != Exit::Success {
            return Self { failed: vec![Failure::new(&stage.to_string(), output)], cpu, ..Self::default() };
        }
        let skipped = skipped(&output.text);
        Self { passed: usize::from(skipped.is_empty()), skipped, cpu, ..Self::default() }
    }
}

//! What passed, failed or was skipped, read from the output of checks and test programs.

use peat_cluster::{SKIPPED, unless_unsupported};

use super::{logs::Output, stage::Stage};

/// Results of one stage or test program.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Results {
    pub(crate) passed: usize,
    /// `program: test` for each failure.
    pub(crate) failed: Vec<String>,
    /// `program: test` for each test that failed, and passed when it ran again alone.
    pub(crate) flaky: Vec<String>,
    /// What did not run, each with the reason.
    pub(crate) skipped: Vec<String>,
}

impl Results {
    fn failed(name: String) -> Self {
        Self { failed: vec![name], ..Self::default() }
    }

    /// The results of a stage, which is skipped if this machine lacks something for it.
    pub(crate) fn of_stage(stage: Stage, results: anyhow::Result<Self>) -> Self {
        let reason = results.as_ref().err().map(|error| format!("{error:#}"));
        match unless_unsupported(&stage.to_string(), results) {
            Ok(Some(results)) => results,
            Ok(None) => Self { skipped: reason.into_iter().collect(), ..Self::default() },
            Err(error) => Self::failed(format!("{error:#}")),
        }
    }

    /// The result of a check that passes or fails as a whole.
    pub(crate) fn of_check(stage: Stage, output: &Output) -> Self {
        let skipped: Vec<String> = skipped(&output.text).collect();
        match output.is_success {
            false => Self::failed(stage.to_string()),
            true => Self { passed: usize::from(skipped.is_empty()), skipped, ..Self::default() },
        }
    }

    /// The results that Rust's test harness printed for `program`.
    pub(crate) fn of_tests(program: &str, output: &Output) -> Self {
        let mut results = Self { skipped: skipped(&output.text).collect(), ..Self::default() };
        let (mut failed, mut ignored) = (0, 0);
        for line in output.text.lines() {
            if let Some(totals) = line.strip_prefix("test result: ") {
                results.passed += total(totals, "passed");
                failed += total(totals, "failed");
                ignored += total(totals, "ignored");
            } else if let Some(test) = line.strip_prefix("test ").and_then(|rest| rest.strip_suffix(" ... FAILED")) {
                results.failed.push(format!("{program}: {test}"));
            }
        }
        // The harness counts a skipped test as passed, because it returned.
        results.passed = results.passed.saturating_sub(results.skipped.len());
        if ignored > 0 {
            results.skipped.push(format!("{program}: {ignored} tests are long, or marked `ignore` for another reason"));
        }
        // A test that prints can separate its name from its result, so that only the total counts it.
        for index in results.failed.len()..failed {
            results.failed.push(format!("{program}: failure {}", index + 1));
        }
        if !output.is_success {
            results.failed.extend(hanging(&output.text).into_iter().map(|test| format!("{program}: {test}")));
        }
        if !output.is_success && results.failed.is_empty() {
            results.failed.push(format!("{program}: exited without naming a failed test"));
        }
        results
    }

    pub(crate) fn add(&mut self, other: Self) {
        let Self { passed, failed, flaky, skipped } = other;
        self.passed += passed;
        self.failed.extend(failed);
        self.flaky.extend(flaky);
        self.skipped.extend(skipped);
    }
}

fn skipped(output: &str) -> impl Iterator<Item = String> {
    output.lines().filter_map(|line| line.strip_prefix(SKIPPED)).map(str::to_owned)
}

/// The tests that the harness reported as slow and that never ended, if all others did end.
fn hanging(output: &str) -> Vec<&str> {
    let tests = || output.lines().filter_map(|line| line.strip_prefix("test "));
    let slow = tests().filter_map(|rest| Some(rest.split_once(" has been running for over")?.0));
    let hanging: Vec<&str> = slow.filter(|test| !output.contains(&format!("test {test} ... "))).collect();
    let all = hanging.len() + tests().filter(|rest| rest.contains(" ... ")).count();
    if output.contains(&format!("running {all} test")) { hanging } else { Vec::new() }
}

/// The number before `word` in `ok. 5 passed; 0 failed; 1 ignored`.
fn total(totals: &str, word: &str) -> usize {
    let number = totals.split([';', '.']).find_map(|part| part.trim().strip_suffix(word));
    number.and_then(|number| number.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(text: &str, is_success: bool) -> Results {
        Results::of_tests("p", &Output { text: text.to_owned(), is_success })
    }

    #[test]
    fn totals_of_several_programs_are_added() {
        let output = "test a ... ok\ntest result: ok. 5 passed; 0 failed; 1 ignored; 0 measured; finished in 0.00s\n\
                      test result: ok. 2 passed; 0 failed; 0 ignored; 0 measured; finished in 1.25s\n";
        let skipped = vec!["p: 1 tests are long, or marked `ignore` for another reason".to_owned()];
        assert_eq!(results(output, true), Results { passed: 7, skipped, ..Results::default() });
    }

    #[test]
    fn skipped_test_does_not_count_as_passed() {
        let output = "skipped: curl: it is not installed\ntest result: ok. 2 passed; 0 failed; 0 ignored\n";
        let skipped = vec!["curl: it is not installed".to_owned()];
        assert_eq!(results(output, true), Results { passed: 1, skipped, ..Results::default() });
    }

    #[test]
    fn every_failure_is_counted() {
        let failed = |output: &str| results(output, false).failed;
        assert_eq!(failed("test a::b ... FAILED\ntest result: FAILED. 1 passed; 1 failed; 0 ignored\n"), ["p: a::b"]);
        assert_eq!(failed("test a ... text\nFAILED\ntest result: FAILED. 0 passed; 1 failed\n"), ["p: failure 1"]);
        assert_eq!(failed("test a ... ok\n"), ["p: exited without naming a failed test"]);
        let slow = "test a has been running for over 60 seconds\ntest b has been running for over 60 seconds\n";
        assert_eq!(failed(&format!("running 2 tests\n{slow}test a ... ok\n")), ["p: b"]);
        assert_eq!(failed(&format!("running 3 tests\n{slow}")), ["p: exited without naming a failed test"]);
    }
}

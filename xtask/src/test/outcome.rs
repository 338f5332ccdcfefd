//! Decides from the output of one test whether it passed, and whether it may run again.

use peat_cluster::{Retryable, SEED_LINE, SKIPPED};

use super::process::Exit;

/// How one run of one test ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    /// It left out all or some of its work, for these reasons.
    Skipped(Vec<String>),
    /// It found nothing wrong with the product, but could not finish.
    Unfinished {
        cause: Retryable,
        seed: Option<String>,
    },
    /// It may have found a broken invariant. A second run that passes would not make that untrue.
    Failed,
}

impl Outcome {
    pub(crate) fn of(exit: Exit, output: &str) -> Self {
        match exit {
            // The harness also exits with 0 if the name selects no test, or if the test ends the process.
            Exit::Success if !output.contains("test result: ok. 1 passed;") => Self::Failed,
            Exit::Success if output.lines().any(|line| line.starts_with(SKIPPED)) => Self::Skipped(skipped(output)),
            Exit::Success => Self::Passed,
            Exit::Failure => match cause_of_all_errors(output) {
                Some(cause) => Self::Unfinished { cause, seed: seed(output) },
                None => Self::Failed,
            },
            // Each wait of a test has a shorter limit, so something is blocked: perhaps the product.
            Exit::Stopped => Self::Failed,
        }
    }
}

/// The reasons that `peat_cluster::skip` has printed.
pub(crate) fn skipped(output: &str) -> Vec<String> {
    output.lines().filter_map(|line| line.strip_prefix(SKIPPED)).map(str::to_owned).collect()
}

/// The cause of the first error, if each error has one. Another task may have found a fault while one timed out.
fn cause_of_all_errors(output: &str) -> Option<Retryable> {
    let mut first = None;
    for error in errors(output) {
        let cause = Retryable::find(&error)?;
        first.get_or_insert(cause);
    }
    first
}

/// The text of each panic, and of the error that the test returned. Each ends where the next begins.
fn errors(output: &str) -> Vec<String> {
    let mut errors: Vec<String> = Vec::new();
    for line in output.lines() {
        // With one core, the harness prints the name of the test first, on the same line.
        let is_returned = line.starts_with("Error: ") || line.contains(" ... Error: ");
        if is_returned || line.contains(" panicked at ") {
            errors.push(String::new());
        }
        if let Some(error) = errors.last_mut() {
            error.push_str(line);
        }
    }
    errors
}

fn seed(output: &str) -> Option<String> {
    output.lines().find_map(|line| line.strip_prefix(SEED_LINE)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSED: &str = "test a ... ok\n\ntest result: ok. 1 passed; 0 failed; 0 ignored\n";
    const LOST: &str = "thread 'a' (7) panicked at a.rs:1:1:\nwaited 60s for all documents\n";

    #[test]
    fn test_passes_only_if_it_ran_to_its_end() {
        assert_eq!(Outcome::of(Exit::Success, PASSED), Outcome::Passed);
        assert_eq!(Outcome::of(Exit::Success, "test result: ok. 0 passed; 0 failed; 1 ignored"), Outcome::Failed);
        assert_eq!(Outcome::of(Exit::Success, "running 1 test\n"), Outcome::Failed);
        assert_eq!(Outcome::of(Exit::Failure, PASSED), Outcome::Failed);
    }

    #[test]
    fn skipped_test_has_not_passed() {
        let outcome = Outcome::of(Exit::Success, &format!("skipped: curl: it is not installed\n{PASSED}"));
        assert_eq!(outcome, Outcome::Skipped(vec!["curl: it is not installed".to_owned()]));
    }

    #[test]
    fn failed_set_up_may_run_again_with_its_seed() {
        let output = format!("{SEED_LINE}17\nError: start\n\nCaused by:\n    0: {}\n", Retryable::SetUp);
        let expected = Outcome::Unfinished { cause: Retryable::SetUp, seed: Some("17".to_owned()) };
        assert_eq!(Outcome::of(Exit::Failure, &output), expected);
    }

    #[test]
    fn any_other_error_is_final_also_beside_a_timeout() {
        let timeout = format!("Error: {}\n", Retryable::Timeout);
        for output in [LOST.to_owned(), format!("{LOST}{timeout}"), format!("{timeout}{LOST}"), String::new()] {
            assert_eq!(Outcome::of(Exit::Failure, &output), Outcome::Failed, "{output}");
        }
        assert_eq!(Outcome::of(Exit::Stopped, &timeout), Outcome::Failed);
    }
}
